//! Decides which `+switch-master` events a change of the topology causes.
//!
//! Some clients listen to all nodes and follow the latest event of any. A node that is being cut
//! off loses its peers one by one, so it may announce a node of its own side before it notices. It
//! then has to send those clients away again.
//!
//! Invariant: unless this node is cut off, the last event of each service names its current
//! primary. Not here: delivering the events (`subscriptions`).

use super::topology::{Endpoint, Service, Topology};

/// The primaries that this node has announced.
#[derive(Debug, Default)]
pub struct Switches {
    announced: Vec<Service>,
    /// The nodes of the last topology.
    nodes: Vec<Endpoint>,
    /// The node that was lost last, and so is the most likely to run on the other side of a split.
    last_lost: Option<Endpoint>,
}

impl Switches {
    /// Notes a new topology, and returns the messages of the events that it causes.
    pub fn update(&mut self, topology: &Topology) -> Vec<String> {
        let lost = self.nodes.iter().copied().find(|node| !topology.nodes.contains(node));
        self.last_lost = lost.or(self.last_lost);
        self.nodes.clone_from(&topology.nodes);
        if self.announced.is_empty() && !topology.is_cut_off {
            self.announced.clone_from(&topology.services);
        }
        let mut messages = Vec::new();
        for (announced, current) in self.announced.iter_mut().zip(&topology.services) {
            let old = announced.primary;
            let new = match (topology.is_cut_off, topology.nodes.contains(&old)) {
                (false, _) => current.primary,
                (true, true) => self.last_lost.unwrap_or(old),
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
