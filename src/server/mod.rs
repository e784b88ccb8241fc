//! A running node: all I/O and all waiting, and the drivers that feed the state machines.
//!
//! ```text
//! port ─▶ accept, handshake ┬─▶ driver of shard 0 ── one poll loop ─▶ Shard ─▶ log ─▶ syncer
//!         (rt)              └─▶ driver of shard 1 …   ▲ inbox: views, completions, requests
//! UDP ──▶ control thread ── Control ── views, routes ─┴─▶ dialler (rt) ─▶ drivers
//! ```
//!
//! A [`Node`] is a set of threads and tasks around pure state machines. Each shard has a driver
//! thread, a syncer thread and a thread that preallocates segments. There is one control thread.
//! Handshakes and dialling run on the threads of the async runtime.
//!
//! Invariant: each state machine is touched only by its own thread. Threads exchange events through
//! bounded queues, with room reserved for completions. Not here: the decisions of the machines
//! (`shard`, `control`).

mod actor_gc;
mod auth;
mod cluster;
#[cfg(all(feature = "cli", feature = "http"))]
mod console_proxy;
mod data;
mod drivers;
#[cfg(feature = "http")]
mod http;
mod listener;
mod memory;
mod metrics;
mod network;
mod node;
mod notices;
mod queues;
mod requests;
mod state;

#[cfg(feature = "cli")]
pub(crate) use auth::access::AUDIT_TARGET;
#[cfg(all(feature = "cli", feature = "http"))]
pub(crate) use console_proxy::{ConsoleProxy, DemoControls, ProxyTimeouts, Upstream};
pub use data::backup::{
    Coverage, back_up, is_backup, restore, restore_detached, verify, verify_backup,
};
pub use data::config::{DEFAULT_PORT, Limits, NodeConfig, StartError};
pub use data::describe::describe_note;
#[cfg(feature = "cli")]
pub(crate) use data::node_note::NEWEST_FORMAT;
#[cfg(feature = "cli")]
pub(crate) use data::note_salvage::has_damaged_notes;
pub use data::revoked::revoked_tokens;
pub use data::standalone::ran_alone;
#[cfg(feature = "cli")]
pub use data::syncer::SyncMode;
#[cfg(feature = "cli")]
pub(crate) use listener::observers::OBSERVER_NAME;
#[cfg(feature = "fuzzing")]
pub(crate) use memory::cgroup::memory_limit as cgroup_memory_limit;
#[cfg(all(feature = "cli", target_os = "linux"))]
pub(crate) use memory::process::available_bytes as available_memory;
pub use metrics::counters::Metrics;
#[cfg(feature = "cli")]
pub(crate) use metrics::descriptors::raise_limit as raise_open_files_limit;
#[cfg(feature = "cli")]
pub(crate) use metrics::dropped_log_lines::count_dropped_log_lines;
pub use network::fronts::Fronts;
pub use network::links::Links;
#[cfg(feature = "cli")]
pub(crate) use network::listen::is_local;
#[cfg(feature = "fuzzing")]
pub(crate) use network::sock_diag::parse as parse_socket_reports;
#[cfg(feature = "fuzzing")]
pub(crate) use network::socket_owner::owner_in as socket_owner_in;
pub use node::Node;
#[cfg(feature = "cli")]
pub(crate) use node::OwnStatus;
#[cfg(feature = "cli")]
pub(crate) use ringdove_control::SECURE;

// The types that the items above name, so that a program needs none of the internal modules.
#[doc(inline)]
pub use ringdove_control::ConfigError;
#[doc(inline)]
pub use ringdove_core::storage::{
    BackupError, BackupSummary, CheckReport, Damage, DirectoryError, Manifest, MetaFiles,
    StoreError,
};
#[doc(inline)]
pub use ringdove_protocol::ring::NodeId;
#[doc(inline)]
pub use ringdove_protocol::wire::HintStats;
