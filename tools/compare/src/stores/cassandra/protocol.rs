//! Version 4 of Cassandra's native protocol, as far as the load needs it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::Fallible;
use crate::load::{Protocol, Work};

const VERSION: u8 = 4;
/// Version, flags, stream, operation and the length of the body.
const HEAD_BYTES: usize = 9;
const SKIP_METADATA: u8 = 0x02;
const VALUES: u8 = 0x01;
/// The flags of a result with rows.
const ONE_TABLE: usize = 0x01;
const NO_METADATA: usize = 0x04;

/// What a client asks for. The values are those on the wire.
#[derive(Clone, Copy)]
enum Operation {
    Startup = 0x01,
    Query = 0x07,
    Prepare = 0x09,
    Execute = 0x0a,
}

/// How many replicas must answer.
#[derive(Clone, Copy)]
pub enum Level {
    Three = 3,
    Quorum = 4,
    /// Only for reads: linearizable with lightweight transactions.
    Serial = 8,
}

/// Appends a frame with a body of these parts.
fn append(out: &mut Vec<u8>, stream: u16, operation: Operation, parts: &[&[u8]]) {
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    out.extend_from_slice(&[VERSION, 0]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.push(operation as u8);
    out.extend_from_slice(&(bytes as u32).to_be_bytes());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// Appends the execution of a prepared statement.
pub fn execute(out: &mut Vec<u8>, stream: u16, statement: &[u8], level: Level, values: &[&[u8]]) {
    let id = (statement.len() as u16).to_be_bytes();
    let lengths = Vec::from_iter(values.iter().map(|value| (value.len() as u32).to_be_bytes()));
    let options = [0, level as u8, VALUES | SKIP_METADATA, 0, values.len() as u8];
    let mut parts: Vec<&[u8]> = vec![&id, statement, &options];
    for (length, value) in lengths.iter().zip(values) {
        parts.extend([length, *value]);
    }
    append(out, stream, Operation::Execute, &parts);
}

#[derive(Debug, PartialEq, Eq)]
pub enum Reply<'a> {
    Ready,
    Void,
    /// The first value of the first row, and the second if it has more.
    Row(&'a [u8], Option<&'a [u8]>),
    NoRow,
    Prepared(&'a [u8]),
    SchemaChange,
}

/// Takes bytes off the front.
fn take<'a>(body: &mut &'a [u8], bytes: usize) -> Fallible<&'a [u8]> {
    let (taken, rest) = body.split_at_checked(bytes).ok_or("Cassandra sent half a message")?;
    *body = rest;
    Ok(taken)
}

fn number(body: &mut &[u8], bytes: usize) -> Fallible<usize> {
    Ok(take(body, bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

/// Parses the first reply and its length, once it is complete. An error reply becomes an `Err`.
pub fn reply(unread: &[u8]) -> Fallible<Option<(usize, Reply<'_>)>> {
    if unread.len() < HEAD_BYTES {
        return Ok(None);
    }
    let (mut head, body) = unread.split_at(HEAD_BYTES);
    let version = number(&mut head, 1)?;
    if version != usize::from(VERSION) | 0x80 {
        return Err(format!("Cassandra answered in version {version}").into());
    }
    let _flags_and_stream = take(&mut head, 3)?;
    let (operation, length) = (number(&mut head, 1)?, number(&mut head, 4)?);
    let Some(mut body) = body.get(..length) else { return Ok(None) };
    let reply = match operation {
        0x00 => {
            let (code, length) = (number(&mut body, 4)?, number(&mut body, 2)?);
            let message = String::from_utf8_lossy(take(&mut body, length)?);
            return Err(format!("Cassandra answered with error {code:#06x}: {message}").into());
        }
        0x02 => Reply::Ready,
        0x08 => result(body)?,
        _ => return Err(format!("Cassandra sent an unknown reply: {operation:#04x}").into()),
    };
    Ok(Some((HEAD_BYTES + length, reply)))
}

/// The stream of a complete reply, which is that of its request.
pub fn stream_of(reply: &[u8]) -> usize {
    u16::from_be_bytes([reply[2], reply[3]]).into()
}

/// Takes the description of the columns off a result, and returns their number. The result of a
/// lightweight transaction has their names even if the request has asked to leave them out.
fn skip_metadata(body: &mut &[u8]) -> Fallible<usize> {
    let (flags, columns) = (number(body, 4)?, number(body, 4)?);
    let skip_names = |body: &mut &[u8], count: usize| {
        (0..count).try_for_each(|_| number(body, 2).and_then(|length| take(body, length).map(drop)))
    };
    if flags & NO_METADATA == 0 {
        // A keyspace and a table are named once, or else for each column.
        let (once, each) = if flags & ONE_TABLE != 0 { (2, 1) } else { (0, 3) };
        skip_names(body, once)?;
        for _ in 0..columns {
            skip_names(body, each)?;
            let _simple_type = take(body, 2)?;
        }
    }
    Ok(columns)
}

fn result(mut body: &[u8]) -> Fallible<Reply<'_>> {
    match number(&mut body, 4)? {
        1 => Ok(Reply::Void),
        2 => {
            let columns = skip_metadata(&mut body)?;
            if number(&mut body, 4)? == 0 {
                return Ok(Reply::NoRow);
            }
            let mut value = || number(&mut body, 4).and_then(|length| take(&mut body, length));
            Ok(Reply::Row(value()?, (columns > 1).then(value).transpose()?))
        }
        4 => {
            let length = number(&mut body, 2)?;
            take(&mut body, length).map(Reply::Prepared)
        }
        5 => Ok(Reply::SchemaChange),
        kind => Err(format!("Cassandra sent an unknown result: {kind}").into()),
    }
}

/// A connection for one request at a time.
pub struct Session {
    stream: TcpStream,
    /// The statement that writes.
    put: Vec<u8>,
}

impl Session {
    pub fn open(addr: SocketAddr) -> Fallible<Self> {
        let stream = TcpStream::connect(addr)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        let mut session = Session { stream, put: Vec::new() };
        start_up(&mut session.stream)?;
        Ok(session)
    }

    /// Creates the table, replicated on every node.
    pub fn create_table(&mut self) -> Fallible<()> {
        for statement in [
            "CREATE KEYSPACE compare WITH replication = \
             {'class': 'SimpleStrategy', 'replication_factor': 3}",
            "CREATE TABLE compare.data (key blob PRIMARY KEY, value blob)",
        ] {
            let length = (statement.len() as u32).to_be_bytes();
            let options = [0, Level::Quorum as u8, 0];
            let mut out = Vec::new();
            let parts = [&length[..], statement.as_bytes(), &options];
            append(&mut out, 0, Operation::Query, &parts);
            ask(&mut self.stream, &out, |_| ())?;
        }
        Ok(())
    }

    /// The connection, for requests that are pipelined.
    pub fn into_stream(self) -> TcpStream {
        self.stream
    }

    /// Prepares a statement, and returns its ID.
    pub fn prepare(&mut self, statement: &str) -> Fallible<Vec<u8>> {
        let length = (statement.len() as u32).to_be_bytes();
        let mut out = Vec::new();
        append(&mut out, 0, Operation::Prepare, &[&length, statement.as_bytes()]);
        let id = ask(&mut self.stream, &out, |reply| match reply {
            Reply::Prepared(id) => Some(id.to_owned()),
            _ => None,
        })?;
        id.ok_or_else(|| "Cassandra prepared no statement".into())
    }

    /// Fails until all three nodes know each other and the table.
    pub fn write_to_all(&mut self) -> Fallible<()> {
        let mut out = Vec::new();
        execute(&mut out, 0, &self.put, Level::Three, &[b"first", b"1"]);
        ask(&mut self.stream, &out, |_| ())
    }
}

/// Sends a request and awaits its reply.
fn ask<T>(stream: &mut TcpStream, out: &[u8], use_reply: impl Fn(Reply<'_>) -> T) -> Fallible<T> {
    stream.write_all(out)?;
    let (mut unread, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let read = stream.read(&mut buffer)?;
        if read == 0 {
            return Err("Cassandra closed the connection".into());
        }
        unread.extend_from_slice(&buffer[..read]);
        if let Some((_, reply)) = reply(&unread)? {
            return Ok(use_reply(reply));
        }
    }
}

fn start_up(stream: &mut TcpStream) -> Fallible<()> {
    let mut out = Vec::new();
    let version = b"\x00\x01\x00\x0bCQL_VERSION\x00\x053.0.0";
    append(&mut out, 0, Operation::Startup, &[version]);
    ask(stream, &out, |_| ())
}

/// The load, with the IDs of its prepared statements.
#[derive(Clone)]
pub struct Cassandra {
    put: Vec<u8>,
    get: Vec<u8>,
}

impl Cassandra {
    pub fn prepare(session: &mut Session) -> Fallible<Self> {
        let put = session.prepare("INSERT INTO compare.data (key, value) VALUES (?, ?)")?;
        let get = session.prepare("SELECT value FROM compare.data WHERE key = ?")?;
        session.put.clone_from(&put);
        Ok(Cassandra { put, get })
    }
}

impl Protocol for Cassandra {
    fn greet(&mut self, stream: &mut TcpStream) -> Fallible<()> {
        start_up(stream)
    }

    fn requests(&mut self, work: &Work<'_>, keys: &[u32], out: &mut Vec<u8>) -> Fallible<usize> {
        for (stream, key) in (0..).zip(keys) {
            let key = crate::stores::key(*key);
            if work.write {
                execute(out, stream, &self.put, Level::Quorum, &[&key, work.value]);
            } else {
                execute(out, stream, &self.get, Level::Quorum, &[&key]);
            }
        }
        Ok(keys.len())
    }

    fn reply(&self, work: &Work<'_>, unread: &[u8]) -> Fallible<Option<usize>> {
        let Some((bytes, reply)) = reply(unread)? else { return Ok(None) };
        let is_success = match reply {
            Reply::Row(value, None) => !work.write && value.len() == work.value.len(),
            _ => work.write && reply == Reply::Void,
        };
        if is_success {
            Ok(Some(bytes))
        } else {
            Err(format!("Cassandra answered {reply:?}").into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reply with this operation and body.
    fn frame(operation: u8, body: &[u8]) -> Vec<u8> {
        let mut frame = vec![0x84, 0, 0, 7, operation, 0, 0, 0, body.len() as u8];
        frame.extend_from_slice(body);
        frame
    }

    #[test]
    fn reads_replies_only_when_they_are_complete() {
        let row = b"\0\0\0\x02\0\0\0\x04\0\0\0\x01\0\0\0\x01\0\0\0\x03abc";
        let two = b"\0\0\0\x02\0\0\0\x04\0\0\0\x02\0\0\0\x01\0\0\0\x01\0\0\0\0\x02ab";
        let named =
            b"\0\0\0\x02\0\0\0\x01\0\0\0\x01\0\x01k\0\x01t\0\x01c\0\x04\0\0\0\x01\0\0\0\x01\x01";
        let none = b"\0\0\0\x02\0\0\0\x04\0\0\0\x01\0\0\0\0";
        let replies = [
            (frame(2, b""), Reply::Ready),
            (frame(8, b"\0\0\0\x01"), Reply::Void),
            (frame(8, row), Reply::Row(b"abc", None)),
            (frame(8, two), Reply::Row(b"\0", Some(b"ab"))),
            (frame(8, named), Reply::Row(b"\x01", None)),
            (frame(8, none), Reply::NoRow),
            (frame(8, b"\0\0\0\x04\0\x02idrest"), Reply::Prepared(b"id")),
        ];
        for (bytes, awaited) in replies {
            for end in 0..bytes.len() {
                assert_eq!(reply(&bytes[..end]).unwrap(), None);
            }
            let more = [&bytes[..], &bytes[..]].concat();
            assert_eq!(reply(&more).unwrap(), Some((bytes.len(), awaited)));
        }
    }

    #[test]
    fn fails_on_errors_and_on_broken_replies() {
        let error = reply(&frame(0, b"\0\0\x10\0\0\x04down")).unwrap_err();
        assert_eq!(error.to_string(), "Cassandra answered with error 0x1000: down");
        for bytes in [frame(8, b"\0\0"), frame(8, b"\0\0\0\x09"), frame(0x55, b""), vec![3; 9]] {
            assert!(reply(&bytes).is_err());
        }
    }

    #[test]
    fn an_execution_has_its_statement_and_values() {
        let mut out = Vec::new();
        execute(&mut out, 5, b"id", Level::Quorum, &[b"key"]);
        let body = b"\0\x02id\0\x04\x03\0\x01\0\0\0\x03key";
        assert_eq!(out[..HEAD_BYTES], [4, 0, 0, 5, 0x0a, 0, 0, 0, body.len() as u8]);
        assert_eq!(out[HEAD_BYTES..], body[..]);
    }
}
