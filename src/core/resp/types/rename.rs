//! `RENAME`: copies a key, and then deletes what it has copied. The two names have different
//! replicas, so this is not atomic.
//!
//! Invariant: the source is deleted only after the copy is acknowledged, and what was written to it
//! meanwhile stays there.

use bytes::Bytes;
use foldhash::HashMap;

use super::call::content;
use super::run::fetch;
use super::strings::description;
use crate::key::Key;
use crate::resp::parse::Arguments;
use crate::resp::reply::Reply;
use crate::resp::step::{Settings, Step, StepResult, and_then};
use crate::types::{Content, DataType, Decimal, Score};
use crate::wire::{
    COMMANDS_BYTES_MAX, Command, CommandResult, Description, Expiry, Increment, Member,
};

/// The number of members that are read at a time.
const PAGE: u32 = 1_000;

/// A `RENAME` in progress.
struct Rename {
    source: Key,
    destination: Key,
    about: Description,
    /// Names the writes that the source had before it was read.
    context: Bytes,
    /// What has been read. A string is one member without a name.
    members: Vec<Member>,
    /// The size of `members` in a request.
    bytes: usize,
}

fn no_such_key() -> Reply {
    Reply::error("no such key")
}

/// `RENAME key newkey`
pub fn rename(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (source, destination) = (settings.key(&arguments[1])?, settings.key(&arguments[2])?);
    fetch(
        settings,
        &source.clone(),
        vec![Command::Describe, Command::Context],
        |mut results, settings| {
            let context = results.pop().and_then(content).ok_or_else(Reply::misfit)?.into_bytes();
            let about = results.first().and_then(description).ok_or_else(no_such_key)?;
            if source == destination {
                return Ok(Step::Done(Reply::OK));
            }
            Rename { source, destination, about, context, members: Vec::new(), bytes: 0 }
                .read(0, settings)
        },
    )
}

impl Rename {
    fn read(mut self, cursor: u64, settings: &mut Settings) -> StepResult {
        let data_type = self.about.data_type;
        let command = match data_type {
            DataType::String => Command::GET,
            _ => Command::Scan { data_type, cursor, limit: Some(PAGE), contents: true },
        };
        fetch(settings, &self.source.clone(), vec![command], move |mut results, settings| {
            let (page, next) = match results.pop() {
                Some(CommandResult::Members { members, next }) => (members, next),
                other => {
                    (Vec::from_iter(other.and_then(content).map(|it| (Bytes::new(), it))), None)
                }
            };
            self.bytes += Command::put(data_type, page.clone()).size();
            if self.bytes > COMMANDS_BYTES_MAX - (1 << 10) {
                return Err(Reply::error(format!(
                    "RENAME copies the key, and this one has more than {} MiB; keep the name of the current key in \
                     another key instead",
                    COMMANDS_BYTES_MAX >> 20
                )));
            }
            self.members.extend(page);
            match next {
                Some(cursor) => self.read(cursor, settings),
                None => self.copy(settings),
            }
        })
    }

    fn copy(self, settings: &mut Settings) -> StepResult {
        let (_, first) = self.members.first().ok_or_else(no_such_key)?;
        let expiry = self.about.expires_at.map_or(Expiry::Never, Expiry::At);
        let mut commands = match self.about.data_type {
            DataType::String => {
                vec![Command::Set { value: first.clone().into_bytes(), expiry, get: false }]
            }
            data_type => vec![Command::Delete, Command::put(data_type, self.members.clone())],
        };
        // This also takes away the default TTL of the bucket, if the source had none.
        commands.push(Command::Expire { expiry, conditions: Default::default() });
        fetch(settings, &self.destination.clone(), commands, |_, settings| {
            and_then(self.delete(settings), settings, |reply, _| match reply {
                Reply::Error(why) => Err(Reply::Error(format!(
                    "UNKNOWN the key was copied, and may still have its old name, too: {why}"
                ))),
                reply => Ok(Step::Done(reply)),
            })
        })
    }

    fn delete(self, settings: &mut Settings) -> StepResult {
        let Rename { source, about: Description { data_type, .. }, context, members, .. } = self;
        fetch(
            settings,
            &source.clone(),
            vec![Command::DeleteSeen { data_type, context }],
            move |mut results, settings| {
                let Some(CommandResult::Members { members: incremented, .. }) = results.pop()
                else {
                    return Err(Reply::misfit());
                };
                // A number that has grown meanwhile stays, but what was copied must not count
                // twice.
                let copied =
                    HashMap::from_iter(members.into_iter().filter(|_| !incremented.is_empty()));
                let subtractions = incremented.into_iter().filter_map(|(name, _)| {
                    let by = negated(copied.get(&name)?)?;
                    Some(Command::increment(data_type, name, by))
                });
                fetch(settings, &source, subtractions.collect(), |_, _| Ok(Step::Done(Reply::OK)))
            },
        )
    }
}

/// The increment that takes a number back.
fn negated(number: &Content) -> Option<Increment> {
    match number {
        Content::Score(score) => {
            Score::new(-score.get()).filter(|it| it.get().is_finite()).map(Increment::Score)
        }
        Content::Bytes(text) => {
            let opposite =
                text.strip_prefix(b"-").map_or_else(|| [b"-", &text[..]].concat(), <[u8]>::to_vec);
            Decimal::parse(&opposite).map(Increment::Decimal)
        }
    }
}
