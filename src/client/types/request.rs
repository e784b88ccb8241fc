//! Sends commands for one key, and collects results that come in several answers.
//!
//! Invariant: once a request has written anything, it fails only with an unknown outcome.

use std::collections::VecDeque;
use std::future::IntoFuture;
use std::time::Duration;

use super::results::{Decode, append};
use crate::request::Boxed;
use crate::retry_policy::millis;
use crate::{Client, InvalidRequest, RequestError, retry_policy};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Action, Command, CommandResult, Commands, Consistency, Level, Operation, Request, Response,
    Results,
};

/// A command on a counter or a collection, with the result `T`. Await it to send it.
///
/// The node first reads the key at the read level, so that the command sees the writes of those
/// replicas. Each level that is not named is that of the bucket's policy, or else a quorum.
///
/// A write is never sent twice. If it fails with an unknown outcome, repeating an increment may
/// count it twice.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct CommandRequest<'a, T, E = RequestError> {
    client: &'a Client<E>,
    key: Key,
    command: Result<Command, InvalidRequest>,
    decode: Decode<T>,
    terms: Terms,
}

/// The result of a command, and how it was served.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommandResponse<T> {
    /// The result.
    pub value: T,
    /// Whether an available request was served by fewer replicas than its levels need.
    pub is_short: bool,
}

/// The levels and options of a request.
#[derive(Debug, Clone, Copy, Default)]
pub struct Terms {
    /// The read level, if the client has named one.
    pub read: Option<Level>,
    /// The write level and the options.
    pub write: Consistency,
    /// Whether a new key does without the default TTL of its bucket.
    pub no_default_ttl: bool,
    /// Replaces the client's timeout.
    pub timeout: Option<Duration>,
}

/// The complete results of commands.
pub struct PagedResults {
    pub all: Results,
    /// The number of requests that they took. Other clients may have written between two of them.
    pub pages: usize,
}

impl<'a, T, E: From<RequestError>> CommandRequest<'a, T, E> {
    pub(super) fn new(
        client: &'a Client<E>,
        key: &Key,
        command: Result<Command, InvalidRequest>,
        decode: Decode<T>,
    ) -> Self {
        CommandRequest { client, key: key.clone(), command, decode, terms: Terms::default() }
    }

    /// How many nodes must have a write on disk, or how many replicas must answer a read.
    pub fn level(mut self, level: Level) -> Self {
        match self.command.as_ref().is_ok_and(Command::writes) {
            true => self.terms.write.level = Some(level),
            false => self.terms.read = Some(level),
        }
        self
    }

    /// How many replicas' writes the command must see. A write at level `one` that is not strict goes
    /// on with the replicas that it can reach.
    pub fn read_level(mut self, level: Level) -> Self {
        self.terms.read = Some(level);
        self
    }

    /// Makes a write [strict](crate::PutRequest::strict).
    pub fn strict(mut self) -> Self {
        self.terms.write.strict = true;
        self
    }

    /// Counts only replicas in the zone of the node that the client is connected to.
    pub fn local(mut self) -> Self {
        self.terms.write.local = true;
        self
    }

    /// Goes on with the reachable replicas if they are too few for the level.
    /// [`CommandRequest::response`] says whether that happened.
    pub fn available(mut self) -> Self {
        self.terms.write.available = true;
        self
    }

    /// Keeps a key that the command creates from getting the default TTL of its bucket's policy.
    pub fn no_default_ttl(mut self) -> Self {
        self.terms.no_default_ttl = true;
        self
    }

    /// How long the node may take for each answer. The default is the timeout in the client's
    /// options.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.terms.timeout = Some(timeout);
        self
    }

    /// Sends the request and waits for the result. Awaiting the request does the same.
    pub async fn send(self) -> Result<T, E> {
        Ok(self.response().await?.value)
    }

    /// Like [`CommandRequest::send`], but also tells whether the request met its levels.
    pub async fn response(self) -> Result<CommandResponse<T>, E> {
        let command = self.command.map_err(RequestError::Invalid)?;
        let mut answer = self.client.run(&self.key, vec![command], self.terms).await?;
        let value = match answer.results.remove(0) {
            CommandResult::Error(error) => Err(RequestError::Command(error)),
            result => (self.decode)(result).map_err(|error| after_write(answer.wrote, error)),
        };
        Ok(CommandResponse { value: value?, is_short: answer.is_short })
    }
}

impl<'a, T: Send + 'a, E: From<RequestError>> IntoFuture for CommandRequest<'a, T, E> {
    type Output = Result<T, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

impl<E: From<RequestError>> Client<E> {
    /// Runs commands in order, and returns one complete result for each.
    pub async fn run(
        &self,
        key: &Key,
        commands: Vec<Command>,
        terms: Terms,
    ) -> Result<Results, RequestError> {
        Ok(self.run_paged(key, commands, terms).await?.all)
    }

    /// Like [`Client::run`], but also counts the requests.
    pub async fn run_paged(
        &self,
        key: &Key,
        commands: Vec<Command>,
        terms: Terms,
    ) -> Result<PagedResults, RequestError> {
        let mut pages = 0;
        let mut all = Results::new(Vec::with_capacity(commands.len()), false);
        let mut to_do = VecDeque::from(commands);
        // The result that the first command of `to_do` continues.
        let mut begun: Option<CommandResult> = None;
        let mut held_back = VecDeque::new();
        while !to_do.is_empty() {
            let count = if held_back.is_empty() { to_do.len() } else { 1 };
            let answer =
                self.exchange(key, to_do.iter().take(count).cloned().collect(), terms).await;
            let answer = answer.map_err(|error| after_write(all.wrote, error))?;
            pages += 1;
            all.wrote |= answer.wrote;
            all.is_short |= answer.is_short;
            for result in answer.results {
                let command = to_do.pop_front().expect("there are no more results than commands");
                let rest = command.next_part(&result, &mut held_back);
                let result = match begun.take() {
                    Some(first) => append(first, result),
                    None => result,
                };
                match rest {
                    Some(rest) => {
                        to_do.push_front(rest);
                        begun = Some(result);
                        break;
                    }
                    None => all.results.push(result),
                }
            }
        }
        Ok(PagedResults { all, pages })
    }

    /// Sends one request. The answer has results for its first commands, and at least one.
    async fn exchange(
        &self,
        key: &Key,
        commands: Vec<Command>,
        Terms { read, write, no_default_ttl, timeout }: Terms,
    ) -> Result<Results, RequestError> {
        let commands = Commands::new(commands, read.unwrap_or_default(), &self.options.name);
        let (writes, sent) = (commands.writes(), commands.commands.len());
        let mut operation = Operation::new(key.clone(), Action::Commands(commands))
            .with_consistency(read, Consistency { strict: write.strict && writes, ..write })
            .with_timeout_ms(millis(timeout.unwrap_or(self.options.timeout)));
        operation.options.no_default_ttl = no_default_ttl;
        let why = match self.execute(Request::Operation(operation)).await? {
            Response::Results(answer) if (1..=sent).contains(&answer.results.len()) => {
                return Ok(answer);
            }
            other => format!("the node answered {sent} commands with unfitting {}", other.kind()),
        };
        Err(after_write(writes, RequestError::Protocol(why)))
    }
}

/// The error of a request that may have written something before it failed.
pub(crate) fn after_write(has_written: bool, error: RequestError) -> RequestError {
    match has_written && !error.may_have_applied() {
        true => retry_policy::unknown(0, false, error.problem(), None),
        false => error,
    }
}
