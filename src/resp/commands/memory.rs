//! `MEMORY USAGE` and `OBJECT ENCODING`. Data lives on the disk, so a key's size is what one copy takes
//! there, and its encoding is the one of Redis that behaves most like it.

use ringdove_protocol::key::Key;
use ringdove_protocol::types::{DataType, SMALL_HASH_FIELDS_MAX};
use ringdove_protocol::wire::{Command, CommandResult, Description, ListCommand};

use crate::parse::Arguments;
use crate::plan::{description, request, results};
use crate::reply::Reply;
use crate::step::{
    Options, Settings, Step, StepResult, number, syntax, unknown_subcommand, wrong_arity,
};

/// What the log and the index take for a value or a member, besides its bytes and its name.
const ENTRY_OVERHEAD: usize = 120;
/// As in Redis, the size of a collection is estimated from this many members.
const DEFAULT_SAMPLES: u64 = 5;

const HELP: [&str; 4] = [
    "MEMORY <subcommand> [<arg> ...]. Subcommands are:",
    "USAGE <key> [SAMPLES <count>]",
    "    Return about how many bytes one copy of the key takes on the disk. The size of a",
    "    collection is estimated from <count> members: 5, or all for 0.",
];

const OBJECT_HELP: [&str; 3] = [
    "OBJECT <subcommand> [<arg> ...]. Subcommands are:",
    "ENCODING <key>",
    "    Return the name of the encoding of Redis that behaves most like the key.",
];

/// About how many bytes a value or a member takes on the disk of one replica. `name_bytes` counts
/// the key's name and the member's, which are in both the log and the index.
pub fn stored_bytes(name_bytes: usize, content_bytes: usize) -> u64 {
    (ENTRY_OVERHEAD + 2 * name_bytes + content_bytes) as u64
}

/// `MEMORY USAGE key [SAMPLES count]`
pub fn memory(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    match (arguments[1].to_ascii_uppercase().as_slice(), arguments.len()) {
        (b"USAGE", 3..) => {}
        (b"USAGE", _) => return Err(wrong_arity("memory|usage")),
        (b"HELP", 2) => return Ok(Step::Done(Reply::Array(HELP.map(Reply::Simple).into()))),
        _ => return Err(unknown_subcommand(arguments)),
    }
    let mut samples = DEFAULT_SAMPLES;
    let mut options = Options::from(arguments, 3);
    while let Some(option) = options.next() {
        if option != "SAMPLES" {
            return Err(syntax());
        }
        samples = u64::try_from(number(options.value()?)?).map_err(|_| syntax())?;
    }
    let key = settings.key(&arguments[2])?;
    if_existing(settings, key, move |key, about, settings| {
        let wanted = if samples == 0 { about.members } else { samples.min(about.members) };
        Measurement { key, about, wanted, members: 0, bytes: 0 }.read(None, settings)
    })
}

/// `OBJECT ENCODING key`
pub fn object(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let key = match (arguments[1].to_ascii_uppercase().as_slice(), &arguments[2..]) {
        (b"ENCODING", [name]) => settings.key(name)?,
        (b"ENCODING", _) => return Err(wrong_arity("object|encoding")),
        (b"HELP", []) => {
            return Ok(Step::Done(Reply::Array(OBJECT_HELP.map(Reply::Simple).into())));
        }
        (b"FREQ" | b"IDLETIME" | b"REFCOUNT", _) => {
            return Err(Reply::error(format!(
                "OBJECT {} is not supported: the uses of a key are not recorded; see `ringdove top`",
                String::from_utf8_lossy(&arguments[1]).to_ascii_uppercase()
            )));
        }
        _ => return Err(unknown_subcommand(arguments)),
    };
    if_existing(settings, key, |_, about, _| {
        Ok(Step::Done(Reply::text(match about.data_type {
            _ if about.is_list => "quicklist",
            DataType::String if about.is_counter => "int",
            DataType::String => "raw",
            DataType::Hash if about.members <= SMALL_HASH_FIELDS_MAX => "listpack",
            DataType::Hash | DataType::Set => "hashtable",
            DataType::SortedSet => "skiplist",
        })))
    })
}

/// Goes on with the description of a key, or replies with null if it does not exist.
fn if_existing(
    settings: &Settings,
    key: Key,
    then: impl FnOnce(Key, Description, &mut Settings) -> StepResult + Send + 'static,
) -> StepResult {
    Ok(Step::Ask(
        request(settings, key.clone(), vec![Command::Describe]),
        Box::new(move |answer, settings| {
            let Some(about) = description(&results(answer)?.results[0]) else {
                return Ok(Step::Done(Reply::Null));
            };
            settings.note_existing(key.key());
            then(key, about, settings)
        }),
    ))
}

/// A key whose members are being measured.
struct Measurement {
    key: Key,
    about: Description,
    /// How many members are to be read, and how many have been, with their size.
    wanted: u64,
    members: u64,
    bytes: u64,
}

impl Measurement {
    /// Reads the page at a cursor, or the first.
    fn read(mut self, cursor: Option<u64>, settings: &Settings) -> StepResult {
        let command = match self.about.data_type {
            _ if self.about.is_list => Command::List(ListCommand::Range {
                start: 0,
                stop: self.wanted as i64 - 1,
                from: cursor,
            }),
            DataType::String => Command::GET,
            data_type => Command::Scan {
                data_type,
                cursor: cursor.unwrap_or(0),
                limit: Some((self.wanted - self.members).min(1_000) as u32),
                contents: true,
            },
        };
        Ok(Step::Ask(
            request(settings, self.key.clone(), vec![command]),
            Box::new(move |answer, settings| {
                let next = self.add(results(answer)?.results.swap_remove(0));
                if next.is_some() && self.members < self.wanted {
                    return self.read(next, settings);
                }
                // Without a member, the key has been deleted or replaced since it was described.
                let all = u128::from(self.bytes) * u128::from(self.about.members);
                let size = all.checked_div(self.members.into());
                Ok(Step::Done(size.map_or(Reply::Null, |it| Reply::Number(it as i64))))
            }),
        ))
    }

    /// Counts a page, and returns the cursor of the next.
    fn add(&mut self, result: CommandResult) -> Option<u64> {
        let (members, next) = match result {
            CommandResult::Content(Some(content)) => (vec![(Default::default(), content)], None),
            CommandResult::Members { members, next } => (members, next),
            _ => (Vec::new(), None),
        };
        for (name, content) in members {
            self.members += 1;
            self.bytes += stored_bytes(self.key.as_bytes().len() + name.len(), content.size());
        }
        next
    }
}
