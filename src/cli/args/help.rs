//! The layout of `-h` and `--help`, and the text of `--version`.
//!
//! The layout is applied only to the table that parses a command line. Man pages and completions
//! are made from the plain table, because a man page omits the text of a flag that `-h` hides.
//!
//! Invariant: `--help` shows everything, and `-h` names every flag that it does not describe.

use std::sync::LazyLock;

use clap::builder::Styles;
use clap::{Arg, Command};
use ringdove_protocol::wire::{PROTOCOL_MAX, PROTOCOL_MIN};

use crate::cli::words::{fitted, wrapped};
use crate::server::NEWEST_FORMAT;

/// What `--version` prints after the program's name.
pub(super) static LONG_VERSION: LazyLock<String> = LazyLock::new(|| {
    format!(
        "{}\nprotocol {PROTOCOL_MAX} (speaks {PROTOCOL_MIN} to {PROTOCOL_MAX})\n\
         directory format {NEWEST_FORMAT} (opens earlier formats, too)",
        env!("CARGO_PKG_VERSION")
    )
});

/// The description in `--help` and in the man page.
pub(super) const DESCRIPTION: &str = "\
Any node takes any request. By default a request needs a quorum. With --available, or in a bucket \
with that policy, every node also takes plain writes during a network split. A write with --context \
never replaces a value that its writer has not seen, so concurrent ones are kept as siblings, and \
`explain` shows how they came to conflict. A write without it overwrites what its replicas have. \
In a bucket named json:NAME, concurrent changes of a JSON document are merged.";

const START: &str = "\
Start here:
  ringdove demo --web            five nodes in one process, and a browser console
  ringdove demo --tour           a conflict and its resolution, in the terminal
  ringdove start                 a node on 127.0.0.1:7400, data in ./ringdove-data
  ringdove put greeting hello    in another terminal
  ringdove get greeting";

const FRONTS: &str = "\
A node serves all clients on one port:
  console   http://127.0.0.1:7400/console
  Redis     redis-cli -p 7400 get greeting
  HTTP      curl http://127.0.0.1:7400/v1/kv/default/greeting";

const REFERENCE: &str = "\
Exit codes:
  0  ok                       5  level not met; may be partly written
  1  error                    6  unreachable
  2  usage                    7  refused
  3  not found                8  degraded
  4  conflicting values       9  condition not met
                              10  lease lost
                              130  interrupted

Most flags can also be set by an environment variable: RINGDOVE_ENDPOINT for --endpoint, and so on.
A flag takes precedence over its variable, and an empty variable counts as not set. Flags for a
single call, like --context or --blind, have no variable.";

const MORE: &str =
    "`ringdove --help` describes the commands, and `ringdove COMMAND -h` one of them.";

/// Commands that the help lists under one heading.
struct Group {
    heading: &'static str,
    commands: &'static [&'static str],
}

const GROUPS: [Group; 8] = [
    Group {
        heading: "Run",
        commands: &[
            "demo",
            "start",
            #[cfg(feature = "http")]
            "console",
        ],
    },
    Group {
        heading: "Keys",
        commands: &[
            "get", "put", "delete", "keys", "expire", "persist", "watch", "transact", "bucket",
        ],
    },
    Group { heading: "Data types", commands: &["counter", "map", "set", "sorted", "lease"] },
    Group { heading: "Conflicts", commands: &["siblings", "explain", "history", "revert"] },
    Group { heading: "Monitoring", commands: &["status", "members", "ring", "doctor", "top"] },
    Group {
        heading: "Ring changes",
        commands: &["plan", "apply", "pause", "resume", "copy-rate", "abort", "force-epoch"],
    },
    Group { heading: "Backups", commands: &["backup", "verify", "restore", "export", "import"] },
    Group { heading: "Tools", commands: &["secret", "token", "bench", "inspect", "manual"] },
];

/// Flags that few calls need. `-h` only names them, as it does the global flags.
const RARE_FLAGS: [&str; 22] = [
    "base",
    "edited",
    "final",
    "floor",
    "format",
    "from-line",
    "hold-protocol",
    "hosts",
    "in-flight",
    "keep-id",
    "key-base64",
    "pages",
    "rejoin",
    "replace-by-name",
    "restored",
    "retry",
    "salvage",
    "shards",
    "skip-header",
    "tls-cert",
    "tls-key",
    "wait-time",
];
/// The most examples that `-h` shows.
const SHORT_EXAMPLES: usize = 5;

/// The end of the top-level man page.
pub(super) fn manual_text() -> String {
    [START, FRONTS, REFERENCE].join("\n\n")
}

/// Lays out the help of all commands for a terminal of this width.
pub(super) fn lay_out(table: Command, width: usize) -> Command {
    let width = width.min(100);
    let globals: Vec<String> = flag_names(&table, Arg::is_global_set).collect();
    let styles = table.get_styles();
    let start = with_headings(&fitted(&format!("{START}\n\n{FRONTS}"), width), styles);
    let usage = format!("{0}Usage:{0:#} ringdove [OPTIONS] <COMMAND>", styles.get_usage());
    let short = format!("{start}\n\n{usage}\n\n{}", names(styles, width).trim_end());
    let long = format!(
        "{start}\n\n{}\n\n{usage}\n\n{}",
        fitted(DESCRIPTION, width),
        descriptions(&table, width).trim_end()
    );
    // Clap cannot group commands, so the template leaves out its list of them.
    let options = format!("{0}Options:{0:#}", styles.get_header());
    let template = ["{about-with-newline}\n{before-help}", &options, "\n{options}{after-help}"];
    let reference = with_headings(&fitted(REFERENCE, width), styles);
    table
        .help_template(template.concat())
        .long_about(None)
        .before_help(short)
        .before_long_help(long)
        .after_help(fitted(MORE, width))
        .after_long_help(reference)
        .term_width(width)
        .mut_args(|arg| {
            let is_global = arg.is_global_set();
            arg.hide_short_help(is_global)
        })
        .mut_subcommands(|command| lay_out_command(command, &globals, width))
}

/// Keeps a command's whole help for `--help`, and shortens it for `-h`.
fn lay_out_command(command: Command, globals: &[String], width: usize) -> Command {
    let whole = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let first_block = whole.lines().take_while(|line| !line.is_empty());
    let examples: Vec<&str> = first_block.take(1 + SHORT_EXAMPLES).collect();
    let hidden: Vec<String> =
        flag_names(&command, is_rare).chain(globals.iter().cloned()).collect();
    let short =
        format!("{}\n\n--help has more, and describes {}.", examples.join("\n"), hidden.join(", "));
    command
        .after_help(fitted(&short, width))
        .after_long_help(fitted(&whole, width))
        .term_width(width)
        .mut_args(|arg| {
            let is_rare = is_rare(&arg);
            arg.hide_short_help(is_rare)
        })
        .mut_subcommands(|command| lay_out_command(command, globals, width))
}

fn is_rare(arg: &Arg) -> bool {
    arg.get_long().is_some_and(|long| RARE_FLAGS.contains(&long))
}

fn flag_names(command: &Command, is_wanted: fn(&Arg) -> bool) -> impl Iterator<Item = String> {
    let wanted = command.get_arguments().filter(move |arg| is_wanted(arg) && !arg.is_hide_set());
    wanted.filter_map(Arg::get_long).map(|long| format!("--{long}"))
}

/// Styles the lines of a text that are headings.
fn with_headings(text: &str, styles: &Styles) -> String {
    let header = styles.get_header();
    let styled = |line: &str| match line.ends_with(':') && !line.starts_with(' ') {
        true => format!("{header}{line}{header:#}"),
        false => line.to_owned(),
    };
    text.lines().map(styled).collect::<Vec<_>>().join("\n")
}

/// A line for each group, with the names of its commands.
fn names(styles: &Styles, width: usize) -> String {
    let column = GROUPS.iter().map(|group| group.heading.len()).max().unwrap_or(0) + 2;
    let below = " ".repeat(2 + column);
    let lines = GROUPS.iter().map(|Group { heading, commands }| {
        wrapped(&commands.join(", "), &format!("  {heading:column$}"), &below, width)
    });
    format!("{0}Commands:{0:#}\n{1}", styles.get_header(), lines.collect::<String>())
}

/// A paragraph for each group, with a line for each of its commands.
fn descriptions(table: &Command, width: usize) -> String {
    let header = table.get_styles().get_header();
    let literal = table.get_styles().get_literal();
    let column = table.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0) + 2;
    let below = " ".repeat(2 + column);
    let mut text = String::new();
    for Group { heading, commands } in GROUPS {
        text.push_str(&format!("{header}{heading}:{header:#}\n"));
        for name in commands {
            let about = table.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            // The name is styled after wrapping, because escape codes have no width.
            let lines = wrapped(&about, &below, &below, width);
            text.push_str(&format!("  {literal}{name}{literal:#}{}", &lines[2 + name.len()..]));
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::args::Cli;

    /// The table of commands with its layout, and each command below it.
    fn all_commands(width: usize) -> Vec<Command> {
        let mut table = lay_out(Cli::command(), width);
        table.build();
        let mut all = vec![table];
        let mut at = 0;
        while let Some(command) = all.get(at) {
            let below = command.get_subcommands().filter(|it| it.get_name() != "help");
            all.extend(below.cloned().collect::<Vec<_>>());
            at += 1;
        }
        all
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let table = Cli::command();
        let mut commands: Vec<&str> = table.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|it| it.commands).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn every_rare_flag_exists() {
        let all = all_commands(100);
        for flag in RARE_FLAGS {
            let mut args = all.iter().flat_map(Command::get_arguments);
            assert!(args.any(|arg| arg.get_long() == Some(flag)), "no command has --{flag}");
        }
    }

    #[test]
    fn the_long_help_begins_with_how_to_start_and_describes_every_command() {
        let help = lay_out(Cli::command(), 100).render_long_help().to_string();
        assert_eq!(help.lines().nth(2), Some("Start here:"), "{help}");
        for command in Cli::command().get_subcommands() {
            let about = command.get_about().expect("a description").to_string();
            let name = format!("  {} ", command.get_name());
            assert!(help.lines().any(|it| it.starts_with(&name) && it.ends_with(&about)), "{name}");
        }
    }

    #[test]
    fn the_short_help_fits_a_screen_and_names_every_flag_of_a_command() {
        for (at, mut command) in all_commands(100).into_iter().enumerate() {
            let short = command.render_help().to_string();
            let long = command.render_long_help().to_string();
            let is_top = at == 0;
            assert!(short.lines().count() <= if is_top { 32 } else { 50 }, "{short}");
            for flag in flag_names(&command, |arg| !arg.is_hide_set()) {
                assert!(long.contains(&flag), "{flag}: {long}");
                assert!(is_top || short.contains(&flag), "{flag}: {short}");
            }
        }
    }
}
