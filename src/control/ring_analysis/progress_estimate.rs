//! Estimates how far a rebalancing has got, and how long the rest will take.
//!
//! The unit is one replica of one partition that is moved, added or removed. The ring names only
//! the work that is left, so each node counts the finished work from the rings that it adopts. A
//! node that restarts meanwhile counts from there.
//!
//! Invariant: a cancelled move is neither done nor left, and time in a pause is not measured. Not
//! here: what each partition waits for (`problems`).

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Partition, Ring, Slot};
use ringdove_protocol::wire::{RebalancingInfo, literal};

use crate::event::Now;

/// The progress of the current rebalancing, as this node has seen it.
#[derive(Debug, Default)]
pub(crate) struct ProgressEstimate {
    /// The last settled replica set of each partition that was seen changing, by its first slot.
    last_sets: BTreeMap<Slot, Vec<MemberNumber>>,
    done: usize,
    left: usize,
    /// How long it had run when the last ring was adopted.
    elapsed: Duration,
    /// When the last ring was adopted. `None` if that ring is paused.
    running_since: Option<Now>,
}

/// What is known about the rest of a rebalancing.
#[derive(Debug)]
pub(crate) struct Outlook {
    /// The share of the bytes that is copied.
    pub bytes_percent: Option<u8>,
    /// The end of the sentence about the progress.
    pub text: String,
}

impl Outlook {
    pub(crate) fn without_bytes(text: impl Into<String>) -> Self {
        Outlook { bytes_percent: None, text: text.into() }
    }
}

impl ProgressEstimate {
    /// Counts the work that a newly adopted ring shows as done and as left.
    pub(crate) fn on_ring_adopted(&mut self, ring: &Ring, now: Now) {
        let (mut done, mut left) = (self.done, 0);
        for partition in &ring.partitions {
            let settled = settled_set(partition);
            if partition.change.is_some() || partition.goal.is_some() {
                let goal = partition.goal.clone().unwrap_or_else(|| partition.heading());
                left += distance(settled, &goal);
                self.last_sets.entry(partition.first).or_insert_with(|| settled.to_vec());
            }
            // Steps are added up, because after an abort a set moves back towards where it began.
            if let Some(last) = self.last_sets.get_mut(&partition.first) {
                done += distance(last, settled);
                settled.clone_into(last);
            }
        }
        if left == 0 {
            *self = ProgressEstimate::default();
            return;
        }
        (self.done, self.left, self.elapsed) = (done, left, self.elapsed_at(now));
        self.running_since = (!ring.paused).then_some(now);
    }

    fn elapsed_at(&self, now: Now) -> Duration {
        self.elapsed + self.running_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// The progress, or `None` if no replica moves. `is_stuck` says that some partitions wait for
    /// members that are down. `by_bytes` is the better estimate, if the members report their bytes.
    pub(crate) fn report(
        &self,
        now: Now,
        is_stuck: bool,
        by_bytes: Option<Outlook>,
    ) -> Option<RebalancingInfo> {
        let ProgressEstimate { done, left, .. } = *self;
        if left == 0 {
            return None;
        }
        let outlook = if self.running_since.is_none() {
            Outlook::without_bytes("paused")
        } else if is_stuck {
            Outlook::without_bytes(
                "no estimate while it waits for members that are down or have no room",
            )
        } else if let Some(outlook) = by_bytes {
            outlook
        } else if done == 0 {
            Outlook::without_bytes("no estimate yet")
        } else {
            // The time since the last ring counts too, so that the estimate grows during a stall.
            let rest = self.elapsed_at(now).mul_f64(left as f64 / done as f64);
            Outlook::without_bytes(format!("about {} left", roughly(rest)))
        };
        let total = done + left;
        let report = literal::RebalancingInfo {
            replicas_done: done as u32,
            replicas_total: total as u32,
            bytes_percent: outlook.bytes_percent,
            text: format!("Rebalancing replicas: {done} of {total} done, {}.", outlook.text),
        };
        Some(report.build())
    }
}

/// The last replica set of a partition in which no step was unfinished.
fn settled_set(partition: &Partition) -> &[MemberNumber] {
    partition.before().first().unwrap_or(&partition.row)
}

/// How many replicas must be moved, added or removed to turn one replica set into the other.
fn distance(from: &[MemberNumber], to: &[MemberNumber]) -> usize {
    from.len().max(to.len()) - from.iter().filter(|replica| to.contains(replica)).count()
}

/// A duration such as `40 s`, `10 minutes` or `3 hours`, and never zero.
pub(crate) fn roughly(time: Duration) -> String {
    match time.as_secs().max(1) {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} minutes", (seconds + 30) / 60),
        seconds => format!("{} hours", (seconds + 1_800) / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::ring::steps::{
        Limits, Progress, Report, RingChange, Stage, advance, apply_changes,
    };
    use ringdove_protocol::testing::rings::{member, ring_of};

    use super::*;

    fn changed(ring: &Ring, change: RingChange) -> Ring {
        apply_changes(ring, &[change], |_| true).expect("granted")
    }

    /// The next ring, after the new replicas have finished their steps. Each copies one partition
    /// at a time.
    fn stepped(ring: &Ring) -> Ring {
        let mut progress = Progress::default();
        for Partition { first, since, .. } in ring.partitions.iter().cloned() {
            for by in ring.members.iter().map(|member| member.number) {
                for stage in [Stage::Copied, Stage::Settled] {
                    progress.note(ring, Report { first, since, by, stage });
                }
            }
        }
        let limits = Limits { copies: 1, ..Limits::default() };
        advance(ring, &progress, |_| true, limits).expect("a step")
    }

    #[test]
    fn the_estimate_follows_the_pace_so_far_without_pauses() {
        let mut seen = ProgressEstimate::default();
        let mut adopt = |ring: &Ring, at: u64, later: u64| {
            seen.on_ring_adopted(ring, Duration::from_secs(at));
            let report = seen.report(Duration::from_secs(at + later), false, None);
            report.map(|it| it.text.replace("Rebalancing replicas: ", "")).unwrap_or_default()
        };
        let mut ring = ring_of((1..=4).map(member));
        assert_eq!(adopt(&ring, 0, 0), "");
        ring = changed(&ring, RingChange::Leave(MemberNumber(1)));
        assert_eq!(adopt(&ring, 100, 0), "0 of 48 done, no estimate yet.");
        for at in [101, 102] {
            ring = stepped(&ring);
            assert_eq!(adopt(&ring, at, 0), "0 of 48 done, no estimate yet.", "none has settled");
        }
        ring = stepped(&ring);
        assert_eq!(adopt(&ring, 103, 0), "3 of 48 done, about 45 s left.");
        ring = changed(&ring, RingChange::Pause);
        assert_eq!(adopt(&ring, 104, 0), "3 of 48 done, paused.");
        ring = changed(&ring, RingChange::Resume);
        assert_eq!(adopt(&ring, 9_000, 0), "3 of 48 done, about 60 s left.");
        assert_eq!(adopt(&ring, 9_000, 36), "3 of 48 done, about 10 minutes left.", "it stalls");

        ring = changed(&stepped(&ring), RingChange::Abort);
        assert_eq!(adopt(&ring, 9_040, 0), "3 of 6 done, about 44 s left.", "three still settle");
        ring = stepped(&ring);
        assert_eq!(adopt(&ring, 9_041, 0), "");
        ring = changed(&ring, RingChange::Leave(MemberNumber(2)));
        assert!(adopt(&ring, 9_999, 0).starts_with("0 of "), "the next one counts from zero");
        let stuck =
            seen.report(Duration::from_secs(9_999), true, None).expect("it rebalances").text;
        assert!(
            stuck
                .ends_with("no estimate while it waits for members that are down or have no room."),
            "{stuck}"
        );
    }

    #[test]
    fn each_added_or_removed_replica_counts() {
        let set = |numbers: &[u16]| Vec::from_iter(numbers.iter().copied().map(MemberNumber));
        let from_three = |to: &[u16]| distance(&set(&[1, 2, 3]), &set(to));
        let sets: [&[u16]; 5] = [&[3, 2, 1], &[1, 2, 4], &[1, 2, 3, 4, 5], &[1], &[1, 4]];
        assert_eq!(sets.map(from_three), [0, 1, 2, 2, 2]);
    }
}
