//! A Redis connection whose requests reach the cluster one at a time, so that a test can do
//! something between any two of them. The session runs here, and a real node answers it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use ringdove_protocol::ring::{Epoch, MemberNumber, Token};
use ringdove_protocol::testing::rings::{member, ring_of};
use ringdove_protocol::wire::{
    self, Frame, Greeting, Header, Hello, Kind, Level, Purpose, Request,
};
use ringdove_resp::{Chunks, Session, Settings};

use crate::TIMEOUT;

pub struct Stepped {
    session: Session,
    stream: TcpStream,
    received: BytesMut,
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

impl Stepped {
    /// The same connection in the test's bucket.
    pub fn in_bucket_of(mut self, cluster: &crate::Cluster) -> Self {
        assert_eq!(self.run(&[&cluster.select()], |_, _| {}), "+OK");
        self
    }

    pub fn to(addr: SocketAddr) -> Self {
        Stepped::writing_at(addr, None)
    }

    /// A connection that sends the requests of a cluster with three nodes, and writes at this level.
    pub fn writing_at(addr: SocketAddr, level: Option<Level>) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let ring = ring_of((1..=3).map(member));
        let mut settings = Settings::new(1, rand::random());
        settings.ring = Some((Arc::new(ring), MemberNumber(1)));
        settings.write.level = level;
        settings.is_non_atomic = true;
        let session = Session::new(settings);
        let mut stepped = Stepped { session, stream, received: BytesMut::new() };
        let mut hello = Vec::new();
        let purpose = Purpose::Client { name: "stepped".to_owned() };
        Greeting::Hello(Hello::new(purpose)).encode(&mut hello).unwrap();
        assert_eq!(stepped.exchange(&hello).0.kind, Kind::Welcome);
        stepped
    }

    /// Runs commands, and calls `before` with each of their requests and its number. Returns the
    /// lines of the last reply, with spaces between them.
    pub fn run(&mut self, commands: &[&str], mut before: impl FnMut(usize, &Request)) -> String {
        let (mut out, mut sent) = (Chunks::default(), 0);
        for command in commands {
            let arguments = command.split(' ').map(|it| Bytes::from(it.to_owned())).collect();
            let mut requests = Vec::new();
            out = Chunks::default();
            self.session.command(arguments, now_ms(), &mut requests, &mut out);
            while !requests.is_empty() {
                let (request, message) = requests.remove(0);
                before(sent, &message);
                sent += 1;
                let token = message.spec().keyed().map_or(Token(0), |it| Token::of(it.key));
                let frame = Frame { slot: token.slot(), epoch: Epoch(0), request, token, message };
                let mut bytes = Vec::new();
                wire::encode(&frame, &mut bytes).unwrap();
                let (header, body) = self.exchange(&bytes);
                let answer = Frame::decode(header, &body).unwrap().message;
                self.session.answer(request, answer, now_ms(), &mut requests, &mut out);
            }
        }
        assert!(!out.is_split(), "the reply is too long for a test");
        String::from_utf8_lossy(out.first()).trim_end().replace("\r\n", " ")
    }

    /// Tells the session that its client has closed the connection.
    pub fn hang_up(&mut self) {
        self.session.note_hangup();
    }

    /// Like [`Stepped::run`], but calls `event` only before the request with this number.
    pub fn interrupt(&mut self, commands: &[&str], at: usize, event: impl FnOnce()) -> String {
        let mut event = Some(event);
        let reply = self.run(commands, |number, _| {
            if let Some(event) = event.take_if(|_| number == at) {
                event();
            }
        });
        assert!(event.is_none(), "{commands:?} have no request {at}: {reply}");
        reply
    }

    fn exchange(&mut self, request: &[u8]) -> (Header, Bytes) {
        self.stream.write_all(request).unwrap();
        loop {
            if let Some(frame) = wire::split_raw(&mut self.received).unwrap() {
                return frame;
            }
            let mut chunk = [0; 4096];
            let read = self.stream.read(&mut chunk).unwrap();
            assert!(read > 0, "closed without a reply");
            self.received.extend_from_slice(&chunk[..read]);
        }
    }
}
