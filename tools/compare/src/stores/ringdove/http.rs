//! Gets through Ringdove's HTTP front.

use crate::Fallible;
use crate::load::{Protocol, Work};
use crate::stores::key;

/// HTTP/1.1 on connections that stay open.
pub struct Http;

impl Protocol for Http {
    fn requests(&mut self, _: &Work<'_>, keys: &[u32], out: &mut Vec<u8>) -> Fallible<usize> {
        for number in keys {
            out.extend_from_slice(b"GET /v1/kv/default/");
            out.extend_from_slice(&key(*number));
            out.extend_from_slice(b" HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n");
        }
        Ok(keys.len())
    }

    fn reply(&self, work: &Work<'_>, unread: &[u8]) -> Fallible<Option<usize>> {
        let Some(end) = unread.windows(4).position(|it| it == b"\r\n\r\n") else { return Ok(None) };
        let head = str::from_utf8(&unread[..end])?;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        if !head.starts_with("HTTP/1.1 200") || length.map(str::parse) != Some(Ok(work.value.len()))
        {
            return Err(format!("Ringdove answered {head}").into());
        }
        let bytes = end + 4 + work.value.len();
        Ok((unread.len() >= bytes).then_some(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_a_response_only_when_it_is_complete_and_has_the_value() {
        let work = Work { write: false, command: None, value: b"abc" };
        let found = b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nabc";
        for end in 0..found.len() {
            assert_eq!(Http.reply(&work, &found[..end]).unwrap(), None);
        }
        assert_eq!(Http.reply(&work, &found.repeat(2)).unwrap(), Some(found.len()));
        assert!(Http.reply(&work, b"HTTP/1.1 404 Not Found\r\ncontent-length: 3\r\n\r\n").is_err());
    }
}
