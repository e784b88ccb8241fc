//! The messages between machines, and the ring that the seeds found.
//!
//! Invariant: all seeds compute the same founding ring from the same node IDs. Not here: when a
//! machine says something (`machine`), and whether it arrives (`world`).

use ringdove_protocol::causality::{RetiredActors, Secret};
use ringdove_protocol::ring::{
    ClusterId, Epoch, Member, MemberNumber, NodeId, Partition, Ring, Settings, Slot,
};
use ringdove_protocol::wire::control::ControlMessage;

/// Machines in all.
pub(super) const MACHINES: usize = 6;
/// Machines that the seed list names: the first.
pub(super) const SEEDS: usize = 3;

/// The recipient of a message.
#[derive(Debug, Clone, Copy)]
pub(super) enum To {
    /// The machine with this node ID.
    Id(NodeId),
    /// The machine with this index.
    Index(usize),
}

/// A message between machines.
#[derive(Debug, Clone)]
pub(super) enum Message {
    /// A message of the ring register, with its sender.
    Control(NodeId, ControlMessage),
    /// Asks for the receiver's identity. Carries the sender's index and cluster.
    Identify(usize, Option<ClusterId>),
    /// Answers with the sender's index, its node ID, and the cluster that it is in or ready to
    /// join.
    Identity(usize, NodeId, Option<ClusterId>),
    /// Proposes a founding ring.
    Found(NodeId, Box<Ring>),
    /// Votes for a founding ring.
    Vote(NodeId, Box<Ring>),
}

/// The ring that these nodes found.
pub(super) fn founding_ring(ids: &[NodeId]) -> Ring {
    let mix = |sum: u64, id: &NodeId| sum.wrapping_mul(0x0100_0000_01b3) ^ id.0 as u64;
    let member = |(index, id): (usize, &NodeId)| Member {
        number: MemberNumber(index as u16 + 1),
        id: *id,
        name: "machine".to_owned(),
        addr: ([127, 0, 0, 1], index as u16 + 1).into(),
        zone: String::new(),
        weight: 1,
        since: Epoch(1),
        leaving: false,
    };
    let first = Slot::new(0).expect("there is a slot 0");
    Ring {
        cluster: ClusterId(ids.iter().fold(1, mix)),
        epoch: Epoch(1),
        previous: 0,
        members: ids.iter().enumerate().map(member).collect(),
        partitions: vec![Partition::settled(
            first,
            vec![MemberNumber(ids[0].0 as u16 % SEEDS as u16 + 1)],
        )],
        settings: Settings::default(),
        secret: Secret([0; 16]),
        dead: RetiredActors::NONE,
        highest: 0,
        paused: false,
        lineage: 0,
        lost: Vec::new(),
        away: Vec::new(),
        policies: Default::default(),
        placement: Default::default(),
        restores: Vec::new(),
        copy_rate: None,
        protocol: ringdove_protocol::ring::PROTOCOL_MAX,
    }
}
