//! Counts ignored datagrams by reason, and remembers when and from where the last one came.
//!
//! Invariant: only the first datagram of a reason is logged, and only if an operator should know of
//! it. The reasons are defined by [`Ignored`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use ringdove_protocol::ring::{NodeId, Ring, is_name};
use ringdove_protocol::wire::datagram::Datagram;

use super::Ignored;
use crate::event::{Effect, Now};

/// For how long ignored datagrams are reported after the last one.
pub(super) const RECENT: Duration = Duration::from_secs(60);

/// The datagrams that this node ignored.
#[derive(Debug, Default)]
pub(crate) struct IgnoredDatagrams {
    pub counts: BTreeMap<Ignored, u64>,
    last: BTreeMap<Ignored, (Now, SocketAddr)>,
    /// The last sender that was not a member, with its name and advertised address if it has told them.
    stranger: Option<(NodeId, Option<String>)>,
}

impl IgnoredDatagrams {
    /// Counts an ignored datagram, and logs it if it is the first of its reason.
    pub fn record(&mut self, why: Ignored, from: SocketAddr, now: Now, effects: &mut Vec<Effect>) {
        *self.counts.entry(why).or_default() += 1;
        if self.last.insert(why, (now, from)).is_none() {
            let sender = match why {
                Ignored::Stranger => self.stranger_at(from),
                _ => from.to_string(),
            };
            effects.extend(first(why, &sender));
        }
    }

    /// Notes who has sent a datagram, if the ring does not have that node.
    pub fn note_stranger(&mut self, ring: &Ring, datagram: &Datagram) {
        let Some(head) = datagram.head().filter(|it| it.cluster == ring.cluster) else { return };
        if ring.member_by_id(head.from).is_some() {
            return;
        }
        let news = match datagram {
            Datagram::Probe(beat) | Datagram::Ack(beat) => beat.news.as_slice(),
            Datagram::Rumours(gossip) => gossip.news.as_slice(),
            _ => &[],
        };
        // Only the rumour about the sender itself has details.
        let told = news.iter().find_map(|it| Some((&it.details.as_ref()?.name, it.contact?.addr)));
        let listed = || ring.away.iter().find(|away| away.id == head.from);
        let known = told.or_else(|| listed().map(|away| (&away.name, away.addr)));
        let known = known.filter(|(name, _)| is_name(name));
        let earlier = self.stranger.take().filter(|(id, _)| *id == head.from).and_then(|it| it.1);
        let shown = known.map(|(name, addr)| format!("{name} ({addr})")).or(earlier);
        self.stranger = Some((head.from, shown));
    }

    /// Whether the last such sender is a member now. A new one may learn of its admission before others do.
    pub fn was_stranger_admitted(&self, ring: &Ring) -> bool {
        self.stranger.as_ref().is_some_and(|(id, _)| ring.member_by_id(*id).is_some())
    }

    /// The node that is not a member, whose datagram came from this address. Over TCP or through NAT, that
    /// has another port than the node listens on.
    pub fn stranger_at(&self, from: SocketAddr) -> String {
        match &self.stranger {
            Some((_, Some(shown))) => shown.clone(),
            Some((id, None)) => format!("Node {:.8} on {}", id.to_string(), from.ip()),
            None => format!("A node on {}", from.ip()),
        }
    }

    /// The sender of the last datagram that was ignored for this reason, if that was recent.
    pub fn recent_sender(&self, why: Ignored, now: Now) -> Option<SocketAddr> {
        self.last.get(&why).filter(|(at, _)| now <= *at + RECENT).map(|(_, from)| *from)
    }
}

/// The log line for the first datagram that is ignored for this reason; `None` for harmless
/// reasons.
fn first(why: Ignored, from: &str) -> Option<Effect> {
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
