//! Reads the replies of a Redis server in RESP2, for a program that copies its keys.
//!
//! Invariant: memory grows only with the bytes that have arrived, whatever lengths they announce.

use std::io::{self, BufRead, Read};

use bytes::Bytes;

/// The longest line, which is a status, an error or a length.
const LINE_BYTES_MAX: u64 = 64 << 10;
/// The deepest nesting of arrays. That of `CLUSTER SLOTS` is four.
const DEPTH_MAX: usize = 8;

/// A reply of a Redis server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SourceReply {
    /// A status or a string.
    Text(Bytes),
    /// An error, with its code.
    Error(String),
    /// A number.
    Number(i64),
    /// No string, or no array.
    Null,
    /// An array.
    Array(Vec<SourceReply>),
}

impl SourceReply {
    /// Reads one reply.
    pub fn read(from: &mut impl BufRead) -> io::Result<Self> {
        Self::read_nested(from, 0)
    }

    fn read_nested(from: &mut impl BufRead, depth: usize) -> io::Result<Self> {
        let mut line = Vec::new();
        from.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        if line.is_empty() {
            return Err(closed());
        }
        let Some([kind, rest @ ..]) = line.strip_suffix(b"\r\n") else { return Err(not_redis()) };
        let number = || {
            let parsed = str::from_utf8(rest).ok().and_then(|it| it.parse::<i64>().ok());
            parsed.ok_or_else(not_redis)
        };
        let length = || u64::try_from(number()?).map_err(|_| not_redis());
        Ok(match kind {
            b'+' => SourceReply::Text(Bytes::copy_from_slice(rest)),
            b'-' => SourceReply::Error(String::from_utf8_lossy(rest).into_owned()),
            b':' => SourceReply::Number(number()?),
            b'$' | b'*' if rest == b"-1" => SourceReply::Null,
            b'$' => {
                let length = length()?;
                let mut bytes = Vec::with_capacity(length.min(LINE_BYTES_MAX) as usize + 2);
                if (from.take(length + 2).read_to_end(&mut bytes)? as u64) < length + 2 {
                    return Err(closed());
                }
                if !bytes.ends_with(b"\r\n") {
                    return Err(not_redis());
                }
                bytes.truncate(length as usize);
                SourceReply::Text(bytes.into())
            }
            b'*' if depth < DEPTH_MAX => {
                let elements = (0..length()?).map(|_| Self::read_nested(from, depth + 1));
                SourceReply::Array(elements.collect::<io::Result<_>>()?)
            }
            _ => return Err(not_redis()),
        })
    }

    /// The string, if this is one.
    pub fn text(&self) -> Option<&Bytes> {
        if let SourceReply::Text(text) = self { Some(text) } else { None }
    }

    /// The number, if this is one.
    pub fn number(&self) -> Option<i64> {
        if let SourceReply::Number(number) = self { Some(*number) } else { None }
    }

    /// The elements of an array. Other replies have none.
    pub fn elements(&self) -> &[SourceReply] {
        if let SourceReply::Array(elements) = self { elements } else { &[] }
    }
}

/// Appends a command as a client sends it.
pub fn write_command<A: AsRef<[u8]>>(out: &mut Vec<u8>, arguments: &[A]) {
    out.extend_from_slice(format!("*{}\r\n", arguments.len()).as_bytes());
    for argument in arguments.iter().map(A::as_ref) {
        out.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        out.extend_from_slice(argument);
        out.extend_from_slice(b"\r\n");
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "it has closed the connection")
}

fn not_redis() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its answer is not in the Redis protocol")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_read_whole_or_not_at_all() {
        let bytes = b"*5\r\n+OK\r\n-ERR no\r\n:-2\r\n$-1\r\n*1\r\n$4\r\na\r\nb\r\n";
        let expected = SourceReply::Array(vec![
            SourceReply::Text("OK".into()),
            SourceReply::Error("ERR no".to_owned()),
            SourceReply::Number(-2),
            SourceReply::Null,
            SourceReply::Array(vec![SourceReply::Text("a\r\nb".into())]),
        ]);
        assert_eq!(SourceReply::read(&mut &bytes[..]).unwrap(), expected);
        assert!((0..bytes.len()).all(|end| SourceReply::read(&mut &bytes[..end]).is_err()));
        let deep = "*1\r\n".repeat(100_000);
        for wrong in ["HTTP/1.1 400\r\n", "$9223372036854775807\r\n", "$1\r\nabc", "*-2\r\n", &deep]
        {
            assert!(SourceReply::read(&mut wrong.as_bytes()).is_err());
        }
    }
}
