//! The end of a run with a bank: the last audit, the checkers, and what transactions have left.

use std::time::Duration;

use ringdove_protocol::types::Subkey;

use crate::checkers::transactions::{Verdict, check, check_calm};
use crate::world::World;

/// How often the last audit is tried. A node with small limits may be busy with its own repairs.
const TRIES: u32 = 15;

impl World {
    /// Describes an intent, a commit record or a mark that a node still has.
    pub(super) fn remains_of_transactions(&self) -> Option<String> {
        self.cluster.mix.bank?;
        self.cluster.nodes.iter().find_map(|node| {
            let shards = node.process.iter().flat_map(|process| &process.shards);
            shards.map(|it| it.shard.store()).find_map(|store| {
                let of = |slot| {
                    [Subkey::marks_of, Subkey::intent_of, Subkey::commit_records_of]
                        .map(|key| (slot, key(slot)))
                };
                let mut keys = store.occupied().flat_map(of);
                let (_, key) = keys.find(|(slot, key)| {
                    store.entry(*slot, key).is_some_and(|it| !it.values().is_empty())
                })?;
                Some(format!("n{} keeps {key:?}", node.number))
            })
        })
    }

    /// Reads the whole bank, and checks all promises that hold despite the run's losses of data.
    pub(super) fn finish_bank(&mut self) {
        let Some(mix) = self.cluster.mix.bank.filter(|_| self.cluster.has_no_violation()) else {
            return;
        };
        let counts = &self.cluster.counts;
        // A majority may be lost, or a replica that does not know of its loss has voted.
        let is_void = counts.restores_reported + counts.given_up + counts.clones > 0
            || !self.cluster.silent_restores.is_empty();
        // The sums may then have a bit twice, which no list of calls explains.
        if is_void {
            return;
        }
        let is_audited = (0..TRIES).any(|_| {
            self.run_until(self.cluster.now + Duration::from_millis(700), |_| false);
            let id = self.bank.audit(&mut self.cluster);
            self.run_until(self.cluster.now + Duration::from_secs(20), |it| {
                it.bank.calls[id].ended.is_some()
            });
            self.bank.calls[id].verdict == Verdict::Done
        });
        if let Some(misfit) = self.bank.misfits.first() {
            return self.report("results", Some(misfit.clone()));
        }
        if !is_audited {
            return self.report("convergence", Some("the last audit keeps failing".to_owned()));
        }
        let calls = &self.bank.calls;
        let calm = if mix.is_calm { check_calm(calls) } else { Ok(()) };
        match calm.and_then(|()| check(calls)) {
            Ok(ordered) => {
                self.cluster.counts.transactions_ordered += ordered;
                self.cluster.counts.transactions_despite_loss +=
                    if self.cluster.disks_kept() { 0 } else { ordered };
                self.cluster.counts.transactions_unknown +=
                    calls.iter().filter(|it| it.verdict == Verdict::Unknown).count() as u64;
            }
            Err(violation) => self.cluster.violations.push(violation),
        }
        self.settle();
    }
}
