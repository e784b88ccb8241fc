//! The commands that exclude each other: conditional writes, pops and `WATCH`. They are serial
//! operations, and so need a majority of their key's replicas.
//!
//! Not here: `SET` with a condition, `GETDEL` and `GETSET` (`strings`), and running a watched
//! transaction (`batch`).

use crate::resp::parse::Arguments;
use crate::resp::plan::{Layout, Plan, PlanResult, fetch};
use crate::resp::reply::Reply;
use crate::resp::step::{Settings, Step, StepResult, Watch, number, syntax};
use crate::types::DataType;
use crate::wire::{Command, CommandResult, Condition, Expiry};

/// 1 if the condition was met, and otherwise 0.
fn whether_met(result: CommandResult, _: &Settings) -> Reply {
    Reply::Number((!matches!(result, CommandResult::Unmet(_) | CommandResult::Count(0))).into())
}

/// `SETNX key value`
pub fn setnx(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (condition, value) = (Condition::Absent, arguments[2].clone());
    let command = Command::SetIf { condition, value, expiry: Expiry::Never, get: false };
    Plan::new(settings, &arguments[1], command, whether_met)
}

/// `HSETNX key field value`
pub fn hsetnx(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let command = Command::PutIfAbsent { field: arguments[2].clone(), value: arguments[3].clone() };
    Plan::new(settings, &arguments[1], command, whether_met)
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

/// `SPOP key [count]`, `ZPOPMIN key [count]` and `ZPOPMAX key [count]`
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
             send RD.LEVEL READ quorum WRITE quorum, or read a member and then remove it",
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

/// `WATCH key`
pub fn watch(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if settings.transaction.is_some() {
        return Err(Reply::error("WATCH inside MULTI is not allowed"));
    }
    // A client that has sent its transaction along must not have it run unguarded after an error.
    let has_watched = matches!(settings.watch, Some(Watch::Key(..) | Watch::Lost));
    let before = settings.watch.replace(if has_watched { Watch::Lost } else { Watch::Failed });
    let key = settings.key(&arguments[1])?;
    let is_same = matches!(&before, Some(Watch::Key(watched, _)) if *watched == key);
    if has_watched && !is_same || arguments[2..].iter().any(|other| *other != arguments[1]) {
        return Err(Reply::error(
            "WATCH of several keys is not supported: other keys have other replicas; keep what \
             must change together in one hash",
        ));
    }
    if is_same {
        settings.watch = before;
        return Ok(Step::Done(Reply::OK));
    }
    fetch(settings, &key.clone(), vec![Command::Version], |results, settings| {
        let [CommandResult::Version(version)] = results[..] else { return Err(Reply::misfit()) };
        settings.watch = Some(Watch::Key(key, version));
        Ok(Step::Done(Reply::OK))
    })
}

/// `UNWATCH`
pub fn unwatch(settings: &mut Settings, _: &Arguments) -> StepResult {
    settings.watch = None;
    Ok(Step::Done(Reply::OK))
}
