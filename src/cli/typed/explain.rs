//! Shows the origins of a counter or a collection, as text and JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Amount, Content, Contribution, DataType};
use ringdove_protocol::wire::Description;
use serde::Serialize;

use super::lines::{KeyJson, MemberJson, answer_line};
use super::origins::{Explained, Origin};
use crate::cli::columns::plain_columns;
use crate::cli::error::type_names::noun;
use crate::cli::paint::Paint;
use crate::cli::words::{self, count, preview};

const PREVIEW_WIDTH: usize = 40;

/// The names of the nodes, by their numbers.
type Names = BTreeMap<u16, String>;

impl Explained {
    /// The origins as text.
    pub(crate) fn text(&self, key: &Key, names: &Names, paint: Paint) -> String {
        let Description { data_type, members, expires_at, .. } = self.about;
        let size = match data_type {
            DataType::String => String::new(),
            DataType::Hash => format!(" with {}", count(members, "field", "fields")),
            _ => format!(" with {}", count(members, "member", "members")),
        };
        let end = expires_at.map(|at| format!(" that expires at {}", words::time(at)));
        let verdict = format!("{key} is a {}{size}{}", noun(data_type), end.unwrap_or_default());
        let mut text = format!("{}\n", paint.bold(&verdict));
        for origin in &self.members {
            let _ = writeln!(text, "\n{}", paint.bold(&origin.heading(data_type)));
            let rows = origin.writes.iter().flat_map(|write| rows(data_type, write, names));
            for line in plain_columns(&Vec::from_iter(rows), &[]).lines() {
                let _ = writeln!(text, "  {line}");
            }
        }
        let _ = writeln!(text, "\n{}", paint.dim(rule(data_type)));
        text
    }

    /// The origins as one line of JSON.
    pub(crate) fn json(&self, key: &Key, names: &Names) -> String {
        #[derive(Serialize)]
        struct Whole<'a> {
            #[serde(flatten)]
            key: KeyJson<'a>,
            #[serde(flatten)]
            counter: Option<OriginJson<'a>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            count: Option<u64>,
            #[serde(skip_serializing_if = "Option::is_none")]
            members: Option<Vec<OriginJson<'a>>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            expires_at: Option<String>,
        }
        let Description { data_type, members: count, expires_at, .. } = self.about;
        let mut all = self.members.iter().map(|origin| origin.json(data_type, names));
        let (counter, count, members) = match self.is_counter() {
            true => (all.next(), None, None),
            false => (None, Some(count), Some(all.collect())),
        };
        let (key, expires_at) = (KeyJson::new(key, data_type), expires_at.map(words::time));
        answer_line(&Whole { key, counter, count, members, expires_at }, self.is_short)
    }
}

#[derive(Serialize)]
struct OriginJson<'a> {
    #[serde(flatten)]
    member: MemberJson,
    present: bool,
    writes: Vec<WriteJson<'a>>,
}

#[derive(Serialize)]
struct WriteJson<'a> {
    node: String,
    dot: String,
    written_by: &'a str,
    written_at: String,
    #[serde(flatten)]
    value: MemberJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    added: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    inherited: Option<String>,
}

impl Origin {
    fn heading(&self, data_type: DataType) -> String {
        let name = preview(&self.name, self.name.len() as u64, PREVIEW_WIDTH);
        match (&self.content, data_type) {
            (None, DataType::String) => "It has no value".to_owned(),
            (None, _) => {
                format!("{name} is absent: it was never written, or a removal saw every write")
            }
            (Some(sum), DataType::String) => {
                format!("The sum is {}", sum.clone().into_bytes().escape_ascii())
            }
            (Some(_), DataType::Set) => format!("{name} is present"),
            (Some(content), _) => format!("{name} is {}", shown(content)),
        }
    }

    fn json(&self, data_type: DataType, names: &Names) -> OriginJson<'_> {
        let writes = self.writes.iter().map(|write| WriteJson {
            node: node(write, names),
            dot: write.dot.to_string(),
            written_by: &write.writer,
            written_at: words::time(write.written_at),
            value: MemberJson::new(data_type, None, write.value.as_ref()),
            added: write.added.map(|amount| amount.to_string()),
            inherited: write.inherited.map(|amount| amount.to_string()),
        });
        OriginJson {
            member: MemberJson::new(data_type, Some(&self.name), self.content.as_ref()),
            present: self.content.is_some(),
            writes: writes.collect(),
        }
    }
}

/// A row for a write, and one for what it has inherited.
fn rows(data_type: DataType, write: &Contribution, names: &Names) -> Vec<Vec<String>> {
    let (what, latest) = match (&write.value, write.added) {
        (_, Some(added)) => (signed(added), "last "),
        (Some(value), None) if data_type != DataType::Set => {
            (format!("set to {}", shown(value)), "")
        }
        _ => ("added".to_owned(), ""),
    };
    let when = format!("{latest}by {} at {}", write.writer, words::time(write.written_at));
    let own = vec![what, format!("via {}", node(write, names)), when];
    let inherited = write.inherited.map(|amount| {
        vec![
            signed(amount),
            "carried over".to_owned(),
            "from nodes that have restarted or left".to_owned(),
        ]
    });
    std::iter::once(own).chain(inherited).collect()
}

fn signed(amount: Amount) -> String {
    let text = amount.to_string();
    if text.starts_with('-') { text } else { format!("+{text}") }
}

fn shown(content: &Content) -> String {
    match content {
        Content::Bytes(bytes) => preview(bytes, bytes.len() as u64, PREVIEW_WIDTH),
        Content::Score(score) => score.to_string(),
    }
}

fn node(write: &Contribution, names: &Names) -> String {
    let number = write.dot.actor.member();
    names.get(&number).cloned().unwrap_or_else(|| format!("member {number}"))
}

/// How the writes of a type add up.
fn rule(data_type: DataType) -> &'static str {
    match data_type {
        DataType::Set => "A member is present while it has an addition that no removal has seen.",
        _ => {
            "Increments count on top of the newest value, until a write or a removal has seen them."
        }
    }
}
