//! The handle of a map.

use bytes::Bytes;

use super::{CommandRequest, Handle, Page, name, names, results};
use crate::RequestError;
use ringdove_protocol::types::{Content, Contribution, DataType};
use ringdove_protocol::wire::{Command, CommandResult, Increment};

/// A map from fields to values, which Redis calls a hash. Concurrent writes of different fields are
/// all kept. Of concurrent values for one field, the newest is shown.
///
/// ```no_run
/// # use ringdove_client::{Client, Key, Level, RequestError};
/// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
/// let cart = client.map(&key);
/// cart.set("note", "ring twice").level(Level::All).await?;
/// cart.increment("tea", 2).await?;
/// for (field, value) in cart.entries().await? {
///     println!("{field:?}: {value:?}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Map<'a, E = RequestError>(pub(super) Handle<'a, E>);

impl<'a, E: From<RequestError>> Map<'a, E> {
    /// Writes a field, and tells whether it is new.
    pub fn set(
        &self,
        field: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
    ) -> CommandRequest<'a, bool, E> {
        self.0.request(put([(field, value)]), super::is_done)
    }

    /// Writes fields, and gives the number of new ones.
    pub fn set_many(
        &self,
        entries: impl IntoIterator<Item = (impl AsRef<[u8]>, impl Into<Bytes>)>,
    ) -> CommandRequest<'a, u64, E> {
        self.0.request(put(entries), results::count)
    }

    /// Adds to a field as to a [`Counter`](super::Counter), and gives the sum.
    pub fn increment(&self, field: impl AsRef<[u8]>, amount: i64) -> CommandRequest<'a, i64, E> {
        let add = Command::increment(DataType::Hash, name(field), Increment::Integer(amount));
        self.0.request(add, |result| results::integer(results::sum(result)?))
    }

    /// Removes fields, and gives the number of those that existed. A concurrent write of one stays.
    pub fn remove(
        &self,
        fields: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> CommandRequest<'a, u64, E> {
        self.0.remove(names(fields))
    }

    /// Reads a field.
    pub fn get(&self, field: impl AsRef<[u8]>) -> CommandRequest<'a, Option<Bytes>, E> {
        self.0.lookup(names([field]), |it| Ok(results::first(it)?.map(Content::into_bytes)))
    }

    /// Reads fields, and gives their values in the same order.
    pub fn get_many(
        &self,
        fields: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> CommandRequest<'a, Vec<Option<Bytes>>, E> {
        self.0.lookup(names(fields), |result| {
            let contents = results::contents(result)?.into_iter();
            Ok(contents.map(|content| content.map(Content::into_bytes)).collect())
        })
    }

    /// Tells whether a field exists.
    pub fn contains(&self, field: impl AsRef<[u8]>) -> CommandRequest<'a, bool, E> {
        self.0.contains(field.as_ref())
    }

    /// Counts the fields.
    pub fn count(&self) -> CommandRequest<'a, u64, E> {
        self.0.count()
    }

    /// Reads all fields with their values, in no particular order. A large map is read in pages, so
    /// a field that is written meanwhile may be included or not.
    pub fn entries(&self) -> CommandRequest<'a, Vec<(Bytes, Bytes)>, E> {
        self.0.request(Command::all(DataType::Hash, true), |result| Ok(page(result)?.members))
    }

    /// Reads one page of about `limit` fields, as [`Set::scan`](super::Set::scan) does.
    pub fn scan(&self, cursor: u64, limit: u32) -> CommandRequest<'a, Page<(Bytes, Bytes)>, E> {
        self.0.scan(cursor, limit, page)
    }

    /// Tells which writes and increments a field's value comes from.
    pub fn explain(&self, field: impl AsRef<[u8]>) -> CommandRequest<'a, Vec<Contribution>, E> {
        self.0.explain(field.as_ref())
    }
}

fn put(entries: impl IntoIterator<Item = (impl AsRef<[u8]>, impl Into<Bytes>)>) -> Command {
    let members = entries.into_iter().map(|(field, it)| (name(field), Content::Bytes(it.into())));
    Command::put(DataType::Hash, members.collect())
}

fn page(result: CommandResult) -> Result<Page<(Bytes, Bytes)>, RequestError> {
    results::page(result, |field, content| Ok((field, content.into_bytes())))
}
