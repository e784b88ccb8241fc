//! What a sibling has changed since the common ancestor, in words.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::wire::ShownValue;

use super::json::Json;
use super::union::{step, virtual_ancestor};

/// The most changes of one sibling that are named.
const CHANGES_MAX: usize = 20;

/// The changes from the ancestors to a value: by path for JSON, and by line for text.
pub(crate) fn changes(ancestors: &[ShownValue], value: &[u8]) -> Vec<String> {
    let documents = ancestors.iter().map(|it| Json::read(&it.bytes).ok());
    let base = documents.collect::<Option<Vec<_>>>().and_then(|all| virtual_ancestor(&all));
    let mut found = Vec::new();
    match (base.zip(Json::read(value).ok()), ancestors) {
        (_, []) => found.push("created the value".to_owned()),
        (Some((before, after)), _) => compare("$", &before, &after, &mut found),
        (None, [ancestor]) if ancestor.bytes == value => {}
        (None, [ancestor]) => match lines(&ancestor.bytes).zip(lines(value)) {
            Some((before, after)) if before.len().max(after.len()) > 1 => {
                compare_lists("the lines", &before, &after, &mut found);
            }
            _ => found.push("replaced the value".to_owned()),
        },
        (None, _) => found.push("replaced the values".to_owned()),
    }
    if found.len() > CHANGES_MAX {
        let more = found.split_off(CHANGES_MAX).len();
        found.push(format!("and {more} more"));
    }
    found
}

fn lines(bytes: &[u8]) -> Option<Vec<Json>> {
    let text = std::str::from_utf8(bytes).ok()?;
    Some(text.split('\n').map(|line| Json::Text(line.to_owned())).collect())
}

fn compare(path: &str, before: &Json, after: &Json, found: &mut Vec<String>) {
    match (before, after) {
        _ if before == after => {}
        (Json::Object(before), Json::Object(after)) => {
            for name in BTreeSet::from_iter(before.keys().chain(after.keys())) {
                let path = format!("{path}{}", step(name));
                match (before.get(name), after.get(name)) {
                    (Some(old), Some(new)) => compare(&path, old, new, found),
                    (None, Some(new)) => found.push(format!("set {path} to {}", new.preview())),
                    (_, None) => found.push(format!("removed {path}")),
                }
            }
        }
        (Json::List(before), Json::List(after)) => {
            compare_lists(if path == "$" { "the list" } else { path }, before, after, found);
        }
        // The ancestors conflict here.
        (Json::Number(digits), _) if digits.is_empty() => {
            found.push(format!("set {path} to {}", after.preview()))
        }
        _ => found.push(format!("changed {path} from {} to {}", before.preview(), after.preview())),
    }
}

fn compare_lists(name: &str, before: &[Json], after: &[Json], found: &mut Vec<String>) {
    let removed = surplus(before, after).into_iter().map(|it| format!("removed {it} from {name}"));
    let added = surplus(after, before).into_iter().map(|it| format!("added {it} to {name}"));
    let changes = Vec::from_iter(removed.chain(added));
    found.extend(changes.is_empty().then(|| format!("reordered {name}")));
    found.extend(changes);
}

/// The previews of the elements that a list has more often than another.
fn surplus(list: &[Json], other: &[Json]) -> Vec<String> {
    let mut unmatched: BTreeMap<&Json, isize> = BTreeMap::new();
    other.iter().for_each(|item| *unmatched.entry(item).or_default() += 1);
    let mut previews = Vec::new();
    for item in list {
        let left = unmatched.entry(item).or_default();
        *left -= 1;
        previews.extend((*left < 0).then(|| item.preview()));
    }
    previews
}
