//! A read in flight on the slow path: takes the replicas' answers, reacts to lost and late replicas,
//! and decides when the client is answered.
//!
//! Not here: starting the read (`get`), and the reply itself (`answer`).

use ringdove_protocol::causality::Seen;
use ringdove_protocol::ring::{MemberNumber, Slot};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{FailureReason, Fetched, literal};

use crate::shard::core::Core;
use crate::shard::in_flight::continuations::{AfterRead, Ready};
use crate::shard::in_flight::loads::Values;
use crate::shard::repair::read_repair::repair;
use crate::storage::VictimSegments;

use super::answer::{Readiness, fail_get, readiness, reply_get};
use super::expired::ExpiryVerdict;
use super::fan_out::{
    awaits_settling_replica, fetch_from, fetch_from_next, poll_for_floor, read_local,
    values_to_read_ahead,
};
use super::reconfiguration::retry_replicas;

use super::{GetRequest, Gets};

/// A read that waits for its floor asks again after the longest hedge delay divided by this.
const FLOOR_POLL_DIVISOR: u32 = 4;

impl Gets {
    /// Handles a replica's answer.
    pub(in crate::shard) fn on_fetched(
        &mut self,
        core: &mut Core,
        id: u64,
        mut get: GetRequest,
        from: MemberNumber,
        fetched: Fetched,
    ) {
        // The answer is a duplicate, or comes from a replica for which the read has stopped
        // waiting.
        if !get.pending.remove(&from) {
            return self.waiting.restore(id, get);
        }
        let Fetched { recovering, has_subkeys, clock, entry, recalled: _ } = fetched;
        get.met_subkeys |= has_subkeys;
        get.ahead.retain(|(member, _)| *member != from);
        if !clock.is_within(core.store.clock(get.slot())) {
            get.ahead.push((from, clock.clone()));
        }
        if get.wants_synced() && core.store.clock(get.slot()).is_within(&clock) {
            get.agreeing.insert(from);
        }
        // A gap shows that the replica has missed writes. Later reads ask it last for a while, because
        // each of its stale answers would cost a repair.
        if clock.has_gap_in(core.store.clock(get.slot())) {
            core.peers.mark_lagging(from, core.now.elapsed);
        }
        let recovering = recovering
            || !core.counts_for_level(
                get.slot(),
                from,
                (get.level, get.options.scope()),
                get.needed,
            );
        let mut seen = Seen::of(&entry.clone().map(|_, _| ()), &clock);
        // The replica leaves out the renewals that this node has. Its clock tells which of them it
        // has seen, so that read repair does not send those.
        seen.renewals.join(&get.local.renewals().only(|dot| clock.contains(dot)));
        // An answer that does not count is still joined, because its values are real.
        get.answers.insert(from, seen);
        get.clocks.insert(from, clock);
        get.set_recovering(from, recovering);
        if recovering && awaits_settling_replica(core, &get) {
            self.schedule_retry(core, id, &mut get, from);
        }
        // This answer brought the read no closer to its level, so another replica must.
        if recovering && get.reply_to.is_some() {
            fetch_from_next(core, id, &mut get);
        }
        let mut bytes = 0;
        entry.map(|dot, value| {
            if let Some(value) = value {
                // The reply's context carries this node's time, and lets a write replace the value.
                core.observe(value.meta.stamp);
                bytes += value.bytes.len() as u64;
                get.values.insert(dot, value);
            }
        });
        // The received bytes count toward the shard's memory limit for requests.
        self.waiting.grow(id, bytes);
        self.advance(core, id, get);
    }

    /// Whether a read in flight may still need a value from these segments, which compaction must
    /// keep until then.
    pub(in crate::shard) fn needs_segments(&self, victims: &VictimSegments) -> bool {
        let old = |get: &GetRequest| {
            get.local.values().iter().any(|(_, pointer)| victims.has(pointer.segment))
        };
        self.fast.any(|get| get.needs_segments(victims)) || !self.waiting.ids(old).is_empty()
    }

    /// Fails the reads in a slot that is being reset, because the local entries that they hold are
    /// no longer valid.
    pub(in crate::shard) fn abort_reads(&mut self, core: &mut Core, slot: Slot) {
        for id in self.waiting.ids(|get| get.slot() == slot) {
            if let Some(mut get) = self.waiting.take(id) {
                fail_get(core, &mut get, FailureReason::ReplicaReset);
                self.waiting.remove(id);
            }
        }
    }

    /// Handles a replica that declined the read, or whose connection broke, by asking another one.
    pub(in crate::shard) fn on_peer_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        mut get: GetRequest,
        from: MemberNumber,
    ) {
        // After the reply, a missing answer only means one replica less to repair.
        if get.pending.remove(&from) && get.reply_to.is_some() {
            fetch_from_next(core, id, &mut get);
        }
        self.advance(core, id, get);
    }

    /// Continues a read with values from the local disk. `whole` is false if some could not be
    /// read.
    pub(in crate::shard) fn on_loaded(
        &mut self,
        core: &mut Core,
        id: u64,
        values: Values,
        whole: bool,
    ) {
        let Some(mut get) = self.waiting.take(id) else { return };
        get.loading = false;
        if !whole {
            // The scrubber repairs the key later. This read fetches the bytes from a replica.
            core.report_corrupt(get.token.slot(), &get.key);
            let missing = get.local.dots().filter(|dot| !values.contains_key(dot));
            get.unreadable.extend(missing.filter(|dot| !get.values.contains_key(dot)));
        }
        let bytes = values.values().map(|value| value.bytes.len() as u64).sum();
        get.values.extend(values);
        self.waiting.grow(id, bytes);
        self.advance(core, id, get);
    }

    /// Handles a read's timer, which fires for the deadline, for overdue replicas and for retries.
    pub(in crate::shard) fn on_timer(&mut self, core: &mut Core, id: u64, mut get: GetRequest) {
        // Later reads ask these replicas last, instead of each waiting for them again.
        core.peers.mark_overdue(get.pending.iter().copied());
        if core.now.elapsed >= get.deadline {
            // With nothing left to wait for, `advance` answers with what it has, or fails.
            get.pending.clear();
            get.untried.clear();
            get.to_retry.clear();
            get.loading = false;
            return self.advance(core, id, get);
        }
        if get.reply_to.is_some() {
            retry_replicas(core, &mut get);
            // The local replica may have caught up since it was read.
            if get.recovering.contains(&core.me()) && !get.loading {
                read_local(core, &mut get);
            }
            poll_for_floor(core, &mut get);
            // The hedged read: one more replica is asked, and the overdue one's answer still counts.
            core.metrics.hedges += u64::from(!get.pending.is_empty() && !get.untried.is_empty());
            fetch_from_next(core, id, &mut get);
            get.ask_all_if_late(core, id);
        }
        // The back-off keeps hedged reads from adding load when all replicas are slow.
        get.hedge_delay = (get.hedge_delay * 2).min(get.hedge_delay_max);
        let wake = get.wake_by(core, core.now.elapsed + get.hedge_delay);
        self.waiting.rearm(id, wake);
        let ahead = values_to_read_ahead(core, &get);
        if ahead.is_empty() {
            return self.advance(core, id, get);
        }
        get.loading = true;
        self.waiting.restore(id, get);
        core.load(ahead, AfterRead::Get(id));
    }

    /// Takes the next step of a read: replies if the answers allow it, and starts read repair when
    /// no answer is outstanding.
    pub(super) fn advance(&mut self, core: &mut Core, id: u64, mut get: GetRequest) {
        // The end of the disk read calls this again.
        if get.loading {
            return self.waiting.restore(id, get);
        }
        // At the deadline the floor is compared with the local entry as it is now, whichever event
        // comes last.
        if get.reply_to.is_some() && !get.floor.is_empty() && core.now.elapsed >= get.deadline {
            read_local(core, &mut get);
        }
        if get.ask_other_zones(core, id) {
            self.waiting.rearm(id, get.wake_by(core, core.now.elapsed + get.hedge_delay));
        }
        if let (Some(_), Some(source)) = (get.reply_to, get.source(core))
            && let joined = Seen::of_all(get.answers.values())
            && !get.cannot_know(core, &joined, source)
        {
            if !get.has_floor(&joined) && holds(Rule::Floor) {
                return self.wait_for_floor(core, id, get);
            }
            let is_typed = get.is_typed(core)
                || get.ends_needed_renewal(core, &joined)
                || get.may_miss_kept_ttl(core, &joined);
            match if is_typed { Readiness::Typed } else { readiness(core, &get, &joined) } {
                Readiness::Typed => get.hand_over(core),
                Readiness::Ready(dots, omitted) => {
                    match get.handle_expired(core, id, &joined, &dots) {
                        ExpiryVerdict::Answer => {
                            reply_get(core, &mut get, &joined, (&dots, omitted), source)
                        }
                        ExpiryVerdict::AnswerShort => {
                            get.fall_short();
                            reply_get(core, &mut get, &joined, (&dots, omitted), source)
                        }
                        ExpiryVerdict::Wait(until) => {
                            // While the read waits, it still hedges for an overdue replica.
                            let hedge_at = (!get.pending.is_empty())
                                .then(|| core.now.elapsed + get.hedge_delay);
                            self.waiting.rearm(id, hedge_at.map_or(until, |at| at.min(until)));
                            return self.waiting.restore(id, get);
                        }
                        ExpiryVerdict::Fail => {
                            fail_get(core, &mut get, FailureReason::ExpiryNotConfirmed);
                        }
                    }
                }
                // The deadline has passed, so there is no time for a disk read.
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
                Readiness::Reread => {
                    read_local(core, &mut get);
                    return self.advance(core, id, get);
                }
                Readiness::Refetch(member) => {
                    // That replica listed the value without its bytes: it sent a digest, they did
                    // not fit into the frame, or this node had named a copy that is unreadable.
                    if !get.pending.contains(&member) && core.now.elapsed < get.deadline {
                        fetch_from(core, id, &mut get, member);
                    }
                }
                Readiness::Unavailable(_) if !holds(Rule::DamageIsSaid) => {
                    reply_get(core, &mut get, &joined, (&[], 0), source);
                }
                Readiness::Unavailable(dot) if get.untried.is_empty() && get.pending.is_empty() => {
                    // The value is live, so a reply without it would look like a delete.
                    fail_get(core, &mut get, literal::CorruptValue { dot }.build());
                }
                Readiness::Unavailable(_) => fetch_from_next(core, id, &mut get),
            }
        }
        // A retry asks one replica at a time, but several may have declined under another ring.
        if get.reply_to.is_some() && get.pending.is_empty() && core.now.elapsed < get.deadline {
            for _ in get.counted()..get.needed {
                fetch_from_next(core, id, &mut get);
            }
        }
        // An answered read stays until its last answer arrives, so that read repair sees it.
        if !get.pending.is_empty() || get.reply_to.is_some() && !get.to_retry.is_empty() {
            if get.reply_to.is_none() {
                self.drop_large_values(core, id, &mut get);
                core.ready.extend(get.unsent.take().map(Ready::Hold));
            }
            return self.waiting.restore(id, get);
        }
        if awaits_settling_replica(core, &get) {
            return self.wait_to_settle(core, id, get);
        }
        // The read is unanswered, and no further answer can arrive.
        if get.reply_to.is_some() {
            let reason = literal::TooFewAnswers {
                answered: get.counted(),
                needed: get.needed,
                catching_up: get.recovering.len(),
            }
            .build();
            let reason = get.purpose.name_level(core, get.token, reason);
            fail_get(core, &mut get, reason);
        }
        self.waiting.remove(id);
        // Even a failed read repairs the replicas that did answer.
        repair(core, get.token, get.key, get.answers, get.local, get.values);
        // The repairs go first, so that the polls of the held reply find them.
        core.ready.extend(get.unsent.map(Ready::Hold));
    }

    /// Frees the large values of an answered read, which a paused replica would keep in memory until
    /// the deadline. Read repair loads the local ones again, and anti-entropy brings the others.
    pub(super) fn drop_large_values(&mut self, core: &Core, id: u64, get: &mut GetRequest) {
        get.values.retain(|_, value| {
            let bytes = value.bytes.len() as u64;
            let is_large = core.room.is_large(bytes);
            if is_large {
                self.waiting.resize(id, |held| held.saturating_sub(bytes));
            }
            !is_large
        });
    }

    /// Continues a read that has enough answers, none of which reach its floor yet.
    pub(super) fn wait_for_floor(&mut self, core: &mut Core, id: u64, mut get: GetRequest) {
        // A replica that has not been asked may have the missing writes.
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
        // The missing writes may still be in flight, so the replicas are polled.
        let wake = core.now.elapsed + get.hedge_delay_max / FLOOR_POLL_DIVISOR;
        self.waiting.rearm(id, wake.min(get.deadline));
        self.waiting.restore(id, get);
    }
}
