//! The commands on lists, which only serial buckets have. Not here: the pops that have several keys or
//! wait (`blocking`).

use ringdove_protocol::wire::{Command, CommandResult, End, ListCommand};

use crate::parse::Arguments;
use crate::plan::{Layout, Plan, PlanResult, standard};
use crate::reply::Reply;
use crate::step::{Options, Settings, number, syntax, wrong_arity};

/// The end that a command's name begins with.
pub(super) fn end_in(name: &[u8]) -> End {
    if name[0].eq_ignore_ascii_case(&b'L') { End::Left } else { End::Right }
}

/// The end that an argument names by one of these two words.
pub(super) fn end_named(argument: &[u8], [left, right]: [&str; 2]) -> Result<End, Reply> {
    match argument {
        _ if argument.eq_ignore_ascii_case(left.as_bytes()) => Ok(End::Left),
        _ if argument.eq_ignore_ascii_case(right.as_bytes()) => Ok(End::Right),
        _ => Err(syntax()),
    }
}

/// A command whose reply is `error` if its key is a list, and `missing` if there is no key. Redis looks
/// at some arguments only after the key.
fn after_key(settings: &Settings, key: &[u8], missing: Reply, error: Reply) -> PlanResult {
    Plan::new(settings, key, Command::List(ListCommand::Length), |result, _| match result {
        CommandResult::Count(0) => missing,
        _ => error,
    })
}

fn first_element(result: CommandResult, _: &Settings) -> Reply {
    match result {
        CommandResult::Members { mut members, .. } => {
            members.pop().map_or(Reply::Null, |(_, it)| it.into())
        }
        _ => Reply::Null,
    }
}

/// `LPUSH key element [element ...]`, `RPUSH`, `LPUSHX` and `RPUSHX`
pub fn push(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let name = &arguments[0];
    let creates = !name[name.len() - 1].eq_ignore_ascii_case(&b'X');
    let push = ListCommand::Push { end: end_in(name), elements: arguments[2..].to_vec(), creates };
    Plan::standard(settings, &arguments[1], Command::List(push))
}

/// `LPOP key [count]` and `RPOP`
pub fn pop(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let pop = |count| Command::List(ListCommand::Pop { end: end_in(&arguments[0]), count });
    let count = match &arguments[2..] {
        [] => return Plan::new(settings, &arguments[1], pop(1), first_element),
        [count] => number(count).ok().and_then(|it| u64::try_from(it).ok()),
        _ => return Err(wrong_arity(&String::from_utf8_lossy(&arguments[0]))),
    };
    let count = count.ok_or_else(|| Reply::error("value is out of range, must be positive"))?;
    Plan::new(settings, &arguments[1], pop(count), |result, _| match result {
        CommandResult::Members { members, .. } => {
            Reply::Array(members.into_iter().map(|(_, it)| it.into()).collect())
        }
        _ => Reply::NullArray,
    })
}

/// `LLEN key`
pub fn length(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::standard(settings, &arguments[1], Command::List(ListCommand::Length))
}

/// `LRANGE key start stop`
pub fn range(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let range = ListCommand::Range {
        start: number(&arguments[2])?,
        stop: number(&arguments[3])?,
        from: None,
    };
    Plan::list(settings, &arguments[1], Command::List(range), Layout::Values)
}

/// `LINDEX key index`
pub fn index(settings: &Settings, arguments: &Arguments) -> PlanResult {
    match number(&arguments[2]) {
        Ok(index) => {
            let range = ListCommand::Range { start: index, stop: index, from: None };
            Plan::new(settings, &arguments[1], Command::List(range), first_element)
        }
        Err(error) => after_key(settings, &arguments[1], Reply::Null, error),
    }
}

/// `LSET key index element`
pub fn set(settings: &Settings, arguments: &Arguments) -> PlanResult {
    match number(&arguments[2]) {
        Ok(index) => {
            let set = ListCommand::Set { index, element: arguments[3].clone() };
            Plan::new(settings, &arguments[1], Command::List(set), |_, _| Reply::OK)
        }
        Err(error) => after_key(settings, &arguments[1], Reply::error("no such key"), error),
    }
}

/// `LINSERT key BEFORE | AFTER pivot element`
pub fn insert(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let side = end_named(&arguments[2], ["BEFORE", "AFTER"])?;
    let insert =
        ListCommand::Insert { side, pivot: arguments[3].clone(), element: arguments[4].clone() };
    Plan::new(settings, &arguments[1], Command::List(insert), |result, _| match result {
        CommandResult::Unmet(_) => Reply::Number(-1),
        length => standard(length),
    })
}

/// A number whose sign says from which end to count.
fn signed(argument: &[u8]) -> Result<(End, u64), Reply> {
    match number(argument)? {
        i64::MIN => Err(Reply::error(format!(
            "value is out of range, value must between -{0} and {0}",
            i64::MAX
        ))),
        count => Ok((if count < 0 { End::Right } else { End::Left }, count.unsigned_abs())),
    }
}

/// A count for which 0 means all.
fn or_all(count: u64) -> u64 {
    if count == 0 { u64::MAX } else { count }
}

/// `LREM key count element`
pub fn remove(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (end, count) = signed(&arguments[2])?;
    let remove = ListCommand::Remove { end, count: or_all(count), element: arguments[3].clone() };
    Plan::standard(settings, &arguments[1], Command::List(remove))
}

/// `LTRIM key start stop`
pub fn trim(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let trim = ListCommand::Trim { start: number(&arguments[2])?, stop: number(&arguments[3])? };
    Plan::new(settings, &arguments[1], Command::List(trim), |_, _| Reply::OK)
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]`
pub fn position(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let mut rank = (End::Left, 1);
    let mut count = None;
    let mut within = u64::MAX;
    let mut options = Options::from(arguments, 3);
    while let Some(option) = options.next() {
        let not_negative = |value: &[u8]| {
            let given = number(value).ok().and_then(|it| u64::try_from(it).ok());
            given.map(or_all).ok_or_else(|| Reply::error(format!("{option} can't be negative")))
        };
        match option.as_str() {
            "RANK" => rank = signed(options.value()?)?,
            "COUNT" => count = Some(not_negative(options.value()?)?),
            "MAXLEN" => within = not_negative(options.value()?)?,
            _ => return Err(syntax()),
        }
        if rank.1 == 0 {
            return Err(Reply::error(
                "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                 negative to start from the end of the list",
            ));
        }
    }
    let element = arguments[2].clone();
    let find = ListCommand::Find {
        end: rank.0,
        element,
        skip: rank.1 - 1,
        count: count.unwrap_or(1),
        within,
    };
    Plan::new(settings, &arguments[1], Command::List(find), move |result, _| {
        let CommandResult::Indexes(indexes) = result else { return Reply::misfit() };
        let mut indexes = indexes.into_iter().map(|it| Reply::Number(it as i64));
        if count.is_some() {
            Reply::Array(indexes.collect())
        } else {
            indexes.next().unwrap_or(Reply::Null)
        }
    })
}

/// The command of `LMOVE`, `RPOPLPUSH` or their blocking forms.
pub(super) fn move_of(settings: &Settings, arguments: &Arguments) -> Result<Command, Reply> {
    let end = |at: usize| end_named(&arguments[at], ["LEFT", "RIGHT"]);
    let (from, to) = if arguments.len() < 5 { (End::Right, End::Left) } else { (end(3)?, end(4)?) };
    settings.key(&arguments[2])?;
    Ok(Command::List(ListCommand::Move { from, target: arguments[2].clone(), to }))
}

/// `LMOVE source destination LEFT | RIGHT LEFT | RIGHT` and `RPOPLPUSH source destination`
pub fn move_element(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Plan::standard(settings, &arguments[1], move_of(settings, arguments)?)
}
