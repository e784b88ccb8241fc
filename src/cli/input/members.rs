//! Parses the members of a collection in a line of JSON, as `typed::lines` prints them.

use serde::Deserialize;
use serde_json::value::RawValue;

use super::entry::RecordError;
use super::json_bytes::{base64, bytes};
use super::json_fields;
use crate::types::{Content, DataType, Score};
use crate::wire::Member;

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
