//! The bodies of requests and responses, and the memory that they take.
//!
//! Invariant: memory is reserved as bytes arrive, whatever `Content-Length` announces, and released
//! once they are written. All connections share one budget.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use ringdove_io::rt;

use crate::http::FullResponse;
use crate::http::content::{check_trailers, waits_for_continue};
use crate::http::problem::Problem;
use crate::server::memory::Reservation;
use crate::server::state::http_state::BodyBudget;

/// How much of a refused request's body is read, and for how long, to keep its connection open.
const DISCARD_BYTES: usize = 64 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_millis(250);

/// The body of a response.
pub(super) type Content = UnsyncBoxBody<Bytes, Infallible>;

/// Bytes that hold their reservation until they are written.
struct Counted(Bytes, #[allow(dead_code, reason = "it is only dropped")] Reservation);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Reserves memory for `bytes`, and returns bytes that release it when they are dropped.
pub(super) fn counted(budget: &BodyBudget, bytes: Bytes) -> Result<Bytes, Problem> {
    let reservation = budget.try_reserve(bytes.len())?;
    Ok(if reservation.bytes() == 0 {
        bytes
    } else {
        Bytes::from_owner(Counted(bytes, reservation))
    })
}

/// Charges a response's body to the budget. Returns an error response instead if the budget is used
/// up.
pub(super) fn sized(budget: &BodyBudget, response: FullResponse) -> Response<Content> {
    let (head, body) = response.into_parts();
    let response = match counted(budget, body) {
        Ok(body) => Response::from_parts(head, body),
        Err(problem) => problem.response(),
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
        budget: &BodyBudget,
        most: usize,
        timeout: Duration,
    ) -> Result<(Bytes, Reservation), Problem> {
        let Some(body) = &mut self.body else { return Err(Problem::wrong_answer()) };
        let too_large = || {
            Problem::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "too_large",
                format!("the body has more than {most} bytes; nothing was done"),
                "split it into parts with a key each",
            )
        };
        if body.size_hint().lower() > most as u64 {
            return Err(too_large());
        }
        self.waits = false;
        let all = collect(budget, body, most, too_large);
        rt::timeout(timeout, all).await.unwrap_or_else(|_| {
            let message = format!("the body took longer than {timeout:?}; nothing was done");
            Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "too_slow", message, "try again"))
        })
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

async fn collect(
    budget: &BodyBudget,
    body: &mut Incoming,
    most: usize,
    too_large: impl Fn() -> Problem,
) -> Result<(Bytes, Reservation), Problem> {
    let (mut all, mut reservation) = (Vec::new(), budget.try_reserve(0)?);
    let declared = body.size_hint().exact().and_then(|len| usize::try_from(len).ok());
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            let message = format!("the body did not arrive: {error}; nothing was done");
            Problem::invalid(message, "send all of it")
        })?;
        frame.trailers_ref().map(check_trailers).transpose()?;
        let Ok(data) = frame.into_data() else { continue };
        if all.len() + data.len() > most {
            return Err(too_large());
        }
        // The buffer grows by doubling, and the reservation must cover its capacity.
        if all.len() + data.len() > all.capacity() {
            let needed = all.len() + data.len();
            let doubled = (2 * all.capacity()).min(declared.unwrap_or(most)).max(needed);
            // A body must not compete with its own earlier reservation, or with its spare room.
            drop(reservation);
            let capacity;
            (reservation, capacity) = match budget.try_reserve(doubled) {
                Ok(reservation) => (reservation, doubled),
                Err(_) => (budget.try_reserve(needed)?, needed),
            };
            all.reserve_exact(capacity - all.len());
        }
        all.extend_from_slice(&data);
    }
    Ok((all.into(), reservation))
}
