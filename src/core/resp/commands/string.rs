//! The plans for counters, and for the commands on strings and whole keys.
//!
//! The latter usually run as plain reads and writes (`keys`, `expiry`). Their plans are for keys
//! that turn out to be counters or collections, and for transactions.

use bytes::Bytes;

use super::times::{Expiry, SetOptions, Unit, getex_option, set_options};
use crate::resp::parse::Arguments;
use crate::resp::plan::{Call, Combine, Plan, PlanResult, content, standard};
use crate::resp::reply::Reply;
use crate::resp::step::{Settings, number, wrong_arity};
use crate::types::{Content, DataType, Decimal, Score, parse_integer};
use crate::wire::{self, Command, CommandResult, Conditions, Description, Increment};

/// The largest value that `GETSET` writes in a serial operation, which must hold more besides.
const EXCLUSIVE_BYTES_MAX: usize = 4 << 20;

/// `INCR key`, `DECR key`, `INCRBY key increment` and `DECRBY key decrement`
pub fn incr(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let mut by = arguments.get(2).map_or(Ok(1), |it| number(it))?;
    if arguments[0][0].eq_ignore_ascii_case(&b'D') {
        by = by.checked_neg().ok_or_else(|| Reply::error("decrement would overflow"))?;
    }
    let command = Command::increment(DataType::String, Bytes::new(), Increment::Integer(by));
    Plan::new(settings, &arguments[1], command, integer)
}

/// The reply to an increment by an integer.
pub(super) fn integer(result: CommandResult, _: &Settings) -> Reply {
    let sum = content(result).and_then(|it| parse_integer(&it.into_bytes()));
    sum.map_or_else(Reply::misfit, Reply::Number)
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

/// `GET key`
pub fn get(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::standard(settings, &arguments[1], Command::GET)
}

/// `STRLEN key`
pub fn strlen(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::new(settings, &arguments[1], Command::GET, length)
}

/// The reply that gives the length of a content.
pub(super) fn length(result: CommandResult, _: &Settings) -> Reply {
    Reply::Number(content(result).map_or(0, |it| it.into_bytes().len() as i64))
}

/// `GETRANGE key start end`
pub fn getrange(settings: &Settings, arguments: &Arguments) -> PlanResult {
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
pub fn slice(bytes: &Bytes, start: i64, end: i64) -> Bytes {
    let len = bytes.len() as i64;
    let offset = |given: i64| if given < 0 { (given + len).max(0) } else { given };
    let (first, last) = (offset(start), offset(end).min(len - 1));
    if first > last || start < 0 && end < 0 && start > end {
        return Bytes::new();
    }
    // A slice would keep the whole value in memory until the end of a transaction.
    Bytes::copy_from_slice(&bytes[first as usize..=last as usize])
}

fn each_key(
    settings: &Settings,
    keys: &[Bytes],
    combine: Combine,
    call: impl Fn(crate::key::Key) -> Call,
) -> PlanResult {
    let calls = keys.iter().map(|key| settings.key(key).map(&call)).collect::<Result<_, _>>()?;
    Ok(Plan { calls, combine })
}

/// `MGET key [key ...]`
pub fn mget(settings: &Settings, arguments: &Arguments) -> PlanResult {
    each_key(settings, &arguments[1..], Combine::Values, |key| Call::standard(key, Command::GET))
}

/// `DEL key [key ...]` and `UNLINK`
pub fn del(settings: &Settings, arguments: &Arguments) -> PlanResult {
    each_key(settings, &arguments[1..], Combine::Sum, |key| Call::standard(key, Command::Delete))
}

/// The key that a result describes, if it exists.
pub(super) fn description(result: &CommandResult) -> Option<Description> {
    if let CommandResult::Description(about) = result { *about } else { None }
}

/// `EXISTS key [key ...]` and `TOUCH`
pub fn exists(settings: &Settings, arguments: &Arguments) -> PlanResult {
    each_key(settings, &arguments[1..], Combine::Sum, |key| {
        Call::new(key, Command::Describe, |result, _| {
            Reply::Number(description(&result).is_some().into())
        })
    })
}

/// `TYPE key`
pub fn type_of(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::new(settings, &arguments[1], Command::Describe, |result, _| {
        Reply::Simple(description(&result).map_or("none", |about| about.data_type.name()))
    })
}

/// `TTL key`, `PTTL key`, `EXPIRETIME key`, `PEXPIRETIME key`
pub fn ttl(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let unit = Unit::of_command(&arguments[0]);
    Plan::new(settings, &arguments[1], Command::Describe, move |result, settings| {
        unit.reply(description(&result).map(|about| about.expires_at), settings.now_ms)
    })
}

/// An expiry as it is sent. A deadline that has passed on this node becomes 0, so that it has
/// passed on every node, whatever its clock says.
fn sent(expiry: Expiry, settings: &Settings) -> wire::Expiry {
    match expiry {
        _ if expiry.is_past(settings.now_ms) => wire::Expiry::At(0),
        Expiry::Never => wire::Expiry::Never,
        Expiry::Kept => wire::Expiry::Kept,
        Expiry::At(at) => wire::Expiry::At(at.unsigned_abs()),
        Expiry::After(at) => wire::Expiry::In(at.unsigned_abs() - settings.now_ms),
    }
}

/// `EXPIRE key seconds [NX | XX] [GT | LT]`, `PEXPIRE`, `EXPIREAT`, `PEXPIREAT`
pub fn expire(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (name, conditions) = (&arguments[0], Conditions::parse(&arguments[3..])?);
    let expiry = Unit::of_command(name).any_expiry(&arguments[2], name, settings.now_ms)?;
    let expiry = sent(expiry, settings);
    Plan::standard(settings, &arguments[1], Command::Expire { expiry, conditions })
}

/// `PERSIST key`
pub fn persist(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let conditions = Conditions { with_ttl: true, ..Conditions::default() };
    Plan::standard(
        settings,
        &arguments[1],
        Command::Expire { expiry: wire::Expiry::Never, conditions },
    )
}

/// `GETDEL key`
pub fn getdel(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let plan =
        Plan::standard(settings, &arguments[1], Command::Get { expiry: wire::Expiry::At(0) })?;
    Ok(plan.serial_if(settings.takes_exclusively()))
}

/// `GETEX key [EX | PX | EXAT | PXAT time | PERSIST]`
pub fn getex(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let Some(chosen) = getex_option(arguments)? else { return get(settings, arguments) };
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

fn set_one(settings: &Settings, pair: [&Bytes; 2], expiry: Expiry, get: bool) -> PlanResult {
    Ok(Plan { calls: vec![set_call(settings, pair, expiry, get)?], combine: Combine::Same })
}

/// `SET key value [NX | XX | IFEQ value | IFNE value] [EX | PX | EXAT | PXAT time | KEEPTTL] [GET]`
pub fn set(settings: &Settings, arguments: &Arguments) -> PlanResult {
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

/// `GETSET key value`
pub fn getset(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let plan = set_one(settings, [&arguments[1], &arguments[2]], Expiry::Never, true)?;
    Ok(plan.serial_if(is_exclusive_getset(settings, arguments)))
}

/// Whether this `GETSET` is a serial operation.
pub fn is_exclusive_getset(settings: &Settings, arguments: &Arguments) -> bool {
    settings.takes_exclusively() && arguments[2].len() <= EXCLUSIVE_BYTES_MAX
}

/// `SETEX key seconds value` and `PSETEX key milliseconds value`
pub fn setex(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let name = &arguments[0];
    let expiry = Unit::of_command(name).expiry(&arguments[2], name, settings.now_ms)?;
    set_one(settings, [&arguments[1], &arguments[3]], expiry, false)
}

/// `MSET key value [key value ...]`
pub fn mset(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (pairs, []) = arguments[1..].as_chunks::<2>() else { return Err(wrong_arity("mset")) };
    let calls = pairs.iter().map(|pair| set_call(settings, pair.each_ref(), Expiry::Never, false));
    Ok(Plan { calls: calls.collect::<Result<_, _>>()?, combine: Combine::Same })
}
