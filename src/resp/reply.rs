//! Replies in both versions of the Redis protocol.
//!
//! Invariant: a reply is well-formed whatever user input it contains, because errors and simple
//! strings are always one line.

use bytes::Bytes;
use ringdove_protocol::fields::WriteFields;
use ringdove_protocol::types::{Content, Score};

use super::chunks::{CHUNK_BYTES, Chunks};

/// The version of the protocol that a connection speaks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// RESP2, with which every connection begins.
    #[default]
    Two,
    /// RESP3, which a client asks for with `HELLO 3`.
    Three,
}

/// A reply to a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// A word such as `OK`.
    Simple(&'static str),
    /// An error: a code in capitals, then a message.
    Error(String),
    /// A number.
    Number(i64),
    /// A binary-safe string.
    Bulk(Bytes),
    /// A score. RESP2 has no type for it, and gets a string.
    Double(Score),
    /// No value.
    Null,
    /// No list.
    NullArray,
    /// A list of replies.
    Array(Vec<Reply>),
    /// Names and values. RESP2 has no maps, and gets an array in which they alternate.
    Map(Vec<(Reply, Reply)>),
    /// Any number of messages for a subscriber. RESP2 has no type for them, and gets arrays.
    Pushes(Vec<Vec<Reply>>),
    /// An aggregate's first byte, its length, and its parts, which are encoded already.
    Encoded(u8, usize, Box<Chunks>),
    /// A whole reply that is encoded already.
    Raw(Bytes),
    /// The replies to several commands.
    Several(Vec<Reply>),
}

impl From<Content> for Reply {
    fn from(content: Content) -> Self {
        match content {
            Content::Bytes(bytes) => Reply::Bulk(bytes),
            Content::Score(score) => Reply::Double(score),
        }
    }
}

impl Reply {
    /// The standard reply to a successful command.
    pub const OK: Reply = Reply::Simple("OK");

    /// A bulk string with this text.
    pub fn text(text: impl Into<String>) -> Self {
        Reply::Bulk(Bytes::from(text.into().into_bytes()))
    }

    /// An error with the generic code `ERR`.
    pub fn error(words: impl std::fmt::Display) -> Self {
        Reply::Error(format!("ERR {words}"))
    }

    /// The error for an answer of the wrong kind.
    pub fn misfit() -> Self {
        Reply::error("the node gave an answer that does not fit the command")
    }

    /// The code of an error, which the Redis protocol puts first in its line.
    pub fn error_code(&self) -> Option<&str> {
        if let Reply::Error(line) = self { line.split(' ').next() } else { None }
    }

    /// A map with these names.
    pub fn map<const N: usize>(fields: [(&str, Reply); N]) -> Self {
        Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
    }

    /// The approximate memory of the reply, in bytes.
    pub fn size(&self) -> usize {
        let content = match self {
            Reply::Error(words) => words.len(),
            Reply::Bulk(bytes) | Reply::Raw(bytes) => bytes.len(),
            Reply::Array(parts) | Reply::Several(parts) => parts.iter().map(Reply::size).sum(),
            Reply::Map(fields) => {
                fields.iter().map(|(name, value)| name.size() + value.size()).sum()
            }
            Reply::Pushes(messages) => messages.iter().flatten().map(Reply::size).sum(),
            Reply::Encoded(_, _, parts) => parts.size(),
            Reply::Simple(_)
            | Reply::Number(_)
            | Reply::Double(_)
            | Reply::Null
            | Reply::NullArray => 0,
        };
        size_of::<Reply>() + content
    }

    /// Appends the encoded reply to `out`, without copying a large value, or a long list that is
    /// encoded already.
    #[inline]
    pub fn move_to(self, version: Version, out: &mut Chunks) {
        match self {
            Reply::Encoded(kind, len, mut parts) => {
                length(out.last(), kind, len);
                out.append(&mut parts);
            }
            Reply::Array(replies) => {
                length(out.last(), b'*', replies.len());
                replies.into_iter().for_each(|reply| reply.move_to(version, out));
            }
            Reply::Bulk(bytes) if bytes.len() >= CHUNK_BYTES => {
                length(out.last(), b'$', bytes.len());
                out.push_value(bytes);
                out.last().extend_from_slice(b"\r\n");
            }
            other => other.encode(version, out.last()),
        }
    }

    /// Appends the encoded reply to `out`.
    pub fn encode(&self, version: Version, out: &mut Vec<u8>) {
        match self {
            Reply::Simple(word) => line(out, b'+', word.as_bytes()),
            Reply::Error(words) => line(out, b'-', words.replace(['\r', '\n'], " ").as_bytes()),
            Reply::Number(number) => line(out, b':', number.to_string().as_bytes()),
            Reply::Bulk(bytes) => {
                length(out, b'$', bytes.len());
                // Reserve room for the line ending, too, or those two bytes would double a large
                // buffer.
                out.reserve(bytes.len() + 2);
                out.extend_from_slice(bytes);
                out.extend_from_slice(b"\r\n");
            }
            Reply::Double(score) if version == Version::Three => {
                line(out, b',', score.to_string().as_bytes())
            }
            Reply::Double(score) => Reply::text(score.to_string()).encode(version, out),
            Reply::Null | Reply::NullArray if version == Version::Three => line(out, b'_', b""),
            Reply::Null => line(out, b'$', b"-1"),
            Reply::NullArray => line(out, b'*', b"-1"),
            Reply::Encoded(kind, len, parts) => {
                length(out, *kind, *len);
                parts.buffers().for_each(|buffer| out.extend_from_slice(buffer));
            }
            Reply::Raw(bytes) => out.extend_from_slice(bytes),
            Reply::Several(replies) => replies.iter().for_each(|reply| reply.encode(version, out)),
            Reply::Array(replies) => {
                length(out, b'*', replies.len());
                replies.iter().for_each(|reply| reply.encode(version, out));
            }
            Reply::Pushes(messages) => {
                for parts in messages {
                    length(out, if version == Version::Three { b'>' } else { b'*' }, parts.len());
                    parts.iter().for_each(|part| part.encode(version, out));
                }
            }
            Reply::Map(fields) => {
                match version {
                    Version::Three => length(out, b'%', fields.len()),
                    Version::Two => length(out, b'*', fields.len() * 2),
                }
                for (name, value) in fields {
                    name.encode(version, out);
                    value.encode(version, out);
                }
            }
        }
    }
}

fn line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.put_byte(kind);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}

/// Appends the line that begins a string or an aggregate.
pub fn length(out: &mut Vec<u8>, kind: u8, len: usize) {
    // Formatted by hand to avoid an allocation, because every reply with a value has a length.
    let (mut digits, mut at, mut rest) = ([0; 20], 20, len);
    loop {
        at -= 1;
        digits[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            return line(out, kind, &digits[at..]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_have_the_bytes_of_their_version() {
        let bytes = |reply: &Reply, version| {
            let mut out = Vec::new();
            reply.encode(version, &mut out);
            String::from_utf8(out).unwrap()
        };
        let both = [
            (Reply::OK, "+OK\r\n"),
            (Reply::error("no\r\n+OK"), "-ERR no  +OK\r\n"),
            (Reply::Number(-5), ":-5\r\n"),
            (Reply::text("ten bytes."), "$10\r\nten bytes.\r\n"),
            (Reply::Array(vec![Reply::text(""), Reply::Number(0)]), "*2\r\n$0\r\n\r\n:0\r\n"),
        ];
        for (reply, expected) in both {
            assert_eq!(bytes(&reply, Version::Two), expected);
            assert_eq!(bytes(&reply, Version::Three), expected);
        }
        let map = Reply::map([("a", Reply::Null)]);
        assert_eq!(bytes(&map, Version::Two), "*2\r\n$1\r\na\r\n$-1\r\n");
        assert_eq!(bytes(&map, Version::Three), "%1\r\n$1\r\na\r\n_\r\n");
    }
}
