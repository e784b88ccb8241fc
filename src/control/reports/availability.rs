//! How many partitions have enough replicas, and what that means for reads, writes and further
//! failures.
//!
//! Invariant: the result depends only on the ring and on the state of its members. A replica that
//! is catching up counts only if it can finish. Causes and remedies are in `problems`.

use std::collections::BTreeMap;

use ringdove_protocol::ring::{MemberNumber, Partition, Ring, Scope};
use ringdove_protocol::wire::{ClusterHealth, RecoveryState};

use crate::gossip::Membership;
use crate::ring_analysis::zones::wanted_by_group;

/// Partitions by how many of their replicas are available.
pub(super) struct Availability {
    pub whole: u32,
    pub degraded: u32,
    pub unavailable: u32,
    /// How many of the unavailable partitions would have a quorum if no replica hung.
    pub hung: u32,
    /// How many members answer but are read-only.
    pub unable: u32,
    /// Whether all members that answer are read-only.
    pub refuses_all_writes: bool,
    /// How many members answer, but say that they do not store writes in time, or cannot reach another.
    pub stalled: u32,
    /// Whether the lanes to some member carry nothing. It then counts as not answering.
    pub has_stalled_lanes: bool,
    /// Whether a member does not answer that could come back.
    pub awaits_member: bool,
    /// Whether a member has no memory for new keys.
    pub keys_full: bool,
    /// How many partitions have fewer replicas than they should, in all or in some zone.
    pub short: u32,
    /// The number of replicas that partitions should have; `None` if copies are counted by zone.
    pub wanted: Option<usize>,
    /// This node's zone, if copies are counted by zone and every partition has a quorum there.
    pub local_quorums: Option<String>,
    /// How many partitions have a quorum of replicas, but too few that accept writes.
    pub unwritable: u32,
    /// How many more members may fail, whichever they are, while each partition keeps a writable
    /// quorum.
    pub slack: u32,
}

impl Availability {
    /// Computes the availability. A member that is `recovering` answers, but counts for no read.
    pub fn of(members: &Membership, recovering: &BTreeMap<MemberNumber, RecoveryState>) -> Self {
        let is_up = |number: &MemberNumber| {
            let is_usable = members.others.get(number).is_some_and(|known| known.usable());
            *number == members.me || is_usable && !members.has_stalled_lane(*number)
        };
        let able = |number: &&MemberNumber| is_up(number) && members.takes_writes(**number);
        let ring = &members.ring;
        let is_ready = |number: MemberNumber| {
            is_up(&number) && recovering.get(&number).is_none_or(|it| it.slots == 0)
        };
        let has_quorums = |zone: &&str| {
            ring.partitions.iter().all(|at| has_local_quorum(ring, at, zone, is_ready))
        };
        let is_unreliable = |number: MemberNumber| {
            members.stall_of(number).is_some() || members.broken_link_of(number).is_some()
        };
        let wanted = wanted_by_group(ring);
        let mut availability = Availability {
            whole: 0,
            degraded: 0,
            hung: 0,
            unavailable: 0,
            unable: members.read_only().count() as u32,
            refuses_all_writes: !members.by_age.iter().any(|it| able(&it)),
            stalled: members.by_age.iter().filter(|it| is_unreliable(**it)).count() as u32,
            has_stalled_lanes: members.by_age.iter().any(|it| members.has_stalled_lane(*it)),
            awaits_member: members.by_age.iter().any(|it| !is_up(it) && !ring.never_answers(*it)),
            keys_full: recovering.values().any(|it| it.full_key_memory.is_some()),
            short: 0,
            wanted: (!ring.counts_by_zone()).then(|| ring.wanted()),
            local_quorums: ring.group_of(members.me).filter(has_quorums).map(str::to_owned),
            unwritable: 0,
            slack: u32::MAX,
        };
        for partition in &ring.partitions {
            let quorum = partition.row.len() / 2 + 1;
            let spare = spare_before(ring, partition, is_up);
            // A replica that cannot catch up counts for nothing.
            let settling = partition.settling().map(|(number, _)| number);
            let counts = |number: &&MemberNumber| {
                is_ready(**number) && (spare.is_some() || settling != Some(**number))
            };
            let up = partition.row.iter().filter(counts).count();
            let hung = partition.row.iter().filter(|it| counts(it) && members.hangs(**it)).count();
            if up >= quorum && up - hung < quorum {
                availability.unavailable += 1;
                availability.hung += 1;
            } else if up == partition.row.len() {
                availability.whole += 1;
            } else if up >= quorum {
                availability.degraded += 1;
            } else {
                availability.unavailable += 1;
            }
            let able = partition.row.iter().filter(|it| counts(it) && able(it));
            availability.unwritable += u32::from(able.clone().count() < quorum && up >= quorum);
            // A stalled replica may still serve, but cannot be relied on if another one fails.
            let able = able.filter(|it| !is_unreliable(**it));
            let without = able.clone().filter(|it| settling != Some(**it)).count();
            let able = able.count();
            let lacks =
                |(group, wanted): &(_, usize)| ring.count_in(&partition.row, *group) < *wanted;
            availability.short += u32::from(wanted.iter().any(lacks));
            // Losing more former replicas than can be spared also loses the replica that is
            // catching up from them.
            let without = without.saturating_sub(quorum).max(spare.unwrap_or(0));
            let slack = able.saturating_sub(quorum).min(without);
            availability.slack = availability.slack.min(slack as u32);
        }
        availability
    }

    /// `apart` says that there is a second cluster where there should be one.
    pub fn health(&self, apart: bool) -> ClusterHealth {
        match self {
            Availability { unavailable: 1.., .. } => ClusterHealth::Unavailable,
            Availability { degraded: 1.., .. }
            | Availability { short: 1.., .. }
            | Availability { unable: 1.., .. }
            | Availability { stalled: 1.., .. }
            | Availability { keys_full: true, .. } => ClusterHealth::Degraded,
            _ if apart => ClusterHealth::Degraded,
            Availability { .. } => ClusterHealth::Healthy,
        }
    }

    /// The effect on reads and writes.
    pub fn headline(&self, apart: bool) -> String {
        let all = self.whole + self.degraded + self.unavailable;
        match self {
            Availability { unavailable: 0, refuses_all_writes: true, .. } => {
                "Degraded: all writes are refused, because every member is read-only. Every key can be read, and \
                 deleted unless a disk has failed."
                    .to_owned()
            }
            Availability { unavailable: 0, degraded: 0, unable: 1.., .. } => {
                "Degraded: every key can be read, but not every replica takes writes.".to_owned()
            }
            Availability { unavailable: 0, degraded: 0, stalled: 1.., .. } => {
                "Degraded: all replicas answer, but not all get and store writes in time."
                    .to_owned()
            }
            Availability { unavailable: 0, degraded: 0, keys_full: true, .. } => {
                "Degraded: every key can be read and changed, but not every replica takes new keys."
                    .to_owned()
            }
            Availability { unavailable: 0, degraded: 0, short: 0, .. } if apart => {
                "Degraded: nodes that should be in one cluster are in several, and share no data."
                    .to_owned()
            }
            Availability { unavailable: 0, degraded: 0, short: 0, .. } => {
                format!("Healthy: all replicas of all {all} partitions answer.")
            }
            Availability { unavailable: 0, degraded: 0, short, wanted: None, .. } => format!(
                "Degraded: {short} of {all} partitions have too few replicas in some zone. Every key can be read and written."
            ),
            Availability { unavailable: 0, degraded: 0, short, wanted: Some(wanted), .. } => {
                format!(
                    "Degraded: {short} of {all} partitions have fewer than {wanted} replicas. Every key can be read and written."
                )
            }
            Availability { unavailable: 0, degraded, unable: 1.., .. } => format!(
                "Degraded: {degraded} of {all} partitions miss a replica. Every key can be read; some replicas are read-only."
            ),
            Availability { unavailable: 0, degraded, stalled: 1.., .. } => format!(
                "Degraded: {degraded} of {all} partitions miss a replica, and not all others store writes in time."
            ),
            Availability { unavailable: 0, degraded, awaits_member: false, .. } => format!(
                "Degraded: {degraded} of {all} partitions miss a replica. Every key can be read and written; lost data is \
                 being copied again."
            ),
            Availability { unavailable: 0, degraded, .. } => format!(
                "Degraded: {degraded} of {all} partitions miss a replica. Every key can be read and written; down nodes will \
                 catch up."
            ),
            Availability { unavailable, hung: 1.., .. } => format!(
                "Unavailable: {unavailable} of {all} partitions have no quorum of replicas that store writes. Requests for \
                 their keys are slow or time out."
            ),
            Availability { unavailable, local_quorums: None, has_stalled_lanes: true, .. } => {
                format!(
                    "Unavailable: {unavailable} of {all} partitions have no quorum of replicas that this node can send data to."
                )
            }
            Availability { unavailable, local_quorums: Some(zone), .. } => format!(
                "Unavailable: {unavailable} of {all} partitions have no quorum of replicas. Local requests in zone {zone} have \
                 one for every key. Start or reconnect the members that are down."
            ),
            Availability { unavailable, .. } => format!(
                "Unavailable: {unavailable} of {all} partitions have no quorum of replicas. Reads of their keys work only at \
                 level `one` or with --available. Start or reconnect the members that are down."
            ),
        }
    }

    /// How many more members may fail. `None` for a single node, or while there is no quorum.
    pub fn tolerance(&self, ring: &Ring) -> Option<String> {
        let members = ring.members.len();
        // Members outside the zones with copies do not make up for those that a zone lacks.
        let copies =
            if ring.counts_by_zone() { ring.wanted() } else { ring.settings.copies.into() };
        if members == 1 || self.unavailable > 0 || self.unwritable > 0 {
            return None;
        }
        Some(match (self.slack, members, copies) {
            (1, ..) => "Tolerates 1 more failure at quorum.".to_owned(),
            (2.., ..) => format!("Tolerates {} more failures at quorum.", self.slack),
            (0, _, 1) => "Only one copy is kept (copies = 1): if a member fails, its data is unavailable.".to_owned(),
            (0, 2, _) | (0, _, 2) => "Tolerates no failure at quorum: two replicas need each other. Three replicas tolerate one."
                .to_owned(),
            (0, ..) if self.stalled > 0 || self.has_stalled_lanes => {
                "Tolerates no more failures at quorum while replicas are stalled.".to_owned()
            }
            (0, ..) if self.degraded > 0 && self.awaits_member => {
                "Tolerates no more failures at quorum. Start or reconnect the members that are down.".to_owned()
            }
            (0, ..) if self.unable > 0 => {
                "Tolerates no more failures at quorum while replicas are read-only.".to_owned()
            }
            (0, ..) => {
                "Tolerates no more failures at quorum until new replicas have caught up.".to_owned()
            }
        })
    }
}

/// Whether a majority of a partition's replicas in a zone counts for local requests, or can catch
/// up.
fn has_local_quorum(
    ring: &Ring,
    partition: &Partition,
    zone: &str,
    is_ready: impl Fn(MemberNumber) -> bool,
) -> bool {
    let counts = |replica: &&MemberNumber| {
        let duty = || ring.duty(partition, **replica);
        is_ready(**replica) && duty().is_none_or(|duty| duty.may_count(Scope::Zone, &is_ready))
    };
    let replicas = ring.part(Some(zone), &partition.row);
    replicas.iter().filter(counts).count() > replicas.len() / 2
}

/// How many more former replicas may fail while enough remain to give the new replica every
/// acknowledged write. `None` if there are too few already, and `usize::MAX` if no replica is
/// catching up.
fn spare_before(
    ring: &Ring,
    partition: &Partition,
    is_up: impl Fn(&MemberNumber) -> bool,
) -> Option<usize> {
    let before = partition.settling().map_or(&[][..], |(_, before)| before);
    let spare = |set: &Vec<MemberNumber>| {
        let living = set.iter().filter(|number| is_up(number)).count();
        living.checked_sub(ring.needed(set))
    };
    before.iter().map(spare).min().unwrap_or(Some(usize::MAX))
}
