//! The HTTP front of real nodes, as clients, proxies and web pages use it.

mod batches;
mod cluster;
mod conditions;
mod documents;
mod feed;
mod history;
mod keys;
mod leases;
mod limits;
mod lists;
mod policies;
mod protocol;
mod tokens;
mod transactions;
mod ttls;
mod types;
mod waits;

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::TIMEOUT;

/// An HTTP response.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    fn code(&self) -> String {
        self.json()["error"]["code"].as_str().unwrap_or_else(|| panic!("{self:?}")).to_owned()
    }

    /// The status and the code of an error.
    fn problem(&self) -> String {
        format!("{} {}", self.status, self.code())
    }

    fn etag(&self) -> &str {
        self.header("etag").unwrap_or_else(|| panic!("no etag: {self:?}"))
    }
}

/// A connection that sends requests one after the other.
pub struct Http(TcpStream, SocketAddr);

impl Http {
    pub fn to(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Http(stream, addr)
    }

    /// Sends bytes as they are.
    fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).unwrap();
    }

    /// Sends a request, and reads the answer.
    pub fn ask(&mut self, line: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
        self.begin(line, headers, body);
        self.answer(line.starts_with("HEAD"))
    }

    /// Sends a request.
    fn begin(&mut self, line: &str, headers: &[(&str, &str)], body: &[u8]) {
        let mut head = format!("{line} HTTP/1.1\r\nhost: {}\r\n", self.1);
        headers.iter().for_each(|(name, value)| head += &format!("{name}: {value}\r\n"));
        if !body.is_empty() || line.starts_with("PUT") {
            head += &format!("content-length: {}\r\n", body.len());
        }
        self.send(&[head.as_bytes(), b"\r\n", body].concat());
    }

    fn line(&mut self) -> String {
        let (mut line, mut byte) = (Vec::new(), [0]);
        while !line.ends_with(b"\r\n") {
            self.0.read_exact(&mut byte).unwrap_or_else(|error| panic!("{error} after {line:?}"));
            line.push(byte[0]);
        }
        String::from_utf8(line).unwrap().trim_end().to_owned()
    }

    fn bytes(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.0.read_exact(&mut bytes).unwrap();
        bytes
    }

    /// The next chunk of a body. The last one is empty.
    fn chunk(&mut self) -> Vec<u8> {
        let len = usize::from_str_radix(&self.line(), 16).unwrap();
        let mut chunk = self.bytes(len + 2);
        chunk.truncate(len);
        chunk
    }

    fn answer(&mut self, has_no_body: bool) -> Answer {
        let status = self.line();
        let status = status.split(' ').nth(1).unwrap().parse().unwrap();
        let headers = std::iter::from_fn(|| {
            let line = self.line();
            let (name, value) = line.split_once(':')?;
            Some((name.to_ascii_lowercase(), value.trim().to_owned()))
        });
        let mut answer = Answer { status, headers: headers.collect(), body: Vec::new() };
        if has_no_body {
            return answer;
        }
        if let Some(len) = answer.header("content-length") {
            answer.body = self.bytes(len.parse().unwrap());
        } else if answer.header("transfer-encoding").is_some() {
            loop {
                let chunk = self.chunk();
                answer.body.extend_from_slice(&chunk);
                if chunk.is_empty() {
                    break;
                }
            }
        }
        answer
    }

    /// Closes the sending side, and leaves the other one open.
    fn half_close(&mut self) {
        self.0.shutdown(Shutdown::Write).unwrap();
    }

    /// Whether the node closes the connection without sending anything more.
    fn is_closed(&mut self) -> bool {
        match self.0.read(&mut [0]) {
            Ok(len) => len == 0,
            // A read that times out has found the connection open.
            Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
        }
    }
}

impl Answer {
    /// For `eventually`: a success, unless it is one of these problems. Any other problem panics.
    fn unless(self, pending: &[&str]) -> Result<Self, String> {
        if self.status == 200 {
            return Ok(self);
        }
        assert!(pending.contains(&&*self.problem()), "{self:?}");
        Err(self.text())
    }
}

/// One request on a connection of its own.
fn ask(addr: SocketAddr, line: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
    Http::to(addr).ask(line, headers, body)
}

/// Waits until a node has this many long polls and streams.
fn await_waiting(addr: SocketAddr, count: usize) {
    // An abandoned stream would end by itself after half a minute, so `TIMEOUT` is too long.
    let end = Instant::now() + Duration::from_secs(25);
    let line = format!("ringdove_http_waiting_requests {count}\n");
    while !ask(addr, "GET /metrics", &[], b"").text().contains(&line) {
        assert!(Instant::now() < end, "the metrics lack {line}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The entity tag of a key without a value.
const ABSENT: &str = "\"0000000000000000\"";
const JSON: (&str, &str) = ("accept", "application/json");
