//! The commands for a POST, which increments, puts or removes.
//!
//! Invariant: a request has one command that writes, so an error means that nothing was written.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use hyper::HeaderMap;
use ringdove_io::text;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::Content;
use ringdove_protocol::wire::{Command, Commands, Increment, Member};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::fields::{self, bytes, invalid};
use super::{Shape, TypedRequest, Wanted};
use crate::http::content::not_text;
use crate::http::headers::{self, CONTEXT, EXPIRES_AT, FLOOR, IDEMPOTENCY_KEY, TTL};
use crate::http::preconditions::check_unconditional;
use crate::http::problem::Problem;
use crate::http::query::Query;
use crate::http::writes::{ttl_ms, writer};

/// The most bytes of a body. The largest value fits into it in base64.
pub(crate) const BODY_BYTES_MAX: usize = 12 << 20;
/// The most members in a body. Parsed, a short member takes many times the bytes of its JSON.
const MEMBERS_MAX: usize = 10_000;

/// A POST whose head is valid, and whose body has not been read yet.
pub(crate) struct Head(TypedRequest);

/// Reads the query and the headers of a POST.
pub(crate) fn head(
    shape: Shape,
    key: Key,
    mut query: Query,
    headers: &HeaderMap,
) -> Result<Head, Problem> {
    headers::check_known(headers)?;
    check_unconditional(headers)?;
    headers::check_type(headers, &["application/json"])?;
    let refused = [
        (CONTEXT, "leave it out: concurrent writes merge by themselves"),
        (FLOOR, "leave it out: ?r says how many replicas' writes the request sees"),
        (IDEMPOTENCY_KEY, "leave it out, and do not repeat an increment whose outcome is unknown"),
        (EXPIRES_AT, "send ringdove-ttl, or PUT the time to /v1/ttl/BUCKET/KEY afterwards"),
    ];
    if let Some((name, hint)) = refused.into_iter().find(|(name, _)| headers.contains_key(name)) {
        return Err(invalid(format!("a {} takes no {name}", shape.noun()), hint));
    }
    let (read, write, timeout_ms) = (query.level("r")?, query.writing()?, query.timeout()?);
    query.end()?;
    let mut commands = Commands::new(Vec::new(), read.unwrap_or_default(), writer(headers)?);
    commands.default_ttl_ms = headers::text(headers, &TTL)?.as_deref().map(ttl_ms).transpose()?;
    let wanted = Wanted::Outcome;
    Ok(Head(TypedRequest { key, shape, wanted, commands, read, write, timeout_ms }))
}

impl Head {
    /// The request with the command in this body.
    pub(crate) fn with_body(self, body: &[u8]) -> Result<TypedRequest, Problem> {
        let (shape, mut request) = (self.0.shape, self.0);
        let body = text::decode(body).map_err(|why| not_text(&why, "nothing was done"))?;
        let body: Body<'_> = object(&body)
            .map_err(|error| invalid(format!("the body is invalid: {error}"), example(shape)))?;
        request.commands.commands = vec![body.command(shape)?, Command::Describe];
        // A request beyond the limits might not fit into a frame for the node that would refuse it.
        request.commands.check_limits()?;
        Ok(request)
    }
}

fn example(shape: Shape) -> &'static str {
    match shape {
        Shape::Counter => r#"send {"op":"increment","by":1}"#,
        Shape::Map => {
            r#"send {"op":"put","members":[{"name":"tea","value":"2"}]}, {"op":"remove","members":[{"name":"tea"}]} or {"op":"increment","name":"tea","by":1}"#
        }
        Shape::List => unreachable!("a list has no POST"),
        Shape::Set => r#"send {"op":"put","members":[{"name":"tea"}]}, or the same with "remove""#,
        Shape::Sorted => {
            r#"send {"op":"put","members":[{"name":"ann","score":2}]}, {"op":"remove","members":[{"name":"ann"}]}, {"op":"increment","name":"ann","by":1} or {"op":"remove_range","max":2}"#
        }
    }
}

/// Parses a JSON object. serde would also take an array, and match its items to the fields by
/// position.
fn object<'a, T: Deserialize<'a>>(json: &'a str) -> serde_json::Result<T> {
    match json.trim_start().starts_with('{') {
        true => serde_json::from_str(json),
        false => Err(serde_json::Error::custom("expected an object")),
    }
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Op {
    Increment,
    Put,
    Remove,
    RemoveRange,
}

/// A body as clients write it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body<'a> {
    op: Op,
    #[serde(default, borrow, deserialize_with = "members")]
    members: Option<Vec<Item<'a>>>,
    name: Option<String>,
    name_base64: Option<String>,
    by: Option<&'a RawValue>,
    #[serde(rename = "if")]
    conditions: Option<String>,
    range: Option<String>,
    min: Option<&'a RawValue>,
    min_base64: Option<String>,
    max: Option<&'a RawValue>,
    max_base64: Option<String>,
}

/// A member as clients write it, which is also how a page shows it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Item<'a> {
    name: Option<String>,
    name_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    #[serde(borrow)]
    score: Option<&'a RawValue>,
}

fn members<'de, D: Deserializer<'de>>(list: D) -> Result<Option<Vec<Item<'de>>>, D::Error> {
    struct Items;

    impl<'de> Visitor<'de> for Items {
        type Value = Vec<Item<'de>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list of members")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut items = Vec::new();
            while let Some(item) = list.next_element::<&RawValue>()? {
                let number = items.len() + 1;
                if number > MEMBERS_MAX {
                    let why = format!("a request may have at most {MEMBERS_MAX} members");
                    return Err(A::Error::custom(why));
                }
                let wrong = |error| A::Error::custom(format!("member {number}: {error}"));
                items.push(object(item.get()).map_err(wrong)?);
            }
            Ok(items)
        }
    }

    list.deserialize_seq(Items).map(Some)
}

/// The text of a number, or of a string. Clients whose numbers are doubles need the latter.
fn text_of<'a>(name: &str, raw: &'a RawValue) -> Result<Cow<'a, str>, Problem> {
    match raw.get() {
        number if number.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => Ok(number.into()),
        other => serde_json::from_str::<String>(other).map(Cow::from).map_err(|_| {
            invalid(format!("{name} is neither a number nor text"), "correct the body")
        }),
    }
}

impl Body<'_> {
    /// Takes the fields that the operation has on this shape, and refuses any that are left.
    fn command(mut self, shape: Shape) -> Result<Command, Problem> {
        let data_type = shape.data_type();
        let lacks = |field| invalid(format!("the body lacks {field}"), example(shape));
        let has_conditions = matches!((shape, self.op), (Shape::Sorted, Op::Put | Op::Increment));
        let conditions =
            fields::conditions(self.conditions.take_if(|_| has_conditions).as_deref())?;
        let command = match (self.op, shape) {
            (Op::Increment, Shape::Counter | Shape::Map | Shape::Sorted) => {
                let member = match shape {
                    Shape::Counter => Bytes::new(),
                    _ => bytes("name", self.name.take(), self.name_base64.take())?
                        .ok_or_else(|| lacks("name"))?,
                };
                let by = text_of("by", self.by.take().ok_or_else(|| lacks("by"))?)?;
                let by = match shape {
                    Shape::Sorted => Increment::Score(fields::score("by", by.as_bytes())?),
                    _ => Increment::Decimal(fields::decimal("by", by.as_bytes())?),
                };
                Command::Increment { data_type, member, by, conditions }
            }
            (Op::Put, Shape::Map | Shape::Set | Shape::Sorted) => {
                let items = self.members.take().ok_or_else(|| lacks("members"))?.into_iter();
                let members = items.map(|it| it.member(shape, shape)).collect::<Result<_, _>>()?;
                Command::Put { data_type, members, conditions, beside: false }
            }
            (Op::Remove, Shape::Map | Shape::Set | Shape::Sorted) => {
                let items = self.members.take().ok_or_else(|| lacks("members"))?.into_iter();
                // A value here would look like a condition, so only names are taken, as in a set.
                let names = items.map(|it| it.member(Shape::Set, shape).map(|(name, _)| name));
                Command::Remove { data_type, members: names.collect::<Result<_, _>>()? }
            }
            (Op::RemoveRange, Shape::Sorted) => {
                let bound = |name, raw: Option<&RawValue>, base64| {
                    let text = raw.map(|raw| text_of(name, raw)).transpose()?;
                    bytes(name, text.map(Cow::into_owned), base64)
                };
                let min = bound("min", self.min.take(), self.min_base64.take())?;
                let max = bound("max", self.max.take(), self.max_base64.take())?;
                if min.is_none() && max.is_none() {
                    let hint = "add min or max; DELETE /v1/kv/BUCKET/KEY removes all members";
                    return Err(invalid("the range has no bound", hint));
                }
                Command::RemoveRange {
                    range: fields::range(self.range.take().as_deref(), min, max)?,
                }
            }
            (Op::Increment | Op::Put | Op::Remove | Op::RemoveRange, _) => {
                return Err(invalid(format!("a {} has no such op", shape.noun()), example(shape)));
            }
        };
        match self.first_left() {
            Some(field) => Err(invalid(format!("this op takes no {field} here"), example(shape))),
            None => Ok(command),
        }
    }

    fn first_left(&self) -> Option<&'static str> {
        let fields = [
            ("members", self.members.is_some()),
            ("name", self.name.is_some() || self.name_base64.is_some()),
            ("by", self.by.is_some()),
            ("`if`", self.conditions.is_some()),
            ("range", self.range.is_some()),
            ("min", self.min.is_some() || self.min_base64.is_some()),
            ("max", self.max.is_some() || self.max_base64.is_some()),
        ];
        fields.into_iter().find_map(|(name, is_left)| is_left.then_some(name))
    }
}

impl Item<'_> {
    /// The member, if it has just the fields of those in a collection `like` this.
    fn member(self, like: Shape, shape: Shape) -> Result<Member, Problem> {
        let name = bytes("name", self.name, self.name_base64)?;
        match (name, like, bytes("value", self.value, self.value_base64)?, self.score) {
            (Some(name), Shape::Map, Some(value), None) => Ok((name, Content::Bytes(value))),
            (Some(name), Shape::Set, None, None) => Ok((name, Content::EMPTY)),
            (Some(name), Shape::Sorted, None, Some(score)) => {
                let score = fields::score("score", text_of("score", score)?.as_bytes())?;
                Ok((name, Content::Score(score)))
            }
            _ => Err(invalid("a member lacks a field, or has one too many", example(shape))),
        }
    }
}
