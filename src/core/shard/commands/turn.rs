//! How far a group of serial requests has got with the turn that it wants to decide.
//!
//! Not here: the protocol (`paxos`).

use std::time::Duration;

use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::ring::Epoch;
use ringdove_protocol::wire::Mark;

/// The step of the protocol that a group is in.
#[derive(Debug, Default)]
pub(super) enum Phase {
    /// It writes an empty batch to read a majority, and has no claim.
    #[default]
    Looking,
    /// It makes sure that a majority has what it has read, because its requests write nothing.
    Confirming,
    /// It leaves this turn to another coordinator, at most until this time.
    Waiting(u64, Duration),
    /// It writes this claim, and catches up with the replicas that have taken it.
    Claiming(Mark),
    /// It does the same with this proposal.
    Proposing(Mark),
    /// It writes the decision of this turn to the key.
    Committing(u64),
}

impl Phase {
    /// Whether the group catches up with the replicas that acknowledge its batch.
    pub(super) fn reads(&self) -> bool {
        matches!(self, Phase::Looking | Phase::Claiming(_) | Phase::Proposing(_))
    }
}

/// The state of a group of serial requests.
#[derive(Debug, Default)]
pub(super) struct TurnState {
    pub(super) phase: Phase,
    /// The group's own proposal, from when it is written until it is known to have lost. The
    /// group's finished requests have the results that go with it.
    pub(super) own: Option<Mark>,
    /// Whether the current proposal or commit is that of `own`.
    pub(super) is_own: bool,
    /// The last turn in the local clock when the latest round began that reads.
    pub(super) surveyed_turn: u64,
    /// All dots that the entry of the marks covered at that time.
    pub(super) surveyed: DotSet,
    /// The local clock when the latest round began. After that round a majority has all of it.
    pub(super) shared: DotSet,
    /// The marks of later turns that were there when `own` was judged. If `own` wins, they are from
    /// before a loss of data.
    pub(super) orphans: Vec<Dot>,
    /// Whether a read has been repeated because a page or a repair had changed the copy.
    pub(super) has_looked_again: bool,
    /// How often the group has had to give way. It then waits longer, and gets a higher ballot.
    pub(super) losses: u32,
    /// The epoch of the replica set when the latest claim was written.
    pub(super) claimed_in: Epoch,
    /// When the latest write began.
    pub(super) write_began: Duration,
    /// How long the latest finished write took.
    pub(super) write_took: Duration,
}
