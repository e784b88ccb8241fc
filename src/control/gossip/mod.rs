//! Gossip-based membership (SWIM): which members of the ring answer, at which address, and what
//! they say of themselves.
//!
//! | module | job |
//! |---|---|
//! | `remote_member` | what is known of one other member |
//! | `local_member` | this node's own gossip state, and the datagrams that it sends |
//! | `claims` | merges and refutes the states alive, suspect, down and left |
//! | `disputes` | keeps using a member while it refutes a doubtful claim |
//! | `detector` | probes, confirmations and suspicion timeouts |
//! | `inquiry` | indirect probes of a member that does not answer |
//! | `lane_checks` | finds data lanes that are open but carry nothing |
//! | `stalls` | avoids members that answer, but do not store writes in time |
//! | `watchdog` | decides whether this node itself has stalled |
//! | `slowness` | decides whether this node is steadily slower than the others |
//! | `rumours` | the queue of updates that must still be gossiped |
//! | `fingerprints` | hashes of the membership state |
//! | `reconcile` | anti-entropy of the membership state between two members |
//! | `sighting` | tells a restored copy whether its predecessor runs |
//! | `cluster_time` | the time that most members' clocks agree on |
//! | `ignored` | counts the datagrams that were ignored, by reason |
//! | `view` | what the rest of the node is told |
//!
//! Invariants:
//!
//! - A datagram from before a member's restart, for another node, or from another cluster changes
//!   nothing.
//! - Only members of the ring in force are known, and each of them is dialled for ever.
//! - The traffic of an idle member does not depend on the number of members.
//!
//! Membership never changes the ring. Its effect on reads and writes is in `shard`.

mod claims;
mod cluster_time;
mod detector;
mod disputes;
mod fingerprints;
pub(super) mod ignored;
mod inquiry;
mod lane_checks;
mod local_member;
mod reconcile;
mod remote_member;
mod rumours;
mod sighting;
pub(super) mod slowness;
mod stalls;
#[cfg(test)]
mod tests;
mod view;
pub(super) mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use ringdove_protocol::ring::{MemberNumber, NodeId, Ring};
use ringdove_protocol::wire::datagram::Datagram;
use ringdove_protocol::wire::gossip::{Claim, GossipHeader, News};

use super::event::{Effect, Now, Route};
use super::state::Moved;
use claims::Source;
use cluster_time::ClusterTime;
pub(super) use cluster_time::{Basis, origin_of};
use detector::Detector;
use fingerprints::Fingerprints;
use lane_checks::LaneChecks;
pub(super) use local_member::{ChangingDetails, LocalMember};
use reconcile::Reconciliation;
pub(super) use remote_member::RemoteMember;
use rumours::Rumours;
use slowness::Slowness;
use view::PublishedView;
pub(super) use view::two_rings;

use ringdove_protocol::timeouts::TimeoutFactor;

/// How often an outdated process of a member is told of the later one.
const CORRECTION_INTERVAL: Duration = Duration::from_secs(1);

/// After how long a down member counts as *missing*. Before that it may just be restarting. A
/// missing member gets no partitions that others can take, is no longer waited for if it is
/// leaving, and can be replaced by a node of its name.
pub(super) const MISSING_AFTER: Duration = Duration::from_secs(30);

/// Why a datagram was ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Ignored {
    /// The datagram cannot be decoded.
    Malformed,
    /// The datagram comes from another cluster.
    Foreign,
    /// The sender is not a member.
    Stranger,
    /// The datagram is meant for another node.
    Misdirected,
    /// The datagram is from before a restart, a duplicate, or an ack that comes too late.
    Stale,
    /// A second process speaks with the ID of a member, or of this node.
    Doubled,
    /// The datagram came before this node could act on it.
    Early,
    /// The sender does not speak the protocol that the cluster has switched to.
    Outdated,
}

/// The ring in force and what is known of its members.
#[derive(Debug)]
pub(super) struct Membership {
    pub ring: Arc<Ring>,
    pub ring_hash: u64,
    pub me: MemberNumber,
    /// The number of slots of which this node is a replica.
    pub held_slots: u32,
    /// All members except this node.
    pub others: BTreeMap<MemberNumber, RemoteMember>,
    /// All members, the oldest first.
    pub by_age: Vec<MemberNumber>,
    /// The members that are down, and whose place another node has taken or waits to take.
    pub replaced: Vec<MemberNumber>,
    /// The last member that named a later ring than this node's.
    ahead: Option<MemberNumber>,
    /// Members whose ring must be reported to the register, because they named another ring or came
    /// up, or because this node's own ring changed.
    to_compare: BTreeSet<MemberNumber>,
    numbers: BTreeMap<NodeId, MemberNumber>,
    pub local: LocalMember,
    pub time: ClusterTime,
    /// Multiplies the silence after which a member is doubted or suspected, or its lane is late.
    pub timeout_factor: TimeoutFactor,
    /// Until when this node says that it has no memory for new keys.
    pub keys_full_until: Option<Now>,
    /// Until when this node counts as stalled.
    stalled_until: Now,
    /// Until when it says that its disk was slow.
    slow_disk_until: Now,
    lane_checks: LaneChecks,
    /// The stalled members that requests do without, which may include this node.
    avoided: BTreeSet<MemberNumber>,
    slowness: Slowness,
    detector: Detector,
    /// Members that count as up in spite of their claims, each until some time.
    disputes: BTreeMap<MemberNumber, Now>,
    rumours: Rumours,
    next_rumours: Now,
    reconciliation: Reconciliation,
    /// Hashes of the membership state, and this node's own contribution to them.
    fingerprints: Fingerprints,
    own_fingerprint: u64,
    random: ChaCha8Rng,
    /// Whether members remember more of this node than its disk: longer logs, or a later start.
    pub rolled_back: bool,
    /// See [`View::is_misplaced`](ringdove_protocol::ring::View::is_misplaced).
    pub is_misplaced: bool,
    /// How often a member has remembered later probes of this process than it does itself.
    memory_rollbacks: u32,
    /// The protocol that a leader has asked this node to commit to, until that is acted on;
    /// otherwise 0.
    pub asked_to_commit: u16,
    /// Whether members know of a later start of this node, or that it left.
    superseded: bool,
    /// Whether something changed that the rest of the node may need to know.
    changed: bool,
    next_publish: Now,
    published: Option<PublishedView>,
    dialled: Vec<Route>,
}

impl Membership {
    /// Starts membership by probing a few members.
    ///
    /// # Panics
    /// When this node is no member of the ring.
    pub fn new(
        ring: Ring,
        moved: &[Moved],
        voice: LocalMember,
        seed: u64,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Self {
        let mut membership = Membership {
            ring_hash: ring.hash(),
            me: number_of(&ring, voice.id),
            ring: Arc::new(ring),
            held_slots: 0,
            others: BTreeMap::new(),
            by_age: Vec::new(),
            replaced: Vec::new(),
            ahead: None,
            to_compare: BTreeSet::new(),
            numbers: BTreeMap::new(),
            time: ClusterTime::new(now, voice.start_time),
            local: voice,
            keys_full_until: None,
            stalled_until: Duration::ZERO,
            slow_disk_until: Duration::ZERO,
            timeout_factor: TimeoutFactor::ONE,
            lane_checks: LaneChecks::default(),
            avoided: BTreeSet::new(),
            slowness: Slowness::new(now),
            detector: Detector::new(now),
            disputes: BTreeMap::new(),
            rumours: Rumours::default(),
            next_rumours: now,
            reconciliation: Reconciliation::new(now),
            fingerprints: Fingerprints::new(),
            own_fingerprint: 0,
            random: ChaCha8Rng::seed_from_u64(seed),
            rolled_back: false,
            is_misplaced: false,
            memory_rollbacks: 0,
            asked_to_commit: 0,
            superseded: false,
            changed: true,
            next_publish: now,
            published: None,
            dialled: Vec::new(),
        };
        membership.local.announced = membership.current_details();
        membership.rebuild_members(moved, now);
        // The new boot counter outranks every claim about earlier processes, so the incarnation
        // starts at 0.
        membership.announce_alive(0);
        membership.probe_at_start(now, effects);
        membership.time.update(now, membership.local.wall_ms, membership.others.len());
        membership.poll_clocks(now, effects);
        membership
    }

    /// Whether a member answers, as far as this node knows. This node does.
    pub fn is_up(&self, number: MemberNumber) -> bool {
        number == self.me || self.others.get(&number).is_some_and(|known| known.up)
    }

    /// Whether a member has been down for so long that it is waited for only where it is
    /// indispensable.
    pub fn is_missing(&self, number: MemberNumber, now: Now) -> bool {
        let missing = |known: &RemoteMember| !known.up && now >= known.since + MISSING_AFTER;
        self.others.get(&number).is_some_and(missing)
    }

    /// Whether a member may be given partitions: it answers, or is so new that there is no claim
    /// about it yet.
    pub fn may_own(&self, number: MemberNumber, now: Now) -> bool {
        let new = |known: &RemoteMember| known.state().is_none();
        let new = self.others.get(&number).is_some_and(new) && !self.is_missing(number, now);
        self.is_up(number) || new
    }

    /// Switches to another ring of the same cluster: adds new members, forgets removed ones, and
    /// keeps all that is known of the others.
    ///
    /// # Panics
    /// When this node is no member of it.
    pub fn adopt(&mut self, ring: Arc<Ring>, now: Now) {
        assert_eq!(ring.cluster, self.ring.cluster, "a ring of another cluster");
        assert_eq!(number_of(&ring, self.local.id), self.me, "a member keeps its number");
        (self.ring_hash, self.ring) = (ring.hash(), ring);
        self.rebuild_members(&[], now);
        (self.changed, self.next_publish) = (true, now);
    }

    fn rebuild_members(&mut self, moved: &[Moved], now: Now) {
        let ring = Arc::clone(&self.ring);
        let held = ring.partitions.iter().enumerate().filter(|(_, it)| it.row.contains(&self.me));
        self.held_slots = held.map(|(index, _)| ring.slots_of(index).count() as u32).sum();
        let mut before = std::mem::take(&mut self.others);
        let others = ring.members.iter().filter(|member| member.number != self.me);
        self.numbers = others.clone().map(|member| (member.id, member.number)).collect();
        self.others = others
            .map(|member| {
                let known = before.remove(&member.number);
                let mut known = known.unwrap_or_else(|| RemoteMember::new(member, moved, now));
                // A member that is down cannot tell its new name itself.
                if known.details.is_none() {
                    known.name.clone_from(&member.name);
                }
                (member.number, known)
            })
            .collect();
        // Such a node needs a moment to come back under a new ID, and must not count as stopped meanwhile.
        for removed in before.values() {
            for known in self.others.values_mut().filter(|known| known.addr == removed.addr) {
                known.last_heard_at_address = known.last_heard_at_address.max(removed.last_heard);
            }
        }
        let mut members = Vec::from_iter(&ring.members);
        members.sort_by_key(|member| (member.since, member.number));
        self.by_age = members.into_iter().map(|member| member.number).collect();
        // This node's ring has changed, so every member's ring must be compared with it again.
        self.to_compare = self.others.keys().copied().collect();
        // Rebuild the hashes, so that removed members no longer contribute to them.
        self.fingerprints = Fingerprints::new();
        self.fingerprints.replace(self.me, 0, self.own_fingerprint);
        self.others
            .iter()
            .for_each(|(of, known)| self.fingerprints.replace(*of, 0, known.fingerprint));
        self.reorder();
    }

    /// Handles a gossip datagram that arrived from the address `at`.
    pub fn on_datagram(
        &mut self,
        now: Now,
        at: SocketAddr,
        datagram: Datagram,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Ignored> {
        // An ack carries the clock and its correction, which must be of the same moment.
        self.time.update(now, self.local.wall_ms, self.others.len());
        let Some(head) = datagram.head().copied() else { return Err(Ignored::Malformed) };
        let from = match self.admit(now, at, &head, effects) {
            Ok(from) => from,
            Err(why) => {
                // The second process must learn that it runs on a copy, or it would go on voting.
                if let (Ignored::Doubled, Datagram::Probe(beat)) = (why, &datagram) {
                    self.send_outlived(beat, at, effects);
                }
                return Err(why);
            }
        };
        match datagram {
            Datagram::Hello(_) => return Err(Ignored::Malformed),
            Datagram::Probe(beat) => {
                // Merge first, so that the ack already refutes wrong claims about this node.
                let news = beat.news.clone();
                self.merge_all(now, news, Source::Gossip, effects);
                self.on_probe(now, at, from, &beat, effects)?;
            }
            Datagram::Ack(beat) => {
                self.on_ack(now, from, &beat, effects)?;
                self.merge_all(now, beat.news, Source::Gossip, effects);
            }
            Datagram::Ask(errand) => {
                self.on_indirect_probe_request(now, from, &errand, effects);
                self.merge_all(now, errand.news, Source::Gossip, effects);
            }
            Datagram::Told(errand) => {
                self.on_indirect_probe_result(from, &errand);
                self.merge_all(now, errand.news, Source::Gossip, effects);
            }
            Datagram::Rumours(gossip) => {
                self.merge_all(now, gossip.news, Source::Gossip, effects);
            }
            Datagram::Root(root) => self.on_root(now, from, &root, effects),
            Datagram::Digests(digests) => self.on_digests(from, &digests, effects),
            Datagram::Pull(pull) => self.on_pull(now, from, pull, effects),
            Datagram::Facts(gossip) => self.on_facts(now, from, gossip.news, effects),
        }
        // Every datagram carries its sender's fingerprint, so any of them can start a
        // reconciliation.
        self.compare(now, from, &head, effects);
        Ok(())
    }

    /// Returns the sender's number, if the datagram is for this node and comes from the latest
    /// process of a member.
    fn admit(
        &mut self,
        now: Now,
        at: SocketAddr,
        head: &GossipHeader,
        effects: &mut Vec<Effect>,
    ) -> Result<MemberNumber, Ignored> {
        if head.cluster != self.ring.cluster {
            return Err(Ignored::Foreign);
        }
        if head.from == self.local.id {
            // A datagram with this node's own ID is an echo, a straggler from an earlier process,
            // or from a process on a copy of its directory.
            let doubled =
                head.process_nonce != self.local.process_nonce && head.boot >= self.local.boot;
            return Err(if doubled { Ignored::Doubled } else { Ignored::Misdirected });
        }
        let Some(from) = self.numbers.get(&head.from).copied() else {
            // A member that was removed while it was down can learn of that only from this answer.
            if head.to == self.local.id && head.epoch < self.ring.epoch {
                self.send_removed(head.from, at, effects);
            }
            return Err(Ignored::Stranger);
        };
        // Addresses are reused, so the datagram may be meant for a node that had this one before.
        if head.to != self.local.id {
            return Err(Ignored::Misdirected);
        }
        // Remember where the newer ring can be pulled from.
        if head.epoch > self.ring.epoch {
            self.ahead = Some(from);
        }
        let forked = self.forked(head.epoch, head.ring);
        let known = self.others.get_mut(&from).expect("every member with a number is known");
        if let Err(why) = known.admits(head, now) {
            // Tell the outdated process about the later boot, so that it notices its old disk.
            if head.boot < known.boot && known.next_correction <= now {
                known.next_correction = now + CORRECTION_INTERVAL;
                self.send_claim(from, at, effects);
            }
            return Err(why);
        }
        // Log a fork once, and not for every heartbeat that shows it.
        if forked && known.ring != head.ring {
            effects.push(Effect::Log(log::Level::Error, two_rings(&known.name, head.epoch)));
        }
        if (known.epoch, known.ring) != (head.epoch, head.ring) {
            (known.epoch, known.ring) = (head.epoch, head.ring);
            self.to_compare.insert(from);
        }
        // A datagram is its sender's own claim to be alive, which may refute a suspicion.
        let claim = Claim::alive(head.boot, head.incarnation);
        let news = News { of: from, claim, accusers: Vec::new(), contact: None, details: None };
        self.merge(now, news, Source::Gossip, effects);
        Ok(from)
    }

    /// Handles the address that a member names in a hello with this boot counter. A new address is
    /// probed. The hello itself does not make the member count as up.
    pub fn seen_at(
        &mut self,
        now: Now,
        id: NodeId,
        boot: u64,
        addr: SocketAddr,
        effects: &mut Vec<Effect>,
    ) {
        let Some(of) = self.numbers.get(&id).copied() else { return };
        let Some(known) = self.others.get_mut(&of) else { return };
        known.last_hello = Some(now);
        if self.local.can_follow(known.addr, addr) && known.seen_at(boot, addr) {
            self.changed = true;
            self.call(now, of, effects);
        }
    }
}

fn number_of(ring: &Ring, id: NodeId) -> MemberNumber {
    ring.member_by_id(id).expect("a node uses rings that it is in").number
}
