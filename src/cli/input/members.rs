//! Parses the members of a collection in a line of JSON, as `typed::lines` prints them.

use ringdove_protocol::types::{Content, DataType, Score};
use ringdove_protocol::wire::Member;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::entry::RecordError;
use super::json_bytes::{base64, bytes};
use super::json_fields;

#[derive(Deserialize)]
struct MemberJson<'a> {
    member: Option<String>,
    member_base64: Option<String>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    #[serde(borrow)]
    score: Option<&'a RawValue>,
}

/// Parses the field `members`, and adds the fields that it does not know to `ignored`.
pub(super) fn members(
    data_type: DataType,
    list: &RawValue,
    ignored: &mut Vec<String>,
) -> Result<Vec<Member>, RecordError> {
    let list: Vec<MemberJson<'_>> = json_fields::parse(list.get(), ignored)
        .map_err(|_| invalid("`members` is not a list of objects with a `member` each"))?;
    list.into_iter().map(|one| member(data_type, one)).collect()
}

#[derive(Deserialize)]
struct ElementJson<'a> {
    index: Option<u32>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
}

/// Like [`members`] for a list. Each element is named by its index, which may be left out if the line
/// has the whole list.
pub(super) fn elements(
    list: &RawValue,
    ignored: &mut Vec<String>,
) -> Result<Vec<Member>, RecordError> {
    let list: Vec<ElementJson<'_>> = json_fields::parse(list.get(), ignored).map_err(|_| {
        invalid(r#"`members` is not a list of objects like {"index":0,"value":"job"}"#)
    })?;
    let first = list.first().and_then(|it| it.index).map_or(0, u64::from);
    let element = |(index, said): (u64, ElementJson<'_>)| {
        if said.index.is_some_and(|it| u64::from(it) != index) {
            return Err(invalid("the indexes of a list's elements must count up by one"));
        }
        let value = match (said.value, said.value_base64) {
            (Some(value), None) => bytes(value),
            (None, Some(value)) => base64(&value)?,
            _ => {
                return Err(invalid("an element of a list needs either `value` or `value_base64`"));
            }
        };
        Ok((index.to_string().into(), Content::Bytes(value.into())))
    };
    (first..).zip(list).map(element).collect()
}

fn member(data_type: DataType, said: MemberJson<'_>) -> Result<Member, RecordError> {
    let name = match (said.member, said.member_base64) {
        (Some(name), None) => name.into_bytes(),
        (None, Some(name)) => base64(&name)?,
        _ => return Err(invalid("a member needs either `member` or `member_base64`")),
    };
    let content = match (data_type, said.value, said.value_base64, said.score) {
        (DataType::Hash, Some(value), None, None) => Content::Bytes(bytes(value).into()),
        (DataType::Hash, None, Some(value), None) => Content::Bytes(base64(&value)?.into()),
        (DataType::Set, None, None, None) => Content::EMPTY,
        // The text is parsed here, because the JSON parser may round a double differently.
        (DataType::SortedSet, None, None, Some(score)) => {
            let score = Score::parse(&bytes(score));
            Content::Score(score.ok_or_else(|| invalid("a `score` is not a number"))?)
        }
        _ => {
            return Err(invalid(
                "a member needs a `value` in a map, a `score` in a sorted set, and neither in a set",
            ));
        }
    };
    Ok((name.into(), content))
}

fn invalid(why: &str) -> RecordError {
    RecordError::Field(why.to_owned())
}
