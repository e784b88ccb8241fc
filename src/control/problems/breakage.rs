//! The conditions of which `plan` warns, once they hold. An automatic join has no plan.
//!
//! `ring_analysis::breakage` finds them.

use super::diagnosis::Diagnosis;
use super::kinds::Problem;
use super::{Found, Subject};
use crate::ring_analysis::breakage::{at_rest, broken_policies, orphans, overweight, small_disks};
use crate::ring_analysis::member_names::listed;
use crate::ring_analysis::shares::percent;
use crate::ring_analysis::zones::zones_without_copies;
use ringdove_protocol::units::size;

impl Diagnosis<'_> {
    /// Reports what the ring has broken, or will break on its way to its goals.
    pub(crate) fn breakage(&self) -> Vec<Found> {
        let ring = self.ring;
        let last = at_rest(ring);
        let mut found = Vec::new();
        if let Some(orphans) = orphans(ring, |member| ring.never_answers(member)) {
            let names = self.names(&orphans.members);
            let problem = Problem::NoReplicaLeft { share: percent(orphans.slots), names };
            found.push(problem.of(Subject::Members(orphans.members)));
        }
        if ring.partitions.iter().any(|at| at.goal.is_some()) {
            let disks = small_disks(ring, &last, &self.members.spaces());
            // A member that waits for room already is reported with its partitions.
            found.extend(disks.into_iter().filter(|disk| disk.room_bytes > 0).map(|disk| {
                let problem = Problem::DiskTooSmall {
                    name: self.name(disk.member),
                    needed_bytes: disk.needed_bytes,
                    room_bytes: disk.room_bytes,
                };
                problem.of_member(disk.member)
            }));
        }
        let mut policies = broken_policies(&last);
        // A zone without copies has a problem of its own.
        let idle = zones_without_copies(&last);
        policies.retain(|it| it.zone.as_deref().is_none_or(|zone| !idle.contains_key(zone)));
        if !policies.is_empty() {
            let buckets = policies.iter().map(ToString::to_string).collect();
            found.push(Problem::PolicyNotMet { buckets }.of(Subject::Node));
        }
        // An operator who counts the copies by zone has chosen each zone's share, and has seen its plan.
        if !ring.counts_by_zone() {
            found.extend(overweight(&last).into_iter().map(|zone| {
                let problem = Problem::Overweight {
                    names: self.names(&zone.members),
                    zone: zone.zone,
                    share: percent(zone.slots),
                    by_weight: percent(zone.slots_by_weight),
                };
                problem.of(Subject::Members(zone.members))
            }));
        }
        found
    }
}

/// The fact, the effect and the remedy of a problem; `None` if its text is not in this module.
pub(super) fn words(problem: &Problem) -> Option<[String; 3]> {
    Some(match problem {
        Problem::NoReplicaLeft { share, names } => [
            format!("{share} of the keys have no replica left: all were on {}.", listed(names)),
            "They read as missing once the cluster goes on without these members.".to_owned(),
            "Only a backup has them: restore it, or `ringdove import BACKUP`.".to_owned(),
        ],
        Problem::DiskTooSmall { name, needed_bytes, room_bytes } => [
            format!(
                "{name} needs about {} for what it has yet to copy, and has room for {}.",
                size(*needed_bytes),
                size(*room_bytes)
            ),
            "Rebalancing will wait before its disk is full.".to_owned(),
            "Free some space there, lower its weight, or add a node.".to_owned(),
        ],
        Problem::PolicyNotMet { buckets } => [
            format!("Requests are refused for {}.", listed(buckets)),
            "Some keys have fewer replicas than the policy needs.".to_owned(),
            "Change the policy, or the members and their zones. To see it: `ringdove bucket list`."
                .to_owned(),
        ],
        Problem::Overweight { names, zone, share, by_weight } => [
            format!(
                "{} {} {share} of all keys, instead of {by_weight} by weight.",
                listed(names),
                if names.len() == 1 { "gets" } else { "each get" }
            ),
            format!("Replicas are spread over the zones, and zone {zone:?} has few members."),
            "Add members to that zone. If its name is wrong: `ringdove apply zone NODE ZONE`."
                .to_owned(),
        ],
        _ => return None,
    })
}
