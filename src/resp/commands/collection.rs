//! The commands that hashes, sets and sorted sets share. The first letter of a command's name gives
//! its type.

use bytes::Bytes;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Command, CommandResult};

use crate::glob::Glob;
use crate::parse::Arguments;
use crate::plan::{Layout, List, Plan, PlanResult, content};
use crate::reply::Reply;
use crate::step::{Options, Settings, number, syntax};

/// The number of members in a page unless `COUNT` says otherwise.
const SCAN_COUNT: u32 = 10;

fn type_of(arguments: &Arguments) -> DataType {
    match arguments[0][0].to_ascii_uppercase() {
        b'H' => DataType::Hash,
        b'S' => DataType::Set,
        _ => DataType::SortedSet,
    }
}

/// `HDEL key field [field ...]`, `SREM` and `ZREM`
pub fn remove(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (data_type, members) = (type_of(arguments), arguments[2..].to_vec());
    Plan::standard(settings, &arguments[1], Command::Remove { data_type, members })
}

/// `HLEN key`, `SCARD` and `ZCARD`
pub fn count(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::standard(settings, &arguments[1], Command::Count { data_type: type_of(arguments) })
}

/// The command that looks up the members that follow the key.
pub(super) fn lookup(arguments: &Arguments, contents: bool) -> Command {
    Command::Lookup { data_type: type_of(arguments), members: arguments[2..].to_vec(), contents }
}

/// `HGET key field` and `ZSCORE key member`
pub fn get(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::new(settings, &arguments[1], lookup(arguments, true), |result, _| {
        content(result).map_or(Reply::Null, Reply::from)
    })
}

/// `HMGET key field [field ...]` and `ZMSCORE`
pub fn get_many(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::standard(settings, &arguments[1], lookup(arguments, true))
}

/// `HEXISTS key field` and `SISMEMBER`
pub fn contains(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::new(settings, &arguments[1], lookup(arguments, false), |result, _| {
        Reply::Number(content(result).is_some().into())
    })
}

/// `HGETALL key`, `HKEYS`, `HVALS` and `SMEMBERS`
pub fn all(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let layout = match arguments[0][1].to_ascii_uppercase() {
        b'G' => Layout::Map,
        b'K' => Layout::Names,
        b'V' => Layout::Values,
        _ => Layout::Set,
    };
    let command = Command::all(type_of(arguments), matches!(layout, Layout::Map | Layout::Values));
    Plan::list(settings, &arguments[1], in_order_of_writes(command), layout)
}

/// Makes a scan from the start of a hash list a small one in the order of its writes.
fn in_order_of_writes(command: Command) -> Command {
    match command {
        Command::Scan { data_type: DataType::Hash, cursor: 0, limit, contents } => {
            Command::Fields { limit, contents }
        }
        other => other,
    }
}

/// `HRANDFIELD key [count [WITHVALUES]]`, `SRANDMEMBER key [count]` and
/// `ZRANDMEMBER key [count [WITHSCORES]]`
pub fn sample(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let data_type = type_of(arguments);
    let Some(count) = arguments.get(2) else {
        let command = Command::Sample { data_type, count: 1, distinct: true, contents: false };
        return Plan::new(settings, &arguments[1], command, |result, _| match result {
            CommandResult::Members { mut members, .. } => {
                members.pop().map_or(Reply::Null, |(name, _)| Reply::Bulk(name))
            }
            _ => Reply::misfit(),
        });
    };
    if data_type == DataType::Set && arguments.len() > 3 {
        return Err(syntax());
    }
    let count = number(count)?;
    if count == i64::MIN {
        let most = i64::MAX;
        return Err(Reply::error(format!(
            "value is out of range, value must between -{most} and {most}"
        )));
    }
    let option = if data_type == DataType::Hash { b"WITHVALUES" } else { b"WITHSCORES" };
    let contents = match &arguments[3..] {
        [] => false,
        [given] if given.eq_ignore_ascii_case(option) => true,
        _ => return Err(syntax()),
    };
    if contents && count.abs() > i64::MAX / 2 {
        return Err(Reply::error("value is out of range"));
    }
    let command =
        Command::Sample { data_type, count: count.unsigned_abs(), distinct: count > 0, contents };
    Plan::list(
        settings,
        &arguments[1],
        command,
        if contents { Layout::Pairs } else { Layout::Names },
    )
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`, `SSCAN` and `ZSCAN`
pub fn scan(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let data_type = type_of(arguments);
    let cursor = str::from_utf8(&arguments[2]).ok().and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or_else(|| Reply::error("invalid cursor"))?;
    let (pattern, limit, contents) = match scan_options(arguments, data_type) {
        Ok(options) => options,
        // Redis looks at the options only if the key exists.
        Err(error) => {
            return Plan::new(
                settings,
                &arguments[1],
                Command::Count { data_type },
                |result, _| match result {
                    CommandResult::Count(0) => {
                        Reply::Array(vec![Reply::text("0"), Reply::Array(Vec::new())])
                    }
                    _ => error,
                },
            );
        }
    };
    let command = Command::Scan { data_type, cursor, limit: Some(limit), contents };
    Plan::new(settings, &arguments[1], in_order_of_writes(command), move |result, settings| {
        let CommandResult::Members { members, next } = result else { return Reply::misfit() };
        let mut list =
            List::new(if contents { Layout::Flat } else { Layout::Names }, settings.version);
        let glob = pattern.as_deref().map(Glob::new);
        let is_wanted = |name: &Bytes| glob.as_ref().is_none_or(|it| it.matches(name));
        members
            .into_iter()
            .filter(|(name, _)| is_wanted(name))
            .for_each(|(name, it)| list.push(name, it));
        Reply::Array(vec![Reply::text(next.unwrap_or(0).to_string()), list.finish()])
    })
}

/// The pattern, the size of the page, and whether contents are wanted.
fn scan_options(
    arguments: &Arguments,
    data_type: DataType,
) -> Result<(Option<Bytes>, u32, bool), Reply> {
    let (mut pattern, mut limit, mut contents) = (None, SCAN_COUNT, data_type != DataType::Set);
    let mut options = Options::from(arguments, 3);
    while let Some(option) = options.next() {
        match option.as_str() {
            "MATCH" => pattern = Some(options.value()?.clone()).filter(|it| it != "*"),
            "COUNT" => {
                let wanted = Some(number(options.value()?)?)
                    .filter(|count| *count > 0)
                    .ok_or_else(syntax)?;
                limit = u32::try_from(wanted).unwrap_or(u32::MAX);
            }
            "NOVALUES" if data_type == DataType::Hash => contents = false,
            _ => return Err(syntax()),
        }
    }
    Ok((pattern, limit, contents))
}

/// `SPOP key [count]`, `ZPOPMIN key [count]` and `ZPOPMAX key [count]`. They are serial operations,
/// and so need a majority of the key's replicas.
pub fn pop(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let is_set = arguments[0].eq_ignore_ascii_case(b"SPOP");
    let not_a_count = || Reply::error("value is out of range, must be positive");
    let count = match &arguments[2..] {
        [] => None,
        [count] => {
            Some(number(count).ok().and_then(|it| it.try_into().ok()).ok_or_else(not_a_count)?)
        }
        _ => return Err(syntax()),
    };
    if settings.asks_fewer_than_a_majority() {
        return Err(Reply::error(
            "a pop needs a majority of the key's replicas, and the level of this connection is lower; \
             send RD.LEVEL READ default WRITE default if that has lowered it, or read a member and then remove it",
        ));
    }
    let command = Command::Pop {
        data_type: if is_set { DataType::Set } else { DataType::SortedSet },
        count: count.unwrap_or(1),
        reverse: arguments[0].eq_ignore_ascii_case(b"ZPOPMAX"),
    };
    if count.is_some() {
        let layout = if is_set { Layout::Set } else { Layout::Pairs };
        return Plan::list(settings, &arguments[1], command, layout);
    }
    Plan::new(settings, &arguments[1], command, move |result, _| {
        let CommandResult::Members { mut members, .. } = result else { return Reply::misfit() };
        match members.pop() {
            Some((name, _)) if is_set => Reply::Bulk(name),
            Some((name, score)) => Reply::Array(vec![Reply::Bulk(name), score.into()]),
            None if is_set => Reply::Null,
            None => Reply::Array(Vec::new()),
        }
    })
}
