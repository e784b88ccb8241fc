//! The fields and variants of the released types that `client`, `server`, `key` and `rt` name.
//!
//! Programs build these structs with literals and match these enums exhaustively. Each function
//! here stops compiling if its type gains or loses a field or variant, or becomes non-exhaustive.
//! The messages between members (`PeerMessage`) and the inside of a `View` are not covered.

#![allow(clippy::unneeded_wildcard_pattern, reason = "naming a field shows that it still exists")]
#![allow(dead_code, reason = "compiling is the test")]
// The name of a variant that is gone would match everything.
#![deny(non_snake_case, unreachable_patterns)]

use ringdove::{
    causality, client, control, fields, key, ring, rt, security, server, storage, wire,
};

fn causality_dot(causality::Dot { actor: _, counter: _ }: causality::Dot) {}

fn causality_meta(
    causality::Meta { operation: _, stamp: _, writer: _, ttl_ms: _, context: _ }: causality::Meta,
) {
}

fn causality_value(causality::Value { meta: _, bytes: _ }: causality::Value) {}

fn client_acquisition<T>(value: client::Acquisition<T>) {
    use client::Acquisition::*;
    match value {
        Acquired(_) | Held(_) => {}
    }
}

fn client_amount(value: client::Amount) {
    use client::Amount::*;
    match value {
        Decimal(_) | Score(_) => {}
    }
}

fn client_bad_writer(value: client::BadWriter) {
    use client::BadWriter::*;
    match value {
        NoLifetime | LongName { len: _, most: _ } => {}
    }
}

fn client_client_error(value: client::ClientError) {
    use client::ClientError::*;
    match value {
        Unreachable { tried: _ }
        | Refused(_)
        | Invalid(_)
        | Unknown(_)
        | NotStable(_)
        | Undecided(_)
        | Timeout { after: _ }
        | Broken(_)
        | Protocol(_) => {}
    }
}

fn client_client_options(
    client::ClientOptions { name: _, timeout: _, connect_timeout: _ }: client::ClientOptions,
) {
}

fn client_content(value: client::Content) {
    use client::Content::*;
    match value {
        Bytes(_) | Score(_) => {}
    }
}

fn client_data_type(value: client::DataType) {
    use client::DataType::*;
    match value {
        String | Hash | Set | SortedSet => {}
    }
}

fn client_feed_event(value: client::FeedEvent) {
    use client::FeedEvent::*;
    match value {
        Started { cursor: _, .. }
        | Changed { keys: _, cursor: _, has_more: _, missing: _, .. }
        | Reset { cursor: _, .. } => {}
    }
}

fn client_got(
    client::Got { values: _, omitted: _, context: _, answered: _, needed: _, source: _ }: client::Got,
) {
}

fn client_lease_renewal(value: client::LeaseRenewal) {
    use client::LeaseRenewal::*;
    match value {
        Renewed(_) | Ended(_) => {}
    }
}

fn client_not_stable(
    client::NotStable { done: _, after: _, lacking: _, why: _ }: client::NotStable,
) {
}

fn client_put_done(
    client::PutDone {
        outcome: _,
        dot: _,
        context: _,
        owners: _,
        fallbacks: _,
        needed: _,
        siblings: _,
        operation: _,
    }: client::PutDone,
) {
}

fn client_required_role(value: client::RequiredRole) {
    use client::RequiredRole::*;
    match value {
        Read | Write | Admin => {}
    }
}

fn client_tried(client::Tried { endpoint: _, why: _ }: client::Tried) {}

fn client_unknown(
    client::Unknown { operation: _, why: _, reply: _, repeatable: _ }: client::Unknown,
) {
}

fn client_version_place(client::VersionPlace { written_at: _, dot: _ }: client::VersionPlace) {}

fn control_config_error(control::ConfigError(_): control::ConfigError) {}

fn fields_malformed(fields::Malformed(_): fields::Malformed) {}

fn key_key_error(value: key::KeyError) {
    use key::KeyError::*;
    match value {
        Empty | TooLong(_) | Bucket(_) => {}
    }
}

fn ring_cluster_id(ring::ClusterId(_): ring::ClusterId) {}

fn ring_member_number(ring::MemberNumber(_): ring::MemberNumber) {}

fn ring_node_id(ring::NodeId(_): ring::NodeId) {}

fn ring_token(ring::Token(_): ring::Token) {}

fn rt_timed_out(rt::TimedOut: rt::TimedOut) {}

fn security_token_error(value: security::TokenError) {
    use security::TokenError::*;
    match value {
        Prefix | Altered | Foreign | Clock | Expired | Revoked | Buckets(_) => {}
    }
}

fn server_fronts(server::Fronts { native: _, http: _, redis: _ }: server::Fronts) {}

fn server_limits(server::Limits { requests: _, request_bytes: _, hint_bytes: _ }: server::Limits) {}

fn server_metrics(
    server::Metrics {
        rounds: _,
        reads: _,
        writes: _,
        bytes_in: _,
        bytes_out: _,
        client_frames: _,
        lane_frames: _,
        frames_out: _,
        sync_bytes_out: _,
        frames_lost: _,
        appends: _,
        syncs: _,
        handoffs: _,
        wakes: _,
        lanes_lost: _,
        clients_let_in: _,
        clients_refused: _,
    }: server::Metrics,
) {
}

fn server_node_config(
    server::NodeConfig {
        listen: _,
        advertise: _,
        data: _,
        seeds: _,
        name: _,
        zone: _,
        copies: _,
        shards: _,
        sync: _,
        fronts: _,
        hosts: _,
        secret_file: _,
        tls_cert: _,
        tls_key: _,
        limits: _,
        key_memory: _,
        segment_bytes: _,
        pages: _,
        restored: _,
        keep_id: _,
        salvage: _,
        links: _,
    }: server::NodeConfig,
) {
}

fn server_start_error(value: server::StartError) {
    use server::StartError::*;
    match value {
        Config(_)
        | Secret(_)
        | Directory(_)
        | CopyInUse { dir: _, page: _ }
        | Page { page: _, why: _ }
        | Notes { dir: _, why: _ }
        | Control(_)
        | Shards { wanted: _, has: _ }
        | Store { shard: _, why: _ }
        | Listen { addr: _, why: _ }
        | Random(_)
        | System(_) => {}
    }
}

fn server_sync_mode(value: server::SyncMode) {
    use server::SyncMode::*;
    match value {
        Always | Interval(_) | Os => {}
    }
}

fn storage_backed_up(
    storage::BackedUp { dir: _, manifest: _, linked: _, copied: _ }: storage::BackedUp,
) {
}

fn storage_backup_error(value: storage::BackupError) {
    use storage::BackupError::*;
    match value {
        NotEmpty(_)
        | InUse(_)
        | Mounted(_)
        | NotData(_)
        | Foreign { dir: _, why: _ }
        | NoManifest(_)
        | Note(_)
        | Directory(_)
        | Log { dir: _, why: _ }
        | Io { path: _, why: _ } => {}
    }
}

fn storage_batch(storage::Batch(_): storage::Batch) {}

fn storage_checked(
    storage::Checked { manifest: _, logs: _, keys: _, damage: _ }: storage::Checked,
) {
}

fn storage_damage(storage::Damage { file: _, offset: _, why: _, keys: _ }: storage::Damage) {}

fn storage_directory_error(value: storage::DirectoryError) {
    use storage::DirectoryError::*;
    match value {
        InUse { dir: _ } | Io { dir: _, why: _ } => {}
    }
}

fn storage_log_end(storage::LogEnd { batch: _, link: _ }: storage::LogEnd) {}

fn storage_origin(storage::Origin { node: _, name: _, cluster: _, time: _ }: storage::Origin) {}

fn storage_store_error(value: storage::StoreError) {
    use storage::StoreError::*;
    match value {
        Io(_)
        | Damaged { file: _, offset: _, why: _ }
        | Foreign { file: _, offset: _, what: _ }
        | Rotten(_)
        | Poisoned(_) => {}
    }
}

fn wire_answer(value: wire::Answer) {
    use wire::Answer::*;
    match value {
        Explain(_) | Siblings(_) | Keys(_) | Status(_) | Members(_) | Ring(_) | Plan(_)
        | Changed(_) | Undecided(_) | Doctor(_) => {}
    }
}

fn wire_basis(value: wire::Basis) {
    use wire::Basis::*;
    match value {
        Blind | Overwrite | Context(_) => {}
    }
}

fn wire_caller(wire::Caller { node: _, cluster: _, member: _, to: _ }: wire::Caller) {}

fn wire_changed(wire::Changed { epoch: _, changed: _, partitions: _, paused: _ }: wire::Changed) {}

fn wire_explanation(
    wire::Explanation {
        bucket: _,
        key: _,
        token: _,
        slot: _,
        owners: _,
        replicas: _,
        missing: _,
        names: _,
    }: wire::Explanation,
) {
}

fn wire_failure(wire::Failure { code: _, message: _ }: wire::Failure) {}

fn wire_failure_code(value: wire::FailureCode) {
    use wire::FailureCode::*;
    match value {
        Refused | BadContext | LevelNotMet | Overloaded | TooManySiblings | ReadOnly | DiskFull
        | Damaged | NotReady | NotYet => {}
    }
}

fn wire_finding(
    wire::Finding { grade: _, code: _, what: _, since_ms: _, members: _, next: _ }: wire::Finding,
) {
}

fn wire_get(wire::Get { key: _, floor: _, level: _, timeout_ms: _, forwarded: _ }: wire::Get) {}

fn wire_get_reply(
    wire::GetReply { values: _, omitted: _, context: _, answered: _, needed: _, source: _ }: wire::GetReply,
) {
}

fn wire_hello(
    wire::Hello { protocol_min: _, protocol_max: _, purpose: _, patience_ms: _, token: _ }: wire::Hello,
) {
}

fn wire_hint_books(
    wire::HintBooks { created: _, delivered: _, superseded: _, pending: _ }: wire::HintBooks,
) {
}

fn wire_hint_shown(wire::HintShown { owed_to: _, dots: _, values: _ }: wire::HintShown) {}

fn wire_key_line(wire::KeyLine { bucket: _, key: _, siblings: _ }: wire::KeyLine) {}

fn wire_key_page(wire::KeyPage { keys: _, next: _, missing: _ }: wire::KeyPage) {}

fn wire_level(value: wire::Level) {
    use wire::Level::*;
    match value {
        One | Quorum | All | Count(_) => {}
    }
}

fn wire_log_books(
    wire::LogBooks { bytes: _, live: _, written: _, moved: _, free: _ }: wire::LogBooks,
) {
}

fn wire_member_line(
    wire::MemberLine {
        name: _,
        id: _,
        addr: _,
        zone: _,
        state: _,
        leader: _,
        me: _,
        number: _,
        share_percent: _,
        seen_ms: _,
        note: _,
        weight: _,
    }: wire::MemberLine,
) {
}

fn wire_message(value: wire::Message) {
    use wire::Message::*;
    match value {
        Put(_) | PutReply(_) | Get(_) | GetReply(_) | Failure(_) | Question(_) | Answer(_)
        | Peer(_) => {}
    }
}

fn wire_outcome(value: wire::Outcome) {
    use wire::Outcome::*;
    match value {
        Ok | Unknown => {}
    }
}

fn wire_partition_shown(
    wire::PartitionShown { first: _, slots: _, owners: _, change: _, goal: _, former: _, since: _ }: wire::PartitionShown,
) {
}

fn wire_pass(wire::Pass(_): wire::Pass) {}

fn wire_plan_shown(
    wire::PlanShown {
        epoch: _,
        copies: _,
        members: _,
        links: _,
        partitions: _,
        partitions_after: _,
        rows: _,
        rows_at_risk: _,
        zones_shared: _,
        under_way: _,
        basis: _,
        manual: _,
    }: wire::PlanShown,
) {
}

fn wire_planned_link(wire::PlannedLink { from: _, to: _, slots: _ }: wire::PlannedLink) {}

fn wire_planned_member(
    wire::PlannedMember {
        name: _,
        zone: _,
        weight: _,
        fate: _,
        slots: _,
        slots_after: _,
        copies: _,
        sends: _,
        down: _,
    }: wire::PlannedMember,
) {
}

fn wire_proposed(value: wire::Proposed) {
    use wire::Proposed::*;
    match value {
        Join { zone: _, weight: _ }
        | Leave { member: _, lost: _ }
        | Replace { member: _, zone: _, with: _, lost: _ }
        | Weight { member: _, weight: _ }
        | Zone { member: _, zone: _ }
        | Rebalance
        | Manual(_)
        | Revoke { tokens: _, only: _ }
        | Pause
        | Resume
        | Abort => {}
    }
}

fn wire_purpose(value: wire::Purpose) {
    use wire::Purpose::*;
    match value {
        Client { name: _ }
        | Lane { from: _, shard: _, shards: _, to_shard: _ }
        | Control { from: _ } => {}
    }
}

fn wire_put(
    wire::Put {
        key: _,
        value: _,
        basis: _,
        level: _,
        strict: _,
        operation: _,
        again: _,
        writer: _,
        timeout_ms: _,
        forwarded: _,
    }: wire::Put,
) {
}

fn wire_put_reply(
    wire::PutReply {
        outcome: _,
        dot: _,
        context: _,
        owners: _,
        fallbacks: _,
        needed: _,
        siblings: _,
    }: wire::PutReply,
) {
}

fn wire_question(value: wire::Question) {
    use wire::Question::*;
    match value {
        Explain { bucket: _, key: _ }
        | Siblings { bucket: _, limit: _ }
        | Keys { bucket: _, prefix: _, after: _, limit: _ }
        | Status
        | Members
        | Ring
        | Plan { changes: _ }
        | Change { basis: _, changes: _ }
        | Force { left: _ }
        | Doctor => {}
    }
}

fn wire_refusal(value: wire::Refusal) {
    use wire::Refusal::*;
    match value {
        Protocol | OtherCluster | UnknownMember | OtherNode | NoSuchShard | TooMany | NotReady
        | Malformed | Other => {}
    }
}

fn wire_refused(wire::Refused { why: _, message: _ }: wire::Refused) {}

fn wire_replica_shown(
    wire::ReplicaShown {
        member: _,
        name: _,
        owner: _,
        clock: _,
        residual: _,
        values: _,
        replaced: _,
        hints: _,
    }: wire::ReplicaShown,
) {
}

fn wire_ring_member(wire::RingMember { name: _, weight: _, fair: _, staged: _ }: wire::RingMember) {
}

fn wire_ring_shown(
    wire::RingShown { epoch: _, copies: _, partitions: _, paused: _, manual: _, members: _ }: wire::RingShown,
) {
}

fn wire_sibling_line(wire::SiblingLine { bucket: _, key: _, siblings: _ }: wire::SiblingLine) {}

fn wire_sibling_list(wire::SiblingList { keys: _, more: _, missing: _ }: wire::SiblingList) {}

fn wire_source(value: wire::Source) {
    use wire::Source::*;
    match value {
        Owners | Hints | Recovering => {}
    }
}

fn wire_status(
    wire::Status {
        cluster_id: _,
        health: _,
        epoch: _,
        members: _,
        members_up: _,
        copies: _,
        partitions: _,
        partitions_whole: _,
        partitions_degraded: _,
        partitions_unavailable: _,
        survives: _,
        moves: _,
        hints_pending: _,
        conflicts: _,
        keys: _,
        bytes: _,
        missing: _,
        node: _,
        node_hints: _,
        node_copied: _,
        node_log: _,
        node_disk_full_in_s: _,
        waiting: _,
        sentences: _,
    }: wire::Status,
) {
}

fn wire_value_shown(
    wire::ValueShown {
        dot: _,
        via: _,
        written_by: _,
        operation: _,
        written_at_ms: _,
        expires_at_ms: _,
        saw: _,
        context: _,
        head: _,
        len: _,
    }: wire::ValueShown,
) {
}

fn wire_welcome(
    wire::Welcome { protocol: _, node: _, name: _, cluster: _, member: _, shards: _, serving: _ }: wire::Welcome,
) {
}

fn wire_wire_error(value: wire::WireError) {
    use wire::WireError::*;
    match value {
        TooLarge { bytes: _ }
        | Checksum { expected: _, found: _ }
        | UnknownKind(_)
        | UnknownFlags { kind: _, flags: _ }
        | NoSuchSlot(_)
        | Body { kind: _, why: _ }
        | Pack { kind: _, why: _ }
        | OutOfPlace { kind: _ } => {}
    }
}
