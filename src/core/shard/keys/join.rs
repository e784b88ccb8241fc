//! Joins the key lists of several replicas into one page.
//!
//! A value is live unless another replica knows its dot without having the value, which means that
//! it was replaced or deleted there. Reads join their answers by the same rule (`causality::join`).
//! Here it is applied without copying the clocks.
//!
//! Invariant: the page has the keys for which a read of the same replicas would find a value.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::causality::{Dot, Entry, Renewal, Renewals};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{CLOCK_SKEW_MAX_MS, MemberNumber, Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{DataType, Section, Subkey, list};
use ringdove_protocol::wire::{
    KeyInfo, KeyPage, KeyTypes, Level, ListedSlot, TypedKey, TypedKeyPage,
};

use super::{PageDraft, ReplicaList};
use crate::shard::config::ShardConfig;
use crate::shard::replica_sets::votes::is_reader;

impl PageDraft {
    /// The page as far as all answers reach, and the members that it lacks for a quorum.
    pub(super) fn page(&self, config: &ShardConfig) -> (TypedKeyPage, BTreeSet<MemberNumber>) {
        // Beyond the shortest answer, a key's absence would be mistaken for a delete.
        let ends = self.parts.iter().map(|part| part.listed.through);
        let through = ends.fold(self.through, Token::min);
        let mut copies: BTreeMap<Slot, Vec<&ListedSlot>> = BTreeMap::new();
        let listed = self.parts.iter().flat_map(|part| &part.listed.slots);
        for copy in listed.filter(|copy| copy.slot <= through.slot()) {
            copies.entry(copy.slot).or_default().push(copy);
        }
        let mut keys = Vec::new();
        for (slot, copies) in &mut copies {
            let mut witnesses = 1;
            if self.asked.for_deletion && holds(Rule::ConfirmNoOp) {
                witnesses = Level::Quorum.needed(self.ring.replica_set(*slot).len());
            } else {
                // Replicas mostly agree, and a copy joined with itself is that copy.
                copies.dedup();
            }
            add_live(copies, witnesses, through, self.began_ms, &mut keys);
        }
        let mut parts: BTreeMap<MemberNumber, Vec<&ReplicaList>> = BTreeMap::new();
        self.parts.iter().for_each(|part| parts.entry(part.member).or_default().push(part));
        // Within a partition and a class, slots differ only if a replica says that it does not
        // count. So those and the first slots of each partition stand for all.
        let (first, last) = (self.asked.from.slot(), through.slot());
        let classes = self.parts.iter().map(|part| part.classes).fold(config.shards, u16::max);
        let partitions = self.ring.partition_index(first)..=self.ring.partition_index(last);
        let leading = partitions.flat_map(|index| {
            let begin = self.ring.partitions[index].first.max(first).number();
            (begin..begin + classes).filter_map(Slot::new)
        });
        let uncounted = copies.values().flatten().filter(|copy| !copy.counts).map(|copy| copy.slot);
        let slots = leading
            .chain(uncounted)
            .filter(|slot| *slot <= last && slot.shard(config.shards) == config.shard);
        let missing =
            slots.flat_map(|slot| missing(self.ring.replica_set(slot), slot, &parts)).collect();
        (TypedKeyPage { keys, next: KeyPage::cursor_after(through), missing: Vec::new() }, missing)
    }

    /// Whether a replica has left out a slot in which another member lists a key.
    pub(super) fn lacks_clocks(&self) -> bool {
        let listed = self.parts.iter().flat_map(|part| &part.listed.slots);
        listed.filter(|copy| !copy.keys.is_empty()).any(|copy| {
            let (slot, partition) = (copy.slot, self.ring.partition(copy.slot));
            self.parts.iter().any(|part| {
                slot.shard(part.classes) == part.class
                    && slot <= part.listed.through.slot()
                    && is_reader(partition, part.member)
                    && part.copy_of(slot).is_none()
            })
        })
    }
}

/// The replicas of a slot that did not answer or do not count, unless the others are a quorum.
fn missing(
    replica_set: &[MemberNumber],
    slot: Slot,
    parts: &BTreeMap<MemberNumber, Vec<&ReplicaList>>,
) -> Vec<MemberNumber> {
    let counts = |member: &MemberNumber| {
        let mut parts = parts.get(member).into_iter().flatten();
        parts.any(|part| slot.shard(part.classes) == part.class && part.counts_for(slot))
    };
    let missing: Vec<_> = replica_set.iter().copied().filter(|member| !counts(member)).collect();
    let quorum = replica_set.len() - missing.len() >= Level::Quorum.needed(replica_set.len());
    if quorum { Vec::new() } else { missing }
}

impl ReplicaList {
    /// Whether the replica counts for a quorum of a slot.
    fn counts_for(&self, slot: Slot) -> bool {
        self.copy_of(slot).is_none_or(|copy| copy.counts)
    }

    fn copy_of(&self, slot: Slot) -> Option<&ListedSlot> {
        let slots = &self.listed.slots;
        slots.binary_search_by_key(&slot, |copy| copy.slot).ok().map(|at| &slots[at])
    }
}

/// Adds the keys of a slot that have a live, unexpired value, in token order. A value counts as
/// deleted if `witnesses` of the copies say so.
fn add_live(
    copies: &[&ListedSlot],
    witnesses: usize,
    through: Token,
    now_ms: u64,
    lines: &mut Vec<TypedKey>,
) {
    let expired = Vec::from_iter(copies.iter().map(|copy| BTreeSet::from_iter(&copy.expired)));
    let mut keys: BTreeMap<(Token, &Key), Vec<Option<&Entry<()>>>> = BTreeMap::new();
    for (at, copy) in copies.iter().enumerate() {
        for (key, entry) in &copy.keys {
            let known = keys.entry((Token::of(key), key));
            known.or_insert_with(|| vec![None; copies.len()])[at] = Some(entry);
        }
    }
    for ((token, key), entries) in keys {
        if let Some(marker) = Subkey::of(key) {
            let data_type = match marker.section {
                Section::TtlRecord | Section::Marks | Section::Versions => DataType::String,
                Section::Cells(data_type) => data_type,
            };
            if token <= through && is_collection_live(copies, &entries, witnesses) {
                add_type(key, data_type, lines);
            }
            continue;
        }
        let live = live(copies, &entries, witnesses);
        let mut renewals = Renewals::NONE;
        entries.iter().flatten().for_each(|entry| renewals.join(entry.renewals()));
        // This only drops the renewals that others replace. `live` says which values are gone.
        renewals.prune(|_| true, |_| false);
        let has_passed = |dot: Dot, deadline: u64| {
            if !key.is_serial() {
                return deadline <= now_ms;
            }
            // Only the coordinator has the bucket's time. Its word counts if it knows this deadline.
            let knows = |entry: &Entry<()>| entry.renewals().deadline(dot, None) == Some(deadline);
            let mut all = expired.iter().zip(&entries);
            deadline <= now_ms.saturating_sub(CLOCK_SKEW_MAX_MS)
                || all.any(|(of_copy, entry)| entry.is_some_and(knows) && of_copy.contains(&dot))
        };
        // A renewed value goes by the joined renewals, because a replica may have missed one. Any
        // other value has expired if one replica says so.
        let is_unexpired = |dot: &&Dot| match renewals.renews(**dot) {
            true => renewals.deadline(**dot, None).is_none_or(|at| !has_passed(**dot, at)),
            false => !expired.iter().any(|of_copy| of_copy.contains(dot)),
        };
        let mut values = live.iter().filter(is_unexpired).count();
        if values == 0 && may_get_missed_ttl(copies, &entries, &live, now_ms) {
            values = 1;
        }
        if token <= through && values > 0 {
            // Only their bytes tell whether the siblings of a document conflict.
            let siblings =
                if key.is_document() { 1 } else { u16::try_from(values).unwrap_or(u16::MAX) };
            lines.push(line(key, siblings, KeyTypes::PLAIN));
        }
    }
}

/// Whether one of these values, which all seem expired, may still get a running TTL that its writer
/// had missed. That happens if it was written with `KEEPTTL`, which a list cannot tell.
fn may_get_missed_ttl(
    copies: &[&ListedSlot],
    entries: &[Option<&Entry<()>>],
    live: &[Dot],
    now_ms: u64,
) -> bool {
    let has_missed = |change: Dot| {
        copies.iter().zip(entries).any(|(copy, entry)| {
            !copy.clock.contains(change)
                && entry.is_some_and(|it| it.dots().any(|dot| live.contains(&dot)))
        })
    };
    let is_pending = |(dot, renewal): &(Dot, Renewal)| {
        // A TTL record is listed as a renewal of itself, and is passed on only by a read or a sweep.
        let is_record = renewal.value == *dot;
        renewal.deadline.is_none_or(|at| at > now_ms)
            && !live.contains(&renewal.value)
            && (is_record || has_missed(*dot))
    };
    !live.is_empty()
        && entries.iter().flatten().flat_map(|entry| entry.renewals().all()).any(is_pending)
        && holds(Rule::KeptTtlFollows)
}

pub(super) fn line(key: &Key, siblings: u16, types: KeyTypes) -> TypedKey {
    let info = KeyInfo { bucket: key.bucket().to_owned(), key: key.key().to_vec(), siblings };
    TypedKey { info, types }
}

/// Adds a counter or a collection. If its key has a plain value or another type, those sort first,
/// so its line is the last one.
fn add_type(key: &Key, data_type: DataType, lines: &mut Vec<TypedKey>) {
    let types = KeyTypes::of(data_type);
    let is_same =
        |last: &&mut TypedKey| last.info.bucket == key.bucket() && last.info.key == key.key();
    match lines.last_mut().filter(is_same) {
        // A counter includes the plain value.
        Some(last) if data_type == DataType::String => last.types = types,
        Some(last) if key.is_serial() && is_list(last.types, data_type) => {
            last.types = KeyTypes::LIST
        }
        Some(last) => last.types = last.types | types,
        None => lines.push(line(key, 1, types)),
    }
}

/// Whether a key of a serial bucket that has these types, and this one too, is a list.
fn is_list(before: KeyTypes, data_type: DataType) -> bool {
    before == KeyTypes::of(list::ELEMENTS) && data_type == list::HEAD
}

/// Whether a counter or a collection exists. A copy that lists it is overruled by one that does
/// not, and that has seen its values: those that are named, or else all that the first copy has.
fn is_collection_live(
    copies: &[&ListedSlot],
    entries: &[Option<&Entry<()>>],
    witnesses: usize,
) -> bool {
    let all = || copies.iter().zip(entries);
    all().any(|(copy, entry)| {
        let Some(entry) = entry else { return false };
        let has_seen = |other: &ListedSlot| match entry.values() {
            [] => copy.clock.is_within(&other.clock),
            values => values.iter().all(|(dot, ())| other.clock.contains(*dot)),
        };
        all().filter(|(other, theirs)| theirs.is_none() && has_seen(other)).count() < witnesses
    })
}

/// The values of a key that are live, given each replica's copy of the slot and of the key.
fn live(copies: &[&ListedSlot], entries: &[Option<&Entry<()>>], witnesses: usize) -> Vec<Dot> {
    let has = |at: usize, dot: Dot| entries[at].is_some_and(|entry| entry.value(dot).is_some());
    let knows = |at: usize, dot: Dot| {
        let entry = entries[at];
        copies[at].clock.contains(dot) || entry.is_some_and(|it| it.residual().contains(dot))
    };
    let gone = |at: usize, dot: Dot| !has(at, dot) && knows(at, dot) && holds(Rule::JoinCovers);
    let (mut live, all) = (Vec::new(), 0..copies.len());
    for (at, entry) in entries.iter().enumerate() {
        let dots = entry.iter().flat_map(|entry| entry.dots());
        // A value that several replicas have is counted only at the first.
        let first = dots.filter(|dot| !(0..at).any(|before| has(before, *dot)));
        live.extend(
            first.filter(|dot| all.clone().filter(|other| gone(*other, *dot)).count() < witnesses),
        );
    }
    live
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::{Actor, Delta, DotSet, Seen, join};

    use super::*;
    use proptest::prelude::*;

    /// Writes of one key: what each replaces, and which of three replicas apply it, in any order.
    fn replicas(writes: &[(u8, bool, u8)]) -> Vec<ListedSlot> {
        let dot = |at: usize| Dot::new(Actor::new(1 + at as u16 % 3, 1), 1 + at as u64 / 3);
        let key = Key::new("default", b"k").expect("a key");
        let replica = |replica: usize| {
            let (mut clock, mut entry) = (DotSet::EMPTY, Entry::default());
            for (at, (seen, deletes, applied)) in writes.iter().enumerate() {
                if applied >> replica & 1 == 0 {
                    continue;
                }
                let context: DotSet =
                    (0..at).filter(|before| seen >> before & 1 == 1).map(dot).collect();
                let delta = match deletes {
                    true => Delta::delete(dot(at), context),
                    false => Delta::put(dot(at), (), context),
                };
                entry.apply(&mut clock, delta);
            }
            ListedSlot {
                slot: Token::of(&key).slot(),
                counts: true,
                clock,
                expired: Vec::new(),
                keys: if entry.is_empty() { vec![] } else { vec![(key.clone(), entry)] },
            }
        };
        (0..3).map(replica).collect()
    }

    proptest! {
        #[test]
        fn a_list_finds_what_a_read_finds(
            writes in prop::collection::vec((any::<u8>(), any::<bool>(), 0..8_u8), 0..8),
        ) {
            let replicas = replicas(&writes);
            let seen = |copy: &ListedSlot| {
                let entry = copy.keys.first().map(|(_, entry)| entry.clone()).unwrap_or_default();
                Seen::of(&entry, &copy.clock)
            };
            let read = join(&replicas.iter().map(seen).collect::<Vec<_>>()).values.len();
            let mut lines = Vec::new();
            add_live(&replicas.iter().collect::<Vec<_>>(), 1, Token(u64::MAX), 0, &mut lines);
            prop_assert_eq!(lines.first().map_or(0, |line| line.info.siblings), read as u16);
        }
    }
}
