//! Parses a record from a line of JSON: the output of `get -o json`, or an object with a key and a
//! single value.

use ringdove_core::storage::TypedValue;
use ringdove_io::text;
use ringdove_protocol::types::{Content, DataType, Decimal, list};
use ringdove_protocol::wire::KeyTypes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::csv::first_line;
use super::entry::{Entry, Parsed, RecordError, TypedLine, Wanted};
use super::json_bytes::{base64, bytes};
use super::json_fields::{self, ignored_field};
use super::members::{elements, members};
use super::times::expiry;
use crate::cli::args::expiry::Expiry;
use crate::cli::error::type_names::family;

#[derive(Deserialize)]
struct Line<'a> {
    bucket: Option<String>,
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    #[serde(borrow)]
    values: Option<Vec<SiblingJson<'a>>>,
    /// The deadline of each value that has no expiry of its own.
    #[serde(borrow)]
    expires_at: Option<&'a RawValue>,
    #[serde(borrow)]
    ttl: Option<&'a RawValue>,
    /// The number of values, in the output of `keys -o json`.
    #[serde(default)]
    siblings: u16,
    /// The number of values that did not fit into the answer. It stays raw, because other programs
    /// may rewrite it as a float or a string.
    #[serde(borrow)]
    omitted: Option<&'a RawValue>,
    /// The fields of a counter or a collection. They stay raw, because the records of other
    /// programs may use these names beside a value.
    #[serde(borrow)]
    data_type: Option<&'a RawValue>,
    #[serde(borrow)]
    data_types: Option<&'a RawValue>,
    #[serde(borrow)]
    members: Option<&'a RawValue>,
    #[serde(borrow)]
    parts: Option<&'a RawValue>,
}

#[derive(Default, Deserialize)]
struct SiblingJson<'a> {
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    written_by: Option<String>,
    is_lease: Option<bool>,
    #[serde(borrow)]
    expires_at: Option<&'a RawValue>,
    #[serde(borrow)]
    ttl: Option<&'a RawValue>,
}

/// Whether a text begins with a JSON record, and not with a line that has a tab.
pub(super) fn is_record(front: &[u8]) -> bool {
    let line = first_line(front);
    let has = |word: &[u8]| line.windows(word.len()).any(|part| part == word);
    line.trim_ascii_start().starts_with(b"{")
        && !line.contains(&b'\t')
        && (has(b"\"key\"") || has(b"\"key_base64\""))
}

/// Whether these bytes are a JSON value.
pub(super) fn is_value(bytes: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(bytes).is_ok()
}

/// Parses a line.
pub(super) fn entry(line: &[u8], number: u64, wanted: Wanted) -> Parsed {
    let text = text::checked(line, number)?;
    // Files that were joined with `cat` have a byte order mark where each of them began.
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Ok(None);
    }
    if text.trim_start().starts_with('[') {
        let why =
            "it begins a JSON array; each line needs one object, as `jq -c '.[]'` prints them";
        return Err(RecordError::WrongFormat(why.to_owned()));
    }
    let mut ignored = Vec::new();
    let said: Line<'_> = json_fields::parse(text, &mut ignored).map_err(|error| {
        if error.is_eof() {
            let why = "the file is truncated, or has an object on several lines";
            return RecordError::WrongFormat(format!(
                "not a JSON object that ends in this line: {why}"
            ));
        }
        // The parser's message may quote a part of the value, so only the column is reported.
        let column = error.column();
        RecordError::WrongFormat(format!(
            "not a JSON object with a key and a value (column {column})"
        ))
    })?;
    // In the output of `set list` and its relatives, this field describes the read.
    if said.data_type.is_some() {
        ignored.retain(|it| *it != ignored_field("short"));
    }
    let wrong = |why: &str| RecordError::Record(why.to_owned());
    let key = match (said.key, said.key_base64) {
        (Some(key), None) => key.into_bytes(),
        (None, Some(key)) => base64(&key)?,
        _ => return Err(wrong("it needs either `key` or `key_base64`")),
    };
    let none = |omitted: &RawValue| matches!(omitted.get(), "0" | "0.0" | "\"0\"" | "null");
    if !said.omitted.is_none_or(none) {
        return Err(wrong("some of its conflicting values are not in it (`omitted`)"));
    }
    let (mut values, mut writers, mut expiries) = (Vec::new(), Vec::new(), Vec::new());
    let mut are_leases = Vec::new();
    let alone = SiblingJson {
        value: said.value,
        value_base64: said.value_base64,
        ..SiblingJson::default()
    };
    for one in std::iter::once(alone).chain(said.values.into_iter().flatten()) {
        match (one.value, one.value_base64) {
            (Some(value), None) => values.push(bytes(value)),
            (None, Some(value)) => values.push(base64(&value)?),
            (None, None) => continue,
            (Some(_), Some(_)) => return Err(wrong("it has both `value` and `value_base64`")),
        }
        writers.push(one.written_by);
        are_leases.push(one.is_lease);
        let own = expiry(&field(one.expires_at), &field(one.ttl))?;
        let shared = || expiry(&field(said.expires_at), &field(said.ttl));
        expiries.push(if own.is_some() { own } else { shared()? });
    }
    let named = field(said.data_type);
    let data_type = DataType::ALL.into_iter().find(|data_type| family(*data_type) == named);
    let contents = match (data_type, values.as_slice(), said.members) {
        _ if wanted != Wanted::Values => None,
        (None, [], Some(list)) if named == "list" => {
            let expiry = expiry(&field(said.expires_at), &field(said.ttl))?;
            Some((list::ELEMENTS, elements(list, &mut ignored)?, expiry))
        }
        (Some(DataType::String), [sum], None) => {
            let Some(number) = Decimal::parse(sum) else {
                let why =
                    "its `data_type` is counter, but its value is not a number like 1200 or -0.5";
                return Err(RecordError::Field(why.to_owned()));
            };
            // Merged increments can exceed the range in which a counter can be created.
            if number.checked_add(0.into()).is_none() {
                ignored.push("the `data_type` of a counter beyond 64 bits".to_owned());
            }
            let sum = (Default::default(), Content::Bytes(sum.clone().into()));
            Some((DataType::String, vec![sum], expiries[0]))
        }
        (None | Some(DataType::String), [], Some(_)) => {
            let why = "it has `members`, but its `data_type` is not map, set, sorted or list";
            return Err(RecordError::Field(why.to_owned()));
        }
        (Some(data_type), [], Some(list)) => {
            let expiry = expiry(&field(said.expires_at), &field(said.ttl))?;
            Some((data_type, members(data_type, list, &mut ignored)?, expiry))
        }
        (Some(_), [], None) => None,
        (Some(data_type), ..) => return Err(wrong_shape(data_type)),
        (None, ..) => {
            ignored.extend(said.data_type.map(|_| ignored_field("data_type")));
            ignored.extend(said.members.map(|_| ignored_field("members")));
            None
        }
    };
    // Other programs may have rewritten the number as a float or a string.
    let parts = said.parts.map(|it| field(Some(it)).parse().map_or(0, |parts: f64| parts as usize));
    if contents.is_none() && wanted == Wanted::Values {
        ignored.extend(parts.map(|_| ignored_field("parts")));
    }
    let typed = contents.map(|(data_type, members, expiry)| TypedLine {
        value: TypedValue {
            data_type,
            is_list: named == "list",
            members,
            expires_at: expiry.map(Expiry::deadline),
        },
        parts,
    });
    let names = said.data_types.and_then(|it| serde_json::from_str::<Vec<&str>>(it.get()).ok());
    let types = names.into_iter().flatten().filter_map(KeyTypes::named).collect();
    let (bucket, siblings) = (said.bucket, said.siblings);
    Ok(Some(Entry {
        bucket,
        key,
        values,
        writers,
        expiries,
        are_leases,
        siblings,
        types,
        typed,
        ignored,
    }))
}

/// The error for a line whose contents do not have the form of its `data_type`.
fn wrong_shape(data_type: DataType) -> RecordError {
    let needed = match data_type {
        DataType::String => "one `value`, and no `members`",
        DataType::Hash => r#"`members` like [{"member":"tea","value":"2"}], and no `value`"#,
        DataType::Set => r#"`members` like [{"member":"tea"}], and no `value`"#,
        DataType::SortedSet => r#"`members` like [{"member":"tea","score":2}], and no `value`"#,
    };
    RecordError::Field(format!("its `data_type` is {}, which needs {needed}", family(data_type)))
}

/// The text of a field; empty if the field is missing or null.
fn field(value: Option<&RawValue>) -> String {
    String::from_utf8_lossy(&value.map(bytes).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<(String, Vec<String>), String> {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        match entry(line.as_bytes(), 1, Wanted::Values) {
            Ok(Some(entry)) => Ok((text(entry.key), entry.values.into_iter().map(text).collect())),
            Ok(None) => Ok((String::new(), Vec::new())),
            Err(invalid) => Err(invalid.what()),
        }
    }

    #[test]
    fn objects_with_a_key_are_records() {
        let said = |key: &str, values: &[&str]| {
            Ok((key.to_owned(), values.iter().map(ToString::to_string).collect()))
        };
        assert_eq!(read(r#"{"key":"a","value":"t\"ea"}"#), said("a", &["t\"ea"]));
        assert_eq!(read(r#"{"key":"a","value":{"n": 1.0}}"#), said("a", &[r#"{"n": 1.0}"#]));
        assert_eq!(read(r#"{"key_base64":"YQ==","value_base64":"Yg=="}"#), said("a", &["b"]));
        let two = r#"{"bucket":"b","key":"a","context":"x","values":[{"value":"1","dot":"d"},{"value_base64":"Mg=="}],"omitted":0}"#;
        assert_eq!(read(two), said("a", &["1", "2"]));
        assert_eq!(read(r#"{"key":"a","values":[]}"#), said("a", &[]));
        for wrong in [r#"{"value":"b"}"#, r#"{"key":"a","values":[],"omitted":2}"#, "[1]", "{"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn values_bring_the_time_when_they_expire() {
        let line = r#"{"key":"a","values":[{"value":"1","expires_at":"1970-01-01T00:00:02Z"},{"value":"2"}]}"#;
        let Ok(Some(entry)) = entry(line.as_bytes(), 1, Wanted::Values) else { panic!("a record") };
        assert_eq!(entry.expiries, [Some(Expiry::At(2_000)), None]);
        let expiries = |line: &str| {
            super::entry(line.as_bytes(), 1, Wanted::Values).map(|it| it.map(|it| it.expiries))
        };
        let in_a_minute = Some(Expiry::After(std::time::Duration::from_secs(60)));
        assert_eq!(expiries(r#"{"key":"a","value":1,"ttl":"1m"}"#), Ok(Some(vec![in_a_minute])));
        assert_eq!(expiries(r#"{"key":"a","value":1,"ttl":null}"#), Ok(Some(vec![None])));
        assert!(read(r#"{"key":"a","value":1,"ttl":60}"#).is_err_and(|why| why.contains("unit")));
        assert!(read(r#"{"key":"a","values":[{"value":"1","expires_at":"soon"}]}"#).is_err());
    }

    #[test]
    fn only_a_known_data_type_makes_a_line_typed() {
        let typed = |line: &str| {
            let typed =
                entry(line.as_bytes(), 1, Wanted::Values).map(|it| it.and_then(|it| it.typed));
            typed.map(|it| it.map(|it| (it.value.data_type, it.value.members.len()))).ok()
        };
        let counter = r#"{"key":"a","data_type":"counter","value":"5"}"#;
        assert_eq!(typed(counter), Some(Some((DataType::String, 1))));
        let set = r#"{"key":"a","data_type":"set","members":[{"member":"x"},{"member":""}]}"#;
        assert_eq!(typed(set), Some(Some((DataType::Set, 2))));
        assert_eq!(typed(r#"{"key":"a","value":1,"data_type":7,"members":3}"#), Some(None));
        for wrong in [
            r#"{"key":"a","data_type":"stream","members":[]}"#,
            r#"{"key":"a","data_type":"map","members":[{"member":"x"}]}"#,
            r#"{"key":"a","data_type":"sorted","members":[{"member":"x","score":"nan"}]}"#,
        ] {
            assert_eq!(typed(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_first_line_tells_whether_a_text_is_json() {
        assert!(is_record(b"{\"bucket\":\"default\",\"key\":\"a\"}\n"));
        assert!(!is_record(b"{\"key\":1}\tvalue\n") && !is_record(b"{user}\n"));
    }
}
