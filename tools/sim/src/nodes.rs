//! The nodes of a run, by index and by member number.
//!
//! Invariant: no number is assigned twice, and a node answers only to its latest number.
//!
//! Not here: why a node becomes another member (`cluster::members`).

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use ringdove_protocol::ring::{Liveness, MemberNumber, Peer, View};

use crate::node::Node;

/// All nodes, by index.
pub(crate) struct Nodes {
    nodes: Vec<Node>,
    /// The index of the node that each member number was given to. Numbers start at 1.
    given: Vec<usize>,
}

impl Deref for Nodes {
    type Target = [Node];

    fn deref(&self) -> &[Node] {
        &self.nodes
    }
}

impl DerefMut for Nodes {
    fn deref_mut(&mut self) -> &mut [Node] {
        &mut self.nodes
    }
}

impl Nodes {
    /// The founders, numbered in the order of their indexes.
    pub(crate) fn new(founders: Vec<Node>) -> Self {
        Nodes { given: (0..founders.len()).collect(), nodes: founders }
    }

    /// The index of the node that a member number was given to, if it was given.
    pub(crate) fn find(&self, member: MemberNumber) -> Option<usize> {
        self.given.get(usize::from(member.0).checked_sub(1)?).copied()
    }

    /// The index of the node that a member number was given to. Panics for any other number.
    pub(crate) fn index_of(&self, member: MemberNumber) -> usize {
        self.find(member).expect("only numbers that were given are named")
    }

    /// Whether the node of this number has another one by now.
    pub(crate) fn is_gone(&self, member: MemberNumber) -> bool {
        self[self.index_of(member)].number != member
    }

    /// The number that is given next.
    pub(crate) fn next_number(&self) -> MemberNumber {
        MemberNumber(self.given.len() as u16 + 1)
    }

    /// Gives a node the next number.
    pub(crate) fn renumber(&mut self, node: usize) {
        self.nodes[node].number = self.next_number();
        self.given.push(node);
    }

    /// The cluster as a node sees it. `shards` has the number of shards of every node, by index.
    pub(crate) fn view(&self, node: usize, shards: &[u16]) -> View {
        let node = &self[node];
        let peers = node.peer_is_up.iter().map(|(member, up)| {
            let liveness = match (*up, node.cut_off.contains(member)) {
                (true, _) => Liveness::Up,
                (false, true) => Liveness::CutOff,
                (false, false) => Liveness::Down,
            };
            (*member, Peer { liveness, shards: shards[self.index_of(*member)] })
        });
        let (me, ring) = (node.number, Arc::clone(&node.ring));
        View {
            me,
            ring,
            rolled_back: node.is_rolled_back && node.peer_is_up.values().any(|is_up| *is_up),
            memory_rollbacks: 0,
            is_retired: false,
            is_misplaced: false,
            is_avoided: node.is_avoided,
            slow: node.slow.clone(),
            silent: node.silent.clone(),
            peers: peers.collect(),
        }
    }
}
