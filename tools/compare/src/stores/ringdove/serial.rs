//! Ringdove's conditional writes, in the Redis protocol.

use std::net::SocketAddr;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::Fallible;
use crate::conditional::{Action, DIGITS, Session, Values};
use crate::stores::redis::{Reply, command, reply};

/// Increments the counter at the start of a value, and returns the value that it has found.
fn script() -> String {
    format!(
        "local old = redis.call('GET', KEYS[1])
         local digits = string.format('%0{DIGITS}d', old:sub(1, {DIGITS}) + 1)
         redis.call('SET', KEYS[1], digits .. old:sub({DIGITS} + 1))
         return old"
    )
}

pub struct Serial {
    stream: TcpStream,
    unread: BytesMut,
    /// The name under which the node has cached the script.
    digest: Bytes,
}

impl Serial {
    /// The next reply: a value, or `None` for a status.
    async fn next_reply(&mut self) -> Fallible<Option<Bytes>> {
        loop {
            match reply(&self.unread)? {
                Some((bytes, Reply::Value(length))) => {
                    let end = bytes - b"\r\n".len();
                    return Ok(Some(self.unread.split_to(bytes).freeze().slice(end - length..end)));
                }
                Some((bytes, Reply::Text)) => {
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
        for (key, action) in requests {
            let key = key.as_bytes();
            match *action {
                Action::Create => command(&mut out, &[b"SET", key, &values.encode(0)]),
                // A condition that is not met is a serial read, whatever the connection's level.
                Action::Read => command(&mut out, &[b"SET", key, b"", b"IFEQ", b"", b"GET"]),
                Action::CompareAndSet(expected) => {
                    let (old, new) = (values.encode(expected), values.encode(expected + 1));
                    command(&mut out, &[b"SET", key, &new, b"IFEQ", &old, b"GET"]);
                }
                Action::Script => command(&mut out, &[b"EVALSHA", &self.digest, b"1", key]),
            }
        }
        self.stream.write_all(&out).await?;
        let mut found = Vec::new();
        for (_, action) in requests {
            found.push(match self.next_reply().await? {
                None if *action == Action::Create => 0,
                value => values.decode(&value.ok_or("Ringdove answered without the value")?)?,
            });
        }
        Ok(found)
    }
}
