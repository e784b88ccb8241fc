//! What frames carry, by direction: requests, responses, and the traffic between members.
//!
//! Invariant: these enums are exhaustive, so that the compiler finds every place that must handle a
//! new variant. Not here: the properties of each variant (`table`), and its bytes (`codec`).

use crate::wire::{
    Action, Answer, BatchedMessage, ClusterAnswer, ClusterRequest, CopyMessage, FailureReason, Get,
    GetReply, Kind, Operation, Options, PeerMessage, PolicyList, Publish, Put, PutReply, Question,
    Read, Relay, Relayed, Results, Time, WAIT_MS_MAX, WaitMessage, Watched, Write, WriteBatch,
};

/// What a client asks of a node, or what a node forwards to a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Writes or deletes one key.
    Put(Write),
    /// Reads one key.
    Get(Read),
    /// Asks about the cluster or the history of a key, or changes the ring.
    Question(Question),
    /// Does anything else with one key.
    Operation(Operation),
    /// Lists or changes settings of the cluster, or lists keys or their changes.
    Cluster(ClusterRequest),
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation for each response")]
pub enum Response {
    /// The outcome of a write that had, or may have had, an effect.
    PutReply(PutReply),
    /// The result of a read.
    GetReply(GetReply),
    /// The answer to a question.
    Answer(Answer),
    /// The bucket policies.
    Policies(PolicyList),
    /// A plan, the copies and zones, keys with their types, or a page of changes.
    ClusterAnswer(ClusterAnswer),
    /// The results of commands.
    Results(Results),
    /// The answer to a watch.
    Watched(Watched),
    /// The request had no effect.
    Failure(FailureReason),
}

/// Anything that travels on a lane between two members.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation for each frame")]
pub enum Payload {
    /// A request that is forwarded to a replica.
    Request(Request),
    /// The response to a forwarded request.
    Response(Response),
    /// A message of replication, anti-entropy or inspection.
    Peer(PeerMessage),
    /// A write from another zone, which the receiver also passes on.
    Relay(Relay),
    /// A write that a relay has passed on.
    Relayed(Relayed),
    /// The deltas that commands have made.
    WriteBatch(WriteBatch),
    /// A confirmation, or commands that are passed on as their clients have sent them.
    Batched(BatchedMessage),
    /// A message for subscribers. The server delivers it, and no shard sees it.
    Publish(Publish),
    /// A message about a watch or the feed.
    Wait(WaitMessage),
    /// The sender's hybrid logical clock.
    Time(Time),
    /// A step in copying a large frame, or a report on a copy.
    Copy(CopyMessage),
    /// A question about the receiver's clients, or its answer. No shard sees it.
    Activity(Box<crate::wire::ActivityMessage>),
}

impl Payload {
    /// The kind of its frame.
    pub fn kind(&self) -> Kind {
        match self {
            Payload::Request(request) => request.kind(),
            Payload::Response(response) => response.kind(),
            Payload::Peer(message) => message.kind(),
            Payload::Relay(_) => Kind::Relay,
            Payload::Relayed(_) => Kind::Relayed,
            Payload::WriteBatch(_) => Kind::WriteBatch,
            Payload::Batched(message) => message.kind(),
            Payload::Publish(_) => Kind::Publish,
            Payload::Time(_) => Kind::Time,
            Payload::Copy(_) => Kind::Copy,
            Payload::Activity(_) => Kind::Activity,
            Payload::Wait(message) => message.kind(),
        }
    }
}

/// The fields of a request about a key that change on its way to a replica.
#[derive(Debug)]
pub struct Hop<'a> {
    /// How long the sender waits, in milliseconds.
    pub timeout_ms: &'a mut u32,
    /// Whether a node has forwarded the request. A request is forwarded at most once.
    pub forwarded: &'a mut bool,
}

impl Request {
    /// Removes the age from the retry of a plain write, because protocol 11 cannot carry it.
    #[inline]
    pub fn drop_age(&mut self) {
        match self {
            Request::Put(write) => write.age_ms = None,
            Request::Get(_)
            | Request::Operation(_)
            | Request::Question(_)
            | Request::Cluster(_) => {}
        }
    }

    /// The fields that a retry or a forwarding node changes. Requests without a key have none.
    #[inline]
    pub fn hop_mut(&mut self) -> Option<Hop<'_>> {
        match self {
            Request::Put(Write { put: Put { timeout_ms, forwarded, .. }, .. })
            | Request::Get(Read { get: Get { timeout_ms, forwarded, .. }, .. })
            | Request::Operation(Operation { timeout_ms, forwarded, .. }) => {
                Some(Hop { timeout_ms, forwarded })
            }
            Request::Question(_) | Request::Cluster(_) => None,
        }
    }

    /// How long the request may wait for a change, in milliseconds, in addition to its timeout.
    /// `None` for the kinds of requests that never wait.
    #[inline]
    pub fn wait_ms(&self) -> Option<u32> {
        let wait_ms = match self {
            Request::Operation(operation) => match &operation.action {
                Action::Watch(watch) => watch.wait_ms,
                Action::Renew(_) | Action::Commands(_) => return None,
            },
            Request::Cluster(ClusterRequest::Changes(query)) => query.wait_ms,
            Request::Put(_) | Request::Get(_) | Request::Question(_) | Request::Cluster(_) => {
                return None;
            }
        };
        Some(wait_ms.min(WAIT_MS_MAX))
    }

    /// Shortens the wait for a change to this many milliseconds, if it is longer. A front calls
    /// this with the time that the caller's token has left.
    pub fn limit_wait(&mut self, most_ms: u64) {
        let wait_ms = match self {
            Request::Operation(operation) => match &mut operation.action {
                Action::Watch(watch) => &mut watch.wait_ms,
                Action::Renew(_) | Action::Commands(_) => return,
            },
            Request::Cluster(ClusterRequest::Changes(query)) => &mut query.wait_ms,
            Request::Put(_) | Request::Get(_) | Request::Question(_) | Request::Cluster(_) => {
                return;
            }
        };
        *wait_ms = u32::try_from(most_ms).unwrap_or(u32::MAX).min(*wait_ms);
    }

    /// How the request meets its level. Requests without a key have no options.
    #[inline]
    pub fn options(&self) -> Options {
        self.keyed().map_or(Options::NONE, |keyed| keyed.options)
    }

    /// The options, if the request is about a key.
    #[inline]
    pub fn options_mut(&mut self) -> Option<&mut Options> {
        match self {
            Request::Put(Write { options, .. })
            | Request::Get(Read { options, .. })
            | Request::Operation(Operation { options, .. }) => Some(options),
            Request::Question(_) | Request::Cluster(_) => None,
        }
    }

    /// The request with these options, if it is about a key.
    #[must_use]
    pub fn with_options(mut self, options: Options) -> Self {
        if let Some(own) = self.options_mut() {
            *own = options;
        }
        self
    }
}

impl From<Get> for Request {
    /// A read without options.
    fn from(get: Get) -> Self {
        Request::Get(get.into())
    }
}

impl From<Put> for Request {
    /// A write without a TTL and without options.
    fn from(put: Put) -> Self {
        Request::Put(put.into())
    }
}

impl From<Request> for Payload {
    fn from(request: Request) -> Self {
        Payload::Request(request)
    }
}

impl From<Response> for Payload {
    fn from(response: Response) -> Self {
        Payload::Response(response)
    }
}

impl From<PeerMessage> for Payload {
    fn from(message: PeerMessage) -> Self {
        Payload::Peer(message)
    }
}

impl From<BatchedMessage> for Payload {
    fn from(message: BatchedMessage) -> Self {
        Payload::Batched(message)
    }
}

impl From<CopyMessage> for Payload {
    fn from(message: CopyMessage) -> Self {
        Payload::Copy(message)
    }
}

impl From<WaitMessage> for Payload {
    fn from(message: WaitMessage) -> Self {
        Payload::Wait(message)
    }
}
