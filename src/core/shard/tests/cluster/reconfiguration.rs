//! New rings, and nodes that have not learned of the newest one.
//!
//! Invariant: each ring follows the one before, and passes [`Ring::check`].

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;

use ringdove_protocol::causality::{Actor, RetiredActors};
use ringdove_protocol::ring::steps::{
    Report, RingChange, Verdict, advance_preparation, apply_changes, record_restores,
};
use ringdove_protocol::ring::{BucketPolicy, CoordinatorChoice, Copies, Epoch, Policies, Ring};

use super::super::steps::{member, step};
use super::Cluster;
use crate::shard::Event;

/// Sets the period for which the bucket of the tests keeps history.
pub(in crate::shard) fn keep_history(policies: &mut Policies, history_ms: Option<u64>) {
    let before = policies.of("default").copied().unwrap_or_default();
    let policy = before.changed(|it| it.history_ms = history_ms);
    policies.set(&"default".parse().expect("a pattern"), Some(policy));
}

/// Gives every bucket this `--coordinator`, and keeps the rest of its policy.
pub(super) fn set_coordinator(policies: &mut Policies, coordinator: CoordinatorChoice) {
    let all_buckets = ("*".parse().expect("a pattern"), BucketPolicy::default());
    // Policies are never merged, so each one needs the setting. An existing `*` comes later and wins.
    for (pattern, policy) in [all_buckets].into_iter().chain(policies.list()) {
        policies.set(&pattern, Some(policy.changed(|it| it.coordinator = coordinator)));
    }
}

impl Cluster {
    /// Tells all running nodes that the ring is going to list an actor as retired.
    pub(in crate::shard) fn refuse(&mut self, actor: Actor) {
        let places: Vec<(u16, u16)> = self.hosts.keys().copied().collect();
        for (node, index) in places {
            self.step(node, index, Event::Refuse(vec![actor]));
        }
    }

    /// Lists an actor as retired if all nodes run and agree. The nodes in `late` do not learn of
    /// the new ring. Otherwise returns a node that does not agree.
    pub(in crate::shard) fn list_retired(&mut self, actor: Actor, late: &[u16]) -> Result<(), u16> {
        self.verdicts.clear();
        self.refuse(actor);
        self.settle();
        let says = |&(node, index): &(u16, u16)| self.verdicts.get(&(node, index, actor));
        let confirms = |host: &&(u16, u16)| says(host) == Some(&Verdict::MayList);
        if let Some((node, _)) = self.hosts.keys().find(|host| !confirms(host)) {
            return Err(*node);
        }
        let Ok(dead) = self.ring.dead.and([actor]) else { return Ok(()) };
        self.next_ring(Ring { dead, ..(*self.ring).clone() }, late);
        Ok(())
    }

    /// The actors of ended processes that clocks still name.
    pub(in crate::shard) fn past_actors(&self) -> Vec<Actor> {
        let mut named = BTreeSet::new();
        for shard in self.hosts.values().filter_map(|host| host.shard.as_ref()) {
            for slot in shard.store().slots() {
                named.extend(shard.store().clock(slot).by_actor().map(|(actor, _)| actor));
            }
        }
        let over = |actor: &Actor| actor.nonce() < self.start_counts[&actor.member()];
        named.into_iter().filter(over).collect()
    }

    /// Decides a ring in which all partitions take a step, or a member leaves. The nodes in `late`
    /// do not learn of it.
    pub(in crate::shard) fn step_ring(
        &mut self,
        words: &[String],
        late: &[u16],
    ) -> Result<(), Box<dyn Error>> {
        let mut next = (*self.ring).clone();
        let epoch = Epoch(next.epoch.0 + 1);
        let words_of = words.iter().map(String::as_str).collect::<Vec<_>>();
        match words_of.as_slice() {
            ["leave", name] => {
                let leaver = member(name)?;
                let members = next.members.iter_mut();
                members.for_each(|member| member.leaving |= member.number == leaver);
            }
            ["left", name] => {
                let leaver = member(name)?;
                next.members.retain(|member| member.number != leaver);
            }
            ["zone", name, zone] => {
                let moved = member(name)?;
                let members = next.members.iter_mut().filter(|member| member.number == moved);
                members.for_each(|member| member.zone = (*zone).to_owned());
            }
            ["copies", words @ ..] => next.set_copies(&Copies::from_words(words)?),
            ["apply-zone", name, zone] => {
                let change = RingChange::Zone(member(name)?, (*zone).to_owned());
                // The planner would split the only partition, so just the members are taken over.
                let planned = apply_changes(&next, &[change], |_| true)?;
                (next.members, next.placement) = (planned.members, planned.placement);
            }
            ["finish-if-done"] => {
                let reports = &self.reports;
                for partition in &mut next.partitions {
                    let (first, since) = (partition.first, partition.since);
                    let has = |by, stage| reports.contains(&Report { first, since, by, stage });
                    if !self.ring.is_step_done(partition, has) {
                        self.trace.push("the step is not done".to_owned());
                        return Ok(());
                    }
                    (partition.change, partition.since) = (None, epoch);
                }
            }
            ["restores"] => {
                let reports = Vec::from_iter(self.reports.iter().copied());
                next = record_restores(&next, &reports).ok_or("no restore was reported")?;
            }
            ["history", period] => {
                keep_history(&mut next.policies, period.parse().ok());
                next.policies.begin_preparation(epoch);
            }
            ["prepare-history"] => {
                match advance_preparation(&next, &self.reports, self.now(1).wall_ms) {
                    Some(advanced) => next = advanced,
                    None => {
                        self.trace.push("the step is not done".to_owned());
                        return Ok(());
                    }
                }
            }
            ["give-up", name] => next.lost.push(member(name)?),
            _ => next
                .partitions
                .iter_mut()
                .try_for_each(|replica_set| step(replica_set, epoch, words))?,
        }
        self.next_ring(next, late);
        Ok(())
    }

    /// Decides on the next ring.
    fn next_ring(&mut self, next: Ring, late: &[u16]) {
        let (epoch, previous) = (Epoch(self.ring.epoch.0 + 1), self.ring.hash());
        let next = Ring { epoch, previous, ..next };
        next.check().expect("a ring follows a ring");
        for node in late {
            self.behind.entry(*node).or_insert(self.ring.clone());
        }
        self.ring = Arc::new(next);
        self.publish_views();
    }

    /// Gives a node the newest ring.
    pub(in crate::shard) fn learns(&mut self, node: u16) {
        self.behind.remove(&node);
        self.publish_views();
    }

    /// Gives a node an older ring than the others have, as old as its disk, without the last
    /// `fewer` retired actors.
    pub(in crate::shard) fn forget_retired(&mut self, node: u16, fewer: usize) {
        let listed = self.ring.dead.actors();
        let dead = RetiredActors::new(listed[..listed.len() - fewer].to_vec()).expect("each once");
        let epoch = Epoch(self.ring.epoch.0 - fewer as u32);
        self.behind.insert(node, Arc::new(Ring { epoch, dead, ..(*self.ring).clone() }));
    }

    /// Gives all nodes the newest ring.
    pub(in crate::shard) fn all_learn(&mut self) {
        self.behind.clear();
        self.publish_views();
    }
}
