//! The rules of causality and durability by name, and a switch that breaks one on purpose.
//!
//! In a release build every rule holds, and `holds` is the constant `true`. Tests and the
//! simulator's canary build can switch off one rule for the current thread. A test or a checker
//! must then fail, which shows that it can detect that bug.
//!
//! This module only names the rules. Each is implemented where it applies, behind `if
//! holds(Rule::…)`. If the simulator stands in for that part of the node, the check is in the
//! simulator.

/// Declares [`Rule`] and [`Rule::ALL`] from one list.
macro_rules! rules {
    ($($(#[$doc:meta])* $rule:ident,)*) => {
        /// A rule that must hold. Switching one off must lose a write, revive a value or make
        /// replicas diverge.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Rule {
            $($(#[$doc])* $rule,)*
        }

        impl Rule {
            /// Every rule, in the order of declaration.
            pub const ALL: [Rule; [$(Rule::$rule),*].len()] = [$(Rule::$rule),*];
        }
    };
}

rules! {
    /// A node that may have lost the unsynced tail of its log draws a new actor ID before it mints
    /// another dot.
    NewActor,
    /// A new actor ID is drawn at random. It is never counted up from a number on the disk.
    FreshActor,
    /// A residual context is stripped only below the clock's contiguous base.
    Contiguous,
    /// A client's context is causally closed. It consists of the clock's contiguous base, the
    /// residual context and the dots that the client was shown.
    ClosedContext,
    /// The context that a put returns covers no sibling that its writer has not seen.
    PutContext,
    /// A delta's context stays in the entry until the clock covers it.
    KeepResidual,
    /// A value whose dot is covered already is not added again.
    CoveredStaysGone,
    /// Two dots of one operation are two writes, and replicas keep both.
    Attempts,
    /// Equal values of two operations are two writes, and replicas keep both.
    EqualIsTwo,
    /// Anti-entropy adopts a peer's clock only after all of the peer's entries are applied.
    AdoptLast,
    /// A page counts only for the exchange that requested it, and so only in the same process.
    AnswerNonce,
    /// A write is acknowledged only after its fsync.
    AckAfterSync,
    /// A failed fsync is not retried, because the next one may succeed without writing anything.
    SyncOnce,
    /// A request that waits for a failed fsync is answered with the failure, never with success.
    FailureIsSaid,
    /// A hint is removed only after its target replica has fsynced the write.
    HintAfterAck,
    /// A hint follows the replica set: if its target replica is replaced, it goes to the current
    /// replicas.
    SeatHints,
    /// A fallback keeps a hint, and applies nothing to its own copy.
    HintIsNoCopy,
    /// A strict quorum counts only replicas, not fallbacks.
    StrictOwners,
    /// Each node counts once towards a level, however often it answers.
    CountOnce,
    /// Repair is never refused because of the sibling limit.
    RepairPasses,
    /// A delete's dot and key stay in the delete log until the low-water mark passes the dot.
    DeleteLog,
    /// A replica that lacks a dot below the low-water mark gets the slot's full key list, because
    /// that delete may have been trimmed from the log.
    Mark,
    /// A replica that was sent a full key list adopts the sender's low-water mark.
    InheritMark,
    /// A value that the sender's clock covers and its full key list omits has been deleted.
    NotListedIsGone,
    /// After the last page, the requester adopts the clock that the peer had when the exchange
    /// began, not its latest clock.
    AdoptBegan,
    /// A value survives a join unless another answer covers its dot without holding it.
    JoinCovers,
    /// A write that may have happened is reported as unknown, never as failed.
    UnknownIsSaid,
    /// A replica's acknowledgement of an overwrite names the live values that it did not cover.
    NameUncovered,
    /// A replica that names an uncovered value also names what that value's writer had seen, so
    /// that contexts stay causally closed.
    NameClosed,
    /// A value whose writer had seen the overwrite is newer, and is not named as uncovered.
    SeenIsLater,
    /// An overwrite is answered when enough replicas have its second write, not when that is sent.
    AwaitSecond,
    /// Answers to the first write of an overwrite do not count for the second.
    CountSecond,
    /// The second write of an overwrite carries the value again. If it only removed the named
    /// values, two concurrent overwrites would remove each other.
    SecondBrings,
    /// The second write of an overwrite has a dot of its own, because anti-entropy sends nothing
    /// for a dot that a replica knows already.
    SecondHasDot,
    /// The second write of an overwrite covers the first.
    SecondCovers,
    /// A retry that finds the second write of an overwrite resends it unchanged, because its
    /// current siblings may be newer.
    SecondIsLast,
    /// An overwrite returns the context of its last write.
    LastContext,
    /// A value that a replica names after the overwrite was answered stays, because it may be
    /// newer.
    LateIsLeft,
    /// A value that a replica names after the overwrite's timeout stays, because the client may
    /// have gone on to its next write.
    TimeIsOver,
    /// When its replica set changes, an overwrite forgets its acknowledgements and asks again.
    AskAgain,
    /// A hint is dropped for a newer one only when the newer one's writer had seen it.
    SupersedeSeen,
    /// A hint that supersedes older ones also carries their dots, so that no replica lacks them for
    /// ever.
    TellReplaced,
    /// Read repair sends the missing writes with their own dots, and replaces nothing else.
    RepairHasDot,
    /// A replica that lost fsynced data counts for no read until it has caught up with other
    /// replicas.
    RecoverFirst,
    /// Recovery replays all records of a batch, including the last one.
    WholeBatch,
    /// A block of the index that does not match its checksum is not believed.
    IndexChecked,
    /// A block of the index that cannot be read is not taken for missing rows. The index is rebuilt
    /// from the log.
    IndexRebuilt,
    /// A manifest is believed only if the log has its last batch with the same link.
    ManifestLink,
    /// A manifest is saved only when the log is durable up to its last batch.
    ManifestSynced,
    /// An entry leaves the cache only when a run has it.
    EvictSaved,
    /// The row of an entry that was removed is hidden until a run has its tombstone.
    RemovalHidesRow,
    /// A merge drops tombstones only if no older run is left.
    RunTombstones,
    /// The reset of a slot hides its rows in all earlier runs.
    ResetHidesRows,
    /// A peer that may lack a member which is not cached gets a scan of the slot.
    OldDotsScanned,
    /// A segment is removed only once all its live data is durable elsewhere.
    RemoveDurably,
    /// Compaction moves the deletes that a replica may still lack out of a segment.
    MoveDeletes,
    /// Compaction moves records that cancel those of an older segment, as long as such a segment
    /// stays.
    MoveCancels,
    /// A compacted segment stays while a read may need a value from it.
    ReadsFirst,
    /// An unreadable value is never reported as absent.
    DamageIsSaid,
    /// A slot with unreadable records discards its clock, which would claim the lost writes.
    DamagedClock,
    /// When a salvaged slot discards its clock, what each key had seen joins that key's residual
    /// context.
    SalvageSeen,
    /// Dots that only the residual contexts of a salvaged log name are announced again, by means of
    /// a new dot.
    TellAgain,
    /// A shard objects when the actor ID that it is using is proposed for retirement, and keeps it.
    OwnLifeSpared,
    /// A delta is refused if it has a dot of an actor that is listed as retired, or about to be.
    LifeFence,
    /// An actor is listed as retired only when no member holds a hint with one of its dots.
    NoHintsListed,
    /// An actor is not listed while the proposal of an open serial turn has its dots.
    NoProposalsListed,
    /// An actor is listed as retired only when no stray copy has one of its dots. A stray copy is
    /// one that the ring does not know of.
    NoStraysListed,
    /// A replica folds a retired actor only when it durably has every dot of the actor that any
    /// replica reported, and no replica lacks one of these dots.
    CloseCovered,
    /// A slot with dots of a listed actor that the shard never refused is stale, and is reset to
    /// empty.
    StartOver,
    /// A node stops writing under an actor ID if some of its dots may be lost for good.
    Retire,
    /// When one shard retires its actor ID, the node's other shards do too, because an actor ID
    /// cannot be listed while it is in use.
    RetireTogether,
    /// The data of a replica whose ring was rolled back is ignored until it has the newer ring.
    RingWentBack,
    /// A new replica counts for writes and reads only when it has settled.
    SettledCounts,
    /// A node that is preparing to become a replica counts for nothing before the switch.
    SeatFirst,
    /// A replica refuses writes and reads that name an older replica set than it knows.
    Fence,
    /// A new replica does not count a pull from a replica that did not know of the step yet.
    AfterFence,
    /// A slot has caught up with a peer only when its clock covers one that this peer has shown.
    CaughtUpCovers,
    /// A new replica pulls from enough replicas of the old set: one more than a majority leaves
    /// out.
    Enough,
    /// A new replica pulls from enough replicas of every set since the last settled one, not only
    /// of the first.
    EverySet,
    /// A replica set that got smaller does not change again before a majority of it has pulled what
    /// the removed replica may have had.
    Cover,
    /// A new replica counts for local quorums only after it has pulled from enough old replicas of
    /// its zone.
    ZonePull,
    /// A new replica counts for cluster-wide quorums only after it has pulled from enough of the
    /// whole old set, however many of its zone it has pulled from.
    ClusterPull,
    /// A new replica does not wait for other zones before it counts for local quorums.
    ZonesApart,
    /// A zone's first replica counts for local quorums only when it counts for cluster-wide ones.
    FirstInZone,
    /// When a zone loses one of its replicas, a majority of its other replicas covers for it.
    ZoneCover,
    /// A zone is covered for also when its replica moves to another zone, and the set keeps its
    /// size.
    MovedCover,
    /// When a zone loses its last replica, a majority of the whole set pulls from that replica.
    LastInZone,
    /// No old copy is dropped while its partition settles or is covered for.
    KeepCopy,
    /// Once copies are counted by zone, a member changes its zone only while no quorum can include
    /// it.
    DrainFirst,
    /// An old copy is dropped only when all replicas have its data durably.
    DropCovered,
    /// A read with a floor is answered only by a replica that has seen all that the floor covers.
    Floor,
    /// A read deletes the expired values that it hides before it answers.
    HiddenIsGone,
    /// The delete of an expired value covers no other live value.
    OthersStay,
    /// An expired value is deleted only by a node that has asked a majority for its renewals.
    QuorumLook,
    /// Expiry is judged by the time before the majority was asked.
    TimeFirst,
    /// A read at quorum that hides a value is answered only when a majority has its delete.
    DeleteFirst,
    /// Of a value's renewals, the one with the latest deadline counts.
    LongestRenewal,
    /// A renewal replaces those of the same value that it has seen.
    ReplaceRenewals,
    /// A renewal is dropped when its value is gone.
    RenewalFollows,
    /// A renewal is kept while its value has not arrived yet.
    RenewalWaits,
    /// The context of a put or delete removes no renewal.
    ContextsApart,
    /// The context of a put or delete does not supersede the hint of a renewal.
    RenewalHintStays,
    /// A renewal's context includes those of the renewals that it has seen.
    RenewalClosed,
    /// A renewal's context includes the contiguous bases of the clocks, but no residual context.
    RenewalBases,
    /// The coordinator joins its own copy again in the step in which it mints a renewal.
    OwnCopyAgain,
    /// Anti-entropy sends an entry for the missing dot of a renewal, as it does for that of a
    /// value.
    AntiEntropyRenewals,
    /// A key list does not treat a value as deleted because one replica considers it expired.
    ListHidden,
    /// A list that needs all clocks asks again at once, and not by a timer that is already due.
    ListAsksAgain,
    /// A list names the TTL records of a collection, so a replica that missed one cannot hide it.
    ListNamesTtl,
    /// A sorted page ends where the first member has stopped listing names.
    NamesEndTogether,
    /// A key keeps its name row while it has a plain entry or a subkey.
    NameOfAnyEntry,
    /// The reset of slot 0 does not hide the name rows, which have its first token.
    NamesHaveNoSlot,
    /// The context of a read does not cover a value that was hidden without being deleted.
    HiddenIsUnseen,
    /// A local request counts only the members in its coordinator's zone.
    OwnZoneCounts,
    /// A relay's answer counts only for the relay, not for the replicas that it passes a write to.
    RelayCountsOnce,
    /// A relayed write names its coordinator's epoch, which each recipient checks.
    RelayIsFenced,
    /// An answer below its level says so.
    ShortIsSaid,
    /// A request is short if any of its steps was, even if its last step met the level.
    ShortStays,
    /// A short write is on at least one synced disk.
    ShortIsDurable,
    /// An available read says "not found" only with a replica that counts, or a hinted delete.
    AbsenceIsKnown,
    /// Commands run only when the local copy has all that the surveyed replicas had.
    SurveyFirst,
    /// A replica acknowledges a batch only when it has all that the coordinator had.
    BatchInOrder,
    /// A replica tells a plain read or overwrite that the key has members or increments.
    ReportSubkeys,
    /// Adding a member that is there writes it again.
    AddAgain,
    /// A subtotal counts its total less the floor that a reset has left.
    SubtotalFloor,
    /// A void subtotal is deleted only by its actor, or when that actor is folded.
    FloorStays,
    /// An actor never continues a void subtotal.
    VoidSubtotalEnds,
    /// Only the inheritance of the most actors counts.
    InheritOnce,
    /// The subtotals that another has inherited do not count beside it.
    InheritedIsHidden,
    /// A subtotal inherits only when all replicas have it, and have folded the actors.
    InheritWaits,
    /// A floor voids an inheritance of actors that its writer had folded, even a later one.
    FloorVoidsInheritance,
    /// A member or an increment carries the deadline that its key had.
    CarryDeadline,
    /// A TTL record does not reach a value whose own deadline had passed when it began.
    TtlRecordBegan,
    /// A TTL record does not reach a value that was written after its end.
    TtlRecordEnded,
    /// A counter or collection is deleted as expired only after a majority was asked, if one is up.
    ExpiryAsksMajority,
    /// Without a majority, only an available write deletes what seems to have expired.
    ExpiryNeedsMajority,
    /// An ended TTL record stays until every replica has it, so that it meets all late writes.
    EndedTtlStays,
    /// A key that has outlived its TTL through a concurrent write gets that TTL again.
    TtlAgain,
    /// A value that was written with `KEEPTTL` gets the change of the TTL that its writer missed.
    KeptTtlFollows,
    /// The commands for a key go to its preferred replica.
    OneCoordinator,
    /// Writes wait while a decision for their key is open, or a command is between two steps.
    KeyQueue,
    /// A routed overwrite is not repeated for subkeys that its own coordinator wrote later.
    OverwriteOnce,
    /// A connection's requests for a key take a new route only when the earlier ones have ended.
    RouteInOrder,
    /// A claim or a proposal is beaten by a higher ballot of its turn.
    SerialHigher,
    /// A claim or a proposal is beaten if its turn is over.
    SerialOver,
    /// A coordinator that finds proposals for its turn adopts that of the highest ballot.
    SerialAdopt,
    /// A serial read that finds marks of an open turn decides that turn before it answers.
    SerialOpen,
    /// A serial read answers only when a majority has all that it has read.
    SerialConfirm,
    /// A serial read asks again if several turns have reached its copy during its round.
    SerialNoGap,
    /// A serial read does not use a copy that a page or a repair has changed during its round.
    SerialWholeTurn,
    /// A beaten coordinator runs its commands again only if its proposal has not won.
    SerialOnce,
    /// A replica that may be part of a lost majority votes only under a new epoch.
    SerialNewEpoch,
    /// A coordinator proposes only under the epoch in which a majority has taken its claim.
    SerialClaimEpoch,
    /// A replica finishes or deletes the marks that a coordinator has left.
    SweepMarks,
    /// A watched key that changes while it is being read is read once more.
    WatchReadsAgain,
    /// Every change of a key at a replica wakes the watchers there, by whatever path it came.
    WatchWakes,
    /// A consumer of the feed is reset if it has missed changes at as many members as a quorum.
    FeedResets,
    /// Anti-entropy sends nothing more about partitions whose fingerprints are equal.
    EqualIsQuiet,
    /// A residual context is removed once the clock covers it.
    StripResidual,
    /// A delete is trimmed from the delete log once all replicas have it.
    TrimDeletes,
    /// A Paxos promise or acceptance is fsynced before it is sent.
    SyncVotes,
    /// A ring is fsynced before it is used, and before the node announces that it has it.
    SyncRing,
    /// A proposer adopts the value with the highest ballot among the promises that it counts.
    Adopt,
    /// Ring e+1 is decided by a quorum of ring e, whatever members ring e+1 has.
    OldRing,
    /// Exactly half of a ring's members are a quorum only if they include the oldest member.
    OldestHalf,
    /// A Paxos ballot contains a random number of its process, so that a restarted node never
    /// repeats a ballot.
    BallotNonce,
    /// A data directory that lost fsynced data takes a new node ID, and is no longer the same
    /// member.
    CopyIsNew,
    /// A wiped machine is no longer the same member, because the node ID is drawn with the data
    /// directory.
    WipeIsNew,
    /// Founding a cluster takes the votes of all nodes in the seed list.
    Unanimous,
    /// A node ID votes for only one founding, ever.
    VoteOnce,
    /// With `--expect N`, a founding needs N nodes, however few records a seed has.
    ExpectedVotes,
    /// With `--expect`, a node withdraws its vote only with proof that no founder has the cluster.
    WithdrawUnfounded,
    /// A node listens before it votes, and founds no cluster while the members of one call it.
    CallersFirst,
    /// A node founds and joins only with nodes of its cluster name.
    ClusterNames,
    /// An address enters the ring only after its node has answered there.
    AddressWorks,
    /// A member of a healthy cluster keeps calling its seeds, to notice a second cluster.
    KeepCalling,
    /// A node that knows ring e+1 no longer votes on it, because it has discarded those votes. It
    /// answers with the ring instead.
    Closed,
    /// A removed member may stop only when a quorum of the new ring has that ring on disk.
    LastOut,
    /// A ring names a new member only after that member has answered under that node ID, and only
    /// if a quorum of the new ring answers.
    Ready,
    /// Restored nodes found the successor of the newest ring that any of them remembers.
    NewestRing,
    /// Restored nodes found a ring without an operator only when every member of the remembered
    /// ring has a successor present.
    AllFound,
    /// Restored nodes wait for an operator when one of them was restored without its
    /// restore-detection file.
    UnsureWaits,
    /// A ring that a node voted to found counts as remembered, also under the node's next ID.
    FoundingKept,
    /// The ring in the restore-detection file counts as remembered.
    FileRemembers,
    /// A node follows the stamps of other nodes, so that no write is dated before one that it replaces.
    HybridClock,
    /// It does not follow a stamp that is further ahead than clocks may differ.
    ClockBound,
    /// In a bucket with history, a delete has a version that covers what it deletes.
    DeleteMarkers,
    /// Contexts decide what was replaced at a time. The latest stamp does not.
    PastByContexts,
    /// A time is read only when every node's clock has passed it.
    SnapshotWaits,
    /// The period of a version counts from its replacement, and not from its write.
    PruneFromReplacement,
    /// A version is pruned only if all replicas have the write that has replaced it.
    PruneStable,
    /// A node prunes nothing while it knows of a newer ring than its own.
    PruneByNewestRing,
    /// A delete marker is pruned only after the versions that it covers.
    MarkerLast,
    /// It also waits until all replicas have every write that it covers.
    MarkerWaits,
    /// A live value without a version gets one.
    AdoptValues,
    /// A value that has gone without a delete marker gets one.
    CloseValues,
    /// A revert leaves a key alone that has changed after the period to undo.
    RevertSpares,
    /// A revert neither revives nor ends a lease.
    RevertSkipsLeases,
    /// A plain write to a serial bucket is a serial operation.
    PlainIsSerial,
    /// In a serial bucket, only a turn deletes what has expired.
    ExpiryInTurn,
    /// A collection that is deleted in several turns has ended by every clock before the first.
    EndedForAll,
    /// Requests for the tagged keys of a slot wait while it has an intent.
    IntentLocks,
    /// The primary slot of a transaction is prepared before the others.
    PrimaryFirst,
    /// A slot whose answer is unknown does not count as prepared.
    PrepareKnown,
    /// A transaction that only reads is committed too, which shows that it has kept its locks.
    ReadsValidate,
    /// A transaction that holds a lock does not wait for an older one.
    WaitDie,
    /// A step finishes only the intent of its own attempt.
    FinishOwn,
    /// A commit record stays until each slot that the transaction writes has committed.
    RecordKept,
    /// A repeated commit that finds nothing has an unknown outcome.
    CommitInDoubt,
    /// An intent that was left is aborted only through its primary slot.
    AskPrimary,
    /// The replicas finish the transactions that their nodes have left.
    SweepIntents,
    /// Requests do without a member that does not store writes in time.
    AvoidStalled,
    /// A stalled member stays in use if there is no quorum without it.
    SlowIsNotDown,
    /// A member counts as stalled until it has worked for a while.
    RecoverSlowly,
    /// A lane that carries no large message counts as stalled.
    CheckLanes,
    /// A node keeps using a member that answers it, whatever others claim.
    HearingOutranksRumour,
    /// A node that stops waits until its peers send it no more commands.
    HandOver,
    /// A node that returns coordinates nothing until its peers have handed its keys back.
    HandBack,
    /// Reads and plain writes go to the replicas that have recently answered soonest.
    RankByLatency,
    /// A forwarded read is hedged as early as one that this node coordinates.
    HedgeForwards,
    /// A slow node yields its preferred keys.
    YieldKeys,
    /// A node yields its keys and takes them back only once its peers have no routed request in flight.
    YieldByHandover,
    /// The confirmation that a batched command relies on begins after the command has arrived.
    ConfirmAfterArrival,
    /// The confirmation that the removal of a value relies on begins after the value's deadline.
    ConfirmAfterDeadline,
    /// A forwarded command skips its confirmation only if its sender has the same clock.
    SenderHasNoMore,
    /// A write that finds nothing to do is answered only when its level has what it found.
    ConfirmNoOp,
    /// A replica confirms such a write only with what is durable there.
    ConfirmDurably,
    /// A removal that finds nothing is acknowledged only if enough replicas have found nothing.
    NoBlindRemoval,
    /// A reply that depends on the state needs a majority that has no concurrent change of that state.
    RivalsAreTold,
    /// The second write of an overwrite does not bring back a value that a client has taken.
    TakenStaysTaken,
    /// A place of a document does not survive if a sibling has seen its origin and no longer has it.
    DocumentRemovals,
    /// What a write of a document has not changed keeps its origins.
    DocumentKeepsOrigins,
    /// A change inside a part of a document conflicts with the removal of that part.
    DocumentInnerChanges,
    /// The resolution of a conflict in a document is a change, whichever side it takes.
    DocumentResolutions,
    /// An element that takes the position of another is a change of that one.
    DocumentChangesInPlace,
    /// The order of a list is a place with origins of its own.
    DocumentOrder,
    /// Whoever has seen a retried write of a document has seen its other attempts too.
    DocumentTwins,
    /// A quorum read is answered only when a majority has the state that it shows.
    ReadsStay,
    /// A retry does not take effect again, whatever has become of its earlier attempt.
    RetryOnce,
    /// A delete in several steps ends the whole collection in the first one.
    EndFirst,
    /// A node whose connections are coming back waits for the replicas, and uses no fallbacks instead.
    AwaitReplicas,
    /// A node that may have been rolled back with its memory takes a new actor ID.
    NewActorAfterRollback,
    /// A copy follows the delay of its pages, instead of a fixed window and a fixed timeout.
    CopyFollowsDelay,
    /// Some node is not ready while a partition has a replica that is gone for good.
    ReadyWithData,
    /// Some node is not ready while a partition has too few replicas, also if no further one is planned.
    ReadyWithoutPlan,
    /// A member that was replaced while it was down counts for no quorum of the members.
    SucceededHasNoVote,
    /// The ring is planned again when a member is back whose new replicas have gone to others.
    PlanForReturned,
    /// A node changes its time only if most of all members agree, and not most of those that answer.
    TimeByMajority,
    /// A node that restarts without a majority goes on with the time that it had.
    TimeIsSaved,
}

/// Whether no rule is switched off. Always true, except in a canary run.
#[inline]
pub fn all_hold() -> bool {
    #[cfg(breakable_rules)]
    return breakable::BROKEN.get().is_none();
    #[cfg(not(breakable_rules))]
    true
}

/// Whether this rule is in force. Always true in this build.
#[cfg(not(breakable_rules))]
#[inline(always)]
pub fn holds(_rule: Rule) -> bool {
    true
}

/// Whether this rule is in force. False only for the rule that [`without`] has switched off.
#[cfg(breakable_rules)]
#[inline]
pub fn holds(rule: Rule) -> bool {
    breakable::BROKEN.get() != Some(rule)
}

pub use breakable::without;

mod breakable {
    use super::Rule;
    use std::cell::Cell;

    thread_local! {
        pub(super) static BROKEN: Cell<Option<Rule>> = const { Cell::new(None) };
    }

    /// Runs `body` on this thread with `rule` switched off, and restores it afterwards, also when
    /// `body` panics.
    pub fn without<T>(rule: Rule, body: impl FnOnce() -> T) -> T {
        struct Restore;
        impl Drop for Restore {
            fn drop(&mut self) {
                BROKEN.set(None);
            }
        }
        let _restore = Restore;
        BROKEN.set(Some(rule));
        assert!(
            !super::holds(rule),
            "a release build needs the feature `canaries` to break a rule"
        );
        body()
    }
}
