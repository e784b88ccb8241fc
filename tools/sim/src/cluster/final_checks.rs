//! Collects the final state of the disks, and runs the checkers on it.
//!
//! Not here: the checkers (`checkers`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_core::storage::StoreError;
use ringdove_protocol::ring::Slot;

use crate::checkers::{Dump, Evidence, Graph, Violation, check_all};
use crate::cluster::Cluster;
use crate::counts::Counts;
use crate::history::{Kind, Op, OpId};
use crate::node::{Node, WALL_START_MS};

impl Cluster {
    /// What every running node holds of the run's keys.
    pub(crate) fn dumps(&self) -> Vec<Dump> {
        let slots = self.busy_slots();
        let dump = |(place, node): (usize, &Node)| {
            let mut dump = Dump { node: place, ..Dump::default() };
            let Some(process) = &node.process else { return dump };
            let store = |slot: Slot| {
                process.shards[usize::from(slot.shard(process.shards.len() as u16))].shard.store()
            };
            for slot in &slots {
                if self.ring.replica_set(*slot).contains(&node.number) {
                    dump.is_replica.insert(*slot);
                }
                let clock = store(*slot).clock(*slot);
                if !clock.is_empty() {
                    dump.clocks.insert(*slot, clock.clone());
                }
            }
            for (index, key) in self.history.keys.iter().enumerate() {
                let Some(entry) = store(key.slot).entry(key.slot, &key.key) else { continue };
                if !entry.values().is_empty() {
                    dump.entries.insert(index, entry.dots().collect());
                    let renewals = entry.dots().flat_map(|value| entry.renewals().of(value));
                    dump.renewals.insert(index, renewals.map(|(dot, _)| *dot).collect());
                }
                // A renewal that waits for its value is left over for the same reasons as a
                // context.
                let mut left = entry.residual().clone();
                left.union(&entry.awaited().collect());
                if !left.is_empty() {
                    dump.residuals.insert(index, left);
                }
            }
            dump.hints = process.shards.iter().map(|run| run.shard.store().hints().count()).sum();
            dump
        };
        self.nodes.iter().enumerate().map(dump).collect()
    }

    /// Runs all checkers on the finished run, unless a violation was already found.
    pub(crate) fn check_final_state(&mut self, final_reads: &[OpId]) {
        self.observer.complete_overwrite_contexts(&mut self.history);
        self.violations.append(&mut self.observer.violations);
        if !self.violations.is_empty() {
            return;
        }
        let shards = self.nodes.iter().flat_map(|node| &node.process).flat_map(|p| &p.shards);
        for metrics in shards.map(|running| running.shard.metrics()) {
            self.counts.attempts_found += metrics.attempts_found;
            self.counts.second_writes += metrics.second_writes;
        }
        self.note_expiries();
        let mut dumps = self.dumps();
        dumps.iter_mut().for_each(|dump| self.look_at_logs(dump));
        let mut present: Vec<BTreeSet<OpId>> = vec![BTreeSet::new(); self.history.keys.len()];
        for dump in &dumps {
            for (key, dots) in &dump.entries {
                let slot = self.history.keys[*key].slot;
                for dot in dots {
                    match self.observer.op(slot, *dot) {
                        Some(op) if self.history.op(op).key == *key => {
                            present[*key].insert(op);
                        }
                        _ => {
                            let name = &self.history.keys[*key].name;
                            let what = format!("n{} holds {dot} of {name}", dump.node + 1);
                            self.violations.push(Violation::new("phantom", what));
                        }
                    }
                }
            }
        }
        let keys = self.history.keys.len();
        let copies = usize::from(self.mix.copies).min(self.nodes.len());
        let evidence = Evidence {
            history: &self.history,
            dumps: &dumps,
            present,
            graphs: (0..keys).map(|key| Graph::of(&self.history, key)).collect(),
            final_reads,
            silent_restores: &self.silent_restores,
            actors: self.nodes.iter().flat_map(Node::actors).collect(),
            retired: &self.ring.dead,
            renewals: &self.observer.renewals,
            disks_kept: self.disks_kept(),
            replica_set: self.mix.moves.is_none().then_some(copies),
            records_losses: self.mix.sites.is_some() && !self.replica_sets.forgot,
        };
        let found = check_all(&evidence, &mut self.counts);
        self.violations.extend(found);
    }

    /// Whether no disk lost fsynced data, so that a majority kept every acknowledged renewal.
    pub(crate) fn disks_kept(&self) -> bool {
        let Counts { restores, flips, clones, given_up, new_identities, .. } = self.counts;
        restores + flips + clones + given_up + new_identities == 0
    }

    /// Records for each put the earliest time at which any node's clock may show it as expired.
    fn note_expiries(&mut self) {
        let times: Vec<_> = self.history.ops.iter().map(|op| self.expiry_of(op)).collect();
        for (op, times) in self.history.ops.iter_mut().zip(times) {
            (op.expires_from, op.hidden_from, op.may_persist) = times;
        }
    }

    /// Returns when a majority may first find a put's value expired, when any single replica may,
    /// and whether a renewal may have removed its TTL.
    fn expiry_of(&self, op: &Op) -> (Option<Duration>, Option<Duration>, bool) {
        if !op.is_put() {
            return (None, None, false);
        }
        let (behind, ahead) = self.clocks_ms;
        let reached = |deadline: u64| {
            Duration::from_millis((deadline as i64 - WALL_START_MS - ahead).max(0) as u64)
        };
        let apart = Duration::from_millis((ahead - behind) as u64);
        let own =
            op.ttl_ms.map(|ttl| op.invoked + Duration::from_millis(ttl).saturating_sub(apart));
        let observed = &self.observer.renewals;
        let deletes = self.history.ops.iter().filter(|other| {
            other.key == op.key
                && observed.may_have_deleted(other)
                && other.returned.is_none_or(|at| op.invoked <= at)
        });
        let deleted = deletes.filter_map(|other| match other.kind {
            Kind::Renew(deadline) => deadline.map(reached),
            Kind::Put(_) | Kind::Delete | Kind::Get => None,
        });
        let (mut expired, mut hidden, mut may_persist) =
            (Vec::from_iter(deleted), Vec::from_iter(own), false);
        expired.extend(own.filter(|_| op.dots.is_empty()));
        for dot in &op.dots {
            let renewals = observed.of_value(&self.history, op.key, *dot, self.disks_kept());
            // A deadline does not count if a renewal that extends it was acknowledged before any
            // clock reached it.
            expired.extend(own.filter(|own| renewals.acknowledged(*own).next().is_none()));
            for deadline in renewals.all.iter().filter_map(|minted| minted.deadline) {
                hidden.push(reached(deadline));
                expired
                    .extend(Some(reached(deadline)).filter(|at| deadline >= renewals.floor(*at)));
            }
            may_persist |= renewals.all.iter().any(|minted| minted.deadline.is_none());
        }
        let expired = expired.into_iter().min();
        (expired, hidden.into_iter().chain(expired).min(), may_persist)
    }

    /// Adds to a dump why the node's logs keep live records.
    fn look_at_logs(&mut self, dump: &mut Dump) {
        match self.nodes[dump.node].live() {
            Ok(live) => {
                let keys = self.history.keys.iter().enumerate();
                dump.live =
                    keys.filter_map(|(at, place)| Some((at, *live.get(&place.key)?))).collect();
            }
            // Recovery does not read full segments, so a flipped bit may first be noticed here.
            Err(StoreError::Damaged { .. }) if self.counts.flips > 0 => {}
            Err(why) => self.violate("residue", format!("n{}'s log: {why}", dump.node + 1)),
        }
    }
}
