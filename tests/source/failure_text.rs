//! Keeps failures typed: no code recognises one by its English, or creates one from English.
//!
//! Invariant: only `wire/legacy` searches the text of a failure or an error, and nodes create
//! failures only as a `FailureReason`. Tests may look at texts, and `lua` at those of Lua.

use std::path::Path;

use super::words::files;

/// The only folder that may read the English of a failure.
const LEGACY: &str = "src/core/wire/legacy";
/// It rewords the errors of Lua's C library, which exist only as text.
const LUA_ERRORS: &str = "src/lua/errors.rs";

/// The parts that run in a node. They must not name the released `Failure` at all.
const NODE: [&str; 5] =
    ["src/core/shard", "src/core/control", "src/core/resp", "src/server", "src/http"];

/// Expressions that hold the English of a failure or an error, by how they end.
const TEXTS: [&str; 14] = [
    "message",
    "why",
    "words",
    "problem",
    "remedy",
    "reason",
    "error",
    ".what()",
    ".problem()",
    ".remedy()",
    ".state()",
    ".effect()",
    ".to_string()",
    ".render()",
];

/// Ways to search a text.
const SEARCHES: [&str; 15] = [
    ".starts_with(",
    ".ends_with(",
    ".contains(",
    ".find(",
    ".rfind(",
    ".matches(",
    ".split(",
    ".split_once(",
    ".rsplit_once(",
    ".strip_prefix(",
    ".strip_suffix(",
    ".trim_start_matches(",
    ".trim_end_matches(",
    "==\"",
    "!=\"",
];

/// Methods of the released `Failure` that search its message.
const RELEASED_SEARCHES: [&str; 2] = [".is_forbidden()", ".lacks_key_memory()"];

/// Searches of texts that are not about a failure.
const ALLOWED: [&str; 2] = [
    // The prefix of a node ID.
    "id.to_string().starts_with(",
    // The layout of a remedy: a command stands on a line of its own.
    "self.remedy.split_once('\\n')",
];

/// The code of a file without comments, unit tests and white space, so that a chain of calls reads
/// the same however it is wrapped.
fn code(text: &str) -> String {
    let (text, _) = text.split_once("#[cfg(test)]\nmod tests {").unwrap_or((text, ""));
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

/// The searches of a failure's text in this source.
fn searches(source: &str) -> Vec<String> {
    let mut code = code(source).replace(' ', "").replace(".as_str()", "");
    for allowed in ALLOWED {
        code = code.replace(allowed, "");
    }
    let pairs = TEXTS.iter().flat_map(|text| SEARCHES.map(|search| format!("{text}{search}")));
    pairs.chain(RELEASED_SEARCHES.map(str::to_owned)).filter(|it| code.contains(it)).collect()
}

/// Whether this source names the released `Failure`, as opposed to a variant such as
/// `Response::Failure`.
fn names_released_failure(source: &str) -> bool {
    let code = code(source).replace("wire::Failure", " Failure");
    let mut paths = code.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    paths.any(|path| path == "Failure" || path.starts_with("Failure::"))
}

/// The sources under a folder that are not tests, with their paths from the root of the repository.
fn sources(folder: &str) -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let source = |file: std::path::PathBuf| {
        let path = file.strip_prefix(root).expect("in the repository");
        let is_test = path.iter().any(|part| part == "tests" || part == "tests.rs");
        let is_built = path.iter().any(|part| part == "target");
        let is_code = path.extension().is_some_and(|extension| extension == "rs");
        (is_code && !is_test && !is_built).then(|| {
            (path.display().to_string(), std::fs::read_to_string(&file).expect("a source file"))
        })
    };
    let found: Vec<_> = files(&root.join(folder)).into_iter().filter_map(source).collect();
    assert!(!found.is_empty(), "{folder} has no sources");
    found
}

#[test]
fn only_the_translation_of_old_encodings_searches_the_text_of_a_failure() {
    let mut found = Vec::new();
    for (path, source) in ["src", "tools", "examples"].into_iter().flat_map(sources) {
        if !Path::new(&path).starts_with(LEGACY) && path != LUA_ERRORS {
            found.extend(searches(&source).iter().map(|search| format!("{path}: {search}")));
        }
    }
    assert!(found.is_empty(), "match on a type, or move this to {LEGACY}:\n{}", found.join("\n"));
}

#[test]
fn nodes_create_failures_only_from_a_reason() {
    let sources = NODE.into_iter().flat_map(sources);
    let found: Vec<_> = sources
        .filter(|(_, source)| names_released_failure(source))
        .map(|(path, _)| path)
        .collect();
    assert!(found.is_empty(), "use a `FailureReason` in {found:?}");
}

#[test]
fn the_checks_find_what_they_look_for() {
    for source in [
        "failure.message.starts_with(FORBIDDEN)",
        "error\n    .to_string()\n    .contains(\"overloaded\")",
        "why.as_str() == \"late\"",
        "if failure.lacks_key_memory() {",
    ] {
        assert_eq!(searches(source).len(), 1, "{source}");
    }
    assert_eq!(searches("// message.contains(x)\nreason == other"), [] as [String; 0]);
    for source in ["Failure::new(code, words)", "Failure { code, message }", "wire::Failure::new("]
    {
        assert!(names_released_failure(source), "{source}");
    }
    assert!(!names_released_failure("Response::Failure(wire::FailureReason::NoRing)"));
}
