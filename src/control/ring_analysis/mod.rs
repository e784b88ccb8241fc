//! What a node derives from the rings that it adopts, for the leader's plans and for reports.
//!
//! | module | job |
//! |---|---|
//! | `shares` | how much of the data each member has |
//! | `zones` | how the copies fit the members of each zone |
//! | `breakage` | disks, keys and buckets that a change harms |
//! | `member_names` | how messages and commands name a member |
//! | `progress_estimate` | how far a rebalancing has got, and how long the rest will take |
//! | `step_times` | since when each partition has been in its step |
//!
//! Invariant: nothing here depends on which members are up, or changes a ring.

pub(super) mod breakage;
pub(super) mod member_names;
pub(super) mod progress_estimate;
pub(super) mod shares;
pub(super) mod step_times;
pub(super) mod zones;
