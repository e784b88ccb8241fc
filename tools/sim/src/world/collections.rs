//! The last phase of a run with commands, once the cluster has converged.
//!
//! Every node reads every key. Then the counters are incremented until they must have shed the
//! subtotals of retired actors. At last the keys are deleted or expire, and nothing of them may be
//! left.
//!
//! Not here: the checks themselves (`checkers::commands`, `cluster::collections`).

use std::time::Duration;

use ringdove_protocol::types::DataType;

use crate::calls::{Call, Deed};
use crate::checkers::commands::{Circumstances, check};
use crate::checkers::{Violation, exact, kept_ttl, leases, listings, serial, twice};
use crate::history::Outcome;
use crate::world::World;

/// How often a call is tried. A node with small limits may be busy with its own repairs, or with
/// pruning history.
const TRIES: u32 = 15;
/// An increment begins a subtotal, asks for a stable clock, inherits, asks again, or deletes.
const INCREMENTS_TO_SHRINK: usize = 6;
/// Long enough for two of the slowest fsyncs.
const STABLE_WITHIN: Duration = Duration::from_millis(700);
/// The TTL of a key that is removed by expiry.
const LAST_TTL: Duration = Duration::from_secs(2);

impl World {
    /// Examines and removes the counters and collections.
    pub(crate) fn finish_collections(&mut self) {
        let first_page = self.list_everything();
        let keys = 0..self.cluster.calls.keys.len();
        let members = (0..self.cluster.nodes.len()).filter(|it| self.cluster.nodes[*it].joined);
        let members = Vec::from_iter(members);
        let node = self.callers.rng.pick(&members);
        for key in keys.clone() {
            let mut reads =
                Vec::from_iter(members.iter().map(|it| self.call(key, *it, |_| Deed::Read)));
            if self.cluster.mix.retirement.is_some() {
                self.increment_by_zero(key, node);
                reads.push(self.call(key, node, |_| Deed::Read));
            }
            if let Some([a, b]) = reads.windows(2).find(|it| it[0].saw != it[1].saw) {
                let what = format!("{a} shows {:?}, and {b} shows {:?}", a.saw, b.saw);
                self.cluster.violate("convergence", what);
            }
        }
        self.check_last_listing(first_page);
        self.report("counter size", self.cluster.bloated_counter());
        for key in keys {
            let expires = self.callers.rng.chance(0.4);
            self.call(key, node, |now| match expires {
                true => Deed::Expire(Some(Duration::from_secs((now + LAST_TTL).as_secs()))),
                false => Deed::Delete,
            });
        }
        self.settle();
        self.tidy();
        self.report("residue", self.cluster.remains_of_collections());
    }

    /// Checks the history of all calls.
    pub(crate) fn check_calls(&mut self) {
        let cluster = &mut self.cluster;
        let (disks_kept, inherits) = (cluster.disks_kept(), cluster.mix.retirement.is_some());
        if let Some(mix) = &cluster.mix.commands {
            let run = Circumstances { mix, disks_kept, inherits };
            cluster.violations.extend(check(&cluster.calls, run, &mut cluster.counts).err());
            let (history, calls, lease) =
                (&cluster.history, &cluster.calls, self.holders.key.as_ref());
            let writes = listings::Writes { history, calls, lease, run };
            let mut pages = self.lister.pages.iter();
            let listed = pages.try_for_each(|it| listings::check(it, writes, &mut cluster.counts));
            cluster.violations.extend(listed.err());
            if disks_kept && cluster.mix.moves.is_none() {
                cluster.violations.extend(kept_ttl::check(calls, run, &mut cluster.counts).err());
            }
            if disks_kept && cluster.mix.coordinator.is_preferred() {
                cluster.violations.extend(twice::check(calls, run, &mut cluster.counts).err());
            }
            if mix.is_exact {
                match exact::check(calls) {
                    Ok(ordered) => cluster.counts.exact_calls += ordered,
                    Err(violation) => cluster.violations.push(violation),
                }
            }
            if mix.holders > 0 || mix.serial.contains(&1.0) {
                let found = self.check_serial_calls().err();
                self.cluster.violations.extend(found);
            }
        }
    }

    /// Checks all promises of serial operations that hold despite the run's losses of data.
    fn check_serial_calls(&mut self) -> Result<(), Violation> {
        let cluster = &mut self.cluster;
        // A replica that does not know of its loss votes as if it had kept its word.
        if !cluster.silent_restores.is_empty() || cluster.counts.clones > 0 {
            return Ok(());
        }
        cluster.counts.fences += leases::check_fences(&self.holders.calls)?;
        // Either the replicas say that a majority may be lost, or an operator does, or all is well.
        if cluster.counts.restores_reported + cluster.counts.given_up > 0 {
            return Ok(());
        }
        let ordered = serial::check(&cluster.calls)?;
        cluster.counts.ordered_calls += ordered;
        cluster.counts.ordered_despite_loss += if cluster.disks_kept() { 0 } else { ordered };
        let skew = Duration::from_millis(cluster.clocks_ms.1.abs_diff(cluster.clocks_ms.0));
        leases::check_exclusion(&self.holders.calls, skew)
    }

    /// Records a violation, unless an earlier one may have caused it.
    pub(super) fn report(&mut self, checker: &'static str, found: Option<String>) {
        if let Some(what) = found.filter(|_| self.cluster.has_no_violation()) {
            self.cluster.violate(checker, what);
        }
    }

    fn increment_by_zero(&mut self, key: usize, node: usize) {
        let typed = &self.cluster.calls.keys[key];
        let cells = (0..typed.types.len()).filter(|cell| typed.types[*cell] != DataType::Set);
        let cells = Vec::from_iter(cells);
        self.cluster.counts.bloated_counters += u64::from(self.cluster.bloated_counter().is_some());
        for _ in 0..INCREMENTS_TO_SHRINK {
            if self.cluster.bloated_counter().is_none() {
                return;
            }
            for &cell in &cells {
                self.call(key, node, |_| Deed::Increment { cell, amount: 0 });
            }
            self.run_until(self.cluster.now + STABLE_WITHIN, |_| false);
        }
    }

    /// Makes a call at level `all` until it succeeds, and returns its last attempt.
    fn call(&mut self, key: usize, node: usize, deed: impl Fn(Duration) -> Deed) -> Call {
        for tries in 1.. {
            // A call follows the previous one only if it begins later.
            self.run_until(self.cluster.now + Duration::from_micros(1), |_| false);
            let (id, now) = (self.cluster.calls.all.len(), self.cluster.now);
            let call = Call { deed: deed(now), ..Call::read(id, key, node, now) };
            self.callers.invoke(&mut self.cluster, vec![call]);
            self.run_until(now + Duration::from_secs(20), |it| it.cluster.calls.open.is_empty());
            let call = &self.cluster.calls.all[id];
            if call.outcome == Outcome::Ok || !self.cluster.has_no_violation() {
                break;
            }
            self.report("convergence", (tries == TRIES).then(|| format!("{call} keeps failing")));
            self.run_until(self.cluster.now + Duration::from_millis(730), |_| false);
        }
        self.cluster.calls.all.last().expect("a call was made").clone()
    }
}
