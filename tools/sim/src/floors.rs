//! Checks that a read with a floor is refused only by a replica that is really behind.
//!
//! Invariant: a replica answers "not yet" only if it had not seen all of the floor before the step
//! in which it answers.
//!
//! Not here: what such reads show (`checkers::session`), and that they end (`clients::requests`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringdove_core::shard::Origin;
use ringdove_protocol::causality::{DotSet, open_context};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Ring, Slot};
use ringdove_protocol::wire::{FailureCode, Frame, Read, Request, Response};

use crate::checkers::Violation;
use crate::history::{History, OpId};
use crate::node::Node;

/// Reads with a floor that no node has answered yet.
#[derive(Debug, Default)]
pub(crate) struct Floors {
    open: BTreeMap<OpId, Open>,
    /// The open reads whose floor the node had seen in full before its current step.
    met: BTreeSet<OpId>,
}

#[derive(Debug)]
struct Open {
    node: usize,
    /// Whether the node was a replica of the key when the read arrived. Any other node forwards the
    /// read and relays the response.
    replica: bool,
    slot: Slot,
    key: Key,
    floor: Bytes,
}

impl Floors {
    /// Records a read that arrives at a node. Returns whether the node is a replica that has not
    /// seen all of the floor yet.
    pub(crate) fn note(
        &mut self,
        ring: &Ring,
        (index, node): (usize, &Node),
        origin: Origin,
        frame: &Frame<Request>,
    ) -> bool {
        let Request::Get(Read { get, .. }) = &frame.message else { return false };
        let Ok(floor) = open_context(&ring.secret, &ring.dead, &get.key, &get.floor) else {
            return false;
        };
        if !floor.is_empty() {
            let (key, floor) = (get.key.clone(), get.floor.clone());
            let replica = node.is_replica(frame.slot);
            let open = Open { node: index, replica, slot: frame.slot, key, floor };
            self.open.insert(OpId(origin.connection as u32), open);
        }
        let covered = covered(node, frame.slot, &get.key);
        covered.is_some_and(|covered| !floor.is_within(&covered))
    }

    /// Records which floors a node meets before it takes a step. The step itself may bring a
    /// missing write, but too late for a read that has already timed out in it.
    pub(crate) fn note_met(&mut self, ring: &Ring, (index, node): (usize, &Node)) {
        if self.open.is_empty() {
            return;
        }
        let here = self.open.iter().filter(|(_, open)| open.node == index && open.replica);
        let met = here.filter(|(_, open)| {
            // The node's clocks follow the current list of retired actor IDs, so the floor must
            // too.
            let floor = open_context(&ring.secret, &ring.dead, &open.key, &open.floor);
            let covered = covered(node, open.slot, &open.key);
            floor.is_ok_and(|floor| covered.is_some_and(|covered| floor.is_within(&covered)))
        });
        self.met = met.map(|(op, _)| *op).collect();
    }

    /// Checks a response that a node sends to a client.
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
pub(crate) fn covered(node: &Node, slot: Slot, key: &Key) -> Option<DotSet> {
    let process = node.process.as_ref().filter(|_| node.is_replica(slot))?;
    let shard = usize::from(slot.shard(process.shards.len() as u16));
    let store = process.shards[shard].shard.store();
    let mut covered = store.clock(slot).clone();
    if let Some(entry) = store.entry(slot, key) {
        covered.union(entry.residual());
    }
    Some(covered)
}
