//! Bucket policies: the levels, options and TTL of requests that name none of their own, and the
//! history that a bucket keeps and the notifications that it sends.
//!
//! Invariant: at most one policy applies to a bucket. It is the one for the bucket's name, or else
//! the one for its longest prefix; policies are never merged. Not here: applying a policy to a
//! request (`wire::requests::policy`).

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, Not};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    CoordinatorChoice, Epoch, EventClasses, HISTORY_MAX_MS, Level, Preparation, PreparationStep,
    RedisSettings, Retention,
};
use crate::key::{BUCKET_BYTES_MAX, is_bucket_name, is_bucket_prefix};

/// The most policies of a cluster. Every ring carries all of them.
pub const POLICIES_MAX: usize = 256;
/// The most patterns with a history of their own, including those whose policy is gone.
pub(super) const RETENTIONS_MAX: usize = 4 * POLICIES_MAX;

/// The defaults for requests about the keys of a bucket.
///
/// A level that a request names replaces the policy's level and options for its read or its write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BucketPolicy {
    /// How many replicas must answer a read.
    pub read_level: Level,
    /// How many nodes must have a write on their disks.
    pub write_level: Level,
    /// Whether only replicas count for a write, and not fallbacks that keep a hint.
    #[serde(skip_serializing_if = "Not::not")]
    pub strict: bool,
    /// Whether only replicas in the coordinator's zone count.
    #[serde(skip_serializing_if = "Not::not")]
    pub local: bool,
    /// Whether a request goes on with the reachable replicas if they are too few for its level.
    #[serde(skip_serializing_if = "Not::not")]
    pub available: bool,
    /// The TTL of values that are written without one, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Which replica coordinates commands. It applies also to requests that name a level.
    #[serde(skip_serializing_if = "CoordinatorChoice::is_preferred")]
    pub coordinator: CoordinatorChoice,
    /// For how long replaced and deleted values are kept, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_ms: Option<u64>,
    /// The keyspace notifications that Redis clients get, besides those of `CONFIG SET`.
    #[serde(skip_serializing_if = "EventClasses::is_none")]
    pub events: EventClasses,
}

impl BucketPolicy {
    /// This policy with some fields changed. Other crates cannot use the struct update syntax for it.
    #[doc(hidden)]
    #[must_use]
    pub fn changed(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    /// Whether commands can be batched under it.
    pub fn allows_batches(&self) -> bool {
        self.coordinator.is_preferred() && self.history_ms.is_none()
    }

    /// Whether it treats a delete like no policy: it sets nothing but a default TTL and notifications.
    pub fn leaves_deletes_alone(&self) -> bool {
        BucketPolicy { ttl_ms: None, events: EventClasses::NONE, ..*self }
            == BucketPolicy::default()
    }

    /// Whether requests could carry its levels and its TTL.
    pub fn is_valid(&self) -> bool {
        ![self.ttl_ms, self.history_ms].contains(&Some(0))
            && ![self.read_level, self.write_level].contains(&Level::Count(0))
    }
}

/// The buckets of a policy: one name such as `carts`, or a prefix such as `cache-*`. A `*` alone
/// stands for all buckets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct BucketPattern(String);

/// A text that is no [`BucketPattern`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{0:?} is neither a bucket name nor a prefix: use up to {BUCKET_BYTES_MAX} of the characters \
     a-z A-Z 0-9 . _ -, and * only at the end"
)]
pub struct BadPattern(String);

impl BucketPattern {
    /// The text before the `*`, if there is one.
    pub fn prefix(&self) -> Option<&str> {
        self.0.strip_suffix('*')
    }

    /// The name or the prefix, and whether it is a name. A pattern sorts after those that cover it.
    fn rank(&self) -> (&str, bool) {
        self.prefix().map_or((&self.0, true), |prefix| (prefix, false))
    }

    /// The pattern as users write it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for BucketPattern {
    type Error = BadPattern;

    fn try_from(text: String) -> Result<Self, BadPattern> {
        if text.strip_suffix('*').map_or_else(|| is_bucket_name(text.as_bytes()), is_bucket_prefix)
        {
            return Ok(BucketPattern(text));
        }
        // The text may be as long as a frame, and the error is sent back.
        Err(BadPattern(text.chars().take(2 * BUCKET_BYTES_MAX).collect()))
    }
}

impl FromStr for BucketPattern {
    type Err = BadPattern;

    fn from_str(text: &str) -> Result<Self, BadPattern> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for BucketPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// All policies of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Policies {
    /// The policies for one bucket each.
    names: BTreeMap<String, BucketPolicy>,
    /// The policies for prefixes, which are stored without their `*`.
    prefixes: BTreeMap<String, BucketPolicy>,
    /// The history of the buckets of each pattern that differs from the next wider one, in the order
    /// of [`BucketPattern::rank`]. A pattern may outlast its policy: its buckets then have the period
    /// of the wider one, but not its past.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retentions: Vec<(BucketPattern, Retention)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    preparation: Option<Preparation>,
    #[serde(default, skip_serializing_if = "RedisSettings::is_default")]
    redis: RedisSettings,
}

/// The retention of the narrowest pattern that covers a name or a prefix.
fn retention_in(all: &[(BucketPattern, Retention)], (text, is_name): (&str, bool)) -> Retention {
    let covers = |pattern: &BucketPattern| match pattern.prefix() {
        Some(prefix) => text.starts_with(prefix),
        None => is_name && text == pattern.0,
    };
    all.iter().rfind(|(pattern, _)| covers(pattern)).map(|(_, it)| *it).unwrap_or_default()
}

impl FromIterator<(BucketPattern, BucketPolicy)> for Policies {
    fn from_iter<I: IntoIterator<Item = (BucketPattern, BucketPolicy)>>(list: I) -> Self {
        let mut policies = Policies::default();
        list.into_iter().for_each(|(pattern, policy)| policies.set(&pattern, Some(policy)));
        policies
    }
}

impl Policies {
    /// Whether no policy is set.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.prefixes.is_empty()
    }

    /// Whether no policy is set, and no setting of the Redis front.
    pub(super) fn is_unused(&self) -> bool {
        self.is_empty() && self.redis.is_default()
    }

    /// The settings of the Redis front.
    pub fn redis(&self) -> &RedisSettings {
        &self.redis
    }

    /// The same, to change them.
    pub fn redis_mut(&mut self) -> &mut RedisSettings {
        &mut self.redis
    }

    /// The notifications of a bucket: those of its policy, and those of `CONFIG SET`.
    pub fn events_of(&self, bucket: &str) -> EventClasses {
        self.redis.events_of(bucket) | self.of(bucket).map_or(EventClasses::NONE, |it| it.events)
    }

    /// The classes of notifications that are on for any bucket.
    pub fn all_events(&self) -> EventClasses {
        let of_policies = self.names.values().chain(self.prefixes.values()).map(|it| it.events);
        let all = of_policies.chain(self.redis.events().map(|(_, classes)| classes));
        all.fold(EventClasses::NONE, |sum, classes| sum | classes)
    }

    /// Whether any bucket may have notifications.
    pub fn has_events(&self) -> bool {
        !self.all_events().is_none()
    }

    /// The number of policies.
    pub fn len(&self) -> usize {
        self.names.len() + self.prefixes.len()
    }

    /// The policy that applies to a bucket.
    pub fn of(&self, bucket: &str) -> Option<&BucketPolicy> {
        self.names.get(bucket).or_else(|| self.of_longest_prefix(bucket))
    }

    /// The policy that the buckets of a pattern have, by the pattern itself or by a wider one.
    pub fn of_pattern(&self, pattern: &BucketPattern) -> BucketPolicy {
        // With its `*`, a prefix matches itself and shorter prefixes, but no name.
        self.of(pattern.as_str()).copied().unwrap_or_default()
    }

    fn of_longest_prefix(&self, mut front: &str) -> Option<&BucketPolicy> {
        loop {
            let up_to = (Bound::Unbounded, Bound::Included(front));
            let (prefix, policy) = self.prefixes.range::<str, _>(up_to).next_back()?;
            if front.starts_with(prefix.as_str()) {
                return Some(policy);
            }
            // A prefix of the bucket that sorts before this entry is also a prefix of the entry.
            let shared = prefix.bytes().zip(front.bytes()).take_while(|(a, b)| a == b).count();
            front = front.get(..shared)?;
        }
    }

    /// All policies, sorted by their patterns.
    pub fn list(&self) -> Vec<(BucketPattern, BucketPolicy)> {
        let names = self.names.iter().map(|(name, policy)| (name.clone(), *policy));
        let prefixes = self.prefixes.iter().map(|(prefix, policy)| (format!("{prefix}*"), *policy));
        let mut all =
            Vec::from_iter(names.chain(prefixes).map(|(text, it)| (BucketPattern(text), it)));
        all.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        all
    }

    /// Replaces the policy for exactly this pattern, or removes it with `None`.
    pub fn set(&mut self, pattern: &BucketPattern, policy: Option<BucketPolicy>) {
        let (map, text) = match pattern.prefix() {
            Some(prefix) => (&mut self.prefixes, prefix),
            None => (&mut self.names, pattern.as_str()),
        };
        match policy {
            Some(policy) => map.insert(text.to_owned(), policy),
            None => map.remove(text),
        };
        if self.has_history() || policy.is_some_and(|it| it.history_ms.is_some()) {
            self.update_retentions();
        }
    }

    /// Gives the buckets of each pattern the period of their policy.
    fn update_retentions(&mut self) {
        let before = std::mem::take(&mut self.retentions);
        let mut patterns = Vec::from_iter(self.list().into_iter().map(|(pattern, _)| pattern));
        patterns.extend(before.iter().map(|(pattern, _)| pattern.clone()));
        patterns.sort_unstable_by(|one, other| one.rank().cmp(&other.rank()));
        for pattern in patterns {
            let policy = match pattern.prefix() {
                Some(prefix) => self.of_longest_prefix(prefix),
                None => self.of(pattern.as_str()),
            };
            let period_ms = policy.and_then(|it| it.history_ms).unwrap_or(0);
            let retention = retention_in(&before, pattern.rank()).with_period(period_ms);
            if retention != retention_in(&self.retentions, pattern.rank()) {
                self.retentions.push((pattern, retention));
            }
        }
    }

    /// The policies of a new cluster that serves a backup from this time. They only keep its history
    /// from being pruned and its databases mapped, because levels and zones may not suit that cluster.
    pub fn for_backup_from(&self, time_ms: u64) -> Policies {
        let mut kept = Policies { redis: self.redis.clone(), ..Policies::default() };
        for (pattern, policy) in self.list().into_iter().filter(|_| self.has_history()) {
            let history_ms = policy.history_ms.map(|_| HISTORY_MAX_MS);
            kept.set(&pattern, Some(BucketPolicy { history_ms, ..BucketPolicy::default() }));
        }
        let frozen =
            self.retentions.iter().map(|(pattern, it)| (pattern.clone(), it.frozen_at(time_ms)));
        kept.retentions = frozen.collect();
        kept.update_retentions();
        kept.begin_preparation(Epoch(1));
        kept
    }

    /// Whether any bucket keeps history.
    #[inline]
    pub fn has_history(&self) -> bool {
        !self.retentions.is_empty()
    }

    /// The history that a bucket keeps, if any.
    pub fn retention(&self, bucket: &str) -> Option<Retention> {
        Some(retention_in(&self.retentions, (bucket, true))).filter(|it| it.period_ms > 0)
    }

    /// The patterns at which the history of buckets changes, wider ones first.
    pub fn retentions(&self) -> &[(BucketPattern, Retention)] {
        &self.retentions
    }

    /// The preparation of a new or longer history, while one is in progress.
    pub fn preparation(&self) -> Option<Preparation> {
        self.preparation
    }

    /// Begins the preparation anew in the ring with this epoch, or ends it if none is needed.
    pub fn begin_preparation(&mut self, epoch: Epoch) {
        let is_needed = self.retentions.iter().any(|(_, it)| !it.is_prepared());
        self.preparation =
            is_needed.then_some(Preparation { step: PreparationStep::Announce, epoch });
    }

    /// Goes on to the backfill in the ring with this epoch.
    pub(super) fn begin_backfill(&mut self, epoch: Epoch) {
        self.preparation = Some(Preparation { step: PreparationStep::Backfill, epoch });
    }

    /// Makes every history readable for its whole period, which is complete from this time on.
    pub fn end_preparation(&mut self, time_ms: u64) {
        self.preparation = None;
        for (_, retention) in &mut self.retentions {
            *retention = retention.prepared_at(time_ms);
            // A beginning that is long past must not keep patterns apart. No clock is a period late.
            if retention.since_ms < time_ms.saturating_sub(retention.period_ms.saturating_mul(3)) {
                retention.since_ms = 0;
            }
        }
        self.update_retentions();
    }

    /// Whether the policies are within their limits.
    pub(super) fn are_valid(&self) -> bool {
        self.len() <= POLICIES_MAX
            && self.redis.are_valid()
            && self.retentions.len() <= RETENTIONS_MAX
            && self.names.keys().all(|name| is_bucket_name(name.as_bytes()))
            && self.prefixes.keys().all(|prefix| is_bucket_prefix(prefix))
            && self.names.values().chain(self.prefixes.values()).all(BucketPolicy::is_valid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pack::{pack, unpack};

    #[test]
    fn a_pattern_is_a_name_or_a_prefix() {
        let longest = "b".repeat(BUCKET_BYTES_MAX);
        for text in ["carts", "cache-*", "*", &longest, &format!("{longest}*")] {
            let pattern: BucketPattern = text.parse().expect("a pattern");
            assert_eq!(unpack(&pack(&pattern)), Ok(pattern));
        }
        for text in ["", "**", "*a", "a*b", "a b", "ä*", &format!("{longest}b")] {
            assert!(text.parse::<BucketPattern>().is_err(), "{text}");
            assert!(unpack::<BucketPattern>(&pack(&text)).is_err(), "{text}");
        }
    }

    #[test]
    fn a_bucket_keeps_its_own_past_whichever_policy_applies_to_it() {
        let mut policies = Policies::default();
        let mut change = |pattern: &str, history_ms: Option<Option<u64>>, now_ms: u64| {
            let policy =
                history_ms.map(|history_ms| BucketPolicy { history_ms, ..BucketPolicy::default() });
            policies.set(&pattern.parse().expect("a pattern"), policy);
            let first = |it: &Policies, bucket| it.retention(bucket)?.first_readable(now_ms);
            let before = ["a1", "a2"].map(|bucket| first(&policies, bucket));
            policies.end_preparation(now_ms);
            (before, ["a1", "a2"].map(|bucket| first(&policies, bucket)))
        };
        assert_eq!(change("a1", Some(None), 1_000).1, [None, None]);
        assert_eq!(change("a*", Some(Some(500)), 1_000), ([None, None], [None, Some(1_000)]));
        // The first bucket had no history under its own policy, so it begins one now.
        assert_eq!(change("a1", None, 1_100), ([None, Some(1_000)], [Some(1_100), Some(1_000)]));
        assert_eq!(change("a2", Some(Some(500)), 1_200).0, [Some(1_100), Some(1_000)]);
        // What the shorter period has pruned does not come back.
        assert_eq!(change("a2", Some(Some(900)), 2_000).1, [Some(1_500), Some(1_500)]);
        assert_eq!(change("a*", Some(Some(100)), 2_200).0, [Some(2_100), Some(1_500)]);
        assert_eq!(change("a2", None, 2_300).0, [Some(2_200), Some(2_200)]);
        assert_eq!(change("a*", None, 2_400).0, [None, None]);
        assert_eq!(policies, Policies::default());
    }

    #[test]
    fn the_name_wins_and_then_the_longest_prefix() {
        let patterns = ["*", "a*", "aa", "aa*", "aab*", "ab", "aba*", "abb*", "b*", "bab*"];
        let buckets = ["a", "aa", "aaa", "aab", "aac", "ab", "abab", "abc", "b", "bb", "c", "A"];
        // Every subset of the patterns is compared with a plain search.
        for subset in 0..1 << patterns.len() {
            let chosen = (1..).zip(patterns).filter(|(at, _)| subset >> (at - 1) & 1 == 1);
            let mut policies = Policies::default();
            for (at, text) in chosen.clone() {
                let policy = BucketPolicy { ttl_ms: Some(at), ..BucketPolicy::default() };
                policies.set(&text.parse().expect("a pattern"), Some(policy));
            }
            for bucket in buckets {
                let rank = |text: &str| match text.strip_suffix('*') {
                    Some(prefix) => bucket.starts_with(prefix).then_some(prefix.len()),
                    None => (text == bucket).then_some(usize::MAX),
                };
                let best = chosen.clone().filter_map(|(at, text)| Some((rank(text)?, at))).max();
                let found = policies.of(bucket).and_then(|policy| policy.ttl_ms);
                assert_eq!(found, best.map(|(_, at)| at), "{bucket} in {policies:?}");
            }
        }
    }
}
