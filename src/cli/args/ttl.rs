//! The arguments of the commands that change the TTL of a key.

use std::time::Duration;

use clap::Args;
use ringdove_protocol::wire::Conditions;

use super::{KeyArgs, OptionArgs, ReadArgs, WriteArgs};
use crate::render::parse_conditions;
use crate::render::words::{parse_time, parse_ttl};

/// The arguments that `expire` and `persist` share.
#[derive(Debug, Clone, Args)]
pub(crate) struct RenewArgs {
    #[command(flatten)]
    pub key: KeyArgs,
    #[command(flatten)]
    pub read: ReadArgs,
    #[command(flatten)]
    pub level: WriteArgs,
    #[command(flatten)]
    pub options: OptionArgs,
    /// Change the TTL only if the key has none (no-ttl), has one (has-ttl), or would then expire
    /// later or earlier. Separate several with commas; nx, xx, gt and lt work as in Redis
    #[arg(long = "if", value_name = "CONDITION", value_parser = parse_conditions)]
    pub conditions: Option<Conditions>,
    /// Change only the values that this context covers; `get -o json` and `put -o json` print one
    #[arg(long, value_name = "CONTEXT")]
    pub context: Option<String>,
}

const EXPIRE_EXAMPLES: &str = "\
Examples:
  ringdove expire session/ann 30m                         gone 30 minutes from now
  ringdove expire session/ann --at 2040-01-31T12:00:00Z
  ringdove expire session/ann 30m --if later              never shortens the TTL
  ringdove expire session/ann 30m --if no-ttl             only if it would never expire

The new TTL applies to all values of the key. They are not written again, so expire never undoes a
concurrent put or delete. If the key has no value, the command exits with 3. If a condition does not
hold, it exits with 9. `ringdove persist` removes a TTL.";

/// The arguments of `expire`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = EXPIRE_EXAMPLES,
    override_usage = "ringdove expire [OPTIONS] <KEY> <TTL>\n       \
                      ringdove expire [OPTIONS] <KEY> --at <TIME>"
)]
pub(crate) struct ExpireArgs {
    #[command(flatten)]
    pub renew: RenewArgs,
    /// How long the key lives from now on, by the clocks of the nodes: 90s, 10m, 30days
    #[arg(
        value_name = "TTL",
        value_parser = parse_ttl,
        required_unless_present = "at",
        conflicts_with = "at"
    )]
    pub ttl: Option<Duration>,
    /// When the key expires, as a future time in RFC 3339: 2040-01-31T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = deadline)]
    pub at: Option<u64>,
}

const PERSIST_EXAMPLES: &str = "\
Examples:
  ringdove persist session/ann
  ringdove persist session/ann --if has-ttl   exits with 9 if there was no TTL to remove

Afterwards no value of the key expires. If the key has no value, the command exits with 3.";

/// The arguments of `persist`.
#[derive(Debug, Clone, Args)]
#[command(after_help = PERSIST_EXAMPLES, override_usage = "ringdove persist [OPTIONS] <KEY>")]
pub(crate) struct PersistArgs {
    #[command(flatten)]
    pub renew: RenewArgs,
}

/// Parses a time to milliseconds since 1970.
fn deadline(text: &str) -> Result<u64, String> {
    // A time that overflows is read as the largest one.
    let at = parse_time(text).filter(|at| *at < u64::MAX);
    at.ok_or_else(|| "write a time with its zone, like 2040-01-31T12:00:00Z".to_owned())
}
