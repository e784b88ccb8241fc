//! The room that a shard has for requests: its part of the node's memory, and the lanes to the other
//! members.
//!
//! Invariant: each kind of work that may wait for another node has a limit of its own. Forwarded
//! requests wait for their coordinators, and coordinators wait for replicas, which wait only for
//! their disks and lanes. So two nodes never wait for each other's room. Not here: the requests that
//! wait (`dispatch::backlog`).

use std::collections::BTreeMap;
use std::time::Duration;

use foldhash::{HashMap, HashSet};
use ringdove_protocol::ring::{MemberNumber, Token};

use super::shared_limit::{Claim, SharedLimit};

/// From this many bytes of values, a request or an answer is *large*. Large ones are admitted under
/// limits of the whole node, because one of them may exceed a shard's share.
pub(in crate::shard) const LARGE_BYTES: u64 = 32 << 10;
/// How many copies of its bytes a request has while it is coordinated: itself and its log batch, or
/// the loaded value and the reply. The copy in the lanes counts there.
pub(in crate::shard) const COPIES: u64 = 2;
/// The interval at which waiting requests are looked at again. The room may come from another shard,
/// which sends no event.
pub(in crate::shard) const RETRY_INTERVAL: Duration = Duration::from_millis(1);
/// A member's lanes are *busy* while this many bytes of large frames wait for room in their sockets. That
/// is enough to keep any link in use. Further requests wait before they begin, where they can still be
/// refused, and not in the lanes, where they would use up their timeouts.
pub const BUSY_LANE_BYTES: u64 = 1 << 20;
/// The most bytes of large values that a node coordinates at a time. More would only wait in the
/// lanes, where they use up their timeouts and delay small requests.
const NODE_WINDOW_BYTES: u64 = 16 << 20;
/// The same for one shard. It forwards at most half as much to one member.
const SHARD_WINDOW_BYTES: u64 = 8 << 20;

/// A node's memory for requests. All its shards get a clone.
#[derive(Debug, Clone)]
pub struct RequestMemory {
    /// The large requests that are being coordinated.
    pub(in crate::shard) coordinated: SharedLimit,
    /// The large values that are being loaded for other coordinators.
    pub(in crate::shard) fetched: SharedLimit,
    /// The large requests of other members that wait. Their senders repeat those that do not fit.
    pub(in crate::shard) forwarded_backlog: SharedLimit,
    /// All other requests that wait. The bytes of clients' requests count as their buffers.
    pub(in crate::shard) backlog: SharedLimit,
    /// The bytes of large requests that one shard may have forwarded to one member.
    pub(in crate::shard) forward_window: u64,
    /// The memory of one shard's small requests.
    small_max: u64,
    /// The memory of one shard's cache of recent writes, and again that of their operation IDs.
    pub(in crate::shard) recent_writes_max: u64,
}

impl RequestMemory {
    /// Divides `limit` bytes among the kinds of work of a node with this many shards.
    pub fn new(limit: u64, shards: u16) -> Self {
        let share = limit / u64::from(shards);
        RequestMemory {
            coordinated: SharedLimit::new((limit / 2).min(NODE_WINDOW_BYTES * COPIES)),
            fetched: SharedLimit::new(limit / 16),
            forwarded_backlog: SharedLimit::new(limit / 4),
            backlog: SharedLimit::new(limit.saturating_mul(2)),
            forward_window: (share / 4).min(SHARD_WINDOW_BYTES / 2),
            small_max: share / 8,
            recent_writes_max: share / 16,
        }
    }
}

/// The members for which so many bytes wait in this node that they are sent no more writes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FullLanes {
    /// Those that have no room for any write.
    pub for_all: Vec<MemberNumber>,
    /// Those that have no room for a large one.
    pub for_large: Vec<MemberNumber>,
    /// Those that get large writes, but for which none begins: see [`BUSY_LANE_BYTES`].
    pub busy: Vec<MemberNumber>,
}

impl FullLanes {
    /// Whether all lanes have room.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.for_all.is_empty() && self.for_large.is_empty() && self.busy.is_empty()
    }

    /// Whether a member's lanes have room for a message with this many bytes of values.
    pub(in crate::shard) fn has_room(&self, member: MemberNumber, bytes: u64) -> bool {
        !self.for_all.contains(&member)
            && (bytes < LARGE_BYTES || !self.for_large.contains(&member))
    }

    /// Whether a request may begin that must wait for such a message to a member.
    pub(in crate::shard) fn can_send_soon(&self, member: MemberNumber, bytes: u64) -> bool {
        self.has_room(member, bytes) && (bytes < LARGE_BYTES || !self.busy.contains(&member))
    }
}

/// A large request that has begun, until it is answered.
#[derive(Debug)]
pub(in crate::shard) struct LargeRequest {
    pub(in crate::shard) token: Token,
    pub(in crate::shard) bytes: u64,
    /// The member to which it was forwarded, or `None` if this shard coordinates it.
    pub(in crate::shard) place: Option<MemberNumber>,
    pub(in crate::shard) began: Duration,
    /// Its part of [`RequestMemory::coordinated`].
    pub(in crate::shard) claim: Option<Claim>,
}

/// The room of one shard. `R` identifies a request.
#[derive(Debug)]
pub(in crate::shard) struct Room<R> {
    /// `None` if only the limits of the shard's configuration apply.
    pub(in crate::shard) memory: Option<RequestMemory>,
    pub(in crate::shard) lanes: FullLanes,
    /// See [`RequestMemory::small_max`].
    pub(in crate::shard) small_max: u64,
    /// Whether the small requests may have reached that limit, as of the last admission.
    pub(in crate::shard) is_crowded: bool,
    /// The tokens for which requests wait. Later ones must wait behind them.
    pub(in crate::shard) waiting_keys: HashSet<Token>,
    /// The bytes of large values that are being loaded for other coordinators.
    pub(in crate::shard) fetched_bytes: u64,
    /// The memory of the large requests that have ended. Their replies may not have left the shard.
    pub(in crate::shard) answered: Vec<Claim>,
    large: BTreeMap<R, LargeRequest>,
    /// The bytes of `large`, by their place.
    large_bytes: BTreeMap<Option<MemberNumber>, u64>,
    /// How long the last large request in each place has taken.
    last_durations: BTreeMap<Option<MemberNumber>, Duration>,
    /// The forwarded ones among `large`, by their tokens.
    forwarded: HashMap<Token, Vec<R>>,
}

impl<R> Default for Room<R> {
    fn default() -> Self {
        Room {
            memory: None,
            lanes: FullLanes::default(),
            small_max: u64::MAX,
            is_crowded: false,
            waiting_keys: HashSet::default(),
            fetched_bytes: 0,
            answered: Vec::new(),
            large: BTreeMap::new(),
            large_bytes: BTreeMap::new(),
            last_durations: BTreeMap::new(),
            forwarded: HashMap::default(),
        }
    }
}

impl<R: Copy + Ord> Room<R> {
    pub(in crate::shard) fn limit_to(&mut self, memory: RequestMemory) {
        self.small_max = memory.small_max;
        self.memory = Some(memory);
    }

    /// Whether every small request may begin without a closer look.
    #[inline]
    pub(in crate::shard) fn is_ample(&self) -> bool {
        !self.is_crowded
            && self.waiting_keys.is_empty()
            && self.forwarded.is_empty()
            && self.lanes.for_all.is_empty()
    }

    /// Whether values of this size need room under the limits of the node.
    #[inline]
    pub(in crate::shard) fn is_large(&self, bytes: u64) -> bool {
        bytes >= LARGE_BYTES && self.memory.is_some()
    }

    /// The bytes of the large requests in a place: see [`LargeRequest::place`].
    pub(in crate::shard) fn large_bytes(&self, place: Option<MemberNumber>) -> u64 {
        self.large_bytes.get(&place).copied().unwrap_or(0)
    }

    /// Whether one more large request fits into the window of a place. The first always does.
    pub(in crate::shard) fn fits_window(&self, place: Option<MemberNumber>, bytes: u64) -> bool {
        let window = match (&self.memory, place) {
            (Some(memory), Some(_)) => memory.forward_window,
            _ => SHARD_WINDOW_BYTES,
        };
        let used = self.large_bytes(place);
        used == 0 || used + bytes <= window
    }

    /// How long a large request takes at present, in each place.
    pub(in crate::shard) fn durations(
        &self,
        now: Duration,
    ) -> BTreeMap<Option<MemberNumber>, Duration> {
        let mut durations = self.last_durations.clone();
        for request in self.large.values() {
            let duration = durations.entry(request.place).or_default();
            *duration = now.saturating_sub(request.began).max(*duration);
        }
        durations
    }

    /// The large requests for a token that were forwarded and are not answered yet.
    pub(in crate::shard) fn forwarded(&self, token: Token) -> &[R] {
        self.forwarded.get(&token).map_or(&[], Vec::as_slice)
    }

    pub(in crate::shard) fn begin(&mut self, id: R, request: LargeRequest) {
        // A member's frame may arrive twice.
        self.end(id, request.began);
        *self.large_bytes.entry(request.place).or_default() += request.bytes;
        if request.place.is_some() {
            self.forwarded.entry(request.token).or_default().push(id);
        }
        self.large.insert(id, request);
    }

    /// Frees the room of a request, if it is a large one.
    #[inline]
    pub(in crate::shard) fn end(&mut self, id: R, now: Duration) {
        if !self.large.is_empty() {
            self.end_large(id, now);
        }
    }

    fn end_large(&mut self, id: R, now: Duration) {
        let Some(request) = self.large.remove(&id) else { return };
        self.last_durations.insert(request.place, now.saturating_sub(request.began));
        *self.large_bytes.entry(request.place).or_default() -= request.bytes;
        self.answered.extend(request.claim);
        if let Some(others) = self.forwarded.get_mut(&request.token) {
            others.retain(|other| *other != id);
            if others.is_empty() {
                self.forwarded.remove(&request.token);
            }
        }
    }

    /// Frees the room of the requests that began before this time, so that one which was dropped
    /// without an answer cannot block the others for ever.
    pub(in crate::shard) fn end_before(&mut self, time: Duration) {
        let old = self.large.iter().filter(|(_, request)| request.began < time);
        for id in Vec::from_iter(old.map(|(id, _)| *id)) {
            self.end_large(id, time);
        }
    }
}
