//! The answer to `explain`: every node's copy of a key, with its dots and clocks as text.
//!
//! Dots travel as text because released nodes and programs read these fields. Only this module
//! writes and parses that text; other code uses the methods that return dot sets.
//!
//! Invariant: fields are added, never renamed and never given another meaning.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::question::serde_bytes_vec;
use crate::causality::{Delta, Dot, DotSet, Renewals};
use crate::key::Key;
use crate::ring::{MemberNumber, Token, View};
use crate::wire::{Inspected, ValuePreview};

/// Everything that every node has of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// The key's bucket.
    pub bucket: String,
    /// The key, base64 where it is not UTF-8.
    pub key: String,
    /// The key's position on the ring, as hex.
    pub token: String,
    /// The key's slot.
    pub slot: u16,
    /// The key's replica set.
    pub owners: Vec<MemberNumber>,
    /// The copies of the members that answered.
    pub replicas: Vec<ReplicaInfo>,
    /// Names of members that did not answer.
    pub missing: Vec<String>,
    /// Names of members by number, for reading dots.
    pub names: Vec<(MemberNumber, String)>,
    /// For a JSON document that could be read, the first fields that its concurrent writes disagree on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflicts: Option<Vec<FieldConflict>>,
}

/// A place in a JSON document that concurrent writes disagree on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldConflict {
    /// The path, like `$.lines[id=7].quantity`.
    pub path: String,
    /// What each side has there.
    pub sides: Vec<ConflictSide>,
}

/// One side of a [`FieldConflict`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictSide {
    /// The name of the client that has written the value. For a removal it is that of the side's last writer.
    pub writer: String,
    /// The beginning of the value as JSON; `None` if the side has removed it.
    pub value: Option<String>,
}

/// One node's copy of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaInfo {
    /// The member's number.
    pub member: MemberNumber,
    /// The member's name.
    pub name: String,
    /// Whether the member is a replica of the key.
    pub owner: bool,
    /// The member's clock of the key's slot, as text.
    pub clock: String,
    /// The context of the key that the clock does not cover yet, as text; empty when there is none.
    pub residual: String,
    /// The values that the member holds.
    pub values: Vec<ValueInfo>,
    /// The dots that this member has applied and no longer holds, because they were replaced or
    /// deleted here. Only dots of values that some node still has, if only as a hint, are listed.
    pub replaced: Vec<String>,
    /// The hints that the member keeps for others.
    pub hints: Vec<HintInfo>,
}

/// One value in an explanation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueInfo {
    /// The value's dot, as text.
    pub dot: String,
    /// The name of the node that coordinated the write.
    pub via: String,
    /// The client's name for itself.
    pub written_by: String,
    /// The client's ID for the write, as hex. Two dots of one operation are two attempts at it.
    pub operation: String,
    /// Milliseconds since 1970 on the coordinator's clock.
    pub written_at_ms: u64,
    /// When the value expires by the renewals at this node, in milliseconds since 1970. `None` if
    /// it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// Dots of other values that its writer had seen, as text.
    pub saw: Vec<String>,
    /// The writer's whole context, as text.
    pub context: String,
    /// The first bytes of the value.
    #[serde(with = "serde_bytes_vec")]
    pub head: Vec<u8>,
    /// The length of the whole value.
    pub len: u64,
}

/// A hint: a delta that a node keeps for an unreachable replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintInfo {
    /// The name of the replica that the hint is for.
    pub owed_to: String,
    /// The dots of the delta.
    pub dots: Vec<String>,
    /// The values of the delta. During a network partition a hint may be their only copy.
    pub values: Vec<ValueInfo>,
}

impl Explanation {
    /// The explanation of a key, from the answers of the members. `missing` names the members that
    /// did not answer.
    pub fn of(
        view: &View,
        key: &Key,
        answers: &BTreeMap<MemberNumber, Inspected>,
        missing: Vec<String>,
    ) -> Self {
        let token = Token::of(key);
        let owners = view.ring.replica_set(token.slot()).to_vec();
        let values = answers.values().flat_map(|inspected| {
            let hinted = inspected.hints.iter().flat_map(|(_, delta)| &delta.values);
            inspected.entry.dots().chain(hinted.map(|(dot, _)| *dot))
        });
        let known: BTreeSet<Dot> = values.collect();
        let writer = DotFormatter { view, known };
        let replica = |(member, inspected): (&MemberNumber, &Inspected)| {
            writer.replica(*member, owners.contains(member), inspected)
        };
        let text = std::str::from_utf8(key.key()).map(str::to_owned);
        Explanation {
            bucket: key.bucket().to_owned(),
            key: text.unwrap_or_else(|_| data_encoding::BASE64.encode(key.key())),
            token: token.to_string(),
            slot: token.slot().number(),
            replicas: answers.iter().map(replica).collect(),
            missing,
            names: view.ring.members.iter().map(|m| (m.number, view.name_of(m.number))).collect(),
            owners,
            conflicts: None,
        }
    }
}

impl ReplicaInfo {
    /// The member's clock of the key's slot.
    pub fn clock_dots(&self) -> DotSet {
        DotSet::of_text(&self.clock)
    }

    /// The context of the key that the clock does not cover yet.
    pub fn residual_dots(&self) -> DotSet {
        DotSet::of_text(&self.residual)
    }

    /// Whether the member has applied a write.
    pub fn has_applied(&self, dot: Dot) -> bool {
        [self.clock_dots(), self.residual_dots()].iter().any(|set| set.names(dot.as_in_text()))
    }
}

impl ValueInfo {
    /// The value's dot, as a set.
    pub fn own_dot(&self) -> DotSet {
        DotSet::of_text(&self.dot)
    }

    /// The dots of other values that its writer had seen.
    pub fn saw_dots(&self) -> DotSet {
        DotSet::of_text(&self.saw.join(" "))
    }

    /// The writer's whole context.
    pub fn context_dots(&self) -> DotSet {
        DotSet::of_text(&self.context)
    }
}

impl HintInfo {
    /// The dots of the delta.
    pub fn dots(&self) -> impl Iterator<Item = DotSet> {
        self.dots.iter().map(|text| DotSet::of_text(text))
    }
}

/// Turns dots into text.
struct DotFormatter<'a> {
    view: &'a View,
    /// The dots of all values that some member has, including those in hints.
    known: BTreeSet<Dot>,
}

impl DotFormatter<'_> {
    fn replica(&self, member: MemberNumber, replica: bool, inspected: &Inspected) -> ReplicaInfo {
        let Inspected { clock, entry, hints } = inspected;
        let covered = entry.covered(clock);
        let replaced = |dot: &Dot| covered.contains(*dot) && entry.value(*dot).is_none();
        let residual = Some(entry.residual()).filter(|residual| !residual.is_empty());
        let hint = |(owed_to, delta): &(MemberNumber, Delta<ValuePreview>)| HintInfo {
            owed_to: self.view.name_of(*owed_to),
            dots: delta.dots().map(|dot| dot.to_string()).collect(),
            values: self.values(&delta.values, &Renewals::NONE),
        };
        ReplicaInfo {
            member,
            name: self.view.name_of(member),
            owner: replica,
            clock: clock.to_string(),
            residual: residual.map(DotSet::to_string).unwrap_or_default(),
            values: self.values(entry.values(), entry.renewals()),
            replaced: self.texts(replaced),
            // Readers would take a hint without values for a delete, so hints of renewals are left
            // out.
            hints: hints.iter().filter(|(_, delta)| delta.renewals.is_empty()).map(hint).collect(),
        }
    }

    fn values(&self, values: &[(Dot, ValuePreview)], renewals: &Renewals) -> Vec<ValueInfo> {
        let shown = |(dot, ValuePreview { meta, head, len }): &(Dot, ValuePreview)| ValueInfo {
            dot: dot.to_string(),
            via: self.view.name_of(MemberNumber(dot.actor.member())),
            written_by: meta.writer.clone(),
            written_at_ms: meta.stamp,
            expires_at_ms: renewals.deadline(*dot, meta.expires_at()),
            saw: self.texts(|other| other != dot && meta.context.contains(*other)),
            operation: format!("{:032x}", meta.operation),
            context: meta.context.to_string(),
            head: head.to_vec(),
            len: *len,
        };
        values.iter().map(shown).collect()
    }

    /// The text of some of the known dots.
    fn texts(&self, wanted: impl Fn(&Dot) -> bool) -> Vec<String> {
        self.known.iter().filter(|dot| wanted(dot)).map(Dot::to_string).collect()
    }
}
