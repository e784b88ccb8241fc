//! The flags of `bench`.

use std::time::Duration;

use clap::Args;

use super::{OptionArgs, ReadArgs, WriteArgs, positive_duration, switch};

const BENCH_EXAMPLES: &str = "\
Examples:
  ringdove bench
  ringdove bench --connections 8 --in-flight 32 --read-share 0.9 --seconds 30
  ringdove bench --value-bytes 4096 -w all -o json
  ringdove bench --rate 5000 --warm 5 --seconds 60 --zipf

Without --rate, each connection keeps --in-flight requests open, and sends the next one when one
is answered. With --rate, requests are due at fixed times, and latency counts from then: a slow
answer delays no later request. Each connection is a client of the Rust library, which also
connects to the replicas of its keys.
The keys stay in the bucket (`bench` by default).";

/// The arguments of `bench`.
#[derive(Debug, Clone, Args)]
#[command(after_help = BENCH_EXAMPLES)]
pub(crate) struct BenchArgs {
    /// Number of connections, spread over the nodes; each node has at least one
    #[arg(
        long,
        value_name = "N",
        env = "RINGDOVE_BENCH_CONNECTIONS",
        hide_env = true,
        default_value_t = 4,
        value_parser = clap::value_parser!(u16).range(1..=1024)
    )]
    pub connections: u16,
    /// Number of open requests per connection, without --rate
    #[arg(
        long,
        value_name = "N",
        env = "RINGDOVE_BENCH_IN_FLIGHT",
        hide_env = true,
        default_value_t = 16,
        value_parser = clap::value_parser!(u16).range(1..=256)
    )]
    pub in_flight: u16,
    /// Share of reads among the requests, from 0 to 1
    #[arg(
        long,
        value_name = "SHARE",
        env = "RINGDOVE_BENCH_READ_SHARE",
        hide_env = true,
        default_value_t = 0.5,
        value_parser = share
    )]
    pub read_share: f64,
    /// Size of a value in bytes
    #[arg(
        long,
        value_name = "BYTES",
        env = "RINGDOVE_BENCH_VALUE_BYTES",
        hide_env = true,
        default_value_t = 100,
        value_parser = value_size
    )]
    pub value_bytes: u32,
    /// Number of different keys, chosen evenly unless --zipf is given
    #[arg(
        long,
        value_name = "N",
        env = "RINGDOVE_BENCH_KEYS",
        hide_env = true,
        default_value_t = 10_000,
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    pub keys: u64,
    /// Choose the first keys more often: the K-th with a probability proportional to 1/K^THETA
    /// [without a value: 0.99]
    #[arg(
        long,
        value_name = "THETA",
        env = "RINGDOVE_BENCH_ZIPF",
        hide_env = true,
        num_args = 0..=1,
        default_missing_value = "0.99",
        value_parser = theta
    )]
    pub zipf: Option<f64>,
    /// Send this many requests per second in all, whatever the answers do
    #[arg(
        long,
        value_name = "N",
        env = "RINGDOVE_BENCH_RATE",
        hide_env = true,
        value_parser = clap::value_parser!(u64).range(1..=100_000_000)
    )]
    pub rate: Option<u64>,
    /// Seconds before the measurement in which requests are sent and not counted
    #[arg(
        long,
        value_name = "SECONDS",
        env = "RINGDOVE_BENCH_WARM",
        hide_env = true,
        default_value = "0",
        value_parser = warm
    )]
    pub warm: Duration,
    /// Send all requests to the nodes of --endpoint, not to the replicas of each key
    #[arg(
        long,
        env = "RINGDOVE_BENCH_ENDPOINTS_ONLY",
        hide_env = true,
        value_parser = switch
    )]
    pub endpoints_only: bool,
    /// Duration in seconds
    #[arg(
        long,
        value_name = "SECONDS",
        env = "RINGDOVE_BENCH_SECONDS",
        hide_env = true,
        default_value = "10",
        value_parser = seconds
    )]
    pub seconds: Duration,
    /// Seed for the choice of keys; the same seed gives the same keys
    #[arg(
        long,
        value_name = "SEED",
        env = "RINGDOVE_BENCH_SEED",
        hide_env = true,
        default_value_t = 1
    )]
    pub seed: u64,
    /// Bucket to use
    #[arg(
        short,
        long,
        value_name = "NAME",
        env = "RINGDOVE_BENCH_BUCKET",
        hide_env = true,
        default_value = "bench"
    )]
    pub bucket: String,
    #[command(flatten)]
    pub read: ReadArgs,
    #[command(flatten)]
    pub write: WriteArgs,
    #[command(flatten)]
    pub options: OptionArgs,
}

fn share(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err("a number from 0 (only writes) to 1 (only reads) is needed".to_owned()),
    }
}

fn theta(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(theta) if (0.0..=100.0).contains(&theta) => Ok(theta),
        _ => Err("a number from 0 (all keys alike) to 100 (nearly always the first) is needed"
            .to_owned()),
    }
}

fn warm(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(0.0) => Ok(Duration::ZERO),
        _ => seconds(text),
    }
}

fn seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds > 0.0 && seconds <= 86_400.0 => Ok(Duration::from_secs_f64(seconds)),
        Ok(_) => Err("more than 0 and at most 86400 seconds are needed".to_owned()),
        Err(_) => positive_duration(text),
    }
}

fn value_size(text: &str) -> Result<u32, String> {
    let bytes = crate::cli::units::size_argument(text)?;
    let most = ringdove_protocol::key::VALUE_BYTES_MAX as u32;
    let fitting = u32::try_from(bytes).ok().filter(|bytes| *bytes <= most);
    fitting.ok_or_else(|| format!("a value has at most {most} bytes"))
}
