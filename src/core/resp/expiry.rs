//! Commands about the time at which a value expires.
//!
//! `EXPIRE` and its relatives write the value again with another TTL, because a value never changes.
//! Not here: the syntax of times and conditions (`times`).

use bytes::Bytes;

use super::parse::Arguments;
use super::reply::Reply;
use super::step::{Begun, Options, Settings, Step, get, newest, read, value, written};
use super::times::{Conditions, Expiry, ExpiryOption, Unit, signed};
use crate::causality::Meta;
use crate::key::Key;
use crate::wire::{Basis, GetReply, Message, Put, check_writer, with_ttl};

/// The write with its TTL. `old` describes the value before it. With a deadline in the past it deletes.
pub fn with_expiry(
    put: Put,
    expiry: Expiry,
    old: Option<&Meta>,
    now_ms: u64,
) -> Result<Message, Reply> {
    let deadline = match expiry {
        Expiry::Never => None,
        Expiry::Kept => old.and_then(Meta::expires_at).map(signed),
        Expiry::At(at) => Some(at),
    };
    let put = match deadline.map(|at| at.saturating_sub(signed(now_ms))) {
        None => put,
        // A blind write replaces nothing, so it cannot be a delete.
        Some(..=0) if put.basis != Basis::Blind => Put { value: None, ..put },
        Some(ms) => with_ttl(put, ms.max(1).unsigned_abs()),
    };
    check_writer(&put).map_err(Reply::error)?;
    Ok(Message::Put(put))
}

/// The time until a key's value expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Left {
    /// There is no value.
    NoKey,
    /// It does not expire.
    Endless,
    /// Milliseconds since 1970.
    At(u64),
}

impl Left {
    fn of(got: &GetReply) -> Result<Self, Reply> {
        Ok(match newest(got)?.map(|(_, value)| value.meta.expires_at()) {
            None => Left::NoKey,
            Some(None) => Left::Endless,
            Some(Some(at)) => Left::At(at),
        })
    }
}

/// `TTL key`, `PTTL key`, `EXPIRETIME key`, `PEXPIRETIME key`
pub fn ttl(settings: &mut Settings, arguments: &Arguments) -> Begun {
    let get = settings.get(&arguments[1])?;
    let unit = Unit::of_command(&arguments[0]);
    Ok(Step::Ask(
        get,
        Box::new(move |answer, settings| {
            Ok(Step::Done(Reply::Number(match Left::of(&read(answer)?)? {
                Left::NoKey => -2,
                Left::Endless => -1,
                Left::At(at) => unit.report(at, settings.now_ms),
            })))
        }),
    ))
}

/// `EXPIRE key seconds [NX | XX] [GT | LT]`, `PEXPIRE`, `EXPIREAT`, `PEXPIREAT`
pub fn expire(settings: &mut Settings, arguments: &Arguments) -> Begun {
    let (name, conditions) = (&arguments[0], Conditions::parse(&arguments[3..])?);
    let at = Unit::of_command(name).deadline(&arguments[2], name, settings.now_ms)?;
    rewrite(settings, &arguments[1], move |old| conditions.hold(old, at).then_some(Expiry::At(at)))
}

/// `PERSIST key`
pub fn persist(settings: &mut Settings, arguments: &Arguments) -> Begun {
    rewrite(settings, &arguments[1], |old| old.map(|_| Expiry::Never))
}

/// Writes a key's value again with the expiry that `choose` returns for its old deadline.
/// The reply is 1, or 0 if nothing changes.
fn rewrite(
    settings: &mut Settings,
    name: &Bytes,
    choose: impl FnOnce(Option<u64>) -> Option<Expiry> + Send + 'static,
) -> Begun {
    let (key, get) = (settings.key(name)?, settings.get(name)?);
    Ok(Step::Ask(
        get,
        Box::new(move |answer, settings| {
            let got = read(answer)?;
            let expiry = newest(&got)?.and_then(|(_, value)| choose(value.meta.expires_at()));
            let Some(expiry) = expiry else { return Ok(Step::Done(Reply::Number(0))) };
            again(settings, key, got, expiry, Reply::Number(1))
        }),
    ))
}

/// Writes all values of a key once more, with another TTL, and then replies. A deadline in the past deletes them.
///
/// The newest value comes last and replaces those that were read. So it stays the newest, and none is lost in between.
fn again(settings: &mut Settings, key: Key, got: GetReply, expiry: Expiry, reply: Reply) -> Begun {
    let is_over = expiry.is_past(settings.now_ms);
    let newest = newest(&got)?.map(|(dot, value)| (*dot, value.bytes.clone()));
    let others = got
        .values
        .iter()
        .filter(|(dot, _)| !is_over && newest.as_ref().is_some_and(|(newest, _)| newest != dot));
    let mut beside = Vec::new();
    for (_, value) in others {
        let put = settings.put(key.clone(), Some(value.bytes.clone()), Basis::Blind);
        beside.push(with_expiry(put, expiry, None, settings.now_ms)?);
    }
    Ok(Step::AskAll(
        beside,
        Box::new(move |answers, settings| {
            answers.into_iter().try_for_each(|answer| written(answer).map(drop))?;
            let value = newest.map(|(_, bytes)| bytes).filter(|_| !is_over);
            let expiry = if value.is_some() { expiry } else { Expiry::Never };
            let put = settings.put(key, value, Basis::Context(got.context));
            let put = with_expiry(put, expiry, None, settings.now_ms)?;
            Ok(Step::Ask(put, Box::new(|answer, _| written(answer).map(|_| Step::Done(reply)))))
        }),
    ))
}

/// `GETEX key [EX | PX | EXAT | PXAT time | PERSIST]`
pub fn getex(settings: &mut Settings, arguments: &Arguments) -> Begun {
    let mut options = Options::from(arguments, 2);
    let mut chosen = None;
    while let Some(option) = options.next() {
        match option.as_str() {
            "PERSIST" => ExpiryOption::Persist.choose(&mut chosen)?,
            option => ExpiryOption::timed(option, || options.value())?.choose(&mut chosen)?,
        }
    }
    let Some(chosen) = chosen else { return get(settings, arguments) };
    // Redis reports a wrong time only if the key exists.
    let expiry = chosen.expiry(&arguments[0], settings.now_ms);
    let (key, get) = (settings.key(&arguments[1])?, settings.get(&arguments[1])?);
    Ok(Step::Ask(
        get,
        Box::new(move |answer, settings| {
            let got = read(answer)?;
            let reply = value(&got)?;
            let changes = match Left::of(&got)? {
                Left::NoKey => false,
                Left::Endless => expiry != Ok(Expiry::Never),
                Left::At(_) => true,
            };
            if !changes {
                return Ok(Step::Done(reply));
            }
            again(settings, key, got, expiry?, reply)
        }),
    ))
}
