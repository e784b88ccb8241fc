//! etcd's conditional writes.

use std::net::SocketAddr;

use super::grpc::Channel;
use super::message;
use crate::Fallible;
use crate::conditional::{self, Action, Load, Session, Values, number_of_pair, pair_of};
use crate::window::{Run, Window};

/// Runs a workload on single keys or on pairs.
pub fn measure(load: &Load<'_>, begin: &dyn Fn() -> Fallible<Window>) -> Fallible<Run> {
    match load.workload.is_pair() {
        true => conditional::measure::<Pairs>(load, begin),
        false => conditional::measure::<Transactions>(load, begin),
    }
}

struct Transactions(Channel);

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

/// Compares and sets both keys of a pair in one transaction.
struct Pairs(Transactions);

impl Session for Pairs {
    async fn connect(node: SocketAddr) -> Fallible<Self> {
        Ok(Pairs(Transactions::connect(node).await?))
    }

    async fn exchange(
        &mut self,
        requests: &[(&str, Action)],
        values: &Values,
    ) -> Fallible<Vec<u64>> {
        let mut found = Vec::new();
        let mut replies = Vec::new();
        for (key, action) in requests {
            let keys = pair_of(key);
            let Action::CompareAndSet(expected) = *action else {
                // Keys are created and checked outside the measurement, one by one.
                let both = [(&*keys[0], *action), (&*keys[1], *action)];
                let numbers = self.0.exchange(&both, values).await?;
                found.push(number_of_pair([numbers[0], numbers[1]])?);
                continue;
            };
            let old = values.encode(expected);
            let new = values.encode(expected + 1);
            let request = keys.map(|key| message::put_if(key.as_bytes(), &old, &new)).concat();
            replies.push(self.0.0.send("Txn", &request).await?);
            found.push(expected);
        }
        for reply in replies {
            // A transaction whose conditions have failed has no result, which is an error here.
            message::read_instead(&reply.finish().await?)?;
        }
        Ok(found)
    }
}
