//! etcd's conditional writes.

use std::net::SocketAddr;

use super::grpc::Channel;
use super::message;
use crate::Fallible;
use crate::conditional::{Action, Session, Values};

pub struct Transactions(Channel);

impl Session for Transactions {
    async fn connect(node: SocketAddr) -> Fallible<Self> {
        Ok(Transactions(Channel::connect(node).await?))
    }

    async fn exchange(
        &mut self,
        requests: &[(&str, Action)],
        values: &Values,
    ) -> Fallible<Vec<u64>> {
        let mut replies = Vec::new();
        for (key, action) in requests {
            let key = key.as_bytes();
            let (method, request) = match *action {
                Action::Create => ("Put", message::put(key, &values.encode(0))),
                Action::Read => ("Range", message::get(key)),
                Action::CompareAndSet(expected) => {
                    let (old, new) = (values.encode(expected), values.encode(expected + 1));
                    ("Txn", message::compare_and_set(key, &old, &new))
                }
                Action::Script => return Err("etcd has no scripts".into()),
            };
            replies.push((*action, self.0.send(method, &request).await?));
        }
        let number = |read: &[u8]| {
            values.decode(message::value(read)?.ok_or("etcd answered without the value")?)
        };
        let mut found = Vec::new();
        for (action, reply) in replies {
            let reply = reply.finish().await?;
            found.push(match action {
                Action::Create => 0,
                Action::CompareAndSet(expected) => {
                    message::read_instead(&reply)?.map_or(Ok(expected), number)?
                }
                Action::Read | Action::Script => number(&reply)?,
            });
        }
        Ok(found)
    }
}
