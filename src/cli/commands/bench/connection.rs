//! One connection of a benchmark, cheap for its client: requests are encoded into one buffer, which is written once a
//! round, and all answers of a read are taken from where they lie.
//!
//! Invariant: every request that was asked ends once: answered, late, or lost with the connection. Not here: which request
//! goes where (`links`).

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

/// Bytes that wait to be sent before the connection takes no further requests.
const UNSENT_BYTES_MAX: usize = 256 * 1024;
/// A node that sent nothing for so long, while requests wait, gets no more of them if another node can take them.
const SILENT_NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// What a client asks.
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

/// A connection, open or not.
pub(super) struct Connection {
    stage: Stage,
    /// Its TLS, if the cluster has a secret.
    tls: Option<Box<Tls>>,
    out: Vec<u8>,
    written: usize,
    unread: BytesMut,
    /// The requests under way, by ascending ID, with the times when they were asked. The first one still waits.
    waiting: VecDeque<Option<(Outgoing, Instant)>>,
    /// The ID of the first.
    first: u64,
    last_received: Instant,
    /// It takes no requests before.
    paused_until: Instant,
}

enum Stage {
    Closed,
    Greeting(TcpStream, Hello),
    Open(TcpStream),
}

/// What a connection can take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Readiness {
    /// Nothing now.
    No,
    /// Requests, but the node is silent.
    Silent,
    /// Requests.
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

    /// Begins to open it. Its node must be greeted before it takes requests.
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

    /// Whether it takes another request now.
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

    /// Gives it no requests before this moment.
    pub(super) fn pause_until(&mut self, until: Instant) {
        self.paused_until = until;
    }

    /// Adds a request to the next write. `encode` gets its ID.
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
                    // It is not connected yet.
                    ErrorKind::WouldBlock | ErrorKind::NotConnected => return Ok(()),
                    _ => return Err(error.to_string()),
                },
            }
        }
        self.out.clear();
        self.written = 0;
        Ok(())
    }

    /// Reads waiting bytes, and takes the answers out of them. `to_end` also reads the end of the connection.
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
            // The socket had no more than this, and reports what comes later.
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

    /// Ends a request. `None` when it was late.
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

    /// Ends the first request if it was sent before `limit`.
    pub(super) fn take_timed_out(&mut self, limit: Instant) -> Option<(Outgoing, Instant)> {
        let late = self.waiting.front_mut()?.take_if(|(_, sent)| *sent < limit);
        self.drop_ended();
        late
    }

    /// Whether the node has sent anything since.
    pub(super) fn has_received_since(&self, moment: Instant) -> bool {
        self.last_received > moment
    }

    /// Closes it, and gives back the requests that were under way.
    pub(super) fn close(
        &mut self,
        now: Instant,
    ) -> impl Iterator<Item = (Outgoing, Instant)> + use<> {
        std::mem::replace(self, Connection::closed(now)).waiting.into_iter().flatten()
    }
}
