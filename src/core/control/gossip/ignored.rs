//! Counts ignored datagrams by reason, and remembers when and from where the last one came.
//!
//! Invariant: only the first datagram of a reason is logged, and only if an operator should know of
//! it. The reasons are defined by [`Ignored`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::Ignored;
use crate::control::event::{Effect, Now};

/// For how long ignored datagrams are reported after the last one.
pub(super) const RECENT: Duration = Duration::from_secs(60);

/// The datagrams that this node ignored.
#[derive(Debug, Default)]
pub(in crate::control) struct IgnoredDatagrams {
    pub counts: BTreeMap<Ignored, u64>,
    last: BTreeMap<Ignored, (Now, SocketAddr)>,
}

impl IgnoredDatagrams {
    /// Counts an ignored datagram, and logs it if it is the first of its reason.
    pub fn record(&mut self, why: Ignored, from: SocketAddr, now: Now, effects: &mut Vec<Effect>) {
        *self.counts.entry(why).or_default() += 1;
        if self.last.insert(why, (now, from)).is_none() {
            effects.extend(first(why, from));
        }
    }

    /// The sender of the last datagram that was ignored for this reason, if that was recent.
    pub fn recent_sender(&self, why: Ignored, now: Now) -> Option<SocketAddr> {
        self.last.get(&why).filter(|(at, _)| now <= *at + RECENT).map(|(_, from)| *from)
    }
}

/// The log line for the first datagram that is ignored for this reason; `None` for harmless
/// reasons.
fn first(why: Ignored, from: SocketAddr) -> Option<Effect> {
    let (level, text) = match why {
        Ignored::Malformed => {
            (log::Level::Warn, "ignoring datagrams that are malformed or of another protocol")
        }
        Ignored::Foreign => (log::Level::Warn, "ignoring heartbeats from another cluster"),
        Ignored::Stranger => {
            (log::Level::Warn, "ignoring heartbeats from a node that is not a member")
        }
        Ignored::Doubled => (
            log::Level::Error,
            "a second process uses the node ID of a member: it runs on a copy of the data directory; restart it, and it \
             rejoins with a new node ID",
        ),
        // Nodes that are too old are logged by name.
        Ignored::Misdirected | Ignored::Stale | Ignored::Early | Ignored::Outdated => return None,
    };
    Some(Effect::Log(level, format!("{text} (first from {from})")))
}
