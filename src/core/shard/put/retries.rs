//! Retries of a write (the idempotent receiver). A retry first asks the replicas for their values of
//! the key, and for what they remember of its operation ID.
//!
//! Not here: what follows from their answers (`retry_lookup`), the memory of a replica
//! (`core::attempts`), the cache of deltas (`dedup_cache`), and the write itself (`put`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::causality::Delta;
use ringdove_protocol::ring::{MemberNumber, Scope, Token, View};
use ringdove_protocol::wire::{
    Action, Basis, Command, FailureReason, Fetch, Fetched, Level, Operation, Outcome, PeerMessage,
    Put, PutReply, Request, Response, Write, WriteAttempt,
};

use super::dedup_cache::EarlierAttempt;
use super::retry_lookup::{RetryLookup, Step};
use super::{Puts, Resent};
use crate::shard::core::Core;
use crate::shard::hints::Hints;
use crate::shard::in_flight::continuations::{AfterRead, Ready};
use crate::shard::in_flight::loads::Values;
use crate::shard::in_flight::typed::timeout_ms;
use crate::shard::quorum::zones;
use crate::shard::replies::{Head, ReplyTo};

/// How often a lookup checks whether the attempt that it pulls has arrived.
const PULL_INTERVAL: Duration = Duration::from_millis(10);

/// Whether a write may have had an earlier attempt that it must not repeat.
pub(in crate::shard) fn needs_lookup(core: &Core, token: Token, write: &Write) -> bool {
    let put = &write.put;
    // A delete with a context removes the same values each time.
    let is_harmless = put.value.is_none() && put.basis != Basis::Overwrite;
    // A first attempt that was held up may arrive after its retry. A serial one notices that in its turn.
    let is_late = || {
        let attempt = core.attempts.get(put.operation, token);
        attempt.is_some_and(|it| it.is_of(put.value.as_deref())) && !put.key.is_serial()
    };
    put.operation != 0 && !is_harmless && (put.again || is_late())
}

/// If an operation is the retry of a conditional write, returns a write that stands for it in a lookup.
/// The operation then no longer counts as a retry.
pub(in crate::shard) fn take_retry(core: &Core, operation: &mut Operation) -> Option<Write> {
    let commands = match &mut operation.action {
        Action::Commands(commands) => commands,
        Action::Renew(_) | Action::Watch(_) => return None,
    };
    let age_ms = core.peers_remember().then_some(commands.age_ms.take()?);
    let Some(Command::SetIf { value, .. }) = commands.commands.first() else { return None };
    let (value, id) = (Some(value.clone()), commands.operation?.get());
    let put = Put { value, operation: id, again: true, level: Level::Quorum, ..operation.to_put() };
    Some(Write { age_ms, ..Write::from(put) })
}

impl RetryLookup {
    /// Asks the replicas that are up, and have neither answered nor a request to answer.
    fn ask(&mut self, core: &mut Core, view: &View, id: u64) {
        let (put, token) = (&self.write.put, self.token());
        for &replica in view.ring.replica_set(token.slot()) {
            let is_wanted =
                replica != view.me && view.is_up(replica) && !self.answers.contains_key(&replica);
            if is_wanted && self.pending.insert(replica) {
                // `have` is empty because the operation ID is stored with the bytes of a value.
                let fetch = Fetch {
                    operation: core.peers_remember().then_some(put.operation),
                    ..Fetch::of(put.key.clone())
                };
                core.send(replica, Head::key(token, id), PeerMessage::Fetch(fetch));
            }
        }
    }
}

impl Puts {
    /// Coordinates a write that needs no lookup, or has had it. This node is a replica of the key or,
    /// if no replica is reachable, a fallback that keeps hints.
    pub(in crate::shard) fn coordinate(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        reply_to: ReplyTo,
        write: Write,
    ) {
        let resent = match self.dedup_cache.find(&write.put, core.store.retired()) {
            EarlierAttempt::Same(delta) => Some(Resent { delta, was_never_seen: false }),
            EarlierAttempt::Different if write.put.again => {
                let token = Token::of(&write.put.key);
                return core.refuse(reply_to, token, FailureReason::OperationIdReused);
            }
            EarlierAttempt::Different | EarlierAttempt::Nothing => None,
        };
        self.write(core, hints, reply_to, write, resent);
    }

    /// Asks all reachable replicas, and this node's own disk, for earlier attempts at a write.
    pub(in crate::shard) fn start_lookup(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        reply_to: ReplyTo,
        write: Write,
        conditional: Option<Box<Operation>>,
    ) {
        let put = &write.put;
        let view = core.view.clone().expect("admitted only with a ring");
        let (token, id, now) = (Token::of(&put.key), core.ids.draw(), core.now.elapsed);
        let (slot, timeout) = (token.slot(), core.config.timeout(put.timeout_ms));
        let bytes = put.key.as_bytes().len() + put.value.as_ref().map_or(0, |value| value.len());
        let found = self.dedup_cache.find(put, core.store.retired());
        let dots = found.delta().into_iter().flat_map(Delta::dots).collect();
        let mut lookup = RetryLookup {
            reply_to,
            write,
            conditional,
            began: now,
            deadline: now + timeout,
            pending: BTreeSet::new(),
            is_overdue: false,
            loading: true,
            answers: BTreeMap::new(),
            found,
            dots,
            has_subkeys: false,
            others: BTreeMap::new(),
        };
        lookup.ask(core, &view, id);
        let put = &lookup.write.put;
        let here = if view.is_replica(slot) {
            let values = core.local_entry(slot, &put.key).values().to_vec();
            let copy = (core.store.clock(slot).clone(), core.is_catching_up(slot, Scope::Cluster));
            lookup.has_subkeys = core.store.is_typed(token, put.key.as_bytes());
            lookup.count(now, view.me, copy, Some(core.recall(put.operation, token)));
            values
        } else {
            hints.joined(core, &put.key).values
        };
        // Only a majority's answers are worth more than a part of the timeout.
        let wake = now + timeout / core.config.hedge_divisor;
        self.retry_lookups.insert(id, wake, bytes as u64, lookup);
        core.load(here, AfterRead::RetryLookup(id));
    }

    /// Continues a lookup with the local values, as far as they could be read.
    pub(in crate::shard) fn on_lookup_loaded(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        id: u64,
        values: Values,
    ) {
        let Some(mut lookup) = self.retry_lookups.take(id) else { return };
        lookup.loading = false;
        lookup.examine(values);
        self.advance_lookup(core, hints, id, lookup);
    }

    /// Continues a lookup with a replica's entry.
    pub(in crate::shard) fn on_lookup_fetched(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        id: u64,
        mut lookup: RetryLookup,
        from: MemberNumber,
        Fetched { entry, clock, recovering, recalled, has_subkeys }: Fetched,
    ) {
        lookup.pending.remove(&from);
        lookup.has_subkeys |= has_subkeys;
        let mut values = Vec::new();
        entry.map(|dot, value| values.extend(value.map(|value| (dot, value))));
        lookup.examine(values);
        lookup.count(core.now.elapsed, from, (clock, recovering), recalled);
        self.advance_lookup(core, hints, id, lookup);
    }

    /// Continues a lookup without a replica that will not answer.
    pub(in crate::shard) fn on_lookup_peer_lost(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        id: u64,
        mut lookup: RetryLookup,
        from: MemberNumber,
    ) {
        lookup.pending.remove(&from);
        self.advance_lookup(core, hints, id, lookup);
    }

    /// Goes on with the answers that have come, or asks again for those that are needed.
    pub(in crate::shard) fn on_lookup_timer(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        id: u64,
        lookup: RetryLookup,
    ) {
        if let Some(mut lookup) = self.take_step(core, hints, id, lookup) {
            let view = core.view.clone().expect("admitted only with a ring");
            lookup.ask(core, &view, id);
            lookup.is_overdue = true;
            self.retry_lookups.restore(id, lookup);
        }
    }

    /// Takes the next step of a lookup if no answer is worth waiting for. That step still waits for a
    /// slow or remote replica if the write needs it for a majority.
    fn advance_lookup(&mut self, core: &mut Core, hints: &mut Hints, id: u64, lookup: RetryLookup) {
        let view = core.view.as_ref().expect("admitted only with a ring");
        let is_prompt = |it: &MemberNumber| view.is_near(*it) && !view.slow.contains(it);
        if !lookup.is_overdue && (lookup.pending.iter().any(is_prompt) || lookup.loading) {
            self.retry_lookups.restore(id, lookup);
        } else if let Some(lookup) = self.take_step(core, hints, id, lookup) {
            self.retry_lookups.restore(id, lookup);
        }
    }

    /// Ends a lookup, or sets its timer and returns it.
    fn take_step(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        id: u64,
        mut lookup: RetryLookup,
    ) -> Option<RetryLookup> {
        let view = core.view.clone().expect("admitted only with a ring");
        let (token, now) = (lookup.token(), core.now.elapsed);
        let step = lookup.next_step(core, &view);
        let pause = match step {
            Step::Ask => core.config.replica_set_retry,
            Step::Pull(source) => {
                core.ready.push_back(Ready::Pull(token.slot(), source));
                PULL_INTERVAL
            }
            _ => Duration::ZERO,
        };
        if !pause.is_zero() {
            self.retry_lookups.rearm(id, lookup.deadline.min(now + pause));
            return Some(lookup);
        }
        self.retry_lookups.remove(id);
        lookup.write.put.timeout_ms = timeout_ms(now, lookup.deadline);
        self.end_lookup(core, hints, &view, lookup, step);
        None
    }

    fn end_lookup(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        view: &View,
        lookup: RetryLookup,
        step: Step,
    ) {
        let token = lookup.token();
        let RetryLookup { reply_to, mut write, conditional, dots: judged, .. } = lookup;
        let operation = write.put.operation;
        let is_serial = write.put.key.is_serial() || conditional.is_some();
        let found = match step {
            Step::Ask | Step::Pull(_) => unreachable!("such a lookup goes on"),
            Step::Refuse(reason) => return core.refuse(reply_to, token, reason),
            Step::Unknown => {
                core.metrics.unknowns += 1;
                let needed = zones::needed(view, token.slot(), write.put.level, write.options);
                let reply = PutReply::without_write(Outcome::Unknown, needed as u8, needed as u8);
                return core.reply(reply_to, token, Response::PutReply(reply));
            }
            Step::Resend(resent) if is_serial => resent.delta.dots().next(),
            Step::Resend(resent) => return self.write(core, hints, reply_to, write, Some(resent)),
            Step::Confirm(dots) if is_serial => dots.first().copied(),
            Step::Confirm(dots) => return self.confirm(core, hints, reply_to, &write, &dots),
            Step::Write => None,
        };
        // A serial write looks into this memory in its turn, which also confirms what it finds.
        match found.map(|dot| WriteAttempt::new(dot, write.put.value.as_deref())) {
            Some(attempt) => core.note_attempt(operation, token, || attempt),
            // An attempt that has arrived during the lookup stays, and so causes another one.
            None if !is_serial
                && core
                    .attempts
                    .get(operation, token)
                    .is_some_and(|it| judged.contains(&it.dot)) =>
            {
                core.attempts.forget(operation, token);
            }
            None => {}
        }
        if let Some(it) = conditional {
            let request = Request::Operation(it.with_timeout_ms(write.put.timeout_ms));
            return core.ready.push_back(Ready::Coordinate(reply_to, Box::new(request)));
        }
        write.put.again = false;
        // A merge must know which writes of a document were retries. Their age tells it.
        write.age_ms.take_if(|_| !write.put.key.is_document());
        if view.is_replica(token.slot()) || is_serial {
            core.ready.push_back(Ready::Coordinate(reply_to, Box::new(Request::Put(write))));
        } else {
            self.coordinate(core, hints, reply_to, write);
        }
    }
}
