//! Bucket policies: the levels, options and TTL of requests that name none of their own.
//!
//! Invariant: at most one policy applies to a bucket. It is the one for the bucket's name, or else
//! the one for its longest prefix; policies are never merged. Not here: applying a policy to a
//! request (`wire::policy`).

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, Not};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::CoordinatorChoice;
use super::Level;
use crate::key::{BUCKET_BYTES_MAX, is_bucket_name};

/// The most policies of a cluster. Every ring carries all of them.
pub const POLICIES_MAX: usize = 256;

/// The defaults for requests about the keys of a bucket.
///
/// A request that names a level gets nothing of the policy but the TTL and the coordinator.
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
}

impl BucketPolicy {
    /// Whether requests could carry its levels and its TTL.
    pub fn is_valid(&self) -> bool {
        self.ttl_ms != Some(0) && ![self.read_level, self.write_level].contains(&Level::Count(0))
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

    /// The pattern as users write it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn is_prefix(text: &str) -> bool {
    text.is_empty() || is_bucket_name(text.as_bytes())
}

impl TryFrom<String> for BucketPattern {
    type Error = BadPattern;

    fn try_from(text: String) -> Result<Self, BadPattern> {
        if text.strip_suffix('*').map_or_else(|| is_bucket_name(text.as_bytes()), is_prefix) {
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
}

impl Policies {
    /// Whether no policy is set.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.prefixes.is_empty()
    }

    /// The number of policies.
    pub fn len(&self) -> usize {
        self.names.len() + self.prefixes.len()
    }

    /// The policy that applies to a bucket.
    pub fn of(&self, bucket: &str) -> Option<&BucketPolicy> {
        if let Some(policy) = self.names.get(bucket) {
            return Some(policy);
        }
        let mut front = bucket;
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
    }

    /// Whether the policies are within their limits.
    pub(super) fn are_valid(&self) -> bool {
        self.len() <= POLICIES_MAX
            && self.names.keys().all(|name| is_bucket_name(name.as_bytes()))
            && self.prefixes.keys().all(|prefix| is_prefix(prefix))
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
