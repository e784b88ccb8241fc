//! The three-way merge of JSON lists, which aligns each side with the ancestor as diff3 does.
//!
//! Each side becomes a set of *edits*. Edits of different places are all applied, an edit that several
//! sides have made is applied once, and different edits of one place conflict. Unlike in diff3, edits may be
//! next to each other, and objects with a unique `id` may be inserted wherever another side inserts.
//!
//! Where elements repeat, a list may not tell which of them was changed. The merge then tries several
//! alignments, and gives up unless they agree.
//!
//! Not here: the members of objects with an `id` (`union`).

use std::collections::{BTreeMap, BTreeSet};

use imara_diff::{Algorithm, Diff, Hunk, InternedInput, Interner};

use super::json::Json;

/// The replacement of the ancestor's elements from `start` to before `end`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Edit<'a> {
    start: usize,
    end: usize,
    added: &'a [Json],
}

impl Edit<'_> {
    fn is_insertion(&self) -> bool {
        self.start == self.end
    }
}

/// A way to match the elements of a side with those of the ancestor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Alignment {
    /// A diff, which matches the first of several equal elements.
    FromStart,
    /// A diff, which matches the last of them.
    FromEnd,
    /// By index, for a side that has kept the length.
    ByIndex,
}

/// The list with the changes of all sides; `None` if they conflict. `has_id` tells the elements that are
/// known by their ID, and not by their place.
pub(super) fn merge(
    base: &[Json],
    sides: &[&[Json]],
    has_id: impl Fn(&Json) -> bool,
) -> Option<Vec<Json>> {
    let repeats = |list: &[Json]| BTreeSet::from_iter(list).len() < list.len();
    let alignments = match repeats(base) || sides.iter().any(|side| repeats(side)) {
        true => &[Alignment::FromStart, Alignment::FromEnd, Alignment::ByIndex][..],
        false => &[Alignment::FromStart],
    };
    let mut results = alignments.iter().map(|alignment| {
        let mut makers: BTreeMap<Edit<'_>, BTreeSet<usize>> = BTreeMap::new();
        for (index, side) in sides.iter().enumerate() {
            for edit in edits(base, side, *alignment) {
                makers.entry(edit).or_default().insert(index);
            }
        }
        if has_disputed_move(base, &makers) || has_rival_insertions(makers.keys(), &has_id) {
            return None;
        }
        apply(base, makers.into_keys())
    });
    let first = results.next().flatten()?;
    let is_certain = results.all(|other| other.as_ref() == Some(&first));
    (is_certain && sides.iter().all(|side| keeps_reordering(base, side, &first))).then_some(first)
}

/// The index of each element that a list has once.
fn unique_places(list: &[Json]) -> BTreeMap<&Json, usize> {
    let mut places = BTreeMap::new();
    for (at, item) in list.iter().enumerate() {
        places.entry(item).and_modify(|it| *it = None).or_insert(Some(at));
    }
    places.into_iter().filter_map(|(item, at)| Some((item, at?))).collect()
}

/// Whether the neighbours that a side has put into another order still have that order in `merged`. A diff
/// may describe a swap as a move of either element, which another side's move can then undo.
fn keeps_reordering(base: &[Json], side: &[Json], merged: &[Json]) -> bool {
    let [in_base, in_side, in_merged] = [base, side, merged].map(unique_places);
    let places = |item| Some((in_side.get(item).and(in_base.get(item))?, in_merged.get(item)?));
    let kept = Vec::from_iter(side.iter().filter_map(places));
    kept.windows(2).all(|pair| pair[0].0 < pair[1].0 || pair[0].1 < pair[1].1)
}

/// The edits that turn the ancestor into a side.
fn edits<'a>(base: &[Json], side: &'a [Json], alignment: Alignment) -> Vec<Edit<'a>> {
    let by_diff = diff(base, side, alignment == Alignment::FromEnd);
    if base.len() != side.len() {
        return by_diff;
    }
    let changed = (0..base.len()).filter(|at| base[*at] != side[*at]);
    let by_index =
        Vec::from_iter(changed.map(|at| Edit { start: at, end: at + 1, added: &side[at..=at] }));
    // Two changed flags can also be read as a removal and an insertion, which is no simpler.
    let diff_size = by_diff.iter().map(|it| it.added.len().max(it.end - it.start)).sum();
    // But among distinct elements, one that has another index has been moved or shifted.
    let distinct = BTreeSet::from_iter(base);
    let has_moved =
        distinct.len() == base.len() && by_index.iter().any(|it| distinct.contains(&it.added[0]));
    if alignment == Alignment::ByIndex || by_index.len() <= diff_size && !has_moved {
        by_index
    } else {
        by_diff
    }
}

fn diff<'a>(base: &[Json], side: &'a [Json], is_from_end: bool) -> Vec<Edit<'a>> {
    let interner = Interner::new(base.len());
    let mut input = InternedInput { before: Vec::new(), after: Vec::new(), interner };
    input.update_before(base.iter());
    input.update_after(side.iter());
    if is_from_end {
        input.before.reverse();
        input.after.reverse();
    }
    let place = |range: std::ops::Range<u32>, len: usize| match is_from_end {
        true => len - range.end as usize..len - range.start as usize,
        false => range.start as usize..range.end as usize,
    };
    let mut edits = Vec::new();
    for Hunk { before, after } in Diff::compute(Algorithm::Myers, &input).hunks() {
        let removed = place(before, base.len());
        let added = &side[place(after, side.len())];
        // Taken one by one, elements that another side has changed in the same way do not conflict.
        if added.is_empty() || added.len() == removed.len() {
            edits.extend(removed.enumerate().map(|(offset, at)| Edit {
                start: at,
                end: at + 1,
                added: added.get(offset..=offset).unwrap_or_default(),
            }));
        } else {
            edits.push(Edit { start: removed.start, end: removed.end, added });
        }
    }
    edits
}

/// Whether sides have taken an element from its place, and disagree on where it went, if anywhere.
fn has_disputed_move(base: &[Json], makers: &BTreeMap<Edit<'_>, BTreeSet<usize>>) -> bool {
    let mut places: BTreeMap<&Json, usize> = BTreeMap::new();
    base.iter().for_each(|item| *places.entry(item).or_default() += 1);
    let mut takers = BTreeMap::new();
    for (edit, sides) in makers.iter().filter(|(_, sides)| sides.len() > 1) {
        let taken = base[edit.start..edit.end].iter().filter(|item| places[item] == 1);
        takers.extend(taken.map(|item| (item, sides)));
    }
    makers.iter().any(|(edit, sides)| {
        let is_disputed =
            |them: &&BTreeSet<usize>| !them.is_disjoint(sides) && !them.is_subset(sides);
        edit.added.iter().any(|item| takers.get(item).is_some_and(is_disputed))
    })
}

/// Whether two of these different edits insert elements without an ID at one place.
fn has_rival_insertions<'a>(
    edits: impl Iterator<Item = &'a Edit<'a>>,
    has_id: impl Fn(&Json) -> bool,
) -> bool {
    let mut places = BTreeSet::new();
    edits
        .filter(|edit| edit.is_insertion() && !edit.added.iter().all(&has_id))
        .any(|edit| !places.insert(edit.start))
}

/// Applies sorted edits; `None` if two of them conflict.
fn apply<'a>(base: &[Json], edits: impl Iterator<Item = Edit<'a>>) -> Option<Vec<Json>> {
    let mut merged = Vec::new();
    let mut done = 0;
    // Of the edits that have ended at `done`: what the insertions have added, and what the others.
    let mut inserted: BTreeSet<&Json> = BTreeSet::new();
    let mut replaced: BTreeSet<&Json> = BTreeSet::new();
    let mut previous: Option<Edit<'a>> = None;
    for edit in edits {
        merged.extend_from_slice(base.get(done..edit.start)?);
        if edit.start > done {
            inserted.clear();
            replaced.clear();
        }
        // Insertions at one place that begin alike have made that much of the change together.
        let same_place = previous.filter(|it| it.is_insertion() && it.start == edit.end);
        let pairs = same_place.map_or(&[][..], |it| it.added).iter().zip(edit.added);
        let added = &edit.added[pairs.take_while(|(one, other)| one == other).count()..];
        // It is unclear whether neighbours that add the same element mean one of it or two.
        let is_doubled =
            |item| inserted.contains(item) || edit.is_insertion() && replaced.contains(item);
        if added.iter().any(is_doubled) {
            return None;
        }
        merged.extend_from_slice(added);
        if edit.is_insertion() {
            inserted.extend(added);
        } else {
            inserted.clear();
            replaced = BTreeSet::from_iter(added);
        }
        done = edit.end;
        previous = Some(edit);
    }
    merged.extend_from_slice(&base[done..]);
    Some(merged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn merge(base: &[Json], sides: &[&[Json]]) -> Option<Vec<Json>> {
        super::merge(base, sides, |_| false)
    }

    fn merged(base: &str, sides: [&str; 2]) -> Option<String> {
        let read = |text: &str| match Json::read(text.as_bytes()) {
            Ok(Json::List(items)) => items,
            other => panic!("{other:?} is no list"),
        };
        let [one, other] = sides.map(read);
        merge(&read(base), &[&one, &other]).map(|it| Json::List(it).to_string())
    }

    #[test]
    fn each_side_keeps_its_removals_additions_repetitions_and_order() {
        for (base, sides, wanted) in [
            ("[1,2]", ["[2,3]", "[1,4,2]"], "[4,2,3]"),
            ("[1,2]", ["[1]", "[1,2,3]"], "[1,3]"),
            ("[1]", ["[1,2]", "[0,1,2]"], "[0,1,2]"),
            ("[1,2]", ["[1,1,2]", "[1,2,3]"], "[1,1,2,3]"),
            ("[1,2]", ["[1,2,3]", "[0,1,2]"], "[0,1,2,3]"),
            ("[1,2,3]", ["[1,2,3,4]", "[2,1,3]"], "[2,1,3,4]"),
            ("[[1],[2]]", ["[[3],[2]]", "[[1],[4]]"], "[[3],[4]]"),
            ("[1,2,1]", ["[2,1]", "[2,1,3,4]"], "[2,1,3,4]"),
            ("[1,2,1]", ["[2,1]", "[1,2]"], "[2]"),
            ("[0,0,0,0]", ["[1,0,0,0]", "[0,0,0,1]"], "[1,0,0,1]"),
            ("[0,1,0,0]", ["[0,0,1,0]", "[0,1,0,1]"], "[0,0,1,1]"),
            ("[5,0,0]", ["[5,7,0]", "[5,0,9]"], "[5,7,9]"),
            ("[5,0,0]", ["[5,7,0]", "[5,0,7]"], "[5,7,7]"),
        ] {
            assert_eq!(merged(base, sides).as_deref(), Some(wanted), "{base} {sides:?}");
        }
    }

    #[test]
    fn different_changes_of_one_place_conflict() {
        for (why, base, sides) in [
            ("both replace", "[5,0]", ["[5,7]", "[5,9]"]),
            ("both append", "[1]", ["[1,2]", "[1,3]"]),
            ("one drops the oldest, and both append", "[1,2]", ["[2,3]", "[1,2,4]"]),
            ("both insert", "[1,4]", ["[1,2,4]", "[1,3,4]"]),
            ("one appends more than the other", "[1]", ["[1,2]", "[1,2,3]"]),
            ("one replaces, one removes", r#"[{"n":1}]"#, [r#"[{"n":2}]"#, "[]"]),
            ("one moves, one removes", "[1,2,3]", ["[2,3,1]", "[2,3]"]),
            ("both move", "[1,2,3,4,5]", ["[2,3,1,4,5]", "[2,3,4,5,1]"]),
            ("one moves the 2 up, one down", "[1,2,3]", ["[2,1,3]", "[1,3,2]"]),
            ("the same, further", "[1,2,3,4]", ["[2,1,3,4]", "[1,3,4,2]"]),
            ("both add the same, in other orders", "[]", ["[1,2]", "[2,1]"]),
            ("one adds what the other puts beside it", "[1]", ["[1,2]", "[2]"]),
            ("the new zero may be before or after the seven", "[0,0]", ["[0,0,0]", "[0,7]"]),
            ("shifted, or all flipped", "[0,1,0,1,0,1]", ["[1,0,1,0,1,0]", "[0,1,7,1,0,1]"]),
        ] {
            assert_eq!(merged(base, sides), None, "{why}");
        }
    }

    fn number(value: usize) -> Json {
        Json::Number(value.to_string())
    }

    fn any_list() -> impl Strategy<Value = Vec<Json>> {
        prop::collection::vec((0..3usize).prop_map(number), 0..8)
    }

    proptest! {
        #[test]
        fn an_unchanged_side_gives_the_other_and_the_order_of_sides_does_not_matter(
            base in any_list(),
            one in any_list(),
            other in any_list(),
        ) {
            prop_assert_eq!(merge(&base, &[&base, &one]), Some(one.clone()));
            prop_assert_eq!(merge(&base, &[&one, &one]), Some(one.clone()));
            prop_assert_eq!(merge(&base, &[&one, &other]), merge(&base, &[&other, &one]));
        }

        #[test]
        fn no_insertion_or_replacement_vanishes(
            base in any_list(),
            changes in prop::collection::vec((0..2usize, any::<bool>(), 0..12usize), 0..6),
        ) {
            let mut sides = [base.clone(), base.clone()];
            for (serial, (side, inserts, at)) in changes.into_iter().enumerate() {
                let side = &mut sides[side];
                let at = at.min(side.len());
                side.splice(at..side.len().min(at + usize::from(!inserts)), [number(10 + serial)]);
            }
            if let Some(merged) = merge(&base, &[&sides[0], &sides[1]]) {
                let count = |list: &[Json], item| list.iter().filter(|it| *it == item).count();
                for item in base.iter().chain(sides.iter().flatten()) {
                    let [one, other] = sides.each_ref().map(|side| count(side, item));
                    prop_assert_eq!(count(&merged, item) + count(&base, item), one + other);
                }
            }
        }

        #[test]
        fn flags_that_the_sides_have_set_at_different_places_are_all_set(
            flags in prop::collection::vec((0..2usize, 0..6usize), 1..12),
        ) {
            let flipped_by = |sides: &[usize]| {
                let flag = |(flag, by): &(usize, usize)| number(flag ^ usize::from(sides.contains(by)));
                Vec::from_iter(flags.iter().map(flag))
            };
            let merged = merge(&flipped_by(&[]), &[&flipped_by(&[0]), &flipped_by(&[1])]);
            prop_assert!(merged.is_none_or(|it| it == flipped_by(&[0, 1])));
        }
    }
}
