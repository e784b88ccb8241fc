//! Keys in lists, as text and JSON.

use ringdove_protocol::wire::{KeyTypes, TypedKey, TypedKeyPage};
use serde::Serialize;
use serde_json::value::RawValue;

use super::{JsonBytes, json_line};

/// A listed key as `{bucket, key, siblings}`. A key that is not UTF-8 is in `key_base64`.
/// Unless it has only plain values, `data_types` says what it holds.
#[derive(Serialize)]
pub(super) struct KeyJson<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    siblings: u16,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    data_types: Vec<&'static str>,
}

impl<'a> KeyJson<'a> {
    pub(super) fn new(bucket: &'a str, key: &[u8], siblings: u16) -> Self {
        let (key, key_base64) = match JsonBytes::of(key) {
            JsonBytes::Text(text) => (Some(text), None),
            JsonBytes::Base64(text) => (None, Some(text)),
        };
        KeyJson { bucket, key, key_base64, siblings, data_types: Vec::new() }
    }

    fn typed(TypedKey { info, types }: &'a TypedKey) -> Self {
        let data_types = types.names().filter(|_| *types != KeyTypes::PLAIN).collect();
        KeyJson { data_types, ..KeyJson::new(&info.bucket, &info.key, info.siblings) }
    }
}

/// A key as a line of JSON.
pub(crate) fn key_json(line: &TypedKey) -> String {
    json_line(&KeyJson::typed(line))
}

/// A key as text on one line. Control characters and bytes that are not UTF-8 are escaped.
pub(crate) fn key_text(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => key.escape_ascii().to_string(),
    }
}

/// A page of keys as `{keys: [{bucket, key, siblings}], next, missing, complete}`. `next` is empty
/// on the last page.
pub(crate) fn key_page_json(page: &TypedKeyPage, reads: Option<&[Box<RawValue>]>) -> String {
    #[derive(Serialize)]
    struct Page<'a> {
        keys: Vec<KeyJson<'a>>,
        next: &'a str,
        missing: &'a [String],
        complete: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        reads: Option<&'a [Box<RawValue>]>,
    }
    let keys = page.keys.iter().map(KeyJson::typed);
    json_line(&Page {
        keys: keys.collect(),
        next: &page.next,
        missing: &page.missing,
        complete: page.missing.is_empty(),
        reads,
    })
}
