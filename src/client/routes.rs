//! The nodes that a client may send requests to, and which of them are the replicas of a slot.
//!
//! Invariant: a node keeps its index in the list, even when it is no longer a member.

use std::net::SocketAddr;

use ringdove_protocol::ring::Slot;
use ringdove_protocol::wire::{MemberInfo, RingInfo};

/// A node that requests may be sent to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    /// The node's name.
    pub name: String,
    /// The address at which the other members reach the node.
    pub addr: SocketAddr,
    /// The node's zone, or empty.
    pub zone: String,
    /// Whether the node was up when the routes were last updated.
    pub up: bool,
}

/// Where requests go.
#[derive(Debug, Default)]
pub(super) struct Routes {
    pub nodes: Vec<Node>,
    /// The indices in `nodes` of the current members.
    pub members: Vec<usize>,
    /// The first slot of each partition, and the indices of its replicas.
    partitions: Vec<(u16, Vec<usize>)>,
}

impl Routes {
    /// Updates the routes, and which members are up.
    pub(super) fn update_from_ring(&mut self, ring: &RingInfo, members: &[MemberInfo]) {
        self.members.clear();
        let mut places = Vec::new();
        for member in members {
            let Ok(addr) = member.addr.parse::<SocketAddr>() else { continue };
            let up = member.state.starts_with('U');
            let node = Node { name: member.name.clone(), addr, zone: member.zone.clone(), up };
            let place = self.nodes.iter().position(|known| known.addr == addr);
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
    pub(super) fn member_named(&self, name: &str) -> Option<usize> {
        self.members.iter().rev().copied().find(|member| self.nodes[*member].name == name)
    }

    /// The indices in `nodes` of the replicas of a slot.
    pub(super) fn replicas(&self, slot: Slot) -> &[usize] {
        let after = self.partitions.partition_point(|(first, _)| *first <= slot.number());
        self.partitions.get(after.wrapping_sub(1)).map_or(&[], |(_, replicas)| replicas)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_protocol::wire::PartitionInfo;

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
        let mut routes = Routes::default();
        routes.update_from_ring(&before, &[ann.clone(), bob]);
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
