//! Rules of a changing replica set. Each can be broken, and must be caught.

/// What must hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A replica that knows a newer set refuses requests for the old.
    Fence,
    /// A pull counts only if the source had fenced when it answered.
    AfterFence,
    /// A new replica pulls from enough of each set: one more than a majority leaves out.
    Enough,
    /// A new replica pulls from every set since the last whole one, not from the first alone.
    EverySet,
    /// How many are enough depends on the length of each set, not on that of the first.
    OwnLength,
    /// A replica counts, for reads and acknowledgements, only when it has settled.
    Settled,
    /// A replica must also settle when it is added without replacing another.
    GainPulls,
    /// A replica that lost its disk gets a new name: the old one never answers again.
    Reborn,
    /// At `one` and `all` a replica counts only after it has also pulled from all removed from its
    /// sets.
    LevelLeft,
    /// A pull counts for `one` and `all` only if its source owed nothing to replicas removed
    /// before.
    Clean,
    /// While a replica settles, no other replica changes.
    OneSeat,
    /// A set that lost a replica is not whole before the others hold what it held.
    Cover,
    /// A majority of the remaining replicas must hold what a lost one held, not just one of them.
    CoverMajority,
    /// A removed replica keeps its copy until the set is whole and covers it.
    Keeps,
}

/// Every rule.
pub const RULES: [Rule; 14] = [
    Rule::Fence,
    Rule::AfterFence,
    Rule::Enough,
    Rule::EverySet,
    Rule::OwnLength,
    Rule::Settled,
    Rule::GainPulls,
    Rule::Reborn,
    Rule::LevelLeft,
    Rule::Clean,
    Rule::OneSeat,
    Rule::Cover,
    Rule::CoverMajority,
    Rule::Keeps,
];
