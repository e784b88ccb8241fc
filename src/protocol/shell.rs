//! Shell quoting for the commands that messages suggest, so that a POSIX shell runs them as
//! printed.
//!
//! Invariant: a quoted word stays on one line and has no control characters, and a shell turns it
//! back into exactly the original bytes. The exception is a zero byte, which no program argument
//! can hold.

use std::fmt::Write as _;
use std::path::Path;

/// Formats one argument for a shell, with quotes only if they are necessary.
///
/// Quotes do not stop a program from taking `-word` for a flag. Use [`option`] for the value of a
/// flag and [`path`] for a file, and put `--` before other arguments that begin with a dash.
pub fn quote(word: impl AsRef<[u8]>) -> String {
    let word = word.as_ref();
    // A tilde is expanded only at the start of a word, or after `=` or `:`. A dot has one after a digit.
    let is_plain = |(at, c): (usize, char)| match c {
        '~' => word[..at].last().is_some_and(u8::is_ascii_digit),
        _ => c.is_alphanumeric() || "._-/:@+,=".contains(c),
    };
    match std::str::from_utf8(word) {
        // zsh expands a word that begins with `=`.
        Ok(text)
            if !text.is_empty() && !text.starts_with('=') && text.char_indices().all(is_plain) =>
        {
            text.to_owned()
        }
        Ok(text) if text.chars().all(survives_copying) => {
            format!("'{}'", text.replace('\'', r"'\''"))
        }
        _ => through_printf(word),
    }
}

/// A flag with its value: `--flag value`, or `--flag=-value` if the value begins with a dash.
pub fn option(flag: &str, value: impl AsRef<[u8]>) -> String {
    let value = value.as_ref();
    let joint = if value.starts_with(b"-") && value != b"-" { '=' } else { ' ' };
    format!("{flag}{joint}{}", quote(value))
}

/// A path as one word that no program takes for a flag or for standard input.
pub fn path(path: impl AsRef<Path>) -> String {
    let bytes = path.as_ref().as_os_str().as_encoded_bytes();
    // Ringdove itself expands a leading `~`, even in quotes.
    if matches!(bytes, [b'-' | b'~', ..]) { quote([b"./", bytes].concat()) } else { quote(bytes) }
}

/// Whether a character is unchanged when it is printed to a terminal and copied from there.
pub fn survives_copying(character: char) -> bool {
    !character.is_control() && (character == ' ' || !character.is_whitespace())
}

/// Quotes a word with unprintable bytes as a call of `printf`. `$'…'` would be shorter, but
/// Debian's `sh` does not support it.
fn through_printf(word: &[u8]) -> String {
    let newlines = word.iter().rev().take_while(|byte| **byte == b'\n').count();
    let mut escaped = String::new();
    for (index, byte) in word[..word.len() - newlines].iter().enumerate() {
        match byte {
            b'\n' => escaped.push_str(r"\n"),
            b'\r' => escaped.push_str(r"\r"),
            b'\t' => escaped.push_str(r"\t"),
            b'\\' => escaped.push_str(r"\\"),
            b'%' => escaped.push_str("%%"),
            // printf would take a leading dash for a flag, and an interactive bash expands `!`.
            b' '..=b'~' if !matches!((index, byte), (0, b'-') | (_, b'\'' | b'!')) => {
                escaped.push(char::from(*byte));
            }
            _ => drop(write!(escaped, "\\{byte:03o}")),
        }
    }
    // `$(…)` drops trailing newlines, so take them from IFS, which a shell starts with as a space,
    // a tab and a newline.
    format!("\"$(printf '{escaped}'){}\"", "${IFS#??}".repeat(newlines))
}

/// An address as one word of a command. The brackets of an IPv6 address would be a pattern.
pub fn addr(addr: std::net::SocketAddr) -> String {
    quote(addr.to_string())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn only_words_that_need_it_are_quoted() {
        assert_eq!(quote("carts/né:1"), "carts/né:1");
        assert_eq!(quote("it's"), r"'it'\''s'");
        assert_eq!(quote(b"a\n\xff"), r#""$(printf 'a\n\377')""#);
        assert_eq!(option("--prefix", "a b"), "--prefix 'a b'");
        assert_eq!(option("--prefix", "-a"), "--prefix=-a");
        assert_eq!(path("-data"), "./-data");
    }

    #[test]
    fn a_real_shell_gives_back_every_byte() {
        let odd = ["", "-n\n", "\n\n", "a  b", "$(id) `id` *", "%s\\n\t1", "~", "=a", "a\u{a0}b"];
        let mut words: Vec<Vec<u8>> = odd.map(Vec::from).into();
        words.extend((1..=255).flat_map(|byte| [vec![byte], vec![1, byte, b'7']]));
        let quoted: Vec<String> = words.iter().map(quote).collect();
        assert!(!quoted.concat().contains(char::is_control));
        let script = format!("printf '%s\\000' {}", quoted.join(" "));
        let output = Command::new("sh").args(["-c", &script]).output().expect("a shell");
        let given: Vec<&[u8]> = output.stdout.split(|byte| *byte == 0).collect();
        assert_eq!(given[..words.len()], words);
    }
}
