//! `RENAME`: copies a key, and then deletes what it has copied. The two names have different
//! replicas, so this is not atomic.
//!
//! Invariant: the source is deleted only after the copy is acknowledged, and what was written to it
//! after it was read stays there.

use std::collections::BTreeMap;

use super::string::description;
use crate::key::Key;
use crate::resp::parse::Arguments;
use crate::resp::plan::fetch;
use crate::resp::reply::Reply;
use crate::resp::step::{Settings, Step, StepResult, and_then};
use crate::types::DataType;
use crate::wire::{COMMANDS_BYTES_MAX, Command, CommandResult, Expiry, Member};

/// A `RENAME` in progress.
struct Rename {
    source: Key,
    destination: Key,
    /// What has been read of each type. A string is one member without a name.
    members: BTreeMap<DataType, Vec<Member>>,
    /// The size of `members` in a request.
    bytes: usize,
    /// The commands that delete what has been read.
    deletes: Vec<Command>,
}

fn no_such_key() -> Reply {
    Reply::error("no such key")
}

/// `RENAME key newkey`
pub fn rename(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (source, destination) = (settings.key(&arguments[1])?, settings.key(&arguments[2])?);
    // Concurrent writes may have given the key several types, and all of them move.
    let types = DataType::ALL.into_iter().filter(|_| source != destination);
    let pages = types.map(|data_type| Command::Snapshot { data_type, cursor: 0 }).collect();
    Rename { source, destination, members: BTreeMap::new(), bytes: 0, deletes: Vec::new() }
        .read(pages, settings)
}

impl Rename {
    fn read(mut self, mut pages: Vec<Command>, settings: &mut Settings) -> StepResult {
        // The deadline is read with the contents, or it could be that of an earlier value.
        pages.push(Command::Describe);
        fetch(settings, &self.source.clone(), pages, move |mut results, settings| {
            let about = results.pop().as_ref().and_then(description).ok_or_else(no_such_key)?;
            if self.source == self.destination {
                return Ok(Step::Done(Reply::OK));
            }
            let mut rest = Vec::new();
            for page in results {
                settings.held += page.data_size();
                rest.extend(self.add(page)?);
            }
            if rest.is_empty() {
                self.copy(about.expires_at.map_or(Expiry::Never, Expiry::At), settings)
            } else {
                self.read(rest, settings)
            }
        })
    }

    /// Takes a page. Returns the command that reads the next one, if there is one.
    fn add(&mut self, page: CommandResult) -> Result<Option<Command>, Reply> {
        let bytes = page.size();
        let CommandResult::Snapshot { members, receipt } = page else {
            return Err(Reply::misfit());
        };
        let data_type = receipt.data_type;
        let next = receipt.next.map(|cursor| Command::Snapshot { data_type, cursor });
        if members.is_empty() {
            return Ok(next);
        }
        self.bytes += bytes - receipt.size();
        if self.bytes > COMMANDS_BYTES_MAX - (1 << 10) {
            return Err(Reply::error(format!(
                "RENAME copies the key, and this one has more than {} MiB; keep the name of the current key in \
                 another key instead",
                COMMANDS_BYTES_MAX >> 20
            )));
        }
        self.members.entry(data_type).or_default().extend(members);
        self.deletes.push(Command::DeleteSeen { receipt });
        Ok(next)
    }

    fn copy(self, expiry: Expiry, settings: &mut Settings) -> StepResult {
        let Rename { source, destination, mut members, deletes, .. } = self;
        if members.is_empty() {
            return Err(no_such_key());
        }
        let string = members.remove(&DataType::String).and_then(|mut all| all.pop());
        let mut commands = vec![string.map_or(Command::Delete, |(_, value)| Command::Set {
            value: value.into_bytes(),
            expiry,
            get: false,
        })];
        commands.extend(members.into_iter().map(|(of, members)| Command::put_beside(of, members)));
        // This also takes away the default TTL of the bucket, if the source had none.
        commands.push(Command::Expire { expiry, conditions: Default::default() });
        fetch(settings, &destination, commands, move |_, settings| {
            let deleted = fetch(settings, &source, deletes, |_, _| Ok(Step::Done(Reply::OK)));
            and_then(deleted, settings, |reply, _| match reply {
                Reply::Error(why) => Err(Reply::Error(format!(
                    "UNKNOWN the key was copied, and may still have its old name, too: {why}"
                ))),
                reply => Ok(Step::Done(reply)),
            })
        })
    }
}
