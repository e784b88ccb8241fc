//! Passes a change of a TTL on to a value that was written with `KEEPTTL`, but had not seen it.
//!
//! A replica writes a renewal when it has learned of both, in either order, and anti-entropy spreads
//! that. Not here: the rule (`types::kept_ttl`), the same for TTL records (`execution::expiry`), and
//! reads that meet the two on different replicas (`get::typed`).

use ringdove_protocol::causality::{Delta, Dot, Entry, Meta, Renewal, Renewals};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{Authorship, KeptTtl, TtlChange, missed_renewal, versions_of};

use crate::expiry::background::may_be_missed;
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::Ready;
use crate::storage::{Body, ValuePointer};

impl Core {
    /// Whether a replica that was away may have missed a renewal, and its `KEEPTTL` has not arrived.
    pub(in crate::shard) fn may_be_missed(&self, slot: Slot, renewal: &Renewal) -> bool {
        let since_outage = self.last_outage.map(|at| self.now.elapsed.saturating_sub(at));
        self.view.as_ref().is_some_and(|view| may_be_missed(view, slot, renewal, since_outage))
    }

    /// Looks for missed changes before `next` replaces the local entry of a key. `received` are the
    /// renewals that are new here, including those that `next` has dropped.
    pub(in crate::shard) fn note_missed_renewals(
        &mut self,
        slot: Slot,
        key: &Key,
        next: &Entry<Body>,
        received: &Renewals,
    ) {
        if key.is_subkey() || !holds(Rule::KeptTtlFollows) {
            return;
        }
        // The value of a renewal that waits may turn out to have replaced all others.
        let waits = |(dot, it): &(Dot, Renewal)| {
            next.value(it.value).is_none() && next.renewals().dots().any(|other| other == *dot)
        };
        for (dot, body) in next.values() {
            let of_others = received.all().iter().filter(|it| it.1.value != *dot && !waits(it));
            let mut changes = Vec::from_iter(of_others.map(TtlChange::of_renewal));
            let stored;
            let meta = match body {
                Body::New(value) if KeptTtl::named_by(&value.meta).is_some() => {
                    let before = self.local_entry(slot, key);
                    let of_others = before.renewals().all().iter().filter(|it| it.1.value != *dot);
                    changes.extend(of_others.map(TtlChange::of_renewal));
                    changes.extend(self.kept_by_siblings(&before, &value.meta));
                    &value.meta
                }
                Body::Kept(pointer) if !changes.is_empty() => {
                    let Ok(value) = self.allow_blocking(|it| it.store.read_now(*pointer)) else {
                        continue;
                    };
                    stored = value.meta;
                    &stored
                }
                _ => continue,
            };
            let now_ms = self.now.wall_ms;
            let missed = missed_renewal((*dot, meta), next.renewals(), changes.into_iter(), now_ms);
            if let Some(renewal) = missed {
                self.missed_renewals.push((key.clone(), renewal));
                self.ready.push_front(Ready::MissedRenewals);
            }
        }
    }

    /// The changes that only the deadlines of a new value's siblings still show.
    fn kept_by_siblings(&mut self, before: &Entry<ValuePointer>, value: &Meta) -> Vec<TtlChange> {
        let counts = |dot: Dot| !value.context.contains(dot) && !before.renewals().renews(dot);
        let siblings = before.values().iter().filter(|(dot, _)| counts(*dot));
        let kept = |(dot, pointer): &(Dot, ValuePointer)| {
            let sibling = self.allow_blocking(|it| it.store.read_now(*pointer)).ok()?;
            TtlChange::kept_by(*dot, &sibling.meta, value)
        };
        siblings.filter_map(kept).collect()
    }

    /// Writes the missed renewals to the local replica. That must precede any decision on expiry.
    pub(in crate::shard) fn write_missed_renewals(&mut self) {
        for (key, renewal) in std::mem::take(&mut self.missed_renewals) {
            let slot = Token::of(&key).slot();
            let is_replica = self.view.as_ref().is_some_and(|view| view.is_replica(slot));
            if is_replica && self.check_disk(key.as_bytes().len() as u64, false).is_ok() {
                let delta = Delta::renew([(self.mint(slot), renewal)].into_iter().collect());
                if self.retention(key.as_bytes()).is_some() {
                    let author = Authorship { stamp: self.stamp_of_version(), writer: "" };
                    for (name, version) in versions_of(&key, &delta, author, |_| self.mint(slot)) {
                        self.apply(slot, &name, version);
                    }
                }
                self.apply(slot, &key, delta);
            }
        }
    }
}
