//! The annotation of a document: its places with their origins, and its encoding.
//!
//! | field | form |
//! |---|---|
//! | whether the document merges only as a whole | u8 |
//! | parents, and then twins | each a count, and IDs of writes (u64) |
//! | names of writers | a count, and texts |
//! | origins | a count, and for each its ID (u64), actor (u64), counter and name's index |
//! | places | a count, and for each its tag, key (u64), indexes of origins, and a hash (u64) or the number of places inside |
//!
//! Counts and indexes are varints. A tag is the number of the shape, plus 8 for each origin.
//!
//! Invariant: the first origin of a stored document is its own write. That has no dot yet when the
//! annotation is made, so the reader supplies it.

use std::ops::Range;

use foldhash::HashMap;
use ringdove_protocol::causality::{Actor, Dot, Meta};
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};

use super::DOCUMENT_DEPTH_MAX;

/// How many twins a document remembers.
const TWINS_MAX: usize = 16;
/// How much of a writer's name is kept, in bytes.
const WRITER_BYTES_MAX: usize = 64;
/// The key of the place that stands for the order of a list. It comes before the elements.
pub(super) const ORDER: u64 = 0;

/// The bit in the key of an element without an `id`. Such an element gets its key when it is inserted.
pub(super) const ANONYMOUS: u64 = 1;

/// What is in a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// A value with this hash, which changes only as a whole.
    Value(u64),
    Object,
    List,
    Order,
    /// In a base, a conflict. Whatever a write puts there is a change, so two different resolutions
    /// conflict again instead of cancelling each other.
    Unsettled,
}

/// A write that has put something in a place.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin<'a> {
    /// The same for all attempts at the write, whose dots may differ.
    pub id: u64,
    pub dot: Dot,
    pub writer: &'a str,
}

impl Origin<'_> {
    /// The origin that stands for the write which is being annotated.
    pub fn own(id: u64) -> Self {
        Origin { id, dot: Dot::new(Actor::TURNS, 0), writer: "" }
    }
}

/// The facts about a stored document's own write that its annotation lacks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Own<'a> {
    pub dot: Dot,
    pub writer: &'a str,
    /// Whether an earlier attempt at the write may exist under another dot.
    pub may_have_twin: bool,
}

impl<'a> Own<'a> {
    pub fn of(dot: Dot, meta: &'a Meta) -> Self {
        // Only retries and second writes have their own dots in their contexts.
        Own { dot, writer: &meta.writer, may_have_twin: meta.context.contains(dot) }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Place {
    /// The hash of a name or of an `id`, unless it is [`ANONYMOUS`].
    pub key: u64,
    pub shape: Shape,
    /// Where the indexes of its origins are in `links`.
    pub links: Range<usize>,
    /// The index of the first place that is not inside it.
    pub end: usize,
}

/// The places of a document in the order of its text.
#[derive(Debug, Default)]
pub(super) struct Annotation<'a> {
    /// Whether the document is a copy of one side of a conflict, and so must not be merged.
    pub is_whole: bool,
    /// The writes that it has replaced directly. They count as seen under any dot.
    pub parents: Vec<u64>,
    /// The latest writes before those that may have a *twin*: another attempt, which the causal context
    /// does not cover. A twin can turn up after a long split, and must not bring back what was removed.
    pub twins: Vec<u64>,
    pub origins: Vec<Origin<'a>>,
    pub links: Vec<usize>,
    pub places: Vec<Place>,
}

impl<'a> Annotation<'a> {
    /// The indexes of a place's origins.
    pub fn origins_of(&self, place: usize) -> &[usize] {
        &self.links[self.places[place].links.clone()]
    }

    /// The places directly inside one.
    pub fn children(&self, place: usize) -> impl Iterator<Item = usize> {
        let inside = move |it: usize| (it < self.places[place].end).then_some(it);
        std::iter::successors(inside(place + 1), move |it| inside(self.places[*it].end))
    }

    /// Appends a place. Those that follow are inside it, if [`Annotation::close`] is called after them.
    pub fn open(
        &mut self,
        key: u64,
        shape: Shape,
        origins: impl IntoIterator<Item = usize>,
    ) -> usize {
        let (start, place) = (self.links.len(), self.places.len());
        self.links.extend(origins);
        self.places.push(Place { key, shape, links: start..self.links.len(), end: place + 1 });
        place
    }

    pub fn close(&mut self, place: usize) {
        self.places[place].end = self.places.len();
    }

    /// Remembers a write that may have a twin, and forgets the oldest if there are too many.
    pub fn add_twin(&mut self, id: u64) {
        if !self.twins.contains(&id) {
            self.twins.insert(0, id);
            self.twins.truncate(TWINS_MAX);
        }
    }

    /// Completes the annotation of a stored document.
    pub fn set_own(&mut self, own: Own<'a>) -> Result<u64, Malformed> {
        let origin = self.origins.first_mut().ok_or(Malformed("a document without a write"))?;
        let id = origin.id;
        *origin = Origin { id, dot: own.dot, writer: own.writer };
        if own.may_have_twin {
            self.add_twin(id);
        }
        Ok(id)
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        let count = |out: &mut Vec<u8>, count: usize| out.put_varint(count as u64);
        out.put_byte(self.is_whole.into());
        for ids in [&self.parents, &self.twins] {
            count(out, ids.len());
            ids.iter().for_each(|id| out.put_u64_le(*id));
        }
        let (mut names, mut numbers) = (Vec::new(), HashMap::default());
        for Origin { writer, .. } in &self.origins {
            numbers.entry(writer).or_insert_with(|| {
                names.push(&writer[..writer.floor_char_boundary(WRITER_BYTES_MAX)]);
                names.len() - 1
            });
        }
        count(out, names.len());
        names.iter().for_each(|name| out.put_byte_string(name.as_bytes()));
        count(out, self.origins.len());
        for Origin { id, dot, writer } in &self.origins {
            out.put_u64_le(*id);
            out.put_u64_le(dot.actor.bits());
            out.put_varint(dot.counter);
            count(out, numbers[writer]);
        }
        count(out, self.places.len());
        for (at, Place { key, shape, links, end }) in self.places.iter().enumerate() {
            let number = match shape {
                Shape::Value(_) => 0,
                Shape::Object => 1,
                Shape::List => 2,
                Shape::Order => 3,
                Shape::Unsettled => 4,
            };
            count(out, number + 8 * links.len());
            out.put_u64_le(*key);
            self.origins_of(at).iter().for_each(|index| count(out, *index));
            match shape {
                Shape::Value(hash) => out.put_u64_le(*hash),
                _ => count(out, end - at - 1),
            }
        }
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        const INVALID: Malformed = Malformed("an invalid annotation of a document");
        fn list<'a, T>(
            reader: &mut Reader<'a>,
            mut read: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
        ) -> Result<Vec<T>, Malformed> {
            (0..reader.count(1)?).map(|_| read(reader)).collect()
        }
        let below = |reader: &mut Reader<'_>, limit: usize| {
            usize::try_from(reader.varint()?).ok().filter(|it| *it < limit).ok_or(INVALID)
        };
        let mut reader = Reader::new(bytes);
        let is_whole = reader.byte()? != 0;
        let (parents, twins) =
            (list(&mut reader, Reader::u64_le)?, list(&mut reader, Reader::u64_le)?);
        let names = list(&mut reader, Reader::text)?;
        let origins = list(&mut reader, |reader| {
            let (id, actor) = (reader.u64_le()?, Actor::from_bits(reader.u64_le()?));
            let dot = Dot::new(actor, reader.varint()?);
            Ok(Origin { id, dot, writer: names[below(reader, names.len())?] })
        })?;
        let count = reader.count(10)?;
        let (mut links, mut places) = (Vec::with_capacity(count), Vec::with_capacity(count));
        // The ends of the places around the next one. Recursion relies on their order and their number.
        let mut ends = vec![count];
        for at in 0..count {
            ends.truncate(ends.partition_point(|end| *end > at));
            let (tag, key, start) = (reader.varint()?, reader.u64_le()?, links.len());
            for _ in 0..tag / 8 {
                links.push(below(&mut reader, origins.len())?);
            }
            let shape = match tag % 8 {
                0 => Shape::Value(reader.u64_le()?),
                1 => Shape::Object,
                2 => Shape::List,
                3 => Shape::Order,
                4 => Shape::Unsettled,
                _ => return Err(INVALID),
            };
            let room =
                ends.last().filter(|_| ends.len() <= DOCUMENT_DEPTH_MAX + 2).ok_or(INVALID)? - at;
            let end = at + 1 + if tag % 8 == 0 { 0 } else { below(&mut reader, room)? };
            ends.push(end);
            places.push(Place { key, shape, links: start..links.len(), end });
        }
        reader.finish()?;
        Ok(Annotation { is_whole, parents, twins, origins, links, places })
    }
}
