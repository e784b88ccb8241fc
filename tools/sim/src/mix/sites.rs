//! The mix of a run with sites: distant zones, copies by zone, and the faults that matter there.
//!
//! Anti-entropy and read repair soon hide a step that has missed a write. So most of these runs
//! keep writes at a bare quorum, and let one step follow another quickly.

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::ring::{BucketPolicy, COPIES_MAX, Copies};
use ringdove_protocol::wire::Level;

use super::{Fault, Mix};
use crate::random::SimRng;

/// The names of the zones. A run has the first two, or all three.
pub(crate) const ZONES: [&str; 3] = ["a", "b", "c"];

/// The longest value of a run with large ones, which cross between zones in other ways than small
/// ones.
const LARGE_VALUE: usize = 8 << 10;

/// What a seed decides about its sites.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Sites {
    /// The delay of a frame between two zones, on top of the normal one.
    pub(crate) between_zones: Duration,
    /// The mean time in which a node learns of a new ring.
    pub(crate) gossip: Duration,
    /// The copies at the start.
    pub(crate) copies: Copies,
    /// The policy of all buckets at the start.
    pub(crate) policy: Option<BucketPolicy>,
    /// Whether the zones are cut apart just when a replica begins to settle, instead of when the
    /// clients are done.
    pub(crate) cuts_in_step: bool,
}

impl Mix {
    /// The delay between two zones while no link is slow.
    pub(crate) fn between_zones(&self) -> Duration {
        self.sites.as_ref().map_or(Duration::ZERO, |sites| sites.between_zones)
    }

    /// Spreads the nodes over distant zones, and skews the rest of the mix towards their rules.
    pub(super) fn add_sites(&mut self, rng: &mut SimRng) {
        let names = &ZONES[..rng.pick(&[2, 2, 3])];
        let is_even = rng.chance(0.5);
        for (node, zone) in self.zones.iter_mut().enumerate() {
            let is_in_turn = is_even || node < names.len();
            *zone = if is_in_turn { names[node % names.len()] } else { rng.pick(&ZONES[..2]) };
        }
        let copies = match rng.chance(0.8) {
            true => draw_copies_by_zone(rng, &self.zones),
            false => Copies::Total(self.copies),
        };
        self.workload.by_policy = rng.pick(&[0.0, 0.0, 0.3]);
        let policy = (self.workload.by_policy > 0.0).then(|| draw_policy(rng));
        self.sites = Some(Sites {
            between_zones: rng.micros(10_000, 60_000),
            gossip: rng.micros(10_000, 100_000),
            copies,
            policy,
            cuts_in_step: rng.chance(0.6),
        });
        // The zone rules do not depend on shards, and each one makes a history slower.
        if rng.chance(0.8) {
            self.shards.fill(1);
        }
        self.moves = Some(rng.micros(20_000, 120_000));
        self.conditions.delay.1 = self.conditions.delay.1.min(2_000);
        self.conditions.loss = self.conditions.loss.min(0.1);
        // A round of anti-entropy must have time for two round trips between zones.
        let interval = &mut self.config.anti_entropy_interval;
        *interval = (*interval).max(Duration::from_millis(600));
        if rng.chance(0.25) {
            (self.workload.value_len, self.disks.segment_bytes) = (LARGE_VALUE, 64 << 10);
            self.config.hint_bytes_max = self.config.hint_bytes_max.max(1 << 20);
        }
        // A zone that is cut off is probed with blind writes, which no limit may refuse.
        self.config.siblings_max = self.config.siblings_max.max(1_000);
        self.add_site_workload(rng);
        self.add_site_faults(rng);
    }

    fn add_site_workload(&mut self, rng: &mut SimRng) {
        let workload = &mut self.workload;
        (workload.local, workload.available) =
            (rng.pick(&[0.3, 0.6, 0.6, 0.9]), rng.pick(&[0.0, 0.0, 0.0, 0.3]));
        workload.slots = workload.slots.min(2);
        (workload.sessions, workload.ops) = (rng.pick(&[2, 3, 5]), rng.range(60, 140) as usize);
        workload.think = rng.micros(20_000, 150_000);
        // A replica set may shrink to one member, which a counted level would not fit.
        workload.levels.retain(|level| !matches!(level, Level::Count(_)));
        if rng.chance(0.8) {
            (workload.levels, workload.strict) = (vec![Level::Quorum], 1.0);
            (workload.floors, workload.timeout_ms) = (0.0, (200, 800));
            (workload.kinds, workload.keys_per_slot) = ([3.0, 1.0, 1.5, 1.5, 0.3, 0.3], 3);
            self.config.anti_entropy_interval = rng.micros(1_000_000, 2_500_000);
            self.config.transition_interval = rng.micros(30_000, 200_000);
            self.disks.sync.1 = self.disks.sync.1.min(20_000);
        }
    }

    fn add_site_faults(&mut self, rng: &mut SimRng) {
        let loses_disks = rng.chance(0.35);
        let others = rng.pick(&[0.1, 0.3, 1.0]);
        self.fault_every = rng.micros(150_000, 700_000);
        for (fault, weight) in Fault::ALL.iter().zip(&mut self.faults) {
            *weight = match fault {
                _ if fault.of_disks() && !loses_disks => 0.0,
                Fault::CutZone => rng.pick(&[0.0, 1.0, 2.0]),
                Fault::SlowLinks => rng.pick(&[0.0, 1.0]),
                Fault::MissWrites => rng.pick(&[0.0, 4.0, 8.0, 8.0]),
                Fault::Destroy => rng.pick(&[0.0, 1.0, 2.0]),
                Fault::DestroyZone => rng.pick(&[0.0, 1.0]),
                Fault::BackUp | Fault::Restore => rng.pick(&[0.0, 1.5]),
                Fault::Heal | Fault::Restart => fault.typical_weight(),
                _ => *weight * others,
            };
        }
    }
}

/// Draws copies for the zones of these members. A zone may get none, or more than it has members.
pub(crate) fn draw_copies_by_zone(rng: &mut SimRng, members: &[&str]) -> Copies {
    let mut by_zone = BTreeMap::new();
    let mut left = u64::from(COPIES_MAX);
    for zone in ZONES {
        let most = members.iter().filter(|other| **other == zone).count() as u64;
        let copies = match rng.index(10) {
            _ if most == 0 => 0,
            0 => 0,
            1 => most + 1,
            2..=4 => most,
            _ => rng.range(1, most),
        };
        let copies = copies.min(left);
        left -= copies;
        by_zone.extend((copies > 0).then(|| (zone.to_owned(), copies as u8)));
    }
    if by_zone.is_empty() {
        by_zone.insert(members[0].to_owned(), 1);
    }
    Copies::ByZone(by_zone)
}

/// Draws the levels and options of a policy.
pub(crate) fn draw_policy(rng: &mut SimRng) -> BucketPolicy {
    let mut policy = BucketPolicy::default();
    (policy.local, policy.available) = (rng.chance(0.7), rng.chance(0.3));
    policy.strict = rng.chance(0.6);
    policy.read_level = rng.pick(&[Level::Quorum, Level::Quorum, Level::One]);
    policy.write_level = rng.pick(&[Level::Quorum, Level::Quorum, Level::One, Level::All]);
    policy
}
