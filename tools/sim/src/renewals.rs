//! The renewals of a run as observed from outside, and what they promise about the deadline of a
//! value.
//!
//! The contexts of renewals are not read, because a broken rule could falsify them together with
//! the data. The order of minting gives which renewals may have seen which, and the responses to
//! clients give which must have.
//!
//! Checks that a replica has at most one renewal of a value from each actor ID.
//!
//! Not here: the verdict on reads (`checkers::deadlines`).

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_core::shard::{Effect, Shard};
use ringdove_protocol::causality::{Dot, Renewals};
use ringdove_protocol::ring::Slot;
use ringdove_protocol::wire::{Frame, Payload, PeerMessage, Relay};

use crate::history::{History, Kind, Op, OpId, Outcome};

/// A renewal that some node minted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Minted {
    pub(crate) dot: Dot,
    /// The dot of the renewed value.
    pub(crate) value: Dot,
    pub(crate) deadline: Option<u64>,
    /// When the renewal was minted.
    pub(crate) at: Duration,
    /// The operation, if its client was told the dot.
    pub(crate) op: Option<OpId>,
}

/// All renewals of a run, by the index of their key, in the order in which they were minted.
#[derive(Debug, Default)]
pub(crate) struct Observed(pub(crate) BTreeMap<usize, Vec<Minted>>);

impl Observed {
    /// Notes the renewals that a shard holds after a step, and those that it sends. Returns a
    /// complaint if it keeps two renewals of one actor for one value.
    pub(crate) fn after_step(
        &mut self,
        history: &History,
        (shard, effects): (&Shard, &[Effect]),
        now: Duration,
    ) -> Option<String> {
        for effect in effects {
            let Effect::Send(_, Frame { message, .. }) = effect else { continue };
            // A step may replace a renewal that it has minted, which then shows only in its frames.
            let sent = match message {
                Payload::Peer(PeerMessage::Store(store)) | Payload::Relay(Relay { store, .. }) => {
                    vec![(&store.key, &store.delta)]
                }
                Payload::WriteBatch(batch) => {
                    batch.deltas.iter().map(|(key, it)| (key, it)).collect()
                }
                _ => continue,
            };
            for (stored, delta) in sent {
                if let Some(key) = history.keys.iter().position(|place| place.key == *stored) {
                    self.note(key, &delta.renewals, now);
                }
            }
        }
        let mut violation = None;
        for (key, place) in history.keys.iter().enumerate() {
            let Some(entry) = shard.store().entry(place.slot, &place.key) else { continue };
            self.note(key, entry.renewals(), now);
            let all = entry.renewals().all();
            let twice = all.iter().find(|(dot, renewal)| {
                entry
                    .renewals()
                    .of(renewal.value)
                    .any(|(other, _)| other.actor == dot.actor && other > dot)
            });
            if let Some((dot, _)) = twice {
                violation = Some(format!(
                    "{} has renewal {dot} beside a later one of its actor",
                    place.name
                ));
            }
        }
        violation
    }

    fn note(&mut self, key: usize, renewals: &Renewals, at: Duration) {
        for (dot, renewal) in renewals.all() {
            let known = self.0.entry(key).or_default();
            if known.iter().rev().all(|minted| minted.dot != *dot) {
                let (value, deadline) = (renewal.value, renewal.deadline);
                known.push(Minted { dot: *dot, value, deadline, at, op: None });
            }
        }
    }

    /// Whether a dot is that of a renewal.
    pub(crate) fn has(&self, history: &History, slot: Slot, dot: Dot) -> bool {
        let of_slot = self.0.iter().filter(|(key, _)| history.keys[**key].slot == slot);
        of_slot.flat_map(|(_, all)| all).any(|minted| minted.dot == dot)
    }

    /// Attributes renewals to `op`, whose client was told the dot of the first. The renewals of the
    /// key's other values have the following dots, in ascending order of their values.
    pub(crate) fn answered(&mut self, op: &Op, first: Dot) {
        let all = self.0.entry(op.key).or_default();
        let mut before: Option<Minted> = None;
        for minted in all.iter_mut().skip_while(|minted| minted.dot != first) {
            let follows = |before: Minted| {
                minted.dot == Dot::new(first.actor, before.dot.counter + 1)
                    && (minted.at, minted.deadline) == (before.at, before.deadline)
                    && minted.value > before.value
            };
            if !before.is_none_or(follows) {
                return;
            }
            minted.op = Some(op.id);
            before = Some(*minted);
        }
    }

    /// The renewals of one value.
    pub(crate) fn of_value<'a>(
        &self,
        history: &'a History,
        key: usize,
        value: Dot,
        trusted: bool,
    ) -> OfValue<'a> {
        let all = self.0.get(&key).into_iter().flatten();
        OfValue {
            history,
            all: all.filter(|minted| minted.value == value).copied().collect(),
            trusted,
        }
    }

    /// Whether an operation may have deleted its key's values, because its deadline was past when
    /// it was carried out.
    pub(crate) fn may_have_deleted(&self, op: &Op) -> bool {
        let Kind::Renew(deadline @ Some(_)) = op.kind else { return false };
        let was_minted = self.0.get(&op.key).into_iter().flatten().any(|minted| {
            minted.op == Some(op.id) || minted.op.is_none() && minted.deadline == deadline
        });
        let changed_nothing =
            op.outcome == Outcome::Failed || op.outcome == Outcome::Ok && !op.may_be_minted;
        !was_minted && !changed_nothing
    }
}

/// The renewals of one value, in the order in which they were minted.
pub(crate) struct OfValue<'a> {
    history: &'a History,
    pub(crate) all: Vec<Minted>,
    /// Whether acknowledgements still count, because no disk lost fsynced data in this run.
    trusted: bool,
}

/// A deadline as a comparable number, in which no deadline is the latest.
pub(crate) fn rank(deadline: Option<u64>) -> u64 {
    deadline.unwrap_or(u64::MAX)
}

impl OfValue<'_> {
    /// The indexes of the renewals that a majority of replicas had acknowledged before a time.
    pub(crate) fn acknowledged(&self, before: Duration) -> impl Iterator<Item = usize> + '_ {
        let is_done = move |op: &Op| {
            op.outcome == Outcome::Ok && op.is_quorum() && op.returned.is_some_and(|at| at < before)
        };
        let counts =
            move |at: &usize| self.all[*at].op.is_some_and(|op| is_done(self.history.op(op)));
        (0..self.all.len()).filter(counts).filter(|_| self.trusted)
    }

    /// The earliest deadline that a majority may find after this time. The majority's answers
    /// include each acknowledged renewal, or else one that was minted later.
    pub(crate) fn floor(&self, time: Duration) -> u64 {
        let floor = |at: usize| self.all[at..].iter().map(|minted| rank(minted.deadline)).min();
        self.acknowledged(time).filter_map(floor).max().unwrap_or(0)
    }

    /// Whether every majority after this time finds a renewal that replaced the one at this index.
    pub(crate) fn is_replaced(&self, place: usize, time: Duration) -> bool {
        let older = self.all[place];
        self.acknowledged(time).filter(|at| *at > place).any(|at| {
            let newer = self.all[at];
            let invoked = newer.op.map(|op| self.history.op(op).invoked).unwrap_or_default();
            newer.dot.actor == older.dot.actor || self.acknowledged(invoked).any(|at| at == place)
        })
    }
}
