//! Passes a renewal on to a value that has replaced the renewed one with `KEEPTTL`, but had not
//! seen the renewal.
//!
//! Every replica that has such a renewal writes a new one when the value arrives, and anti-entropy
//! spreads those. Not here: the rule (`types::kept_ttl`), and the same for TTL records
//! (`execution::expiry`).

use crate::causality::{Delta, DotSet, Entry, Renewal};
use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::{MissedRenewal, Ready};
use crate::storage::{Body, Disk};
use crate::types::{TtlChange, TtlSource, missed_deadline};

impl<D: Disk> Core<D> {
    /// Looks for missed renewals in the local entry of a key, before `next` replaces it.
    pub(super) fn note_missed_renewals(&mut self, slot: Slot, key: &Key, next: &Entry<Body>) {
        for (dot, body) in next.values() {
            let Body::New(value) = body else { continue };
            let Some(source) = TtlSource::named_by(&value.meta) else { continue };
            if key.is_subkey() || next.renewals().renews(*dot) || !holds(Rule::KeptTtlFollows) {
                continue;
            }
            let before = self.local_entry(slot, key);
            let mut changes = Vec::new();
            for (old, pointer) in before.values() {
                let has_source = before.renewals().renews(*old)
                    && self
                        .store
                        .read_now(*pointer)
                        .is_ok_and(|it| TtlSource::of_value(*old, &it.meta) == source);
                let renewals = before.renewals().of(*old).filter(|_| has_source);
                changes.extend(
                    renewals.map(|(dot, it)| TtlChange { dot: *dot, deadline: it.deadline }),
                );
            }
            if let Some(deadline) =
                missed_deadline(&value.meta, changes.into_iter(), self.now.wall_ms)
            {
                let missed = MissedRenewal { key: key.clone(), value: *dot, deadline };
                self.ready.push_back(Ready::MissedRenewal(missed));
            }
        }
    }

    /// Writes a missed renewal to the local replica.
    pub(in crate::shard) fn renew_locally(&mut self, missed: MissedRenewal) {
        let MissedRenewal { key, value, deadline } = missed;
        let slot = Token::of(&key).slot();
        let is_replica = self.view.as_ref().is_some_and(|view| view.is_replica(slot));
        if is_replica && self.check_disk(key.as_bytes().len() as u64, false).is_ok() {
            // It replaces no other renewal, so the longest of all replicas' counts.
            let context = DotSet::EMPTY;
            let renewal = Renewal { value, began: self.now.wall_ms, deadline, context };
            let dot = self.mint(slot);
            self.apply(slot, &key, Delta::renew([(dot, renewal)].into_iter().collect()));
        }
    }
}
