//! The members of a sorted set in the order of their scores, with their ranks.
//!
//! The members are kept in sorted chunks. A change moves the members of one chunk, and a rank adds
//! up the lengths of the chunks, of which a million members have about two thousand.

use std::collections::BTreeMap;
use std::ops;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Score;

/// A chunk is split in two when it gets longer than this.
const CHUNK_MAX: usize = if cfg!(test) { 4 } else { 1024 };

/// One end of a range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Bound<T> {
    /// Before all members.
    Lowest,
    /// The range includes this value.
    Included(T),
    /// The range ends just short of this value.
    Excluded(T),
    /// After all members.
    Highest,
}

/// A part of a sorted set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Range {
    /// From one rank to another, both included. Ranks count from 0 in the direction of the command,
    /// and negative ones from -1 at the other end.
    Ranks(i64, i64),
    /// From the lower score to the higher.
    Scores(Bound<Score>, Bound<Score>),
    /// From the lower name to the higher, in a set whose scores are all equal.
    Names(Bound<Bytes>, Bound<Bytes>),
}

impl Range {
    /// All members.
    pub const ALL: Range = Range::Scores(Bound::Lowest, Bound::Highest);

    /// The bytes of the names in the bounds.
    pub fn size(&self) -> usize {
        let size = |bound: &Bound<Bytes>| match bound {
            Bound::Included(name) | Bound::Excluded(name) => name.len(),
            Bound::Lowest | Bound::Highest => 0,
        };
        if let Range::Names(min, max) = self { size(min) + size(max) } else { 0 }
    }
}

type Item = (Score, Bytes);

/// The members of a sorted set, by score and then by name.
#[derive(Debug, Default)]
pub struct Order {
    /// No chunk is empty.
    chunks: Vec<Vec<Item>>,
    scores: BTreeMap<Bytes, Score>,
    /// The total length of the members' names.
    name_bytes: u64,
}

impl Order {
    /// The approximate memory of a member besides its name.
    pub const MEMBER_BYTES: u64 = 150;

    /// The approximate memory of the order, in bytes.
    pub fn memory(&self) -> u64 {
        self.len() as u64 * Self::MEMBER_BYTES + self.name_bytes
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.scores.len()
    }

    /// Whether there are no members.
    pub fn is_empty(&self) -> bool {
        self.scores.is_empty()
    }

    /// The score of a member.
    pub fn score(&self, member: &[u8]) -> Option<Score> {
        self.scores.get(member).copied()
    }

    /// The chunk and the index of the first member that is not before a position.
    fn find(&self, is_before: impl Fn(&Item) -> bool) -> (usize, usize) {
        let chunk = self.chunks.partition_point(|chunk| chunk.last().is_some_and(&is_before));
        (chunk, self.chunks.get(chunk).map_or(0, |chunk| chunk.partition_point(&is_before)))
    }

    fn count_while(&self, is_before: impl Fn(&Item) -> bool) -> usize {
        let (chunk, at) = self.find(is_before);
        self.chunks[..chunk].iter().map(Vec::len).sum::<usize>() + at
    }

    /// Sets the score of a member, or removes it.
    pub fn set(&mut self, member: &[u8], score: Option<Score>) {
        if self.score(member) == score {
            return;
        }
        if let Some(old) = self.scores.remove(member) {
            let (chunk, at) = self.find(|item| (item.0, &item.1[..]) < (old, member));
            self.chunks[chunk].remove(at);
            self.merge_small(chunk);
            self.name_bytes -= member.len() as u64;
        }
        let Some(score) = score else { return };
        let item = (score, Bytes::copy_from_slice(member));
        self.scores.insert(item.1.clone(), score);
        self.name_bytes += member.len() as u64;
        let (chunk, at) = match (self.find(|other| *other < item), self.chunks.last()) {
            (_, None) => return self.chunks.push(vec![item]),
            ((chunk, _), Some(last)) if chunk == self.chunks.len() => (chunk - 1, last.len()),
            (found, Some(_)) => found,
        };
        self.chunks[chunk].insert(at, item);
        if self.chunks[chunk].len() > CHUNK_MAX {
            let upper = self.chunks[chunk].split_off(CHUNK_MAX / 2);
            self.chunks[chunk].shrink_to(CHUNK_MAX);
            self.chunks.insert(chunk + 1, upper);
        }
    }

    /// Keeps the number of chunks in proportion to the members after one has shrunk.
    fn merge_small(&mut self, chunk: usize) {
        let len = self.chunks[chunk].len();
        if len == 0 {
            self.chunks.remove(chunk);
        } else if chunk > 0 && self.chunks[chunk - 1].len() + len <= CHUNK_MAX / 2 {
            let small = self.chunks.remove(chunk);
            self.chunks[chunk - 1].extend(small);
        }
    }

    /// Frees about this many members of an order that is not used any more.
    pub fn dismantle(&mut self, members: usize) {
        let freed = (0..members).map_while(|_| self.scores.pop_last());
        self.name_bytes -= freed.map(|(name, _)| name.len() as u64).sum::<u64>();
        self.chunks.truncate(self.chunks.len().saturating_sub(members.div_ceil(CHUNK_MAX / 4)));
    }

    /// The number of members before this position, whether or not a member is there.
    pub fn rank(&self, score: Score, member: &[u8]) -> usize {
        self.count_while(|item| (item.0, &item.1[..]) < (score, member))
    }

    /// The ascending ranks of the members in a range. `reverse` is the direction in which the range
    /// counts ranks.
    pub fn span(&self, range: &Range, reverse: bool) -> ops::Range<usize> {
        let (start, end) = match range {
            Range::Ranks(first, last) => {
                let len = self.len() as i64;
                let rank = |given: i64| if given < 0 { given + len } else { given };
                let (start, end) = (rank(*first).clamp(0, len), rank(*last).clamp(-1, len - 1) + 1);
                let (start, end) = if reverse { (len - end, len - start) } else { (start, end) };
                (start as usize, end as usize)
            }
            Range::Scores(min, max) => self.between(min, max, |item| &item.0),
            Range::Names(min, max) => self.between(min, max, |item| &item.1),
        };
        start..end.max(start)
    }

    fn between<T: Ord>(
        &self,
        min: &Bound<T>,
        max: &Bound<T>,
        of: fn(&Item) -> &T,
    ) -> (usize, usize) {
        let edge = |bound: &Bound<T>, is_upper: bool| match (bound, is_upper) {
            (Bound::Lowest, _) => 0,
            (Bound::Highest, _) => self.len(),
            (Bound::Included(it), false) | (Bound::Excluded(it), true) => {
                self.count_while(|item| of(item) < it)
            }
            (Bound::Excluded(it), false) | (Bound::Included(it), true) => {
                self.count_while(|item| of(item) <= it)
            }
        };
        (edge(min, false), edge(max, true))
    }

    /// The members with these ranks, ascending.
    pub fn members(&self, ranks: ops::Range<usize>) -> Vec<Item> {
        let (mut chunks, mut skipped) = (self.chunks.iter().peekable(), 0);
        while let Some(chunk) = chunks.next_if(|chunk| skipped + chunk.len() <= ranks.start) {
            skipped += chunk.len();
        }
        chunks.flatten().skip(ranks.start - skipped).take(ranks.len()).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_as_a_sorted_list(
            changes in prop::collection::vec((0..40u8, prop::option::of(0..8i8)), 0..200),
            (min, max) in (0..8i8, 0..8i8),
            (first, last) in (-50..50i64, -50..50i64),
        ) {
            let score = |number: i8| Score::new(number.into()).unwrap();
            let (mut order, mut model) = (Order::default(), BTreeMap::new());
            for (member, new) in changes {
                order.set(&[member], new.map(score));
                model.insert(Bytes::from(vec![member]), new.map(score));
            }
            let mut sorted: Vec<Item> = model.into_iter().filter_map(|(name, it)| Some((it?, name))).collect();
            sorted.sort();
            for (rank, (score, member)) in sorted.iter().enumerate() {
                prop_assert_eq!(order.rank(*score, member), rank);
            }
            let scores = Range::Scores(Bound::Excluded(score(min)), Bound::Included(score(max)));
            let within = sorted.iter().filter(|it| it.0 > score(min) && it.0 <= score(max));
            prop_assert_eq!(order.members(order.span(&scores, false)), Vec::from_iter(within.cloned()));
            let len = sorted.len() as i64;
            let rank = |given: i64| if given < 0 { given + len } else { given };
            let ranked = sorted.iter().zip((0..len).rev()).filter(|(_, it)| (rank(first)..=rank(last)).contains(it));
            let expected = Vec::from_iter(ranked.map(|(item, _)| item.clone()));
            prop_assert_eq!(order.members(order.span(&Range::Ranks(first, last), true)), expected);
        }
    }
}
