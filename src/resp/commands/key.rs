//! The commands for a key of any type: `DEL`, `EXISTS`, `TYPE` and `RENAME`.
//!
//! Invariant: `RENAME` deletes the source only after the copy is acknowledged, and what was written
//! to the source after it was read stays there. Not here: TTLs (`expire`), and listing keys
//! (`scan`).

use std::collections::BTreeMap;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    Basis, COMMANDS_BYTES_MAX, Command, CommandResult, Expiry, GetReply, KeyEvent, Member, Request,
    Response, Write,
};

use super::key_pages::{PAGE_KEYS, in_pages};
use crate::parse::Arguments;
use crate::plan::{
    self, Call, Combine, Plan, PlanResult, description, fetch, fetch_without_events, is_typed,
    needs_two_requests, read_and_write,
};
use crate::publishing::notify;
use crate::reply::Reply;
use crate::step::{self, Settings, Step, StepResult, and_then, read, written};

/// `DEL key [key ...]` and `UNLINK`. The reply counts the keys that had a value.
pub fn del(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let mut names = arguments[1..].to_vec();
    // A key that is named twice is deleted once.
    names.sort_unstable();
    names.dedup();
    settings.deletes_in_pages |= names.len() > PAGE_KEYS;
    let mut is_first_page = true;
    in_pages(settings, &names, 1, move |settings, page| {
        if !std::mem::take(&mut is_first_page) && settings.is_closing {
            return Ok(abandoned());
        }
        delete_keys(settings, page)
    })
}

/// Ends a delete of many keys whose client has gone, so that it removes nothing that others write long
/// afterwards. A client that has closed only its sending side looks the same. So the first page is
/// always deleted, and the reply says what has happened.
pub(super) fn abandoned() -> Step {
    Step::Close(Reply::Error(
        "UNKNOWN the command stopped because the client closed its side of the connection, so some keys \
         may remain; repeat it, and keep the connection open until the reply"
            .to_owned(),
    ))
}

/// The plan of [`del`].
pub fn plan_del(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::each_key(settings, &arguments[1..], Combine::Sum, |key| {
        Call::standard(key, Command::Delete)
    })
}

/// Deletes distinct keys. The reply counts those that existed.
pub fn delete_keys(settings: &Settings, names: &[Bytes]) -> StepResult {
    let keys: Vec<Key> = names.iter().map(|key| settings.key(key)).collect::<Result<_, _>>()?;
    let delete = |key: &Key| read_and_write(settings, key.clone(), Command::Delete);
    Ok(Step::AskAll(
        keys.iter().map(delete).collect(),
        Box::new(move |answers, settings| {
            let mut answers = answers.into_iter();
            let mut count = 0;
            let mut left = Vec::new();
            for key in keys {
                // After a failure, the requests for the further keys are not sent.
                match answers.next().filter(|answer| !needs_two_requests(answer)) {
                    Some(answer) => count += deleted(answer)?,
                    None => left.push(key),
                }
            }
            if left.is_empty() {
                return Ok(Step::Done(Reply::Number(count)));
            }
            and_then(read_then_delete(settings, left), settings, move |reply, _| match reply {
                Reply::Number(more) => Ok(Step::Done(Reply::Number(count + more))),
                error => Err(error),
            })
        }),
    ))
}

/// Reads keys, and deletes what they have.
fn read_then_delete(settings: &Settings, keys: Vec<Key>) -> StepResult {
    Ok(Step::Inspect(
        keys.iter().map(|key| settings.get_at(key.clone(), settings.reading())).collect(),
        Box::new(move |answers, settings| {
            let mut deletes = Vec::new();
            let mut were_found = Vec::new();
            for (key, answer) in keys.iter().zip(answers) {
                if is_typed(&answer) {
                    deletes.push(plan::request(settings, key.clone(), vec![Command::Delete]));
                    were_found.push(true);
                } else {
                    // A missing key is deleted too, because its last delete may be on one replica only.
                    let got = read(answer)?;
                    deletes.push(Request::Put(delete(settings, key.clone(), &got)));
                    were_found.push(!got.values.is_empty());
                }
            }
            Ok(Step::AskAll(
                deletes,
                Box::new(move |answers, settings| {
                    let mut found = Vec::new();
                    let mut count = 0;
                    for ((key, was_found), answer) in keys.into_iter().zip(were_found).zip(answers)
                    {
                        if was_found && matches!(&answer, Response::PutReply(it) if it.siblings > 0)
                        {
                            found.push(key);
                        }
                        count += deleted(answer)? * i64::from(was_found);
                    }
                    delete_uncovered(settings, found, Reply::Number(count))
                }),
            ))
        }),
    ))
}

/// Deletes the collections that the deleted values of these keys have hidden, and then replies.
/// What else is left of the keys was written concurrently, and stays.
fn delete_uncovered(settings: &Settings, keys: Vec<Key>, reply: Reply) -> StepResult {
    if keys.is_empty() {
        return Ok(Step::Done(reply));
    }
    Ok(Step::Inspect(
        keys.iter().map(|key| settings.get_at(key.clone(), settings.reading())).collect(),
        Box::new(move |answers, settings| {
            let mut deletes = Vec::new();
            for (key, answer) in keys.into_iter().zip(answers) {
                if step::type_of(answer)?.is_some_and(|it| it != DataType::String.name()) {
                    deletes.push(plan::request(settings, key, vec![Command::Delete]));
                }
            }
            Ok(Step::AskAll(
                deletes,
                Box::new(|answers, _| {
                    answers.into_iter().try_for_each(|answer| deleted(answer).map(drop))?;
                    Ok(Step::Done(reply))
                }),
            ))
        }),
    ))
}

/// The number of keys that a delete has removed.
fn deleted(answer: Response) -> Result<i64, Reply> {
    match answer {
        Response::Results(answer) => Ok((answer.results == [CommandResult::Count(1)]).into()),
        answer => written(answer).map(|_| 1),
    }
}

/// A delete of the values that were read.
pub(super) fn delete(settings: &mut Settings, key: Key, got: &GetReply) -> Write {
    settings.put(key, None, seen(got))
}

/// The basis of a write that replaces the values that were read, or all values if they did not fit
/// into one answer.
pub(super) fn seen(got: &GetReply) -> Basis {
    match got.omitted {
        0 => Basis::Context(got.context.clone()),
        _ => Basis::Overwrite,
    }
}

/// A plain read of each key.
pub(super) fn gets(settings: &Settings, keys: &[Bytes]) -> Result<Vec<Request>, Reply> {
    keys.iter().map(|key| settings.get(key)).collect()
}

/// `EXISTS key [key ...]`; a key that is named twice counts twice.
pub fn exists(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    in_pages(settings, &arguments[1..], 1, count_existing)
}

/// The plan of [`exists`].
pub fn plan_exists(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::each_key(settings, &arguments[1..], Combine::Sum, |key| {
        Call::new(key, Command::Describe, |result, _| {
            Reply::Number(description(&result).is_some().into())
        })
    })
}

fn count_existing(settings: &mut Settings, keys: &[Bytes]) -> StepResult {
    let gets = gets(settings, keys)?;
    Ok(Step::Inspect(
        gets,
        Box::new(|answers, _| {
            let types = answers.into_iter().map(step::type_of).collect::<Result<Vec<_>, _>>()?;
            Ok(Step::Done(Reply::Number(types.iter().flatten().count() as i64)))
        }),
    ))
}

/// `TYPE key`
pub fn type_of(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let get = settings.get(&arguments[1])?;
    Ok(Step::Ask(
        get,
        Box::new(|answer, _| {
            Ok(Step::Done(Reply::Simple(step::type_of(answer)?.unwrap_or("none"))))
        }),
    ))
}

/// The plan of [`type_of`].
pub fn plan_type_of(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::new(settings, &arguments[1], Command::Describe, |result, _| {
        Reply::Simple(match description(&result) {
            Some(about) if about.is_list => "list",
            about => about.map_or("none", |about| about.data_type.name()),
        })
    })
}

/// `RENAME key newkey` copies the key, and then deletes what it has copied. The two names have
/// different replicas, so it succeeds only if nothing that it has copied was removed meanwhile.
pub fn rename(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (source, destination) = (settings.key(&arguments[1])?, settings.key(&arguments[2])?);
    // Concurrent writes may have given the key several types, and all of them move.
    let types = DataType::ALL.into_iter().filter(|_| source != destination);
    let pages = types.map(|data_type| Command::Snapshot { data_type, cursor: 0 }).collect();
    Rename { source, destination, members: BTreeMap::new(), bytes: 0, deletes: Vec::new() }
        .read(pages, settings)
}

/// `RENAME` and `RENAMENX` in a serial bucket, where they are atomic.
pub fn plan_rename(settings: &Settings, arguments: &Arguments) -> PlanResult {
    settings.key(&arguments[2])?;
    let replaces = arguments[0].eq_ignore_ascii_case(b"RENAME");
    let rename = Command::Rename { to: arguments[2].clone(), replaces };
    Plan::new(settings, &arguments[1], rename, move |result, settings| {
        if replaces { Reply::OK } else { plan::whether_met(result, settings) }
    })
}

/// The reply to a `RENAME` whose source has lost something between the read and the delete.
const OVERTAKEN: &str = "UNKNOWN the key was copied, but another client has renamed, removed or replaced \
     some of it meanwhile, and may have got that too";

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
        let copied = members.values().map(|it| it.len() as u64).sum();
        let string = members.remove(&DataType::String).and_then(|mut all| all.pop());
        let mut commands = vec![string.map_or(Command::Delete, |(_, value)| Command::Set {
            value: value.into_bytes(),
            expiry,
            get: false,
        })];
        commands.extend(members.into_iter().map(|(of, members)| Command::put_beside(of, members)));
        // This also takes away the default TTL of the bucket, if the source had none.
        commands.push(Command::Expire { expiry, conditions: Default::default() });
        fetch_without_events(settings, &destination.clone(), commands, move |_, settings| {
            let deleted = fetch_without_events(
                settings,
                &source.clone(),
                deletes,
                move |results, settings| {
                    let count = |it: &CommandResult| {
                        if let CommandResult::Count(count) = it { *count } else { 0 }
                    };
                    if results.iter().map(count).sum::<u64>() != copied {
                        return Ok(Step::Done(Reply::Error(OVERTAKEN.to_owned())));
                    }
                    notify(settings, &destination, KeyEvent::New);
                    notify(settings, &source, KeyEvent::RenameFrom);
                    notify(settings, &destination, KeyEvent::RenameTo);
                    Ok(Step::Done(Reply::OK))
                },
            );
            and_then(deleted, settings, |reply, _| match reply {
                Reply::Error(why) if why != OVERTAKEN => Err(Reply::Error(format!(
                    "UNKNOWN the key was copied, and may still have its old name, too: {why}"
                ))),
                reply => Ok(Step::Done(reply)),
            })
        })
    }
}

fn no_such_key() -> Reply {
    Reply::error("no such key")
}
