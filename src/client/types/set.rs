//! The handle of a set.

use bytes::Bytes;

use super::{CommandRequest, Handle, Page, name, names, results};
use crate::RequestError;
use ringdove_protocol::types::{Content, Contribution, DataType};
use ringdove_protocol::wire::{Command, CommandResult};

/// A set of members. If one side of a split adds a member while the other removes it, the member
/// stays.
///
/// ```no_run
/// # use ringdove_client::{Client, Key, RequestError};
/// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
/// let tags = client.set(&key);
/// tags.add(["green", "organic"]).await?;
/// tags.remove(["green"]).await?;
/// assert!(tags.contains("organic").await?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Set<'a, E = RequestError>(pub(super) Handle<'a, E>);

impl<'a, E: From<RequestError>> Set<'a, E> {
    /// Adds members, and gives the number of new ones.
    pub fn add(
        &self,
        members: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> CommandRequest<'a, u64, E> {
        let members = members.into_iter().map(|member| (name(member), Content::EMPTY));
        self.0.request(Command::put(DataType::Set, members.collect()), results::count)
    }

    /// Removes members, and gives the number of those that existed.
    pub fn remove(
        &self,
        members: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> CommandRequest<'a, u64, E> {
        self.0.remove(names(members))
    }

    /// Tells whether the set has a member.
    pub fn contains(&self, member: impl AsRef<[u8]>) -> CommandRequest<'a, bool, E> {
        self.0.contains(member.as_ref())
    }

    /// Counts the members.
    pub fn count(&self) -> CommandRequest<'a, u64, E> {
        self.0.count()
    }

    /// Reads all members, in no particular order. A large set is read in pages, so a member that is
    /// added meanwhile may be included or not.
    pub fn members(&self) -> CommandRequest<'a, Vec<Bytes>, E> {
        self.0.request(Command::all(DataType::Set, false), |result| Ok(page(result)?.members))
    }

    /// Reads one page of about `limit` members. The first page has the cursor 0. A member that is
    /// in the set all the time is on exactly one page.
    ///
    /// ```no_run
    /// # use ringdove_client::{Client, Key, RequestError};
    /// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
    /// let mut next = Some(0);
    /// while let Some(cursor) = next {
    ///     let page = client.set(&key).scan(cursor, 100).await?;
    ///     println!("{:?}", page.members);
    ///     next = page.next;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn scan(&self, cursor: u64, limit: u32) -> CommandRequest<'a, Page<Bytes>, E> {
        self.0.scan(cursor, limit, page)
    }

    /// Tells why a member is present: the additions that no removal has seen.
    pub fn explain(&self, member: impl AsRef<[u8]>) -> CommandRequest<'a, Vec<Contribution>, E> {
        self.0.explain(member.as_ref())
    }
}

fn page(result: CommandResult) -> Result<Page<Bytes>, RequestError> {
    results::page(result, |member, _| Ok(member))
}
