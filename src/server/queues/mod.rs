//! The queues between the threads and tasks of a node.
//!
//! - `inbox` leads to the driver of a shard.
//! - `control_mailbox` leads to the control thread.
//! - `local_client` carries replies back to tasks that sent a request from inside the node.
//! - `subscribers` tells which drivers a published message goes to, and bounds those that wait.

pub(super) mod control_mailbox;
pub(super) mod inbox;
pub(super) mod local_client;
pub(super) mod subscribers;
