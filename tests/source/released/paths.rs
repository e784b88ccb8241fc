//! Every module, type, trait, function and constant that a release has exported.
//!
//! The test is that this file compiles. To rename an item, add its alias to `src/protocol/aliases.rs`.

#![allow(unused_imports, reason = "the imports are the test")]

mod causality {
    use ringdove::causality::{
        Actor, Applied, Bases, ContextError, Dead, Delta, Dot, DotSet, Entry, ListedTwice, Meta,
        Renewal, Renewals, Resolve, RetiredActors, Runs, Secret, Seen, Unresolved, UsualValue,
        Value, ValueRef, VersionVectorRef, as_shown, is_live, join, later, open_borrowed,
        open_context, open_usual, put_sealed_context, put_stamped_context, put_token, seal_context,
        seal_stamped_context, show_deadline, stamp_of_context,
    };
}

mod causality_legacy_ttl {
    use ringdove::causality::legacy_ttl::{join, put, split, suffix_len};
}

mod causality_lifetime {
    use ringdove::causality::lifetime::{join, put, split, suffix_len};
}

#[cfg(feature = "cli")]
mod cli {
    use ringdove::cli::{Cli, Exit, main};
}

mod client {
    use ringdove::client::{
        AcquireRequest, Acquisition, Actor, Amount, Ancestry, Answer, BadCopies, BadEventClasses,
        BadFeedCursor, BadPattern, BadTransaction, BadVersion, BadWriter, Basis, BucketPattern,
        BucketPolicy, ChangeOutcome, ChangePlan, ChangeSet, ChangedKey, Client, ClientError,
        ClientOptions, ClusterId, CommandError, CommandRequest, CommandResponse, Condition,
        ConditionalRequest, ConditionalResponse, Content, Contribution, Copies, Counter,
        Credentials, DataType, Decimal, Denial, Description, DialFailure, Dot, DotSet,
        EndpointError, EventClasses, Explanation, Failure, FailureCode, FailureReason, Feed,
        FeedCursor, FeedEvent, FeedRequest, Finding, Get, GetReply, GetRequest, GetResponse, Got,
        HintInfo, History, HistoryError, InvalidRequest, Key, KeyInfo, KeyPage, KeyStream,
        KeyVersion, KeyWatch, KeysRequest, Lease, LeaseGrant, LeaseGuard, LeaseInfo, LeaseLoss,
        LeaseRenewal, Level, ListError, ListedKey, ListedPage, LogStats, Map, MemberInfo,
        MemberNumber, Message, Meta, NodeId, NotStable, OtherFailure, Outcome, Page, PartitionInfo,
        PastMember, Pending, PlacementInfo, PlanInfo, PlanWarning, PlannedLink, PlannedMember,
        ProposedChange, Put, PutDone, PutReply, PutRequest, PutResponse, Question, RenewRequest,
        RenewResponse, ReplicaInfo, RequestError, RequiredRole, Retrying, RevertOutcome, Reverted,
        RingInfo, RingMember, RingRequest, Score, Selection, SerialGetRequest, Set, ShownValue,
        SiblingInfo, SiblingList, Snapshot, SortedSet, Source, StableRequest, Status, Terms, Token,
        TransactionRequest, TransactionResponse, Tried, Unknown, Update, UpdateRequest, Value,
        ValueInfo, Version, VersionPage, VersionPlace, Versioned, WatchRequest, Welcome, WriteKind,
        ZoneChange, ZoneInfo, key, rt, security,
    };
}

mod control {
    use ringdove::control::{
        Activity, Ask, CLOCK_TOLERANCE_MS, ConfigError, Control, ControlConfig, ControlState,
        Dialled, Draft, Effect, Event, Former, Ignored, Moved, Notice, Now, OtherReplicas, Outcome,
        Predecessor, Proposal, RollCall, Route, SECURE, Secrecy, Severity, Watchdog, unusable,
    };
}

mod control_register {
    use ringdove::control::register::{
        ForceError, Fork, Founders, Kept, NotProposed, Output, Register, Votes, follows, highest,
        quorum, refound, successor,
    };
}

mod fields {
    use ringdove::fields::{Malformed, Reader, WriteFields};
}

mod key {
    use ringdove::key::{
        BUCKET_BYTES_MAX, DEFAULT_BUCKET, DEFAULT_FRONT, HISTORY_MARK, KEY_BYTES_MAX, Key,
        KeyError, SERIAL_PREFIX, TAGGED_PREFIX, VALUE_BYTES_MAX, bucket_of, is_bucket_prefix,
        is_history, is_serial, is_serial_bucket, is_subkey, is_tagged_bucket, parts, split_name,
        split_subkey,
    };
}

mod resp {
    use ringdove::resp::{
        Arguments, Batchable, Broker, COMMAND_BYTES_MAX, Change, ChannelIndex, Chunks,
        ClientRecord, CommandCounts, Figures, Interpreter, Login, NodeStats, Observer, Parsed,
        Parser, Program, ProtocolError, RedisAddress, RedisCall, Refusal, RefusalLog, Request,
        Runner, ScriptValue, Scripts, Session, Settings, SlowEntry, SourceReply,
        SubscriptionChanges, Support, Switches, Topology, is_script, put_batched_delete,
        stored_bytes, support, write_command,
    };
}

mod ring {
    use ringdove::ring::{
        Away, BadCoordinator, BadCopies, BadEventClasses, BadPattern, BucketPattern, BucketPolicy,
        CLOCK_SKEW_MAX_MS, COPIES_MAX, Change, ClusterId, CoordinatorChoice, Copies, Cover,
        DATABASES, Duty, Epoch, EventClasses, Feature, HISTORY_MAX_MS, Level, Liveness, MAX_NAME,
        Member, MemberNumber, NoSuchSlot, NodeId, PARTITIONS_PER_MEMBER, POLICIES_MAX,
        PROTOCOL_UNSWITCHED, Partition, Peer, Placement, Policies, Preparation, PreparationStep,
        REVOKED_MAX, RedisSettings, Retention, Ring, RingError, Roster, RosterEntry, SLOTS, Scope,
        Settings, Slot, Token, Unserved, View, bucket_of_database, database_of, enough, found,
        is_name,
    };
}

mod ring_planner {
    use ringdove::ring::planner::{Planned, Target, ideal, plan};
}

mod ring_preview {
    use ringdove::ring::preview::{
        Link, Preview, Share, after_handover, preview, preview_phases, shares_zone,
    };
}

mod ring_steps {
    use ringdove::ring::steps::{
        Limits, Newcomer, Progress, Refused, Report, RingChange, SettingChange, Stage, Verdict,
        Wish, advance, advance_preparation, apply_changes, list_dead, plan_around, record_restores,
        rename, replica_sets_follow, retire_actors, rows_follow, set_goals, wish,
    };
}

mod rt {
    use ringdove::rt::{
        Hangups, StopSignals, Task, TcpListener, TcpStream, TimedOut, UdpSocket, adopt_listener,
        adopt_udp, allow_slow_reader, block_on, blocking, connect, end_when_gone, end_when_unheard,
        into_std, resolve, since_boot, sleep, spawn, timeout,
    };
}

mod rules {
    use ringdove::rules::{Rule, all_hold, holds, without};
}

mod security {
    use ringdove::security::{
        BlockingStream, Buckets, ClusterSecret, Credentials, DetachedStream, Envelope, FileProblem,
        Grant, HostCertificate, NodeSecurity, Opened, PrivateFileError, ReadingHalf, Received,
        Role, SECRET_PREFIX, SecretError, SecretId, Secrets, Stream, TOKEN_PREFIX, Tls,
        TlsConnectError, Token, TokenError, WritingHalf, authority_pem, connect_to_foreign_server,
        is_exposed, is_readable_by_all, is_wrong_secret, number_text, read_private, receive, send,
        token_in, typed_number,
    };
}

mod server {
    use ringdove::server::{
        BackupError, BackupSummary, CheckReport, ConfigError, Coverage, DEFAULT_PORT, Damage,
        DirectoryError, Fronts, HintStats, Limits, Links, Manifest, MetaFiles, Metrics, Node,
        NodeConfig, NodeId, NodeOptions, StartError, StoreError, SyncMode, back_up, cost,
        describe_note, is_backup, ran_alone, restore, restore_detached, revoked_tokens, verify,
        verify_backup,
    };
}

mod shard {
    use ringdove::shard::{
        BatchOrigin, Effect, Event, FeedPart, Gathered, HybridClock, Metrics, Now, Origin, Posts,
        SendBuffer, Sender, Shard, ShardConfig, To, merge_changes, merge_pages, merge_sorted_pages,
    };
}

mod shard_event {
    use ringdove::shard::event::{BatchOrigin, Effect, Event, FeedPart, Gathered, Now, Origin};
}

mod storage {
    use ringdove::storage::{
        BackedUp, BackupEntry, BackupError, BackupSummary, BackupWriter, Batch, Body, CannotMove,
        CheckReport, Checked, CheckedLog, Collection, Compacted, CompactionProgress, Contents,
        Counters, Damage, DetailedCheckReport, DirectoryError, Disk, DiskCall, DiskRead, Due,
        Examine, Expiry, Extract, Fault, FileName, Footprint, Found, FoundKey, Going, HintHead,
        HintId, IndexFiles, IndexJob, IndexJobResult, IndexOptions, IndexStats, Indexed,
        IndexedKey, JournalEnd, KeyUse, Life, LifeEnd, Live, LiveRecord, LogEnd, MANIFEST,
        MakeHandle, Manifest, MemoryDisk, MemoryMake, MemorySync, MetaFiles, NonceChoice, Notes,
        Opened, Options, Origin, Page, PageError, Place, Position, PreviousRun, RangeContext,
        ReadJob, ReadOnlyDisk, ReadResult, ReadTicket, ReadableFile, RealDisk, RealMake, RealSync,
        RestoreFile, RestoreFileError, RunEnd, SalvageReport, Salvaged, SavedJournal, SegmentJob,
        SegmentJobResult, SegmentMade, Store, StoreError, SyncHandle, SyncJob, Ticket, TypedValue,
        UnmovableValue, ValuePointer, VictimSegments, Wanted, Witness, Written, check, check_log,
        dump, examine, free_bytes, is_foreign, key_file_bytes, lacks_room, note_end, read_entries,
        require_empty, restore, restore_with, salvage, typed_values,
    };
}

mod timeouts {
    use ringdove::timeouts::TimeoutFactor;
}

mod types {
    use ringdove::types::{
        Amount, Authorship, Bound, Cell, Content, Contribution, DataType, Decimal, EXPIRY_WRITER,
        KeptTtl, MEMBER_BYTES_MAX, Order, Part, Precedence, REPAIR_WRITER, Range, Run, RunState,
        SMALL_HASH_FIELDS_MAX, Score, Section, Subject, Subkey, TtlChange, TtlRecord, TtlRecords,
        VersionName, base_of, encode_member, member_hash, missed_renewal, parse_integer,
        renewal_in_version, versions_of,
    };
}

mod types_list {
    use ringdove::types::list::{ELEMENTS, HEAD, elements, field};
}

mod wire {
    use ringdove::wire::{
        Action, Activity, ActivityMessage, ActivityQuery, Ancestry, Answer, AntiEntropyPage, Ask,
        Attempt, BATCHED_BYTES_MAX, BadFeedCursor, BadTransaction, BadVersion, BadWriter, Ballot,
        Basis, BatchRef, BatchTerms, BatchedCommand, BatchedMessage, BatchedReply, Blocked,
        CHANGES_MAX, CHANNEL_BYTES_MAX, COMMANDS_BYTES_MAX, Caller, ChangeOutcome, ChangePage,
        ChangePlan, ChangeQuery, ChangeSet, Changed, ChangedKey, CheckId, ClientFront, Clocks,
        ClocksWanted, Closing, ClosingWanted, ClusterAnswer, ClusterRequest, Command, CommandBatch,
        CommandBatchBuilder, CommandError, CommandResult, CommandRunner, Commands, CommitStep,
        Condition, Conditions, Confirm, ConfirmedReplica, Consistency, Content, CopyLimit,
        CopyMessage, CopyProgress, Count, Counted, Credential, Decline, DeleteKeys, DeletedKeys,
        Denial, Description, EVENT_CHANNEL_PREFIX, End, EpochRule, ExchangeRole, Expiry,
        Explanation, FEED_CURSOR_BYTES_MAX, FLAG_AVAILABLE, FLAG_BY_POLICY, FLAG_DIGEST,
        FLAG_FORWARDED, FLAG_LOCAL, FLAG_NO_DEFAULT_TTL, FLAG_OVERWRITES, FLAG_ROUTED,
        FRAME_BYTES_MAX, Failure, FailureCode, FailureReason, FeedCursor, FeedPositions, Fetch,
        FetchRef, Fetched, FetchedRef, Finding, Frame, GLIMPSE_BYTES_MAX, Gap, Get, GetRef,
        GetReply, Glimpse, Greeting, HEADER_BYTES, HEARTBEAT_ID, HISTORY_ITEM_OVERHEAD, Header,
        HeaderSpec, Hello, HintBooks, HintInfo, HintShown, HintStats, HistoryCommand, HistoryError,
        HistoryResult, Hop, Host, HotKey, Increment, Inspect, Inspected, Intent, JournalPage,
        JournalPosition, JournalStart, KeepHint, KeyAccess, KeyBounds, KeyCacheInfo, KeyEvent,
        KeyFilter, KeyInfo, KeyLine, KeyPage, KeyQuery, KeyState, KeyTypes, KeyVersion, Keyed,
        KeysWanted, Kind, LaneCheck, LaneEnd, LaneSpec, LeaseCommand, LeaseInfo, Level, List,
        ListCommand, Listed, ListedNames, ListedSlot, LogBooks, LogStats, MEMBER_OVERHEAD,
        MESSAGES_BYTES_MAX, Mark, Member, MemberInfo, MemberLine, MemberPositions, Message,
        MessageRef, MetricLabel, NAME_BYTES_MAX, NameRange, Notification, Offer, OfferContent,
        Operation, Options, OtherFailure, Outcome, PREVIEW_BYTES_MAX, PROTOCOL_FAILURE_REASONS,
        PROTOCOL_KEYS, PROTOCOL_LIFETIMES, PROTOCOL_MAX, PROTOCOL_MIN, PROTOCOL_NAMES,
        PROTOCOL_OPERATIONS, PROTOCOL_REDIS_DISCOVERY, PROTOCOL_STORED_BESIDE, PROTOCOL_TTL_FIELD,
        PROTOCOL_TTLS, Page, PageLimits, PageRequest, Part, PartitionInfo, PartitionShown, Pass,
        PastMember, PastPage, Payload, PeerMessage, Place, PlacementInfo, PlainKey, PlanInfo,
        PlanShown, PlanWarning, PlannedLink, PlannedMember, PolicyList, PreparedWork, Proposed,
        ProposedChange, Publish, Purpose, Put, PutRef, PutReply, Question, RECIPIENTS_MAX,
        RECORD_BYTES, REPLY_BYTES_MAX, Read, ReadJournal, Reason, Receipt, Recipient, Recovering,
        RecoveryState, Refusal, Refused, Relay, RelayRef, Relayed, Renew, ReplicaInfo,
        ReplicaShown, ReplyBatch, ReplyBatchBuilder, Request, RequestOutcome, RequestSpec,
        RequiredRole, Requirement, Response, ResponseSpec, Results, RetiredDotsReport,
        RetiredDotsRequest, RevertOutcome, Reverted, RingInfo, RingMember, RingRequest, RingShown,
        RunCommand, SCRIPT_BYTES_MAX, SCRIPT_MEMORY_MAX, SLOW_MICROS, Scope, ScoreConditions,
        Script, ScriptBudget, ScriptEngine, ScriptFailure, ScriptReply, ScriptRun, ScriptShare,
        SeenRun, Selection, ShardProblems, SharedScripts, ShownValue, SiblingInfo, SiblingLine,
        SiblingList, SideEffect, SlotHashes, SlotPart, SlowRequest, Source, Sources, Status, Store,
        StoreReason, StoreRef, StoredLease, StuckCause, StuckCopy, Summary, SyncPage, TOP_MAX,
        TRANSACTION_MEMBERS_MAX, TRANSACTION_SLOTS_MAX, Time, Traffic, Transacted, Transaction,
        TransactionStep, Ttl, TypedKey, TypedKeyPage, UnreadableKey, Usual, UsualFetch,
        UsualFetched, UsualGet, UsualPut, UsualStore, ValueInfo, ValuePreview, ValueShown, Version,
        VersionPage, VersionPlace, WAIT_MS_MAX, WaitMessage, WantedSubscriptions, Watch, Watched,
        Way, Welcome, WireError, Write, WriteBatch, WriteKind, ZoneChange, ZoneInfo,
        bucket_of_channel, check_writer, decode, encode, encode_for, is_failure, is_intact,
        is_plain_reply, names_events_that_are_off, peek, seal, slot_of, split, split_raw,
        strip_failure_reason, ttl_of, with_ttl, writer_of,
    };
}

mod wire_control {
    use ringdove::wire::control::{
        Ballot, ChangeRequest, ControlMessage, Mark, RingId, Vote, Wanted,
    };
}

mod wire_datagram {
    use ringdove::wire::datagram::{
        Card, ClusterSize, Datagram, Expectation, FounderInfo, FoundingStage, Hello, JoinRefusal,
        MAX_DATAGRAM, MAX_IDS, MAX_NAME, MAX_SEEDS_SHOWN, MAX_SHARDS, NodeHistory, Past, Sighting,
        SoughtMember, Stage, frame,
    };
}

mod wire_gossip {
    use ringdove::wire::gossip::{
        BODY_BYTES, BUCKETS, Beat, BucketHashes, Claim, ContactInfo, Details, Digest, Digests,
        DiskSpace, DiskState, Disks, Errand, Essentials, FactVersion, Gossip, GossipHeader,
        HEAD_BYTES, Head, Heartbeat, IndirectProbe, LatestProbe, MAX_ACCUSERS, MAX_NOTICE_CODE,
        MAX_NOTICES, MemberDetails, MemberState, News, NoticeCode, Protocols, Pull, Rank, Root,
        StallCause, Stamp, fit, heartbeat_bytes, take_fitting,
    };
}

mod wire_legacy {
    use ringdove::wire::legacy::{
        fold_ttl, mark_access_denied, renewal_put, ring_change_refusal, split_remedy,
        strip_access_denied, unfold_ttl, upgrade,
    };
}

mod wire_literal {
    use ringdove::wire::literal::{
        Ancestry, ChangePlan, CorruptValue, Description, DiskFailed, DiskFull, HintsFull,
        InFlightLimit, KeyCacheInfo, KeyMemoryFull, KeyVersion, LeaseInfo, LevelTooHigh,
        NoMajority, NoReplicaReachable, PastMember, PlacementInfo, PlanWarning, Reverted,
        ScriptAbandoned, SerialTooLarge, ShownValue, TooFewAnswers, TooFewReplicasForRead,
        TooFewReplicasForWrite, TooFewReplicasInZone, TooLargeToWatch, TooManySiblings,
        TransactionTooLarge, UpgradeIncomplete, ValueTooLarge, WrongType, ZoneChange, ZoneInfo,
    };
}
