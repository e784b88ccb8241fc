//! Every module, type, trait, function and constant that a release has exported.
//!
//! The test is that this file compiles. To rename an item, add its alias to `src/protocol/aliases.rs`.

#![allow(unused_imports, reason = "the imports are the test")]

mod causality {
    use ringdove::causality::{
        Actor, Applied, Bases, ContextError, Dead, Delta, Dot, DotSet, Entry, ListedTwice, Meta,
        Resolve, Runs, Secret, Seen, Unresolved, UsualValue, Value, is_live, join, open_context,
        open_usual, put_token, seal_context,
    };
}

mod causality_lifetime {
    use ringdove::causality::lifetime::{join, split};
}

#[cfg(feature = "cli")]
mod cli {
    use ringdove::cli::{Cli, Exit, main};
}

mod client {
    use ringdove::client::{
        Client, ClientError, ClientOptions, GetRequest, Got, NotStable, Pending, PutDone,
        PutRequest, StableRequest, Tried, Unknown,
    };
}

mod control {
    use ringdove::control::{
        Ask, ConfigError, Control, ControlConfig, ControlState, Draft, Effect, Event, Former,
        Ignored, Moved, Now, Outcome, Proposal, Route, SECURE, Secrecy,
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
        BUCKET_BYTES_MAX, DEFAULT_BUCKET, KEY_BYTES_MAX, Key, KeyError, VALUE_BYTES_MAX,
    };
}

mod resp {
    use ringdove::resp::{
        Arguments, COMMAND_BYTES_MAX, Change, Figures, Login, Parsed, Parser, ProtocolError,
        Request, Session, Settings,
    };
}

mod ring {
    use ringdove::ring::{
        Away, Change, ClusterId, Epoch, Liveness, MAX_NAME, Member, MemberNumber, NoSuchSlot,
        NodeId, PARTITIONS_PER_MEMBER, Partition, Peer, REVOKED_MAX, Ring, RingError, SLOTS,
        Settings, Slot, Token, View, enough, found, is_name,
    };
}

mod ring_planner {
    use ringdove::ring::planner::{Planned, Target, ideal, plan};
}

mod ring_preview {
    use ringdove::ring::preview::{Link, Preview, Share, preview, shares_zone};
}

mod ring_steps {
    use ringdove::ring::steps::{
        Limits, Newcomer, Progress, Refused, Report, RingChange, Stage, Verdict, Wish, advance,
        apply_changes, list_dead, plan_around, rows_follow, set_goals, wish,
    };
}

mod rt {
    use ringdove::rt::{
        StopSignals, Task, TcpListener, TcpStream, TimedOut, UdpSocket, block_on, blocking,
        connect, end_when_gone, end_when_unheard, into_std, resolve, sleep, spawn, timeout,
    };
}

mod rules {
    use ringdove::rules::{Rule, all_hold, holds};
}

mod security {
    use ringdove::security::{
        Buckets, ClusterSecret, Credentials, Grant, PrivateFileError, Role, SECRET_PREFIX,
        SecretError, SecretId, Secrets, TOKEN_PREFIX, Token, TokenError, authority_pem,
        number_text, read_private, typed_number,
    };
}

mod server {
    use ringdove::server::{
        DEFAULT_PORT, Fronts, Limits, Links, Metrics, Node, NodeConfig, StartError, SyncMode,
        back_up, cost, describe_note, ran_alone, restore, verify,
    };
}

mod shard {
    use ringdove::shard::{
        Effect, Event, Gathered, Metrics, Now, Origin, Posts, Sender, Shard, ShardConfig, To,
        merge_pages,
    };
}

mod shard_event {
    use ringdove::shard::event::{Effect, Event, Gathered, Now, Origin};
}

mod storage {
    use ringdove::storage::{
        BackedUp, BackupError, BackupWriter, Batch, Body, CannotMove, Checked, CheckedLog,
        Compacted, Counters, Damage, DirectoryError, Disk, DiskCall, DiskRead, Examine, Expiry,
        Extract, Fault, FileName, Found, Going, HintHead, HintId, Indexed, Life, LifeEnd, Live,
        LogEnd, MakeHandle, Manifest, MemoryDisk, MemoryMake, MemorySync, Notes, Opened, Options,
        Origin, Page, PageError, Place, Position, PreviousRun, ReadResult, RealDisk, RealMake,
        RealSync, RestoreFile, RunEnd, Salvaged, SegmentJob, SegmentMade, Store, StoreError,
        SyncHandle, SyncJob, Ticket, Wanted, Witness, Written, check, check_log, dump, free_bytes,
        is_foreign, key_file_bytes, lacks_room, note_end, require_empty, restore, salvage,
    };
}

mod types {
    use ringdove::types::{Run, RunState};
}

mod wire {
    use ringdove::wire::{
        Answer, Ask, BadWriter, Basis, Caller, Changed, Clocks, ClocksWanted, Closing,
        ClosingWanted, Count, Counted, Decline, Explanation, FLAG_FORWARDED, FLAG_OVERWRITES,
        FRAME_BYTES_MAX, Failure, FailureCode, Fetch, Fetched, Finding, Frame, GLIMPSE_BYTES_MAX,
        Get, GetReply, Glimpse, Greeting, HEADER_BYTES, Header, Hello, HintBooks, HintShown, Host,
        Inspect, Inspected, KeepHint, KeyLine, KeyPage, KeysWanted, Kind, Level, List, Listed,
        ListedSlot, LogBooks, MemberLine, Message, NAME_BYTES_MAX, Outcome, PROTOCOL_KEYS,
        PROTOCOL_LIFETIMES, PROTOCOL_MAX, PROTOCOL_MIN, PROTOCOL_NAMES, Page, Part, PartitionShown,
        Pass, PeerMessage, PlanShown, PlannedLink, PlannedMember, Proposed, Purpose, Put, PutReply,
        Question, Reason, Recovering, Refusal, Refused, ReplicaShown, RingMember, RingShown,
        ScriptRun, SeenRun, SiblingLine, SiblingList, SlotHashes, Source, Status, Store, Summary,
        SyncPage, Usual, UsualFetch, UsualFetched, UsualGet, UsualPut, UsualStore, ValueShown, Way,
        Welcome, WireError, check_writer, decode, encode, encode_for, is_failure, is_intact, peek,
        seal, slot_of, split, split_raw, ttl_of, with_ttl, writer_of,
    };
}

mod wire_control {
    use ringdove::wire::control::{Ballot, ControlMessage, Mark, Vote, Wanted};
}

mod wire_datagram {
    use ringdove::wire::datagram::{
        Card, Datagram, Hello, MAX_DATAGRAM, MAX_IDS, MAX_NAME, MAX_SEEDS_SHOWN, MAX_SHARDS, Past,
        Stage,
    };
}

mod wire_gossip {
    use ringdove::wire::gossip::{
        BODY_BYTES, BUCKETS, Beat, Claim, Details, Digest, Digests, Disks, Errand, Essentials,
        Gossip, HEAD_BYTES, Head, MAX_ACCUSERS, News, Pull, Rank, Root, Stamp, fit,
    };
}
