//! The configuration of a node, and the reasons why it may not start.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use ringdove_control::ConfigError;
use ringdove_core::shard::ShardConfig;
use ringdove_core::storage::{DirectoryError, Options, StoreError};
use ringdove_protocol::timeouts::TimeoutFactor;
use thiserror::Error;

use super::syncer::SyncMode;
use crate::server::network::fronts::Fronts;
use crate::server::network::links::Links;

/// The default port of nodes and clients.
pub const DEFAULT_PORT: u16 = 7400;

/// The configuration of a node.
///
/// ```
/// use ringdove::server::NodeConfig;
///
/// let config = NodeConfig { copies: 1, ..NodeConfig::new("data/here") };
/// assert_eq!(config.listen.port(), 7400);
/// ```
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The address on which the node listens, for TCP and UDP. Port 0 takes any free port, and `[::]`
    /// takes IPv4 and IPv6.
    pub listen: SocketAddr,
    /// The address at which other nodes reach this one, if that differs from `listen`.
    pub advertise: Option<SocketAddr>,
    /// The data directory. It is created if it does not exist.
    pub data: PathBuf,
    /// The `host:port` of each node that founds the cluster. All founders use the same list. With
    /// an empty list the node founds a cluster of its own. A directory that already belongs to a
    /// cluster stays in it, whatever this list says. With `expect`, a seed may stand for
    /// many nodes.
    pub seeds: Vec<String>,
    /// The node's display name. `None` means its address.
    pub name: Option<String>,
    /// The node's availability zone. It may be empty.
    pub zone: String,
    /// The replication factor: the number of replicas of each value. All founders must use the same
    /// number.
    pub copies: u8,
    /// The number of shards of a new directory, a power of two up to 64. `None` means one below 8
    /// cores, and otherwise a quarter of the cores, at most 16. An existing directory keeps its
    /// number.
    pub shards: Option<u16>,
    /// When written data is made durable with fsync.
    pub sync: SyncMode,
    /// The protocols that the node speaks with clients.
    pub fronts: Fronts,
    /// The host names by which HTTP clients may call the node, besides `localhost` and IP
    /// addresses. Other names are refused, because a web page could have chosen them (DNS
    /// rebinding).
    pub hosts: Vec<String>,
    /// The file with the cluster's secrets. With it, only nodes that have the secret are members,
    /// and only clients with a token are served. Without it, anyone who reaches the node can read
    /// and change everything, so the node listens only on loopback.
    pub secret_file: Option<PathBuf>,
    /// Whether the node may listen beyond loopback although it has no `secret_file`.
    pub no_secret: bool,
    /// Whether Redis clients may write several keys of an ordinary bucket with `MSET` or in a
    /// transaction. The keys are then written one after the other.
    pub non_atomic: bool,
    /// A PEM certificate for callers that use one of the node's host names, such as browsers. It
    /// needs `tls_key`.
    pub tls_cert: Option<PathBuf>,
    /// The key of `tls_cert`, as PEM.
    pub tls_key: Option<PathBuf>,
    /// The limits on queued work in each shard.
    pub limits: Limits,
    /// The size of each shard's key cache, in bytes. Each key needs about 100 bytes besides its own
    /// length. `None` means a share of the node's memory, which is half of it on a large machine.
    pub key_memory: Option<u64>,
    /// The size of a log segment, in bytes. A shard uses two of them even when it has hardly any
    /// data.
    pub segment_bytes: u32,
    /// The directory for the restore-detection file, which distinguishes the current data directory
    /// from an old copy of it. The file must not be copied or restored along with the data
    /// directory, so a file system in memory is best.
    ///
    /// `None` means `/dev/shm`, or no file where that does not exist. Without the file every start
    /// draws a new actor ID, as a start from an old copy does. That is safe, but makes the version
    /// vectors grow.
    pub pages: Option<PathBuf>,
    /// Whether the data was restored from an old copy or partly lost. The node then rejoins its
    /// cluster under a new node ID and replaces the member that it was. It does the same without
    /// this setting when it detects the loss itself.
    pub restored: bool,
    /// Whether the node keeps its ID although durable data is missing. This is only right when all
    /// members were restored at once, because then no member is left to admit it under a new ID.
    pub keep_id: bool,
    /// Whether a damaged log is always replaced by the data that can be salvaged from it. The
    /// damaged log is kept beside the new one. Without this setting the node salvages only if other
    /// replicas of all its data answer, and otherwise does not start. A damaged `node.note` or
    /// `control.note` is replaced only with this setting.
    pub salvage: bool,
    /// The simulated network links between the nodes of this process, for demos and tests.
    pub links: Links,
    /// The `host:port` from which `advertise` was resolved. The node picks an address
    /// of that name that works, resolves it again every few seconds, and informs the other members
    /// when the address has changed.
    pub advertised_name: Option<String>,
    /// How many of the nodes behind `seeds` found a cluster, if there is none yet. A seed
    /// may then be one name for all nodes. Fewer than twice as many nodes never found two clusters.
    /// `None` means that each seed is one founder.
    pub expect: Option<u16>,
    /// The name of the cluster. The node founds and joins only with nodes of the same name. `None`
    /// means the name that the data directory remembers, if any; an empty name makes it forget that.
    pub cluster: Option<String>,
    /// Whether this node keeps its cluster from switching to a newer protocol, so that members can
    /// go back to the release that they ran before.
    pub hold_protocol: bool,
    /// Whether a node that joins replaces the member of its name, at whatever address, once that has
    /// been down for 30 s. It does not join until then.
    pub replace_by_name: bool,
    /// Whether the node does not serve the browser console at `/console`.
    pub no_console: bool,
    /// Whether a node with restored or copied data joins its cluster although the member that the
    /// data came from may still be running. Meant for a single start.
    pub rejoin: bool,
    /// How long a start with a damaged log waits for the other replicas to answer before it fails.
    /// If they answer, the node salvages the log automatically. `None` means 3 s.
    pub replica_wait: Option<Duration>,
    /// The memory that the node divides among its parts, in bytes. `None` means all that the process
    /// may use, so a program that needs much memory itself should set it.
    pub memory: Option<u64>,
    /// The timeout of a request that names none, instead of 5 s.
    #[doc(hidden)]
    pub default_timeout: Option<Duration>,
    /// Multiplies the deadlines at which the node gives up. For tests.
    #[doc(hidden)]
    pub timeout_factor: TimeoutFactor,
}

/// The limits on queued work in each shard of a node. A request beyond them is refused as
/// overloaded, before it has any effect.
///
/// A limit in bytes that is `None` is a share of the node's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The number of requests in flight, of all kinds.
    pub requests: usize,
    /// The bytes of keys and values in those requests. The same amount again may wait in the
    /// buffers of clients. Beyond that, large requests and replies wait for room.
    pub request_bytes: Option<u64>,
    /// The bytes of hints kept for unreachable replicas.
    pub hint_bytes: Option<u64>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            requests: ShardConfig::default().requests_max,
            request_bytes: None,
            hint_bytes: None,
        }
    }
}

impl NodeConfig {
    /// The configuration of a standalone node on the default port of the loopback interface, with
    /// the data directory `data`.
    pub fn new(data: impl Into<PathBuf>) -> Self {
        NodeConfig {
            listen: SocketAddr::from(([127, 0, 0, 1], DEFAULT_PORT)),
            advertise: None,
            data: data.into(),
            seeds: Vec::new(),
            name: None,
            zone: String::new(),
            copies: 3,
            shards: None,
            sync: SyncMode::Always,
            fronts: Fronts::default(),
            hosts: Vec::new(),
            secret_file: None,
            no_secret: false,
            non_atomic: false,
            tls_cert: None,
            tls_key: None,
            limits: Limits::default(),
            key_memory: None,
            segment_bytes: Options::default().segment_bytes,
            pages: None,
            restored: false,
            keep_id: false,
            salvage: false,
            links: Links::new(),
            advertised_name: None,
            expect: None,
            cluster: None,
            hold_protocol: false,
            replace_by_name: false,
            no_console: false,
            rejoin: false,
            replica_wait: None,
            memory: None,
            default_timeout: None,
            timeout_factor: TimeoutFactor::ONE,
        }
    }

    /// Refuses to open the node to other machines by accident.
    pub(in crate::server) fn check_exposure(&self) -> Result<(), StartError> {
        let is_local = self.listen.ip().to_canonical().is_loopback();
        if is_local || self.secret_file.is_some() || self.no_secret {
            return Ok(());
        }
        Err(StartError::NoSecret { addr: self.listen })
    }
}

fn listen_hint(why: &io::Error) -> &'static str {
    if why.kind() == io::ErrorKind::AddrInUse { "; is another node running there?" } else { "" }
}

/// Why a node did not start. Unless the error says otherwise, nothing was changed.
#[derive(Debug, Error)]
pub enum StartError {
    /// The configuration cannot work.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The secrets or the certificate cannot be used.
    #[error("{0}")]
    Secret(String),
    /// The node would listen beyond loopback, and has neither `secret_file` nor `no_secret`.
    #[error(
        "this node has no secret, so anyone who reaches {addr} could read and change everything; \
         `ringdove secret new` makes one"
    )]
    NoSecret {
        /// The address.
        addr: SocketAddr,
    },
    /// The data directory, or a shard's directory in it, cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// Another process runs on a copy of the directory.
    #[error(
        "another node runs on a copy of {dir}, or this is the copy: it holds {page}; stop one of the two, or start this \
         one with an empty directory, which gets its data from the other replicas"
    )]
    CopyInUse {
        /// The directory.
        dir: PathBuf,
        /// The file that the other process holds.
        page: PathBuf,
    },
    /// The restore-detection file cannot be read or written.
    #[error(
        "the restore-detection file {page} cannot be written: {why}; choose another directory with --pages"
    )]
    Page {
        /// The path of the restore-detection file.
        page: PathBuf,
        /// The system's error.
        #[source]
        why: io::Error,
    },
    /// The metadata files (`*.note`) in the data directory cannot be read or written.
    #[error("the data directory {dir} cannot be used: {why}")]
    Notes {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        #[source]
        why: io::Error,
    },
    /// The saved state of the control machine cannot be read.
    #[error(
        "control.note cannot be used: {0}; put back a copy of it, or start over with an empty directory"
    )]
    Control(String),
    /// The cluster is too old for a rolling upgrade to this release, and a member still runs an older one.
    #[error(
        "{member} runs an older release, and this cluster is too old for a rolling upgrade to this one. Stop all nodes \
         and start them with this release. If none has run it yet, you can instead finish a rolling upgrade to the \
         previous release"
    )]
    NeedsFullStop {
        /// The name of that member.
        member: String,
    },
    /// The cluster is too old for a rolling upgrade to this release, so no node could go back.
    #[error(
        "this cluster is too old for a rolling upgrade, so --hold-protocol cannot keep the way back open. Take a \
         backup, and start without that setting"
    )]
    CannotHoldProtocol,
    /// A directory cannot change its number of shards.
    #[error(
        "the data directory was made with {has} shards and cannot have {wanted}; leave the number \
         out. To change it, replace this member by a new node, or export and import the keys"
    )]
    Shards {
        /// The number in the configuration.
        wanted: u16,
        /// The number that the directory has.
        has: u16,
    },
    /// A shard's log cannot be opened.
    #[error("shard {shard} cannot be opened: {why}")]
    Store {
        /// The shard.
        shard: u16,
        /// The cause.
        #[source]
        why: StoreError,
    },
    /// The node cannot listen on the address.
    #[error("cannot listen on {addr}: {why}{}", listen_hint(.why))]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// The system's error.
        #[source]
        why: io::Error,
    },
    /// The system provided no randomness.
    #[error("the system gave no randomness: {0}")]
    Random(String),
    /// The system provided no thread, poll or signal handler.
    #[error("the system refused what every node needs: {0}")]
    System(#[from] io::Error),
}
