//! Accepts connections, performs the TLS handshake if there is one, and detects each caller's
//! protocol.
//!
//! Invariant: a handshake takes a few seconds at most, and the number of handshakes is bounded. A
//! client that disconnects frees its permit. Not here: admission (`admit`).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_lite::FutureExt;
use ringdove_io::rt::{self, TcpListener, TcpStream};
use ringdove_io::security::is_wrong_secret;

use super::admit::Caller;
use super::slots::{Interrupt, Slot, Slots};
use crate::server::auth::access::Access;
use crate::server::network::fronts::{self, Front};
use crate::server::network::listen::canonical;
use crate::server::queues::inbox::Permit;
use crate::server::state::context::NodeContext;

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a handshake may take at a full node, while other callers wait for its slot.
const HANDSHAKE_GRACE: Duration = Duration::from_millis(100);
/// How long an observer may stay while another waits for its slot.
const OBSERVER_GRACE: Duration = Duration::from_secs(1);
/// A caller that sends nothing for this long is idle, and counts as a client.
const IDLE_AFTER: Duration = Duration::from_millis(10);
/// The pause after `accept` has failed, for example for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// What the connections of one port share.
struct Listener {
    context: Arc<NodeContext>,
    next_driver: AtomicUsize,
    handshakes: Slots,
    observers: Slots,
}

/// Accepts connections until the future is dropped.
pub(in crate::server) async fn run(socket: TcpListener, context: Arc<NodeContext>) {
    let limits = context.admission.limits;
    let listener = Arc::new(Listener {
        next_driver: AtomicUsize::new(0),
        handshakes: Slots::new(limits.handshakes, HANDSHAKE_GRACE),
        observers: Slots::new(limits.observers, OBSERVER_GRACE * context.timeout_factor),
        context,
    });
    // This flag makes sure that a lasting problem is logged only once.
    let mut refused = false;
    loop {
        let stream = match socket.accept().await {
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
        let interrupt = Interrupt::new();
        // Meanwhile further callers wait in the listen queue of the operating system.
        let slot = listener.begin_handshake(&interrupt).await;
        let listener = Arc::clone(&listener);
        let handshake = async move {
            let receiving = listener.receive(stream, slot, &interrupt);
            if let Err(error) = receiving.or(interrupted(&interrupt)).await {
                log::debug!("a handshake failed: {error}");
            }
        };
        rt::spawn(handshake).detach();
    }
}

async fn interrupted<T>(interrupt: &Interrupt) -> io::Result<T> {
    interrupt.wait().await;
    Err(io::Error::new(io::ErrorKind::TimedOut, "another caller needs its place"))
}

impl Listener {
    /// Waits until another handshake may begin. At a full node, silent and refused callers would take
    /// all slots, and keep members and probes out. So there the oldest of them is closed.
    async fn begin_handshake(&self, interrupt: &Interrupt) -> Slot {
        let context = &self.context;
        let is_full =
            || context.clients.load(Ordering::Relaxed) >= context.admission.limits.clients;
        self.handshakes.acquire(interrupt, is_full).await
    }

    /// Waits for a connection's first bytes, and then admits it.
    async fn receive(
        &self,
        stream: TcpStream,
        mut handshake: Slot,
        interrupt: &Interrupt,
    ) -> io::Result<()> {
        let context = &self.context;
        stream.set_nodelay(true)?;
        rt::end_when_gone(&stream)?;
        let limit = HANDSHAKE_TIMEOUT * context.timeout_factor;
        let clients_max = context.admission.limits.clients;
        let front = if let Ok(front) = rt::timeout(IDLE_AFTER, fronts::recognise(&stream)).await {
            front?
        } else if let Some(_open) = context.connections.join()
            && let Some(_permit) = Permit::try_acquire(&context.clients, clients_max)
        {
            // An idle connection must not hold a handshake slot, or a few connection pools could keep
            // all other callers out.
            drop(handshake);
            let spoke = async {
                let front = fronts::recognise(&stream).await;
                Some((front, self.begin_handshake(interrupt).await))
            };
            let stops = async {
                context.connections.finishing().await;
                None
            };
            let Some((front, slot)) = spoke.or(stops).await else { return Ok(()) };
            handshake = slot;
            front?
        } else {
            // There is no room for another client. But the caller may be a member or an observer, and a
            // client must be refused in its own protocol.
            let spoke = async { rt::timeout(limit, fronts::recognise(&stream)).await? };
            spoke.or(interrupted(interrupt)).await.inspect_err(|error| {
                if error.kind() == io::ErrorKind::TimedOut {
                    context.admission.count_refusal();
                }
            })?
        };
        let caller = rt::timeout(limit, recognise(stream, front, context)).await??;
        if matches!(caller.access, Access::Unrestricted) && !context.secrets.accepts_plaintext() {
            return rt::timeout(limit, caller.refuse_plain(context)).await?;
        }
        // The HTTP front does this itself, for the connections that it watches.
        if caller.front != Front::Http {
            rt::allow_slow_reader(caller.stream.socket())?;
        }
        let admitted = caller.admit(context, &self.next_driver, handshake);
        let Some((observer, handshake)) = rt::timeout(limit, admitted).await?? else {
            return Ok(());
        };
        let _slot = self.observers.acquire(interrupt, || true).await;
        drop(handshake);
        match observer.serve(context).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            served => served,
        }
    }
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
