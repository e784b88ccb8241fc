//! Sends HTTP requests to nodes, over connections that are kept open between requests.
//!
//! Invariant: a request is sent at most once, and an error says whether it may have arrived. A
//! token is sent only to a node that has proved that it has the secret.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_lite::FutureExt;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, HOST, HeaderValue};
use hyper::{Request, Response, StatusCode};
use ringdove_io::dial::{DialDeadline, DialError, DialStep};
use ringdove_io::rt;
use ringdove_io::security::Credentials;
use ringdove_protocol::ring::ClusterId;
use smol_hyper::rt::FuturesIo;

use crate::http::FullResponse;
use crate::http::cluster_id::CLUSTER;

/// How long an idle connection is used again. A node closes it after 60 s, and a request that is
/// sent at that moment would have an unknown outcome.
const MAX_IDLE: Duration = Duration::from_secs(30);

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub(in crate::server) enum SendError {
    /// The request has not left this process.
    #[error("{0}")]
    NotSent(String),
    /// The node may have received the request.
    #[error("{0}")]
    NoAnswer(String),
}

/// The limits of one response.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct ResponseLimits {
    /// When a new connection must be open, if one is needed.
    pub(in crate::server) connect: DialDeadline,
    /// Whether a node must have answered on a new connection by then. Otherwise one that hangs is noticed
    /// only after it may have received the request.
    pub(in crate::server) needs_live_node: bool,
    /// The cluster to which the node of a new connection must belong.
    pub(in crate::server) cluster: Option<ClusterId>,
    pub(in crate::server) time: Duration,
    pub(in crate::server) bytes: usize,
}

/// A client for the HTTP fronts of any number of nodes.
#[derive(Debug, Default)]
pub(in crate::server) struct HttpClient {
    /// The idle connections, each with the time of its last response.
    idle: Mutex<Vec<(Connection, Instant)>>,
}

#[derive(Debug)]
struct Connection {
    to: SocketAddr,
    sender: SendRequest<Full<Bytes>>,
    /// The token for the secret under which the connection was made.
    authorization: Option<HeaderValue>,
    /// Dropping this closes the connection, also in the middle of a response. That is how a node
    /// learns that nobody waits for its answer any more.
    _open: async_channel::Sender<Infallible>,
}

/// The body of a response that is passed on as it arrives. Dropping it closes its connection.
#[cfg(feature = "cli")]
#[derive(Debug)]
pub(in crate::server) struct StreamedBody {
    body: Incoming,
    _connection: Connection,
}

#[cfg(feature = "cli")]
impl StreamedBody {
    /// The next bytes. `None` at the end, after an error, and if nothing arrives within `limit`.
    pub(in crate::server) async fn next(&mut self, limit: Duration) -> Option<Bytes> {
        rt::timeout(limit, self.body.frame()).await.ok()??.ok()?.into_data().ok()
    }
}

impl HttpClient {
    /// Sends a request, over TLS if there are credentials. A request that has its own token keeps
    /// it.
    pub(in crate::server) async fn send(
        &self,
        to: SocketAddr,
        credentials: Option<&Credentials>,
        request: Request<Bytes>,
        limits: ResponseLimits,
    ) -> Result<FullResponse, SendError> {
        let mut connection = match self.take_idle(to) {
            Some(connection) => connection,
            None => Connection::open(to, credentials, limits).await?,
        };
        let response = rt::timeout(limits.time, connection.exchange(request, limits.bytes)).await;
        let response = response.map_err(|_| late(limits.time))??;
        // After a change of the secrets, only a new connection would be accepted.
        if ![StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status()) {
            self.idle().push((connection, Instant::now()));
        }
        Ok(response)
    }

    /// Like [`HttpClient::send`], but returns when the head of the response has arrived. The
    /// request gets a connection of its own.
    #[cfg(feature = "cli")]
    pub(in crate::server) async fn open_stream(
        to: SocketAddr,
        credentials: Option<&Credentials>,
        request: Request<Bytes>,
        limits: ResponseLimits,
    ) -> Result<Response<StreamedBody>, SendError> {
        let mut connection = Connection::open(to, credentials, limits).await?;
        let response = rt::timeout(limits.time, connection.begin(request)).await;
        let response = response.map_err(|_| late(limits.time))??;
        Ok(response.map(|body| StreamedBody { body, _connection: connection }))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Connection, Instant)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_idle(&self, to: SocketAddr) -> Option<Connection> {
        let mut idle = self.idle();
        idle.retain(|(it, since)| since.elapsed() < MAX_IDLE && !it.sender.is_closed());
        let at = idle.iter().rposition(|(it, _)| it.to == to)?;
        Some(idle.remove(at).0)
    }
}

impl Connection {
    async fn open(
        to: SocketAddr,
        credentials: Option<&Credentials>,
        limits: ResponseLimits,
    ) -> Result<Self, SendError> {
        let deadline = limits.connect;
        let connected = deadline.connect(to, credentials).await;
        let (stream, token) = connected.map_err(|error| SendError::NotSent(error.why))?;
        let authorization = token.map(|token| {
            let bearer = format!("Bearer {}", token.0);
            let mut bearer = HeaderValue::try_from(bearer).expect("tokens are ASCII");
            bearer.set_sensitive(true);
            bearer
        });
        let handshake = http1::handshake(FuturesIo::new(stream)).await;
        let (sender, driver) = handshake.map_err(|why| SendError::NotSent(why.to_string()))?;
        let (open, closed) = async_channel::bounded(1);
        // The driver's errors reach the request that they affect.
        let driving = async move { drop(driver.await) };
        rt::spawn(driving.or(async move { _ = closed.recv().await })).detach();
        let mut connection = Connection { to, sender, authorization, _open: open };
        // The kernel completes a TCP connection by itself, but a TLS handshake needs the node.
        if limits.needs_live_node && credentials.is_none() || limits.cluster.is_some() {
            let probe = Request::get("/health/live").body(Bytes::new()).expect("a valid path");
            let failed = |error: DialError| SendError::NotSent(error.why);
            let answer = rt::timeout(deadline.left(), connection.exchange(probe, limits.bytes))
                .await
                .map_err(|_| failed(deadline.missed(DialStep::Hello)))?
                .map_err(|error| failed(DialError::of(DialStep::Hello, error)))?;
            let theirs = answer.headers().get(CLUSTER).and_then(|it| it.to_str().ok());
            if let Some((own, theirs)) = limits.cluster.zip(theirs)
                && own.to_string() != theirs
            {
                return Err(SendError::NotSent(format!(
                    "it belongs to another cluster ({theirs}) than this client began with ({own})"
                )));
            }
        }
        Ok(connection)
    }

    async fn exchange(
        &mut self,
        request: Request<Bytes>,
        most: usize,
    ) -> Result<FullResponse, SendError> {
        let (head, body) = self.begin(request).await?.into_parts();
        let body = Limited::new(body, most).collect().await.map_err(no_answer)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }

    async fn begin(
        &mut self,
        mut request: Request<Bytes>,
    ) -> Result<Response<Incoming>, SendError> {
        // Every node accepts this name, whatever its address and its setting `hosts` are.
        request.headers_mut().insert(HOST, HeaderValue::from_static("localhost"));
        if let Some(bearer) = &self.authorization {
            request.headers_mut().entry(AUTHORIZATION).or_insert_with(|| bearer.clone());
        }
        self.sender.ready().await.map_err(|why| SendError::NotSent(why.to_string()))?;
        self.sender.send_request(request.map(Full::new)).await.map_err(no_answer)
    }
}

fn late(limit: Duration) -> SendError {
    SendError::NoAnswer(format!("no answer within {limit:?}"))
}

fn no_answer(why: impl ToString) -> SendError {
    SendError::NoAnswer(why.to_string())
}
