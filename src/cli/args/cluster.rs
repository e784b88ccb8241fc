//! The arguments of the commands about nodes and the cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Deserialize;

use super::{positive_duration, switch};

const START_EXAMPLES: &str = "\
Examples:
  ringdove start                                a cluster of one on 127.0.0.1:7400
  ringdove start --listen 127.0.0.1:0           on a port that the system chooses; it is printed
  ringdove start --config ringdove.toml         as a file says

Three peers on one machine, in three terminals:
  export RINGDOVE_SEEDS=127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403     in each
  ringdove start --listen 127.0.0.1:7401 --data d1
  ringdove start --listen 127.0.0.1:7402 --data d2
  ringdove start --listen 127.0.0.1:7403 --data d3

On each of several machines, which are all behind the DNS name `peers`, with a copy of one secret:
  ringdove start --listen '[::]:7400' --advertise HOST --seeds peers --expect 3 --secret-file FILE

A node joins the cluster behind its seeds. If there is none, the nodes of a seed list found one once
all of them answer; with --expect N, any N nodes do. A node without seeds is a cluster of its own.
SIGINT or SIGTERM stops a node gracefully. RINGDOVE_LOG=info (or debug) shows more.

Each setting has an environment variable, too: RINGDOVE_LISTEN, RINGDOVE_DATA and so on. --restored,
--keep-id, --salvage and --rejoin have none, because they are meant for a single start.

The same from a file, with `ringdove start --config FILE`. Names are those of the flags. Flags and
environment variables take precedence over the file:
  listen = \"10.0.0.1:7400\"
  data = \"/var/lib/ringdove\"
  seeds = [\"10.0.0.1:7400\", \"10.0.0.2:7400\", \"10.0.0.3:7400\"]
  secret-file = \"/etc/ringdove.secret\"
  name = \"ann\"
  fronts = [\"native\", \"http\", \"redis\"]
  sync = \"always\"                # or interval (every 100 ms), or os
  [limits]                       # of each shard
  requests = 65_536              # in progress at once; more are refused
  request-bytes = 268_435_456    # their keys and values
  hint-bytes = 1_073_741_824     # hints for down nodes
  key-memory = 8_589_934_592     # the cache of keys";

/// The arguments of `start`. For a field that is `None`, the configuration file or the default
/// applies.
#[derive(Debug, Clone, Args)]
#[command(after_help = START_EXAMPLES)]
pub(crate) struct StartArgs {
    /// Address to listen on, TCP and UDP; `[::]` is all of IPv4 and IPv6, and port 0 is any free port
    /// [default: 127.0.0.1:7400]
    #[arg(long, value_name = "H:P", env = "RINGDOVE_LISTEN", hide_env = true)]
    pub listen: Option<String>,
    /// Address that others use for this node, if it is not the one it listens on
    #[arg(long, value_name = "H:P", env = "RINGDOVE_ADVERTISE", hide_env = true)]
    pub advertise: Option<String>,
    /// Names by which HTTP clients call this node, beside `localhost` and those in --listen and
    /// --advertise
    #[arg(
        long,
        value_name = "NAME,…",
        env = "RINGDOVE_HOSTS",
        hide_env = true,
        value_delimiter = ','
    )]
    pub hosts: Option<Vec<String>>,
    /// Data directory; created if missing [default: ringdove-data]
    #[arg(long, value_name = "DIR", env = "RINGDOVE_DATA", hide_env = true)]
    pub data: Option<PathBuf>,
    /// Addresses of the first nodes of the cluster, the same list for each; or of any members
    #[arg(
        long,
        value_name = "H:P,…",
        env = "RINGDOVE_SEEDS",
        hide_env = true,
        value_delimiter = ','
    )]
    pub seeds: Option<Vec<String>>,
    /// Number of nodes that found a new cluster; a seed may then be one name for all nodes
    #[arg(
        long,
        value_name = "N",
        env = "RINGDOVE_EXPECT",
        hide_env = true,
        value_parser = founder_count
    )]
    pub expect: Option<u16>,
    /// Name of the cluster; the node stays out of a cluster with another name, or with none
    #[arg(long, value_name = "NAME", env = "RINGDOVE_CLUSTER", hide_env = true)]
    pub cluster: Option<String>,
    /// Name of the node; its address, if this is not given
    #[arg(long, value_name = "NAME", env = "RINGDOVE_NAME", hide_env = true)]
    pub name: Option<String>,
    /// Zone of the node: a rack, a room, a site
    #[arg(long, value_name = "ZONE", env = "RINGDOVE_ZONE", hide_env = true)]
    pub zone: Option<String>,
    /// Number of replicas in a new cluster; `apply copies` changes it later [default: 3]
    #[arg(
        long,
        value_name = "N",
        env = "RINGDOVE_COPIES",
        hide_env = true,
        value_parser = copy_count
    )]
    pub copies: Option<u8>,
    /// Number of shards, a power of two; fixed when the data directory is created [default: by
    /// cores]
    #[arg(
        long,
        value_name = "S",
        env = "RINGDOVE_SHARDS",
        hide_env = true,
        value_parser = shard_count
    )]
    pub shards: Option<u16>,
    /// When writes are synced to disk: before each acknowledgement, every 100 ms, or when the
    /// system does it [default: always]
    #[arg(
        long,
        value_enum,
        value_name = "always|interval|os",
        hide_possible_values = true,
        env = "RINGDOVE_SYNC",
        hide_env = true
    )]
    pub sync: Option<SyncChoice>,
    /// Protocols that clients may speak, all on the same port [default: all three]
    #[arg(
        long,
        value_enum,
        value_name = "native,http,redis",
        hide_possible_values = true,
        env = "RINGDOVE_FRONTS",
        hide_env = true,
        value_delimiter = ','
    )]
    pub fronts: Option<Vec<FrontChoice>>,
    /// Listen beyond loopback without a secret; anyone who reaches the node can then read and change
    /// everything
    #[arg(
        long,
        value_name = "yes|no",
        env = "RINGDOVE_NO_SECRET",
        hide_env = true,
        hide_possible_values = true,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "yes",
        value_parser = switch
    )]
    pub no_secret: Option<bool>,
    /// Let Redis clients write several keys of an ordinary bucket with MSET or MULTI; others can then
    /// see a part of such a write
    #[arg(
        long,
        value_name = "yes|no",
        env = "RINGDOVE_NON_ATOMIC",
        hide_env = true,
        hide_possible_values = true,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "yes",
        value_parser = switch
    )]
    pub non_atomic: Option<bool>,
    /// Certificate of this host, for callers that use its name, such as browsers; read again when
    /// it changes
    #[arg(long, value_name = "FILE", env = "RINGDOVE_TLS_CERT", hide_env = true)]
    pub tls_cert: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, value_name = "FILE", env = "RINGDOVE_TLS_KEY", hide_env = true)]
    pub tls_key: Option<PathBuf>,
    /// Directory for the restore-detection file; must not be backed up with the data [default:
    /// /dev/shm]
    #[arg(long, value_name = "DIR", env = "RINGDOVE_PAGES", hide_env = true)]
    pub pages: Option<PathBuf>,
    /// Keep the cluster on its present protocol after an upgrade, so that nodes can go back to the
    /// release before
    #[arg(
        long,
        value_name = "yes|no",
        env = "RINGDOVE_HOLD_PROTOCOL",
        hide_env = true,
        hide_possible_values = true,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "yes",
        value_parser = switch
    )]
    pub hold_protocol: Option<bool>,
    /// If this node is new, replace the member of its name at any address, once a quorum of the members
    /// has seen that down for 30 s
    #[arg(
        long,
        value_name = "yes|no",
        env = "RINGDOVE_REPLACE_BY_NAME",
        hide_env = true,
        hide_possible_values = true,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "yes",
        value_parser = switch
    )]
    pub replace_by_name: Option<bool>,
    /// Do not serve the browser console at /console
    #[arg(
        long,
        value_name = "yes|no",
        env = "RINGDOVE_NO_CONSOLE",
        hide_env = true,
        hide_possible_values = true,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "yes",
        value_parser = switch
    )]
    pub no_console: Option<bool>,
    /// The data was restored from a backup or partly lost, or the node was removed: rejoin with a new
    /// node ID, and keep the data. Nodes that notice a loss do this by themselves
    #[arg(long)]
    pub restored: bool,
    /// Keep the old node ID although data is missing: only when all members were restored at once
    #[arg(long)]
    pub keep_id: bool,
    /// Recover what is readable from a damaged log even if it may be the last copy, and keep the
    /// damaged one beside it. Nodes do this by themselves when other replicas answer
    #[arg(long)]
    pub salvage: bool,
    /// Join with restored or copied data, although the member that it came from may still run
    #[arg(long)]
    pub rejoin: bool,
    /// File with these settings, in TOML; flags and environment variables take precedence
    #[arg(long, value_name = "FILE", env = "RINGDOVE_CONFIG", hide_env = true)]
    pub config: Option<PathBuf>,
}

/// A protocol of clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum FrontChoice {
    /// That of the `ringdove` command and the Rust client.
    Native,
    /// HTTP/1.1.
    Http,
    /// That of Redis.
    Redis,
}

/// When writes reach the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum SyncChoice {
    /// Before they are acknowledged. The only one that survives a power cut.
    Always,
    /// Every 100 ms.
    Interval,
    /// When the operating system does it: after half a minute.
    Os,
}

/// Parses the number of replicas.
pub(crate) fn copy_count(text: &str) -> Result<u8, String> {
    match text.parse::<u8>() {
        Ok(count) if (1..=7).contains(&count) => Ok(count),
        _ => Err("a number from 1 to 7 is needed".to_owned()),
    }
}

/// Parses the number of nodes that found a cluster.
pub(crate) fn founder_count(text: &str) -> Result<u16, String> {
    match text.parse::<u16>() {
        Ok(count) if (1..=256).contains(&count) => Ok(count),
        _ => Err("a number from 1 to 256 is needed".to_owned()),
    }
}

/// Parses the number of shards of a node.
pub(crate) fn shard_count(text: &str) -> Result<u16, String> {
    match text.parse::<u16>() {
        Ok(count) if count.is_power_of_two() && count <= 64 => Ok(count),
        _ => Err("a power of two from 1 to 64 is needed".to_owned()),
    }
}

const STATUS_EXAMPLES: &str = "\
Examples:
  ringdove status
  ringdove status --check            exits with 8 unless the cluster is healthy
  ringdove status --wait 30s         waits for that; also for a node that does not run yet
  ringdove status -o json

With several endpoints, --wait also checks that all of them are in one cluster.

After a restart or a split, the count of conflicts is not final until the members have caught up.
--wait does not wait for that. The output says so, and in JSON `conflicts_final` is false.

Hints are writes that a node keeps for others that are down. In JSON, `hints_pending` counts them on
all nodes. `node_hints` counts those of the asked node since it started: created = delivered +
superseded + pending. `node_copied` is the number of bytes that it copied from others since then.
`node_log` counts bytes on its disk: those of the log, those of it that are live, those free, and
since the start those written and those moved to free space. `node_disk_full_in_s` is the number of
seconds until that disk is full, if the log grows as in the last hour.";

/// The arguments of `status`.
#[derive(Debug, Clone, Args)]
#[command(after_help = STATUS_EXAMPLES)]
pub(crate) struct StatusArgs {
    /// Exit with 8 unless the cluster is healthy
    #[arg(long, env = "RINGDOVE_CHECK", hide_env = true, value_parser = switch)]
    pub check: bool,
    /// Wait until each endpoint reports the same healthy cluster, and ask again for this long; exit
    /// with 8 if one does not, or with 6 if one cannot be reached
    #[arg(
        long,
        value_name = "TIME",
        value_parser = positive_duration
    )]
    pub wait: Option<Duration>,
}

const MEMBERS_EXAMPLES: &str = "\
Examples:
  ringdove members
  ringdove members -o json

States: U up or D down, as the asked node sees it; then N normal, J joining (no data yet), G growing
(more data is coming), L leaving. Up means that a member answers heartbeats and takes data.";

/// The arguments of `members`.
#[derive(Debug, Clone, Args)]
#[command(after_help = MEMBERS_EXAMPLES)]
pub(crate) struct MembersArgs {}

const RING_EXAMPLES: &str = "\
Examples:
  ringdove ring                      one screen, however large the cluster
  ringdove ring --all                every partition with its replicas";

/// The arguments of `ring`.
#[derive(Debug, Clone, Args)]
#[command(after_help = RING_EXAMPLES)]
pub(crate) struct RingArgs {
    /// List every partition with its replicas
    #[arg(long)]
    pub all: bool,
}

const INSPECT_EXAMPLES: &str = "\
Examples:
  ringdove inspect ringdove-data/shard-0/00000001.seg

Reads the file and changes nothing. The node may be running.";

/// The arguments of `inspect`.
#[derive(Debug, Clone, Args)]
#[command(after_help = INSPECT_EXAMPLES, override_usage = "ringdove inspect [OPTIONS] <FILE>")]
pub(crate) struct InspectArgs {
    /// A segment, key file or note in a node's data directory
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
}

const DEMO_EXAMPLES: &str = "\
Examples:
  ringdove demo --web                   five nodes in two zones, and a console in the browser
  ringdove demo --tour                  a conflict and its resolution, in a minute
  ringdove demo                         five nodes and a prompt; `help` lists its commands
  ringdove demo --nodes 3 < script      the same, from a file

The nodes are real: each has its own sockets on 127.0.0.1 and its own directory. The demo can cut
the links between them. All data is removed at the end.";

/// The arguments of `demo`.
#[derive(Debug, Clone, Args)]
#[command(after_help = DEMO_EXAMPLES)]
pub(crate) struct DemoArgs {
    /// Number of nodes, named a, b, c, …
    #[arg(
        long,
        value_name = "N",
        env = "RINGDOVE_DEMO_NODES",
        hide_env = true,
        default_value_t = 5,
        value_parser = clap::value_parser!(u16).range(1..=26)
    )]
    pub nodes: u16,
    /// Show a conflict and its resolution, step by step
    #[arg(long, env = "RINGDOVE_DEMO_TOUR", hide_env = true, value_parser = switch)]
    pub tour: bool,
    /// Exit with 1 if a command of the script failed
    #[arg(long, env = "RINGDOVE_DEMO_STRICT", hide_env = true, value_parser = switch)]
    pub strict: bool,
    /// Put the nodes into two zones, and serve the browser console instead of a prompt
    #[cfg(feature = "http")]
    #[arg(long, env = "RINGDOVE_DEMO_WEB", hide_env = true, value_parser = switch)]
    pub web: bool,
    /// The address of the console with --web [default: 127.0.0.1:7480]
    #[cfg(feature = "http")]
    #[arg(long, value_name = "IP:PORT", env = "RINGDOVE_DEMO_LISTEN", hide_env = true)]
    pub listen: Option<std::net::SocketAddr>,
    /// Let --listen be an address beyond loopback; anyone who reaches it can then control the demo
    #[cfg(feature = "http")]
    #[arg(long, env = "RINGDOVE_NO_SECRET", hide_env = true, value_parser = switch)]
    pub no_secret: bool,
}

#[cfg(feature = "http")]
const CONSOLE_EXAMPLES: &str = "\
Examples:
  ringdove console --secret-file secret          prints an address to open in a browser
  ringdove console --token-file token --endpoint db1,db2

Every node serves the console, but browsers refuse the built-in certificate of a cluster with a
secret. This command serves it on loopback, only to your own user, and passes its requests to the
cluster with your credentials.";

/// The arguments of `console`.
#[cfg(feature = "http")]
#[derive(Debug, Clone, Args)]
#[command(after_help = CONSOLE_EXAMPLES)]
pub(crate) struct ConsoleArgs {
    /// The address of the console; it must be on loopback
    #[arg(
        long,
        value_name = "IP:PORT",
        env = "RINGDOVE_CONSOLE_LISTEN",
        hide_env = true,
        default_value = "127.0.0.1:7481"
    )]
    pub listen: std::net::SocketAddr,
}
