//! A mock node: it accepts the command's connection, reads its requests, and answers as the test
//! says.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use bytes::{Bytes, BytesMut};
use ringdove_protocol::ring::{ClusterId, MemberNumber, NodeId};
use ringdove_protocol::wire::{
    self, FailureCode, FailureReason, Frame, Greeting, Header, Outcome, PutReply, Request,
    Response, Welcome,
};

use crate::tools::TIMEOUT;

/// A listening port that a command can connect to.
pub struct Port(TcpListener);

impl Port {
    pub fn open() -> Self {
        Port(TcpListener::bind("127.0.0.1:0").expect("a free port"))
    }

    pub fn addr(&self) -> String {
        self.0.local_addr().expect("bound").to_string()
    }

    /// Accepts the connection of the next command.
    pub fn accept(&self) -> Played {
        let (stream, _) = self.0.accept().expect("a command dials");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        let mut played = Played { stream, read: BytesMut::new() };
        played.frame().expect("a hello");
        let welcome = Welcome {
            protocol: wire::PROTOCOL_MAX,
            node: NodeId(7),
            name: "played".to_owned(),
            cluster: Some(ClusterId(1)),
            member: Some(MemberNumber(7)),
            shards: 1,
            serving: true,
        };
        let mut out = Vec::new();
        Greeting::Welcome(welcome).encode(&mut out).expect("it fits");
        played.stream.write_all(&out).expect("the command reads");
        played
    }

    /// Whether no client has connected.
    pub fn is_untouched(&self) -> bool {
        self.0.set_nonblocking(true).expect("a socket");
        self.0.accept().is_err()
    }
}

/// The answer to a successful write with one of one required acknowledgements.
pub fn written() -> Response {
    Response::PutReply(PutReply {
        outcome: Outcome::Ok,
        dot: None,
        context: Bytes::new(),
        owners: 1,
        fallbacks: 0,
        needed: 1,
        siblings: 1,
    })
}

/// The mock node's end of a connection.
pub struct Played {
    stream: TcpStream,
    read: BytesMut,
}

impl Played {
    fn frame(&mut self) -> Option<(Header, Bytes)> {
        let mut chunk = [0; 4096];
        loop {
            if let Some(frame) = wire::split_raw(&mut self.read).expect("commands send frames") {
                return Some(frame);
            }
            match self.stream.read(&mut chunk).expect("within a minute") {
                0 => return None,
                len => self.read.extend_from_slice(&chunk[..len]),
            }
        }
    }

    /// The next request.
    pub fn request(&mut self) -> Frame<Request> {
        self.next().expect("a request")
    }

    /// Refuses the request for a plan, with which a command begins a change that moves data.
    pub fn refuse_plan(&mut self) {
        loop {
            let (header, _) = self.frame().expect("a request");
            let request = header.request;
            let message = Response::Failure(FailureReason::other(FailureCode::Refused, "no plan"));
            let mut out = Vec::new();
            let Header { slot, epoch, token, .. } = header;
            wire::encode(&Frame { slot, epoch, request, token, message }, &mut out)
                .expect("it fits");
            self.stream.write_all(&out).expect("the command reads");
            if request != wire::HEARTBEAT_ID {
                return;
            }
        }
    }

    /// The next request other than a heartbeat; `None` once the command has closed the connection.
    pub fn next(&mut self) -> Option<Frame<Request>> {
        loop {
            let (header, body) = self.frame()?;
            let frame = Frame::decode(header, &body).expect("a message");
            if header.request != wire::HEARTBEAT_ID {
                return Some(frame);
            }
            self.reply(
                &frame,
                Response::Failure(FailureReason::other(FailureCode::Refused, "no key")),
            );
        }
    }

    pub fn reply(&mut self, to: &Frame<Request>, message: Response) {
        let mut out = Vec::new();
        wire::encode(&to.clone().map(|_| message), &mut out).expect("it fits");
        self.stream.write_all(&out).expect("the command reads");
    }
}
