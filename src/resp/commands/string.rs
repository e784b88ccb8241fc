//! The commands on strings and counters.
//!
//! Most have two handlers. The first, such as [`set`], sends plain reads and writes, which take the
//! fast path. The second, such as [`plan_set`], serves transactions, scripts, serial operations and
//! keys that turn out to be counters or collections. Increments and conditional writes have only a
//! plan.
//!
//! A write replaces all values that its coordinator can see, so the next write resolves any
//! siblings. A command that needs the previous value runs its plan, unless it has to be a read and a
//! write (`plan::read_and_write`). It then replaces exactly what it has read.

use bytes::Bytes;
use foldhash::HashSet;
use ringdove_protocol::types::{Content, DataType, Decimal, KeptTtl, Score};
use ringdove_protocol::wire::{
    self, Basis, Command, CommandResult, Condition, FailureReason, GetReply, Increment, Renew,
    Request, Response,
};

use super::expire::{ask_for, last_to_expire, renewal, sent, with_expiry};
use super::key::{delete, gets, seen};
use super::key_pages::in_pages;
use super::times::{Expiry, SetOptions, Unit, getex_option, set_options};
use crate::parse::Arguments;
use crate::plan::{
    self, Call, Combine, Plan, PlanResult, ReadAndWrite, content, integer, length, read_first,
    standard, whether_met,
};
use crate::reply::Reply;
use crate::step::{
    self, Settings, Step, StepResult, newest, not_atomic, number, read, syntax, value, written,
    wrong_arity,
};

/// The largest value that `GETSET` writes in a serial operation, which must hold more besides.
const EXCLUSIVE_BYTES_MAX: usize = 4 << 20;

/// `GET key`
pub fn get(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let get = settings.get(&arguments[1])?;
    Ok(Step::Ask(get, Box::new(|answer, _| Ok(Step::Done(value(&read(answer)?)?)))))
}

/// The plan of [`get`].
pub fn plan_get(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::standard(settings, &arguments[1], Command::GET)
}

/// `SET key value [NX | XX | IFEQ value | IFNE value] [EX | PX | EXAT | PXAT time | KEEPTTL] [GET]`
pub fn set(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let SetOptions { expiry, get, condition } = set_options(arguments, settings.now_ms)?;
    if condition.is_some() {
        return plan::start(plan_set(settings, arguments)?, settings);
    }
    if get || expiry == Expiry::Kept {
        let command = ReadAndWrite { plan: plan_set, in_two_requests: read_then_set };
        return command.start(settings, arguments);
    }
    let key = settings.key(&arguments[1])?;
    let put = settings.put(key, Some(arguments[2].clone()), Basis::Overwrite);
    Ok(Step::Ask(
        with_expiry(put, expiry, None, settings.now_ms)?,
        Box::new(|answer, _| ok(answer)),
    ))
}

/// A `SET` with `GET`, which needs the previous value, or with `KEEPTTL`, which needs its deadline.
fn read_then_set(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let SetOptions { expiry, get, .. } = set_options(arguments, settings.now_ms)?;
    let (key, value) = (settings.key(&arguments[1])?, arguments[2].clone());
    read_first(settings, arguments, plan_set, move |got, settings| {
        let reply = if get { step::value(&got)? } else { Reply::OK };
        let old = last_to_expire(&got)?;
        // A read that finds nothing may have hidden a value whose TTL others have extended.
        let kept = (expiry == Expiry::Kept).then(|| old.map(KeptTtl::of_value).unwrap_or_default());
        // Replace only what was read. With `GET`, a value that the reply does not report must not
        // be lost. With `KEEPTTL`, a change of the TTL must not count as seen.
        let basis = if get || kept.and(old).is_some() { seen(&got) } else { Basis::Overwrite };
        let mut put = settings.put(key, Some(value), basis);
        if let Some(kept) = kept {
            put.put.operation = kept.operation_ending_in(put.put.operation as u64, settings.now_ms);
        }
        let put = with_expiry(put, expiry, old, settings.now_ms)?;
        Ok(Step::Ask(put, Box::new(|answer, _| written(answer).map(|_| Step::Done(reply)))))
    })
}

/// The plan of [`set`].
pub fn plan_set(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let SetOptions { expiry, get, condition } = set_options(arguments, settings.now_ms)?;
    let Some(condition) = condition else {
        return set_one(settings, [&arguments[1], &arguments[2]], expiry, get);
    };
    let (value, expiry) = (arguments[2].clone(), sent(expiry, settings));
    let command = Command::SetIf { condition, value, expiry, get };
    Plan::new(settings, &arguments[1], command, move |result, _| match result {
        CommandResult::Unmet(string) => string.map_or(Reply::Null, Reply::from),
        result if get => standard(result),
        _ => Reply::OK,
    })
}

fn set_one(settings: &Settings, pair: [&Bytes; 2], expiry: Expiry, get: bool) -> PlanResult {
    Ok(Plan { calls: vec![set_call(settings, pair, expiry, get)?], combine: Combine::Same })
}

fn set_call(
    settings: &Settings,
    pair: [&Bytes; 2],
    expiry: Expiry,
    get: bool,
) -> Result<Call, Reply> {
    let command = Command::Set { value: pair[1].clone(), expiry: sent(expiry, settings), get };
    let format = move |result, _: &Settings| if get { standard(result) } else { Reply::OK };
    Ok(Call::new(settings.key(pair[0])?, command, format))
}

/// The `OK` or the error that answers a write.
fn ok(answer: Response) -> StepResult {
    written(answer).map(|_| Step::Done(Reply::OK))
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

/// The plan of [`setex`].
pub fn plan_setex(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let name = &arguments[0];
    let expiry = Unit::of_command(name).expiry(&arguments[2], name, settings.now_ms)?;
    set_one(settings, [&arguments[1], &arguments[3]], expiry, false)
}

/// `SETNX key value`
pub fn setnx(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (condition, value) = (Condition::Absent, arguments[2].clone());
    let command = Command::SetIf { condition, value, expiry: wire::Expiry::Never, get: false };
    Plan::new(settings, &arguments[1], command, whether_met)
}

/// `APPEND key value`. It is a serial operation, because concurrent ones would otherwise lose bytes.
pub fn append(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::standard(settings, &arguments[1], Command::Append { value: arguments[2].clone() })
}

/// `MGET key [key ...]`
pub fn mget(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    in_pages(settings, &arguments[1..], 1, get_values)
}

/// The plan of [`mget`].
pub fn plan_mget(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::each_key(settings, &arguments[1..], Combine::Values, |key| {
        Call::standard(key, Command::GET)
    })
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

/// `MSET key value [key value ...]`. Outside a serial bucket, several keys need `--non-atomic`: each is a
/// separate write, and after `UNKNOWN` some may be written.
pub fn mset(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (pairs, []) = arguments[1..].as_chunks::<2>() else {
        return Err(wrong_arity("mset"));
    };
    // Concurrent writes of one key have no order, so only the last one is sent.
    let mut seen = HashSet::default();
    let latest = Vec::from_iter(pairs.iter().rev().filter(|pair| seen.insert(&pair[0])));
    if latest.len() > 1 && !settings.is_non_atomic {
        return Err(not_atomic("MSET", settings));
    }
    let distinct = Vec::from_iter(latest.into_iter().rev().flatten().cloned());
    in_pages(settings, &distinct, 2, set_values)
}

/// The plan of [`mset`].
pub fn plan_mset(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (pairs, []) = arguments[1..].as_chunks::<2>() else { return Err(wrong_arity("mset")) };
    let calls = pairs.iter().map(|pair| set_call(settings, pair.each_ref(), Expiry::Never, false));
    Ok(Plan { calls: calls.collect::<Result<_, _>>()?, combine: Combine::Same })
}

/// `MSETNX key value [key value ...]`
pub fn msetnx(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (pairs, []) = arguments[1..].as_chunks::<2>() else { return Err(wrong_arity("msetnx")) };
    pairs.iter().try_for_each(|[key, _]| settings.key(key).map(drop))?;
    let pairs = pairs.iter().cloned().map(Into::into).collect();
    Plan::new(settings, &arguments[1], Command::SetAllIfAbsent { pairs }, whether_met)
}

fn set_values(settings: &mut Settings, keys_and_values: &[Bytes]) -> StepResult {
    let mut puts = Vec::new();
    for [key, value] in keys_and_values.as_chunks::<2>().0 {
        let key = settings.key(key)?;
        puts.push(Request::Put(settings.put(key, Some(value.clone()), Basis::Overwrite)));
    }
    Ok(Step::AskAll(
        puts,
        Box::new(|answers, _| {
            answers.into_iter().try_for_each(|answer| written(answer).map(drop))?;
            Ok(Step::Done(Reply::OK))
        }),
    ))
}

/// `GETSET key value`
pub fn getset(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if is_exclusive_getset(settings, arguments) {
        return plan::start(plan_getset(settings, arguments)?, settings);
    }
    let mut as_set = arguments.clone();
    as_set.push(Bytes::from_static(b"GET"));
    set(settings, &as_set)
}

/// The plan of [`getset`].
pub fn plan_getset(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let plan = set_one(settings, [&arguments[1], &arguments[2]], Expiry::Never, true)?;
    Ok(plan.serial_if(is_exclusive_getset(settings, arguments)))
}

/// Whether this `GETSET` is a serial operation.
fn is_exclusive_getset(settings: &Settings, arguments: &Arguments) -> bool {
    settings.takes_exclusively() && arguments[2].len() <= EXCLUSIVE_BYTES_MAX
}

/// `GETDEL key`
pub fn getdel(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if settings.takes_exclusively() {
        return plan::start(plan_getdel(settings, arguments)?, settings);
    }
    ReadAndWrite { plan: plan_getdel, in_two_requests: read_then_delete }.start(settings, arguments)
}

fn read_then_delete(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let key = settings.key(&arguments[1])?;
    read_first(settings, arguments, plan_getdel, move |got, settings| {
        let reply = value(&got)?;
        // A missing key is deleted too, because its last delete may be on one replica only.
        let put = Request::Put(delete(settings, key, &got));
        Ok(Step::Ask(put, Box::new(|answer, _| written(answer).map(|_| Step::Done(reply)))))
    })
}

/// The plan of [`getdel`].
pub fn plan_getdel(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let plan =
        Plan::standard(settings, &arguments[1], Command::Get { expiry: wire::Expiry::At(0) })?;
    Ok(plan.serial_if(settings.takes_exclusively()))
}

/// `GETEX key [EX | PX | EXAT | PXAT time | PERSIST]`
pub fn getex(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if getex_option(arguments)?.is_none() {
        return get(settings, arguments);
    }
    ReadAndWrite { plan: plan_getex, in_two_requests: read_then_renew }.start(settings, arguments)
}

fn read_then_renew(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let Some(chosen) = getex_option(arguments)? else { return get(settings, arguments) };
    // Redis reports an invalid time only if the key exists, so hold the error back.
    let expiry = chosen.expiry(&arguments[0], settings.now_ms);
    let key = settings.key(&arguments[1])?;
    read_first(settings, arguments, plan_getex, move |got, settings| {
        let reply = value(&got)?;
        if got.values.is_empty() && expiry.is_err() {
            return Ok(Step::Done(reply));
        }
        let expiry = expiry?;
        let persists = expiry == Expiry::Never;
        // A value that was written after the read keeps its own TTL. A renewal that will change nothing
        // is sent too, so that the replicas confirm what was read.
        let mut renew = Renew { only: got.context, ..renewal(expiry, settings) };
        renew.conditions.with_ttl = persists;
        ask_for(renew, settings, key, |_| reply)
    })
}

/// The plan of [`getex`].
pub fn plan_getex(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let Some(chosen) = getex_option(arguments)? else { return plan_get(settings, arguments) };
    match chosen.expiry(&arguments[0], settings.now_ms) {
        Ok(expiry) => {
            Plan::standard(settings, &arguments[1], Command::Get { expiry: sent(expiry, settings) })
        }
        // Redis reports an invalid time only if the key exists.
        Err(error) => Plan::new(settings, &arguments[1], Command::GET, |result, _| {
            content(result).map_or(Reply::Null, |_| error)
        }),
    }
}

/// `DELIFEQ key value`
pub fn delifeq(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let condition = Condition::Equals(arguments[2].clone());
    Plan::new(settings, &arguments[1], Command::DeleteIf { condition }, whether_met)
}

/// `DELEX key [IFEQ value | IFNE value]`
pub fn delex(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let condition = match &arguments[2..] {
        [] => Condition::Present,
        [how, value] if how.eq_ignore_ascii_case(b"IFEQ") => Condition::Equals(value.clone()),
        [how, value] if how.eq_ignore_ascii_case(b"IFNE") => Condition::Differs(value.clone()),
        _ => return Err(syntax()),
    };
    Plan::new(settings, &arguments[1], Command::DeleteIf { condition }, whether_met)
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

/// The plan of [`strlen`].
pub fn plan_strlen(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::new(settings, &arguments[1], Command::GET, length)
}

/// `GETRANGE key start end`
pub fn getrange(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (start, end) = (step::number(&arguments[2])?, step::number(&arguments[3])?);
    Ok(Step::Ask(
        settings.get(&arguments[1])?,
        Box::new(move |answer, _| {
            let part = newest(&read(answer)?)?.map(|(_, it)| slice(&it.bytes, start, end));
            Ok(Step::Done(Reply::Bulk(part.unwrap_or_default())))
        }),
    ))
}

/// The plan of [`getrange`].
pub fn plan_getrange(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (start, end) = (number(&arguments[2])?, number(&arguments[3])?);
    Plan::new(settings, &arguments[1], Command::GET, move |result, _| {
        Reply::Bulk(slice(
            &content(result).map(Content::into_bytes).unwrap_or_default(),
            start,
            end,
        ))
    })
}

/// The bytes from one offset to another, both included. Negative offsets count from the end.
fn slice(bytes: &Bytes, start: i64, end: i64) -> Bytes {
    let len = bytes.len() as i64;
    let offset = |given: i64| if given < 0 { (given + len).max(0) } else { given };
    let (first, last) = (offset(start), offset(end).min(len - 1));
    if first > last || start < 0 && end < 0 && start > end {
        return Bytes::new();
    }
    // A slice would keep the whole value in memory until the end of a transaction.
    Bytes::copy_from_slice(&bytes[first as usize..=last as usize])
}

/// `INCR key`, `DECR key`, `INCRBY key increment` and `DECRBY key decrement`
pub fn incr(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let mut by = arguments.get(2).map_or(Ok(1), |it| number(it))?;
    if arguments[0][0].eq_ignore_ascii_case(&b'D') {
        by = by.checked_neg().ok_or_else(|| Reply::error("decrement would overflow"))?;
    }
    let command = Command::increment(DataType::String, Bytes::new(), Increment::Integer(by));
    Plan::new(settings, &arguments[1], command, integer)
}

/// `INCRBYFLOAT key increment`
pub fn incrbyfloat(settings: &Settings, arguments: &Arguments) -> PlanResult {
    match decimal(&arguments[2]) {
        Ok(by) => Plan::standard(
            settings,
            &arguments[1],
            Command::increment(DataType::String, Bytes::new(), by),
        ),
        // Redis reports a wrong type first.
        Err(error) => Plan::new(settings, &arguments[1], Command::GET, |_, _| error),
    }
}

/// An argument as an increment that may have a fraction.
pub(super) fn decimal(argument: &[u8]) -> Result<Increment, Reply> {
    Decimal::parse(argument).map(Increment::Decimal).ok_or_else(|| {
        Reply::error(match Score::parse(argument) {
            None => "value is not a valid float",
            Some(score) if score.get().is_infinite() => "increment would produce NaN or Infinity",
            Some(_) => "increment or decrement would overflow",
        })
    })
}
