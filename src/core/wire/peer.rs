//! The messages that only members send each other. The table of all messages is in `message`.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{List, Listed};
use crate::causality::{Delta, Dot, DotSet, Entry, Meta, Value};
use crate::key::{KEY_BYTES_MAX, Key};
use crate::ring::{MemberNumber, Slot};

/// A message from one member to another. See the table of [`Message`](super::Message).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerMessage {
    /// Join this delta into your copy.
    Store(Store),
    /// Keep this delta for a down replica.
    KeepHint(KeepHint),
    /// It is on my synced disk.
    Stored,
    /// The same, but these values, which the overwrite did not cover, are live beside it: their dots, and their
    /// writers' contexts. Only sent if [`Store::overwrites`] asks for it.
    StoredBeside(DotSet),
    /// It is not on my synced disk, and this message will not bring it there.
    Declined(Decline),
    /// Send me your copy of this key.
    Fetch(Fetch),
    /// My copy of it.
    Fetched(Fetched),
    /// My synced disk keeps the hint until its replica has it. It is no copy.
    Kept,

    /// Fingerprints of the partitions that we share.
    Summary(Summary),
    /// Fingerprints of the slots in the partitions that differ.
    SlotHashes(SlotHashes),
    /// Tell me your clocks of these slots.
    ClocksWanted(ClocksWanted),
    /// My clocks.
    Clocks(Clocks),
    /// Report your dots of retired actors in these slots.
    ClosingWanted(RetiredDotsRequest),
    /// My dots of them.
    Closing(RetiredDotsReport),
    /// Send me data I lack of this slot.
    Ask(PageRequest),
    /// Part of a slot.
    Page(AntiEntropyPage),

    /// Show everything you have of this key, hints too.
    Inspect(Inspect),
    /// Everything I have of it.
    Inspected(Inspected),
    /// Count and list your keys.
    Count(Count),
    /// My counts.
    Counted(Counted),
    /// List your keys with these tokens.
    List(List),
    /// My keys, with their dots.
    Listed(Listed),
}

/// Join this delta into your copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    /// The key.
    pub key: Key,
    /// The change.
    pub delta: Delta<Value>,
    /// Why it is sent. The reason only matters for limits and counts at the receiver.
    pub reason: StoreReason,
    /// Whether it must replace all acknowledged values: the answer then names the live values that it did not cover.
    pub overwrites: bool,
}

/// Why a delta is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreReason {
    /// A client writes.
    Write,
    /// A read saw that the receiver lacks it.
    Repair,
    /// It was kept as a hint for the receiver.
    Hint,
    /// The receiver pulls the slot, and this did not fit into a page.
    Sync,
}

/// Keep this delta for a down replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeepHint {
    /// The replica without it.
    pub owed_to: MemberNumber,
    /// The key.
    pub key: Key,
    /// The change.
    pub delta: Delta<Value>,
}

/// Why a replica declined a coordinator's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decline {
    /// Too much is under way here.
    Overloaded,
    /// The disk failed to sync: this node only reads until it is restarted.
    ReadOnly,
    /// There is no space for the log to grow.
    Full,
    /// This node is no replica here.
    NotMine,
    /// The two nodes' rings retire different actors, or are about to; or the slot's replica set is another one here
    /// than the asker assumed.
    OtherRing,
    /// Data on the disk cannot be read.
    Damaged,
    /// It is done, but does not count: this replica has not pulled enough from earlier ones.
    Unsettled,
}

/// Send me your copy of this key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    /// The key.
    pub key: Key,
    /// The dots of values that the asker has, which need no bytes; then those of its renewals, which are left out.
    pub have: Vec<Dot>,
    /// Whether it must be on the disk before the answer.
    pub synced: bool,
}

/// A replica's copy of a key, with the slot's clock: a dot that is covered but not held is gone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// Whether the replica lost synced data, or is new, and is catching up: then it counts for no read.
    pub recovering: bool,
    /// The slot's clock at the replica.
    pub clock: DotSet,
    /// The entry. A value is `None` where the asker has it already, and renewals that the asker has are left out.
    pub entry: Entry<Option<Value>>,
}

/// Fingerprints of the clocks of partitions that two replicas share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Slots with `slot mod classes == class` are meant: those of one shard at either side.
    pub class: u16,
    /// The larger of the two nodes' shard counts.
    pub classes: u16,
    /// First slot of the partition, and the fingerprint of its clocks.
    pub partitions: Vec<(Slot, u64)>,
    /// Whether the sender lost synced data: it wants an answer also when nothing differs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovering: bool,
}

/// Fingerprints of the clocks of single slots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotHashes {
    /// Slot and fingerprint of its clock. A slot of the partitions that is missing has an empty clock.
    pub slots: Vec<(Slot, u64)>,
    /// First slots of the partitions that these are all the slots of.
    pub partitions: Vec<Slot>,
    /// As in [`Summary`].
    pub class: u16,
    /// As in [`Summary`].
    pub classes: u16,
    /// First slots of equal partitions, sent to a node that lost synced data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub equal: Vec<Slot>,
    /// First slots of the partitions in which the sender lost synced data itself and has not caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovering: Vec<Slot>,
}

/// Send me data I lack of the frame's slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRequest {
    /// Drawn at random for this exchange; an answer without it is dropped.
    pub nonce: u64,
    /// The asker's clock.
    pub clock: DotSet,
    /// Where the last page ended: (token, key) order. `None` for the first.
    pub after: Option<Key>,
    /// The answerer's clock when the exchange began. `None` for the first page.
    pub began: Option<DotSet>,
}

/// Tell me your clocks of these slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClocksWanted {
    /// The slots, all of one shard at either side.
    pub slots: Vec<Slot>,
}

/// Clocks of slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clocks {
    /// Slot and clock. A slot that was asked for and is missing did not fit.
    pub clocks: Vec<(Slot, DotSet)>,
}

/// Report your dots of retired actors in these slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetiredDotsRequest {
    /// The slots, all of one shard at either side.
    pub slots: Vec<Slot>,
}

/// A copy's durable dots of retired actors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetiredDotsReport {
    /// How many retired actors the sender knows.
    pub listed: u32,
    /// Slot, and the part of its clock that is about listed actors. A slot that was asked for and is missing did
    /// not fit.
    pub reports: Vec<(Slot, DotSet)>,
}

/// The data an asker lacks of a slot, after `after` up to `upto`, by (token, key).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AntiEntropyPage {
    /// The asker's.
    pub nonce: u64,
    /// The answerer's clock now: a dot that it covers and a listed key does not hold is gone.
    pub clock: DotSet,
    /// The answerer's clock when the exchange began: adopted after the last page.
    pub began: DotSet,
    /// Where the page starts: `None` at the slot's beginning.
    pub after: Option<Key>,
    /// Where the page ends: `None` at the slot's end, which makes it the last.
    pub upto: Option<Key>,
    /// Entries of which the asker lacks something, or that are not settled; a value is `None` where the
    /// asker's clock has its dot. A key without values is gone.
    pub entries: Vec<(Key, Entry<Option<Value>>)>,
    /// Deletes that the asker lacks. Their keys are among the entries.
    pub deletes: Vec<(Dot, Key)>,
    /// The answerer's mark, when the asker's clock does not cover it: the answerer may have forgotten deletes that the
    /// asker lacks. Then the entries are *all* entries of the range, and other keys are gone.
    pub mark: Option<DotSet>,
}

/// Show everything you have of this key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspect {
    /// The key.
    pub key: Key,
}

/// Everything one node has of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// The slot's clock there.
    pub clock: DotSet,
    /// The entry there.
    pub entry: Entry<ValuePreview>,
    /// Its hints, each with the replica it is for.
    pub hints: Vec<(MemberNumber, Delta<ValuePreview>)>,
}

/// The part of a value that people need: all but most of its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValuePreview {
    /// Metadata of the write.
    pub meta: Meta,
    /// Its first bytes, at most [`GLIMPSE_BYTES_MAX`].
    pub head: Bytes,
    /// How many bytes it has.
    pub len: u64,
}

impl ValuePreview {
    /// The glimpse of a value.
    pub fn of(value: &Value) -> Self {
        let head = value.bytes.slice(..value.bytes.len().min(PREVIEW_BYTES_MAX));
        ValuePreview { meta: value.meta.clone(), head, len: value.bytes.len() as u64 }
    }
}

/// How many of a value's bytes are in a [`Glimpse`].
pub const PREVIEW_BYTES_MAX: usize = 256;

/// Count your keys, and list those with siblings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// Slots with `slot mod classes == class` are meant.
    pub class: u16,
    /// The larger of the two nodes' shard counts.
    pub classes: u16,
    /// Only this bucket; all when `None`.
    pub bucket: Option<String>,
    /// List at most this many keys.
    pub limit: u32,
}

/// Totals of one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counted {
    /// Keys with a value, in the slots of which this member is the first live replica.
    pub keys: u64,
    /// How many bytes their values take.
    pub bytes: u64,
    /// Of these, those with siblings.
    pub conflicts: u64,
    /// Hints not delivered yet.
    pub hints: u64,
    /// Slots in which the member lost synced data and has not caught up.
    pub recovering: u64,
    /// Down members that it needs to catch up.
    pub missed: Vec<MemberNumber>,
    /// Keys with siblings and how many each has, in key order, at most as many as asked for. If none were asked for: keys
    /// with unreadable values, as [`UnreadableKey::to_list`] writes them, which earlier releases neither say nor read.
    pub siblings: Vec<(Key, u16)>,
    /// Whether there are more than that. If none were asked for: whether the keys fill their memory in this shard, which
    /// earlier releases neither say nor read.
    pub more: bool,
    /// Slots in which the member knows that it missed writes, and has not pulled them yet. Since protocol 5.
    pub behind: u64,
}

/// A key with values that a member cannot read, and that no other replica has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreadableKey {
    /// The key.
    pub key: Key,
    /// The context with which a delete removes those values and no others.
    pub context: Bytes,
}

impl UnreadableKey {
    /// The bucket of the list items that carry a context.
    const CONTEXT: &str = "context";

    /// These keys as [`Counted::siblings`], whose bytes every release accepts: each key with the number of items that
    /// follow it, then those items, whose keys are the pieces of its context.
    pub fn to_list(keys: &[UnreadableKey]) -> Vec<(Key, u16)> {
        let mut list = Vec::new();
        for UnreadableKey { key, context } in keys {
            let pieces =
                context.chunks(KEY_BYTES_MAX).flat_map(|piece| Key::new(Self::CONTEXT, piece));
            let pieces: Vec<(Key, u16)> = pieces.map(|piece| (piece, 0)).collect();
            list.push((key.clone(), pieces.len() as u16));
            list.extend(pieces);
        }
        list
    }

    /// Reads what [`UnreadableKey::to_list`] wrote.
    pub fn from_list(list: &[(Key, u16)]) -> Vec<UnreadableKey> {
        let (mut items, mut keys) = (list.iter(), Vec::new());
        while let Some((key, pieces)) = items.next() {
            let pieces = items.by_ref().take(usize::from(*pieces));
            let context = pieces.flat_map(|(piece, _)| piece.key()).copied().collect();
            keys.push(UnreadableKey { key: key.clone(), context });
        }
        keys
    }
}

/// What the shards of a member lack: data that it catches up on, or memory for keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryState {
    /// In how many slots it lost synced data, and counts for no quorum read yet.
    pub slots: u64,
    /// Down members that it needs to catch up.
    pub missed: BTreeSet<MemberNumber>,
    /// In how many slots it only missed writes while it was away. There it counts, because its disk is whole.
    pub behind: u64,
    /// The bytes of memory for keys in its shards that take no new ones, if there are any. 0 if it did not say how many.
    pub full_key_memory: Option<u64>,
    /// Keys with values that it cannot read, and that no other replica has.
    pub unreadable: Vec<UnreadableKey>,
}

impl RecoveryState {
    /// Adds what another shard lacks.
    pub fn add(&mut self, more: RecoveryState) {
        self.slots += more.slots;
        self.behind += more.behind;
        self.missed.extend(more.missed);
        self.unreadable.extend(more.unreadable);
        self.full_key_memory = match (self.full_key_memory, more.full_key_memory) {
            (Some(some), Some(more)) => Some(some.saturating_add(more)),
            (some, more) => some.or(more),
        };
    }
}
