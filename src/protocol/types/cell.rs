//! What a member or a string shows: its newest value, plus what its subtotals count.
//!
//! Invariant: every increment counts once. Several subtotals may have inherited from the same
//! folded actors, so only the inheritance of the most actors counts, and their own subtotals do
//! not.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Amount, Content, DataType, Decimal, Score, Subtotal, TtlRecords};
use crate::causality::{Dot, Meta, RetiredActors, Value, later};
use crate::rules::{Rule, holds};

/// A hash with at most this many fields lists them in the order in which they were written. It is the
/// default of Redis's `hash-max-listpack-entries`.
pub const SMALL_HASH_FIELDS_MAX: u64 = 512;

/// Which of several concurrent scores a member shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precedence {
    /// The one that was written last.
    Newest,
    /// The greatest, if all were written with this precedence.
    Greatest,
    /// The least, if all were written with this precedence.
    Least,
}

/// The stored bytes of a member. Those of a score are the double in little-endian order, and one
/// byte for the precedence.
pub fn encode_member(content: &Content, precedence: Precedence) -> Bytes {
    match content {
        Content::Bytes(bytes) => bytes.clone(),
        Content::Score(score) => {
            [&score.get().to_le_bytes()[..], &[precedence as u8]].concat().into()
        }
    }
}

fn decode_score(value: &Value) -> (Score, u8) {
    let Some((score, [precedence])) = value.bytes.split_first_chunk() else {
        return Default::default();
    };
    (Score::or_zero(f64::from_le_bytes(*score)), *precedence)
}

/// One write that a member or a counter owes its content to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Contribution {
    /// The dot of the write. For increments, it is that of the latest.
    pub dot: Dot,
    /// The name of the client that sent it.
    pub writer: String,
    /// When it was written, in milliseconds since 1970.
    pub written_at: u64,
    /// The beginning of the value that was written; `None` for increments.
    pub value: Option<Content>,
    /// The sum of the increments through the dot's node since the last reset; `None` for a value.
    pub added: Option<Amount>,
    /// The sum that those increments have taken over from retired actors, if they have.
    pub inherited: Option<Amount>,
}

/// The most bytes of a value in a [`Contribution`].
const PREVIEW_BYTES: usize = 256;

/// The values and subtotals of one member, or of a string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cell {
    /// The type that the cell belongs to.
    pub data_type: DataType,
    /// The concurrent values of the member, or of the key's plain entry.
    pub values: Vec<(Dot, Value)>,
    /// The subtotals, void ones included.
    pub subtotals: Vec<Subtotal>,
}

impl Cell {
    /// Whether the member exists.
    pub fn is_live(&self) -> bool {
        !self.values.is_empty() || self.has_increments()
    }

    /// Whether any subtotal is not void.
    pub fn has_increments(&self) -> bool {
        self.subtotals.iter().any(|subtotal| subtotal.latest.is_some())
    }

    /// The cell without what has expired at `now_ms`, and its latest deadline. `None` if nothing is
    /// left. `plain` has the key's plain values as they are shown, on which a counter counts.
    pub fn unexpired(
        mut self,
        records: &TtlRecords,
        plain: &[(Dot, Value)],
        now_ms: u64,
    ) -> Option<(Cell, Option<u64>)> {
        let mut deadlines = Vec::new();
        let mut keep = |deadline: Option<u64>| {
            let is_kept = deadline.is_none_or(|at| at > now_ms);
            deadlines.extend(is_kept.then_some(deadline));
            is_kept
        };
        let of = |dot, meta: &Meta| records.deadline_of(dot, Some(meta), meta.expires_at());
        self.values.retain(|(dot, value)| keep(of(*dot, &value.meta)));
        for subtotal in &mut self.subtotals {
            subtotal.latest.take_if(|(dot, meta)| !keep(of(*dot, meta)));
        }
        if self.data_type == DataType::String && self.has_increments() {
            let plain = plain.iter().filter(|(_, value)| keep(value.meta.expires_at()));
            self.values = plain.cloned().collect();
        }
        Some((self, deadlines.into_iter().reduce(later)?))
    }

    /// The number of first retired actors whose subtotals have been inherited.
    pub fn inherited_actors(&self) -> u32 {
        self.subtotals.iter().map(|subtotal| subtotal.state.inherited_actors).max().unwrap_or(0)
    }

    /// The subtotals that count, each with what it counts by inheritance.
    pub fn counted<'a>(
        &'a self,
        retired: &'a RetiredActors,
    ) -> impl Iterator<Item = (&'a Subtotal, Option<Amount>)> {
        // Among equal inheritances, one that a reset has removed decides: the others are the same.
        let rank = |subtotal: &&Subtotal| {
            (subtotal.state.inherited_actors, subtotal.is_disinherited(), subtotal.id)
        };
        let (heir, most) = (self.subtotals.iter().max_by_key(rank), self.inherited_actors());
        let is_inherited = move |subtotal: &Subtotal| {
            most > 0
                && retired.place(subtotal.id.actor).is_some_and(|place| place <= most)
                && holds(Rule::InheritedIsHidden)
        };
        let counted = self
            .subtotals
            .iter()
            .filter(move |subtotal| subtotal.latest.is_some() && !is_inherited(subtotal));
        counted.map(move |subtotal| {
            let is_heir =
                heir.is_some_and(|heir| heir.id == subtotal.id) || !holds(Rule::InheritOnce);
            (subtotal, (is_heir && !subtotal.is_disinherited()).then_some(subtotal.state.inherited))
        })
    }

    /// The value that is shown among concurrent ones.
    pub fn newest(&self) -> Option<&(Dot, Value)> {
        self.values.iter().max_by_key(|(dot, value)| (value.meta.stamp, *dot))
    }

    /// The timestamp and the dot of the write that gives a field its place in a small hash: that of
    /// the shown value, or else of the latest increment.
    pub fn written(&self) -> Option<(u64, Dot)> {
        let increments = self.subtotals.iter().filter_map(|subtotal| subtotal.latest.as_ref());
        let of_value = self.newest().map(|(dot, value)| (value.meta.stamp, *dot));
        of_value.or_else(|| increments.map(|(dot, meta)| (meta.stamp, *dot)).max())
    }

    fn score(&self) -> Score {
        let scores = self.values.iter().map(|(_, value)| decode_score(value));
        let all_have = |wanted: Precedence| scores.clone().all(|(_, it)| it == wanted as u8);
        let chosen = if all_have(Precedence::Greatest) {
            scores.max()
        } else if all_have(Precedence::Least) {
            scores.min()
        } else {
            self.newest().map(|(_, value)| decode_score(value))
        };
        chosen.unwrap_or_default().0
    }

    /// What a client sees, unless the member does not exist. Increments do not show on a value that
    /// is not a number, which only a concurrent write can leave there.
    pub fn content(&self, retired: &RetiredActors) -> Option<Content> {
        if !self.is_live() {
            return None;
        }
        let sum = |base: Amount| {
            let subtotals = self.counted(retired);
            subtotals.fold(base, |sum, (subtotal, inherited)| {
                sum + inherited.unwrap_or(Amount::ZERO) + subtotal.own()
            })
        };
        if self.data_type == DataType::SortedSet {
            return Some(Content::Score(Score::or_zero(sum(Amount::Score(self.score())).float())));
        }
        let bytes = self.newest().map(|(_, value)| &value.bytes);
        let base =
            self.has_increments().then(|| bytes.map_or(Some(0.into()), |it| Decimal::parse(it)));
        Some(Content::Bytes(match base.flatten() {
            Some(base) => sum(Amount::Decimal(base)).to_string().into(),
            None => bytes.cloned().unwrap_or_default(),
        }))
    }

    /// The writes that the content comes from: the values, then the subtotals.
    pub fn contributions(&self, retired: &RetiredActors) -> Vec<Contribution> {
        let of = |dot: Dot, meta: &Meta| Contribution {
            dot,
            writer: meta.writer.clone(),
            written_at: meta.stamp,
            value: None,
            added: None,
            inherited: None,
        };
        let values = self.values.iter().map(|(dot, value)| {
            let content = match self.data_type {
                DataType::SortedSet => Content::Score(decode_score(value).0),
                _ => Content::Bytes(value.bytes.slice(..value.bytes.len().min(PREVIEW_BYTES))),
            };
            Contribution { value: Some(content), ..of(*dot, &value.meta) }
        });
        let subtotals = self.counted(retired).filter_map(|(subtotal, inherited)| {
            let (dot, meta) = subtotal.latest.as_ref()?;
            Some(Contribution { added: Some(subtotal.own()), inherited, ..of(*dot, meta) })
        });
        values.chain(subtotals).collect()
    }
}
