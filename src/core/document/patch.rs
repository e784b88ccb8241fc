//! Applies a JSON merge patch (RFC 7396).
//!
//! Invariant: what the patch does not name keeps its text and its position.

use foldhash::HashMap;

use super::parse::{Document, InvalidDocument, parse, parse_limited, unescaped};

/// The document that a patch makes of `target`, or of a missing one.
pub fn patch(target: Option<&[u8]>, patch: &[u8]) -> Result<Vec<u8>, InvalidDocument> {
    let (target, patch) = (parse(target.unwrap_or(b"null"))?, parse_limited(patch)?);
    target.hashes().and(patch.hashes())?;
    let mut out = String::with_capacity(target.text.len() + patch.text.len());
    apply((&target, Some(0)), (&patch, 0), &mut out);
    Ok(out.into_bytes())
}

fn apply(
    (target, old): (&Document<'_>, Option<usize>),
    (patch, change): (&Document<'_>, usize),
    out: &mut String,
) {
    if patch.first(change) != b'{' {
        return out.push_str(patch.value(change));
    }
    let mut changes =
        HashMap::from_iter(patch.children(change).map(|it| (unescaped(patch.name(it)), it)));
    let olds =
        old.filter(|it| target.first(*it) == b'{').into_iter().flat_map(|it| target.children(it));
    let mut fields = Vec::from_iter(
        olds.map(|it| (target.name(it), Some(it), changes.remove(&unescaped(target.name(it))))),
    );
    let added =
        patch.children(change).filter(|it| changes.contains_key(&unescaped(patch.name(*it))));
    fields.extend(added.map(|it| (patch.name(it), None, Some(it))));
    fields.retain(|(_, _, change)| change.is_none_or(|it| patch.first(it) != b'n'));
    out.push('{');
    for (at, (name, old, change)) in fields.into_iter().enumerate() {
        out.extend([if at == 0 { "" } else { "," }, name, ":"]);
        match change {
            Some(change) => apply((target, old), (patch, change), out),
            None => out.extend(old.map(|it| target.value(it))),
        }
    }
    out.push('}');
}
