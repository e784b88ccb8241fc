//! Names, numbers, ranges and cursors, in the forms that queries and bodies share.
//!
//! Invariant: a number is parsed from the text that the client sent, so no digit is lost.

use bytes::Bytes;
use data_encoding::{BASE64, BASE64URL_NOPAD};
use ringdove_protocol::types::{Bound, Decimal, Range, Score};
use ringdove_protocol::wire::ScoreConditions;

use crate::http::problem::Problem;

/// The error for a field or parameter.
pub(crate) fn invalid(what: impl std::fmt::Display, hint: impl Into<String>) -> Problem {
    Problem::invalid(format!("{what}; nothing was done"), hint)
}

/// The bytes of a field that is given as text under `name`, or in base64 under `name_base64`.
pub(crate) fn bytes(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Bytes>, Problem> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(invalid(
            format!("both {name} and {name}_base64 are given"),
            "leave out one of the two",
        )),
        (None, Some(text)) => match BASE64.decode(text.as_bytes()) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) => Err(invalid(
                format!("invalid {name}_base64: {error}"),
                "use standard base64, and percent-encode it in a query",
            )),
        },
        (text, None) => Ok(text.map(Bytes::from)),
    }
}

pub(super) fn score(name: &str, text: &[u8]) -> Result<Score, Problem> {
    let hint = "use a number that fits into a double, or inf or -inf as text";
    Score::parse(text).ok_or_else(|| invalid(format!("{name} is not a score"), hint))
}

pub(super) fn decimal(name: &str, text: &[u8]) -> Result<Decimal, Problem> {
    let hint = "use a number within the range of a 64-bit integer";
    Decimal::parse(text).ok_or_else(|| invalid(format!("{name} is not a valid amount"), hint))
}

/// The conditions for a score, separated by commas.
pub(super) fn conditions(text: Option<&str>) -> Result<ScoreConditions, Problem> {
    let hint = "use absent alone, or present and one of greater and less";
    let mut all = ScoreConditions::default();
    for word in text.into_iter().flat_map(|text| text.split(',')) {
        match word.trim() {
            "absent" => all.absent = true,
            "present" => all.present = true,
            "greater" => all.greater = true,
            "less" => all.less = true,
            _ => return Err(invalid("`if` has an unknown condition", hint)),
        }
    }
    if all.absent && (all.present || all.greater || all.less) || all.greater && all.less {
        return Err(invalid("the conditions in `if` exclude each other", hint));
    }
    Ok(all)
}

/// The part of a sorted set between two bounds. A missing bound leaves that end open.
pub(super) fn range(
    order: Option<&str>,
    min: Option<Bytes>,
    max: Option<Bytes>,
) -> Result<Range, Problem> {
    let of_score = |name, text: Bytes| match text.strip_prefix(b"(") {
        Some(number) => score(name, number).map(Bound::Excluded),
        None => score(name, &text).map(Bound::Included),
    };
    let of_name = |name, text: Bytes| match text.first() {
        Some(b'[') => Ok(Bound::Included(text.slice(1..))),
        Some(b'(') => Ok(Bound::Excluded(text.slice(1..))),
        _ => Err(invalid(
            format!("{name} does not say whether the range includes it"),
            "write [NAME to include a name, or (NAME to exclude it",
        )),
    };
    let of_rank = |name, text: Bytes| {
        let rank = str::from_utf8(&text).ok().and_then(|text| text.parse().ok());
        let hint = "count from 0 at the beginning, or from -1 at the end";
        rank.ok_or_else(|| invalid(format!("{name} is not a rank"), hint))
    };
    Ok(match order.unwrap_or("score") {
        "score" => Range::Scores(
            min.map_or(Ok(Bound::Lowest), |it| of_score("min", it))?,
            max.map_or(Ok(Bound::Highest), |it| of_score("max", it))?,
        ),
        "name" => Range::Names(
            min.map_or(Ok(Bound::Lowest), |it| of_name("min", it))?,
            max.map_or(Ok(Bound::Highest), |it| of_name("max", it))?,
        ),
        "rank" => Range::Ranks(
            min.map_or(Ok(0), |it| of_rank("min", it))?,
            max.map_or(Ok(-1), |it| of_rank("max", it))?,
        ),
        _ => return Err(invalid("range is not a kind of range", "use score, name or rank")),
    })
}

/// The cursor behind a member of a sorted set. It stays valid when that member is removed.
pub(super) fn cursor_of(score: Score, name: &[u8]) -> String {
    BASE64URL_NOPAD.encode(&[&score.get().to_be_bytes(), name].concat())
}

/// The inverse of [`cursor_of`].
pub(super) fn position_of(cursor: &str) -> Option<(Score, Bytes)> {
    let bytes = BASE64URL_NOPAD.decode(cursor.as_bytes()).ok()?;
    let (score, name) = bytes.split_first_chunk()?;
    Some((Score::new(f64::from_be_bytes(*score))?, Bytes::copy_from_slice(name)))
}
