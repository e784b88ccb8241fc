//! Entity tags, and the headers `if-match` and `if-none-match` (RFC 9110, section 13).
//!
//! The entity tag of a key is its [`Version`] in quotes. It is strong, because every write changes
//! it. A key without a value has a tag too, so that a client treats it like any other state.
//!
//! Invariant: a header that cannot be parsed is refused, because ignoring it would replace the
//! value that it protects. Not here: dates, which no response has.

use hyper::header::{ETAG, HeaderName, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use hyper::{HeaderMap, StatusCode};
use ringdove_protocol::wire::{Condition, Version};

use super::problem::Problem;

/// One entity tag of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tag {
    is_weak: bool,
    /// `None` for a tag that no node has issued, and which therefore matches nothing.
    version: Option<Version>,
}

/// The value of `if-match` or `if-none-match`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Tags {
    /// `*`, which matches every key that exists.
    Any,
    /// The versions that match.
    Listed(Vec<Version>),
}

impl Tags {
    /// Reads all lines of a header. `if-match` compares strongly, so its weak tags match nothing.
    fn of(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Self>, Problem> {
        if !headers.contains_key(name) {
            return Ok(None);
        }
        let lines = Vec::from_iter(headers.get_all(name).iter().map(|line| line.as_bytes()));
        let list = lines.join(&b',');
        if list.trim_ascii() == b"*" {
            return Ok(Some(Tags::Any));
        }
        // An empty list is valid HTTP, but is far more likely to be a variable that was not set.
        let tags = parse_list(&list).filter(|tags| !tags.is_empty()).ok_or_else(|| {
            Problem::invalid(
                format!("{name} is neither * nor a list of entity tags; nothing was done"),
                "send the etag of a response as it is, with its double quotes",
            )
        })?;
        let comparable = tags.into_iter().filter(|tag| !tag.is_weak || *name == IF_NONE_MATCH);
        Ok(Some(Tags::Listed(comparable.filter_map(|tag| tag.version).collect())))
    }

    /// Whether the tags match a resource that exists, and that may have no version.
    fn contain(&self, version: Option<Version>) -> bool {
        match self {
            Tags::Any => version != Some(Version::ABSENT),
            Tags::Listed(all) => version.is_some_and(|version| all.contains(&version)),
        }
    }
}

/// Parses entity tags that are separated by commas. A tag may contain commas, and has no escapes.
fn parse_list(mut rest: &[u8]) -> Option<Vec<Tag>> {
    let mut tags = Vec::new();
    loop {
        while let [b',' | b' ' | b'\t', after @ ..] = rest {
            rest = after;
        }
        if rest.is_empty() {
            return Some(tags);
        }
        let weak = rest.strip_prefix(b"W/");
        let quoted = weak.unwrap_or(rest).strip_prefix(b"\"")?;
        let (text, after) = quoted.split_at(quoted.iter().position(|byte| *byte == b'"')?);
        rest = after[1..].trim_ascii_start();
        if text.iter().any(|byte| *byte <= b' ') || rest.first().is_some_and(|byte| *byte != b',') {
            return None;
        }
        tags.push(Tag { is_weak: weak.is_some(), version: version_in(text) });
    }
}

/// Tags are compared byte by byte, so one with capital letters is not that of a version.
fn version_in(text: &[u8]) -> Option<Version> {
    let text = str::from_utf8(text).ok()?;
    text.parse().ok().filter(|_| !text.contains(|c: char| c.is_ascii_uppercase()))
}

/// What the preconditions of a GET or HEAD say about its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The response is sent.
    Met,
    /// The client has the current state: 304.
    NotModified,
    /// `if-match` does not hold: 412.
    Failed,
}

/// The preconditions of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Preconditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

impl Preconditions {
    /// Reads the preconditions from the headers of a request.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        let (if_match, if_none_match) =
            (Tags::of(headers, &IF_MATCH)?, Tags::of(headers, &IF_NONE_MATCH)?);
        Ok(Preconditions { if_match, if_none_match })
    }

    /// Evaluates the preconditions of a read, in the order that HTTP prescribes.
    pub(crate) fn verdict(&self, version: Option<Version>) -> Verdict {
        if self.if_match.as_ref().is_some_and(|tags| !tags.contain(version)) {
            Verdict::Failed
        } else if self.if_none_match.as_ref().is_some_and(|tags| tags.contain(version)) {
            Verdict::NotModified
        } else {
            Verdict::Met
        }
    }

    /// The version that a long poll waits for a change of. `None` if the client has none that a
    /// node has issued, so that every state is a change.
    pub(crate) fn known_version(&self) -> Result<Option<Version>, Problem> {
        match (&self.if_match, &self.if_none_match) {
            (None, None) => Ok(None),
            (None, Some(Tags::Listed(all))) if all.len() <= 1 => Ok(all.first().copied()),
            _ => Err(Problem::invalid(
                "a long poll takes one entity tag in if-none-match, and no if-match; nothing was read",
                "send the etag of your last response, also if that was a 404",
            )),
        }
    }

    /// The condition that holds exactly when both headers do. `None` if there is neither.
    pub(crate) fn into_condition(self) -> Option<Condition> {
        Some(match (self.if_match, self.if_none_match) {
            (None, None) => return None,
            (Some(Tags::Any), None) => Condition::Present,
            (None, Some(Tags::Any)) => Condition::Absent,
            (None, Some(Tags::Listed(others))) => Condition::OtherVersion(others),
            (Some(Tags::Any), Some(Tags::Any)) => Condition::Version(Vec::new()),
            (Some(Tags::Any), Some(Tags::Listed(mut others))) => {
                others.push(Version::ABSENT);
                Condition::OtherVersion(others)
            }
            (Some(Tags::Listed(mut wanted)), excluded) => {
                wanted.retain(|it| excluded.as_ref().is_none_or(|tags| !tags.contain(Some(*it))));
                Condition::Version(wanted)
            }
        })
    }
}

/// The condition of a PUT or DELETE of a key, if it has one.
pub(crate) fn of_write(headers: &HeaderMap) -> Result<Option<Condition>, Problem> {
    // HTTP lets `if-match` take the place of the date, so clients may send both.
    if headers.contains_key(IF_UNMODIFIED_SINCE) && !headers.contains_key(IF_MATCH) {
        return Err(not_supported(&IF_UNMODIFIED_SINCE, "a key has no modification date"));
    }
    Ok(Preconditions::of(headers)?.into_condition())
}

/// Refuses the preconditions of a request that cannot honour them.
pub(crate) fn check_unconditional(headers: &HeaderMap) -> Result<(), Problem> {
    let conditions = [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE];
    match conditions.iter().find(|name| headers.contains_key(*name)) {
        Some(name) => Err(not_supported(name, "this request cannot have a condition")),
        None => Ok(()),
    }
}

fn not_supported(name: &HeaderName, why: &str) -> Problem {
    Problem::new(
        StatusCode::BAD_REQUEST,
        "condition_not_supported",
        format!("{name} is not supported, because {why}; nothing was done"),
        "leave it out; PUT and DELETE at /v1/kv/BUCKET/KEY take if-match and if-none-match",
    )
}

/// Adds the entity tag of a key to a response, if its version is known.
pub(super) fn set_etag(headers: &mut HeaderMap, version: Option<Version>) {
    if let Some(version) = version {
        let tag = format!("\"{version}\"");
        headers.insert(ETAG, tag.try_into().expect("digits and quotes are visible ASCII"));
    }
}

/// The version in the entity tag of a response.
pub(super) fn etag(response: &HeaderMap) -> Option<Version> {
    parse_list(response.get(ETAG)?.as_bytes())?.first()?.version
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "\"00000000000000aa\"";
    const B: &str = "\"00000000000000bb\"";

    fn condition(lines: &[(&'static str, &str)]) -> Result<Option<Condition>, &'static str> {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, value.parse().unwrap());
        }
        of_write(&headers).map_err(|problem| problem.code)
    }

    #[test]
    fn both_headers_become_one_condition() {
        use Condition::{Absent, OtherVersion, Present};
        let [a, b] = [A, B].map(|tag| tag.trim_matches('"').parse::<Version>().unwrap());
        let (weak_a, both) = (format!("W/{A}"), format!(" ,\"x,*\\\" , {A},,{B}"));
        let is = Condition::Version;
        for (lines, expected) in [
            ([("if-match", "*")].as_slice(), Present),
            (&[("if-none-match", "*")], Absent),
            (&[("if-match", &both)], is(vec![a, b])),
            (&[("if-match", A), ("if-match", B)], is(vec![a, b])),
            (&[("if-match", &weak_a)], is(vec![])),
            (&[("if-match", "\"00000000000000AA\"")], is(vec![])),
            (&[("if-none-match", &weak_a)], OtherVersion(vec![a])),
            (&[("if-match", &both), ("if-none-match", &weak_a)], is(vec![b])),
            (&[("if-match", "*"), ("if-none-match", A)], OtherVersion(vec![a, Version::ABSENT])),
            (&[("if-match", A), ("if-none-match", "*")], is(vec![])),
            (&[("if-match", "*"), ("if-none-match", "*")], is(vec![])),
            (&[("if-match", A), ("if-unmodified-since", "now")], is(vec![a])),
        ] {
            assert_eq!(condition(lines), Ok(Some(expected)), "{lines:?}");
        }
        assert_eq!(condition(&[]), Ok(None));
    }

    #[test]
    fn a_condition_that_cannot_be_read_is_refused() {
        for value in [
            "",
            ",",
            "00000000000000aa",
            "\"a",
            "\"a\"\"b\"",
            "\"a b\"",
            "w/\"a\"",
            "*, \"a\"",
            "W/*",
        ] {
            for name in ["if-match", "if-none-match"] {
                assert_eq!(condition(&[(name, value)]), Err("invalid"), "{name}: {value}");
            }
        }
        assert_eq!(condition(&[("if-unmodified-since", "now")]), Err("condition_not_supported"));
    }
}
