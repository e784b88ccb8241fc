//! Seals and opens the causal contexts that clients hold.
//!
//! Invariant: a sealed context is valid for one key in one cluster. Not here: what a write or a
//! read does with the dots.

use ringdove_protocol::causality::{
    DotSet, Secret, open_context, seal_stamped_context, stamp_of_context,
};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::View;
use ringdove_protocol::wire::FailureReason;

use crate::shard::core::Core;

impl Core {
    /// Verifies a client's sealed context, follows its stamp, and returns the dots that it covers.
    pub(in crate::shard) fn open_context(
        &self,
        view: &View,
        key: &Key,
        token: &[u8],
    ) -> Result<DotSet, FailureReason> {
        let context = open_context(&view.ring.secret, self.store.retired(), key, token)?;
        stamp_of_context(token).into_iter().for_each(|stamp| self.observe(stamp));
        Ok(context)
    }

    /// Returns the dots of a read's floor, which are none if the read has no floor.
    pub(in crate::shard) fn floor_of(
        &self,
        key: &Key,
        floor: &[u8],
    ) -> Result<DotSet, FailureReason> {
        let view = self.view.as_ref().expect("admitted only with a ring");
        if floor.is_empty() { Ok(DotSet::EMPTY) } else { self.open_context(view, key, floor) }
    }

    /// The cluster's secret, which authenticates sealed contexts.
    pub(in crate::shard) fn secret(&self) -> &Secret {
        let view = self.view.as_ref().expect("admitted only with a ring");
        &view.ring.secret
    }

    /// Encodes and authenticates a context for a client.
    pub(in crate::shard) fn seal_context(&self, key: &Key, context: &DotSet) -> bytes::Bytes {
        let stamp = self.stamp_of_context(key.as_bytes());
        seal_stamped_context(self.secret(), key, context, stamp).into()
    }
}
