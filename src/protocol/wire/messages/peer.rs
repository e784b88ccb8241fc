//! The messages that only members send each other. `message` has an overview of their exchanges,
//! and `table` has their properties.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::{Delta, Dot, DotSet, Entry, Meta, Value};
use crate::key::Key;
use crate::ring::{MemberNumber, Slot};
use crate::wire::{CopyProgress, List, Listed, Recalled, Remember};

/// A message from one member to another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerMessage {
    /// Replicates a delta.
    Store(Store),
    /// Asks a fallback to keep a delta as a hint for an unreachable replica.
    KeepHint(KeepHint),
    /// The replica has made the delta durable.
    Stored,
    /// The replica has made an overwrite durable, but has other live values that it did not cover.
    /// The set has their dots and their writers' contexts. Only sent if [`Store::overwrites`] asks
    /// for it.
    ///
    /// It is also the answer to the batch of a serial operation. The set is then the slot's clock.
    StoredBeside(DotSet),
    /// The member has declined a request, or its answer does not count.
    Declined(Decline),
    /// Asks a replica for its copy of a key.
    Fetch(Fetch),
    /// A replica's copy of a key.
    Fetched(Fetched),
    /// The fallback has made the hint durable, and keeps it until its replica has it. A hint does
    /// not count as a copy.
    Kept,
    /// The operation ID of a delete. It has no answer.
    Remember(Remember),

    /// Starts a round of anti-entropy with the fingerprints of the partitions that both nodes hold.
    Summary(Summary),
    /// The fingerprints of the slots in the partitions that differ.
    SlotHashes(SlotHashes),
    /// Asks for the clocks of some slots.
    ClocksWanted(ClocksWanted),
    /// The clocks of some slots.
    Clocks(Clocks),
    /// Asks which dots of retired actor IDs a replica has in some slots.
    ClosingWanted(RetiredDotsRequest),
    /// A replica's dots of retired actor IDs.
    Closing(RetiredDotsReport),
    /// Asks for the next page of what the sender lacks of a slot.
    Ask(PageRequest),
    /// One page of a slot.
    Page(AntiEntropyPage),

    /// Asks for everything that a member has of a key, including hints.
    Inspect(Inspect),
    /// Everything that a member has of a key.
    Inspected(Inspected),
    /// Asks a member to count its keys, and to list those with siblings.
    Count(Count),
    /// A member's counts.
    Counted(Counted),
    /// Asks a replica for its keys in a range of tokens.
    List(List),
    /// A replica's keys, with their dots.
    Listed(Listed),
}

/// A delta that the receiver applies to its copy of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    /// The key.
    pub key: Key,
    /// The change.
    pub delta: Delta<Value>,
    /// Why the delta is sent. That decides which limits, metrics and epoch rule apply at the
    /// receiver.
    pub reason: StoreReason,
    /// Whether the write must replace all acknowledged values. The answer then names the live
    /// values that it did not cover.
    pub overwrites: bool,
    /// Whether the answer is for a quorum of the receiver's zone. A replica that is catching up
    /// may count for that and not for a cluster-wide one, or the reverse.
    pub local: bool,
}

/// Why a delta is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreReason {
    /// A coordinator replicates a client's write.
    Write,
    /// Read repair.
    Repair,
    /// Hinted handoff.
    Hint,
    /// Anti-entropy, for a value that did not fit into a page.
    Sync,
}

/// A delta that the receiver keeps as a hint for an unreachable replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeepHint {
    /// The replica that the hint is for.
    pub owed_to: MemberNumber,
    /// The key.
    pub key: Key,
    /// The change.
    pub delta: Delta<Value>,
}

/// Why a replica declined a coordinator's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decline {
    /// The member has too many requests in flight.
    Overloaded,
    /// An fsync has failed, so the member only serves reads until it is restarted.
    ReadOnly,
    /// There is no space for the log to grow.
    Full,
    /// The member is not a replica of the slot.
    NotMine,
    /// The two nodes' rings retire different actor IDs, or are about to; or the member knows
    /// another replica set of the slot than the request assumed.
    OtherRing,
    /// Data on the disk cannot be read.
    Damaged,
    /// The write is stored but does not count, because this new replica has not copied enough from
    /// the old ones. As the answer to a routed request: the replica has done nothing, and leaves
    /// the request to the next one.
    Unsettled,
}

/// A request for a replica's copy of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    /// The key.
    pub key: Key,
    /// The dots of the values that the requester has, whose bytes are not sent; then the dots of
    /// its renewals, which are left out of the answer.
    pub have: Vec<Dot>,
    /// Whether the copy must be durable before it is sent.
    pub synced: bool,
    /// Whether the answer is for a quorum of the receiver's zone, as in [`Store::local`].
    pub local: bool,
    /// Whether large values are listed without their bytes, because the requester is in another
    /// zone and can probably get them nearby.
    pub digest: bool,
    /// The operation ID of a retry, if the replica is to say what it remembers of that.
    pub operation: Option<u128>,
}

impl Fetch {
    /// Asks for all values of a key, and nothing else.
    pub fn of(key: Key) -> Self {
        Fetch { key, have: Vec::new(), synced: false, local: false, digest: false, operation: None }
    }
}

/// A replica's copy of a key, with the slot's clock. A dot that the clock covers and the entry
/// lacks was replaced or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// Whether the replica is catching up because it is new or has lost durable data. Its answer
    /// then counts for no read.
    pub recovering: bool,
    /// Whether the key has members, increments or a TTL record there.
    pub has_subkeys: bool,
    /// The slot's clock at the replica.
    pub clock: DotSet,
    /// The entry. A value that the requester has is `None`, and renewals that it has are left out.
    pub entry: Entry<Option<Value>>,
    /// The answer to [`Fetch::operation`].
    pub recalled: Option<Recalled>,
}

/// Fingerprints of the clocks of partitions that two replicas share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The message is about the slots with `slot mod classes == class`, which belong to one shard
    /// on either node.
    pub class: u16,
    /// The larger of the two nodes' shard counts.
    pub classes: u16,
    /// The first slot of each partition, and the fingerprint of the partition's clocks.
    pub partitions: Vec<(Slot, u64)>,
    /// Whether the sender has lost durable data. It then wants an answer even if nothing differs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovering: bool,
}

/// Fingerprints of the clocks of single slots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotHashes {
    /// Each slot with the fingerprint of its clock. A slot of `partitions` that is missing here has
    /// an empty clock.
    pub slots: Vec<(Slot, u64)>,
    /// The first slots of the partitions that `slots` describes completely.
    pub partitions: Vec<Slot>,
    /// As in [`Summary`].
    pub class: u16,
    /// As in [`Summary`].
    pub classes: u16,
    /// The first slots of equal partitions. Only sent to a node that has lost durable data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub equal: Vec<Slot>,
    /// The first slots of the partitions in which the sender has lost durable data and has not
    /// caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovering: Vec<Slot>,
}

/// A request for the next page of what the requester lacks of the frame's slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRequest {
    /// A random number for this exchange. An answer with another one is dropped.
    pub nonce: u64,
    /// The requester's clock.
    pub clock: DotSet,
    /// The last key of the previous page, in the order of token and key. `None` for the first page.
    pub after: Option<Key>,
    /// The responder's clock when the exchange began. `None` for the first page.
    pub began: Option<DotSet>,
}

/// A request for the clocks of some slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClocksWanted {
    /// The slots, which all belong to one shard on either node.
    pub slots: Vec<Slot>,
}

/// Clocks of slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clocks {
    /// Each slot with its clock. A requested slot that is missing did not fit into the frame.
    pub clocks: Vec<(Slot, DotSet)>,
}

/// A request for a replica's dots of retired actor IDs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetiredDotsRequest {
    /// The slots, which all belong to one shard on either node.
    pub slots: Vec<Slot>,
}

/// The durable dots of retired actor IDs at one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetiredDotsReport {
    /// How many retired actor IDs the sender knows.
    pub listed: u32,
    /// Each slot with the part of its clock that is about retired actor IDs. A requested slot that
    /// is missing did not fit into the frame.
    pub reports: Vec<(Slot, DotSet)>,
}

/// What the requester lacks of a slot, for a range of keys in the order of token and key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AntiEntropyPage {
    /// The nonce of the request.
    pub nonce: u64,
    /// The responder's current clock. A dot that it covers and that the key's entry lacks was
    /// replaced or deleted.
    pub clock: DotSet,
    /// The responder's clock when the exchange began. The requester adopts it after the last page.
    pub began: DotSet,
    /// The page starts after this key; `None` at the beginning of the slot.
    pub after: Option<Key>,
    /// The page ends with this key; `None` at the end of the slot, which makes it the last page.
    pub upto: Option<Key>,
    /// The entries of which the requester lacks something, or that have a residual context. A value
    /// is `None` if the requester's clock has its dot. A key without values was deleted.
    pub entries: Vec<(Key, Entry<Option<Value>>)>,
    /// Deletes that the requester lacks. Their keys are among the entries.
    pub deletes: Vec<(Dot, Key)>,
    /// The low-water mark of the responder's delete log, if the requester's clock does not cover
    /// it. The responder may then have trimmed deletes that the requester lacks, so the entries are
    /// *all* entries of the range, and other keys were deleted.
    pub mark: Option<DotSet>,
}

/// A request for everything that a member has of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspect {
    /// The key.
    pub key: Key,
}

/// Everything one node has of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// The node's clock of the key's slot.
    pub clock: DotSet,
    /// The node's entry for the key.
    pub entry: Entry<ValuePreview>,
    /// The node's hints for the key, each with the replica that it is for.
    pub hints: Vec<(MemberNumber, Delta<ValuePreview>)>,
}

/// A value's metadata and first bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValuePreview {
    /// Metadata of the write.
    pub meta: Meta,
    /// The first bytes of the value, at most [`PREVIEW_BYTES_MAX`].
    pub head: Bytes,
    /// The length of the whole value.
    pub len: u64,
}

impl ValuePreview {
    /// The preview of a value.
    pub fn of(value: &Value) -> Self {
        let head = value.bytes.slice(..value.bytes.len().min(PREVIEW_BYTES_MAX));
        ValuePreview { meta: value.meta.clone(), head, len: value.bytes.len() as u64 }
    }
}

/// How many of a value's bytes are in a [`ValuePreview`].
pub const PREVIEW_BYTES_MAX: usize = 256;

/// A request to count a member's keys, and to list those with siblings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// The request is about the slots with `slot mod classes == class`.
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
    /// How many of those keys have siblings.
    pub conflicts: u64,
    /// Hints not delivered yet.
    pub hints: u64,
    /// Slots in which the member has lost durable data and has not caught up.
    pub recovering: u64,
    /// The unreachable members that it needs in order to catch up.
    pub missed: Vec<MemberNumber>,
    /// Keys with siblings and how many each has, in key order, up to the limit of the request. With
    /// a limit of 0 this field and the next carry [`Counted::problems`] instead.
    pub siblings: Vec<(Key, u16)>,
    /// Whether the list was cut at the limit.
    pub more: bool,
    /// Slots in which the member knows that it missed writes, and has not pulled them yet. With a
    /// list of siblings it is at least 1 if the member may have.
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

/// The problems that a shard reports for `status` and `doctor`, beside its totals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardProblems {
    /// Keys with values that the shard cannot read, and that no other replica has.
    pub unreadable: Vec<UnreadableKey>,
    /// Whether the keys fill their memory, so that the shard takes no new ones.
    pub is_key_memory_full: bool,
}

/// What the shards of a member lack: data that they are catching up on, or memory for keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryState {
    /// In how many slots the member has lost durable data, and does not count for quorum reads yet.
    pub slots: u64,
    /// The unreachable members that it needs in order to catch up.
    pub missed: BTreeSet<MemberNumber>,
    /// In how many slots the member has only missed writes while it was away. It counts there,
    /// because it has lost nothing.
    pub behind: u64,
    /// If some shards take no new keys: their bytes of memory for keys, or 0 if the member did not
    /// say.
    pub full_key_memory: Option<u64>,
    /// Keys with values that the member cannot read, and that no other replica has.
    pub unreadable: Vec<UnreadableKey>,
    /// The data that the member is copying.
    pub copy: CopyProgress,
    /// Whether the member has not answered, so that its part of all copies is unknown.
    pub is_missing: bool,
}

impl RecoveryState {
    /// Whether the member is still getting writes that it has lost or missed.
    pub fn is_catching_up(&self) -> bool {
        self.slots > 0 || self.behind > 0 || self.copy.receives_hints
    }

    /// Adds what another shard lacks.
    pub fn add(&mut self, more: RecoveryState) {
        self.slots += more.slots;
        self.behind += more.behind;
        self.copy.add(&more.copy);
        self.is_missing |= more.is_missing;
        self.missed.extend(more.missed);
        self.unreadable.extend(more.unreadable);
        self.full_key_memory = match (self.full_key_memory, more.full_key_memory) {
            (Some(some), Some(more)) => Some(some.saturating_add(more)),
            (some, more) => some.or(more),
        };
    }
}
