//! Examines what the stores hold of counters and collections.
//!
//! Not here: when they are examined (`world::collections`).

use std::collections::BTreeSet;

use ringdove_core::shard::Shard;
use ringdove_core::storage::Position;
use ringdove_core::storage::ValuePointer;
use ringdove_protocol::causality::{Actor, Dot, Entry};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::{Section, Subkey, VersionName};

use crate::calls::TypedKey;
use crate::cluster::Cluster;
use crate::history::WorkloadKey;
use crate::mix::CommandMix;
use crate::node::Node;

/// The most subtotals of folded actors that a counter keeps while it is being incremented.
const FOLDED_SUBTOTALS_MAX: usize = 1;

/// The plain entry of a key, and its subkeys.
fn entries(shard: &Shard, at: &WorkloadKey) -> Vec<(Key, Entry<ValuePointer>)> {
    let store = shard.store();
    let plain = store.entry(at.slot, &at.key).filter(|it| !it.is_empty());
    let first = Subkey::position(&at.key, Section::TtlRecord, 0);
    let subkeys = store.subkeys(at.token, &first).map(|(key, entry)| (key.into_owned(), entry));
    plain.map(|entry| (at.key.clone(), entry)).into_iter().chain(subkeys).collect()
}

fn subtotal_of(key: &Key) -> Option<Dot> {
    Subkey::of(key)?.subtotal
}

impl Cluster {
    /// The workload of a run that has commands.
    pub(crate) fn command_mix(&self) -> &CommandMix {
        self.mix.commands.as_ref().expect("the run has commands")
    }

    /// Each key with each running node, and that node's shard for it.
    fn typed_copies(&self) -> impl Iterator<Item = (&TypedKey, &Node, &Shard)> {
        let keys = self.calls.keys.iter();
        keys.flat_map(|key| self.copies_of(&key.at).map(move |(node, shard)| (key, node, shard)))
    }

    /// Each running node, and its shard for a key.
    fn copies_of(&self, key: &WorkloadKey) -> impl Iterator<Item = (&Node, &Shard)> {
        self.nodes.iter().filter_map(move |node| {
            let shards = &node.process.as_ref()?.shards;
            Some((node, &shards[usize::from(key.slot.shard(shards.len() as u16))].shard))
        })
    }

    /// Attributes the dots that a shard has just minted to the calls in flight.
    pub(crate) fn note_minted_for_calls(&mut self, node: usize, shard: usize) {
        let (Some(key), Some(process)) = (self.calls.keys.first(), &self.nodes[node].process)
        else {
            return;
        };
        let (slot, running) = (key.at.slot, &process.shards[shard].shard);
        if usize::from(slot.shard(process.shards.len() as u16)) == shard {
            let actor = running.actor().unwrap_or(process.actor);
            self.calls.note_minted(actor, running.minted(slot));
            // The dots of a serial operation are counted only in the clock, from its commit on.
            let decided = running.store().clock(slot).highest(actor.serial());
            self.calls.note_minted(actor.serial(), decided);
        }
    }

    /// Whether a void subtotal may stay because its actor is never retired. A former replica that
    /// has been restarted with the same actor ID does not know that it has left subtotals behind.
    fn may_keep_void_subtotal(&self, key: &Key) -> bool {
        let has_forgotten = |node: &Node| {
            let is_writer = node
                .actors()
                .any(|it| subtotal_of(key).is_some_and(|subtotal| subtotal.actor == it));
            is_writer && node.starts > 1 && !node.is_replica(Token::of(key).slot())
        };
        self.mix.retirement.is_none() || self.nodes.iter().any(has_forgotten)
    }

    /// Whether the marks of a key's slot were deleted in a turn that a majority has lost. Until the
    /// slot has had that many turns again, a serial actor cannot tell that its subtotals have
    /// ended.
    fn misses_a_turn(&self, key: &TypedKey) -> bool {
        let (slot, marks) = (key.at.slot, Subkey::marks_of(key.at.slot));
        let misses = |shard: &Shard| {
            let entry = shard.store().entry(slot, &marks);
            entry.is_some_and(|it| it.residual().highest(Actor::TURNS) > 0)
        };
        !self.disks_kept() && self.typed_copies().any(|(_, _, shard)| misses(shard))
    }

    /// Describes something that a node has yet to delete in the background, if there is anything.
    pub(crate) fn unswept(&self) -> Option<String> {
        self.typed_copies().find_map(|(key, node, shard)| {
            let marks = shard.store().entry(key.at.slot, &Subkey::marks_of(key.at.slot));
            if marks.is_some_and(|it| !it.values().is_empty()) {
                return Some(format!("n{} keeps the marks of a turn", node.number));
            }
            // The index does not know that the renewal of a plain value also covers increments.
            let is_persisted = |(token, key): &Position| {
                let plain = shard.store().entry(token.slot(), key).unwrap_or_default();
                let has_record =
                    shard.store().collection(*token, key).is_some_and(|it| it.has_ttl_record());
                !has_record && plain.renewals().all().iter().any(|(_, it)| it.deadline.is_none())
            };
            let mut due = shard.store().due_collections(None);
            if let Some((at, (_, key))) = due.find(|(_, position)| !is_persisted(position)) {
                return Some(format!("n{} has yet to expire {key} at {at}", node.number));
            }
            let own = shard.actor().map(|actor| [actor, actor.serial()]);
            let is_own = |key: &Key| {
                subtotal_of(key).zip(own).is_some_and(|(it, own)| own.contains(&it.actor))
            };
            let mut void = shard.store().void_subtotals(None).map(|(_, key)| key);
            let may_stay = self.misses_a_turn(key);
            let left =
                void.find(|key| !may_stay && (is_own(key) || !self.may_keep_void_subtotal(key)))?;
            Some(format!("n{} keeps the void subtotal {left:?}", node.number))
        })
    }

    /// Describes a difference between the replicas of a key, if there is one.
    pub(crate) fn unequal_collections(&self) -> Option<String> {
        let replicas = self.typed_copies().filter(|(key, node, _)| node.is_replica(key.at.slot));
        let copies = Vec::from_iter(replicas.map(|(key, node, shard)| {
            let filled =
                entries(shard, &key.at).into_iter().filter(|(_, it)| !it.values().is_empty());
            let dots = filled.map(|(key, it)| format!("{key} {:?}", Vec::from_iter(it.dots())));
            (&key.at.name, node.number, Vec::from_iter(dots))
        }));
        let pair = copies.windows(2).find(|it| it[0].0 == it[1].0 && it[0].2 != it[1].2)?;
        Some(format!("n{} has {:?}, n{} has {:?}", pair[0].1, pair[0].2, pair[1].1, pair[1].2))
    }

    /// Describes a cell with too many subtotals of folded actors, if there is one.
    pub(crate) fn bloated_counter(&self) -> Option<String> {
        self.typed_copies().find_map(|(key, node, shard)| {
            let (clock, entries) = (shard.store().clock(key.at.slot), entries(shard, &key.at));
            let subtotals = entries.iter().filter_map(|(key, _)| Subkey::of(key));
            let is_folded =
                |it: &Subkey<'_>| it.subtotal.is_some_and(|it| clock.covers_all_of(it.actor));
            let folded = Vec::from_iter(subtotals.filter(is_folded));
            let most = folded.chunk_by(Subkey::is_in_cell_of).map(<[_]>::len).max()?;
            let (name, number) = (&key.at.name, node.number);
            (most > FOLDED_SUBTOTALS_MAX)
                .then(|| format!("{name} has {most} folded subtotals at n{number}"))
        })
    }

    /// Describes a difference between the versions of a key and its live writes, if there is one.
    /// Without a period no version may be left.
    pub(crate) fn remains_of_history(&self, lease: Option<&WorkloadKey>) -> Option<String> {
        let keys = self.calls.keys.iter().map(|it| &it.at).chain(&self.history.keys).chain(lease);
        keys.flat_map(|key| self.copies_of(key).map(move |(node, shard)| (key, node, shard)))
            .find_map(|(key, node, shard)| {
                let live =
                    entries(shard, key).into_iter().filter(|_| self.ring.policies.has_history());
                let live = BTreeSet::from_iter(live.flat_map(|(_, entry)| {
                    Vec::from_iter(entry.dots().chain(entry.renewals().dots()))
                }));
                let rows = shard.store().walk(key.slot, None).filter(|((_, it), entry)| {
                    it.key() == key.key.key() && !entry.values().is_empty()
                });
                // Like the context of its delete, a marker waits for lost writes until their actor is retired.
                let awaits_lost_write = |name: &VersionName| {
                    let entry = shard.store().entry(key.slot, &name.subject.stored_key(&key.key));
                    name.is_marker
                        && !self.disks_kept()
                        && entry.is_some_and(|it| !it.residual().is_empty())
                };
                let versions = rows.filter_map(|((_, it), _)| VersionName::of(&it));
                let versions = Vec::from_iter(versions.filter(|it| !awaits_lost_write(it)));
                let is_equal = BTreeSet::from_iter(versions.iter().map(|it| it.dot)) == live;
                let name = &key.name;
                (!is_equal)
                    .then(|| format!("n{} has {live:?} of {name}, and {versions:?}", node.number))
            })
    }

    /// Describes what is left of the keys after they were deleted, if anything is. Without
    /// retirement, the void subtotals and the contexts of former actors stay.
    pub(crate) fn remains_of_collections(&self) -> Option<String> {
        self.typed_copies().find_map(|(key, node, shard)| {
            let misses_a_turn = self.misses_a_turn(key);
            let may_stay = |(key, entry): &(Key, Entry<ValuePointer>)| {
                let is_floor =
                    |dot: Dot| subtotal_of(key).is_some_and(|subtotal| subtotal.actor != dot.actor);
                (misses_a_turn || self.may_keep_void_subtotal(key)) && entry.dots().all(is_floor)
            };
            let (key, entry) = entries(shard, &key.at).into_iter().find(|it| !may_stay(it))?;
            Some(format!("n{} keeps {key} with {entry:?}", node.number))
        })
    }
}
