//! The requests about many keys: lists, the feed of changes, and batches of deletes.

pub(super) mod delete_keys;
pub(super) mod feed;
pub(super) mod feed_positions;
pub(super) mod key_range;
pub(super) mod keys;
pub(super) mod typed_keys;
