//! Writes the texts of a merge: a document for each side, and the fields in conflict.
//!
//! Invariant: every name and every value that changes as a whole is copied from a sibling's text.

use std::fmt::Write as _;

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, Value, later};
use ringdove_protocol::fields::Malformed;
use ringdove_protocol::wire::{ConflictSide, FieldConflict};

use super::annotation::{ANONYMOUS, Annotation, Shape};
use super::merge::{Holder, Merge, Part};
use super::parse::{Document, parse};

/// How many conflicts are described, and how much of each value and each name, in characters.
const CONFLICTS_MAX: usize = 100;
const PREVIEW_CHARS: usize = 200;

const MISMATCH: Malformed = Malformed("a document that does not fit its annotation");

/// The parsed text of each sibling, with the node of each of its places.
struct Texts<'a>(Vec<(Document<'a>, Vec<usize>)>);

impl<'a> Texts<'a> {
    fn of(merge: &Merge<'a>) -> Result<Self, Malformed> {
        let texts = merge.siblings.iter().map(|sibling| {
            let document = parse(sibling.text).map_err(|_| MISMATCH)?;
            let mut nodes = vec![0; sibling.annotation.places.len()];
            locate(&sibling.annotation, &document, &mut nodes)?;
            Ok((document, nodes))
        });
        Ok(Texts(texts.collect::<Result<_, _>>()?))
    }

    fn node(&self, holder: &Holder) -> (&Document<'a>, usize) {
        let (document, nodes) = &self.0[holder.sibling];
        (document, nodes[holder.place])
    }

    /// Appends a part with its name, unless it is absent. Conflicts are settled for `favoured`.
    fn write(&self, part: &Part, favoured: usize, out: &mut String) {
        let Some(chosen) = part.choice(Some(favoured)).filter(|it| it.shape != Shape::Order) else {
            return;
        };
        // Equal values may be spelled differently, and the sides must differ only in their conflicts.
        let latest =
            part.sides().rfind(|it| it.shape == chosen.shape).filter(|_| part.merges(chosen));
        let (document, node) = self.node(latest.unwrap_or(chosen));
        if !out.is_empty() && !out.ends_with(['{', '[']) {
            out.push(',');
        }
        out.push_str(document.name(node));
        out.extend((!document.name(node).is_empty()).then_some(':'));
        let (open, close) = match latest.map(|it| it.shape) {
            Some(Shape::Object) => ('{', '}'),
            Some(Shape::List) => ('[', ']'),
            _ => return out.push_str(document.value(node)),
        };
        out.push(open);
        for (_, child) in part.children.iter().filter(|(of, _)| *of == chosen.shape) {
            self.write(child, favoured, out);
        }
        out.push(close);
    }

    /// The step of a path that leads to the child with this index.
    fn step(&self, child: &Part, index: usize) -> String {
        let (document, node) = self.node(&child.holders[0]);
        let name = document.name(node);
        let bare = name.get(1..name.len().saturating_sub(1)).unwrap_or_default();
        match document.id_of(node).filter(|_| child.key & ANONYMOUS == 0) {
            Some(id) if name.is_empty() => format!("[id={:.PREVIEW_CHARS$}]", document.value(id)),
            // The first place in a list is its order.
            _ if name.is_empty() => format!("[{}]", index.saturating_sub(1)),
            _ if !bare.is_empty() && bare.chars().all(|it| it.is_alphanumeric() || it == '_') => {
                format!(".{bare:.PREVIEW_CHARS$}")
            }
            _ => format!("[{name:.PREVIEW_CHARS$}]"),
        }
    }
}

/// Finds the node of each place. A parent comes before its children.
fn locate(
    annotation: &Annotation<'_>,
    document: &Document<'_>,
    nodes: &mut [usize],
) -> Result<(), Malformed> {
    for place in 0..nodes.len() {
        let mut inner = document.children(nodes[place]);
        for child in
            annotation.children(place).filter(|it| annotation.places[*it].shape != Shape::Order)
        {
            nodes[child] = inner.next().ok_or(MISMATCH)?;
        }
    }
    Ok(())
}

impl Merge<'_> {
    /// The distinct documents, each with the metadata of a sibling that it favours. `None` if there
    /// are several, and they have more bytes together than this.
    pub fn documents(&self, bytes_max: usize) -> Result<Option<Vec<(Dot, Value)>>, Malformed> {
        let (texts, mut documents, mut bytes) = (Texts::of(self)?, Vec::<(Dot, Value)>::new(), 0);
        // A merged document lasts as long as any of its writes.
        let deadline =
            self.siblings.iter().map(|it| it.stored.1.meta.expires_at()).reduce(later).flatten();
        for favoured in self.sides() {
            let (dot, stored) = self.siblings[favoured].stored;
            let mut value = Value {
                meta: stored.meta.clone(),
                bytes: stored.bytes.slice_ref(self.siblings[favoured].text),
            };
            if let Some(root) = &self.root {
                let mut text = String::with_capacity(value.bytes.len());
                texts.write(root, favoured, &mut text);
                value.bytes = Bytes::from(text);
                value.meta.ttl_ms = deadline.map(|at| at.saturating_sub(value.meta.stamp));
                documents.retain(|(_, other)| other.bytes != value.bytes);
            }
            bytes += value.bytes.len();
            documents.push((*dot, value));
            if bytes > bytes_max && documents.len() > 1 {
                return Ok(None);
            }
        }
        Ok(Some(documents))
    }

    /// The first places in conflict, with the value and the writer of each side.
    pub fn conflicts(&self) -> Result<Vec<FieldConflict>, Malformed> {
        let side = |writer: &str, text: Option<&str>| ConflictSide {
            writer: writer.to_owned(),
            value: text.map(|text| {
                let mut preview = format!("{text:.PREVIEW_CHARS$}");
                _ = preview.write_str(if preview.len() < text.len() { "…" } else { "" });
                preview
            }),
        };
        let (texts, mut conflicts) = (Texts::of(self)?, Vec::new());
        let writer_of = |sibling: usize| &self.siblings[sibling].stored.1.meta.writer;
        let Some(root) = &self.root else {
            let sides = texts
                .0
                .iter()
                .enumerate()
                .map(|(at, (it, _))| side(writer_of(at), Some(it.value(0))));
            conflicts.extend(
                (texts.0.len() > 1)
                    .then(|| FieldConflict { path: "$".to_owned(), sides: sides.collect() }),
            );
            return Ok(conflicts);
        };
        // The steps from the root to the part that is visited, each with the children that are left.
        let (mut path, mut next) = (Vec::<(&Part, usize)>::new(), Some(root));
        while conflicts.len() < CONFLICTS_MAX {
            match next.take() {
                Some(part) if part.has_conflict() => {
                    let mut sides = Vec::new();
                    for holder in part.sides() {
                        let (document, node) = texts.node(holder);
                        let writer = holder.survivor.map_or("", |it| self.origins[it].0.writer);
                        let found = side(writer, Some(document.value(node)));
                        sides.extend((!sides.contains(&found)).then_some(found));
                    }
                    // Nothing is kept about a removal, so the latest write without the part stands for it.
                    let lacks =
                        |sibling: &usize| part.holders.iter().all(|it| it.sibling != *sibling);
                    let remover = (0..self.siblings.len())
                        .rfind(lacks)
                        .filter(|_| part.choice(None).is_none());
                    sides.extend(remover.map(|it| side(writer_of(it), None)));
                    let steps = path
                        .iter()
                        .map(|(parent, next)| texts.step(&parent.children[next - 1].1, next - 1));
                    conflicts.push(FieldConflict {
                        path: steps.fold("$".to_owned(), |path, it| path + &it),
                        sides,
                    });
                }
                Some(part) => path.push((part, 0)),
                None => {}
            }
            let Some((parent, index)) = path.last_mut() else { break };
            next = parent.children.get(*index).map(|(_, it)| it);
            *index += 1;
            if next.is_none() {
                path.pop();
            }
        }
        Ok(conflicts)
    }
}
