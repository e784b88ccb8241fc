//! The replies to the commands of a batch. They may come in several batches, and in any order.
//!
//! | field of each reply | form |
//! |---|---|
//! | the index of its command | u16 |
//! | 0 for a reply, 1 if the command is declined, 2 if its outcome is unknown, 3 for the reply to a short write | u8 |
//! | with 0 or 3, the length of the reply and its bytes | u16, bytes |
//! | with 2, how many nodes have confirmed the write, and how many had to | u8, u8 |

use bytes::Bytes;

use crate::fields::{Malformed, Reader, WriteFields};

/// The longest reply to a batched command. A command with a longer one is declined, because only
/// requests are limited by the memory that their answers take.
pub const REPLY_BYTES_MAX: usize = 32 << 10;
const SMALL_REPLY_BYTES: usize = 128;

/// What has become of a batched command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchedReply<'a> {
    /// It has run, and its front's runner has given it this reply.
    Done(&'a [u8]),
    /// The same for an available write that has fallen short of its level.
    Short(&'a [u8]),
    /// It has had no effect. Its front must send it as a request instead.
    Declined,
    /// It may have written.
    Unknown {
        /// How many nodes have confirmed the write in time.
        confirmed: u8,
        /// How many had to.
        needed: u8,
    },
}

/// Replies to commands of one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplyBatch(Bytes);

#[inline]
fn read_reply<'a>(reader: &mut Reader<'a>) -> Result<(u16, BatchedReply<'a>), Malformed> {
    let index = reader.u16_le()?;
    let reply = match reader.byte()? {
        status @ (0 | 3) => {
            let len = reader.u16_le()?;
            let bytes = reader.take(len.into())?;
            if status == 0 { BatchedReply::Done(bytes) } else { BatchedReply::Short(bytes) }
        }
        1 => BatchedReply::Declined,
        2 => BatchedReply::Unknown { confirmed: reader.byte()?, needed: reader.byte()? },
        _ => return Err(Malformed("a reply of an unknown kind")),
    };
    Ok((index, reply))
}

impl ReplyBatch {
    /// Checks the bytes of replies that have come in a frame.
    pub(in crate::wire) fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(&bytes);
        while !reader.rest().is_empty() {
            read_reply(&mut reader)?;
        }
        Ok(ReplyBatch(bytes))
    }

    /// The encoded replies.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The replies, each with the index of its command.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (u16, BatchedReply<'_>)> {
        let mut reader = Reader::new(&self.0);
        std::iter::from_fn(move || read_reply(&mut reader).ok())
    }
}

/// Replies that are being collected.
#[derive(Debug, Default)]
pub struct ReplyBatchBuilder(Vec<u8>);

impl ReplyBatchBuilder {
    /// Makes room for this many replies with small values, so that the buffer is seldom moved.
    pub fn reserve(&mut self, replies: usize) {
        self.0.reserve(replies * SMALL_REPLY_BYTES);
    }

    /// Adds the reply to the command with this index.
    ///
    /// # Panics
    /// If the reply has 64 KiB or more.
    #[inline]
    pub fn push(&mut self, index: u16, reply: BatchedReply<'_>) {
        self.0.put_u16_le(index);
        match reply {
            BatchedReply::Done(bytes) | BatchedReply::Short(bytes) => {
                let status = if matches!(reply, BatchedReply::Done(_)) { 0 } else { 3 };
                let [low, high] = u16::try_from(bytes.len()).expect("a short reply").to_le_bytes();
                self.0.extend_from_slice(&[status, low, high]);
                self.0.extend_from_slice(bytes);
            }
            BatchedReply::Declined => self.0.put_byte(1),
            BatchedReply::Unknown { confirmed, needed } => {
                self.0.extend_from_slice(&[2, confirmed, needed]);
            }
        }
    }

    /// The bytes so far.
    #[inline]
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// The batch with the replies so far.
    pub fn finish(self) -> ReplyBatch {
        ReplyBatch(self.0.into())
    }
}
