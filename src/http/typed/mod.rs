//! Counters, maps, sets, sorted sets and lists, each under a path of its own.
//!
//! | file | holds |
//! |---|---|
//! | `reads` | the commands for a GET |
//! | `writes` | the commands for a POST |
//! | `fields` | names, numbers, ranges and cursors, as clients write them |
//! | `answers` | the JSON of the results |
//! | `errors` | why a command was not done |
//! | `explain` | the type of a key in its explanation |
//!
//! Invariant: a write is a POST, which clients and proxies do not repeat by themselves. A repeated
//! increment would count twice.

pub(crate) mod answers;
pub(crate) mod errors;
pub(crate) mod explain;
pub(crate) mod fields;
pub(crate) mod reads;
pub(crate) mod writes;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Action, Commands, Consistency, Level, Operation};
use serde::Serialize;

/// A data type as HTTP clients name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Shape {
    /// A number.
    Counter,
    /// What Redis calls a hash.
    Map,
    /// A set.
    Set,
    /// A sorted set.
    Sorted,
    /// A list, which can only be read here.
    List,
}

impl Shape {
    /// All shapes.
    pub(crate) const ALL: [Shape; 5] =
        [Shape::Counter, Shape::Map, Shape::Set, Shape::Sorted, Shape::List];

    /// The beginning of its paths.
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Shape::Counter => "/v1/counter/",
            Shape::Map => "/v1/map/",
            Shape::Set => "/v1/set/",
            Shape::Sorted => "/v1/sorted/",
            Shape::List => "/v1/list/",
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Shape::Counter => "counter",
            Shape::Map => "map",
            Shape::Set => "set",
            Shape::Sorted => "sorted set",
            Shape::List => "list",
        }
    }

    fn data_type(self) -> DataType {
        match self {
            Shape::Counter => DataType::String,
            Shape::Map | Shape::List => DataType::Hash,
            Shape::Set => DataType::Set,
            Shape::Sorted => DataType::SortedSet,
        }
    }

    /// The shape of a collection; `None` for a string, which need not be a counter.
    fn of_collection(data_type: DataType) -> Option<Shape> {
        Shape::ALL.into_iter().find(|it| *it != Shape::Counter && it.data_type() == data_type)
    }
}

/// What a client wants to know from the results of its commands.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Wanted {
    /// The key's type.
    Type,
    /// The value of a counter.
    Counter,
    /// The member with this name.
    Member(Bytes),
    /// A page of at most this many members.
    Page(usize),
    /// A page of a list, which begins at this index.
    Elements(u64),
    /// The outcome of a write.
    Outcome,
}

/// A request about a counter or a collection, and the facts that its answer needs.
#[derive(Debug, Clone)]
pub(crate) struct TypedRequest {
    key: Key,
    /// The type that the path names. It has no meaning if [`Wanted::Type`] is asked for.
    shape: Shape,
    wanted: Wanted,
    /// The last one describes the key.
    commands: Commands,
    /// The read level, if the client has named one.
    read: Option<Level>,
    write: Consistency,
    /// How long the client waits.
    pub(crate) timeout_ms: u32,
}

impl TypedRequest {
    /// Whether the request may change the key.
    pub(crate) fn writes(&self) -> bool {
        self.wanted == Wanted::Outcome
    }

    /// The operation with the commands after the first `done`, unless there are none.
    pub(crate) fn operation_after(&self, done: usize) -> Option<Operation> {
        let mut commands = self.commands.clone();
        commands.commands.drain(..done.min(commands.commands.len()));
        let has_more = !commands.commands.is_empty();
        let operation = Operation::new(self.key.clone(), Action::Commands(commands))
            .with_consistency(self.read, self.write);
        has_more.then(|| operation.with_timeout_ms(self.timeout_ms))
    }
}
