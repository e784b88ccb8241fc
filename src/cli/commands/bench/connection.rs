//! One connection of a benchmark, built to cost the client little CPU time. Requests are encoded
//! into one buffer, which is written once per round, and all answers of a read are decoded straight
//! from the receive buffer.
//!
//! Invariant: every request ends exactly once: it is answered, times out, or is lost with the
//! connection. Not here: which connection gets a request (`links`).

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};

use super::requests::Request;
use crate::security::{Credentials, Received, Tls, receive, send};
use crate::wire::{self, Credential, Greeting, Hello, Message, WireError};

/// With this many unsent bytes, the connection takes no further requests.
const UNSENT_BYTES_MAX: usize = 256 * 1024;
/// A node that has sent nothing for this long while requests are in flight gets no further ones,
/// unless no other node can take them.
const SILENT_NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// A message that awaits an answer.
#[derive(Debug, Clone, Copy)]
pub(super) enum Outgoing {
    /// A request that is measured.
    Request(Request),
    /// A question about the cluster.
    Question,
}

/// An answer to a request.
pub(super) struct Response {
    pub asked: Outgoing,
    /// When the request was sent.
    pub sent: Instant,
    /// When the answer came.
    pub at: Instant,
    pub message: Message,
}

/// A connection to a node, in any stage from closed to open.
pub(super) struct Connection {
    stage: Stage,
    /// The TLS session, if the cluster has a secret.
    tls: Option<Box<Tls>>,
    out: Vec<u8>,
    written: usize,
    unread: BytesMut,
    /// The requests in flight by ascending ID, each with the time when it was enqueued. An entry is
    /// `None` once its request has ended; the first entry never is.
    waiting: VecDeque<Option<(Outgoing, Instant)>>,
    /// The request ID of the first entry of `waiting`.
    first: u64,
    last_received: Instant,
    /// The connection takes no requests before this time.
    paused_until: Instant,
}

enum Stage {
    Closed,
    Greeting(TcpStream, Hello),
    Open(TcpStream),
}

/// Whether a connection can take another request, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Readiness {
    /// The connection is not open, is paused, or has a full send buffer.
    No,
    /// The connection can take requests, but its node has stopped answering.
    Silent,
    /// The connection can take requests.
    Yes,
}

impl Connection {
    pub(super) fn closed(now: Instant) -> Self {
        Connection {
            stage: Stage::Closed,
            tls: None,
            out: Vec::new(),
            written: 0,
            unread: BytesMut::new(),
            waiting: VecDeque::new(),
            first: 1,
            last_received: now,
            paused_until: now,
        }
    }

    /// Starts to connect, and enqueues the hello. The connection takes requests once the node has
    /// answered the hello.
    pub(super) fn dial(
        &mut self,
        addr: SocketAddr,
        (hello, credentials): (&Hello, Option<&Credentials>),
        registry: &Registry,
        token: Token,
    ) -> io::Result<()> {
        let mut socket = TcpStream::connect(addr)?;
        registry.register(&mut socket, token, Interest::READABLE | Interest::WRITABLE)?;
        let (tls, token) = credentials.map(Credentials::begin).unzip();
        self.tls = tls;
        let token = token.map(|token| Credential(token.to_text().to_string()));
        let greeted = Greeting::Hello(Hello { token, ..hello.clone() }).encode(&mut self.out);
        greeted.map_err(io::Error::other)?;
        self.stage = Stage::Greeting(socket, hello.clone());
        Ok(())
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.stage, Stage::Open(_))
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.stage, Stage::Closed)
    }

    /// Whether the connection can take another request now.
    pub(super) fn readiness(&self, now: Instant) -> Readiness {
        if !self.is_open()
            || self.out.len() - self.written >= UNSENT_BYTES_MAX
            || now < self.paused_until
        {
            return Readiness::No;
        }
        let waits = self.waiting.front().and_then(Option::as_ref);
        match waits
            .is_some_and(|(_, asked)| now > self.last_received.max(*asked) + SILENT_NODE_TIMEOUT)
        {
            true => Readiness::Silent,
            false => Readiness::Yes,
        }
    }

    /// Makes the connection take no requests before `until`.
    pub(super) fn pause_until(&mut self, until: Instant) {
        self.paused_until = until;
    }

    /// Adds a request to the next write. `encode` is called with the request's ID.
    pub(super) fn enqueue(
        &mut self,
        asked: Outgoing,
        now: Instant,
        encode: impl FnOnce(u64, &mut Vec<u8>) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        encode(self.first + self.waiting.len() as u64, &mut self.out)?;
        self.waiting.push_back(Some((asked, now)));
        Ok(())
    }

    /// Writes as much as the socket takes.
    pub(super) fn write(&mut self) -> Result<(), String> {
        let (Stage::Greeting(socket, _) | Stage::Open(socket)) = &mut self.stage else {
            return Ok(());
        };
        while self.written < self.out.len() || self.tls.as_ref().is_some_and(|it| it.is_writing()) {
            match send(socket, &mut self.tls, &self.out[self.written..]) {
                Ok(written) => self.written += written,
                Err(error) => match error.kind() {
                    ErrorKind::Interrupted => {}
                    // The socket is full or still connecting. The poll reports when it is writable.
                    ErrorKind::WouldBlock | ErrorKind::NotConnected => return Ok(()),
                    _ => return Err(error.to_string()),
                },
            }
        }
        self.out.clear();
        self.written = 0;
        Ok(())
    }

    /// Reads what the socket holds, and passes each answer to `answered`. With `to_end`, it reads
    /// on until the socket would block or reports the end of the connection.
    pub(super) fn read(
        &mut self,
        bytes: &mut [u8],
        to_end: bool,
        mut answered: impl FnMut(Response),
    ) -> Result<(), String> {
        loop {
            let (Stage::Greeting(socket, _) | Stage::Open(socket)) = &mut self.stage else {
                return Ok(());
            };
            let received = match receive(socket, &mut self.tls, bytes) {
                Ok(Received { len: 0, .. }) => {
                    return Err("the node closed the connection".to_owned());
                }
                Ok(received) => received,
                Err(error) => match error.kind() {
                    ErrorKind::Interrupted => continue,
                    ErrorKind::WouldBlock | ErrorKind::NotConnected => return Ok(()),
                    _ => return Err(error.to_string()),
                },
            };
            self.last_received = Instant::now();
            self.unread.extend_from_slice(&bytes[..received.len]);
            self.take_frames(&mut answered)?;
            // The socket is drained, and the poll reports new data, so another read would be
            // wasted.
            if !received.more && !to_end {
                return Ok(());
            }
        }
    }

    fn take_frames(&mut self, answered: &mut impl FnMut(Response)) -> Result<(), String> {
        while let Some((header, body)) =
            wire::split_raw(&mut self.unread).map_err(|error| error.to_string())?
        {
            if let Stage::Greeting(_, hello) = &self.stage {
                match Greeting::decode(header, &body).map_err(|error| error.to_string())? {
                    Greeting::Welcome(welcome) => {
                        welcome.check(hello).map_err(|refused| refused.message)?;
                    }
                    Greeting::Refused(refused) => return Err(refused.message),
                    Greeting::Hello(_) => return Err("it answered with a hello".to_owned()),
                }
                if let Stage::Greeting(socket, _) =
                    std::mem::replace(&mut self.stage, Stage::Closed)
                {
                    self.stage = Stage::Open(socket);
                }
                continue;
            }
            let frame = wire::decode(header, body).map_err(|error| error.to_string())?;
            if let Some((asked, sent)) = self.end(frame.request) {
                answered(Response { asked, sent, at: self.last_received, message: frame.message });
            }
        }
        Ok(())
    }

    /// Removes the request with this ID. Returns `None` if it has already timed out.
    fn end(&mut self, id: u64) -> Option<(Outgoing, Instant)> {
        let at = usize::try_from(id.checked_sub(self.first)?).ok()?;
        let ended = self.waiting.get_mut(at)?.take();
        self.drop_ended();
        ended
    }

    fn drop_ended(&mut self) {
        while let Some(None) = self.waiting.front() {
            self.waiting.pop_front();
            self.first += 1;
        }
    }

    /// Removes and returns the oldest request if it was sent before `limit`.
    pub(super) fn take_timed_out(&mut self, limit: Instant) -> Option<(Outgoing, Instant)> {
        let late = self.waiting.front_mut()?.take_if(|(_, sent)| *sent < limit);
        self.drop_ended();
        late
    }

    /// Whether the node has sent anything after `moment`.
    pub(super) fn has_received_since(&self, moment: Instant) -> bool {
        self.last_received > moment
    }

    /// Closes the connection, and returns the requests that were in flight.
    pub(super) fn close(
        &mut self,
        now: Instant,
    ) -> impl Iterator<Item = (Outgoing, Instant)> + use<> {
        std::mem::replace(self, Connection::closed(now)).waiting.into_iter().flatten()
    }
}
