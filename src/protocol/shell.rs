//! Shell quoting for the commands that messages suggest, so that a POSIX shell runs them as
//! printed. A command that names a member, a zone, a bucket or a key is built as a [`Command`].
//!
//! Invariant: a quoted word stays on one line and has no control characters, and a shell turns it
//! back into exactly the original bytes. The exception is a zero byte, which no program argument
//! can hold.

use std::fmt::{self, Write as _};
use std::path::Path;

/// A `ringdove` command that a message advises.
///
/// Its fixed words must be literals, so a name can get into it only through a method that quotes it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Command {
    verb: &'static str,
    words: Vec<Word>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Word {
    Quoted(String),
    Option(&'static str, Vec<u8>),
    Argument(Vec<u8>),
}

impl Command {
    /// The command with these words after `ringdove`, such as `apply leave`.
    pub fn new(verb: &'static str) -> Self {
        Command { verb, words: Vec::new() }
    }

    /// Adds a positional argument.
    pub fn argument(mut self, value: impl AsRef<[u8]>) -> Self {
        self.words.push(Word::Argument(value.as_ref().to_vec()));
        self
    }

    /// Adds several positional arguments.
    pub fn arguments(self, values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        values.into_iter().fold(self, Command::argument)
    }

    /// Adds a flag with its value.
    pub fn option(mut self, flag: &'static str, value: impl AsRef<[u8]>) -> Self {
        self.words.push(Word::Option(flag, value.as_ref().to_vec()));
        self
    }

    /// Adds `--endpoint` with this address.
    pub fn endpoint(self, addr: std::net::SocketAddr) -> Self {
        self.option("--endpoint", addr.to_string())
    }

    /// Adds fixed flags, or nothing if the text is empty.
    pub fn flags(self, flags: &'static str) -> Self {
        self.quoted_flags(flags)
    }

    /// Adds flags whose values the caller has quoted, for example with [`option`].
    pub fn quoted_flags(mut self, flags: &str) -> Self {
        self.words.extend((!flags.is_empty()).then(|| Word::Quoted(flags.to_owned())));
        self
    }

    /// The command as part of a sentence. Such a text is wrapped, which joins spaces, and a backtick
    /// would end the command. So those are spelled out.
    pub fn in_backticks(&self) -> String {
        let is_fragile =
            |word: &[u8]| word.contains(&b'`') || word.windows(2).any(|two| two == b"  ");
        let line =
            self.line(|word| if is_fragile(word) { through_printf(word) } else { quote(word) });
        format!("`{line}`")
    }

    fn line(&self, quote: impl Fn(&[u8]) -> String) -> String {
        let is_argument = |word: &&Word| matches!(word, Word::Argument(_));
        let text = |word: &Word| match word {
            Word::Quoted(text) => text.clone(),
            Word::Option(flag, value) => format!("{flag}{}{}", joint(value), quote(value)),
            Word::Argument(value) => quote(value),
        };
        // A dash begins a flag, and at the demo's prompt `@` begins the name of a node.
        let is_misread = |word: &Word| matches!(word, Word::Argument(it) if matches!(it[..], [b'-', _, ..] | [b'@', ..]));
        let mut line = vec![format!("ringdove {}", self.verb)];
        if self.words.iter().any(is_misread) {
            line.extend(self.words.iter().filter(|word| !is_argument(word)).map(text));
            line.push("--".to_owned());
            line.extend(self.words.iter().filter(is_argument).map(text));
        } else {
            line.extend(self.words.iter().map(text));
        }
        line.join(" ")
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line(|word| quote(word)))
    }
}

/// Formats one argument for a shell, with quotes only if they are necessary.
///
/// Quotes do not stop a program from taking `-word` for a flag. [`Command`], [`option`] and [`path`] do.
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
    format!("{flag}{}{}", joint(value), quote(value))
}

/// What stands between a flag and this value.
fn joint(value: &[u8]) -> char {
    if value.starts_with(b"-") && value != b"-" { '=' } else { ' ' }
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
            b' ' if word[..index].ends_with(b" ") => escaped.push_str(r"\040"),
            // printf would take a leading dash for a flag, and an interactive bash expands `!`.
            b' '..=b'~' if !matches!((index, byte), (0, b'-') | (_, b'\'' | b'!' | b'`')) => {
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
    use super::*;

    fn run(script: &str) -> std::process::Output {
        std::process::Command::new("sh").args(["-c", script]).output().expect("a shell")
    }

    #[test]
    fn flags_come_before_an_argument_that_looks_like_one() {
        let leave = |name| Command::new("apply leave").argument(name).flags("--lost").to_string();
        assert_eq!(leave("rack 1"), "ringdove apply leave 'rack 1' --lost");
        assert_eq!(leave("-n"), "ringdove apply leave --lost -- -n");
        assert_eq!(leave("-"), "ringdove apply leave - --lost");
    }

    #[test]
    fn a_command_in_backticks_survives_the_wrapping_of_its_sentence() {
        for name in ["a`id`b", "a   b", "it's `so`  ", "$x"] {
            let sentence = Command::new("get").argument(name).option("-b", name).in_backticks();
            let wrapped = Vec::from_iter(sentence.split_whitespace()).join(" ");
            let command = wrapped.split('`').nth(1).expect("a command");
            let output = run(&format!("ringdove() {{ printf '%s\\n' \"$@\"; }}; {command}"));
            assert_eq!(output.stdout, format!("get\n{name}\n-b\n{name}\n").as_bytes());
        }
    }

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
        let output = run(&script);
        let given: Vec<&[u8]> = output.stdout.split(|byte| *byte == 0).collect();
        assert_eq!(given[..words.len()], words);
    }
}
