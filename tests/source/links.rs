//! Checks that the documentation's links and paths resolve. `cargo doc` checks only links to items.

use std::path::{Path, PathBuf};

/// All files under a path.
fn files(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    let entries = path.read_dir().unwrap_or_else(|why| panic!("{}: {why}", path.display()));
    entries.flat_map(|entry| files(&entry.expect("an entry").path())).collect()
}

/// The local targets that a line links to, as `[text](target)` or `[text]: target`.
fn targets(line: &str) -> impl Iterator<Item = &str> {
    let inline = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let defined = line.strip_prefix('[').and_then(|line| line.split("]: ").nth(1));
    inline.chain(defined).filter(|target| !target.contains(':'))
}

/// Whether a page has a heading to which GitHub gives this anchor.
fn has_anchor(page: &Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(page).expect("a page is text");
    let prose = text.split("```").step_by(2).flat_map(str::lines);
    prose.filter(|line| line.starts_with('#')).any(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "") == anchor
    })
}

#[test]
fn every_link_leads_to_a_file_and_to_its_section() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let all = ["README.md", "CHANGELOG.md", ".github", "src", "tools"];
    let all = all.map(|path| files(&root.join(path)));
    let pages = all.iter().flatten().filter(|file| file.extension().is_some_and(|end| end == "md"));
    let (mut links, mut broken) = (0, Vec::new());
    for page in pages {
        let text = std::fs::read_to_string(page).expect("a page is text");
        for target in text.lines().flat_map(targets) {
            links += 1;
            let (name, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = if name.is_empty() { page.clone() } else { page.with_file_name(name) };
            if !file.exists() || !(anchor.is_empty() || has_anchor(&file, anchor)) {
                broken.push(format!("{}: {target}", page.display()));
            }
        }
    }
    assert!(links > 50 && broken.is_empty(), "of {links} links:\n{}", broken.join("\n"));
}

/// The paths of source files in a text: words in backticks that end in `.rs`.
fn source_paths(text: &str) -> impl Iterator<Item = &str> {
    let is_path = |word: &&str| word.ends_with(".rs") && !word.contains([' ', '*', '\n']);
    text.split('`').filter(is_path)
}

#[test]
fn every_source_file_that_a_page_or_comment_names_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let all = ["README.md", ".github", "examples", "src", "tests", "tools"];
    let all: Vec<_> = all.iter().flat_map(|path| files(&root.join(path))).collect();
    let is_text = |file: &&PathBuf| file.extension().is_some_and(|end| end == "md" || end == "rs");
    let (mut named, mut missing) = (0, Vec::new());
    for file in all.iter().filter(is_text) {
        let text = std::fs::read_to_string(file).expect("a text");
        for path in source_paths(&text).filter(|path| *path != ".rs") {
            named += 1;
            // A path may leave out its leading folders.
            if !all.iter().any(|other| other.ends_with(path)) {
                missing.push(format!("{}: {path}", file.display()));
            }
        }
    }
    assert!(named > 50 && missing.is_empty(), "of {named} paths:\n{}", missing.join("\n"));
}
