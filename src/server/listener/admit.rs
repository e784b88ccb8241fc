//! Admits a caller, and hands its connection to the part of the node that serves it.
//!
//! Clients and members connect to the same port. The hello says what a connection is for.
//!
//! Invariant: no driver sees a socket before its handshake is done. A refused caller gets the
//! reason in its own protocol. Not here: protocol detection (`fronts`), and what a client may do
//! (`access`).

use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_lite::{AsyncReadExt, AsyncWriteExt};
use ringdove_io::rt;
use ringdove_io::security::Stream;
use ringdove_protocol::wire::{Denial, Greeting, Hello, Kind, Purpose, Refusal, Refused, Welcome};

use super::observers::{OBSERVER_NAME, Observer, ObserverFront};
use super::slots::Slot;
use crate::server::auth::access::{Access, NEEDS_TLS};
use crate::server::network::fronts::Front;
use crate::server::network::greet;
use crate::server::network::lanes::lane_number;
use crate::server::queues::inbox::{Completion, NewClient, NewLane, Permit};
use crate::server::state::context::NodeContext;

/// The error messages for protocols that are turned off.
const HTTP_CLOSED: &str =
    "this node does not speak HTTP; open it with the setting fronts, or use the ringdove command";
const REDIS_CLOSED: &str = "this node does not speak the Redis protocol; open it with the setting fronts, or use the ringdove command";
/// The error message for a node that presents no certificate.
const NO_MEMBER: &str =
    "only nodes with the cluster's secret are members; start this one with --secret-file";

/// A caller before its admission: its connection, its protocol and its rights.
pub(super) struct Caller {
    pub(super) stream: Stream,
    pub(super) front: Front,
    pub(super) access: Access,
}

/// What is left to do after an admission: to serve an observer, which keeps the slot of its handshake
/// until it has one of its own.
type Admitted = Option<(Observer, Slot)>;

/// Why a caller is rejected before any greeting.
#[derive(Debug, Clone, Copy)]
enum Reason {
    /// The caller is not allowed to connect in this way.
    Forbidden,
    /// The limit of clients is reached.
    Busy,
    /// This build does not support the caller's protocol.
    #[cfg(not(feature = "http"))]
    Unsupported,
}

impl Caller {
    /// Rejects the caller in its own protocol.
    async fn reject(self, context: &NodeContext, reason: Reason, words: &str) -> io::Result<()> {
        let (why, status) = match reason {
            Reason::Forbidden => (Refusal::Other, "403 Forbidden"),
            Reason::Busy => (Refusal::TooMany, "503 Service Unavailable"),
            #[cfg(not(feature = "http"))]
            Reason::Unsupported => (Refusal::Other, "501 Not Implemented"),
        };
        match self.front {
            Front::Native | Front::Tls => refuse(self.stream, Refused::new(why, words)).await,
            // Client libraries match this exact text of Redis, and retry.
            Front::Redis if matches!(reason, Reason::Busy) => {
                write_and_close(self.stream, "-ERR max number of clients reached\r\n").await
            }
            Front::Redis => write_and_close(self.stream, &format!("-ERR {words}\r\n")).await,
            Front::Http => {
                write_and_close(self.stream, &http_refusal(context, status, words)).await
            }
        }
    }

    /// Rejects the caller because it does not use TLS.
    pub(super) async fn refuse_plain(self, context: &NodeContext) -> io::Result<()> {
        self.reject(context, Reason::Forbidden, NEEDS_TLS).await
    }

    /// Rejects the caller because there is no room for another client.
    async fn refuse_as_full(self, context: &NodeContext) -> io::Result<Admitted> {
        context.admission.count_refusal();
        let limit = context.admission.limits.clients;
        let words = format!("{limit} clients are connected; try another node");
        self.reject(context, Reason::Busy, &words).await.map(|()| None)
    }

    /// Admits the caller, or tells it why not.
    pub(super) async fn admit(
        self,
        context: &Arc<NodeContext>,
        next_driver: &AtomicUsize,
        handshake: Slot,
    ) -> io::Result<Admitted> {
        let closed = match self.front {
            Front::Native | Front::Tls => {
                return greet(self, context, next_driver, handshake).await;
            }
            Front::Http => (!context.fronts.http).then_some(HTTP_CLOSED),
            Front::Redis => (!context.fronts.redis).then_some(REDIS_CLOSED),
        };
        if let Some(words) = closed {
            return self.reject(context, Reason::Forbidden, words).await.map(|()| None);
        }
        let Some(permit) = client_permit(context) else {
            #[cfg(feature = "http")]
            if self.front == Front::Http {
                return self.admit_http_observer(context, handshake).await;
            }
            return self.refuse_as_full(context).await;
        };
        drop(handshake);
        let number = next_driver.fetch_add(1, Ordering::Relaxed);
        self.serve(context, (number, permit)).await.map(|()| None)
    }

    /// Admits an HTTP caller for which there is no room, if it only observes the node.
    #[cfg(feature = "http")]
    async fn admit_http_observer(
        mut self,
        context: &NodeContext,
        handshake: Slot,
    ) -> io::Result<Admitted> {
        if !self.stream.peek_until(crate::server::http::is_observer).await? {
            return self.refuse_as_full(context).await;
        }
        let Caller { stream, access, .. } = self;
        Ok(Some((Observer { stream, access, front: ObserverFront::Http }, handshake)))
    }

    /// Serves an HTTP or Redis client.
    async fn serve(
        self,
        context: &Arc<NodeContext>,
        (number, permit): (usize, Permit),
    ) -> io::Result<()> {
        match self.front {
            #[cfg(feature = "http")]
            Front::Http => {
                let context = Arc::clone(context);
                rt::spawn(async move {
                    let (stream, access) = (self.stream, self.access);
                    if let Err(error) =
                        crate::server::http::serve(stream, access, context, permit).await
                    {
                        log::debug!("an HTTP connection ended: {error}");
                    }
                })
                .detach();
                Ok(())
            }
            #[cfg(not(feature = "http"))]
            Front::Http => {
                let words = "this program was built without HTTP; use the ringdove command";
                self.reject(context, Reason::Unsupported, words).await
            }
            Front::Redis => {
                context.startup_gate.wait(None).await;
                let driver = &context.drivers[number % context.drivers.len()];
                let client = NewClient::new(self.stream, self.access, permit)?;
                driver.complete(Completion::Redis(client, context.first_client_id + number as u64));
                Ok(())
            }
            Front::Native | Front::Tls => unreachable!("members and native clients are greeted"),
        }
    }
}

fn client_permit(context: &NodeContext) -> Option<Permit> {
    Permit::try_acquire(&context.clients, context.admission.limits.clients)
}

/// Reads the hello of a native caller, and answers it.
async fn greet(
    caller: Caller,
    context: &Arc<NodeContext>,
    next_driver: &AtomicUsize,
    handshake: Slot,
) -> io::Result<Admitted> {
    let Caller { mut stream, access, .. } = caller;
    // Only the certificate proves membership, whatever the caller claims.
    let may_be_member = !access.is_unauthenticated() || stream.is_member();
    let greeting = match greet::read_frame(&mut stream).await {
        Ok((header, _)) if header.kind == Kind::Datagram => {
            if !may_be_member {
                return refuse(stream, Refused::new(Refusal::Other, NO_MEMBER))
                    .await
                    .map(|()| None);
            }
            context.control.datagram_link_opened(stream);
            return Ok(None);
        }
        Ok((header, body)) => Greeting::decode(header, &body).map_err(|error| error.to_string()),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(error.to_string()),
        Err(error) => return Err(error),
    };
    let hello = match greeting {
        Ok(Greeting::Hello(hello)) => hello,
        Ok(Greeting::Welcome(_) | Greeting::Refused(_)) => {
            let words = "a connection begins with a hello";
            return refuse(stream, Refused::new(Refusal::Malformed, words)).await.map(|()| None);
        }
        Err(why) => {
            return refuse(stream, Refused::new(Refusal::Malformed, why)).await.map(|()| None);
        }
    };
    if let Purpose::Lane { from, .. } | Purpose::Control { from } = &hello.purpose {
        if !may_be_member {
            return refuse(stream, Refused::new(Refusal::Other, NO_MEMBER)).await.map(|()| None);
        }
        if !context.is_link_open(from.node) {
            // A simulated network partition drops everything, even a refusal.
            return Ok(None);
        }
    }
    let welcome = match context.answer_hello(&hello) {
        Ok(welcome) => welcome,
        Err(refused) => return refuse(stream, refused).await.map(|()| None),
    };
    match hello.purpose {
        Purpose::Client { ref name } => {
            let access = match access_of(access, &hello, context) {
                Ok(access) => access,
                Err(refused) => return refuse(stream, refused).await.map(|()| None),
            };
            let Some(permit) = client_permit(context) else {
                if name == OBSERVER_NAME {
                    let front = ObserverFront::Native(welcome);
                    return Ok(Some((Observer { stream, access, front }, handshake)));
                }
                return Caller { stream, front: Front::Native, access }
                    .refuse_as_full(context)
                    .await;
            };
            // Clients that wait at the startup gate do not hold up other handshakes.
            drop(handshake);
            let driver = next_driver.fetch_add(1, Ordering::Relaxed);
            admit_client((stream, access, permit), (&hello, welcome), context, driver).await?;
            Ok(None)
        }
        Purpose::Lane { from, shard, shards, to_shard } => {
            let Some(member) = from.member else {
                return Err(io::Error::other("a lane's caller has no member number"));
            };
            context.clock.wait_until_checked().await;
            rt::end_when_unheard(stream.socket())?;
            greet::write(&mut stream, &Greeting::Welcome(welcome)).await?;
            let number = lane_number((to_shard, context.shards), (shard, shards));
            let link = stream.detach()?;
            let lane = NewLane { member, number, shards, link, guard: None };
            context.drivers[usize::from(to_shard)].complete(Completion::Lane(lane));
            Ok(None)
        }
        Purpose::Control { from } => {
            let protocol = welcome.protocol;
            greet::write(&mut stream, &Greeting::Welcome(welcome)).await?;
            context.control.control_link_opened(from.node, protocol, stream);
            Ok(None)
        }
    }
}

/// The rights of a native client, from the token in its hello.
fn access_of(access: Access, hello: &Hello, context: &NodeContext) -> Result<Access, Refused> {
    if !context.fronts.native {
        return Err(Refused::new(Refusal::Other, ringdove_protocol::wire::NATIVE_CLOSED));
    }
    if !access.is_unauthenticated() {
        return Ok(access);
    }
    let Some(pass) = &hello.token else {
        return Err(Refused::new(Refusal::Other, Denial::NoToken.to_string()));
    };
    context
        .secrets
        .grant(&pass.0, context.clock.wall_ms())
        .map_err(|why| Refused::new(Refusal::Other, why.to_string()))
}

async fn admit_client(
    (mut stream, access, permit): (Stream, Access, Permit),
    (hello, welcome): (&Hello, Welcome),
    context: &NodeContext,
    driver: usize,
) -> io::Result<()> {
    let patience = hello.patience_ms.map(|ms| Duration::from_millis(ms.into()));
    context.startup_gate.wait(patience).await;
    greet::write(&mut stream, &Greeting::Welcome(welcome)).await?;
    if let Purpose::Client { name } = &hello.purpose {
        log::debug!("client {name:?} is connected");
    }
    let client = NewClient::new(stream, access, permit)?;
    context.drivers[driver % context.drivers.len()].complete(Completion::Client(client));
    Ok(())
}

/// The HTTP response for a rejected client.
fn http_refusal(context: &NodeContext, status: &str, words: &str) -> String {
    let cluster = context.cluster().map_or("none".to_owned(), |id| id.to_string());
    let len = words.len() + 1;
    format!(
        "HTTP/1.1 {status}\r\nringdove-cluster: {cluster}\r\ncontent-type: text/plain; charset=utf-8\r\ncontent-length: {len}\r\nconnection: close\r\n\r\n{words}\n"
    )
}

/// Writes `words` to a caller, and closes the connection.
async fn write_and_close(mut stream: Stream, words: &str) -> io::Result<()> {
    stream.write_all(words.as_bytes()).await?;
    close_gracefully(stream).await
}

/// Refuses a connection, and lets the other end read the reason before the connection closes.
async fn refuse(mut stream: Stream, refused: Refused) -> io::Result<()> {
    log::debug!("a connection is refused: {refused}");
    greet::write(&mut stream, &Greeting::Refused(refused)).await?;
    close_gracefully(stream).await
}

/// Closes this side of a connection, and waits until the other end closes, too. Closing with unread
/// bytes would reset the connection, and the caller might never read the reason.
async fn close_gracefully(mut stream: Stream) -> io::Result<()> {
    stream.close().await?;
    let mut socket = stream.socket().clone();
    // Under TLS, `close` has only sent `close_notify`. A plain socket is shut down already.
    let _ = socket.shutdown(Shutdown::Write);
    let mut thrown_away = [0; 1024];
    while socket.read(&mut thrown_away).await? > 0 {}
    Ok(())
}
