//! The arguments of `history` and `revert`.

use std::ffi::OsString;

use clap::Args;
use ringdove_protocol::wire::VersionPlace;

use super::data::{BucketArgs, KeyArgs, KeyEncoding, ReadArgs};
use super::keys::PaceArgs;
use super::moment;
use crate::render::parse_versions_cursor;

const HISTORY_EXAMPLES: &str = "\
Examples:
  ringdove bucket set default --history 7d   keeps replaced and deleted values for a week
  ringdove history cart/ann                  its latest 50 writes
  ringdove get cart/ann --at '10m ago'       what it was then
  ringdove history cart/ann --purge          erases its past

Each write is a version: a put, a delete, an increment or a change of the TTL. It is kept until the
bucket's period has passed since it was replaced.

--purge leaves only the versions of the live values. It needs the admin role and every replica.";

/// The arguments of `history`.
#[derive(Debug, Clone, Args)]
#[command(after_help = HISTORY_EXAMPLES, override_usage = "ringdove history [OPTIONS] <KEY>")]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    pub key: KeyArgs,
    #[command(flatten)]
    pub level: ReadArgs,
    /// If too few replicas are reachable for the level, go on with those that are
    #[arg(long, env = "RINGDOVE_AVAILABLE", hide_env = true, value_parser = super::switch)]
    pub available: bool,
    /// List at most this many
    #[arg(long = "limit", value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    pub most: u32,
    /// Continue a list at the cursor that it named
    #[arg(long, value_name = "CURSOR", value_parser = cursor)]
    pub from: Option<VersionPlace>,
    /// Erase the replaced and deleted values of the key for good
    #[arg(long, conflicts_with_all = ["most", "from"])]
    pub purge: bool,
    /// With --purge: do not ask
    #[arg(long, requires = "purge")]
    pub yes: bool,
}

fn cursor(text: &str) -> Result<VersionPlace, &'static str> {
    parse_versions_cursor(text).ok_or("not a cursor that this command printed")
}

const REVERT_EXAMPLES: &str = "\
Examples:
  ringdove revert --to '10m ago' --dry-run        lists what it would change in the bucket `default`
  ringdove revert --to '10m ago'                  shows that, and asks
  ringdove revert cart/ann --to '10m ago'         reverts exactly this key
  ringdove revert --to 2026-03-01T12:00:00Z --until 2026-03-01T12:05:00Z --prefix cart/ -b shop

The keys get the values, members and TTLs that they had, as new writes. Keys that did not exist are
deleted. A key that has changed after --until is left as it is, and so is a lease. A concurrent
write stays as a sibling. What would have expired by now does not come back.

The command can be interrupted and repeated, and a revert can be reverted. It exits with 4 if it has
left keys because they changed later. A lock made with SET NX is an ordinary value, and comes back.";

/// The arguments of `revert`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("key_base64", |flag| flag.requires("key")))]
#[command(after_help = REVERT_EXAMPLES, override_usage = "ringdove revert [OPTIONS] [KEY] --to <TIME>")]
pub(crate) struct RevertArgs {
    /// Only this key [default: all keys of the bucket]
    #[arg(value_name = "KEY", conflicts_with = "prefix")]
    pub key: Option<OsString>,
    #[command(flatten)]
    pub encoding: KeyEncoding,
    /// The time to go back to: RFC 3339, or like '10m ago'
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub to: u64,
    /// Leave the keys alone that have changed after this time [default: now]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub until: Option<u64>,
    /// Only keys that begin with this
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<OsString>,
    #[command(flatten)]
    pub bucket: BucketArgs,
    /// List what would change, and change nothing
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// Do not ask
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub pace: PaceArgs,
}
