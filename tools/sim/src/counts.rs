//! Coverage counters: what a run exercised. A batch that misses a required case is vacuous.
//!
//! Invariant: a counter only grows, and only when its event was observed.

use std::fmt;

macro_rules! counts {
    ($($(#[$doc:meta])* $name:ident $label:literal,)*) => {
        /// How often each kind of event occurred.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct Counts {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Counts {
            /// Each count with its name.
            pub fn named(&self) -> Vec<(&'static str, u64)> {
                vec![$(($label, self.$name),)*]
            }

            /// Changes each count.
            #[cfg(test)]
            pub(crate) fn each(&mut self, change: impl Fn(&mut u64)) {
                $(change(&mut self.$name);)*
            }

            /// Adds another run's counts.
            pub fn add(&mut self, other: &Counts) {
                $(self.$name += other.$name;)*
            }
        }
    };
}

counts! {
    /// Writes that the store acknowledged.
    ok_writes "ok writes",
    /// Writes with an unknown outcome.
    unknown_writes "unknown writes",
    /// Writes refused without effect.
    failed_writes "failed writes",
    /// Reads answered.
    ok_reads "ok reads",
    /// Reads that showed more than one value.
    sibling_reads "reads showing siblings",
    /// Pairs of an acknowledged write and a later read whose quorums meet.
    regular_pairs "write-read pairs held to regularity",
    /// Those of these pairs in which both requests were local, in one zone.
    local_pairs "of these within a zone",
    /// Available reads that were answered below their level.
    short_reads "short reads",
    /// Available writes that were acknowledged below their level.
    short_writes "short writes",
    /// Pairs of an acknowledged overwrite and a write that a quorum of replicas had before it
    /// began.
    overwritten "overwrites held to what was there before",
    /// Overwrites that were written twice, because their coordinators were behind.
    second_writes "overwrites written twice",
    /// Acknowledged writes that something had replaced in the end.
    replaced "acknowledged writes replaced",
    /// Acknowledged writes of values that expired.
    expired "values that expired",
    /// Changes of a TTL that were acknowledged and wrote something.
    renewals "TTLs renewed",
    /// Values that a quorum read showed after an acknowledged renewal.
    renewed_reads "deadlines held to a renewal",
    /// Frames that carried a hint to a fallback.
    hints_kept "hints kept",
    /// Frames that delivered a hint.
    hints_delivered "hints delivered",
    /// Frames that repaired a replica after a read.
    repairs "read repairs",
    /// Anti-entropy pages that carried entries.
    anti_entropy_pages "anti-entropy pages with entries",
    /// Retries that reused the dot of an earlier attempt.
    attempts_found "attempts found again",
    /// Requests forwarded to a replica.
    forwards "forwards",
    /// Reads answered from hints alone.
    hint_reads "reads answered from hints",
    /// Reads that named a floor.
    floor_reads "reads with a floor",
    /// Reads with a floor that reached a replica which had not seen all of the floor yet.
    floors_ahead "floors ahead of the node asked",
    /// Writes that were checked because the floor of an answered read covered them.
    floors_met "floors met, write by write",
    /// Reads with a floor that were answered with "not yet".
    not_yets "reads told not yet",
    /// Shards that could account for the hints that they no longer keep.
    hint_accounts "hint accounts balanced",
    /// Hints dropped for later ones.
    superseded "hints superseded",
    /// Keys that were deleted in the end.
    deleted_keys "deleted keys searched for residue",
    /// Residual contexts left at deleted keys, for dots that no replica will ever have.
    explained "contexts left there for a reason",
    /// Anti-entropy rounds of an idle cluster.
    idle_rounds "idle rounds observed",
    /// Bytes sent during idle anti-entropy rounds.
    idle_bytes "bytes sent in idle rounds",
    /// Frames sent.
    frames "frames",
    /// Frames lost, on cut links too.
    lost "frames lost",
    /// Frames duplicated.
    doubled "frames doubled",
    /// Links cut, by splits and one-way cuts.
    cuts "links cut",
    /// State changes of flapping links.
    flaps "flaps of a link",
    /// Nodes killed.
    kills "kills",
    /// Nodes that lost power.
    power_losses "power losses",
    /// Nodes started again.
    restarts "restarts",
    /// Starts that kept the actor ID of the start before.
    actors_kept "actor IDs kept",
    /// Nodes paused.
    pauses "pauses",
    /// Fsyncs that failed.
    failed_syncs "failed syncs",
    /// Appends that failed.
    failed_appends "failed appends",
    /// Reads that failed.
    failed_reads "failed reads",
    /// Segments that could not be made: the disk was full, or failed.
    segments_refused "segments not made",
    /// Times that old segments of a log were emptied and removed.
    compactions "compactions",
    /// Writes and hints declined because a disk was full.
    full_refusals "writes a full disk refused",
    /// Bits that flipped.
    flips "bits flipped",
    /// Answers that said a value could not be read.
    unreadable "values said to be unreadable",
    /// Nodes with logs too damaged to open.
    damaged_logs "nodes with damaged logs",
    /// Nodes whose damaged logs were salvaged.
    salvages "of these salvaged",
    /// Starts that failed because a disk did.
    failed_starts "starts that a disk failed",
    /// Copies of a running node's directory that were refused.
    clones_refused "copied directories refused",
    /// Copies of a directory that ran on another machine in the node's place.
    clones "copied directories run elsewhere",
    /// Originals that came back after their copy had run.
    originals_back "originals back after their copies",
    /// Disk rollbacks: disks that were wiped or restored from an old copy.
    restores "restored or wiped disks",
    /// Rollbacks that neither the restore-detection file nor the operator noticed.
    silent_restores "of these unnoticed",
    /// Rollbacks in runs whose replica sets change.
    moving_restores "of these where replica sets change",
    /// Nodes that took a new node ID because they lost data.
    new_identities "nodes that took a new node ID",
    /// Nodes with a new node ID that the ring admitted.
    successors "successors taken in",
    /// Members removed after others had taken over all their partitions.
    gone "predecessors replaced",
    /// Copies that operators gave up because partitions waited for them in vain.
    given_up "copies given up",
    /// Starts of nodes that catch up before they count for reads.
    recoveries "starts that catch up first",
    /// Writes whose last copy was lost in a rollback.
    excused "writes excused by that",
    /// Actor IDs that were proposed for retirement while in use.
    in_use "actor IDs in use asked about",
    /// Retired actor IDs that the ring listed.
    listed "retired actor IDs listed",
    /// Slots that folded retired actor IDs themselves, not through anti-entropy.
    folds "slots folded",
    /// Slots that were reset because their copy was too old.
    slot_resets "slots reset",
    /// Own actor IDs that a shard gave up.
    retired "actors retired",
    /// Calls on counters and collections that succeeded.
    ok_calls "ok calls",
    /// Calls with an unknown outcome.
    unknown_calls "unknown calls",
    /// Routed calls of a run without faults that were put in a serial order.
    exact_calls "routed calls in order",
    /// Pairs of acknowledged increments of one cell that were in flight together.
    concurrent_increments "concurrent increments",
    /// Pairs of quorum reads of one key, of which one had ended before the other began.
    read_pairs "ordered pairs of reads",
    /// Retries that were answered after their first attempt had succeeded on a quorum.
    needless_retries "retries of successful writes",
    /// Requests that were served as batched commands.
    batched "batched commands",
    /// Those of them that read or write at the level one.
    batched_at_one "batched commands at one",
    /// Those at the level all.
    batched_at_all "batched commands at all",
    /// Those that are local.
    batched_local "local batched commands",
    /// Those that are available.
    batched_available "available batched commands",
    /// Batches of which several commands were served.
    shared_batches "batches that served several",
    /// Batches of several commands that one node passed on to another.
    shared_forwards "forwarded batches of several",
    /// Batched commands that were sent again as requests.
    declined "declined commands",
    /// Reads of the past that were compared with the calls.
    snapshots "snapshots checked",
    /// Those of them that were made during the faults.
    early_snapshots "of these during faults",
    /// Keys whose content a revert has changed.
    reverts "keys reverted",
    /// Requests to a serial or a tagged bucket that were put in order.
    transactions_ordered "transactions ordered",
    /// Those of them in a run in which a minority has lost data.
    transactions_despite_loss "of these despite a lost disk",
    /// Requests to such a bucket whose client never learned the outcome.
    transactions_unknown "transactions unknown",
    /// Steps of two-phase commit.
    commit_steps "steps of two-phase commit",
    /// Serial calls that were put in a linear order.
    ordered_calls "serial calls in order",
    /// Those of them in runs in which a disk has lost data.
    ordered_despite_loss "of these despite a loss of data",
    /// Writes and deletes that found the version that they required.
    met_versions "met conditions on a version",
    /// Acquisitions of a lease whose fencing numbers were compared.
    fences "fencing numbers in order",
    /// Requests for a new epoch, by shards that may be part of a lost majority.
    restores_reported "requests for a new epoch",
    /// New states that watchers were sent.
    watched_states "states sent to watchers",
    /// Keys that the feed reported.
    feed_changes "changes in the feed",
    /// Pages of the feed that were a reset.
    feed_resets "resets of the feed",
    /// Pairs of an increment or a member and a read that had to know of it, and showed it.
    additions_read "additions held to a later read",
    /// Transactions of several writes that succeeded.
    transactions "transactions",
    /// TTLs that nothing can have taken away, so that their keys had to be gone in the end.
    kept_ttls "TTLs that had to end their keys",
    /// Pages of listings.
    listed_pages "pages of listings",
    /// Counters and collections that a page left out, which was then judged as a quorum read.
    unlisted_keys "keys left out of a page",
    /// Reads of the keys that an export had listed.
    exported_keys "keys read for an export",
    /// Pauses that were too short for failure detection.
    short_pauses "short pauses",
    /// Anti-entropy pages that ended before the end of their slot.
    partial_pages "anti-entropy pages with a sequel",
    /// Requests for the keys of a bucket with all clocks, which follow a sparse attempt.
    second_lists "second attempts at a sparse list",
    /// Stages of directed histories.
    stages "stages of directed histories",
    /// New nodes that were down for a while after they had joined.
    interrupted_copies "copies interrupted",
    /// Epochs that an operator has forced.
    forced_epochs "forced epochs",
    /// Moments at which all nodes were ready, and the promise of that was checked.
    promises_checked "checks while all were ready",
    /// Nodes that went back to a snapshot with their memory.
    snapshot_rollbacks "rollbacks with memory",
    /// Removals and changes of a TTL that were repeated after an unknown outcome.
    repeated_calls "repeated calls",
    /// Reads that showed several types of one key.
    mixed_reads "reads of several types",
    /// Calls that were rejected because their key had only other types.
    wrong_types "calls of a wrong type",
    /// Answers of `status` that had to report the trouble of an episode.
    troubles_reported "reports of trouble in time",
    /// Calls at healthy nodes that had to succeed quickly beside a sick one.
    shielded_calls "calls beside a sick node",
    /// Graceful restarts, beside calls that had to keep a serial order.
    handovers "graceful restarts",
    /// Calls at healthy nodes that had to succeed quickly beside a slow one.
    calls_beside_slow "calls beside a slow node",
    /// Changes of a node's verdict on its slowness, in the middle of a burst of writes.
    slow_handovers "handovers of a slow node",
    /// Those during which a node was killed or cut off.
    broken_handovers "handovers with a fault",
    /// Cuts of an index that were written.
    index_cuts "cuts of an index",
    /// Merges of runs that were completed.
    index_merges "merges of runs",
    /// Requests whose key had to be loaded from the runs.
    cache_misses "misses of the key cache",
    /// Frames that were handled only after the disk had read for them.
    held_frames "frames that waited for the disk",
    /// Indexes that were made anew from their log.
    index_rebuilds "rebuilds of an index",
    /// Keys with several subtotals of folded actors in one cell, which increments then had to
    /// shrink.
    bloated_counters "counters shrunk",
    /// Histories in which replica sets changed.
    moving_runs "histories with ring changes",
    /// Rings that changed replica sets.
    moves "rings that changed replica sets",
    /// Shards that had copied the partitions that they take over.
    copied "partitions copied, by shard",
    /// Shards of new replicas that had settled.
    settled "new replicas settled, by shard",
    /// Shards that covered for a replica that was gone.
    covered "lost replicas covered, by shard",
    /// Shards that dropped a partition of which their node was no longer a replica.
    dropped "old copies dropped, by shard",
    /// Acknowledged quorum writes looked for at a majority of a replica set in which nothing
    /// settles.
    whole "quorum writes found with a majority",
    /// Shards that kept no more hints when their node was leaving.
    delivered "leavers with nothing left, by shard",
    /// Ring changes that operators asked for, and a leader accepted.
    ring_changes "ring changes accepted",
    /// Nodes that left, and heard of it.
    left "nodes that left and came back new",
    /// Dropped old copies, looked for on the disks of all replicas.
    drops_checked "old copies found on all replicas",
    /// Anti-entropy pages that were part of a slot's full key list.
    full_pages "full lists",
    /// Disk reads that completed later.
    later_reads "late disk reads",
    /// Histories with sites. Only they must reach this counter and all that follow.
    site_runs "histories with sites",
    /// Zones that a fault cut off.
    zone_cuts "zones cut off",
    /// Zones whose nodes were all destroyed at once.
    destroyed_zones "zones destroyed",
    /// Frames with a write that a link lost on purpose.
    missed_writes "writes that a replica missed",
    /// Writes that a relay passed on to a replica of its zone.
    relayed "writes passed on by a relay",
    /// Requests whose level and options came from a bucket policy.
    by_policy "requests under a policy",
    /// Rings with other copies than the ring before.
    copies_changes "changes of copies",
    /// Those that began to count copies by zone.
    switches_to_zones "of these to copies by zone",
    /// Those that went back to one number.
    switches_to_total "of these back to one number",
    /// Those that an abort made.
    copies_aborts "of these by an abort",
    /// Rings that paused rebalancing while copies were changing.
    copies_pauses "pauses while copies change",
    /// Members that changed their zone while copies were counted by zone.
    zone_changes "zones changed after a handover",
    /// Finished steps that replaced a replica by one of its zone.
    steps_within "replicas moved within a zone",
    /// Finished steps that replaced a replica by one of another zone.
    steps_between "replicas moved between zones",
    /// Finished steps that made a replica set larger.
    steps_up "replicas added",
    /// Finished steps that made a replica set smaller.
    steps_down "replicas removed",
    /// Steps in which the replica set changed again before it had settled.
    steps_redirected "steps changed before their end",
    /// Finished steps that left a replica set with more than six members.
    large_sets "steps to more than six replicas",
    /// Zones that got their first replica of a key.
    first_replicas "first replicas of a zone",
    /// Zones that lost their last replica of a key in a finished step.
    last_replicas "last replicas of a zone",
    /// Zones that lost so many replicas of a key that their promise ended for earlier writes.
    zones_given_up "zones with too many lost replicas",
    /// Pairs of a local quorum write and a later local quorum read in its zone.
    zone_pairs "local write-read pairs",
    /// Those with a step of the replica set between the write and the read.
    zone_pairs_apart "of these with a step in between",
    /// Those whose read was answered while a replica settled or was covered for.
    zone_pairs_in_step "of these read during a step",
    /// Those whose read was answered under a replica set that had changed already.
    zone_pairs_stale "of these read under an old ring",
    /// Pairs of cluster-wide quorums with a step of the replica set between them.
    cluster_pairs_apart "cluster-wide pairs with a step in between",
    /// Pairs of a write and a local read that must show it because of a zone's first replica.
    first_replica_pairs "pairs owed by a first replica",
    /// Pairs of a local write and a cluster-wide read after the zone's last replica was removed.
    last_replica_pairs "pairs owed for a last replica",
    /// Pairs of a strict local overwrite and an earlier write that it had to replace.
    zone_overwrites "local overwrites held to what was there before",
    /// Writes looked for on the disks of a majority of a zone.
    zone_whole "writes found with a zone's majority",
    /// Replica sets of which a zone served local reads and writes while it was cut off.
    served_cut_off "replica sets served while cut off",
    /// Those that had a replica settling in that zone.
    served_in_step "of these while a replica settled",
}

impl Counts {
    /// Exercised by at most one in a hundred mixed runs: a thousand may miss it by bad luck.
    pub(crate) const RARE: [&str; 6] = [
        "contexts left there for a reason",
        "writes a full disk refused",
        "nodes with damaged logs",
        "of these salvaged",
        "originals back after their copies",
        "of these unnoticed",
    ];

    /// Exercised only where a real leader drives the ring.
    pub(crate) const LED: [&str; 3] = [
        "leavers with nothing left, by shard",
        "ring changes accepted",
        "nodes that left and came back new",
    ];

    /// The label of the first counter that only runs with sites must reach.
    const FIRST_OF_SITES: &str = "histories with sites";

    /// Exercised only where clients use the options of requests.
    const ZONES: [&str; 3] = ["of these within a zone", "short reads", "short writes"];

    /// The labels of the first and the last counter that only other profiles than `mixed` reach,
    /// mostly through clients that send commands or wait for changes.
    const OF_COMMANDS: [&str; 2] = ["ok calls", "counters shrunk"];

    /// The labels of the first counter that runs of the profile `all` must reach, and of the one
    /// after the last.
    const OF_ALL: [&str; 2] = ["transactions", "stages of directed histories"];

    /// The counters that only runs with sites must reach, with their labels.
    pub fn of_sites(&self) -> Vec<(&'static str, u64)> {
        self.named().into_iter().skip_while(|(name, _)| *name != Self::FIRST_OF_SITES).collect()
    }

    /// The counters that runs of the profile `all` must reach, with their labels.
    pub fn of_all_features(&self) -> Vec<(&'static str, u64)> {
        let from = self.named().into_iter().skip_while(|(name, _)| *name != Self::OF_ALL[0]);
        from.take_while(|(name, _)| *name != Self::OF_ALL[1]).collect()
    }

    /// The labels of the counters that are 0 although a batch of mixed runs must reach them. Cases
    /// that hardly occur outside their own profile, or that scrubbing quickly prevents, are exempt.
    pub fn missing(&self) -> Vec<&'static str> {
        let rare = ["slots reset", "actors retired", "values said to be unreadable"];
        let mut named = self.named();
        let place = |label| named.iter().position(|(name, _)| *name == label).expect("a label");
        let [first, last] = Self::OF_COMMANDS.map(place);
        named.drain(first..=last);
        let asked = named.into_iter().take_while(|(name, _)| *name != Self::FIRST_OF_SITES);
        let asked = asked.filter(|(name, _)| !rare.contains(name));
        let asked =
            asked.filter(|(name, _)| !Self::LED.contains(name) && !Self::ZONES.contains(name));
        asked.filter(|(_, count)| *count == 0).map(|(name, _)| name).collect()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in self.named() {
            writeln!(f, "{count:>12}  {name}")?;
        }
        Ok(())
    }
}
