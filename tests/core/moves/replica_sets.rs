//! A replica set and the steps that it can be in, with the numbers that make the steps safe.
//!
//! `world.rs` models the messages, and when nodes learn of a set.

/// A node, by its index in [`crate::world::World::nodes`]. A node that lost its disk counts as a
/// new node.
pub type Name = u8;

/// A set of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Set(pub u32);

impl Set {
    pub fn first(count: usize) -> Set {
        Set((1 << count) - 1)
    }
    pub fn has(self, name: Name) -> bool {
        self.0 & (1 << name) != 0
    }
    pub fn with(self, name: Name) -> Set {
        Set(self.0 | (1 << name))
    }
    pub fn without(self, name: Name) -> Set {
        Set(self.0 & !(1 << name))
    }
    pub fn and(self, other: Set) -> Set {
        Set(self.0 & other.0)
    }
    pub fn or(self, other: Set) -> Set {
        Set(self.0 | other.0)
    }
    pub fn minus(self, other: Set) -> Set {
        Set(self.0 & !other.0)
    }
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }
    pub fn covers(self, other: Set) -> bool {
        other.minus(self).0 == 0
    }
    pub fn names(self) -> impl Iterator<Item = Name> {
        (0..32).filter(move |name| self.has(*name))
    }
}

/// The size of a majority of a set.
pub fn majority(len: usize) -> usize {
    len / 2 + 1
}

/// How many fenced replicas of a set a node must pull from to hold every write that a majority of
/// it acknowledged: one more than a majority leaves out.
pub fn enough(len: usize) -> usize {
    len - majority(len) + 1
}

/// The step that a set is in.
#[derive(Debug, Clone)]
pub enum Step {
    /// No change is in progress, and each acknowledged write is on a majority of the set.
    Whole,
    /// Writes go to `incoming` too, which has no vote.
    Prepare { incoming: Name, outgoing: Option<Name> },
    /// `incoming` is in the set, and counts after it has pulled from enough of each set in
    /// `before`.
    Settle { incoming: Name, before: Vec<Set> },
    /// `lost` was removed and not replaced. All in the set count, but the set is not whole before a
    /// majority of it holds what `lost` held.
    Cover { lost: Name, before: Set },
}

/// A set in one epoch.
#[derive(Debug, Clone)]
pub struct ReplicaSet {
    pub replicas: Set,
    pub step: Step,
}

impl ReplicaSet {
    pub fn whole(replicas: Set) -> ReplicaSet {
        ReplicaSet { replicas, step: Step::Whole }
    }

    /// Each set since the last whole one, without this one.
    pub fn before(&self) -> Vec<Set> {
        match &self.step {
            Step::Whole | Step::Prepare { .. } => vec![],
            Step::Settle { before, .. } => before.clone(),
            Step::Cover { before, .. } => vec![*before],
        }
    }

    pub fn incoming(&self) -> Option<Name> {
        match self.step {
            Step::Prepare { incoming, .. } | Step::Settle { incoming, .. } => Some(incoming),
            Step::Whole | Step::Cover { .. } => None,
        }
    }
}

/// A level of acknowledgements or answers, as a client names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    One,
    Quorum,
    All,
}

impl Level {
    pub fn of(self, len: usize) -> usize {
        match self {
            Level::One => 1,
            Level::Quorum => majority(len),
            Level::All => len,
        }
    }
}
