//! The HTTP front of a node: its sockets, its limits, and the passing of requests to the node's
//! local client.
//!
//! The limits, and what happens beyond them:
//!
//! - The head of a request may have 64 KiB and 100 headers (431).
//! - A head, together with the pause before it, may take 60 s (the connection closes).
//! - The body of a PUT may have the 8 MiB of a value (413, before it is read).
//! - A body may take 120 s, and a batch may pause for 60 s (408).
//! - The node's own threads have the request's `timeout` plus 10 s, or 120 s without one (503, or
//!   504 for a change).
//! - The requests on one connection run one after the other (the next one waits).
//! - Large bodies wait for room in the node's client buffers, for 120 s at most (503). A client that
//!   keeps room from others without sending or reading loses its connection.
//! - Long polls and streams may take half of the node's client connections (503). Streams take large
//!   pages only while the client buffers are less than a quarter full (smaller pages).
//!
//! A client that vanishes loses its connection after half a minute (`listener/vanished.rs`). So does
//! one that does not read a response other than a stream ([`rt::end_when_gone`]).
//!
//! hyper parses the requests, and decides where each one ends. It refuses differing or non-numeric
//! lengths, and a last transfer coding other than chunked. If both a length and chunks are given,
//! the chunks count and the connection closes after the response (RFC 9112, section 6.3). So a
//! proxy and this node cannot disagree about where a request ends, which prevents request
//! smuggling.
//!
//! Invariant: no task of this front outlives its node. Not here: what requests mean
//! ([`crate::http`]).

mod access;
mod alarm;
mod ask;
mod batch;
mod body;
mod bucket_health;
mod client_memory;
mod connection;
mod feed;
mod figures;
mod health;
mod history;
mod keys;
mod long_poll;
mod metered_stream;
mod metrics;
mod observers;
mod policies;
mod requests;
mod serial;
#[cfg(test)]
mod tests;
mod timeouts;
mod typed;
mod waiting;

use std::convert::Infallible;
use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::{AsyncReadExt, FutureExt};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use ringdove_io::rt::{self, TcpStream};
use ringdove_io::security::Stream;
use smol_hyper::rt::FuturesIo;

use self::ask::RequestContext;
use self::client_memory::ClientMemory;
use self::connection::Connection;
use self::metered_stream::MeteredStream;
pub(in crate::server) use self::observers::is_observer;
use self::timeouts::Timeouts;
use crate::server::auth::access::Access;
use crate::server::memory::client_buffers::Stall;
use crate::server::queues::inbox::Permit;
use crate::server::state::context::NodeContext;

/// The most bytes of a request's first line and headers.
const HEAD_BYTES: usize = 64 * 1024;
/// How long a client has to read the last answer before its connection closes.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stream has for its last event when the node stops.
const STREAM_GRACE: Duration = Duration::from_millis(250);

/// Serves a connection until either end closes it, or the node stops.
pub(in crate::server) async fn serve(
    stream: Stream,
    access: Access,
    context: Arc<NodeContext>,
    _permit: Permit,
) -> io::Result<()> {
    let timeouts = Timeouts::new(context.timeout_factor);
    serve_within(stream, access, context, timeouts).await
}

/// Answers one request, whose head has arrived, and closes the connection without waiting for the
/// client.
pub(in crate::server) async fn serve_observer(
    stream: Stream,
    access: Access,
    context: Arc<NodeContext>,
) -> io::Result<()> {
    let Some(_open) = context.connections.join() else { return Ok(()) };
    let socket = stream.socket().clone();
    let memory = ClientMemory::new(&context.memory.client_buffers, &access);
    let request_context = RequestContext {
        context: Arc::clone(&context),
        access,
        from: socket.peer_addr().ok(),
        connection: Arc::new(Connection::new(socket, memory)),
        timeouts: Timeouts::new(context.timeout_factor),
    };
    let service = service_fn(|request| {
        let context = request_context.clone();
        async move { Ok::<_, Infallible>(requests::answer(context, request).await) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .serve_connection(FuturesIo::new(stream), service);
    let aborted = async {
        context.connections.aborted().await;
        Ok(())
    };
    connection.or(aborted).await.map_err(io::Error::other)
}

async fn serve_within(
    stream: Stream,
    access: Access,
    context: Arc<NodeContext>,
    timeouts: Timeouts,
) -> io::Result<()> {
    let Some(_open) = context.connections.join() else { return Ok(()) };
    let socket = stream.socket().clone();
    let registered = context.http.sockets.register(&socket);
    // The kernel's time limit would also end a client that reads slowly from a large buffer. It must
    // stay only if nothing else would notice that the client has vanished.
    if registered.is_some() && context.http.sockets.is_watched() {
        rt::allow_slow_reader(&socket)?;
    }
    let from = socket.peer_addr().ok();
    let memory = ClientMemory::new(&context.memory.client_buffers, &access);
    let client = Arc::new(Connection::new(socket.clone(), memory));
    let stream = MeteredStream { stream, memory: &client.memory };
    let service = service_fn(|request| {
        client.memory.on_parsed();
        let (access, connection) = (access.clone(), Arc::clone(&client));
        let context =
            RequestContext { context: Arc::clone(&context), access, from, connection, timeouts };
        async move { Ok::<_, Infallible>(requests::answer(context, request).await) }
    });
    let connection = http1::Builder::new()
        .timer(client.alarm.clone())
        .header_read_timeout(timeouts.head)
        // A client may half-close after its last request, and still wait for the responses.
        .half_close(true)
        // Otherwise hyper copies each body into a buffer that never shrinks.
        .writev(true)
        .max_buf_size(HEAD_BYTES)
        .max_header_size(HEAD_BYTES)
        .serve_connection(FuturesIo::new(stream), service);
    let mut connection = Box::pin(connection);
    let finishing = async {
        context.connections.finishing().await;
        None
    };
    let served = async {
        match async { Some(connection.as_mut().await) }.or(finishing).await {
            Some(ended) => ended,
            None => {
                // An idle connection closes now, any other one after its request.
                connection.as_mut().graceful_shutdown();
                if !client.is_streaming() {
                    return connection.as_mut().await;
                }
                // A client that does not read its stream must not hold up the node. It loses
                // nothing, because it continues from its cursor.
                rt::timeout(STREAM_GRACE, connection.as_mut()).await.unwrap_or(Ok(()))
            }
        }
    };
    let over = async {
        context.connections.aborted().await;
        Ok(())
    };
    let stalled = async {
        let is_congested = || registered.as_ref().is_some_and(|it| it.is_congested());
        Stall::warn(from, client.memory.stalled(is_congested).await);
        context.drivers[0].counters().clients_refused.increment();
        Ok(())
    };
    let ended = served.or(over).or(stalled).await;
    // Its bodies must not keep their room while the connection lingers.
    drop(connection);
    client.memory.replace_reply(None);
    let _ = rt::timeout(LINGER_TIMEOUT, linger(socket).or(context.connections.finishing())).await;
    ended.map_err(io::Error::other)
}

/// Waits until the other end closes, too. Closing with unread bytes would reset the connection, and
/// the client might never read why its request was refused.
async fn linger(mut socket: TcpStream) {
    if socket.shutdown(Shutdown::Write).is_err() {
        return;
    }
    let mut thrown_away = [0; 4096];
    while matches!(socket.read(&mut thrown_away).await, Ok(1..)) {}
}
