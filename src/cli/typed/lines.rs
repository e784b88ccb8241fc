//! Counters and collections as lines of JSON, which `export` prints and `import` reads.
//!
//! ```text
//! {"bucket":"b","key":"k","data_type":"counter","value":"12","expires_at":"2040-01-31T12:00:00Z"}
//! {"bucket":"b","key":"k","data_type":"map","members":[{"member":"tea","value":"2"}]}
//! {"bucket":"b","key":"k","data_type":"set","members":[{"member_base64":"/w=="}]}
//! {"bucket":"b","key":"k","data_type":"sorted","members":[{"member":"ann","score":1.5}],"parts":3}
//! {"bucket":"serial:b","key":"k","data_type":"list","members":[{"index":0,"value":"job"}]}
//! ```
//!
//! A large collection takes several lines, each with their number in `parts`. JSON has no
//! infinities, so those scores are the strings `inf` and `-inf`.
//!
//! The lines of a key with several types name all of them in `data_types`. Its plain values come
//! last, because a collection that is imported beside them would get their deadline.
//!
//! Not here: parsing them (`input::members`).

use ringdove_client::GetResponse;
use ringdove_core::storage::TypedValue;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Content, DataType, Decimal, parse_integer};
use ringdove_protocol::wire::{KeyTypes, Member};
use serde::Serialize;

use crate::cli::error::type_names::family;
use crate::cli::render::{JsonBytes, get_form, json_line, score_json};
use crate::cli::words;

/// The most members of a part, and the most bytes of one with several members.
pub(crate) const PART_MEMBERS_MAX: usize = 1000;
const PART_BYTES_MAX: usize = 1 << 20;

/// The fields that name a key.
#[derive(Serialize)]
pub(crate) struct KeyJson<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_type: Option<&'static str>,
}

impl<'a> KeyJson<'a> {
    pub(crate) fn new(key: &'a Key, data_type: DataType) -> Self {
        let (text, key_base64) = text_or_base64(key.key());
        KeyJson { bucket: key.bucket(), key: text, key_base64, data_type: Some(family(data_type)) }
    }
}

/// The fields for the name of a member and for its content, as far as there are any.
#[derive(Default, Serialize)]
pub(crate) struct MemberJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    member_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    score: Option<serde_json::Value>,
}

impl MemberJson {
    pub(crate) fn new(data_type: DataType, name: Option<&[u8]>, content: Option<&Content>) -> Self {
        let mut json = MemberJson::default();
        if let Some(name) = name.filter(|_| data_type != DataType::String) {
            (json.member, json.member_base64) = text_or_base64(name);
        }
        match content.filter(|_| data_type != DataType::Set) {
            Some(Content::Bytes(bytes)) => (json.value, json.value_base64) = text_or_base64(bytes),
            Some(Content::Score(score)) => json.score = Some(score_json(*score)),
            None => {}
        }
        json
    }
}

fn text_or_base64(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match JsonBytes::of(bytes) {
        JsonBytes::Text(text) => (Some(text), None),
        JsonBytes::Base64(text) => (None, Some(text)),
    }
}

/// Splits members into parts that fit into a line, and into a request.
pub(crate) fn parts(members: &[Member]) -> impl Iterator<Item = &[Member]> {
    let mut rest = members;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |(name, content): &&Member| {
            bytes += name.len() + content.size();
            bytes <= PART_BYTES_MAX
        };
        let fitting = rest.iter().take(PART_MEMBERS_MAX).take_while(fits).count();
        rest.split_off(..fitting.max(1))
    })
}

/// The lines of everything that a key holds.
pub(crate) fn key_lines<'a>(
    key: &'a Key,
    plain: Option<&'a GetResponse>,
    typed: &'a [TypedValue],
) -> impl Iterator<Item = String> + 'a {
    let types = typed.iter().map(|value| KeyTypes::of(value.data_type));
    let types: KeyTypes = types.chain(plain.map(|_| KeyTypes::PLAIN)).collect();
    let typed = typed.iter().flat_map(move |value| {
        let count = Some(parts(&value.members).count()).filter(|count| *count > 1);
        parts(&value.members).map(move |part| {
            let mut name = KeyJson::new(key, value.data_type);
            name.data_type.take_if(|_| is_text(value));
            name.data_type = if value.is_list { Some("list") } else { name.data_type };
            with_types(line(name, value, part, count), types)
        })
    });
    typed.chain(plain.into_iter().map(move |got| with_types(get_form(key, got), types)))
}

/// Whether a counter shows a text that was written concurrently with its increments. No import can
/// make a counter of that, so it is exported as a plain value.
fn is_text(value: &TypedValue) -> bool {
    let is_number = |(_, sum): &Member| Decimal::parse(&sum.clone().into_bytes()).is_some();
    value.is_counter() && !value.members.iter().all(is_number)
}

fn with_types(line: impl Serialize, types: KeyTypes) -> String {
    #[derive(Serialize)]
    struct Mixed<T> {
        #[serde(flatten)]
        line: T,
        data_types: Vec<&'static str>,
    }
    match types.is_mixed() {
        true => json_line(&Mixed { line, data_types: types.names().collect() }),
        false => json_line(&line),
    }
}

/// An answer as a line of JSON, with `"short": true` if its request fell short of its level.
pub(crate) fn answer_line(answer: &impl Serialize, is_short: bool) -> String {
    #[derive(Serialize)]
    struct Line<T> {
        #[serde(flatten)]
        answer: T,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        short: bool,
    }
    json_line(&Line { answer, short: is_short })
}

/// A counter or a collection as one document.
pub(crate) fn whole_line(key: &Key, value: &TypedValue, is_short: bool) -> String {
    answer_line(&line(KeyJson::new(key, value.data_type), value, &value.members, None), is_short)
}

fn line<'a>(
    key: KeyJson<'a>,
    value: &TypedValue,
    members: &[Member],
    parts: Option<usize>,
) -> impl Serialize + use<'a> {
    #[derive(Serialize)]
    struct Line<'a> {
        #[serde(flatten)]
        key: KeyJson<'a>,
        #[serde(flatten)]
        counter: Option<MemberJson>,
        #[serde(skip_serializing_if = "Option::is_none")]
        members: Option<Vec<MemberJson>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        expires_at: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        parts: Option<usize>,
    }
    let data_type = value.data_type;
    let mut all = members.iter().map(|(name, it)| match value.is_list {
        true => {
            MemberJson { index: parse_integer(name), ..MemberJson::new(data_type, None, Some(it)) }
        }
        false => MemberJson::new(data_type, Some(name), Some(it)),
    });
    let (counter, members) =
        if value.is_counter() { (all.next(), None) } else { (None, Some(all.collect())) };
    let expires_at = value.expires_at.map(words::time);
    Line { key, counter, members, expires_at, parts }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_limited_by_members_and_by_bytes() {
        let lengths = |sizes: &[usize]| {
            let member = |size: &usize| ("m".into(), Content::Bytes(vec![0; *size].into()));
            Vec::from_iter(parts(&Vec::from_iter(sizes.iter().map(member))).map(<[_]>::len))
        };
        assert_eq!(lengths(&[]), [0; 0]);
        assert_eq!(lengths(&[1; 2001]), [1000, 1000, 1]);
        assert_eq!(lengths(&[1, 1, 2 << 20, 600_000, 600_000, 1]), [2, 1, 1, 2]);
    }
}
