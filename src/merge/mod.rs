//! Merges siblings that are JSON, and tells what each has changed.
//!
//! The command and the HTTP front share these pure functions.
//!
//! Invariant: a merge invents no value, and reports what it cannot decide. Not here: finding the
//! common ancestors (`shard`).

mod changes;
mod json;
mod lists;
mod union;

use bytes::Bytes;

pub(crate) use self::changes::changes;
use self::json::Json;
pub(crate) use self::union::{Conflict, Lists};
use ringdove_protocol::wire::{Ancestry, ShownValue};

/// Why siblings were not merged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MergeError {
    /// The history does not reach back to a common ancestor.
    NoAncestor,
    /// A sibling or an ancestor is not JSON. The text says which, and why.
    NotJson(String),
    Conflicts(Vec<Conflict>),
}

/// The union of siblings, which keeps all that any has. With a `base` it leaves out what some removed.
pub(crate) fn union_of(siblings: &[Bytes], base: Option<&[u8]>) -> Result<Bytes, MergeError> {
    let documents = read_siblings(siblings)?;
    let base = base.map(read_ancestor).transpose()?;
    let merged = union::union(base.as_ref(), &documents).map_err(MergeError::Conflicts)?;
    Ok(written(&merged, &documents, siblings))
}

/// The three-way merge of siblings with a given ancestor.
pub(crate) fn merge_with(
    siblings: &[Bytes],
    base: &[u8],
    lists: Lists,
) -> Result<Bytes, MergeError> {
    let documents = read_siblings(siblings)?;
    let merged = union::three_way(Some(&read_ancestor(base)?), &documents, lists)
        .map_err(MergeError::Conflicts)?;
    Ok(written(&merged, &documents, siblings))
}

/// The three-way merge of siblings with the ancestors from their history. It adds one sibling after
/// the other, because each may share a later ancestor with some earlier one than with all.
pub(crate) fn merge_by_history(ancestry: &Ancestry, lists: Lists) -> Result<Bytes, MergeError> {
    let siblings = Vec::from_iter(ancestry.siblings.iter().map(|it| it.bytes.clone()));
    let documents = read_siblings(&siblings)?;
    let bases = match &ancestry.merge_bases[..] {
        [] => std::slice::from_ref(&ancestry.ancestors),
        bases => bases,
    };
    // Merged all at once, the siblings give a result that does not depend on their order.
    if let [Some(ancestors), others @ ..] = bases
        && others.iter().all(|it| it.as_ref() == Some(ancestors))
    {
        let merged = union::three_way(base_of(ancestors)?.as_ref(), &documents, lists);
        return Ok(written(&merged.map_err(MergeError::Conflicts)?, &documents, &siblings));
    }
    let mut merged = documents.first().ok_or(MergeError::NoAncestor)?.clone();
    for (at, ancestors) in (1..documents.len()).zip(bases) {
        let base = base_of(ancestors.as_deref().ok_or(MergeError::NoAncestor)?)?;
        let with = |earlier: Json| {
            union::three_way(base.as_ref(), &[earlier, documents[at].clone()], lists)
        };
        merged = with(merged).map_err(|mut conflicts| {
            let pairs = Vec::from_iter(documents[..at].iter().map(|it| with(it.clone()).err()));
            for conflict in &mut conflicts {
                let has_it = |found: &Option<Vec<Conflict>>| {
                    found.iter().flatten().any(|it| it.path == conflict.path)
                };
                let numbers = [pairs.iter().position(has_it).unwrap_or(at - 1), at];
                conflict.sides.iter_mut().for_each(|(index, _)| *index = numbers[*index]);
            }
            MergeError::Conflicts(conflicts)
        })?;
    }
    Ok(written(&merged, &documents, &siblings))
}

fn base_of(ancestors: &[ShownValue]) -> Result<Option<Json>, MergeError> {
    let documents = ancestors.iter().map(|it| read_ancestor(&it.bytes));
    Ok(union::virtual_ancestor(&documents.collect::<Result<Vec<_>, _>>()?))
}

fn read(what: &str, bytes: &[u8]) -> Result<Json, MergeError> {
    Json::read(bytes)
        .map_err(|why| MergeError::NotJson(format!("{what} cannot be merged as JSON: {why}")))
}

fn read_ancestor(bytes: &[u8]) -> Result<Json, MergeError> {
    read("the common ancestor", bytes)
}

fn read_siblings(siblings: &[Bytes]) -> Result<Vec<Json>, MergeError> {
    (1..).zip(siblings).map(|(number, bytes)| read(&format!("value #{number}"), bytes)).collect()
}

/// The text of a merged value. If a sibling equals it, that sibling's exact bytes are kept.
fn written(merged: &Json, documents: &[Json], siblings: &[Bytes]) -> Bytes {
    let same = documents.iter().position(|it| it == merged);
    same.map_or_else(|| merged.to_string().into(), |at| siblings[at].clone())
}
