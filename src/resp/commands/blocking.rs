//! The pops that take from the first of several keys, or that wait for an element.
//!
//! A blocking command alternates between a pop that does not wait and a wait that takes nothing
//! (`shard::watch::blocked`).
//!
//! Invariant: once its client has gone, a command sends no further pop, and the commands that wait
//! behind it do not run.

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::Score;
use ringdove_protocol::wire::{
    Action, Blocked, Command, CommandResult, End, Request, Response, Sources, WAIT_MS_MAX, Watch,
};

use super::list::{end_in, end_named, move_of};
use crate::parse::Arguments;
use crate::plan::{Plan, PlanResult, standard, start};
use crate::reply::Reply;
use crate::step::{Options, Settings, Step, StepResult, and_then, number, refusal, syntax};

/// A pop, as its arguments describe it.
struct Pop {
    /// The first of its keys.
    key: Key,
    command: Command,
    sources: Sources,
    /// Whether the reply lists the elements of its key, as that of `LMPOP` does.
    has_count: bool,
    /// How long it may wait, in milliseconds. With `None` there is no limit.
    timeout_ms: Option<u64>,
}

fn timeout_ms(argument: &[u8], now_ms: u64) -> Result<Option<u64>, Reply> {
    // Redis reads this with `strtold`, which takes hexadecimal numbers too.
    let digits = argument.strip_prefix(b"0x").or_else(|| argument.strip_prefix(b"0X"));
    let digits = digits.filter(|it| it.iter().all(u8::is_ascii_hexdigit));
    let hexadecimal = digits.and_then(|it| u128::from_str_radix(str::from_utf8(it).ok()?, 16).ok());
    let seconds =
        hexadecimal.map(|it| it as f64).or_else(|| Score::parse(argument).map(Score::get));
    let ms = (seconds.ok_or_else(|| Reply::error("timeout is not a float or out of range"))?
        * 1000.0)
        .ceil();
    if ms < 0.0 {
        return Err(Reply::error("timeout is negative"));
    }
    if ms > (i64::MAX as u64 - now_ms) as f64 {
        return Err(Reply::error("timeout is out of range"));
    }
    Ok(Some(ms as u64).filter(|ms| *ms > 0))
}

fn positive(argument: &[u8], name: &str) -> Result<u64, Reply> {
    let given = number(argument).ok().filter(|it| *it > 0).map(i64::unsigned_abs);
    given.ok_or_else(|| Reply::error(format!("{name} should be greater than 0")))
}

/// The keys, the end and the count in `numkeys key [key ...] end [COUNT count]`.
fn counted(arguments: &[Bytes], is_sorted: bool) -> Result<(&[Bytes], End, u64), Reply> {
    let key_count = positive(&arguments[0], "numkeys")? as usize;
    let (keys, rest) = arguments[1..].split_at_checked(key_count).ok_or_else(syntax)?;
    let words = if is_sorted { ["MIN", "MAX"] } else { ["LEFT", "RIGHT"] };
    let end = end_named(rest.first().ok_or_else(syntax)?, words)?;
    let mut count = None;
    let mut options = Options::from(rest, 1);
    while let Some(option) = options.next() {
        if option != "COUNT" || count.is_some() {
            return Err(syntax());
        }
        count = Some(positive(options.value()?, "count")?);
    }
    Ok((keys, end, count.unwrap_or(1)))
}

impl Pop {
    fn parse(settings: &Settings, arguments: &Arguments) -> Result<Self, Reply> {
        let name = arguments[0].to_ascii_uppercase();
        let blocks = name[0] == b'B';
        let name = &name[usize::from(blocks)..];
        let is_sorted = name[0] == b'Z';
        let has_count = name.ends_with(b"MPOP");
        let is_move = matches!(name, b"LMOVE" | b"RPOPLPUSH");
        let last = arguments.len() - 1;
        let (keys, end, count) = match name {
            _ if has_count => counted(&arguments[1 + usize::from(blocks)..], is_sorted)?,
            _ if is_move => (&arguments[1..2], End::Left, 1),
            b"ZPOPMIN" => (&arguments[1..last], End::Left, 1),
            _ => (&arguments[1..last], end_in(name), 1),
        };
        let sources = Sources::new(keys.to_vec(), is_sorted);
        let command = match is_move {
            true => move_of(settings, arguments)?,
            false => {
                Command::PopFirst { sources: sources.clone(), end, count, skips_others: false }
            }
        };
        let timeout = &arguments[if has_count { 1 } else { last }];
        let timeout_ms = if blocks { timeout_ms(timeout, settings.now_ms)? } else { None };
        keys.iter().try_for_each(|key| settings.key(key).map(drop))?;
        Ok(Pop { key: settings.key(&keys[0])?, command, sources, has_count, timeout_ms })
    }

    fn plan(&self, settings: &Settings) -> PlanResult {
        let (has_count, is_sorted) = (self.has_count, self.sources.are_sorted_sets);
        Plan::new(settings, self.key.key(), self.command.clone(), move |result, _| {
            let (key, members) = match result {
                CommandResult::Popped { key, members } => (Reply::Bulk(key), members.into_iter()),
                CommandResult::Unmet(_) => return Reply::NullArray,
                moved => return standard(moved),
            };
            let shown = members.map(|(name, content)| match is_sorted {
                true => vec![Reply::Bulk(name), content.into()],
                false => vec![content.into()],
            });
            Reply::Array(match (has_count, is_sorted) {
                (false, _) => [key].into_iter().chain(shown.flatten()).collect(),
                (true, true) => vec![key, Reply::Array(shown.map(Reply::Array).collect())],
                (true, false) => vec![key, Reply::Array(shown.flatten().collect())],
            })
        })
    }

    /// Pops, and waits if there is nothing. The client has been blocked from `since_ms` on.
    fn attempt(mut self, since_ms: u64, settings: &mut Settings) -> StepResult {
        let popped = start(self.plan(settings)?, settings);
        and_then(popped, settings, move |reply, settings| {
            // The node refuses a pop that waits for room when its client goes.
            if reply.error_code() == Some("TRYAGAIN") {
                return Ok(give_up(reply, settings));
            }
            if !matches!(reply, Reply::Null | Reply::NullArray) {
                return Ok(Step::Done(reply));
            }
            // As in Redis, a key that gets another type meanwhile does not end the wait.
            if let Command::PopFirst { skips_others, .. } = &mut self.command {
                *skips_others = true;
            }
            self.wait(since_ms, settings)
        })
    }

    /// How much longer the command may wait, unless its time is over or its client has gone.
    fn time_left(&self, since_ms: u64, settings: &Settings) -> Option<u64> {
        let end_ms = self.timeout_ms.map_or(u64::MAX, |ms| since_ms.saturating_add(ms));
        end_ms.checked_sub(settings.now_ms).filter(|ms| *ms > 0 && !settings.is_closing)
    }

    fn wait(self, since_ms: u64, settings: &mut Settings) -> StepResult {
        let Some(left_ms) = self.time_left(since_ms, settings) else {
            return Ok(give_up(Reply::NullArray, settings));
        };
        let blocked = Some(Box::new(Blocked { sources: self.sources.clone(), since_ms }));
        let watch = Watch { blocked, ..Watch::new(None, left_ms.min(WAIT_MS_MAX.into()) as u32) };
        settings.held = 0;
        Ok(Step::Ask(
            Request::Operation(settings.operation(self.key.clone(), Action::Watch(watch))),
            Box::new(move |answer, settings| match answer {
                Response::Watched(_) if self.time_left(since_ms, settings).is_none() => {
                    Ok(give_up(Reply::NullArray, settings))
                }
                Response::Watched(_) => self.attempt(since_ms, settings),
                other => Ok(give_up(refusal(other), settings)),
            }),
        ))
    }
}

/// Ends a pop that has taken no element.
fn give_up(reply: Reply, settings: &Settings) -> Step {
    if settings.is_closing { Step::Close(reply) } else { Step::Done(reply) }
}

/// `BLPOP key [key ...] timeout`, `BRPOP`, `BZPOPMIN`, `BZPOPMAX`, `BLMOVE`, `BRPOPLPUSH`, `BLMPOP` and
/// `BZMPOP`
pub fn begin(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    Pop::parse(settings, arguments)?.attempt(settings.now_ms, settings)
}

/// `LMPOP`, `ZMPOP`, and the commands of [`begin`] where they must not wait.
pub fn plan(settings: &Settings, arguments: &Arguments) -> PlanResult {
    Pop::parse(settings, arguments)?.plan(settings)
}
