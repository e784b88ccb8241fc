//! The TTL of a counter or a collection.
//!
//! Changing a TTL must not rewrite a million members, so it writes one *TTL record*. Each member
//! and subtotal also carries the deadline that its key had when it was written. A write that races
//! with the expiry of its key therefore still expires, although the TTL record is deleted with the
//! rest.
//!
//! 1. A TTL record *reaches* a value if it began before the value's own deadline, and if the value
//!    was written before the TTL record's end or was seen by its writer.
//! 2. A value expires with the longest TTL record that reaches it, or else at its own deadline.
//!
//! The renewal of a plain value becomes a TTL record when it ends, if a late increment or `KEEPTTL`
//! may need it. A node that has seen the renewal may begin a new counter without having seen that
//! record. So it reaches only the subtotals whose [`base`](base_of) is that value.
//!
//! A TTL record is stored as a value with the key's TTL, whose bytes are [`TtlRecord::began`] as a
//! little-endian u64. If it was a renewal, the dot of that follows.

use bytes::Bytes;

use crate::causality::{Actor, Dot, DotSet, Entry, Meta, Renewal, Value, later};
use crate::rules::{Rule, holds};

/// One change of a key's TTL. Times are milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TtlRecord {
    /// When the first of an unbroken series of TTL records was written.
    pub began: u64,
    /// When it ends; `None` for never.
    pub deadline: Option<u64>,
    /// The dots that its writer had seen.
    pub seen: DotSet,
    /// If not 0, the record reaches only subtotals with this [`base`](base_of).
    pub base: u128,
}

/// Names the plain value on top of which a subtotal counts. It takes the place of the operation ID,
/// which the values of subkeys do not need.
pub fn base_of(plain: Dot) -> u128 {
    u128::from(plain.actor.bits()) << 64 | u128::from(plain.counter)
}

impl TtlRecord {
    /// The TTL record in a stored value.
    pub fn of_value(value: &Value) -> Self {
        let began =
            value.bytes.first_chunk().map_or(value.meta.stamp, |it| u64::from_le_bytes(*it));
        TtlRecord {
            began,
            deadline: value.meta.expires_at(),
            seen: value.meta.context.clone(),
            base: value.meta.operation,
        }
    }

    /// The renewal of a plain value is a TTL record, too. Its writer may not have known of the
    /// first increment yet.
    pub fn of_renewal(renewal: &Renewal) -> Self {
        TtlRecord {
            began: renewal.began,
            deadline: renewal.deadline,
            seen: renewal.context.clone(),
            base: 0,
        }
    }

    /// The bytes of the TTL record that takes the place of an ended renewal.
    pub fn bytes_of_renewal((dot, renewal): &(Dot, Renewal)) -> Bytes {
        [renewal.began, dot.actor.bits(), dot.counter].map(u64::to_le_bytes).concat().into()
    }

    /// The dot of the renewal whose place a stored TTL record has taken, if any.
    pub fn renewal_in(value: &Value) -> Option<Dot> {
        let [_, actor, counter] = value.bytes.as_chunks().0 else { return None };
        Some(Dot::new(Actor::from_bits(u64::from_le_bytes(*actor)), u64::from_le_bytes(*counter)))
    }

    /// Whether the TTL record has ended at this time.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.deadline.is_some_and(|at| at <= now_ms)
    }

    /// Whether the record is about a value with this metadata.
    pub fn is_about(&self, meta: &Meta) -> bool {
        self.base == 0 || self.base == meta.operation
    }

    fn reaches(&self, dot: Dot, meta: Option<&Meta>, own: Option<u64>) -> bool {
        if meta.is_some_and(|meta| !self.is_about(meta)) {
            return false;
        }
        let stamp = meta.map_or(0, |meta| meta.stamp);
        // Otherwise a new TTL record would revive a value that had expired before it.
        let began_in_time = own.is_none_or(|own| self.began < own);
        // Otherwise an ended TTL record from one side of a split would remove what the other side
        // wrote later. Clocks differ, so a value that the writer had seen is always included.
        let was_written_in_time = !self.has_ended(stamp) || self.seen.contains(dot);
        (began_in_time || !holds(Rule::TtlRecordBegan))
            && (was_written_in_time || !holds(Rule::TtlRecordEnded))
    }
}

/// The concurrent TTL records of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TtlRecords(pub Vec<TtlRecord>);

impl TtlRecords {
    /// The longest renewal of each plain value of a key.
    pub fn of_renewals<V>(plain: &Entry<V>) -> Self {
        let longest =
            |dot| plain.renewals().of(dot).max_by_key(|(_, it)| it.deadline.unwrap_or(u64::MAX));
        let renewals = plain.dots().filter_map(longest);
        TtlRecords(renewals.map(|(_, renewal)| TtlRecord::of_renewal(renewal)).collect())
    }

    /// When a member or subtotal expires that carries the deadline `own`. Its metadata is needed
    /// only if a record has ended whose writer had not seen it.
    pub fn deadline_of(&self, dot: Dot, meta: Option<&Meta>, own: Option<u64>) -> Option<u64> {
        let reaching = self.0.iter().filter(|it| it.reaches(dot, meta, own));
        reaching.map(|it| it.deadline).reduce(later).unwrap_or(own)
    }

    /// The end of the longest TTL record, if there is any.
    pub fn longest(&self) -> Option<Option<u64>> {
        self.0.iter().map(|it| it.deadline).reduce(later)
    }

    /// Whether any value may have expired, given the earliest deadline that one of them carries.
    /// This spares commands a look at every member.
    pub fn may_have_expired(&self, earliest_own: Option<u64>, now_ms: u64) -> bool {
        let unreached_until = self.0.iter().map(|it| it.began).fold(now_ms, u64::min);
        self.0.iter().any(|it| it.has_ended(now_ms))
            || earliest_own.is_some_and(|own| own <= unreached_until)
    }

    /// The bytes of the value that replaces these TTL records.
    pub fn next(&self, now_ms: u64) -> Bytes {
        let running = self.0.iter().filter(|it| !it.has_ended(now_ms));
        Bytes::copy_from_slice(&running.map(|it| it.began).fold(now_ms, u64::min).to_le_bytes())
    }
}
