//! Explains in sentences why the values of a key conflict, or why they were replaced.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{History, HistoryValue};
use crate::render::words::{list, time_between};
use crate::wire::ReplicaInfo;

/// The reasons for the key's state, in sentences.
pub(super) fn reasons(story: &History<'_>) -> Vec<String> {
    let mut sentences = Vec::new();
    let live = story.live();
    if story.live_writes() > 1 {
        match live.as_slice() {
            [one, other] => sentences.push(two(one, other)),
            many => sentences.push(format!(
                "{} to {} are concurrent: no writer had read any of the others.",
                many[0].label,
                many[many.len() - 1].label
            )),
        }
        sentences.extend(common_past(story, &live));
        sentences.extend(blind_writes(story));
        sentences.push(
            "None replaces another, so all are kept until one write replaces them.".to_owned(),
        );
        sentences.extend(stamps(&live));
    }
    sentences.extend(replaced_values(story));
    sentences.extend(clock_skew(story));
    sentences
}

fn two(one: &HistoryValue<'_>, other: &HistoryValue<'_>) -> String {
    format!(
        "{} (written via {}) and {} (written via {}) are concurrent: neither writer had read the other value.",
        one.label, one.shown.via, other.label, other.shown.via
    )
}

/// A sentence on the values that all writers of the live values had read.
fn common_past(story: &History<'_>, live: &[&HistoryValue<'_>]) -> Option<String> {
    let (first, others) = live.split_first()?;
    let mut earlier = first.earlier.clone();
    let mut saw: BTreeSet<usize> = first.saw.iter().copied().collect();
    for told in others {
        earlier = earlier.meet(&told.earlier);
        saw.retain(|at| told.saw.contains(at));
    }
    let mut parts = story.labels(&saw);
    if !earlier.is_empty() {
        parts.push(format!("earlier writes, {}", story.named(&earlier)));
    }
    let all = if live.len() == 2 { "Both" } else { "All" };
    (!parts.is_empty()).then(|| format!("{all} writers had read {}.", list(&parts)))
}

/// A sentence on the live values whose writers had read nothing at all.
fn blind_writes(story: &History<'_>) -> Option<String> {
    let saw_nothing = |told: &HistoryValue<'_>| {
        told.saw.is_empty() && told.earlier.is_empty() && !told.saw_retired_actors()
    };
    let blind = |told: &&HistoryValue<'_>| told.live && saw_nothing(told);
    let values: Vec<usize> =
        story.numbered().into_iter().filter(|at| blind(&&story.values[*at])).collect();
    let (verb, it) = match values.len() {
        0 => return None,
        1 => ("was", "it replaces"),
        _ => ("were", "they replace"),
    };
    Some(format!(
        "{} {verb} written without reading any value: with --blind, or on a node that had no data of \
         this slot. So {it} nothing.",
        list(&story.labels(&values))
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
fn replaced_values(story: &History<'_>) -> Vec<String> {
    type Cause = (Vec<usize>, Vec<String>);
    let mut causes: Vec<(Cause, Vec<usize>)> = Vec::new();
    for (at, told) in story.values.iter().enumerate().filter(|(_, told)| !told.live) {
        let seen = |other: &usize| story.values[*other].saw.contains(&at);
        let later: Vec<usize> = (0..story.values.len()).filter(seen).collect();
        let dot = &told.shown.dot;
        let names = |inside: &dyn Fn(&ReplicaInfo) -> bool| -> Vec<String> {
            let replicas = story.explanation.replicas.iter().filter(|replica| inside(replica));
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
        let labels = list(&story.labels(&values));
        let (is, it) = if values.len() == 1 { ("is", "it") } else { ("are", "them") };
        let nodes_named = list(&nodes);
        sentences.push(if later.is_empty() {
            format!(
                "{labels} {is} gone on {nodes_named}: deleted, or replaced by a value that is gone too. \
                 The other copies will be removed."
            )
        } else {
            let by = list(&story.labels(&later));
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
fn clock_skew(story: &History<'_>) -> Vec<String> {
    let mut worst: BTreeMap<(&str, &str), (u64, &HistoryValue<'_>, &HistoryValue<'_>)> =
        BTreeMap::new();
    for told in &story.values {
        for seen in told.saw.iter().map(|at| &story.values[*at]) {
            let behind = seen.shown.written_at_ms.saturating_sub(told.shown.written_at_ms);
            let pair = (told.shown.via.as_str(), seen.shown.via.as_str());
            if behind > worst.get(&pair).map_or(0, |(most, _, _)| *most) {
                worst.insert(pair, (behind, told, seen));
            }
        }
    }
    let sentence = |((via, other), (behind, told, seen)): (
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
            told.label, seen.label
        )
    };
    worst.into_iter().map(sentence).collect()
}
