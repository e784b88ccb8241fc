//! Stands between the clients of a node and one of its shards, for the requests about documents.
//!
//! ```text
//! write ─ annotate ─▶ shard ─▶ reply ─ add the base ─▶ client
//!           ▲           └ too many siblings ─▶ read ─ merge ─▶ write them as one ─┐
//!           └─────────────────────────────────────────────────────────────────────┘
//! read ─▶ shard ─▶ reply ─ merge ─▶ client
//! explain ─▶ read ─ find the conflicts ─▶ the question ─▶ client
//! ```
//!
//! Siblings are *collapsed* into one only for a write that waits. A collapse in the background could
//! race with a delete, and bring back a document that no client has changed.
//!
//! Invariant: a client's request has at most one request in the shard, which has the same origin. Not
//! here: the states and the history that commands read, which their coordinator merges.

use std::hash::Hash;
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{PROTOCOL_MIN, Ring};
use ringdove_protocol::wire::{
    Action, Answer, Basis, Commands, Consistency, Explanation, FailureCode, FailureReason,
    FieldConflict, Get, Outcome, Put, Question, Read, Request, Response, WHOLE_DOCUMENT, Write,
};

use super::messages::{
    add_base, annotated, collapsed, conflicts_in, merge_reply, prepare_command, refused, shorten,
    with_texts,
};

/// How long an explanation waits for the read that finds its conflicts.
const CONFLICTS_TIMEOUT_MS: u32 = 2_000;

/// What a step needs to know of its node.
#[derive(Debug, Clone, Copy)]
pub struct Moment<'a> {
    /// The ring, which has the secret of contexts.
    pub ring: &'a Ring,
    /// The monotonic time.
    pub elapsed: Duration,
    /// The time in milliseconds since 1970.
    pub wall_ms: u64,
    /// A random number, for a write that has no operation ID.
    pub nonce: u128,
}

/// What must happen next for a client's request.
#[derive(Debug)]
pub enum Next<Origin> {
    /// The shard gets this request.
    Ask(Origin, Request),
    /// The client gets this response.
    Answer(Origin, Response),
}

/// A client's write, as the shard gets it.
#[derive(Debug)]
struct Writing {
    write: Write,
    began: Duration,
}

/// What the shard's next response is for.
#[derive(Debug)]
enum Awaited {
    /// It goes to the client as it is.
    Other,
    Read(Key),
    Write(Box<Writing>),
    /// The read or the write of a collapse.
    Collapse(Key),
    /// The read that finds the conflicts for this question.
    Conflicts(Question),
    /// An explanation, which gets these conflicts.
    Explanation(Option<Vec<FieldConflict>>),
}

/// The requests about documents that one shard is working on.
#[derive(Debug)]
pub struct Documents<Origin> {
    timeout_default: Duration,
    awaited: HashMap<Origin, Awaited>,
    /// The writes that wait for the collapse of their key, each with its refusal.
    collapsing: HashMap<Key, Vec<(Origin, Writing, FailureReason)>>,
}

/// Whether a request is about one key of a bucket of documents.
#[inline]
pub fn is_about_document(request: &Request) -> bool {
    match request {
        Request::Question(question) => explained_key(question).is_some_and(|it| it.is_document()),
        Request::Put(_) | Request::Get(_) | Request::Operation(_) | Request::Cluster(_) => {
            request.keyed().is_some_and(|it| it.key.is_document())
        }
    }
}

/// The key that a question is about, if any.
pub(crate) fn explained_key(question: &Question) -> Option<Key> {
    match question {
        Question::Explain { bucket, key } => Key::new(bucket, key).ok(),
        Question::Siblings { .. }
        | Question::Keys { .. }
        | Question::Status
        | Question::Members
        | Question::Ring
        | Question::Plan { .. }
        | Question::Change { .. }
        | Question::Force { .. }
        | Question::Doctor => None,
    }
}

impl<Origin: Copy + Eq + Hash> Documents<Origin> {
    /// The part for a shard whose requests have this timeout unless they name one.
    pub fn new(timeout_default: Duration) -> Self {
        Documents { timeout_default, awaited: HashMap::default(), collapsing: HashMap::default() }
    }

    /// Whether the shard's response for this origin must go to [`Documents::on_response`].
    #[inline]
    pub fn awaits(&self, origin: Origin) -> bool {
        !self.awaited.is_empty() && self.awaited.contains_key(&origin)
    }

    /// Turns a client's request about a document into one for the shard.
    pub fn on_request(
        &mut self,
        Moment { ring, elapsed, nonce, .. }: Moment<'_>,
        origin: Origin,
        request: &mut Request,
    ) -> Result<(), FailureReason> {
        if ring.protocol <= PROTOCOL_MIN {
            return Err(refused(
                "a json: bucket needs this release on all members",
                "finish the upgrade",
            ));
        }
        let or_nonce = |operation| if operation == 0 { nonce } else { operation };
        let awaited = match request {
            Request::Get(Read { get, .. }) => {
                shorten(&mut get.floor);
                Awaited::Read(get.key.clone())
            }
            Request::Put(write) => {
                let Put { key, value, basis, operation, .. } = &mut write.put;
                let context = match basis {
                    Basis::Context(context) => Some(&context[..]),
                    Basis::Blind => Some(&[][..]),
                    Basis::Overwrite => None,
                };
                if let Some(text) = value {
                    *text = annotated(ring, key, text, context, or_nonce(*operation))?;
                }
                match basis {
                    Basis::Context(context) if *context == WHOLE_DOCUMENT && value.is_some() => {
                        *basis = Basis::Blind
                    }
                    Basis::Context(context) => shorten(context),
                    Basis::Blind | Basis::Overwrite => {}
                }
                Awaited::Write(Box::new(Writing { write: write.clone(), began: elapsed }))
            }
            Request::Operation(operation) => {
                match &mut operation.action {
                    Action::Renew(renew) => shorten(&mut renew.only),
                    Action::Watch(watch) => shorten(&mut watch.floor),
                    Action::Commands(Commands { commands, operation: id, .. }) => {
                        let id = or_nonce(id.map_or(0, Into::into));
                        commands
                            .iter_mut()
                            .try_for_each(|it| prepare_command(ring, &operation.key, it, id))?;
                    }
                }
                Awaited::Other
            }
            Request::Question(question) => {
                let Some(key) = explained_key(question) else { return Ok(()) };
                // Conflicts are most wanted while replicas are missing.
                let chosen = Consistency { available: true, ..Consistency::default() };
                let get = Get {
                    key,
                    floor: Bytes::new(),
                    level: chosen.sent_level(),
                    timeout_ms: CONFLICTS_TIMEOUT_MS,
                    forwarded: false,
                };
                let awaited = Awaited::Conflicts(question.clone());
                *request = Request::from(get).with_options(chosen.options());
                awaited
            }
            Request::Cluster(_) => Awaited::Other,
        };
        self.awaited.insert(origin, awaited);
        Ok(())
    }

    /// Handles the shard's response for an origin that it [awaits](Documents::awaits).
    pub fn on_response(
        &mut self,
        now: Moment<'_>,
        origin: Origin,
        response: Response,
    ) -> Vec<Next<Origin>> {
        let ring = now.ring;
        let response = match (self.awaited.remove(&origin).unwrap_or(Awaited::Other), response) {
            (Awaited::Read(key), Response::GetReply(reply)) => {
                merge_reply(ring, &key, reply).map_or_else(Response::Failure, Response::GetReply)
            }
            (Awaited::Write(writing), Response::PutReply(reply)) => {
                Response::PutReply(add_base(ring, &writing.write, reply))
            }
            (Awaited::Write(writing), Response::Failure(reason))
                if reason.code() == FailureCode::TooManySiblings =>
            {
                return self.await_collapse(origin, *writing, reason);
            }
            (Awaited::Collapse(key), response) => return self.collapse(now, origin, key, response),
            (Awaited::Conflicts(question), response) => {
                let conflicts = if let Response::GetReply(reply) = response {
                    conflicts_in(ring, reply)
                } else {
                    None
                };
                return vec![self.ask(
                    origin,
                    Request::Question(question),
                    Awaited::Explanation(conflicts),
                )];
            }
            (Awaited::Explanation(conflicts), Response::Answer(Answer::Explain(explanation))) => {
                Response::Answer(Answer::Explain(with_texts(Explanation {
                    conflicts,
                    ..explanation
                })))
            }
            (_, response) => response,
        };
        vec![Next::Answer(origin, response)]
    }

    fn ask(&mut self, origin: Origin, request: Request, awaited: Awaited) -> Next<Origin> {
        self.awaited.insert(origin, awaited);
        Next::Ask(origin, request)
    }

    /// Lets a refused write wait for the collapse of its key, and begins that if it is the first.
    fn await_collapse(
        &mut self,
        origin: Origin,
        writing: Writing,
        refusal: FailureReason,
    ) -> Vec<Next<Origin>> {
        let Write { put: Put { key, level, timeout_ms, .. }, options, .. } = writing.write.clone();
        let waiting = self.collapsing.entry(key.clone()).or_default();
        waiting.push((origin, writing, refusal));
        if waiting.len() > 1 {
            return Vec::new();
        }
        let get =
            Get { key: key.clone(), floor: Bytes::new(), level, timeout_ms, forwarded: false };
        vec![self.ask(origin, Request::from(get).with_options(options), Awaited::Collapse(key))]
    }

    /// Writes the siblings that a collapse has read as one. After that, sends the waiting writes again.
    fn collapse(
        &mut self,
        now: Moment<'_>,
        origin: Origin,
        key: Key,
        response: Response,
    ) -> Vec<Next<Origin>> {
        let (failure, has_room) = match response {
            Response::GetReply(reply) if reply.values.len() > 1 => {
                let first = &self.collapsing[&key][0].1.write;
                match collapsed(now.ring, first, reply, now.wall_ms, now.nonce) {
                    Ok(Some(write)) => {
                        return vec![self.ask(origin, Request::Put(write), Awaited::Collapse(key))];
                    }
                    other => (other.err(), false),
                }
            }
            // Other nodes may have filled the key again, and then the writes are refused once more.
            Response::Failure(reason) if reason.code() != FailureCode::TooManySiblings => {
                (Some(reason), false)
            }
            Response::PutReply(reply) if reply.outcome == Outcome::Unknown => {
                (Some(FailureReason::Overloaded), false)
            }
            _ => (None, true),
        };
        let waiting = self.collapsing.remove(&key).unwrap_or_default();
        let resume = |(origin, writing, refusal): (Origin, Writing, FailureReason)| {
            let (mut write, waited) =
                (writing.write.clone(), now.elapsed.saturating_sub(writing.began));
            let timeout =
                Some(Duration::from_millis(write.put.timeout_ms.into())).filter(|it| !it.is_zero());
            let left =
                timeout.unwrap_or(self.timeout_default).saturating_sub(waited).as_millis() as u32;
            if !has_room || left == 0 {
                let reason = if has_room {
                    FailureReason::Overloaded
                } else {
                    failure.clone().unwrap_or(refusal)
                };
                return Next::Answer(origin, Response::Failure(reason));
            }
            write.put.timeout_ms = left;
            write.age_ms = write.age_ms.map(|it| it + waited.as_millis() as u64);
            self.ask(origin, Request::Put(write), Awaited::Write(Box::new(writing)))
        };
        waiting.into_iter().map(resume).collect()
    }
}
