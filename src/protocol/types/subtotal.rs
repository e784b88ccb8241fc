//! Subtotals: the increments of one cell by one actor.
//!
//! A subtotal is named by its first dot. Only that actor adds to it, by overwriting its own value
//! with a higher total. Each replica therefore counts the subtotal once, however often it receives
//! a value.
//!
//! A *reset* (a delete, an overwrite, or expiry) replaces the total that it has seen with a *floor*
//! of the same amount. A concurrent increment survives beside that floor, and the subtotal then
//! counts the difference. A subtotal with only floors is *void*. It is never continued, and is
//! deleted by its actor, or by any replica once that actor is folded in the slot's clock.
//!
//! A subtotal can *inherit* the sum of the subtotals of folded actors, which keeps a counter small.
//!
//! | field | form | present with flag |
//! |---|---|---|
//! | flags | u8; 1 means that the amounts are doubles | |
//! | total | u128 | |
//! | counter of the floor's dot, floor | varint, u128 | 2 |
//! | inherited actors, counter of the first dot with them, their sum | varint, varint, u128 | 4 |
//! | voided actors | varint | 8 |

use bytes::Bytes;

use super::Amount;
use crate::causality::{Dot, Meta, Value};
use crate::fields::{Malformed, Reader, WriteFields};
use crate::rules::{Rule, holds};

const IS_SCORE: u8 = 1;
const HAS_FLOOR: u8 = 2;
const INHERITS: u8 = 4;
const VOIDS: u8 = 8;

/// The contents of a subtotal's value. "The first n actors" are those in the ring's list of retired
/// actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubtotalState {
    /// The sum of all increments of the subtotal.
    pub total: Amount,
    /// The counter of the dot of the latest total that a reset has seen, or 0.
    pub floor_counter: u64,
    /// That total.
    pub floor: Amount,
    /// The subtotal stands in for the subtotals of this many first actors.
    pub inherited_actors: u32,
    /// The counter of the first dot whose value did so.
    pub inherited_since: u64,
    /// What those subtotals counted.
    pub inherited: Amount,
    /// A reset has removed the subtotals of this many first actors, so an inheritance of no more
    /// than these does not count.
    pub voided_actors: u32,
}

impl SubtotalState {
    /// A subtotal without increments.
    pub const NEW: SubtotalState = SubtotalState {
        total: Amount::ZERO,
        floor_counter: 0,
        floor: Amount::ZERO,
        inherited_actors: 0,
        inherited_since: 0,
        inherited: Amount::ZERO,
        voided_actors: 0,
    };

    /// The bytes of the value.
    pub fn encode(&self) -> Bytes {
        let (total, is_score) = self.total.to_bits();
        let (has_floor, inherits, voids) =
            (self.floor_counter > 0, self.inherited_actors > 0, self.voided_actors > 0);
        let flags =
            [(IS_SCORE, is_score), (HAS_FLOOR, has_floor), (INHERITS, inherits), (VOIDS, voids)];
        let mut out = Vec::with_capacity(17);
        out.put_byte(flags.iter().map(|(flag, is_set)| flag * u8::from(*is_set)).sum());
        out.put_u128_le(total);
        if has_floor {
            out.put_varint(self.floor_counter);
            out.put_u128_le(self.floor.to_bits().0);
        }
        if inherits {
            out.put_varint(self.inherited_actors.into());
            out.put_varint(self.inherited_since);
            out.put_u128_le(self.inherited.to_bits().0);
        }
        if voids {
            out.put_varint(self.voided_actors.into());
        }
        out.into()
    }

    /// The inverse of [`SubtotalState::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let flags = reader.byte()?;
        if flags > IS_SCORE | HAS_FLOOR | INHERITS | VOIDS {
            return Err(Malformed("a subtotal with unknown flags"));
        }
        let amount = |reader: &mut Reader<'_>| {
            reader.u128_le().map(|bits| Amount::from_bits(bits, flags & IS_SCORE != 0))
        };
        let actors = |reader: &mut Reader<'_>| {
            u32::try_from(reader.varint()?).map_err(|_| Malformed("too many retired actors"))
        };
        let mut state = SubtotalState { total: amount(&mut reader)?, ..SubtotalState::NEW };
        if flags & HAS_FLOOR != 0 {
            (state.floor_counter, state.floor) = (reader.varint()?, amount(&mut reader)?);
        }
        if flags & INHERITS != 0 {
            (state.inherited_actors, state.inherited_since) =
                (actors(&mut reader)?, reader.varint()?);
            state.inherited = amount(&mut reader)?;
        }
        if flags & VOIDS != 0 {
            state.voided_actors = actors(&mut reader)?;
        }
        reader.finish().map(|()| state)
    }
}

/// A subtotal, with all values of its entry joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subtotal {
    /// The subtotal's first dot.
    pub id: Dot,
    /// The dot and metadata of the latest increment, unless the subtotal is void.
    pub latest: Option<(Dot, Meta)>,
    /// The total of `latest`, and the highest floor.
    pub state: SubtotalState,
}

impl Subtotal {
    /// Joins the values of a subtotal's entry, which ascend by dot. Fails with the dot of a value
    /// that cannot be decoded.
    pub fn join(id: Dot, values: Vec<(Dot, Value)>) -> Result<Self, Dot> {
        let mut subtotal = Subtotal { id, latest: None, state: SubtotalState::NEW };
        for (dot, value) in values {
            let (one, joined) =
                (SubtotalState::decode(&value.bytes).map_err(|_| dot)?, &mut subtotal.state);
            if one.floor_counter > joined.floor_counter {
                (joined.floor_counter, joined.floor) = (one.floor_counter, one.floor);
            }
            joined.inherited_actors = joined.inherited_actors.max(one.inherited_actors);
            joined.voided_actors = joined.voided_actors.max(one.voided_actors);
            if dot.actor == id.actor {
                joined.total = one.total;
                (joined.inherited_since, joined.inherited) = (one.inherited_since, one.inherited);
                subtotal.latest = Some((dot, value.meta));
            }
        }
        Ok(subtotal)
    }

    /// What the subtotal's own increments count.
    pub fn own(&self) -> Amount {
        match self.latest {
            Some(_) if holds(Rule::SubtotalFloor) => self.state.total - self.state.floor,
            Some(_) => self.state.total,
            None => Amount::ZERO,
        }
    }

    /// Whether a reset has removed what the subtotal has inherited.
    pub fn is_disinherited(&self) -> bool {
        self.state.voided_actors >= self.state.inherited_actors
    }

    /// The value that removes all that is known of this subtotal, and all that the first `voided`
    /// actors have counted, even if the subtotal inherits it later.
    pub fn floor(&self, voided: u32) -> SubtotalState {
        let SubtotalState { total, floor_counter, floor, inherited_actors, voided_actors, .. } =
            self.state;
        let (floor_counter, floor) =
            self.latest.as_ref().map_or((floor_counter, floor), |(dot, _)| (dot.counter, total));
        let voided_actors = voided.max(voided_actors).max(inherited_actors);
        SubtotalState {
            total: floor,
            floor_counter,
            floor,
            inherited_actors,
            voided_actors,
            ..SubtotalState::NEW
        }
    }
}
