//! Decides which `+switch-master` events a change of the topology causes.
//!
//! Some clients listen to all nodes and follow the latest event of any. A node that is being cut
//! off loses its peers one by one, so it may announce a node of its own side before it notices. It
//! then has to send those clients away again.
//!
//! Invariant: unless this node is cut off, the last event of each service names its current
//! primary. Not here: delivering the events (`subscriptions`).

use std::collections::BTreeMap;

use super::topology::{Endpoint, Topology};

/// The primaries that this node has announced.
#[derive(Debug, Default)]
pub struct Switches {
    /// By the names of their services.
    announced: BTreeMap<String, Endpoint>,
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
        let mut before = std::mem::take(&mut self.announced);
        let mut messages = Vec::new();
        for current in &topology.services {
            let first = (!current.is_cut_off).then_some(current.primary);
            let Some(old) = before.remove(&current.name).or(first) else { continue };
            let new = match (current.is_cut_off, topology.nodes.contains(&old)) {
                (false, _) => current.primary,
                (true, true) => self.last_lost.unwrap_or(old),
                (true, false) => old,
            };
            self.announced.insert(current.name.clone(), new);
            if new.addr != old.addr {
                let [old, new] = [old, new].map(|node| format!("{} {}", node.ip(), node.port()));
                messages.push(format!("{} {old} {new}", current.name));
            }
        }
        messages
    }
}
