//! The context that a write returns for the client's next one.
//!
//! The keys of a slot share their dots. If the context were only the one that was sent and the new dot,
//! each write of another key would leave a gap in it for good. So it also covers the dots that the local
//! copy knows to be no values of this key, as the context of a read does.
//!
//! Invariant: the context gains no sibling, and nothing that a sibling has replaced. The common ancestor
//! of siblings is found from what their writers have really seen.

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;

use crate::shard::core::Core;

/// Siblings are read in order to close the gaps of a context only if these take more bytes than this.
const GAP_BYTES_MAX: usize = 16;

/// The sealed context after the write with this dot, which has seen `sent` and is applied here.
pub(super) fn context_after(
    core: &mut Core,
    key: &Key,
    token: Token,
    sent: &DotSet,
    dot: Dot,
) -> Bytes {
    let slot = token.slot();
    let entry = core.local_entry(slot, key);
    let mut context = entry.context_after_put(core.store.clock(slot), sent, dot);
    let siblings = Vec::from_iter(entry.values().iter().filter(|(other, _)| *other != dot));
    let is_replica = core.view.as_ref().is_some_and(|view| view.is_replica(slot));
    if is_replica && (siblings.is_empty() || gap_bytes(&context) > GAP_BYTES_MAX) {
        let known = entry.context(core.store.clock(slot));
        // A sibling that is not in memory leaves the gaps to a later write.
        let unrelated = siblings.into_iter().try_fold(known, |known, (sibling, pointer)| {
            let mut unseen = core.store.read_at_once(*pointer)?.ok()?.meta.context;
            unseen.insert(*sibling);
            Some(known.about(|actor| !unseen.covers_all_of(actor)).minus(&unseen))
        });
        context.union(&unrelated.unwrap_or_default());
    }
    core.seal_context(key, &context)
}

fn gap_bytes(context: &DotSet) -> usize {
    let size = |set: &DotSet| {
        let mut bytes = Vec::new();
        set.encode(&mut bytes);
        bytes.len()
    };
    size(context).saturating_sub(size(&context.bases()))
}
