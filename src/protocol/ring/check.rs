//! Validation of a ring, which may come from a faulty node.

use thiserror::Error;

use super::{Change, Copies, MemberNumber, Partition, Ring, is_name};

/// Why a ring is invalid. Its sender is at fault; the ring in use stays.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("not a ring: {0}")]
pub struct RingError(pub String);

impl Ring {
    /// Checks that the ring is valid. No code uses a ring that fails this check.
    pub fn check(&self) -> Result<(), RingError> {
        let refuse = |why: &str| Err(RingError(why.to_owned()));
        if self.members.is_empty() || self.members.len() > usize::from(u16::MAX) {
            return refuse("it needs 1 to 65535 members");
        }
        if !self.members.is_sorted_by(|a, b| a.number < b.number) {
            return refuse("member numbers must ascend");
        }
        let mut ids: Vec<_> = self.members.iter().map(|member| member.id).collect();
        ids.sort_unstable();
        if !ids.is_sorted_by(|a, b| a < b) {
            return refuse("two members have one id");
        }
        if self.partitions.first().map(|partition| partition.first.number()) != Some(0) {
            return refuse("the first partition must begin at slot 0");
        }
        if !self.partitions.is_sorted_by(|a, b| a.first < b.first) {
            return refuse("partitions must ascend");
        }
        for partition in &self.partitions {
            let mut replica_set = partition.row.clone();
            replica_set.sort_unstable();
            replica_set.dedup();
            if replica_set.is_empty() || replica_set.len() != partition.row.len() {
                return refuse("a replica set must have distinct members");
            }
            if replica_set.iter().any(|number| self.member(*number).is_none()) {
                return refuse("a replica set names a node that is not a member");
            }
            self.check_change(partition)?;
        }
        if self.away.iter().any(|away| self.member(away.number).is_some() || !is_name(&away.name)) {
            return refuse("a removed member must have a name, and must not be a member");
        }
        if self.protocol > super::PROTOCOL_MAX {
            return refuse("it has a protocol of a later release");
        }
        if !self.policies.are_valid() {
            return refuse("it has an invalid bucket policy, or too many");
        }
        self.check_placement()?;
        if self.settings.copies == 0 { refuse("at least one copy is wanted") } else { Ok(()) }
    }

    fn check_placement(&self) -> Result<(), RingError> {
        let refuse = |why: &str| Err(RingError(why.to_owned()));
        let copies = self.copies();
        if self.counts_by_zone()
            && (copies.check().is_err() || copies.total() != usize::from(self.settings.copies))
        {
            return refuse("its copies by zone are invalid, or do not add up to its copies");
        }
        // A cluster may have been founded with more copies than a change allows.
        let is_invalid = |it: &Copies| it.total() == 0 || it.is_by_zone() && it.check().is_err();
        if self.placement.previous.as_ref().is_some_and(is_invalid) {
            return refuse("its previous copies are invalid");
        }
        if !self.has_valid_replacements() {
            return refuse("it records an invalid replacement");
        }
        if !self.placement.next_zones.values().all(|zone| is_name(zone)) {
            return refuse("a member's next zone has an invalid name");
        }
        Ok(())
    }

    /// Checks a partition's step, former replicas and goal.
    fn check_change(&self, partition: &Partition) -> Result<(), RingError> {
        let refuse = |why: &str| Err(RingError(why.to_owned()));
        let member = |number: &MemberNumber| self.member(*number).is_some();
        let distinct = |set: &[MemberNumber]| {
            let mut sorted = set.to_vec();
            sorted.sort_unstable();
            !set.is_empty() && sorted.is_sorted_by(|a, b| a < b)
        };
        if partition.since > self.epoch {
            return refuse("a replica set has changed in a later epoch than the ring's");
        }
        match &partition.change {
            None => {}
            Some(Change::Prepare { incoming, outgoing }) => {
                if !member(incoming) || partition.row.contains(incoming) {
                    return refuse("a new replica must be a member outside the replica set");
                }
                if outgoing.is_some_and(|outgoing| !partition.row.contains(&outgoing)) {
                    return refuse("an outgoing replica must be in the replica set");
                }
            }
            Some(Change::Settle { incoming, before }) => {
                let is_taken_out = before.last().is_some_and(|last| last.contains(incoming));
                if !partition.row.contains(incoming) && !is_taken_out {
                    return refuse("a replica that is catching up must be in the replica set");
                }
                if before.is_empty() || !before.iter().all(|set| distinct(set)) {
                    return refuse(
                        "a replica that is catching up needs former replica sets of distinct members",
                    );
                }
            }
            Some(Change::Cover { lost, before }) => {
                let rest = || before.iter().filter(|replica| *replica != lost);
                let one_fewer = before.len() == partition.row.len() + 1 && before.contains(lost);
                if !distinct(before) || !one_fewer || !rest().all(|o| partition.row.contains(o)) {
                    return refuse(
                        "a lost replica must leave the rest of the replica set as it was",
                    );
                }
            }
        }
        let lingers = |number: &MemberNumber| member(number) && !partition.is_sent(*number);
        if !partition.former.is_empty() && !distinct(&partition.former)
            || !partition.former.iter().all(lingers)
        {
            return refuse("a former replica must be a member outside the replica set");
        }
        match &partition.goal {
            Some(goal) if !distinct(goal) || !goal.iter().all(member) => {
                refuse("a planned replica set must have distinct members")
            }
            Some(_) | None => Ok(()),
        }
    }
}
