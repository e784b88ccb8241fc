//! The arguments of `transact`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args};

use super::serial::HEADING;

/// The arguments of `transact`. Each flag can be repeated, and one with two values has them in turn.
#[derive(Debug, Clone, Args)]
#[command(
    group = ArgGroup::new("parts").required(true).multiple(true),
    override_usage = "ringdove transact [OPTIONS] --bucket <NAME>",
    after_help = "\
The gets come first, then the puts, then the deletes. All take effect together, or none does.

Example:
  ringdove transact -b serial:bank --if-value ann 10 --if-absent bob --put ann 3 --put bob 7"
)]
pub(crate) struct TransactArgs {
    /// The serial bucket of the keys, such as serial:bank
    #[arg(short, long, value_name = "NAME", env = "RINGDOVE_BUCKET", hide_env = true)]
    pub bucket: String,
    /// Print this key and its value
    #[arg(long, value_name = "KEY", group = "parts")]
    pub get: Vec<OsString>,
    /// Write this value
    #[arg(long, num_args = 2, value_names = ["KEY", "VALUE"], allow_hyphen_values = true, group = "parts")]
    pub put: Vec<OsString>,
    /// Delete this key
    #[arg(long, value_name = "KEY", group = "parts")]
    pub delete: Vec<OsString>,
    /// Let the written values expire after this time, such as 30s or 12h
    #[arg(long, value_name = "DURATION", value_parser = crate::render::words::parse_ttl, requires = "put")]
    pub ttl: Option<Duration>,
    /// Only if this key does not exist
    #[arg(long, value_name = "KEY", group = "parts", help_heading = HEADING)]
    pub if_absent: Vec<OsString>,
    /// Only if this key exists
    #[arg(long, value_name = "KEY", group = "parts", help_heading = HEADING)]
    pub if_present: Vec<OsString>,
    /// Only if this key has this value
    #[arg(long, num_args = 2, value_names = ["KEY", "VALUE"], allow_hyphen_values = true, group = "parts", help_heading = HEADING)]
    pub if_value: Vec<OsString>,
    /// Only if this key has this version, which `get --with-version` prints
    #[arg(long, num_args = 2, value_names = ["KEY", "VERSION"], group = "parts", help_heading = HEADING)]
    pub if_version: Vec<OsString>,
}
