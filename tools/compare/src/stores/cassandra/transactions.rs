//! Cassandra's conditional writes, which it calls lightweight transactions.

use std::net::SocketAddr;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::protocol::{self, Level, Reply, execute, reply, stream_of};
use crate::Fallible;
use crate::conditional::{Action, Session, Values};

/// The first column of the result of a transaction whose condition has held.
const APPLIED: &[u8] = &[1];

/// A connection, with the IDs of its prepared statements.
pub struct Transactions {
    stream: TcpStream,
    unread: BytesMut,
    create: Vec<u8>,
    read: Vec<u8>,
    swap: Vec<u8>,
}

impl Session for Transactions {
    async fn connect(node: SocketAddr) -> Fallible<Self> {
        let mut session = protocol::Session::open(node)?;
        // A plain insert could have a later timestamp than the transaction that follows it.
        let create =
            session.prepare("INSERT INTO compare.data (key, value) VALUES (?, ?) IF NOT EXISTS")?;
        let read = session.prepare("SELECT value FROM compare.data WHERE key = ?")?;
        let swap =
            session.prepare("UPDATE compare.data SET value = ? WHERE key = ? IF value = ?")?;
        let stream = session.into_stream();
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let stream = TcpStream::from_std(stream)?;
        Ok(Transactions { stream, unread: BytesMut::new(), create, read, swap })
    }

    async fn exchange(
        &mut self,
        requests: &[(&str, Action)],
        values: &Values,
    ) -> Fallible<Vec<u64>> {
        let mut out = Vec::new();
        for (stream, (key, action)) in (0..).zip(requests) {
            let key = key.as_bytes();
            match *action {
                Action::Create => {
                    execute(
                        &mut out,
                        stream,
                        &self.create,
                        Level::Quorum,
                        &[key, &values.encode(0)],
                    );
                }
                Action::Read => execute(&mut out, stream, &self.read, Level::Serial, &[key]),
                Action::CompareAndSet(expected) => {
                    let (old, new) = (values.encode(expected), values.encode(expected + 1));
                    execute(&mut out, stream, &self.swap, Level::Quorum, &[&new, key, &old]);
                }
                Action::Script => return Err("Cassandra has no scripts".into()),
            }
        }
        self.stream.write_all(&out).await?;
        // The replies come in any order.
        let mut found = vec![None; requests.len()];
        while found.contains(&None) {
            let Some((bytes, reply)) = reply(&self.unread)? else {
                self.unread.reserve(4096);
                if self.stream.read_buf(&mut self.unread).await? == 0 {
                    return Err("Cassandra closed a connection".into());
                }
                continue;
            };
            let at = stream_of(&self.unread);
            let (_, action) = requests.get(at).ok_or("a reply came without a request")?;
            found[at] = Some(match (*action, reply) {
                (Action::Create, Reply::Row(APPLIED, None)) => 0,
                (Action::CompareAndSet(expected), Reply::Row(APPLIED, None)) => expected,
                (Action::CompareAndSet(_), Reply::Row(_, Some(value)))
                | (Action::Read, Reply::Row(value, None)) => values.decode(value)?,
                (_, other) => return Err(format!("Cassandra answered {other:?}").into()),
            });
            self.unread.advance(bytes);
        }
        Ok(found.into_iter().flatten().collect())
    }
}
