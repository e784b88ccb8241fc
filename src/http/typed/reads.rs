//! The commands for a GET of a counter, of one member, of a page of members, or of a key's type.

use bytes::Bytes;
use hyper::HeaderMap;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Command, Commands, ListCommand};

use super::fields::{self, invalid};
use super::{Shape, TypedRequest, Wanted};
use crate::http::headers::{self, CONTEXT, FLOOR};
use crate::http::problem::Problem;
use crate::http::query::Query;

/// How many members a page has if the client names no number.
const DEFAULT_LIMIT: u32 = 100;
/// The most members in a page, whatever limit the client asks for.
const LIMIT_MAX: u32 = 1_000;

/// The request for a key of this shape, or without one for the key's type.
pub(crate) fn request(
    shape: Option<Shape>,
    key: Key,
    mut query: Query,
    headers: &HeaderMap,
) -> Result<TypedRequest, Problem> {
    headers::check_known(headers)?;
    if let Some(name) = [CONTEXT, FLOOR].into_iter().find(|name| headers.contains_key(name)) {
        let hint = "to see your own writes, write and read at quorum";
        return Err(invalid(format!("this path takes no {name}"), hint));
    }
    let (wanted, mut commands) = match shape {
        None => (Wanted::Type, Vec::new()),
        Some(shape @ Shape::Counter) => {
            (Wanted::Counter, explained(Command::GET, shape, Bytes::new(), &mut query)?)
        }
        Some(Shape::List) => page(Shape::List, &mut query)?,
        Some(shape) => match bytes("name", &mut query)? {
            Some(name) => (Wanted::Member(name.clone()), member(shape, name, &mut query)?),
            None => page(shape, &mut query)?,
        },
    };
    let is_serial = query.serial()?;
    let (chosen, timeout_ms) = (query.reading()?, query.timeout()?);
    query.end()?;
    // Only the first result is sure to have room for a large value, so this command comes last.
    commands.push(Command::Describe);
    let mut commands = Commands::new(commands, chosen.sent_level(), "");
    commands.is_serial |= is_serial;
    let shape = shape.unwrap_or(Shape::Counter);
    // A read writes too, when it deletes what has expired.
    Ok(TypedRequest { key, shape, wanted, commands, read: chosen.level, write: chosen, timeout_ms })
}

fn bytes(name: &str, query: &mut Query) -> Result<Option<Bytes>, Problem> {
    fields::bytes(name, query.take(name), query.take(&format!("{name}_base64")))
}

/// A command, and the one that explains its result if the client asks for that.
fn explained(
    command: Command,
    shape: Shape,
    member: Bytes,
    query: &mut Query,
) -> Result<Vec<Command>, Problem> {
    let explain = Command::Explain { data_type: shape.data_type(), member };
    Ok([command].into_iter().chain(query.switch("explain")?.then_some(explain)).collect())
}

fn member(shape: Shape, name: Bytes, query: &mut Query) -> Result<Vec<Command>, Problem> {
    if ["after", "limit", "range", "min", "max"].iter().any(|other| query.take(other).is_some()) {
        return Err(invalid(
            "?name reads one member, so it takes no page or range",
            "leave one out",
        ));
    }
    let (data_type, member) = (shape.data_type(), name.clone());
    let command = match shape {
        Shape::Sorted => Command::Rank { member, reverse: query.switch("reverse")? },
        _ => Command::Lookup { data_type, members: vec![member], contents: true },
    };
    explained(command, shape, name, query)
}

fn page(shape: Shape, query: &mut Query) -> Result<(Wanted, Vec<Command>), Problem> {
    if query.switch("explain")? {
        return Err(invalid("?explain is about one member", "add ?name"));
    }
    let limit = query.number("limit", DEFAULT_LIMIT)?.min(LIMIT_MAX);
    if limit == 0 {
        return Err(invalid(
            "?limit is 0",
            "ask for at least one member; `count` has their number",
        ));
    }
    let after = query.take("after").filter(|text| !text.is_empty());
    let foreign = || invalid("?after is not a cursor of this path", "send the `next` of an answer");
    if shape == Shape::List {
        let first = after.map_or(Ok(0), |it| it.parse::<u32>().map_err(|_| foreign()))?;
        let start = i64::from(first);
        let range = ListCommand::Range { start, stop: start + i64::from(limit) - 1, from: None };
        return Ok((Wanted::Elements(first.into()), vec![Command::List(range)]));
    }
    let commands = if shape == Shape::Sorted {
        let kind = query.take("range");
        let range = fields::range(kind.as_deref(), bytes("min", query)?, bytes("max", query)?)?;
        let after = after.map(|it| fields::position_of(&it).ok_or_else(foreign)).transpose()?;
        // One more member tells whether there is a next page.
        let (reverse, limit) = (query.switch("reverse")?, Some(u64::from(limit) + 1));
        let list = Command::Range { range: range.clone(), reverse, after, skip: 0, limit };
        vec![list, Command::CountRange { range }]
    } else {
        let cursor = after.map_or(Ok(0), |text| text.parse().map_err(|_| foreign()))?;
        let data_type = shape.data_type();
        vec![Command::Scan { data_type, cursor, limit: Some(limit), contents: true }]
    };
    Ok((Wanted::Page(limit as usize), commands))
}
