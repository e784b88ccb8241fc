//! Waiting until every replica has a write: `client.delete(&key).until_stable(a_minute).await`.
//!
//! The write ends like any other. Then the key is read at level all with the write's own context as the floor, again
//! and again, until every replica has the write and everything that the write had seen. A write without a context is
//! not stable while a replica shows another value whose writer had not seen it. Each such read also brings replicas the
//! values that they lack; slot sync brings the deletes.
//!
//! Invariant: a write is called stable only when all replicas have confirmed that it is on disk. Otherwise the error
//! names the others. (With `--sync interval` or `os`, a replica confirms data that are written and not synced.)

use std::future::IntoFuture;
use std::time::{Duration, Instant};

use super::request::Boxed;
use super::{Client, ClientError, GetResponse, NotStable, PutRequest, PutResponse};
use crate::causality::{Dot, Value};
use crate::key::Key;
use crate::ring::MemberNumber;
use crate::rt;
use crate::wire::{Answer, Basis, Explanation, Level, Question};

/// The time that one read may wait for the replicas. Only when it ends does it send them the values that they lack, so
/// a longer read would only delay that.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a read that ended at once because a replica is down.
const POLL_BACKOFF: Duration = Duration::from_millis(100);

/// A write or delete that will wait for all replicas once it is sent; await it.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct StableRequest<'a> {
    put: PutRequest<'a>,
    wait: Duration,
}

impl<'a> PutRequest<'a> {
    /// Waits after the write, at most this long, until every replica has it on its disk and no longer shows the values
    /// that it replaced. If the time is over first, the write is still done at its level, and the error says so:
    /// [`ClientError::NotStable`].
    ///
    /// A write that replaced values also waits until every replica has seen them.
    pub fn until_stable(self, at_most: Duration) -> StableRequest<'a> {
        StableRequest { put: self, wait: at_most }
    }
}

impl<'a> StableRequest<'a> {
    /// Sends the write and waits. The same as awaiting the request.
    pub async fn send(self) -> Result<PutResponse, ClientError> {
        let StableRequest { put, wait } = self;
        let (client, key) = (put.client, put.put.key.clone());
        let overwrites = put.put.basis == Basis::Overwrite;
        let done = put.send().await?;
        let until = Instant::now() + wait;
        let seen = client.poll_all_replicas(&key, &done, until).await;
        let beside =
            |got: &GetResponse| if overwrites { count_concurrent_values(got, &done) } else { 0 };
        let ended = match seen.map(|got| beside(&got)) {
            Ok(0) => Ok(()),
            Ok(1) => {
                Err("a replica shows another value, which the write did not replace".to_owned())
            }
            Ok(some) => {
                Err(format!("replicas show {some} other values, which the write did not replace"))
            }
            Err(error) => Err(error.what()),
        };
        match ended {
            Ok(()) => Ok(done),
            Err(why) => {
                let lacking = client.lagging_replica_names(&key, &done).await;
                Err(ClientError::NotStable(Box::new(NotStable { done, after: wait, lacking, why })))
            }
        }
    }
}

impl<'a> IntoFuture for StableRequest<'a> {
    type Output = Result<PutResponse, ClientError>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

impl Client {
    /// Reads until every replica has seen everything that the write's context covers, and returns their values then.
    /// Returns the last error when the time is over, or when further reads cannot help.
    async fn poll_all_replicas(
        &self,
        key: &Key,
        done: &PutResponse,
        until: Instant,
    ) -> Result<GetResponse, ClientError> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let look = self.get(key).level(Level::All).floor(done.context.clone());
            let began = Instant::now();
            let error = match look.timeout(left.min(POLL_TIMEOUT)).send().await {
                Ok(got) => return Ok(got),
                Err(error) => error,
            };
            if !error.retryable() || Instant::now() >= until {
                return Err(error);
            }
            let pause = POLL_BACKOFF.saturating_sub(began.elapsed());
            rt::sleep(pause.min(until.saturating_duration_since(Instant::now()))).await;
        }
    }

    /// The names of the replicas that do not answer, or have not applied the write. Empty when that is unknown.
    async fn lagging_replica_names(&self, key: &Key, done: &PutResponse) -> Vec<String> {
        let question =
            Question::Explain { bucket: key.bucket().to_owned(), key: key.key().to_vec() };
        match self.ask(question).await {
            Ok(Answer::Explain(explanation)) => lagging_replicas(&explanation, done.dot),
            Ok(_) | Err(_) => Vec::new(),
        }
    }
}

/// The number of values beside a write whose writers had not seen it.
fn count_concurrent_values(got: &GetResponse, done: &PutResponse) -> usize {
    let Some(dot) = done.dot else { return 0 };
    let saw = |value: &Value| value.meta.context.names(dot);
    // Another attempt at this same write may be shown instead of it.
    let own = |value: &Value| value.meta.operation == done.operation;
    let others =
        got.values.iter().filter(|(other, value)| *other != dot && !own(value) && !saw(value));
    others.count() + usize::from(got.omitted)
}

/// The replicas that did not answer, or have not applied this dot.
fn lagging_replicas(explanation: &Explanation, dot: Option<Dot>) -> Vec<String> {
    let owner = |number: &MemberNumber| {
        let replica = explanation.replicas.iter().find(|replica| replica.member == *number);
        let has = replica.zip(dot).is_some_and(|(replica, dot)| replica.has_applied(dot));
        let name = explanation.names.iter().find(|(member, _)| member == number);
        (!has).then(|| name.map_or_else(|| format!("member {number}"), |(_, name)| name.clone()))
    };
    explanation.owners.iter().filter_map(owner).collect()
}
