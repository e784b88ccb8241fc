//! Runs everything that a reader of the manual can run: the commands on every page, the scripts in
//! `tools`, and the examples.
//!
//! All of them run as real processes on free ports, and every process that is started is ended by
//! its ID.

mod metrics;
mod pages;
#[path = "../tools/mod.rs"]
mod tools;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

use tools::{environment, free_addr, output_of, ringdove_command};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn free_ports(count: usize) -> Vec<u16> {
    (0..count).map(|_| free_addr().port()).collect()
}

/// The number of words in short runs. The script's own hundred thousand take long with the
/// unoptimised test binary.
const WORDS_OF_SHORT_RUNS: u32 = 3_000;

/// Whether `RINGDOVE_TESTS` asks for every test at its full length.
fn all_tests() -> bool {
    std::env::var("RINGDOVE_TESTS").is_ok_and(|tests| tests == "all")
}

fn story(script: &str) -> String {
    let mut command = Command::new("bash");
    if !all_tests() {
        command.env("COUNT", WORDS_OF_SHORT_RUNS.to_string());
    }
    command
        .arg(root().join("tools").join(script))
        .env("RINGDOVE", env!("CARGO_BIN_EXE_ringdove"))
        .envs(environment())
        .env("PORTS", free_ports(3).iter().map(u16::to_string).collect::<Vec<_>>().join(" "))
        .stdin(Stdio::null());
    output_of(&mut command)
}

#[test]
fn many_words_survive_a_crash_of_one_of_three_processes() {
    let told = story("words.sh");
    let count = if all_tests() { 100_000 } else { WORDS_OF_SHORT_RUNS };
    let read = format!("{count} words written, {count} read back: none missing, none wrong");
    assert!(told.contains(&read), "{told}");
}

#[test]
fn a_stopped_process_comes_back_to_a_conflict_that_is_explained_and_resolved() {
    let told = story("stopped.sh");
    let after =
        |mark: &str| told.split_once(mark).unwrap_or_else(|| panic!("no {mark:?} in\n{told}")).1;
    let shown = after("$ ringdove siblings show cart");
    assert!(shown.contains("book, pen") && shown.contains("book, lamp"), "{told}");
    assert!(
        after("$ ringdove get cart\n").contains("(exit code 4)"),
        "one value was asked for\n{told}"
    );
    let resolved = after("$ ringdove siblings resolve");
    assert!(resolved.contains("$ ringdove get cart -r all\nbook, pen, lamp"), "{told}");
}

/// Defines a test for each page, and the list by which another test checks that none is left out.
macro_rules! pages {
    ($($(#[ignore = $needs:literal])? $name:ident: $page:literal,)*) => {
        $(#[test]
        $(#[ignore = $needs])?
        fn $name() {
            pages::play($page, concat!($($needs)?));
        })*

        const PAGES: &[&str] = &[$($page),*];
    };
}

pages! {
    the_readme_runs: "README.md",
    getting_started_runs: "src/docs/getting-started.md",
    #[ignore = "needs redis-cli and redis-server"]
    from_redis_runs: "src/docs/from-redis.md",
    guarantees_run: "src/docs/guarantees.md",
    consistency_runs: "src/docs/consistency.md",
    conflicts_runs: "src/docs/conflicts.md",
    cart_runs: "src/docs/cart.md",
    #[ignore = "needs curl"]
    documents_runs: "src/docs/documents.md",
    console_runs: "src/docs/console.md",
    #[ignore = "needs redis-cli"]
    conditions_run: "src/docs/conditions.md",
    #[ignore = "needs redis-cli"]
    data_types_run: "src/docs/data-types.md",
    #[ignore = "needs redis-cli"]
    scripts_run: "src/docs/scripts.md",
    leases_run: "src/docs/leases.md",
    expiry_runs: "src/docs/expiry.md",
    #[ignore = "needs curl and redis-cli"]
    watches_run: "src/docs/watches.md",
    history_runs: "src/docs/history.md",
    #[ignore = "needs curl and redis-cli"]
    transactions_run: "src/docs/transactions.md",
    #[ignore = "needs curl"]
    http_runs: "src/docs/http.md",
    #[ignore = "needs redis-cli"]
    redis_runs: "src/docs/redis.md",
    command_line_runs: "src/docs/command-line.md",
    operating_runs: "src/docs/operating.md",
    seeds_run: "src/docs/seeds.md",
    backup_runs: "src/docs/backup.md",
    monitoring_runs: "src/docs/monitoring.md",
    #[ignore = "needs curl and redis-cli"]
    security_runs: "src/docs/security.md",
    members_runs: "src/docs/members.md",
    sites_runs: "src/docs/sites.md",
    settings_runs: "src/docs/settings.md",
    limits_runs: "src/docs/limits.md",
    formats_runs: "src/docs/formats.md",
    performance_runs: "src/docs/performance.md",
    failure_detection_runs: "src/docs/failure-detection.md",
    simulator_runs: "src/docs/simulator.md",
    architecture_runs: "src/docs/architecture.md",
}

#[test]
fn each_page_is_played_and_the_readme_links_it() {
    let readme = std::fs::read_to_string(root().join("README.md")).expect("the README");
    for file in root().join("src/docs").read_dir().expect("the pages") {
        let name = file.expect("a file").file_name().into_string().expect("a plain name");
        if name.ends_with(".md") && name != "links.md" {
            let page = format!("src/docs/{name}");
            assert!(PAGES.contains(&page.as_str()), "{page} is not played");
            assert!(readme.contains(&format!("]({page})")), "the README does not link {page}");
        }
    }
}

fn service() -> String {
    std::fs::read_to_string(root().join("tools/package/ringdove.service")).expect("the unit")
}

#[test]
fn the_service_of_the_packages_is_that_of_the_page() {
    let page = std::fs::read_to_string(root().join("src/docs/operating.md")).expect("the page");
    assert!(page.contains(&format!("```ini\n{}```", service())));
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_the_service() {
    let directory = tempfile::tempdir().expect("a directory");
    let unit = directory.path().join("ringdove.service");
    let here = env!("CARGO_BIN_EXE_ringdove");
    let service = service().replace("/usr/local/bin/ringdove", here).replace("User=ringdove\n", "");
    std::fs::write(&unit, service).expect("written");
    output_of(Command::new("systemd-analyze").arg("verify").arg(&unit));
}

/// Compares the page with the binary, which lists the keys that it knows when it is given an
/// unknown one.
#[test]
fn the_page_has_the_keys_of_the_configuration_file_and_no_others() {
    let page = std::fs::read_to_string(root().join("src/docs/settings.md")).expect("the page");
    let example = page.split_once("```toml\n").expect("a complete file").1;
    let example = example.split_once("```").expect("its end").0;
    let (node, limits) = example.split_once("[limits]\n").expect("a section of limits");
    let home = tempfile::tempdir().expect("a directory");
    for (section, lines) in [("", node), ("[limits]\n", limits)] {
        let file = home.path().join("unknown.toml");
        std::fs::write(&file, format!("{section}no-such-key = 1\n")).expect("written");
        let mut start = ringdove_command();
        let output = start.arg("start").arg("--config").arg(&file).output().expect("it ends");
        let told = String::from_utf8_lossy(&output.stderr).into_owned();
        let known = told.split_once("expected one of ").expect("it names its keys").1;
        let known = known.lines().next().unwrap_or_default().split(", ");
        let known: BTreeSet<&str> = known.map(|key| key.trim_matches('`')).collect();
        // Keys that name files are commented out on the page, because the files do not exist.
        let keys = lines.lines().filter_map(|line| line.trim_start_matches("# ").split_once(" = "));
        let keys = keys.map(|(key, _)| key);
        let on_the_page: BTreeSet<&str> =
            keys.chain(section.is_empty().then_some("limits")).collect();
        assert_eq!(on_the_page, known, "the complete file on src/docs/settings.md");
        for key in known.iter().filter(|key| **key != "limits") {
            assert!(page.contains(&format!("| `{key}` |")), "{key} has no row on the page");
        }
    }
}

#[test]
fn the_tour_and_the_examples_run_to_their_ends() {
    output_of(ringdove_command().args(["demo", "--tour"]));
    assert!(example("embedded").contains("hello from inside"));
    sold(&example("cart"));
    let leader = example("leader");
    let verdicts = Vec::from_iter(leader.lines().filter_map(|line| line.split(" (").next()));
    let expected = ["ann is accepted", "bob is accepted", "ann is refused"];
    assert_eq!(verdicts, expected.map(|it| format!("the write of {it}")));
}

/// An example's output; Cargo builds it with the tests.
fn example(name: &str) -> String {
    let binary = Path::new(env!("CARGO_BIN_EXE_ringdove")).with_file_name("examples").join(name);
    output_of(&mut Command::new(binary))
}

/// Checks that the cart kept the changes of both sides of the split, and the one after the crash.
fn sold(told: &str) {
    let carts = Vec::from_iter(told.lines().filter_map(|line| line.strip_prefix("in the cart: ")));
    assert_eq!(carts, ["book, tea", "tea, lamp", "lamp"], "{told}");
}
