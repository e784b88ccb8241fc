//! Serves the feed of changes, as one page of JSON or as a stream of server-sent events.
//!
//! Invariant: a stream asks for its next page only when hyper has room for it. So a slow client
//! holds one page, and otherwise only falls behind with its cursor. Not here: the parameters and
//! the text of events ([`crate::http::feed`]).

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_lite::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONNECTION, HeaderValue, VARY};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use ringdove_core::shard::smallest_quorum;
use ringdove_io::rt;
use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::wire::{
    self, ChangePage, ChangeQuery, ClusterAnswer, ClusterRequest, Request,
};

use super::ask::{RequestContext, ask};
use super::body::{self, Content};
use super::client_memory::{SMALL_BODY_BYTES, no_room};
use super::waiting::{EARLY_ANSWER_PAUSE, Interruption, Waiter};
use crate::http::feed::{self, EVENT_STREAM, Events};
use crate::http::problem::Problem;
use crate::http::query::Query;
use crate::http::{negotiation, respond};

/// The longest silence of a stream. Proxies commonly close a connection that is idle for a minute.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// The pause before a stream asks again after a retryable error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a stream lasts at least at a node that is cut off. Its client may have no other node.
const CUT_OFF_STREAM_TIME: Duration = Duration::from_secs(10);
/// The most changes that a stream holds at once.
const STREAM_PAGE_CHANGES: u32 = 256;

/// Answers a request for the feed.
pub(super) async fn answer(
    context: &RequestContext,
    bucket: Option<String>,
    head: &Parts,
) -> Result<Response<Content>, Problem> {
    let query = feed::query(bucket, Query::of(head.uri.query())?, &head.headers)?;
    context.startup_gate.wait(None).await;
    if feed::wants_events(&head.headers) {
        return open_stream(context, query).await;
    }
    let page = match query.wait_ms {
        0 => page_now(context, &query).await?,
        wait_ms => {
            let (waiter, wait) = (Waiter::admit(context)?, Duration::from_millis(wait_ms.into()));
            match waiter.unless_interrupted(page_within(&waiter, &query, wait)).await {
                Ok(page) => page?,
                // The client may have only half-closed its connection, and still reads.
                Err(Interruption::Client) => page_now(context, &query).await?,
                Err(Interruption::Refused(problem)) => return Err(problem),
            }
        }
    };
    let quorum = context.view().map_or(1, |view| smallest_quorum(&view.ring));
    let mut response = negotiation::select(&head.headers, feed::page_response(&page, quorum))?;
    response.headers_mut().insert(VARY, HeaderValue::from_static("accept"));
    Ok(body::sized(&context.connection.memory, response))
}

fn request(query: &ChangeQuery, wait_ms: u32) -> Request {
    Request::Cluster(ClusterRequest::Changes(query.clone().with_wait_ms(wait_ms)))
}

fn page_in(reply: wire::Response) -> Result<ChangePage, Problem> {
    match reply {
        wire::Response::ClusterAnswer(ClusterAnswer::Changes(page)) => Ok(page),
        _ => Err(Problem::wrong_answer()),
    }
}

async fn page_now(context: &RequestContext, query: &ChangeQuery) -> Result<ChangePage, Problem> {
    let reply = ask(context, request(query, 0)).await;
    page_in(reply.map_err(|problem| problem.unwrap_or_else(Problem::stopping))?)
}

async fn page_within(
    waiter: &Waiter,
    query: &ChangeQuery,
    wait: Duration,
) -> Result<ChangePage, Problem> {
    page_in(waiter.ask(wait, |wait_ms| request(query, wait_ms)).await?)
}

async fn open_stream(
    context: &RequestContext,
    query: ChangeQuery,
) -> Result<Response<Content>, Problem> {
    let mut source = EventStream {
        waiter: Waiter::admit(context)?,
        query: query.with_limit(1),
        events: Events::default(),
        opened_at: Instant::now(),
        written_at: Instant::now(),
        pause: Duration::ZERO,
    };
    // The first page comes before the response begins, so that a wrong cursor or missing rights
    // get their status code.
    let first = source.render(&page_now(context, &source.query).await?)?;
    context.connection.begin_stream();
    let rest = stream::unfold(Some(source), |source| async move {
        let mut source = source?;
        match source.next().await {
            Ok(text) => Some((text?, Some(source))),
            Err(Interruption::Client) => None,
            Err(Interruption::Refused(why)) => Some((source.events.of_problem(&why).into(), None)),
        }
    });
    let frames = stream::once(first).chain(rest).map(|text| Ok(Frame::data(text)));
    let mut response =
        respond(StatusCode::OK, EVENT_STREAM, "").map(|_| StreamBody::new(frames).boxed_unsync());
    let headers = response.headers_mut();
    headers.insert(VARY, HeaderValue::from_static("accept"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    // Without this, nginx holds events back until its buffer is full.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// The state of a stream of events.
struct EventStream {
    waiter: Waiter,
    /// The query for the next page.
    query: ChangeQuery,
    events: Events,
    opened_at: Instant,
    written_at: Instant,
    /// How long to wait before the next query.
    pause: Duration,
}

impl EventStream {
    /// Whether the stream should end, so that its client reconnects. Only then can a load balancer
    /// lead it to a node that sees the changes of the majority.
    fn should_move(&self) -> bool {
        let bucket = self.query.bucket.as_deref().unwrap_or(DEFAULT_BUCKET);
        self.opened_at.elapsed() >= CUT_OFF_STREAM_TIME
            && self.waiter.context.view().is_some_and(|it| !it.is_member() || it.is_cut_off(bucket))
    }

    /// The next text for the client; `None` at the end of the stream.
    async fn next(&mut self) -> Result<Option<Bytes>, Interruption> {
        while !self.should_move() {
            let (pause, began) = (std::mem::take(&mut self.pause), Instant::now());
            let asking = async {
                if !pause.is_zero() {
                    rt::sleep(pause).await;
                }
                // After a problem the client is to learn at once that the stream works again.
                let wait = match self.events.is_ready() {
                    true => KEEP_ALIVE.saturating_sub(self.written_at.elapsed()),
                    false => Duration::ZERO,
                };
                page_within(&self.waiter, &self.query, wait).await
            };
            let page = self.waiter.unless_interrupted(asking).await?;
            let text = match page.and_then(|page| Ok((self.render(&page)?, page))) {
                Ok((text, _)) if !text.is_empty() => text,
                Ok((_, page)) if self.written_at.elapsed() >= KEEP_ALIVE => {
                    Events::keep_alive(&page.cursor).into()
                }
                Ok((_, page)) => {
                    if !page.has_more {
                        self.pause = (pause + EARLY_ANSWER_PAUSE).saturating_sub(began.elapsed());
                    }
                    continue;
                }
                Err(problem) if problem.retryable => {
                    self.pause = RETRY_PAUSE;
                    self.events.of_problem(&problem).into()
                }
                Err(problem) => return Err(Interruption::Refused(problem)),
            };
            self.written_at = Instant::now();
            return Ok(Some(text));
        }
        Ok(None)
    }

    /// The events for a page. The cursor moves past the page only if there is memory for them.
    fn render(&mut self, page: &ChangePage) -> Result<Bytes, Problem> {
        let mut events = self.events.clone();
        let text = Bytes::from(events.of_page(page));
        let memory = &self.waiter.context.connection.memory;
        // Slow streams must not keep large values out, so they leave most of the room to those.
        let has_room = memory.buffers.variable() + text.len() <= memory.buffers.limit() / 4;
        if text.len() > SMALL_BODY_BYTES && !has_room {
            // Small pages are not counted, so the stream goes on with those.
            self.query.limit = 1;
            return Err(no_room());
        }
        let text = memory.counted(text, None);
        (self.events, self.query.cursor) = (events, Some(page.cursor.clone()));
        self.query.limit = STREAM_PAGE_CHANGES.min(self.query.limit * 4);
        Ok(text)
    }
}
