//! Converts the results of commands to the types that the handles return.

use bytes::Bytes;

use crate::RequestError;
use ringdove_protocol::types::{Content, Contribution, Decimal, parse_integer};
use ringdove_protocol::wire::{CommandError, CommandResult, Description};

type Decoded<T> = Result<T, RequestError>;
pub(super) type Decode<T> = fn(CommandResult) -> Decoded<T>;

/// A part of a collection.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page<T> {
    /// The members. A page may be empty although more follow.
    pub members: Vec<T>,
    /// The cursor of the next page; `None` after the last. It is valid at any node, and at any
    /// time.
    pub next: Option<u64>,
}

fn unfitting<T>() -> Decoded<T> {
    Err(RequestError::Protocol("the result does not fit the command".to_owned()))
}

/// Joins a result and its continuation. An error in the continuation replaces both.
pub(super) fn append(first: CommandResult, rest: CommandResult) -> CommandResult {
    use CommandResult::{Contents, Members};
    match (first, rest) {
        (Contents(mut contents), Contents(more)) => {
            contents.extend(more);
            Contents(contents)
        }
        (Members { mut members, .. }, Members { members: more, next }) => {
            members.extend(more);
            Members { members, next }
        }
        (_, other) => other,
    }
}

pub(super) fn description(result: CommandResult) -> Decoded<Option<Description>> {
    let CommandResult::Description(about) = result else { return unfitting() };
    Ok(about)
}

pub(super) fn count(result: CommandResult) -> Decoded<u64> {
    let (CommandResult::Count(count) | CommandResult::Written { added: count, .. }) = result else {
        return unfitting();
    };
    Ok(count)
}

pub(super) fn contributions(result: CommandResult) -> Decoded<Vec<Contribution>> {
    let CommandResult::Contributions(writes) = result else { return unfitting() };
    Ok(writes)
}

pub(super) fn rank(result: CommandResult) -> Decoded<Option<u64>> {
    let CommandResult::Rank(found) = result else { return unfitting() };
    Ok(found.map(|(rank, _)| rank))
}

pub(super) fn contents(result: CommandResult) -> Decoded<Vec<Option<Content>>> {
    match result {
        CommandResult::Content(content) => Ok(vec![content]),
        CommandResult::Contents(contents) => Ok(contents),
        _ => unfitting(),
    }
}

/// The content of the only member that a command names.
pub(super) fn first(result: CommandResult) -> Decoded<Option<Content>> {
    contents(result)?.pop().map_or_else(unfitting, Ok)
}

/// The content after an increment.
pub(super) fn sum(result: CommandResult) -> Decoded<Content> {
    first(result)?.map_or_else(unfitting, Ok)
}

pub(super) fn integer(content: Content) -> Decoded<i64> {
    let text = content.into_bytes();
    parse_integer(&text).ok_or_else(|| {
        // Concurrent increments may add up to more than any of them could see.
        let is_whole = Decimal::parse(&text).is_some_and(|it| it.to_string().as_bytes() == text)
            && !text.contains(&b'.');
        let error = if is_whole { CommandError::Overflow } else { CommandError::NotAnInteger };
        RequestError::Command(error)
    })
}

pub(super) fn score(content: Content) -> Decoded<f64> {
    content.score().map_or_else(unfitting, |score| Ok(score.get()))
}

pub(super) fn page<T>(
    result: CommandResult,
    convert: fn(Bytes, Content) -> Decoded<T>,
) -> Decoded<Page<T>> {
    let CommandResult::Members { members, next } = result else { return unfitting() };
    let members = members.into_iter().map(|(name, content)| convert(name, content));
    Ok(Page { members: members.collect::<Decoded<_>>()?, next })
}
