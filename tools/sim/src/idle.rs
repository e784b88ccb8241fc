//! Checks that an idle cluster cleans up, and then sends almost nothing.
//!
//! Invariant: once replicas are equal, everything that deletes left is gone within a bounded time.
//! After that nothing is requested, transferred or stored. An anti-entropy round sends one
//! fingerprint for each shared partition, and gets no answer.
//!
//! Not here: when replicas are equal, and how long cleaning up may take (`world::phases`).

use ringdove_core::storage::{LogEnd, Store};
use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Ring, Slot};
use ringdove_protocol::wire::{Frame, Payload, PeerMessage, encode};

use crate::checkers::Violation;
use crate::counts::Counts;
use crate::node::Node;
use crate::trace::brief;

/// The bytes that a round may send for each class of slots. In a cluster of 16384 slots and 500
/// members, a pair shares too few partitions to fill that.
const ROUND_BYTES_MAX: u64 = 4 << 10;

/// The traffic of an idle cluster.
#[derive(Debug)]
pub(crate) struct Idle {
    /// The anti-entropy rounds that had begun before the observation.
    rounds: u64,
    /// Each shard's counters before the observation.
    before: Vec<WorkCounters>,
    bytes: u64,
    /// The first frame that was not the summary which begins a round.
    talk: Option<String>,
}

/// A shard's counters of all work other than beginning anti-entropy rounds.
#[derive(Debug, PartialEq, Eq)]
struct WorkCounters {
    end: LogEnd,
    asks: u64,
    pages: u64,
    synced: u64,
    repairs: u64,
    hints: u64,
}

impl Idle {
    /// Begins to observe: nothing has been sent yet.
    pub(crate) fn new(nodes: &[Node]) -> Self {
        let (rounds, before) = work_counters(nodes);
        Idle { rounds, before, bytes: 0, talk: None }
    }

    /// Records a sent frame. Only the summary that begins an anti-entropy round is expected.
    pub(crate) fn observe_frame(&mut self, from: usize, to: usize, frame: &Frame<Payload>) {
        let mut bytes = Vec::new();
        if encode(frame, &mut bytes).is_ok() {
            self.bytes += bytes.len() as u64;
        }
        if !matches!(frame.message, Payload::Peer(PeerMessage::Summary(_))) && self.talk.is_none() {
            self.talk = Some(format!("n{} sends n{} {}", from + 1, to + 1, brief(frame)));
        }
    }

    /// Checks that only rounds have begun, and that these were small.
    pub(crate) fn check(self, nodes: &[Node], counts: &mut Counts) -> Option<Violation> {
        let (rounds, after) = work_counters(nodes);
        let (rounds, bytes) = (rounds - self.rounds, self.bytes);
        counts.idle_rounds += rounds;
        counts.idle_bytes += bytes;
        let classes = nodes.iter().map(|node| node.disks.len()).max().unwrap_or(1) as u64;
        let changed = self.before.iter().zip(&after).find(|(before, after)| before != after);
        let what = if let Some(talk) = self.talk {
            format!("copies are equal, and {talk}")
        } else if let Some((before, after)) = changed {
            format!("copies are equal, and {before:?} is now {after:?}")
        } else if bytes > rounds * classes * ROUND_BYTES_MAX {
            format!("{rounds} idle rounds take {bytes} bytes")
        } else {
            return None;
        };
        Some(Violation::new("silence", what))
    }
}

/// Describes something that a node has yet to clean up, if there is anything.
pub(crate) fn residue(ring: &Ring, nodes: &[Node]) -> Option<String> {
    for node in nodes {
        if node.ring.epoch < ring.epoch {
            return Some(format!("n{} has not heard of the newest ring", node.number));
        }
        for running in node.process.iter().flat_map(|process| &process.shards) {
            let logged = running.shard.metrics().deletes_logged;
            if logged > 0 {
                return Some(format!("n{} keeps {logged} deletes in the log", node.number));
            }
            if running.shard.recovering_slots() > 0 {
                return Some(format!("n{} still compares its data after a start", node.number));
            }
            if running.shard.has_open_offers() {
                return Some(format!("n{} repeats an offer", node.number));
            }
            let store = running.shard.store();
            if store.has_deadlines() {
                return Some(format!("n{} has a value that will expire", node.number));
            }
            if store.unwritten() {
                return Some(format!("n{} has something to write", node.number));
            }
            if store.is_compacting() {
                return Some(format!("n{} compacts its log", node.number));
            }
            let left = store.slots().find_map(|slot| strippable(store, slot));
            if let Some((key, residual)) = left {
                return Some(format!("n{} keeps context {residual} at {key}", node.number));
            }
        }
    }
    None
}

/// The rounds that all shards have begun, and the other work of each.
fn work_counters(nodes: &[Node]) -> (u64, Vec<WorkCounters>) {
    let (mut rounds, mut work_counters) = (0, Vec::new());
    for process in nodes.iter().filter_map(|node| node.process.as_ref()) {
        for running in &process.shards {
            let metrics = running.shard.metrics();
            rounds += metrics.sync_rounds;
            work_counters.push(WorkCounters {
                end: running.shard.store().end(),
                asks: metrics.asks,
                pages: metrics.pages + metrics.full_pages,
                synced: metrics.slots_synced,
                repairs: metrics.repairs,
                hints: metrics.hints_created + metrics.hints_delivered,
            });
        }
    }
    (rounds, work_counters)
}

/// A key of this slot with a context that the slot's clock covers.
fn strippable(store: &Store, slot: Slot) -> Option<(Key, DotSet)> {
    let clock = store.clock(slot);
    let covered = |residual: &DotSet| residual.stripped_by(clock) != *residual;
    let mut keys = store.walk(slot, None);
    let found = keys.find(|(_, entry)| covered(entry.residual()));
    found.map(|((_, key), entry)| (key, entry.residual().clone()))
}
