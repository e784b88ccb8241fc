//! The common ancestor of siblings, and what each of them has changed, as text and JSON.

use ringdove_protocol::key::Key;
use ringdove_protocol::wire::Ancestry;
use serde::Serialize;

use super::paint::Paint;
use super::values::{LiveValue, ValueJson, key_command};
use super::words::is_json_document;
use super::words::{preview, time, wrapped};
use crate::merge::{Lists, MergeError, changes, merge_by_history, union_of};
use bytes::Bytes;

/// The command that merges the siblings of a key, if they are JSON. With a common ancestor it keeps
/// removals too. It begins with the values as they are then, so it discards none unseen.
pub(crate) fn merge_command(
    key: &Key,
    ancestry: Option<&Ancestry>,
    can_unite: bool,
) -> Option<String> {
    let merges = [(Lists::Exact, "--merge json"), (Lists::KeepingAdditions, "--merge json-lists")];
    let works = |lists| ancestry.is_some_and(|it| merge_by_history(it, lists).is_ok());
    let flags = merges.into_iter().find(|(lists, _)| works(*lists)).map(|(_, flags)| flags);
    let has_ancestor = ancestry.is_some_and(|it| it.ancestors.is_some());
    // The sides of a document differ only where they conflict, and a union would have both versions there.
    let unites = can_unite && !has_ancestor && !key.is_document();
    let flags = flags.or(unites.then_some("--merge json-union"))?;
    Some(key_command("siblings resolve", key, flags))
}

/// Whether these values are JSON documents that `--merge json-union` can merge.
pub(crate) fn can_unite(values: &[Bytes]) -> bool {
    let is_json = |value: &Bytes| is_json_document(value, value.len() as u64);
    values.iter().all(is_json) && union_of(values, None).is_ok()
}

/// What the sibling with an index has changed since the common ancestor. If it shares a later ancestor
/// with some others, the changes since that one follow, because the merge goes by them.
fn changes_of(ancestry: &Ancestry, index: usize) -> Vec<String> {
    let common = ancestry.ancestors.as_deref().unwrap_or_default();
    let value = &ancestry.siblings[index].bytes;
    let mut all = changes(common, value);
    let base = index.checked_sub(1).and_then(|at| ancestry.merge_bases.get(at)?.as_deref());
    if let Some(later) = base.filter(|it| *it != common) {
        let further = changes(later, value).into_iter().filter(|it| !all.contains(it));
        let further =
            further.map(|it| format!("{it}, after a later ancestor that only some share"));
        all.extend(Vec::from_iter(further));
    }
    all
}

/// A section with the ancestor and the changes. `label` names the sibling with an index.
pub(crate) fn ancestor_text(
    ancestry: &Ancestry,
    width: usize,
    paint: Paint,
    label: impl Fn(usize) -> String,
) -> String {
    let mut text = format!("\n{}\n\n", paint.bold("Common ancestor"));
    let paragraph = |words: &str| wrapped(words, "  ", "  ", width);
    let Some(ancestors) = &ancestry.ancestors else {
        return text + &paragraph("It is unknown, because the history does not reach back to it.");
    };
    if ancestors.is_empty() {
        return text + &paragraph("There is none: the writers had not read a value in common.");
    }
    for ancestor in ancestors {
        let bytes = &ancestor.bytes;
        let from = format!("written by {} at {}", ancestor.writer, time(ancestor.written_at));
        let value = preview(bytes, bytes.len() as u64, width.saturating_sub(16));
        text.push_str(&format!("  {value}\n      {}\n", paint.dim(&from)));
    }
    text.push('\n');
    for index in 0..ancestry.siblings.len() {
        let label = paint.nth(index, &label(index));
        let mut changes = changes_of(ancestry, index);
        changes.extend(changes.is_empty().then(|| "changed nothing".to_owned()));
        text.extend(changes.iter().map(|change| format!("  {label}  {change}\n")));
    }
    text
}

#[derive(Serialize)]
struct AncestorJson {
    values: Vec<ValueJson>,
    sides: Vec<SideJson>,
    #[serde(flatten)]
    merge: MergeJson,
}

#[derive(Debug, Serialize)]
struct MergeJson {
    /// The merge, if all values are JSON and nothing conflicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    merged: Option<String>,
    conflicts: Vec<String>,
}

impl From<Result<Bytes, MergeError>> for MergeJson {
    fn from(merged: Result<Bytes, MergeError>) -> Self {
        MergeJson {
            conflicts: match &merged {
                Err(MergeError::Conflicts(found)) => {
                    found.iter().map(ToString::to_string).collect()
                }
                Ok(_) | Err(_) => Vec::new(),
            },
            merged: merged.ok().and_then(|bytes| String::from_utf8(bytes.into()).ok()),
        }
    }
}

#[derive(Serialize)]
struct SideJson {
    dot: String,
    changes: Vec<String>,
}

/// The field `ancestor` of an answer; `None` if the ancestor is unknown.
fn ancestor_form(ancestry: &Ancestry) -> Option<impl Serialize + use<>> {
    let ancestors = ancestry.ancestors.as_ref()?;
    let sides = ancestry.siblings.iter().enumerate().map(|(index, it)| SideJson {
        dot: it.dot.to_string(),
        changes: changes_of(ancestry, index),
    });
    Some(AncestorJson {
        values: ancestors.iter().map(|it| LiveValue::from(it).into()).collect(),
        sides: sides.collect(),
        merge: merge_by_history(ancestry, Lists::Exact).into(),
    })
}

/// The union of siblings, as the field `union` of an explanation.
#[derive(Debug, Serialize)]
pub(crate) struct UnionJson {
    dots: Vec<String>,
    #[serde(flatten)]
    merge: MergeJson,
}

#[cfg(feature = "http")]
impl UnionJson {
    pub(crate) fn of(reply: ringdove_protocol::wire::GetReply) -> Self {
        let read = ringdove_client::GetResponse::from(reply);
        let values = Vec::from_iter(read.values.iter().map(|(_, value)| value.bytes.clone()));
        let dots = read.values.iter().map(|(dot, _)| dot.to_string()).collect();
        UnionJson { dots, merge: union_of(&values, None).into() }
    }
}

/// Adds the field `ancestor` to the object of an answer, if the ancestor is known.
pub(crate) fn with_ancestor<T: Serialize>(
    form: T,
    ancestry: Option<&Ancestry>,
) -> impl Serialize + use<T> {
    #[derive(Serialize)]
    struct WithAncestor<T, A> {
        #[serde(flatten)]
        form: T,
        #[serde(skip_serializing_if = "Option::is_none")]
        ancestor: Option<A>,
    }
    WithAncestor { form, ancestor: ancestry.and_then(ancestor_form) }
}
