//! File descriptors: how many this process may have, and how many of them clients may take.
//!
//! Invariant: clients never take the descriptors that the node needs for its logs and its
//! connections to other members. Not here: what happens if descriptors run out anyway (`storage`).

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The most clients that may be connected, if there are descriptors for them.
pub(super) const CLIENTS_MAX: usize = 10_000;
/// The most connections that may be in their handshake.
const HANDSHAKES_MAX: usize = 512;
/// The most observers, such as probes, that may be connected besides the clients.
const OBSERVERS_MAX: usize = 16;
/// The descriptors that a node needs besides its shards: sockets, threads, metadata files and
/// members.
const NODE_DESCRIPTORS: usize = 32;
/// The descriptors that a shard needs for its poll, its lanes and files that are being created.
const SHARD_DESCRIPTORS: usize = 16;
/// The most log files that a shard keeps open, if there are enough descriptors: the segments of a
/// 64 GiB log.
const LOG_FILES_MAX: usize = 1024;

/// Raises the limit of open files to the most that the system allows this process. Returns the
/// limit.
///
/// The common soft limit of 1024 protects programs that use `select`, and is too small for a
/// server.
pub(crate) fn raise_limit() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
    {
        log::debug!("the limit of open files stays {current:?}: {error}");
    }
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// The files of its log that each shard may keep open, in a process that may open `limit` files.
pub(in crate::server) fn log_files(limit: usize, shards: u16) -> usize {
    (limit / 4 / usize::from(shards)).clamp(8, LOG_FILES_MAX)
}

fn reserved_descriptors(limit: usize, shards: u16) -> usize {
    NODE_DESCRIPTORS + (SHARD_DESCRIPTORS + log_files(limit, shards)) * usize::from(shards)
}

/// The number of connections that a node accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) struct ConnectionLimits {
    /// The most client connections.
    pub(in crate::server) clients: usize,
    /// The most connections in their handshake.
    pub(in crate::server) handshakes: usize,
    /// The most connections of observers, while there is no room for clients.
    pub(in crate::server) observers: usize,
}

impl ConnectionLimits {
    /// The limits for a node with this many shards, in a process that may open `limit` files.
    pub(in crate::server) fn of(limit: usize, shards: u16) -> Self {
        let own = reserved_descriptors(limit, shards);
        let free = limit.saturating_sub(own).max(limit / 4);
        let others = (HANDSHAKES_MAX + OBSERVERS_MAX).min(free / 4).max(2);
        let observers = OBSERVERS_MAX.min(others / 3).max(1);
        ConnectionLimits {
            clients: CLIENTS_MAX.min(free - free.min(others)).max(1),
            handshakes: others - observers,
            observers,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_as_high_as_it_may_be() {
        raise_limit();
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        assert_eq!(current, maximum);
    }

    #[test]
    fn clients_leave_the_node_what_it_needs() {
        assert_eq!(
            ConnectionLimits::of(1 << 20, 16),
            ConnectionLimits { clients: 10_000, handshakes: 512, observers: 16 }
        );
        for limit in [100, 256, 1024, 4096] {
            for shards in [1, 4, 16] {
                let ConnectionLimits { clients, handshakes, observers } =
                    ConnectionLimits::of(limit, shards);
                let own = reserved_descriptors(limit, shards);
                assert!(
                    clients > 0
                        && clients + handshakes + observers
                            <= limit.saturating_sub(own).max(limit / 4)
                );
            }
        }
    }
}
