//! Chooses each fault, and injects those that stop or start a node or replace its disks: restores,
//! wipes, damaged logs, and copies that run elsewhere.
//!
//! Not here: how other faults are injected (`faults`), and which writes are excused
//! (`cluster::restores`).

use std::time::Duration;

use ringdove_core::storage::DiskCall;

use crate::event_queue::SimEvent;
use crate::faults::isolate;
use crate::faults::zones::cut_zone;
use crate::mix::Fault;
use crate::node::Original;
use crate::world::World;

/// The probability that a restore leaves empty disks.
const WIPED: f64 = 0.25;
/// The probability that a damaged log is salvaged.
const SALVAGED: f64 = 0.7;
/// The probability that the operator declares a restore which the node cannot detect.
const TOLD: f64 = 0.8;
/// The most state changes of a flapping link.
const FLAPS_MAX: u64 = 12;

impl World {
    /// Stops a node, and replaces its disks by an old copy or by empty ones. It starts later.
    pub(crate) fn restore(&mut self, node: usize) {
        self.kill(node);
        let copies = self.cluster.nodes[node].copies.len();
        let wiped = copies == 0 || self.faults.rng.chance(WIPED);
        let chosen = if wiped { None } else { Some(self.faults.rng.index(copies)) };
        self.cluster.restore_backup(node, chosen);
        if wiped && self.cluster.mix.takes_new_id {
            self.reset_identity(node);
            return self.cluster.excuse();
        }
        // The restore-detection file remembers where the logs ended.
        let noticed = self.cluster.nodes[node].restore_file.is_some();
        self.note_rollback(node, noticed);
    }

    /// Puts a node's disks and its restore-detection file back together, so that it continues its actor ID
    /// from an earlier counter. The first member that it reaches reports the rollback.
    pub(super) fn roll_back(&mut self, node: usize) {
        self.kill(node);
        self.cluster
            .trace
            .line(self.cluster.now, || format!("n{} goes back to its snapshot", node + 1));
        let it = &mut self.cluster.nodes[node];
        let snapshot = it.snapshot.take().expect("an earlier stage has taken it");
        it.replace_disks(Some(&snapshot.copy));
        it.restore_file = snapshot.restore_file;
        it.is_rolled_back = true;
        self.cluster.counts.restores += 1;
        self.cluster.counts.snapshot_rollbacks += 1;
        self.cluster.replica_sets.forgot = true;
        self.actor_gc.note_rollback(node);
        self.cluster.excuse();
        self.start(node);
        let shards = self.cluster.nodes[node].process.iter_mut().flat_map(|it| &mut it.shards);
        shards.for_each(|running| running.shard.begin_return());
    }

    /// Destroys a node. A machine with empty disks may start in its place later.
    pub(super) fn destroy(&mut self, node: usize) {
        self.kill(node);
        self.cluster.restore_backup(node, None);
        self.reset_identity(node);
    }

    /// Repairs logs that are too damaged to open: mostly their intact part is salvaged. Otherwise
    /// the latest intact copy replaces all disks, or empty ones do, and the operator says so.
    pub(crate) fn repair_logs(&mut self, node: usize) {
        self.cluster.counts.damaged_logs += 1;
        self.cluster.nodes[node].ever_restored = true;
        self.actor_gc.note_rollback(node);
        let salvaged = self.faults.rng.chance(SALVAGED) && self.cluster.salvage(node);
        if salvaged {
            self.cluster.counts.salvages += 1;
        } else {
            let whole = self.cluster.nodes[node].copies.iter().rposition(|copy| !copy.corrupt);
            self.cluster.restore_backup(node, whole);
            self.cluster.nodes[node].restored = true;
        }
        self.cluster.excuse();
    }

    /// Gives up all data of a node, as a restore that the operator declares.
    pub(crate) fn restart_with_empty_disks(&mut self, node: usize) {
        self.kill(node);
        self.cluster.restore_backup(node, None);
        self.cluster.nodes[node].restored = true;
        self.actor_gc.note_rollback(node);
        self.cluster.excuse();
        self.start(node);
    }

    /// Handles a rollback of a node's disks. If it is not `noticed`, most operators declare it.
    fn note_rollback(&mut self, node: usize, noticed: bool) {
        let told = !noticed && self.faults.rng.chance(TOLD);
        let it = &mut self.cluster.nodes[node];
        it.restore_file_knows = noticed;
        // A restore to a former identity is always declared, whatever the restore-detection file of
        // the later identity says.
        it.restored = told || it.former_identity.is_some();
        if noticed || it.restored {
            self.actor_gc.note_rollback(node);
        } else {
            self.cluster.note_silent_restore(node);
        }
        self.cluster.excuse();
    }

    /// Destroys a node's restore-detection file, and with it the evidence of a pending rollback.
    pub(crate) fn lose_restore_file(&mut self, node: usize) {
        self.cluster.nodes[node].restore_file = None;
        if std::mem::take(&mut self.cluster.nodes[node].restore_file_knows) {
            self.note_rollback(node, false);
        }
    }

    /// Starts a copy of a node's directory. On the same machine it is refused, because the
    /// restore-detection file is locked. It then runs on another machine, which has no such file,
    /// while the original is stopped. If a copy already runs, the original replaces it again.
    pub(crate) fn run_copy(&mut self, node: usize) {
        if let Some(original) = self.cluster.nodes[node].original.take() {
            self.kill(node);
            self.cluster
                .trace
                .line(self.cluster.now, || format!("n{} is its first machine again", node + 1));
            self.cluster.nodes[node].replace_disks(Some(&original.copy));
            self.cluster.nodes[node].restore_file = original.restore_file;
            self.cluster.counts.originals_back += 1;
            // The original's restore-detection file matches its disks, so it detects nothing.
            self.note_rollback(node, false);
        } else {
            // A real start refuses a restore-detection file that another process has locked.
            self.cluster.counts.clones_refused +=
                u64::from(self.cluster.nodes[node].process.is_some());
            self.kill(node);
            self.cluster
                .trace
                .line(self.cluster.now, || format!("a copy of n{} runs elsewhere", node + 1));
            let (copy, restore_file) =
                (self.cluster.nodes[node].copy(0), self.cluster.nodes[node].restore_file.take());
            self.cluster.nodes[node].original = Some(Original { copy, restore_file });
            self.cluster.counts.clones += 1;
            self.lose_restore_file(node);
        }
        self.start(node);
    }

    /// Injects or repairs a random fault, and schedules the next one.
    pub(crate) fn fault(&mut self) {
        if self.cluster.healed {
            return;
        }
        let fault = Fault::ALL[self.faults.rng.weighted(&self.cluster.mix.faults)];
        let node = self.faults.rng.index(self.cluster.nodes.len());
        self.cluster.trace.line(self.cluster.now, || format!("fault {fault:?}"));
        match fault {
            Fault::Split => self.faults.split(&mut self.cluster),
            Fault::OneWay => self.faults.cut_some_ways(&mut self.cluster),
            Fault::Isolate => isolate(&mut self.cluster, node),
            Fault::Heal => self.faults.heal_network(&mut self.cluster),
            Fault::Kill => {
                self.cluster.counts.kills += u64::from(self.cluster.nodes[node].process.is_some());
                self.kill(node);
            }
            Fault::Power => self.lose_power(node),
            Fault::Blackout => (0..self.cluster.nodes.len()).for_each(|node| {
                self.lose_power(node);
                if let Some(original) = &mut self.cluster.nodes[node].original {
                    original.restore_file = None;
                }
            }),
            Fault::Restart => self.restart_one(),
            Fault::Pause => self.faults.pause(&mut self.cluster, node),
            Fault::Slow => {
                self.cluster.nodes[node].slowdown = self.faults.rng.pick(&[5, 20, 100]);
                let wait = self.faults.rng.around(Duration::from_secs(2));
                self.cluster.schedule_in(wait, SimEvent::Recover { node });
            }
            Fault::Lanes => {
                let other = self.faults.another(&self.cluster, node);
                self.faults.lose_lane(&mut self.cluster, node, other);
            }
            Fault::Clock => {
                let hour_ms = 3_600_000;
                let skew = self.faults.rng.range(0, 2 * hour_ms) as i64 - hour_ms as i64;
                self.cluster.nodes[node].wall_skew_ms += skew;
                self.cluster.note_clocks();
            }
            Fault::FalseDown => {
                let other = self.faults.another(&self.cluster, node);
                let until = self.cluster.now + self.faults.rng.around(Duration::from_secs(1));
                let other = self.cluster.number(other);
                self.cluster.nodes[node].false_down.insert(other, until);
            }
            Fault::SyncFails => self.faults.fail_next(&mut self.cluster, node, &[DiskCall::Sync]),
            Fault::BackUp => self.faults.back_up(&mut self.cluster, node),
            Fault::Restore => self.restore(node),
            Fault::Flap => {
                let other = self.faults.another(&self.cluster, node);
                let left = self.faults.rng.range(2, FLAPS_MAX) as u32;
                self.faults.flap(&mut self.cluster, node, other, left);
            }
            Fault::Full => self.faults.fill_disks(&mut self.cluster, node),
            Fault::Io => self.faults.fail_next(
                &mut self.cluster,
                node,
                &[DiskCall::Write, DiskCall::Read, DiskCall::Make],
            ),
            Fault::BitFlip => self.faults.flip_bit(&mut self.cluster, node),
            Fault::Clone => self.run_copy(node),
            Fault::CutZone => cut_zone(&mut self.cluster, node),
            Fault::SlowLinks => self.faults.slow_links(&mut self.cluster),
            Fault::MissWrites => self.faults.miss_writes(&mut self.cluster),
            Fault::Destroy => {
                self.destroy(node);
                self.cluster.excuse();
            }
            Fault::DestroyZone => {
                let zone = self.cluster.network.zones[node];
                self.cluster.network.nodes_in(zone).into_iter().for_each(|node| self.destroy(node));
                self.cluster.counts.destroyed_zones += 1;
                self.cluster.excuse();
            }
        }
        self.faults.schedule_next_fault(&mut self.cluster);
    }

    /// Stops a node, which may lose what it had not fsynced.
    pub(super) fn lose_power(&mut self, node: usize) {
        self.cluster.counts.power_losses += u64::from(self.cluster.nodes[node].process.is_some());
        self.kill(node);
        self.cluster.trace.line(self.cluster.now, || format!("n{} loses power", node + 1));
        for disk in &self.cluster.nodes[node].disks {
            disk.power_loss();
        }
        self.lose_restore_file(node);
    }

    fn restart_one(&mut self) {
        let stuck = (0..self.cluster.nodes.len())
            .filter(|node| self.cluster.is_poisoned(*node))
            .collect::<Vec<_>>();
        stuck.into_iter().for_each(|node| self.kill(node));
        let down = (0..self.cluster.nodes.len())
            .filter(|node| self.cluster.nodes[*node].process.is_none());
        let down: Vec<usize> = down.collect();
        if !down.is_empty() {
            let node = self.faults.rng.pick(&down);
            self.start(node);
        }
    }
}
