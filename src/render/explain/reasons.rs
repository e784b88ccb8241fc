//! Explains in sentences why the values of a key conflict, or why they were replaced.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::wire::ReplicaInfo;

use super::history::{History, HistoryValue};
use crate::render::words::{list, time_between};

/// The reasons for the key's state, in sentences.
pub(super) fn reasons(history: &History<'_>) -> Vec<String> {
    let mut sentences = Vec::new();
    let live = history.live();
    if history.live_writes() > 1 {
        match live.as_slice() {
            [one, other] => sentences.push(two(one, other)),
            many => sentences.push(format!(
                "{} to {} are concurrent: no writer had read any of the others.",
                many[0].label,
                many[many.len() - 1].label
            )),
        }
        sentences.extend(common_past(history, &live));
        sentences.extend(blind_writes(history));
        let outcome = match history.explanation.conflicts {
            Some(_) => "so a read merges them, and the next write replaces them all",
            None => "so all are kept until one write replaces them",
        };
        sentences.push(format!("None replaces another, {outcome}."));
        sentences.extend(stamps(&live));
    }
    sentences.extend(replaced_values(history));
    sentences.extend(clock_skew(history));
    sentences
}

fn two(one: &HistoryValue<'_>, other: &HistoryValue<'_>) -> String {
    format!(
        "{} (written via {}) and {} (written via {}) are concurrent: neither writer had read the other value.",
        one.label, one.shown.via, other.label, other.shown.via
    )
}

/// A sentence on the values that all writers of the live values had read.
fn common_past(history: &History<'_>, live: &[&HistoryValue<'_>]) -> Option<String> {
    let (first, others) = live.split_first()?;
    let mut earlier = first.earlier.clone();
    let mut saw: BTreeSet<usize> = first.saw.iter().copied().collect();
    for entry in others {
        earlier = earlier.meet(&entry.earlier);
        saw.retain(|at| entry.saw.contains(at));
    }
    let mut parts = history.labels(&saw);
    if !earlier.is_empty() {
        parts.push(format!("earlier writes, {}", history.named(&earlier)));
    }
    let all = if live.len() == 2 { "Both" } else { "All" };
    (!parts.is_empty()).then(|| format!("{all} writers had read {}.", list(&parts)))
}

/// A sentence on the live values whose writers had read nothing at all.
fn blind_writes(history: &History<'_>) -> Option<String> {
    let saw_nothing = |entry: &HistoryValue<'_>| {
        entry.saw.is_empty() && entry.earlier.is_empty() && !entry.saw_retired_actors()
    };
    let blind = |entry: &&HistoryValue<'_>| entry.live && saw_nothing(entry);
    let values: Vec<usize> =
        history.numbered().into_iter().filter(|at| blind(&&history.values[*at])).collect();
    let (verb, it) = match values.len() {
        0 => return None,
        1 => ("was", "it replaces"),
        _ => ("were", "they replace"),
    };
    Some(format!(
        "{} {verb} written without reading any value: with --blind, or on a node that had no data of \
         this slot. So {it} nothing.",
        list(&history.labels(&values))
    ))
}

/// A sentence on the order by wall-clock time, which has no effect on the conflict.
fn stamps(live: &[&HistoryValue<'_>]) -> Option<String> {
    let (first, last) = (live.first()?, live.last()?);
    let gap = last.shown.written_at_ms - first.shown.written_at_ms;
    Some(match gap {
        0 => "Their clock times are equal. Clocks do not decide which value stays.".to_owned(),
        gap => format!(
            "By clock time {} is {} older than {}, but clocks do not decide which value stays.",
            first.label,
            time_between(gap),
            last.label
        ),
    })
}

/// Sentences on the values that some node still has although they are replaced, grouped by cause.
fn replaced_values(history: &History<'_>) -> Vec<String> {
    type Cause = (Vec<usize>, Vec<String>);
    let mut causes: Vec<(Cause, Vec<usize>)> = Vec::new();
    for (at, entry) in history.values.iter().enumerate().filter(|(_, entry)| !entry.live) {
        let seen = |other: &usize| history.values[*other].saw.contains(&at);
        let later: Vec<usize> = (0..history.values.len()).filter(seen).collect();
        let dot = &entry.shown.dot;
        let names = |inside: &dyn Fn(&ReplicaInfo) -> bool| -> Vec<String> {
            let replicas = history.explanation.replicas.iter().filter(|replica| inside(replica));
            replicas.map(|replica| replica.name.clone()).collect()
        };
        let nodes = if later.is_empty() {
            names(&|replica| replica.replaced.contains(dot))
        } else {
            names(&|replica| replica.values.iter().any(|value| value.dot == *dot))
        };
        match causes.iter_mut().find(|(cause, _)| *cause == (later.clone(), nodes.clone())) {
            Some((_, values)) => values.push(at),
            None => causes.push(((later, nodes), vec![at])),
        }
    }
    let mut sentences = Vec::new();
    for ((later, nodes), values) in causes {
        let labels = list(&history.labels(&values));
        let (is, it) = if values.len() == 1 { ("is", "it") } else { ("are", "them") };
        let nodes_named = list(&nodes);
        sentences.push(if later.is_empty() {
            format!(
                "{labels} {is} gone on {nodes_named}: deleted, or replaced by a value that is gone too. \
                 The other copies will be removed."
            )
        } else {
            let by = list(&history.labels(&later));
            let have = if nodes.len() == 1 { "has" } else { "have" };
            let still = match nodes.as_slice() {
                [] => "Only a hint still has".to_owned(),
                _ => format!("{nodes_named} still {have}"),
            };
            format!("{labels} {is} replaced by {by}, whose writer had read {it}. {still} {it}.")
        });
    }
    sentences
}

/// Sentences on clock skew. A value with an earlier timestamp than one that its writer had read
/// proves that clocks differ; for each pair of nodes, the largest such difference is reported.
fn clock_skew(history: &History<'_>) -> Vec<String> {
    let mut worst: BTreeMap<(&str, &str), (u64, &HistoryValue<'_>, &HistoryValue<'_>)> =
        BTreeMap::new();
    for entry in &history.values {
        for seen in entry.saw.iter().map(|at| &history.values[*at]) {
            let behind = seen.shown.written_at_ms.saturating_sub(entry.shown.written_at_ms);
            let pair = (entry.shown.via.as_str(), seen.shown.via.as_str());
            if behind > worst.get(&pair).map_or(0, |(most, _, _)| *most) {
                worst.insert(pair, (behind, entry, seen));
            }
        }
    }
    let sentence = |((via, other), (behind, entry, seen)): (
        _,
        (u64, &HistoryValue<'_>, &HistoryValue<'_>),
    )| {
        let clocks = if via == other {
            format!("The clock of {via} was set back by at least {}", time_between(behind))
        } else {
            format!(
                "The clock of {via} is at least {} behind that of {other}",
                time_between(behind)
            )
        };
        format!(
            "{clocks}: {} has an earlier time than {}, which its writer had read. The order above is \
             right.",
            entry.label, seen.label
        )
    };
    worst.into_iter().map(sentence).collect()
}
