//! The handle of a counter.

use bytes::Bytes;

use super::{CommandRequest, Handle, results};
use crate::RequestError;
use ringdove_protocol::types::{Contribution, DataType};
use ringdove_protocol::wire::{Command, Increment};

/// A number that any node can add to. Every increment counts once. Both sides of a network split
/// can add to it with `.available()`, or in a bucket with that policy.
///
/// ```no_run
/// # use ringdove_client::{Client, Key, RequestError};
/// # use std::time::Duration;
/// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
/// let requests = client.counter(&key);
/// let so_far = requests.add(1).await?;
/// requests.expire_if_no_ttl(Duration::from_secs(60)).await?;
/// if so_far > 100 {
///     println!("too many requests in this minute");
/// }
/// # Ok(())
/// # }
/// ```
///
/// A counter is a plain value with increments on top. So
/// [`Client::get`](crate::Client::get) reads it as decimal text, and
/// [`Client::put`](crate::Client::put) sets it.
#[derive(Debug, Clone)]
pub struct Counter<'a, E = RequestError>(pub(super) Handle<'a, E>);

impl<'a, E: From<RequestError>> Counter<'a, E> {
    /// Adds an amount, which may be negative, and gives the sum. A missing key counts as 0.
    ///
    /// Concurrent increments get different sums while nothing fails. They may get the same sum
    /// during a failure, at level `one`, in different sites of a local bucket, and in a bucket
    /// whose coordinator is `any`.
    pub fn add(&self, amount: i64) -> CommandRequest<'a, i64, E> {
        let add = Command::increment(DataType::String, Bytes::new(), Increment::Integer(amount));
        self.0.request(add, |result| results::integer(results::sum(result)?))
    }

    /// Reads the sum; `None` if the key does not exist. It fails if the value is not an integer of
    /// 64 bits.
    pub fn get(&self) -> CommandRequest<'a, Option<i64>, E> {
        self.0.request(Command::GET, |it| results::first(it)?.map(results::integer).transpose())
    }

    /// Tells what the sum consists of: the value that was set, and the increments through each
    /// node.
    pub fn explain(&self) -> CommandRequest<'a, Vec<Contribution>, E> {
        self.0.explain(b"")
    }
}
