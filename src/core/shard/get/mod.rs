//! Coordinating reads: ask as many replicas as needed, join their answers, then repair those that had less.
//!
//! The coordinator is a replica and counts itself. It tells the others which dots it has, and they send bytes only for
//! dots that it lacks (digest reads). A late or lost replica is replaced by one not asked yet.
//!
//! Invariant: the answer shows one value per operation, and its context covers exactly the values shown and what they
//! had replaced. Every answer that arrives, also after the reply, feeds repair. A read with a floor is answered only
//! when the replicas that answered have seen all that the floor covers. At level all each replica must have, on its
//! disk. Until then the others are asked, and all again at intervals, until the timeout.
//! Not here: the join itself (`causality`), answers to members that read (`fetch`), what repair sends (`repair`), values
//! that have expired (`hide`).

mod answer;
mod expired;
mod fan_out;
mod fast_path;
mod fetch;
mod from_hints;
mod reconfiguration;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::core::Core;
use super::in_flight::continuations::{AfterRead, RenewRequest};
use super::in_flight::loads::Values;
use super::in_flight::waiting::Waiting;
use super::in_flight::window::Window;
use super::quorum::replicas_needed;
use super::read_repair::repair;
use super::replica_sets::votes::readers;
use super::replies::ReplyTo;
use crate::causality::{Dot, DotSet, Entry, Seen, join};
use crate::key::Key;
use crate::ring::{Epoch, MemberNumber, Slot, Token};
use crate::rules::{Rule, holds};
use crate::storage::{Disk, ValuePointer, VictimSegments};
use crate::wire::{FailureReason, Fetched, Get, Level, Source};

use answer::{Readiness, fail_get, readiness, reply_get};
use expired::{ExpiryState, ExpiryVerdict};
use fan_out::{fetch_from, fetch_from_next, poll_for_floor, read_local, values_to_read_ahead};
use reconfiguration::{awaits_settling_replica, retry_replicas};

pub(super) use from_hints::{get_from_hints, reply_from_hints};

pub(super) use fetch::{fetch_fast, on_fetch, send_fetched};

/// What a read is for. Each has expired values deleted first.
#[derive(Debug)]
pub(super) enum Purpose {
    /// A client is shown the values.
    Show,
    /// Nothing more: the removal of expired values asked for it, under this ID.
    Remove(u64),
    /// The values get a new deadline.
    Renew(Box<RenewRequest>),
}

/// A read that this shard coordinates.
#[derive(Debug)]
pub(super) struct GetRequest {
    /// `None` once answered.
    reply_to: Option<ReplyTo>,
    purpose: Purpose,
    token: Token,
    key: Key,
    level: Level,
    needed: usize,
    /// The epoch of its replica set, and the replicas that answer reads.
    replica_set_epoch: Epoch,
    replica_set: Vec<MemberNumber>,
    /// Replicas to ask again: they know another replica set, or do not count yet.
    to_retry: BTreeSet<MemberNumber>,
    /// The dots that the answer must have seen.
    floor: DotSet,
    /// Whether each replica must have seen them, and not just all of them together.
    floor_on_each: bool,
    deadline: Duration,
    /// When the read arrived.
    began: Duration,
    /// The node's clock then. Values are judged by it.
    began_ms: u64,
    hedge_delay_max: Duration,
    /// How long until a replica that was asked is late and the next one is asked. Doubles up to the patience.
    hedge_delay: Duration,
    /// The own entry as it was last read.
    local: Entry<ValuePointer>,
    /// Own dots whose bytes cannot be read from the disk.
    unreadable: BTreeSet<Dot>,
    /// Replicas asked that have not answered yet.
    pending: BTreeSet<MemberNumber>,
    /// Replicas not asked yet.
    untried: VecDeque<MemberNumber>,
    /// The answer of each replica, this one included.
    answers: BTreeMap<MemberNumber, Seen<()>>,
    /// Those among them that lost synced data and are catching up.
    recovering: BTreeSet<MemberNumber>,
    /// Bytes that are here already.
    values: Values,
    /// Whether own bytes are on their way from the disk.
    loading: bool,
    expiry: ExpiryState,
}

/// The reads that a shard coordinates.
#[derive(Debug, Default)]
pub(super) struct Gets {
    pub(super) waiting: Waiting<GetRequest>,
    /// Those that are usual so far.
    pub(super) fast: Window<fast_path::FastGet>,
    /// Buffers of ended ones.
    buffers: Vec<Vec<u8>>,
}

impl GetRequest {
    /// How many replicas answered that count.
    fn counted(&self) -> usize {
        let counts = |replica: &&MemberNumber| {
            self.replica_set.contains(replica) && !self.recovering.contains(replica)
        };
        self.answers.keys().filter(counts).count()
    }

    /// The slot of its key.
    pub(super) fn slot(&self) -> Slot {
        self.token.slot()
    }

    /// Drops the replicas' answers, and stops waiting for any. Bytes that came stay, and so do the replicas not asked
    /// yet.
    fn forget_answers(&mut self) {
        self.pending.clear();
        self.to_retry.clear();
        self.answers.clear();
        self.recovering.clear();
        self.loading = false;
    }

    /// Notes whether a replica's answer counts.
    fn set_recovering(&mut self, replica: MemberNumber, recovering: bool) {
        if recovering {
            self.recovering.insert(replica);
        } else {
            self.recovering.remove(&replica);
        }
    }

    /// Where the answer comes from, if there are enough answers. A replica that is catching up answers a read at level
    /// one when no other is left to ask.
    fn source(&self) -> Option<Source> {
        let left =
            !self.pending.is_empty() || !self.untried.is_empty() || !self.to_retry.is_empty();
        if self.counted() >= self.needed {
            Some(Source::Owners)
        } else if self.needed == 1 && !left && !self.answers.is_empty() {
            Some(Source::Recovering)
        } else {
            None
        }
    }
}

impl GetRequest {
    /// Whether each replica must have on its disk what the floor covers.
    fn wants_synced(&self) -> bool {
        self.floor_on_each && !self.floor.is_empty()
    }

    /// Whether the replicas that answered have seen all that the floor covers. At level all each one must have.
    fn has_floor(&self, joined: &Seen<()>) -> bool {
        if self.floor_on_each {
            self.answers.values().all(|seen| self.floor.is_within(&seen.covered))
        } else {
            self.floor.is_within(&joined.covered)
        }
    }
}

/// A read that waits for its floor asks again after a part of its patience.
const FLOOR_POLL_DIVISOR: u32 = 4;

impl Gets {
    pub(super) fn coordinate<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        reply_to: ReplyTo,
        token: Token,
        get: Get,
        floor: DotSet,
        purpose: Purpose,
    ) {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let (slot, me) = (token.slot(), view.me);
        let replica_set = view.ring.replica_set(slot);
        let needed = match replicas_needed(get.level, replica_set.len()) {
            Ok(needed) => needed,
            Err(failure) => return core.refuse(reply_to, token, failure),
        };
        let up = replica_set.iter().filter(|replica| view.is_up(**replica)).count();
        let counting = up - usize::from(core.is_catching_up(slot));
        let soon_enough = needed <= up && view.settles(slot);
        if needed > counting.max(1) && !soon_enough {
            let reason = FailureReason::TooFewReplicasForRead {
                level: get.level,
                needed,
                reachable: up,
                catching_up: counting < up,
            };
            return core.refuse(reply_to, token, reason);
        }
        let answering = readers(view.ring.partition(slot));
        let others = answering.iter().copied().filter(|replica| *replica != me);
        let spare =
            core.silent.ranked(core.now.elapsed, others.filter(|replica| view.is_up(*replica)));
        let timeout = core.config.timeout(get.timeout_ms);
        let patience = timeout / core.config.hedge_divisor;
        let late = self.hedge_delay(core, patience);
        core.metrics.gets += u64::from(!matches!(purpose, Purpose::Remove(_)));
        let mut request = GetRequest {
            reply_to: Some(reply_to),
            purpose,
            token,
            key: get.key,
            level: get.level,
            needed,
            replica_set_epoch: view.ring.partition(slot).since,
            replica_set: answering,
            to_retry: BTreeSet::new(),
            floor,
            floor_on_each: get.level == Level::All,
            deadline: core.now.elapsed + timeout,
            began: core.now.elapsed,
            began_ms: core.now.wall_ms,
            hedge_delay_max: patience,
            hedge_delay: late,
            local: Entry::default(),
            unreadable: BTreeSet::new(),
            pending: BTreeSet::new(),
            untried: spare,
            answers: BTreeMap::new(),
            recovering: BTreeSet::new(),
            values: Values::new(),
            loading: false,
            expiry: ExpiryState::default(),
        };
        let id = core.ids.draw();
        read_local(core, &mut request);
        for _ in request.counted()..needed {
            fetch_from_next(core, id, &mut request);
        }
        let bytes = request.key.as_bytes().len() as u64;
        let wake = core.now.elapsed + late;
        self.waiting.begin(id, wake, bytes);
        self.advance(core, id, request);
    }

    /// When the replica that a new read asks will be late.
    fn hedge_delay<D: Disk>(&self, core: &Core<D>, patience: Duration) -> Duration {
        core.pacer.hedge_delay(self.fast.len() + self.waiting.len(), patience)
    }

    /// A replica answered with its copy.
    pub(super) fn on_fetched<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut get: GetRequest,
        from: MemberNumber,
        fetched: Fetched,
    ) {
        if !get.pending.remove(&from) {
            return self.waiting.restore(id, get);
        }
        let Fetched { recovering, clock, entry } = fetched;
        if clock.has_gap_in(core.store.clock(get.slot())) {
            core.silent.mark_lagging(from, core.now.elapsed);
        }
        let recovering =
            recovering || !core.counts_for_level(get.slot(), from, get.level, get.needed);
        let mut seen = Seen::of(&entry.clone().map(|_, _| ()), &clock);
        // It left out the renewals that are here. Its clock tells which of them it need not be sent.
        seen.renewals.join(&get.local.renewals().only(|dot| clock.contains(dot)));
        get.answers.insert(from, seen);
        get.set_recovering(from, recovering);
        if recovering && awaits_settling_replica(core, &get) {
            self.schedule_retry(core, id, &mut get, from);
        }
        if recovering && get.reply_to.is_some() {
            fetch_from_next(core, id, &mut get);
        }
        let mut bytes = 0;
        entry.map(|dot, value| {
            if let Some(value) = value {
                bytes += value.bytes.len() as u64;
                get.values.insert(dot, value);
            }
        });
        self.waiting.grow(id, bytes);
        self.advance(core, id, get);
    }

    /// Whether a read may still need values from these segments.
    pub(super) fn needs_segments(&self, going: &VictimSegments) -> bool {
        let old =
            |get: &GetRequest| get.local.values().iter().any(|(_, place)| going.has(place.segment));
        self.fast.any(|get| get.needs_segments(going)) || !self.waiting.ids(old).is_empty()
    }

    /// The own copy of a slot starts over: reads that used it end.
    pub(super) fn abort_reads<D: Disk>(&mut self, core: &mut Core<D>, slot: Slot) {
        for id in self.waiting.ids(|get| get.slot() == slot) {
            if let Some(mut get) = self.waiting.take(id) {
                fail_get(core, &mut get, FailureReason::ReplicaReset);
                self.waiting.remove(id);
            }
        }
    }

    /// A member declined, or its lane broke.
    pub(super) fn on_peer_lost<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut get: GetRequest,
        from: MemberNumber,
    ) {
        if get.pending.remove(&from) && get.reply_to.is_some() {
            fetch_from_next(core, id, &mut get);
        }
        self.advance(core, id, get);
    }

    /// Own bytes came from the disk.
    pub(super) fn on_loaded<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        values: Values,
        whole: bool,
    ) {
        let Some(mut get) = self.waiting.take(id) else { return };
        get.loading = false;
        if !whole {
            core.report_corrupt(get.token.slot(), &get.key);
            let missing = get.local.dots().filter(|dot| !values.contains_key(dot));
            get.unreadable.extend(missing.filter(|dot| !get.values.contains_key(dot)));
        }
        let bytes = values.values().map(|value| value.bytes.len() as u64).sum();
        get.values.extend(values);
        self.waiting.grow(id, bytes);
        self.advance(core, id, get);
    }

    /// The patience or the whole timeout has run out.
    pub(super) fn on_timer<D: Disk>(&mut self, core: &mut Core<D>, id: u64, mut get: GetRequest) {
        core.silent.mark_late(&get.pending);
        if core.now.elapsed >= get.deadline {
            get.pending.clear();
            get.untried.clear();
            get.to_retry.clear();
            get.loading = false;
            return self.advance(core, id, get);
        }
        if get.reply_to.is_some() {
            retry_replicas(core, &mut get);
            if get.recovering.contains(&core.me()) && !get.loading {
                read_local(core, &mut get);
            }
            poll_for_floor(core, &mut get);
            fetch_from_next(core, id, &mut get);
        }
        get.hedge_delay = (get.hedge_delay * 2).min(get.hedge_delay_max);
        let wake = (core.now.elapsed + get.hedge_delay).min(get.deadline);
        self.waiting.rearm(id, wake);
        let ahead = values_to_read_ahead(core, &get);
        if ahead.is_empty() {
            return self.advance(core, id, get);
        }
        get.loading = true;
        self.waiting.restore(id, get);
        core.load(ahead, AfterRead::Get(id));
    }

    /// Goes as far as the answers allow: replies, repairs, or waits on.
    fn advance<D: Disk>(&mut self, core: &mut Core<D>, id: u64, mut get: GetRequest) {
        if get.loading {
            return self.waiting.restore(id, get);
        }
        // Whichever event comes last, the floor is compared with the own copy as it is now.
        if get.reply_to.is_some() && !get.floor.is_empty() && core.now.elapsed >= get.deadline {
            read_local(core, &mut get);
        }
        if let (Some(_), Some(source)) = (get.reply_to, get.source()) {
            let joined = join(&get.answers.values().cloned().collect::<Vec<_>>());
            if !get.has_floor(&joined) && holds(Rule::Floor) {
                return self.wait_for_floor(core, id, get);
            }
            match readiness(core, &get, &joined) {
                Readiness::Ready(dots, omitted) => {
                    match get.handle_expired(core, id, &joined, &dots) {
                        ExpiryVerdict::Answer => {
                            reply_get(core, &mut get, &joined, (&dots, omitted), source)
                        }
                        ExpiryVerdict::Wait(until) => {
                            // Until then a late replica is still replaced by another one.
                            let late = (!get.pending.is_empty())
                                .then(|| core.now.elapsed + get.hedge_delay);
                            self.waiting.rearm(id, late.map_or(until, |late| late.min(until)));
                            return self.waiting.restore(id, get);
                        }
                        ExpiryVerdict::Fail => {
                            fail_get(core, &mut get, FailureReason::ExpiryNotConfirmed);
                        }
                    }
                }
                // The timeout has run out: values that are still on the disk come too late.
                Readiness::Load(_) if core.now.elapsed >= get.deadline => {
                    if get.pending.is_empty() {
                        fail_get(core, &mut get, FailureReason::DiskReadTimedOut);
                    }
                }
                Readiness::Load(wanted) => {
                    get.loading = true;
                    self.waiting.restore(id, get);
                    return core.load(wanted, AfterRead::Get(id));
                }
                Readiness::Refetch(member) => {
                    if !get.pending.contains(&member) && core.now.elapsed < get.deadline {
                        fetch_from(core, id, &mut get, member);
                    }
                }
                Readiness::Unavailable(_) if !holds(Rule::DamageIsSaid) => {
                    reply_get(core, &mut get, &joined, (&[], 0), source);
                }
                Readiness::Unavailable(dot) if get.untried.is_empty() && get.pending.is_empty() => {
                    fail_get(core, &mut get, FailureReason::CorruptValue { dot });
                }
                Readiness::Unavailable(_) => fetch_from_next(core, id, &mut get),
            }
        }
        if !get.pending.is_empty() || get.reply_to.is_some() && !get.to_retry.is_empty() {
            return self.waiting.restore(id, get);
        }
        if awaits_settling_replica(core, &get) {
            return self.wait_to_settle(core, id, get);
        }
        if get.reply_to.is_some() {
            let reason = FailureReason::TooFewAnswers {
                answered: get.counted(),
                needed: get.needed,
                catching_up: get.recovering.len(),
            };
            fail_get(core, &mut get, reason);
        }
        self.waiting.remove(id);
        repair(core, get.token, get.key, get.answers, get.local, get.values);
    }

    /// Enough replicas answered, but what they have seen does not cover the floor.
    fn wait_for_floor<D: Disk>(&mut self, core: &mut Core<D>, id: u64, mut get: GetRequest) {
        if get.pending.is_empty() {
            fetch_from_next(core, id, &mut get);
        }
        if core.now.elapsed >= get.deadline {
            let reason = if get.floor_on_each {
                FailureReason::FloorNotOnAllReplicas
            } else {
                FailureReason::FloorNotReached
            };
            fail_get(core, &mut get, reason);
            self.waiting.remove(id);
            return repair(core, get.token, get.key, get.answers, get.local, get.values);
        }
        let wake = core.now.elapsed + get.hedge_delay_max / FLOOR_POLL_DIVISOR;
        self.waiting.rearm(id, wake.min(get.deadline));
        self.waiting.restore(id, get);
    }
}
