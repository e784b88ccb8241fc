//! The messages about obstacles to founding a cluster, each with its remedy.
//!
//! Invariant: each message names its node, by seed or by name and address. `founding` decides when
//! there is an obstacle.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::wire::datagram::{FounderInfo, FoundingStage, Hello};

/// A node's name and address, as messages show them.
pub(super) fn shown(card: &FounderInfo) -> String {
    format!("{} ({})", card.name, card.addr)
}

/// The message about a seed that leads to more than one node.
pub(super) fn several(seed: &str) -> String {
    format!("{seed} leads to several nodes; list each node by an address of its own")
}

/// The message about a founder whose release makes a different ring.
pub(super) fn other_table(card: &FounderInfo) -> String {
    format!(
        "{} makes a different ring of the same founders; run one version of ringdove on all of them",
        shown(card)
    )
}

/// Why this node cannot found a cluster with the sender of a hello, if it cannot.
pub(super) fn objection(mine: &FounderInfo, seed: &str, hello: &Hello) -> Option<String> {
    if let FoundingStage::Founded { cluster, .. } | FoundingStage::Ready { cluster } = hello.stage {
        return Some(format!(
            "{seed} already belongs to cluster {cluster}; this node cannot join it while other seeds belong to another cluster, or \
             after it voted for other founders; start the wrong node with an empty --data directory"
        ));
    }
    if hello.card.id == mine.id {
        return Some(format!(
            "{seed} has the ID of this node, because it runs on a copy of this data directory; start it with an empty one"
        ));
    }
    if hello.card.seeds != mine.seeds {
        return Some(format!("{seed} has another seed list: {}", hello.seeds));
    }
    if hello.card.copies != mine.copies {
        return Some(format!(
            "{seed} wants {} copies, this node {}; start both with the same --copies",
            hello.card.copies, mine.copies
        ));
    }
    None
}

/// The message about two founders that advertise the same address, if there are any.
pub(super) fn shared_address(mine: &FounderInfo, others: &[&Hello]) -> Option<String> {
    let mut by_addr: BTreeMap<SocketAddr, &FounderInfo> = BTreeMap::from([(mine.addr, mine)]);
    others.iter().find_map(|hello| {
        let before = by_addr.insert(hello.card.addr, &hello.card)?;
        Some(format!(
            "{} and {} both advertise {}; give each its own address with --advertise",
            before.name, hello.card.name, hello.card.addr
        ))
    })
}
