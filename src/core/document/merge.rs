//! Lays the annotations of siblings over each other, and finds what survives in each place.
//!
//! Invariant: the work is linear in the siblings' places, and needs no text. Not here: the texts of
//! the result (`render`).

use std::ops::Range;

use foldhash::{HashMap, HashSet};
use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::fields::Malformed;
use ringdove_protocol::rules::{Rule, holds};

use super::annotation::{Annotation, Origin, Own, Shape};
use super::parse::hash_pair;
use super::split_stored;

/// A stored document.
pub(super) struct Sibling<'a> {
    pub stored: &'a (Dot, Value),
    pub text: &'a [u8],
    pub annotation: Annotation<'a>,
    /// For each of its origins, the index in [`Merge::origins`].
    origins: Vec<usize>,
}

/// What one sibling has in a place.
#[derive(Debug, Clone, Copy)]
pub(super) struct Holder {
    pub sibling: usize,
    pub place: usize,
    pub shape: Shape,
    /// Whether one of its origins survives.
    pub is_live: bool,
    /// A surviving origin of the place, or of one inside it. With that, the holder is a *side*.
    pub survivor: Option<usize>,
}

/// A place of the merged document.
pub(super) struct Part {
    pub key: u64,
    /// In the order of the siblings.
    pub holders: Vec<Holder>,
    /// Where its surviving origins are in [`Merge::survivors`].
    survivors: Range<usize>,
    /// The places inside, each with the shape of those holders that have it, in their merged order.
    pub children: Vec<(Shape, Part)>,
}

impl Part {
    pub fn sides(&self) -> impl DoubleEndedIterator<Item = &Holder> {
        self.holders.iter().filter(|it| it.survivor.is_some())
    }

    /// Whether the sides differ, or one has changed something inside what another has removed.
    pub fn has_conflict(&self) -> bool {
        let live = self.holders.iter().find(|it| it.is_live);
        self.sides().any(|side| live.is_none_or(|live| live.shape != side.shape))
    }

    /// Whether a holder has the shape of a live one. Otherwise a sibling has removed or replaced the
    /// part, and the holder has changed something inside, so its part can only stay whole.
    pub fn merges(&self, holder: &Holder) -> bool {
        self.holders.iter().any(|it| it.is_live && it.shape == holder.shape)
    }

    /// The side that a conflict is settled for, if `favoured` has its way.
    pub fn choice(&self, favoured: Option<usize>) -> Option<&Holder> {
        let own = self.sides().find(|it| Some(it.sibling) == favoured);
        own.or_else(|| self.sides().rfind(|it| it.is_live))
    }
}

/// The merge of siblings, which are ordered by their timestamps.
pub(super) struct Merge<'a> {
    pub siblings: Vec<Sibling<'a>>,
    /// The origins of all siblings, each with the number of those that have seen it.
    pub origins: Vec<(Origin<'a>, usize)>,
    survivors: Vec<usize>,
    /// `None` if the siblings conflict as wholes.
    pub root: Option<Part>,
}

impl<'a> Merge<'a> {
    pub fn of(stored: &'a [(Dot, Value)]) -> Result<Self, Malformed> {
        let (mut siblings, mut origins) = (Vec::new(), Vec::new());
        let (mut by_id, mut dots) = (HashMap::default(), HashSet::default());
        for stored @ (dot, value) in stored {
            let (text, annotation) = split_stored(&value.bytes)?;
            let mut annotation = Annotation::decode(annotation)?;
            annotation.set_own(Own::of(*dot, &value.meta))?;
            annotation.places.first().ok_or(Malformed("a document without places"))?;
            let numbers = Vec::from_iter(annotation.origins.iter().map(|origin| {
                let number = *by_id.entry(origin.id).or_insert(origins.len());
                origins.extend((number == origins.len()).then_some((*origin, 0)));
                dots.insert((number, origin.dot));
                number
            }));
            siblings.push(Sibling { stored, text, annotation, origins: numbers });
        }
        for Sibling { stored: (_, value), annotation, origins: own, .. } in &siblings {
            let mut has_seen = vec![false; origins.len()];
            let by_dot = dots.iter().filter(|(_, dot)| value.meta.context.contains(*dot));
            let ids = annotation.parents.iter().chain(&annotation.twins);
            let by_id = ids.filter_map(|id| by_id.get(id)).filter(|_| holds(Rule::DocumentTwins));
            for number in by_dot.map(|(number, _)| number).chain(by_id).chain(own) {
                origins[*number].1 += usize::from(!std::mem::replace(&mut has_seen[*number], true));
            }
        }
        let mut merge = Merge { siblings, origins, survivors: Vec::new(), root: None };
        if !merge.siblings.iter().any(|it| it.annotation.is_whole) {
            let holders = (0..stored.len()).map(|sibling| merge.holder(sibling, 0)).collect();
            merge.root = Some(merge.unite(0, holders)).filter(|root| root.choice(None).is_some());
        }
        Ok(merge)
    }

    fn holder(&self, sibling: usize, place: usize) -> Holder {
        let shape = self.siblings[sibling].annotation.places[place].shape;
        Holder { sibling, place, shape, is_live: false, survivor: None }
    }

    /// Merges what the holders have in one place.
    fn unite(&mut self, key: u64, mut holders: Vec<Holder>) -> Part {
        let origins_of = |holder: &Holder| {
            let Sibling { annotation, origins, .. } = &self.siblings[holder.sibling];
            annotation.origins_of(holder.place).iter().map(|it| origins[*it])
        };
        // Whoever holds an origin has seen it. So it survives if nobody else has.
        let mut held = Vec::from_iter(holders.iter().flat_map(origins_of));
        held.sort_unstable();
        let survives = |same: &&[usize]| {
            same.len() >= self.origins[same[0]].1 || !holds(Rule::DocumentRemovals)
        };
        let start = self.survivors.len();
        self.survivors.extend(held.chunk_by(PartialEq::eq).filter(survives).map(|same| same[0]));
        let survivors = start..self.survivors.len();
        for holder in &mut holders {
            holder.survivor =
                origins_of(holder).find(|it| self.survivors[start..].binary_search(it).is_ok());
            holder.is_live = holder.survivor.is_some();
        }
        let mut children = Vec::new();
        for shape in [Shape::Object, Shape::List] {
            if holders.iter().any(|it| it.shape == shape) {
                children
                    .extend(self.unite_children(&holders, shape).into_iter().map(|it| (shape, it)));
            }
        }
        let inner = children
            .iter()
            .flat_map(|(_, part)| part.sides())
            .filter(|it| it.shape != Shape::Order);
        for side in inner.filter(|_| holds(Rule::DocumentInnerChanges)) {
            let at = holders.partition_point(|it| it.sibling < side.sibling);
            holders[at].survivor = holders[at].survivor.or(side.survivor);
        }
        Part { key, holders, survivors, children }
    }

    /// Merges the places inside those holders that have this shape, and returns the ones that survive.
    fn unite_children(&mut self, holders: &[Holder], shape: Shape) -> Vec<Part> {
        let (mut numbers, mut groups) = (HashMap::default(), Vec::<(u64, Vec<Holder>)>::new());
        let mut sequences = Vec::new();
        for &Holder { sibling, place, .. } in holders.iter().filter(|it| it.shape == shape) {
            let annotation = &self.siblings[sibling].annotation;
            let sequence = annotation.children(place).map(|child| {
                let key = annotation.places[child].key;
                let number = *numbers.entry(key).or_insert(groups.len());
                groups.extend((number == groups.len()).then(|| (key, Vec::new())));
                groups[number].1.push(self.holder(sibling, child));
                number
            });
            sequences.push((sibling, Vec::from_iter(sequence)));
        }
        let mut parts =
            Vec::from_iter(groups.into_iter().map(|(key, it)| Some(self.unite(key, it))));
        // The order of a list is that of a sibling which has reordered it.
        let orders = parts.iter().flatten().take(1).flat_map(Part::sides);
        let leader = orders.into_iter().find(|it| it.shape == Shape::Order).map(|it| it.sibling);
        sequences.sort_by_key(|(sibling, _)| Some(*sibling) != leader);
        let order = merged_order(parts.len(), sequences.iter().map(|(_, it)| it.as_slice()));
        let is_kept =
            |it: &Part| it.holders[0].shape == Shape::Order || it.sides().next().is_some();
        order.into_iter().filter_map(|number| parts[number].take()).filter(is_kept).collect()
    }

    /// One sibling for each way to settle the conflicts, the latest last. A read makes a document of each.
    pub fn sides(&self) -> Vec<usize> {
        let Some(root) = &self.root else { return (0..self.siblings.len()).collect() };
        // For each sibling, a hash of its choices, and whether it is a side of any conflict.
        let mut choices = vec![(0, false); self.siblings.len()];
        let mut parts = vec![root];
        for number in 0.. {
            let Some(part) = parts.pop() else { break };
            parts.extend(part.children.iter().map(|(_, it)| it));
            let usual = part.choice(None).map(|it| it.shape);
            for side in part.has_conflict().then(|| part.sides()).into_iter().flatten() {
                let (hash, is_side) = &mut choices[side.sibling];
                *is_side = true;
                let choice = match side.shape {
                    shape if Some(shape) == usual => continue,
                    _ if !part.merges(side) => side.sibling as u64,
                    Shape::Value(hash) => hash,
                    shape => u64::MAX - u64::from(shape == Shape::List),
                };
                *hash = hash_pair(b'c', *hash ^ number, choice);
            }
        }
        // A bystander must not be shown as the writer of a side.
        let mut candidates = Vec::from_iter(0..choices.len());
        candidates.sort_by_key(|it| choices[*it].1);
        let chosen = HashMap::from_iter(candidates.into_iter().map(|it| (choices[it].0, it)));
        let mut sides = Vec::from_iter(chosen.into_values());
        sides.sort_unstable();
        sides
    }

    /// The base for a write that replaces all siblings.
    pub fn base(&self) -> Annotation<'a> {
        let mut base = Annotation::default();
        for Sibling { annotation, .. } in &self.siblings {
            base.parents.push(annotation.origins[0].id);
            annotation.twins.iter().rev().for_each(|id| base.add_twin(*id));
        }
        if let Some(root) = &self.root {
            self.add_to_base(root, &mut base, &mut vec![None; self.origins.len()]);
        }
        base
    }

    fn add_to_base(&self, part: &Part, base: &mut Annotation<'a>, numbers: &mut [Option<usize>]) {
        if part.has_conflict() && holds(Rule::DocumentResolutions) {
            base.open(part.key, Shape::Unsettled, []);
            return;
        }
        let survivors = &self.survivors[part.survivors.clone()];
        for origin in survivors {
            numbers[*origin].get_or_insert_with(|| {
                base.origins.push(self.origins[*origin].0);
                base.origins.len() - 1
            });
        }
        let shape = part.choice(None).unwrap_or(&part.holders[0]).shape;
        let place = base.open(part.key, shape, survivors.iter().filter_map(|it| numbers[*it]));
        for (_, child) in part.children.iter().filter(|(of, _)| *of == shape) {
            self.add_to_base(child, base, numbers);
        }
        base.close(place);
    }
}

/// Orders the numbers below `count` as the first sequence does. Any other number follows its predecessor
/// in its own sequence, behind the numbers that this sequence lacks.
fn merged_order<'a>(count: usize, sequences: impl Iterator<Item = &'a [usize]>) -> Vec<usize> {
    // A linked list, whose head and end is `count`.
    let (mut next, mut is_placed) = (vec![count; count + 1], vec![false; count]);
    let mut last_seen_in = vec![usize::MAX; count + 1];
    for (turn, sequence) in sequences.enumerate() {
        sequence.iter().chain([&count]).for_each(|number| last_seen_in[*number] = turn);
        let mut before = count;
        for &number in sequence {
            if !std::mem::replace(&mut is_placed[number], true) {
                while last_seen_in[next[before]] != turn {
                    before = next[before];
                }
                next[number] = std::mem::replace(&mut next[before], number);
            }
            before = number;
        }
    }
    std::iter::successors(Some(next[count]), |it| Some(next[*it])).take(count).collect()
}
