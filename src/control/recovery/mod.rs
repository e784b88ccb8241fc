//! Recovery of nodes whose data directory was restored, copied or damaged.
//!
//! | module | job |
//! |---|---|
//! | `roll_call` | asks which members run, without affecting them |
//! | `predecessor` | keeps a copy of a member out of the cluster while that member may run |
//! | `succession` | founds the next ring when restores have left no quorum |
//! | `recent_nodes` | the nodes that may take part in that |
//! | `last_copy` | whether a node may discard damaged data, because others have it |
//! | `detach` | turns a backup into a separate cluster of one |
//!
//! Not here: noticing a restore (`storage::restore_guard`), and catching up on data (`shard`).

mod detach;
pub(super) mod last_copy;
mod predecessor;
mod recent_nodes;
pub(super) mod roll_call;
pub(super) mod succession;
