//! Decides which `+switch-master` events a change of the topology causes.
//!
//! Some clients listen to all nodes and follow the latest event of any. A node that is being cut
//! off loses its peers one by one, so it may announce itself before it notices. It then has to send
//! those clients away again.
//!
//! Invariant: unless this node is cut off, the last event of each service names its current
//! primary. Not here: delivering the events (`subscriptions`).

use super::topology::{Endpoint, Service, Topology};

/// The primaries that this node has announced.
#[derive(Debug, Default)]
pub struct Switches {
    announced: Vec<Service>,
    /// Another node that was up in the last topology that had one.
    last_peer: Option<Endpoint>,
}

impl Switches {
    /// Notes a new topology, and returns the messages of the events that it causes.
    pub fn update(&mut self, topology: &Topology) -> Vec<String> {
        let peer = topology.nodes.iter().copied().find(|node| *node != topology.me);
        self.last_peer = peer.or(self.last_peer);
        if self.announced.is_empty() && !topology.is_cut_off {
            self.announced.clone_from(&topology.services);
        }
        let mut messages = Vec::new();
        for (announced, current) in self.announced.iter_mut().zip(&topology.services) {
            let old = announced.primary;
            let new = match (topology.is_cut_off, old == topology.me) {
                (false, _) => current.primary,
                (true, true) => self.last_peer.unwrap_or(old),
                (true, false) => old,
            };
            announced.primary = new;
            if new.addr != old.addr {
                let [old, new] = [old, new].map(|node| format!("{} {}", node.ip(), node.port()));
                messages.push(format!("{} {old} {new}", announced.name));
            }
        }
        messages
    }
}
