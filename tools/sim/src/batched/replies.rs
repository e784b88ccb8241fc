//! Translates a Redis reply, and what was observed beside it, into the response that the checkers
//! know from requests.

use bytes::Bytes;
use ringdove_protocol::causality::{Actor, Dot, Value};
use ringdove_protocol::types::{Content, DataType, Score};
use ringdove_protocol::wire::{
    Command, CommandError, CommandResult, Frame, GetReply, Member, Request, Response, Results,
};
use ringdove_resp::SourceReply;

use super::commands::commands_of;
use crate::calls::is_call;

/// A reply that its command cannot have.
pub(super) struct Misfit;

/// The response to a request. It is `None` for a read of which too little was observed.
pub(super) fn response(
    request: &Frame<Request>,
    observed: &Response,
    reply: &SourceReply,
) -> Result<Option<Response>, Misfit> {
    match observed {
        Response::PutReply(_) if reply.text().is_some_and(|it| it == "OK") => {
            Ok(Some(observed.clone()))
        }
        Response::GetReply(got) => read(request, got.clone(), reply),
        Response::Results(results) => {
            let deed = commands_of(&request.message).and_then(|it| it.commands.last());
            let Some(deed) = deed else {
                // A plain read has results only if it has met a collection.
                return is_wrong_type(reply).then(|| Some(observed.clone())).ok_or(Misfit);
            };
            let mut results = results.clone();
            let is_judged = deed.writes() || !results.results.is_empty();
            results.results.push(result(deed, &results, reply)?);
            Ok(is_judged.then_some(Response::Results(results)))
        }
        _ => Err(Misfit),
    }
}

/// The response to a plain read.
fn read(
    request: &Frame<Request>,
    mut got: GetReply,
    reply: &SourceReply,
) -> Result<Option<Response>, Misfit> {
    match (reply, &mut got.values[..]) {
        (SourceReply::Null, _) => got.values.clear(),
        (SourceReply::Text(bytes), [(_, value)]) => value.bytes = bytes.clone(),
        // A key with subkeys is read by a command, which shows no dot. Only calls need none.
        (SourceReply::Text(_), _) if !is_call(request.request) => return Ok(None),
        (SourceReply::Text(bytes), _) => {
            let value = Value { bytes: bytes.clone(), ..Value::default() };
            got.values = vec![(Dot::new(Actor::new(1, 0), 1), value)];
        }
        _ => return Err(Misfit),
    }
    Ok(Some(Response::GetReply(got)))
}

fn is_wrong_type(reply: &SourceReply) -> bool {
    matches!(reply, SourceReply::Error(why) if why.starts_with("WRONGTYPE "))
}

/// The result of a call's deed.
fn result(deed: &Command, reads: &Results, reply: &SourceReply) -> Result<CommandResult, Misfit> {
    if is_wrong_type(reply) {
        // The error does not name the type that it has met.
        let found = match reads.results.first() {
            Some(CommandResult::Description(Some(about))) => about.data_type,
            _ => DataType::String,
        };
        return Ok(CommandResult::Error(CommandError::WrongType(found)));
    }
    let count = || reply.number().and_then(|it| u64::try_from(it).ok()).ok_or(Misfit);
    Ok(match deed {
        Command::Get { .. } if *reply == SourceReply::Null => CommandResult::Content(None),
        Command::Get { .. } => CommandResult::Content(Some(content(DataType::String, reply)?)),
        Command::Increment { data_type, .. } => {
            CommandResult::Content(Some(content(*data_type, reply)?))
        }
        Command::Scan { data_type, .. } => {
            CommandResult::Members { members: members(*data_type, reply)?, next: None }
        }
        Command::Range { .. } => {
            CommandResult::Members { members: members(DataType::SortedSet, reply)?, next: None }
        }
        // The reply does not count changed members, and no checker does.
        Command::Put { .. } => CommandResult::Written { added: count()?, changed: 0 },
        Command::Remove { .. } | Command::Delete | Command::Expire { .. } => {
            CommandResult::Count(count()?)
        }
        _ => return Err(Misfit),
    })
}

fn content(data_type: DataType, reply: &SourceReply) -> Result<Content, Misfit> {
    let text = match reply {
        SourceReply::Text(text) => text.clone(),
        SourceReply::Number(number) => Bytes::from(number.to_string()),
        _ => return Err(Misfit),
    };
    match data_type {
        DataType::SortedSet => Score::parse(&text).map(Content::Score).ok_or(Misfit),
        _ => Ok(Content::Bytes(text)),
    }
}

fn members(data_type: DataType, reply: &SourceReply) -> Result<Vec<Member>, Misfit> {
    let SourceReply::Array(elements) = reply else { return Err(Misfit) };
    let member = |elements: &[SourceReply]| match (elements, data_type) {
        ([SourceReply::Text(name)], DataType::Set) => Ok((name.clone(), Content::EMPTY)),
        ([SourceReply::Text(name), value], _) => Ok((name.clone(), content(data_type, value)?)),
        _ => Err(Misfit),
    };
    elements.chunks(if data_type == DataType::Set { 1 } else { 2 }).map(member).collect()
}
