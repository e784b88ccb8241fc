//! Waiting until every replica has a write: `client.delete(&key).until_stable(a_minute).await`.
//!
//! The write is sent like any other. Then the client polls: it reads the key at level all, with the
//! write's causal context as the floor, until every replica has the write and everything that the
//! write had seen. An overwrite is not stable while a replica shows a value that is concurrent with
//! it. Each poll also triggers read repair, which brings replicas the values that they lack;
//! anti-entropy brings them the deletes.
//!
//! Invariant: a write is reported as stable only when all replicas have confirmed that it is on
//! disk. Otherwise the error names those that have not. (With `--sync interval` or `os`, a replica
//! confirms data that is written but not yet fsynced.)

use std::future::IntoFuture;
use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{Answer, Basis, Explanation, Level, Question};

use super::request::Boxed;
use super::{Client, GetResponse, NotStable, PutRequest, PutResponse, RequestError};

/// How long one poll may wait for the replicas. Read repair runs only when the read ends, so a
/// longer timeout would only delay it.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest interval between two polls. A poll fails at once when a replica is down.
const POLL_BACKOFF: Duration = Duration::from_millis(100);

/// A write or delete that waits for all replicas. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct StableRequest<'a, E = RequestError> {
    put: PutRequest<'a, E>,
    wait: Duration,
}

impl<'a, E> PutRequest<'a, E> {
    /// After the write, waits up to `at_most` until every replica has it on disk and no longer
    /// shows the values that it replaced. If the time runs out first, the write is still done at
    /// its level, and the error is [`RequestError::NotStable`].
    ///
    /// A write that replaced values also waits until every replica has seen those values.
    pub fn until_stable(self, at_most: Duration) -> StableRequest<'a, E> {
        StableRequest { put: self, wait: at_most }
    }
}

impl<'a, E: From<RequestError>> StableRequest<'a, E> {
    /// Sends the write and waits until it is stable. Awaiting the request does the same.
    pub async fn send(self) -> Result<PutResponse, E> {
        let StableRequest { put, wait } = self;
        let (client, key) = (put.client, put.put.key.clone());
        let overwrites = put.put.basis == Basis::Overwrite;
        let done = put.execute().await?;
        let until = Instant::now() + wait;
        let seen = client.poll_all_replicas(&key, &done, until).await;
        // A write with a context, or a blind one, leaves concurrent values in place on purpose.
        let concurrent =
            |got: &GetResponse| if overwrites { count_concurrent_values(got, &done) } else { 0 };
        let ended = match seen.map(|got| concurrent(&got)) {
            Ok(0) => Ok(()),
            Ok(1) => {
                Err("a replica shows another value, which the write did not replace".to_owned())
            }
            Ok(some) => {
                Err(format!("replicas show {some} other values, which the write did not replace"))
            }
            Err(error) => Err(error.problem()),
        };
        match ended {
            Ok(()) => Ok(done),
            Err(why) => {
                let lacking = client.lagging_replica_names(&key, &done).await;
                let unstable = NotStable { done, after: wait, lacking, why };
                Err(RequestError::NotStable(Box::new(unstable)).into())
            }
        }
    }
}

impl<'a, E: From<RequestError>> IntoFuture for StableRequest<'a, E> {
    type Output = Result<PutResponse, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

impl<E: From<RequestError>> Client<E> {
    /// Polls until every replica has seen everything that the write's context covers, and returns
    /// the values that they show then. Returns the last error when the time runs out, or when a
    /// retry cannot help.
    async fn poll_all_replicas(
        &self,
        key: &Key,
        done: &PutResponse,
        until: Instant,
    ) -> Result<GetResponse, RequestError> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let poll = self.get(key).level(Level::All).floor(done.context.clone());
            let began = Instant::now();
            let error = match poll.timeout(left.min(POLL_TIMEOUT)).execute().await {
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

    /// The names of the replicas that do not answer, or have not applied the write. Empty if the
    /// node cannot tell.
    async fn lagging_replica_names(&self, key: &Key, done: &PutResponse) -> Vec<String> {
        let question =
            Question::Explain { bucket: key.bucket().to_owned(), key: key.key().to_vec() };
        match self.ask(question).await {
            Ok(Answer::Explain(explanation)) => lagging_replicas(&explanation, done.dot),
            Ok(_) | Err(_) => Vec::new(),
        }
    }
}

/// The number of values whose writers had not seen this write.
fn count_concurrent_values(got: &GetResponse, done: &PutResponse) -> usize {
    let Some(dot) = done.dot else { return 0 };
    let saw = |value: &Value| value.meta.context.names(dot);
    // Another attempt at the same write may be shown in its place.
    let own = |value: &Value| value.meta.operation == done.operation;
    let others =
        got.values.iter().filter(|(other, value)| *other != dot && !own(value) && !saw(value));
    others.count() + usize::from(got.omitted)
}

/// The replicas that did not answer, or have not applied this dot.
fn lagging_replicas(explanation: &Explanation, dot: Option<Dot>) -> Vec<String> {
    let name_if_lagging = |number: &MemberNumber| {
        let replica = explanation.replicas.iter().find(|replica| replica.member == *number);
        let has = replica.zip(dot).is_some_and(|(replica, dot)| replica.has_applied(dot));
        let name = explanation.names.iter().find(|(member, _)| member == number);
        (!has).then(|| name.map_or_else(|| format!("member {number}"), |(_, name)| name.clone()))
    };
    explanation.owners.iter().filter_map(name_if_lagging).collect()
}
