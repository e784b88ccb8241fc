//! Handles for the data types that merge: counters, maps, sets and sorted sets.
//!
//! A handle only names a key. Each of its methods builds a [`CommandRequest`]. Not here: how the
//! types merge, and what a node does for a command (`shard::execution`).

mod counter;
mod map;
mod request;
mod results;
mod set;
mod sorted_set;

pub use counter::Counter;
pub use map::Map;
pub use request::Terms;
pub(super) use request::after_write;
pub use request::{CommandRequest, CommandResponse};
pub use results::Page;
pub use set::Set;
pub use sorted_set::{Selection, SortedSet};

use std::time::Duration;

use bytes::Bytes;

use super::request::whole_millis;
use super::{BadWriter, Client, InvalidRequest, RequestError};
use results::Decode;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Contribution, DataType};
use ringdove_protocol::wire::{Command, CommandResult, Conditions, Description, Expiry};

impl<E: From<RequestError>> Client<E> {
    /// A handle for the counter at a key. Nothing is sent.
    pub fn counter(&self, key: &Key) -> Counter<'_, E> {
        Counter(self.handle(key, DataType::String))
    }

    /// A handle for the map at a key, which Redis calls a hash. Nothing is sent.
    pub fn map(&self, key: &Key) -> Map<'_, E> {
        Map(self.handle(key, DataType::Hash))
    }

    /// A handle for the set at a key. Nothing is sent.
    pub fn set(&self, key: &Key) -> Set<'_, E> {
        Set(self.handle(key, DataType::Set))
    }

    /// A handle for the sorted set at a key. Nothing is sent.
    pub fn sorted_set(&self, key: &Key) -> SortedSet<'_, E> {
        SortedSet(self.handle(key, DataType::SortedSet))
    }

    /// Builds a request for the type, size and deadline of any key. It gives `None` if the key does
    /// not exist.
    ///
    /// ```no_run
    /// # use ringdove_client::{Client, Key, RequestError};
    /// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
    /// if let Some(about) = client.describe(&key).await? {
    ///     println!("a {} with {} members", about.data_type, about.members);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn describe(&self, key: &Key) -> CommandRequest<'_, Option<Description>, E> {
        CommandRequest::new(self, key, Ok(Command::Describe), results::description)
    }

    fn handle(&self, key: &Key, data_type: DataType) -> Handle<'_, E> {
        Handle { client: self, key: key.clone(), data_type }
    }
}

/// What the handles of all types consist of, and the requests that they share.
#[derive(Debug, Clone)]
struct Handle<'a, E> {
    client: &'a Client<E>,
    key: Key,
    data_type: DataType,
}

impl<'a, E: From<RequestError>> Handle<'a, E> {
    fn request<T>(&self, command: Command, decode: Decode<T>) -> CommandRequest<'a, T, E> {
        self.checked(Ok(command), decode)
    }

    /// A request that fails when it is awaited, if its command is invalid.
    fn checked<T>(
        &self,
        command: Result<Command, InvalidRequest>,
        decode: Decode<T>,
    ) -> CommandRequest<'a, T, E> {
        CommandRequest::new(self.client, &self.key, command, decode)
    }

    fn lookup<T>(&self, members: Vec<Bytes>, decode: Decode<T>) -> CommandRequest<'a, T, E> {
        self.request(Command::Lookup { data_type: self.data_type, members, contents: true }, decode)
    }

    fn contains(&self, member: &[u8]) -> CommandRequest<'a, bool, E> {
        let (data_type, members) = (self.data_type, names([member]));
        let lookup = Command::Lookup { data_type, members, contents: false };
        self.request(lookup, |result| Ok(results::first(result)?.is_some()))
    }

    fn remove(&self, members: Vec<Bytes>) -> CommandRequest<'a, u64, E> {
        self.request(Command::Remove { data_type: self.data_type, members }, results::count)
    }

    fn count(&self) -> CommandRequest<'a, u64, E> {
        self.request(Command::Count { data_type: self.data_type }, results::count)
    }

    fn scan<T>(&self, cursor: u64, limit: u32, decode: Decode<T>) -> CommandRequest<'a, T, E> {
        let (data_type, limit) = (self.data_type, Some(limit));
        self.request(Command::Scan { data_type, cursor, limit, contents: true }, decode)
    }

    fn explain(&self, member: &[u8]) -> CommandRequest<'a, Vec<Contribution>, E> {
        let explain = Command::Explain { data_type: self.data_type, member: name(member) };
        self.request(explain, results::contributions)
    }

    fn expire(&self, ttl: Option<Duration>, without_ttl: bool) -> CommandRequest<'a, bool, E> {
        let expiry = match ttl.map(whole_millis) {
            Some(0) => Err(InvalidRequest::Writer(BadWriter::NoLifetime)),
            ms => Ok(ms.map_or(Expiry::Never, Expiry::In)),
        };
        let conditions = Conditions { without_ttl, ..Conditions::default() };
        self.checked(expiry.map(|expiry| Command::Expire { expiry, conditions }), is_done)
    }
}

fn is_done(result: CommandResult) -> Result<bool, RequestError> {
    Ok(results::count(result)? > 0)
}

fn name(member: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(member.as_ref())
}

fn names(members: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<Bytes> {
    members.into_iter().map(name).collect()
}

/// Gives handles the requests for their key as a whole.
macro_rules! whole_key_requests {
    ($($handle:ident),*) => {$(
        impl<'a, E: From<RequestError>> $handle<'a, E> {
            /// The key.
            pub fn key(&self) -> &Key {
                &self.0.key
            }

            /// Deletes the key, whatever its type, and tells whether it existed. Members and
            /// increments that the request does not see stay.
            pub fn delete(&self) -> CommandRequest<'a, bool, E> {
                self.0.request(Command::Delete, is_done)
            }

            /// Gives the whole key a TTL of at least one millisecond, and tells whether it exists.
            /// Later writes keep the TTL. [`Client::expire`] has more conditions, and
            /// [`Client::describe`] tells the deadline.
            pub fn expire(&self, ttl: Duration) -> CommandRequest<'a, bool, E> {
                self.0.expire(Some(ttl), false)
            }

            /// Gives the key a TTL if it exists and has none, and tells whether that was so.
            pub fn expire_if_no_ttl(&self, ttl: Duration) -> CommandRequest<'a, bool, E> {
                self.0.expire(Some(ttl), true)
            }

            /// Removes the key's TTL, and tells whether the key exists.
            pub fn persist(&self) -> CommandRequest<'a, bool, E> {
                self.0.expire(None, false)
            }
        }
    )*};
}

whole_key_requests!(Counter, Map, Set, SortedSet);
