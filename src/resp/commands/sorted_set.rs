//! The commands of sorted sets that concern scores and ranks. Not here: those that hashes or sets
//! have too, such as `ZSCORE`, `ZREM`, `ZCARD` and `ZPOPMIN` (`collection`).

use bytes::Bytes;
use ringdove_protocol::types::DataType::SortedSet;
use ringdove_protocol::types::{Bound, Content, Range, Score};
use ringdove_protocol::wire::{Command, CommandResult, Increment, ScoreConditions};

use crate::parse::Arguments;
use crate::plan::{Layout, Plan, PlanResult, standard};
use crate::reply::Reply;
use crate::step::{Options, Settings, number, syntax};

fn score(argument: &[u8]) -> Result<Score, Reply> {
    Score::parse(argument).ok_or_else(|| Reply::error("value is not a valid float"))
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]` and
/// `ZINCRBY key increment member`
pub fn zadd(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (mut conditions, mut counts_changes) = (ScoreConditions::default(), false);
    let (mut increments, mut rest) =
        (arguments[0].eq_ignore_ascii_case(b"ZINCRBY"), &arguments[2..]);
    while let Some((option, after)) = rest.split_first() {
        *match option.to_ascii_uppercase().as_slice() {
            b"NX" => &mut conditions.absent,
            b"XX" => &mut conditions.present,
            b"GT" => &mut conditions.greater,
            b"LT" => &mut conditions.less,
            b"CH" => &mut counts_changes,
            b"INCR" => &mut increments,
            _ => break,
        } = true;
        rest = after;
    }
    let (pairs @ [[first_score, first_member], ..], []) = rest.as_chunks::<2>() else {
        return Err(syntax());
    };
    let ScoreConditions { absent, present, greater, less } = conditions;
    if absent && present {
        return Err(Reply::error("XX and NX options at the same time are not compatible"));
    }
    if absent && (greater || less) || greater && less {
        return Err(Reply::error("GT, LT, and/or NX options at the same time are not compatible"));
    }
    if increments {
        if pairs.len() > 1 {
            return Err(Reply::error("INCR option supports a single increment-element pair"));
        }
        let (member, by) = (first_member.clone(), Increment::Score(score(first_score)?));
        let command = Command::Increment { data_type: SortedSet, member, by, conditions };
        return Plan::standard(settings, &arguments[1], command);
    }
    let members =
        pairs.iter().map(|[given, member]| Ok((member.clone(), Content::Score(score(given)?))));
    let members = members.collect::<Result<_, Reply>>()?;
    let command = Command::Put { data_type: SortedSet, members, conditions, beside: false };
    Plan::new(settings, &arguments[1], command, move |result, _| match result {
        CommandResult::Written { added, changed } if counts_changes => {
            Reply::Number((added + changed) as i64)
        }
        other => standard(other),
    })
}

/// `ZRANK key member [WITHSCORE]` and `ZREVRANK`
pub fn zrank(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let reverse = arguments[0].eq_ignore_ascii_case(b"ZREVRANK");
    let command = Command::Rank { member: arguments[2].clone(), reverse };
    match &arguments[3..] {
        [] => Plan::standard(settings, &arguments[1], command),
        [option] if option.eq_ignore_ascii_case(b"WITHSCORE") => {
            Plan::new(settings, &arguments[1], command, |result, _| match result {
                CommandResult::Rank(Some((rank, score))) => {
                    Reply::Array(vec![Reply::Number(rank as i64), Reply::Double(score)])
                }
                _ => Reply::NullArray,
            })
        }
        _ => Err(syntax()),
    }
}

/// What the two ends of a range are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Name,
}

impl By {
    /// The kind of range that a command's name, in capitals, implies.
    fn of(name: &str) -> Self {
        match name {
            _ if name.contains("LEX") => By::Name,
            _ if name.ends_with("SCORE") || name == "ZCOUNT" => By::Score,
            _ => By::Rank,
        }
    }

    fn range(self, min: &Bytes, max: &Bytes) -> Result<Range, Reply> {
        Ok(match self {
            By::Rank => Range::Ranks(number(min)?, number(max)?),
            By::Score => Range::Scores(score_bound(min)?, score_bound(max)?),
            By::Name => Range::Names(name_bound(min)?, name_bound(max)?),
        })
    }
}

fn score_bound(argument: &[u8]) -> Result<Bound<Score>, Reply> {
    let bound = match argument.strip_prefix(b"(") {
        Some(rest) => Score::parse(rest).map(Bound::Excluded),
        None => Score::parse(argument).map(Bound::Included),
    };
    bound.ok_or_else(|| Reply::error("min or max is not a float"))
}

fn name_bound(argument: &Bytes) -> Result<Bound<Bytes>, Reply> {
    match argument[..] {
        [b'-'] => Ok(Bound::Lowest),
        [b'+'] => Ok(Bound::Highest),
        [b'[', ..] => Ok(Bound::Included(argument.slice(1..))),
        [b'(', ..] => Ok(Bound::Excluded(argument.slice(1..))),
        _ => Err(Reply::error("min or max not valid string range item")),
    }
}

fn name_of(arguments: &Arguments) -> String {
    String::from_utf8_lossy(&arguments[0]).to_ascii_uppercase()
}

/// `ZCOUNT key min max` and `ZLEXCOUNT`
pub fn zcount(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let range = By::of(&name_of(arguments)).range(&arguments[2], &arguments[3])?;
    Plan::standard(settings, &arguments[1], Command::CountRange { range })
}

/// `ZREMRANGEBYRANK key start stop`, `ZREMRANGEBYSCORE` and `ZREMRANGEBYLEX`
pub fn zremrange(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let range = By::of(&name_of(arguments)).range(&arguments[2], &arguments[3])?;
    Plan::standard(settings, &arguments[1], Command::RemoveRange { range })
}

/// `ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`, and the
/// commands whose names stand for these options, such as `ZREVRANGEBYSCORE`
pub fn zrange(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let name = name_of(arguments);
    let (mut by, mut reverse, is_general) =
        (By::of(&name), name.starts_with("ZREV"), name == "ZRANGE");
    let (mut layout, mut offset, mut count) = (Layout::Names, 0, -1);
    let mut options = Options::from(arguments, 4);
    while let Some(option) = options.next() {
        match option.as_str() {
            "WITHSCORES" => layout = Layout::Pairs,
            "LIMIT" => {
                let given = (options.value()?, options.value()?);
                (offset, count) = (number(given.0)?, number(given.1)?);
            }
            "REV" if is_general && !reverse => reverse = true,
            "BYSCORE" if is_general && by == By::Rank => by = By::Score,
            "BYLEX" if is_general && by == By::Rank => by = By::Name,
            _ => return Err(syntax()),
        }
    }
    if by == By::Rank && count != -1 {
        return Err(Reply::error(
            "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if by == By::Name && layout == Layout::Pairs {
        return Err(Reply::error(
            "syntax error, WITHSCORES not supported in combination with BYLEX",
        ));
    }
    let range = match reverse && by != By::Rank {
        true => by.range(&arguments[3], &arguments[2])?,
        false => by.range(&arguments[2], &arguments[3])?,
    };
    // As in Redis, a negative offset skips everything, and a negative count sets no limit.
    let skip = if by == By::Rank { 0 } else { u64::try_from(offset).unwrap_or(u64::MAX) };
    let command =
        Command::Range { range, reverse, after: None, skip, limit: u64::try_from(count).ok() };
    Plan::list(settings, &arguments[1], command, layout)
}
