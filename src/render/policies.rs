//! Bucket policies as a table, as JSON, and as the command that sets one.

use std::time::Duration;

use ringdove_protocol::ring::{BucketPattern, BucketPolicy, Level, Policies, RedisSettings};
use ringdove_protocol::shell::{self, Command};
use serde::Serialize;

use super::columns::columns;
use super::json_line;
use super::paint::Paint;
use super::words::format_duration;

/// The names of the options that a policy has.
fn options(policy: &BucketPolicy) -> impl Iterator<Item = &'static str> + use<> {
    let all = [("strict", policy.strict), ("local", policy.local), ("available", policy.available)];
    all.into_iter().filter_map(|(name, on)| on.then_some(name))
}

/// The coordinator of a policy with its name, unless it is the default.
fn coordinator(policy: &BucketPolicy) -> Option<String> {
    (!policy.coordinator.is_preferred()).then(|| format!("coordinator {}", policy.coordinator))
}

/// The period of a policy's history with its name, if it keeps one.
fn history(policy: &BucketPolicy) -> Option<String> {
    policy.history_ms.map(|ms| format!("history {}", ttl(ms)))
}

/// The keyspace notifications of a policy with their name, if it has any.
fn events(policy: &BucketPolicy) -> Option<String> {
    (!policy.events.is_none()).then(|| format!("events {}", policy.events))
}

/// A TTL or a period as one word that its flag takes.
fn ttl(ms: u64) -> String {
    format_duration(Duration::from_millis(ms)).replace(' ', "")
}

/// A table with a row for each policy.
pub(crate) fn policies_text(policies: &[(BucketPattern, BucketPolicy)], paint: Paint) -> String {
    let mut rows = vec![["BUCKET", "READ", "WRITE", "TTL", "OPTIONS"].map(str::to_owned).to_vec()];
    rows.extend(policies.iter().map(|(pattern, policy)| {
        vec![
            pattern.to_string(),
            policy.read_level.to_string(),
            policy.write_level.to_string(),
            policy.ttl_ms.map_or_else(|| "none".to_owned(), ttl),
            Vec::from_iter(
                options(policy)
                    .map(str::to_owned)
                    .chain(coordinator(policy))
                    .chain(history(policy))
                    .chain(events(policy)),
            )
            .join(", "),
        ]
    }));
    columns(&rows, &[], |row, _, cell| if row == 0 { paint.dim(cell) } else { cell.to_owned() })
}

/// A line for each mapped database, and for what `CONFIG SET` has turned on.
pub(crate) fn redis_settings_text(redis: &RedisSettings) -> String {
    let mapped = redis
        .mapped()
        .map(|(number, bucket)| format!("Redis database {number} is the bucket {bucket}\n"));
    let events = redis.events().map(|(bucket, classes)| {
        format!(
            "CONFIG SET has turned on the events {classes} for {}\n",
            bucket.unwrap_or("all buckets")
        )
    });
    mapped.chain(events).collect()
}

/// The policies as `[{bucket, read_level, write_level, strict, local, available, ttl_ms,
/// coordinator, history_ms, events}]`. The last two are absent unless they are set.
pub(crate) fn policies_json(policies: &[(BucketPattern, BucketPolicy)]) -> String {
    buckets_json(policies, RedisSettings::DEFAULT)
}

/// Like [`policies_json`]. A bucket that databases are mapped to has their numbers in `databases`, and is
/// listed with the policy that applies to it if it has none of its own.
pub(crate) fn buckets_json(
    policies: &[(BucketPattern, BucketPolicy)],
    redis: &RedisSettings,
) -> String {
    #[derive(Serialize)]
    struct PolicyJson<'a> {
        bucket: &'a str,
        read_level: String,
        write_level: String,
        strict: bool,
        local: bool,
        available: bool,
        ttl_ms: Option<u64>,
        coordinator: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        history_ms: Option<u64>,
        #[serde(skip_serializing_if = "String::is_empty")]
        events: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        databases: Vec<i64>,
    }
    let all = Policies::from_iter(policies.iter().cloned());
    let mut items =
        Vec::from_iter(policies.iter().map(|(pattern, policy)| (pattern.as_str(), *policy)));
    for (_, bucket) in redis.mapped() {
        if items.iter().all(|(other, _)| *other != bucket) {
            items.push((bucket, all.of(bucket).copied().unwrap_or_default()));
        }
    }
    json_line(&Vec::from_iter(items.into_iter().map(|(bucket, policy)| PolicyJson {
        bucket,
        read_level: policy.read_level.to_string(),
        write_level: policy.write_level.to_string(),
        strict: policy.strict,
        local: policy.local,
        available: policy.available,
        ttl_ms: policy.ttl_ms,
        coordinator: policy.coordinator.to_string(),
        history_ms: policy.history_ms,
        events: policy.events.to_string(),
        databases:
            redis.mapped().filter(|(_, it)| *it == bucket).map(|(number, _)| number).collect(),
    })))
}

/// The flags that set this policy, each with its value.
fn flags_of(policy: &BucketPolicy) -> Vec<String> {
    let levels = [("read", policy.read_level), ("write", policy.write_level)];
    let levels = levels.into_iter().filter(|(_, level)| *level != Level::default());
    let mut flags = Vec::from_iter(levels.map(|(name, level)| format!("--{name}-level {level}")));
    flags.extend(options(policy).map(|name| format!("--{name}")));
    flags.extend(policy.ttl_ms.map(|ms| format!("--ttl {}", ttl(ms))));
    flags
        .extend(coordinator(policy).into_iter().chain(history(policy)).map(|it| format!("--{it}")));
    if !policy.events.is_none() {
        flags.push(format!("--events {}", shell::quote(policy.events.to_string())));
    }
    flags
}

/// The command that sets this policy.
pub(crate) fn policy_command(pattern: &BucketPattern, policy: &BucketPolicy) -> String {
    let set = Command::new("bucket set").argument(pattern.as_str());
    set.quoted_flags(&flags_of(policy).join(" ")).to_string()
}
