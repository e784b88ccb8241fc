//! The three-way merge of JSON lists.
//!
//! An element has no identity but its value, so a changed element looks like a removal and an
//! addition. The merge therefore gives up where two siblings may have changed the same one.

use std::collections::{BTreeMap, BTreeSet};

use super::json::Json;

/// How often each element occurs in a list.
pub(super) fn counts<T: Ord>(list: &[T]) -> BTreeMap<&T, usize> {
    let mut counts = BTreeMap::new();
    list.iter().for_each(|item| *counts.entry(item).or_default() += 1);
    counts
}

/// The elements of a list, each at most as often as `limits` says. They are taken from `limits`.
pub(super) fn take<'a, T: Ord>(
    list: impl IntoIterator<Item = &'a T>,
    limits: &mut BTreeMap<&'a T, usize>,
) -> Vec<&'a T> {
    let is_left = |item: &&'a T| {
        limits.get_mut(item).filter(|left| **left > 0).map(|left| *left -= 1).is_some()
    };
    list.into_iter().filter(is_left).collect()
}

/// The list with the changes of all sides; `None` if they conflict.
pub(super) fn merge(base: &[Json], sides: &[&[Json]]) -> Option<Vec<Json>> {
    let before = counts(base);
    let after = Vec::from_iter(sides.iter().map(|side| counts(side)));
    let count =
        |counts: &BTreeMap<&Json, usize>, item: &Json| counts.get(item).copied().unwrap_or(0);
    let is_compound = |item: &Json| matches!(item, Json::Object(_) | Json::List(_));
    let added = Vec::from_iter(after.iter().map(|side| {
        Vec::from_iter(side.keys().filter(|item| is_compound(item) && !before.contains_key(*item)))
    }));
    let mut wanted = BTreeMap::new();
    for item in BTreeSet::from_iter(base.iter().chain(sides.iter().copied().flatten())) {
        let was = count(&before, item);
        let changers =
            Vec::from_iter((0..sides.len()).filter(|at| count(&after[*at], item) != was));
        let agree = |pair: &[usize]| {
            let now = count(&after[pair[0]], item);
            let may_be_edited = now < was && is_compound(item);
            now == count(&after[pair[1]], item)
                && (!may_be_edited || added[pair[0]] == added[pair[1]])
        };
        if !changers.windows(2).all(agree) {
            return None;
        }
        wanted.insert(item, changers.first().map_or(was, |at| count(&after[*at], item)));
    }
    // The order of the elements that all have is that of the side which has changed it.
    let mut shared = before.clone();
    for (item, most) in &mut shared {
        *most = after.iter().map(|side| count(side, item)).fold(*most, usize::min);
    }
    let order_before = take(base, &mut shared.clone());
    let orders = sides.iter().map(|side| (*side, take(*side, &mut shared.clone())));
    let reordered = Vec::from_iter(orders.filter(|(_, order)| *order != order_before));
    if reordered.windows(2).any(|pair| pair[0].1 != pair[1].1) {
        return None;
    }
    // Sides that have each removed one of several equal elements may have removed different ones.
    let is_thinned = |item: &Json| {
        let thinners = after.iter().filter(|side| (1..before[item]).contains(&count(side, item)));
        thinners.count() > 1
    };
    if (1..sides.len()).contains(&reordered.len()) && base.iter().any(is_thinned) {
        return None;
    }
    let first = reordered.first().map(|(side, _)| *side);
    let mut merged: Vec<&Json> = Vec::new();
    for side in first.into_iter().chain(sides.iter().copied()) {
        merged = with_additions(&merged, side, &mut wanted);
    }
    Some(merged.into_iter().cloned().collect())
}

/// Inserts the elements of a side that are still `wanted`, each before the next one that is placed.
fn with_additions<'a>(
    placed: &[&'a Json],
    side: &'a [Json],
    wanted: &mut BTreeMap<&'a Json, usize>,
) -> Vec<&'a Json> {
    let mut places: BTreeMap<&Json, Vec<usize>> = BTreeMap::new();
    placed.iter().enumerate().rev().for_each(|(at, item)| places.entry(item).or_default().push(at));
    let mut inserted = vec![Vec::new(); placed.len()];
    let mut waiting = Vec::new();
    for item in side {
        match places.get_mut(item).and_then(Vec::pop) {
            Some(at) => inserted[at].append(&mut waiting),
            None => waiting.extend(take([item], wanted)),
        }
    }
    let merged = inserted
        .into_iter()
        .zip(placed)
        .flat_map(|(before, item)| before.into_iter().chain([*item]));
    merged.chain(waiting).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("[1,2]", ["[2,3]", "[1,2,4]"], "[2,3,4]"),
            ("[1]", ["[1,2]", "[1,2,3]"], "[1,2,3]"),
            ("[1]", ["[1,1]", "[1,2]"], "[1,1,2]"),
            ("[1,2]", ["[1,2,3]", "[0,1,2]"], "[0,1,2,3]"),
            ("[1,2]", ["[1,2,3]", "[2,1]"], "[2,1,3]"),
            ("[[1],[2]]", ["[[3],[2]]", "[[1],[4]]"], "[[3],[4]]"),
            ("[1,2,1]", ["[2,1]", "[2,1,3]"], "[2,1,3]"),
            ("[[1],2]", ["[2]", "[3]"], "[3]"),
        ] {
            assert_eq!(merged(base, sides).as_deref(), Some(wanted), "{base} {sides:?}");
        }
    }

    #[test]
    fn different_changes_of_an_element_or_of_the_order_conflict() {
        assert_eq!(merged(r#"[{"n":1}]"#, [r#"[{"n":2}]"#, r#"[{"n":3}]"#]), None);
        assert_eq!(merged(r#"[{"n":1}]"#, [r#"[{"n":2}]"#, "[]"]), None);
        assert_eq!(merged("[1]", ["[1,1]", "[]"]), None);
        assert_eq!(merged("[1,2,1]", ["[2,1]", "[1,2]"]), None);
        assert_eq!(merged("[1,2,3]", ["[2,1,3]", "[1,3,2]"]), None);
    }
}
