//! Interprets an explanation: which values each writer had seen, which values are live, and which
//! conflict.
//!
//! Invariant: every conclusion follows from dots, contexts and clocks alone. Timestamps only choose
//! a likely order for values that causality leaves unordered, and are compared only for display.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::causality::{Actor, DotSet};
use ringdove_protocol::key::is_document_bucket;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{Explanation, ReplicaInfo, ValueInfo};

/// A key's history, as far as the members that answered still know it.
#[derive(Debug)]
pub(super) struct History<'a> {
    /// The explanation that the history was derived from.
    pub explanation: &'a Explanation,
    /// Every value that any member stores or holds in a hint, each after all that its writer had
    /// seen.
    pub values: Vec<HistoryValue<'a>>,
    /// The names of actors: the node's name, and the actor ID too where a node has several.
    actors: BTreeMap<Actor, String>,
}

/// One value in a [`History`].
#[derive(Debug)]
pub(super) struct HistoryValue<'a> {
    /// The value's data.
    pub shown: &'a ValueInfo,
    /// `#1` for a live value, `old 1` for one that was replaced.
    pub label: String,
    /// The indices of the values in the history that this value's writer had seen. All are lower
    /// than its own.
    pub saw: Vec<usize>,
    /// The direct predecessors: the values in `saw` that no other value in `saw` had seen. Lines
    /// are drawn from these.
    pub parents: Vec<usize>,
    /// The other dots that the writer had seen, for which no member has a value any more.
    pub earlier: DotSet,
    /// Whether no known write has replaced the value.
    pub live: bool,
    /// The index of an earlier value with the same operation ID, if this value is a retry of that
    /// write.
    pub attempt_of: Option<usize>,
}

impl HistoryValue<'_> {
    /// Whether the writer had seen writes of retired actors. A context only counts those actors,
    /// and does not name their dots.
    pub(super) fn saw_retired_actors(&self) -> bool {
        self.shown.context_dots().closed() > 0
    }
}

impl<'a> History<'a> {
    pub(super) fn of(explanation: &'a Explanation) -> Self {
        let shown = ordered(all_values(explanation));
        let index: BTreeMap<&str, usize> =
            shown.iter().enumerate().map(|(at, value)| (value.dot.as_str(), at)).collect();
        let saw: Vec<Vec<usize>> = shown
            .iter()
            .map(|value| {
                let seen = value.saw.iter().filter_map(|dot| index.get(dot.as_str()).copied());
                seen.collect::<BTreeSet<_>>().into_iter().collect()
            })
            .collect();
        let covered = covered(explanation);
        let seen_later: BTreeSet<usize> = saw.iter().flatten().copied().collect();
        let live =
            |at: usize| !seen_later.contains(&at) && !covered.contains(shown[at].dot.as_str());

        let mut values = Vec::with_capacity(shown.len());
        let (mut living, mut replaced) = (0, 0);
        for (at, value) in shown.iter().copied().enumerate() {
            let label = if live(at) {
                living += 1;
                format!("#{living}")
            } else {
                replaced += 1;
                format!("old {replaced}")
            };
            let parents = saw[at].iter().copied();
            let parents =
                parents.filter(|parent| !saw[at].iter().any(|w| saw[*w].contains(parent)));
            let earlier = value.context_dots().minus(&value.saw_dots());
            let same = |other: &&ValueInfo| {
                !value.operation.is_empty() && other.operation == value.operation
            };
            values.push(HistoryValue {
                shown: value,
                label,
                parents: parents.collect(),
                saw: saw[at].clone(),
                earlier,
                live: live(at),
                attempt_of: shown[..at].iter().position(same),
            });
        }
        // `--pick` numbers the merged sides of a document, so its writes must not look like those.
        let prefix = if is_document_bucket(&explanation.bucket) { "w" } else { "#" };
        number_by_stamp(&mut values, prefix);
        let actors = actor_names(explanation, &values);
        History { explanation, values, actors }
    }

    /// The live values, in the order of their numbers.
    pub(super) fn live(&self) -> Vec<&HistoryValue<'a>> {
        self.numbered().into_iter().map(|at| &self.values[at]).collect()
    }

    /// The indices of the live values, in the order of their numbers.
    pub(super) fn numbered(&self) -> Vec<usize> {
        self.indices(|entry| entry.live)
    }

    /// The number of different writes that are live: two attempts at one write are not a conflict.
    pub(super) fn live_writes(&self) -> usize {
        let operations: BTreeSet<&str> = self
            .values
            .iter()
            .filter(|entry| entry.live)
            .map(|entry| match entry.shown.operation.as_str() {
                "" => entry.shown.dot.as_str(),
                operation => operation,
            })
            .collect();
        operations.len()
    }

    /// Whether the live writes conflict. Those of a JSON document may merge instead.
    pub(super) fn has_conflict(&self) -> bool {
        self.live_writes() > 1
            && self.explanation.conflicts.as_ref().is_none_or(|it| !it.is_empty())
    }

    /// A set of dots as text, with the names of nodes instead of their numbers.
    pub(super) fn named(&self, dots: &DotSet) -> String {
        dots.words(|actor| self.actors.get(&actor).cloned().unwrap_or_else(|| actor.to_string()))
    }

    /// The labels of these values. A range of four or more becomes one label, like `#1-#9`.
    pub(super) fn labels<'s>(&'s self, values: impl IntoIterator<Item = &'s usize>) -> Vec<String> {
        let labels: Vec<&str> =
            values.into_iter().map(|at| self.values[*at].label.as_str()).collect();
        let follows = |pair: &[&str]| {
            let parts = |label: &str| {
                let digits = label.trim_start_matches(|c: char| !c.is_ascii_digit());
                (label.len() - digits.len(), digits.parse::<usize>().unwrap_or(0))
            };
            let ((front, number), (other_front, next)) = (parts(pair[0]), parts(pair[1]));
            front == other_front && number + 1 == next
        };
        let ranges = labels.chunk_by(|one, next| follows(&[one, next]));
        ranges
            .flat_map(|range| match range {
                [first, _, _, .., last] => vec![format!("{first}-{last}")],
                few => few.iter().map(ToString::to_string).collect(),
            })
            .collect()
    }

    /// The sorted names of the members that did not answer.
    pub(super) fn missing(&self) -> Vec<String> {
        let mut missing = self.explanation.missing.clone();
        missing.sort();
        missing
    }

    /// The names of the key's replicas, whether they answered or not. They are sorted, because the
    /// order in a replica set has no meaning.
    pub(super) fn replicas(&self) -> Vec<String> {
        let names: BTreeMap<_, _> =
            self.explanation.names.iter().map(|(number, name)| (*number, name)).collect();
        let name = |number: &ringdove_protocol::ring::MemberNumber| match names.get(number) {
            Some(name) => (*name).clone(),
            None => format!("member {number}"),
        };
        let mut replicas: Vec<String> = self.explanation.owners.iter().map(name).collect();
        replicas.sort();
        replicas
    }

    /// The values that a replica stores, as indices into `values`.
    pub(super) fn held_by(&self, replica: &ReplicaInfo) -> Vec<usize> {
        let held: BTreeSet<&str> = replica.values.iter().map(|value| value.dot.as_str()).collect();
        self.indices(|entry| held.contains(entry.shown.dot.as_str()))
    }

    /// The values that a replica has applied and no longer has.
    pub(super) fn replaced_at(&self, replica: &ReplicaInfo) -> Vec<usize> {
        self.indices(|entry| replica.replaced.contains(&entry.shown.dot))
    }

    /// The live values that a replica has never applied.
    pub(super) fn lacked_by(&self, replica: &ReplicaInfo) -> Vec<usize> {
        let (held, replaced) = (self.held_by(replica), self.replaced_at(replica));
        let mut lacked = self.indices(|entry| entry.live);
        lacked.retain(|at| !held.contains(at) && !replaced.contains(at));
        lacked
    }

    fn indices(&self, wanted: impl Fn(&HistoryValue<'_>) -> bool) -> Vec<usize> {
        let mut indices: Vec<usize> =
            (0..self.values.len()).filter(|at| wanted(&self.values[*at])).collect();
        indices.sort_by_key(|at| {
            let entry = &self.values[*at];
            (!entry.live, entry.shown.written_at_ms, entry.shown.dot.clone())
        });
        indices
    }
}

/// Every value once, from any replica.
fn all_values(explanation: &Explanation) -> Vec<&ValueInfo> {
    let mut by_dot: BTreeMap<&str, &ValueInfo> = BTreeMap::new();
    for replica in &explanation.replicas {
        let hinted = replica.hints.iter().flat_map(|hint| &hint.values);
        for value in replica.values.iter().chain(hinted) {
            by_dot.entry(&value.dot).or_insert(value);
        }
    }
    by_dot.into_values().collect()
}

/// Dots that some member has applied and no longer has.
fn covered(explanation: &Explanation) -> BTreeSet<&str> {
    explanation.replicas.iter().flat_map(|replica| &replica.replaced).map(String::as_str).collect()
}

/// Sorts values topologically, each after all that its writer had seen. Concurrent values are
/// ordered by timestamp, then by dot.
fn ordered(mut left: Vec<&ValueInfo>) -> Vec<&ValueInfo> {
    left.sort_by_key(|value| (value.written_at_ms, value.dot.as_str()));
    let mut placed = Vec::with_capacity(left.len());
    while !left.is_empty() {
        let waiting: BTreeSet<&str> = left.iter().map(|value| value.dot.as_str()).collect();
        let ready = |value: &&ValueInfo| {
            !value.saw.iter().any(|dot| *dot != value.dot && waiting.contains(dot.as_str()))
        };
        // "Had seen" has no cycles; if an answer claimed one, the earliest timestamp would go
        // first.
        let next = left.iter().position(ready).unwrap_or(0);
        placed.push(left.remove(next));
    }
    placed
}

/// Numbers the live values by timestamp, as `siblings show` does, whatever order the drawing needs.
fn number_by_stamp(values: &mut [HistoryValue<'_>], prefix: &str) {
    let mut live: Vec<usize> = (0..values.len()).filter(|at| values[*at].live).collect();
    live.sort_by(|a, b| {
        let key = |at: &usize| (values[*at].shown.written_at_ms, values[*at].shown.dot.clone());
        key(a).cmp(&key(b))
    });
    for (number, at) in live.into_iter().enumerate() {
        values[at].label = format!("{prefix}{}", number + 1);
    }
}

/// Names for all actors that occur: the member's name alone, if it has only one actor ID here.
fn actor_names(explanation: &Explanation, values: &[HistoryValue<'_>]) -> BTreeMap<Actor, String> {
    let written = values.iter().map(|entry| entry.shown);
    let written = written.flat_map(|shown| [shown.context_dots(), shown.own_dot()]);
    let replicas = explanation.replicas.iter();
    let applied = replicas.flat_map(|shown| [shown.clock_dots(), shown.residual_dots()]);
    let actors: BTreeSet<Actor> = written
        .chain(applied)
        .flat_map(|set| set.by_actor().map(|(actor, _)| actor).collect::<Vec<_>>())
        .collect();
    let names: BTreeMap<MemberNumber, &String> =
        explanation.names.iter().map(|(number, name)| (*number, name)).collect();
    let name = |actor: &Actor| {
        let number = MemberNumber(actor.member());
        let name = names.get(&number).map_or_else(|| number.to_string(), |name| (*name).clone());
        let several = actors.iter().filter(|other| other.member() == actor.member()).count() > 1;
        (*actor, if several { actor.called(name) } else { name })
    };
    actors.iter().map(name).collect()
}
