//! The state that all parts of the control machine share: the register, the phase, the time and the
//! effects.
//!
//! Invariant: nothing here calls a part. Events that the parts must act on are queued as
//! [`RingEvent`]s, and `Control` hands them out.

mod down_poll;
mod joiners;
mod messaging;
mod persist;
mod phases;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_protocol::ring::{MemberNumber, NodeId, Ring, protocol_of_peers};
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::RecoveryState;
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::gossip::{DiskSpace, DiskState};

use super::event::{Effect, Now, Secrecy};
use super::founding::Founding;
use super::gossip::ignored::IgnoredDatagrams;
use super::gossip::{Ignored, Membership, RemoteMember};
use super::local_node::LocalNode;
use super::local_node::notice::Notice;
use super::local_node::seeds::Seeds;
use super::register::{Register, quorum};
use super::ring_analysis::progress_estimate::ProgressEstimate;
use super::ring_analysis::step_times::StepTimes;
use super::state::proposal::Proposal;
use super::state::{ControlConfig, ControlState};

use down_poll::DownPoll;
use joiners::Joiner;
use persist::PersistState;

pub(super) use joiners::JOINER_TIMEOUT;
pub(super) use phases::describe_change;

/// How often a member checks whether there is something to do about the ring.
const RING_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a member listens to the others before it votes. They may remember more of it than its
/// disk does.
const VOTE_DELAY_AFTER_START: Duration = Duration::from_secs(1);
/// How often a member is asked for its ring, and progress reports are resent.
pub(super) const PULL_INTERVAL: Duration = Duration::from_secs(1);

/// The phase that the machine is in.
#[derive(Debug)]
pub(super) enum Phase {
    /// No event yet.
    New,
    /// The boot counter is being saved. Nothing is sent.
    Booting,
    /// There is no ring yet.
    Founding(Box<Founding>),
    /// This node is a member of the ring in force.
    Member(Box<Membership>),
    /// The ring in force does not name this node, which has left.
    Left(Arc<Ring>),
}

/// What the register has reported.
#[derive(Debug)]
pub(super) enum RingEvent {
    /// A ring is on the disk, and from now on in force.
    Learnt(Arc<Ring>),
    /// A quorum of the members has the ring.
    Confirmed,
}

/// The hashes of the founding vote and its ring.
#[derive(Debug, Clone, Copy, Default)]
struct FoundingHashes {
    proposal: u64,
    ring: u64,
}

impl FoundingHashes {
    fn of(vote: &Proposal) -> Self {
        FoundingHashes { proposal: vote.hash(), ring: vote.ring().hash() }
    }
}

/// The node, its votes, and what all parts share.
#[derive(Debug)]
pub(super) struct Core {
    pub(super) me: LocalNode,
    pub(super) random: ChaCha8Rng,
    pub(super) phase: Phase,
    pub(super) register: Register,
    pub(super) persistence: PersistState,
    pub(super) effects: Vec<Effect>,
    pub(super) ring_events: VecDeque<RingEvent>,
    pub(super) log: Vec<u64>,
    /// Whether each shard's disk takes writes.
    pub(super) disks: BTreeMap<u16, DiskState>,
    /// Members that lost durable data, as the shards reported when a client last asked for the
    /// status.
    pub(super) recovering: BTreeMap<MemberNumber, RecoveryState>,
    /// After how long this node's disk will be full at the present rate, if that is known.
    pub(super) disk_full_in: Option<Duration>,
    /// The space on this node's disk, once the server has measured it.
    pub(super) disk_space: Option<DiskSpace>,
    /// The secrets that protect this node, once the server has reported them.
    pub(super) secrecy: Option<Secrecy>,
    /// Problems that the server has found about this node.
    pub(super) notices: Vec<Notice>,
    pub(super) ignored: IgnoredDatagrams,
    /// Nodes that are ready to join.
    pub(super) joiners: BTreeMap<NodeId, Joiner>,
    /// Which members miss those that joining nodes would replace by name.
    down_poll: DownPoll,
    /// When each changing partition entered its current step.
    pub(super) step_times: StepTimes,
    pub(super) progress: ProgressEstimate,
    /// What founders that have not learnt the result yet are told.
    founded: FoundingHashes,
    /// The node that sent this one its first ring, and will be asked for the state of all members.
    pub(super) first_ring_from: Option<NodeId>,
    /// When this process became a member, or found that it is one.
    pub(super) member_since: Now,
    /// The number that this node had, if it has left its cluster while this process ran.
    pub(super) left_as: Option<MemberNumber>,
    pub(super) next_ring_check: Now,
    /// When a check of the ring needs a tick of its own. The periodic checks wait for other events,
    /// so that an idle node wakes less often.
    pub(super) ring_timer: Option<Now>,
    /// When a node that has left next asks the members for their rings.
    next_pull: Now,
    /// The last log message that may recur, so that it is not repeated.
    pub(super) last_logged: String,
}

impl Core {
    pub(super) fn new(config: ControlConfig, state: ControlState, seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let founded = state.vote.as_ref().map(FoundingHashes::of).unwrap_or_default();
        let process_nonce = random.random();
        let register = Register::new(state.id, process_nonce, state.kept());
        let seeds = Seeds::new(&config.seeds);
        Core {
            me: LocalNode {
                process_nonce,
                seeds,
                config,
                committed: state.protocol,
                state,
                now: Duration::ZERO,
                wall_ms: 0,
                machine_boot: None,
                past: None,
                holds_protocol: false,
                trusted_lineage: None,
                replaces_by_name: false,
                has_own_disk: false,
                timeout_factor: TimeoutFactor::ONE,
                redis_off: false,
                dialled: BTreeMap::new(),
                listen: None,
                moved_at: Duration::ZERO,
                keys: 0,
            },
            random,
            phase: Phase::New,
            register,
            persistence: PersistState::default(),
            effects: Vec::new(),
            ring_events: VecDeque::new(),
            log: Vec::new(),
            disks: BTreeMap::new(),
            recovering: BTreeMap::new(),
            disk_full_in: None,
            disk_space: None,
            secrecy: None,
            notices: Vec::new(),
            ignored: IgnoredDatagrams::default(),
            joiners: BTreeMap::new(),
            down_poll: DownPoll::default(),
            step_times: StepTimes::default(),
            progress: ProgressEstimate::default(),
            founded,
            first_ring_from: None,
            member_since: Duration::ZERO,
            left_as: None,
            next_ring_check: Duration::ZERO,
            ring_timer: None,
            next_pull: Duration::ZERO,
            last_logged: String::new(),
        }
    }

    /// Whether the ring of an epoch, or a later one, is on this node's disk and on those of a
    /// quorum of its members.
    pub(crate) fn is_in_force(&self, epoch: u32) -> bool {
        let here = match &self.phase {
            Phase::Member(members) => members.ring.epoch.0,
            Phase::Left(ring) => ring.epoch.0,
            Phase::New | Phase::Booting | Phase::Founding(_) => 0,
        };
        // A later ring proves it: a quorum voted for that one, and a member that votes for the next
        // ring has this one.
        here > epoch || here == epoch && self.register.is_active()
    }

    /// The number of a member; `None` if it is not in this ring, or this node is not a member.
    pub(crate) fn number_of(&self, id: NodeId) -> Option<MemberNumber> {
        let Phase::Member(members) = &self.phase else { return None };
        members.ring.member_by_id(id).map(|member| member.number)
    }

    /// Whether a Paxos message must be ignored because its sender, or this node, may have forgotten
    /// votes.
    pub(crate) fn must_ignore_vote(&self, from: NodeId, message: &ControlMessage) -> bool {
        let Phase::Member(members) = &self.phase else { return false };
        match message {
            ControlMessage::Promise { .. } | ControlMessage::Accepted { .. } => {
                // A member that may have forgotten a promise could break it, so its votes do not
                // count.
                members.others.values().any(|known| known.id == from && !self.is_trusted(known))
            }
            ControlMessage::Prepare { .. } | ControlMessage::Accept { .. } => {
                // Just after its start this node cannot know whether its disk was rolled back. It
                // has only just probed the members that would remember.
                self.me.now < self.member_since + VOTE_DELAY_AFTER_START
            }
            ControlMessage::Refused { .. }
            | ControlMessage::Pull { .. }
            | ControlMessage::Ring(_)
            | ControlMessage::Have(_)
            | ControlMessage::Reports(_)
            | ControlMessage::Lives(_)
            | ControlMessage::RefuseLives(_)
            | ControlMessage::LivesRefused { .. }
            | ControlMessage::Change(_)
            | ControlMessage::Changed(..)
            | ControlMessage::Greet
            | ControlMessage::Everybody(_) => false,
        }
    }

    /// The protocol that this node's peers must speak, by the ring that it has or remembers.
    pub(crate) fn protocol(&self) -> u16 {
        let remembered = || self.me.state.former.as_ref()?.ring.as_ref();
        protocol_of_peers(self.register.ring().map(Arc::as_ref).or_else(remembered))
    }

    /// Whether the periodic check of the ring is due. If so, schedules the next one and forgets
    /// joiners that have gone silent.
    pub(crate) fn is_ring_check_due(&mut self) -> bool {
        let now = self.me.now;
        if now < self.next_ring_check {
            return false;
        }
        (self.next_ring_check, self.ring_timer) = (now + RING_CHECK_INTERVAL, None);
        self.joiners.retain(|_, joiner| now.saturating_sub(joiner.last_seen) <= JOINER_TIMEOUT);
        true
    }

    /// Has the ring checked at this time at the latest, even if no event comes.
    pub(crate) fn check_ring_by(&mut self, at: Now) {
        self.next_ring_check = self.next_ring_check.min(at);
        self.ring_timer = Some(self.ring_timer.map_or(at, |timer| timer.min(at)));
    }

    /// Makes the check of the ring due at once.
    pub(crate) fn check_ring_now(&mut self) {
        self.next_ring_check = self.me.now;
    }

    /// Whether a member's votes count: it has forgotten none, and no second process votes with its
    /// ID.
    pub(crate) fn is_trusted(&self, known: &RemoteMember) -> bool {
        let doubled =
            known.duplicated && self.ignored.recent_sender(Ignored::Doubled, self.me.now).is_some();
        !(doubled || known.rolled_back)
    }

    /// Whether enough members answer to decide on the next ring.
    pub(crate) fn has_quorum(&self) -> bool {
        let Phase::Member(members) = &self.phase else { return false };
        let living = self.live_voters();
        quorum(&members.ring, |id| living.contains(&id))
    }

    /// The nodes that answered recently under their current ID and remember their votes: members
    /// that are up, and nodes that are ready to join.
    pub(crate) fn live_voters(&self) -> BTreeSet<NodeId> {
        let Phase::Member(members) = &self.phase else { return BTreeSet::new() };
        let up = members.others.values().filter(|known| known.up && self.is_trusted(known));
        let up = up.map(|known| known.id);
        let me = (!self.register.kept().forgot).then_some(self.me.state.id);
        up.chain(self.ready_joiners().map(|card| card.id)).chain(me).collect()
    }

    pub(crate) fn worst_disk(&self) -> DiskState {
        self.disks.values().copied().max().unwrap_or_default()
    }

    /// Whether this node gave up the ID of a member and has no ring yet.
    pub(crate) fn is_successor(&self) -> bool {
        matches!(self.phase, Phase::Founding(_))
            && self.me.state.former.is_some()
            && self.register.ring().is_none()
            && self.me.state.bound.is_some()
    }
}
