//! Protocol detection: clients speak all protocols on one port, and a connection's first bytes tell
//! them apart.
//!
//! - A length of at most 64 KiB, so the third and fourth bytes are 0: native, because a greeting
//!   begins with its length.
//! - `GET `, after any empty lines: HTTP if the line names an HTTP version, and otherwise Redis.
//! - The beginning of another HTTP method, after any empty lines: HTTP.
//! - A whole line such as `PROPFIND /a HTTP/1.1`: HTTP.
//! - Other text: Redis.
//! - A TLS record, which begins with 22, 3 and a number from 1 to 4: TLS, and inside it one of the
//!   above.
//!
//! Invariant: the bytes stay unread. An HTTP request line never reaches the Redis front, whatever
//! follows it, so no web page can send Redis commands. Not here: what the fronts do.

use std::io;
use std::time::Duration;

use ringdove_io::rt::{self, TcpStream};

/// The number of bytes that identify most callers.
const SNIFF_BYTES: usize = 4;
/// The most bytes that are examined: enough for `GET` with the longest key.
const MAX_SNIFF_BYTES: usize = 8 << 10;
/// The pause before peeking again when too few bytes have arrived.
const SNIFF_RETRY_DELAY: Duration = Duration::from_millis(2);
/// How often to peek before giving up on more bytes.
const MAX_SNIFF_ATTEMPTS: usize = 2_000;
/// The first four bytes of every method that HTTP knows.
const METHODS: [&[u8; SNIFF_BYTES]; 10] =
    [b"GET ", b"PUT ", b"POST", b"HEAD", b"DELE", b"OPTI", b"PATC", b"CONN", b"TRAC", b"QUER"];

/// The protocols that a node speaks with clients, all on the same port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fronts {
    /// The protocol of [`Client`](crate::client::Client) and the `ringdove` command. Members use it
    /// among themselves even when it is closed to clients.
    pub native: bool,
    /// HTTP/1.1.
    pub http: bool,
    /// The Redis protocol, RESP2 and RESP3.
    pub redis: bool,
}

impl Default for Fronts {
    fn default() -> Self {
        Fronts { native: true, http: true, redis: true }
    }
}

/// The protocol that a caller speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum Front {
    /// Ringdove's own protocol, which members speak, too.
    Native,
    /// HTTP/1.1.
    Http,
    /// The Redis protocol.
    Redis,
    /// TLS, which carries one of the other protocols.
    Tls,
}

/// Waits for a connection's first bytes and detects its protocol. Leaves the bytes unread.
pub(in crate::server) async fn recognise(stream: &TcpStream) -> io::Result<Front> {
    let (mut first, mut len) = (vec![0; MAX_SNIFF_BYTES], 0);
    for _ in 0..MAX_SNIFF_ATTEMPTS {
        len = stream.peek(&mut first).await?;
        if len == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match front_of(&first[..len]) {
            Some(front) => return Ok(front),
            // `peek` returns at once while any bytes are there, so it cannot wait for more.
            None => rt::sleep(SNIFF_RETRY_DELAY).await,
        }
    }
    likely_front(&first[..len]).ok_or_else(|| io::ErrorKind::TimedOut.into())
}

/// The protocol of a caller whose first bytes are `first`. `None` if more bytes are needed.
pub(in crate::server) fn front_of(first: &[u8]) -> Option<Front> {
    let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    match first {
        [22, 3, 1..=4, _, ..] => return Some(Front::Tls),
        [letter, _, 1..=u8::MAX, _, ..] if letter.is_ascii_alphabetic() => {}
        _ if first.iter().take(SNIFF_BYTES).all(is_text) => {}
        // This is neither text nor TLS. If it is not native either, the native handshake gives the
        // best error message.
        _ => return (first.len() >= SNIFF_BYTES).then_some(Front::Native),
    }
    // HTTP and Redis both skip empty lines.
    let text = first.trim_ascii_start();
    let line = text.iter().position(|byte| *byte == b'\n').map(|end| &text[..end]);
    let names_http = |line: &[u8]| {
        let mut after_target = line.split(u8::is_ascii_whitespace).skip(2);
        after_target.any(|word| word.to_ascii_uppercase().starts_with(b"HTTP"))
    };
    // `GET` is both an HTTP method and a Redis command, so only the rest of the line can decide.
    let front = match (text.first_chunk(), line) {
        (Some(b"GET "), Some(line)) if names_http(line) => Some(Front::Http),
        (Some(b"GET "), None) | (None, None) => None,
        (Some(start), _) if start != b"GET " && METHODS.contains(&start) => Some(Front::Http),
        (_, Some(line)) if is_request_line(line) => Some(Front::Http),
        _ => Some(Front::Redis),
    };
    if first.len() < MAX_SNIFF_BYTES {
        front
    } else {
        front.or_else(|| likely_front(first)).or(Some(Front::Http))
    }
}

/// Whether a line is exactly a method, a path and an HTTP version. That way a client with an
/// unknown method gets an HTTP error.
fn is_request_line(line: &[u8]) -> bool {
    let words = Vec::from_iter(line.trim_ascii_end().split(|byte| *byte == b' '));
    matches!(words[..], [_, [b'/', ..], b"HTTP/1.0" | b"HTTP/1.1"])
}

/// The protocol of a caller that has sent too little to be sure, and sends no more for now.
fn likely_front(first: &[u8]) -> Option<Front> {
    match first.trim_ascii_start() {
        // A person has pressed the enter key, or a client keeps its connection alive.
        [] => Some(Front::Redis),
        text => text.starts_with(b"GET ").then_some(Front::Http),
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::{Greeting, Hello, Purpose};

    use super::*;

    #[test]
    fn first_bytes_tell_the_fronts_apart() {
        let all_are = |front: Option<Front>, starts: &[&[u8]]| {
            for start in starts {
                assert_eq!(front_of(start), front, "{}", start.escape_ascii());
            }
        };
        let long = [&b"GET /"[..], &[b'a'; MAX_SNIFF_BYTES]].concat();
        all_are(Some(Front::Http), &[b"GET / HTTP/1.1\r\n", b"\r\nGET /a b HTTP/1.0\n", &long]);
        all_are(
            Some(Front::Http),
            &[b"POST", b"DELETE /v1", b"OPTIONS *", b"\r\nHEAD /", b"PUT /"],
        );
        all_are(
            Some(Front::Redis),
            &[b"*1\r\n$4", b"*10\r", b"*-1\r\n", b"PING", b"SET a b", b"x\n"],
        );
        all_are(Some(Front::Redis), &[b"GET cart\r\n", b"GET /a\n", b"GET http\n", b"GET\r\n"]);
        all_are(Some(Front::Redis), &[b"\r\n\r\n*1\r\n", b"\nGET k\n", b"  PING", b"\"PING\""]);
        all_are(Some(Front::Http), &[b"PROPFIND /a HTTP/1.1\r\n", b"get / HTTP/1.0\n"]);
        all_are(Some(Front::Redis), &[b"SET version HTTP/1.1\r\n", b"SET /a HTTP/1.1 NX\r\n"]);
        all_are(Some(Front::Tls), &[b"\x16\x03\x01\x02"]);
        all_are(
            Some(Front::Native),
            &[b"\x16\x03\0\0", &[0; 4], b"\r\n\0\0", b"*1\0\0", &[255; 4]],
        );
        all_are(None, &[b"GE", b"GET ", b"GET / HT", b"\r\n", b"\r\n\r\nPU", b"\x16\x03", b"a\0"]);
        assert_eq!(likely_front(b"\r\n"), Some(Front::Redis));
        assert_eq!(likely_front(b"GET / HT"), Some(Front::Http));
    }

    #[test]
    fn greetings_of_every_length_are_native() {
        for len in 0..=256 {
            let hello = Hello::new(Purpose::Client { name: "n".repeat(len) });
            let mut bytes = Vec::new();
            Greeting::Hello(hello).encode(&mut bytes).unwrap();
            assert_eq!(front_of(&bytes), Some(Front::Native), "{len}");
        }
    }
}
