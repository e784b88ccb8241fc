//! A line of `put --lines`: its values replace those of the key, each with its own expiry.

use std::time::Duration;

use async_channel::Sender;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{self, Consistency};

use super::request::{LineOutcome, Worker, WorkerEvent};
use crate::cli::args::expiry::Expiry;
use crate::cli::input::Entry;

impl Worker {
    /// Writes the values of a line that have not expired. A `ttl` from the command line replaces
    /// their own expiries.
    pub(super) async fn put(
        &self,
        key: &Key,
        mut entry: Entry,
        chosen: Consistency,
        blind: bool,
        ttl: Option<Duration>,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        if entry.typed.as_ref().is_some_and(|line| !line.value.is_counter()) {
            return LineOutcome::Failed("it holds a collection, which only `import` writes".into());
        }
        if ttl.is_some() {
            self.ttls.replaced.add(entry.expiries.iter().flatten().count());
        }
        let (mut written, mut expired) = (0, 0);
        for (index, value) in std::mem::take(&mut entry.values).into_iter().enumerate() {
            let mut put = self.client.put(key, value).consistency(chosen);
            // Only the first value of a line replaces anything. The others are written blind, so
            // that they become its siblings.
            if blind || written > 0 {
                put = put.blind();
            }
            let expiry = ttl.map(Expiry::After).or(entry.expiry(index));
            match self.send_expiring(key, wire::Request::Put(put.into_write()), expiry, done).await
            {
                LineOutcome::Written => written += 1,
                LineOutcome::Expired => expired += 1,
                failed => return failed,
            }
        }
        match (written, expired) {
            (0, 0) => LineOutcome::NoValue,
            (0, _) => LineOutcome::Expired,
            _ => {
                self.ttls.expired_siblings.add(expired);
                LineOutcome::Written
            }
        }
    }
}
