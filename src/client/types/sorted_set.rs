//! The handle of a sorted set.

use std::ops::{self, RangeBounds};

use bytes::Bytes;

use super::{CommandRequest, Handle, Page, name, names, results};
use crate::{InvalidRequest, RequestError};
use ringdove_protocol::types::{Bound, Content, Contribution, DataType, Range, Score};
use ringdove_protocol::wire::{Command, CommandResult, Increment};

/// A set whose members are ordered by their scores, and then by their bytes. Of concurrent scores
/// for one member the newest is shown, and concurrent increments all count.
///
/// ```no_run
/// # use ringdove_client::{Client, Key, RequestError, Selection};
/// # async fn example(client: Client, key: Key) -> Result<(), RequestError> {
/// let board = client.sorted_set(&key);
/// board.add([("ann", 12.0), ("bob", 7.5)]).await?;
/// board.increment("bob", 5.0).await?;
/// for (player, points) in board.range(Selection::all().reverse().limit(10)).await? {
///     println!("{player:?}: {points}");
/// }
/// # Ok(())
/// # }
/// ```
///
/// A request with a score that is NaN is not sent.
#[derive(Debug, Clone)]
pub struct SortedSet<'a, E = RequestError>(pub(super) Handle<'a, E>);

/// The members that [`SortedSet::range`] reads, and their order.
#[derive(Debug, Clone)]
#[must_use]
pub struct Selection {
    range: Result<Range, InvalidRequest>,
    reverse: bool,
    after: Option<(f64, Bytes)>,
    skip: u64,
    limit: Option<u64>,
}

impl Selection {
    /// All members, from the lowest score to the highest.
    pub fn all() -> Self {
        Selection::scores(..)
    }

    /// The members whose scores are in a range, such as `10.0..20.0` or `..=0.0`.
    pub fn scores(scores: impl RangeBounds<f64>) -> Self {
        Selection { range: range(&scores), reverse: false, after: None, skip: 0, limit: None }
    }

    /// Begins with the highest score.
    pub fn reverse(self) -> Self {
        Selection { reverse: true, ..self }
    }

    /// Begins after this position, such as the last member of the previous page. Unlike a number of
    /// members to skip, it does not shift when other clients write.
    pub fn after(self, member: impl AsRef<[u8]>, score: f64) -> Self {
        Selection { after: Some((score, name(member))), ..self }
    }

    /// Leaves out the first members.
    pub fn skip(self, members: u64) -> Self {
        Selection { skip: members, ..self }
    }

    /// Reads at most this many members.
    pub fn limit(self, members: u64) -> Self {
        Selection { limit: Some(members), ..self }
    }

    fn command(self) -> Result<Command, InvalidRequest> {
        let Selection { range, reverse, after, skip, limit } = self;
        let after = after.map(|(at, member)| score(at).map(|at| (at, member))).transpose()?;
        Ok(Command::Range { range: range?, reverse, after, skip, limit })
    }
}

impl<'a, E: From<RequestError>> SortedSet<'a, E> {
    /// Sets the scores of members, and gives the number of new ones.
    pub fn add(
        &self,
        members: impl IntoIterator<Item = (impl AsRef<[u8]>, f64)>,
    ) -> CommandRequest<'a, u64, E> {
        let members =
            members.into_iter().map(|(member, at)| Ok((name(member), Content::Score(score(at)?))));
        let members = members.collect::<Result<_, _>>();
        self.0.checked(members.map(|it| Command::put(DataType::SortedSet, it)), results::count)
    }

    /// Adds to a member's score, and gives the sum. A missing member counts as 0.
    pub fn increment(&self, member: impl AsRef<[u8]>, amount: f64) -> CommandRequest<'a, f64, E> {
        let add = |by| Command::increment(DataType::SortedSet, name(member), Increment::Score(by));
        self.0.checked(score(amount).map(add), |result| results::score(results::sum(result)?))
    }

    /// Removes members, and gives the number of those that existed. A concurrent write of one
    /// stays.
    pub fn remove(
        &self,
        members: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> CommandRequest<'a, u64, E> {
        self.0.remove(names(members))
    }

    /// Removes the members whose scores are in a range, and gives their number.
    pub fn remove_scores(&self, scores: impl RangeBounds<f64>) -> CommandRequest<'a, u64, E> {
        self.0.checked(range(&scores).map(|range| Command::RemoveRange { range }), results::count)
    }

    /// Reads a member's score.
    pub fn score(&self, member: impl AsRef<[u8]>) -> CommandRequest<'a, Option<f64>, E> {
        self.0.lookup(names([member]), |it| results::first(it)?.map(results::score).transpose())
    }

    /// Tells a member's position, from 0 for the lowest score.
    pub fn rank(&self, member: impl AsRef<[u8]>) -> CommandRequest<'a, Option<u64>, E> {
        self.0.request(Command::Rank { member: name(member), reverse: false }, results::rank)
    }

    /// Tells a member's position, from 0 for the highest score.
    pub fn reverse_rank(&self, member: impl AsRef<[u8]>) -> CommandRequest<'a, Option<u64>, E> {
        self.0.request(Command::Rank { member: name(member), reverse: true }, results::rank)
    }

    /// Counts the members.
    pub fn count(&self) -> CommandRequest<'a, u64, E> {
        self.0.count()
    }

    /// Counts the members whose scores are in a range.
    pub fn count_scores(&self, scores: impl RangeBounds<f64>) -> CommandRequest<'a, u64, E> {
        self.0.checked(range(&scores).map(|range| Command::CountRange { range }), results::count)
    }

    /// Reads members with their scores, in order. A long range is read in pages, so a member whose
    /// score changes meanwhile may be missing, or appear twice.
    pub fn range(&self, selection: Selection) -> CommandRequest<'a, Vec<(Bytes, f64)>, E> {
        self.0.checked(selection.command(), |result| Ok(page(result)?.members))
    }

    /// Reads one page of about `limit` members in no particular order, as
    /// [`Set::scan`](super::Set::scan) does.
    pub fn scan(&self, cursor: u64, limit: u32) -> CommandRequest<'a, Page<(Bytes, f64)>, E> {
        self.0.scan(cursor, limit, page)
    }

    /// Tells which writes and increments a member's score comes from.
    pub fn explain(&self, member: impl AsRef<[u8]>) -> CommandRequest<'a, Vec<Contribution>, E> {
        self.0.explain(member.as_ref())
    }
}

fn score(value: f64) -> Result<Score, InvalidRequest> {
    Score::new(value).ok_or(InvalidRequest::ScoreIsNan)
}

fn range(scores: &impl RangeBounds<f64>) -> Result<Range, InvalidRequest> {
    let bound = |bound: ops::Bound<&f64>, open| match bound {
        ops::Bound::Included(at) => score(*at).map(Bound::Included),
        ops::Bound::Excluded(at) => score(*at).map(Bound::Excluded),
        ops::Bound::Unbounded => Ok(open),
    };
    let lowest = bound(scores.start_bound(), Bound::Lowest)?;
    Ok(Range::Scores(lowest, bound(scores.end_bound(), Bound::Highest)?))
}

fn page(result: CommandResult) -> Result<Page<(Bytes, f64)>, RequestError> {
    results::page(result, |member, content| Ok((member, results::score(content)?)))
}
