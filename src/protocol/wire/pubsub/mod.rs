//! What goes to subscribers: the messages of Redis clients, and keyspace notifications.

pub(super) mod notification;
pub(super) mod publish;
