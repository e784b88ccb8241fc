//! An observer that sees every frame, and records which operation minted which dot.
//!
//! Checks that dots are unique: a slot and a dot identify one event, for ever. A reused dot is
//! reported at once, long before it causes a loss.
//!
//! Not here: what clients see (`checkers`).

use std::collections::BTreeMap;

use ringdove_protocol::causality::{Delta, Dot, DotSet, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Slot;
use ringdove_protocol::types::{Subkey, TtlRecord, VersionName};
use ringdove_protocol::wire::{Decline, Frame, Payload, PeerMessage, Relay, Relayed, StoreReason};

use crate::calls::TypedKey;
use crate::checkers::Violation;
use crate::checkers::snapshots::SeenVersion;
use crate::counts::Counts;
use crate::history::{History, OpId, WorkloadKey};
use crate::renewals::Observed;

/// The event that a dot names.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Event {
    /// A value: its key, a checksum of everything in it, and its TTL.
    Value { key: Key, crc: u32, ttl_ms: Option<u64> },
    /// A delete.
    Delete { key: Key },
}

/// The context of an overwrite: the dots that it had seen.
#[derive(Debug)]
pub(crate) struct OverwriteContext {
    pub(crate) slot: Slot,
    pub(crate) dot: Dot,
    pub(crate) op: OpId,
    pub(crate) context: DotSet,
}

/// Everything observed so far.
#[derive(Debug, Default)]
pub(crate) struct Observer {
    events: BTreeMap<(Slot, Dot), Event>,
    ops: BTreeMap<(Slot, Dot), OpId>,
    /// The contexts of overwrites that were minted long after their request.
    pub(crate) overwrite_contexts: Vec<OverwriteContext>,
    /// The renewals that were minted.
    pub(crate) renewals: Observed,
    /// The versions that were written.
    pub(crate) versions: Vec<SeenVersion>,
    /// The keys that take commands. Their values name no operation.
    typed_keys: Vec<Key>,
    /// The violations found so far.
    pub(crate) violations: Vec<Violation>,
}

impl Observer {
    /// The observer of a run with these counters and collections, and this lease.
    pub(crate) fn new(typed_keys: &[TypedKey], lease: Option<&WorkloadKey>) -> Self {
        let typed_keys = typed_keys.iter().map(|key| &key.at).chain(lease);
        let typed_keys = typed_keys.map(|at| at.key.clone()).collect();
        Observer { typed_keys, ..Observer::default() }
    }

    /// Whether a key, or the key of a subkey, takes commands. The lease does, too.
    pub(crate) fn is_typed(&self, key: &Key) -> bool {
        self.typed_keys.iter().any(|it| it.key() == key.key())
    }

    /// The operation that a dot was minted for, if that was seen.
    pub(crate) fn op(&self, slot: Slot, dot: Dot) -> Option<OpId> {
        self.ops.get(&(slot, dot)).copied()
    }

    /// The TTL with which a value was written, if any frame has had the value.
    pub(crate) fn written_ttl(&self, slot: Slot, dot: Dot) -> Option<Option<u64>> {
        match self.events.get(&(slot, dot))? {
            Event::Value { ttl_ms, .. } => Some(*ttl_ms),
            Event::Delete { .. } => None,
        }
    }

    /// Whether a dot is that of a version in a key's history, and not of the write itself.
    pub(crate) fn is_version(&self, slot: Slot, dot: Dot) -> bool {
        matches!(self.events.get(&(slot, dot)), Some(Event::Value { key, .. }) if key.is_history())
    }

    /// Every dot that was minted for an operation.
    pub(crate) fn dots(&self) -> impl Iterator<Item = (Slot, Dot)> + '_ {
        self.ops.keys().copied()
    }

    /// The operations whose dots in a slot are in this context.
    pub(crate) fn covered(&self, slot: Slot, context: &DotSet) -> Vec<OpId> {
        let of_slot = self.ops.iter().filter(|((other, _), _)| *other == slot);
        of_slot.filter(|((_, dot), _)| context.contains(*dot)).map(|(_, op)| *op).collect()
    }

    /// Notes that a dot was minted for an operation.
    pub(crate) fn minted(&mut self, history: &mut History, slot: Slot, dot: Dot, op: OpId) {
        match self.ops.insert((slot, dot), op) {
            None => history.op_mut(op).dots.push(dot),
            Some(before) if before == op => {}
            Some(before) => {
                let (before, op) = (history.describe(before), history.describe(op));
                let what = format!("slot {slot} dot {dot} names {before} and {op}");
                self.violations.push(Violation::new("dots unique", what));
            }
        }
    }

    /// Records a value with its dot, and checks that the dot identifies no other event.
    pub(crate) fn value(
        &mut self,
        history: &mut History,
        slot: Slot,
        key: &Key,
        dot: Dot,
        value: &Value,
    ) {
        let version = VersionName::of(key);
        if let Some(name) = version.clone().filter(|_| !self.events.contains_key(&(slot, dot))) {
            self.versions.push(SeenVersion {
                key: key.clone(),
                name,
                context: value.meta.context.clone(),
            });
        }
        let mut bytes = Vec::new();
        value.encode(&mut bytes);
        let crc = crc32c::crc32c(&bytes);
        self.event(slot, dot, Event::Value { key: key.clone(), crc, ttl_ms: value.meta.ttl_ms });
        match history.by_operation(value.meta.operation) {
            _ if version.is_some() => {}
            None if Subkey::is_marks(key) || key.is_serial() => {}
            None if self.is_typed(key) => {}
            // The ended renewal of a plain value is kept for a while.
            None if Subkey::of(key).is_some() && TtlRecord::renewal_in(value).is_some() => {}
            Some(op) => self.minted(history, slot, dot, op),
            None => {
                let what = format!("dot {dot} of {key} names an operation nobody asked for");
                self.violations.push(Violation::new("phantom", what));
            }
        }
    }

    fn event(&mut self, slot: Slot, dot: Dot, event: Event) {
        let known = self.events.entry((slot, dot)).or_insert_with(|| event.clone());
        if *known != event {
            let what = format!("slot {slot} dot {dot} is {known:?} and {event:?}");
            self.violations.push(Violation::new("dots unique", what));
        }
    }

    fn delta(&mut self, history: &mut History, slot: Slot, key: &Key, delta: &Delta<Value>) {
        for (dot, value) in &delta.values {
            self.value(history, slot, key, *dot, value);
        }
        if let Some(dot) = delta.deleted {
            self.event(slot, dot, Event::Delete { key: key.clone() });
        }
    }

    /// Counts a sent frame, and records the dots in it.
    pub(crate) fn frame(
        &mut self,
        history: &mut History,
        counts: &mut Counts,
        frame: &Frame<Payload>,
    ) {
        counts.frames += 1;
        counts.relayed += u64::from(matches!(frame.message, Payload::Relayed(_)));
        let slot = frame.slot;
        match &frame.message {
            Payload::Peer(PeerMessage::Store(store))
            | Payload::Relay(Relay { store, .. })
            | Payload::Relayed(Relayed { store, .. }) => {
                match store.reason {
                    StoreReason::Write | StoreReason::Sync => {}
                    StoreReason::Repair => counts.repairs += 1,
                    StoreReason::Hint => counts.hints_delivered += 1,
                }
                self.delta(history, slot, &store.key, &store.delta);
            }
            Payload::Peer(PeerMessage::KeepHint(hint)) => {
                counts.hints_kept += 1;
                self.delta(history, slot, &hint.key, &hint.delta);
            }
            Payload::Peer(PeerMessage::Page(page)) => {
                counts.anti_entropy_pages += u64::from(!page.entries.is_empty());
                counts.partial_pages += u64::from(page.upto.is_some());
                counts.full_pages += u64::from(page.mark.is_some());
                for (key, entry) in &page.entries {
                    for (dot, value) in entry.values() {
                        if let Some(value) = value {
                            self.value(history, slot, key, *dot, value);
                        }
                    }
                }
            }
            Payload::WriteBatch(batch) => {
                batch.deltas.iter().for_each(|(key, delta)| self.delta(history, slot, key, delta));
            }
            Payload::Peer(PeerMessage::List(list)) => {
                counts.second_lists += u64::from(list.wanted.bucket.is_some() && !list.is_sparse);
            }
            Payload::Request(_) => counts.forwards += 1,
            Payload::Peer(PeerMessage::Declined(Decline::Full)) => counts.full_refusals += 1,
            Payload::Peer(PeerMessage::Declined(Decline::Damaged)) => counts.unreadable += 1,
            _ => {}
        }
    }
}
