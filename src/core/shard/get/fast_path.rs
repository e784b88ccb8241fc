//! The fast path of a read, which decodes no message and does not copy the entry.
//!
//! It applies when at most one other replica must be asked, and both replicas have the same value
//! or none. A value with a renewed TTL qualifies if it has one renewal, and the other replica knows
//! of no other. The survey of a typed request is such a read too, and ends here unless the other
//! replica's clock is ahead. A quorum read also needs equal clocks, and the slot on both disks.
//!
//! Invariant: a read does exactly what it would do as a [`GetRequest`]. It becomes one as soon as
//! the other replica has another value, is overdue or declines, or a new view arrives. Not here: the
//! rules of reading, which are all on the slow path (`get`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::causality::{
    Dot, DotSet, Entry, Renewal, Resolve, Seen, VersionVectorRef, put_stamped_context,
};
use ringdove_protocol::fields::{Reader, WriteFields};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::wire::{FetchRef, FetchedRef, GetRef, Header, Kind, Level, Options};

use super::expired::ExpiryState;
use super::held::must_stay;
use super::short::Patience;
use super::{GetRequest, Gets, Purpose};
use crate::shard::core::Core;
use crate::shard::core::replica_table::OtherReplicas;
use crate::shard::flow_control::latency::Timed;
use crate::shard::in_flight::continuations::Ready;
use crate::shard::in_flight::loads::Values;
use crate::shard::in_flight::send_buffer::To;
use crate::shard::in_flight::typed::{Agreement, Survey};
use crate::shard::quorum::zones::replicas_in_scope;
use crate::shard::replies::ReplyTo;
use crate::storage::{Batch, ValuePointer, VictimSegments};

/// How many buffers of finished reads are kept for reuse.
const POOLED_BUFFERS_MAX: usize = 1024;
/// The largest buffer that is kept for reuse.
const POOLED_BUFFER_BYTES_MAX: usize = 1024;

/// A read on the fast path that waits for the other replica.
#[derive(Debug)]
pub(in crate::shard) struct FastGet {
    read: LocalRead,
    level: Level,
    timeout: Duration,
    others: OtherReplicas,
    hedge_delay: Duration,
    /// The key, followed by the encoded local clock of its slot.
    bytes: Vec<u8>,
    /// The length of the key.
    key_len: u32,
}

/// A read, and the local replica's answer to it.
#[derive(Debug)]
struct LocalRead {
    reply_to: ReplyTo,
    token: Token,
    options: Options,
    began: Duration,
    /// The wall clock when the read began. Expiry is judged by this time.
    began_ms: u64,
    /// The number of replicas that the reply reports, which is the number that the level needs.
    answered: u8,
    value: Option<(Dot, ValuePointer)>,
    /// The value's renewal, if it has one.
    renewal: Option<Box<(Dot, Renewal)>>,
    /// Whether the other replica answers only when the slot is durable.
    synced: bool,
    /// The batch with the latest local change of the slot when the read began.
    local_batch: Batch,
    agreement: Agreement,
    /// For a survey, the other replica if it has the local clock.
    equal: Option<MemberNumber>,
}

impl FastGet {
    #[inline]
    fn key_and_clock(&self) -> (&[u8], VersionVectorRef<'_>) {
        let (key, clock) = self.bytes.split_at(self.key_len as usize);
        (key, VersionVectorRef::read(&mut Reader::new(clock)).expect("it was written without gaps"))
    }

    /// The location in the log of the value that the reply will carry.
    pub(in crate::shard) fn value_pointer(&self) -> Option<ValuePointer> {
        self.read.value.map(|(_, pointer)| pointer)
    }

    /// Whether the value must be read from one of these segments.
    pub(in crate::shard) fn needs_segments(&self, victims: &VictimSegments) -> bool {
        self.value_pointer().is_some_and(|pointer| victims.has(pointer.segment))
    }
}

impl Gets {
    /// Starts a read on the fast path. Returns `false`, and changes nothing, if the read needs the
    /// slow path.
    pub(in crate::shard) fn read_fast(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        token: Token,
        options: Options,
        get: &GetRef<'_>,
        synced: bool,
    ) -> bool {
        let slot = token.slot();
        let others = core.replicas.others(slot).filter(|others| others.count_for(get.level));
        let Some(others) = others.map(|others| others.in_scope(options)) else { return false };
        let needed = get.level.needed(others.copies());
        // The fast path compares with one other replica at most, and the local replica must count.
        if !(1..=2).contains(&needed) || needed > others.up().len() + 1 || core.is_recovering() {
            return false;
        }
        let stays =
            !matches!(reply_to, ReplyTo::Group(_)) && must_stay(core, slot, get.level, options);
        if stays && needed == 1 && !core.is_durable(slot) {
            return false;
        }
        let others = others.in_read_order(&core.peers, core.now.elapsed);
        // The look-up gives up on siblings and on residual contexts, which need a real join.
        let found = match reply_to {
            ReplyTo::Group(_) => core.store.find_loaded(slot, token, get.key),
            _ => core.store.find(slot, token, get.key),
        };
        let Some(found) = found else { return false };
        // A large value must wait for room. A survey does not load it.
        if found.value.is_some_and(|(_, pointer)| core.room.is_large(pointer.len.into()))
            && !matches!(reply_to, ReplyTo::Group(_))
        {
            return false;
        }
        let renewal = match found.renewed.then(|| core.store.renewals(slot, &found).all()) {
            None => None,
            Some([renewal]) => Some(Box::new(renewal.clone())),
            Some(_) => return false,
        };
        let mut bytes = self.buffers.pop().unwrap_or_default();
        bytes.extend_from_slice(get.key);
        // The clock is saved with the value. The reply's context must describe this moment, and not
        // cover writes that arrive while the other replica is asked.
        if !core.store.clock(slot).put_without_gaps(&mut bytes) {
            self.recycle(bytes);
            return false;
        }
        let (began, answered, value) = (core.now.elapsed, needed as u8, found.value);
        let read = LocalRead {
            reply_to,
            token,
            options,
            began,
            began_ms: core.now.wall_ms,
            answered,
            value,
            renewal,
            synced: synced || stays,
            local_batch: core.last_change(slot),
            agreement: Agreement { replicas: 1, durable: core.durable_batch() },
            equal: None,
        };
        if needed == 2 {
            self.fetch_fast(core, read, get, others, bytes);
            return true;
        }
        // The local replica alone meets the level.
        let (key, clock) = bytes.split_at(get.key.len());
        let answered = answer(core, &read, key, |out| {
            out.extend_from_slice(clock);
            true
        });
        if answered {
            core.metrics.gets += 1;
            // Nothing is sent under this ID. It is drawn so that both paths use the same request
            // IDs.
            core.ids.draw();
        }
        self.recycle(bytes);
        answered
    }

    /// Sends a `Fetch` to the first of the other replicas, and lets the read wait for its answer.
    fn fetch_fast(
        &mut self,
        core: &mut Core,
        read: LocalRead,
        get: &GetRef<'_>,
        others: OtherReplicas,
        bytes: Vec<u8>,
    ) {
        let (id, token, key) = (core.ids.draw(), read.token, get.key);
        let have = read.value.map(|(dot, _)| dot);
        let renewal = read.renewal.as_ref().map(|renewal| renewal.0);
        let (slot, epoch) = (token.slot(), others.replica_set_epoch);
        let flags = read.options.to_peer_flags();
        let header = Header { flags, slot, epoch, request: id, token, ..Header::new(Kind::Fetch) };
        let frame = core.send_buffer.write(header, |out| {
            FetchRef { key, have, renewal, synced: read.synced }.put(out);
            Some(())
        });
        let first = others.up()[0];
        core.send_encoded(To::Member(first), frame.expect("a key fits into a frame"));
        core.peers.on_request_sent(first, id, Some(Timed::Fetch), core.now.elapsed);
        core.metrics.gets += 1;
        let timeout = core.config.timeout(get.timeout_ms);
        let patience = timeout / core.config.hedge_divisor;
        let hedge_delay = self.hedge_delay(core, others.up()).min(patience);
        let wait = match read.options.available {
            true => hedge_delay.min(Patience::before_asking_all(patience)),
            false => hedge_delay,
        };
        // The window spans a bounded range of IDs, so very old reads must leave it.
        while let Some(first) = self.fast.must_evict(id) {
            self.move_to_slow_path(core, first);
        }
        let (level, key, wake) = (get.level, key.len() as u32, read.began + wait);
        let fast = FastGet { read, level, timeout, others, hedge_delay, bytes, key_len: key };
        self.fast.insert(id, wake, key, fast);
    }

    /// Answers a read on the fast path with the other replica's confirmation. Returns `false` if
    /// there is no such read, or if it needs the slow path.
    pub(in crate::shard) fn on_fetched_fast(
        &mut self,
        core: &mut Core,
        id: u64,
        from: MemberNumber,
        fetched: &FetchedRef<'_>,
    ) -> bool {
        let Some(get) = self.fast.get_mut(id) else { return false };
        // A replica that has another value or lacks the renewal needs read repair, which only the
        // slow path does.
        let same = fetched.value == get.read.value.map(|(dot, _)| dot)
            && get.read.renewal.as_ref().is_none_or(|renewal| fetched.clock.names(renewal.0));
        if !same || get.others.up().first() != Some(&from) {
            return false;
        }
        let needs_more = match get.read.reply_to {
            ReplyTo::Group(_) => !fetched.clock.is_below(core.store.clock(get.read.token.slot())),
            // One of the two may lack a delete, and a value that a third replica still shows.
            _ => {
                fetched.has_subkeys
                    || get.read.synced
                        && (fetched.clock.as_bytes() != get.key_and_clock().1.as_bytes()
                            || !core.has_stored(get.read.local_batch))
            }
        };
        if needs_more {
            return false;
        }
        if matches!(get.read.reply_to, ReplyTo::Group(_))
            && fetched.clock.is_all_of(core.store.clock(get.read.token.slot()))
        {
            get.read.agreement.replicas += u8::from(get.read.synced);
            get.read.equal = Some(from);
        }
        let (key, clock) = get.key_and_clock();
        // Both replicas show the same value, so joining their answers only unites the clocks.
        let context = |out: &mut Vec<u8>| clock.put_union(&fetched.clock, out).is_some();
        // On failure the read stays in the window, and the slow path takes it from there.
        if !answer(core, &get.read, key, context) {
            return false;
        }
        if let Some((get, _)) = self.fast.remove(id) {
            self.recycle(get.bytes);
        }
        true
    }

    /// Keeps a buffer for a later read, unless the pool is full or the buffer is large.
    fn recycle(&mut self, mut bytes: Vec<u8>) {
        if self.buffers.len() < POOLED_BUFFERS_MAX && bytes.capacity() <= POOLED_BUFFER_BYTES_MAX {
            bytes.clear();
            self.buffers.push(bytes);
        }
    }

    /// Turns a read on the fast path into a [`GetRequest`]. Does nothing if there is no such read.
    pub(in crate::shard) fn move_to_slow_path(&mut self, core: &Core, id: u64) {
        let Some((get, wake)) = self.fast.remove(id) else { return };
        let me = core.me();
        let LocalRead {
            reply_to,
            token,
            options,
            began,
            began_ms,
            answered,
            value,
            renewal,
            synced,
            local_batch,
            agreement,
            equal: _,
        } = get.read;
        let (key, clock) = get.bytes.split_at(get.key_len as usize);
        let key = Key::from_bytes(key.to_vec().into()).expect("it was checked when it came");
        let mut clock = DotSet::decode(&mut Reader::new(clock)).expect("it was written as a set");
        // An encoded clock only counts the retired actors that it covers. The list names them.
        clock.resolve(core.store.retired()).expect("the list of retired actors only grows");
        // The entry is rebuilt as it was when the read began, so that it matches the saved clock.
        let local = Entry::from_parts(value.into_iter().collect(), DotSet::EMPTY);
        let local = local.with_renewals(renewal.map(|renewal| *renewal).into_iter().collect());
        // Only the first of the other replicas has been asked.
        let (asked, others) = get.others.up().split_at(1);
        let view = core.view.as_ref().expect("a partition has replicas only in a ring");
        let hedge_delay_max = get.timeout / core.config.hedge_divisor;
        let bytes = key.as_bytes().len() as u64;
        let request = GetRequest {
            reply_to: Some(reply_to),
            purpose: match reply_to {
                ReplyTo::Group(group) => Purpose::Survey { group, synced },
                _ => Purpose::Show,
            },
            token,
            key,
            level: get.level,
            options,
            patience: Patience::of(view, token.slot(), options, began, hedge_delay_max),
            needed: answered.into(),
            replica_set_epoch: get.others.replica_set_epoch,
            replica_set: replicas_in_scope(view, token.slot(), options).collect(),
            to_retry: BTreeSet::new(),
            floor: DotSet::EMPTY,
            floor_on_each: get.level == Level::All,
            deadline: began + get.timeout,
            began,
            began_ms,
            hedge_delay_max,
            hedge_delay: get.hedge_delay,
            answers: BTreeMap::from([(me, Seen::of(&local.clone().map(|_, _| ()), &clock))]),
            clocks: BTreeMap::from([(me, clock)]),
            local,
            local_batch,
            unreadable: BTreeSet::new(),
            pending: asked.iter().copied().collect(),
            untried: others.iter().copied().collect(),
            recovering: BTreeSet::new(),
            was_comparing: false,
            values: Values::new(),
            unsent: None,
            loading: false,
            expiry: ExpiryState::default(),
            met_subkeys: false,
            ahead: Vec::new(),
            agreeing: BTreeSet::new(),
            durable: agreement.durable,
        };
        self.waiting.insert(id, wake, bytes, request);
    }
}

/// Lets a group of typed requests go on, whose survey has found no replica ahead.
#[inline(never)]
fn end_survey(core: &mut Core, group: u64, read: &LocalRead) {
    let others = core.replicas.others(read.token.slot()).expect("a new view ends the fast path");
    let survey = Survey {
        began_ms: read.began_ms,
        ahead: Vec::new(),
        clocks: Vec::from_iter(
            read.equal.map(|it| (it, core.store.clock(read.token.slot()).clone())),
        ),
        answered: read.answered,
        needed: read.answered,
        is_majority: usize::from(read.answered) >= Level::Quorum.needed(others.copies()),
        agreement: read.agreement,
    };
    core.ready.push_back(Ready::Surveyed(group, survey));
}

/// Ends a survey, or replies with the local value and with the context that `put_seen` appends.
/// Returns `false`, and sends nothing, if that value has expired or cannot be read at once.
fn answer(
    core: &mut Core,
    read: &LocalRead,
    key: &[u8],
    put_seen: impl FnOnce(&mut Vec<u8>) -> bool,
) -> bool {
    if let ReplyTo::Group(group) = read.reply_to {
        end_survey(core, group, read);
        return true;
    }
    let mut context = std::mem::take(&mut core.scratch);
    context.clear();
    let whole = put_stamped_context(
        (core.secret(), core.stamp_of_context(key)),
        key,
        &mut context,
        put_seen,
    );
    let (to, header) = core.reply_header(read.reply_to, read.token, Kind::GetReply);
    let frame = core.send_buffer.write(header, |out| {
        // The fields of `GetReply`: replicas that answered, replicas needed, no omitted values (two
        // bytes), and replicas as the source.
        out.extend_from_slice(&[read.answered, read.answered, 0, 0, 0]);
        out.put_byte_string(&context);
        out.put_byte(u8::from(read.value.is_some()));
        let Some((dot, pointer)) = read.value else { return whole.then_some(()) };
        out.put_u64_le(dot.actor.bits());
        out.put_u64_le(dot.counter);
        // The value goes from the log straight into the frame, without being decoded.
        let is_copied = match &read.renewal {
            None => core.store.copy_value(pointer, read.began_ms, out),
            Some(renewal) => {
                core.store.copy_renewed(pointer, renewal.1.deadline, read.began_ms, out)
            }
        };
        (whole && is_copied).then_some(())
    });
    core.scratch = context;
    let Some(frame) = frame else { return false };
    core.pacer.record_latency(core.now.elapsed.saturating_sub(read.began));
    core.send_encoded(to, frame);
    true
}
