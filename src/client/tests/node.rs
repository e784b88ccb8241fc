//! A scripted node: it accepts a connection, performs the handshake, reads raw requests, and sends
//! the replies of its script.
//!
//! Invariant: it does only what its script says, and waits for a client for a bounded time.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use rustix::net::{self, AddressFamily, SocketType};

use super::super::*;
use super::TEST_TIMEOUT;
use ringdove_protocol::ring::{ClusterId, MemberNumber, NodeId};
use ringdove_protocol::wire::{self, Frame, Greeting};

/// The node's end of one connection.
pub(super) struct Node {
    socket: TcpStream,
    buffer: BytesMut,
}

impl Node {
    pub(super) fn accept(listener: &TcpListener) -> Self {
        let (socket, _) = listener.accept().expect("a client dials");
        socket.set_read_timeout(Some(TEST_TIMEOUT)).expect("a socket");
        Node { socket, buffer: BytesMut::new() }
    }

    /// Accepts a connection and completes the handshake.
    pub(super) fn open(listener: &TcpListener, serving: bool) -> Self {
        // When an endpoint is slow, the client dials the next as well, and hangs up on the loser.
        let dialled = std::iter::repeat_with(|| Node::accept(listener)).take(8);
        let mut greeting =
            dialled.filter(|node| node.socket.peek(&mut [0]).is_ok_and(|len| len > 0));
        let mut node = greeting.next().expect("a client that stays");
        node.hello();
        node.greet(&Greeting::Welcome(welcome(serving)));
        node
    }

    /// A second handle to the connection, so that one thread can reply while another reads.
    pub(super) fn writer(&self) -> Self {
        Node { socket: self.socket.try_clone().expect("a socket"), buffer: BytesMut::new() }
    }

    pub(super) fn raw(&mut self) -> Option<(wire::Header, Bytes)> {
        self.try_raw().expect("within a minute")
    }

    fn try_raw(&mut self) -> std::io::Result<Option<(wire::Header, Bytes)>> {
        let mut chunk = [0; 64 * 1024];
        loop {
            if let Some(frame) = wire::split_raw(&mut self.buffer).expect("clients send frames") {
                return Ok(Some(frame));
            }
            match self.socket.read(&mut chunk)? {
                0 => return Ok(None),
                len => self.buffer.extend_from_slice(&chunk[..len]),
            }
        }
    }

    pub(super) fn hello(&mut self) -> Hello {
        let (header, body) = self.raw().expect("a hello");
        match Greeting::decode(header, &body).expect("a greeting") {
            Greeting::Hello(hello) => hello,
            other => panic!("a client began with {other:?}"),
        }
    }

    pub(super) fn greet(&mut self, greeting: &Greeting) {
        let mut out = Vec::new();
        greeting.encode(&mut out).expect("it fits");
        self.bytes(&out);
    }

    /// The next request.
    pub(super) fn request(&mut self) -> Frame<Request> {
        self.next().expect("a request")
    }

    /// The next request; `None` once the client has closed the connection.
    pub(super) fn next(&mut self) -> Option<Frame<Request>> {
        let (header, body) = self.raw()?;
        Some(Frame::decode(header, &body).expect("a message"))
    }

    /// Like [`Node::next`], for a client that may close the connection with answers outstanding.
    pub(super) fn next_unless_reset(&mut self) -> Option<Frame<Request>> {
        let (header, body) = self.try_raw().ok()??;
        Some(Frame::decode(header, &body).expect("a message"))
    }

    pub(super) fn reply(&mut self, to: &Frame<Request>, message: Response) {
        assert!(self.try_reply(to, message), "the client reads");
    }

    /// Returns whether the connection was still open.
    pub(super) fn try_reply(&mut self, to: &Frame<Request>, message: Response) -> bool {
        let mut out = Vec::new();
        let frame = to.clone().map(|_| message);
        wire::encode(&frame, &mut out).expect("it fits");
        self.socket.write_all(&out).is_ok()
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).expect("the client reads");
    }

    /// Waits until the client has closed the connection.
    pub(super) fn closed(mut self) {
        assert!(self.raw().is_none(), "a request where none was expected");
    }
}

pub(super) fn welcome(serving: bool) -> Welcome {
    Welcome {
        protocol: wire::PROTOCOL_MAX,
        node: NodeId(7),
        name: "n7".to_owned(),
        cluster: Some(ClusterId(1)),
        member: Some(MemberNumber(7)),
        shards: 1,
        serving,
    }
}

/// Runs a script on a thread; returns its address, and the thread's handle.
pub(super) fn node(script: impl FnOnce(TcpListener) + Send + 'static) -> (String, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = listener.local_addr().expect("bound").to_string();
    (addr, std::thread::spawn(move || script(listener)))
}

/// Runs a script on the connection of one client, after the handshake.
pub(super) fn serving(script: impl FnOnce(&mut Node) + Send + 'static) -> (String, JoinHandle<()>) {
    node(|listener| script(&mut Node::open(&listener, true)))
}

/// Waits until a condition holds.
pub(super) fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "not within a minute: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// An endpoint at which no process listens.
pub(super) fn unused_endpoint() -> String {
    let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None).expect("a socket");
    net::bind(&socket, &SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
    let addr = SocketAddr::try_from(net::getsockname(&socket).expect("bound")).expect("IPv4");
    // The socket stays bound, or another test could get the port and listen at it.
    std::mem::forget(socket);
    addr.to_string()
}
