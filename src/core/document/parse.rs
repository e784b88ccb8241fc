//! Finds the values in the text of a document, and hashes them.
//!
//! `serde_json` checks the syntax. This module only notes where each value is, so that a merge can copy
//! numbers, strings and names as their writers have spelled them.
//!
//! Invariant: two values have the same hash if they are equal as JSON, whatever their spaces, escapes,
//! notation of numbers and order of fields. The hashes are stored, so they must never change.

use std::borrow::Cow;
use std::hash::Hasher;
use std::ops::Range;

use bytes::Bytes;
use serde::de::IgnoredAny;
use siphasher::sip::SipHasher13;
use thiserror::Error;

use super::annotation::ANONYMOUS;
use super::{DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX, DOCUMENT_VALUES_MAX};

/// Why a text is no document.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum InvalidDocument {
    /// The text has this many bytes.
    #[error("the document has {0} bytes, and the limit is {DOCUMENT_BYTES_MAX}")]
    TooLarge(usize),
    /// The message has the fault and its position.
    #[error("the document is not JSON: {0}")]
    NotJson(String),
    /// The message has the fault and its position.
    #[error("the document {0}")]
    Refused(String),
}

/// One value of a document.
#[derive(Debug, Clone)]
pub(super) struct Node {
    /// Its name with the quotes, if it is a field.
    name: Range<usize>,
    text: Range<usize>,
    /// The index of the first node that is not inside it.
    end: usize,
}

/// A valid text, and its values in the order in which they begin.
#[derive(Debug)]
pub(super) struct Document<'a> {
    pub text: &'a str,
    pub nodes: Vec<Node>,
}

/// The hashes of a node's name and of its value.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Hashes {
    pub name: u64,
    pub value: u64,
}

fn position(text: &str, offset: usize) -> String {
    let before = &text[..offset];
    let column = offset + 1 - before.rfind('\n').map_or(0, |at| at + 1);
    format!("at line {} column {column}", before.matches('\n').count() + 1)
}

/// Parses a client's document, which must be within the limits.
pub(super) fn parse_limited(bytes: &[u8]) -> Result<Document<'_>, InvalidDocument> {
    if bytes.len() > DOCUMENT_BYTES_MAX {
        return Err(InvalidDocument::TooLarge(bytes.len()));
    }
    scan(bytes, DOCUMENT_VALUES_MAX)
}

/// Parses a merged document that an import brings back. No read can merge more values than this takes.
pub(super) fn parse_merged(bytes: &[u8]) -> Result<Document<'_>, InvalidDocument> {
    scan(bytes, 16 * DOCUMENT_VALUES_MAX)
}

/// Parses a document of any size. A merge may exceed the limits of a write.
pub(super) fn parse(bytes: &[u8]) -> Result<Document<'_>, InvalidDocument> {
    scan(bytes, usize::MAX)
}

fn scan(bytes: &[u8], values_max: usize) -> Result<Document<'_>, InvalidDocument> {
    let text = str::from_utf8(bytes).map_err(|error| {
        InvalidDocument::NotJson(format!("byte {} is not UTF-8", error.valid_up_to() + 1))
    })?;
    // Some editors begin a file with a byte order mark, which JSON forbids.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    serde_json::from_str::<IgnoredAny>(text)
        .map_err(|error| InvalidDocument::NotJson(error.to_string()))?;
    let refused =
        |what: String, at| InvalidDocument::Refused(format!("{what} {}", position(text, at)));
    let (bytes, mut nodes, mut open) = (text.as_bytes(), Vec::<Node>::new(), Vec::<usize>::new());
    let (mut at, mut name) = (0, 0..0);
    // The text is valid from here on, so separators need no checks.
    while let Some(&first) = bytes.get(at) {
        let start = at;
        at += 1;
        match first {
            b' ' | b'\t' | b'\n' | b'\r' | b',' | b':' => continue,
            b'}' | b']' => {
                let (end, index) = (nodes.len(), open.pop().expect("the text is valid"));
                (nodes[index].text.end, nodes[index].end) = (at, end);
                continue;
            }
            b'"' => {
                while bytes[at] != b'"' {
                    at += 1 + usize::from(bytes[at] == b'\\');
                }
                at += 1;
                if name.is_empty()
                    && open.last().is_some_and(|it| bytes[nodes[*it].text.start] == b'{')
                {
                    name = start..at;
                    continue;
                }
            }
            b'{' | b'[' if open.len() == DOCUMENT_DEPTH_MAX => {
                return Err(refused(
                    format!("is nested deeper than {DOCUMENT_DEPTH_MAX} levels"),
                    start,
                ));
            }
            b'{' | b'[' => open.push(nodes.len()),
            _ => at += bytes[at..].iter().take_while(|it| !b" \t\n\r,]}".contains(it)).count(),
        }
        if nodes.len() == values_max {
            return Err(refused(format!("has more than {values_max} values"), start));
        }
        nodes.push(Node { name: std::mem::take(&mut name), text: start..at, end: nodes.len() + 1 });
    }
    Ok(Document { text, nodes })
}

/// The hash of some bytes. `kind` keeps those of different kinds apart.
pub(super) fn hash(kind: u8, bytes: &[u8]) -> u64 {
    SipHasher13::new_with_keys(kind.into(), 0).hash(bytes)
}

/// The hash of two numbers, in this order.
pub(super) fn hash_pair(kind: u8, first: u64, second: u64) -> u64 {
    hash(kind, &(u128::from(first) << 64 | u128::from(second)).to_le_bytes())
}

/// The characters of a string, which is given with its quotes.
pub(super) fn unescaped(string: &str) -> Cow<'_, [u8]> {
    if !string.contains('\\') {
        return Cow::Borrowed(&string.as_bytes()[1..string.len() - 1]);
    }
    // Bytes can hold the half of a surrogate pair, which JavaScript allows in a string.
    Cow::Owned(serde_json::from_str::<Bytes>(string).map_or_else(|_| string.into(), Vec::from))
}

/// The hash of a number's exact value, so that `1`, `1.0` and `10e-1` have the same.
fn hash_number(number: &str) -> u64 {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let Ok(exponent) = exponent.parse::<i32>() else { return hash(b'e', number.as_bytes()) };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all =
        if fraction.is_empty() { Cow::Borrowed(whole) } else { [whole, fraction].concat().into() };
    let significant = all.trim_start_matches(['-', '0']);
    let digits = significant.trim_end_matches('0');
    let mut hasher = SipHasher13::new_with_keys(b'0'.into(), 0);
    if !digits.is_empty() {
        let scale =
            i64::from(exponent) + (significant.len() - digits.len()) as i64 - fraction.len() as i64;
        hasher.write(&(2 * scale + i64::from(number.starts_with('-'))).to_le_bytes());
        hasher.write(digits.as_bytes());
    }
    hasher.finish()
}

impl<'a> Document<'a> {
    /// The text of a value.
    pub fn value(&self, node: usize) -> &'a str {
        &self.text[self.nodes[node].text.clone()]
    }

    /// The name of a field with its quotes. It is empty for any other value.
    pub fn name(&self, node: usize) -> &'a str {
        &self.text[self.nodes[node].name.clone()]
    }

    /// The first character of a value, which tells its type.
    pub fn first(&self, node: usize) -> u8 {
        self.text.as_bytes()[self.nodes[node].text.start]
    }

    /// The fields of an object, or the elements of a list.
    pub fn children(&self, node: usize) -> impl Iterator<Item = usize> + Clone {
        let inside = move |it: usize| (it < self.nodes[node].end).then_some(it);
        std::iter::successors(inside(node + 1), move |it| inside(self.nodes[*it].end))
    }

    /// The field `id` of an object.
    pub fn id_of(&self, node: usize) -> Option<usize> {
        let fields = (self.first(node) == b'{').then(|| self.children(node));
        fields?.find(|it| *unescaped(self.name(*it)) == *b"id")
    }

    /// The hashes of all nodes. An object with a name twice is refused, because readers of JSON do not
    /// agree on its value.
    pub fn hashes(&self) -> Result<Vec<Hashes>, InvalidDocument> {
        let (mut all, mut names) = (vec![Hashes::default(); self.nodes.len()], Vec::new());
        for node in (0..self.nodes.len()).rev() {
            let (text, inner) = (self.value(node), self.children(node).map(|it| all[it]));
            let value = match self.first(node) {
                b'{' => inner
                    .fold(1, |sum: u64, it| sum.wrapping_add(hash_pair(b'{', it.name, it.value))),
                b'[' => inner.fold(2, |before, it| hash_pair(b'[', before, it.value)),
                b'"' => hash(b'"', &unescaped(text)),
                b't' | b'f' | b'n' => hash(b't', text.as_bytes()),
                _ => hash_number(text),
            };
            if self.first(node) == b'{' {
                names.clear();
                names.extend(self.children(node).map(|it| (all[it].name, it)));
                names.sort_unstable();
                if let Some([_, (_, second)]) =
                    names.array_windows().find(|[one, other]| one.0 == other.0)
                {
                    let at = position(self.text, self.nodes[*second].name.start);
                    let name = self.name(*second);
                    return Err(InvalidDocument::Refused(format!(
                        "has the name {name:.60} twice {at}"
                    )));
                }
            }
            let name = Some(self.name(node)).filter(|it| !it.is_empty());
            all[node] = Hashes {
                name: name.map_or(0, |it| hash(b':', &unescaped(it)) & !ANONYMOUS),
                value,
            };
        }
        Ok(all)
    }
}
