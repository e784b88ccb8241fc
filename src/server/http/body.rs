//! The bodies of requests and responses, and the memory that they take.
//!
//! Invariant: once a body is more than small, its whole length is reserved before the node reads on.
//! It keeps that room until its request is answered, and a response keeps its room until it is written.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use ringdove_io::rt;

use super::client_memory::{ClientMemory, SMALL_BODY_BYTES, no_room};
use crate::http::FullResponse;
use crate::http::content::{check_trailers, waits_for_continue};
use crate::http::problem::Problem;
use crate::server::memory::client_buffers::Share;

/// How much of a refused request's body is read, and for how long, to keep its connection open.
const DISCARD_BYTES: usize = 64 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_millis(250);

/// The body of a response.
pub(super) type Content = UnsyncBoxBody<Bytes, Infallible>;

/// Counts a response's body in the client buffers. Returns an error response instead if no room was
/// reserved for a large one, and the node is in danger.
pub(super) fn sized(memory: &ClientMemory, response: FullResponse) -> Response<Content> {
    let (head, body) = response.into_parts();
    let response = match memory.replace_reply(None) {
        None if !memory.may_send_unreserved(body.len()) => no_room().response(),
        reply => Response::from_parts(head, memory.counted(body, reply)),
    };
    response.map(|body| Full::new(body).boxed_unsync())
}

/// The body of a request, before or after it is read.
pub(super) struct Upload {
    /// `None` once a batch has taken it.
    body: Option<Incoming>,
    /// Whether the client still waits for `100 Continue`, which hyper sends when the body is first
    /// polled.
    waits: bool,
}

impl Upload {
    /// The body of the request with this head.
    pub(super) fn of(head: &Parts, body: Incoming) -> Self {
        let waits = waits_for_continue(head) && !body.is_end_stream();
        Upload { body: Some(body), waits }
    }

    /// Whether the client sends nothing before the body is polled.
    pub(super) fn waits(&self) -> bool {
        self.waits
    }

    /// Hands the body to a caller that reads it while it answers.
    pub(super) fn stream(&mut self) -> Option<Incoming> {
        self.body.take()
    }

    /// Reads the whole body. A body that announces more than `most` bytes is refused before it is
    /// read.
    pub(super) async fn read(
        &mut self,
        memory: &ClientMemory,
        most: usize,
        timeout: Duration,
    ) -> Result<(Bytes, Share), Problem> {
        let Some(body) = &mut self.body else { return Err(Problem::wrong_answer()) };
        if body.size_hint().lower() > most as u64 {
            return Err(too_large(most));
        }
        self.waits = false;
        collect(memory, body, most, timeout).await
    }

    /// Discards a short unread rest of the body. Returns whether the connection can take another
    /// request.
    pub(super) async fn finish(self) -> bool {
        let Some(mut body) = self.body.filter(|body| !body.is_end_stream()) else { return true };
        if self.waits || body.size_hint().lower() > DISCARD_BYTES as u64 {
            return false;
        }
        let discard = async {
            let mut bytes = 0;
            while let Some(frame) = body.frame().await {
                let Ok(frame) = frame else { return false };
                bytes += frame.data_ref().map_or(0, Bytes::len);
                if bytes > DISCARD_BYTES {
                    return false;
                }
            }
            true
        };
        rt::timeout(DISCARD_TIMEOUT, discard).await.unwrap_or(false)
    }
}

fn too_large(most: usize) -> Problem {
    Problem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "too_large",
        format!("the body has more than {most} bytes; nothing was done"),
        "split it into parts with a key each",
    )
}

/// Reads a body. The client has `timeout` for it, and so has each wait for room.
async fn collect(
    memory: &ClientMemory,
    body: &mut Incoming,
    most: usize,
    timeout: Duration,
) -> Result<(Bytes, Share), Problem> {
    let mut all = Vec::new();
    let mut share = memory.share();
    let mut deadline = Instant::now() + timeout;
    let declared = body.size_hint().exact().and_then(|len| usize::try_from(len).ok());
    let limit = memory.buffers.limit();
    while !body.is_end_stream() {
        let awaited = memory.await_body();
        let left = deadline.saturating_duration_since(Instant::now());
        let frame = rt::timeout(left, body.frame()).await.map_err(|_| {
            let message = format!("the body took longer than {timeout:?}; nothing was done");
            Problem::new(StatusCode::REQUEST_TIMEOUT, "too_slow", message, "try again")
        })?;
        drop(awaited);
        memory.on_parsed();
        let Some(frame) = frame else { break };
        let frame = frame.map_err(|error| {
            let message = format!("the body did not arrive: {error}; nothing was done");
            Problem::invalid(message, "send all of it")
        })?;
        frame.trailers_ref().map(check_trailers).transpose()?;
        let Ok(data) = frame.into_data() else { continue };
        let needed = all.len() + data.len();
        if needed > most {
            return Err(too_large(most));
        }
        if needed > all.capacity() {
            let is_small = needed <= SMALL_BODY_BYTES;
            if !is_small && needed > limit {
                return Err(no_room());
            }
            let doubled = (2 * all.capacity()).min(declared.unwrap_or(most));
            let capacity = match declared {
                _ if is_small => doubled.min(SMALL_BODY_BYTES),
                Some(declared) => declared.min(limit),
                None => doubled.min(limit),
            };
            let capacity = capacity.max(needed);
            if !is_small {
                let began = Instant::now();
                ClientMemory::grow(&mut share, capacity, timeout).await?;
                deadline += began.elapsed();
            }
            all.reserve_exact(capacity - all.len());
        }
        all.extend_from_slice(&data);
    }
    Ok((all.into(), share))
}
