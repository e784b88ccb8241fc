//! Scans one member's names in byte order, for the first step of a sorted page.
//!
//! Invariant: up to the name at which it stops, the answer has every key of the range of which the
//! member has an entry or a hint. The scan takes a bounded number of steps, and always advances.

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::{HISTORY_MARK, Key};
use ringdove_protocol::ring::{SLOTS, Scope, Slot, Token, View};
use ringdove_protocol::wire::{List, Listed, ListedNames, ListedSlot, NameRange, Place};

use crate::shard::core::Core;
use crate::shard::hints::Hints;
use crate::shard::replica_sets::votes::is_reader;

/// A seek to another part of the names counts as this many steps.
const SEEK_STEPS: usize = 64;

/// The names of this node in a range, unless its index has none yet.
pub(super) fn list_names(
    core: &mut Core,
    hints: &Hints,
    view: &View,
    (list, range): (&List, &NameRange),
) -> Option<Listed> {
    if !core.store.sort_names() {
        return None;
    }
    let mut names = indexed(core, list, range);
    add_hinted(hints, view, (list, range), &mut names);
    let keys = names.found.iter().filter_map(|name| Key::of_name(name)).collect();
    let names = Some(ListedNames { keys, next: names.next });
    Some(Listed { through: list.through, slots: uncounted_slots(core, view, list), names })
}

/// The first names of a range, as many as an answer has room for.
#[derive(Default)]
struct FirstNames {
    /// In ascending order.
    found: Vec<Vec<u8>>,
    bytes: usize,
    /// The first name that is not covered.
    next: Option<Vec<u8>>,
}

impl FirstNames {
    fn add(&mut self, name: Vec<u8>, list: &List) {
        // The names of the index come in order, and only those of hints need a search.
        let place = match self.found.last().is_none_or(|last| *last < name) {
            true => Some(self.found.len()),
            false => self.found.binary_search(&name).err(),
        };
        if let Some(place) = place.filter(|_| self.next.as_ref().is_none_or(|next| name < *next)) {
            self.bytes += name.len();
            self.found.insert(place, name);
        }
        // One name always fits, so that the list makes progress.
        while self.found.len() > 1
            && (self.found.len() > list.limit as usize || self.bytes > list.bytes as usize)
        {
            self.next = self.found.pop();
            self.bytes -= self.next.as_ref().map_or(0, Vec::len);
        }
    }
}

fn indexed(core: &Core, list: &List, range: &NameRange) -> FirstNames {
    let is_in_class = |name: &[u8]| {
        list.classes == core.config.shards
            || Key::of_name(name)
                .is_some_and(|it| Token::of(&it).slot().shard(list.classes) == list.class)
    };
    let mut names = FirstNames::default();
    // The names of histories follow all others, and differ from those of their keys by a mark.
    let mark = if range.bounds.has_history { &[HISTORY_MARK][..] } else { &[] };
    let names_from = |from: &[u8]| {
        let rows = core.store.names_from(&[mark, from].concat());
        let rows =
            rows.take_while(|(name, _)| name.starts_with(&[HISTORY_MARK]) != mark.is_empty());
        rows.map(|(mut name, exists)| {
            name.drain(..mark.len());
            (name, exists)
        })
    };
    let mut rows = names_from(&range.first(&list.wanted));
    let mut steps = 0;
    while names.next.is_none()
        && let Some((name, exists)) = rows.next()
    {
        match range.place(&name, &list.wanted) {
            Place::Beyond => break,
            _ if steps > 0 && steps >= core.config.list_steps => names.next = Some(name),
            Place::Before(later) => {
                rows = names_from(&later);
                steps += SEEK_STEPS;
            }
            Place::Inside if exists && is_in_class(&name) => names.add(name, list),
            Place::Inside => {}
        }
        steps += 1;
    }
    names
}

/// Adds the keys that have hints in the slots which this node does not replicate. Hints are kept in
/// token order, so all of them are looked at.
fn add_hinted(
    hints: &Hints,
    view: &View,
    (list, range): (&List, &NameRange),
    names: &mut FirstNames,
) {
    let partitions = &view.ring.partitions;
    for (index, partition) in partitions.iter().enumerate().filter(|it| !is_reader(it.1, view.me)) {
        let last = partitions.get(index + 1).map_or(u64::MAX, |it| it.first.first_token().0 - 1);
        for (token, key) in hints.keys_of(partition.first.first_token()..=Token(last)) {
            let is_wanted = token.slot().shard(list.classes) == list.class
                && !key.is_subkey()
                && list.wanted.has(key.as_bytes())
                && range.bounds.has(key.key());
            if let Some(name) = is_wanted.then(|| key.to_name()).filter(|it| *it >= range.from) {
                names.add(name, list);
            }
        }
    }
}

/// The slots in which this replica may lack names, because it is catching up.
fn uncounted_slots(core: &Core, view: &View, list: &List) -> Vec<ListedSlot> {
    if !core.is_recovering() && core.transitions.incoming.is_empty() {
        return Vec::new();
    }
    let of_class = (list.class..SLOTS).step_by(list.classes.into()).filter_map(Slot::new);
    let is_uncounted = |slot: &Slot| {
        is_reader(view.ring.partition(*slot), view.me) && core.is_catching_up(*slot, Scope::Cluster)
    };
    let listed = |slot| ListedSlot {
        slot,
        counts: false,
        clock: DotSet::EMPTY,
        expired: Vec::new(),
        keys: Vec::new(),
    };
    of_class.filter(is_uncounted).map(listed).collect()
}
