//! What the commands share about counters and collections: reading one as a whole, its lines of
//! JSON, importing it, explaining it, and the notes of their requests.

mod explain;
pub(crate) mod import;
pub(crate) mod lines;
pub(crate) mod origins;

use ringdove_client::{RequestError, Terms};
use ringdove_core::storage::TypedValue;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Command, CommandError, CommandResult, Consistency, ListCommand};

use super::connection::Client;
use super::output::Output;
use super::render::key_text;

const COLLECTIONS: [DataType; 3] = [DataType::Hash, DataType::Set, DataType::SortedSet];

/// The terms of a request that only reads.
pub(crate) fn reading(chosen: Consistency) -> Terms {
    Terms { read: chosen.level, write: Consistency { level: None, ..chosen }, ..Terms::default() }
}

/// Runs commands together, and gives their results and whether they fell short of their level. It
/// fails if any of them does not fit the key.
pub(crate) async fn run<const N: usize>(
    client: &Client,
    key: &Key,
    commands: [Command; N],
    terms: Terms,
) -> Result<([CommandResult; N], bool), RequestError> {
    let answer = client.run(key, commands.into(), terms).await?;
    for result in &answer.results {
        if let CommandResult::Error(error) = result {
            return Err(RequestError::Command(*error));
        }
    }
    Ok((answer.results.try_into().map_err(|_| unfitting())?, answer.is_short))
}

/// The error for a result of another kind than its command gives.
pub(crate) fn unfitting() -> RequestError {
    RequestError::Protocol("the result does not fit the command".to_owned())
}

/// The collections of a key. Concurrent writes of different types leave several, also beside a
/// plain value.
pub(crate) struct Collections {
    /// Their members are in the order of their names.
    pub(crate) values: Vec<TypedValue>,
    /// Whether the read fell short of its level.
    pub(crate) is_short: bool,
    /// Whether the read took several pages, and so may mix several states of the key.
    pub(crate) is_paged: bool,
    /// The number of members that the key had at the first page.
    size: u64,
}

impl Collections {
    /// Whether this read and an earlier one show that the key has not changed between their pages.
    pub(crate) fn confirms(&self, earlier: &Collections) -> bool {
        // A program that repeats one change can disturb two reads in the same way.
        let members: usize = self.values.iter().map(|value| value.members.len()).sum();
        members as u64 == self.size && self.values == earlier.values
    }
}

/// Reads every collection of a key.
pub(crate) async fn read_collections(
    client: &Client,
    key: &Key,
    terms: Terms,
) -> Result<Collections, RequestError> {
    let lists = COLLECTIONS.map(|data_type| Command::all(data_type, true));
    let commands = std::iter::once(Command::Describe).chain(lists).collect();
    let answer = client.run_paged(key, commands, terms).await?;
    let mut results = answer.all.results.into_iter();
    let Some(CommandResult::Description(about)) = results.next() else { return Err(unfitting()) };
    if about.is_some_and(|it| it.is_list) {
        return read_list(client, key, terms).await;
    }
    let expires_at = about.and_then(|about| about.expires_at);
    let mut values = Vec::new();
    for (data_type, result) in COLLECTIONS.into_iter().zip(results) {
        match result {
            CommandResult::Members { members, .. } if members.is_empty() => {}
            CommandResult::Members { mut members, .. } => {
                members.sort_unstable_by(|one, other| one.0.cmp(&other.0));
                values.push(TypedValue::new(data_type, members, expires_at));
            }
            CommandResult::Error(CommandError::WrongType(_)) => {}
            _ => return Err(unfitting()),
        }
    }
    let size = about.map_or(0, |about| about.members);
    Ok(Collections { values, is_short: answer.all.is_short, is_paged: answer.pages > 1, size })
}

/// Like [`read_collections`], for a key that was a list a moment ago.
async fn read_list(client: &Client, key: &Key, terms: Terms) -> Result<Collections, RequestError> {
    let commands = vec![Command::Describe, Command::List(ListCommand::ALL)];
    let answer = client.run_paged(key, commands, terms).await?;
    let is_paged = answer.pages > 1;
    let mut read =
        Collections { values: Vec::new(), is_short: answer.all.is_short, is_paged, size: 0 };
    if let Ok([CommandResult::Description(Some(about)), CommandResult::Members { members, .. }]) =
        <[_; 2]>::try_from(answer.all.results)
    {
        let elements = members.into_iter().map(|(_, it)| it.into_bytes());
        read.values.push(TypedValue::list(0, elements, about.expires_at));
        read.size = about.members;
    }
    Ok(read)
}

/// Prints the sum of a counter, or a line for each member of a collection.
pub(crate) fn print_members(value: &TypedValue, output: &mut Output) {
    let mut is_escaped = false;
    let mut text = |bytes: &[u8]| {
        let text = key_text(bytes);
        is_escaped |= text.as_bytes() != bytes;
        text
    };
    for (name, content) in &value.members {
        let content = content.clone().into_bytes();
        output.print(match value.data_type {
            _ if value.is_list => format!("{}\n", text(&content)),
            DataType::String => format!("{}\n", text(&content)),
            DataType::Set => format!("{}\n", text(name)),
            DataType::Hash | DataType::SortedSet => format!("{}\t{}\n", text(name), text(&content)),
        });
    }
    if is_escaped {
        output.note("some bytes are not printable and were escaped; -o json has them exactly");
    }
}

/// Notes that a request fell short of its level, if it did.
pub(crate) fn note_short(is_short: bool, output: &mut Output) {
    if is_short {
        output.note("the request fell short of its level, so it may not have seen newer writes");
    }
}
