//! The option `BUCKET name`, with which an `RD.` command names the bucket of its key.
//!
//! It needs no state in the connection, which a client library would lose when it reconnects.
//! Not here: the rights to the bucket, which are checked for each request
//! (`server`).

use bytes::Bytes;
use ringdove_protocol::key::{Key, is_document_bucket, is_serial_bucket};

use crate::parse::Arguments;
use crate::reply::Reply;
use crate::step::{Settings, text};

/// The index of the word `BUCKET`, if the command with this name has the option.
#[inline]
fn position(command: &str, arguments: &[Bytes]) -> Option<usize> {
    let first = match command.strip_prefix("RD.")? {
        "SIBLINGS" => 1,
        "GET" | "DEL" | "WATCH" => 2,
        "SET" => 3,
        // The holder of a lease may have any name, so the option must come last.
        "LEASE" => arguments.len().saturating_sub(2).max(3),
        _ => return None,
    };
    // No other option has this word as a valid value.
    (first..arguments.len().saturating_sub(1))
        .find(|at| arguments[*at].eq_ignore_ascii_case(b"BUCKET"))
}

/// The bucket that the command with this name has in its option. It may be invalid.
#[inline]
pub fn named_bucket<'a>(command: &str, arguments: &'a [Bytes]) -> Option<&'a str> {
    str::from_utf8(&arguments[position(command, arguments)? + 1]).ok()
}

/// Whether the command with this name has a serial bucket in its option.
#[inline]
pub fn names_serial_bucket(command: &str, arguments: &[Bytes]) -> bool {
    named_bucket(command, arguments).is_some_and(is_serial_bucket)
}

/// The name of a bucket, or the error if it is not a valid one.
pub(super) fn bucket_name(argument: &[u8]) -> Result<&str, Reply> {
    let name = text(argument)?;
    if is_document_bucket(name) {
        return Err(Reply::error(format!(
            "{name} has JSON documents, which Redis clients cannot use; use HTTP, the command or a client of Ringdove for them"
        )));
    }
    // Any key will do, because only the bucket's name is being validated.
    Key::new(name, b"k").map(|_| name).map_err(Reply::error)
}

/// A command whose option has been taken out.
pub(super) struct InBucket {
    /// The bucket of the option, or else that of the connection.
    pub bucket: String,
    /// All other arguments.
    pub arguments: Arguments,
}

impl InBucket {
    /// Takes the option out of the command with this name.
    pub fn of(command: &str, settings: &Settings, arguments: &Arguments) -> Result<Self, Reply> {
        let mut rest = arguments.clone();
        let bucket = match position(command, arguments) {
            Some(at) => {
                rest.drain(at..at + 2);
                bucket_name(&arguments[at + 1])?
            }
            None => &settings.bucket,
        };
        Ok(InBucket { bucket: bucket.to_owned(), arguments: rest })
    }

    /// The key in the argument with this index.
    pub fn key(&self, at: usize) -> Result<Key, Reply> {
        Key::new(&self.bucket, &self.arguments[at]).map_err(Reply::error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_is_told_from_keys_values_and_holders() {
        for (line, expected) in [
            ("RD.GET k LOCAL bucket b", Some("b")),
            ("RD.GET k BUCKET bucket LOCAL", Some("bucket")),
            ("RD.GET BUCKET LOCAL", None),
            ("RD.GET k BUCKET", None),
            ("RD.SET k BUCKET BLIND", None),
            ("RD.SET BUCKET BUCKET BUCKET b", Some("b")),
            ("RD.SIBLINGS BUCKET b LIMIT 1", Some("b")),
            ("RD.LEASE ACQUIRE k 100 BUCKET", None),
            ("RD.LEASE ACQUIRE k 100 BUCKET BUCKET b", Some("b")),
            ("RD.LEASE ACQUIRE BUCKET 100", None),
            ("RD.LEASE INSPECT k BUCKET b", Some("b")),
            ("HSET k BUCKET b", None),
        ] {
            let words = Vec::from_iter(line.split(' '));
            let arguments =
                Vec::from_iter(words.iter().map(|it| Bytes::from_static(it.as_bytes())));
            assert_eq!(named_bucket(words[0], &arguments), expected, "{line}");
        }
    }
}
