//! The counters of a shard, for operators.
//!
//! Invariant: `hints_created = hints_delivered + hints_superseded + hints_pending`.

/// Counters since the shard was made, and gauges of what is under way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Metrics {
    /// Writes that this shard coordinated.
    pub puts: u64,
    /// Reads that this shard coordinated.
    pub gets: u64,
    /// Frames of clients and members that were handled where they lay, because nothing about them was unusual.
    pub fast: u64,
    /// Writes and reads of such kinds that had to be handled as messages.
    pub slow: u64,
    /// Requests forwarded to a replica.
    pub forwards: u64,
    /// Requests refused before any effect.
    pub failures: u64,
    /// Those among them that were refused because too much was under way.
    pub overloads: u64,
    /// Writes whose outcome was reported as unknown.
    pub unknowns: u64,
    /// Attempts at a write that went on under the dot of an earlier one.
    pub attempts_found: u64,
    /// Overwrites that were written twice, because a replica had values that the first write did not cover.
    pub second_writes: u64,
    /// Repairs sent after reads, or made on the own copy.
    pub repairs: u64,
    /// Hints kept since the store was opened, those found in it included.
    pub hints_created: u64,
    /// Hints that the member they were owed to has synced.
    pub hints_delivered: u64,
    /// Hints dropped because a later one had seen what they bring, or because they came from an old copy of the disk
    /// and an actor that is now listed as retired wrote what they bring.
    pub hints_superseded: u64,
    /// Hints kept now.
    pub hints_pending: u64,
    /// Their bytes.
    pub hint_bytes: u64,
    /// Rounds of slot sync begun.
    pub sync_rounds: u64,
    /// Page requests sent for slots, one per page.
    pub asks: u64,
    /// Pages sent that listed all of a range, because the receiver lacked what the mark covers.
    pub full_pages: u64,
    /// Pages applied.
    pub pages: u64,
    /// Bytes of keys, values and clocks that sync copied from others.
    pub bytes_copied: u64,
    /// Slots made equal to a peer's.
    pub slots_synced: u64,
    /// Stored values read to check that they are readable.
    pub scrubbed: u64,
    /// Values that were not, and were copied from another replica.
    pub healed: u64,
    /// Requests under way.
    pub requests: u64,
    /// Bytes that they hold.
    pub request_bytes: u64,
    /// Keys with siblings.
    pub conflicts: u64,
    /// Slots that count for no read, because synced data are missing and the other replicas have not been heard since.
    pub recovering: u64,
    /// Slots in which the single dots of retired actors were folded here.
    pub slots_folded: u64,
    /// Slots that started over, empty, because the copy was older than the listing of a retired actor.
    pub slots_started_over: u64,
    /// Slots whose copy was dropped after this node was no longer a replica.
    pub slots_dropped: u64,
    /// Own actors retired because some of their dots are lost.
    pub retired: u64,
    /// Retired actors that the ring lists, as far as this shard has heard.
    pub dead_listed: u64,
    /// Deletes that some replica may not have heard of.
    pub deletes_logged: u64,
}
