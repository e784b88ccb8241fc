//! The commands that only hashes have. Not here: those that sets or sorted sets have too, such as
//! `HGET`, `HGETALL`, `HDEL`, `HLEN` and `HSCAN` (`collection`).

use ringdove_protocol::types::{Content, DataType, Score};
use ringdove_protocol::wire::{Command, Increment};

use super::collection::lookup;
use super::string::decimal;
use crate::parse::Arguments;
use crate::plan::{Plan, PlanResult, integer, length, whether_met};
use crate::reply::Reply;
use crate::step::{Settings, number, wrong_arity};

/// `HSET key field value [field value ...]` and `HMSET`
pub fn hset(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (pairs, []) = arguments[2..].as_chunks::<2>() else {
        return Err(wrong_arity(&String::from_utf8_lossy(&arguments[0])));
    };
    let fields = pairs.iter().map(|[field, value]| (field.clone(), Content::Bytes(value.clone())));
    let command = Command::put(DataType::Hash, fields.collect());
    if arguments[0].eq_ignore_ascii_case(b"HMSET") {
        return Plan::new(settings, &arguments[1], command, |_, _| Reply::OK);
    }
    Plan::standard(settings, &arguments[1], command)
}

/// `HSETNX key field value`
pub fn hsetnx(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let command = Command::PutIfAbsent { field: arguments[2].clone(), value: arguments[3].clone() };
    Plan::new(settings, &arguments[1], command, whether_met)
}

/// `HINCRBY key field increment`
pub fn hincrby(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let by = Increment::Integer(number(&arguments[3])?);
    Plan::new(
        settings,
        &arguments[1],
        Command::increment(DataType::Hash, arguments[2].clone(), by),
        integer,
    )
}

/// `HINCRBYFLOAT key field increment`
pub fn hincrbyfloat(settings: &Settings, arguments: &Arguments) -> PlanResult {
    if Score::parse(&arguments[3]).is_some_and(|by| by.get().is_infinite()) {
        return Err(Reply::error("value is NaN or Infinity"));
    }
    let by = decimal(&arguments[3])?;
    Plan::standard(
        settings,
        &arguments[1],
        Command::increment(DataType::Hash, arguments[2].clone(), by),
    )
}

/// `HSTRLEN key field`
pub fn hstrlen(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::new(settings, &arguments[1], lookup(arguments, true), length)
}
