//! Runs the pages of the manual as programs: the commands of each page run in order, in one shell,
//! as real processes.
//!
//! | block | what is done with it |
//! |---|---|
//! | `sh` | its commands run, and none may fail |
//! | `console` with `$ ` | its commands run and print the lines below; `…` matches any rest |
//! | `console` with `a> ` | the same at the demo's prompt |
//! | `toml`, `ini` | saved as the node's configuration and its service |
//! | any, below `<!-- not run: REASON -->` | nothing |
//! | `<!-- also run:` up to `-->` | runs, as the reader's steps on other machines |
//!
//! A command that fails in a `console` block prints `(exit code N)`, as a reader would see with
//! `echo $?`. Ports from 7400 on are replaced by free ones on loopback, and system paths by some in
//! a directory of the test's own.

use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use super::{free_ports, output_of, root};
use crate::tools::environment;

/// The accepted reasons for not running a block. All other blocks of a page run.
const NOT_RUN: [&str; 7] = [
    "needs a build of its own",
    "run by the simulator's own tests",
    "needs systemd",
    "needs a container engine",
    "needs root",
    "needs the address of the repository",
    "runs the tests themselves",
];

/// Programs on the pages that a minimal Linux system lacks.
const OTHER_PROGRAMS: [&str; 2] = ["curl", "redis-cli"];

/// A fenced block of a page.
struct Block {
    line: usize,
    language: String,
    text: String,
}

/// All blocks that must run.
fn blocks(page: &Path) -> Vec<Block> {
    let text = std::fs::read_to_string(page).expect("the page is there");
    let mut found = Vec::new();
    let mut open: Option<Block> = None;
    let mut mark = None;
    for (at, line) in text.lines().enumerate() {
        let fence = match line {
            "<!-- also run:" => Some("sh"),
            "-->" => Some(""),
            _ => line.trim_start().strip_prefix("```"),
        };
        match (&mut open, fence) {
            (Some(_), Some(_)) => found.extend(open.take().filter(|_| mark.take().is_none())),
            (Some(block), None) => block.text += &format!("{line}\n"),
            (None, Some(language)) => {
                open = Some(Block { line: at + 1, language: language.into(), text: String::new() });
            }
            (None, None) => {
                let reason = line.strip_prefix("<!-- not run: ");
                let reason = reason.and_then(|rest| rest.strip_suffix(" -->"));
                if let Some(reason) = reason {
                    let known = NOT_RUN.contains(&reason);
                    assert!(known, "{}, line {}: {reason:?}", page.display(), at + 1);
                }
                if reason.is_some() || !line.trim().is_empty() {
                    mark = reason;
                }
            }
        }
    }
    assert!(open.is_none(), "{}: a block does not end", page.display());
    found
}

/// A page's shell script, and the output that its transcripts expect of each command, by the
/// command's number.
#[derive(Default)]
struct Script {
    text: String,
    /// The line of the page, and the expected output there.
    expected: Vec<(usize, Vec<String>)>,
}

impl Script {
    fn of(blocks: &[Block]) -> Self {
        let mut script = Script::default();
        for block in blocks {
            match block.language.as_str() {
                "sh" => script.text += &block.text,
                "toml" => script.save("ringdove.toml", &block.text),
                "ini" => script.save("ringdove.service", &block.text),
                "console" if block.text.starts_with("a> ") => script.demo(block),
                "console" => script.console(block),
                _ => {}
            }
        }
        script
    }

    fn save(&mut self, name: &str, text: &str) {
        let _ = writeln!(self.text, "tee {name} >etc/{name} <<'END'\n{text}END");
    }

    fn console(&mut self, block: &Block) {
        for (at, line) in block.text.lines().enumerate() {
            let Some(command) = line.strip_prefix("$ ") else {
                let (_, lines) = self.expected.last_mut().expect("a command comes first");
                lines.push(line.to_owned());
                continue;
            };
            let number = self.expected.len();
            self.expected.push((block.line + at + 1, Vec::new()));
            let _ = match command.ends_with('&') {
                true => writeln!(self.text, "echo '@@{number}'; {command}"),
                false => writeln!(
                    self.text,
                    "echo '@@{number}'; {{ {command}; }} 2>&1 && echo || echo \"\n(exit code $?)\""
                ),
            };
        }
        self.text += "echo '@@'\n";
    }

    fn demo(&mut self, block: &Block) {
        let number = self.expected.len();
        let (typed, told): (Vec<_>, Vec<_>) =
            block.text.lines().partition(|line| line.starts_with("a> "));
        let typed: String = typed.iter().map(|line| format!("{}\n", &line[3..])).collect();
        self.expected.push((block.line, told.into_iter().map(str::to_owned).collect()));
        let _ = write!(
            self.text,
            "echo '@@{number}'; ringdove demo --strict <<'END'\n{typed}END\necho '@@'\n"
        );
    }

    /// Checks that every line of a transcript was printed by its command, in this order.
    fn check(&self, page: &Path, printed: &str) {
        for (number, (line, expected)) in self.expected.iter().enumerate() {
            let (_, told) = printed.split_once(&format!("@@{number}\n")).expect("it was reached");
            let told = told.split("\n@@").next().unwrap_or_default();
            let mut rest = told.lines().map(str::trim_end);
            for said in expected.iter().map(|line| line.trim_end()).filter(|line| !line.is_empty())
            {
                let found = match said.split_once('…') {
                    Some((start, end)) => {
                        rest.any(|told| told.starts_with(start) && told.ends_with(end))
                    }
                    None => rest.any(|told| told == said),
                };
                let page = page.display();
                assert!(found, "{page}, line {line}: {said:?} is not in what was printed:\n{told}");
            }
        }
    }
}

/// Runs all of a page. `needs` is the reason for which its test is ignored, or empty.
pub fn play(name: &str, needs: &str) {
    let page = root().join(name);
    let script = Script::of(&blocks(&page));
    // Otherwise the page would pass here, and fail for a reader who lacks the program.
    for program in OTHER_PROGRAMS.into_iter().filter(|program| script.text.contains(program)) {
        assert!(needs.contains(program), "{name} uses {program}: mark its test as needing that");
    }
    let home = tempfile::tempdir().expect("a directory");
    let here = home.path().display().to_string();
    let mut text = script.text.clone();
    let ports = free_ports(10);
    for (at, port) in ports.iter().enumerate() {
        text = text.replace(&format!("10.0.0.{}:7400", at + 1), &format!("127.0.0.1:{port}"));
        text = text.replace(&format!("127.0.0.1:{}", 7400 + at), &format!("127.0.0.1:{port}"));
    }
    text = text.replace("-p 7400", &format!("-p {}", ports[0]));
    assert!(!text.contains("10.0.0."), "{}: only loopback is for tests", page.display());
    for path in ["/var/lib/", "/etc/", "/srv/"] {
        std::fs::create_dir_all(format!("{here}{path}")).expect("a directory");
        text = text.replace(path, &format!("{here}{path}"));
    }
    // Nodes log to a file, so that only the answers are left on the output.
    let text = text.replace(" &\n", " >>nodes.log 2>&1 &\n");
    let binaries = Path::new(env!("CARGO_BIN_EXE_ringdove")).parent().expect("a folder");
    let path = std::env::var("PATH").expect("a path");
    let mut shell = Command::new("bash");
    shell
        .arg("-euc")
        .arg(format!("{}\n{text}", include_str!("shell.sh")))
        .env("PATH", format!("{}:{path}", binaries.display()))
        .env("RINGDOVE_LISTEN", format!("127.0.0.1:{}", ports[0]))
        .env("RINGDOVE_ENDPOINT", format!("127.0.0.1:{}", ports[0]))
        .env("RINGDOVE_PAGES", &here)
        .envs(environment())
        .current_dir(home.path())
        .stdin(Stdio::null());
    let printed = output_of(&mut shell);
    // `cargo test-optimised --test docs -- --nocapture` shows what a reader would see.
    println!("{printed}");
    script.check(&page, &printed);
}
