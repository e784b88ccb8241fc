//! The versions of a plain write in a bucket with history.
//!
//! The write and its versions travel as one batch, so they need no further round trip or fsync. Not
//! here: the versions of commands (`execution`).

use ringdove_protocol::causality::{Delta, Dot, DotSet, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{Authorship, versions_of};
use ringdove_protocol::wire::WriteBatch;

use super::PutRequest;
use crate::shard::core::Core;

/// The deltas that store a write's versions.
pub(super) type Versions = Vec<(Key, Delta<Value>)>;

/// Mints the dot for the version of the write that is minted next, if the key keeps history.
pub(super) fn reserve_dot(core: &mut Core, key: &Key) -> Option<Dot> {
    core.retention(key.as_bytes()).map(|_| core.mint(Token::of(key).slot()))
}

/// Makes the versions of a write, if its key keeps history. Without a `reserved` dot the write is a
/// renewal or a repeated attempt. That cannot know whether its first attempt had a version, and so
/// brings one of its own.
pub(super) fn make(
    core: &mut Core,
    (key, delta): (&Key, &Delta<Value>),
    writer: &str,
    reserved: Option<Dot>,
) -> Versions {
    if core.retention(key.as_bytes()).is_none() {
        return Vec::new();
    }
    let first_attempt = delta.values.first().filter(|_| reserved.is_none());
    let stamp = first_attempt.map_or_else(|| core.stamp_of_version(), |(_, it)| it.meta.stamp);
    let slot = Token::of(key).slot();
    let mint = |_| reserved.unwrap_or_else(|| core.mint(slot));
    let mut versions = versions_of(key, delta, Authorship { stamp, writer }, mint);
    if delta.deleted.is_some() && !holds(Rule::DeleteMarkers) {
        versions
            .iter_mut()
            .flat_map(|(_, it)| &mut it.values)
            .for_each(|(_, it)| it.meta.context = DotSet::EMPTY);
    }
    versions
}

/// Applies the versions of a write that is applied next, so that all are in one batch of the log.
pub(super) fn apply(core: &mut Core, token: Token, versions: &Versions) {
    if !versions.is_empty() {
        core.store.keep_together(2 * WriteBatch::log_bytes(versions));
    }
    for (key, delta) in versions {
        core.apply(token.slot(), key, delta.clone());
    }
}

impl PutRequest {
    /// The batch that a replica is sent, unless the write is a single delta.
    pub(super) fn as_batch(&self) -> Option<WriteBatch> {
        if self.versions.is_empty() {
            return self.batch.as_deref().cloned();
        }
        let deltas = self.versions.iter().cloned().chain([(self.key.clone(), self.delta.clone())]);
        let batch = WriteBatch::new(self.key.clone(), DotSet::EMPTY, deltas.collect());
        Some(WriteBatch { local: self.options.local, overwrites: self.overwrites, ..batch })
    }
}
