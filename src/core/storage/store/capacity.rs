//! Whether the disk has room for a write, and the space that is kept for deletes and compaction.
//!
//! Everything that frees space takes some first: a delete writes a tombstone, compaction copies live
//! data and saves a checkpoint, and a merge copies the index. So as the disk fills, its users stop in
//! this order:
//!
//! 1. Rebalancing, hints and the preparation of a history leave *headroom*, in which clients can go on writing.
//! 2. New values leave room for a second copy of the index, and for all that follows.
//! 3. The index and the deletes leave room for one compaction pass of each shard.
//! 4. Compaction may use all space, because it gives more back.
//!
//! Not here: measuring the free space (`file_jobs`).

use std::io;

use super::Store;
use crate::storage::files::disk::{free_bytes_in, quota_left_in};
use crate::storage::log::segment::LEN_MIN;

/// Space that is reserved for deletes and similar records when the disk is full.
const RESERVE_BYTES: u64 = 1 << 20;
/// The least that a checkpoint or a manifest is assumed to take for each slot that is in use.
const SLOT_BYTES: u64 = 48;

/// The headroom is a segment for each shard, and the live data divided by this.
const HEADROOM_DIVISOR: u64 = 20;

/// About the most that a shard copies at full speed before a check of the headroom can stop it.
const COPY_OVERSHOOT_BYTES: u64 = 144 << 20;

/// What is known of the headroom. It is checked only while background work may take it, or under a quota.
#[derive(Debug, Default)]
pub(super) struct Headroom {
    is_watched: bool,
    pub(super) must_check: bool,
    /// Whether a copy at full speed could take it.
    is_near: bool,
    /// Whether the next check is of the headroom alone, because the last has found too little for full speed.
    checks_closely: bool,
    is_lacking: bool,
    /// While it is near, the size that the live data may reach before they take it.
    live_max: Option<u64>,
    /// The size of the live data when the last check began.
    pub(super) live_at_check: u64,
}

/// What a shard takes of its disk, and what it needs there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The bytes of its live data and their index.
    pub used: u64,
    /// The free bytes that rebalancing leaves on the whole disk.
    pub kept_free: u64,
    /// Whether its last check has found fewer.
    pub lacks_headroom: bool,
    /// The free bytes under a quota that `statvfs` does not show, if a check has met one.
    pub quota_left: Option<u64>,
}

/// What is known of the space on a disk.
#[derive(Debug)]
pub(super) struct Capacity {
    /// How many shards share the disk. Each keeps room for all, because they fill it together.
    shards: u64,
    /// The size of the last checkpoint that this process has saved.
    pub(super) checkpoint_bytes: u64,
    /// The unsaved changes of the index at the last check of the free space.
    pub(super) unsaved_bytes: u64,
    /// The free bytes at the last check, if new values had no room then.
    pub(super) free_bytes: Option<u64>,
    /// Whether those were too few for a compaction pass.
    pub(super) lacks_room_for_pass: bool,
    pub(super) headroom: Headroom,
    /// The size of the index, and the space that rebalancing had to leave free, at the last check.
    index_bytes: u64,
    kept_for_clients: u64,
    /// What a quota had left at the last check that met it, unless a later one has found plenty.
    quota_left: Option<u64>,
}

impl Default for Capacity {
    fn default() -> Self {
        Capacity {
            shards: 1,
            checkpoint_bytes: 0,
            unsaved_bytes: 0,
            free_bytes: None,
            lacks_room_for_pass: false,
            headroom: Headroom::default(),
            index_bytes: 0,
            kept_for_clients: 0,
            quota_left: None,
        }
    }
}

impl Store {
    /// Declares that this many shards keep their logs on the same disk.
    pub fn share_disk(&mut self, shards: u16) {
        self.capacity.shards = shards.into();
    }

    /// About the size of one copy of the checkpoint.
    pub(super) fn checkpoint_bytes(&self) -> u64 {
        self.capacity.checkpoint_bytes.max(self.index.touched_count() * SLOT_BYTES)
    }

    /// The space that a pass takes besides the live data of its victims: the unused rest of a segment,
    /// and both copies of the checkpoint.
    pub(super) fn pass_overhead(&self) -> u64 {
        u64::from(LEN_MIN.min(self.segment_bytes)) + 2 * self.checkpoint_bytes()
    }

    /// The space in which all shards can compact their longest segments.
    pub(super) fn kept_for_passes(&self) -> u64 {
        let victims = self.segments.emptied_at_once(self.segment_bytes);
        let copied = victims.min(self.index.space().live());
        self.capacity.shards * (copied + self.pass_overhead())
    }

    /// The space that new values must leave free.
    pub(super) fn kept_free(&self) -> u64 {
        // The changes that no run has yet will be written, and then copied by a merge.
        let index = self.kept_for_merge() + (self.capacity.shards + 1) * self.unsaved_bytes();
        self.kept_for_passes() + self.segments.preferred_len(self.segment_bytes) + index
    }

    /// The space that rebalancing must leave free.
    pub(super) fn kept_for_clients(&self) -> u64 {
        let segment = self.segments.preferred_len(self.segment_bytes);
        let headroom = segment + self.index.space().live() / HEADROOM_DIVISOR;
        self.kept_free() + self.capacity.shards * headroom
    }

    /// Notes that the free space is being checked, because files were created or removed.
    pub(super) fn on_space_check(&mut self) {
        self.capacity.unsaved_bytes = self.unsaved_bytes();
        self.capacity.index_bytes = self.kept_for_merge();
        self.capacity.kept_for_clients = self.kept_for_clients();
        self.capacity.headroom.must_check = self.capacity.headroom.is_watched;
    }

    /// Says whether background work may take the headroom. It must repeat that from time to time, because
    /// nothing else reports that space was freed.
    pub fn watch_headroom(&mut self, is_at_risk: bool) {
        let headroom = &mut self.capacity.headroom;
        // These checks also keep the figure of a quota current.
        if is_at_risk || self.capacity.quota_left.is_some() {
            headroom.must_check |= !headroom.is_watched || headroom.is_near;
            headroom.is_watched = true;
        } else {
            *headroom = Headroom::default();
        }
    }

    /// The free bytes that the next check of the headroom asks for.
    pub(super) fn headroom_to_check(&self) -> u64 {
        let overshoot =
            if self.capacity.headroom.checks_closely { 0 } else { COPY_OVERSHOOT_BYTES };
        self.kept_for_clients() + self.capacity.shards * overshoot
    }

    /// Whether so little is left above the headroom that a copy must go one page at a time.
    pub fn is_near_headroom(&self) -> bool {
        self.capacity.headroom.is_near
    }

    /// Records the result of a check of the headroom, which is an error if it found too little.
    pub(super) fn on_headroom_checked(&mut self, shortage: Option<&io::Error>) {
        let is_lacking = shortage.is_some();
        if !self.capacity.headroom.checks_closely {
            self.capacity.quota_left = shortage.and_then(quota_left_in);
            let free = shortage.and_then(free_bytes_in);
            let room = free.map(|free| free.saturating_sub(self.kept_for_clients()));
            let live = self.capacity.headroom.live_at_check;
            self.capacity.headroom.live_max = room.map(|room| live + room / self.capacity.shards);
        } else if let Some(error) = shortage {
            self.note_quota(error);
        }
        let headroom = &mut self.capacity.headroom;
        if !std::mem::take(&mut headroom.checks_closely) {
            headroom.is_near = is_lacking && headroom.is_watched;
            if headroom.is_near {
                headroom.checks_closely = true;
                headroom.must_check = true;
                return;
            }
        }
        let was_lacking =
            std::mem::replace(&mut headroom.is_lacking, is_lacking && headroom.is_watched);
        // Up to half of the log may be garbage.
        if is_lacking && !was_lacking {
            self.reclaim_space();
        }
    }

    /// Whether background work must wait, because the rest of the disk is for clients.
    pub fn lacks_headroom(&self) -> bool {
        self.capacity.headroom.is_lacking
    }

    /// This shard's part of the space above the headroom, less what it has stored since the last
    /// check. `None` if there is plenty, or the headroom is not watched.
    pub fn room_above_headroom(&self) -> Option<u64> {
        let Headroom { is_lacking, live_max, .. } = self.capacity.headroom;
        let room = live_max.map(|max| max.saturating_sub(self.index.space().live()));
        if is_lacking { Some(0) } else { room }
    }

    /// Records what a quota has left, if a check has failed because of one.
    pub(super) fn note_quota(&mut self, error: &io::Error) {
        self.capacity.quota_left = quota_left_in(error).or(self.capacity.quota_left);
    }

    /// What the shard takes of its disk, and what it needs there.
    pub fn footprint(&self) -> Footprint {
        Footprint {
            used: self.index.space().live() + self.capacity.index_bytes,
            kept_free: self.capacity.kept_for_clients,
            lacks_headroom: self.lacks_headroom(),
            quota_left: self.capacity.quota_left,
        }
    }

    /// The space that deletes must leave free even if there is nothing to compact yet. It is enough to
    /// compact the oldest segment, which then makes room for the others.
    pub(super) fn kept_to_empty(&self) -> u64 {
        self.pass_overhead() + self.segments.all().first().map_or(0, |file| u64::from(file.len))
    }

    /// Records the free bytes that a check has found, if they were too few for new values.
    pub(super) fn note_free_bytes(&mut self, free: Option<u64>) {
        self.capacity.free_bytes = free;
        self.capacity.lacks_room_for_pass = free.is_some_and(|it| it < self.kept_for_passes());
    }

    /// The reason why deletes must wait, although the log's segments may have room: compaction needs that
    /// room, and will free at least their tombstones.
    pub fn no_room_for_deletes(&self) -> Option<&str> {
        let must_wait = self.capacity.lacks_room_for_pass
            && self.index.space().tombstones() > self.reserve() / 2
            && self.is_compacting();
        self.low_space().filter(|_| must_wait)
    }

    /// The reason why there is no room for `bytes` more, or `None` if there is room. Data that are
    /// staged anyway wait in memory until there is room.
    pub fn no_room_for(&self, bytes: u64) -> Option<&str> {
        let full =
            || self.segment_error.as_deref().filter(|_| !self.staging.fits(&self.segments, bytes));
        self.append_blocked().or_else(full)
    }

    /// The reason why no new values should be stored although there is room: a disk that is nearly
    /// full needs the rest for deletes, and for emptying old segments.
    pub fn low_space(&self) -> Option<&str> {
        self.low_space.as_deref()
    }

    /// Whether the disk is full or nearly full, although there may be room in existing segments.
    pub(in crate::storage) fn lacks_space(&self) -> bool {
        self.segment_error.is_some() || self.low_space.is_some()
    }

    /// Whether the tail repair must still be done before the first append.
    pub(in crate::storage) fn needs_tail_repair(&self) -> bool {
        self.pending_repair.is_some()
    }

    /// The reason why the last append found no room although its segment exists, if that happened.
    /// The next [`Store::flush`] tries again.
    pub fn append_blocked(&self) -> Option<&str> {
        self.append_blocked.as_deref()
    }

    /// The headroom that a caller must add to the size of a new value when it asks
    /// [`Store::no_room_for`]. It stays free for small records that free much space, such as
    /// deletes and delivered hints.
    pub fn reserve(&self) -> u64 {
        RESERVE_BYTES.min(u64::from(self.segment_bytes) / 8)
    }
}
