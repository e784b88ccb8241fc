//! Merges JSON siblings. A change by only one of them is taken, equal parts stay, and different
//! changes to the same part are reported as conflicts.
//!
//! With a common ancestor it is a three-way merge: a member that some siblings changed, all in the
//! same way, or removed, takes that change. Without one, a removal cannot be told from an addition,
//! so everything that any sibling has is kept. Lists are united element by element, in the order of
//! the siblings, each element as often as any sibling has it.
//!
//! Invariant: the order of the siblings does not change the resulting members, elements and
//! conflicts; the union of equal siblings is the same value. Every number, string, boolean and null
//! in the result is from a sibling. Not here: reading and writing JSON (`json`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::json::{Json, quoted};
use super::lists;

/// The member by which an object in a list is identified.
const ID: &str = "id";

/// A path at which siblings differ, and no rule chooses between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Conflict {
    /// The path, like `$.price` or `$.lines["a b"]`.
    pub path: String,
    /// The index and value of each sibling that changed this path; `None` if it removed the value.
    pub sides: Vec<(usize, Option<Json>)>,
}

impl Conflict {
    /// Whether all sides have a list here, so that a [`union`] would have no conflict.
    #[cfg(feature = "cli")]
    pub(crate) fn is_between_lists(&self) -> bool {
        self.sides.iter().all(|(_, value)| matches!(value, Some(Json::List(_))))
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = |(index, value): &(usize, Option<Json>)| match value {
            Some(value) => format!("#{} has {}", index + 1, value.preview()),
            None => format!("#{} removed it", index + 1),
        };
        write!(f, "{}: {}", self.path, Vec::from_iter(self.sides.iter().map(side)).join(", "))
    }
}

/// The union of the siblings, or every conflict between them.
pub(crate) fn union(base: Option<&Json>, siblings: &[Json]) -> Result<Json, Vec<Conflict>> {
    let base = base.map_or(Base::Unknown, |base| Base::Known(Some(base)));
    without_conflicts(merge(base, siblings, Lists::United))
}

/// The three-way merge of siblings, or every conflict between them. `base` is `None` if their writers
/// had seen no value.
pub(super) fn three_way(
    base: Option<&Json>,
    siblings: &[Json],
    lists: Lists,
) -> Result<Json, Vec<Conflict>> {
    without_conflicts(merge(Base::Known(base), siblings, lists))
}

/// One ancestor for a merge whose writers had all seen these siblings. Where those conflict, it has a
/// value that no writer can have kept.
pub(super) fn virtual_ancestor(ancestors: &[Json]) -> Option<Json> {
    merge(Base::Unknown, ancestors, Lists::United).0
}

fn merge(base: Base<'_>, siblings: &[Json], lists: Lists) -> (Option<Json>, Vec<Conflict>) {
    let mut merge = Merge { path: "$".to_owned(), lists, conflicts: Vec::new() };
    let sides: Vec<Side<'_>> =
        siblings.iter().enumerate().map(|(index, value)| (index, Some(value))).collect();
    (merge.value(base, &sides), merge.conflicts)
}

fn without_conflicts(
    (value, conflicts): (Option<Json>, Vec<Conflict>),
) -> Result<Json, Vec<Conflict>> {
    value.filter(|_| conflicts.is_empty()).ok_or(conflicts)
}

/// How lists are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lists {
    /// As multisets.
    United,
    /// With their repetitions and their order, as in [`lists`].
    Exact,
    /// The same, but all additions at one place are kept. Lists that still conflict are united.
    #[cfg_attr(not(feature = "cli"), allow(dead_code, reason = "only the command offers it"))]
    KeepingAdditions,
}

/// One sibling at a path: its index, and its value there if it has one.
type Side<'a> = (usize, Option<&'a Json>);

/// The ancestor's value at a path.
#[derive(Debug, Clone, Copy)]
enum Base<'a> {
    /// There is no ancestor.
    Unknown,
    /// The value, or `None` if the ancestor has none here.
    Known(Option<&'a Json>),
}

struct Merge {
    path: String,
    lists: Lists,
    conflicts: Vec<Conflict>,
}

impl Merge {
    /// The merged value at the current path; `None` if there is none.
    fn value(&mut self, base: Base<'_>, sides: &[Side<'_>]) -> Option<Json> {
        let changed: Vec<Side<'_>> = match base {
            Base::Known(base) => sides.iter().copied().filter(|(_, side)| *side != base).collect(),
            Base::Unknown => sides.iter().copied().filter(|(_, side)| side.is_some()).collect(),
        };
        let Some((_, first)) = changed.first().copied() else {
            return match base {
                Base::Known(base) => base.cloned(),
                Base::Unknown => None,
            };
        };
        if changed.iter().all(|(_, side)| *side == first) {
            return first.cloned();
        }
        let objects = changed.iter().all(|(_, side)| matches!(side, Some(Json::Object(_))));
        let are_lists = changed.iter().all(|(_, side)| matches!(side, Some(Json::List(_))));
        let merged = match (base, self.lists) {
            _ if objects => Some(self.object(base, &changed)),
            _ if !are_lists => None,
            (Base::Known(before), Lists::Exact | Lists::KeepingAdditions) => {
                self.exact_list(items(before), &changed)
            }
            _ => Some(list(base, &changed)),
        };
        merged.or_else(|| {
            let sides = changed.into_iter().map(|(index, side)| (index, side.cloned()));
            self.conflicts.push(Conflict { path: self.path.clone(), sides: sides.collect() });
            // No text parses as this.
            Some(Json::Number(String::new()))
        })
    }

    /// Merges lists by position, except that an object with a unique `id` is found wherever it is, and is
    /// merged member by member. `None` if the rest conflicts.
    fn exact_list(&mut self, base: &[Json], sides: &[Side<'_>]) -> Option<Json> {
        let all = Vec::from_iter([base].into_iter().chain(sides.iter().map(|(_, it)| items(*it))));
        let mut objects = BTreeMap::new();
        let length = self.path.len();
        for (id, versions) in by_unique_id(&all) {
            let indexes = sides.iter().map(|(index, _)| *index);
            let sides = Vec::from_iter(indexes.zip(versions[1..].iter().copied()));
            self.path.push_str(&format!("[id={}]", id.preview()));
            objects.insert(id, self.value(Base::Known(versions[0]), &sides));
            self.path.truncate(length);
        }
        // Each of these objects is aligned as one that has only its ID, and not at all once it is removed.
        let aligned = |item: &Json| match get(item, ID).and_then(|id| objects.get_key_value(id)) {
            Some((_, None)) => None,
            Some((id, Some(_))) => Some(Json::Object([(ID.to_owned(), (*id).clone())].into())),
            None => Some(item.clone()),
        };
        let all =
            Vec::from_iter(all.iter().map(|it| Vec::from_iter(it.iter().filter_map(aligned))));
        let has_id = |item: &Json| get(item, ID).is_some_and(|id| objects.contains_key(id));
        let sides = Vec::from_iter(all[1..].iter().map(Vec::as_slice));
        let order = match self.lists {
            Lists::KeepingAdditions => {
                lists::merge(&all[0], &sides, |_| true).unwrap_or_else(|| united(&all[0], &sides))
            }
            Lists::Exact | Lists::United => lists::merge(&all[0], &sides, has_id)?,
        };
        let mut merged = Vec::new();
        for item in order {
            match get(&item, ID).and_then(|id| objects.get_mut(id)) {
                // It is gone if two sides have put it at different places.
                Some(object) => merged.push(object.take()?),
                None => merged.push(item),
            }
        }
        objects.values().all(Option::is_none).then_some(Json::List(merged))
    }

    /// Merges objects member by member.
    fn object(&mut self, base: Base<'_>, sides: &[Side<'_>]) -> Json {
        let mut names: BTreeSet<&String> = BTreeSet::new();
        for (_, side) in sides {
            if let Some(Json::Object(members)) = side {
                names.extend(members.keys());
            }
        }
        let mut merged = BTreeMap::new();
        let length = self.path.len();
        for name in names {
            let base = match base {
                Base::Unknown => Base::Unknown,
                Base::Known(value) => Base::Known(value.and_then(|value| get(value, name))),
            };
            let sides: Vec<Side<'_>> = sides
                .iter()
                .map(|(index, side)| (*index, side.and_then(|side| get(side, name))))
                .collect();
            self.path.push_str(&step(name));
            if let Some(value) = self.value(base, &sides) {
                merged.insert(name.clone(), value);
            }
            self.path.truncate(length);
        }
        Json::Object(merged)
    }
}

/// A member of an object; other values have none.
fn get<'a>(value: &'a Json, name: &str) -> Option<&'a Json> {
    match value {
        Json::Object(members) => members.get(name),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::Text(_) | Json::List(_) => None,
    }
}

/// For each ID that no list has twice, its object in each list.
fn by_unique_id<'a>(lists: &[&'a [Json]]) -> BTreeMap<&'a Json, Vec<Option<&'a Json>>> {
    let mut versions = BTreeMap::new();
    let mut repeated = BTreeSet::new();
    for (at, list) in lists.iter().enumerate() {
        for (id, object) in list.iter().filter_map(|it| Some((get(it, ID)?, it))) {
            let versions = versions.entry(id).or_insert_with(|| vec![None; lists.len()]);
            // Objects whose ID is null have none yet.
            if versions[at].replace(object).is_some() || *id == Json::Null {
                repeated.insert(id);
            }
        }
    }
    versions.retain(|id, _| !repeated.contains(id));
    versions
}

/// The elements of a list; other values have none.
fn items(value: Option<&Json>) -> &[Json] {
    match value {
        Some(Json::List(items)) => items,
        _ => &[],
    }
}

/// The union of the siblings' lists.
fn list(base: Base<'_>, sides: &[Side<'_>]) -> Json {
    let before = match base {
        Base::Known(base) => items(base),
        Base::Unknown => &[],
    };
    Json::List(united(before, &Vec::from_iter(sides.iter().map(|(_, side)| items(*side)))))
}

/// The union of lists. Of equal elements, it has as many as the ancestor, less the most that one side
/// has removed, and plus the most that one has added.
fn united(base: &[Json], sides: &[&[Json]]) -> Vec<Json> {
    let (before, after) = (counted(base), Vec::from_iter(sides.iter().map(|side| counted(side))));
    let wanted = |item: &Json| {
        let before = before.get(item).copied().unwrap_or(0);
        let counts = after.iter().map(|side| side.get(item).copied().unwrap_or(0));
        let (fewest, most) =
            (counts.clone().fold(before, usize::min), counts.fold(before, usize::max));
        fewest + (most - before)
    };
    let (mut union, mut taken) = (Vec::new(), BTreeMap::<&Json, usize>::new());
    for side in sides {
        let mut seen = BTreeMap::<&Json, usize>::new();
        for item in *side {
            let (seen, taken) = (seen.entry(item).or_default(), taken.entry(item).or_default());
            *seen += 1;
            if *seen > *taken && *taken < wanted(item) {
                *taken += 1;
                union.push(item.clone());
            }
        }
    }
    union
}

/// How often a list has each element.
fn counted(list: &[Json]) -> BTreeMap<&Json, usize> {
    let mut counts = BTreeMap::new();
    list.iter().for_each(|item| *counts.entry(item).or_default() += 1);
    counts
}

/// One step of a path: `.name`, or `["any name"]`.
pub(super) fn step(name: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if !name.is_empty()
        && name.chars().all(plain)
        && !name.starts_with(|c: char| c.is_ascii_digit())
    {
        format!(".{name}")
    } else {
        format!("[{}]", quoted(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn json(text: &str) -> Json {
        Json::read(text.as_bytes()).expect("JSON")
    }

    fn exact(base: Option<&Json>, siblings: &[Json]) -> Result<Json, Vec<Conflict>> {
        three_way(base, siblings, Lists::Exact)
    }

    #[test]
    fn additions_at_one_place_can_be_kept_without_undoing_a_removal() {
        for (base, sides, expected) in [
            ("[1,2]", ["[2,3]", "[1,2,4]"], "[2,3,4]"),
            ("[1,1,2]", ["[1,1,2,3]", "[1,1,2,4]"], "[1,1,2,3,4]"),
            ("[1,2]", ["[1,3]", "[1,4]"], "[1,3,4]"),
        ] {
            let sides = sides.map(json);
            assert!(exact(Some(&json(base)), &sides).is_err());
            assert_eq!(
                three_way(Some(&json(base)), &sides, Lists::KeepingAdditions),
                Ok(json(expected))
            );
        }
    }

    fn merged(base: Option<&str>, siblings: &[&str]) -> String {
        let base = base.map(json);
        let siblings: Vec<Json> = siblings.iter().map(|text| json(text)).collect();
        match union(base.as_ref(), &siblings) {
            Ok(value) => value.to_string(),
            Err(conflicts) => {
                let side = |(index, side): &(usize, Option<Json>)| match side {
                    Some(value) => format!("#{} {value}", index + 1),
                    None => format!("#{} removed", index + 1),
                };
                let conflict = |conflict: &Conflict| {
                    let sides: Vec<String> = conflict.sides.iter().map(side).collect();
                    format!("{}: {}", conflict.path, sides.join(", "))
                };
                conflicts.iter().map(conflict).collect::<Vec<_>>().join("; ")
            }
        }
    }

    #[test]
    fn without_an_ancestor_whatever_any_sibling_has_is_kept() {
        let (ann, bob) = (r#"{"a":1,"x":{"p":1}}"#, r#"{"b":2,"x":{"q":[1]}}"#);
        assert_eq!(merged(None, &[ann, bob]), r#"{"a":1,"b":2,"x":{"p":1,"q":[1]}}"#);
        assert_eq!(merged(None, &["[3,1,3]", "[2,1]", "[2,4]"]), "[3,1,3,2,4]");
        assert_eq!(merged(None, &["[1,2]", "[1,1]"]), "[1,2,1]");
        assert_eq!(merged(Some("[1,1,2]"), &["[1,2]", "[1,1,2,2]"]), "[1,2,2]");
        assert_eq!(merged(Some("[1]"), &["[]", "[1,1]"]), "[1]");
        assert_eq!(merged(None, &["[1,1]", "[1,1]"]), "[1,1]", "equal ones are no conflict");
        assert_eq!(merged(None, &["7", "7"]), "7");
        assert_eq!(merged(None, &[r#"{"a":null}"#, r#"{"b":1}"#]), r#"{"a":null,"b":1}"#);
    }

    #[test]
    fn a_true_conflict_is_told_with_its_path() {
        assert_eq!(merged(None, &["1", "2"]), "$: #1 1, #2 2");
        assert_eq!(merged(None, &["1", "1.0"]), "$: #1 1, #2 1.0");
        assert_eq!(merged(None, &["[]", "{}"]), "$: #1 [], #2 {}");
        let siblings = [
            r#"{"cart":{"a b":1,"c":true,"d":0},"e":[1]}"#,
            r#"{"cart":{"a b":"1","c":null,"d":0},"e":{}}"#,
        ];
        let told =
            "$.cart[\"a b\"]: #1 1, #2 \"1\"; $.cart.c: #1 true, #2 null; $.e: #1 [1], #2 {}";
        assert_eq!(merged(None, &siblings), told);
        assert_eq!(merged(None, &[r#"{"a":1}"#, "{}", r#"{"a":2}"#]), "$.a: #1 1, #3 2");
    }

    #[test]
    fn with_an_ancestor_each_takes_what_only_one_changed() {
        let base = Some(r#"{"n":1,"gone":0,"same":5,"list":[1,2,3],"deep":{"a":1,"b":1}}"#);
        let ann = r#"{"n":2,"gone":0,"same":6,"list":[1,3,4],"deep":{"a":1,"b":2}}"#;
        let bob = r#"{"n":1,"same":6,"list":[0,1,2,3],"deep":{"a":3,"b":1,"new":1}}"#;
        let all = r#"{"deep":{"a":3,"b":2,"new":1},"list":[1,3,4,0],"n":2,"same":6}"#;
        assert_eq!(merged(base, &[ann, bob]), all);
        assert_eq!(merged(Some("1"), &["1", "2"]), "2");
        assert_eq!(merged(Some("1"), &["3", "2", "1"]), "$: #1 3, #2 2");
        let removed = merged(Some(r#"{"a":1}"#), &["{}", r#"{"a":2}"#]);
        assert_eq!(removed, "$.a: #1 removed, #2 2", "removed here and changed there");
        // An ancestor that is not an object has no members that could have been removed.
        assert_eq!(merged(Some("1"), &[r#"{"a":1}"#, r#"{"b":1}"#]), r#"{"a":1,"b":1}"#);
        assert_eq!(merged(Some("{}"), &[r#"{"a":1}"#, r#"{"a":2}"#]), "$.a: #1 1, #2 2");
    }

    #[test]
    fn objects_in_a_list_are_merged_by_their_ids() {
        let base = json(r#"[{"id":1,"n":1},{"id":2,"n":1},"note"]"#);
        let merged = |sides: [&str; 2]| match exact(Some(&base), &sides.map(json)) {
            Ok(value) => value.to_string(),
            Err(conflicts) => conflicts[0].path.clone(),
        };
        let counted = r#"[{"id":1,"n":2},{"id":2,"n":1},"note"]"#;
        let moved = r#"[{"id":2,"n":1},{"gift":true,"id":1,"n":1},"note"]"#;
        assert_eq!(
            merged([counted, moved]),
            r#"[{"id":2,"n":1},{"gift":true,"id":1,"n":2},"note"]"#
        );
        let swapped =
            [r#"[{"id":3},{"id":2,"n":1},"note"]"#, r#"[{"id":4},{"id":2,"n":1},"note"]"#];
        assert_eq!(merged(swapped), r#"[{"id":3},{"id":4},{"id":2,"n":1},"note"]"#);
        assert_eq!(merged([counted, &counted.replace("2}", "3}")]), "$[id=1].n");
        assert_eq!(merged([counted, swapped[0]]), "$[id=1]");

        let appended = |item: &str| counted.replace(']', &format!(",{item}]"));
        let object = appended(r#"{"id":3}"#);
        assert_eq!(merged([&object, &appended("7")]), appended(r#"7,{"id":3}"#));
        assert_eq!(merged([&appended(r#"{"n":3}"#), &appended("7")]), "$");
    }

    fn any_json() -> impl Strategy<Value = Json> {
        let leaf = prop_oneof![
            Just(Json::Null),
            any::<bool>().prop_map(Json::Bool),
            (0..4u8).prop_map(|number| Json::Number(number.to_string())),
            "[ab]{0,2}".prop_map(Json::Text),
        ];
        leaf.prop_recursive(3, 24, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Json::List),
                prop::collection::btree_map("[a-c]|id", inner, 0..4).prop_map(Json::Object),
            ]
        })
    }

    /// The value with the elements of every list sorted.
    fn sorted(value: &Json) -> Json {
        match value {
            Json::List(items) => {
                let mut items: Vec<Json> = items.iter().map(sorted).collect();
                items.sort();
                Json::List(items)
            }
            Json::Object(members) => Json::Object(
                members.iter().map(|(name, value)| (name.clone(), sorted(value))).collect(),
            ),
            scalar => scalar.clone(),
        }
    }

    fn scalars(value: &Json, found: &mut BTreeSet<Json>) {
        match value {
            Json::List(items) => items.iter().for_each(|item| scalars(item, found)),
            Json::Object(members) => members.values().for_each(|value| scalars(value, found)),
            scalar => drop(found.insert(scalar.clone())),
        }
    }

    /// The merged value, or the paths of the conflicts.
    fn outcome(base: Option<&Json>, siblings: &[Json]) -> Result<Json, Vec<String>> {
        union(base, siblings)
            .map(|value| sorted(&value))
            .map_err(|conflicts| conflicts.into_iter().map(|conflict| conflict.path).collect())
    }

    proptest! {
        #[test]
        fn the_order_of_siblings_does_not_matter(
            base in prop::option::of(any_json()),
            siblings in prop::collection::vec(any_json(), 2..4),
        ) {
            let backwards: Vec<Json> = siblings.iter().rev().cloned().collect();
            prop_assert_eq!(outcome(base.as_ref(), &siblings), outcome(base.as_ref(), &backwards));
            prop_assert_eq!(exact(base.as_ref(), &siblings).ok(), exact(base.as_ref(), &backwards).ok());
        }

        #[test]
        fn equal_siblings_and_unchanged_ones_change_nothing(
            base in prop::option::of(any_json()),
            value in any_json(),
        ) {
            let twice = [value.clone(), value.clone()];
            prop_assert_eq!(union(base.as_ref(), &twice), Ok(value.clone()));
            if let Some(base) = base {
                for sides in [[base.clone(), value.clone()], [value.clone(), base.clone()]] {
                    prop_assert_eq!(union(Some(&base), &sides), Ok(value.clone()));
                }
            }
        }

        #[test]
        fn nothing_is_invented_and_without_an_ancestor_nothing_is_lost(
            base in prop::option::of(any_json()),
            siblings in prop::collection::vec(any_json(), 2..4),
        ) {
            let mut known = BTreeSet::new();
            siblings.iter().for_each(|sibling| scalars(sibling, &mut known));
            let mut left = BTreeSet::new();
            if let Ok(value) = union(base.as_ref(), &siblings) {
                scalars(&value, &mut left);
                prop_assert!(left.is_subset(&known));
                if base.is_none() {
                    prop_assert_eq!(left, known);
                }
                // Merging the result with itself changes nothing.
                let again = [value.clone(), value.clone()];
                prop_assert_eq!(union(base.as_ref(), &again), Ok(value));
            }
        }
    }
}
