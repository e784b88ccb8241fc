//! The history of a key in a bucket that keeps one: its versions, its past, and reverts.

use std::time::Duration;

use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Ancestry, ClusterAnswer, ClusterRequest, Command, CommandError, CommandResult, HistoryCommand,
    HistoryError, HistoryResult, Level, PastMember, Request, Response, Reverted, ShownValue,
    VersionPage, VersionPlace,
};

use super::types::Terms;
use super::{Client, RequestError};

/// How often a request waits for the clocks of the nodes. Another node may answer each time.
const WAITS_MAX: u32 = 4;

impl<E: From<RequestError>> Client<E> {
    /// A handle for the history of a key. Nothing is sent.
    pub fn history(&self, key: &Key) -> History<'_, E> {
        History { client: self, key: key.clone(), terms: Terms::default(), content_bytes: u32::MAX }
    }

    /// The size of the versions on the node that answers, in bytes. It is never `None`.
    pub async fn history_bytes(&self) -> Result<Option<u64>, E> {
        match self.execute(Request::Cluster(ClusterRequest::HistoryBytes)).await {
            Ok(Response::ClusterAnswer(ClusterAnswer::HistoryBytes(bytes))) => Ok(Some(bytes)),
            Ok(_) => Err(unfitting().into()),
            Err(error) => Err(error.into()),
        }
    }

    /// The time by the slowest clock of the members, in milliseconds since 1970. A write that begins
    /// afterwards gets no earlier timestamp, so this is the `until_ms` for a [`History::revert`] that
    /// must spare such writes.
    pub async fn earliest_clock(&self) -> Result<u64, E> {
        match self.execute(Request::Cluster(ClusterRequest::EarliestClock)).await {
            Ok(Response::ClusterAnswer(ClusterAnswer::EarliestClock(time_ms))) => Ok(time_ms),
            Ok(_) => Err(unfitting().into()),
            Err(error) => Err(error.into()),
        }
    }
}

/// The history of a key. Its bucket's policy must have a
/// [`history_ms`](super::BucketPolicy::history_ms). Times are in milliseconds since 1970.
///
/// ```no_run
/// # use ringdove_client::{Client, Key, RequestError};
/// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
/// let history = client.history(&key);
/// let page = history.versions(None, 10).await?;
/// if let [latest, earlier, ..] = &page.versions[..] {
///     let before = history.at(earlier.place.written_at).await?;
///     println!("{} has replaced {:?}", latest.writer, before.values);
///     history.revert(earlier.place.written_at, latest.place.written_at).await?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// A request that the history cannot serve fails with [`CommandError::History`].
#[derive(Debug, Clone)]
pub struct History<'a, E = RequestError> {
    client: &'a Client<E>,
    key: Key,
    terms: Terms,
    content_bytes: u32,
}

/// A key as it was at a time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// The plain values. Several are siblings.
    pub values: Vec<ShownValue>,
    /// The members of a collection, or the sum of a counter.
    pub members: Vec<PastMember>,
}

fn unfitting() -> RequestError {
    RequestError::Protocol("the answer does not fit the request about history".to_owned())
}

impl<E: From<RequestError>> History<'_, E> {
    /// How many replicas' versions a request must see. [`History::at`] and the requests that write
    /// need at least a majority, whatever the level and the bucket's policy.
    #[must_use]
    pub fn level(mut self, level: Level) -> Self {
        self.terms.read = Some(level);
        self
    }

    /// Lets [`History::versions`] and [`History::ancestry`] go on with the reachable replicas.
    #[must_use]
    pub fn available(mut self) -> Self {
        self.terms.write.available = true;
        self
    }

    /// Lists only the first bytes of each version's content.
    #[must_use]
    pub fn previews(self, bytes: u32) -> Self {
        History { content_bytes: bytes, ..self }
    }

    /// Lists up to `limit` versions, the newest first. `before` is the
    /// [`next`](VersionPage::next) of the previous page. A page has at most 1,000 versions.
    pub async fn versions(
        &self,
        before: Option<VersionPlace>,
        limit: u32,
    ) -> Result<VersionPage, E> {
        let command = HistoryCommand::Versions { before, limit, bytes: self.content_bytes };
        match self.run(self.client, command).await? {
            HistoryResult::Versions(page) => Ok(page),
            _ => Err(unfitting().into()),
        }
    }

    /// Reads the key as it was at a time. For a time within the last second, it waits until the
    /// clocks of all nodes have passed it.
    pub async fn at(&self, time_ms: u64) -> Result<Snapshot, E> {
        let mut snapshot = Snapshot::default();
        let mut after = None;
        loop {
            let command = HistoryCommand::Past { at: time_ms, after };
            let HistoryResult::Past(page) = self.run(self.client, command).await? else {
                return Err(unfitting().into());
            };
            snapshot.values.extend(page.values);
            snapshot.members.extend(page.members);
            after = page.next;
            if after.is_none() {
                // Pages of siblings go from new to old, and each is ordered by dot.
                snapshot.values.sort_by_key(|value| value.dot);
                return Ok(snapshot);
            }
        }
    }

    /// Reads the siblings with their common ancestors, for a three-way merge.
    pub async fn ancestry(&self) -> Result<Ancestry, E> {
        match self.run(self.client, HistoryCommand::Ancestry).await? {
            HistoryResult::Ancestry(ancestry) => Ok(ancestry),
            _ => Err(unfitting().into()),
        }
    }

    /// Writes the key again as it was at `to_ms`, unless it has changed after `until_ms`. It is safe
    /// to repeat, also after an unknown outcome.
    pub async fn revert(&self, to_ms: u64, until_ms: u64) -> Result<Reverted, E> {
        let command = HistoryCommand::Revert { to: to_ms, until: until_ms, dry_run: false };
        Ok(self.revert_as(format!("revert to {to_ms}"), command).await?)
    }

    /// Runs a revert under a writer's name. By that name a repetition knows the writes of an
    /// earlier attempt, so no other client may use it.
    #[doc(hidden)]
    pub async fn revert_as(
        &self,
        name: String,
        command: HistoryCommand,
    ) -> Result<Reverted, RequestError> {
        let mut client = self.client.with_error_type::<E>();
        std::sync::Arc::make_mut(&mut client.options).name = name;
        match self.run(&client, command).await? {
            HistoryResult::Reverted(reverted) => Ok(reverted),
            _ => Err(unfitting()),
        }
    }

    /// Erases all versions but those of the live values, and gives their number. It needs the admin
    /// role, and every replica.
    pub async fn purge(&self) -> Result<u64, E> {
        match self.run(self.client, HistoryCommand::Purge).await? {
            HistoryResult::Count(count) => Ok(count),
            _ => Err(unfitting().into()),
        }
    }

    async fn run(
        &self,
        client: &Client<E>,
        command: HistoryCommand,
    ) -> Result<HistoryResult, RequestError> {
        let mut terms = self.terms;
        if command.erases() {
            terms.read = Some(Level::All);
            terms.write.level = Some(Level::All);
        }
        let mut waits = 0;
        loop {
            let commands = vec![Command::History(command.clone())];
            match client.run(&self.key, commands, terms).await?.results.remove(0) {
                CommandResult::History(result) => return Ok(*result),
                CommandResult::Error(CommandError::History(HistoryError::TooRecent {
                    wait_ms,
                })) if waits < WAITS_MAX => {
                    waits += 1;
                    rt::sleep(Duration::from_millis(wait_ms)).await;
                }
                CommandResult::Error(error) => return Err(RequestError::Command(error)),
                _ => return Err(unfitting()),
            }
        }
    }
}
