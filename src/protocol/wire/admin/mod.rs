//! What operators ask and change: the state of the cluster, its activity, the copies of a key, and the ring.

pub(super) mod activity;
pub(super) mod catching_up;
pub(super) mod change_set;
pub(super) mod cluster;
pub(super) mod explanation;
pub(super) mod health;
pub(super) mod latency;
pub(super) mod memory;
pub(super) mod placement;
pub(super) mod plan;
pub(super) mod progress;
pub(super) mod question;
