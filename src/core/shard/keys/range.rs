//! Chooses the range of tokens for a page.
//!
//! Each replica sends its keys of the whole range, but a page ends where the first replica, or the
//! first of this node's shards, had to stop. So a range with far more keys than fit wastes work,
//! and one with far fewer takes many pages. Keys are spread evenly over the tokens, so a small
//! sample tells how long a range should be.

use ringdove_protocol::key::SERIAL_PREFIX;
use ringdove_protocol::ring::{MemberNumber, Ring, SLOTS, Slot, Token, View};
use ringdove_protocol::wire::KeyFilter;

use super::PageRequest;
use crate::shard::core::Core;

/// How many keys are sampled to estimate the share that matches the filter.
const SAMPLE_KEYS: usize = 256;
/// The number of tokens in a slot.
const SLOT_TOKENS: u128 = 1 << 50;

/// The last token of a range that has about as many wanted keys as the page may have.
pub(super) fn last_token(core: &Core, view: &View, asked: &PageRequest) -> Token {
    // All keys of a serial bucket are in one slot, so only the replicas can tell where a page ends.
    if asked.wanted.bucket.as_ref().is_some_and(|it| it.starts_with(SERIAL_PREFIX)) {
        return Token(u64::MAX);
    }
    let slots = own_slots(&view.ring, view.me) / u128::from(core.config.shards);
    let keys = match &asked.wanted.bucket {
        Some(it) => core.store.slots_of_bucket(it, Slot::FIRST).map(|(_, it)| u128::from(it)).sum(),
        None => u128::from(core.store.key_count()),
    };
    let (seen, wanted) = sample(core, asked);
    // One is added to both counts, because a sample without a match does not show that no key
    // matches.
    let tokens = u128::from(asked.limit) * slots * (seen + 1) * SLOT_TOKENS;
    // A shard without keys has nothing to estimate from, and asks for the whole rest.
    let tokens = tokens.checked_div(keys * (wanted + 1)).unwrap_or(u128::MAX);
    let last = u128::from(asked.from.0).saturating_add(tokens.max(1) - 1);
    Token(u64::try_from(last).unwrap_or(u64::MAX))
}

/// The number of slots of which a member is a replica.
fn own_slots(ring: &Ring, me: MemberNumber) -> u128 {
    let partitions = ring.partitions.iter().enumerate();
    let own = partitions.filter(|(_, partition)| partition.row.contains(&me));
    own.map(|(index, _)| ring.slots_of(index).count() as u128).sum()
}

/// Samples the first local keys from the start of the page, within its bucket if it has one.
/// Returns how many it looked at, and how many of them have the prefix.
fn sample(core: &Core, asked: &PageRequest) -> (u128, u128) {
    // A better estimate is not worth a wait for the disk.
    if asked.wanted.prefix.is_empty() || core.store.has_cold_rows_from(asked.from) {
        return (0, 0);
    }
    let first = asked.from.slot();
    let slots: Box<dyn Iterator<Item = Slot>> = match &asked.wanted.bucket {
        Some(bucket) => Box::new(core.store.slots_of_bucket(bucket, first).map(|(slot, _)| slot)),
        None => Box::new((first.number()..SLOTS).filter_map(Slot::new)),
    };
    let bucket = KeyFilter { bucket: asked.wanted.bucket.clone(), prefix: Vec::new() };
    let keys = slots.flat_map(|slot| core.store.keys_from(slot, asked.from));
    let keys = keys.take(core.config.list_steps).filter(|key| bucket.has(&key.bytes()));
    let (mut seen, mut wanted) = (0, 0);
    for key in keys.take(SAMPLE_KEYS) {
        seen += 1;
        wanted += u128::from(asked.wanted.has(&key.bytes()));
    }
    (seen, wanted)
}
