//! The nodes that a client may send requests to, and which of them are the replicas of a slot.
//!
//! Invariant: a node keeps its index in the list, even when it is no longer a member.

use std::net::SocketAddr;

use crate::ring::Slot;
use crate::wire::{MemberInfo, RingInfo};

/// A node that requests may be sent to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    /// The node's name in messages.
    pub name: String,
    /// The node's addresses. There are several only if an endpoint's host name resolves to several.
    pub addrs: Vec<SocketAddr>,
    /// The node's zone, or empty.
    pub zone: String,
    /// Whether the node was up when the routes were last updated.
    pub up: bool,
}

/// Where requests go.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    pub nodes: Vec<Node>,
    /// The indices in `nodes` of the current members.
    pub members: Vec<usize>,
    /// The first slot of each partition, and the indices of its replicas.
    partitions: Vec<(u16, Vec<usize>)>,
    /// The epoch of the ring that the routes come from; `None` if they come from endpoints.
    epoch: Option<u32>,
}

impl Routes {
    /// Routes by which any request may go to any of these nodes.
    #[cfg(feature = "cli")]
    pub(crate) fn to_any_of(nodes: Vec<Node>) -> Self {
        let members: Vec<usize> = (0..nodes.len()).collect();
        Routes { nodes, partitions: vec![(0, members.clone())], members, epoch: None }
    }

    /// Routes by which each request goes to a replica of its key.
    #[cfg(any(test, feature = "cli"))]
    pub(crate) fn to_replicas(ring: &RingInfo, members: &[MemberInfo]) -> Self {
        let mut routes = Routes::default();
        routes.update_from_ring(ring, members);
        routes
    }

    /// The epoch of the ring that the routes come from, if they come from one.
    #[cfg(feature = "cli")]
    pub(crate) fn epoch(&self) -> Option<u32> {
        self.epoch
    }

    /// Updates the routes, and which members are up.
    pub(crate) fn update_from_ring(&mut self, ring: &RingInfo, members: &[MemberInfo]) {
        self.epoch = Some(ring.epoch);
        self.members.clear();
        let mut places = Vec::new();
        for member in members {
            let Ok(addr) = member.addr.parse::<SocketAddr>() else { continue };
            let up = member.state.starts_with('U');
            let node = Node {
                name: member.name.clone(),
                addrs: vec![addr],
                zone: member.zone.clone(),
                up,
            };
            let place = self.nodes.iter().position(|known| known.addrs == node.addrs);
            let place = place.unwrap_or(self.nodes.len());
            match self.nodes.get_mut(place) {
                Some(known) => *known = node,
                None => self.nodes.push(node),
            }
            self.members.push(place);
            places.push((member.name.as_str(), place));
        }
        let place = |replica: &String| {
            places.iter().rev().find(|(name, _)| name == replica).map(|(_, place)| *place)
        };
        let partitions = ring.partitions.iter();
        self.partitions = partitions
            .map(|partition| (partition.first, partition.owners.iter().filter_map(place).collect()))
            .collect();
    }

    /// The index in `nodes` of the member with this name.
    pub(crate) fn member_named(&self, name: &str) -> Option<usize> {
        self.members.iter().rev().copied().find(|member| self.nodes[*member].name == name)
    }

    /// The indices in `nodes` of the replicas of a slot.
    pub(crate) fn replicas(&self, slot: Slot) -> &[usize] {
        let after = self.partitions.partition_point(|(first, _)| *first <= slot.number());
        self.partitions.get(after.wrapping_sub(1)).map_or(&[], |(_, replicas)| replicas)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::PartitionInfo;

    fn member(name: &str, port: u16, state: &str) -> MemberInfo {
        MemberInfo {
            name: name.to_owned(),
            id: String::new(),
            addr: format!("127.0.0.1:{port}"),
            zone: String::new(),
            state: state.to_owned(),
            leader: false,
            me: false,
            number: port,
            share_percent: String::new(),
            seen_ms: None,
            note: String::new(),
            weight: 1,
        }
    }

    fn ring(epoch: u32, replicas: [&[&str]; 2]) -> RingInfo {
        let partition = |(at, replicas): (usize, &&[&str])| PartitionInfo {
            first: at as u16 * 8_192,
            slots: 8_192,
            owners: replicas.iter().map(|name| (*name).to_owned()).collect(),
            change: String::new(),
            goal: Vec::new(),
            former: Vec::new(),
            since: 0,
        };
        let partitions = replicas.iter().enumerate().map(partition).collect();
        RingInfo { epoch, partitions, ..RingInfo::default() }
    }

    #[test]
    fn a_slot_leads_to_its_replicas_also_after_a_change() {
        let slot = |number| Slot::new(number).expect("a slot");
        let (ann, bob, cyd) =
            (member("ann", 1, "UN"), member("bob", 2, "DN"), member("cyd", 3, "UN"));
        let before = ring(1, [&["ann", "bob"], &["bob"]]);
        let mut routes = Routes::to_replicas(&before, &[ann.clone(), bob]);
        assert_eq!(
            (routes.replicas(slot(8_191)), routes.replicas(slot(8_192))),
            (&[0, 1][..], &[1][..])
        );
        assert_eq!(routes.nodes.iter().map(|node| node.up).collect::<Vec<_>>(), [true, false]);
        routes.update_from_ring(&ring(2, [&["ann", "cyd"], &["cyd"]]), &[ann, cyd]);
        assert_eq!(
            (routes.replicas(slot(0)), routes.replicas(slot(16_383))),
            (&[0, 2][..], &[2][..])
        );
        assert_eq!((routes.members.as_slice(), routes.nodes.len()), (&[0, 2][..], 3));
    }
}
