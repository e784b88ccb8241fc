//! Datagram links: TCP connections that carry datagrams to addresses at which UDP gets no answer.
//!
//! A node dials a link to each address that its control machine calls silent. Once the other node has
//! answered on it, datagrams for that address take the link, and their answers come back on it. Each
//! side dials its own link, so UDP may also pass in one direction only. While a link is in use, UDP is
//! tried every second, and the link is closed as soon as that works.
//!
//! A link that fails shows what UDP cannot: whether nothing listens at the address, or a node with
//! another secret does.
//!
//! Invariants: under a secret, a link needs TLS and a member's certificate, and ends with its secret.
//! Sending never waits; a datagram that finds its queue full is lost. Not here: which addresses are
//! silent (`control`), and UDP (`datagrams`).

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender};
use futures_lite::{AsyncWrite, AsyncWriteExt, FutureExt};
use rand::RngExt;
use ringdove_control::Dialled;
use ringdove_io::rt;
use ringdove_io::security::Stream;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::{self, Greeting, Kind, Refusal};

use crate::server::auth::secrets::NodeSecrets;
use crate::server::metrics::descriptors::raise_limit;
use crate::server::network::dual_stack::SecondAddresses;
use crate::server::network::greet;
use crate::server::network::listen::canonical;

/// How long connecting may take, and then the other node's answer.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The least time between two attempts to dial one address. It is a little shorter than the interval
/// at which members call, so that each call is an attempt.
const REDIAL_INTERVAL: Duration = Duration::from_millis(900);
/// A link to an address that stays silent for so long is dialled anew. The network may have dropped
/// it, and TCP would take much longer to notice. The time is random, because a round-robin load
/// balancer would lead nodes that dial in lockstep to the same places each time.
const STALL_TIME: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(4);
/// How often UDP is tried beside a link that is in use.
const UDP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A link that still brings answers at this age has outlasted several tries of UDP.
const SETTLED_AGE: Duration = Duration::from_secs(4);
/// A link on which nothing has arrived for so long leads to an address that is no longer in use.
const UNUSED_AGE: Duration = Duration::from_secs(20);
/// A link on which nothing has arrived for so long is closed.
const IDLE_TIME: Duration = Duration::from_secs(300);
/// The most datagrams that wait to be sent on one link, and to be read from all links.
const MAX_QUEUED: usize = 64;
/// The most links in each direction, if the process has the file descriptors.
const MAX_LINKS: usize = 1024;

/// A datagram that has arrived on a link, and the address to which its answer goes.
pub(super) type Arrival = (SocketAddr, Vec<u8>);

/// The datagram links of a node.
pub(super) struct DatagramLinks {
    secrets: Arc<NodeSecrets>,
    pub(super) second_addresses: SecondAddresses,
    /// The addresses that are silent, or have a link.
    dialled: BTreeMap<SocketAddr, Destination>,
    /// The queues of the links that other nodes have dialled, by their source addresses.
    accepted: BTreeMap<SocketAddr, Sender<Vec<u8>>>,
    arrivals: Sender<Arrival>,
    max_links: usize,
    dial_timeout: Duration,
}

/// An address to which this node dials.
struct Destination {
    link: Link,
    silent_since: Option<Instant>,
    /// Why the last attempt that has ended did not succeed.
    failure: Option<Dialled>,
}

/// One attempt to dial, and the link that comes of it. Dropping it closes the link.
struct Link {
    queue: Sender<Vec<u8>>,
    /// The address that has answered, which may be the node's second one, or why none has.
    outcome: Arc<OnceLock<Result<SocketAddr, Dialled>>>,
    began: Instant,
    stall_time: Duration,
    last_arrival: Option<Instant>,
    last_udp_check: Instant,
    /// Whether a datagram has taken the link since UDP was last tried.
    is_used: bool,
}

impl Link {
    fn is_open(&self) -> bool {
        self.outcome.get().is_some_and(Result::is_ok) && !self.queue.is_closed()
    }
}

impl DatagramLinks {
    /// Starts without links. Also returns the queue of the datagrams that arrive on links.
    pub(super) fn new(
        secrets: Arc<NodeSecrets>,
        factor: TimeoutFactor,
    ) -> (Self, Receiver<Arrival>) {
        let (arrivals, arrived) = async_channel::bounded(MAX_QUEUED);
        let links = DatagramLinks {
            secrets,
            second_addresses: SecondAddresses::default(),
            dialled: BTreeMap::new(),
            accepted: BTreeMap::new(),
            arrivals,
            max_links: (raise_limit() / 16).clamp(8, MAX_LINKS),
            dial_timeout: DIAL_TIMEOUT * factor,
        };
        (links, arrived)
    }

    /// Closes all links. Those that are still needed are dialled again.
    pub(super) fn close(&mut self) {
        self.dialled.clear();
        self.accepted.clear();
    }

    /// Closes the link to an address that UDP reaches.
    pub(super) fn close_to(&mut self, addr: SocketAddr) {
        if let Some(destination) = self.dialled.get(&addr) {
            destination.link.queue.close();
        }
    }

    /// Dials the addresses that have become silent, and forgets those that need no link.
    pub(super) fn set_silent(&mut self, silent: &BTreeSet<SocketAddr>) {
        let now = Instant::now();
        self.accepted.retain(|_, queue| !queue.is_closed());
        self.dialled.retain(|addr, destination| {
            let Destination { link, silent_since, failure } = destination;
            *silent_since = silent.contains(addr).then(|| silent_since.unwrap_or(now));
            if let Some(outcome) = link.outcome.get() {
                *failure = outcome.err();
            }
            if link.is_open()
                && silent_since.is_some_and(|at| now >= at.max(link.began) + link.stall_time)
            {
                link.queue.close();
            }
            // An address that is late again and again must not be dialled each time.
            silent_since.is_some() || !link.queue.is_closed() || now < link.began + REDIAL_INTERVAL
        });
        for addr in silent {
            if self.dialled.len() < self.max_links && !self.dialled.contains_key(addr) {
                let link = self.dial(*addr);
                self.dialled
                    .insert(*addr, Destination { link, silent_since: Some(now), failure: None });
            }
        }
    }

    /// Sends a datagram on the link to an address. Returns whether there is one, so that UDP is not
    /// needed.
    pub(super) fn send(&mut self, to: SocketAddr, datagram: &[u8]) -> bool {
        if let Some(queue) = self.accepted.get(&to) {
            let _ = queue.try_send(datagram.to_vec());
            return true;
        }
        let is_due = |it: &Destination| {
            it.silent_since.is_some()
                && it.link.queue.is_closed()
                && it.link.began.elapsed() >= REDIAL_INTERVAL
        };
        let next = self.dialled.get(&to).is_some_and(is_due).then(|| self.dial(to));
        let Some(Destination { link, failure, .. }) = self.dialled.get_mut(&to) else {
            return false;
        };
        if let Some(next) = next {
            *failure = link.outcome.get().map_or(*failure, |outcome| outcome.err());
            *link = next;
        }
        // While the link is being dialled the datagram takes both ways, and may arrive twice.
        let _ = link.queue.try_send(datagram.to_vec());
        link.is_used = true;
        link.is_open()
    }

    /// Notes that a datagram has arrived on the link to an address.
    pub(super) fn note_arrival(&mut self, from: SocketAddr) {
        if let Some(destination) = self.dialled.get_mut(&from) {
            destination.link.last_arrival = Some(Instant::now());
        }
    }

    /// Takes the addresses at which UDP should be tried again now.
    pub(super) fn udp_checks(&mut self) -> Vec<SocketAddr> {
        let now = Instant::now();
        let mut due = Vec::new();
        for (addr, Destination { link, .. }) in &mut self.dialled {
            if link.is_open() && link.is_used && now >= link.last_udp_check + UDP_CHECK_INTERVAL {
                link.last_udp_check = now;
                link.is_used = false;
                due.push(*addr);
            }
        }
        due
    }

    /// The addresses that answer over TCP, but have not answered over UDP for a while, each with the
    /// address that its link has reached.
    pub(super) fn without_udp(&self) -> BTreeMap<SocketAddr, SocketAddr> {
        let is_settled = |link: &Link| {
            link.is_open()
                && link
                    .last_arrival
                    .is_some_and(|at| at >= link.began + SETTLED_AGE && at.elapsed() < UNUSED_AGE)
        };
        let settled =
            self.dialled.iter().filter(|(_, it)| it.silent_since.is_none() && is_settled(&it.link));
        settled.filter_map(|(addr, it)| Some((*addr, it.link.outcome.get()?.ok()?))).collect()
    }

    /// Why the links to silent addresses have failed.
    pub(super) fn failures(&self) -> BTreeMap<SocketAddr, Dialled> {
        let silent = self.dialled.iter().filter(|(_, it)| it.silent_since.is_some());
        silent.filter_map(|(addr, it)| Some((*addr, it.failure?))).collect()
    }

    /// Takes over a link that another node has dialled, after its first frame.
    pub(super) fn accept(&mut self, mut stream: Stream) {
        self.accepted.retain(|_, queue| !queue.is_closed());
        let Ok(from) = stream.socket().peer_addr().map(canonical) else { return };
        if self.accepted.len() >= self.max_links {
            return log::debug!("the datagram link from {from} is closed: there are too many");
        }
        let (queue, waiting) = async_channel::bounded(MAX_QUEUED);
        self.accepted.insert(from, queue);
        let relay = self.relay(from, waiting);
        rt::spawn(async move {
            if write(&mut stream, &[]).await.is_ok() {
                relay.run(stream).await;
            }
        })
        .detach();
    }

    fn dial(&self, to: SocketAddr) -> Link {
        let (queue, waiting) = async_channel::bounded(MAX_QUEUED);
        let outcome = Arc::new(OnceLock::new());
        let told = Arc::clone(&outcome);
        let relay = self.relay(to, waiting);
        let second_addresses = self.second_addresses.clone();
        let timeout = self.dial_timeout;
        rt::spawn(async move {
            let attempt = |addr| relay.secrets.connect(addr, timeout);
            let opened = open(second_addresses.connect(to, attempt).await, timeout).await;
            let reached = |stream: &Stream| stream.socket().peer_addr().map_or(to, canonical);
            told.get_or_init(|| opened.as_ref().map(reached).map_err(|why| *why));
            if let Ok(stream) = opened {
                relay.run(stream).await;
            }
        })
        .detach();
        let began = Instant::now();
        Link {
            queue,
            outcome,
            began,
            stall_time: rand::rng().random_range(STALL_TIME),
            last_arrival: None,
            last_udp_check: began,
            is_used: true,
        }
    }

    fn relay(&self, other: SocketAddr, waiting: Receiver<Vec<u8>>) -> Relay {
        Relay {
            other,
            waiting,
            arrivals: self.arrivals.clone(),
            secrets: Arc::clone(&self.secrets),
        }
    }
}

/// The task of one link. Dropping it closes the link's queue.
struct Relay {
    other: SocketAddr,
    waiting: Receiver<Vec<u8>>,
    arrivals: Sender<Arrival>,
    secrets: Arc<NodeSecrets>,
}

impl Relay {
    /// Passes datagrams on in both directions until one end closes.
    async fn run(self, stream: Stream) {
        if let Err(error) = self.pass_on(stream).await {
            log::debug!("the datagram link with {} ended: {error}", self.other);
        }
    }

    async fn pass_on(&self, stream: Stream) -> io::Result<()> {
        rt::end_when_unheard(stream.socket())?;
        let outdated = self.secrets.wait_until_removed(stream.secret());
        let (mut reading, mut writing) = stream.split();
        let receive = async {
            loop {
                let (header, body) =
                    rt::timeout(IDLE_TIME, greet::read_frame(&mut reading)).await??;
                if header.kind != Kind::Datagram {
                    return Err(io::Error::other(wire::WireError::OutOfPlace {
                        kind: header.kind,
                    }));
                }
                if self.arrivals.send((self.other, body.to_vec())).await.is_err() {
                    return Ok(());
                }
            }
        };
        let send = async {
            while let Ok(datagram) = self.waiting.recv().await {
                write(&mut writing, &datagram).await?;
            }
            Ok(())
        };
        outdated.or(receive).or(send).await
    }
}

/// Opens a link on a new connection. Both sides begin with an empty frame.
async fn open(connected: io::Result<Stream>, timeout: Duration) -> Result<Stream, Dialled> {
    let mut stream = connected.map_err(|error| match error.kind() {
        ErrorKind::ConnectionRefused => Dialled::Refused,
        ErrorKind::TimedOut => Dialled::TimedOut,
        ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof => Dialled::NoNode,
        // The system reports the same kind when a local firewall rejects the connection.
        ErrorKind::PermissionDenied if error.raw_os_error().is_none() => Dialled::OtherSecret,
        _ => Dialled::NoRoute,
    })?;
    let answer = async {
        write(&mut stream, &[]).await?;
        greet::read_frame(&mut stream).await
    };
    let Ok(Ok((header, body))) = rt::timeout(timeout, answer).await else {
        return Err(Dialled::NoNode);
    };
    if header.kind == Kind::Datagram {
        return Ok(stream);
    }
    Err(match Greeting::decode(header, &body) {
        Ok(Greeting::Refused(refused)) if refused.why == Refusal::Malformed => Dialled::NoNode,
        Ok(Greeting::Refused(_)) => Dialled::OtherSecret,
        Ok(Greeting::Hello(_) | Greeting::Welcome(_)) | Err(_) => Dialled::NoNode,
    })
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), datagram: &[u8]) -> io::Result<()> {
    let mut frame = Vec::new();
    wire::datagram::frame(datagram, &mut frame).map_err(io::Error::other)?;
    stream.write_all(&frame).await?;
    stream.flush().await
}
