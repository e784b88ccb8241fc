//! The `RD.` commands, which expose what Redis lacks: siblings, causal contexts, consistency levels
//! and buckets.

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;

use super::expiry::with_expiry;
use super::parse::Arguments;
use super::reply::Reply;
use super::step::{
    Options, Settings, Step, StepResult, number, read, refusal, syntax, text, written,
};
use super::times::{Expiry, ExpiryOption, signed};
use crate::causality::{Dot, Value};
use crate::wire::{Answer, Basis, GetReply, Level, PutReply, Question, Request, Response};

/// `RD.GET key [LEVEL level]`: all values, and the context with which a write replaces exactly
/// these.
pub fn get(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (key, mut read_level) = (settings.key(&arguments[1])?, settings.read);
    let mut options = Options::from(arguments, 2);
    while let Some(option) = options.next() {
        match option.as_str() {
            "LEVEL" => read_level = level(options.value()?)?,
            _ => return Err(syntax()),
        }
    }
    let get = settings.get_at(key, read_level);
    Ok(Step::Ask(get, Box::new(|answer, _| Ok(Step::Done(shown(&read(answer)?))))))
}

fn shown(got: &GetReply) -> Reply {
    Reply::map([
        ("context", Reply::text(BASE64URL_NOPAD.encode(&got.context))),
        ("values", Reply::Array(got.values.iter().map(value_shown).collect())),
        ("omitted", Reply::Number(got.omitted.into())),
        ("answered", Reply::Number(got.answered.into())),
    ])
}

fn value_shown((dot, value): &(Dot, Value)) -> Reply {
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

/// `RD.SET key value [CONTEXT context | BLIND] [LEVEL level] [STRICT] [EX | PX | EXAT | PXAT time]`
pub fn set(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    write(settings, arguments, Some(arguments[2].clone()), 3)
}

/// `RD.DEL key [CONTEXT context] [LEVEL level] [STRICT]`
pub fn del(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    write(settings, arguments, None, 2)
}

fn write(
    settings: &mut Settings,
    arguments: &Arguments,
    value: Option<Bytes>,
    from: usize,
) -> StepResult {
    let key = settings.key(&arguments[1])?;
    let mut put = settings.put(key, value, Basis::Overwrite);
    let mut expiry = Expiry::Never;
    let mut options = Options::from(arguments, from);
    while let Some(option) = options.next() {
        match option.as_str() {
            "CONTEXT" if put.basis == Basis::Overwrite => put.basis = context(options.value()?)?,
            "BLIND" if put.basis == Basis::Overwrite => put.basis = Basis::Blind,
            "LEVEL" => put.level = level(options.value()?)?,
            "STRICT" => put.strict = true,
            "EX" | "PX" | "EXAT" | "PXAT" if put.value.is_some() => {
                let time = ExpiryOption::timed(&option, || options.value())?;
                expiry = time.expiry(&arguments[0], settings.now_ms)?;
            }
            _ => return Err(syntax()),
        }
    }
    let put = with_expiry(put, expiry, None, settings.now_ms)?;
    Ok(Step::Ask(put, Box::new(|answer, _| Ok(Step::Done(outcome(&written(answer)?))))))
}

fn outcome(reply: &PutReply) -> Reply {
    Reply::map([
        ("context", Reply::text(BASE64URL_NOPAD.encode(&reply.context))),
        ("dot", reply.dot.map_or(Reply::Null, |dot| Reply::text(dot.to_string()))),
        ("siblings", Reply::Number(reply.siblings.into())),
        ("owners", Reply::Number(reply.owners.into())),
        ("fallbacks", Reply::Number(reply.fallbacks.into())),
    ])
}

fn context(argument: &Bytes) -> Result<Basis, Reply> {
    let token = BASE64URL_NOPAD.decode(argument);
    let token =
        token.map_err(|_| Reply::error("the context is not one that RD.GET has returned"))?;
    Ok(Basis::Context(token.into()))
}

fn level(argument: &Bytes) -> Result<Level, Reply> {
    text(argument)?.to_ascii_lowercase().parse().map_err(Reply::error)
}

/// `RD.SIBLINGS [LIMIT count]`: the keys of this bucket with several values, and how many each has.
pub fn siblings(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let mut options = Options::from(arguments, 1);
    let mut limit = 100;
    while let Some(option) = options.next() {
        match option.as_str() {
            "LIMIT" => limit = u32::try_from(number(options.value()?)?).map_err(|_| syntax())?,
            _ => return Err(syntax()),
        }
    }
    let bucket = Some(settings.bucket.clone());
    let question = Request::Question(Question::Siblings { bucket, limit });
    Ok(Step::Ask(
        question,
        Box::new(|answer, _| {
            let Response::Answer(Answer::Siblings(list)) = answer else {
                return Err(refusal(answer));
            };
            let keys = list.keys.into_iter();
            let keys = keys
                .map(|line| (Reply::Bulk(line.key.into()), Reply::Number(line.siblings.into())));
            Ok(Step::Done(Reply::Map(keys.collect())))
        }),
    ))
}

/// `RD.LEVEL [READ level] [WRITE level] [STRICT yes | no]`: sets the levels of this connection, and
/// returns them.
pub fn levels(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (mut read, mut write, mut strict) = (settings.read, settings.write, settings.strict);
    let mut options = Options::from(arguments, 1);
    while let Some(option) = options.next() {
        let value = options.value()?;
        match option.as_str() {
            "READ" => read = level(value)?,
            "WRITE" => write = level(value)?,
            "STRICT" => {
                strict = match text(value)?.to_ascii_lowercase().as_str() {
                    "yes" => true,
                    "no" => false,
                    _ => return Err(syntax()),
                }
            }
            _ => return Err(syntax()),
        }
    }
    (settings.read, settings.write, settings.strict) = (read, write, strict);
    Ok(Step::Done(Reply::map([
        ("read", Reply::text(read.to_string())),
        ("write", Reply::text(write.to_string())),
        ("strict", Reply::text(if strict { "yes" } else { "no" })),
    ])))
}

/// `RD.BUCKET [name]`: chooses the bucket of this connection's keys, and returns it.
pub fn bucket(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if let Some(name) = arguments.get(1) {
        let name = text(name)?;
        // Any key will do, because only the bucket's name is being validated.
        crate::key::Key::new(name, b"k").map_err(Reply::error)?;
        settings.bucket = name.to_owned();
    }
    Ok(Step::Done(Reply::text(settings.bucket.clone())))
}
