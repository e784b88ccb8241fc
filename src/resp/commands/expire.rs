//! The commands that read and change a key's TTL.
//!
//! `EXPIRE` and its relatives run their plan (`plan::read_and_write`), or else request a renewal.
//! Both change the TTL of existing values without writing them.
//!
//! Not here: the syntax of times and conditions (`times`), and `GETEX` (`string`).

use ringdove_protocol::causality::Meta;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    self, Action, Basis, Command, Conditions, GetReply, PutReply, Renew, Request, Ttl, Write,
};

use super::times::{Expiry, Unit, conditions_of, signed};
use crate::parse::Arguments;
use crate::plan::{Plan, PlanResult, ReadAndWrite, description, read_first};
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, newest, written};

/// `TTL key`, `PTTL key`, `EXPIRETIME key`, `PEXPIRETIME key`
pub fn ttl(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let unit = Unit::of_command(&arguments[0]);
    read_first(settings, arguments, plan_ttl, move |got, settings| {
        Ok(Step::Done(unit.reply(last_to_expire(&got)?.map(Meta::expires_at), settings.now_ms)))
    })
}

/// The plan of [`ttl`].
pub fn plan_ttl(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let unit = Unit::of_command(&arguments[0]);
    Plan::new(settings, &arguments[1], Command::Describe, move |result, settings| {
        let now_ms = settings.bucket_time_ms.filter(|_| settings.is_serial());
        unit.reply(
            description(&result).map(|about| about.expires_at),
            now_ms.unwrap_or(settings.now_ms),
        )
    })
}

/// `EXPIRE key seconds [NX | XX] [GT | LT]`, `PEXPIRE`, `EXPIREAT`, `PEXPIREAT`
pub fn expire(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    ReadAndWrite { plan: plan_expire, in_two_requests: renew }.start(settings, arguments)
}

fn renew(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (name, conditions) = (&arguments[0], conditions_of(&arguments[3..])?);
    let expiry = Unit::of_command(name).any_expiry(&arguments[2], name, settings.now_ms)?;
    change(settings, arguments, plan_expire, expiry, conditions)
}

/// The plan of [`expire`].
pub fn plan_expire(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (name, conditions) = (&arguments[0], conditions_of(&arguments[3..])?);
    let expiry = Unit::of_command(name).any_expiry(&arguments[2], name, settings.now_ms)?;
    let expiry = sent(expiry, settings);
    Plan::standard(settings, &arguments[1], Command::Expire { expiry, conditions })
}

/// `PERSIST key`
pub fn persist(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    ReadAndWrite { plan: plan_persist, in_two_requests: renew_for_ever }.start(settings, arguments)
}

fn renew_for_ever(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let conditions = Conditions { with_ttl: true, ..Conditions::default() };
    change(settings, arguments, plan_persist, Expiry::Never, conditions)
}

/// The plan of [`persist`].
pub fn plan_persist(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let conditions = Conditions { with_ttl: true, ..Conditions::default() };
    Plan::standard(
        settings,
        &arguments[1],
        Command::Expire { expiry: wire::Expiry::Never, conditions },
    )
}

/// Gives a write its TTL. `old` is the metadata of the previous value, for `KEEPTTL`. A deadline in
/// the past turns the write into a delete.
pub fn with_expiry(
    mut write: Write,
    expiry: Expiry,
    old: Option<&Meta>,
    now_ms: u64,
) -> Result<Request, Reply> {
    let deadline = match expiry {
        Expiry::Never => None,
        Expiry::Kept => old.and_then(Meta::expires_at).map(signed),
        Expiry::At(at) | Expiry::After(at) => Some(at),
    };
    // `KEEPTTL` also keeps the absence of a TTL.
    write.options.no_default_ttl = expiry == Expiry::Kept && old.is_some();
    match deadline.map(|at| (at, at.saturating_sub(signed(now_ms)))) {
        None => {}
        // A blind write replaces nothing, so it cannot be a delete.
        Some((_, ..=0)) if write.put.basis != Basis::Blind => write.put.value = None,
        Some((at, ms)) => {
            write.ttl = Some(match expiry {
                Expiry::After(_) => Ttl::of_ms(ms.max(1).unsigned_abs()),
                _ => Ttl::until(at.max(0).unsigned_abs(), now_ms),
            });
        }
    }
    write.check().map_err(Reply::error)?;
    Ok(Request::Put(write))
}

/// The metadata of the value that expires last. Its deadline is that of the key.
pub fn last_to_expire(got: &GetReply) -> Result<Option<&Meta>, Reply> {
    // This refuses an answer that leaves values out.
    newest(got)?;
    let metas = got.values.iter().map(|(_, value)| &value.meta);
    Ok(metas.max_by_key(|meta| (meta.ttl_ms.is_none(), meta.expires_at())))
}

/// An expiry as a plan sends it. A deadline that has passed on this node becomes 0, so that it
/// has passed on every node, whatever its clock says.
pub(super) fn sent(expiry: Expiry, settings: &Settings) -> wire::Expiry {
    match expiry {
        _ if expiry.is_past(settings.now_ms) => wire::Expiry::At(0),
        Expiry::Never => wire::Expiry::Never,
        Expiry::Kept => wire::Expiry::Kept,
        Expiry::At(at) => wire::Expiry::At(at.unsigned_abs()),
        Expiry::After(at) => wire::Expiry::In(at.unsigned_abs() - settings.now_ms),
    }
}

/// The deadline for a renewal. A deadline that has passed on this node becomes 0, so that it has
/// passed on every node, whatever its clock says.
fn deadline(expiry: Expiry, now_ms: u64) -> Option<u64> {
    match expiry {
        _ if expiry.is_past(now_ms) => Some(0),
        Expiry::At(at) | Expiry::After(at) => Some(at.unsigned_abs()),
        Expiry::Never | Expiry::Kept => None,
    }
}

/// The unconditional renewal that gives values this expiry.
pub(super) fn renewal(expiry: Expiry, settings: &Settings) -> Renew {
    let read = settings.read.unwrap_or_default();
    match expiry {
        Expiry::After(at) if !expiry.is_past(settings.now_ms) => {
            Renew { ttl_ms: Some(at.unsigned_abs() - settings.now_ms), ..Renew::new(None, read) }
        }
        _ => Renew::new(deadline(expiry, settings.now_ms), read),
    }
}

/// Gives a key a new expiry if the conditions hold. The reply is 1, or 0 if nothing changes.
fn change(
    settings: &mut Settings,
    arguments: &Arguments,
    plan: fn(&Settings, &Arguments) -> PlanResult,
    expiry: Expiry,
    conditions: Conditions,
) -> StepResult {
    let key = settings.key(&arguments[1])?;
    let new = deadline(expiry, settings.now_ms);
    let renew = Renew { conditions, ..renewal(expiry, settings) };
    if settings.renews_here(&key) {
        return ask_for(renew, settings, key, |put| Reply::Number(put.dot.is_some().into()));
    }
    // A forwarded renewal may wait on a stalled replica until after the client has moved on. So
    // read first and renew only the values that exist now, which cannot change the TTL of a later
    // write.
    read_first(settings, arguments, plan, move |got, settings| {
        let changes = conditions.hold_for(deadlines(&got)?, new);
        // If the values are gone by now, this command counts as ordered before the write that
        // removed them. A renewal that will change nothing has the replicas confirm what was read.
        let reply = move |put: PutReply| {
            Reply::Number((put.dot.is_some() || changes && put.siblings == 0).into())
        };
        ask_for(Renew { only: got.context, ..renew }, settings, key, reply)
    })
}

/// Requests a renewal, and builds the reply from its answer with `reply`.
pub(super) fn ask_for(
    renew: Renew,
    settings: &mut Settings,
    key: Key,
    reply: impl FnOnce(PutReply) -> Reply + Send + 'static,
) -> StepResult {
    let request = Request::Operation(settings.operation(key, Action::Renew(renew)));
    Ok(Step::Ask(request, Box::new(|answer, _| written(answer).map(reply).map(Step::Done))))
}

/// The deadline of each value of a key.
fn deadlines(got: &GetReply) -> Result<impl Iterator<Item = Option<u64>>, Reply> {
    // This refuses an answer that leaves values out.
    newest(got)?;
    Ok(got.values.iter().map(|(_, value)| value.meta.expires_at()))
}
