//! The body of a `Failure` frame: a MessagePack map of `code`, `message` and, since
//! [`PROTOCOL_FAILURE_REASONS`], `reason`.
//!
//! Invariant: a receiver with an older protocol gets exactly the bytes of a [`Failure`]. `code` and
//! `message` are always sent, so a receiver can report a reason that it does not know.

use serde::{Deserialize, Serialize};

use super::frame::{HEADER_BYTES, peek, seal};
use crate::pack::{pack_into, unpack};
use crate::wire::{Failure, FailureCode, FailureReason, PROTOCOL_FAILURE_REASONS};

/// The first byte of a MessagePack map with two fields.
const MAP_OF_TWO: u8 = 0x82;

#[derive(Serialize, Deserialize)]
struct Body<R> {
    code: FailureCode,
    message: String,
    /// This field must stay the last one: see [`strip_failure_reason`].
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<R>,
}

impl FailureReason {
    /// Appends the body of its frame, for a receiver that speaks `protocol`.
    #[doc(hidden)]
    pub fn put(&self, protocol: u16, out: &mut Vec<u8>) {
        let is_known = !matches!(self, FailureReason::Other(_));
        let reason = (is_known && protocol >= PROTOCOL_FAILURE_REASONS).then_some(self);
        pack_into(&Body { code: self.code(), message: self.to_string(), reason }, out);
    }

    /// Reads the body of a frame, or says why it is invalid.
    pub(in crate::wire) fn take(body: &[u8]) -> Result<Self, String> {
        // serde would also read an array of three, which the released type rejects.
        let is_map = matches!(body.first(), Some(0x80..=0x8f));
        match unpack(body) {
            Ok(Body { reason: Some(reason), .. }) if is_map => Ok(reason),
            Ok(Body { code, message, reason: None }) if is_map => {
                Ok(Failure { code, message }.into())
            }
            // A later release may send a reason that this one cannot read. Its code and message
            // remain.
            Ok(_) | Err(_) => unpack::<Failure>(body).map(Self::from),
        }
    }
}

/// Appends a copy of a `Failure` frame without its reason, for a client with an older protocol.
///
/// The fast path sheds load without knowing the client's protocol. Cutting the reason off is much
/// cheaper than decoding the frame and encoding it again.
///
/// # Panics
/// If the frame is not a `Failure` that this release encoded.
pub fn strip_failure_reason(frame: &[u8], out: &mut Vec<u8>) {
    let header = peek(frame).ok().flatten().expect("a whole frame");
    let fields = &frame[HEADER_BYTES + 1..];
    // The names and the values of `code` and `message` are four strings.
    let end = (0..4).fold(0, |at, _| at + string_bytes(&fields[at..]));
    let put_body = |out: &mut Vec<u8>| {
        out.push(MAP_OF_TWO);
        out.extend_from_slice(&fields[..end]);
    };
    seal(header, out, put_body).expect("it is shorter than the frame that it came from");
}

/// The length of the MessagePack string at the front of `bytes`, including its header.
fn string_bytes(bytes: &[u8]) -> usize {
    match *bytes {
        [marker @ 0xa0..=0xbf, ..] => 1 + usize::from(marker & 0x1f),
        [0xd9, len, ..] => 2 + usize::from(len),
        [0xda, a, b, ..] => 3 + usize::from(u16::from_be_bytes([a, b])),
        [0xdb, a, b, c, d, ..] => 5 + u32::from_be_bytes([a, b, c, d]) as usize,
        _ => unreachable!("the body of a failure begins with four strings"),
    }
}
