//! Ringdove's conditional writes, in the Redis protocol.

use std::net::SocketAddr;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::Fallible;
use crate::conditional::{self, Action, DIGITS, Load, Session, Values, number_of_pair, pair_of};
use crate::options::Conditional;
use crate::stores::redis::{Reply, command, reply};
use crate::window::{Run, Window};

/// Increments the counter at the start of a value, and returns the value that it has found.
fn script() -> String {
    format!(
        "local old = redis.call('GET', KEYS[1])
         local digits = string.format('%0{DIGITS}d', old:sub(1, {DIGITS}) + 1)
         redis.call('SET', KEYS[1], digits .. old:sub({DIGITS} + 1))
         return old"
    )
}

/// Runs a workload in the database that it needs.
pub fn measure(load: &Load<'_>, begin: &dyn Fn() -> Fallible<Window>) -> Fallible<Run> {
    match load.workload {
        Conditional::SerialPair => conditional::measure::<Pairs<256>>(load, begin),
        Conditional::TaggedPair => conditional::measure::<Pairs<512>>(load, begin),
        _ => conditional::measure::<Serial>(load, begin),
    }
}

struct Serial {
    stream: TcpStream,
    unread: BytesMut,
    /// The name under which the node has cached the script.
    digest: Bytes,
}

impl Serial {
    fn append(&self, out: &mut Vec<u8>, (key, action): (&str, Action), values: &Values) {
        let key = key.as_bytes();
        match action {
            Action::Create => command(out, &[b"SET", key, &values.encode(0)]),
            // A condition that is not met is a serial read, whatever the connection's level.
            Action::Read => command(out, &[b"SET", key, b"", b"IFEQ", b"", b"GET"]),
            Action::CompareAndSet(expected) => {
                let (old, new) = (values.encode(expected), values.encode(expected + 1));
                command(out, &[b"SET", key, &new, b"IFEQ", &old, b"GET"]);
            }
            Action::Script => command(out, &[b"EVALSHA", &self.digest, b"1", key]),
        }
    }

    /// The number in the next reply.
    async fn next_number(&mut self, action: Action, values: &Values) -> Fallible<u64> {
        match self.next_reply().await? {
            None if action == Action::Create => Ok(0),
            value => values.decode(&value.ok_or("Ringdove answered without the value")?),
        }
    }

    /// The next reply: a value, or `None` for a status or the start of an array.
    async fn next_reply(&mut self) -> Fallible<Option<Bytes>> {
        loop {
            match reply(&self.unread)? {
                Some((bytes, Reply::Value(length))) => {
                    let end = bytes - b"\r\n".len();
                    return Ok(Some(self.unread.split_to(bytes).freeze().slice(end - length..end)));
                }
                Some((bytes, Reply::Text | Reply::Array)) => {
                    self.unread.advance(bytes);
                    return Ok(None);
                }
                Some((_, other)) => return Err(format!("Ringdove answered {other:?}").into()),
                None => {}
            }
            self.unread.reserve(4096);
            if self.stream.read_buf(&mut self.unread).await? == 0 {
                return Err("Ringdove closed a connection".into());
            }
        }
    }
}

impl Session for Serial {
    async fn connect(node: SocketAddr) -> Fallible<Self> {
        let (mut stream, mut out) = (TcpStream::connect(node).await?, Vec::new());
        stream.set_nodelay(true)?;
        command(&mut out, &[b"SCRIPT", b"LOAD", script().as_bytes()]);
        stream.write_all(&out).await?;
        let mut session = Serial { stream, unread: BytesMut::new(), digest: Bytes::new() };
        session.digest = session.next_reply().await?.ok_or("Ringdove answered without a digest")?;
        Ok(session)
    }

    async fn exchange(
        &mut self,
        requests: &[(&str, Action)],
        values: &Values,
    ) -> Fallible<Vec<u64>> {
        let mut out = Vec::new();
        requests.iter().for_each(|request| self.append(&mut out, *request, values));
        self.stream.write_all(&out).await?;
        let mut found = Vec::new();
        for (_, action) in requests {
            found.push(self.next_number(*action, values).await?);
        }
        Ok(found)
    }
}

/// Sends each request for both keys of a pair, between `MULTI` and `EXEC`.
struct Pairs<const DATABASE: u16>(Serial);

impl<const DATABASE: u16> Session for Pairs<DATABASE> {
    async fn connect(node: SocketAddr) -> Fallible<Self> {
        let mut session = Serial::connect(node).await?;
        let mut out = Vec::new();
        command(&mut out, &[b"SELECT", DATABASE.to_string().as_bytes()]);
        session.stream.write_all(&out).await?;
        session.next_reply().await?;
        Ok(Pairs(session))
    }

    async fn exchange(
        &mut self,
        requests: &[(&str, Action)],
        values: &Values,
    ) -> Fallible<Vec<u64>> {
        let mut out = Vec::new();
        for (key, action) in requests {
            command(&mut out, &[b"MULTI"]);
            pair_of(key).iter().for_each(|key| self.0.append(&mut out, (key, *action), values));
            command(&mut out, &[b"EXEC"]);
        }
        self.0.stream.write_all(&out).await?;
        let mut found = Vec::new();
        for (_, action) in requests {
            // `OK`, twice `QUEUED`, and the start of the array.
            for _ in 0..4 {
                self.0.next_reply().await?;
            }
            let first = self.0.next_number(*action, values).await?;
            found.push(number_of_pair([first, self.0.next_number(*action, values).await?])?);
        }
        Ok(found)
    }
}
