//! Batches: one request per line, pipelined, with the answers in the same order.
//!
//! ```text
//! body ─▶ lines ─▶ window (at most 64 requests, 16 MiB) ─▶ local client ─▶ oldest answer out
//! ```
//!
//! Invariant: the node reads no further ahead than its window, so memory does not grow with the
//! length of a batch (backpressure). Lines with the same key take effect one after another. Not
//! here: what a line means ([`crate::http::batch_lines`]).

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_lite::{FutureExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::Response;
use hyper::body::{Frame, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{self, MetricLabel, Request, RequestOutcome};

use super::ask::{Asked, RequestContext};
use super::body::{Content, Upload};
use super::client_memory::{ClientMemory, SMALL_BODY_BYTES, no_room};
use crate::http::batch_lines::{self, BatchParameters, BatchText, LineRequest};
use crate::http::content::check_trailers;
use crate::http::headers::check_type;
use crate::http::problem::Problem;
use crate::http::query::Query;
use crate::http::writes::BatchTtl;
use crate::server::memory::client_buffers::Share;
use crate::server::queues::local_client::Stopped;

/// The content types of newline-delimited JSON.
const CONTENT_TYPES: [&str; 2] = ["application/x-ndjson", "application/jsonl"];
/// The most bytes of a line: a value of 8 MiB in base64, and its key.
const LINE_BYTES: usize = 12 << 20;
/// The most requests of one batch in flight.
const WINDOW: usize = 64;
/// The initial size of the window. Each answer enlarges it by one, so large values are noticed
/// before many of them arrive at once.
const INITIAL_WINDOW: usize = 4;
/// The most bytes of lines, or of answers, that a batch has in flight.
const WINDOW_BYTES: usize = 16 << 20;
/// The limit that replaces it while the client buffers are short of memory.
const LOW_MEMORY_WINDOW_BYTES: usize = 64 << 10;
/// The most bytes of a piece of the body.
const PIECE_BYTES: usize = super::HEAD_BYTES;
/// How long a client may send nothing while none of its requests is in flight.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Answers a batch. The response begins before the whole batch has arrived.
pub(super) async fn answer(
    context: &RequestContext,
    bucket: String,
    head: &Parts,
    body: &mut Upload,
) -> Result<Response<Content>, Problem> {
    let parameters = BatchParameters::of(bucket, Query::of(head.uri.query())?, &head.headers)?;
    let ttl = BatchTtl::of(&head.headers)?;
    check_type(&head.headers, &CONTENT_TYPES)?;
    context.pass_startup_gate(parameters.timeout_ms()).await;
    let mut batch = Batch {
        share: context.connection.memory.share(),
        context: context.clone(),
        parameters,
        ttl,
        body: body.stream(),
        text: BatchText::default(),
        unread: BytesMut::new(),
        searched: 0,
        next: None,
        in_flight: VecDeque::new(),
        bytes: 0,
        window: INITIAL_WINDOW,
        node_window: 0,
        largest: 1,
        final_error: None,
    };
    // hyper sends `100 Continue` only if the body is polled before the answer begins.
    if body.waits() {
        let event = batch.wait(true).await;
        batch.handle(event);
    }
    let lines = stream::unfold(batch, |mut batch| async move {
        let line = batch.next().await?;
        Some((Ok(Frame::data(line)), batch))
    });
    let mut response = Response::new(StreamBody::new(lines).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPES[0]));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// The state of a batch that is being processed.
struct Batch {
    context: RequestContext,
    parameters: BatchParameters,
    ttl: BatchTtl,
    /// The request body. `None` once all of it is read.
    body: Option<Incoming>,
    text: BatchText,
    /// Bytes that were read and are not parsed yet. The first `searched` of them contain no line
    /// end.
    unread: BytesMut,
    searched: usize,
    /// The room of those bytes, and of the lines in flight.
    share: Share,
    /// A request that waits for an earlier one with the same key.
    next: Option<(Request, LineRequest, usize)>,
    in_flight: VecDeque<PendingLine>,
    /// The bytes of the lines in flight.
    bytes: usize,
    window: usize,
    /// The window that the requests of all HTTP clients leave for this batch.
    node_window: usize,
    /// The size of the largest answer so far.
    largest: usize,
    /// The error that ends the batch, after all other answers.
    final_error: Option<Problem>,
}

/// One line of the batch, until its answer has been sent.
#[allow(
    clippy::large_enum_variant,
    reason = "few lines are rejected, and a box would cost an allocation"
)]
enum PendingLine {
    /// The line's request is in flight.
    InFlight {
        key: Key,
        options: wire::Options,
        asked: LineRequest,
        kind: MetricLabel,
        began: Instant,
        bytes: usize,
        pending: Asked,
    },
    /// The line had no effect, and this error is its answer.
    Rejected(Problem),
}

/// The next thing that happens to a batch.
#[allow(
    clippy::large_enum_variant,
    reason = "it is taken apart at once, and a box would cost an allocation"
)]
enum BatchEvent {
    /// The outer error is for a shard that did not answer.
    Reply(Result<Result<wire::Response, Stopped>, Problem>),
    Body(Option<Result<Frame<Bytes>, hyper::Error>>),
    /// The client's credentials have become invalid.
    CredentialsEnded(Problem),
    IdleTimeout,
}

impl Batch {
    /// The next line of the answer; `None` at its end.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            self.start_all();
            if let Some(PendingLine::Rejected(problem)) = self.in_flight.front() {
                let line = problem.document();
                self.in_flight.pop_front();
                return Some(line.into());
            }
            let reads = self.may_start() && self.make_room().await;
            if self.in_flight.is_empty() && !(reads && self.body.is_some()) {
                return self.final_error.take().map(|problem| problem.document().into());
            }
            let event = self.wait(reads).await;
            if let Some(line) = self.handle(event) {
                return Some(line);
            }
        }
    }

    /// Handles an event. A reply gives the next line of the answer.
    fn handle(&mut self, event: BatchEvent) -> Option<Bytes> {
        match event {
            BatchEvent::Reply(reply) => return Some(self.line(reply)),
            BatchEvent::Body(Some(Ok(frame))) => {
                self.context.connection.memory.on_parsed();
                self.take(frame);
            }
            BatchEvent::Body(None) => {
                self.body = None;
                self.append(&[], true);
            }
            BatchEvent::Body(Some(Err(error))) => {
                let message = format!("the batch ends here, because its body broke off: {error}");
                self.stop(Problem::invalid(message, "send the rest again"));
            }
            BatchEvent::CredentialsEnded(problem) => self.stop(problem),
            BatchEvent::IdleTimeout => {
                let message =
                    format!("the batch ends here, because nothing came for {IDLE_TIMEOUT:?}");
                self.stop(Problem::invalid(message, "send the rest again"));
            }
        }
        None
    }

    /// Waits for the answer to the oldest request or, if `reads`, for more of the body.
    async fn wait(&mut self, reads: bool) -> BatchEvent {
        let Batch { body, in_flight, context, .. } = self;
        let reply = in_flight.front_mut().and_then(|entry| match entry {
            PendingLine::InFlight { pending, .. } => {
                Some(async { BatchEvent::Reply(pending.reply(context).await) })
            }
            PendingLine::Rejected(_) => None,
        });
        let more = body
            .as_mut()
            .filter(|_| reads)
            .map(|body| async { BatchEvent::Body(body.frame().await) });
        let invalidated = async {
            BatchEvent::CredentialsEnded(
                context.secrets.wait_until(|_| context.credentials_error()).await,
            )
        };
        match (reply, more) {
            (Some(reply), Some(more)) => reply.or(more).await,
            (Some(reply), None) => reply.await,
            (None, Some(more)) => {
                let _awaited = context.connection.memory.await_body();
                let event = rt::timeout(IDLE_TIMEOUT, more.or(invalidated)).await;
                event.unwrap_or(BatchEvent::IdleTimeout)
            }
            (None, None) => BatchEvent::IdleTimeout,
        }
    }

    /// Reserves room for the next piece of the body. Returns whether it may be read. The batch waits
    /// for room only if none of its own requests will release any.
    async fn make_room(&mut self) -> bool {
        let memory = &self.context.connection.memory;
        let has_little = self.unread.len() + self.bytes <= SMALL_BODY_BYTES;
        if has_little || self.body.is_none() {
            if self.unread.capacity() > 2 * PIECE_BYTES && has_little {
                self.unread = BytesMut::from(&self.unread[..]);
            }
            self.share.set(if has_little { 0 } else { self.unread.capacity() + self.bytes });
            return true;
        }
        let needed = self.unread.len() + PIECE_BYTES;
        let capacity = match self.unread.capacity() {
            capacity if capacity >= needed => capacity,
            capacity => (2 * capacity).min(LINE_BYTES + PIECE_BYTES).max(needed),
        };
        let bytes = capacity + self.bytes;
        let grown = if !self.in_flight.is_empty() {
            if !self.share.try_set(bytes) {
                return false;
            }
            Ok(())
        } else if self.unread.len() > memory.buffers.limit() {
            Err(no_room())
        } else {
            ClientMemory::grow(&mut self.share, bytes, self.context.timeouts.body).await
        };
        if let Err(problem) = grown {
            self.stop(problem);
            return false;
        }
        if capacity > self.unread.capacity() {
            let mut larger = BytesMut::with_capacity(capacity);
            larger.extend_from_slice(&self.unread);
            self.unread = larger;
        }
        true
    }

    /// Whether another request may be started.
    fn may_start(&self) -> bool {
        let is_low = self.context.memory.client_buffers.is_low();
        let window_bytes = if is_low { LOW_MEMORY_WINDOW_BYTES } else { WINDOW_BYTES };
        // Assume that every answer in flight is as large as the largest one so far.
        let most = self.window.min(self.node_window).min(window_bytes / self.largest).max(1);
        self.next.is_none() && self.in_flight.len() < most && self.bytes < window_bytes
    }

    /// Starts requests while there are complete lines and the window has room.
    fn start_all(&mut self) {
        self.node_window = self.in_flight.len() + self.context.local_client.room();
        if let Some((message, asked, bytes)) = self.next.take() {
            self.start(message, asked, bytes);
        }
        while self.may_start() {
            let Some(line) = self.next_line() else { return };
            if line.trim_ascii().is_empty() {
                continue;
            }
            if !self.context.is_open() {
                return self.stop(Problem::stopping());
            }
            let request =
                batch_lines::request(&line, &self.parameters, self.context.clock.wall_ms());
            match request.and_then(|(message, asked)| Ok((self.ttl.apply(message)?, asked))) {
                Ok((message, asked)) => self.start(message, asked, line.len()),
                Err(problem) => self.in_flight.push_back(PendingLine::Rejected(problem)),
            }
        }
    }

    fn start(&mut self, message: Request, asked: LineRequest, bytes: usize) {
        let Some(key) = message.keyed().map(|keyed| keyed.key.clone()) else { return };
        let same = |entry: &PendingLine| matches!(entry, PendingLine::InFlight { key: other, .. } if *other == key);
        // Two requests for one key could otherwise overtake each other.
        if self.in_flight.iter().any(same) {
            self.next = Some((message, asked, bytes));
            return;
        }
        if let Some(problem) = self.context.credentials_error() {
            return self.stop(problem);
        }
        if let Err(denial) =
            self.context.access.check(&message.spec(), self.context.clock.wall_ms())
        {
            let problem = Problem::forbidden(denial.to_string());
            return self.in_flight.push_back(PendingLine::Rejected(problem));
        }
        let kind = message.spec().label;
        let began = Instant::now();
        let options = message.options();
        match Asked::start(&self.context, message, Duration::ZERO) {
            Ok(pending) => {
                self.bytes += bytes;
                let entry =
                    PendingLine::InFlight { key, options, asked, kind, began, bytes, pending };
                self.in_flight.push_back(entry);
            }
            Err(_stopped) => self.stop(Problem::stopping()),
        }
    }

    fn next_line(&mut self) -> Option<BytesMut> {
        let end = self.unread[self.searched..].iter().position(|byte| *byte == b'\n');
        let Some(end) = end else {
            self.searched = self.unread.len();
            if self.searched > LINE_BYTES {
                let message =
                    format!("the batch ends here, because a line has more than {LINE_BYTES} bytes");
                self.stop(Problem::invalid(message, "split the value into parts with a key each"));
            }
            return None;
        };
        let line = self.unread.split_to(self.searched + end + 1);
        self.searched = 0;
        if line.len() > PIECE_BYTES {
            // The rest must not keep the buffer of a long line alive.
            self.unread = BytesMut::from(&self.unread[..]);
        }
        Some(line)
    }

    fn take(&mut self, frame: Frame<Bytes>) {
        if let Some(Err(problem)) = frame.trailers_ref().map(check_trailers) {
            return self.stop(problem);
        }
        let Ok(data) = frame.into_data() else { return };
        self.append(&data, false);
    }

    /// Adds a piece of the body to the unread bytes.
    fn append(&mut self, piece: &[u8], is_last: bool) {
        match self.text.decode(piece, is_last) {
            Ok(data) => self.unread.extend_from_slice(&data),
            Err(problem) => self.stop(problem),
        }
    }

    /// Takes no more lines, and ends the answer with this error.
    fn stop(&mut self, problem: Problem) {
        self.body = None;
        self.unread.clear();
        (self.searched, self.next) = (0, None);
        self.final_error.get_or_insert(problem);
    }

    /// The answer line for the reply to the oldest request in flight.
    fn line(&mut self, reply: Result<Result<wire::Response, Stopped>, Problem>) -> Bytes {
        let Some(PendingLine::InFlight { key, options, asked, kind, began, bytes, pending }) =
            self.in_flight.pop_front()
        else {
            return Bytes::new();
        };
        let outcome =
            if let Ok(Ok(reply)) = &reply { reply.spec().outcome } else { RequestOutcome::Unknown };
        self.context.record(kind, Some(&key), outcome, began);
        self.bytes -= bytes;
        self.window = WINDOW.min(self.window + 1);
        let line = match reply {
            Ok(Ok(wire::Response::Failure(reason))) => {
                self.context.refusal(&reason, &key, options).document()
            }
            Ok(reply) => batch_lines::result(&asked, reply.ok()),
            Err(stalled) => stalled.document(),
        };
        self.largest = self.largest.max(line.len());
        self.context.connection.memory.counted(line.into(), pending.share)
    }
}
