//! Parses the command line with clap, and adds what clap does not do by itself.
//!
//! - The value of `put` is arbitrary data: it may look like a flag, and no error may show it.
//! - An environment variable that is empty counts as unset, and a line end is no part of its value.
//!   An error names the variable that an invalid value comes from.
//! - A flag that would have no effect is an error.
//! - A guess at a command or a flag leads to the right form (`guesses`).
//!
//! Invariant: a command line that clap itself accepts keeps its meaning.

use std::ffi::{OsStr, OsString};
use std::str::FromStr;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory, Error, FromArgMatches, ValueEnum};
use ringdove_protocol::wire::Level;

use super::serial::ignored_by_serial;
use super::watch::ignored_by_feed;
use super::{Cli, Format, guesses, help};
use crate::cli::process::environment::variable;
use crate::cli::process::terminal;

/// Flags that have no effect without one of the listed others. A rule applies to commands that have
/// the first of those others. Clap's own `requires` works neither for flags with an environment
/// variable nor beside a KEY, which excludes the other flag.
const DEPENDENT_FLAGS: [(&str, &[&str]); 6] = [
    ("format", &["lines"]),
    ("skip_header", &["lines"]),
    ("from_line", &["lines"]),
    ("in_flight", &["lines", "prefix"]),
    ("wait_time", &["wait"]),
    ("key_base64", &["after", "start", "end"]),
];
/// Flags that have no effect together with another argument. Clap's own `conflicts_with` would also
/// count their environment variables.
const CONFLICTING_FLAGS: [(&str, &str); 6] = [
    ("bucket", "all_buckets"),
    ("local", "past"),
    ("available", "past"),
    ("read_level", "is_final"),
    ("zone", "with"),
    ("key_base64", "lines"),
];

/// Parses a command line that begins with the program's name.
pub(crate) fn parse(typed: impl IntoIterator<Item = OsString>) -> Result<Cli, Error> {
    let mut table = command_table(Cli::command(), terminal::width());
    let typed = escape_put_value(&table, typed.into_iter().collect());
    let matches = table.try_get_matches_from_mut(&typed);
    let matches = matches.map_err(|error| sanitize_error(error, &mut table, &typed))?;
    if let Some((command, what)) = first_ignored_flag(&mut table, &matches) {
        return Err(command.error(ErrorKind::ArgumentConflict, what));
    }
    let mut cli = Cli::from_arg_matches(&matches)?;
    let names_endpoint = matches.value_source("endpoint") == Some(ValueSource::CommandLine)
        || variable("RINGDOVE_ENDPOINT").is_some();
    if let Some(seeds) = variable("RINGDOVE_SEEDS").filter(|_| !names_endpoint) {
        let seeds = seeds.to_string_lossy();
        let seeds = seeds.split(',').map(str::trim).filter(|seed| !seed.is_empty());
        cli.common.seeds = seeds.map(str::to_owned).collect();
    }
    cli.common.tries_seeds = cli.command.is_about_keys();
    cli.common.seeks_majority = cli.command.needs_connected_node();
    Ok(cli)
}

/// Finds the first flag on the command line that would be ignored. Returns its command, and the
/// message.
fn first_ignored_flag<'a>(
    command: &'a mut Command,
    matches: &ArgMatches,
) -> Option<(&'a mut Command, String)> {
    if let Some((name, matches)) = matches.subcommand() {
        return first_ignored_flag(command.find_subcommand_mut(name)?, matches);
    }
    let arg = |id: &str| command.get_arguments().find(|arg| arg.get_id() == id);
    let source = |id: &str| arg(id).and_then(|_| matches.value_source(id));
    let is_typed = |id: &str| source(id) == Some(ValueSource::CommandLine);
    let shown = |id: &str| {
        let arg = arg(id).expect("it was found before");
        match (arg.get_long(), arg.get_value_names()) {
            (Some(long), _) => format!("--{long}"),
            (None, names) => {
                names.and_then(<[_]>::first).map_or(id.to_owned(), |it| it.to_string())
            }
        }
    };
    let needed = DEPENDENT_FLAGS.iter().find(|(flag, others)| {
        is_typed(flag) && arg(others[0]).is_some() && !others.iter().any(|other| is_typed(other))
    });
    let excluded = CONFLICTING_FLAGS.iter().find(|(flag, other)| is_typed(flag) && is_typed(other));
    let what = match (needed, excluded) {
        (Some((flag, others)), _) => {
            let others = others.iter().filter(|other| arg(other).is_some());
            let others: Vec<String> = others.map(|other| shown(other)).collect();
            format!("{} works only with {}", shown(flag), others.join(" or "))
        }
        (None, Some((flag, other))) => {
            format!("{} has no effect with {}", shown(flag), shown(other))
        }
        (None, None) if command.get_name() == "watch" => ignored_by_feed(matches)?,
        (None, None) => ignored_by_serial(matches)?,
    };
    Some((command, what))
}

/// Adapts clap's table of commands to the environment and to the width of the terminal.
fn command_table(command: Command, width: usize) -> Command {
    help::lay_out(with_clean_variables(command), width)
}

fn with_clean_variables(command: Command) -> Command {
    let clean = |arg: Arg| {
        let Some(name) = arg.get_env() else { return arg };
        let value = variable(name);
        if value == std::env::var_os(name) {
            return arg;
        }
        // Clap takes a variable only as it is. A default has the same precedence: below the flag,
        // and above the configuration file.
        let arg = arg.env(None::<&'static str>);
        match value {
            Some(value) => arg.default_value(&*Box::leak(value.into_boxed_os_str())),
            None => arg,
        }
    };
    command.mut_args(clean).mut_subcommands(with_clean_variables)
}

/// Adds the name of a variable to the error about an invalid value, if the value comes from one.
fn name_variable(error: &mut Error, typed: &[OsString]) -> Option<()> {
    let shown = error.get(ContextKind::InvalidArg)?.to_string();
    let flag = shown.split([' ', '=', '[']).next()?;
    if typed.iter().any(|word| word.to_string_lossy().split('=').next() == Some(flag)) {
        return None;
    }
    // The table that was parsed with has lost the names of the variables that were cleaned.
    let mut table = Cli::command();
    let mut args = leaf(&mut table, typed).get_arguments();
    let name = args.find(|arg| arg.get_long() == flag.strip_prefix("--"))?.get_env()?;
    let invalid = error.get(ContextKind::InvalidValue)?.to_string();
    variable(name).filter(|value| value.to_string_lossy().contains(&invalid))?;
    let both = format!("{shown} (from {})", name.to_string_lossy());
    error.insert(ContextKind::InvalidArg, ContextValue::String(both));
    Some(())
}

/// Moves the key and value of `put` behind `--` if the value looks like a flag.
fn escape_put_value(table: &Command, typed: Vec<OsString>) -> Vec<OsString> {
    let Some(at) = command_at(table, &typed) else { return typed };
    let Some(put) = table.find_subcommand(&typed[at]).filter(|sub| sub.get_name() == "put") else {
        return typed;
    };
    let (mut flags, mut words, mut moved) = (Vec::new(), Vec::new(), false);
    let mut rest = typed[at + 1..].iter().peekable();
    while let Some(word) = rest.next() {
        let text = word.to_string_lossy();
        if text == "--" || text == "--lines" || text.starts_with("--lines=") {
            return typed;
        }
        let is_help = text == "-h" || text == "--help";
        match flag(&[table, put], &text) {
            _ if !text.starts_with('-') || text == "-" => words.push(word.clone()),
            Some(takes_next) if !is_help => {
                flags.push(word.clone());
                flags.extend(rest.next_if(|_| takes_next).cloned());
            }
            // An unknown flag right after the key is the value. So is `-h`, unless a value follows
            // it.
            _ if words.len() == 1 && !(is_help && has_word(&[table, put], rest.clone())) => {
                words.push(word.clone());
                moved = true;
            }
            _ => flags.push(word.clone()),
        }
    }
    if !moved {
        return typed;
    }
    let mut apart = typed[..=at].to_vec();
    apart.extend(flags);
    apart.push("--".into());
    apart.extend(words);
    apart
}

/// The index of the command's name, after any global flags.
fn command_at(table: &Command, typed: &[OsString]) -> Option<usize> {
    let mut words = typed.iter().enumerate().skip(1);
    while let Some((at, word)) = words.next() {
        let text = word.to_string_lossy();
        if !text.starts_with('-') {
            return Some(at);
        }
        if flag(&[table], &text)? {
            words.next();
        }
    }
    None
}

/// Whether any of these words is a positional argument: neither a flag nor a flag's value.
fn has_word<'a>(tables: &[&Command], mut words: impl Iterator<Item = &'a OsString>) -> bool {
    while let Some(word) = words.next() {
        match flag(tables, &word.to_string_lossy()) {
            Some(true) => drop(words.next()),
            Some(false) => {}
            None => return true,
        }
    }
    false
}

/// `None` if `text` is not a known flag; otherwise whether the next word is the flag's value.
fn flag(tables: &[&Command], text: &str) -> Option<bool> {
    let find = |is: &dyn Fn(&Arg) -> bool| {
        tables.iter().flat_map(|table| table.get_arguments()).find(|arg| is(arg)).cloned()
    };
    if let Some(long) = text.strip_prefix("--") {
        let (name, value) = long.split_once('=').map_or((long, None), |(name, v)| (name, Some(v)));
        if name == "help" {
            return value.is_none().then_some(false);
        }
        let arg = find(&|arg| arg.get_long() == Some(name))?;
        return Some(arg.get_action().takes_values() && value.is_none());
    }
    let mut letters = text.strip_prefix('-')?.chars();
    let letter = letters.next()?;
    let attached = letters.as_str();
    if letter == 'h' {
        return attached.is_empty().then_some(false);
    }
    let arg = find(&|arg| arg.get_short() == Some(letter))?;
    let value = attached.trim_start_matches('=');
    // `-wall` is a flag, `-wordy` is not.
    let fits = match arg.get_id().as_str() {
        "write_level" | "read_level" | "policy_write_level" | "policy_read_level" => {
            Level::from_str(value).is_ok()
        }
        "output" => Format::from_str(value, false).is_ok(),
        _ => true,
    };
    (attached.is_empty() || fits).then_some(attached.is_empty())
}

/// Rewrites an error of clap so that it shows no value, and gives no harmful advice.
fn sanitize_error(mut error: Error, table: &mut Command, typed: &[OsString]) -> Error {
    if error.get(ContextKind::Usage).is_some() {
        // Clap's usage line lists all flags that are set, including those from the environment.
        let usage = leaf(table, typed).render_usage();
        error.insert(ContextKind::Usage, ContextValue::StyledStr(usage));
    }
    match error.kind() {
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            name_variable(&mut error, typed);
            error
        }
        ErrorKind::InvalidSubcommand => {
            guesses::suggest_command(&mut error, leaf(table, typed));
            error
        }
        ErrorKind::UnknownArgument => {
            if guesses::suggest_argument(&mut error, leaf(table, typed)) {
                return error;
            }
            let named = |word: &str| typed.iter().any(|typed| typed == OsStr::new(word));
            // The words of the command for `lease run` may be those of any other command.
            if command_at(table, typed).is_some_and(|at| typed[at] == "lease") {
                if named("run") && !named("--") {
                    let tip = "put -- between the name of the lease and the command".into();
                    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
                }
                return error;
            }
            let (path, takes): (&[&str], _) = if named("resolve") && named("siblings") {
                (&["siblings", "resolve"], "resolve takes one KEY, and its value after --value")
            } else if named("put") {
                (&["put"], "put takes one KEY and one VALUE")
            } else {
                return error;
            };
            let similar = match error.get(ContextKind::SuggestedArg) {
                Some(ContextValue::String(flag)) => {
                    format!("\n\n  tip: a similar flag exists: {flag}")
                }
                _ => String::new(),
            };
            let what = format!(
                "{takes}; more was typed\n\n  tip: put a value with blanks in quotes, and -- before \
                 words that begin with a dash{similar}"
            );
            let command = path.iter().try_fold(table, |at, name| at.find_subcommand_mut(name));
            command.map_or(error, |command| command.error(ErrorKind::UnknownArgument, what))
        }
        _ => error,
    }
}

/// The innermost subcommand that was typed. Its usage line includes the names of its parents.
fn leaf<'a>(table: &'a mut Command, typed: &[OsString]) -> &'a mut Command {
    table.build();
    let mut at = table;
    for word in typed.iter().skip(1) {
        if at.find_subcommand(word).is_some() {
            at = at.find_subcommand_mut(word).expect("it was found just now");
        }
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::Command as Typed;

    fn parsed(words: &[&str]) -> Result<Cli, Error> {
        parse(std::iter::once("ringdove").chain(words.iter().copied()).map(OsString::from))
    }

    #[test]
    fn what_stands_in_a_values_place_is_a_value() {
        let pem = "-----BEGIN CERTIFICATE-----\nMIIB";
        for words in [
            &["put", "k", "-h"][..],
            &["put", "k", "--help"],
            &["put", "k", "-h", "-o", "json"],
            &["-o", "json", "put", "--blind", "k", "-5"],
            &["put", "k", "-wordy"],
            &["put", "k", "--no-such-flag=1", "-w", "all"],
            &["put", "k", "-w", "all", pem],
            &["put", "k", pem, "--endpoint", "h:1"],
            &["put", "k", "--", "--blind"],
            &["put", "-wall", "k", "-"],
        ] {
            let cli = parsed(words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
            let Typed::Put(put) = cli.command else { panic!("put was typed") };
            let value = put.value.expect("a value");
            assert!(words.iter().any(|word| value == *word), "{words:?}: {value:?}");
            assert_eq!(put.key.expect("a key"), "k");
        }
        for words in [&["put", "-h"][..], &["put", "k", "-h", "v"], &["get", "k", "-h"]] {
            assert_eq!(
                parsed(words).expect_err("help").kind(),
                ErrorKind::DisplayHelp,
                "{words:?}"
            );
        }
        for words in [&["put", "k", "-o", "json"][..], &["put", "k", "--blind"], &["put", "k"]] {
            let error = parsed(words).expect_err("no value").to_string();
            assert!(error.contains("<VALUE|->"), "{words:?}: {error}");
        }
    }

    #[test]
    fn values_are_in_no_error() {
        for words in [
            &["put", "k", "my", "hunter2"][..],
            &["put", "k", "my", "--hunter2"],
            &["siblings", "resolve", "k", "hunter2"],
            &["siblings", "resolve", "k", "--value", "my", "hunter2"],
        ] {
            let error = parsed(words).expect_err("too many words").to_string();
            assert!(!error.contains("hunter2"), "{words:?}: {error}");
            assert!(error.contains("more was typed") && error.contains("Usage: "), "{error}");
        }
        let error = parsed(&["put", "k", "v", "--wiat"]).expect_err("no flag").to_string();
        assert!(error.contains("--wait"), "{error}");
    }

    #[test]
    fn flags_without_effect_are_refused() {
        for (words, why) in [
            (&["put", "k", "v", "--format", "csv"][..], "--format works only with --lines"),
            (&["put", "k", "v", "--skip-header"], "--skip-header works only with --lines"),
            (&["get", "k", "--from-line", "2"], "--from-line works only with --lines"),
            (&["put", "k", "v", "--in-flight", "2"], "--in-flight works only with --lines"),
            (&["delete", "k", "--in-flight", "2"], "works only with --lines or --prefix"),
            (&["delete", "--prefix", "k", "--format", "csv"], "--format works only with --lines"),
            (&["put", "k", "v", "--wait-time", "5s"], "--wait-time works only with --wait"),
            (&["keys", "--key-base64"], "--key-base64 works only with --after or --start or --end"),
            (
                &["keys", "--all-buckets", "-b", "carts"],
                "--bucket has no effect with --all-buckets",
            ),
            (&["plan", "replace", "a", "b", "--zone", "z"], "--zone has no effect with NEW"),
        ] {
            let error = parsed(words).expect_err("ignored").to_string();
            assert!(
                error.contains(why) && error.contains("Usage: ringdove "),
                "{words:?}: {error}"
            );
        }
        for words in [
            &["put", "--lines", "f", "--format", "csv", "--skip-header", "--in-flight", "2"][..],
            &["delete", "--prefix", "k", "--in-flight", "2"],
            &["delete", "k", "--yes"],
            &["put", "k", "v", "--wait", "stable", "--wait-time", "5s"],
            &["keys", "--unsorted", "--from", "5"],
            &["export", "--from", "5", "-b", "carts", "--in-flight", "2"],
            &["import", "f", "--from-line", "5", "--in-flight", "2"],
            &["plan", "replace", "a", "--zone", "z"],
        ] {
            parsed(words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
        }
    }

    #[test]
    fn an_invalid_cursor_is_named_as_such() {
        for words in [&["keys", "--unsorted", "--from", "xyz"][..], &["export", "--from", "xyz"]] {
            let error = parsed(words).expect_err("no cursor").to_string();
            assert!(error.contains("not a cursor that this command printed"), "{error}");
        }
    }

    #[test]
    fn help_fits_the_terminal() {
        for width in [80, 100] {
            let mut table = command_table(Cli::command(), width);
            let mut check = |command: &mut Command| {
                let help = format!("{}{}", command.render_help(), command.render_long_help());
                assert!(
                    !help.contains("[default: \"\"]") && !help.contains("[default: ]"),
                    "{help}"
                );
                for line in help.lines().filter(|line| !line.contains('`')) {
                    assert!(line.chars().count() <= width, "{}: {line}", command.get_name());
                }
            };
            table.build();
            table.get_subcommands_mut().for_each(&mut check);
            check(&mut table);
        }
    }
}
