//! What a node records of its Redis clients, for `INFO`, `CLIENT LIST` and `SLOWLOG`.
//!
//! Invariant: one thread writes each record, and any may read it. Not here: what is recorded when
//! (`observer`), and the commands that show it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use ringdove_protocol::wire::SlowRequest;

use super::refusals::RefusalLog;

/// The table of commands has fewer entries.
pub(super) const COMMANDS_MAX: usize = 256;

/// A number that only one thread changes, which spares an atomic read-modify-write.
#[derive(Debug, Default)]
pub(super) struct Figure(AtomicU64);

impl Figure {
    #[inline]
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn add(&self, more: u64) {
        self.set(self.get() + more);
    }
}

/// The counts of the commands of one driver's clients.
#[derive(Debug)]
pub struct CommandCounts {
    /// For each entry of the table of commands, the calls and the microseconds that they took.
    pub(super) calls: [Figure; COMMANDS_MAX],
    pub(super) micros: [Figure; COMMANDS_MAX],
    /// The keys that reads have found, and have not found.
    pub(super) hits: Figure,
    pub(super) misses: Figure,
    /// The clients that are in a command which may wait for a change.
    pub(super) blocked: Figure,
    refusals: Mutex<RefusalLog>,
}

impl CommandCounts {
    /// The commands that were refused as unsupported.
    pub fn refusals(&self) -> MutexGuard<'_, RefusalLog> {
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Default for CommandCounts {
    fn default() -> Self {
        CommandCounts {
            calls: std::array::from_fn(|_| Figure::default()),
            micros: std::array::from_fn(|_| Figure::default()),
            hits: Figure::default(),
            misses: Figure::default(),
            blocked: Figure::default(),
            refusals: Mutex::default(),
        }
    }
}

/// One client's connection, as other clients see it.
#[derive(Debug, Default)]
pub struct ClientRecord {
    /// The number that `CLIENT ID` tells.
    pub id: u64,
    /// The two ends of the connection: the client's and the node's.
    pub(super) address: String,
    pub(super) local_address: String,
    /// When it connected and when its last command came, in milliseconds since 1970.
    pub(super) connected_ms: u64,
    pub(super) active_ms: Figure,
    /// One more than the index of that command in the table, or 0.
    pub(super) last_command: Figure,
    /// How many of its commands may wait for a change.
    pub(super) blocking: Figure,
    /// Whether its connection is about to be closed.
    pub(super) is_killed: AtomicBool,
    pub(super) state: Mutex<ClientState>,
}

/// The settings of a connection that `CLIENT LIST` shows.
#[derive(Debug, Clone, Default)]
pub(super) struct ClientState {
    pub(super) name: String,
    pub(super) bucket: String,
    pub(super) database: i64,
    pub(super) is_resp3: bool,
    pub(super) is_in_transaction: bool,
    pub(super) channels: usize,
    pub(super) patterns: usize,
    /// The subcommand of the last command that had one, and the index of that command.
    pub(super) subcommand: Option<(usize, String)>,
    pub(super) library: String,
    pub(super) library_version: String,
}

impl ClientRecord {
    /// The record of a new connection from `address` to `local_address`.
    pub fn new(id: u64, [address, local_address]: [String; 2], now_ms: u64) -> Self {
        let record =
            ClientRecord { id, address, local_address, connected_ms: now_ms, ..Self::default() };
        record.active_ms.set(now_ms);
        record
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ClientState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A slow request, with what only `SLOWLOG` shows of it.
#[derive(Debug, Clone)]
pub struct SlowEntry {
    /// A number that is higher for later entries.
    pub id: u64,
    /// What `ringdove top` shows.
    pub request: SlowRequest,
    /// The beginning of a Redis command.
    pub arguments: Vec<Bytes>,
    /// The address of a Redis client.
    pub address: String,
    /// The name of a Redis client.
    pub name: String,
}

impl SlowEntry {
    /// An entry that has nothing but the request.
    pub fn of(request: SlowRequest) -> Self {
        SlowEntry {
            id: 0,
            request,
            arguments: Vec::new(),
            address: String::new(),
            name: String::new(),
        }
    }
}
