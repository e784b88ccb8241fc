//! Decoding for the fast path: common messages are read in place, without allocating or copying.
//!
//! Most requests write one value or read one, and most answers are plain acknowledgements. The
//! types here borrow their fields from the frame.
//!
//! Invariant: bytes that the general decoder refuses are never accepted here, and both
//! decoders read the same fields from the bytes that they accept. Not here: the formats (`body`),
//! and what a node does with the messages (`shard`).

use super::body::{HAS_DEADLINE, HAS_SUBKEYS, HAS_TTL, WriteParts, take_ttl};
use super::{Basis, Kind, Level, Read, Request, Ttl, Write, requests::write};
use crate::causality::{Dot, ValueRef, VersionVectorRef};
use crate::fields::{Malformed, Reader, WriteFields};
use crate::key::{Key, parts};
use crate::ring::Token;
use crate::types::Subkey;

// The options of a put that the fast path takes: strict or not, and either an overwrite or a write
// with a context, each with a value and perhaps a TTL, or as a delete.
const STRICT: u8 = 1;
const HAS_VALUE: u8 = 2;
const OVERWRITE: u8 = 4;
const WITH_CONTEXT: u8 = 8;
/// The flag of a delta that has the dot of a delete.
const DELETED: u8 = 1;

/// A client's write or delete of a value, as an overwrite or with a causal context.
#[derive(Debug, Clone, Copy)]
pub struct PutRef<'a> {
    /// How many nodes must have the write on their disks.
    pub level: Level,
    /// Whether only replicas count for the level.
    pub strict: bool,
    /// How long the client waits, in milliseconds; 0 for the node's default.
    pub timeout_ms: u32,
    /// The client's ID for the write.
    pub operation: u128,
    /// The client's name for itself.
    pub writer: &'a str,
    /// When the value expires.
    pub ttl: Option<Ttl>,
    /// [`Key::as_bytes`].
    pub key: &'a [u8],
    /// The sealed causal context. `None` for an overwrite.
    pub context: Option<&'a [u8]>,
    /// The value; `None` for a delete.
    pub value: Option<&'a [u8]>,
}

/// A client's read without a floor.
#[derive(Debug, Clone, Copy)]
pub struct GetRef<'a> {
    /// How many replicas must answer.
    pub level: Level,
    /// How long the client waits, in milliseconds; 0 for the node's default.
    pub timeout_ms: u32,
    /// [`Key::as_bytes`].
    pub key: &'a [u8],
}

/// A coordinator's write of one value, or its delete, to a replica.
#[derive(Debug, Clone, Copy)]
pub struct StoreRef<'a> {
    /// [`Key::as_bytes`].
    pub key: &'a [u8],
    /// The writer's causal context.
    pub seen: VersionVectorRef<'a>,
    /// The dot of the write.
    pub dot: Dot,
    /// The value as it is stored; `None` for a delete.
    pub value: Option<ValueRef<'a>>,
}

/// A coordinator's batch to a replica, which writes one value under one subkey.
#[derive(Debug, Clone, Copy)]
pub struct BatchRef<'a> {
    /// [`Key::as_bytes`] of the client's key.
    pub key: &'a [u8],
    /// The coordinator's clock before the batch.
    pub needs: VersionVectorRef<'a>,
    /// Whether the batch has a [`RivalCheck`](super::RivalCheck).
    pub checks_rivals: bool,
    /// The write, whose key is the subkey.
    pub store: StoreRef<'a>,
}

/// A request for a replica's copy, from a coordinator that has at most one value of the key.
#[derive(Debug, Clone, Copy)]
pub struct FetchRef<'a> {
    /// [`Key::as_bytes`].
    pub key: &'a [u8],
    /// The value that the coordinator has.
    pub have: Option<Dot>,
    /// The renewal of that value that the coordinator has.
    pub renewal: Option<Dot>,
    /// See [`Fetch::synced`](super::Fetch::synced).
    pub synced: bool,
}

/// A replica's copy that has no value which the coordinator lacks.
#[derive(Debug, Clone, Copy)]
pub struct FetchedRef<'a> {
    /// The clock of the key's slot.
    pub clock: VersionVectorRef<'a>,
    /// The dot of the key's only value at the replica, if it has one.
    pub value: Option<Dot>,
    /// Whether the key has members, increments or a TTL record at the replica.
    pub has_subkeys: bool,
}

/// A message that can take the fast path.
#[derive(Debug, Clone, Copy)]
pub enum MessageRef<'a> {
    /// See [`PutRef`].
    Put(PutRef<'a>),
    /// See [`GetRef`].
    Get(GetRef<'a>),
    /// See [`StoreRef`].
    Store(StoreRef<'a>),
    /// A replica has made a write durable.
    Stored,
    /// See [`FetchRef`].
    Fetch(FetchRef<'a>),
    /// See [`FetchedRef`].
    Fetched(FetchedRef<'a>),
}

impl Kind {
    /// Whether a message of this kind can take the fast path. The slow path handles every kind.
    #[inline]
    pub fn may_take_fast_path(self) -> bool {
        let of_keys = matches!(self, Kind::Put | Kind::Get | Kind::Store | Kind::Fetch);
        let of_peers = matches!(self, Kind::Stored | Kind::Fetched | Kind::WriteBatch);
        let passed_on =
            matches!(self, Kind::Relay | Kind::Relayed | Kind::PutReply | Kind::GetReply);
        of_keys || of_peers || passed_on
    }
}

impl<'a> MessageRef<'a> {
    /// Reads the body of a frame whose checksum was verified. `None` if the message needs the slow
    /// path, or is malformed.
    #[inline(always)]
    pub fn read(kind: Kind, body: &'a [u8]) -> Option<Self> {
        let reader = Reader::new(body);
        match kind {
            Kind::Put => PutRef::read(reader).map(MessageRef::Put),
            Kind::Get => GetRef::read(reader).map(MessageRef::Get),
            Kind::Store => StoreRef::read(reader).map(MessageRef::Store),
            Kind::Stored if body.is_empty() => Some(MessageRef::Stored),
            Kind::Fetch => FetchRef::read(reader).map(MessageRef::Fetch),
            Kind::Fetched => FetchedRef::read(reader).map(MessageRef::Fetched),
            // A new kind takes the slow path, where the compiler asks for its handling. The frames
            // of a relay are read as a `RelayRef`, which contains a store, and a batch as a
            // `BatchRef`.
            _ => None,
        }
    }

    /// What [`MessageRef::read`] would find in the frame of a request.
    #[inline]
    pub fn of(request: &'a Request) -> Option<Self> {
        match request {
            Request::Put(write) => PutRef::of(write).map(MessageRef::Put),
            Request::Get(Read { get, .. }) => get.floor.is_empty().then(|| {
                let key = get.key.as_bytes();
                MessageRef::Get(GetRef { level: get.level, timeout_ms: get.timeout_ms, key })
            }),
            Request::Operation(_) | Request::Question(_) | Request::Cluster(_) => None,
        }
    }

    /// The token of the message's key, if it names one.
    #[inline(always)]
    pub fn token(&self) -> Option<Token> {
        self.key().map(Token::of_bytes)
    }

    /// The message's key as in [`Key::as_bytes`], if it names one.
    #[inline]
    pub fn key(&self) -> Option<&'a [u8]> {
        match self {
            MessageRef::Put(PutRef { key, .. })
            | MessageRef::Get(GetRef { key, .. })
            | MessageRef::Store(StoreRef { key, .. })
            | MessageRef::Fetch(FetchRef { key, .. }) => Some(key),
            MessageRef::Stored | MessageRef::Fetched(_) => None,
        }
    }
}

#[inline]
fn level(reader: &mut Reader<'_>) -> Option<Level> {
    Level::from_bytes([reader.byte().ok()?, reader.byte().ok()?])
}

#[inline]
fn key(bytes: &[u8]) -> Option<&[u8]> {
    Key::check_bytes(bytes).is_ok().then_some(bytes)
}

#[inline]
fn dot(reader: &mut Reader<'_>) -> Option<Dot> {
    let dot = || Ok::<_, Malformed>((reader.u64_le()?, reader.u64_le()?));
    let (actor, counter) = { dot }().ok()?;
    (counter > 0).then(|| Dot::new(crate::causality::Actor::from_bits(actor), counter))
}

impl<'a> PutRef<'a> {
    #[inline]
    fn read(mut reader: Reader<'a>) -> Option<Self> {
        let level = level(&mut reader)?;
        let options = reader.byte().ok()?;
        let timeout_ms = reader.u32_le().ok()?;
        let operation = reader.u128_le().ok()?;
        let writer = reader.text().ok()?;
        let key = key(reader.byte_string().ok()?)?;
        let context = match options & !(STRICT | HAS_VALUE | HAS_TTL | HAS_DEADLINE) {
            OVERWRITE => None,
            WITH_CONTEXT => Some(reader.byte_string().ok()?),
            _ => return None,
        };
        let ttl = take_ttl(&mut reader, options).ok()?;
        let value = match options & HAS_VALUE {
            0 if !reader.rest().is_empty() => return None,
            0 => None,
            _ => Some(reader.rest()),
        };
        let strict = options & STRICT != 0;
        PutRef { level, strict, timeout_ms, operation, writer, ttl, key, context, value }.checked()
    }

    /// The same write, unless it needs the slow path.
    #[inline]
    pub fn of(Write { put, ttl, .. }: &'a Write) -> Option<Self> {
        let context = match &put.basis {
            Basis::Overwrite if !put.again => None,
            Basis::Context(context) if !put.again => Some(&context[..]),
            Basis::Blind | Basis::Overwrite | Basis::Context(_) => return None,
        };
        let unchecked = PutRef {
            level: put.level,
            strict: put.strict,
            timeout_ms: put.timeout_ms,
            operation: put.operation,
            writer: &put.writer,
            ttl: *ttl,
            key: put.key.as_bytes(),
            context,
            value: put.value.as_deref(),
        };
        unchecked.checked()
    }

    /// An invalid name or TTL is left to the slow path, which refuses it.
    #[inline(always)]
    fn checked(self) -> Option<Self> {
        write::check(self.writer, self.ttl).ok()?;
        (self.ttl.is_none() || self.value.is_some()).then_some(self)
    }

    /// The bytes of the key and the value.
    #[inline]
    pub fn size(&self) -> usize {
        self.key.len() + self.value.map_or(0, <[u8]>::len)
    }

    /// Appends the body, which [`Frame::decode`](super::Frame::decode) reads as a
    /// [`Write`](super::Write).
    pub fn put(&self, out: &mut Vec<u8>) {
        let basis = if self.context.is_some() { WITH_CONTEXT } else { OVERWRITE };
        let basis = basis | self.value.map_or(0, |_| HAS_VALUE);
        let deadline = self.ttl.and_then(|ttl| ttl.deadline);
        let ttl = self.ttl.map_or(0, |_| HAS_TTL) | deadline.map_or(0, |_| HAS_DEADLINE);
        out.put_level(self.level);
        out.put_byte(basis | ttl | if self.strict { STRICT } else { 0 });
        out.put_u32_le(self.timeout_ms);
        out.put_u128_le(self.operation);
        out.put_byte_string(self.writer.as_bytes());
        out.put_byte_string(self.key);
        self.context.into_iter().for_each(|context| out.put_byte_string(context));
        self.ttl.map(|ttl| ttl.ms).into_iter().chain(deadline).for_each(|it| out.put_varint(it));
        out.extend_from_slice(self.value.unwrap_or_default());
    }
}

impl<'a> GetRef<'a> {
    #[inline]
    fn read(mut reader: Reader<'a>) -> Option<Self> {
        let level = level(&mut reader)?;
        let timeout_ms = reader.u32_le().ok()?;
        let floor = reader.byte_string().ok()?;
        let key = key(reader.rest())?;
        floor.is_empty().then_some(GetRef { level, timeout_ms, key })
    }

    /// Appends the body, which is decoded as a [`Get`](super::Get).
    pub fn put(&self, out: &mut Vec<u8>) {
        out.put_level(self.level);
        out.put_u32_le(self.timeout_ms);
        out.put_byte_string(&[]);
        out.extend_from_slice(self.key);
    }
}

/// Whether a body is a valid reply that has met its level: to a write, or to a read that has found
/// at most one value. A node can pass such a reply on as it is.
pub fn is_plain_reply(kind: Kind, body: &[u8]) -> bool {
    let check = || match (kind, body) {
        // The outcome `Ok`, the counts, two bytes of siblings, and the flag that a dot follows.
        (Kind::PutReply, &[0, replicas, fallbacks, needed, _, _, 1, ref rest @ ..]) => {
            dot(&mut Reader::new(rest)).map(|_| replicas.saturating_add(fallbacks) >= needed)
        }
        // No omitted values (two bytes), and replicas as the source.
        (Kind::GetReply, &[answered, needed, 0, 0, 0, ref rest @ ..]) if answered >= needed => {
            let mut reader = Reader::new(rest);
            let _context = reader.byte_string().ok()?;
            match reader.byte().ok()? {
                0 => Some(reader.rest().is_empty()),
                1 => dot(&mut reader).map(|_| ValueRef::is_valid(reader.rest())),
                _ => None,
            }
        }
        _ => None,
    };
    check() == Some(true)
}

impl<'a> StoreRef<'a> {
    #[inline]
    fn read(mut reader: Reader<'a>) -> Option<Self> {
        // Only the reason `Write`, which is 0, takes the fast path.
        if reader.byte().ok()? != 0 {
            return None;
        }
        let key = key(reader.byte_string().ok()?)?;
        StoreRef::read_delta(key, reader)
    }

    /// Reads a delta that has one value or one delete and nothing else, and that ends the body.
    #[inline(always)]
    fn read_delta(key: &'a [u8], mut reader: Reader<'a>) -> Option<Self> {
        let seen = VersionVectorRef::read(&mut reader)?;
        let flags = reader.byte().ok()?;
        if flags == DELETED {
            let dot = dot(&mut reader)?;
            return (reader.rest() == [0]).then_some(StoreRef { key, seen, dot, value: None });
        }
        let values = reader.byte().ok()?;
        let dot = dot(&mut reader)?;
        let value = Some(ValueRef::read(reader.rest(), seen)?);
        ((flags, values) == (0, 1)).then_some(StoreRef { key, seen, dot, value })
    }

    /// Appends the whole body of a delete.
    pub fn put_delete(out: &mut Vec<u8>, key: &[u8], seen: &[u8], dot: Dot) {
        out.put_byte(0);
        out.put_byte_string(key);
        out.extend_from_slice(seen);
        out.put_byte(DELETED);
        put_dot(out, dot);
        // No values.
        out.put_byte(0);
    }

    /// Appends the front of the body, which is decoded as a
    /// [`Store`](super::Store). The value must follow.
    #[inline]
    pub fn put_head(out: &mut Vec<u8>, key: &[u8], seen: &[u8], dot: Dot) {
        out.put_byte(0);
        out.put_byte_string(key);
        out.extend_from_slice(seen);
        // No delete, and one value.
        out.extend_from_slice(&[0, 1]);
        put_dot(out, dot);
    }
}

impl<'a> BatchRef<'a> {
    /// Reads the body of a batch whose checksum was verified. `None` if it needs the slow path, or
    /// is malformed.
    pub fn read(body: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(body);
        let key = key(reader.byte_string().ok()?)?;
        let checks_rivals = match reader.byte().ok()? {
            0 => false,
            3..=5 => true,
            _ => return None,
        };
        let needs = VersionVectorRef::read(&mut reader)?;
        let (deltas, subkey) = (reader.byte().ok()?, reader.byte_string().ok()?);
        let is_one_subkey =
            deltas == 1 && Subkey::parse(subkey).is_some() && parts(subkey) == parts(key);
        let store = StoreRef::read_delta(subkey, reader)
            .filter(|it| is_one_subkey && it.value.is_some())?;
        Some(BatchRef { key, needs, checks_rivals, store })
    }
}

impl<'a> FetchRef<'a> {
    #[inline]
    fn read(mut reader: Reader<'a>) -> Option<Self> {
        let key = key(reader.byte_string().ok()?)?;
        let (have, renewal) = match reader.byte().ok()? {
            0 => (None, None),
            1 => (Some(dot(&mut reader)?), None),
            2 => (Some(dot(&mut reader)?), Some(dot(&mut reader)?)),
            _ => return None,
        };
        let [synced @ (0 | 1)] = *reader.rest() else { return None };
        Some(FetchRef { key, have, renewal, synced: synced == 1 })
    }

    /// Appends the body, which is decoded as a [`Fetch`](super::Fetch).
    #[inline]
    pub fn put(&self, out: &mut Vec<u8>) {
        out.put_byte_string(self.key);
        out.put_byte(u8::from(self.have.is_some()) + u8::from(self.renewal.is_some()));
        self.have.into_iter().for_each(|dot| put_dot(out, dot));
        self.renewal.into_iter().for_each(|dot| put_dot(out, dot));
        out.put_byte(self.synced.into());
    }
}

impl<'a> FetchedRef<'a> {
    #[inline]
    fn read(mut reader: Reader<'a>) -> Option<Self> {
        // The answer of a replica that is catching up does not count, which the slow path handles.
        let flags = reader.byte().ok().filter(|flags| flags & !HAS_SUBKEYS == 0)?;
        let clock = VersionVectorRef::read(&mut reader)?;
        let residual = (reader.byte().ok()?, reader.byte().ok()?);
        let value = match reader.byte().ok()? {
            0 => None,
            // The dot, and a flag that says whether the value's bytes follow.
            1 => Some((dot(&mut reader)?, reader.byte().ok()?)),
            _ => return None,
        };
        let is_plain = residual == (0, 0) && reader.rest().is_empty();
        let value = match value {
            Some((_, 1..)) => return None,
            Some((dot, 0)) => Some(dot),
            None => None,
        };
        is_plain.then_some(FetchedRef { clock, value, has_subkeys: flags != 0 })
    }

    /// Appends the body, which is decoded as a [`Fetched`](super::Fetched).
    /// `put_clock` appends the clock; if it returns `false`, the result is `None`.
    #[inline]
    pub fn put(
        out: &mut Vec<u8>,
        value: Option<Dot>,
        has_subkeys: bool,
        put_clock: impl FnOnce(&mut Vec<u8>) -> bool,
    ) -> Option<()> {
        out.put_byte(u8::from(has_subkeys) * HAS_SUBKEYS);
        if !put_clock(out) {
            return None;
        }
        out.extend_from_slice(&[0, 0, u8::from(value.is_some())]);
        if let Some(dot) = value {
            put_dot(out, dot);
            out.put_byte(0);
        }
        Some(())
    }
}

#[inline]
fn put_dot(out: &mut Vec<u8>, dot: Dot) {
    out.put_u64_le(dot.actor.bits());
    out.put_u64_le(dot.counter);
}

#[cfg(test)]
mod tests;
