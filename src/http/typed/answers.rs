//! The JSON of counters, members and the outcomes of their writes.
//!
//! Invariant: a counter is text, because it has more digits than a double holds. A score is a
//! number unless it is infinite.

use ringdove_protocol::ring::{MemberNumber, Ring};
use ringdove_protocol::types::{Content, Contribution, Decimal, Score};
use ringdove_protocol::wire::{CommandError, CommandResult, Description, Member, Results};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::errors::{condition_not_met, not_done, not_found};
use super::{Shape, TypedRequest, Wanted, fields};
use crate::http::headers::{set, set_short};
use crate::http::problem::Problem;
use crate::http::{self, FullResponse};
use crate::render::{JsonBytes, json_line, words};

/// A JSON object that is being built.
#[derive(Default, Serialize)]
struct Object(Map<String, Value>);

impl Object {
    fn set(&mut self, name: &str, value: impl Serialize) {
        self.0.insert(name.to_owned(), json!(value));
    }

    fn set_bytes(&mut self, name: &str, bytes: &[u8]) {
        match JsonBytes::of(bytes) {
            JsonBytes::Text(text) => self.set(name, text),
            JsonBytes::Base64(text) => self.set(&format!("{name}_base64"), text),
        }
    }

    fn set_score(&mut self, score: Score) {
        match score.get() {
            number if number.is_finite() => self.set("score", number),
            _ => self.set("score", score.to_string()),
        }
    }

    /// Adds a value or a score. The member of a set has neither.
    fn set_content(&mut self, shape: Shape, content: &Content) {
        match content {
            Content::Score(score) => self.set_score(*score),
            Content::Bytes(_) if shape == Shape::Set => {}
            Content::Bytes(bytes) => self.set_bytes("value", bytes),
        }
    }
}

/// Renders the results of all commands of a request. The ring has the names of the nodes.
pub(crate) fn response(
    request: &TypedRequest,
    results: &Results,
    ring: Option<&Ring>,
) -> Result<FullResponse, Problem> {
    let mut answer = Object::default();
    let Some((CommandResult::Description(about), others)) = results.results.split_last() else {
        return Err(Problem::wrong_answer());
    };
    for result in others {
        add_result(&mut answer, request, result, ring)?;
    }
    let count = about.map_or(0, |about| about.members);
    if let (Wanted::Elements(first), [CommandResult::Members { members, .. }]) =
        (&request.wanted, others)
    {
        let next = first + members.len() as u64;
        answer.set("next", if next < count { next.to_string() } else { String::new() });
    }
    match (&request.wanted, request.shape) {
        (Wanted::Type, _) => {
            let missing = || not_found(format!("{} does not exist", request.key));
            add_type(&mut answer, &about.ok_or_else(missing)?);
        }
        (_, Shape::Counter) => {}
        (_, Shape::Map | Shape::Set | Shape::Sorted | Shape::List) => answer.set("count", count),
    }
    if request.writes() {
        answer.set("outcome", "ok");
    }
    let expires_at = about.and_then(|about| about.expires_at).map(words::time);
    expires_at.iter().for_each(|at| answer.set("expires_at", at));
    if results.is_short {
        answer.set("short", true);
    }
    let mut response = http::json(json_line(&answer));
    expires_at.iter().for_each(|at| set(response.headers_mut(), "ringdove-expires-at", at));
    set_short(response.headers_mut(), results.is_short);
    Ok(response)
}

fn add_type(answer: &mut Object, about: &Description) {
    match Shape::of_collection(about.data_type) {
        Some(shape) => {
            answer.set("type", if about.is_list { Shape::List } else { shape });
            answer.set("count", about.members);
        }
        None if about.is_counter => answer.set("type", Shape::Counter),
        None => answer.set("type", "value"),
    }
}

fn add_result(
    answer: &mut Object,
    TypedRequest { key, shape, wanted, .. }: &TypedRequest,
    result: &CommandResult,
    ring: Option<&Ring>,
) -> Result<(), Problem> {
    let no_member = || not_found(format!("{key} has no such member"));
    match (wanted, result) {
        (_, CommandResult::Error(error)) => return Err(not_done(key, *error)),
        (_, CommandResult::Contributions(all)) => {
            let all = all.iter().map(|it| contribution(*shape, it, ring));
            answer.set("contributions", Vec::from_iter(all));
        }
        (Wanted::Counter, CommandResult::Content(content)) => {
            let missing = || not_found(format!("{key} does not exist"));
            let text = content.clone().ok_or_else(missing)?.into_bytes();
            let number =
                Decimal::parse(&text).ok_or_else(|| not_done(key, CommandError::NotANumber))?;
            answer.set("value", number.to_string());
        }
        (Wanted::Member(name), CommandResult::Contents(found)) => {
            answer.set_bytes("name", name);
            answer.set_content(*shape, found.iter().flatten().next().ok_or_else(no_member)?);
        }
        (Wanted::Member(name), CommandResult::Rank(found)) => {
            let (rank, score) = found.ok_or_else(no_member)?;
            answer.set_bytes("name", name);
            answer.set("rank", rank);
            answer.set_score(score);
        }
        (Wanted::Page(limit), CommandResult::Members { members, next }) => {
            add_page(answer, *shape, *limit, members, *next);
        }
        (Wanted::Elements(first), CommandResult::Members { members, .. }) => {
            let item = |(index, (_, content)): (u64, &Member)| {
                let mut item = Object::default();
                item.set("index", index);
                item.set_content(Shape::List, content);
                item
            };
            answer.set("members", Vec::from_iter((*first..).zip(members).map(item)));
        }
        (Wanted::Page(_), CommandResult::Count(count)) => answer.set("in_range", count),
        (Wanted::Outcome, CommandResult::Count(count)) => answer.set("removed", count),
        (Wanted::Outcome, CommandResult::Written { added, changed }) => {
            answer.set("added", added);
            if *shape == Shape::Sorted {
                answer.set("changed", changed);
            }
        }
        (Wanted::Outcome, CommandResult::Content(Some(sum))) => answer.set_content(*shape, sum),
        (Wanted::Outcome, CommandResult::Content(None)) => return Err(condition_not_met(key)),
        _ => return Err(Problem::wrong_answer()),
    }
    Ok(())
}

fn add_page(answer: &mut Object, shape: Shape, limit: usize, found: &[Member], next: Option<u64>) {
    let (members, next) = if shape == Shape::Sorted {
        let page = &found[..found.len().min(limit)];
        let last = page.last().filter(|_| next.is_some() || found.len() > limit);
        (page, last.and_then(|(name, content)| Some(fields::cursor_of(content.score()?, name))))
    } else {
        (found, next.map(|hash| hash.to_string()))
    };
    let item = |(name, content): &Member| {
        let mut item = Object::default();
        item.set_bytes("name", name);
        item.set_content(shape, content);
        item
    };
    answer.set("members", Vec::from_iter(members.iter().map(item)));
    answer.set("next", next.unwrap_or_default());
}

fn contribution(shape: Shape, write: &Contribution, ring: Option<&Ring>) -> Object {
    let node = ring.and_then(|ring| ring.member(MemberNumber(write.dot.actor.member())));
    let mut item = Object::default();
    item.set("dot", write.dot.to_string());
    item.set("via", node.map(|node| &node.name));
    item.set("written_by", &write.writer);
    item.set("written_at", words::time(write.written_at));
    write.value.iter().for_each(|content| item.set_content(shape, content));
    write.added.iter().for_each(|amount| item.set("added", amount.to_string()));
    write.inherited.iter().for_each(|amount| item.set("inherited", amount.to_string()));
    item
}
