//! Serves the console outside a node, and passes its requests on to the nodes of a cluster.
//!
//! `ringdove console` uses this because browsers refuse a cluster's built-in certificate, and
//! `ringdove demo --web` because its page must outlive the nodes that it kills.
//!
//! Invariant: no request from a page of another site passes. A proxy that has a cluster's
//! credentials serves only the user who started it. Not here: the page (`http::console`).

mod forward;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::HeaderName;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use smol_hyper::rt::{FuturesIo, SmolTimer};

pub(crate) use self::forward::ProxyTimeouts;
use ringdove_io::rt::{self, TcpListener, TcpStream};
use ringdove_io::security::Credentials;
use ringdove_protocol::ring::ClusterId;

use self::forward::{Forwarded, Forwarder, whole};
use crate::http::console::{self, Resource};
use crate::http::problem::{Problem, wrong_method};
use crate::http::typed::writes::BODY_BYTES_MAX;
use crate::http::{FullResponse, content, guard, json};
use crate::server::network::socket_owner;
use crate::server::queues::inbox::Permit;

/// The most open connections. A browser opens six.
const MAX_CONNECTIONS: usize = 256;
/// How long a connection may be idle, and how long the body of a request may take.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause after a failed `accept`, which fails again at once while descriptors are lacking.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The header by which the demo's page chooses a node.
const NODE: HeaderName = HeaderName::from_static("ringdove-node");

/// The nodes of the demo, and the actions that break and repair them. Both methods may block.
pub(crate) trait DemoControls: Send + Sync {
    /// The address of the node with this name, or of any running node. The error is a sentence.
    fn address(&self, node: Option<&str>) -> Result<SocketAddr, String>;

    /// Takes the action that a JSON document describes, if there is one, and returns the state of
    /// the demo as JSON. The error is a sentence.
    fn act(&self, action: Option<&[u8]>) -> Result<String, String>;
}

/// The cluster behind a proxy.
pub(crate) enum Upstream {
    /// A real cluster: its nodes as `HOST:PORT`, the credentials that it needs, and its ID if it has one yet.
    Cluster { endpoints: Vec<String>, credentials: Option<Credentials>, id: Option<ClusterId> },
    /// The demo, which everybody who reaches the proxy may use.
    Demo(Arc<dyn DemoControls>),
}

/// A proxy that has its port, but does not serve yet.
pub(crate) struct ConsoleProxy {
    listener: TcpListener,
    addr: SocketAddr,
}

struct Shared {
    upstream: Upstream,
    forwarder: Forwarder,
}

impl ConsoleProxy {
    /// Opens the port.
    pub(crate) async fn bind(addr: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind(addr).await?;
        Ok(ConsoleProxy { addr: listener.local_addr()?, listener })
    }

    /// The address on which the proxy listens.
    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Serves browsers until the process ends.
    pub(crate) async fn serve(self, upstream: Upstream, timeouts: ProxyTimeouts) {
        let cluster = match upstream {
            Upstream::Cluster { id, .. } => id,
            Upstream::Demo(_) => None,
        };
        let shared = Arc::new(Shared { upstream, forwarder: Forwarder::new(timeouts, cluster) });
        let connections = Arc::new(AtomicUsize::new(0));
        loop {
            match self.listener.accept().await {
                Ok((socket, from)) => {
                    if let Some(permit) = Permit::try_acquire(&connections, MAX_CONNECTIONS) {
                        let ends = (from, self.addr);
                        rt::spawn(serve(Arc::clone(&shared), socket, ends, permit)).detach();
                    }
                }
                Err(error) => {
                    log::debug!("the console cannot accept a connection: {error}");
                    rt::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}

async fn serve(
    shared: Arc<Shared>,
    socket: TcpStream,
    (from, to): (SocketAddr, SocketAddr),
    _permit: Permit,
) {
    let admitted = match shared.upstream {
        Upstream::Cluster { .. } => rt::blocking(move || check_owner(from, to)).await,
        Upstream::Demo(_) => Ok(()),
    };
    let service = service_fn(|request| async {
        let response = match &admitted {
            Ok(()) => shared.respond(request).await,
            Err(problem) => Err(problem.clone()),
        };
        Ok::<_, Infallible>(response.unwrap_or_else(|problem| whole(problem.response())))
    });
    let served = http1::Builder::new()
        .timer(SmolTimer::new())
        .header_read_timeout(READ_TIMEOUT)
        .keep_alive(admitted.is_ok())
        .serve_connection(FuturesIo::new(socket), service);
    if let Err(error) = served.await {
        log::debug!("a connection to the console ended: {error}");
    }
}

/// Refuses a connection unless it comes from the user of this process. A password in the page's
/// address would be simpler, but would stay in the browser's history.
fn check_owner(from: SocketAddr, to: SocketAddr) -> Result<(), Problem> {
    let message = match socket_owner::owner(from, to) {
        Ok(Some(user)) if user == rustix::process::geteuid().as_raw() => return Ok(()),
        Ok(_) => "this console serves only the user who started it".to_owned(),
        Err(error) => format!("/proc/net/tcp does not tell who is calling: {error}"),
    };
    let hint = "run `ringdove console` as the user of the browser, on the same machine";
    Err(Problem::new(StatusCode::FORBIDDEN, "foreign_user", message, hint))
}

impl Shared {
    async fn respond(&self, request: Request<Incoming>) -> Result<Forwarded, Problem> {
        let (head, body) = request.into_parts();
        guard::check((&head.uri, head.version, &head.headers), &[])?;
        // A node cannot check the framing of the body, which ends here.
        content::check(&head)?;
        if head.uri.path().starts_with("/v1/") {
            return self.forward(head, read(body).await?).await;
        }
        let response = match (head.uri.path(), &self.upstream) {
            ("/demo", Upstream::Demo(demo)) => control(Arc::clone(demo), &head, body).await,
            _ if ![Method::GET, Method::HEAD].contains(&head.method) => {
                Ok(wrong_method(&head.method, "GET, HEAD"))
            }
            ("/", _) => Ok(console::redirect("console")),
            (path, Upstream::Demo(_)) => file(Resource::of_demo(path)),
            (path, Upstream::Cluster { .. }) => file(Resource::of(path)),
        };
        response.map(whole)
    }

    async fn forward(&self, mut head: Parts, body: Bytes) -> Result<Forwarded, Problem> {
        match &self.upstream {
            Upstream::Cluster { endpoints, credentials, .. } => {
                self.forwarder.send(endpoints, credentials.as_ref(), &head, body).await
            }
            Upstream::Demo(demo) => {
                let name = head
                    .headers
                    .remove(NODE)
                    .map(|name| name.as_bytes().escape_ascii().to_string());
                let demo = Arc::clone(demo);
                let node = rt::blocking(move || demo.address(name.as_deref())).await;
                let node = node.map_err(|why| forward::unreachable(&why))?;
                self.forwarder.send(&[node.to_string()], None, &head, body).await
            }
        }
    }
}

fn file(resource: Option<Resource>) -> Result<FullResponse, Problem> {
    resource.map(Resource::response).ok_or_else(|| {
        let message = "the console has no such path";
        Problem::new(StatusCode::NOT_FOUND, "unknown_path", message, "open /console")
    })
}

async fn control(
    demo: Arc<dyn DemoControls>,
    head: &Parts,
    body: Incoming,
) -> Result<FullResponse, Problem> {
    let action = match head.method {
        Method::GET => None,
        Method::POST => Some(read(body).await?),
        _ => return Ok(wrong_method(&head.method, "GET, POST")),
    };
    let state = rt::blocking(move || demo.act(action.as_deref())).await;
    state.map(json).map_err(|why| Problem::invalid(why, "choose another action"))
}

async fn read(body: Incoming) -> Result<Bytes, Problem> {
    match rt::timeout(READ_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await {
        Ok(Ok(body)) => {
            body.trailers().map_or(Ok(()), content::check_trailers)?;
            Ok(body.to_bytes())
        }
        Ok(Err(_)) | Err(_) => Err(Problem::invalid(
            "the body is too large, or did not arrive whole; nothing was done",
            format!("send at most {BODY_BYTES_MAX} bytes"),
        )),
    }
}
