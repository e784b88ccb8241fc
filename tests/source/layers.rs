//! Checks that each part of the crate uses only the parts that the architecture allows.
//!
//! Invariant: a part names only parts to its left in the diagram of `architecture.md`; only one file
//! names the runtime.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Each part, and what it may use.
const LAYERS: [(&str, &str); 30] = [
    ("checksum", ""),
    ("fields", ""),
    ("key", ""),
    ("pack", ""),
    ("rules", ""),
    ("rt", ""),
    ("shell", ""),
    ("switch", ""),
    ("text", ""),
    ("timeouts", ""),
    ("causality", "fields key pack rules"),
    ("ring", "fields key pack rules causality"),
    ("types", "fields key pack rules causality ring"),
    ("wire", "checksum fields key pack rules causality ring types"),
    ("resp", "fields key pack rules switch causality ring types wire"),
    ("lua", "wire resp"),
    ("storage", "checksum fields key pack rules causality ring types"),
    ("expiry", "key rules causality ring wire"),
    ("document", "fields key rules causality ring wire"),
    (
        "shard",
        "checksum fields key pack rules causality ring types wire storage expiry document timeouts",
    ),
    ("units", ""),
    ("control", "units checksum fields key pack rules causality ring types wire timeouts"),
    ("security", "key wire rt text"),
    ("dial", "wire rt security"),
    ("client", "fields key pack rules causality ring types wire rt security dial timeouts"),
    ("merge", "wire text"),
    ("render", "units fields key pack rules causality ring types wire storage client merge"),
    ("http", "key switch causality ring types wire document client render security text"),
    (
        "server",
        "fields key pack rules causality ring types wire resp lua storage document shard control units render http rt security dial text timeouts",
    ),
    (
        "cli",
        "fields key pack rules switch causality ring types wire resp storage document units render merge server client rt security dial text timeouts",
    ),
];

/// What else the folders of the crates contain: their roots, the manual, the entrances for
/// the fuzzer, and the helpers that the tests of any part may use.
const NO_PARTS: [&str; 9] =
    ["core", "io", "protocol", "build", "lib", "main", "docs", "fuzzing", "testing"];

/// The parts that are whole crates. In them, `crate::` leads to the part's own modules.
const CRATES: [&str; 3] = ["client", "control", "resp"];

pub(super) fn source() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

/// The folders of the crates that have several parts.
fn roots() -> [PathBuf; 4] {
    [source().join("protocol"), source().join("core"), source().join("io"), source()]
}

/// The path of a part, in whichever crate has it.
fn place(part: &str) -> PathBuf {
    let places = roots().into_iter();
    let mut places = places.flat_map(|root| [root.join(part), root.join(format!("{part}.rs"))]);
    places.find(|place| place.exists()).unwrap_or_else(|| panic!("there is no {part}"))
}

/// All source files under a path.
pub(super) fn files(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        let is_code = path.extension().is_some_and(|extension| extension == "rs");
        return is_code.then(|| path.to_owned()).into_iter().collect();
    }
    let entries = path.read_dir().expect("a folder of sources");
    entries.flat_map(|entry| files(&entry.expect("an entry").path())).collect()
}

/// The code of a file without comments, which may name any part.
pub(super) fn code(file: &Path) -> String {
    let text = read_to_string(file).expect("a source file");
    text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

fn word(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    end.map_or(text, |end| &text[..end])
}

#[test]
fn every_part_is_listed() {
    for root in roots() {
        for entry in root.read_dir().expect("a folder of sources") {
            let path = entry.expect("an entry").path();
            let name = path.file_stem().expect("a name").to_string_lossy();
            let is_listed =
                LAYERS.iter().any(|(part, _)| *part == name) || NO_PARTS.contains(&&*name);
            assert!(is_listed || files(&path).is_empty(), "add {name} to LAYERS");
        }
    }
}

#[test]
fn each_part_uses_only_what_stands_to_its_left() {
    for (part, may_use) in LAYERS {
        let own_root = if CRATES.contains(&part) { "crate::" } else { "self::" };
        for file in files(&place(part)) {
            // A part of another crate can also be named by that crate's name.
            let code = code(&file).replace(own_root, "");
            let code = CRATES.iter().fold(code, |code, name| {
                code.replace(&format!("ringdove_{name}::"), &format!("crate::{name}::"))
            });
            let code = ["ringdove_core::", "ringdove_io::", "ringdove_protocol::"]
                .iter()
                .fold(code, |code, name| code.replace(name, "crate::"));
            for used in code.split("crate::").skip(1).map(word) {
                assert!(!used.is_empty(), "{}: name parts one by one", file.display());
                let known = LAYERS.iter().any(|(part, _)| *part == used);
                // Any part may advise a command.
                let allowed = used == part
                    || used == "shell"
                    || may_use.split(' ').any(|other| other == used);
                assert!(allowed || !known, "{} uses {used}", file.display());
            }
        }
    }
}

/// The folder of the crate that a file or a part belongs to.
fn crate_of(path: &Path) -> &Path {
    let mut folders = path.ancestors().take_while(|folder| folder.starts_with(source()));
    folders.find(|folder| folder.join("lib.rs").exists()).expect("a path below src")
}

/// The public re-exports would let `crate::client` or `crate::key` compile in the root crate.
#[test]
fn an_import_names_the_crate_that_it_comes_from() {
    for file in files(&source()) {
        for used in code(&file).split("crate::").skip(1).map(word) {
            let is_part = LAYERS.iter().any(|(part, _)| *part == used);
            let is_own = crate_of(&file).join(format!("{used}.rs")).exists()
                || is_part && crate_of(&place(used)) == crate_of(&file);
            assert!(is_own || !is_part, "{} says crate::{used}", file.display());
        }
    }
}

#[test]
fn the_runtime_is_named_in_one_file() {
    let only = [("async_std::", "io/rt.rs"), ("smol::", "io/rt.rs"), ("mlua::", "lua")];
    for (name, place) in only {
        let users = files(&source()).into_iter().filter(|file| code(file).contains(name));
        for user in users {
            let within = user.strip_prefix(source()).expect("under src").to_owned();
            assert!(within.to_string_lossy().starts_with(place), "{} names {name}", user.display());
        }
    }
}

/// The modules in a folder that a file of one of them names.
fn siblings_named(file: &Path, folder: &Path, path: &str, all: &[String]) -> Vec<String> {
    let code = code(file);
    let code = code.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let below = file.strip_prefix(folder).expect("a file of the folder").components().count();
    let up = "super::".repeat(below - usize::from(file.ends_with("mod.rs")));
    let mut named = Vec::new();
    for prefix in [format!("{path}::"), up] {
        for (at, _) in code.match_indices(&prefix) {
            let before = code[..at].chars().next_back();
            if before.is_some_and(|c| c.is_alphanumeric() || c == ':' || c == '_') {
                continue;
            }
            let rest = &code[at + prefix.len()..];
            let group = rest.strip_prefix('{').and_then(|rest| rest.split(';').next());
            let names = group.unwrap_or(rest).split(',').map(|name| word(name.trim_start()));
            let names = names.take(if group.is_some() { usize::MAX } else { 1 });
            named.extend(names.map(str::to_owned).filter(|name| all.contains(name)));
        }
    }
    named
}

/// The modules of a folder that are part of a dependency cycle.
fn circle(folder: &Path, path: &str) -> Vec<String> {
    let entries = folder.read_dir().expect("a folder of sources");
    let entries: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    let name = |path: &PathBuf| {
        let stem = path.file_stem().expect("a name").to_string_lossy().into_owned();
        (!["mod", "lib", "tests", "testing"].contains(&&*stem)).then_some(stem)
    };
    let all: Vec<String> = entries.iter().filter_map(name).collect();
    let mut uses: Vec<(String, Vec<String>)> = Vec::new();
    for entry in &entries {
        let Some(module) = name(entry) else { continue };
        let named = files(entry)
            .iter()
            .flat_map(|file| siblings_named(file, folder, path, &all))
            .collect::<Vec<_>>();
        uses.push((module.clone(), named.into_iter().filter(|other| *other != module).collect()));
    }
    // A module that uses no remaining module, or that none of them uses, is in no cycle.
    let is_out = |uses: &[(String, Vec<String>)], at: usize| {
        let (module, named) = &uses[at];
        named.is_empty() || !uses.iter().any(|(_, named)| named.contains(module))
    };
    while let Some(at) = (0..uses.len()).find(|at| is_out(&uses, *at)) {
        let (gone, _) = uses.swap_remove(at);
        uses.iter_mut().for_each(|(_, named)| named.retain(|name| *name != gone));
    }
    uses.into_iter().map(|(module, _)| module).collect()
}

fn circles(folder: &Path, path: &str) -> Vec<String> {
    let mut found = Vec::new();
    let path = if folder.join("lib.rs").exists() { "crate" } else { path };
    let some = circle(folder, path);
    if !some.is_empty() {
        found.push(format!("{path}: {}", some.join(", ")));
    }
    for entry in folder.read_dir().expect("a folder of sources") {
        let entry = entry.expect("an entry").path();
        if entry.is_dir() && !entry.ends_with("tests") {
            let name = entry.file_name().expect("a name").to_string_lossy().into_owned();
            found.extend(circles(&entry, &format!("{path}::{name}")));
        }
    }
    found
}

#[test]
fn no_modules_use_each_other_in_a_circle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for root in [source(), root.join("tools/sim/src")] {
        assert_eq!(circles(&root, "crate"), [] as [String; 0]);
    }
}
