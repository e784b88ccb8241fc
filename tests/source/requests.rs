//! Checks that a new kind of request or peer message cannot be forgotten anywhere.
//!
//! The compiler reports a forgotten variant only where a match has no catch-all arm, and it never
//! reports one in `matches!`, `if let` or `let else`. So code that names one variant of these enums
//! in a pattern must name all of them, or read the table in `wire/messages/table.rs` instead.

use std::path::Path;

use super::layers::{code, files, source};

/// The enums of requests and peer messages, and the files in `src/protocol/wire` that define them.
const ENUMS: [(&str, &str); 5] = [
    ("Request", "messages/payload.rs"),
    ("Payload", "messages/payload.rs"),
    ("Action", "requests/operation.rs"),
    ("Question", "admin/question.rs"),
    ("PeerMessage", "messages/peer.rs"),
];

/// The variants of one of the [`ENUMS`].
fn variants(name: &str) -> Vec<String> {
    let (_, file) = ENUMS.iter().find(|(other, _)| *other == name).expect("one of the enums");
    let code = code(&source().join("protocol/wire").join(file));
    let (_, body) = code.split_once(&format!("pub enum {name} {{\n")).expect("its definition");
    let lines = body.lines().take_while(|line| *line != "}").filter(|line| indent(line) == 4);
    let words = lines.filter_map(|line| line.trim().split(|c: char| !c.is_alphanumeric()).next());
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// Whether a text has this path, and not just a longer name that contains it.
fn names(text: &str, path: &str) -> bool {
    text.match_indices(path).any(|(at, _)| {
        let (before, after) = (&text[..at], &text[at + path.len()..]);
        !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
    })
}

/// The patterns of each `match`, `matches!` and `let` in code that rustfmt has formatted.
fn patterns(code: &str) -> Vec<String> {
    let lines: Vec<&str> = code.lines().filter(|line| !line.is_empty()).collect();
    let mut found = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let block = lines[at + 1..].iter().take_while(|inner| indent(inner) > indent(line));
        let arms: Vec<&str> =
            block.filter(|inner| indent(inner) == indent(line) + 4).copied().collect();
        if line.ends_with('{') && arms.iter().any(|arm| arm.contains(" =>")) {
            found.push(arms.iter().filter_map(|arm| arm.split(" =>").next()).collect());
        }
    }
    for (at, _) in code.match_indices("matches!(") {
        let mut depth = 0;
        let end = code[at..].find(|c| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            c == ')' && depth == 0
        });
        found.push(code[at..at + end.expect("a closing bracket")].to_owned());
    }
    for statement in code.split("let ").skip(1) {
        let (pattern, rest) = statement.split_once(" =").unwrap_or_default();
        // A `let else` that panics classifies nothing.
        let first = rest.split(';').next().unwrap_or_default();
        if !(first.contains(" else {") && first.contains("unreachable!")) {
            found.push(pattern.to_owned());
        }
    }
    found
}

/// The patterns that name some variants of an enum but not all, each with a variant that it leaves
/// out.
fn incomplete(code: &str, enums: &[(&str, Vec<String>)]) -> Vec<String> {
    let mut found = Vec::new();
    for pattern in patterns(code) {
        for (name, variants) in enums {
            let (named, missing): (Vec<&String>, Vec<&String>) =
                variants.iter().partition(|variant| names(&pattern, &format!("{name}::{variant}")));
            if let Some(missing) = missing.first().filter(|_| !named.is_empty()) {
                let pattern = pattern.split_whitespace().collect::<Vec<_>>().join(" ");
                found.push(format!("`{pattern}` leaves out {name}::{missing}"));
            }
        }
    }
    found
}

/// Whether a name in a file means the enum of `wire`. The command line has a `Request` of its own.
fn is_from_wire(file: &Path, code: &str, name: &str) -> bool {
    let mut paths = code.split("wire::").skip(1).filter_map(|rest| rest.split(';').next());
    file.starts_with(source().join("protocol/wire")) || paths.any(|path| names(path, name))
}

fn is_test(file: &Path) -> bool {
    let within = file.strip_prefix(source()).expect("a file in src");
    within.iter().any(|part| part == "tests" || part == "tests.rs")
}

#[test]
fn no_pattern_classifies_a_request_or_peer_message_by_default() {
    let enums = ENUMS.map(|(name, _)| (name, variants(name)));
    let mut found = Vec::new();
    for file in files(&source()).into_iter().filter(|file| !is_test(file)) {
        let code = code(&file);
        let code = code.split("\nmod tests {").next().unwrap_or_default();
        let mut enums = enums.to_vec();
        enums.retain(|(name, _)| is_from_wire(&file, code, name));
        found.extend(incomplete(code, &enums).iter().map(|it| format!("{}: {it}", file.display())));
    }
    assert!(found.is_empty(), "name every variant, or read the table:\n{}", found.join("\n"));
}

#[test]
fn every_form_of_a_catch_all_is_found() {
    let enums = [("Request", variants("Request"))];
    assert_eq!(enums[0].1, ["Put", "Get", "Question", "Operation", "Cluster"]);
    let forms = [
        "match it {\n    Request::Put(_) => 1,\n    _ => 0,\n}",
        "match it {\n    Some(Request::Put(_)) => 1,\n    Some(_) | None => 0,\n}",
        "matches!(first(), Request::Put(_))",
        "if let Request::Put(put) = it {}",
        "let Request::Put(put) = it else { return };",
    ];
    for code in forms {
        assert_eq!(incomplete(code, &enums).len(), 1, "{code}");
    }
    let complete = "match it {\n    Request::Put(_) | Request::Get(_) => 1,\n    Request::Question(_)\n    \
                    | Request::Operation(_) | Request::Cluster(_) => 0,\n}\nlet put = Request::Put(put);";
    assert_eq!(incomplete(complete, &enums), [""; 0]);
}
