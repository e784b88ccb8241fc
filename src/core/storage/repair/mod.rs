//! Tools to inspect a log and to salvage a damaged one.
//!
//! `dump` prints any file, `live` lists the records that are not garbage, and `salvage` copies
//! everything intact into a new log. They do not depend on each other. Not here: repairing a single
//! corrupt value from another replica (`store`).

pub(super) mod dump;
pub(super) mod live;
pub(super) mod salvage;
