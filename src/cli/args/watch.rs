//! The arguments of `watch`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use ringdove_protocol::wire::{FeedCursor, Version};

use super::{BucketArgs, KeyEncoding, OptionArgs, ReadArgs, positive_duration};

const EXAMPLES: &str = "\
Examples:
  ringdove watch config                                its state now, and after each change
  ringdove watch config --since 8c1d0f6b2a9e4d73 -n 1  waits until it has another version
  ringdove watch --prefix cart/                        the keys that change from now on
  ringdove watch --prefix '' -b carts --conflicts      new conflicts in a whole bucket
  ringdove watch --prefix cart/ --cursor-file carts    continues where it stopped

For one key, each line has the version, one of the words value, conflict, absent, map, set,
sorted and list, and the values, with tabs between them. States in between may be skipped; the last
is not.

With --prefix, a line is `changed` or `conflict`, a tab and a key. It says only that the key should
be read again, and may be repeated. The line `started` says that all later changes will be printed,
and `reset` that some may have been missed. To mirror the keys, list them after either line.

Keys and values that do not fit on a line are escaped; -o json prints them exactly. The command
waits for a cluster that does not run yet, and goes on through failures of nodes. With both --count
and --for, it exits with 9 if the time ends first.";

/// The arguments of `watch`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = EXAMPLES,
    override_usage = "ringdove watch [OPTIONS] <KEY>\n       \
                      ringdove watch [OPTIONS] --prefix <PREFIX>"
)]
pub(crate) struct WatchArgs {
    /// The key, 1 byte to 4 KiB
    #[arg(
        value_name = "KEY",
        required_unless_present = "prefix",
        conflicts_with_all = ["prefix", "cursor", "cursor_file", "conflicts", "all_buckets"]
    )]
    pub key: Option<OsString>,
    #[command(flatten)]
    pub encoding: KeyEncoding,
    #[command(flatten)]
    pub bucket: BucketArgs,
    #[command(flatten)]
    pub level: ReadArgs,
    #[command(flatten)]
    pub options: OptionArgs,
    /// With KEY: print nothing while the key has this version; `get --with-version` prints one
    #[arg(long, value_name = "VERSION", conflicts_with = "prefix")]
    pub since: Option<Version>,
    /// Watch all keys of the bucket that begin with this; '' is the whole bucket
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<OsString>,
    /// With --prefix: watch all buckets, and print lines of JSON
    #[arg(long)]
    pub all_buckets: bool,
    /// With --prefix: continue from a cursor that an earlier watch printed
    #[arg(long, value_name = "CURSOR", conflicts_with = "cursor_file")]
    pub cursor: Option<FeedCursor>,
    /// With --prefix: continue from the cursor in this file if it exists, and keep it up to date
    #[arg(long, value_name = "FILE")]
    pub cursor_file: Option<PathBuf>,
    /// With --prefix: only keys that have conflicting values after the change
    #[arg(long)]
    pub conflicts: bool,
    /// End after this many events. The first state of a key counts, and so does a reset
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// End after this time
    #[arg(long = "for", value_name = "TIME", value_parser = positive_duration)]
    pub duration: Option<Duration>,
}

/// The message for a flag of `watch` that the feed would have to ignore, because it has no levels.
pub(super) fn ignored_by_feed(matches: &ArgMatches) -> Option<String> {
    let is_typed = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    let flag = ["read_level", "local", "available"].into_iter().find(|flag| is_typed(flag));
    let flag = flag.filter(|_| is_typed("prefix"))?.replace('_', "-");
    Some(format!("--{flag} has no effect with --prefix"))
}
