//! The promises of counters and collections, checked for each pair of an *addition* (an increment,
//! or the write of a member) and a call that has read its key.
//!
//! - A read shows no addition that was refused.
//! - A read shows an acknowledged addition that it must know of, unless a reset has seen it or it
//!   may have expired. A reset with an unknown outcome may have seen all that began before its end.
//! - A read shows no addition that a reset which it must know of has seen, or that has expired.
//!
//! A read must know of a call if their quorums overlap and no disk has lost data. After the cluster
//! has converged it must know of every acknowledged call of which a copy was left. If its quorum
//! overlaps that of a write, it must also know of the additions that this write had read. The same
//! holds for an earlier quorum read, unless a process has crashed.
//!
//! A final read that shows one write of a transaction must know of the others. So must a serial
//! read, if the transaction is serial.
//!
//! Not here: whether one answer is consistent (`clients::results`).

use std::time::Duration;

use ringdove_protocol::types::DataType;

use super::Violation;
use crate::calls::{Call, Calls, Deed, TypedKey};
use crate::counts::Counts;
use crate::history::Outcome;
use crate::mix::CommandMix;

/// Wall clocks count whole milliseconds.
pub(super) const TICK: Duration = Duration::from_millis(1);

/// The circumstances of a run that its promises depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Circumstances<'a> {
    pub(crate) mix: &'a CommandMix,
    /// Whether no disk has lost fsynced data.
    pub(crate) disks_kept: bool,
    /// Whether actor IDs are retired, so that subtotals are inherited.
    pub(crate) inherits: bool,
}

/// The calls on one key that may have had an effect.
pub(super) struct OfKey<'a> {
    run: Circumstances<'a>,
    history: &'a Calls,
    key: &'a TypedKey,
    calls: Vec<&'a Call>,
}

/// Finds the first broken promise.
pub(crate) fn check(
    history: &Calls,
    run: Circumstances<'_>,
    counts: &mut Counts,
) -> Result<(), Violation> {
    let mut reads = history.all.iter().filter(|call| call.saw.is_some());
    reads.try_for_each(|read| check_read(history, read, run, counts))
}

/// Finds the first promise that one read breaks. The read need not be in the history.
pub(super) fn check_read(
    history: &Calls,
    read: &Call,
    run: Circumstances<'_>,
    counts: &mut Counts,
) -> Result<(), Violation> {
    let of_key = OfKey::new(history, read.key, run);
    let mut others = history.all.iter().filter(|call| call.key == read.key && call.id != read.id);
    others.try_for_each(|added| of_key.check_pair(added, read, counts))
}

/// Checks what a read shows or lacks of one addition.
pub(super) fn check_addition(
    history: &Calls,
    added: &Call,
    read: &Call,
    run: Circumstances<'_>,
    counts: &mut Counts,
) -> Result<(), Violation> {
    OfKey::new(history, read.key, run).check_pair(added, read, counts)
}

fn is_increment(call: &Call) -> bool {
    matches!(call.deed, Deed::Increment { .. })
}

impl<'a> OfKey<'a> {
    pub(super) fn new(history: &'a Calls, key: usize, run: Circumstances<'a>) -> Self {
        let calls = history.all.iter().filter(|call| call.key == key && !call.is_refused());
        OfKey { run, history, key: &history.keys[key], calls: calls.collect() }
    }

    fn check_pair(&self, added: &Call, read: &Call, counts: &mut Counts) -> Result<(), Violation> {
        let cell = match added.deed {
            // Nothing shows whether it counts.
            Deed::Increment { amount: 0, .. } => return Ok(()),
            deed => deed.adds_to(),
        };
        let Some(cell) = cell else { return Ok(()) };
        let broken = |checker, what: String| Err(Violation::new(checker, format!("{read} {what}")));
        if !read.shows(added) {
            // A plain read shows only the string, and only the newest of its concurrent values.
            let is_visible = !read.is_plain || is_increment(added) && self.is_string(cell);
            let passes_on = |it: &&Call| {
                (it.wrote || self.stays(it)) && self.follows(read, it) && it.shows(added)
            };
            let is_owed = is_visible
                && !added.is_refused()
                && (self.knows(read, added) || self.calls.iter().any(passes_on));
            return if is_owed && !self.may_be_gone(added, read) {
                broken("lost addition", format!("lacks {added}"))
            } else {
                Ok(())
            };
        }
        counts.additions_read += u64::from(self.knows(read, added));
        if added.is_refused() {
            return broken("effect of a failure", format!("shows {added}"));
        }
        let removes = |it: &&&Call| self.knows(read, it) && self.removes(it, added, cell);
        if let Some(reset) = self.calls.iter().find(removes) {
            return broken("undone reset", format!("shows {added}, which {reset} has removed"));
        }
        match self.has_expired(added, cell, read) {
            true => broken("outlived", format!("shows {added}, which has expired")),
            false => Ok(()),
        }
    }

    /// Whether an addition may have been removed, or may have expired, before the end of `read`.
    pub(super) fn may_be_gone(&self, added: &Call, read: &Call) -> bool {
        let cell = added.deed.adds_to().expect("an addition");
        let may_end =
            |it: &&Call| self.may_remove(it, added, cell, read) || self.may_expire(it, added, read);
        self.calls.iter().any(may_end)
    }

    fn is_string(&self, cell: usize) -> bool {
        self.key.types[cell] == DataType::String
    }

    /// The earliest time at which a node's clock may show that a TTL has ended.
    fn earliest(&self, at: Duration) -> Duration {
        at.saturating_sub(self.run.mix.skew)
    }

    /// The time after which all clocks show that a TTL has ended.
    fn latest(&self, at: Duration) -> Duration {
        at + self.run.mix.skew + TICK
    }

    /// Whether `read` must reflect what `earlier` has done.
    fn knows(&self, read: &Call, earlier: &Call) -> bool {
        let is_kept = earlier.outcome == Outcome::Ok && !earlier.is_excused;
        let has_converged = read.session.is_none() && earlier.ended < read.invoked;
        is_kept && has_converged
            || self.follows(read, earlier)
            || self.shows_transaction(read, earlier)
    }

    /// Whether `read` shows a write of the transaction of `part`, and is promised all or none.
    fn shows_transaction(&self, read: &Call, part: &Call) -> bool {
        let is_promised = read.session.is_none() || read.is_serial && part.is_serial;
        let mut others = self.history.parts_of(part).iter().filter(|it| it.id != part.id);
        is_promised
            && self.run.disks_kept
            && read.parts != part.parts
            && others.any(|it| read.shows(it))
    }

    /// Whether a call has only read, and has been answered with a state that a majority has.
    fn stays(&self, call: &Call) -> bool {
        call.deed == Deed::Read && !call.options.available
    }

    fn follows(&self, later: &Call, earlier: &Call) -> bool {
        self.run.disks_kept && later.follows(earlier)
    }

    /// Whether `reset` may have removed an addition before the end of `read`.
    fn may_remove(&self, reset: &Call, added: &Call, cell: usize, read: &Call) -> bool {
        // A TTL that has passed on the way deletes the key.
        let is_late =
            matches!(reset.deed, Deed::Expire(Some(at)) if self.earliest(at) <= reset.ended);
        let is_exact = reset.saw.is_some() && !self.run.mix.is_stepped;
        (self.key.is_reset_by(cell, reset.deed) || is_late)
            && ![added.id, read.id].contains(&reset.id)
            && reset.invoked <= read.ended
            && if is_exact { reset.shows(added) } else { added.invoked <= reset.ended }
    }

    /// Whether `reset` has certainly removed an addition.
    fn removes(&self, reset: &Call, added: &Call, cell: usize) -> bool {
        // A plain overwrite may write its value twice.
        let is_settled = !added.is_plain || added.ended < reset.invoked;
        // A reset that found nothing must have passed on the earlier one to which it owes that.
        let has_seen = reset.shows(added) && is_settled || self.follows(reset, added);
        // A reset that only a hint or a restored disk had may come too late for an inheritance.
        let may_be_late = is_increment(added)
            && self.run.inherits
            && !((reset.strict || reset.has_quorum()) && self.run.disks_kept);
        self.key.is_reset_by(cell, reset.deed) && has_seen && !may_be_late
    }

    /// Whether the TTL that `expire` has set may have ended an addition before the end of `read`.
    fn may_expire(&self, expire: &Call, added: &Call, read: &Call) -> bool {
        let Deed::Expire(Some(at)) = expire.deed else { return false };
        let replaces = |later: &&Call| {
            matches!(later.deed, Deed::Expire(until) if until.is_none_or(|until| until > at))
                && later.wrote
                && later.ended < self.earliest(at)
                && self.follows(later, expire)
        };
        let extends = |later: &&Call| replaces(later) && self.follows(later, added);
        // Such a write deletes what it finds expired, even if that was extended.
        let ignores_extension = |it: &&Call| {
            it.may_expire_alone(self.key)
                && self.earliest(at) <= it.ended
                && it.invoked <= read.ended
        };
        let ends_it = self.earliest(at) <= read.ended
            && added.invoked <= self.latest(at)
            && (!self.calls.iter().any(extends) || self.calls.iter().any(ignores_extension));
        ends_it
            || self.earliest_second_end(expire, at).is_some_and(|end| end <= read.ended)
                && !self.calls.iter().any(replaces)
    }

    /// A write that misses a TTL and comes after its end makes the key get that TTL once more.
    /// Returns when this second TTL may end at the earliest, if there may be such a write.
    fn earliest_second_end(&self, expire: &Call, at: Duration) -> Option<Duration> {
        let may_have_missed = |it: &&&Call| {
            it.deed.adds_to().is_some()
                && it.saw_deadline.is_none()
                && self.earliest(at) <= it.ended
                && !self.follows(it, expire)
        };
        let first = self.calls.iter().filter(may_have_missed).map(|it| it.invoked).min()?;
        let length = at.saturating_sub(expire.ended);
        Some(self.earliest(first.max(self.earliest(at)) + length).saturating_sub(TICK))
    }

    /// The latest end of a member that carries this deadline. Only a series of TTLs that began
    /// before the deadline, and has no gap, can extend it.
    fn extended_end(&self, carried: Duration) -> Duration {
        self.calls.iter().fold(carried + TICK, |end, call| match call.deed {
            Deed::Expire(at) if call.invoked <= end => {
                at.map_or(Duration::MAX, |at| end.max(self.latest(at)))
            }
            _ => end,
        })
    }

    /// Whether an addition has certainly expired before `read` began.
    fn has_expired(&self, added: &Call, cell: usize, read: &Call) -> bool {
        let earlier = || self.calls.iter().filter(|it| it.invoked <= read.ended);
        let is_over = |call: &Call| match call.deed {
            Deed::Expire(at) => at.is_some_and(|at| self.latest(at) < read.invoked),
            _ => true,
        };
        let is_member = !is_increment(added) && !self.is_string(cell);
        let carried = added.saw_deadline.filter(|_| is_member && !self.run.mix.is_stepped);
        let ends_it = |expire: &&Call| {
            let Deed::Expire(Some(at)) = expire.deed else { return false };
            let leaves_it = |other: &&Call| match other.deed {
                Deed::Read => true,
                Deed::Expire(_) => is_over(other) || self.follows(expire, other),
                // A subtotal lasts as long as its latest increment, whose node may not know of the
                // TTL.
                Deed::Increment { .. } => {
                    !is_increment(added)
                        || other.ended < self.earliest(at)
                        || self.follows(other, expire)
                }
                Deed::Write { cell, .. } if !self.is_string(cell) => true,
                // A reset that has seen the TTL and not the addition takes the TTL away.
                _ => {
                    other.ended < expire.invoked
                        || self.key.is_reset_by(cell, other.deed) && other.shows(added)
                }
            };
            let may_be_inherited = is_increment(added) && self.run.inherits;
            self.run.disks_kept
                && expire.wrote
                && expire.shows(added)
                && (!added.is_plain || added.ended < expire.invoked)
                && !may_be_inherited
                && self.knows(read, expire)
                && is_over(expire)
                && earlier().all(leaves_it)
        };
        carried.is_some_and(|at| self.extended_end(at) < read.invoked) || earlier().any(ends_it)
    }
}
