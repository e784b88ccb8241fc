//! The results of `get`, `put` and `siblings show`, as text and JSON.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringdove_client::{GetResponse, PutResponse, Versioned};
use ringdove_protocol::key::{DEFAULT_BUCKET, Key};
use ringdove_protocol::shell::{self, Command};
use ringdove_protocol::wire::{Outcome, ShownValue, Source, StoredLease, Version};
use serde::Serialize;

use super::paint::Paint;
use super::words;
use super::{JsonBytes, json_line};

/// A key's live values in the order of their displayed numbers: by timestamp, then by dot.
#[derive(Debug, Clone)]
pub(crate) struct NumberedValues {
    pub values: Vec<LiveValue>,
    version: Option<String>,
}

/// One live value.
#[derive(Debug, Clone)]
pub(crate) struct LiveValue {
    pub dot: String,
    pub member: u16,
    pub written_by: String,
    pub written_at_ms: u64,
    pub expires_at_ms: Option<u64>,
    pub bytes: Bytes,
    /// Whether it is known to be no lease, although it reads like one.
    pub imitates_lease: bool,
}

impl From<&ShownValue> for LiveValue {
    fn from(value: &ShownValue) -> Self {
        LiveValue {
            dot: value.dot.to_string(),
            member: value.dot.actor.member(),
            written_by: value.writer.clone(),
            written_at_ms: value.written_at,
            expires_at_ms: value.expires_at,
            bytes: value.bytes.clone(),
            imitates_lease: value.imitates_lease,
        }
    }
}

impl NumberedValues {
    pub(crate) fn of(reply: &GetResponse) -> Self {
        let value = |(dot, value): &(
            ringdove_protocol::causality::Dot,
            ringdove_protocol::causality::Value,
        )| LiveValue {
            dot: dot.to_string(),
            member: dot.actor.member(),
            written_by: value.meta.writer.clone(),
            written_at_ms: value.meta.stamp,
            expires_at_ms: value.meta.expires_at(),
            bytes: value.bytes.clone(),
            imitates_lease: StoredLease::is_imitated_by(value),
        };
        let mut sorted: Vec<_> = reply.values.iter().collect();
        sorted.sort_by_key(|(dot, value)| (value.meta.stamp, *dot));
        let version = reply.version().map(|it| it.to_string());
        NumberedValues { values: sorted.into_iter().map(value).collect(), version }
    }

    /// What `--seen` must name: the dots of the values. For a document its version follows, because a
    /// write that merges changes the values, and not their dots.
    pub(crate) fn seen(&self, key: &Key) -> Vec<&str> {
        let version = self.version.as_deref().filter(|_| key.is_document());
        self.values.iter().map(|value| value.dot.as_str()).chain(version).collect()
    }
}

/// The command that resolves a conflict with these flags, unless the key has a value by then whose
/// dot is not among `seen`.
pub(crate) fn resolve_command(key: &Key, flags: &str, seen: &[&str]) -> String {
    let seen = shell::option("--seen", seen.join(","));
    key_command("siblings resolve", key, &format!("{flags} {seen}"))
}

/// The command that keeps the first of the values with these dots.
pub(crate) fn pick_first_command(key: &Key, seen: &[&str]) -> String {
    resolve_command(key, &shell::option("--pick", seen[0]), seen)
}

/// The command `ringdove VERB KEY FLAGS` for a shell, with the key's bucket unless that is the
/// default one.
pub(crate) fn key_command(verb: &'static str, key: &Key, flags: &str) -> String {
    command_with_key(verb, (key.bucket(), key.key()), "", flags)
}

/// The commands that delete every key of a bucket.
pub(crate) fn delete_all_command(bucket: &str) -> String {
    let keys = Command::new("keys").option("-b", bucket).flags("-o json");
    // The lines name their bucket, but RINGDOVE_BUCKET would replace it.
    let delete = Command::new("delete").option("-b", bucket).flags("--lines -");
    format!("{keys} | {delete}")
}

/// The key that is shown with the same name as this one of the default bucket, if there is one.
pub(crate) fn lookalike(key: &Key) -> Option<Key> {
    let (bucket, name) = std::str::from_utf8(key.key()).ok()?.split_once('/')?;
    Key::new(bucket, name.as_bytes()).ok().filter(|_| key.bucket() == DEFAULT_BUCKET)
}

/// Says how to name the [`lookalike`] of a key.
pub(crate) fn bucket_hint(key: &Key) -> Option<String> {
    let other = lookalike(key)?;
    let words = format!("{} {}", shell::quote(other.key()), shell::option("-b", other.bucket()));
    Some(format!(
        "{key} is the whole name of a key in the bucket default; to name a bucket, write `{words}`"
    ))
}

/// The command that writes a value to a key.
pub(crate) fn put_command(key: &Key, value: &str) -> String {
    put_command_with(key, value, "")
}

/// Like [`put_command`], with further flags.
pub(crate) fn put_command_with(key: &Key, value: &str, flags: &str) -> String {
    command_with_key("put", (key.bucket(), key.key()), value, flags)
}

pub(super) fn command_with_key(
    verb: &'static str,
    (bucket, key): (&str, &[u8]),
    value: &str,
    flags: &str,
) -> String {
    let (encoding, key) = key_argument(key);
    let mut command = Command::new(verb).flags(encoding).argument(key);
    if !value.is_empty() {
        command = command.argument(value);
    }
    if bucket != DEFAULT_BUCKET {
        command = command.option("-b", bucket);
    }
    command.quoted_flags(flags).to_string()
}

/// Returns the flag that a key needs on a command line (`--key-base64`, or an empty string), and
/// the key's text there.
pub(crate) fn key_argument(key: &[u8]) -> (&'static str, String) {
    match std::str::from_utf8(key) {
        Ok(text) if text.chars().all(shell::survives_copying) => ("", text.to_owned()),
        // No quoting could pass a zero byte, and base64 also works at the demo's prompt.
        _ => ("--key-base64", data_encoding::BASE64.encode(key)),
    }
}

/// For each value, a line with its first bytes, and one with its writer and dot. `names` has the
/// names of members by their numbers.
pub(crate) fn siblings_lines(
    shown: &NumberedValues,
    names: &BTreeMap<u16, String>,
    width: usize,
    paint: Paint,
) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, value) in shown.values.iter().enumerate() {
        let label = paint.nth(index, &format!("#{}", index + 1));
        let preview =
            words::preview(&value.bytes, value.bytes.len() as u64, width.saturating_sub(14));
        lines.push(format!("{label}  {preview}"));
        let via = match names.get(&value.member) {
            Some(name) => name.clone(),
            None => format!("member {}", value.member),
        };
        let at = words::time(value.written_at_ms);
        let from = format!("written by {} via {via} at {at}", value.written_by);
        let dot = format!("dot {}", value.dot);
        let whole = format!("{from} · {dot}");
        // The lines begin a little to the left of the previews, which `width` is meant for.
        let mut parts = if whole.chars().count() <= width { vec![whole] } else { vec![from, dot] };
        parts.extend(value.expires_at_ms.map(|at| format!("expires at {}", words::time(at))));
        lines.extend(parts.iter().map(|part| format!("    {}", paint.dim(part))));
    }
    lines
}

#[derive(Serialize)]
struct GetJson<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    context: String,
    values: Vec<ValueJson>,
    omitted: u16,
    #[serde(flatten)]
    replicas: Option<Answered>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    short: bool,
}

/// The replicas that have answered a plain read.
#[derive(Serialize)]
struct Answered {
    answered: u8,
    needed: u8,
    source: Source,
}

#[derive(Serialize)]
pub(super) struct ValueJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    dot: String,
    written_at: String,
    written_by: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    /// False if an import must not take the value for a lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    is_lease: Option<bool>,
}

impl From<LiveValue> for ValueJson {
    fn from(shown: LiveValue) -> Self {
        let encoded = JsonBytes::of(&shown.bytes);
        ValueJson {
            value: encoded.text().map(str::to_owned),
            value_base64: encoded.base64().map(str::to_owned),
            dot: shown.dot,
            written_at: words::time(shown.written_at_ms),
            written_by: shown.written_by,
            expires_at: shown.expires_at_ms.map(words::time),
            is_lease: shown.imitates_lease.then_some(false),
        }
    }
}

/// A read as `{bucket, key, context, values: [{value | value_base64, dot, written_at, written_by,
/// expires_at}], …}`. A value that does not expire has no `expires_at`.
#[cfg(feature = "http")]
pub(crate) fn get_json(key: &Key, reply: &GetResponse) -> String {
    json_line(&get_form(key, reply))
}

/// The object that `get_json` prints, for embedding in a larger document.
pub(crate) fn get_form<'a>(key: &'a Key, reply: &GetResponse) -> impl Serialize + use<'a> {
    read_form(key, reply)
}

/// The state that a serial read or a watch has found, like [`get_form`]. A state does not tell
/// which replicas have answered, so those fields are left out.
pub(crate) fn state_form<'a>(key: &'a Key, state: &Versioned) -> impl Serialize + use<'a> {
    GetJson { short: state.is_short, ..read_form(key, &state.clone().into()) }
}

/// Adds the field `version` to the object of a read or a write, if the version is known.
pub(crate) fn with_version(form: impl Serialize, version: Option<Version>) -> impl Serialize {
    #[derive(Serialize)]
    struct WithVersion<T> {
        #[serde(flatten)]
        form: T,
        #[serde(skip_serializing_if = "Option::is_none")]
        version: Option<String>,
    }
    WithVersion { form, version: version.map(|version| version.to_string()) }
}

/// A read as the command prints it: [`get_form`] with the version.
pub(crate) fn versioned_get_json(key: &Key, reply: &GetResponse) -> String {
    json_line(&with_version(get_form(key, reply), reply.version()))
}

fn read_form<'a>(key: &'a Key, reply: &GetResponse) -> GetJson<'a> {
    let values = NumberedValues::of(reply).values.into_iter().map(ValueJson::from);
    let encoded = JsonBytes::of(key.key());
    GetJson {
        bucket: key.bucket(),
        key: encoded.text().map(str::to_owned),
        key_base64: encoded.base64().map(str::to_owned),
        context: data_encoding::BASE64URL_NOPAD.encode(&reply.context),
        values: values.collect(),
        omitted: reply.omitted,
        // A state or a snapshot does not tell which replicas have answered.
        replicas: (reply.needed > 0).then_some(Answered {
            answered: reply.answered,
            needed: reply.needed,
            source: reply.source,
        }),
        short: reply.is_short(),
    }
}

/// The acknowledgements of a write, in JSON.
#[derive(Serialize)]
pub(super) struct Acks {
    #[serde(rename = "owners")]
    pub replicas: u8,
    pub fallbacks: u8,
}

/// A write as `{outcome, dot, context, acks: {owners, fallbacks}, siblings, stable}`. `acks.owners`
/// counts replicas. The dot is null if it is unknown, and `stable` is there only if the command
/// waited for every replica.
pub(crate) fn put_json(reply: &PutResponse, stable: Option<bool>) -> String {
    json_line(&put_form(reply, stable))
}

/// A write as the command prints it: [`put_json`] with the version.
pub(crate) fn versioned_put_json(reply: &PutResponse, stable: Option<bool>) -> String {
    json_line(&with_version(put_form(reply, stable), reply.version()))
}

fn put_form(reply: &PutResponse, stable: Option<bool>) -> impl Serialize + use<> {
    #[derive(Serialize)]
    struct PutJson {
        outcome: Outcome,
        dot: Option<String>,
        context: String,
        acks: Acks,
        needed: u8,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        short: bool,
        siblings: u16,
        /// The operation ID for a retry.
        #[serde(skip_serializing_if = "Option::is_none")]
        operation: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        stable: Option<bool>,
    }
    PutJson {
        outcome: reply.outcome,
        dot: reply.dot.map(|dot| dot.to_string()),
        context: data_encoding::BASE64URL_NOPAD.encode(&reply.context),
        acks: Acks { replicas: reply.owners, fallbacks: reply.fallbacks },
        needed: reply.needed,
        short: reply.is_short(),
        siblings: reply.siblings,
        operation: (reply.outcome == Outcome::Unknown).then(|| format!("{:x}", reply.operation)),
        stable,
    }
}
