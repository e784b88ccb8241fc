//! JSON documents, which merge by themselves: the values of a bucket whose name begins with `json:`.
//!
//! A *place* is a field of an object or an element of a list, at any depth. Beside its text, a stored
//! document has an *annotation*, which names the writes that have put each place there: its *origins*.
//! Like every value, it also has the causal context of its write. The one rule of merging is that of
//! siblings, applied to places:
//!
//! > What a write has put in a place survives, unless a sibling has seen that write and no longer has
//! > it there.
//!
//! So nothing is kept about removed places, and no common ancestor is needed. A read merges the siblings
//! (`merge`, `render`), and gives the client the annotation of the result inside the context (`context`).
//! That is the *base* of the next write, which keeps the origins of all that it has not changed
//! (`write`). A write therefore needs no read, and can be kept as a hint.
//!
//! Invariant: clients see only plain JSON, and replication sees only bytes. `requests` translates
//! between the two at the client's node.

mod annotation;
mod context;
mod merge;
mod messages;
mod parse;
mod patch;
mod render;
mod requests;
mod write;

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};

use annotation::{Annotation, Own};
use merge::Merge;

pub(crate) use context::seal;
pub use parse::InvalidDocument;
pub use patch::patch;
pub(crate) use requests::explained_key;
pub use requests::{Documents, Moment, Next, is_about_document};

/// The most bytes of a document that a client writes.
pub const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// The most values in such a document. Every object, list, string, number, boolean and null counts.
pub const DOCUMENT_VALUES_MAX: usize = 32_768;
/// The deepest nesting of objects and lists.
pub const DOCUMENT_DEPTH_MAX: usize = 100;
/// Stored siblings are merged into one before they exceed this size together, so that one read can
/// merge them all within a short turn.
pub(crate) const SIBLING_BYTES_MAX: u64 = 4 << 20;

/// Before a context, this marks the write of a merge patch, which assigns its lists.
pub const PATCH_MARK: &[u8] = b"patch";

const FORMAT: u8 = 1;

/// Whether a client may write this text as a document. A merge can be larger, and so can its export.
pub fn is_within_limits(text: &[u8]) -> bool {
    // A value and its separator take at least two bytes.
    text.len() < 2 * DOCUMENT_VALUES_MAX || parse::parse_limited(text).is_ok()
}

/// A document as it is stored: the format (u8), the text with its length (varint), and the annotation.
fn to_stored(text: &str, annotation: &Annotation<'_>) -> Bytes {
    let mut stored = Vec::with_capacity(text.len() + 20 * annotation.places.len() + 64);
    stored.put_byte(FORMAT);
    stored.put_byte_string(text.as_bytes());
    annotation.encode(&mut stored);
    stored.into()
}

/// The text and the encoded annotation of a stored document.
fn split_stored(stored: &[u8]) -> Result<(&[u8], &[u8]), Malformed> {
    let mut reader = Reader::new(stored);
    if reader.byte()? != FORMAT {
        return Err(Malformed("a document of a later format"));
    }
    Ok((reader.byte_string()?, reader.rest()))
}

/// The part of a stored document's text that is in its first bytes, and the length of the whole text.
pub(crate) fn text_in(head: &[u8]) -> Option<(&[u8], u64)> {
    let mut reader = Reader::new(head.strip_prefix(&[FORMAT])?);
    let len = reader.varint().ok()?;
    Some((reader.rest().get(..len as usize).unwrap_or(reader.rest()), len))
}

/// The siblings of a document as a client reads them.
#[derive(Debug, Default)]
pub struct Merged {
    /// The merged document. In a conflict there is one for each side, and the latest comes last.
    pub values: Vec<(Dot, Value)>,
    /// The encoded base for a write that replaces them.
    pub(crate) base: Vec<u8>,
    /// The stored siblings that were left out, because the sides of their conflict are too large.
    pub omitted: Vec<Dot>,
}

/// Merges the stored siblings of a document.
pub fn merged(mut stored: Vec<(Dot, Value)>) -> Result<Merged, Malformed> {
    let mut omitted = Vec::new();
    stored.sort_by_key(|(dot, value)| (value.meta.stamp, *dot));
    while stored.len() > 1 {
        let merge = Merge::of(&stored)?;
        if let Some(values) = merge.documents(SIBLING_BYTES_MAX as usize)? {
            let base = context::encode_base(None, |out| merge.base().encode(out));
            return Ok(Merged { values, base, omitted });
        }
        // Any siblings can be merged and replaced without the others.
        omitted.extend(stored.drain(stored.len().div_ceil(2)..).map(|(dot, _)| dot));
    }
    let Some((dot, Value { meta, bytes })) = stored.pop() else { return Ok(Merged::default()) };
    // Most reads find one value, and need to decode neither part of it.
    let (text, annotation) = split_stored(&bytes)?;
    let base = context::encode_base(Some(Own::of(dot, &meta)), |out| out.extend(annotation));
    Ok(Merged { values: vec![(dot, Value { meta, bytes: bytes.slice_ref(text) })], base, omitted })
}

/// How many documents a read makes of these stored siblings.
pub(crate) fn count_sides(stored: &[(Dot, Value)]) -> Result<usize, Malformed> {
    Ok(Merge::of(stored)?.sides().len())
}

/// Stores a text that a node has merged itself, as an overwrite. A text that
/// `is_whole` is a side of a conflict.
pub fn store_again(text: &[u8], id: u64, is_whole: bool) -> Result<Bytes, InvalidDocument> {
    let document = parse::parse(text)?;
    let annotation = write::annotate(&document, &Annotation::default(), true, id.into())?;
    Ok(to_stored(document.text, &Annotation { is_whole, ..annotation }))
}

/// Reads any bytes as a stored document beside itself, and as a client's document and patch.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    let sibling = |counter, bytes: Bytes| {
        let actor = ringdove_protocol::causality::Actor::new(1, 1);
        (Dot::new(actor, counter), Value { bytes, ..Value::default() })
    };
    _ = merged([1, 2].map(|it| sibling(it, Bytes::copy_from_slice(bytes))).into());
    let mut texts = bytes.split(|byte| *byte == 0);
    let stored = (1..).zip(texts.clone()).filter_map(|(id, text)| {
        let stored = store_again(text, id, false).ok()?;
        serde_json::from_slice::<serde::de::IgnoredAny>(split_stored(&stored).ok()?.0)
            .expect("JSON");
        Some(sibling(id, stored))
    });
    for (_, value) in merged(stored.take(4).collect()).expect("they were stored").values {
        store_again(&value.bytes, 0, false).expect("a merge gives valid documents");
    }
    if let Ok(patched) = patch(texts.next(), texts.next().unwrap_or_default()) {
        store_again(&patched, 0, false).expect("a patch gives a valid document");
    }
}

#[cfg(test)]
mod tests;
