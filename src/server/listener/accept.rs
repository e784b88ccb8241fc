//! Accepts connections, performs the TLS handshake if there is one, and detects each caller's
//! protocol.
//!
//! Invariant: a handshake takes a few seconds at most, and the number of handshakes is bounded. A
//! client that disconnects frees its permit. Not here: admission (`admit`).

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures_lite::FutureExt;
use ringdove_io::rt::{self, TcpListener, TcpStream};
use ringdove_io::security::is_wrong_secret;

use super::admit::Caller;
use super::handshakes::{HandshakePermit, Handshakes};
use crate::server::auth::access::Access;
use crate::server::metrics::descriptors::{ConnectionLimits, raise_limit};
use crate::server::network::fronts::{self, Front};
use crate::server::network::listen::canonical;
use crate::server::queues::inbox::Permit;
use crate::server::state::context::NodeContext;

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A caller that sends nothing for this long is idle, and counts as a client.
const IDLE_AFTER: Duration = Duration::from_millis(10);
/// The pause after `accept` has failed, for example for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts connections until the future is dropped.
pub(in crate::server) async fn run(listener: TcpListener, context: Arc<NodeContext>) {
    let next_driver = Arc::new(AtomicUsize::new(0));
    let limits = ConnectionLimits::of(raise_limit(), context.shards);
    let handshakes = Handshakes::new(limits.handshakes);
    // This flag makes sure that a lasting problem is logged only once.
    let mut refused = false;
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                if !std::mem::replace(&mut refused, true) {
                    log::warn!(
                        "cannot accept connections: {error}; the node tries again until it can"
                    );
                }
                rt::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        refused = false;
        // Meanwhile further callers wait in the listen queue of the operating system.
        let permit = handshakes.acquire().await;
        let handshakes = handshakes.clone();
        let (context, next_driver) = (Arc::clone(&context), Arc::clone(&next_driver));
        let handshake = async move {
            if let Err(error) =
                receive(stream, &context, &next_driver, limits, &handshakes, permit).await
            {
                log::debug!("a handshake failed: {error}");
            }
        };
        rt::spawn(handshake).detach();
    }
}

/// Waits for a connection's first bytes, and then admits it.
async fn receive(
    stream: TcpStream,
    context: &Arc<NodeContext>,
    next_driver: &AtomicUsize,
    limits: ConnectionLimits,
    handshakes: &Handshakes,
    mut handshake_permit: HandshakePermit,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    rt::end_when_gone(&stream)?;
    let limit = HANDSHAKE_TIMEOUT * context.timeout_factor;
    let front = if let Ok(front) = rt::timeout(IDLE_AFTER, fronts::recognise(&stream)).await {
        front?
    } else if let Some(_open) = context.connections.join()
        && let Some(_permit) = Permit::try_acquire(&context.clients, limits.clients)
    {
        // An idle connection must not hold a handshake permit, or a few connection pools could keep
        // all other callers out.
        drop(handshake_permit);
        let Some(resumed) = wait_for_first_bytes(&stream, context, handshakes).await? else {
            return Ok(());
        };
        handshake_permit = resumed.1;
        resumed.0
    } else {
        // There is no room for another client. But the caller may be a member, and a client must be
        // refused in its own protocol.
        rt::timeout(limit, fronts::recognise(&stream)).await??
    };
    let caller = rt::timeout(limit, recognise(stream, front, context)).await??;
    if matches!(caller.access, Access::Unrestricted) && !context.secrets.accepts_plaintext() {
        return rt::timeout(limit, caller.refuse_plain()).await?;
    }
    // The drivers bound the unread output of their clients. An unread HTTP response holds a share of a
    // budget for all connections, so it keeps its time limit.
    if caller.front != Front::Http {
        rt::allow_slow_reader(caller.stream.socket())?;
    }
    let admitted = caller.admit(context, (next_driver, limits.clients), handshake_permit);
    rt::timeout(limit, admitted).await?
}

/// Performs the TLS handshake if the caller speaks TLS, and detects the protocol inside it.
async fn recognise(stream: TcpStream, front: Front, context: &NodeContext) -> io::Result<Caller> {
    let security = context.secrets.current();
    let Some(security) = security.filter(|_| front == Front::Tls) else {
        return Ok(Caller { stream: stream.into(), front, access: Access::Unrestricted });
    };
    let from = canonical(stream.peer_addr()?);
    let auth_failures = &context.secrets.auth_failures;
    let accepted = security.accept(stream).await;
    let mut stream = accepted.inspect_err(|error| {
        if is_wrong_secret(error) {
            auth_failures.record(from);
        }
    })?;
    if stream.is_member() {
        auth_failures.reset(from);
    }
    let front = stream.peek_until(fronts::front_of).await?;
    Ok(Caller { stream, front, access: Access::Unauthenticated })
}

/// Waits for a caller that has sent nothing yet, as connection pools do, and then for a permit for
/// its handshake. Returns `None` if the node stops.
async fn wait_for_first_bytes(
    stream: &TcpStream,
    context: &NodeContext,
    handshakes: &Handshakes,
) -> io::Result<Option<(Front, HandshakePermit)>> {
    let spoke = async {
        let front = fronts::recognise(stream).await?;
        Ok(Some((front, handshakes.acquire().await)))
    };
    let stops = async {
        context.connections.finishing().await;
        Ok(None)
    };
    spoke.or(stops).await
}
