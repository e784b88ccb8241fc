//! Marks: the claims and proposals of serial operations. They are stored as ordinary values under
//! one subkey of their slot, so they are replicated, moved and restored like any other data.
//!
//! Not here: their bytes (`body`), and the protocol (`shard::commands::paxos`).

use crate::causality::{Delta, Dot, Resolve, RetiredActors, Unresolved, Value};
use crate::key::Key;

/// The rank of one attempt to decide a turn. A higher ballot beats a lower one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// A number above those of all ballots of the turn that the coordinator had seen.
    pub number: u64,
    /// The dot of the claim, which makes the ballot unique.
    pub claim: Dot,
}

/// A claim of a turn, or a proposal for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    /// The number of the turn in its slot, from 1.
    pub turn: u64,
    /// The attempt.
    pub ballot: Ballot,
    /// The client's key that the mark is about.
    pub key: Key,
    /// For a proposal, what the turn writes to the key and its subkeys, or to its serial bucket. That may be nothing.
    pub decision: Option<Vec<(Key, Delta<Value>)>>,
}

impl Mark {
    /// The first dot of the decision, unless there is none or it writes nothing. No other decision
    /// for the turn has this dot.
    pub fn first_dot(&self) -> Option<Dot> {
        self.decision.iter().flatten().flat_map(|(_, delta)| delta.dots()).next()
    }
}

impl Resolve for Mark {
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved> {
        self.decision.iter_mut().flatten().try_for_each(|(_, delta)| delta.resolve(retired))
    }
}
