//! The coordinator of a read. It asks as many replicas as the level needs, joins their answers,
//! replies, and then repairs the replicas that were behind.
//!
//! The coordinator is a replica and counts itself. It tells the others which dots it has, and they
//! send bytes only for values that it lacks (like Cassandra's digest reads). If a replica is overdue,
//! another one is asked as well (a hedged read).
//!
//! A read may carry a *floor*: a causal context that the answer must include, which gives a client
//! its own writes. Until the floor is reached or the deadline comes, the coordinator asks the
//! remaining replicas, and then all of them again at intervals.
//!
//! Invariants:
//!
//! - The reply shows one value for each operation ID. Its context covers exactly the values shown
//!   and what they had replaced.
//! - The reply to a quorum read leaves only when a majority has stored the state that it shows (`held`).
//! - Every answer that arrives is used for read repair, even after the reply.
//! - A read with a floor is answered only when the answering replicas together have seen all of it.
//!   At level all, each replica must have all of it on disk.
//!
//! Not here: the answers and timers of a read in flight (`progress`), the join itself (`causality`), the replica's side (`fetch`), what a repair sends
//! (`read_repair`), expired values (`expired`), and answers below the level (`short`).

mod answer;
pub(super) mod confirm;
mod expired;
mod fan_out;
mod fast_path;
mod fetch;
pub(super) mod fetch_backlog;
mod from_hints;
pub(super) mod held;
mod progress;
mod reconfiguration;
mod short;
mod typed;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringdove_protocol::causality::{Dot, DotSet, Entry, Seen};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, MemberNumber, Slot, Token};
use ringdove_protocol::wire::{
    FailureReason, GetRef, Level, Options, Read, Source, UnmetLevel, literal,
};

use super::core::Core;
use super::fast_path_switch::is_enabled;
use super::flow_control::latency::Timed;
use super::in_flight::continuations::RenewRequest;
use super::in_flight::loads::Values;
use super::in_flight::shown::Replies;
use super::in_flight::waiting::Waiting;
use super::in_flight::window::Window;
use super::put::unmet_with_read;
use super::quorum::zones;
use super::replies::ReplyTo;
use crate::storage::{Batch, ValuePointer};

use expired::ExpiryState;
use fan_out::{fetch_from_next, read_local, readers_in_scope};
use short::Patience;

pub(super) use from_hints::{get_from_hints, reply_from_hints};

pub(super) use fetch::{fetch_fast, send_fetched};

/// Why a read is made. Every kind of read first has expired values deleted.
#[derive(Debug)]
pub(super) enum Purpose {
    /// A client is shown the values.
    Show,
    /// The same, for a key whose subkeys have turned out not to matter.
    ShowPlain,
    /// The read collects the replicas' clocks for the group of typed requests with this ID. If it is
    /// `synced`, they answer only when the slot is durable.
    Survey { group: u64, synced: bool },
    /// The read only serves to delete expired values. The number identifies that removal.
    Remove(u64),
    /// The read is the first half of a change of the key's TTL.
    Renew(Box<RenewRequest>),
}

impl Purpose {
    /// Adds to the failure of the read which levels of its request are not met.
    fn name_level(&self, core: &Core, token: Token, reason: FailureReason) -> FailureReason {
        reason.with_unmet_level(match (self, &core.view) {
            (Purpose::Renew(renewal), Some(view)) => {
                let write = &renewal.write;
                unmet_with_read(view, token, (write.put.level, write.put.strict), write.options)
            }
            _ => UnmetLevel::Read,
        })
    }
}

/// A read that this shard coordinates on the slow path.
#[derive(Debug)]
pub(super) struct GetRequest {
    /// `None` once the read has been answered. It then only waits for answers for read repair.
    reply_to: Option<ReplyTo>,
    purpose: Purpose,
    token: Token,
    key: Key,
    level: Level,
    options: Options,
    /// How long the read waits for its level, if it is available.
    patience: Option<Patience>,
    needed: usize,
    /// The epoch of the replica set under which the replicas were asked.
    replica_set_epoch: Epoch,
    /// The replicas whose answers may count. For a local read, they are in this zone.
    replica_set: Vec<MemberNumber>,
    /// The replicas to ask again, because they had another epoch or did not count yet.
    to_retry: BTreeSet<MemberNumber>,
    /// The dots that the answer must have seen.
    floor: DotSet,
    /// Whether each replica must have seen the floor, and not just all of them together.
    floor_on_each: bool,
    deadline: Duration,
    /// When the read arrived.
    began: Duration,
    /// The wall clock when the read arrived. Expiry is judged by this time.
    began_ms: u64,
    hedge_delay_max: Duration,
    /// How long to wait before one more replica is asked. It doubles each time, up to
    /// `hedge_delay_max`.
    hedge_delay: Duration,
    /// The local entry, as it was last read.
    local: Entry<ValuePointer>,
    /// The batch with the latest change of the slot at that time.
    local_batch: Batch,
    /// The local values that cannot be read from the disk.
    unreadable: BTreeSet<Dot>,
    /// The replicas that were asked and have not answered yet.
    pending: BTreeSet<MemberNumber>,
    /// The replicas that have not been asked yet, in the order in which they will be.
    untried: VecDeque<MemberNumber>,
    /// The answer of each replica, including this one.
    answers: BTreeMap<MemberNumber, Seen<()>>,
    /// The clock of each of these answers.
    clocks: BTreeMap<MemberNumber, DotSet>,
    /// The replicas that answered but do not count, because they are catching up or settling.
    recovering: BTreeSet<MemberNumber>,
    /// Whether this replica was comparing the slot after a reboot when it was last read.
    was_comparing: bool,
    /// The values whose bytes are available, from the local disk or from other replicas.
    values: Values,
    /// The reply, from when it is made until it is held.
    unsent: Option<Box<Replies>>,
    /// Whether local values are being read from the disk.
    loading: bool,
    expiry: ExpiryState,
    /// Whether another replica has reported subkeys of the key.
    met_subkeys: bool,
    /// The clocks of the replicas that had writes which the local one lacked when they answered.
    ahead: Vec<(MemberNumber, DotSet)>,
    /// The replicas that had all writes of the local one when they answered.
    agreeing: BTreeSet<MemberNumber>,
    /// The last local batch that was durable when the read began.
    durable: Batch,
}

/// The reads that a shard coordinates.
#[derive(Debug, Default)]
pub(super) struct Gets {
    /// The reads in flight on the slow path.
    pub(super) waiting: Waiting<GetRequest>,
    /// The reads in flight on the fast path.
    pub(super) fast: Window<fast_path::FastGet>,
    /// The replies that wait until a majority has what they show.
    pub(super) held: held::HeldReplies,
    /// Buffers of finished fast-path reads, for reuse.
    buffers: Vec<Vec<u8>>,
}

impl GetRequest {
    /// How many of the answers count toward the level.
    fn counted(&self) -> usize {
        self.answers.keys().filter(|replica| self.counts(**replica)).count()
    }

    /// Whether the answer of a replica counts toward the level.
    fn counts(&self, replica: MemberNumber) -> bool {
        self.replica_set.contains(&replica) && !self.recovering.contains(&replica)
    }

    /// The slot of the read's key.
    pub(super) fn slot(&self) -> Slot {
        self.token.slot()
    }

    /// Drops all answers, and stops waiting for any. Loaded values stay, because a dot always names
    /// the same bytes.
    fn forget_answers(&mut self) {
        self.pending.clear();
        self.to_retry.clear();
        self.answers.clear();
        self.clocks.clear();
        self.agreeing.clear();
        self.recovering.clear();
        self.loading = false;
    }

    /// Records whether a replica's answer is excluded from the count.
    fn set_recovering(&mut self, replica: MemberNumber, recovering: bool) {
        if recovering {
            self.recovering.insert(replica);
        } else {
            self.recovering.remove(&replica);
        }
    }

    /// Whether a replica that is catching up may answer if no other does. A local quorum does not
    /// allow that even if it is one replica, because it promises the zone's finished writes.
    /// Nor does a quorum for commands, whose results cannot say that they come from such a replica.
    fn takes_last_resort(&self, core: &Core) -> bool {
        let promises_writes = || {
            matches!(self.level, Level::Quorum | Level::All)
                && (self.options.local || self.is_typed(core))
        };
        self.needed == 1 && (self.options.available || !promises_writes())
    }

    /// Returns the source that the reply will name, or `None` if there are not enough answers yet.
    fn source(&self, core: &Core) -> Option<Source> {
        let left =
            !self.pending.is_empty() || !self.untried.is_empty() || !self.to_retry.is_empty();
        if self.counted() >= self.needed {
            Some(Source::Owners)
        } else if self.options.available {
            self.short_source(core)
        } else if self.takes_last_resort(core) && !left && !self.answers.is_empty() {
            // At level one, a replica that is catching up is better than no answer. It is the last
            // resort, and the reply says so.
            Some(Source::Recovering)
        } else {
            None
        }
    }
}

impl GetRequest {
    /// Whether replicas answer only with what is on their disks: for a floor that each must have, or
    /// for a write that may find nothing to do.
    fn wants_synced(&self) -> bool {
        self.floor_on_each && !self.floor.is_empty()
            || matches!(self.purpose, Purpose::Survey { synced: true, .. } | Purpose::Renew(_))
    }

    /// Whether the answers together include the floor, or at level all, whether each one does.
    fn has_floor(&self, joined: &Seen<()>) -> bool {
        if self.floor_on_each {
            self.answers.values().all(|seen| self.floor.is_within(&seen.covered))
        } else {
            self.floor.is_within(&joined.covered)
        }
    }
}

impl Gets {
    /// Starts a read of a key of which this node is a replica.
    pub(super) fn coordinate(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        token: Token,
        Read { get, options }: Read,
        floor: DotSet,
        purpose: Purpose,
    ) {
        // A client's read has tried the fast path before it was decoded, but a survey has no frame.
        if let Purpose::Survey { synced, .. } = purpose
            && floor.is_empty()
            && is_enabled()
        {
            let (level, timeout_ms, key) = (get.level, get.timeout_ms, get.key.as_bytes());
            if self.read_fast(
                core,
                reply_to,
                token,
                options,
                &GetRef { level, timeout_ms, key },
                synced,
            ) {
                return;
            }
        }
        let view = core.view.as_ref().expect("admitted only with a ring");
        let (slot, me) = (token.slot(), view.me);
        let needed = match zones::replicas_needed(view, slot, get.level, options) {
            Ok(needed) => needed,
            Err(reason) => {
                return core.refuse(reply_to, token, purpose.name_level(core, token, reason));
            }
        };
        let up = zones::replicas_in_scope(view, slot, options).filter(|it| view.is_up(*it)).count();
        let counting = up - usize::from(core.is_catching_up(slot, options.scope()));
        // A replica that is settling or comparing will count in a moment, so that is worth waiting for.
        let soon_enough = needed <= up && (view.settles(slot) || core.is_comparing(slot));
        // A read that cannot meet its level is refused at once. Level one always goes ahead,
        // because even a replica that is catching up may answer it.
        if needed > counting.max(1) && !soon_enough && !options.available {
            let reason = literal::TooFewReplicasForRead {
                level: get.level,
                needed,
                reachable: up,
                catching_up: counting < up,
            }
            .build();
            return core.refuse(reply_to, token, purpose.name_level(core, token, reason));
        }
        let answering = readers_in_scope(view, slot, options);
        let others = answering.iter().copied().filter(|replica| *replica != me);
        let mut untried = Vec::from_iter(others.filter(|replica| view.is_up(*replica)));
        core.peers.sort_for_read(&mut untried, core.now.elapsed);
        let timeout = core.config.timeout(get.timeout_ms);
        let hedge_delay_max = timeout / core.config.hedge_divisor;
        // The read waits for the last of the replicas that it asks at once, and this node is the first.
        let awaited = untried.get(needed.saturating_sub(2)..).unwrap_or_default();
        let hedge_delay = self.hedge_delay(core, awaited).min(hedge_delay_max);
        // Reads that only remove expired values are no client traffic.
        core.metrics.gets += u64::from(!matches!(purpose, Purpose::Remove(_)));
        let mut request = GetRequest {
            reply_to: Some(reply_to),
            purpose,
            token,
            key: get.key,
            level: get.level,
            options,
            patience: Patience::of(view, slot, options, core.now.elapsed, hedge_delay_max),
            needed,
            replica_set_epoch: view.ring.partition(slot).since,
            replica_set: answering,
            to_retry: BTreeSet::new(),
            floor,
            floor_on_each: get.level == Level::All,
            deadline: core.now.elapsed + timeout,
            began: core.now.elapsed,
            began_ms: core.now.wall_ms,
            hedge_delay_max,
            hedge_delay,
            local: Entry::default(),
            local_batch: Batch::default(),
            unreadable: BTreeSet::new(),
            pending: BTreeSet::new(),
            untried: untried.into(),
            answers: BTreeMap::new(),
            clocks: BTreeMap::new(),
            recovering: BTreeSet::new(),
            was_comparing: false,
            values: Values::new(),
            unsent: None,
            loading: false,
            expiry: ExpiryState::default(),
            met_subkeys: false,
            ahead: Vec::new(),
            agreeing: BTreeSet::new(),
            durable: core.durable_batch(),
        };
        let id = core.ids.draw();
        read_local(core, &mut request);
        // Only as many replicas are asked as the level needs. The others are kept for hedging.
        for _ in request.counted()..needed {
            fetch_from_next(core, id, &mut request);
        }
        let bytes = request.key.as_bytes().len() as u64;
        let wake = request.wake_by(core, core.now.elapsed + hedge_delay);
        self.waiting.begin(id, wake, bytes);
        self.advance(core, id, request);
    }

    /// How long a new read waits for the first of these replicas before it asks another one as well.
    #[inline]
    fn hedge_delay(&self, core: &Core, replicas: &[MemberNumber]) -> Duration {
        core.peers.hedge_delay(replicas, Timed::Fetch, self.fast.len() + self.waiting.len())
    }
}
