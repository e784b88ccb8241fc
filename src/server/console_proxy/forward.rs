//! Passes a browser's request to the first node that can be reached.
//!
//! Invariant: a request that may have arrived is not sent to another node. The browser's cookies,
//! which belong to every port of its host, reach no node.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_lite::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HeaderName, ORIGIN, PROXY_AUTHORIZATION, TE,
    TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode};
use ringdove_io::dial::DialDeadline;
use ringdove_io::security::Credentials;
use ringdove_protocol::ring::ClusterId;
use ringdove_protocol::timeouts::TimeoutFactor;

use crate::http::FullResponse;
use crate::http::feed::wants_events;
use crate::http::problem::Problem;
use crate::http::query::Query;
use crate::server::network::http_client::{HttpClient, ResponseLimits, SendError, StreamedBody};

/// A ring change may take 22 s.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// In JSON, the values of a key can take six times their size.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// A node sends a comment every 15 s, so a stream that is silent for this long is broken.
const STREAM_SILENCE: Duration = Duration::from_secs(60);

/// A response whose body may still be arriving.
pub(super) type Forwarded = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// A response whose body is complete.
pub(super) fn whole(response: FullResponse) -> Forwarded {
    response.map(|body| Full::new(body).boxed_unsync())
}

/// How long the proxy waits for a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProxyTimeouts {
    /// The limit on all steps of connecting.
    pub(crate) connect: Duration,
    /// Multiplies the wait for a response.
    pub(crate) factor: TimeoutFactor,
}

/// The connections to the nodes, and the choice among them.
#[derive(Debug)]
pub(super) struct Forwarder {
    timeouts: ProxyTimeouts,
    cluster: Option<ClusterId>,
    client: HttpClient,
    /// The endpoint to try first. It changes only after a failure, so that the page keeps showing
    /// the view of one node.
    preferred: AtomicUsize,
}

impl Forwarder {
    pub(super) fn new(timeouts: ProxyTimeouts, cluster: Option<ClusterId>) -> Self {
        Forwarder {
            timeouts,
            cluster,
            client: HttpClient::default(),
            preferred: AtomicUsize::new(0),
        }
    }

    /// Returns the response of a node.
    pub(super) async fn send(
        &self,
        endpoints: &[String],
        credentials: Option<&Credentials>,
        head: &Parts,
        body: Bytes,
    ) -> Result<Forwarded, Problem> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for at in (first..first + endpoints.len()).map(|at| at % endpoints.len()) {
            let endpoint = &endpoints[at];
            let error = match self.send_to(endpoint, credentials, head, &body).await {
                Ok(mut response) => {
                    // These describe the connection to the node, not the one to the browser.
                    response.headers_mut().remove(CONNECTION);
                    response.headers_mut().remove(TRANSFER_ENCODING);
                    return Ok(response);
                }
                Err(error) => error,
            };
            self.preferred.store((at + 1) % endpoints.len(), Ordering::Relaxed);
            let failure = format!("{endpoint}: {error}");
            match error {
                SendError::NotSent(_) => failures.push(failure),
                SendError::NoAnswer(_) if head.method.is_safe() => {
                    return Err(unreachable(&failure));
                }
                SendError::NoAnswer(_) => {
                    let message = format!("{failure}; the request may have taken effect");
                    let hint = "reload the view before you repeat it".to_owned();
                    return Err(Problem::unknown("outcome_unknown", message, hint));
                }
            }
        }
        Err(unreachable(&failures.join("; ")))
    }

    /// Tries each address of an endpoint.
    async fn send_to(
        &self,
        endpoint: &str,
        credentials: Option<&Credentials>,
        head: &Parts,
        body: &Bytes,
    ) -> Result<Forwarded, SendError> {
        let addrs = DialDeadline::after(self.timeouts.connect).resolve(endpoint).await;
        let addrs = addrs.map_err(|error| SendError::NotSent(error.why))?;
        let mut result = Err(SendError::NotSent("the name has no address".to_owned()));
        for addr in addrs {
            result = self.exchange(addr, credentials, request(head, body)).await;
            if !matches!(result, Err(SendError::NotSent(_))) {
                break;
            }
        }
        result
    }

    async fn exchange(
        &self,
        addr: SocketAddr,
        credentials: Option<&Credentials>,
        request: Request<Bytes>,
    ) -> Result<Forwarded, SendError> {
        // The node refuses a query that cannot be read.
        let wait_ms = Query::of(request.uri().query()).and_then(|mut query| query.wait());
        let wait = Duration::from_millis(wait_ms.ok().flatten().unwrap_or(0).into());
        let limits = ResponseLimits {
            // The addresses are tried one after the other, so each has a deadline of its own.
            connect: DialDeadline::after(self.timeouts.connect),
            needs_live_node: true,
            cluster: self.cluster,
            time: RESPONSE_TIMEOUT * self.timeouts.factor + wait,
            bytes: RESPONSE_BYTES_MAX,
        };
        if !wants_events(request.headers()) {
            return self.client.send(addr, credentials, request, limits).await.map(whole);
        }
        let response = HttpClient::open_stream(addr, credentials, request, limits).await?;
        // The next bytes are read only when the browser has room for them.
        let frames = |body| {
            stream::unfold(body, |mut body: StreamedBody| async move {
                Some((Ok(Frame::data(body.next(STREAM_SILENCE).await?)), body))
            })
        };
        Ok(response.map(|body| StreamBody::new(frames(body)).boxed_unsync()))
    }
}

/// The error for a request that no node answered, and that had no effect.
pub(super) fn unreachable(why: &str) -> Problem {
    let message = format!("no node answers ({why}); nothing was done");
    let problem = Problem::new(
        StatusCode::BAD_GATEWAY,
        "unreachable",
        message,
        "start it, or use another node",
    );
    Problem { retryable: true, ..problem }
}

fn request(head: &Parts, body: &Bytes) -> Request<Bytes> {
    let mut request = Request::new(body.clone());
    *request.method_mut() = head.method.clone();
    *request.uri_mut() = head.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();
    for (name, value) in head.headers.iter().filter(|(name, _)| is_forwarded(name)) {
        request.headers_mut().append(name, value.clone());
    }
    request
}

/// All headers pass except those about the way to this proxy, so that a node refuses what it would
/// refuse without the proxy.
fn is_forwarded(name: &HeaderName) -> bool {
    let of_connection =
        [CONNECTION, CONTENT_LENGTH, EXPECT, TE, TRAILER, TRANSFER_ENCODING, UPGRADE];
    !of_connection.contains(name) && ![COOKIE, ORIGIN, PROXY_AUTHORIZATION].contains(name)
}
