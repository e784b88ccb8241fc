//! The arguments of the commands about conflicts: `siblings` and `explain`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::data::{BucketArgs, KeyArgs, KeyEncoding, OptionArgs, ReadArgs, WriteArgs};
use crate::render::words::parse_ttl;

const SIBLINGS_EXAMPLES: &str = "\
Examples:
  ringdove siblings list                          keys with conflicting values
  ringdove siblings show cart/ann                 the values, and the ways to merge them
  ringdove siblings resolve cart/ann --merge json-union
  ringdove siblings resolve cart/ann --edit       merge them by hand
  ringdove siblings resolve cart/ann --value '[\"tea\",\"milk\"]'

Concurrent writes with --context, and writes on two sides of a network split, are kept as siblings
until one write replaces them. `ringdove explain KEY` shows how the conflict arose.";

/// The arguments of `siblings`.
#[derive(Debug, Clone, Args)]
#[command(after_help = SIBLINGS_EXAMPLES, arg_required_else_help = true)]
pub(crate) struct SiblingsArgs {
    #[command(subcommand)]
    pub command: SiblingsCommand,
}

/// The commands about siblings.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SiblingsCommand {
    /// Keys with conflicting values
    #[command(after_help = "\
Examples:
  ringdove siblings list
  ringdove siblings list -b carts --limit 10 -o json

A conflict may be known to one member only. If members do not answer, or are still catching up after
a split or a restart, the command names them. If some keys lack a quorum, it exits with 5.")]
    List {
        /// Only keys in this bucket
        #[arg(short, long, value_name = "NAME", env = "RINGDOVE_BUCKET", hide_env = true)]
        bucket: Option<String>,
        /// List at most this many
        #[arg(
            long,
            value_name = "N",
            env = "RINGDOVE_LIMIT",
            hide_env = true,
            default_value_t = 100,
            value_parser = clap::value_parser!(u32).range(1..=100_000)
        )]
        limit: u32,
        /// If too few replicas are reachable, go on with those that are
        #[arg(long, env = "RINGDOVE_AVAILABLE", hide_env = true, value_parser = super::switch)]
        available: bool,
    },
    /// The conflicting values of one key, numbered
    #[command(
        after_help = "\
Examples:
  ringdove siblings show cart/ann
  ringdove siblings show cart/ann -o json",
        override_usage = "ringdove siblings show [OPTIONS] <KEY>"
    )]
    Show {
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        level: ReadArgs,
        #[command(flatten)]
        options: OptionArgs,
    },
    /// Replace the conflicting values of one key by one value
    #[command(after_help = RESOLVE_EXAMPLES, override_usage = RESOLVE_USAGE)]
    Resolve(ResolveArgs),
}

const RESOLVE_USAGE: &str = "\
ringdove siblings resolve [OPTIONS] <KEY> --pick <N|DOT|latest>
       ringdove siblings resolve [OPTIONS] <KEY> --value <VALUE|->
       ringdove siblings resolve [OPTIONS] <KEY> --merge <json|json-lists|json-union>
       ringdove siblings resolve [OPTIONS] <KEY> --edit
       ringdove siblings resolve [OPTIONS] <KEY> --edited <FILE>
       ringdove siblings resolve [OPTIONS] <--all|--prefix <PREFIX>> <--merge <HOW>|--pick latest>";

const RESOLVE_EXAMPLES: &str = "\
Examples:
  ringdove siblings resolve cart/ann --merge json
  ringdove siblings resolve cart/ann --value '[\"tea\",\"milk\"]'
  ringdove siblings resolve cart/ann --pick DOT --seen DOT,DOT
  ringdove siblings resolve --all --merge json --dry-run
  ringdove siblings resolve --prefix session/ --pick latest
  ringdove siblings resolve cart/ann --value - < merged.json
  ringdove siblings resolve cart/ann --merge json-union
  ringdove siblings resolve cart/ann --edit --base before.txt

It replaces exactly the values that it read. A value that is written meanwhile stays as a sibling,
and the command exits with 4. The numbers of the values change with each write, so the commands that
`siblings show` prints name them by their dots. With --seen they refuse if another value has come.

A picked value keeps its TTL. Any other new value expires when the last of the replaced values would
have, so never if one of them has no TTL. --ttl and --no-ttl choose otherwise.

--merge json is a three-way merge with the common ancestor, from the bucket's history or from
--base. What one side has removed stays removed. Where two sides have changed a field or a place
in a list differently, it names the places, writes nothing and exits with 4.

--merge json-lists is the same, but keeps all that the sides have added to a list.

--merge json-union needs no ancestor. It merges objects member by member, and unites lists. Where
values contradict each other, it names the places, writes nothing and exits with 4.

--edit opens $VISUAL or $EDITOR on the values, with conflict markers as in Git. Nothing is written
if a marker is left, if the file is unchanged or empty, or if the editor fails. The file is kept,
and --edited writes it once it is finished.

json-union and --edit use the common ancestor from --base, or from a node that was down and still
has it (up to 256 bytes). --edit also uses the history. Without an ancestor, nothing counts as
removed.

--all and --prefix count the keys in conflict, and ask. They list the keys that they leave, and then
exit with 4.";

/// The arguments of `siblings resolve`.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("how").required(true).args(["pick", "value", "merge", "edit", "edited"]))]
#[command(group = clap::ArgGroup::new("many").args(["all", "prefix"]).conflicts_with_all(["key", "key_base64", "value", "edit", "edited", "base"]))]
pub(crate) struct ResolveArgs {
    /// The key, 1 byte to 4 KiB
    #[arg(value_name = "KEY", required_unless_present = "many")]
    pub key: Option<OsString>,
    #[command(flatten)]
    pub encoding: KeyEncoding,
    #[command(flatten)]
    pub bucket: BucketArgs,
    /// Resolve every key in conflict: in all buckets, unless -b names one
    #[arg(long)]
    pub all: bool,
    /// Resolve the keys of the bucket that begin with this
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<OsString>,
    /// With --all or --prefix: list what would happen, and write nothing
    #[arg(long, conflicts_with_all = ["key", "yes"])]
    pub dry_run: bool,
    /// With --all or --prefix: do not ask
    #[arg(long, conflicts_with = "key")]
    pub yes: bool,
    #[command(flatten)]
    pub read: ReadArgs,
    #[command(flatten)]
    pub write: WriteArgs,
    #[command(flatten)]
    pub options: OptionArgs,
    /// Keep this value, as `siblings show` names it, or the latest one
    #[arg(long, value_name = "N|DOT|latest")]
    pub pick: Option<String>,
    /// Write nothing if the key has a value other than those with these dots
    #[arg(long, value_name = "DOT,DOT", value_delimiter = ',', conflicts_with = "many")]
    pub seen: Vec<String>,
    /// Write this value instead; `-` reads standard input
    #[arg(long, value_name = "VALUE|-", allow_hyphen_values = true)]
    pub value: Option<OsString>,
    /// Merge JSON values: json, json-lists or json-union
    #[arg(long, value_enum, value_name = "HOW", hide_possible_values = true)]
    pub merge: Option<MergeKind>,
    /// Merge the values by hand, in an editor
    #[arg(long)]
    pub edit: bool,
    /// Write the text in this file, which an earlier --edit left
    #[arg(long, value_name = "FILE")]
    pub edited: Option<PathBuf>,
    /// With --merge or --edit: a file with the common ancestor of the values
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["pick", "value", "edited"]
    )]
    pub base: Option<PathBuf>,
    /// Delete the new value after this time, whatever TTLs the replaced values have
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    pub ttl: Option<Duration>,
    /// Never expire the new value, whatever TTLs the replaced values have
    #[arg(long, conflicts_with = "ttl")]
    pub no_ttl: bool,
}

/// How values are merged automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum MergeKind {
    /// The three-way merge of JSON values.
    Json,
    /// The same, which also keeps different additions to one list.
    JsonLists,
    /// The union of JSON values.
    JsonUnion,
}

const EXPLAIN_EXAMPLES: &str = "\
Examples:
  ringdove explain cart/ann
  ringdove explain cart/ann -o json
  ringdove explain visits                    a counter: what was added through each node
  ringdove explain tags/tea --member green   why a member is present

Shows each value with its writer, the values that the writer had read, and the nodes that have it. A
line in the drawing leads from a value to a later one whose writer had read it. Clock times are for
information only: they decide nothing.

In a bucket that keeps history, it also shows the common ancestor, and what each side has changed.";

/// The arguments of `explain`.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXPLAIN_EXAMPLES, override_usage = "ringdove explain [OPTIONS] <KEY>")]
pub(crate) struct ExplainArgs {
    #[command(flatten)]
    pub key: KeyArgs,
    /// The member of a set or the field of a map to explain [default: up to 20 of them]
    #[arg(long, value_name = "MEMBER", allow_hyphen_values = true)]
    pub member: Option<OsString>,
}
