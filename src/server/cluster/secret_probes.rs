//! Finds out whether unresponsive nodes have another secret. Datagrams cannot show that, because
//! neither side can decrypt the other's.
//!
//! A TCP connection can: it opens, and the TLS handshake fails. A node that is down, or behind a
//! firewall, accepts no connection at all.
//!
//! Invariant: a node that answers heartbeats is never probed, and nothing but the TLS handshake is
//! sent. Not here: which nodes are unresponsive, and how they are reported (`control`).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::rt;
use crate::security::has_secret;
use crate::server::state::context::NodeContext;

/// The time between two rounds, and before the first.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node has to answer. It is shorter than [`PROBE_INTERVAL`], so that rounds do not
/// overlap.
const PROBE_TIMEOUT: Duration = Duration::from_millis(900);
/// The most nodes that are probed in one round.
const MAX_PROBES_PER_ROUND: usize = 16;

/// The unresponsive nodes that have another secret, or none.
#[derive(Debug, Default)]
pub(in crate::server) struct SecretProbes {
    last: Duration,
    locked_out: Arc<Mutex<BTreeSet<SocketAddr>>>,
}

impl SecretProbes {
    /// Whether it is time for the next round.
    pub(in crate::server) fn is_due(&self, now: Duration) -> bool {
        now >= self.last + PROBE_INTERVAL
    }

    /// Starts probing the `silent` nodes in the background. Returns those of them that earlier
    /// probes found to have another secret.
    pub(in crate::server) fn attempt(
        &mut self,
        context: &Arc<NodeContext>,
        now: Duration,
        silent: &BTreeSet<SocketAddr>,
    ) -> BTreeSet<SocketAddr> {
        self.last = now;
        let reached = |addr: &&SocketAddr| context.links.open(context.advertise, **addr);
        for addr in silent.iter().filter(reached).take(MAX_PROBES_PER_ROUND).copied() {
            let (context, found) = (Arc::clone(context), Arc::clone(&self.locked_out));
            rt::spawn(async move {
                let is_locked_out = match context.secrets.current() {
                    Some(security) => security.is_locked_out(addr, PROBE_TIMEOUT).await,
                    None => has_secret(addr, PROBE_TIMEOUT).await,
                };
                let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
                if is_locked_out {
                    found.insert(addr)
                } else {
                    found.remove(&addr)
                };
            })
            .detach();
        }
        let mut found = self.locked_out.lock().unwrap_or_else(PoisonError::into_inner);
        found.retain(|addr| silent.contains(addr));
        found.clone()
    }
}
