//! The load generator: a closed loop in which one thread keeps all connections busy. Each
//! connection sends `pipe` requests at once, awaits all replies, and sends the next batch.

use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};

use crate::Fallible;
use crate::options::RedisCommand;
use crate::process::{Process, check_interrupted};
use crate::socket::{ReadBuffer, Socket, new_read_buffer};
use crate::window::{Cell, Data, Run, Window};

/// How long to wait for a reply. This exceeds the stores' own timeouts, whose errors say more.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(90);

/// What the requests of a batch do.
pub struct Work<'a> {
    pub write: bool,
    pub command: Option<RedisCommand>,
    /// The value to write. A read expects a value of this length.
    pub value: &'a [u8],
}

/// The wire protocol of a store, as far as the load needs it.
pub trait Protocol {
    /// Makes a new connection ready for requests.
    fn greet(&mut self, _stream: &mut TcpStream) -> Fallible<()> {
        Ok(())
    }

    /// The position among the client's addresses of the node that gets the requests for a key.
    /// It is asked only if there are several.
    fn node_of(&self, _work: &Work<'_>, _key: u32) -> usize {
        0
    }

    /// Appends a request for each key. Returns how many replies will come.
    fn requests(&mut self, work: &Work<'_>, keys: &[u32], out: &mut Vec<u8>) -> Fallible<usize>;

    /// The length of the first reply, once it is complete. A reply other than success is an error.
    fn reply(&self, work: &Work<'_>, unread: &[u8]) -> Fallible<Option<usize>>;
}

/// What the tool asks of the client of a store.
pub trait Client {
    /// Writes each key once.
    fn fill(&mut self, data: &Data) -> Fallible<()>;

    /// Reads each key once, so that a JVM has compiled the read path. Other stores may skip this.
    fn read_all(&mut self, _data: &Data) -> Fallible<()> {
        Ok(())
    }

    /// Runs one measurement against the store.
    fn measure(
        &mut self,
        cell: Cell,
        data: &Data,
        seconds: f64,
        servers: &[Process],
    ) -> Fallible<Run>;
}

/// The client of a store whose protocol is written by hand.
pub struct Polled<P> {
    /// The nodes that get requests. The connections are spread over them, and each is used only
    /// for the keys of its node.
    pub addrs: Vec<SocketAddr>,
    pub protocol: P,
}

/// A node, and the keys whose requests it gets.
type Share = (SocketAddr, Vec<u32>);

impl<P: Protocol> Client for Polled<P> {
    fn fill(&mut self, data: &Data) -> Fallible<()> {
        self.visit(data, true, None)
    }

    fn read_all(&mut self, data: &Data) -> Fallible<()> {
        self.visit(data, false, None)
    }

    fn measure(
        &mut self,
        cell: Cell,
        data: &Data,
        seconds: f64,
        servers: &[Process],
    ) -> Fallible<Run> {
        let work = Work { write: cell.writes(), command: cell.command(), value: &data.value };
        let shares = self.shares(&work, data);
        let source = |connection: usize, batch: &mut Vec<u32>, limit: usize| {
            let (_, keys) = &shares[connection % shares.len()];
            batch.extend((0..limit).map(|_| keys[rand::random_range(0..keys.len())]));
        };
        let mut pool = ConnectionPool::dial(&mut self.protocol, work, &shares, cell.connections)?;
        let mut window = Window::new(servers, seconds)?;
        pool.drive(cell.pipe.into(), source, |requests, sent_at| {
            window.count(requests, sent_at)?;
            Ok(window.is_closed())
        })?;
        window.finish()
    }
}

impl<P: Protocol> Polled<P> {
    /// Writes or reads each key once.
    pub fn visit(
        &mut self,
        data: &Data,
        write: bool,
        command: Option<RedisCommand>,
    ) -> Fallible<()> {
        let work = Work { write, command, value: &data.value };
        let mut shares = self.shares(&work, data);
        let connections = shares.len().max(16) as u16;
        let mut pool = ConnectionPool::dial(&mut self.protocol, work, &shares, connections)?;
        let source = |connection: usize, batch: &mut Vec<u32>, limit: usize| {
            let node = connection % shares.len();
            let (_, left) = &mut shares[node];
            batch.extend(left.drain(left.len().saturating_sub(limit)..));
        };
        pool.drive(if data.value.len() > 4096 { 1 } else { 16 }, source, |_, _| Ok(false))
    }

    /// The nodes that have any of the keys.
    fn shares(&self, work: &Work<'_>, data: &Data) -> Vec<Share> {
        let mut shares = Vec::from_iter(self.addrs.iter().map(|addr| (*addr, Vec::new())));
        for key in 0..data.keys {
            let node = if shares.len() > 1 { self.protocol.node_of(work, key) } else { 0 };
            shares[node].1.push(key);
        }
        shares.retain(|(_, keys)| !keys.is_empty());
        shares
    }
}

struct Connection {
    socket: Socket,
    requests: usize,
    awaited: usize,
    sent_at: Instant,
}

/// All connections of a load.
struct ConnectionPool<'a, P> {
    protocol: &'a mut P,
    work: Work<'a>,
    poll: Poll,
    connections: Vec<Connection>,
    buffer: ReadBuffer,
    keys: Vec<u32>,
}

impl<'a, P: Protocol> ConnectionPool<'a, P> {
    fn dial(
        protocol: &'a mut P,
        work: Work<'a>,
        shares: &[Share],
        connections: u16,
    ) -> Fallible<Self> {
        let poll = Poll::new()?;
        let dial = |at: usize| {
            let mut stream = TcpStream::connect(shares[at % shares.len()].0)?;
            stream.set_read_timeout(Some(Duration::from_secs(10)))?;
            protocol.greet(&mut stream)?;
            let socket = Socket::new(stream, poll.registry(), Token(at))?;
            Ok(Connection { socket, requests: 0, awaited: 0, sent_at: Instant::now() })
        };
        let connections = (0..connections.into()).map(dial).collect::<Fallible<_>>()?;
        Ok(ConnectionPool {
            protocol,
            work,
            poll,
            connections,
            buffer: new_read_buffer(),
            keys: Vec::new(),
        })
    }

    /// Sends batches of keys from `source` until it has none or `answered` returns true, and awaits
    /// the last replies.
    fn drive(
        &mut self,
        pipe: usize,
        mut source: impl FnMut(usize, &mut Vec<u32>, usize),
        mut answered: impl FnMut(u64, Instant) -> Fallible<bool>,
    ) -> Fallible<()> {
        let mut busy = 0;
        for at in 0..self.connections.len() {
            busy += usize::from(self.send(at, pipe, &mut source)?);
        }
        let (mut events, mut is_over) = (Events::with_capacity(1024), false);
        let mut last_reply_at = Instant::now();
        while busy > 0 {
            check_interrupted()?;
            match self.poll.poll(&mut events, Some(Duration::from_millis(200))) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                result => result?,
            }
            if !events.is_empty() {
                last_reply_at = Instant::now();
            } else if last_reply_at.elapsed() > REPLY_TIMEOUT {
                return Err("no reply for 90 seconds".into());
            }
            for event in &events {
                let at = event.token().0;
                if self.receive(event)? {
                    let connection = &self.connections[at];
                    is_over |= answered(connection.requests as u64, connection.sent_at)?;
                    let goes_on = !is_over && self.send(at, pipe, &mut source)?;
                    busy -= usize::from(!goes_on);
                }
            }
        }
        Ok(())
    }

    /// Sends the next batch. Returns false if there is none.
    fn send(
        &mut self,
        at: usize,
        pipe: usize,
        source: &mut impl FnMut(usize, &mut Vec<u32>, usize),
    ) -> Fallible<bool> {
        self.keys.clear();
        source(at, &mut self.keys, pipe);
        if self.keys.is_empty() {
            return Ok(false);
        }
        let connection = &mut self.connections[at];
        let out = &mut connection.socket.unsent;
        connection.requests = self.keys.len();
        connection.awaited = self.protocol.requests(&self.work, &self.keys, out)?;
        connection.sent_at = Instant::now();
        connection.socket.flush()?;
        Ok(true)
    }

    /// Returns true when the last awaited reply has come.
    fn receive(&mut self, event: &mio::event::Event) -> Fallible<bool> {
        let connection = &mut self.connections[event.token().0];
        if event.is_writable() {
            connection.socket.flush()?;
        }
        if !event.is_readable() {
            return Ok(false);
        }
        if !connection.socket.fill(event, &mut self.buffer)? {
            return Err("the store closed a connection".into());
        }
        let before = connection.awaited;
        while let Some(bytes) = self.protocol.reply(&self.work, connection.socket.unread())? {
            connection.socket.advance(bytes);
            connection.awaited =
                connection.awaited.checked_sub(1).ok_or("a reply came without a request")?;
        }
        Ok(before > 0 && connection.awaited == 0)
    }
}
