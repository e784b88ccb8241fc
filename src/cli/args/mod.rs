//! The definition of the command line: every command, flag and environment variable, with its help.
//! Doc comments on commands, flags and their values are the help that users see.
//!
//! Invariant: a flag that configures a node, or a user's preference, has an environment variable
//! `RINGDOVE_…`. A flag that is meant for a single call has none, because the variable would
//! silently apply to the next call, too. Every command's help ends with an example, and the demo's
//! prompt parses its commands with the same table. Not here: running the commands (`commands`).

mod backup;
mod bench;
mod bucket;
mod cluster;
mod data;
pub(super) mod expiry;
mod guesses;
mod help;
mod history;
mod keys;
mod lease;
mod manual;
mod parse;
mod plan;
mod secret;
mod serial;
mod siblings;
mod transact;
mod ttl;
mod typed;
mod watch;

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::Styles;
use clap::builder::styling::{AnsiColor, Style};
use clap::{Args, Parser, Subcommand, ValueEnum};
use ringdove_protocol::timeouts::TimeoutFactor;

pub(crate) use backup::{BackupArgs, DataArgs, RestoreArgs, VerifyArgs};
pub(crate) use bench::BenchArgs;
pub(crate) use bucket::{BucketCommand, MapOptions, PolicyArgs, SetPolicyArgs};
#[cfg(feature = "http")]
pub(crate) use cluster::ConsoleArgs;
pub(crate) use cluster::{
    DemoArgs, FrontChoice, InspectArgs, MembersArgs, RingArgs, StartArgs, StatusArgs, SyncChoice,
    copy_count, founder_count, shard_count,
};
pub(crate) use data::{
    BucketArgs, DeleteArgs, GetArgs, IN_FLIGHT_DEFAULT, KeyArgs, KeyEncoding, LinesArgs,
    LinesFormat, OptionArgs, PutArgs, ReadArgs, WriteArgs,
};
pub(crate) use history::{HistoryArgs, RevertArgs};
pub(crate) use keys::{
    BoundArgs, Existing, ExportArgs, ExportFormat, ImportArgs, KeysArgs, PaceArgs,
};
#[cfg(target_os = "linux")]
pub(crate) use lease::RunArgs;
pub(crate) use lease::{AcquireArgs, HeldArgs, LeaseArgs, LeaseCommand, LeaseName};
pub(crate) use manual::ManualArgs;
pub(crate) use plan::{
    AbortArgs, ApplyArgs, ApplyChange, CopiesArgs, CopyRateArgs, DoctorArgs, ForceArgs, Joins,
    LeaveArgs, PauseArgs, PlanArgs, PlanChange, ResumeArgs, TopArgs, WeightArgs, ZoneArgs,
};
pub(crate) use transact::TransactArgs;

pub(crate) use parse::parse;
pub(crate) use secret::{NewTokenArgs, SecretArgs, SecretCommand, TokenArgs, TokenCommand};
pub(crate) use siblings::{ExplainArgs, MergeKind, ResolveArgs, SiblingsArgs, SiblingsCommand};
pub(crate) use ttl::{ExpireArgs, PersistArgs, RenewArgs};
pub(crate) use typed::{
    CounterArgs, CounterCommand, MapArgs, MapCommand, ScoreArgs, SetArgs, SetCommand, SortedArgs,
    SortedCommand, TypedReadArgs, TypedWriteArgs,
};
pub(crate) use watch::WatchArgs;

/// The endpoint that commands connect to unless they are given another.
pub(crate) const DEFAULT_ENDPOINT: &str = "127.0.0.1:7400";

/// The whole command line.
#[derive(Debug, Parser)]
#[command(
    name = "ringdove",
    version,
    long_version = help::LONG_VERSION.as_str(),
    about = "A leaderless key-value store that keeps concurrent updates and explains them",
    long_about = help::DESCRIPTION,
    after_help = help::manual_text(),
    styles = styles(),
    subcommand_required = true,
    arg_required_else_help = true,
    max_term_width = 100,
    disable_help_subcommand = false
)]
pub struct Cli {
    /// The flags of every command.
    #[command(flatten)]
    pub(crate) common: Common,
    /// The command.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Flags that every command takes.
#[derive(Debug, Clone, Args)]
pub(crate) struct Common {
    /// The node to ask, HOST:PORT; any node will do. Several, with commas, are tried in order.
    /// If the default fails, commands on keys try RINGDOVE_SEEDS
    #[arg(
        long,
        global = true,
        value_name = "H:P,…",
        env = "RINGDOVE_ENDPOINT",
        hide_env = true,
        value_delimiter = ',',
        default_value = DEFAULT_ENDPOINT,
        help_heading = "Everywhere"
    )]
    pub endpoint: Vec<String>,
    /// Text for people, or JSON for programs (errors too)
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        value_name = "table|json",
        hide_possible_values = true,
        env = "RINGDOVE_OUTPUT",
        hide_env = true,
        default_value = "table",
        help_heading = "Everywhere"
    )]
    pub output: Format,
    /// How long to wait for a connection, and then for an answer [default: 3s and 5s]. A write
    /// without an answer has an unknown outcome. A ring change may take 22 s in any case
    #[arg(
        long,
        global = true,
        value_name = "TIME",
        env = "RINGDOVE_TIMEOUT",
        hide_env = true,
        value_parser = positive_duration,
        help_heading = "Everywhere"
    )]
    pub timeout: Option<Duration>,
    /// Multiplies the deadlines that no argument states. For tests
    #[arg(long, global = true, hide = true, env = "RINGDOVE_TIMEOUT_FACTOR", default_value = "1")]
    pub timeout_factor: TimeoutFactor,
    /// The name of this client; stored with each value that it writes
    #[arg(
        long,
        global = true,
        value_name = "NAME",
        env = "RINGDOVE_WRITER",
        hide_env = true,
        default_value = "cli",
        value_parser = writer_name,
        help_heading = "Everywhere"
    )]
    pub writer: String,
    /// File with the secret of the cluster: `start` makes a member by it, and all other commands
    /// may do everything
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "RINGDOVE_SECRET_FILE",
        hide_env = true,
        help_heading = "Everywhere"
    )]
    pub secret_file: Option<PathBuf>,
    /// File with a token for a cluster that has a secret; RINGDOVE_TOKEN can have the token itself
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "RINGDOVE_TOKEN_FILE",
        hide_env = true,
        help_heading = "Everywhere"
    )]
    pub token_file: Option<PathBuf>,
    /// Whether no credentials are sent, whatever the environment says. The nodes of the demo have
    /// no secret.
    #[arg(skip)]
    pub without_credentials: bool,
    /// The addresses in `RINGDOVE_SEEDS`, unless an endpoint was named.
    #[arg(skip)]
    pub seeds: Vec<String>,
    /// Whether the seeds are tried after the default endpoint. Otherwise they are only advised.
    #[arg(skip)]
    pub tries_seeds: bool,
    /// Whether the command leaves a default node that is cut off before it asks anything.
    #[arg(skip)]
    pub seeks_majority: bool,
}

/// How answers are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Plain aligned text.
    Table,
    /// One JSON document per command.
    Json,
}

/// Everything that `ringdove` can do. Each command also needs a place in a group of `help.rs`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a whole cluster in this process, to split, heal and kill its nodes
    Demo(DemoArgs),
    /// Run a node, which also serves the console, Redis clients and HTTP
    Start(StartArgs),
    /// Read a key: prints its value and nothing else
    Get(GetArgs),
    /// Write a key
    Put(PutArgs),
    /// Delete a key
    Delete(DeleteArgs),
    /// Give a key a new TTL, without writing its value again
    Expire(ExpireArgs),
    /// Remove the TTL of a key, so that it never expires
    Persist(PersistArgs),
    /// Hold a lock that ends by itself, or run a command under one
    Lease(LeaseArgs),
    /// Print the changes of a key, or of all keys with a prefix, as they happen
    Watch(WatchArgs),
    /// Add to and read counters, which count every increment
    Counter(CounterArgs),
    /// Write and read maps, whose fields merge
    Map(MapArgs),
    /// Write and read sets, whose members merge
    Set(SetArgs),
    /// Write and read sorted sets, which order their members by score
    Sorted(SortedArgs),
    /// List keys, sorted
    Keys(KeysArgs),
    /// List, show and resolve conflicting values
    Siblings(SiblingsArgs),
    /// Show who wrote the values of a key, and why they conflict
    Explain(ExplainArgs),
    /// Test, read and write several keys of a serial bucket at once
    Transact(TransactArgs),
    /// List the versions of a key, in a bucket that keeps history
    History(HistoryArgs),
    /// Give keys the contents that they had at an earlier time
    Revert(RevertArgs),
    /// Set the default levels, options, TTL and history of buckets
    Bucket(PolicyArgs),
    /// Show the state of the cluster
    Status(StatusArgs),
    /// Serve the browser console on this machine, with your credentials
    #[cfg(feature = "http")]
    Console(ConsoleArgs),
    /// List the members and their states
    Members(MembersArgs),
    /// Show how much of the key space each member has
    Ring(RingArgs),
    /// List problems, with their causes and remedies
    Doctor(DoctorArgs),
    /// Show the hottest keys and the slowest recent requests
    Top(TopArgs),
    /// Preview a ring change: shares, copies, risks
    Plan(PlanArgs),
    /// Change the ring: remove or replace members, set weights and zones
    Apply(ApplyArgs),
    /// Pause rebalancing
    Pause(PauseArgs),
    /// Resume rebalancing
    Resume(ResumeArgs),
    /// Show or limit how fast members copy data
    CopyRate(CopyRateArgs),
    /// Cancel pending ring changes
    Abort(AbortArgs),
    /// Last resort: continue without a majority that is gone for good
    ForceEpoch(ForceArgs),
    /// Measure reads and writes, with percentiles
    Bench(BenchArgs),
    /// Make the secret that protects a cluster
    Secret(SecretArgs),
    /// Make tokens, which say what clients may do
    Token(TokenArgs),
    /// Copy the data directory of a node, running or not
    Backup(BackupArgs),
    /// Check a backup or a data directory
    Verify(VerifyArgs),
    /// Put a backup into a new data directory
    Restore(RestoreArgs),
    /// Write man pages and shell completions into a directory
    Manual(ManualArgs),
    /// Dump a file of a node's log
    Inspect(InspectArgs),
    /// Print all keys with their values, a line of JSON each
    Export(ExportArgs),
    /// Load an export, a running Redis, or a lone node's data or backup
    Import(ImportArgs),
}

impl Command {
    /// Whether any member gives the same answer. Health checks rely on it that the other commands
    /// fail when their own node is down.
    fn is_about_keys(&self) -> bool {
        use Command::*;
        match self {
            Get(_) | Put(_) | Delete(_) | Expire(_) | Persist(_) | Lease(_) | Watch(_)
            | Counter(_) | Map(_) | Set(_) | Sorted(_) | Keys(_) | Siblings(_) | Explain(_)
            | Transact(_) | History(_) | Revert(_) | Bucket(_) | Export(_) | Import(_) => true,
            Demo(_) | Start(_) | Status(_) | Console(_) | Members(_) | Ring(_) | Doctor(_)
            | Top(_) | Plan(_) | Apply(_) | Pause(_) | Resume(_) | CopyRate(_) | Abort(_)
            | ForceEpoch(_) | Bench(_) | Secret(_) | Token(_) | Backup(_) | Verify(_)
            | Restore(_) | Manual(_) | Inspect(_) => false,
        }
    }

    /// Whether a node that is cut off answers the command from what it knows, or refuses it in a way
    /// at which the client does not fail over.
    fn needs_connected_node(&self) -> bool {
        matches!(self, Command::Explain(_) | Command::Siblings(_) | Command::Bucket(_))
    }
}

/// Parses a boolean flag or its variable. A script that fills `--flag=$VALUE` with nothing leaves the
/// switch off.
fn switch(text: &str) -> Result<bool, String> {
    if text.trim().is_empty() { Ok(false) } else { ringdove_protocol::switch::parse(text) }
}

fn positive_duration(text: &str) -> Result<Duration, String> {
    crate::render::words::parse_time_span(text)
}

/// Parses a time of the past to milliseconds since 1970.
fn moment(text: &str) -> Result<u64, String> {
    crate::render::words::parse_moment(text, self::expiry::now_ms())
}

fn writer_name(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() > 64 || text.contains(char::is_control) {
        return Err("a writer's name needs 1 to 64 bytes, without control characters".to_owned());
    }
    Ok(text.to_owned())
}

fn styles() -> Styles {
    Styles::styled()
        .header(Style::new().bold())
        .usage(Style::new().bold())
        .literal(AnsiColor::Cyan.on_default())
        .placeholder(Style::new().dimmed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn walk(command: &clap::Command, see: &mut impl FnMut(&clap::Command)) {
        see(command);
        command.get_subcommands().for_each(|sub| walk(sub, see));
    }

    #[test]
    fn arguments_may_be_as_large_as_the_manual_states() {
        let accepts = |line: String| Cli::try_parse_from(line.split(' ')).is_ok();
        let with_writer = |len| accepts(format!("ringdove put k v --writer {}", "w".repeat(len)));
        let with_copies = |count| accepts(format!("ringdove start --copies {count}"));
        let manual = include_str!("../../docs/limits.md");
        let number_before = |words: &str| -> usize {
            let (front, _) = manual.split_once(words).expect("limits.md states the limit");
            front.rsplit(' ').next().and_then(|it| it.parse().ok()).expect("a number")
        };
        let longest = number_before(" on the command line |");
        assert_eq!([longest, longest + 1].map(with_writer), [true, false]);
        let most = number_before(" for a new cluster;");
        assert_eq!([0, 1, most, most + 1].map(with_copies), [false, true, true, false]);
    }

    /// Flags that are meant for a single call. A variable that stays set would apply them to later
    /// calls, too.
    const ONE_CALL: &[&str] = &[
        "after",
        "all",
        "all_buckets",
        "as_siblings",
        "at",
        "base",
        "blind",
        "buckets",
        "conditions",
        "conflicts",
        "context",
        "copy_keys",
        "coordinator",
        "count",
        "cursor",
        "cursor_file",
        "delete",
        "detach",
        "dry_run",
        "duration",
        "edit",
        "edited",
        "end",
        "expires",
        "first",
        "floor",
        "format",
        "from",
        "from_line",
        "get",
        "grace",
        "history",
        "holder",
        "if_absent",
        "if_present",
        "if_value",
        "if_version",
        "into",
        "is_final",
        "keep_id",
        "key_base64",
        "left",
        "lines",
        "lost",
        "max",
        "member",
        "merge",
        "min",
        "most",
        "no_available",
        "no_events",
        "no_history",
        "no_local",
        "no_strict",
        "no_ttl",
        "only",
        "others_are_gone",
        "trust_clocks",
        "past",
        "pick",
        "plan",
        "policy_available",
        "policy_events",
        "policy_local",
        "policy_read_level",
        "policy_strict",
        "policy_write_level",
        "prefix",
        "purge",
        "put",
        "rejoin",
        "replace",
        "restored",
        "retry",
        "reverse",
        "role",
        "salvage",
        "seen",
        "since",
        "skip",
        "skip_existing",
        "skip_header",
        "start",
        "to",
        "ttl",
        "unsorted",
        "until",
        "value",
        "verify",
        "wait",
        "with_version",
        "only_context",
        "yes",
    ];

    #[test]
    fn flags_have_environment_variables_but_for_what_is_meant_for_one_call() {
        walk(&Cli::command(), &mut |command| {
            for arg in command.get_arguments().filter(|arg| !arg.is_positional()) {
                let (name, id) = (command.get_name(), arg.get_id().as_str());
                if matches!(id, "help" | "version") {
                    continue;
                }
                let env = arg.get_env().and_then(|env| env.to_str()).unwrap_or_default();
                if ONE_CALL.contains(&id) {
                    assert_eq!(env, "", "{name} --{id} is meant for one call");
                    continue;
                }
                assert!(env.starts_with("RINGDOVE_"), "{name} --{id}");
                // A variable that is set, even to "no", would count as a conflict with another
                // flag.
                assert!(command.get_arg_conflicts_with(arg).is_empty(), "{name} --{id}");
                if arg.get_value_parser().type_id() == std::any::TypeId::of::<bool>() {
                    let parsed = |word| {
                        let alone =
                            clap::Arg::new("it").value_parser(arg.get_value_parser().clone());
                        let matches =
                            clap::Command::new("").arg(alone).try_get_matches_from(["", word]);
                        matches.ok().map(|matches| matches.get_flag("it"))
                    };
                    let words = ["No\r", " ON", "never"];
                    assert_eq!(words.map(parsed), [Some(false), Some(true), None], "{env}");
                }
            }
        });
    }

    #[test]
    fn every_command_teaches_by_example_and_documents_its_flags() {
        walk(&Cli::command(), &mut |command| {
            let name = command.get_name();
            let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(examples.contains("  ringdove "), "{name} has no example");
            for line in examples.lines() {
                assert!(line.chars().count() <= 100, "{name}: this is broken in two: {line}");
                let is_table = line.trim_end().contains("  ");
                assert!(
                    !is_table || line.starts_with(' '),
                    "{name}: this runs into the next: {line}"
                );
            }
            for arg in command.get_arguments() {
                assert!(arg.get_help().is_some(), "{name} {} has no help", arg.get_id());
            }
        });
    }

    #[test]
    fn the_examples_parse() {
        walk(&Cli::command(), &mut |command| {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for line in help.lines().filter(|line| line.starts_with("  ringdove ")) {
                // Two spaces separate the command from its explanation.
                let typed = line.trim().split("  ").next().unwrap_or_default();
                // What the shell would handle is not an argument.
                let end = [" <", " >", " |"].iter().filter_map(|sign| typed.find(sign)).min();
                let typed = end.map_or(typed, |end| &typed[..end]);
                let words = crate::cli::words::split(typed).expect("balanced quotes");
                if let Err(error) = Cli::try_parse_from(&words) {
                    panic!("{typed}: {error}");
                }
            }
        });
    }

    #[test]
    fn the_table_is_sound() {
        Cli::command().debug_assert();
    }
}
