//! Changes of the settings that a ring holds: copies, policies, and those of the Redis front.
//!
//! Invariants: a setting under which requests could never succeed is refused. So is a change that
//! deletes history or may hide keys, unless it is confirmed, and one that drops what it does not name.

use serde::{Deserialize, Serialize};

use super::refusal::{Refused, refused};
use crate::key::is_document_bucket;
use crate::ring::policy::RETENTIONS_MAX;
use crate::ring::policy_edit::dropped_fields;
use crate::ring::redis::NOTIFYING_BUCKETS_MAX;
use crate::ring::{
    BucketPattern, BucketPolicy, Copies, DATABASES, EventClasses, Level, Member, POLICIES_MAX,
    PROTOCOL_MIN, Policies, PolicyEdit, Ring,
};

/// A requested change of a setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingChange {
    /// Sets the policy for a pattern.
    SetPolicy {
        /// The buckets of the policy.
        pattern: BucketPattern,
        /// The new policy. With an `edit`, only a leader of protocol 11 reads it.
        policy: BucketPolicy,
        /// The fields to change in the policy that those buckets have when the change is decided.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        edit: Option<PolicyEdit>,
    },
    /// Removes the policy for exactly this pattern, if there is one.
    UnsetPolicy {
        /// The buckets of the policy.
        pattern: BucketPattern,
        /// Whether history may be deleted.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_confirmed: bool,
    },
    /// Changes the replication factor. Replica sets then grow or shrink one replica at a time.
    Copies(Copies),
    /// Makes a database of Redis clients stand for a bucket.
    MapDatabase {
        /// The number of the database.
        database: i64,
        /// The bucket; `None` for the database's own.
        bucket: Option<String>,
        /// Whether the keys of the database's present bucket may be hidden from it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_confirmed: bool,
    },
    /// Sets the keyspace notifications, as `CONFIG SET` does.
    Events {
        /// Only for this bucket; for all when `None`.
        bucket: Option<String>,
        /// The new classes.
        classes: EventClasses,
    },
    /// Limits the bytes per second that each member copies, or lifts the limit.
    CopyRate(Option<u64>),
}

impl SettingChange {
    /// The change that edits the policy of a pattern. `known` are the policies that its sender knows.
    pub fn edit_policy(known: &Policies, pattern: BucketPattern, edit: PolicyEdit) -> Self {
        let policy = edit.applied_to(known.of_pattern(&pattern));
        SettingChange::SetPolicy { pattern, policy, edit: Some(edit) }
    }
}

/// A lower copy rate would keep members from ever catching up.
const COPY_RATE_MIN: u64 = 10_000;

pub(super) fn grant(next: &mut Ring, change: &SettingChange) -> Result<(), Refused> {
    let retentions = next.policies.retentions().to_vec();
    match change {
        // A node of protocol 11 would take a ring with such a name for invalid.
        SettingChange::SetPolicy { pattern, .. }
            if next.protocol <= PROTOCOL_MIN && is_document_bucket(pattern.to_string()) =>
        {
            return refused(
                "a json: bucket needs this release on all members",
                "finish the upgrade",
            );
        }
        SettingChange::MapDatabase { bucket: Some(bucket), .. }
        | SettingChange::Events { bucket: Some(bucket), .. }
            if is_document_bucket(bucket) =>
        {
            return refused(
                format!("{bucket} has JSON documents, which Redis clients cannot use"),
                "use HTTP, the command or a client of Ringdove for them",
            );
        }
        SettingChange::SetPolicy { pattern, edit: Some(edit), .. } => {
            let policy = edit.applied_to(next.policies.of_pattern(pattern));
            set_policy(next, pattern, Some(policy), edit.may_delete_history)?;
        }
        SettingChange::SetPolicy { pattern, policy, edit: None } => {
            let dropped = dropped_fields(&next.policies.of_pattern(pattern), policy);
            if !dropped.is_empty() {
                return refused(
                    format!("the new policy of {pattern} would drop {}", dropped.join(", ")),
                    "name the fields to change, with the command of this release or `Client::edit_policy`",
                );
            }
            set_policy(next, pattern, Some(*policy), false)?;
        }
        SettingChange::UnsetPolicy { pattern, is_confirmed } => {
            set_policy(next, pattern, None, *is_confirmed)?;
        }
        SettingChange::MapDatabase { database, bucket, is_confirmed } => {
            let before = next.policies.redis().bucket_of(*database);
            next.policies.redis_mut().map(*database, bucket.as_deref());
            if !is_confirmed && next.policies.redis().bucket_of(*database) != before {
                return refused(
                    format!("this would hide the keys of database {database} from its clients"),
                    "use the command of this release, which looks for such keys",
                );
            }
        }
        SettingChange::Events { bucket, classes } => {
            next.policies.redis_mut().set_events(bucket.as_deref(), *classes);
        }
        SettingChange::CopyRate(Some(..COPY_RATE_MIN)) => {
            return refused(
                "the copy rate must be at least 10 kB/s",
                "to stop rebalancing: `ringdove pause`",
            );
        }
        SettingChange::CopyRate(rate) => next.copy_rate = *rate,
        SettingChange::Copies(copies) => {
            check_copies(next, copies)?;
            if *copies != next.copies() {
                // If one change follows another, an abort returns to the last that was completed.
                let present = next.copies();
                next.placement.previous.get_or_insert(present);
                next.set_copies(copies);
            }
        }
    }
    if next.policies.retentions() != retentions {
        next.policies.begin_preparation(next.epoch);
    }
    if next.policies.retentions().len() > RETENTIONS_MAX {
        return refused(
            format!("at most {RETENTIONS_MAX} patterns can have a history of their own"),
            "those of removed policies count until three periods have passed, or their history is removed",
        );
    }
    if !next.policies.redis().are_valid() {
        return refused(
            format!(
                "a database is a number below {DATABASES} and needs a valid bucket, and CONFIG SET \
                 applies to at most {NOTIFYING_BUCKETS_MAX} single buckets"
            ),
            "see `ringdove bucket list`",
        );
    }
    if next.policies.len() > POLICIES_MAX {
        return refused(
            format!("a cluster has at most {POLICIES_MAX} bucket policies"),
            "cover several buckets with one prefix, or remove a policy: `ringdove bucket list`",
        );
    }
    Ok(())
}

fn set_policy(
    next: &mut Ring,
    pattern: &BucketPattern,
    policy: Option<BucketPolicy>,
    may_delete_history: bool,
) -> Result<(), Refused> {
    policy.iter().try_for_each(|policy| check_policy(next, policy))?;
    let period = next.policies.of_pattern(pattern).history_ms;
    next.policies.set(pattern, policy);
    if next.policies.of_pattern(pattern).history_ms < period && !may_delete_history {
        return refused(
            format!(
                "this would delete history of {pattern}, because its period would be shorter or none"
            ),
            "confirm it with --yes and the command of this release, over HTTP with ?confirm, or in Rust with `PolicyEdit::may_delete_history`",
        );
    }
    Ok(())
}

fn check_policy(ring: &Ring, policy: &BucketPolicy) -> Result<(), Refused> {
    if !policy.is_valid() {
        return refused("the policy has a level, a TTL or a history of 0", "use at least 1");
    }
    check_policy_under(&ring.copies(), policy)?;
    // An abort must never be refused, and would bring the previous copies back.
    let Some(previous) = &ring.placement.previous else { return Ok(()) };
    check_policy_under(previous, policy).or_else(|_| {
        refused(
            format!(
                "the policy would not work if the change of copies from {previous} were aborted"
            ),
            "try again when `ringdove status` shows that rebalancing has finished",
        )
    })
}

/// Refuses a policy whose requests could never succeed with these copies.
fn check_policy_under(copies: &Copies, policy: &BucketPolicy) -> Result<(), Refused> {
    let largest_zone = copies.zones().map(|(_, count)| usize::from(count)).max();
    let (most, limit) = match largest_zone.filter(|_| policy.local) {
        Some(most) => (most, "the most copies in one zone, which is"),
        None => (copies.total(), "the replication factor of"),
    };
    for level in [policy.read_level, policy.write_level] {
        if matches!(level, Level::Count(count) if usize::from(count) > most) {
            let what = format!("level {level} is above {limit} {most}");
            return refused(what, "use a lower level, or `all`");
        }
    }
    Ok(())
}

fn check_copies(ring: &Ring, copies: &Copies) -> Result<(), Refused> {
    if let Err(why) = copies.check() {
        return refused(why.to_string(), "run `ringdove apply copies --help`");
    }
    for (zone, _) in copies.zones() {
        let is_there = |member: &Member| {
            let next_zone = ring.placement.next_zones.get(&member.number);
            !member.leaving && next_zone.unwrap_or(&member.zone) == zone
        };
        if !ring.members.iter().any(is_there) {
            return refused(
                format!("no member is in the zone {zone:?}"),
                "start its nodes with --zone first; `ringdove members` shows each member's zone",
            );
        }
    }
    for (pattern, policy) in ring.policies.list() {
        if let Err(Refused { what, .. }) = check_policy_under(copies, &policy) {
            return refused(
                format!("the policy for {:?} would not work: {what}", pattern.as_str()),
                "change it first; `ringdove bucket list` shows it",
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pack::{pack, unpack};
    use crate::ring::alone;
    use crate::ring::steps::{RingChange, apply_changes};

    fn apply(ring: &Ring, change: SettingChange) -> Result<Ring, Refused> {
        apply_changes(ring, &[RingChange::Setting(change)], |_| true)
    }

    fn set(pattern: &str, policy: BucketPolicy) -> SettingChange {
        SettingChange::SetPolicy {
            pattern: pattern.parse().expect("a pattern"),
            policy,
            edit: None,
        }
    }

    #[test]
    fn policies_are_part_of_a_ring_only_while_there_are_some() {
        let is_packed = |ring: &Ring| pack(ring).windows(8).any(|bytes| bytes == b"policies");
        let (ring, policy) = (alone(), BucketPolicy::default());
        let with = apply(&ring, set("a*", policy)).expect("a ring");
        assert_eq!((with.policies.of("ab"), &with.partitions), (Some(&policy), &ring.partitions));
        assert_eq!(unpack(&pack(&with)), Ok(with.clone()));
        let pattern = "a*".parse().expect("a pattern");
        let without = apply(&with, SettingChange::UnsetPolicy { pattern, is_confirmed: false })
            .expect("a ring");
        assert_eq!([&ring, &with, &without].map(is_packed), [false, true, false]);
    }

    #[test]
    fn impossible_policies_and_too_many_are_refused() {
        let (mut ring, plain) = (alone(), BucketPolicy::default());
        for (policy, why) in [
            (BucketPolicy { read_level: Level::Count(4), ..plain }, "replication factor of 3"),
            (BucketPolicy { write_level: Level::Count(0), ..plain }, "of 0"),
            (BucketPolicy { ttl_ms: Some(0), ..plain }, "of 0"),
        ] {
            let refusal = apply(&ring, set("a", policy)).expect_err("a refusal");
            assert!(refusal.what.contains(why), "{refusal}");
        }
        for number in 0..POLICIES_MAX {
            ring.policies.set(&format!("b{number}").parse().expect("a name"), Some(plain));
        }
        assert!(apply(&ring, set("b0", BucketPolicy { strict: true, ..plain })).is_ok());
        let refusal = apply(&ring, set("c", plain)).expect_err("a refusal");
        assert!(refusal.what.contains("at most 256"), "{refusal}");
    }
}
