//! An explanation as JSON.

use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Explanation, FieldConflict, ReplicaInfo};
use serde::Serialize;

use super::history::History;
use super::reasons::reasons;
use super::{Remarks, outlook, verdict};
use crate::render::words::time;
use crate::render::{JsonBytes, UnionJson, json_line, with_ancestor};

/// The explanation as JSON: the conclusions of its [`History`] with the caller's remarks, then the
/// answer of every replica.
pub(crate) fn explain_json(key: &Key, explanation: &Explanation, remarks: Remarks) -> String {
    let history = History::of(explanation);
    let encoded = JsonBytes::of(key.key());
    let nodes = |inside: &dyn Fn(&ReplicaInfo) -> bool| -> Vec<String> {
        let replicas = explanation.replicas.iter().filter(|replica| inside(replica));
        replicas.map(|replica| replica.name.clone()).collect()
    };
    let values = history.values.iter().map(|entry| {
        let dot = &entry.shown.dot;
        let head = JsonBytes::of(&entry.shown.head);
        ValueJson {
            label: entry.label.clone(),
            dot: dot.clone(),
            live: entry.live,
            value: head.text().map(str::to_owned),
            value_base64: head.base64().map(str::to_owned),
            bytes: entry.shown.len,
            via: entry.shown.via.clone(),
            written_by: entry.shown.written_by.clone(),
            written_at: time(entry.shown.written_at_ms),
            expires_at: entry.shown.expires_at_ms.map(time),
            saw: entry.saw.iter().map(|at| history.values[*at].shown.dot.clone()).collect(),
            parents: entry.parents.iter().map(|at| history.values[*at].shown.dot.clone()).collect(),
            earlier: (!entry.earlier.is_empty()).then(|| history.named(&entry.earlier)),
            context: entry.shown.context.clone(),
            held_by: nodes(&|replica| replica.values.iter().any(|held| held.dot == *dot)),
            replaced_at: nodes(&|replica| replica.replaced.contains(dot)),
            hinted_by: nodes(&|replica| replica.hints.iter().any(|hint| hint.dots.contains(dot))),
        }
    });
    let replicas = explanation.replicas.iter().map(|replica| ReplicaJson {
        name: &replica.name,
        replica: replica.owner,
        clock: &replica.clock,
        residual: &replica.residual,
        holds: replica.values.iter().map(|value| value.dot.as_str()).collect(),
        replaced: &replica.replaced,
        hints: replica
            .hints
            .iter()
            .map(|hint| HintJson { owed_to: &hint.owed_to, dots: &hint.dots })
            .collect(),
    });
    let form = ExplainJson {
        bucket: key.bucket(),
        key: encoded.text(),
        key_base64: encoded.base64(),
        token: &explanation.token,
        slot: explanation.slot,
        replica_set: history.replicas(),
        conflict: history.has_conflict(),
        fields: explanation.conflicts.as_deref(),
        verdict: remarks.verdict.unwrap_or_else(|| verdict(key, &history)),
        reasons: reasons(&history),
        outlook: outlook(&history).into_iter().chain(remarks.outlook).collect(),
        values: values.collect(),
        replicas: replicas.collect(),
        missing: &explanation.missing,
        union: remarks.union,
    };
    json_line(&with_ancestor(form, remarks.ancestry.as_ref()))
}

#[derive(Serialize)]
struct ExplainJson<'a> {
    bucket: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<&'a str>,
    token: &'a str,
    slot: u16,
    #[serde(rename = "owners")]
    replica_set: Vec<String>,
    conflict: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<&'a [FieldConflict]>,
    verdict: String,
    reasons: Vec<String>,
    outlook: Vec<String>,
    values: Vec<ValueJson>,
    replicas: Vec<ReplicaJson<'a>>,
    missing: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    union: Option<UnionJson>,
}

#[derive(Serialize)]
struct ValueJson {
    label: String,
    dot: String,
    live: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    bytes: u64,
    via: String,
    written_by: String,
    written_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    saw: Vec<String>,
    parents: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    earlier: Option<String>,
    context: String,
    held_by: Vec<String>,
    replaced_at: Vec<String>,
    hinted_by: Vec<String>,
}

#[derive(Serialize)]
struct ReplicaJson<'a> {
    name: &'a str,
    #[serde(rename = "owner")]
    replica: bool,
    clock: &'a str,
    residual: &'a str,
    holds: Vec<&'a str>,
    replaced: &'a [String],
    hints: Vec<HintJson<'a>>,
}

#[derive(Serialize)]
struct HintJson<'a> {
    owed_to: &'a str,
    dots: &'a [String],
}
