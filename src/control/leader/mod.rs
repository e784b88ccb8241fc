//! The leader, which exists only to change the ring: it drives rebalancing, and proposes whatever
//! else a ring records. No read or write passes through it or waits for it.
//!
//! | module | job |
//! |---|---|
//! | `leadership` | which member leads: the oldest that is up, without an election |
//! | `ring_driver` | proposes the next ring, and pulls newer rings on every member |
//! | `pacing` | how fast rings follow each other while partitions move |
//! | `change_requests` | takes an operator's request to the leader, and its outcome back |
//! | `planning`, `plan_warnings` | the ring changes that a request means, and their dry run |
//! | `actor_gc` | retires actor IDs once every member has fenced them |
//! | `upgrade` | switches to a newer protocol once every member speaks it |
//!
//! Not here: Paxos, which decides each proposal (`register`), and the steps of a partition
//! (`ring::steps`).

pub(super) mod actor_gc;
pub(super) mod change_requests;
pub(super) mod leadership;
mod pacing;
mod plan_warnings;
pub(super) mod planning;
pub(super) mod ring_driver;
pub(super) mod upgrade;
