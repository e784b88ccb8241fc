//! The two messages that carry a write to the replicas of another zone, so that it crosses the link
//! once.
//!
//! ```text
//! coordinator ── Relay ──▶ relay ── Relayed ──▶ each recipient
//!      ▲                     │                        │
//!      └──── Stored, StoredBeside or Declined ────────┘
//! ```
//!
//! Invariant: a [`Relayed`] names no recipients, so it cannot be passed on again. Not here: the
//! choice of the relay, and what is done when it fails (`shard`).

use crate::fields::{Malformed, Reader, WriteFields};
use crate::ring::{COPIES_MAX, Epoch, MemberNumber};
use crate::wire::{Kind, Store};

/// The most recipients of a [`Relay`]. With the coordinator and the relay, that is more than the
/// largest replica set and its incoming replica.
pub const RECIPIENTS_MAX: usize = COPIES_MAX as usize;
/// The length of an encoded [`Recipient`].
const RECIPIENT_BYTES: usize = 10;

/// A client's write that the receiver applies, and passes on to other members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relay {
    /// The members that get the write from the receiver: from 1 to [`RECIPIENTS_MAX`].
    pub recipients: Vec<Recipient>,
    /// The write. Its reason is [`StoreReason::Write`](crate::wire::StoreReason::Write).
    pub store: Store,
}

/// A member to which a relay passes a write on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recipient {
    /// The member.
    pub member: MemberNumber,
    /// The coordinator's request ID, under which the member answers.
    pub request: u64,
}

/// A client's write that a relay has passed on. The receiver handles it as a [`Store`] from the
/// coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relayed {
    /// The member that gets the answer.
    pub coordinator: MemberNumber,
    /// The epoch of the replica set for which the coordinator counts answers. The frame's header
    /// has that of the relay, which may be another.
    pub epoch: Epoch,
    /// The write. Its reason is [`StoreReason::Write`](crate::wire::StoreReason::Write).
    pub store: Store,
}

/// A [`Relay`] or a [`Relayed`] that is read in place, for the fast path.
#[derive(Debug, Clone, Copy)]
pub struct RelayRef<'a> {
    /// The coordinator and its epoch, unless the sender is the coordinator.
    pub origin: Option<(MemberNumber, Epoch)>,
    /// The encoded recipients.
    recipients: &'a [u8],
    /// The body of the [`Store`], which has not been checked.
    pub store: &'a [u8],
}

impl<'a> RelayRef<'a> {
    /// Reads the front of a frame's body. `None` if the frame is of another kind, or is malformed.
    pub fn read(kind: Kind, body: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(body);
        let (origin, recipients) = match kind {
            Kind::Relay => (None, take_recipients(&mut reader).ok()?),
            Kind::Relayed => (Some(take_origin(&mut reader).ok()?), &[][..]),
            _ => return None,
        };
        Some(RelayRef { origin, recipients, store: reader.rest() })
    }

    /// The members to which the receiver passes the write on.
    pub fn recipients(&self) -> impl Iterator<Item = Recipient> + use<'a> {
        decode_recipients(self.recipients)
    }

    /// Appends the front of a [`Relay`]. The body of the [`Store`] must follow.
    pub fn put_recipients(out: &mut Vec<u8>, recipients: impl Iterator<Item = Recipient>) {
        let count_at = out.len();
        out.put_byte(0);
        for Recipient { member, request } in recipients {
            out[count_at] = out[count_at].saturating_add(1);
            out.put_u16_le(member.0);
            out.put_u64_le(request);
        }
    }

    /// Appends the front of a [`Relayed`]. The body of the [`Store`] must follow.
    pub fn put_origin(out: &mut Vec<u8>, coordinator: MemberNumber, epoch: Epoch) {
        out.put_u16_le(coordinator.0);
        out.put_u32_le(epoch.0);
    }
}

/// Reads the output of [`RelayRef::put_recipients`], and returns the encoded recipients.
pub(in crate::wire) fn take_recipients<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    let count = usize::from(reader.byte()?);
    if !(1..=RECIPIENTS_MAX).contains(&count) {
        return Err(Malformed("an invalid number of recipients"));
    }
    reader.take(count * RECIPIENT_BYTES)
}

/// Decodes what [`take_recipients`] has returned.
pub(in crate::wire) fn decode_recipients(bytes: &[u8]) -> impl Iterator<Item = Recipient> {
    bytes.as_chunks::<RECIPIENT_BYTES>().0.iter().map(|[low, high, request @ ..]| Recipient {
        member: MemberNumber(u16::from_le_bytes([*low, *high])),
        request: u64::from_le_bytes(*request),
    })
}

/// Reads the output of [`RelayRef::put_origin`].
pub(in crate::wire) fn take_origin(
    reader: &mut Reader<'_>,
) -> Result<(MemberNumber, Epoch), Malformed> {
    Ok((MemberNumber(reader.u16_le()?), Epoch(reader.u32_le()?)))
}
