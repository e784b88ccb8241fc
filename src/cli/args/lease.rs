//! The arguments of `lease`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};
use ringdove_protocol::wire::NAME_BYTES_MAX;

use super::{BucketArgs, KeyEncoding, positive_duration};
use crate::render::words::{parse_duration, parse_time_span};

const EXAMPLES: &str = "\
Examples:
  ringdove lease run backup -- ./backup.sh   runs on at most one machine at a time
  ringdove lease acquire backup --ttl 5m     prints the fencing number
  ringdove lease renew backup 1000000007 --ttl 5m
  ringdove lease release backup 1000000007
  ringdove lease inspect backup

A lease is a lock that ends by itself unless it is renewed. Each acquisition gets a higher fencing
number than all before it. Pass that number to the resource that the lease protects, and let the
resource refuse lower numbers than it has seen: then a holder that was paused can do no harm.

Every command needs a majority of the replicas of the lease's key.";

/// The arguments of `lease`.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub(crate) struct LeaseArgs {
    #[command(subcommand)]
    pub command: LeaseCommand,
}

/// What `lease` can do.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum LeaseCommand {
    /// Hold a lease while a command runs, and stop the command if the lease is lost
    #[command(
        after_help = RUN_EXAMPLES,
        override_usage = "ringdove lease run [OPTIONS] <NAME> -- <COMMAND>..."
    )]
    Run(RunArgs),
    /// Take a lease, and print its fencing number
    #[command(after_help = "\
Examples:
  ringdove lease acquire backup --ttl 5m
  ringdove lease acquire backup --wait 1m   waits for its holder

If the lease is held, the command names the holder and exits with 9. Nothing renews the lease: use
`lease renew`, or `lease run`. `valid_ms` of -o json says how long you may rely on it.")]
    Acquire(AcquireArgs),
    /// Let a lease last for another TTL
    #[command(after_help = "\
Examples:
  ringdove lease renew backup 1000000007 --ttl 5m

If the lease has ended or has another fencing number, the command exits with 9.")]
    Renew {
        #[command(flatten)]
        held: HeldArgs,
        #[command(flatten)]
        ttl: LeaseTtl,
    },
    /// End a lease
    #[command(after_help = "\
Examples:
  ringdove lease release backup 1000000007

If the lease has ended or has another fencing number, the command exits with 9.")]
    Release(HeldArgs),
    /// Show the holder of a lease, its fencing number and the time that is left
    #[command(after_help = "\
Examples:
  ringdove lease inspect backup
  ringdove lease inspect backup -o json

If the lease is free, the command exits with 3.")]
    Inspect(LeaseName),
}

/// Names one lease.
#[derive(Debug, Clone, Args)]
pub(crate) struct LeaseName {
    /// The name of the lease, which is a key of its bucket
    #[arg(value_name = "NAME")]
    pub name: OsString,
    #[command(flatten)]
    pub encoding: KeyEncoding,
    #[command(flatten)]
    pub bucket: BucketArgs,
}

/// Names one acquisition of a lease.
#[derive(Debug, Clone, Args)]
pub(crate) struct HeldArgs {
    #[command(flatten)]
    pub lease: LeaseName,
    /// The fencing number that `lease acquire` printed
    #[arg(value_name = "FENCE")]
    pub fence: u64,
}

/// How long a lease lasts.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct LeaseTtl {
    /// How long the lease lasts without a renewal
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = positive_duration)]
    pub ttl: Duration,
}

/// The arguments of `lease acquire`.
#[derive(Debug, Clone, Args)]
pub(crate) struct AcquireArgs {
    #[command(flatten)]
    pub lease: LeaseName,
    #[command(flatten)]
    pub ttl: LeaseTtl,
    /// The name that `lease inspect` shows. Holders with one name exclude each other, too
    /// [default: HOST:PID]
    #[arg(long, value_name = "NAME", value_parser = holder_name)]
    pub holder: Option<String>,
    /// Wait this long for a lease that is held, or for nodes that are unreachable
    #[arg(long, value_name = "TIME|forever", value_parser = wait_time)]
    pub wait: Option<Duration>,
}

const RUN_EXAMPLES: &str = "\
Examples:
  ringdove lease run backup -- ./backup.sh               exits with 9 if the lease is held
  ringdove lease run leader --wait forever -- ./server   a standby that takes over
  ringdove lease run report -- sh -c 'report --fence $RINGDOVE_FENCE'

The command finds the fencing number in RINGDOVE_FENCE. It keeps the terminal and the standard
streams, and gets the signals HUP, INT, QUIT, TERM, USR1 and USR2 that are sent to ringdove. When it
ends, processes that it has left behind get 5s (or --grace) to finish, and are then stopped. Then
the lease is released, and ringdove exits with the command's exit code.

If the lease cannot be renewed, the command and all its descendants get SIGTERM, and then SIGKILL
when 90 % of the TTL has passed. Then ringdove exits with 10. A watchdog process does this also if
ringdove itself is killed or suspended. If the lease is found to be gone, SIGKILL comes at once.";

/// The arguments of `lease run`.
#[derive(Debug, Clone, Args)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux has the command"))]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub acquire: AcquireArgs,
    /// The time between SIGTERM and SIGKILL, at most half of the TTL [default: a fifth of the TTL]
    #[arg(long, value_name = "TIME", value_parser = grace_period)]
    pub grace: Option<Duration>,
    /// The program and its arguments, after --
    #[arg(value_name = "COMMAND", last = true, required = true)]
    pub command: Vec<OsString>,
}

fn holder_name(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() > NAME_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!(
            "a name needs 1 to {NAME_BYTES_MAX} bytes, without control characters"
        ));
    }
    Ok(text.to_owned())
}

fn wait_time(text: &str) -> Result<Duration, String> {
    if text == "forever" {
        return Ok(Duration::MAX);
    }
    parse_time_span(text).map_err(|error| format!("{error}, or write forever"))
}

fn grace_period(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|error| format!("{error}; write it like 0s, 500ms or 5s"))
}
