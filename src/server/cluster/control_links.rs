//! Control links: TCP connections for the messages between control threads that do not fit into
//! datagrams.
//!
//! A node that has a message dials if there is no link yet, and both nodes use the link from then
//! on. A pair needs only one: when two nodes dial each other at once, the link that the node with
//! the lower ID dialled stays. A message is lost if the other node is unreachable or does not read.
//! The sender repeats it if it needs an answer.
//!
//! Invariant: no message is sent before the handshake, and both queues of a link are bounded. Not
//! here: the messages (`control`).

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures_lite::{AsyncRead, AsyncReadExt, AsyncWriteExt, FutureExt};
use ringdove_io::rt;
use ringdove_io::security::Stream;
use ringdove_protocol::ring::NodeId;
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::{self, Greeting, HEADER_BYTES, Kind, Purpose};

use crate::server::network::greet;
use crate::server::queues::control_mailbox::ReceivedMessage;
use crate::server::state::context::NodeContext;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before an unreachable node is dialled again.
const REDIAL_DELAY: Duration = Duration::from_millis(250);
/// The most messages that may wait to be sent on one link.
const MAX_QUEUED_MESSAGES: usize = 64;
/// Two links of one pair of nodes that open within this time count as dialled simultaneously.
const SIMULTANEOUS_DIAL_WINDOW: Duration = Duration::from_secs(5);

/// The control links of a node.
#[derive(Debug)]
pub(in crate::server) struct ControlLinks {
    open: BTreeMap<NodeId, ControlLink>,
    received: async_channel::Sender<ReceivedMessage>,
}

#[derive(Debug)]
struct ControlLink {
    messages: async_channel::Sender<Outgoing>,
    since: Instant,
    /// The other node's address when the link was first used.
    at: Option<SocketAddr>,
}

/// An encoded message, and the oldest protocol that can read it.
#[derive(Debug)]
struct Outgoing {
    bytes: Vec<u8>,
    protocol: u16,
}

impl ControlLinks {
    /// Starts without links. Messages that arrive on links go to `received`.
    pub(in crate::server) fn new(received: async_channel::Sender<ReceivedMessage>) -> Self {
        ControlLinks { open: BTreeMap::new(), received }
    }

    /// Closes all links. A link that is needed again is dialled under the secrets that are active
    /// then.
    pub(in crate::server) fn close(&mut self) {
        self.open.clear();
    }

    /// Sends a message to a node, and dials a link to it first if there is none.
    pub(in crate::server) fn send(
        &mut self,
        context: &Arc<NodeContext>,
        to: NodeId,
        at: Option<SocketAddr>,
        message: &ControlMessage,
    ) {
        let mut bytes = Vec::new();
        if let Err(error) = message.encode(&mut bytes) {
            return log::error!("a {} for {to} is too long to send: {error}", message.name());
        }
        // A link to a node that has moved since would swallow messages until it times out.
        let has_moved = |link: &ControlLink| link.at.zip(at).is_some_and(|(then, now)| then != now);
        self.open.retain(|id, link| !(link.messages.is_closed() || *id == to && has_moved(link)));
        if !self.open.contains_key(&to) {
            let Some(at) = at else {
                return log::debug!("a {} is lost: no address of {to} is known", message.name());
            };
            let messages = self.register(to);
            let (context, received) = (Arc::clone(context), self.received.clone());
            rt::spawn(dial(context, to, at, messages, received)).detach();
        }
        let link = self.open.get_mut(&to).expect("just made");
        link.at = link.at.or(at);
        if link.messages.try_send(Outgoing { bytes, protocol: message.protocol() }).is_err() {
            log::debug!("the control connection to {to} is full: a {} is lost", message.name());
        }
    }

    /// Takes over a connection that another node dialled, after its handshake.
    pub(in crate::server) fn opened(
        &mut self,
        context: &Arc<NodeContext>,
        from: NodeId,
        protocol: u16,
        stream: Stream,
    ) {
        let ours = self.open.get(&from).filter(|link| !link.messages.is_closed());
        let at_once = ours.is_some_and(|link| link.since.elapsed() < SIMULTANEOUS_DIAL_WINDOW);
        // Both nodes apply this rule, so they keep the same link. An older link of ours is replaced
        // instead: the other node dials only if it has lost that one.
        if at_once && context.id() < from {
            return log::debug!(
                "{from} and this node dialled each other; its connection is closed"
            );
        }
        let messages = self.register(from);
        let relayed =
            relay(Arc::clone(context), from, (stream, protocol), messages, self.received.clone());
        rt::spawn(async move {
            if let Err(error) = relayed.await {
                log::debug!("the control connection from {from} ended: {error}");
            }
        })
        .detach();
    }

    /// Registers a new link to `to`, in place of any existing one. Returns its queue of outgoing
    /// messages.
    fn register(&mut self, to: NodeId) -> async_channel::Receiver<Outgoing> {
        let (messages, waiting) = async_channel::bounded(MAX_QUEUED_MESSAGES);
        self.open.insert(to, ControlLink { messages, since: Instant::now(), at: None });
        waiting
    }
}

async fn dial(
    context: Arc<NodeContext>,
    to: NodeId,
    at: SocketAddr,
    messages: async_channel::Receiver<Outgoing>,
    received: async_channel::Sender<ReceivedMessage>,
) {
    let ended = async {
        let opened = connect(&context, to, at).await?;
        relay(Arc::clone(&context), to, opened, messages.clone(), received).await
    };
    if let Err(error) = ended.await {
        log::debug!("the control connection to {to} at {at}: {error}");
        // While the queue stays open, `send` does not dial again. That limits the rate of attempts.
        rt::sleep(REDIAL_DELAY).await;
    }
    messages.close();
}

/// Opens a connection, and returns it with the protocol that both nodes speak.
async fn connect(context: &NodeContext, to: NodeId, at: SocketAddr) -> io::Result<(Stream, u16)> {
    if !context.links.open(context.advertise, at) || !context.is_link_open(to) {
        return Err(io::Error::new(io::ErrorKind::TimedOut, "no answer"));
    }
    let hello = context.hello(Purpose::Control { from: context.caller(to) });
    let connect = |addr| context.secrets.connect(addr, CONNECT_TIMEOUT * context.timeout_factor);
    let mut stream = context.second_addresses.connect(at, connect).await?;
    let handshake = async {
        greet::write(&mut stream, &Greeting::Hello(hello.clone())).await?;
        greet::read(&mut stream).await
    };
    match rt::timeout(HANDSHAKE_TIMEOUT * context.timeout_factor, handshake).await?? {
        Greeting::Welcome(welcome) => {
            welcome.check(&hello).map_err(io::Error::other)?;
            Ok((stream, welcome.protocol))
        }
        Greeting::Refused(refused) => Err(io::Error::other(refused)),
        Greeting::Hello(_) => Err(io::Error::other("a hello was answered with a hello")),
    }
}

/// Relays messages in both directions until one end closes.
async fn relay(
    context: Arc<NodeContext>,
    other: NodeId,
    (stream, spoken): (Stream, u16),
    messages: async_channel::Receiver<Outgoing>,
    received: async_channel::Sender<ReceivedMessage>,
) -> io::Result<()> {
    stream.socket().set_nodelay(true)?;
    rt::end_when_unheard(stream.socket())?;
    // The link must end with its secret, even if the other node keeps it open or opened it just
    // before the change.
    let outdated = context.secrets.wait_until_removed(stream.secret());
    let (mut reading, mut writing) = stream.split();
    let receive = async {
        loop {
            let message = read(&mut reading).await?;
            // A simulated network partition drops everything.
            if context.is_link_open(other)
                && received.send((other, Box::new(message))).await.is_err()
            {
                return Ok(());
            }
        }
    };
    let send = async {
        while let Ok(Outgoing { bytes, protocol }) = messages.recv().await {
            // A removed member may have opened this link before the protocol switch. It would
            // mistake a switched ring for a fork.
            if protocol > spoken {
                return Err(io::Error::other(format!(
                    "the other node does not speak protocol {protocol}"
                )));
            }
            if context.is_link_open(other) {
                writing.write_all(&bytes).await?;
                writing.flush().await?;
            }
        }
        Ok(())
    };
    let ended = outdated.or(receive).or(send).await;
    messages.close();
    ended
}

async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<ControlMessage> {
    let invalid = |error: wire::WireError| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut bytes = BytesMut::zeroed(HEADER_BYTES);
    stream.read_exact(&mut bytes).await?;
    let header = wire::peek(&bytes).map_err(invalid)?.expect("a whole header was read");
    if header.kind != Kind::Control {
        return Err(invalid(wire::WireError::OutOfPlace { kind: header.kind }));
    }
    bytes.resize(header.frame_bytes(), 0);
    stream.read_exact(&mut bytes[HEADER_BYTES..]).await?;
    let (header, body) =
        wire::split_raw(&mut bytes).map_err(invalid)?.expect("a whole frame was read");
    ControlMessage::decode(header, &body).map_err(invalid)
}
