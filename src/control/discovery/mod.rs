//! Discovery of the nodes that gossip does not reach, through the hellos of a member.
//!
//! | module | job |
//! |---|---|
//! | `seed_calls` | sends hellos to the seeds, and to members that are down |
//! | `foreign_nodes` | finds nodes that belong to another cluster, but should be in this one |
//! | `outdated` | finds and refuses nodes whose release is too old |
//!
//! Not here: how a node without a ring finds its cluster (`founding`), and the addresses behind the
//! seeds (`local_node::seeds`).

pub(super) mod foreign_nodes;
pub(super) mod outdated;
pub(super) mod seed_calls;
