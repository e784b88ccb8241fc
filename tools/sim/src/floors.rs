//! Reads with a floor, observed from outside: whether the node asked had seen enough.
//!
//! Invariant: a replica says "not yet" only if it had not seen all of the floor when it was woken to say so. Not here:
//! what such reads show (`checkers::session`), and that they end (`requests`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringdove::causality::{DotSet, open_context};
use ringdove::key::Key;
use ringdove::ring::{Ring, Slot};
use ringdove::shard::Origin;
use ringdove::wire::{FailureCode, Frame, Request, Response};

use crate::checkers::Violation;
use crate::history::{History, OpId};
use crate::node::Node;

/// Reads with a floor that no node has answered yet.
#[derive(Debug, Default)]
pub(crate) struct Floors {
    open: BTreeMap<OpId, Open>,
    /// Of these, the reads whose floor the node had seen in full before its current step.
    met: BTreeSet<OpId>,
}

#[derive(Debug)]
struct Open {
    node: usize,
    /// Whether the node was a replica of the key when the read came: any other node forwards it, and passes on the
    /// answer.
    replica: bool,
    slot: Slot,
    key: Key,
    floor: Bytes,
}

impl Floors {
    /// A client's read comes to a node. Returns whether that is a replica that has yet to see some of the floor.
    pub(crate) fn note(
        &mut self,
        ring: &Ring,
        (place, node): (usize, &Node),
        origin: Origin,
        frame: &Frame<Request>,
    ) -> bool {
        let Request::Get(get) = &frame.message else { return false };
        let Ok(floor) = open_context(&ring.secret, &ring.dead, &get.key, &get.floor) else {
            return false;
        };
        if !floor.is_empty() {
            let (key, floor) = (get.key.clone(), get.floor.clone());
            let replica = node.is_replica(frame.slot);
            let open = Open { node: place, replica, slot: frame.slot, key, floor };
            self.open.insert(OpId(origin.connection as u32), open);
        }
        let covered = covered(node, frame.slot, &get.key);
        covered.is_some_and(|covered| !floor.is_within(&covered))
    }

    /// A node is about to take a step: a request that ends in it may bring another's floor, but too late.
    pub(crate) fn note_met(&mut self, ring: &Ring, (place, node): (usize, &Node)) {
        if self.open.is_empty() {
            return;
        }
        let here = self.open.iter().filter(|(_, open)| open.node == place && open.replica);
        let met = here.filter(|(_, open)| {
            // Opened with the current list of retired actor IDs, like what the node has seen.
            let floor = open_context(&ring.secret, &ring.dead, &open.key, &open.floor);
            let covered = covered(node, open.slot, &open.key);
            floor.is_ok_and(|floor| covered.is_some_and(|covered| floor.is_within(&covered)))
        });
        self.met = met.map(|(op, _)| *op).collect();
    }

    /// A node answers a client.
    pub(crate) fn check(
        &mut self,
        history: &History,
        node: usize,
        origin: Origin,
        frame: &Frame<Response>,
    ) -> Option<Violation> {
        let op = OpId(origin.connection as u32);
        let open = self.open.remove(&op);
        let Response::Failure(failure) = &frame.message else { return None };
        if failure.code() != FailureCode::NotYet {
            return None;
        }
        let line = history.describe(op);
        let what = if open.is_none() {
            format!("{line} has no floor, and is told not yet")
        } else if self.met.contains(&op) {
            format!("{line} is told not yet, and n{} had seen all of it", node + 1)
        } else {
            return None;
        };
        Some(Violation::new("session", what))
    }
}

/// Everything that a replica has seen of a key. `None` if the node is no replica.
fn covered(node: &Node, slot: Slot, key: &Key) -> Option<DotSet> {
    let process = node.process.as_ref().filter(|_| node.is_replica(slot))?;
    let shard = usize::from(slot.shard(process.shards.len() as u16));
    let store = process.shards[shard].shard.store();
    let mut covered = store.clock(slot).clone();
    if let Some(entry) = store.entry(slot, key) {
        covered.union(entry.residual());
    }
    Some(covered)
}
