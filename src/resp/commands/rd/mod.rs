//! The `RD.` commands, which expose what Redis lacks: siblings, causal contexts, consistency levels
//! and buckets. `RD.WATCH` is in `watch`, and `RD.LEASE` in `leases`.

mod bucket_option;
pub mod leases;
pub mod watch;

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::wire::{
    Answer, Basis, GetReply, Level, PutReply, Question, Request, Response,
};

use self::bucket_option::InBucket;
pub use self::bucket_option::{named_bucket, names_serial_bucket};
use super::expire::with_expiry;
use super::times::{Expiry, ExpiryOption, signed};
use crate::parse::Arguments;
use crate::plan::confirm_if_watched;
use crate::reply::Reply;
use crate::step::{
    Options, Settings, Step, StepResult, number, read, refusal, syntax, text, written,
};

/// `RD.GET key [BUCKET name] [LEVEL level] [LOCAL] [AVAILABLE]`: all values, and the context with
/// which a write replaces exactly these.
pub fn get(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let command = InBucket::of("RD.GET", settings, arguments)?;
    let key = command.key(1)?;
    let mut chosen = settings.reading();
    let mut options = Options::from(&command.arguments, 2);
    while let Some(option) = options.next() {
        match option.as_str() {
            "LEVEL" => chosen.level = level(options.value()?)?,
            "LOCAL" => chosen.local = true,
            "AVAILABLE" => chosen.available = true,
            _ => return Err(syntax()),
        }
    }
    Ok(Step::Ask(
        settings.get_at(key.clone(), chosen),
        Box::new(move |answer, settings| {
            let got = read(answer)?;
            confirm_if_watched(settings, &key, got.version(), shown(&got))
        }),
    ))
}

fn shown(got: &GetReply) -> Reply {
    let fields = [
        ("context", Reply::text(BASE64URL_NOPAD.encode(&got.context))),
        ("values", Reply::Array(got.values.iter().map(value_shown).collect())),
        ("omitted", Reply::Number(got.omitted.into())),
        ("answered", Reply::Number(got.answered.into())),
    ];
    marked(fields, got.is_short())
}

/// A map of these fields, and of `short` if the request fell short of its level.
pub fn marked(fields: impl IntoIterator<Item = (&'static str, Reply)>, is_short: bool) -> Reply {
    let fields = fields.into_iter().chain(is_short.then_some(("short", Reply::Number(1))));
    Reply::Map(fields.map(|(name, value)| (Reply::text(name), value)).collect())
}

/// A value with the facts about its write.
pub fn value_shown((dot, value): &(Dot, Value)) -> Reply {
    Reply::map([
        ("value", Reply::Bulk(value.bytes.clone())),
        ("dot", Reply::text(dot.to_string())),
        ("written_by", Reply::text(value.meta.writer.clone())),
        ("written_at_ms", Reply::Number(value.meta.stamp as i64)),
        (
            "expires_at_ms",
            value.meta.expires_at().map_or(Reply::Null, |at| Reply::Number(signed(at))),
        ),
    ])
}

/// `RD.SET key value [BUCKET name] [CONTEXT context | BLIND] [LEVEL level] [STRICT] [LOCAL]
/// [AVAILABLE] [EX | PX | EXAT | PXAT time]`
pub fn set(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let command = InBucket::of("RD.SET", settings, arguments)?;
    write(settings, &command, Some(arguments[2].clone()), 3)
}

/// `RD.DEL key [BUCKET name] [CONTEXT context] [LEVEL level] [STRICT] [LOCAL] [AVAILABLE]`
pub fn del(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let command = InBucket::of("RD.DEL", settings, arguments)?;
    write(settings, &command, None, 2)
}

fn write(
    settings: &mut Settings,
    command: &InBucket,
    value: Option<Bytes>,
    from: usize,
) -> StepResult {
    let arguments = &command.arguments;
    let key = command.key(1)?;
    let (mut basis, mut chosen) = (Basis::Overwrite, settings.write);
    let mut expiry = Expiry::Never;
    let mut options = Options::from(arguments, from);
    while let Some(option) = options.next() {
        match option.as_str() {
            "CONTEXT" if basis == Basis::Overwrite => basis = context(options.value()?)?,
            "BLIND" if basis == Basis::Overwrite => basis = Basis::Blind,
            "LEVEL" => chosen.level = level(options.value()?)?,
            "STRICT" => chosen.strict = true,
            "LOCAL" => chosen.local = true,
            "AVAILABLE" => chosen.available = true,
            "EX" | "PX" | "EXAT" | "PXAT" if value.is_some() => {
                let time = ExpiryOption::timed(&option, || options.value())?;
                expiry = time.expiry(&arguments[0], settings.now_ms)?;
            }
            _ => return Err(syntax()),
        }
    }
    let put = settings.put_at(key, value, basis, chosen);
    let put = with_expiry(put, expiry, None, settings.now_ms)?;
    Ok(Step::Ask(put, Box::new(|answer, _| Ok(Step::Done(outcome(&written(answer)?))))))
}

fn outcome(reply: &PutReply) -> Reply {
    let fields = [
        ("context", Reply::text(BASE64URL_NOPAD.encode(&reply.context))),
        ("dot", reply.dot.map_or(Reply::Null, |dot| Reply::text(dot.to_string()))),
        ("siblings", Reply::Number(reply.siblings.into())),
        ("owners", Reply::Number(reply.owners.into())),
        ("fallbacks", Reply::Number(reply.fallbacks.into())),
    ];
    marked(fields, reply.is_short())
}

fn context(argument: &Bytes) -> Result<Basis, Reply> {
    let token = BASE64URL_NOPAD.decode(argument);
    let token =
        token.map_err(|_| Reply::error("the context is not one that RD.GET has returned"))?;
    Ok(Basis::Context(token.into()))
}

/// A level, or `None` for `DEFAULT`, which leaves it to the bucket's policy.
fn level(argument: &Bytes) -> Result<Option<Level>, Reply> {
    match text(argument)?.to_ascii_lowercase().as_str() {
        "default" => Ok(None),
        named => named.parse().map(Some).map_err(Reply::error),
    }
}

fn switch(argument: &Bytes) -> Result<bool, Reply> {
    ringdove_protocol::switch::parse(&String::from_utf8_lossy(argument)).map_err(Reply::error)
}

/// `RD.SIBLINGS [BUCKET name] [LIMIT count] [AVAILABLE] [FINAL]`: the keys with several values, and how
/// many each has. The reply has no room for a warning, so `FINAL` asks for an error while any member
/// is down or catching up.
pub fn siblings(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let InBucket { bucket, arguments } = InBucket::of("RD.SIBLINGS", settings, arguments)?;
    let mut options = Options::from(&arguments, 1);
    let mut limit = 100;
    let mut must_be_final = false;
    let policy = settings.ring.as_ref().and_then(|(ring, _)| ring.policies.of(&bucket));
    let mut is_available = settings.write.available || policy.is_some_and(|it| it.available);
    while let Some(option) = options.next() {
        match option.as_str() {
            "LIMIT" => limit = u32::try_from(number(options.value()?)?).map_err(|_| syntax())?,
            "AVAILABLE" => is_available = true,
            "FINAL" => must_be_final = true,
            _ => return Err(syntax()),
        }
    }
    let question = Request::Question(Question::Siblings { bucket: Some(bucket), limit });
    Ok(Step::Ask(
        question,
        Box::new(move |answer, _| {
            let Response::Answer(Answer::Siblings(list)) = answer else {
                return Err(refusal(answer));
            };
            if must_be_final && !list.missing.is_empty() {
                return Err(Reply::Error(format!(
                    "TRYAGAIN the list of conflicts is not final, because members are catching up \
                     or do not answer: {}",
                    list.missing.join(", ")
                )));
            }
            if list.lacks_quorum && !is_available {
                return Err(super::scan::incomplete(&list.missing));
            }
            let keys = list.keys.into_iter();
            let keys = keys
                .map(|line| (Reply::Bulk(line.key.into()), Reply::Number(line.siblings.into())));
            Ok(Step::Done(Reply::Map(keys.collect())))
        }),
    ))
}

/// `RD.LEVEL [READ | WRITE one | default] [LOCAL | AVAILABLE yes | no]`: weakens the requests of this
/// connection, and returns its levels and options with what the bucket's policy adds.
///
/// A client library loses this state when it reconnects, so no promise may depend on it.
pub fn levels(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let only_weakens = || {
        Reply::error(
            "RD.LEVEL can only weaken a connection, because a reconnect would undo it; use the level \
             ONE or DEFAULT, and set others in the bucket's policy",
        )
    };
    let weakest = |value: &Bytes| match level(value) {
        Ok(named @ (None | Some(Level::One | Level::Count(1)))) => Ok(named),
        Ok(Some(_)) | Err(_) => Err(only_weakens()),
    };
    let (mut read, mut write) = (settings.read, settings.write);
    let mut options = Options::from(arguments, 1);
    while let Some(option) = options.next() {
        let value = options.value()?;
        match option.as_str() {
            "READ" => read = weakest(value)?,
            "WRITE" => write.level = weakest(value)?,
            "STRICT" => return Err(only_weakens()),
            "LOCAL" => write.local = switch(value)?,
            "AVAILABLE" => write.available = switch(value)?,
            _ => return Err(syntax()),
        }
    }
    (settings.read, settings.write) = (read, write);
    let policy = settings.policy();
    let applies = read.is_none() || write.level.is_none();
    let shown = |on: bool| Reply::text(if on { "yes" } else { "no" });
    let levels = [
        ("read", Reply::text(read.unwrap_or(policy.read_level).to_string())),
        ("write", Reply::text(write.level.unwrap_or(policy.write_level).to_string())),
        ("strict", shown(write.level.is_none() && policy.strict)),
    ];
    let options = [
        ("local", write.local || applies && policy.local),
        ("available", write.available || applies && policy.available),
    ];
    // Options that are off are left out.
    let options = options.into_iter().filter(|(_, on)| *on).map(|(name, on)| (name, shown(on)));
    Ok(Step::Done(marked(levels.into_iter().chain(options), false)))
}
