//! Reads the writes and increments that a counter or the members of a collection consist of.

use bytes::Bytes;
use ringdove_client::{RequestError, Terms};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Content, Contribution, DataType};
use ringdove_protocol::wire::{Command, CommandResult, Consistency, Description};

use crate::cli::connection::Client;
use crate::cli::typed::{reading, run, unfitting};

/// How many members are explained if none is named.
const SHOWN_MAX: usize = 20;

/// A counter or a collection, with the origins of some members.
pub(crate) struct Explained {
    pub about: Description,
    pub members: Vec<Origin>,
    /// Whether fewer replicas than a quorum answered.
    pub is_short: bool,
}

/// A member, or the sum of a counter, and the writes that it comes from.
pub(crate) struct Origin {
    pub name: Bytes,
    pub content: Option<Content>,
    pub writes: Vec<Contribution>,
}

/// Reads the origin of a counter, of one member, or of the first members. `None` if the key is no
/// counter or collection.
pub(crate) async fn read(
    client: &Client,
    key: &Key,
    member: Option<Bytes>,
) -> Result<Option<Explained>, RequestError> {
    // The command is for finding faults, so it must work while replicas are down.
    let terms = reading(Consistency { available: true, ..Consistency::default() });
    let ([CommandResult::Description(about)], mut is_short) =
        run(client, key, [Command::Describe], terms).await?
    else {
        return Err(unfitting());
    };
    let is_typed = |about: &Description| about.is_counter || about.data_type != DataType::String;
    let Some(about) = about.filter(is_typed) else { return Ok(None) };
    let data_type = about.data_type;
    let names = match member {
        _ if about.is_counter => vec![Bytes::new()],
        Some(member) => vec![member],
        None => first_members(client, key, data_type, terms).await?,
    };
    let mut members = Vec::new();
    for name in names {
        let lookup = match data_type {
            DataType::String => Command::GET,
            _ => Command::Lookup { data_type, members: vec![name.clone()], contents: true },
        };
        let explain = Command::Explain { data_type, member: name.clone() };
        let (results, short) = run(client, key, [lookup, explain], terms).await?;
        let (content, writes) = match results {
            [CommandResult::Content(content), CommandResult::Contributions(writes)] => {
                (content, writes)
            }
            [CommandResult::Contents(mut found), CommandResult::Contributions(writes)] => {
                (found.pop().flatten(), writes)
            }
            _ => return Err(unfitting()),
        };
        is_short |= short;
        members.push(Origin { name, content, writes });
    }
    Ok(Some(Explained { about, members, is_short }))
}

async fn first_members(
    client: &Client,
    key: &Key,
    data_type: DataType,
    terms: Terms,
) -> Result<Vec<Bytes>, RequestError> {
    let (mut names, mut rest) = (Vec::new(), Some(0));
    while let Some(cursor) = rest.filter(|_| names.len() < SHOWN_MAX) {
        let limit = Some((SHOWN_MAX - names.len()) as u32);
        let scan = Command::Scan { data_type, cursor, limit, contents: false };
        let ([CommandResult::Members { members, next }], _) =
            run(client, key, [scan], terms).await?
        else {
            return Err(unfitting());
        };
        names.extend(members.into_iter().map(|(name, _)| name));
        rest = next;
    }
    names.sort_unstable();
    Ok(names)
}

impl Explained {
    /// Whether the key is a counter, which has no members.
    pub(crate) fn is_counter(&self) -> bool {
        self.about.is_counter
    }

    /// Whether the collection has more members than are explained.
    pub(crate) fn has_more(&self) -> bool {
        !self.is_counter() && self.about.members > self.members.len() as u64
    }
}
