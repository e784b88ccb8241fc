//! A node of the null store: one thread that passes messages on like a node of a replicated store,
//! and keeps nothing.
//!
//! A node that is not a replica of a key forwards its request to the first replica. A replica
//! coordinates: it sends a write to both others and answers when the first of them has, because it
//! is the second replica itself. For a read it asks one other. In each round a node reads all ready
//! sockets, appends to its log, and writes once to each socket. Before an fsync it also sends what
//! does not have to wait for it.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;

use clap::Args;
use mio::event::Event;
use mio::{Events, Interest, Poll, Token};
use rustix::process::{Signal, set_parent_process_death_signal};

use crate::Fallible;
use crate::socket::{ReadBuffer, Socket, new_read_buffer};

/// The size of a frame's header: the length of the rest, a kind, and a request number.
const HEAD_BYTES: usize = 9;
const LISTENER: Token = Token(usize::MAX);

/// The kind of a frame. The discriminants are the values on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// From the client: the replicas, a key and its value.
    Put = 1,
    /// From the client: the replicas, a key, and the length of the value to answer with.
    Get = 2,
    /// From the coordinator to a replica, with what the client sent.
    Store = 3,
    Ask = 4,
    /// To the coordinator, and from it to the client.
    Stored = 5,
    Value = 6,
    /// The first frame on a connection between nodes. Its number is the sender's position.
    Hello = 7,
}

/// The first frame, once it is complete.
pub struct Frame<'a> {
    pub kind: Kind,
    pub number: u32,
    pub body: &'a [u8],
    pub bytes: usize,
}

pub fn append(out: &mut Vec<u8>, kind: Kind, number: u32, parts: &[&[u8]]) {
    let body: usize = parts.iter().map(|part| part.len()).sum();
    out.extend_from_slice(&((HEAD_BYTES - 4 + body) as u32).to_le_bytes());
    out.push(kind as u8);
    out.extend_from_slice(&number.to_le_bytes());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

pub fn first(unread: &[u8]) -> Fallible<Option<Frame<'_>>> {
    let Some((length, rest)) = unread.split_first_chunk() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if rest.len() < length {
        return Ok(None);
    }
    let Some(([kind, number @ ..], body)) = rest[..length].split_first_chunk::<5>() else {
        return Err("a frame of the null store is too short".into());
    };
    let kinds =
        [Kind::Put, Kind::Get, Kind::Store, Kind::Ask, Kind::Stored, Kind::Value, Kind::Hello];
    let kind = kinds.into_iter().find(|it| *it as u8 == *kind);
    let kind = kind.ok_or("a frame of the null store has an unknown kind")?;
    Ok(Some(Frame { kind, number: u32::from_le_bytes(*number), body, bytes: 4 + length }))
}

#[derive(Debug, Args)]
pub struct NullNode {
    #[arg(long)]
    listen: SocketAddr,
    /// Each node that was started before this one, in their order
    #[arg(long)]
    peer: Vec<SocketAddr>,
    /// The file to which writes are appended
    #[arg(long)]
    log: PathBuf,
    /// Sync the file before each answer
    #[arg(long)]
    sync: bool,
}

impl NullNode {
    pub fn run(self) -> Fallible<()> {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        let poll = Poll::new()?;
        let mut node = Node {
            sockets: Vec::new(),
            position: u8::try_from(self.peer.len())?,
            peers: [None; 256],
            unacknowledged: Vec::new(),
            waiting: Vec::new(),
            free: Vec::new(),
            log: Log { file: File::create(&self.log)?, sync: self.sync, unwritten: Vec::new() },
            buffer: new_read_buffer(),
            value: Vec::new(),
        };
        for (at, addr) in self.peer.iter().enumerate() {
            let mut socket = Socket::new(TcpStream::connect(addr)?, poll.registry(), Token(at))?;
            append(&mut socket.unsent, Kind::Hello, node.position.into(), &[]);
            socket.flush()?;
            node.sockets.push(Some(socket));
            node.peers[at] = Some(at);
        }
        let listener = TcpListener::bind(self.listen)?;
        listener.set_nonblocking(true)?;
        let mut polled = mio::net::TcpListener::from_std(listener.try_clone()?);
        poll.registry().register(&mut polled, LISTENER, Interest::READABLE)?;
        node.serve(poll, &listener)
    }
}

struct Log {
    file: File,
    sync: bool,
    unwritten: Vec<u8>,
}

impl Log {
    fn commit(&mut self) -> Fallible<()> {
        if !self.unwritten.is_empty() {
            self.file.write_all(&self.unwritten)?;
            self.unwritten.clear();
            if self.sync {
                self.file.sync_data()?;
            }
        }
        Ok(())
    }
}

/// A request that a node has passed on.
struct Waiting {
    /// The socket on which it came, and its number there.
    sender: (usize, u32),
    answers_due: usize,
    is_answered: bool,
}

struct Node {
    sockets: Vec<Option<Socket>>,
    /// This node's position among all.
    position: u8,
    /// The socket of the node at each position.
    peers: [Option<usize>; 256],
    /// The sockets and numbers of the writes that wait for the log.
    unacknowledged: Vec<(usize, u32)>,
    waiting: Vec<Waiting>,
    /// Indexes in `waiting` that can be reused.
    free: Vec<u32>,
    log: Log,
    buffer: ReadBuffer,
    /// Sent as the value of every key.
    value: Vec<u8>,
}

impl Node {
    fn serve(&mut self, mut poll: Poll, listener: &TcpListener) -> Fallible<()> {
        let mut events = Events::with_capacity(1024);
        loop {
            match poll.poll(&mut events, None) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result?,
            }
            for event in &events {
                if event.token() != LISTENER {
                    self.receive(event)?;
                    continue;
                }
                while let Ok((stream, _)) = listener.accept() {
                    let token = Token(self.sockets.len());
                    self.sockets.push(Some(Socket::new(stream, poll.registry(), token)?));
                }
            }
            if self.log.sync && !self.log.unwritten.is_empty() {
                self.flush();
            }
            self.log.commit()?;
            while let Some((to, number)) = self.unacknowledged.pop() {
                self.send(to, Kind::Stored, number, &[]);
            }
            self.flush();
        }
    }

    /// Sends the buffered bytes of all sockets, and drops clients that have disconnected.
    fn flush(&mut self) {
        for socket in &mut self.sockets {
            if let Some(open) = socket
                && !open.unsent.is_empty()
                && open.flush().is_err()
            {
                *socket = None;
            }
        }
    }

    fn receive(&mut self, event: &Event) -> Fallible<()> {
        let at = event.token().0;
        // The socket is taken out, because handling its frames borrows the other sockets.
        let Some(mut socket) = self.sockets[at].take() else { return Ok(()) };
        if event.is_readable() && !socket.fill(event, &mut self.buffer).unwrap_or(false) {
            let is_peer = self.peers.contains(&Some(at));
            return if is_peer { Err("a node has gone".into()) } else { Ok(()) };
        }
        while let Some(frame) = first(socket.unread())? {
            let (bytes, number) = (frame.bytes, frame.number);
            if let Some(length) = self.handle(at, &frame)? {
                append(&mut socket.unsent, Kind::Value, number, &[&self.value[..length]]);
            }
            socket.advance(bytes);
        }
        self.sockets[at] = Some(socket);
        Ok(())
    }

    /// Returns the length of the value that goes back at once, if one does.
    fn handle(&mut self, from: usize, frame: &Frame<'_>) -> Fallible<Option<usize>> {
        match frame.kind {
            Kind::Hello => self.peers[usize::from(u8::try_from(frame.number)?)] = Some(from),
            Kind::Put | Kind::Get => self.on_request(from, frame)?,
            Kind::Store => {
                self.log.unwritten.extend_from_slice(frame.body);
                self.unacknowledged.push((from, frame.number));
            }
            Kind::Ask => {
                let length = frame.body.last_chunk().ok_or("a read has no length")?;
                let length = u32::from_le_bytes(*length) as usize;
                self.value.resize(self.value.len().max(length), b'v');
                return Ok(Some(length));
            }
            Kind::Stored | Kind::Value => {
                let waiting = &mut self.waiting[frame.number as usize];
                waiting.answers_due -= 1;
                if waiting.answers_due == 0 {
                    self.free.push(frame.number);
                }
                if !std::mem::replace(&mut waiting.is_answered, true) {
                    let (to, number) = waiting.sender;
                    self.send(to, frame.kind, number, frame.body);
                }
            }
        }
        Ok(None)
    }

    /// Coordinates a put or a get, or forwards it.
    fn on_request(&mut self, from: usize, frame: &Frame<'_>) -> Fallible<()> {
        let replicas = frame.body.first_chunk::<3>().ok_or("a request names no replicas")?;
        let (kind, asked) = match frame.kind {
            kind if !replicas.contains(&self.position) => (kind, 1),
            Kind::Put => {
                self.log.unwritten.extend_from_slice(frame.body);
                (Kind::Store, 2)
            }
            _ => (Kind::Ask, 1),
        };
        let (number, position) = (self.wait((from, frame.number), asked), self.position);
        for other in replicas.iter().filter(|it| **it != position).take(asked) {
            let to = self.peers[usize::from(*other)].ok_or("a node has not connected")?;
            self.send(to, kind, number, frame.body);
        }
        Ok(())
    }

    fn wait(&mut self, sender: (usize, u32), answers_due: usize) -> u32 {
        let waiting = Waiting { sender, answers_due, is_answered: false };
        if let Some(number) = self.free.pop() {
            self.waiting[number as usize] = waiting;
            return number;
        }
        self.waiting.push(waiting);
        self.waiting.len() as u32 - 1
    }

    fn send(&mut self, to: usize, kind: Kind, number: u32, body: &[u8]) {
        if let Some(socket) = &mut self.sockets[to] {
            append(&mut socket.unsent, kind, number, &[body]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_frame_only_when_it_is_complete() {
        let mut bytes = Vec::new();
        append(&mut bytes, Kind::Put, 7, &[b"key", b"value"]);
        append(&mut bytes, Kind::Stored, 8, &[]);
        let whole = HEAD_BYTES + 8;
        for end in 0..whole {
            assert!(first(&bytes[..end]).unwrap().is_none());
        }
        let frame = first(&bytes).unwrap().unwrap();
        assert_eq!((frame.kind, frame.number, frame.body), (Kind::Put, 7, &b"keyvalue"[..]));
        assert_eq!(frame.bytes, whole);
        let next = first(&bytes[whole..]).unwrap().unwrap();
        assert_eq!((next.kind, next.number, next.bytes), (Kind::Stored, 8, HEAD_BYTES));
    }

    #[test]
    fn refuses_frames_that_it_does_not_know() {
        assert!(first(&[1, 0, 0, 0, 1]).is_err());
        assert!(first(&[5, 0, 0, 0, 99, 0, 0, 0, 0]).is_err());
    }
}
