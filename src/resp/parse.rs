//! An incremental parser of Redis commands.
//!
//! A command is an array of strings, such as `*2\r\n$3\r\nGET\r\n$1\r\nk\r\n`, or an inline command
//! as a person types it, such as `GET k`.
//!
//! Invariant: memory is allocated only for bytes that have arrived, never for a length that a
//! client announces. A command that arrives in many pieces is parsed once, not once for each piece.

use std::ops::Range;

use bytes::Bytes;
use ringdove_protocol::key::VALUE_BYTES_MAX;

/// The maximum size of a command, in bytes.
pub const COMMAND_BYTES_MAX: usize = 64 << 20;
/// The maximum number of strings in a command.
const ARGUMENTS_MAX: usize = 1 << 20;
/// The number of strings that a typical command does not exceed.
const ARGUMENTS_FEW: usize = 8;
/// The most strings in a command that [`peek`] looks at.
const PEEKED_ARGUMENTS_MAX: usize = 66;
/// The maximum length of a line: an inline command, or a length header.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The minimum size of an encoded string: `$0\r\n\r\n`.
const ARGUMENT_BYTES: usize = 6;

/// A command's name and arguments.
pub type Arguments = Vec<Bytes>;

/// The reason why bytes are not a command. The connection must be closed, because the start of the
/// next command is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProtocolError(pub String);

/// The result of parsing.
#[derive(Debug, PartialEq, Eq)]
pub enum Parsed {
    /// A command, and the number of bytes that it took. An empty line is a command without a name.
    Command(Arguments, usize),
    /// The command is incomplete, and needs at least this many bytes in total.
    Needs(usize),
}

/// Parses one command after another, and remembers its position in an incomplete one.
#[derive(Debug, Default)]
pub struct Parser {
    /// Where the next part begins.
    at: usize,
    /// The strings read so far.
    found: Vec<Range<usize>>,
    /// The number of strings that are still missing, or `None` before the array's header.
    left: Option<usize>,
}

impl Parser {
    /// Whether no command has been begun.
    #[inline]
    pub fn is_between_commands(&self) -> bool {
        self.left.is_none()
    }

    /// The strings of the incomplete command that have arrived, and those that it has announced
    /// besides.
    pub fn argument_counts(&self) -> (usize, usize) {
        (self.found.len(), self.left.unwrap_or(0))
    }

    /// The number of strings of the command that is parsed next from `bytes`, if its header says.
    #[inline]
    pub fn announced_arguments(&self, bytes: &[u8]) -> Option<usize> {
        match self.left {
            Some(left) => Some(self.found.len() + left),
            None => plain_length(bytes, b'*').map(|(count, _)| count),
        }
    }

    /// Parses a command at the start of `bytes`. After [`Parsed::Needs`], call this again with the
    /// same bytes plus more.
    pub fn parse(&mut self, bytes: &[u8]) -> Result<Parsed, ProtocolError> {
        match bytes.first() {
            None => return Ok(Parsed::Needs(1)),
            Some(b'*') => {}
            Some(_) => return inline_command(bytes),
        }
        Ok(match self.scan(bytes)? {
            Some(needs) => Parsed::Needs(needs),
            None => self.command(Bytes::copy_from_slice(&bytes[..self.at])),
        })
    }

    /// Like [`Parser::parse`], but removes a complete command from `buffer`. It takes the buffer's
    /// memory with it, so that a large command is never in memory twice.
    pub fn parse_in_place(&mut self, buffer: &mut Vec<u8>) -> Result<Parsed, ProtocolError> {
        if buffer.first() != Some(&b'*') {
            let parsed = self.parse(buffer)?;
            if let Parsed::Command(_, len) = parsed {
                buffer.drain(..len);
            }
            return Ok(parsed);
        }
        if let Some(needs) = self.scan(buffer)? {
            return Ok(Parsed::Needs(needs));
        }
        let rest = buffer.split_off(self.at);
        Ok(self.command(std::mem::replace(buffer, rest).into()))
    }

    /// Finds the strings of an array. If it is incomplete, returns the total number of bytes needed.
    #[inline]
    fn scan(&mut self, bytes: &[u8]) -> Result<Option<usize>, ProtocolError> {
        let left = match self.left {
            Some(left) => left,
            None => match self.count(bytes)? {
                Some(left) => left,
                None => return Ok(Some(bytes.len() + 1)),
            },
        };
        for missing in (1..=left).rev() {
            self.left = Some(missing);
            let Some(needs) = self.argument(bytes)? else { continue };
            let needs = needs + (missing - 1) * ARGUMENT_BYTES;
            if needs > COMMAND_BYTES_MAX {
                return Err(too_long());
            }
            return Ok(Some(needs));
        }
        Ok(None)
    }

    /// Ends the command whose strings have all been found in `whole`.
    #[inline]
    fn command(&mut self, whole: Bytes) -> Parsed {
        let at = std::mem::take(&mut self.at);
        let arguments = self.found.drain(..).map(|range| whole.slice(range)).collect();
        self.found.shrink_to(ARGUMENTS_FEW);
        self.left = None;
        Parsed::Command(arguments, at)
    }

    fn count(&mut self, bytes: &[u8]) -> Result<Option<usize>, ProtocolError> {
        let Some((line, next)) = line(bytes, 1, "mbulk count string")? else { return Ok(None) };
        // Redis treats an empty array, or one of negative length, as no command.
        let count = number(line).ok_or_else(|| wrong("invalid multibulk length"))?.max(0) as usize;
        if count > ARGUMENTS_MAX {
            return Err(ProtocolError(format!(
                "invalid multibulk length: a command has at most {ARGUMENTS_MAX} arguments"
            )));
        }
        self.at = next;
        Ok(Some(count))
    }

    /// Parses the next string. If it is incomplete, returns the total number of bytes needed.
    fn argument(&mut self, bytes: &[u8]) -> Result<Option<usize>, ProtocolError> {
        match bytes.get(self.at) {
            None => return Ok(Some(self.at + ARGUMENT_BYTES)),
            Some(b'$') => {}
            Some(other) => {
                return Err(ProtocolError(format!("expected '$', got '{}'", char::from(*other))));
            }
        }
        let Some((line, start)) = line(bytes, self.at + 1, "bulk count string")? else {
            return Ok(Some(bytes.len() + 1));
        };
        let len = number(line).and_then(|len| usize::try_from(len).ok());
        let len = len.ok_or_else(|| wrong("invalid bulk length"))?;
        if len > VALUE_BYTES_MAX {
            let words = format!(
                "invalid bulk length: an argument has {len} bytes; a value has at most {VALUE_BYTES_MAX}"
            );
            return Err(ProtocolError(words));
        }
        let end = start + len;
        let Some(after) = bytes.get(end..end + 2) else { return Ok(Some(end + 2)) };
        if after != b"\r\n" {
            return Err(wrong("an argument is longer than its bulk length"));
        }
        if end + 2 > COMMAND_BYTES_MAX {
            return Err(too_long());
        }
        self.found.push(start..end);
        self.at = end + 2;
        Ok(None)
    }
}

/// A complete command that still lies in the input.
#[derive(Debug, Clone, Copy)]
pub(super) struct Peeked<'a> {
    /// All its bytes.
    pub(super) bytes: &'a [u8],
    /// The number of its strings.
    pub(super) count: usize,
    pub(super) name: &'a [u8],
    /// Its first argument.
    pub(super) key: &'a [u8],
}

/// Peeks at the command at the start of `bytes`, without copying it. Returns `None` unless it is
/// complete, has a few arguments, and has the form that client libraries send. The [`Parser`] accepts
/// all that this does.
#[inline]
pub(super) fn peek(bytes: &[u8]) -> Option<Peeked<'_>> {
    let (count, rest) = plain_length(bytes, b'*')?;
    if !(2..=PEEKED_ARGUMENTS_MAX).contains(&count) {
        return None;
    }
    let (name, rest) = plain_string(rest)?;
    let (key, mut rest) = plain_string(rest)?;
    for _ in 2..count {
        rest = plain_string(rest)?.1;
    }
    Some(Peeked { bytes: &bytes[..bytes.len() - rest.len()], count, name, key })
}

/// A length of at most five digits after this mark, and the bytes after its line.
#[inline(always)]
fn plain_length(bytes: &[u8], mark: u8) -> Option<(usize, &[u8])> {
    let (mut length, mut rest) = match bytes {
        [first, b'0', b'\r', b'\n', rest @ ..] if *first == mark => return Some((0, rest)),
        [first, digit @ b'1'..=b'9', rest @ ..] if *first == mark => {
            (usize::from(digit - b'0'), rest)
        }
        _ => return None,
    };
    for _ in 0..5 {
        match rest {
            [b'\r', b'\n', after @ ..] => return Some((length, after)),
            [digit @ b'0'..=b'9', after @ ..] => {
                length = length * 10 + usize::from(digit - b'0');
                rest = after;
            }
            _ => return None,
        }
    }
    None
}

/// A string, and the bytes after it.
#[inline(always)]
fn plain_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = plain_length(bytes, b'$')?;
    let (string, rest) = rest.split_at_checked(len)?;
    Some((string, rest.strip_prefix(b"\r\n")?))
}

fn wrong(what: &str) -> ProtocolError {
    ProtocolError(what.to_owned())
}

fn too_long() -> ProtocolError {
    ProtocolError(format!("a command has at most {COMMAND_BYTES_MAX} bytes"))
}

/// The line that begins at `from`, without its line ending, and the offset of the next line. `what`
/// names the line in an error.
fn line<'a>(
    bytes: &'a [u8],
    from: usize,
    what: &str,
) -> Result<Option<(&'a [u8], usize)>, ProtocolError> {
    let rest = bytes.get(from..).unwrap_or_default();
    let within = &rest[..rest.len().min(LINE_BYTES_MAX)];
    match within.iter().position(|byte| *byte == b'\n') {
        Some(end) => {
            let line = &within[..end];
            Ok(Some((line.strip_suffix(b"\r").unwrap_or(line), from + end + 1)))
        }
        None if within.len() == LINE_BYTES_MAX => Err(ProtocolError(format!("too big {what}"))),
        None => Ok(None),
    }
}

fn number(line: &[u8]) -> Option<i64> {
    // Accept at most 18 digits, which cannot overflow. No valid length has more.
    let digits = line.strip_prefix(b"-").unwrap_or(line);
    let plain = !digits.is_empty() && digits.len() < 19 && digits.iter().all(u8::is_ascii_digit);
    let sign = if digits.len() < line.len() { -1 } else { 1 };
    plain.then(|| sign * digits.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0')))
}

/// Parses an inline command: words separated by spaces, with quotes around words that contain
/// spaces.
fn inline_command(bytes: &[u8]) -> Result<Parsed, ProtocolError> {
    let Some((line, next)) = line(bytes, 0, "inline request")? else {
        return Ok(Parsed::Needs(bytes.len() + 1));
    };
    let words = words(line).ok_or_else(|| wrong("unbalanced quotes in request"))?;
    let name = words.first().map(|name| name.to_ascii_uppercase());
    // A web page can make a browser send an HTTP request to this port. Refuse its header lines, so
    // that its body is not run as commands.
    if name.is_some_and(|name| name == b"POST" || name == b"HOST:") {
        return Err(ProtocolError(
            "this is no Redis command but a part of an HTTP request".to_owned(),
        ));
    }
    Ok(Parsed::Command(words.into_iter().map(Bytes::from).collect(), next))
}

fn words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut words, mut rest) = (Vec::new(), line.trim_ascii_start());
    while !rest.is_empty() {
        let is_end = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b'"' | b'\'');
        let end = rest.iter().position(is_end).unwrap_or(rest.len());
        // The copy has no spare capacity, for which `Bytes` would allocate again.
        let mut word = rest[..end].to_vec();
        // As in Redis, a quote may begin within a word.
        rest = match &rest[end..] {
            [quote @ (b'"' | b'\''), after @ ..] => quoted(after, *quote, &mut word)?,
            after => after,
        };
        words.push(word);
        let next = rest.trim_ascii_start();
        // Nothing but space may follow a closing quote.
        if next.len() == rest.len() && !rest.is_empty() {
            return None;
        }
        rest = next;
    }
    Some(words)
}

/// Parses a quoted word after its opening quote. Returns the remaining bytes, or `None` if the
/// quote is not closed.
fn quoted<'a>(mut rest: &'a [u8], quote: u8, word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (&byte, after) = rest.split_first()?;
        rest = after;
        match byte {
            byte if byte == quote => return Some(rest),
            // Within single quotes, only a single quote can be escaped.
            b'\\' if quote == b'"' || rest.first() == Some(&quote) => {
                let (&escaped, after) = rest.split_first()?;
                rest = after;
                let hex = |at: usize| rest.get(at).and_then(|digit| (*digit as char).to_digit(16));
                match (escaped, quote, hex(0), hex(1)) {
                    (b'x', b'"', Some(high), Some(low)) => {
                        word.push((high * 16 + low) as u8);
                        rest = &rest[2..];
                    }
                    (b'n', b'"', ..) => word.push(b'\n'),
                    (b'r', b'"', ..) => word.push(b'\r'),
                    (b't', b'"', ..) => word.push(b'\t'),
                    (b'b', b'"', ..) => word.push(8),
                    (b'a', b'"', ..) => word.push(7),
                    _ => word.push(escaped),
                }
            }
            byte => word.push(byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(arguments: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
        for argument in arguments {
            bytes.extend(format!("${}\r\n", argument.len()).into_bytes());
            bytes.extend(argument);
            bytes.extend(b"\r\n");
        }
        bytes
    }

    fn one(bytes: &[u8]) -> Result<Parsed, ProtocolError> {
        Parser::default().parse(bytes)
    }

    proptest! {
        #[test]
        fn commands_arrive_whole_in_any_pieces(
            arguments in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..40), 1..6),
            cuts in proptest::collection::vec(any::<u16>(), 0..6),
        ) {
            let whole = encoded(&arguments);
            let mut ends: Vec<usize> = cuts.iter().map(|cut| usize::from(*cut) % whole.len()).collect();
            ends.sort_unstable();
            let mut parser = Parser::default();
            for end in ends {
                match parser.parse(&whole[..end]).expect("a valid beginning") {
                    Parsed::Needs(needs) => prop_assert!(needs > end && needs <= whole.len(), "{needs} of {}", whole.len()),
                    parsed => prop_assert!(false, "{parsed:?}"),
                }
            }
            let followed = [&whole[..], b"*1\r\n"].concat();
            let arguments: Vec<Bytes> = arguments.into_iter().map(Bytes::from).collect();
            prop_assert_eq!(parser.parse(&followed), Ok(Parsed::Command(arguments, whole.len())));
        }

        #[test]
        fn any_bytes_end_in_a_result(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = one(&bytes);
            let _ = one(&[b"*2\r\n$", &bytes[..]].concat());
        }
    }

    #[test]
    fn lengths_are_checked_before_anything_is_taken_for_them() {
        for wrong in [
            &b"*1048577\r\n"[..],
            b"*99999999999999999999\r\n",
            b"*1\r\n$8388609\r\n",
            b"*1\r\n$-1\r\n",
            b"*1\r\n$+1\r\na\r\n",
            b"*1\r\nGET\r\n",
            b"*1\r\n$1\r\nabc",
            b"*x\r\n",
            b"POST / HTTP/1.1\r\n",
            b"Host: 127.0.0.1\r\n",
            b"get \"a\r\n",
        ] {
            assert!(one(wrong).is_err(), "{}", wrong.escape_ascii());
        }
        assert!(one(&[b'a'; LINE_BYTES_MAX]).is_err());
        let nine = [b"*9\r\n", &b"$8388608\r\n"[..]].concat();
        assert_eq!(one(&nine), Ok(Parsed::Needs(nine.len() + 8_388_608 + 2 + 8 * ARGUMENT_BYTES)));
    }

    #[test]
    fn the_longest_command_is_the_same_in_pieces() {
        // Seven of the longest arguments, and one that ends the command at the limit or a byte
        // after it.
        let longest = [&b"$8388608\r\n"[..], &vec![b'a'; VALUE_BYTES_MAX], b"\r\n"].concat();
        let mut bytes = [b"*8\r\n", &longest.repeat(7)[..]].concat();
        let head = b"$8388508\r\n".len();
        let last = COMMAND_BYTES_MAX - bytes.len() - head - 2;
        for (last, fits) in [(last, true), (last + 1, false)] {
            let start = bytes.len();
            bytes.extend_from_slice(format!("${last}\r\n").as_bytes());
            bytes.resize(bytes.len() + last, b'a');
            bytes.extend_from_slice(b"\r\n");
            assert_eq!(one(&bytes).is_ok(), fits);
            assert_eq!(one(&bytes[..bytes.len() - 1]).is_ok(), fits);
            bytes.truncate(start);
        }
    }

    #[test]
    fn people_type_words_and_quotes() {
        let typed = |line: &str| match one(line.as_bytes()) {
            Ok(Parsed::Command(words, len)) if len == line.len() => {
                words.iter().map(|word| word.escape_ascii().to_string()).collect::<Vec<_>>()
            }
            other => panic!("{line:?}: {other:?}"),
        };
        assert_eq!(typed("PING\r\n"), ["PING"]);
        assert_eq!(
            typed("  set a  \"b c\\x41\\n\" 'd\\'\\n' \n"),
            ["set", "a", "b cA\\n", "d\\'\\\\n"]
        );
        assert!(typed("\r\n").is_empty());
    }
}
