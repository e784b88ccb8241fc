//! `RD.LEASE`, which acquires, renews, releases and inspects a lease.
//!
//! Invariant: each command is a serial operation of its own, also in a transaction, and scripts
//! cannot call it. Two acquisitions in one operation would get the same fencing number.

use ringdove_protocol::wire::{Command, CommandResult, LeaseCommand, LeaseInfo, NAME_BYTES_MAX};

use super::InBucket;
use crate::commands::times::signed;
use crate::parse::Arguments;
use crate::plan::fetch;
use crate::reply::Reply;
use crate::step::{EXCERPT_BYTES, Settings, Step, StepResult, excerpt, number, text, wrong_arity};

/// `RD.LEASE ACQUIRE key ttl-ms [holder] | RENEW key fence ttl-ms | RELEASE key fence |
/// INSPECT key`, each followed by `[BUCKET name]`
pub fn lease(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let in_bucket = InBucket::of("RD.LEASE", settings, arguments)?;
    let what = String::from_utf8_lossy(excerpt(&arguments[1], EXCERPT_BYTES));
    let command = match (what.to_ascii_uppercase().as_str(), &in_bucket.arguments[3..]) {
        ("ACQUIRE", [ttl, name @ ..]) if name.len() <= 1 => {
            let holder = name.first().map_or_else(|| Ok(settings.writer()), |it| holder(it))?;
            // A Redis client cannot say that it repeats an attempt, so each has a new ID. Its size
            // tells a lease from a text that reads like one.
            let id = settings.next_operation() as u64 | 1 << 63;
            LeaseCommand::Acquire { holder, ttl_ms: ttl_ms(ttl, settings)?, id }
        }
        ("RENEW", [held, ttl]) => {
            LeaseCommand::Renew { fence: fence(held)?, ttl_ms: ttl_ms(ttl, settings)? }
        }
        ("RELEASE", [held]) => LeaseCommand::Release { fence: fence(held)? },
        ("INSPECT", []) => LeaseCommand::Inspect,
        ("ACQUIRE" | "RENEW" | "RELEASE" | "INSPECT", _) => {
            return Err(wrong_arity(&format!("rd.lease|{what}")));
        }
        _ => {
            let known = "use ACQUIRE, RENEW, RELEASE or INSPECT";
            return Err(Reply::error(format!("unknown subcommand '{what}'; {known}")));
        }
    };
    let key = in_bucket.key(2)?;
    fetch(settings, &key, vec![Command::Lease(command.clone())], move |mut results, _| {
        let Some(CommandResult::Lease { is_done, lease }) = results.pop() else {
            return Err(Reply::misfit());
        };
        Ok(Step::Done(match command {
            LeaseCommand::Acquire { .. } => {
                lease.filter(|_| is_done).map_or(Reply::Null, |it| Reply::Number(signed(it.fence)))
            }
            LeaseCommand::Renew { .. } | LeaseCommand::Release { .. } => {
                Reply::Number(is_done.into())
            }
            LeaseCommand::Inspect => lease.map_or(Reply::NullArray, shown),
        }))
    })
}

fn shown(lease: LeaseInfo) -> Reply {
    Reply::map([
        ("fence", Reply::Number(signed(lease.fence))),
        ("holder", Reply::text(lease.holder)),
        ("remaining_ms", lease.remaining_ms.map_or(Reply::Null, |ms| Reply::Number(signed(ms)))),
    ])
}

fn holder(argument: &[u8]) -> Result<String, Reply> {
    if argument.len() > NAME_BYTES_MAX {
        return Err(Reply::error(format!("a holder's name has at most {NAME_BYTES_MAX} bytes")));
    }
    Ok(text(argument)?.to_owned())
}

fn fence(argument: &[u8]) -> Result<u64, Reply> {
    u64::try_from(number(argument)?).map_err(|_| Reply::error("a fencing number is not negative"))
}

/// A TTL, with the limits that `SET` has for `PX`.
fn ttl_ms(argument: &[u8], settings: &Settings) -> Result<u64, Reply> {
    let ttl_ms = number(argument)?;
    let is_valid = ttl_ms > 0 && ttl_ms.checked_add(signed(settings.now_ms)).is_some();
    let invalid = || Reply::error("invalid expire time in 'rd.lease' command");
    is_valid.then_some(ttl_ms.unsigned_abs()).ok_or_else(invalid)
}
