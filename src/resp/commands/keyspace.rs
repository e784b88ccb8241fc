//! Counts the keys of each database for `INFO`. No node keeps such counts, so the keys are listed.
//!
//! Invariant: the listing is bounded, and a count that it has not established is marked as an
//! estimate. Keys are listed in the order of their hashes, so the first are a fair sample of all
//! buckets but the serial ones. Each of those lies in one slot, and is seen whole or not at all.

use std::collections::BTreeMap;

use ringdove_protocol::key::SERIAL_PREFIX;
use ringdove_protocol::ring::RedisSettings;
use ringdove_protocol::wire::{Answer, FailureReason, KeyPage, Question, Request, Response};

use super::scan::KEYS_PAGE;
use crate::step::{Step, StepResult};

/// A count in progress.
#[derive(Debug, Default)]
pub struct Keyspace {
    /// The keys of all buckets, according to the cluster's status.
    total: u64,
    /// How many keys may be listed.
    most: u64,
    /// The only bucket that is listed, if the client's token may not list all.
    bucket: Option<String>,
    listed: u64,
    /// How many of the listed keys each database has.
    counts: BTreeMap<i64, u64>,
    /// The cursor of the next page. It is empty before the first page and after the last.
    next: String,
    lacks_quorum: bool,
}

impl Keyspace {
    /// A count that lists about `most` of the cluster's `total` keys, or all if they are fewer.
    pub fn new(total: u64, most: u64) -> Self {
        Keyspace { total, most, ..Keyspace::default() }
    }

    /// Lists the keys, and passes the lines of the section to `then`.
    pub fn count(mut self, then: impl FnOnce(String) -> StepResult + Send + 'static) -> StepResult {
        let question = Question::Keys {
            bucket: self.bucket.clone(),
            prefix: Vec::new(),
            after: self.next.clone(),
            limit: KEYS_PAGE,
        };
        Ok(Step::Ask(
            Request::Question(question),
            Box::new(move |answer, settings| match answer {
                Response::Answer(Answer::Keys(page)) => {
                    self.add(page, settings.redis());
                    let is_done = self.next.is_empty() || self.listed >= self.most;
                    if is_done { then(self.lines(settings.redis())) } else { self.count(then) }
                }
                Response::Failure(FailureReason::Forbidden(_)) if self.bucket.is_none() => {
                    self.bucket = Some(settings.bucket.clone());
                    self.count(then)
                }
                // Clients poll `INFO` while a node starts, so its other sections must not fail.
                _ => then("ringdove_keyspace:unknown\r\n".to_owned()),
            }),
        ))
    }

    fn add(&mut self, page: KeyPage, redis: &RedisSettings) {
        self.listed += page.keys.len() as u64;
        for database in page.keys.iter().flat_map(|key| redis.databases_of(&key.bucket)) {
            *self.counts.entry(database).or_default() += 1;
        }
        self.lacks_quorum |= !page.missing.is_empty();
        self.next = page.next;
    }

    /// How many keys each listed one stands for, if the listing has ended at this token.
    fn scale(&self, token: u64) -> f64 {
        let by_token = u64::MAX as f64 / token as f64;
        let by_total = self.total.max(self.listed) as f64 / self.listed as f64;
        // The total gives the better estimate, unless serial buckets have many of the keys.
        let is_fair = self.bucket.is_none() && (by_total / by_token - 1.0).abs() < 0.15;
        if is_fair { by_total } else { by_token }
    }

    fn lines(&self, redis: &RedisSettings) -> String {
        let scale = self.next.parse().map_or(1.0, |token| self.scale(token));
        let mark = if self.lacks_quorum || !self.next.is_empty() { ",estimated=1" } else { "" };
        let line = |(database, count): (&i64, &u64)| {
            let is_in_one_slot =
                redis.bucket_of(*database).is_some_and(|it| it.starts_with(SERIAL_PREFIX));
            let scale = if is_in_one_slot { 1.0 } else { scale };
            format!("db{database}:keys={:.0}{mark}\r\n", *count as f64 * scale)
        };
        self.counts.iter().map(line).collect()
    }
}
