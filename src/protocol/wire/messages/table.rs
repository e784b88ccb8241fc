//! The table of requests: each kind states its properties here, once.
//!
//! - [`Request::spec`] is read by access control, admission, forwarding, the metrics and the
//!   client.
//! - [`Request::requirement`] names the protocol and the ring switch that a request needs.
//! - [`HeaderSpec::of`] is read where no body is decoded: on the fast path and in load shedding.
//! - [`Response::spec`] says how a request has ended.
//! - [`Payload::spec`] is read for all traffic between members, and has the epoch rule.
//!
//! Invariant: no match here has a catch-all arm, so a new kind does not compile until it has an
//! entry.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::causality::DotSet;
use crate::key::Key;
use crate::ring::steps::SettingChange;
use crate::wire::{
    Action, Answer, Basis, ChangeSet, ClusterAnswer, ClusterRequest, FeedCursor, Get, Kind, Level,
    Operation, Options, Outcome, Payload, PeerMessage, Put, Question, Read, Relay, Relayed,
    Request, Response, StoreReason, Write,
};

/// The properties of a client's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestSpec<'a> {
    /// The role that the client's token must have.
    pub role: RequiredRole,
    /// The data that the request is about. The token must cover it.
    pub scope: Scope<'a>,
    /// What the request may change, and so whether it is safe to retry.
    pub effect: SideEffect,
    /// The bytes of keys and values that the request holds while it is in flight.
    pub bytes: usize,
    /// The epoch in the frame of the request when a node forwards it.
    pub epoch: EpochRule,
    /// The label under which the metrics count the request.
    pub label: MetricLabel,
}

/// The role that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequiredRole {
    /// May read keys and look at the cluster.
    Read,
    /// May also write and delete.
    Write,
    /// May also change the ring.
    Admin,
}

impl fmt::Display for RequiredRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RequiredRole::Read => "read",
            RequiredRole::Write => "write",
            RequiredRole::Admin => "admin",
        })
    }
}

/// The data that a request is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope<'a> {
    /// One key. A replica of that key coordinates the request, and other nodes forward it.
    Key(Keyed<'a>),
    /// One bucket.
    Bucket(&'a str),
    /// All buckets.
    AllBuckets,
    /// The state of the cluster, which a token for any bucket may see.
    Cluster,
}

/// The fields that every request about one key has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keyed<'a> {
    /// The key.
    pub key: &'a Key,
    /// How many nodes must answer.
    pub level: Level,
    /// How long the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// Whether a node has forwarded the request.
    pub forwarded: bool,
    /// How the level is met.
    pub options: Options,
}

/// What a request may change. A request with an effect is sent again only after a failure, which
/// proves that it had none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SideEffect {
    /// Nothing, so the request may be retried or hedged at any node.
    None,
    /// Keys.
    Write {
        /// The operation ID by which a retry is recognised; 0 if there is none.
        operation: u128,
        /// Whether the caller may repeat the write after an unknown outcome, without replacing a
        /// value that was written in between.
        repeatable: bool,
    },
    /// The ring.
    Ring,
}

/// Which epoch the header of a frame names, and whether the receiver insists on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EpochRule {
    /// The epoch of the sender's ring.
    Ring,
    /// The epoch in which the slot's replica set last changed. The receiver accepts any.
    ReplicaSet,
    /// The epoch in which the slot's replica set last changed. The receiver declines the message if
    /// it knows another one, because its answer would count for a quorum of the wrong replica set.
    Fenced,
}

/// The value of the label `kind` in the metrics of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricLabel {
    /// A read of a key.
    Get,
    /// A write of a key.
    Put,
    /// A delete of a key.
    Delete,
    /// A question about the cluster, or a change of the ring.
    Question,
    /// A watch of a key, or a request for changes. Its duration includes the wait.
    Watch,
}

impl MetricLabel {
    /// All labels with their texts, in the order of the variants.
    pub const ALL: [(MetricLabel, &str); 5] = [
        (MetricLabel::Get, "get"),
        (MetricLabel::Put, "put"),
        (MetricLabel::Delete, "delete"),
        (MetricLabel::Question, "question"),
        (MetricLabel::Watch, "watch"),
    ];
}

impl Request {
    /// The properties of this request.
    #[inline]
    pub fn spec(&self) -> RequestSpec<'_> {
        match self {
            Request::Get(read) => get_spec(read),
            Request::Put(write) => put_spec(write),
            Request::Operation(operation) => operation_spec(operation),
            Request::Question(question) => question_spec(question),
            Request::Cluster(request) => cluster_spec(request),
        }
    }

    /// The same as [`RequestSpec::keyed`], without the cost of the other properties.
    #[inline]
    pub fn keyed(&self) -> Option<Keyed<'_>> {
        match self {
            Request::Get(read) => get_spec(read).keyed(),
            Request::Put(write) => put_spec(write).keyed(),
            Request::Operation(operation) => Some(operation_keyed(operation)),
            Request::Question(_) | Request::Cluster(_) => None,
        }
    }

    /// Whether the request is a serial operation, which needs a majority whatever its options are.
    pub fn is_serial(&self) -> bool {
        match self {
            Request::Operation(operation) => match &operation.action {
                Action::Commands(commands) => commands.is_serial,
                Action::Renew(_) | Action::Watch(_) => false,
            },
            Request::Get(_) | Request::Put(_) | Request::Question(_) | Request::Cluster(_) => false,
        }
    }
}

#[inline]
fn get_spec(Read { get, options }: &Read) -> RequestSpec<'_> {
    let Get { ref key, level, timeout_ms, forwarded, .. } = *get;
    RequestSpec {
        role: HeaderSpec::READ.role,
        scope: Scope::Key(Keyed { key, level, timeout_ms, forwarded, options: *options }),
        effect: SideEffect::None,
        bytes: key.as_bytes().len(),
        epoch: EpochRule::ReplicaSet,
        label: HeaderSpec::READ.label,
    }
}

#[inline]
fn put_spec(Write { put, options, .. }: &Write) -> RequestSpec<'_> {
    let Put { ref key, ref value, level, operation, timeout_ms, forwarded, .. } = *put;
    // A repeated overwrite would also replace what others wrote after the first attempt.
    let repeatable = put.basis != Basis::Overwrite;
    RequestSpec {
        role: HeaderSpec::WRITE.role,
        scope: Scope::Key(Keyed { key, level, timeout_ms, forwarded, options: *options }),
        effect: SideEffect::Write { operation, repeatable },
        bytes: key.as_bytes().len() + value.as_ref().map_or(0, |value| value.len()),
        epoch: EpochRule::ReplicaSet,
        label: if value.is_some() { HeaderSpec::WRITE.label } else { MetricLabel::Delete },
    }
}

#[inline]
fn operation_keyed(operation: &Operation) -> Keyed<'_> {
    let Operation { ref key, timeout_ms, forwarded, options, .. } = *operation;
    let level = match &operation.action {
        Action::Commands(commands) if !commands.writes() => commands.read,
        Action::Commands(_) | Action::Renew(_) | Action::Watch(_) => operation.level,
    };
    Keyed { key, level, timeout_ms, forwarded, options }
}

fn operation_spec(operation: &Operation) -> RequestSpec<'_> {
    let Operation { ref key, ref action, .. } = *operation;
    let scope = Scope::Key(operation_keyed(operation));
    match action {
        Action::Watch(watch) => RequestSpec {
            role: RequiredRole::Read,
            scope,
            effect: SideEffect::None,
            bytes: key.as_bytes().len()
                + watch.floor.len()
                + watch.blocked.as_ref().map_or(0, |it| it.sources.size()),
            epoch: EpochRule::ReplicaSet,
            label: MetricLabel::Watch,
        },
        Action::Renew(_) => RequestSpec {
            role: RequiredRole::Write,
            scope,
            // A renewal writes no value, so a repeated one replaces none.
            effect: SideEffect::Write { operation: 0, repeatable: true },
            bytes: key.as_bytes().len(),
            epoch: EpochRule::ReplicaSet,
            label: MetricLabel::Put,
        },
        Action::Commands(commands) => {
            let (bytes, epoch) = (key.as_bytes().len() + commands.size(), EpochRule::ReplicaSet);
            if commands.writes() {
                let repeatable = commands.is_repeatable();
                let effect = SideEffect::Write { operation: 0, repeatable };
                let erases = commands.history().is_some_and(|it| it.erases());
                return RequestSpec {
                    role: if erases { RequiredRole::Admin } else { RequiredRole::Write },
                    scope,
                    effect,
                    bytes,
                    epoch,
                    label: MetricLabel::Put,
                };
            }
            RequestSpec {
                role: RequiredRole::Read,
                scope,
                effect: SideEffect::None,
                bytes,
                epoch,
                label: MetricLabel::Get,
            }
        }
    }
}

fn question_spec(question: &Question) -> RequestSpec<'_> {
    let (role, scope, effect) = match question {
        Question::Explain { bucket, .. } => {
            (RequiredRole::Read, Scope::Bucket(bucket), SideEffect::None)
        }
        Question::Siblings { bucket, .. } | Question::Keys { bucket, .. } => {
            let scope = bucket.as_deref().map_or(Scope::AllBuckets, Scope::Bucket);
            (RequiredRole::Read, scope, SideEffect::None)
        }
        Question::Status
        | Question::Members
        | Question::Ring
        | Question::Doctor
        | Question::Plan { .. } => (RequiredRole::Read, Scope::Cluster, SideEffect::None),
        Question::Change { .. } | Question::Force { .. } => {
            (RequiredRole::Admin, Scope::AllBuckets, SideEffect::Ring)
        }
    };
    RequestSpec {
        role,
        scope,
        effect,
        bytes: 0,
        epoch: EpochRule::Ring,
        label: MetricLabel::Question,
    }
}

fn cluster_spec(request: &ClusterRequest) -> RequestSpec<'_> {
    let (role, scope, effect) = match request {
        // Policies name buckets, which a token for other buckets must not learn of. So does the
        // refusal of copies under which a policy would not work.
        ClusterRequest::Policies | ClusterRequest::Plan(ChangeSet { copies: Some(_), .. }) => {
            (RequiredRole::Read, Scope::AllBuckets, SideEffect::None)
        }
        ClusterRequest::Plan(_)
        | ClusterRequest::Placement
        | ClusterRequest::KeyCache
        | ClusterRequest::EarliestClock
        // Any Redis client can learn the bucket of a database, too.
        | ClusterRequest::RedisSettings
        | ClusterRequest::HistoryBytes => (RequiredRole::Read, Scope::Cluster, SideEffect::None),
        ClusterRequest::Keys(query) | ClusterRequest::SortedKeys { query, .. } => {
            let scope = query.bucket.as_deref().map_or(Scope::AllBuckets, Scope::Bucket);
            (RequiredRole::Read, scope, SideEffect::None)
        }
        ClusterRequest::Activity(query) => (RequiredRole::Read, query.scope(), SideEffect::None),
        ClusterRequest::Changes(query) => {
            return RequestSpec {
                role: RequiredRole::Read,
                scope: query.bucket.as_deref().map_or(Scope::AllBuckets, Scope::Bucket),
                effect: SideEffect::None,
                bytes: query.prefix.len() + query.cursor.as_ref().map_or(0, FeedCursor::size),
                epoch: EpochRule::Ring,
                label: MetricLabel::Watch,
            };
        }
        ClusterRequest::Delete(request) => {
            return RequestSpec {
                role: RequiredRole::Write,
                scope: Scope::Bucket(&request.bucket),
                effect: SideEffect::Write { operation: 0, repeatable: false },
                bytes: request.keys.iter().map(|key| key.len()).sum(),
                epoch: EpochRule::Ring,
                label: MetricLabel::Delete,
            };
        }
        // Applications turn notifications on by themselves, with the token that they write with.
        ClusterRequest::Change(SettingChange::Events { bucket, .. }) => {
            let scope = bucket.as_deref().map_or(Scope::AllBuckets, Scope::Bucket);
            (RequiredRole::Write, scope, SideEffect::Ring)
        }
        ClusterRequest::Change(_) | ClusterRequest::Apply { .. } => {
            (RequiredRole::Admin, Scope::AllBuckets, SideEffect::Ring)
        }
    };
    RequestSpec {
        role,
        scope,
        effect,
        bytes: 0,
        epoch: EpochRule::Ring,
        label: MetricLabel::Question,
    }
}

impl<'a> RequestSpec<'a> {
    /// The key and the fields that go with it, if a replica of that key coordinates the request.
    #[inline]
    pub fn keyed(&self) -> Option<Keyed<'a>> {
        match self.scope {
            Scope::Key(keyed) => Some(keyed),
            Scope::Bucket(_) | Scope::AllBuckets | Scope::Cluster => None,
        }
    }
}

/// What the header of a frame says about a client's request for one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeaderSpec {
    /// A role that is enough for any request of this frame kind.
    pub role: RequiredRole,
    /// The label under which the metrics count the request. A header does not tell deletes and
    /// operations from other writes.
    pub label: MetricLabel,
}

impl HeaderSpec {
    const READ: Self = HeaderSpec { role: RequiredRole::Read, label: MetricLabel::Get };
    const WRITE: Self = HeaderSpec { role: RequiredRole::Write, label: MetricLabel::Put };

    /// The properties of requests in frames of this kind. An overloaded node sheds these frames
    /// without decoding them. `None` for questions, and for frames that are not requests.
    #[inline]
    pub fn of(kind: Kind) -> Option<Self> {
        match kind {
            Kind::Get => Some(Self::READ),
            Kind::Put | Kind::Operation => Some(Self::WRITE),
            Kind::Question
            | Kind::Cluster
            | Kind::Policies
            | Kind::ClusterAnswer
            | Kind::Results
            | Kind::Watched
            | Kind::WriteBatch
            | Kind::Hello
            | Kind::Welcome
            | Kind::Refused
            | Kind::PutReply
            | Kind::GetReply
            | Kind::Failure
            | Kind::Answer
            | Kind::Store
            | Kind::KeepHint
            | Kind::Stored
            | Kind::Declined
            | Kind::Fetch
            | Kind::Fetched
            | Kind::Kept
            | Kind::Remember
            | Kind::StoredBeside
            | Kind::Relay
            | Kind::Relayed
            | Kind::Summary
            | Kind::SlotHashes
            | Kind::Ask
            | Kind::Page
            | Kind::ClocksWanted
            | Kind::Clocks
            | Kind::ClosingWanted
            | Kind::Closing
            | Kind::Inspect
            | Kind::Inspected
            | Kind::Count
            | Kind::Counted
            | Kind::List
            | Kind::Listed
            | Kind::Publish
            | Kind::ReadJournal
            | Kind::JournalPage
            | Kind::EndWait
            | Kind::Confirm
            | Kind::Confirmed
            | Kind::CommandBatch
            | Kind::ReplyBatch
            | Kind::Time
            | Kind::Copy
            | Kind::Activity
            | Kind::Control
            | Kind::Datagram => None,
        }
    }
}

/// The properties of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResponseSpec {
    /// How the request has ended.
    pub outcome: RequestOutcome,
    /// Whether the request has changed something, or may have.
    pub wrote: bool,
    /// Whether the response may be large. Such a response may be replaced by a failure, because its
    /// request had no effect and can be repeated.
    pub is_large: bool,
    /// Whether the request was served below its level.
    pub is_short: bool,
}

/// How a request has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestOutcome {
    /// The request was served.
    Ok,
    /// The request had no effect.
    Refused,
    /// The request may or may not have had an effect.
    Unknown,
}

impl RequestOutcome {
    /// All outcomes with their texts in the metrics, in the order of the variants.
    pub const ALL: [(RequestOutcome, &str); 3] = [
        (RequestOutcome::Ok, "ok"),
        (RequestOutcome::Refused, "refused"),
        (RequestOutcome::Unknown, "unknown"),
    ];
}

impl Response {
    /// The properties of this response.
    #[inline]
    pub fn spec(&self) -> ResponseSpec {
        let read = |is_large| ResponseSpec {
            outcome: RequestOutcome::Ok,
            wrote: false,
            is_large,
            is_short: false,
        };
        let write =
            |outcome| ResponseSpec { outcome, wrote: true, is_large: false, is_short: false };
        match self {
            Response::GetReply(reply) => ResponseSpec { is_short: reply.is_short(), ..read(true) },
            Response::PutReply(reply) => match reply.outcome {
                Outcome::Ok => {
                    ResponseSpec { is_short: reply.is_short(), ..write(RequestOutcome::Ok) }
                }
                Outcome::Unknown => write(RequestOutcome::Unknown),
            },
            Response::Answer(answer) => match answer {
                Answer::Explain(_) | Answer::Siblings(_) | Answer::Keys(_) => read(true),
                Answer::Status(_)
                | Answer::Members(_)
                | Answer::Ring(_)
                | Answer::Plan(_)
                | Answer::Doctor(_) => read(false),
                Answer::Changed(_) => write(RequestOutcome::Ok),
                Answer::Undecided(_) => write(RequestOutcome::Unknown),
            },
            Response::Results(results) => ResponseSpec {
                is_short: results.is_short,
                ..if results.wrote { write(RequestOutcome::Ok) } else { read(true) }
            },
            Response::Watched(watched) => {
                ResponseSpec { is_short: watched.is_short, ..read(watched.changed.is_some()) }
            }
            Response::Policies(_) => read(false),
            Response::ClusterAnswer(ClusterAnswer::Deleted(keys)) if !keys.unknown.is_empty() => {
                write(RequestOutcome::Unknown)
            }
            Response::ClusterAnswer(ClusterAnswer::Deleted(keys)) if !keys.deleted.is_empty() => {
                write(RequestOutcome::Ok)
            }
            Response::ClusterAnswer(answer) => read(matches!(
                answer,
                ClusterAnswer::Keys(_) | ClusterAnswer::Changes(_) | ClusterAnswer::Activity(_)
            )),
            Response::Failure(_) => {
                ResponseSpec { outcome: RequestOutcome::Refused, ..read(false) }
            }
        }
    }
}

/// The properties of a message between members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LaneSpec<'a> {
    /// The key that the message names. The frame must name the slot of that key.
    pub key: Option<&'a Key>,
    /// The epoch in the frame, and whether the receiver checks it.
    pub epoch: EpochRule,
    /// The work that the message belongs to.
    pub traffic: Traffic,
    /// Whether a congested lane may drop the message. That holds for values which their sender
    /// sends again by itself, or which anti-entropy brings later, for published messages, and
    /// for reports of activity.
    pub is_bulk: bool,
    /// The slot's clock, if the receiver takes covered dots that the message lacks as deleted. Such
    /// a message is ignored when it comes from a replica that lags behind the ring.
    pub replica_clock: Option<&'a DotSet>,
}

/// The work that a message between members belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// Requests of clients, with their hints and read repair.
    Requests,
    /// Anti-entropy. The metrics count its bytes separately.
    AntiEntropy,
    /// Nothing: members never send this message to each other.
    ClientsOnly,
}

impl<'a> LaneSpec<'a> {
    #[inline]
    fn new(key: Option<&'a Key>, epoch: EpochRule, traffic: Traffic) -> Self {
        LaneSpec { key, epoch, traffic, is_bulk: false, replica_clock: None }
    }
}

impl Payload {
    /// The properties of this message.
    #[inline]
    pub fn spec(&self) -> LaneSpec<'_> {
        match self {
            Payload::Request(request) => {
                let spec = request.spec();
                match spec.keyed() {
                    Some(keyed) => LaneSpec::new(Some(keyed.key), spec.epoch, Traffic::Requests),
                    None => LaneSpec::new(None, spec.epoch, Traffic::ClientsOnly),
                }
            }
            Payload::Response(response) => match response {
                Response::PutReply(_)
                | Response::GetReply(_)
                | Response::Results(_)
                | Response::Watched(_)
                | Response::Failure(_) => LaneSpec::new(None, EpochRule::Ring, Traffic::Requests),
                Response::Answer(_) | Response::Policies(_) | Response::ClusterAnswer(_) => {
                    LaneSpec::new(None, EpochRule::Ring, Traffic::ClientsOnly)
                }
            },
            Payload::Peer(message) => message.spec(),
            Payload::WriteBatch(batch) => {
                let epoch =
                    if batch.owed_to.is_some() { EpochRule::ReplicaSet } else { EpochRule::Fenced };
                LaneSpec::new(Some(&batch.key), epoch, Traffic::Requests)
            }
            Payload::Copy(_) => LaneSpec::new(None, EpochRule::Ring, Traffic::AntiEntropy),
            Payload::Wait(_) | Payload::Time(_) | Payload::Batched(_) => {
                LaneSpec::new(None, EpochRule::Ring, Traffic::Requests)
            }
            Payload::Publish(_) | Payload::Activity(_) => LaneSpec {
                is_bulk: true,
                ..LaneSpec::new(None, EpochRule::Ring, Traffic::Requests)
            },
            // The `Store` inside is fenced. A relay with another epoch still passes it on.
            Payload::Relay(Relay { store, .. }) | Payload::Relayed(Relayed { store, .. }) => {
                LaneSpec::new(Some(&store.key), EpochRule::ReplicaSet, Traffic::Requests)
            }
        }
    }
}

impl PeerMessage {
    /// The properties of this message.
    #[inline]
    pub fn spec(&self) -> LaneSpec<'_> {
        use EpochRule::{Fenced, ReplicaSet, Ring};
        use Traffic::{AntiEntropy, Requests};
        match self {
            PeerMessage::Store(store) => match store.reason {
                StoreReason::Write => LaneSpec::new(Some(&store.key), Fenced, Requests),
                // The answers to these count for no quorum.
                StoreReason::Hint | StoreReason::Repair | StoreReason::Sync => LaneSpec {
                    is_bulk: true,
                    ..LaneSpec::new(Some(&store.key), ReplicaSet, Requests)
                },
            },
            PeerMessage::KeepHint(hint) => LaneSpec::new(Some(&hint.key), ReplicaSet, Requests),
            PeerMessage::Fetch(fetch) => LaneSpec::new(Some(&fetch.key), Fenced, Requests),
            PeerMessage::Fetched(fetched) => LaneSpec {
                replica_clock: Some(&fetched.clock),
                ..LaneSpec::new(None, Ring, Requests)
            },
            PeerMessage::Inspect(inspect) => LaneSpec::new(Some(&inspect.key), Ring, Requests),
            PeerMessage::Stored
            | PeerMessage::StoredBeside(_)
            | PeerMessage::Kept
            | PeerMessage::Remember(_)
            | PeerMessage::Declined(_)
            | PeerMessage::Inspected(_)
            | PeerMessage::Count(_)
            | PeerMessage::Counted(_)
            | PeerMessage::List(_)
            | PeerMessage::Listed(_) => LaneSpec::new(None, Ring, Requests),
            PeerMessage::Summary(_)
            | PeerMessage::SlotHashes(_)
            | PeerMessage::ClocksWanted(_)
            | PeerMessage::Clocks(_)
            | PeerMessage::ClosingWanted(_)
            | PeerMessage::Closing(_)
            | PeerMessage::Ask(_) => LaneSpec::new(None, Ring, AntiEntropy),
            PeerMessage::Page(page) => LaneSpec {
                is_bulk: true,
                replica_clock: Some(&page.clock),
                ..LaneSpec::new(None, Ring, AntiEntropy)
            },
        }
    }

    /// The key that the message is about, if it names one.
    pub fn key(&self) -> Option<&Key> {
        self.spec().key
    }

    /// Whether the message belongs to anti-entropy.
    pub fn is_sync(&self) -> bool {
        self.spec().traffic == Traffic::AntiEntropy
    }

    /// Whether a congested lane may drop the message: see [`LaneSpec::is_bulk`].
    pub fn is_bulk(&self) -> bool {
        self.spec().is_bulk
    }
}
