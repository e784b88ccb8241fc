//! Reports on the cluster, for operators and for the fronts that direct clients.
//!
//! | module | job |
//! |---|---|
//! | `status` | the members, the partitions and the health |
//! | `availability` | which levels can be met, and how many more failures they bear |
//! | `placement` | the copies and the zones |
//! | `copying` | the progress of rebalancing and of catching up |
//! | `roster` | the members to which a front may send its clients |
//! | `find_problems` | collects the problems that `status`, `doctor` and `members` show |
//! | `clocks`, `secrecy`, `unreadable` | clock skew, problems with the secret, and lost values |
//!
//! Invariant: a report changes nothing and asks no other node. Not here: the kinds of problems and
//! their messages (`problems`).

mod availability;
pub(super) mod clocks;
mod copying;
mod find_problems;
mod placement;
mod roster;
mod secrecy;
mod status;
mod unreadable;
