//! The limits and intervals of a shard.
//!
//! Invariant: everything that can grow has a limit here. Not here: the limits on keys and values
//! (`key`), and on connections (`server`).

use std::time::Duration;

use ringdove_protocol::timeouts::TimeoutFactor;

/// The settings of a shard. For a node with one shard, `ShardConfig { actor_nonce, seed,
/// ..Default::default() }` is enough.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardConfig {
    /// Which of the node's shards this is: it holds the slots with `slot mod shards == shard`.
    pub shard: u16,
    /// How many shards the node has, a power of two.
    pub shards: u16,
    /// 48 random bits that, together with the member number, form the actor ID under which this
    /// process writes. They are drawn anew at each start, unless the node can prove that it has
    /// lost no write.
    pub actor_nonce: u64,
    /// Whether the node was a member before, and cannot prove that its disk has lost no write since.
    pub may_be_old_copy: bool,
    /// The seed of the shard's random numbers. It is mixed with `actor_nonce`.
    pub seed: u64,

    /// A request without a timeout waits this long.
    pub timeout_default: Duration,
    /// No request waits longer than this.
    pub timeout_max: Duration,
    /// A node that has not answered after the timeout divided by this number is late, and another
    /// one is asked as well. Reads usually hedge sooner.
    pub hedge_divisor: u32,
    /// Questions about the cluster wait this long for members.
    pub question_timeout: Duration,
    /// Multiplies the deadlines that have no field here. See [`ShardConfig::with_timeout_factor`].
    pub timeout_factor: TimeoutFactor,

    /// The limit on requests in flight, of all kinds. Further ones are refused as overloaded.
    pub requests_max: usize,
    /// The limit on the bytes of keys and values that requests in flight hold. Further requests are
    /// refused as overloaded.
    pub request_bytes_max: u64,
    /// The limit on acknowledgements that wait for an fsync. Further writes are declined as
    /// overloaded.
    pub unsynced_max: usize,
    /// The limit on disk reads in flight. Beyond it, requests of peers are declined as overloaded.
    pub loads_max: usize,
    /// The limit on requests that wait for a change, which do not count as in flight. The same
    /// number of other members' reads may wait for the journal.
    pub waits_max: usize,
    /// How many of the waiting requests may be for the feed.
    pub feeds_max: usize,
    /// The limit on the journal of changed keys, in bytes.
    pub journal_bytes_max: u64,
    /// A growing journal is dropped when no consumer has read it for this long.
    pub journal_idle: Duration,

    /// The limit on the memory for keys, in bytes. Writes that would add a key beyond it are
    /// refused.
    pub key_memory_max: u64,

    /// The memory for the orders of sorted sets, apart from the one that was used last.
    pub orders_bytes_max: u64,
    /// A command is refused if the order of its sorted set would take more memory than this.
    pub order_bytes_max: u64,

    /// A warning is logged when a key gets more values than this.
    pub siblings_warn: usize,
    /// Client writes that would leave a key with more values than this are refused.
    pub siblings_max: usize,
    /// The limit on the bytes of all values in one frame. A single value may exceed it.
    pub frame_values_max: u64,

    /// How many recent writes are cached, so that a retry keeps the dot of its first attempt.
    pub operations_max: usize,
    /// The limit on the bytes of keys and values in the cache of recent writes.
    pub operation_bytes_max: u64,
    /// The limit on the bytes in which a replica remembers the operation IDs of the latest writes.
    pub attempt_bytes_max: u64,

    /// The limit on the bytes of hints. Further hints are declined as overloaded.
    pub hint_bytes_max: u64,
    /// The limit on hints in flight to one member.
    pub hints_in_flight_max: usize,
    /// A hint that is not acknowledged in this time is sent again.
    pub hint_timeout: Duration,
    /// After a failed delivery, a member is sent no hints for this long.
    pub hint_retry: Duration,
    /// A replica that has another epoch of the replica set, or does not count yet, is asked again
    /// after this long.
    pub replica_set_retry: Duration,
    /// For how long requests wait for replicas while this node's connections come back. The members
    /// dial it at least every second.
    pub reconnect_wait: Duration,

    /// The mean time between two rounds of anti-entropy. Each interval is drawn at random from half
    /// to one and a half times this.
    pub anti_entropy_interval: Duration,
    /// The mean time between rounds of anti-entropy while a replica set change waits for this node
    /// to copy or drop data. These rounds go to the members that the change depends on.
    pub transition_interval: Duration,
    /// How many slot clocks are compared in one round with one peer. Each holds up requests for
    /// about two microseconds.
    pub clocks_max: usize,
    /// The limit on the delete log, which serves replicas that missed a delete. Beyond it, the
    /// oldest slots are trimmed, and a replica that lacks one of their deletes is sent the slot's
    /// full key list.
    pub delete_log_max: u64,
    /// The same limit in bytes of memory, which matters with long keys or on a small node.
    pub delete_log_bytes_max: u64,
    /// The shard's share of the memory for data that is being copied to and from peers.
    pub copy_bytes_max: u64,
    /// The most slots that are copied at a time.
    pub asks_max: usize,
    /// The copying of a slot is put off until a later round if its source is silent for this long.
    pub ask_timeout: Duration,
    /// A page or a hint gets up to this many times its timeout from a peer that is merely slow.
    pub slow_peer_factor: u32,
    /// A hint whose values have more bytes is copied in pieces.
    pub offer_bytes_min: u64,
    /// The fingerprints or clocks of more slots than this are offered too, counting all shards of a node.
    pub offer_slots_min: u64,
    /// So is a page with more bytes than this, whatever its requester would take.
    pub whole_page_bytes_max: u64,
    /// A large slot is copied from another source after this many bytes.
    pub source_turn_bytes: u64,
    /// The largest target size of a page that is sent whole, in bytes. A single entry may exceed it.
    pub page_bytes: u64,
    /// The keys of a page share one residual context if there are at least this many.
    pub range_context_keys_min: usize,
    /// The lowest rate at which data is copied from peers, in bytes per second. It holds even if
    /// that slows clients down.
    pub copy_rate_min: u64,
    /// The rate from which a copy that has slowed clients down runs freely again.
    pub copy_rate_max: u64,
    /// How many keys are checked in each round for a residual context that the clock now covers.
    pub strips_per_round: usize,

    /// How often all stored values are read to detect corruption.
    pub scrub_interval: Duration,
    /// The lowest pace of the scrubber, in bytes per second. Each key counts as a page of the disk.
    pub scrub_bytes: u64,

    /// The time between two steps of the scan for actor IDs that the ring has not retired.
    pub actor_gc_interval: Duration,

    /// The limit on keys in one page of a key list.
    pub list_max: u32,
    /// The limit on the bytes of keys in one page of a key list.
    pub list_bytes_max: usize,
    /// How many keys and slots are examined for one page of a key list. If few of them match, the
    /// list continues with another page.
    pub list_steps: usize,
    /// How many bytes of values are read to explain one key. Further values are shown by their dots
    /// alone.
    pub inspect_bytes_max: u64,
    /// The most members of a collection that one step visits, and so that one batch or one page
    /// has. It is at least 2, because a command that goes on after a pause repeats its last step.
    pub members_per_step: usize,
    /// The most members that a transaction may write or remove. It is one step, however long.
    pub members_per_transaction: usize,
    /// The most members that any other write changes in one step, so that no reader sees a part of it.
    pub members_per_write: usize,
}

impl Default for ShardConfig {
    fn default() -> Self {
        ShardConfig {
            shard: 0,
            shards: 1,
            actor_nonce: 0,
            may_be_old_copy: false,
            seed: 0,
            timeout_default: Duration::from_secs(5),
            timeout_max: Duration::from_secs(60),
            hedge_divisor: 3,
            question_timeout: Duration::from_secs(2),
            timeout_factor: TimeoutFactor::ONE,
            requests_max: 65_536,
            request_bytes_max: 256 << 20,
            unsynced_max: 65_536,
            loads_max: 4_096,
            waits_max: 65_536,
            feeds_max: 4_096,
            journal_bytes_max: 16 << 20,
            journal_idle: Duration::from_secs(3600),
            siblings_warn: 16,
            siblings_max: 128,
            frame_values_max: (8 << 20) + (256 << 10),
            operations_max: 4_096,
            operation_bytes_max: 8 << 20,
            attempt_bytes_max: 17 << 20,
            hint_bytes_max: 1 << 30,
            key_memory_max: u64::MAX,
            orders_bytes_max: 320 << 20,
            order_bytes_max: u64::MAX,
            hints_in_flight_max: 4_096,
            hint_timeout: Duration::from_secs(5),
            hint_retry: Duration::from_secs(1),
            replica_set_retry: Duration::from_millis(100),
            reconnect_wait: Duration::from_secs(3),
            anti_entropy_interval: Duration::from_secs(1),
            transition_interval: Duration::from_millis(200),
            clocks_max: 1_024,
            delete_log_max: 1 << 18,
            delete_log_bytes_max: 64 << 20,
            copy_bytes_max: 256 << 20,
            asks_max: 1_024,
            slow_peer_factor: 16,
            offer_bytes_min: 4 << 10,
            offer_slots_min: 1_024,
            whole_page_bytes_max: 1 << 20,
            source_turn_bytes: 256 << 10,
            ask_timeout: Duration::from_secs(5),
            page_bytes: 1 << 20,
            range_context_keys_min: 4,
            copy_rate_min: 1 << 20,
            copy_rate_max: 128 << 20,
            strips_per_round: 4_096,
            scrub_interval: Duration::from_secs(24 * 3600),
            scrub_bytes: 1 << 20,
            actor_gc_interval: Duration::from_secs(1),
            list_max: 10_000,
            list_bytes_max: 4 << 20,
            list_steps: 20_000,
            inspect_bytes_max: 64 << 20,
            members_per_step: 512,
            members_per_transaction: ringdove_protocol::wire::TRANSACTION_MEMBERS_MAX,
            members_per_write: ringdove_protocol::wire::TRANSACTION_MEMBERS_MAX,
        }
    }
}

impl ShardConfig {
    /// The default settings, with all deadlines of requests multiplied. Those of hints and of
    /// anti-entropy stay, because they only begin the next attempt.
    pub fn with_timeout_factor(factor: TimeoutFactor) -> Self {
        let defaults = ShardConfig::default();
        ShardConfig {
            timeout_default: defaults.timeout_default * factor,
            timeout_max: defaults.timeout_max * factor,
            question_timeout: defaults.question_timeout * factor,
            timeout_factor: factor,
            ..defaults
        }
    }

    /// Returns how long a request may wait. A `timeout_ms` of 0 selects the default.
    #[inline]
    pub(super) fn timeout(&self, timeout_ms: u32) -> Duration {
        match timeout_ms {
            0 => self.timeout_default,
            ms => Duration::from_millis(ms.into()).min(self.timeout_max),
        }
    }

    /// Returns how long a list or the feed waits for members. A `patience_ms` of 0 selects the default.
    pub(super) fn question_patience(&self, patience_ms: u32) -> Duration {
        if patience_ms == 0 { self.question_timeout } else { self.timeout(patience_ms) }
    }

    /// The most members that a write, which may be a transaction, changes in one step.
    pub(super) fn members_at_once(&self, is_transaction: bool) -> usize {
        if is_transaction { self.members_per_transaction } else { self.members_per_write }
    }

    /// How many members the commands of one batch may visit before no further command joins them.
    #[inline]
    pub(super) fn members_per_batch(&self) -> usize {
        self.members_per_step / 2
    }

    /// Panics if the settings are invalid.
    pub(super) fn check(&self) {
        assert!(self.shards.is_power_of_two(), "a node's shards are a power of two");
        assert!(self.shard < self.shards, "a shard is one of the node's shards");
        assert!(self.hedge_divisor > 0, "the hedge delay is a part of the timeout");
        assert!(self.members_per_step >= 2, "a command gets further in each step");
        assert!(self.siblings_warn <= self.siblings_max, "a warning comes before the limit");
    }
}
