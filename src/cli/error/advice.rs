//! Adds connection flags to suggested commands, so that they reach the same cluster as the command
//! that suggests them.
//!
//! Nodes and pure code suggest `ringdove status` without knowing how the user connects. Without the
//! user's `--endpoint` that command would go to another node, or to another cluster.
//!
//! Invariant: only flags are added, and only outside quotes, so a key that looks like a command
//! stays as it is.

use std::path::PathBuf;

use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::shell;

use crate::cli::args::{Common, DEFAULT_ENDPOINT};
use crate::cli::process::environment::variable;

const PROGRAM: &str = "ringdove ";
/// Commands that take a key. Advice leaves out the bucket when the key is in the default one.
const KEY_COMMANDS: [&str; 15] = [
    "get",
    "put",
    "delete",
    "expire",
    "persist",
    "lease",
    "watch",
    "counter",
    "map",
    "set",
    "sorted",
    "keys",
    "explain",
    "siblings show",
    "siblings resolve",
];
/// Commands that connect to no node, and so need no connection flags.
const OFFLINE_COMMANDS: [&str; 9] =
    ["start", "demo", "secret", "token new", "backup", "verify", "restore", "manual", "inspect"];

/// The flags that a suggested command needs, because the environment alone would give it other
/// values than the current command has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Advice {
    /// Pairs of a flag's name and the whole flag with its value, quoted for a shell.
    connection: Vec<(&'static str, String)>,
    /// Whether `RINGDOVE_BUCKET` names a bucket other than the default one.
    other_bucket: bool,
}

impl Advice {
    /// The flags for commands that follow one with the flags `common`, in the environment of this
    /// process.
    pub(crate) fn of(common: &Common) -> Self {
        let mut connection = Vec::new();
        let endpoint = common.endpoint.join(",");
        if variable("RINGDOVE_ENDPOINT").unwrap_or(DEFAULT_ENDPOINT.into()) != *endpoint {
            connection.push(("--endpoint", shell::option("--endpoint", endpoint)));
        }
        for (flag, name, file) in [
            ("--secret-file", "RINGDOVE_SECRET_FILE", &common.secret_file),
            ("--token-file", "RINGDOVE_TOKEN_FILE", &common.token_file),
        ] {
            if let Some(file) = file.as_deref()
                && variable(name).map(PathBuf::from).as_deref() != Some(file)
            {
                connection.push((flag, shell::option(flag, file.as_os_str().as_encoded_bytes())));
            }
        }
        let other_bucket = variable("RINGDOVE_BUCKET").is_some_and(|name| name != DEFAULT_BUCKET);
        Advice { connection, other_bucket }
    }

    /// Returns `text` with the flags added to each command in it.
    pub(crate) fn complete(&self, text: &str) -> String {
        let (mut completed, mut rest) = (String::new(), text);
        while let Some(at) = rest.find(PROGRAM) {
            completed.push_str(&rest[..at]);
            rest = &rest[at..];
            let (flags_at, end) =
                if begins_command(&completed) { extent(rest) } else { (0, PROGRAM.len()) };
            completed.push_str(&rest[..flags_at]);
            if let Some(arguments) = rest[..flags_at].strip_prefix(PROGRAM) {
                completed.push_str(&self.flags(arguments));
            }
            completed.push_str(&rest[flags_at..end]);
            rest = &rest[end..];
        }
        completed + rest
    }

    /// The flags that a command with these arguments lacks, each after a space.
    fn flags(&self, arguments: &str) -> String {
        let is = |command: &&str| format!("{arguments} ").starts_with(&format!("{command} "));
        let has = |flag: &str| {
            unquoted(arguments).any(|(at, _)| {
                let after = arguments[at..].strip_prefix(' ').and_then(|it| it.strip_prefix(flag));
                after.is_some_and(|after| after.is_empty() || after.starts_with([' ', '=']))
            })
        };
        if arguments.starts_with('-') || OFFLINE_COMMANDS.iter().any(is) || has("--help") {
            return String::new();
        }
        let mut flags = String::new();
        // Advice without `-b` means the default bucket, but RINGDOVE_BUCKET would select another.
        if self.other_bucket && KEY_COMMANDS.iter().any(is) && !has("-b") {
            flags = format!(" -b {DEFAULT_BUCKET}");
        }
        for (_, flag) in self.connection.iter().filter(|(name, _)| !has(name)) {
            flags.extend([" ", flag]);
        }
        flags
    }
}

/// Whether a line has a command outside backticks. Such a line must not be wrapped.
pub(crate) fn has_bare_command(line: &str) -> bool {
    let mut fronts = line.match_indices(PROGRAM).map(|(at, _)| &line[..at]);
    fronts.any(|front| begins_command(front) && front.matches('`').count() % 2 == 0)
}

/// Whether the word `ringdove` after the text `before` begins a command, as opposed to being part
/// of a sentence.
fn begins_command(before: &str) -> bool {
    let line = before.rsplit('\n').next().unwrap_or_default();
    // A label such as `next:` may end in the escape sequence that ends its colour.
    let line = line.trim_end_matches(' ').trim_end_matches("\x1b[0m");
    line.is_empty() || line.ends_with(['`', ':', '|'])
}

/// For the command at the start of a text: the position where flags can be added, and its end.
fn extent(text: &str) -> (usize, usize) {
    let mut separator = None;
    for (at, character) in unquoted(text) {
        let rest = &text[at..];
        if matches!(character, '\n' | '`' | '\x1b')
            || ["  ", " |", " <", " >", " #"].iter().any(|end| rest.starts_with(end))
        {
            return (separator.unwrap_or(at), at);
        }
        // Behind `--`, a flag would be taken for a key or a value.
        if rest.starts_with(" -- ") {
            separator.get_or_insert(at);
        }
    }
    (separator.unwrap_or(text.len()), text.len())
}

/// The characters of a command that are outside quotes, with their positions.
fn unquoted(command: &str) -> impl Iterator<Item = (usize, char)> {
    let (mut quoted, mut escaped) = (false, false);
    command.char_indices().filter(move |(_, character)| {
        // `shell::quote` puts the user's text between single quotes, also within `"$(printf '…')"`.
        let outside = !quoted && !escaped;
        quoted ^= *character == '\'' && !escaped;
        escaped = outside && *character == '\\';
        outside || *character == '\n'
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_added_where_the_command_takes_them() {
        let advice =
            Advice { connection: vec![("--endpoint", "--endpoint e".into())], other_bucket: false };
        // `@` marks where the flags must be inserted.
        for expected in [
            "run `ringdove status@`, or `ringdove apply leave 'a`b' --lost@`.",
            "write it: ringdove put@ -- -key VALUE",
            "ringdove get 'x: ringdove get --endpoint y  | z'@  # all\n  ringdove members@\n",
            r"ringdove get 'it'\''s -- so'@",
            "ringdove keys -o json@ | ringdove delete --lines -@",
            "ringdove put k -@ < file",
            "`ringdove doctor --endpoint other`, `ringdove start`, `ringdove plan --help`",
            "run one version of ringdove on all of them",
        ] {
            let completed = advice.complete(&expected.replace('@', ""));
            assert_eq!(completed, expected.replace('@', " --endpoint e"));
        }
    }
}
