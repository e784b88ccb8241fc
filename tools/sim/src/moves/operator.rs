//! The operator of a run with sites, who changes copies, zones, members and the bucket policy.
//!
//! Invariant: every change goes through `ring::steps::apply_changes`, which may refuse it. Only
//! members whose data is really gone are declared lost.
//!
//! Not here: the steps that follow (`planning`).

use ringdove_protocol::causality::Actor;
use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::ring::steps::{Newcomer, RingChange, SettingChange, apply_changes};
use ringdove_protocol::ring::{COPIES_MAX, Copies, Member, MemberNumber, Ring};

use super::Moves;
use super::planning::{ADMITTED, GIVEN_UP};
use crate::cluster::Cluster;
use crate::mix::{ZONES, draw_copies_by_zone, draw_policy};
use crate::setup::{all_buckets, member};

/// The probability of a change in a round of the leader, while the keys' replica sets rest.
const CHANGE_AT_REST: f64 = 0.7;
/// The same while one of them is on its way to a goal.
const CHANGE_MEANWHILE: f64 = 0.05;
/// The probability, per round, that paused rebalancing is resumed.
const RESUMED: f64 = 0.15;
/// The probability, per round, that destroyed members are declared lost before a step needs that.
const DECLARED_EARLY: f64 = 0.05;

impl Moves {
    /// The next ring, if it admits a node that is ready: in place of the member that the node was,
    /// or as a new one.
    pub(super) fn admit_one(
        &mut self,
        cluster: &mut Cluster,
        is_up: impl Fn(MemberNumber) -> bool,
    ) -> Option<Ring> {
        let (nodes, ring) = (&cluster.nodes, &cluster.ring);
        let predecessor = |node: usize| {
            let numbers = ring.members.iter().map(|member| member.number);
            numbers.filter(|number| nodes.index_of(*number) == node).max()
        };
        let is_ready = |node: &usize| {
            let it = &nodes[*node];
            let waits = it.answers() && !it.joined && ring.member(it.number).is_none();
            waits && !predecessor(*node).is_some_and(&is_up)
        };
        let node = (0..nodes.len()).find(is_ready)?;
        if !cluster.healed && !self.rng.chance(ADMITTED) {
            return None;
        }
        let old = predecessor(node);
        // The ring hands out ascending numbers, while nodes reserved theirs in any order. A node
        // has not used its number before it joins, so it can take another.
        if cluster.number(node).0 <= ring.highest {
            cluster.nodes.renumber(node);
            let it = &mut cluster.nodes[node];
            if let Some(process) = &mut it.process {
                process.actor = Actor::new(it.number.0, process.actor.nonce());
            }
        }
        let number = cluster.number(node);
        let Member { id, name, addr, .. } = member(&cluster.mix, node, number, 1, ring.epoch);
        let new = Newcomer { id, name, addr, zone: cluster.network.zones[node].into(), weight: 1 };
        let change = match old {
            Some(old) => RingChange::Succeed { old, new },
            None => RingChange::Admit(new),
        };
        let ring = Ring { highest: number.0 - 1, ..Ring::clone(ring) };
        let next = apply_changes(&ring, std::slice::from_ref(&change), is_up).ok()?;
        cluster.trace.line(cluster.now, || format!("member {number} joins: {change:?}"));
        cluster.counts.successors += 1;
        Some(next)
    }

    /// The next ring, if it declares destroyed members lost: those that a step waits for, or
    /// sometimes all of them.
    pub(super) fn give_up_lost(
        &mut self,
        cluster: &mut Cluster,
        is_up: impl Fn(MemberNumber) -> bool,
    ) -> Option<Ring> {
        let ring = &cluster.ring;
        let is_gone = |it: &MemberNumber| cluster.nodes.is_gone(*it) && !ring.lost.contains(it);
        let gone = Vec::from_iter(ring.members.iter().map(|it| it.number).filter(is_gone));
        let mut lost = match cluster.healed {
            _ if gone.is_empty() => return None,
            false if self.rng.chance(DECLARED_EARLY) => gone.clone(),
            false if !self.rng.chance(GIVEN_UP) => return None,
            false | true => cluster.awaited_lost_members(),
        };
        lost.retain(|member| gone.contains(member));
        if lost.is_empty() {
            return None;
        }
        let mut changes = Vec::from_iter(lost.iter().copied().map(RingChange::Lost));
        // A site that is destroyed may be rebuilt, or may be taken out of the copies at once.
        let stays = |zone: &str| {
            ring.members.iter().any(|it| it.zone == zone && !cluster.nodes.is_gone(it.number))
        };
        let mut by_zone = ring.placement.by_zone.clone();
        by_zone.retain(|zone, _| stays(zone));
        let is_smaller = (1..ring.placement.by_zone.len()).contains(&by_zone.len());
        if is_smaller && !cluster.healed && self.rng.chance(0.5) {
            changes.insert(0, RingChange::Setting(SettingChange::Copies(Copies::ByZone(by_zone))));
        }
        let next = request(cluster, &changes, is_up)?;
        cluster.counts.given_up += lost.len() as u64;
        Some(next)
    }

    /// The ring after a random change, if one is requested and accepted.
    pub(super) fn change_sites(
        &mut self,
        cluster: &mut Cluster,
        is_up: impl Fn(MemberNumber) -> bool,
    ) -> Option<Ring> {
        let (ring, slots) = (&cluster.ring, cluster.slots());
        let is_busy = slots.iter().any(|slot| ring.partition(*slot).goal.is_some());
        let change = if ring.paused && self.rng.chance(RESUMED) {
            RingChange::Resume
        } else if self.rng.chance(if is_busy { CHANGE_MEANWHILE } else { CHANGE_AT_REST }) {
            // A change of any other member would seldom move a key.
            let replica = self.rng.pick(ring.replica_set(slots[0]));
            self.draw_change(cluster, replica, is_busy)?
        } else {
            return None;
        };
        let next = request(cluster, std::slice::from_ref(&change), is_up)?;
        let reverses = change == RingChange::Abort && next.copies() != cluster.ring.copies();
        cluster.counts.copies_aborts += u64::from(reverses);
        Some(next)
    }

    fn draw_change(
        &mut self,
        cluster: &Cluster,
        member: MemberNumber,
        is_busy: bool,
    ) -> Option<RingChange> {
        let (rng, ring) = (&mut self.rng, &cluster.ring);
        let copies = |copies| RingChange::Setting(SettingChange::Copies(copies));
        let stay = Vec::from_iter(ring.members.iter().filter(|member| !member.leaving));
        let zones = Vec::from_iter(stay.iter().map(|member| member.zone.as_str()));
        let meanwhile = if is_busy { 4.0 } else { 0.2 };
        let to_zones = if ring.counts_by_zone() { 3.0 } else { 12.0 };
        let policy = if cluster.mix.workload.by_policy > 0.0 { 1.0 } else { 0.0 };
        let weights = [to_zones, 8.0, 0.7, 2.0, 2.0, 1.0, 0.3, meanwhile / 2.0, meanwhile, policy];
        Some(match rng.weighted(&weights) {
            0 => copies(draw_copies_by_zone(rng, &zones)),
            // One zone gains a copy, or loses one, or one passes from a zone to another.
            1 if ring.counts_by_zone() => {
                let mut by_zone = ring.placement.by_zone.clone();
                let (loses, gains) = rng.pick(&[(true, false), (false, true), (true, true)]);
                let (from, to) = (ring.zone_of(member)?, rng.pick(&zones));
                *by_zone.entry(to.to_owned()).or_default() += u8::from(gains);
                by_zone
                    .entry(from.to_owned())
                    .and_modify(|count| *count -= u8::from(loses).min(*count));
                by_zone.retain(|_, count| *count > 0);
                copies(Copies::ByZone(by_zone))
            }
            1 | 2 => {
                copies(Copies::Total(rng.range(1, zones.len() as u64).min(COPIES_MAX.into()) as u8))
            }
            3 if stay.len() <= 2 => return None,
            3 => RingChange::Leave(member),
            4 => RingChange::Zone(
                member,
                rng.pick(&[ZONES[0], ZONES[1], zones[0], zones[zones.len() - 1]]).to_owned(),
            ),
            5 => RingChange::Weight(rng.pick(&stay).number, rng.pick(&[1, 2, 4])),
            6 => RingChange::Rebalance,
            7 => RingChange::Pause,
            8 => RingChange::Abort,
            _ => {
                let mut policy = rng.chance(0.7).then(|| draw_policy(rng));
                if let Some(retention) = ring.policies.retention(DEFAULT_BUCKET) {
                    policy.get_or_insert_default().history_ms = Some(retention.period_ms);
                }
                let pattern = all_buckets();
                RingChange::Setting(match policy {
                    Some(policy) => {
                        SettingChange::SetPolicy { pattern, policy, edit: Some(policy.into()) }
                    }
                    None => SettingChange::UnsetPolicy { pattern, is_confirmed: true },
                })
            }
        })
    }
}

/// The ring with these changes, unless the leader refuses them.
fn request(
    cluster: &mut Cluster,
    changes: &[RingChange],
    is_up: impl Fn(MemberNumber) -> bool,
) -> Option<Ring> {
    let next = apply_changes(&cluster.ring, changes, is_up);
    cluster.trace.line(cluster.now, || match &next {
        Ok(_) => format!("planned: {changes:?}"),
        Err(refused) => format!("refused: {changes:?}: {refused}"),
    });
    cluster.counts.ring_changes += u64::from(next.is_ok());
    next.ok()
}
