//! What only serial buckets have: transactions, leases and lists, and the marks by which replicas agree.

pub(super) mod lease;
pub(super) mod list;
pub(super) mod mark;
pub(super) mod transaction;
pub(super) mod two_phase;
