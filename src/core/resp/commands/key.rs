//! The commands that read and write keys.
//!
//! A write replaces all values that its coordinator can see, so the next write resolves any
//! siblings. A command whose reply reports the previous value reads first, and then replaces
//! exactly what it has read.

use bytes::Bytes;
use foldhash::HashSet;

use super::expire::{last_to_expire, with_expiry};
use super::key_pages::in_pages;
use super::string;
use super::times::{Expiry, SetOptions, Unit, set_options};
use crate::key::Key;
use crate::resp::parse::Arguments;
use crate::resp::plan::{self, is_typed, read_first};
use crate::resp::reply::Reply;
use crate::resp::step::{
    self, Settings, Step, StepResult, newest, read, value, written, wrong_arity,
};
use crate::types::DataType;
use crate::wire::{
    Basis, Command, CommandResult, FailureReason, GetReply, Request, Response, Write,
};

/// `MGET key [key ...]`
pub fn mget(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    in_pages(settings, &arguments[1..], 1, get_values)
}

fn get_values(settings: &mut Settings, keys: &[Bytes]) -> StepResult {
    let gets = gets(settings, keys)?;
    let then = |answers: Vec<Response>| {
        let values = answers.into_iter().map(|answer| match answer {
            Response::Failure(FailureReason::WrongType { .. }) => Ok(Reply::Null),
            answer => value(&read(answer)?),
        });
        values.collect::<Result<Vec<_>, _>>().map(Reply::Array)
    };
    Ok(Step::AskAll(gets, Box::new(move |answers, _| Ok(Step::Done(then(answers)?)))))
}

fn gets(settings: &Settings, keys: &[Bytes]) -> Result<Vec<Request>, Reply> {
    keys.iter().map(|key| settings.get(key)).collect()
}

/// `STRLEN key`
pub fn strlen(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let get = settings.get(&arguments[1])?;
    let len = |got: &GetReply| {
        Ok::<_, Reply>(newest(got)?.map_or(0, |(_, value)| value.bytes.len() as i64))
    };
    Ok(Step::Ask(
        get,
        Box::new(move |answer, _| Ok(Step::Done(Reply::Number(len(&read(answer)?)?)))),
    ))
}

/// `TYPE key`
pub fn type_of(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let get = settings.get(&arguments[1])?;
    Ok(Step::Ask(
        get,
        Box::new(|answer, _| {
            Ok(Step::Done(Reply::Simple(step::type_of(answer)?.map_or("none", |it| it.name()))))
        }),
    ))
}

/// `EXISTS key [key ...]`; a key that is named twice counts twice.
pub fn exists(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    in_pages(settings, &arguments[1..], 1, count_existing)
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

/// `SET key value [NX | XX | IFEQ value | IFNE value] [EX | PX | EXAT | PXAT time | KEEPTTL] [GET]`
pub fn set(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let SetOptions { expiry, get, condition } = set_options(arguments, settings.now_ms)?;
    if condition.is_some() {
        return plan::start(string::set(settings, arguments)?, settings);
    }
    let (key, value) = (settings.key(&arguments[1])?, arguments[2].clone());
    if !get && expiry != Expiry::Kept {
        let put = settings.put(key, Some(value), Basis::Overwrite);
        return Ok(Step::Ask(
            with_expiry(put, expiry, None, settings.now_ms)?,
            Box::new(|answer, _| ok(answer)),
        ));
    }
    // Read first, because `GET` needs the previous value and `KEEPTTL` its deadline.
    read_first(settings, arguments, string::set, move |got, settings| {
        let reply = if get { step::value(&got)? } else { Reply::OK };
        let old = last_to_expire(&got)?;
        // With `GET`, replace only what was read: a value that the reply does not report must
        // not be lost.
        let basis = if get { seen(&got) } else { Basis::Overwrite };
        let put = settings.put(key, Some(value), basis);
        let put = with_expiry(put, expiry, old, settings.now_ms)?;
        Ok(Step::Ask(put, Box::new(|answer, _| written(answer).map(|_| Step::Done(reply)))))
    })
}

/// Whether this `SET` reads before it writes.
pub fn set_reads(arguments: &[Bytes]) -> bool {
    let options = arguments.get(3..).unwrap_or_default();
    let reading = ["GET", "KEEPTTL", "NX", "XX", "IFEQ", "IFNE"];
    options.iter().any(|option| reading.iter().any(|it| option.eq_ignore_ascii_case(it.as_bytes())))
}

/// Whether `later` makes `earlier` redundant, because both are plain writes that differ at most in
/// their value. They then have the same reply.
pub fn supersedes(later: &Arguments, earlier: &Arguments) -> bool {
    let is = |name: &str| later[0].eq_ignore_ascii_case(name.as_bytes());
    let value = match () {
        () if is("SET") && !set_reads(later) => 2,
        () if is("SETEX") || is("PSETEX") => 3,
        () => return false,
    };
    let mut pairs = later.iter().zip(earlier).enumerate();
    later.len() == earlier.len() && pairs.all(|(at, (one, other))| at == value || one == other)
}

/// The `OK` or the error that answers a write.
pub fn ok(answer: Response) -> StepResult {
    written(answer).map(|_| Step::Done(Reply::OK))
}

/// `SETEX key seconds value` and `PSETEX key milliseconds value`
pub fn setex(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let name = &arguments[0];
    let expiry = Unit::of_command(name).expiry(&arguments[2], name, settings.now_ms)?;
    let key = settings.key(&arguments[1])?;
    let put = settings.put(key, Some(arguments[3].clone()), Basis::Overwrite);
    Ok(Step::Ask(
        with_expiry(put, expiry, None, settings.now_ms)?,
        Box::new(|answer, _| ok(answer)),
    ))
}

/// `GETSET key value`
pub fn getset(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if string::is_exclusive_getset(settings, arguments) {
        return plan::start(string::getset(settings, arguments)?, settings);
    }
    let mut as_set = arguments.clone();
    as_set.push(Bytes::from_static(b"GET"));
    set(settings, &as_set)
}

/// `MSET key value [key value ...]`. This is not atomic: each key is a separate write, and after
/// `UNKNOWN` some may be written.
pub fn mset(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let pairs = arguments[1..].chunks_exact(2);
    if !pairs.remainder().is_empty() {
        return Err(wrong_arity("mset"));
    }
    // Concurrent writes of one key have no order, so only the last one is sent.
    let mut seen = HashSet::default();
    let latest = Vec::from_iter(pairs.rev().filter(|pair| seen.insert(&pair[0])));
    let distinct = Vec::from_iter(latest.into_iter().rev().flatten().cloned());
    in_pages(settings, &distinct, 2, set_values)
}

fn set_values(settings: &mut Settings, keys_and_values: &[Bytes]) -> StepResult {
    let mut puts = Vec::new();
    for pair in keys_and_values.chunks_exact(2) {
        let key = settings.key(&pair[0])?;
        puts.push(Request::Put(settings.put(key, Some(pair[1].clone()), Basis::Overwrite)));
    }
    Ok(Step::AskAll(
        puts,
        Box::new(|answers, _| {
            answers.into_iter().try_for_each(|answer| written(answer).map(drop))?;
            Ok(Step::Done(Reply::OK))
        }),
    ))
}

/// `DEL key [key ...]` and `UNLINK`. The reply counts the keys that had a value.
pub fn del(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let mut names = arguments[1..].to_vec();
    // A key that is named twice is deleted once.
    names.sort_unstable();
    names.dedup();
    in_pages(settings, &names, 1, |settings, page| delete_keys(settings, page))
}

/// Deletes distinct keys. The reply counts those that existed.
pub fn delete_keys(settings: &Settings, names: &[Bytes]) -> StepResult {
    let keys: Vec<Key> = names.iter().map(|key| settings.key(key)).collect::<Result<_, _>>()?;
    Ok(Step::Inspect(
        gets(settings, names)?,
        Box::new(move |answers, settings| {
            let (mut found, mut deletes) = (Vec::new(), Vec::new());
            for (key, answer) in keys.into_iter().zip(answers) {
                if is_typed(&answer) {
                    deletes.push(plan::request(settings, key.clone(), vec![Command::Delete]));
                } else if let Some(got) = Some(read(answer)?).filter(|got| !got.values.is_empty()) {
                    deletes.push(Request::Put(delete(settings, key.clone(), &got)));
                } else {
                    continue;
                }
                found.push(key);
            }
            Ok(Step::AskAll(
                deletes,
                Box::new(move |answers, settings| {
                    let mut answered = answers.iter();
                    found.retain(
                        |_| matches!(answered.next(), Some(Response::PutReply(it)) if it.siblings > 0),
                    );
                    let count = answers.into_iter().map(deleted).sum::<Result<_, _>>()?;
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
                if step::type_of(answer)?.is_some_and(|it| it != DataType::String) {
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
fn delete(settings: &mut Settings, key: Key, got: &GetReply) -> Write {
    settings.put(key, None, seen(got))
}

/// The basis of a write that replaces the values that were read, or all values if they did not fit
/// into one answer.
fn seen(got: &GetReply) -> Basis {
    match got.omitted {
        0 => Basis::Context(got.context.clone()),
        _ => Basis::Overwrite,
    }
}

/// `GETDEL key`
pub fn getdel(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if settings.takes_exclusively() {
        return plan::start(string::getdel(settings, arguments)?, settings);
    }
    let key = settings.key(&arguments[1])?;
    read_first(settings, arguments, string::getdel, move |got, settings| {
        let reply = value(&got)?;
        if reply == Reply::Null {
            return Ok(Step::Done(reply));
        }
        let put = Request::Put(delete(settings, key, &got));
        Ok(Step::Ask(put, Box::new(|answer, _| written(answer).map(|_| Step::Done(reply)))))
    })
}

/// `GETRANGE key start end`
pub fn getrange(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (start, end) = (step::number(&arguments[2])?, step::number(&arguments[3])?);
    Ok(Step::Ask(
        settings.get(&arguments[1])?,
        Box::new(move |answer, _| {
            let part = newest(&read(answer)?)?.map(|(_, it)| string::slice(&it.bytes, start, end));
            Ok(Step::Done(Reply::Bulk(part.unwrap_or_default())))
        }),
    ))
}
