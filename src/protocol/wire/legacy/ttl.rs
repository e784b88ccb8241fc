//! A TTL in the writer's name of a [`Put`].
//!
//! Protocols before 7 have no field for a TTL, and neither has the released type [`Put`]. Both
//! carry it in the text form that stored values have, too. That form is defined in [`legacy_ttl`],
//! because values are stored below this module.
//!
//! The text has no room for a deadline. So an earlier release gets only [`Ttl::ms`], and the
//! deadline shifts by the time that the write takes to get there.

use crate::causality::legacy_ttl;
use crate::wire::{BadWriter, Put, Ttl, Write};

/// The put that has the TTL of this write in its writer's name.
pub fn fold_ttl(write: Write) -> Put {
    let Write { put, ttl, .. } = write;
    match ttl {
        None => put,
        Some(ttl) => {
            Put { writer: legacy_ttl::join(&put.writer, Some(ttl.ms)).into_owned(), ..put }
        }
    }
}

/// The write with a TTL in its writer's name moved to the field. Reverses [`fold_ttl`].
#[inline]
pub fn unfold_ttl(mut write: Write) -> Write {
    if write.ttl.is_none()
        && let (name, Some(ttl)) = split_writer(&write.put.writer)
    {
        write.put.writer.truncate(name.len());
        write.ttl = Some(ttl);
    }
    write
}

/// The name and the TTL in the writer's name of a put that has no TTL field.
#[inline]
pub(in crate::wire) fn split_writer(text: &str) -> (&str, Option<Ttl>) {
    let (name, ms) = legacy_ttl::split(text);
    (name, ms.map(Ttl::of_ms))
}

/// The put with a TTL of this many milliseconds, in place of any that it had.
pub fn with_ttl(put: Put, ttl_ms: u64) -> Put {
    fold_ttl(unfold_ttl(put.into()).with_ttl(Ttl::of_ms(ttl_ms)))
}

/// The TTL of a put in milliseconds, if it has one.
pub fn ttl_of(put: &Put) -> Option<u64> {
    legacy_ttl::split(&put.writer).1
}

/// The writer's name of a put, without the TTL.
pub fn writer_of(put: &Put) -> &str {
    legacy_ttl::split(&put.writer).0
}

/// [`Write::check`] for a put.
pub fn check_writer(put: &Put) -> Result<(), BadWriter> {
    let (name, ttl) = split_writer(&put.writer);
    crate::wire::requests::write::check(name, ttl)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;
    use crate::wire::{Basis, Level, NAME_BYTES_MAX};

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
    fn a_ttl_comes_back_from_the_name_but_a_deadline_does_not() {
        let write = Write::from(put("ann")).with_ttl(Ttl::until(1_090, 1_000));
        let folded = fold_ttl(write.clone());
        assert_eq!(folded.writer, "ann\0+90");
        assert_eq!(unfold_ttl(folded.into()), write.with_ttl(Ttl::of_ms(90)));
        assert_eq!(unfold_ttl(put("ann7").into()), put("ann7").into());
    }

    #[test]
    fn the_last_ttl_counts_and_the_name_stays() {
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
