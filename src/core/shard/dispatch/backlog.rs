//! The backlog: admitted requests that wait for memory, or for room in the lanes that they need.
//!
//! | a request that is | needs |
//! |---|---|
//! | forwarded from here | room in the lane to its coordinator; if it is large, in the window for that member |
//! | coordinated here | memory, and room in the lane that will carry its reply |
//! | a write that is coordinated here | also room in the lanes of a quorum |
//!
//! Invariant: a request that waits has had no effect, and keeps its order with the others for its
//! key. If it cannot wait any longer, it is refused as overloaded. Not here: the limits
//! (`flow_control::room`), and the replicas that miss a write (`put::send`).

use std::collections::VecDeque;
use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Scope, Token};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::{
    BatchedCommand, Command, Commands, FailureReason, Level, MessageRef, Options, SideEffect,
};

use crate::shard::Shard;
use crate::shard::commands::write_rules::{members_named, members_stored};
use crate::shard::core::Core;
use crate::shard::event::{Origin, ReservedConnection};
use crate::shard::flow_control::room::{
    BUSY_LANE_BYTES, COPIES, FullLanes, LARGE_BYTES, LargeRequest, RETRY_INTERVAL, RequestMemory,
};
use crate::shard::flow_control::shared_limit::Claim;
use crate::shard::forward::Preference;
use crate::shard::forward::reconnect::Admitted;
use crate::shard::forward::wait_rules::waits_without_limit;
use crate::shard::in_flight::typed::timeout_ms;
use crate::shard::quorum::zones;
use crate::shard::replies::ReplyTo;

/// Each waiting request adds this to [`RETRY_INTERVAL`], so that a long backlog takes little time.
const RETRY_INTERVAL_PER_REQUEST: Duration = Duration::from_micros(2);
/// A large write that has waited is refused once the rest of its timeout is less than this many times what
/// the others take. Its client has also spent time on the upload, which the node cannot see.
const DURATION_MARGIN: u32 = 4;
/// See [`extend_timeout`].
const TIMEOUT_PER_MIB: Duration = Duration::from_secs(2);
/// The memory of a request in flight, apart from its key and values.
const REQUEST_OVERHEAD: u64 = 256;
/// The memory of an acknowledgement that waits for an fsync.
const ACKNOWLEDGEMENT_BYTES: u64 = 64;
/// How many members that a request names are looked up to estimate its reply.
const MEMBERS_ESTIMATED_MAX: usize = 16;
/// The memory of one member's change while it is replicated, besides its name and its value.
const MEMBER_CHANGE_BYTES: u64 = 256;
/// A request that may remove this many members counts as large. It is short itself, so the limit on
/// small requests would admit thousands of them.
const LARGE_REMOVAL_MEMBERS: usize = 16;

/// What decides whether a request has room.
#[derive(Debug, Clone, Copy)]
struct Needs {
    reply_to: ReplyTo,
    token: Token,
    level: Level,
    options: Options,
    /// The scope in which its coordinator is chosen.
    scope: Scope,
    writes: bool,
    /// The bytes of its key and values.
    bytes: u64,
    /// The bytes of the stored values that it may read, and of its changes to members.
    stored_bytes: u64,
}

/// A limit that requests take in the order of their arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Limit {
    Small,
    /// The limit on large requests in a place: see [`LargeRequest::place`].
    Large(Option<MemberNumber>),
}

#[derive(Debug)]
struct Waiter {
    admitted: Admitted,
    needs: Needs,
    refuse_at: Duration,
    /// When its sender gives up, if it is a large write that counts the wait.
    deadline: Option<Duration>,
    /// Its place in the node's queue for memory, while nothing else keeps it waiting.
    turn: Option<Claim>,
    /// The memory that it takes while it waits.
    memory: Claim,
}

/// The requests that wait for room, oldest first.
#[derive(Debug, Default)]
pub(in crate::shard) struct Backlog {
    waiters: VecDeque<Waiter>,
    /// The limits that a request waits for. No later one may take from them.
    exhausted: Vec<Limit>,
    /// The bytes of the keys and values of all waiters.
    bytes: u64,
    /// Their memory, without what counts as clients' buffers.
    memory: u64,
    next_retry: Duration,
    /// What the requests that this retry has begun add to the lanes. The driver has not seen it yet.
    unsent_bytes: u64,
}

impl Backlog {
    #[inline]
    pub(in crate::shard) fn len(&self) -> usize {
        self.waiters.len()
    }

    #[inline]
    pub(in crate::shard) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// When [`Shard::retry_backlog`] has work.
    #[inline]
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        (!self.waiters.is_empty()).then_some(self.next_retry)
    }

    fn push(&mut self, core: &mut Core, waiter: Waiter) {
        let Needs { reply_to, token, bytes, .. } = waiter.needs;
        if self.waiters.is_empty() {
            self.next_retry = core.now.elapsed + RETRY_INTERVAL;
        }
        core.room.waiting_keys.insert(token);
        self.bytes += bytes;
        let in_client_buffers = if matches!(reply_to, ReplyTo::Client(_)) { bytes } else { 0 };
        self.memory += waiter.memory.bytes() - in_client_buffers;
        self.waiters.push_back(waiter);
    }

    fn take_all(&mut self, core: &mut Core) -> VecDeque<Waiter> {
        core.room.waiting_keys.clear();
        std::mem::take(self).waiters
    }
}

impl Needs {
    /// `None` for a request that never waits for room.
    fn of(core: &Core, admitted: &Admitted) -> Option<Self> {
        let Admitted { reply_to, ref request, scope, head, .. } = *admitted;
        let spec = request.spec();
        let keyed = spec.keyed().filter(|_| request.wait_ms().is_none())?;
        let commands = request.commands();
        // A transaction has got room as a whole, and others may hold theirs until its locks are free.
        if matches!(reply_to, ReplyTo::Client(origin) if origin.is_step())
            || commands.and_then(Commands::commit_step).is_some()
        {
            return None;
        }
        let writes = spec.effect != SideEffect::None;
        let reads = !writes || commands.is_some();
        let read = if reads { stored_bytes(core, head.token, keyed.key, commands) } else { 0 };
        let changed = if writes { change_bytes(core, head.token, keyed.key, commands) } else { 0 };
        Some(Needs {
            reply_to,
            token: head.token,
            level: keyed.level,
            options: keyed.options,
            scope,
            writes,
            bytes: spec.bytes as u64,
            stored_bytes: read + changed,
        })
    }

    /// The member to which the request would be forwarded now, if any.
    fn place(&self, core: &Core) -> Option<MemberNumber> {
        let ReplyTo::Client(_) = self.reply_to else { return None };
        let preference =
            Preference { slot: self.token.slot(), scope: self.scope, options: self.options };
        preference.likely_coordinator(core).filter(|member| !core.is_me(*member))
    }

    /// Whether the request must stay behind an earlier one for its key.
    fn would_overtake(&self, core: &Core) -> bool {
        // A large request that its coordinator has no room for is sent again. The requests of HTTP
        // clients share one origin, and have no order.
        let is_same_client = |other: &ReplyTo| match (self.reply_to, *other) {
            (ReplyTo::Client(own), ReplyTo::Client(other)) => {
                Origin { request: own.request, ..other } == own
                    && own.connection != ReservedConnection::Local.id()
            }
            _ => false,
        };
        core.room.waiting_keys.contains(&self.token)
            || core.room.forwarded(self.token).iter().any(is_same_client)
    }

    /// The bytes that the request or its reply adds to a lane.
    fn lane_bytes(&self) -> u64 {
        let is_of_member = matches!(self.reply_to, ReplyTo::Member(..));
        self.bytes + if is_of_member { self.stored_bytes } else { 0 }
    }

    /// Whether the lanes have room for the request, if it goes to this place.
    fn fits_lanes(&self, core: &Core, place: Option<MemberNumber>) -> bool {
        let lanes = &core.room.lanes;
        if lanes.is_empty() {
            return true;
        }
        if let Some(member) = place {
            return lanes.can_send_soon(member, self.bytes);
        }
        if matches!(self.reply_to, ReplyTo::Member(to, _) if !lanes.can_send_soon(to, self.stored_bytes))
        {
            return false;
        }
        let Some(view) = core.view.as_ref().filter(|_| self.writes) else { return true };
        let slot = self.token.slot();
        let up = || zones::replicas_in_scope(view, slot, self.options).filter(|it| view.is_up(*it));
        let reachable = up().count();
        // Even at level one, a burst must not leave single copies while it could have more.
        let needed = zones::needed(view, slot, self.level, self.options).max(reachable.div_ceil(2));
        let has_room = |it: &MemberNumber| *it == view.me || lanes.can_send_soon(*it, self.bytes);
        up().filter(has_room).count() >= needed.min(reachable)
    }
}

/// The bytes of the values that a request may read from the local replica.
fn stored_bytes(core: &Core, token: Token, key: &Key, commands: Option<&Commands>) -> u64 {
    let of_key = |key: &Key| -> u64 {
        let entry = core.store.entry_at(token, key).unwrap_or_default();
        entry.values().iter().map(|(_, pointer)| u64::from(pointer.len)).sum()
    };
    let commands = commands.filter(|_| core.store.is_typed(token, key.as_bytes()));
    let members = commands.into_iter().flat_map(|it| &it.commands).flat_map(|command| {
        let data_type = command.type_of_names().filter(|_| !command.writes());
        command.names().map_while(move |name| Some(Subkey::member(data_type?, name).key(key)))
    });
    let of_members: u64 = members.take(MEMBERS_ESTIMATED_MAX).map(|it| of_key(&it)).sum();
    (of_key(key) + of_members).min(core.config.frame_values_max)
}

/// The memory of the changes to members that one batch of a write may have. A plain write has no
/// `commands`, and may replace a collection.
fn change_bytes(core: &Core, token: Token, key: &Key, commands: Option<&Commands>) -> u64 {
    let clears = commands.is_none_or(|it| it.commands.iter().any(Command::clears_members));
    let removed = if clears { members_stored(core, token, key) } else { 0 };
    let most = core.config.members_at_once(commands.is_some_and(|it| it.is_transaction));
    let members = (commands.map_or(0, members_named) + removed).min(most);
    let least = if removed >= LARGE_REMOVAL_MEMBERS { LARGE_BYTES } else { 0 };
    (members as u64 * MEMBER_CHANGE_BYTES).max(least)
}

impl Shard {
    /// Makes requests wait for their part of the node's memory. Call it before the first event.
    pub fn share_request_memory(&mut self, memory: RequestMemory) {
        let config = &mut self.core.config;
        for bytes in [&mut config.operation_bytes_max, &mut config.attempt_bytes_max] {
            *bytes = memory.recent_writes_max.min(*bytes);
        }
        self.core.room.limit_to(memory);
    }

    /// Takes the memory of the large requests that have been answered. The driver drops it once
    /// their replies have reached their connections, or else replies would pile up on the way.
    #[inline]
    pub fn take_answered_memory(&mut self) -> Vec<Claim> {
        std::mem::take(&mut self.core.room.answered)
    }

    /// The lanes that are full. The driver keeps them up to date.
    #[inline]
    pub fn full_lanes(&mut self) -> &mut FullLanes {
        &mut self.core.room.lanes
    }

    /// The memory that the requests of this shard take, in bytes.
    pub fn request_memory(&self) -> u64 {
        let room = &self.core.room;
        let forwards = &self.forwards;
        let forwarded = (forwards.fast.len() + forwards.waiting.len() + self.batches.len()) as u64;
        self.small_request_memory()
            + COPIES * room.large_bytes(None)
            + room.fetched_bytes
            + self.backlog.memory
            + forwards.fast.bytes()
            + REQUEST_OVERHEAD * forwarded
            + ACKNOWLEDGEMENT_BYTES * self.core.unsynced.len() as u64
            + self.puts.dedup_cache.bytes()
            + self.core.attempts.bytes()
    }

    /// The memory of the small requests that this shard coordinates. Forwarded ones are left out:
    /// two nodes that had filled their room with them would wait for each other.
    fn small_request_memory(&self) -> u64 {
        let Shard { puts, gets, commands, .. } = self;
        let fast = puts.fast.len() + gets.fast.len();
        let requests = fast
            + puts.waiting.len()
            + gets.waiting.len()
            + gets.held.waiting.len()
            + commands.groups.len();
        let bytes = puts.fast.bytes()
            + gets.fast.bytes()
            + puts.waiting.small_bytes()
            + gets.waiting.small_bytes()
            + gets.held.waiting.small_bytes()
            + commands.groups.small_bytes();
        COPIES * bytes + REQUEST_OVERHEAD * requests as u64
    }

    /// Notes how much is in flight, from which the fast path sees whether it must look closer.
    #[inline]
    pub(in crate::shard) fn note_load(&mut self, requests: usize, bytes: u64) {
        let at_most = COPIES * bytes + REQUEST_OVERHEAD * requests as u64;
        self.core.room.is_crowded = at_most > self.core.room.small_max;
    }

    fn has_memory_for_small(&self) -> bool {
        !self.backlog.exhausted.contains(&Limit::Small)
            && self.small_request_memory() <= self.core.room.small_max
    }

    fn has_room_for_small(&self, needs: &Needs, place: Option<MemberNumber>) -> bool {
        !needs.would_overtake(&self.core)
            && needs.fits_lanes(&self.core, place)
            && (place.is_some() || self.has_memory_for_small())
    }

    /// Whether a request may take the fast path although room is scarce.
    #[cold]
    pub(in crate::shard) fn has_room_on_fast_path(
        &self,
        reply_to: ReplyTo,
        token: Token,
        options: Options,
        message: &MessageRef<'_>,
    ) -> bool {
        let (level, writes) = match message {
            MessageRef::Put(put) => (put.level, true),
            MessageRef::Get(get) => (get.level, false),
            MessageRef::Store(_)
            | MessageRef::Stored
            | MessageRef::Fetch(_)
            | MessageRef::Fetched(_) => return false,
        };
        let scope = options.scope();
        let needs =
            Needs { reply_to, token, level, options, scope, writes, bytes: 0, stored_bytes: 0 };
        self.has_room_for_small(&needs, needs.place(&self.core))
    }

    /// Whether a batched command may run although room is scarce. It comes `from` a member or from
    /// this node, and goes to a `place` or runs here.
    #[cold]
    pub(in crate::shard) fn has_room_for_batched(
        &self,
        command: &BatchedCommand<'_>,
        from: Option<MemberNumber>,
        place: Option<MemberNumber>,
    ) -> bool {
        let options = command.terms.options();
        let needs = Needs {
            reply_to: from.map_or(ReplyTo::Batched(0), |member| ReplyTo::Member(member, 0)),
            token: command.token,
            level: command.terms.write,
            options,
            scope: options.scope(),
            writes: command.access.writes(),
            bytes: 0,
            stored_bytes: 0,
        };
        // A batch does not say which client has sent a command, so any earlier request may be its own.
        self.core.room.forwarded(command.token).is_empty() && self.has_room_for_small(&needs, place)
    }

    /// Begins a request if there is room for it. Otherwise it waits, or is refused.
    pub(in crate::shard) fn begin_when_room(&mut self, mut admitted: Admitted) {
        let needs = self.core.room.memory.as_ref().and_then(|_| Needs::of(&self.core, &admitted));
        let Some(needs) = needs else { return self.dispatch(admitted) };
        let is_small = !self.core.room.is_large(needs.bytes + needs.stored_bytes);
        let mut turn = None;
        if is_small && self.core.room.is_ample() || self.take_room(&needs, &mut turn) {
            extend_timeout(&self.core, &needs, &mut admitted);
            return self.dispatch(admitted);
        }
        let limits = self.core.room.memory.as_ref().expect("only then do requests wait");
        let is_of_member = matches!(needs.reply_to, ReplyTo::Member(..));
        let limit = match is_of_member && self.core.room.is_large(needs.bytes) {
            true => &limits.forwarded_backlog,
            false => &limits.backlog,
        };
        let Some(memory) = limit.try_take(needs.bytes + size_of::<Waiter>() as u64) else {
            return self.refuse_for_lack_of_room(&needs);
        };
        let asked_ms = admitted.request.keyed().expect("it has a key").timeout_ms;
        let config = &self.core.config;
        // A request that begins with little time left could end as unknown. A member must hear of a
        // refusal before it takes this node for late.
        let patience = if waits_without_limit(needs.reply_to, asked_ms) {
            config.timeout_max / 2
        } else {
            config.timeout(asked_ms) / if is_of_member { config.hedge_divisor + 1 } else { 2 }
        };
        let refuse_at = admitted.arrived + patience;
        let may_end_unknown = needs.writes
            && self.core.room.is_large(needs.bytes)
            && !waits_without_limit(needs.reply_to, asked_ms);
        let deadline = may_end_unknown.then(|| admitted.arrived + config.timeout(asked_ms));
        let waiter = Waiter { admitted, needs, refuse_at, deadline, turn, memory };
        self.backlog.push(&mut self.core, waiter);
    }

    /// Takes the room that a request needs, and returns whether there is any. `turn` keeps its place
    /// in the node's queue for memory.
    fn take_room(&mut self, needs: &Needs, turn: &mut Option<Claim>) -> bool {
        // A request that waits for anything else must not hold up the other shards.
        let earlier_turn = turn.take();
        if needs.would_overtake(&self.core) {
            return false;
        }
        let place = needs.place(&self.core);
        let bytes = needs.bytes + if place.is_none() { needs.stored_bytes } else { 0 };
        let limit = if self.core.room.is_large(bytes) { Limit::Large(place) } else { Limit::Small };
        let is_unlimited = limit == Limit::Small && place.is_some();
        if !is_unlimited && self.backlog.exhausted.contains(&limit)
            || !needs.fits_lanes(&self.core, place)
        {
            return false;
        }
        let room = &self.core.room;
        let has_room = match limit {
            Limit::Small => is_unlimited || self.has_memory_for_small(),
            Limit::Large(_) if self.backlog.unsent_bytes >= BUSY_LANE_BYTES => false,
            Limit::Large(_) if !room.fits_window(place, bytes) => false,
            Limit::Large(Some(_)) => true,
            Limit::Large(None) => {
                let memory = room.memory.as_ref().expect("only then is a request large");
                let claim = || memory.coordinated.claim(COPIES * bytes);
                turn.insert(earlier_turn.unwrap_or_else(claim)).try_grant()
            }
        };
        if !has_room {
            self.backlog.exhausted.push(limit);
        } else if limit != Limit::Small {
            let began = self.core.now.elapsed;
            let large =
                LargeRequest { token: needs.token, bytes, place, began, claim: turn.take() };
            self.core.room.begin(needs.reply_to, large);
        }
        has_room
    }

    fn refuse_for_lack_of_room(&mut self, needs: &Needs) {
        self.core.metrics.overloads += 1;
        if self.backlog.waiters.is_empty() {
            self.backlog.exhausted.clear();
        }
        self.core.refuse(needs.reply_to, needs.token, FailureReason::ShardQueueFull);
    }

    /// Begins the waiting requests for which there is room now, if that is due.
    pub(in crate::shard) fn retry_backlog(&mut self) {
        let now = self.core.now.elapsed;
        if self.backlog.next_deadline().is_none_or(|due| now < due) {
            return;
        }
        self.core.room.end_before(now.saturating_sub(2 * self.core.config.timeout_max));
        let durations = self.core.room.durations(now);
        for mut waiter in self.backlog.take_all(&mut self.core) {
            let is_too_late = |deadline: Duration| {
                let duration = durations.get(&waiter.needs.place(&self.core));
                duration.is_some_and(|it| now + *it * DURATION_MARGIN >= deadline)
            };
            if now >= waiter.refuse_at || waiter.deadline.is_some_and(is_too_late) {
                self.refuse_for_lack_of_room(&waiter.needs);
            } else if self.take_room(&waiter.needs, &mut waiter.turn) {
                self.backlog.unsent_bytes += waiter.needs.lane_bytes();
                deduct_wait(&self.core, &mut waiter.admitted);
                extend_timeout(&self.core, &waiter.needs, &mut waiter.admitted);
                self.dispatch(Admitted { arrived: now, ..waiter.admitted });
                // The request must count before the next one is judged.
                self.run_ready();
            } else {
                self.backlog.push(&mut self.core, waiter);
            }
        }
        self.backlog.unsent_bytes = 0;
        self.backlog.next_retry += RETRY_INTERVAL_PER_REQUEST * self.backlog.len() as u32;
    }

    /// Drops the waiting requests of a member whose lane broke. It has told their clients that the
    /// outcome is unknown, and they may have written the keys again.
    pub(in crate::shard) fn drop_backlog_of(&mut self, member: MemberNumber) {
        for waiter in self.backlog.take_all(&mut self.core) {
            match waiter.needs.reply_to {
                // The member may have other lanes, whose requests still await an answer.
                ReplyTo::Member(from, _) if from == member => {
                    self.refuse_for_lack_of_room(&waiter.needs)
                }
                _ => self.backlog.push(&mut self.core, Waiter { turn: None, ..waiter }),
            }
        }
    }
}

/// Takes the time for which a request has waited off its timeout, if its sender counts that time.
fn deduct_wait(core: &Core, admitted: &mut Admitted) {
    let Admitted { reply_to, arrived, ref mut request, .. } = *admitted;
    let hop = request.hop_mut().expect("it has a key");
    if !waits_without_limit(reply_to, *hop.timeout_ms) {
        let deadline = arrived + core.config.timeout(*hop.timeout_ms);
        *hop.timeout_ms = timeout_ms(core.now.elapsed, deadline);
    }
}

/// Gives a Redis command more time for its large values, because its client cannot ask for that.
fn extend_timeout(core: &Core, needs: &Needs, admitted: &mut Admitted) {
    let mebibytes = (needs.bytes.max(needs.stored_bytes) >> 20) as u32;
    if mebibytes == 0 {
        return;
    }
    let hop = admitted.request.hop_mut().expect("it has a key");
    if waits_without_limit(needs.reply_to, *hop.timeout_ms) {
        let timeout = core.config.timeout_default + TIMEOUT_PER_MIB * mebibytes;
        *hop.timeout_ms = timeout_ms(Duration::ZERO, timeout);
    }
}
