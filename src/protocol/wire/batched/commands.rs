//! Commands on their way to the shard that runs them. They have the same bytes between the threads
//! of a node as between nodes.
//!
//! | field of each command | form |
//! |---|---|
//! | the token of its key | u64 |
//! | its [`KeyAccess`], plus 64 if terms follow, plus 128 if a fingerprint does | u8 |
//! | its [`BatchTerms`] | 5 bytes, or nothing |
//! | the fingerprint of its slot's clock at the sender | u64, or nothing |
//! | the length of its body | u16 |
//! | its body, which only its front understands | bytes |

use bytes::Bytes;

use super::BatchTerms;
use crate::fields::{Malformed, Reader, WriteFields};
use crate::ring::Token;

/// The longest command that a front may batch. Its body may add the settings of its connection.
pub const BATCHED_BYTES_MAX: usize = 16 << 10;
/// The most commands in a batch, which a shard runs without serving anything in between.
const COMMANDS_MAX: u16 = 1024;
/// A batch of this many bytes takes no further command.
const FULL_BYTES: usize = 128 << 10;
/// The initial capacity of a batch. It is small, because many batches have one command.
const INITIAL_BYTES: usize = 512;
const HAS_TERMS: u8 = 64;
const HAS_FINGERPRINT: u8 = 128;

/// What a command does with its key, which decides where and when it runs. Any replica runs a write at
/// the level one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyAccess {
    /// It only reads. Any replica runs it, once its copy is confirmed.
    Read = 0,
    /// It reads and writes. The preferred replica runs it, once its copy is confirmed.
    Update = 1,
    /// It replaces the key without reading it. The preferred replica runs it at once.
    Overwrite = 2,
}

impl KeyAccess {
    /// Whether the command may change its key.
    #[inline]
    pub fn writes(self) -> bool {
        self != KeyAccess::Read
    }
}

/// One command of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchedCommand<'a> {
    /// The token of its key.
    pub token: Token,
    /// What it does with that key.
    pub access: KeyAccess,
    /// Its levels and options.
    pub terms: BatchTerms,
    /// The fingerprint of its slot's clock at a replica that has forwarded it.
    pub fingerprint: Option<u64>,
    /// The command, and the settings of its connection.
    pub body: &'a [u8],
    /// Where it begins in its batch: see [`CommandBatch::at`].
    pub offset: u32,
}

/// Commands for the keys of one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandBatch {
    bytes: Bytes,
    count: u16,
}

#[inline]
fn read_command<'a>(reader: &mut Reader<'a>, offset: u32) -> Result<BatchedCommand<'a>, Malformed> {
    let token = Token(reader.u64_le()?);
    let flags = reader.byte()?;
    let access = match flags & !(HAS_TERMS | HAS_FINGERPRINT) {
        0 => KeyAccess::Read,
        1 => KeyAccess::Update,
        2 => KeyAccess::Overwrite,
        _ => return Err(Malformed("a command with an unknown access to its key")),
    };
    let terms = if flags & HAS_TERMS != 0 { BatchTerms::take(reader)? } else { BatchTerms::QUORUM };
    let fingerprint = if flags & HAS_FINGERPRINT != 0 { Some(reader.u64_le()?) } else { None };
    let len = reader.u16_le()?;
    Ok(BatchedCommand { token, access, terms, fingerprint, body: reader.take(len.into())?, offset })
}

impl CommandBatch {
    /// Checks the bytes of a batch that has come in a frame.
    pub(in crate::wire) fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(&bytes);
        let mut count = 0;
        while !reader.rest().is_empty() {
            if count == COMMANDS_MAX {
                return Err(Malformed("a batch with too many commands"));
            }
            read_command(&mut reader, 0)?;
            count += 1;
        }
        Ok(CommandBatch { bytes, count })
    }

    /// The encoded commands.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of commands.
    pub fn count(&self) -> u16 {
        self.count
    }

    /// The commands in order. A reply names its command by its index in this order.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = BatchedCommand<'_>> {
        let mut reader = Reader::new(&self.bytes);
        std::iter::from_fn(move || {
            let offset = self.bytes.len() - reader.rest().len();
            read_command(&mut reader, offset as u32).ok()
        })
    }

    /// The command that begins at this offset.
    ///
    /// # Panics
    /// If none begins there.
    #[inline]
    pub fn at(&self, offset: u32) -> BatchedCommand<'_> {
        let mut reader = Reader::new(&self.bytes[offset as usize..]);
        read_command(&mut reader, offset).expect("a command begins there")
    }
}

/// A batch that is being filled.
#[derive(Debug, Default)]
pub struct CommandBatchBuilder {
    bytes: Vec<u8>,
    count: u16,
}

impl CommandBatchBuilder {
    /// Adds a command whose body `put_body` appends, and returns its offset.
    ///
    /// # Panics
    /// If the batch is full, or the body has 64 KiB or more.
    #[inline]
    pub fn push(
        &mut self,
        token: Token,
        access: KeyAccess,
        terms: BatchTerms,
        put_body: impl FnOnce(&mut Vec<u8>),
    ) -> u32 {
        self.push_fields(token, access, terms, None, put_body)
    }

    /// Adds a command of another batch, with this [fingerprint](BatchedCommand::fingerprint).
    ///
    /// # Panics
    /// If the batch is full.
    #[inline]
    pub fn push_forwarded(&mut self, command: &BatchedCommand<'_>, fingerprint: Option<u64>) {
        let put_body = |out: &mut Vec<u8>| out.extend_from_slice(command.body);
        self.push_fields(command.token, command.access, command.terms, fingerprint, put_body);
    }

    #[inline]
    fn push_fields(
        &mut self,
        token: Token,
        access: KeyAccess,
        terms: BatchTerms,
        fingerprint: Option<u64>,
        put_body: impl FnOnce(&mut Vec<u8>),
    ) -> u32 {
        assert!(!self.is_full(), "a full batch is sent before it gets more");
        let offset = self.bytes.len();
        self.bytes.reserve(INITIAL_BYTES);
        self.bytes.put_u64_le(token.0);
        let flags_at = self.bytes.len();
        self.bytes.put_byte(access as u8);
        if terms != BatchTerms::QUORUM {
            self.bytes[flags_at] |= HAS_TERMS;
            terms.put(&mut self.bytes);
        }
        if let Some(fingerprint) = fingerprint {
            self.bytes[flags_at] |= HAS_FINGERPRINT;
            self.bytes.put_u64_le(fingerprint);
        }
        self.bytes.put_u16_le(0);
        let start = self.bytes.len();
        put_body(&mut self.bytes);
        let len = u16::try_from(self.bytes.len() - start).expect("only short commands are batched");
        self.bytes[start - 2..start].copy_from_slice(&len.to_le_bytes());
        self.count += 1;
        offset as u32
    }

    /// Whether the batch must be sent before another command is added.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.count == COMMANDS_MAX || self.bytes.len() >= FULL_BYTES
    }

    /// The batch with the commands so far.
    pub fn finish(self) -> CommandBatch {
        CommandBatch { bytes: self.bytes.into(), count: self.count }
    }
}
