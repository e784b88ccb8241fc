//! The counters of a shard, for operators.
//!
//! Invariant: `hints_created = hints_delivered + hints_superseded + hints_pending`.

/// Counters since the shard started, and gauges of its current state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Metrics {
    /// Writes that this shard coordinated.
    pub puts: u64,
    /// Reads that this shard coordinated.
    pub gets: u64,
    /// Frames from clients and members that were handled on the fast path.
    pub fast: u64,
    /// Frames of a kind that has a fast path, but that needed the slow path.
    pub slow: u64,
    /// Batched commands that this shard has run.
    pub batched: u64,
    /// Batched commands that it has declined, so that they were sent as requests.
    pub batched_declined: u64,
    /// How long ago the values expired that this shard is removing now, in milliseconds.
    pub expiry_backlog_ms: u64,
    /// Keys whose expired values this shard has deleted as their coordinator.
    pub expired_keys: u64,
    /// Requests forwarded to a replica.
    pub forwards: u64,
    /// Commands of this shard's clients that did not go to the preferred replica of their key.
    pub diverted: u64,
    /// Reads for which a further replica was asked, because the first was overdue.
    pub hedges: u64,
    /// Requests refused before any effect.
    pub failures: u64,
    /// Requests refused because the node was overloaded. They count as `failures` too.
    pub overloads: u64,
    /// Writes whose outcome was reported as unknown.
    pub unknowns: u64,
    /// Reads that a client of this shard got answered below their level.
    pub short_reads: u64,
    /// Writes and renewals that a client of this shard got acknowledged below their level.
    pub short_writes: u64,
    /// Retried writes that reused the dot of an earlier attempt.
    pub attempts_found: u64,
    /// Overwrites that needed a second write, because a replica had values that the first did not
    /// cover.
    pub second_writes: u64,
    /// Writes sent to a relay, once for each zone.
    pub relayed_writes: u64,
    /// Relayed writes that were sent again directly, once for each replica.
    pub relay_resends: u64,
    /// Read repairs, whether sent to another replica or applied locally.
    pub repairs: u64,
    /// Hints stored since the shard started, including those that were in the store then.
    pub hints_created: u64,
    /// Hints that their recipients have stored durably.
    pub hints_delivered: u64,
    /// Hints dropped without delivery: a later hint replaced them, they were corrupt, or they came
    /// from a restored disk and their actor is retired.
    pub hints_superseded: u64,
    /// Hints that are waiting for delivery.
    pub hints_pending: u64,
    /// The bytes of the hints that are waiting for delivery.
    pub hint_bytes: u64,
    /// Rounds of anti-entropy started.
    pub sync_rounds: u64,
    /// Pages that anti-entropy has requested.
    pub asks: u64,
    /// Pages sent with a full key list, because the receiver was behind the low-water mark of the
    /// delete log.
    pub full_pages: u64,
    /// Pages that anti-entropy has applied.
    pub pages: u64,
    /// Bytes of keys, values and clocks that anti-entropy has copied from peers.
    pub bytes_copied: u64,
    /// Slots that anti-entropy has brought up to date with a peer.
    pub slots_synced: u64,
    /// Reads of the disk that other threads did while the shard went on.
    pub deferred_reads: u64,
    /// Reads for which the shard's own thread may have waited for the disk.
    pub blocking_reads: u64,
    /// Stored values that the scrubber has read.
    pub scrubbed: u64,
    /// Corrupt values that were replaced with a copy from another replica.
    pub healed: u64,
    /// Requests in flight.
    pub requests: u64,
    /// The bytes that the requests in flight hold.
    pub request_bytes: u64,
    /// Watches and requests for changes that wait.
    pub watchers: u64,
    /// Keys with siblings.
    pub conflicts: u64,
    /// Slots that count for no read, because durable data was lost and they have not caught up with
    /// the other replicas.
    pub recovering: u64,
    /// How often retired actors were folded into the clock of a slot.
    pub slots_folded: u64,
    /// Slots that were reset to empty, because their data was older than the retirement of an
    /// actor.
    pub slots_started_over: u64,
    /// Slots whose data was dropped after this node stopped being a replica.
    pub slots_dropped: u64,
    /// Actor IDs that this shard has given up, for example because some of their dots were lost.
    pub retired: u64,
    /// The length of the ring's list of retired actors, as far as this shard knows it.
    pub dead_listed: u64,
    /// Deletes in the delete log, which some replica may not have yet.
    pub deletes_logged: u64,
}
