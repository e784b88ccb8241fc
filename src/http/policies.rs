//! Bucket policies, as HTTP clients write them.
//!
//! Invariant: an item of the list of policies is a valid body for its own path. Not here: whether a policy suits the cluster (`ring::steps`).

use std::time::Duration;

use hyper::StatusCode;
use ringdove_io::text;
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::ring::{BucketPattern, CoordinatorChoice, Level, PolicyEdit};
use serde::{Deserialize, Deserializer};
use serde_json::Number;

use super::content::not_text;
use super::problem::Problem;
use crate::render::words::{parse_period, parse_ttl};

const EXAMPLE: &str = r#"send {"read_level":"one","available":true,"ttl_ms":60000}"#;

/// The body of a PUT. A field that is left out is `None`, and one that is null is `Some(None)`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Body {
    bucket: Option<String>,
    #[serde(deserialize_with = "given")]
    read_level: Option<Option<String>>,
    #[serde(deserialize_with = "given")]
    write_level: Option<Option<String>>,
    #[serde(deserialize_with = "given")]
    strict: Option<bool>,
    #[serde(deserialize_with = "given")]
    local: Option<bool>,
    #[serde(deserialize_with = "given")]
    available: Option<bool>,
    #[serde(deserialize_with = "given")]
    ttl_ms: Option<Option<Number>>,
    #[serde(deserialize_with = "given")]
    coordinator: Option<Option<CoordinatorChoice>>,
    #[serde(deserialize_with = "given")]
    history_ms: Option<Option<Number>>,
    #[serde(deserialize_with = "given")]
    events: Option<Option<String>>,
}

fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// Parses the body of a PUT to the policy for `pattern`. Null stands for a field's default.
pub(crate) fn edit(pattern: &BucketPattern, body: &[u8]) -> Result<PolicyEdit, Problem> {
    let body = text::decode(body).map_err(|why| not_text(&why, "nothing was changed"))?;
    // serde would also take an array, and match its items to the fields by position.
    if !body.trim_start().starts_with('{') {
        return Err(invalid("the body is not a JSON object"));
    }
    let body: Body = serde_json::from_str(&body)
        .map_err(|error| invalid(&format!("the body is invalid: {error}")))?;
    let period = |field, given: Option<Option<Number>>, parse| {
        given.map(|it| it.map(|ms| milliseconds(field, &ms, parse)).transpose()).transpose()
    };
    let events = body.events.map(|it| it.unwrap_or_default().parse()).transpose();
    let edit = PolicyEdit::default()
        .with(
            body.read_level.map(|it| level("read_level", it)).transpose()?,
            PolicyEdit::read_level,
        )
        .with(
            body.write_level.map(|it| level("write_level", it)).transpose()?,
            PolicyEdit::write_level,
        )
        .with(body.strict, PolicyEdit::strict)
        .with(body.local, PolicyEdit::local)
        .with(body.available, PolicyEdit::available)
        .with(period("ttl_ms", body.ttl_ms, parse_ttl as fn(&str) -> _)?, PolicyEdit::ttl_ms)
        .with(period("history_ms", body.history_ms, parse_period)?, PolicyEdit::history_ms)
        .with(body.coordinator.map(Option::unwrap_or_default), PolicyEdit::coordinator)
        .with(
            events.map_err(|why| invalid(&format!("invalid events: {why}")))?,
            PolicyEdit::events,
        );
    if body.bucket.is_some_and(|bucket| bucket != pattern.as_str()) {
        let message = format!("the body is for other buckets than {pattern}; nothing was changed");
        let hint = "leave out `bucket`, or send the body to the path of those buckets";
        return Err(Problem::new(StatusCode::CONFLICT, "other_bucket", message, hint));
    }
    Ok(edit)
}

/// The change that removes the policy for `pattern`.
pub(crate) fn unset(
    pattern: BucketPattern,
    body: &[u8],
    is_confirmed: bool,
) -> Result<SettingChange, Problem> {
    if !body.is_empty() {
        return Err(Problem::invalid("a delete has no body; nothing was changed", "leave it out"));
    }
    Ok(SettingChange::UnsetPolicy { pattern, is_confirmed })
}

/// The error for a change whose outcome is unknown. Unlike other ring changes, it can be repeated.
pub(crate) fn undecided(why: String) -> Problem {
    let hint = "repeat the request at a node that reaches a majority of the members, or see in \
                GET /v1/policies whether it took effect";
    Problem { retryable: true, ..Problem::unknown("undecided", why, hint.to_owned()) }
}

fn level(field: &str, text: Option<String>) -> Result<Level, Problem> {
    let level = text.map(|text| text.parse::<Level>()).transpose();
    Ok(level.map_err(|why| invalid(&format!("invalid {field}: {why}")))?.unwrap_or_default())
}

/// A time within the limits of its flag, which `parse` checks. Some languages write a whole number as `2.0`.
fn milliseconds(
    field: &str,
    number: &Number,
    parse: fn(&str) -> Result<Duration, String>,
) -> Result<u64, Problem> {
    let whole = || number.as_f64().filter(|ms| ms.fract() == 0.0).map(|ms| ms as u64);
    let Some(ms) = number.as_u64().or_else(whole) else {
        return Err(invalid(&format!("{field} is not a whole number")));
    };
    let parsed = parse(&format!("{}s {}ms", ms / 1_000, ms % 1_000));
    parsed.map(|_| ms).map_err(|why| invalid(&format!("invalid {field}: {why}")))
}

fn invalid(problem: &str) -> Problem {
    Problem::invalid(format!("{problem}; nothing was changed"), EXAMPLE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::policies_json;
    use ringdove_protocol::ring::BucketPolicy;

    fn pattern() -> BucketPattern {
        "cache-*".parse().unwrap()
    }

    fn applied(body: &str, policy: BucketPolicy) -> BucketPolicy {
        edit(&pattern(), body.as_bytes()).unwrap().applied_to(policy)
    }

    #[test]
    fn a_body_sets_the_fields_that_it_names() {
        let mut full = BucketPolicy::default();
        (full.read_level, full.write_level) = (Level::One, Level::Count(2));
        (full.strict, full.local, full.available, full.ttl_ms) = (true, true, true, Some(1_500));
        full.coordinator = CoordinatorChoice::Any;
        full.events = "Ex".parse().unwrap();
        for policy in [BucketPolicy::default(), full] {
            let list = policies_json(&[(pattern(), policy)]);
            let item = list.trim().trim_matches(['[', ']']);
            assert_eq!(applied(item, BucketPolicy::default()), policy);
        }
        assert_eq!(applied(r#"{"ttl_ms":2e3}"#, full), full.changed(|it| it.ttl_ms = Some(2_000)));
        let reset = full.changed(|it| (it.ttl_ms, it.read_level) = (None, Level::Quorum));
        assert_eq!(applied(r#"{"ttl_ms":null,"read_level":null}"#, full), reset);
    }

    #[test]
    fn a_wrong_body_is_refused_with_its_reason() {
        for (body, why) in [
            ("", "not a JSON object"),
            ("[]", "not a JSON object"),
            ("{} {}", "trailing"),
            (r#"{"availble":true}"#, "unknown field `availble`"),
            (r#"{"local":true,"local":false}"#, "duplicate"),
            (r#"{"strict":"yes"}"#, "expected a boolean"),
            (r#"{"read_level":2}"#, "expected a string"),
            (r#"{"read_level":"most"}"#, "invalid read_level"),
            (r#"{"write_level":"0"}"#, "invalid write_level"),
            (r#"{"coordinator":"first"}"#, "expected `preferred` or `any`"),
            (r#"{"events":"KEq"}"#, "invalid events"),
            (r#"{"ttl_ms":0}"#, "at least 1ms"),
            (r#"{"ttl_ms":-5}"#, "at least 1ms"),
            (r#"{"ttl_ms":1.5}"#, "whole number"),
            (r#"{"ttl_ms":1e30}"#, "at most"),
            (r#"{"bucket":"carts"}"#, "other buckets than cache-*"),
        ] {
            let message = edit(&pattern(), body.as_bytes()).unwrap_err().message;
            assert!(message.contains(why), "{body}: {message}");
        }
        assert!(unset(pattern(), b"{}", false).is_err());
    }
}
