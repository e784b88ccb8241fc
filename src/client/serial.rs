//! Serial reads: `client.get(&key).serial().await`.
//!
//! Not here: how a majority agrees on a serial operation (`shard::commands::paxos`).

use std::future::IntoFuture;
use std::num::NonZeroU128;
use std::time::Duration;

use bytes::Bytes;

use super::request::Boxed;
use super::retry_policy::millis;
use super::types::after_write;
use super::{Client, GetRequest, GetResponse, InvalidRequest, RequestError};
use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    Action, Command, CommandResult, Commands, KeyState, Level, Operation, Options, Request,
    Response, Version,
};

impl<'a, E: From<RequestError>> GetRequest<'a, E> {
    /// Makes the read linearizable with the key's conditional writes. It needs a majority of all
    /// replicas, whatever the bucket's policy says, and is refused without one.
    ///
    /// It cannot be combined with a floor, `local`, `available` or a level other than a quorum.
    pub fn serial(self) -> SerialGetRequest<'a, E> {
        let has_floor = (!self.get.floor.is_empty()).then_some("a floor");
        SerialGetRequest {
            client: self.client,
            unfit: unfit_option(self.get.level, self.options).or(has_floor),
            key: self.get.key,
            timeout_ms: self.get.timeout_ms,
        }
    }
}

/// A serial read. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "it is sent when it is awaited"]
pub struct SerialGetRequest<'a, E = RequestError> {
    client: &'a Client<E>,
    key: Key,
    timeout_ms: u32,
    unfit: Option<&'static str>,
}

impl<E: From<RequestError>> SerialGetRequest<'_, E> {
    /// How long the node may take. The default is the timeout in the client's options.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout_ms = millis(timeout);
        self
    }

    /// Sends the request and waits for the reply. Awaiting the request does the same.
    pub async fn send(self) -> Result<Versioned, E> {
        refuse_option(self.unfit)?;
        let read = Serial::new(&self.key, self.timeout_ms);
        match read.run(self.client, [Command::Read { bytes: true }]).await? {
            [CommandResult::State(state)] => Ok(Versioned::from(*state)),
            _ => Err(unfitting(false).into()),
        }
    }
}

impl<'a, E: From<RequestError>> IntoFuture for SerialGetRequest<'a, E> {
    type Output = Result<Versioned, E>;
    type IntoFuture = Boxed<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// A key of any type with its version, as a serial read shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Versioned {
    /// The version, which is [`Version::ABSENT`] if the key does not exist. Only a collection that
    /// is too large for serial operations has none.
    pub version: Option<Version>,
    /// The key's type, if it exists.
    pub data_type: Option<DataType>,
    /// Whether the key is a list, which has the type of a hash here.
    pub is_list: bool,
    /// The values of a string with their dots, or the total of a counter. Several values are
    /// siblings. A collection has none.
    pub values: Vec<(Dot, Value)>,
    /// The causal context of the values. It is empty for a counter and a collection.
    pub context: Bytes,
    /// Whether an available watch was served by fewer replicas than its level needs.
    pub is_short: bool,
}

impl Versioned {
    /// Whether the key does not exist.
    pub fn is_missing(&self) -> bool {
        self.data_type.is_none()
    }

    /// Whether there is more than one value.
    pub fn is_conflict(&self) -> bool {
        self.values.len() > 1
    }

    /// The bytes of the only value. `None` if the key has no value, or has siblings.
    pub fn bytes(&self) -> Option<&Bytes> {
        match self.values.as_slice() {
            [(_, value)] => Some(&value.bytes),
            _ => None,
        }
    }
}

impl From<KeyState> for Versioned {
    fn from(state: KeyState) -> Self {
        let KeyState { version, data_type, is_list, .. } = state;
        let GetResponse { values, context, .. } = state.into_reply().into();
        Versioned { version, data_type, is_list, values, context, is_short: false }
    }
}

impl From<Versioned> for GetResponse {
    /// The values as a plain read would show them. The numbers of replicas are 0.
    fn from(Versioned { values, context, .. }: Versioned) -> Self {
        GetResponse { values, context, ..KeyState::ABSENT.into_reply().into() }
    }
}

/// The option of a plain request that a serial operation could not honour, if it has one.
pub(super) fn unfit_option(level: Level, options: Options) -> Option<&'static str> {
    let options = [
        (level != Level::Quorum, "a level other than a quorum"),
        (options.local, "`local`"),
        (options.available, "`available`"),
    ];
    options.into_iter().find_map(|(is_set, option)| is_set.then_some(option))
}

pub(super) fn refuse_option(unfit: Option<&'static str>) -> Result<(), RequestError> {
    unfit.map_or(Ok(()), |option| Err(InvalidRequest::NotForSerial { option }.into()))
}

/// The error for results that do not fit their commands.
pub(super) fn unfitting(may_have_written: bool) -> RequestError {
    let why = "the results do not fit the serial operation".to_owned();
    after_write(may_have_written, RequestError::Protocol(why))
}

/// The terms of one serial operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Serial<'a> {
    key: &'a Key,
    timeout_ms: u32,
    pub(super) operation: Option<NonZeroU128>,
    pub(super) age_ms: Option<u64>,
    pub(super) no_default_ttl: bool,
}

impl<'a> Serial<'a> {
    pub(super) fn new(key: &'a Key, timeout_ms: u32) -> Self {
        Serial { key, timeout_ms, operation: None, age_ms: None, no_default_ttl: false }
    }

    /// Runs the commands as one operation. It fails if the first of them does.
    pub(super) async fn run<E: From<RequestError>, const N: usize>(
        self,
        client: &Client<E>,
        commands: [Command; N],
    ) -> Result<[CommandResult; N], RequestError> {
        let mut commands = Commands::new(commands.into(), Level::Quorum, &client.options.name);
        (commands.is_serial, commands.operation) = (true, self.operation);
        commands.age_ms = self.age_ms;
        let writes = commands.writes();
        let operation = Operation::new(self.key.clone(), Action::Commands(commands))
            .with_level(Level::Quorum, true)
            .with_options(Options::NONE.with_no_default_ttl(self.no_default_ttl))
            .with_timeout_ms(self.timeout_ms);
        let Response::Results(answer) = client.execute(Request::Operation(operation)).await? else {
            return Err(unfitting(writes));
        };
        match answer.results.first() {
            Some(CommandResult::Error(error)) => Err(RequestError::Command(*error)),
            _ => answer.results.try_into().map_err(|_| unfitting(writes)),
        }
    }
}
