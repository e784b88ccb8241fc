//! Annotates the document of a write, by comparing it with its base.
//!
//! Invariant: a place keeps its origins if the base has the same there, and otherwise has only the write
//! itself. The result depends only on the document, the base and the operation, so all attempts at a
//! write store the same bytes.

use foldhash::HashMap;
use ringdove_protocol::rules::{Rule, holds};

use super::annotation::{ANONYMOUS, Annotation, ORDER, Origin, Shape};
use super::parse::{Document, Hashes, InvalidDocument, hash_pair};

/// The index of the write's own origin.
const OWN: usize = 0;

struct Annotator<'a, 'b> {
    document: &'b Document<'b>,
    hashes: Vec<Hashes>,
    base: &'b Annotation<'a>,
    /// The places of the base by their parents and their keys.
    base_places: HashMap<(usize, u64), usize>,
    /// For each origin of the base its index in the result, once a place has kept it.
    kept_origins: Vec<Option<usize>>,
    assigns_lists: bool,
    result: Annotation<'a>,
}

/// The annotation of a write. `operation` must differ between writes. An overwrite and a patch *assign*
/// their lists: they insert nothing, so two of them must not double the new elements that they share.
pub(super) fn annotate<'a>(
    document: &Document<'_>,
    base: &Annotation<'a>,
    assigns_lists: bool,
    operation: u128,
) -> Result<Annotation<'a>, InvalidDocument> {
    let hashes = document.hashes()?;
    // A client may use an operation ID again, long after the replicas have forgotten it.
    let inputs =
        [operation as u64, (operation >> 64) as u64].into_iter().chain(base.parents.clone());
    let id = inputs.fold(hashes[0].value, |id, input| hash_pair(b'w', id, input));
    let mut base_places = HashMap::with_capacity_and_hasher(base.places.len(), Default::default());
    for parent in 0..base.places.len() {
        base_places.extend(base.children(parent).map(|it| ((parent, base.places[it].key), it)));
    }
    let result = Annotation {
        parents: base.parents.clone(),
        twins: base.twins.clone(),
        origins: vec![Origin::own(id)],
        links: Vec::with_capacity(hashes.len()),
        places: Vec::with_capacity(hashes.len()),
        is_whole: false,
    };
    let kept_origins = vec![None; base.origins.len()];
    let mut annotator =
        Annotator { document, hashes, base, base_places, kept_origins, assigns_lists, result };
    annotator.add(0, 0, (!base.places.is_empty()).then_some(0));
    Ok(annotator.result)
}

impl Annotator<'_, '_> {
    /// Opens a place. It keeps the origins of the base's place `old` if that has the same shape.
    fn open(&mut self, key: u64, shape: Shape, old: Option<usize>) -> usize {
        let is_same = |old: &usize| self.base.places[*old].shape == shape;
        let Some(old) = old.filter(is_same).filter(|_| holds(Rule::DocumentKeepsOrigins)) else {
            return self.result.open(key, shape, [OWN]);
        };
        for origin in self.base.origins_of(old) {
            self.kept_origins[*origin].get_or_insert_with(|| {
                self.result.origins.push(self.base.origins[*origin]);
                self.result.origins.len() - 1
            });
        }
        self.result.open(
            key,
            shape,
            self.base.origins_of(old).iter().filter_map(|it| self.kept_origins[*it]),
        )
    }

    /// Adds the place of a node, and those inside it.
    fn add(&mut self, node: usize, key: u64, old: Option<usize>) {
        // Without an `id`, nothing tells that a changed element is still the same one.
        let shape = match self.document.first(node) {
            b'{' if key & ANONYMOUS == 0 => Shape::Object,
            b'[' if key & ANONYMOUS == 0 => Shape::List,
            _ => Shape::Value(self.hashes[node].value),
        };
        let place = self.open(key, shape, old);
        let old = old.filter(|it| self.base.places[*it].shape == shape);
        if shape == Shape::Object {
            for field in self.document.children(node) {
                let key = self.hashes[field].name;
                self.add(field, key, self.old_child(old, key));
            }
        } else if shape == Shape::List {
            let elements = Vec::from_iter(self.document.children(node));
            let keys = self.element_keys(&elements, old);
            let olds = Vec::from_iter(keys.iter().map(|key| self.old_child(old, *key)));
            let is_in_order = olds.iter().flatten().is_sorted() || !holds(Rule::DocumentOrder);
            self.open(ORDER, Shape::Order, self.old_child(old, ORDER).filter(|_| is_in_order));
            for ((element, key), old) in elements.into_iter().zip(keys).zip(olds) {
                self.add(element, key, old);
            }
        }
        self.result.close(place);
    }

    fn old_child(&self, old: Option<usize>, key: u64) -> Option<usize> {
        self.base_places.get(&(old?, key)).copied()
    }

    /// Tells which element of the base's `list` each element is: by an equal value, else by its `id`,
    /// else by its position between those. The others get new keys.
    fn element_keys(&self, elements: &[usize], list: Option<usize>) -> Vec<u64> {
        let old = Vec::from_iter(list.into_iter().flat_map(|it| self.base.children(it).skip(1)));
        let mut keys = vec![None; elements.len()];
        // The elements of the base that have no `id`, and that no new element has turned out to be.
        let mut is_free =
            Vec::from_iter(old.iter().map(|it| self.base.places[*it].key & ANONYMOUS != 0));
        self.match_values(elements, &old, &mut keys, &mut is_free);
        self.match_ids(elements, list, &mut keys);
        if keys.contains(&None) && is_free.contains(&true) && holds(Rule::DocumentChangesInPlace) {
            self.match_positions(list, &old, &mut keys, &is_free);
        }
        let mut repeats = HashMap::<u64, u64>::default();
        let mut new_key = |node: usize| {
            if !self.assigns_lists {
                return hash_pair(b'+', self.result.origins[OWN].id, node as u64) | ANONYMOUS;
            }
            let value = self.hashes[node].value;
            loop {
                let repeat = *repeats.entry(value).and_modify(|it| *it += 1).or_default();
                let key = hash_pair(b'=', value, repeat) | ANONYMOUS;
                if self.old_child(list, key).is_none() {
                    return key;
                }
            }
        };
        keys.into_iter()
            .zip(elements)
            .map(|(key, node)| key.unwrap_or_else(|| new_key(*node)))
            .collect()
    }

    fn match_values(
        &self,
        elements: &[usize],
        old: &[usize],
        keys: &mut [Option<u64>],
        is_free: &mut [bool],
    ) {
        let (value, place) =
            (|at: usize| self.hashes[elements[at]].value, |at: usize| &self.base.places[old[at]]);
        let mut pair = |at: usize, old_at: usize| {
            let is_equal = place(old_at).shape == Shape::Value(value(at));
            if is_equal && keys[at].is_none() && std::mem::take(&mut is_free[old_at]) {
                keys[at] = Some(place(old_at).key);
            }
            is_equal
        };
        // Of several equal elements, those that have not moved must be found first.
        let both = elements.len().min(old.len());
        let front =
            (0..both).take_while(|at| pair(*at, *at) || elements.len() == old.len()).count();
        (1..=both - front).take_while(|back| pair(elements.len() - back, old.len() - back)).count();
        let mut by_value = HashMap::<u64, Vec<usize>>::default();
        for old_at in (0..old.len()).rev().filter(|at| is_free[*at]) {
            if let Shape::Value(hash) = place(old_at).shape {
                by_value.entry(hash).or_default().push(old_at);
            }
        }
        for (at, key) in keys.iter_mut().enumerate().filter(|(_, key)| key.is_none()) {
            if let Some(old_at) = by_value.get_mut(&value(at)).and_then(Vec::pop) {
                (*key, is_free[old_at]) = (Some(place(old_at).key), false);
            }
        }
    }

    fn match_ids(&self, elements: &[usize], list: Option<usize>, keys: &mut [Option<u64>]) {
        // For each `id`, the first element that has it, and whether that is the only one.
        let mut ids = HashMap::<u64, (usize, bool)>::default();
        for at in (0..elements.len()).filter(|at| keys[*at].is_none()) {
            if let Some(id) = self.document.id_of(elements[at]) {
                let key = hash_pair(b'#', self.hashes[id].value, 0) & !ANONYMOUS;
                ids.entry(key).and_modify(|it| it.1 = false).or_insert((at, true));
            }
        }
        for (key, (at, is_unique)) in ids {
            // An element stays the same one when another gets its `id` too.
            if is_unique || self.old_child(list, key).is_some() {
                keys[at] = Some(key);
            }
        }
    }

    /// Takes new elements for changed ones where a gap between known elements has as many as before.
    fn match_positions(
        &self,
        list: Option<usize>,
        old: &[usize],
        keys: &mut [Option<u64>],
        is_free: &[bool],
    ) {
        // The old and the new elements of each gap, by the place of the known element before it.
        let mut gaps = HashMap::<Option<usize>, [Vec<usize>; 2]>::default();
        let mut anchor = None;
        for (at, key) in keys.iter().enumerate() {
            anchor = key.and_then(|key| self.old_child(list, key)).or(anchor);
            gaps.entry(anchor).or_default()[1].extend(key.is_none().then_some(at));
        }
        anchor = None;
        for (place, is_free) in old.iter().zip(is_free) {
            if *is_free {
                gaps.entry(anchor).or_default()[0].push(*place);
            } else if gaps.contains_key(&Some(*place)) {
                anchor = Some(*place);
            }
        }
        for [before, after] in
            gaps.into_values().filter(|[before, after]| before.len() == after.len())
        {
            for (place, at) in before.into_iter().zip(after) {
                keys[at] = Some(self.base.places[place].key);
            }
        }
    }
}
