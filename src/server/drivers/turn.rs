//! Limits how long a driver serves one connection, or its inbox, before it serves the others.
//!
//! A single node, or a replica at level `one`, answers a read at once. So nothing else would
//! interrupt a long series of reads.

use std::time::{Duration, Instant};

/// Long enough for hundreds of small requests, which then still share one append and one write.
const TURN: Duration = Duration::from_millis(2);
/// The time of one round for all clients. Without it, a round would grow with their number, and every
/// small request would wait for that.
const ROUND: Duration = Duration::from_millis(5);

/// The time for one source of work. It begins at the first check, so that a turn always makes
/// progress, and the fast path need not read the clock.
#[derive(Debug, Default)]
pub(super) struct Turn {
    began: Option<Instant>,
    was_over: bool,
    /// The time that this turn gets in addition to [`TURN`].
    extra: Duration,
}

impl Turn {
    /// A turn that is longer by this time.
    pub(super) fn extended_by(extra: Duration) -> Self {
        Turn { extra, ..Turn::default() }
    }

    /// The time for all clients of a round.
    pub(super) fn of_round() -> Self {
        Turn::extended_by(ROUND - TURN)
    }

    /// What is left of this time for a further list of clients. That is at least one turn, so that the
    /// earlier lists cannot starve it.
    pub(super) fn rest(&self) -> Self {
        let used = self.began.map_or(Duration::ZERO, |began| began.elapsed());
        Turn::extended_by(self.extra.saturating_sub(used))
    }

    /// The turn of a member's lane. If the clients use up their rounds, it is longer than those, because
    /// its frames finish work that has been admitted.
    pub(super) fn of_lane(are_clients_busy: bool) -> Self {
        Turn::extended_by(if are_clients_busy { 2 * ROUND } else { TURN })
    }

    /// Ends the turn early.
    pub(super) fn end(&mut self) {
        self.was_over = true;
    }

    /// Whether the remaining work must wait for the next round.
    pub(super) fn is_over(&mut self) -> bool {
        let now = Instant::now();
        self.was_over = now.duration_since(*self.began.get_or_insert(now)) >= TURN + self.extra;
        self.was_over
    }

    /// The result of the last check.
    pub(super) fn was_over(&self) -> bool {
        self.was_over
    }
}
