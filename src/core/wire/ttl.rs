//! Writes whose value expires.
//!
//! [`Put`] has no field for it: the lifetime is in the text of the writer's name
//! ([`lifetime`](crate::causality::lifetime)), so that every release forwards it.
//!
//! Invariant: a text that [`check_writer`] accepts has at most [`NAME_BYTES_MAX`] bytes. A node of the first release
//! closes the connection on which a longer one arrives. Not here: when a value is removed (`shard`).

use thiserror::Error;

use super::{NAME_BYTES_MAX, Put};
use crate::causality::ttl;

/// The write of a value that lives for this many milliseconds, from the moment when a node takes it.
pub fn with_ttl(put: Put, ttl_ms: u64) -> Put {
    let writer = ttl::join(writer_of(&put), Some(ttl_ms)).into_owned();
    Put { writer, ..put }
}

/// For how many milliseconds the value of a write lives, if it expires.
pub fn ttl_of(put: &Put) -> Option<u64> {
    ttl::split(&put.writer).1
}

/// The writer's name, without the lifetime.
pub fn writer_of(put: &Put) -> &str {
    ttl::split(&put.writer).0
}

/// Why a write cannot have this name and lifetime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadWriter {
    /// The value would never exist.
    #[error("a value must live for at least 1 millisecond")]
    NoLifetime,
    /// The name is too long.
    #[error("the writer's name has {len} bytes, and the limit is {most}")]
    LongName {
        /// The bytes of the name.
        len: usize,
        /// The most that it may have. A lifetime takes a few of them.
        most: usize,
    },
}

/// Checks a write's name and lifetime, before anything else is done with it.
pub fn check_writer(put: &Put) -> Result<(), BadWriter> {
    let len = writer_of(put).len();
    let most = NAME_BYTES_MAX - (put.writer.len() - len);
    if ttl_of(put) == Some(0) {
        return Err(BadWriter::NoLifetime);
    }
    if len > most {
        return Err(BadWriter::LongName { len, most });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;
    use crate::wire::{Basis, Level};

    fn put(writer: &str) -> Put {
        Put {
            key: Key::new("default", b"k").expect("a key"),
            value: None,
            basis: Basis::Blind,
            level: Level::One,
            strict: false,
            operation: 1,
            again: false,
            writer: writer.to_owned(),
            timeout_ms: 1,
            forwarded: false,
        }
    }

    #[test]
    fn the_last_lifetime_counts_and_the_name_stays() {
        let twice = with_ttl(with_ttl(put("ann"), 5), 70);
        assert_eq!((writer_of(&twice), ttl_of(&twice)), ("ann", Some(70)));
        assert_eq!(ttl_of(&put("ann")), None);
        assert_eq!(check_writer(&with_ttl(put("ann"), 0)), Err(BadWriter::NoLifetime));
    }

    #[test]
    fn the_text_stays_within_what_every_release_takes() {
        let (name, most) = ("n".repeat(NAME_BYTES_MAX), NAME_BYTES_MAX - "\0+5".len());
        assert_eq!(check_writer(&put(&name)), Ok(()));
        let long = BadWriter::LongName { len: NAME_BYTES_MAX, most };
        assert_eq!(check_writer(&with_ttl(put(&name), 5)), Err(long));
        let longest = with_ttl(put(&name[..most]), 5);
        assert_eq!((longest.writer.len(), check_writer(&longest)), (NAME_BYTES_MAX, Ok(())));
    }
}
