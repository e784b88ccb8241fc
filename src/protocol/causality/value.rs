//! A value as it is stored: the client's bytes, and metadata of the write.
//!
//! | field | form | what |
//! |---|---|---|
//! | format | u8 | 1 |
//! | operation | u128 | the client's ID for the request, the same for every attempt |
//! | stamp | u64 | the coordinator's hybrid logical clock, in milliseconds since 1970 |
//! | writer | varint length, UTF-8 | the client's name and any TTL: see [`stored_ttl`] |
//! | context | [`DotSet::encode`] | the dots the writer had seen |
//! | bytes | varint length, bytes | the value |
//!
//! Invariant: joins never look inside a value. They use only the dot that is stored beside it.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Dot, DotSet, Renewals, Resolve, RetiredActors, Unresolved, stored_ttl};
use crate::fields::{Malformed, Reader, WriteFields};

const FORMAT: u8 = 1;

/// The metadata of a write: everything except its dot and its bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Meta {
    /// The client's ID for the request, the same for every attempt at it.
    pub operation: u128,
    /// Milliseconds since 1970 on the coordinator's hybrid logical clock. The TTL is counted from
    /// it. Causality does not use it.
    pub stamp: u64,
    /// The client's name for itself.
    pub writer: String,
    /// The TTL in milliseconds. With `None` the value stays until a write replaces it.
    pub ttl_ms: Option<u64>,
    /// The causal context: the dots that the writer had seen.
    pub context: DotSet,
}

/// A value with the metadata of its write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Value {
    /// Metadata of the write.
    pub meta: Meta,
    /// The client's bytes, untouched.
    pub bytes: Bytes,
}

impl Value {
    /// Appends the encoding in the table above.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_byte(FORMAT);
        out.put_u128_le(self.meta.operation);
        out.put_u64_le(self.meta.stamp);
        stored_ttl::put(out, &self.meta.writer, self.meta.ttl_ms);
        self.meta.context.encode(out);
        out.put_byte_string(&self.bytes);
    }

    /// Reads what [`Value::encode`] wrote from the reader's front. The bytes are copied.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let meta = Meta::decode(reader)?;
        let bytes = Bytes::copy_from_slice(reader.byte_string()?);
        Ok(Value { meta, bytes })
    }

    /// Decodes like [`Value::decode`], but the value's bytes stay a slice of `whole`, which is the
    /// buffer that `reader` reads.
    pub fn decode_shared(reader: &mut Reader<'_>, whole: &Bytes) -> Result<Self, Malformed> {
        let meta = Meta::decode(reader)?;
        let bytes = whole.slice_ref(reader.byte_string()?);
        Ok(Value { meta, bytes })
    }
}

impl Meta {
    /// When the value expires, in milliseconds since 1970.
    pub fn expires_at(&self) -> Option<u64> {
        self.ttl_ms.map(|ms| self.stamp.saturating_add(ms))
    }

    /// Moves the stamp on to a later one, but not as far as the deadline, which stays.
    pub fn restamp(&mut self, stamp: u64) {
        let most = self.ttl_ms.map_or(u64::MAX, |ms| ms.saturating_sub(1));
        let step = stamp.saturating_sub(self.stamp).min(most);
        self.stamp += step;
        self.ttl_ms = self.ttl_ms.map(|ms| ms - step);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        if reader.byte()? != FORMAT {
            return Err(Malformed("a value of a later format"));
        }
        let operation = reader.u128_le()?;
        let stamp = reader.u64_le()?;
        let (name, ttl_ms) = stored_ttl::split(reader.text()?);
        let writer = name.to_owned();
        let context = DotSet::decode(reader)?;
        Ok(Meta { operation, stamp, writer, ttl_ms, context })
    }
}

/// Prepares values for a client. Each gets the deadline of its renewals, and only one value of each
/// operation is kept, because two dots of one operation are two attempts at one write.
pub fn as_shown(mut values: Vec<(Dot, Value)>, renewals: &Renewals) -> Vec<(Dot, Value)> {
    let mut shown = BTreeSet::new();
    values.retain(|(_, value)| value.meta.operation == 0 || shown.insert(value.meta.operation));
    for (dot, value) in values.iter_mut().filter(|(dot, _)| renewals.renews(*dot)) {
        let deadline = renewals.deadline(*dot, None);
        value.meta.ttl_ms = deadline.map(|at| at.saturating_sub(value.meta.stamp));
    }
    values
}

impl Resolve for Value {
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved> {
        self.meta.resolve(retired)
    }
}

impl Resolve for Meta {
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved> {
        self.context.resolve(retired)
    }
}
