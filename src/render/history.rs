//! The versions of a key and its past as text and JSON, and the words for the errors of history.

use ringdove_protocol::causality::{Actor, Dot};
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{HistoryError, KeyVersion, VersionPage, VersionPlace, WriteKind};
#[cfg(feature = "http")]
use ringdove_protocol::wire::{PastMember, PastPage};
use serde::Serialize;

use super::columns::columns;
use super::paint::Paint;
#[cfg(feature = "http")]
use super::values::{LiveValue, ValueJson};
use super::words::{preview, time};
use super::{JsonBytes, family, json_line, score_json};

/// The writer's name of a revert. A repeated revert knows its earlier writes by it.
pub(crate) fn revert_writer(to_ms: u64) -> String {
    format!("revert to {}", time(to_ms))
}

/// Why the history of a bucket cannot serve a request, with the times that it could.
pub(crate) fn history_problem(bucket: &str, error: HistoryError) -> String {
    match error {
        HistoryError::NotKept => format!("bucket {bucket} keeps no history"),
        HistoryError::Preparing => {
            format!("the history of bucket {bucket} is still being prepared")
        }
        HistoryError::Outside { first, last } if first > last => {
            format!("the history of bucket {bucket} begins at {}", time(first))
        }
        HistoryError::Outside { first, last } => format!(
            "the time is outside the history of bucket {bucket}, which goes from {} to {}",
            time(first),
            time(last)
        ),
        HistoryError::Purged { at } => format!("the key's history before {} was purged", time(at)),
        other => other.to_string(),
    }
}

/// A table with a row for each version.
pub(crate) fn versions_text(versions: &[KeyVersion], width: usize, paint: Paint) -> String {
    let room = width.saturating_sub(60).max(30);
    let mut rows = vec![["TIME", "WRITER", "CHANGE", "LIVE", ""].map(str::to_owned).to_vec()];
    rows.extend(versions.iter().map(|version| {
        let member = version.member.iter().map(|(_, name)| preview(name, name.len() as u64, 30));
        let content =
            version.content.iter().filter(|_| !is_of_set(version)).map(|content| match content {
                Content::Bytes(sum) if version.kind == WriteKind::Increment => {
                    format!("{} in all through this node", String::from_utf8_lossy(sum))
                }
                Content::Bytes(head) => preview(head, version.bytes, room),
                Content::Score(score) => score.to_string(),
            });
        let expiry = match version.expires_at {
            Some(at) => Some(format!("expires at {}", time(at))),
            None => (version.kind == WriteKind::Ttl).then(|| "none".to_owned()),
        };
        vec![
            time(version.place.written_at),
            version.writer.escape_debug().to_string(),
            version.kind.name().to_owned(),
            if version.is_live { "yes" } else { "" }.to_owned(),
            Vec::from_iter(member.chain(content).chain(expiry)).join("  "),
        ]
    }));
    columns(&rows, &[], |row, _, cell| if row == 0 { paint.dim(cell) } else { cell.to_owned() })
}

fn is_of_set(version: &KeyVersion) -> bool {
    matches!(version.member, Some((DataType::Set, _)))
}

/// The fields for a member and its content, as far as there are any.
#[derive(Default, Serialize)]
struct CellJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    data_type: Option<&'static str>,
    #[serde(flatten)]
    fields: serde_json::Map<String, serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
}

impl CellJson {
    fn new(
        member: Option<(DataType, &[u8])>,
        content: Option<&Content>,
        expires_at: Option<u64>,
    ) -> Self {
        let mut cell = CellJson { expires_at: expires_at.map(time), ..CellJson::default() };
        let data_type = member.map(|(data_type, _)| data_type);
        cell.data_type = data_type.map(family);
        if let Some((_, name)) = member.filter(|_| data_type != Some(DataType::String)) {
            cell.set_bytes("member", name);
        }
        match content.filter(|_| data_type != Some(DataType::Set)) {
            Some(Content::Bytes(bytes)) => cell.set_bytes("value", bytes),
            Some(Content::Score(score)) => {
                _ = cell.fields.insert("score".to_owned(), score_json(*score))
            }
            None => {}
        }
        cell
    }

    fn set_bytes(&mut self, name: &str, bytes: &[u8]) {
        match JsonBytes::of(bytes) {
            JsonBytes::Text(text) => self.fields.insert(name.to_owned(), text.into()),
            JsonBytes::Base64(text) => self.fields.insert(format!("{name}_base64"), text.into()),
        };
    }
}

/// A version as an object.
fn version_form(version: &KeyVersion) -> impl Serialize + use<> {
    #[derive(Serialize)]
    struct VersionJson {
        written_at: String,
        written_by: String,
        dot: String,
        change: &'static str,
        live: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        based_on: Option<String>,
        #[serde(flatten)]
        cell: CellJson,
        bytes: u64,
    }
    let member = version.member.as_ref().map(|(data_type, name)| (*data_type, &name[..]));
    // A preview may end within a character, which must not turn text into base64.
    let content = version.content.clone().map(|content| match content {
        Content::Bytes(head) if (head.len() as u64) < version.bytes => {
            match std::str::from_utf8(&head) {
                Err(cut) if cut.error_len().is_none() => {
                    Content::Bytes(head.slice(..cut.valid_up_to()))
                }
                Ok(_) | Err(_) => Content::Bytes(head),
            }
        }
        whole => whole,
    });
    VersionJson {
        written_at: time(version.place.written_at),
        written_by: version.writer.clone(),
        dot: version.place.dot.to_string(),
        change: version.kind.name(),
        live: version.is_live,
        based_on: version.based_on.map(|dot| dot.to_string()),
        cell: CellJson::new(member, content.as_ref(), version.expires_at),
        bytes: version.bytes,
    }
}

/// A page of versions as `{versions, next, readable_from}`.
pub(crate) fn versions_json(page: &VersionPage) -> String {
    #[derive(Serialize)]
    struct PageJson<T> {
        versions: Vec<T>,
        next: String,
        readable_from: Option<String>,
    }
    json_line(&PageJson {
        versions: page.versions.iter().map(version_form).collect(),
        next: page.next.map(versions_cursor).unwrap_or_default(),
        readable_from: page.first_readable.map(time),
    })
}

/// The cursor at which a list of versions goes on.
pub(crate) fn versions_cursor(place: VersionPlace) -> String {
    format!("{}-{}-{}", place.written_at, place.dot.actor.bits(), place.dot.counter)
}

/// The inverse of [`versions_cursor`].
pub(crate) fn parse_versions_cursor(text: &str) -> Option<VersionPlace> {
    let numbers: Vec<u64> = text.split('-').map(|it| it.parse().ok()).collect::<Option<_>>()?;
    let [written_at, actor, counter] = numbers[..] else { return None };
    Some(VersionPlace { written_at, dot: Dot::new(Actor::from_bits(actor), counter) })
}

/// A page of a key's past as `{at, values, members, next}`.
#[cfg(feature = "http")]
pub(crate) fn past_json(at_ms: u64, page: &PastPage, next: String) -> String {
    #[derive(Serialize)]
    struct PastJson {
        at: String,
        values: Vec<ValueJson>,
        members: Vec<CellJson>,
        next: String,
    }
    let mut values = Vec::from_iter(&page.values);
    values.sort_by_key(|it| (it.written_at, it.dot));
    let member = |it: &PastMember| {
        CellJson::new(Some((it.data_type, &it.name)), Some(&it.content), it.expires_at)
    };
    json_line(&PastJson {
        at: time(at_ms),
        values: values.into_iter().map(|it| LiveValue::from(it).into()).collect(),
        members: page.members.iter().map(member).collect(),
        next,
    })
}
