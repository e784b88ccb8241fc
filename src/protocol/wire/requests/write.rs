//! Writes as nodes and clients handle them: a [`Put`] with its TTL and its options.
//!
//! Invariant: the name and the TTL of a write that [`Write::check`] accepts are read back from the
//! stored value unchanged. Not here: the bytes of a write (`body`), and when a value is removed (`shard`).

use thiserror::Error;

use crate::causality::stored_ttl;
use crate::wire::{NAME_BYTES_MAX, Options, Put};

/// A write or delete of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The key, the value, and what it replaces.
    pub put: Put,
    /// When the value expires. With `None` it stays until another write replaces it.
    pub ttl: Option<Ttl>,
    /// How the level is met.
    pub options: Options,
    /// For a retry: how many milliseconds ago the first attempt was sent, if the client knows that.
    pub age_ms: Option<u64>,
}

/// The TTL of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ttl {
    /// How long the value lives, in milliseconds from the moment when its coordinator accepts it.
    pub ms: u64,
    /// The deadline in milliseconds since 1970, if the client has named one. It takes precedence
    /// over `ms`.
    pub deadline: Option<u64>,
}

/// Why a write cannot have this writer's name and TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadWriter {
    /// The TTL is zero, so the value would never exist.
    #[error("a value must live for at least 1 millisecond")]
    NoLifetime,
    /// The name ends in a zero byte, `+` and digits, which is how a stored value holds its TTL.
    #[error("the writer's name must not contain a zero byte")]
    ZeroByte,
    /// The name is too long.
    #[error("the writer's name has {len} bytes, and the limit is {most}")]
    LongName {
        /// The length of the name in bytes.
        len: usize,
        /// The most bytes that the name may have. A TTL lowers this limit by a few bytes.
        most: usize,
    },
}

impl Ttl {
    /// A TTL of this many milliseconds.
    pub fn of_ms(ms: u64) -> Self {
        Ttl { ms, deadline: None }
    }

    /// A TTL that ends at `deadline`, however long the write takes to reach its coordinator.
    pub fn until(deadline: u64, now_ms: u64) -> Self {
        Ttl { ms: deadline.saturating_sub(now_ms).max(1), deadline: Some(deadline) }
    }

    /// The TTL in milliseconds of a value with this timestamp. If the deadline has passed on the
    /// way to the coordinator, the value still replaces the old ones, and expires at once.
    #[inline]
    pub fn ms_from(self, stamp: u64) -> u64 {
        self.deadline.map_or(self.ms, |deadline| deadline.saturating_sub(stamp).max(1))
    }
}

impl Write {
    /// The write with this TTL, or without one.
    #[must_use]
    pub fn with_ttl(self, ttl: impl Into<Option<Ttl>>) -> Self {
        Write { ttl: ttl.into(), ..self }
    }

    /// The write with these options.
    #[must_use]
    pub fn with_options(self, options: Options) -> Self {
        Write { options, ..self }
    }

    /// Checks the writer's name and the TTL.
    pub fn check(&self) -> Result<(), BadWriter> {
        check(&self.put.writer, self.ttl)
    }
}

impl From<Put> for Write {
    /// A write without a TTL and without options.
    fn from(put: Put) -> Self {
        Write { put, ttl: None, options: Options::NONE, age_ms: None }
    }
}

/// [`Write::check`] for a write that has not been decoded.
#[inline]
pub(in crate::wire) fn check(writer: &str, ttl: Option<Ttl>) -> Result<(), BadWriter> {
    if ttl.is_some_and(|ttl| ttl.ms == 0) {
        return Err(BadWriter::NoLifetime);
    }
    if stored_ttl::split(writer).1.is_some() {
        return Err(BadWriter::ZeroByte);
    }
    let most = name_bytes_max(ttl);
    if writer.len() > most {
        return Err(BadWriter::LongName { len: writer.len(), most });
    }
    Ok(())
}

/// The longest writer's name beside this TTL. Both are stored as one text of at most
/// [`NAME_BYTES_MAX`] bytes.
#[inline]
pub(in crate::wire) fn name_bytes_max(ttl: Option<Ttl>) -> usize {
    NAME_BYTES_MAX - ttl.map_or(0, |ttl| stored_ttl::suffix_len(ttl.ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_does_not_move_while_the_write_travels() {
        let ttl = Ttl::until(5_000, 1_000);
        assert_eq!([1_000, 1_700, 400].map(|stamp| stamp + ttl.ms_from(stamp)), [5_000; 3]);
        assert_eq!((ttl.ms, ttl.ms_from(9_000)), (4_000, 1));
        assert_eq!(Ttl::of_ms(70).ms_from(9_000), 70);
    }

    #[test]
    fn a_name_that_would_be_read_back_as_a_ttl_is_refused() {
        assert_eq!(check("ann\0+90", None), Err(BadWriter::ZeroByte));
        assert_eq!((check("ann+90", None), check("ann90", None)), (Ok(()), Ok(())));
    }

    #[test]
    fn a_ttl_is_positive_and_leaves_less_room_for_the_name() {
        assert_eq!(check("ann", Some(Ttl::of_ms(0))), Err(BadWriter::NoLifetime));
        let (name, most) = ("n".repeat(NAME_BYTES_MAX), NAME_BYTES_MAX - 4);
        let ttl = Some(Ttl::of_ms(50));
        assert_eq!((check(&name, None), check(&name[..most], ttl)), (Ok(()), Ok(())));
        assert_eq!(check(&name[..=most], ttl), Err(BadWriter::LongName { len: most + 1, most }));
    }
}
