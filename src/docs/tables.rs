//! Checks the tables of the manual against the code.
//!
//! Invariant: `settings.md` has a row for every flag of `start`, environment variable and exit
//! code, with the right default, and the README of `wire` has a row for every frame kind. Neither
//! lists a variable, code or kind that does not exist. Not here: the keys of the configuration file,
//! which `tests/docs` gets from the binary.

use std::collections::BTreeSet;

use clap::{Arg, Command, CommandFactory};
use ringdove_protocol::wire::Kind;

use crate::cli::{Cli, Exit};

/// Environment variables that have no corresponding flag.
const WITHOUT_FLAG: [&str; 3] = ["RINGDOVE_LOG", "RINGDOVE_LOG_FORMAT", "RINGDOVE_TOKEN"];

fn page(name: &str) -> String {
    let path = format!("{}/src/docs/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("the page exists")
}

/// The cells of every row of every table.
fn rows(page: &str) -> Vec<Vec<&str>> {
    let rows = page.lines().filter(|line| line.starts_with("| "));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

fn walk(command: &Command, see: &mut impl FnMut(&Command, &Arg)) {
    command.get_arguments().for_each(|arg| see(command, arg));
    command.get_subcommands().for_each(|sub| walk(sub, see));
}

/// The default value of a flag, as the page should give it.
fn default(arg: &Arg) -> Option<String> {
    let given = arg.get_default_values().first().map(|value| value.to_string_lossy().into_owned());
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let told = help.split_once("[default: ").and_then(|(_, rest)| rest.strip_suffix(']'));
    let is_switch = matches!(arg.get_action(), clap::ArgAction::SetTrue);
    given.or(told.map(str::to_owned)).filter(|value| !value.is_empty() && !is_switch)
}

#[test]
fn every_variable_and_every_flag_of_start_has_its_row() {
    let page = page("settings.md");
    let rows = rows(&page);
    let mut known: BTreeSet<String> = WITHOUT_FLAG.map(str::to_owned).into();
    walk(&Cli::command(), &mut |command, arg| {
        let Some(long) = arg.get_long().filter(|long| !matches!(*long, "help" | "version")) else {
            return;
        };
        // The manual leaves out what only the tests set.
        if arg.get_id() == "timeout_factor" {
            return;
        }
        let flag = format!("`--{long}`");
        let variable = arg.get_env().map(|env| format!("`{}`", env.to_string_lossy()));
        known.extend(arg.get_env().map(|env| env.to_string_lossy().into_owned()));
        if variable.is_none() && command.get_name() != "start" {
            return;
        }
        let cell = variable.clone().unwrap_or_default();
        let row = rows.iter().find(|row| row.len() > 2 && row[0] == flag && row[1] == cell);
        let row = row.unwrap_or_else(|| {
            panic!("src/docs/settings.md has no row for {} {flag} {cell}", command.get_name())
        });
        if let Some(default) = default(arg) {
            let told = row[2..].iter().any(|cell| cell.trim_matches('`') == default);
            assert!(told, "{flag} {cell}: the default is {default}, and the page says {row:?}");
        }
    });
    for row in rows.iter().filter(|row| row.len() > 2) {
        let variable = row[1].trim_matches('`');
        assert!(
            !variable.starts_with("RINGDOVE_") || known.contains(variable),
            "{variable} is on the page, and no command knows it"
        );
    }
}

#[test]
fn every_exit_code_has_its_row() {
    let page = page("settings.md");
    let codes = page.split_once("## Exit codes").expect("a section").1;
    let told: Vec<u8> = rows(codes).iter().filter_map(|row| row[0].parse().ok()).collect();
    let all = [
        Exit::Ok,
        Exit::Error,
        Exit::Usage,
        Exit::NotFound,
        Exit::Conflict,
        Exit::LevelNotMet,
        Exit::Unreachable,
        Exit::Refused,
        Exit::Degraded,
        Exit::ConditionNotMet,
        Exit::LeaseLost,
        Exit::Interrupted,
    ];
    assert_eq!(told, all.map(Exit::number));
}

#[test]
fn every_frame_kind_has_its_row() {
    let page = page("../protocol/wire/README.md");
    let section = page.split_once("### Frame kinds").expect("a section").1;
    let section = section.split_once("\n#").map_or(section, |(section, _)| section);
    let listed: Vec<(u8, &str)> = rows(section)
        .iter()
        .filter_map(|row| Some((row[0].parse().ok()?, row[1].trim_matches('`'))))
        .collect();
    let all: Vec<(u8, &str)> = Kind::ALL.iter().map(|kind| (kind.number(), kind.name())).collect();
    assert_eq!(listed, all, "the frame kinds in src/protocol/wire/README.md");
}
