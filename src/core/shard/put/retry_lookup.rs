//! What the replicas know of the earlier attempts at a write, and what a retry does with that.
//!
//! ```text
//! an earlier attempt is…
//!   ├─ a live value, or in the dedup cache ────────▶ resend its delta, with the same dot
//!   ├─ only remembered: a delete, or a value
//!   │  that is gone ───────────────────────────────▶ write nothing, and wait until enough
//!   │                                                replicas have its dot
//!   ├─ unknown to a majority that would remember ──▶ write under a new dot
//!   └─ older than the memory of a majority ────────▶ Unknown
//! ```
//!
//! An attempt that a majority lacks was neither acknowledged nor shown by a quorum read, so the write
//! may still take effect now. Any other attempt has had its turn: if it has left values beside it that
//! an overwrite should replace, these may be newer, and the outcome stays unknown.
//!
//! An attempt that only unreachable nodes have is not found. It arrives later as a second value with
//! the same operation ID, and readers are shown one of them (`Rule::Attempts`).
//!
//! Not here: asking the replicas, and carrying out the decision (`retries`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::causality::{Dot, DotSet, Value};
use ringdove_protocol::ring::{MemberNumber, Token, View};
use ringdove_protocol::wire::{
    Basis, FailureReason, Level, Operation, Options, Recalled, StoreReason, UnmetLevel, Write,
    literal,
};

use super::Resent;
use super::dedup_cache::EarlierAttempt;
use crate::shard::core::Core;
use crate::shard::local_replica::written::{as_written, is_second_write};
use crate::shard::quorum::zones;
use crate::shard::replies::ReplyTo;

/// A search among the replicas for an earlier attempt at a write.
#[derive(Debug)]
pub(in crate::shard) struct RetryLookup {
    pub(super) reply_to: ReplyTo,
    pub(super) write: Write,
    /// The conditional write for which `write` stands, if any.
    pub(super) conditional: Option<Box<Operation>>,
    pub(super) began: Duration,
    /// When the client stops waiting.
    pub(super) deadline: Duration,
    /// The replicas that were asked and have not answered yet.
    pub(super) pending: BTreeSet<MemberNumber>,
    /// Whether it has waited long enough for all of them, and goes on with any that suffice.
    pub(super) is_overdue: bool,
    /// Whether local values are still being read from the disk.
    pub(super) loading: bool,
    /// The answers of the replicas, this one included.
    pub(super) answers: BTreeMap<MemberNumber, Answer>,
    pub(super) found: EarlierAttempt,
    /// The dots of all attempts that anybody knows of.
    pub(super) dots: BTreeSet<Dot>,
    /// Whether the key has members or increments on any replica.
    pub(super) has_subkeys: bool,
    /// The live values of other operations, with what their writers had seen.
    pub(super) others: BTreeMap<Dot, DotSet>,
}

#[derive(Debug)]
pub(super) struct Answer {
    clock: DotSet,
    is_catching_up: bool,
    /// Whether the replica would remember the first attempt.
    reaches_back: bool,
}

/// What a lookup does next.
pub(super) enum Step {
    /// Wait for more answers, and ask the replicas again that have declined.
    Ask,
    /// Fetch an attempt from this replica.
    Pull(MemberNumber),
    Write,
    Resend(Resent),
    /// Wait until enough replicas have these attempts.
    Confirm(Vec<Dot>),
    Unknown,
    Refuse(FailureReason),
}

impl RetryLookup {
    pub(super) fn token(&self) -> Token {
        Token::of(&self.write.put.key)
    }

    /// Looks among these values for one with the operation ID of the retried write.
    pub(super) fn examine(&mut self, values: impl IntoIterator<Item = (Dot, Value)>) {
        for (dot, value) in values {
            if value.meta.operation != self.write.put.operation {
                self.others.insert(dot, value.meta.context);
                continue;
            }
            // The bytes tell a true retry from a client that has reused an operation ID.
            if Some(&value.bytes) != self.write.put.value.as_ref() {
                self.note_reuse();
                continue;
            }
            self.dots.insert(dot);
            // If an overwrite wrote twice, the second write is the one to resend. A replica that
            // still has the first must not displace it.
            if !matches!(&self.found, EarlierAttempt::Same(delta) if is_second_write(delta)) {
                self.found = EarlierAttempt::Same(as_written(dot, value));
            }
        }
    }

    fn note_reuse(&mut self) {
        if matches!(self.found, EarlierAttempt::Nothing) {
            self.found = EarlierAttempt::Different;
        }
    }

    /// Counts a replica's answer. During an upgrade it has no `recalled`, and the write no age.
    pub(super) fn count(
        &mut self,
        now: Duration,
        from: MemberNumber,
        (clock, is_catching_up): (DotSet, bool),
        recalled: Option<Recalled>,
    ) {
        match recalled.and_then(|it| it.attempt) {
            Some(it) if it.is_of(self.write.put.value.as_deref()) => _ = self.dots.insert(it.dot),
            Some(_) => self.note_reuse(),
            None => {}
        }
        let reach = Duration::from_millis(recalled.map_or(0, |it| it.reach_ms));
        let reaches_back = self
            .write
            .age_ms
            .is_none_or(|age| reach >= Duration::from_millis(age) + (now - self.began));
        self.answers.insert(from, Answer { clock, is_catching_up, reaches_back });
    }

    /// Decides what to do with the answers so far.
    pub(super) fn next_step(&self, core: &mut Core, view: &View) -> Step {
        let (put, slot) = (&self.write.put, self.token().slot());
        let replicas = view.ring.replica_set(slot);
        let majority = zones::needed(view, slot, Level::Quorum, Options::NONE);
        let count = |is_meant: &dyn Fn(&Answer) -> bool| {
            replicas.iter().filter_map(|it| self.answers.get(it)).filter(|it| is_meant(it)).count()
        };
        let has_attempt = |it: &Answer| self.dots.iter().any(|dot| it.clock.contains(*dot));
        let was_never_seen = count(&|it| !it.is_catching_up && !has_attempt(it)) >= majority;
        // Without a majority that is up, such a write is refused anyway.
        let needs_majority = zones::is_exact(view, slot, put.level, self.write.options)
            && replicas.iter().filter(|it| view.is_up(**it)).count() >= majority;
        let (answered, has_time) = (count(&|_| true), core.now.elapsed < self.deadline);
        match &self.found {
            // Readers see one value per operation ID, so writing it could hide one of the two.
            EarlierAttempt::Different => return Step::Refuse(FailureReason::OperationIdReused),
            _ if needs_majority && answered < majority && has_time => return Step::Ask,
            _ if needs_majority && answered < majority => {
                let reason = literal::TooFewAnswers { answered, needed: majority, catching_up: 0 };
                return Step::Refuse(reason.build().with_unmet_level(UnmetLevel::Write));
            }
            // The replicas would report the subkeys that have been written since.
            EarlierAttempt::Same(_) if self.has_subkeys && !was_never_seen => {}
            // The write of a fenced actor can only be pulled.
            EarlierAttempt::Same(delta)
                if !core.is_fenced(slot, &put.key, delta, StoreReason::Write) =>
            {
                return Step::Resend(Resent { delta: delta.clone(), was_never_seen });
            }
            EarlierAttempt::Same(_) | EarlierAttempt::Nothing => {}
        }
        if was_never_seen || !self.answers.values().any(has_attempt) {
            let can_tell = !needs_majority || count(&|it| it.reaches_back) >= majority;
            return if can_tell { Step::Write } else { Step::Unknown };
        }
        let holder = |dot: Dot| self.answers.iter().find(|(_, it)| it.clock.contains(dot));
        let applied = Vec::from_iter(self.dots.iter().copied().filter(|it| holder(*it).is_some()));
        let clock = core.store.clock(slot).clone();
        if let Some(lacked) = applied.iter().find(|dot| !clock.contains(**dot)) {
            let source = holder(*lacked).filter(|_| has_time && view.is_replica(slot));
            return source.map_or(Step::Unknown, |(member, _)| Step::Pull(*member));
        }
        // The key may have left the cache during the lookup.
        let entry = core.allow_blocking(|it| it.local_entry(slot, &put.key));
        let covered = entry.context(&clock);
        let is_replaced = |dot: Dot| covered.contains(dot) && entry.dots().all(|it| it != dot);
        let is_left_over = |(dot, seen): (&Dot, &DotSet)| {
            !is_replaced(*dot) && !applied.iter().any(|it| seen.contains(*it))
        };
        match put.basis == Basis::Overwrite && self.others.iter().any(is_left_over) {
            true => Step::Unknown,
            false => Step::Confirm(applied),
        }
    }
}
