//! How the memory for lanes is divided, over all shards and members.
//!
//! | for | share | at its limit |
//! |---|---|---|
//! | large frames that are arriving | 3/8, and half of that for one member | the lane is not read |
//! | large frames that wait to be sent | 13/24, and 1/6 for one member | the member's lanes are full for large writes |
//! | small frames that wait to be sent | 1/12 for one member | the member's lanes are full |
//! | buffers of idle lanes | 1/16 | the buffers are smaller |
//!
//! Invariant: arriving frames have memory of their own, which is freed without the help of any node
//! but their sender. So lanes are read however much waits to be sent, and two nodes never wait for
//! each other. Not here: the frames (`drivers/lane_buffers.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use ringdove_core::shard::{BUSY_LANE_BYTES, Budget, Reservation, SharedLimit};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::FRAME_BYTES_MAX;

/// The most bytes of large frames for one member on any machine. More would delay its other frames
/// for so long that forwarded writes time out, and its lanes count as stalled.
const MEMBER_LARGE_BYTES_MAX: u64 = 16 << 20;
/// Lanes that have been busy for this long are full. So on a slow link, too, a frame waits only for a
/// second's worth of others.
const BUSY_TIME_MAX: Duration = Duration::from_secs(1);
/// The range of [`LaneMemory::buffer_bytes`].
const BUFFER_BYTES_MIN: u64 = 16 << 10;
const BUFFER_BYTES_MAX: u64 = 1 << 20;

/// The memory of all lanes of a node.
#[derive(Debug)]
pub(in crate::server) struct LaneMemory {
    /// Everything that the lanes take.
    pub(in crate::server) all: Arc<Budget>,
    /// The large frames that wait to be sent. One that several lanes share counts once.
    pub(in crate::server) large: Arc<Budget>,
    /// The large frames that are arriving, or are not in the log yet.
    pub(in crate::server) arriving: SharedLimit,
    /// The number of open lanes.
    pub(in crate::server) open: Arc<Budget>,
    members: Mutex<BTreeMap<MemberNumber, Weak<MemberMemory>>>,
}

/// The part of [`LaneMemory`] that the lanes to one member take.
#[derive(Debug)]
pub(in crate::server) struct MemberMemory {
    pub(in crate::server) large: Arc<Budget>,
    /// The small frames that the sockets have had no room for.
    pub(in crate::server) small: Arc<Budget>,
    pub(in crate::server) arriving: SharedLimit,
    /// When the last large frame was queued for lanes that were not busy.
    last_idle: Mutex<Instant>,
}

impl MemberMemory {
    /// See [`BUSY_LANE_BYTES`].
    pub(in crate::server) fn is_busy(&self) -> bool {
        self.large.used() >= BUSY_LANE_BYTES
    }

    /// Counts a large frame until the reservation is dropped.
    pub(in crate::server) fn reserve_large(&self, bytes: usize) -> Reservation {
        if !self.is_busy() {
            *self.last_idle.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        }
        let mut reservation = self.large.empty_reservation();
        reservation.set(bytes as u64);
        reservation
    }

    fn has_long_been_busy(&self) -> bool {
        let last_idle = || *self.last_idle.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_busy() && last_idle().elapsed() >= BUSY_TIME_MAX
    }
}

impl LaneMemory {
    pub(super) fn divide(all: Arc<Budget>) -> Arc<Self> {
        Arc::new(LaneMemory {
            large: Budget::new(all.limit() / 24 * 13),
            arriving: SharedLimit::new(all.limit() / 8 * 3),
            open: Budget::new(u64::MAX),
            members: Mutex::default(),
            all,
        })
    }

    /// The memory of a member's lanes. It is forgotten when the last of them has closed.
    pub(in crate::server) fn of_member(&self, member: MemberNumber) -> Arc<MemberMemory> {
        let mut members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        members.retain(|_, memory| memory.strong_count() > 0);
        members.get(&member).and_then(Weak::upgrade).unwrap_or_else(|| {
            let limit = self.all.limit();
            let memory = Arc::new(MemberMemory {
                large: Budget::new((limit / 6).min(MEMBER_LARGE_BYTES_MAX)),
                small: Budget::new(limit / 12),
                arriving: SharedLimit::new(limit / 16 * 3),
                last_idle: Mutex::new(Instant::now()),
            });
            members.insert(member, Arc::downgrade(&memory));
            memory
        })
    }

    /// The capacity that each of a lane's two buffers may have without asking for it.
    pub(in crate::server) fn buffer_bytes(&self) -> usize {
        let share = self.all.limit() / 32 / self.open.used().max(1);
        share.clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX) as usize
    }

    /// Whether the lanes take so little that none of them can be busy or full.
    #[inline]
    pub(in crate::server) fn is_ample(&self) -> bool {
        self.all.used() < self.all.limit() / 12 && self.large.used() < BUSY_LANE_BYTES
    }

    /// Whether a member has no room for a large frame. The first frame always has room.
    pub(in crate::server) fn is_full_for_large(&self, member: &MemberMemory) -> bool {
        let frame = FRAME_BYTES_MAX as u64;
        // What one slow member can hold must never fill the lanes of the others.
        let node_max = self.large.limit().saturating_sub(frame).max(member.large.limit() + frame);
        member.large.used() >= member.large.limit()
            || self.large.used() > node_max
            || member.has_long_been_busy()
    }

    /// Whether a member has no room for a small frame. If many members are slow at once, each gets less.
    pub(in crate::server) fn is_full_for_small(&self, member: &MemberMemory) -> bool {
        let waiting = member.small.used();
        waiting >= member.small.limit() || waiting > 0 && self.all.used() >= self.all.limit()
    }

    /// Whether the large replies to a member exceed what the admission of its requests has foreseen.
    pub(in crate::server) fn is_full_for_replies(&self, member: &MemberMemory) -> bool {
        member.large.used() > self.large.limit() / 2 || self.large.used() > self.large.limit()
    }
}
