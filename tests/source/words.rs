//! Keeps obscure phrases out of the text that users see.
//!
//! Invariant: user-visible text (string literals, help, docs, golden texts) uses the words of the
//! field.

use std::path::{Path, PathBuf};

/// The files and folders that are checked.
const READ: [&str; 3] = ["src", "tests/golden", "README.md"];

/// The phrases, and what to say instead. All are lower case.
const BANNED: [(&str, &str); 54] = [
    ("who is to", "the leaving node, the new replica"),
    ("who was to", "the leaving node, the new replica"),
    ("who are to", "the leaving nodes, the new replicas"),
    ("who joins", "new members"),
    ("who leaves", "leaving members"),
    ("who left", "former members"),
    ("who has left", "former members"),
    ("who owns", "replicas"),
    ("who is down", "members that are down"),
    ("who is gone", "members that are gone"),
    ("who is a member", "current members"),
    ("who comes", "new members"),
    ("of whom", "which"),
    ("whom it", "the nodes that it"),
    ("whom this", "the nodes that this"),
    ("nobody leads", "there is no leader"),
    ("nothing is heard", "unreachable"),
    ("lives are over", "retired actor IDs"),
    ("lives that are over", "retired actor IDs"),
    ("lives of members", "retired actor IDs"),
    ("somebody new", "a new node ID"),
    ("somebody else", "another node"),
    (" how-many", "version counter"),
    ("rows on the move", "rebalancing"),
    ("row on the move", "rebalancing"),
    ("changes of owners", "rebalancing"),
    ("change owners", "rebalance"),
    ("changes owners", "rebalances"),
    ("changed owners", "rebalanced"),
    ("planned anew", "rebalance"),
    ("takes the seat", "replaces"),
    ("the seat of", "the replica on"),
    ("has yet to settle", "is catching up"),
    ("pulls what", "is catching up"),
    ("get what they missed", "catch up"),
    ("the absent", "down nodes"),
    ("is so already", "no change"),
    ("had not happened yet", "pending"),
    ("is to leave", "is leaving"),
    ("are to leave", "are leaving"),
    ("is to own", "will have"),
    ("are to own", "will have"),
    ("that is none", "invalid"),
    ("goes before", "takes precedence over"),
    ("go before", "take precedence over"),
    ("a second and member", "/s per member"),
    (", for its ", "because its"),
    ("that one's", "its"),
    ("who settles", "a replica that is catching up"),
    ("who goes out", "an outgoing replica"),
    ("lost seat", "a lost replica"),
    ("another lineage", "another history"),
    ("correct the request", "the command that helps"),
    ("is no json", "not a JSON object"),
];

/// All files under a path.
pub fn files(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    let entries = path.read_dir().unwrap_or_else(|why| panic!("{}: {why}", path.display()));
    entries.flat_map(|entry| files(&entry.expect("an entry").path())).collect()
}

/// The text of a file that users see, in one line and lower case: no tests, and no comments but
/// those that clap shows as help.
fn seen(file: &Path) -> String {
    let bytes = std::fs::read(file).unwrap_or_else(|why| panic!("{}: {why}", file.display()));
    let text = String::from_utf8_lossy(&bytes);
    let (text, _) = text.split_once("#[cfg(test)]\nmod tests {").unwrap_or((&*text, ""));
    let is_code = file.extension().is_some_and(|extension| extension == "rs");
    let is_help = file.components().any(|part| part.as_os_str() == "args");
    let is_seen = |line: &&str| {
        let line = line.trim_start();
        !is_code || !line.starts_with("//") || is_help && line.starts_with("///")
    };
    let lines = text
        .lines()
        .filter(is_seen)
        .map(|line| line.trim().trim_start_matches("/// ").trim_end_matches('\\').trim_end());
    lines.collect::<Vec<_>>().join(" ").to_lowercase()
}

#[test]
fn people_read_the_words_of_the_field() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let skips = |file: &Path| {
        let name = file.file_stem().unwrap_or_default();
        name == "tests" || file.components().any(|part| part.as_os_str() == "scripts")
    };
    let mut found = Vec::new();
    for file in READ.iter().flat_map(|path| files(&root.join(path))).filter(|file| !skips(file)) {
        let text = seen(&file);
        for (phrase, instead) in BANNED {
            if let Some(at) = text.find(phrase) {
                let around =
                    text.get(at.saturating_sub(40)..).or(text.get(at..)).unwrap_or_default();
                let around: String = around.chars().take(100).collect();
                found.push(format!("{}: {phrase:?} ({instead}): {around}", file.display()));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Old names of things that have a standard term, with that term.
const OLD_WORDS: [(&str, &str); 8] = [
    ("usual path", "fast path"),
    ("general path", "slow path"),
    ("slot sync", "anti-entropy"),
    ("under way", "in flight, in progress"),
    (" seat", "replica"),
    (" asker", "client, coordinator"),
    (" rotten", "corrupt"),
    (" the dead ", "retired actors"),
];

/// The width of comments, which rustfmt does not wrap.
const COMMENT_COLUMNS_MAX: usize = 100;

#[test]
fn comments_are_wrapped_and_use_the_standard_terms() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let all = ["examples", "src", "tests", "tools"].map(|path| files(&root.join(path)));
    let is_code = |file: &&PathBuf| file.extension().is_some_and(|extension| extension == "rs");
    let (mut comments, mut found) = (0, Vec::new());
    for file in all.iter().flatten().filter(is_code) {
        let text = std::fs::read_to_string(file).expect("a source file");
        let lines = (1..).zip(text.lines());
        for (number, line) in lines.filter(|(_, line)| line.trim_start().starts_with("//")) {
            comments += 1;
            let place = || format!("{}:{number}", file.display());
            if line.chars().count() > COMMENT_COLUMNS_MAX {
                found.push(format!("{}: wider than {COMMENT_COLUMNS_MAX} columns", place()));
            }
            let line = line.to_lowercase();
            let old = OLD_WORDS.iter().filter(|(old, _)| line.contains(old));
            found.extend(old.map(|(old, term)| format!("{}: {old:?} ({term})", place())));
        }
    }
    assert!(comments > 10_000 && found.is_empty(), "{}", found.join("\n"));
}
