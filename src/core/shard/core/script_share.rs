//! The share of a shard's time for slow scripts. It is in `wire`, because `resp` uses it, too.

pub(in crate::shard) use ringdove_protocol::wire::ScriptShare;
