//! The checks of `/health/buckets`: whether this node reaches enough replicas for bucket policies.
//!
//! Invariant: a caller that may not list the policies does not learn their patterns. Not here: how
//! replicas are counted (`ring::serving`).

use std::collections::HashMap;

use ringdove_protocol::ring::{BucketPolicy, Unserved, View};

/// Checks the policy of one bucket, or all policies. Where none is set, the defaults are checked.
pub(super) fn check(view: &View, bucket: Option<&str>, shows_names: bool) -> Result<(), String> {
    if !view.is_member() {
        return Err("this node has left the cluster".to_owned());
    }
    let policies = &view.ring.policies;
    let wanted = match bucket {
        Some(name) => vec![(name.to_owned(), policies.of(name).copied().unwrap_or_default())],
        None if policies.is_empty() => vec![("*".to_owned(), BucketPolicy::default())],
        None => policies.list().iter().map(|(pattern, it)| (pattern.to_string(), *it)).collect(),
    };
    // Each count walks through all partitions, and many policies differ only in name and TTL.
    let mut counted = HashMap::new();
    let mut failing = wanted.into_iter().filter_map(|(name, mut policy)| {
        policy.ttl_ms = None;
        let unserved = *counted.entry(policy).or_insert_with(|| view.unserved(&policy));
        (unserved != Unserved::default()).then_some((name, unserved))
    });
    let Some((name, Unserved { reads, writes })) = failing.next() else { return Ok(()) };
    let subject = if shows_names { format!("bucket {name}") } else { "a bucket".to_owned() };
    let more = match failing.count() {
        0 => String::new(),
        1 => "; another policy is not met either".to_owned(),
        others => format!("; {others} other policies are not met either"),
    };
    Err(format!(
        "too few replicas are reachable for {subject}: of {} partitions, {reads} cannot be read \
         and {writes} cannot be written{more}",
        view.ring.partitions.len()
    ))
}
