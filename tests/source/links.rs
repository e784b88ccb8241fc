//! Keeps the links of the pages whole when files move. `cargo doc` checks only those into the crate's documentation.

use std::path::Path;

use crate::words::files;

/// The files that a line links to, as `[text](target)` or `[text]: target`.
fn targets(line: &str) -> impl Iterator<Item = &str> {
    let inline = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let defined = line.strip_prefix('[').and_then(|line| line.split("]: ").nth(1));
    let local = inline.chain(defined).filter(|target| !target.contains(':'));
    local.filter_map(|target| target.split('#').next())
}

#[test]
fn every_link_leads_to_a_file() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let all = ["README.md", ".github", "src/docs", "tools"].map(|path| files(&root.join(path)));
    let pages = all.iter().flatten().filter(|file| file.extension().is_some_and(|end| end == "md"));
    let (mut links, mut broken) = (0, Vec::new());
    for page in pages {
        let text = std::fs::read_to_string(page).expect("a page is text");
        for target in text.lines().flat_map(targets) {
            links += 1;
            if !page.with_file_name(target).exists() {
                broken.push(format!("{}: {target}", page.display()));
            }
        }
    }
    assert!(links > 50 && broken.is_empty(), "of {links} links:\n{}", broken.join("\n"));
}
