//! The control plane as a state machine: cluster bootstrap, membership, failure detection and ring
//! changes. It takes datagrams and time, and returns datagrams, views and states to save.
//!
//! Three kinds of knowledge are kept apart:
//!
//! - *Liveness* is what members learn of each other by heartbeats and `gossip`. It may change at
//!   any time.
//! - The *ring* is decided once per epoch. The first ring needs the unanimous vote of its founders
//!   (`founding`).
//! - Which replicas answer quickly at the moment is left to the shards.
//!
//! At each start the boot counter is saved first. Then a node without a ring is *founding*. A node
//! with a ring, whether just founded or read from the disk, is a *member*: it publishes a view and
//! begins to send heartbeats.
//!
//! Each later ring is decided by Paxos among the members of the previous ring (`register`). The
//! `leader` makes the proposals. It is the oldest member that is up and can get a ring decided. A
//! node whose seeds are already in a cluster joins it (`core::joiners`). A node that the ring no
//! longer names has left.
//!
//! A module uses only modules below it in this table:
//!
//! | module | job |
//! |---|---|
//! | `routing` | hands each event to the parts that it concerns |
//! | `reports` | answers questions about the cluster, and changes nothing |
//! | `readiness` | decides whether this node is ready |
//! | `recovery` | brings restored, copied and damaged nodes back |
//! | `discovery` | finds the nodes that gossip does not reach |
//! | `leader` | drives rebalancing and all other ring changes |
//! | `problems` | the kinds of problems, and their messages |
//! | `core` | the state that all parts share |
//! | `founding` | gets a node its first ring |
//! | `gossip` | membership and failure detection |
//! | `local_node` | this node's identity, seeds and hellos |
//! | `ring_analysis` | shares, zones and progress, as the rings show them |
//! | `event`, `state` | the inputs and outputs; the options and the saved state |
//! | `register` | Paxos |
//!
//! ```text
//! event ─▶ Control ─▶ RingDriver ─▶ ChangeRequests, ActorGc ─▶ Leadership ─▶ Core
//!        (routing) ─▶ Succession ─▶ Leadership
//!                  ─▶ SeedCalls, ForeignNodes, Outdated
//! ```
//!
//! Each part owns its state and calls only the parts to its right. All are handed the `Core`, which
//! has the register, the phase and the effects.
//!
//! Invariants: [`Control::step`] is deterministic. It waits for nothing, reads no clock, and draws
//! randomness only from its seeded generator. There is one ring per cluster and epoch. No timeout
//! ever makes a node found a cluster.
//!
//! Sockets, DNS and files are in `server`. The data plane (`shard`) learns of the cluster through a
//! [`View`].

mod core;
mod discovery;
mod event;
mod founding;
mod gossip;
mod leader;
mod local_node;
mod problems;
mod readiness;
mod recovery;
pub mod register;
mod reports;
mod ring_analysis;
mod routing;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, NodeId, Ring, View};
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::RecoveryState;
use ringdove_protocol::wire::gossip::{Claim, DiskSpace};

use core::{Core, Phase, RingEvent};
use discovery::foreign_nodes::ForeignNodes;
use discovery::outdated::Outdated;
use discovery::seed_calls::SeedCalls;
use leader::actor_gc::ActorGc;
use leader::change_requests::ChangeRequests;
use leader::leadership::Leadership;
use leader::ring_driver::RingDriver;
use local_node::notice;
use recovery::succession::Succession;
use reports::clocks;

pub use event::{Ask, DelayCause, Dialled, Effect, Event, Now, Outcome, Route, Secrecy};
pub use gossip::Ignored;
pub use gossip::slowness::{NEGLIGIBLE_DELAY, SLOW_LATENCY_MIN};
pub use gossip::watchdog::{Activity, Watchdog};
pub use leader::planning::Draft;
pub use local_node::notice::{CLIENTS_REFUSED, Notice, Severity};
pub use problems::SECURE;
pub use readiness::{NodeFacts, Readiness, ShardFacts, Standing, readiness};
pub use recovery::last_copy::OtherReplicas;
pub use recovery::roll_call::RollCall;

pub use state::proposal::Proposal;
pub use state::saved_time::{CLOCK_TOLERANCE_MS, MachineBoot, SavedTime};
pub use state::{ConfigError, ControlConfig, ControlState, Former, Moved, Predecessor, unusable};

/// An event that comes this much later than the next tick was due shows that this node was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_millis(500);
/// The time until the next tick if nothing else is due.
const IDLE_TICK: Duration = Duration::from_secs(1);

/// The time until the next tick if a new ring has made something due after the timers ran.
const MIN_TICK: Duration = Duration::from_millis(1);

/// The control machine of one node.
#[derive(Debug)]
pub struct Control {
    core: Core,
    leadership: Leadership,
    driver: RingDriver,
    requests: ChangeRequests,
    actor_gc: ActorGc,
    succession: Succession,
    seed_calls: SeedCalls,
    foreign_nodes: ForeignNodes,
    outdated: Outdated,
    next_tick: Now,
    /// Whether the process stopped cleanly.
    stopped: bool,
}

impl Control {
    /// Creates a machine from its saved state, or from [`ControlState::new`]. It sends nothing
    /// before its first [`Effect::Persist`] is done. The seed should come from the operating
    /// system, or from the simulator.
    pub fn new(config: ControlConfig, state: ControlState, seed: u64) -> Result<Self, ConfigError> {
        state.check_cluster_name(config.cluster.as_deref())?;
        Ok(Control {
            core: Core::new(config.checked()?, state, seed),
            leadership: Leadership::default(),
            driver: RingDriver::default(),
            requests: ChangeRequests::default(),
            actor_gc: ActorGc::default(),
            succession: Succession::default(),
            seed_calls: SeedCalls::default(),
            foreign_nodes: ForeignNodes::default(),
            outdated: Outdated::default(),
            next_tick: Duration::ZERO,
            stopped: false,
        })
    }

    /// Handles an event, and appends the resulting effects to `effects`.
    pub fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        if self.stopped {
            self.next_tick = now.max(self.next_tick) + IDLE_TICK;
            return;
        }
        // The parts append directly to the caller's list.
        std::mem::swap(&mut self.core.effects, effects);
        self.advance_clock(now);
        self.dispatch(event);
        if !self.stopped {
            // The event may have brought a new ring, which the timers must see. They may bring one,
            // too.
            self.drain_ring_events();
            self.tick();
            self.drain_ring_events();
            self.next_tick = self.deadline();
        }
        self.fill_in_addresses();
        std::mem::swap(&mut self.core.effects, effects);
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Tick => {}
            Event::Datagram(from, bytes) => self.on_datagram(from, &bytes),
            Event::Persisted(number) => self.core.persisted(number),
            Event::PersistFailed(number, why) => self.core.persist_failed(number, why),
            Event::Resolved(seed, addrs) => {
                let addrs = self.core.me.with_own_machine(&seed, addrs);
                if self.core.me.seeds.resolved(&seed, addrs, &mut self.core.effects) {
                    self.seed_calls.call_now();
                }
            }
            Event::Advertised(addr) => {
                self.core.me.config.advertise = addr;
                self.core.me.moved_at = self.core.me.now;
                self.seed_calls.call_now();
                match &mut self.core.phase {
                    Phase::Founding(founding) => founding.moved(),
                    Phase::Member(members) => members.move_to(addr),
                    Phase::New | Phase::Booting | Phase::Left(_) => {}
                }
            }
            Event::Lane(member, open) => {
                if let Phase::Member(members) = &mut self.core.phase {
                    members.lane(member, open, self.core.me.now, &mut self.core.effects);
                }
            }
            Event::LaneMoved(member) => {
                if let Phase::Member(members) = &mut self.core.phase {
                    members.on_lane_moved(member);
                }
            }
            Event::LaneChecked(member, serial) => {
                if let Phase::Member(members) = &mut self.core.phase {
                    members.on_lane_checked(self.core.me.now, member, serial);
                }
            }
            Event::Stalled(cause) => {
                if let Phase::Member(members) = &mut self.core.phase {
                    members.on_own_stall(self.core.me.now, cause, &mut self.core.effects);
                }
            }
            Event::DiskWasSlow => {
                if let Phase::Member(members) = &mut self.core.phase {
                    members.on_slow_disk(self.core.me.now, &mut self.core.effects);
                }
            }
            Event::Delayed(cause, delay) => {
                if let Phase::Member(members) = &mut self.core.phase {
                    members.on_delay(self.core.me.now, cause, delay);
                }
            }
            Event::Reported(shard, report) => {
                self.driver.on_shard_report(&mut self.core, shard, report)
            }
            Event::Seen(shard, actors) => self.actor_gc.on_shard_report(&self.core, shard, actors),
            Event::Refused(shard, verdicts) => {
                self.actor_gc.on_verdicts(&self.core, shard, &verdicts)
            }
            Event::Asked(waits, ask) => self.on_client_request(waits, ask),
            Event::Told(from, message) => self.on_message(from, *message),
            Event::Disk(shard, disk) => {
                self.core.disks.insert(shard, disk);
                let disks = self.core.worst_disk();
                if let Phase::Member(members) = &mut self.core.phase {
                    members.local.disks = disks;
                }
            }
            Event::LogPosition(positions) => {
                if let Phase::Member(members) = &mut self.core.phase {
                    members.log_position(
                        self.core.me.now,
                        positions.clone(),
                        &mut self.core.effects,
                    );
                }
                self.core.log = positions;
            }
            Event::Stop => self.stop(),
        }
    }

    /// Hands the register's events, such as a newly adopted ring, to the parts that act on them.
    fn drain_ring_events(&mut self) {
        while let Some(happened) = self.core.ring_events.pop_front() {
            match happened {
                RingEvent::Learnt(ring) => self.on_ring_learnt(&ring),
                RingEvent::Confirmed => self.requests.answer_decided(&mut self.core),
            }
        }
    }

    /// Fills in the addresses of nodes that will found the next ring, which only `Succession`
    /// knows.
    fn fill_in_addresses(&mut self) {
        for effect in &mut self.core.effects {
            if let Effect::Tell { to, at: at @ None, .. } = effect {
                *at = self.succession.recent.address(*to);
            }
        }
    }

    /// Announces the shutdown to the other members, if this node is a member.
    fn stop(&mut self) {
        if let Phase::Member(members) = &mut self.core.phase {
            members.leave(&mut self.core.effects);
        }
        self.stopped = true;
    }

    /// Sets the members that lost durable data and have not caught up, as the shards report them.
    /// Used for status answers.
    pub fn set_recovering(&mut self, recovering: BTreeMap<MemberNumber, RecoveryState>) {
        self.core.recovering = recovering;
    }

    /// Sets the time until this node's disk is full at the present rate, if that is known. Used for
    /// status answers.
    pub fn set_disk_full_in(&mut self, time: Option<Duration>) {
        self.core.disk_full_in = time;
    }

    /// Sets the space on this node's disk. Heartbeats carry it, for plans and status answers.
    pub fn set_disk_space(&mut self, space: Option<DiskSpace>) {
        if let Phase::Member(members) = &mut self.core.phase {
            members.local.space = space;
        }
        self.core.disk_space = space;
    }

    /// The bytes that a member that is up can store above its headroom, if it has said so.
    pub fn disk_room(&self, member: MemberNumber) -> Option<u64> {
        let Phase::Member(members) = &self.core.phase else { return None };
        members.space_of(member).map(|space| space.room_kib.saturating_mul(1 << 10))
    }

    /// Sets the problems that the server has found on this node. Used for status answers and
    /// heartbeats.
    pub fn set_notices(&mut self, notices: Vec<Notice>) {
        if let Phase::Member(members) = &mut self.core.phase {
            members.local.notices = notice::codes(&notices);
        }
        self.core.notices = notices;
    }

    /// Sets the wall clock for the next event, in milliseconds since 1970. It is compared with
    /// those of other members, and no timer depends on it.
    pub fn set_wall_clock(&mut self, ms: u64) {
        if let Phase::Member(members) = &mut self.core.phase {
            members.local.wall_ms = ms;
        }
        self.core.me.wall_ms = ms;
    }

    /// Sets the boot of this node's machine, without which the time in use is not kept over a
    /// restart. Must be called before the first event.
    pub fn set_machine_boot(&mut self, boot: MachineBoot) {
        self.core.me.machine_boot = Some(boot);
    }

    /// The time on which the members' clocks agree, as the milliseconds since 1970 at the zero of
    /// the monotonic clock. `None` until this node has compared its clock with others.
    pub fn time_origin_ms(&self) -> Option<i64> {
        let Phase::Member(members) = &self.core.phase else { return None };
        members.time.origin_ms().filter(|_| members.time.basis() != gossip::Basis::Unchecked)
    }

    /// The time to use until [`Control::time_origin_ms`] is known, in the same form. `wall_ms` is the
    /// system clock at `now`.
    pub fn unchecked_time_origin_ms(&self, now: Now, wall_ms: u64) -> i64 {
        self.core.me.start_time().origin_ms(gossip::origin_of(wall_ms, now), now)
    }

    /// By how many milliseconds each member's wall clock is ahead of this node's, for the members
    /// that are up and report their time.
    pub fn clock_offsets(&self) -> BTreeMap<NodeId, i64> {
        let Phase::Member(members) = &self.core.phase else { return BTreeMap::new() };
        let offset = |known: &gossip::RemoteMember| {
            Some((known.id, known.clock?.origin_ms.saturating_sub(members.time.own_ms()?)))
        };
        members.others.values().filter(|known| known.up).filter_map(offset).collect()
    }

    /// By how many milliseconds the slowest clock of a member is behind this node's.
    pub fn clock_lag_ms(&self) -> u64 {
        let Phase::Member(members) = &self.core.phase else { return 0 };
        clocks::lag_ms(members)
    }

    /// Sets whether this node keeps its cluster from switching to a newer protocol. Must be called
    /// before the first event.
    pub fn set_hold_protocol(&mut self, hold: bool) {
        self.core.me.holds_protocol = hold;
    }

    /// Sets whether this node, if it is new, replaces the member of its name at any address. Must be
    /// called before the first event.
    pub fn set_replace_by_name(&mut self, replaces: bool) {
        self.core.me.replaces_by_name = replaces;
    }

    /// Sets whether this node was started with `--restored` on a directory that is not known to be a
    /// backup. Must be called before the first event.
    pub fn set_own_disk(&mut self, is_own: bool) {
        self.core.me.has_own_disk = is_own;
    }

    /// Multiplies the deadlines at which a member is given up, and a client's change. Must be called
    /// before the first event.
    pub fn set_timeout_factor(&mut self, factor: TimeoutFactor) {
        self.core.me.timeout_factor = factor;
    }

    /// Sets for how long requests have waited for this node's shards since the start, on average over
    /// the shards. Rebalancing slows down while that time grows fast.
    pub fn set_delayed(&mut self, time: Duration) {
        self.driver.pacing.delayed = time;
    }

    /// Sets the secrets that protect this node from now on.
    pub fn set_secrecy(&mut self, secrecy: Secrecy) {
        self.core.secrecy = Some(secrecy);
        if let Phase::Member(members) = &mut self.core.phase {
            members.local.secret = secrecy.newest;
            members.local.plain = secrecy.lets_others_in();
            members.local.older_secrets = secrecy.older;
        }
    }

    /// The addresses of nodes that should answer heartbeats or hellos, but are late or silent. The
    /// caller should try to reach them over TCP.
    pub fn silent(&self) -> BTreeSet<SocketAddr> {
        match &self.core.phase {
            Phase::Founding(founding) => founding.silent(&self.core.me),
            Phase::Member(members) => {
                let mut silent = self.seed_calls.silent(members, self.core.me.now);
                silent.extend(self.core.silent_joiners());
                // An earlier answer from the address must not make the member seem simply down.
                let has_other_secret =
                    |addr: &_| self.core.me.dialled.get(addr) == Some(&Dialled::OtherSecret);
                let down = members.others.values().filter(|known| !known.up);
                silent.extend(down.map(|known| known.addr).filter(has_other_secret));
                silent
            }
            Phase::New | Phase::Booting | Phase::Left(_) => BTreeSet::new(),
        }
    }

    /// Sets why TCP has not helped with some of the [silent](Control::silent) addresses.
    pub fn set_dialled(&mut self, dialled: BTreeMap<SocketAddr, Dialled>) {
        self.core.me.dialled = dialled;
    }

    /// Sets the address of this node's sockets. Used for status answers.
    pub fn set_listen_addr(&mut self, addr: SocketAddr) {
        self.core.me.listen = Some(addr);
    }

    /// Sets how many keys this node's shards hold. If there are two clusters, each tells the other.
    pub fn set_key_count(&mut self, keys: u64) {
        self.core.me.keys = keys;
    }

    /// Whether this node waits for a cluster, and the nodes that answer it do not reach it at its
    /// advertised address. The caller may then advertise another.
    pub fn is_unreached(&self) -> bool {
        matches!(&self.core.phase, Phase::Founding(it) if it.is_unreached(&self.core.me))
    }

    /// When [`Event::Tick`] is due at the latest.
    pub fn next_deadline(&self) -> Now {
        self.next_tick
    }

    /// This node's ID. It can change while a cluster is being founded, and when this node gives it
    /// up (`recovery::succession`).
    pub fn id(&self) -> NodeId {
        self.core.me.state.id
    }

    /// Tells this node that no revocation of a token is missing in the lineage of this ring. As the
    /// leader, it then records that in the ring.
    pub fn trust_revocations(&mut self, ring: &Ring) {
        self.core.me.trusted_lineage = Some(ring.lineage);
    }

    /// Whether this node helped to found the lineage of this ring, and knows that no revocation of
    /// an access token was lost in that.
    pub fn kept_revocations(&self, ring: &Ring) -> bool {
        self.succession.complete == Some(ring.lineage)
    }

    /// The cluster as this node sees it, once there is a ring.
    pub fn view(&self) -> Option<View> {
        let Phase::Member(members) = &self.core.phase else { return None };
        Some(members.view())
    }

    /// The mean round-trip time of heartbeats to the most distant member that is up.
    pub fn longest_round_trip(&self) -> Duration {
        let Phase::Member(members) = &self.core.phase else { return Duration::ZERO };
        let up = members.others.values().filter(|known| known.up);
        up.filter_map(|known| known.round_trip.mean()).max().unwrap_or_default()
    }

    /// Whether some member is known to have a newer ring than this node.
    pub fn is_behind(&self) -> bool {
        let Phase::Member(members) = &self.core.phase else { return false };
        members.others.values().any(|known| known.epoch > members.ring.epoch)
    }

    /// The member that drives ring changes, in this node's own view: the oldest that is up and can
    /// have one decided; `None` while there is no ring.
    pub fn leader(&self) -> Option<MemberNumber> {
        let Phase::Member(members) = &self.core.phase else { return None };
        Some(members.leader())
    }

    /// The gossiped claim about another member's state; `None` if none has arrived yet, or there is
    /// no ring.
    pub fn claim(&self, member: MemberNumber) -> Option<Claim> {
        let Phase::Member(members) = &self.core.phase else { return None };
        members.others.get(&member)?.claim
    }

    /// How many datagrams were ignored, by reason.
    pub fn ignored(&self) -> &BTreeMap<Ignored, u64> {
        &self.core.ignored.counts
    }

    fn advance_clock(&mut self, now: Now) {
        self.core.me.now = self.core.me.now.max(now);
        // A paused node has missed the acks of its probes, and must not suspect others for that.
        let late = self.core.me.now.saturating_sub(self.next_tick);
        if let Phase::Member(members) = &mut self.core.phase
            && late > PAUSE_THRESHOLD
        {
            members.paused(late, self.core.me.now);
            let sentence = format!(
                "this node was paused for {} ms; other nodes get that much longer to answer",
                late.as_millis()
            );
            self.core.effects.push(Effect::Log(log::Level::Warn, sentence));
        }
    }

    fn deadline(&self) -> Now {
        let idle = self.core.me.now + IDLE_TICK;
        let idle = self.core.persistence.next_retry().map_or(idle, |due| idle.min(due));
        match &self.core.phase {
            Phase::New | Phase::Booting | Phase::Left(_) => idle,
            Phase::Founding(founding) => {
                idle.min(founding.next_deadline(&self.core.me).unwrap_or(idle))
            }
            Phase::Member(members) => {
                let ring = self.core.ring_timer.unwrap_or(idle);
                let calls = self.seed_calls.next_deadline(members).max(self.core.me.now + MIN_TICK);
                idle.min(members.next_deadline().unwrap_or(idle)).min(ring).min(calls)
            }
        }
    }
}
