//! The settings of the Redis front that hold for the whole cluster: the bucket of each numbered
//! database, and the notifications that clients have turned on with `CONFIG SET`.
//!
//! Unless it is mapped, database `n` is the bucket `db<n>`, and database 0 is the default bucket. From
//! 256 on they are the serial buckets `serial:db<n>`, and from 512 on the tagged buckets `tagged:db<n>`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::EventClasses;
use crate::key::{DEFAULT_BUCKET, SERIAL_PREFIX, TAGGED_PREFIX, is_bucket_name};

/// The number of databases.
pub const DATABASES: i64 = 768;
/// The first database that is a serial bucket.
const FIRST_SERIAL: i64 = 256;
/// The first that is a tagged one.
const FIRST_TAGGED: i64 = 512;
/// The most buckets for which `CONFIG SET` can turn notifications on one by one.
pub(super) const NOTIFYING_BUCKETS_MAX: usize = 256;

/// The database that a bucket is while none is mapped, if any.
pub fn database_of(bucket: &str) -> Option<i64> {
    if bucket == DEFAULT_BUCKET {
        return Some(0);
    }
    let number = bucket.rsplit_once("db")?.1.parse().ok()?;
    (bucket_of_database(number)? == bucket).then_some(number)
}

/// The bucket that a database is while it is not mapped, if there is such a database.
pub fn bucket_of_database(index: i64) -> Option<String> {
    match index {
        0 => Some(DEFAULT_BUCKET.to_owned()),
        1..FIRST_SERIAL => Some(format!("db{index}")),
        FIRST_SERIAL..FIRST_TAGGED => Some(format!("{SERIAL_PREFIX}db{index}")),
        FIRST_TAGGED..DATABASES => Some(format!("{TAGGED_PREFIX}db{index}")),
        _ => None,
    }
}

/// The mapped databases, and what `CONFIG SET notify-keyspace-events` has set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct RedisSettings {
    /// The databases that stand for another bucket than their own.
    databases: BTreeMap<i64, String>,
    /// The notifications of all buckets.
    events: EventClasses,
    /// Those that clients with a token for some buckets have added for one of them.
    bucket_events: BTreeMap<String, EventClasses>,
}

impl RedisSettings {
    /// The settings of a new cluster.
    pub const DEFAULT: &Self = &RedisSettings {
        databases: BTreeMap::new(),
        events: EventClasses::NONE,
        bucket_events: BTreeMap::new(),
    };

    /// Whether nothing is set.
    pub fn is_default(&self) -> bool {
        self == Self::DEFAULT
    }

    /// The bucket that a database stands for, if there is such a database.
    pub fn bucket_of(&self, database: i64) -> Option<String> {
        self.databases.get(&database).cloned().or_else(|| bucket_of_database(database))
    }

    /// The databases that stand for a bucket, in ascending order.
    pub fn databases_of(&self, bucket: &str) -> Vec<i64> {
        let own = database_of(bucket).filter(|it| !self.databases.contains_key(it));
        let mapped = self.mapped().filter(|(_, other)| *other == bucket).map(|(number, _)| number);
        let mut all = Vec::from_iter(mapped.chain(own));
        all.sort_unstable();
        all
    }

    /// The mapped databases with their buckets, in ascending order.
    pub fn mapped(&self) -> impl Iterator<Item = (i64, &str)> {
        self.databases.iter().map(|(number, bucket)| (*number, bucket.as_str()))
    }

    /// Makes a database stand for a bucket, or with `None` for its own again.
    pub fn map(&mut self, database: i64, bucket: Option<&str>) {
        match bucket.filter(|it| database_of(it) != Some(database)) {
            Some(bucket) => self.databases.insert(database, bucket.to_owned()),
            None => self.databases.remove(&database),
        };
    }

    /// The notifications that are set for a bucket.
    pub fn events_of(&self, bucket: &str) -> EventClasses {
        self.events | self.bucket_events.get(bucket).copied().unwrap_or_default()
    }

    /// The notifications that are set: first for all buckets, which is `None`, and then for single ones.
    pub fn events(&self) -> impl Iterator<Item = (Option<&str>, EventClasses)> {
        let single = self.bucket_events.iter().map(|(bucket, it)| (Some(bucket.as_str()), *it));
        [(None, self.events)].into_iter().chain(single).filter(|(_, it)| !it.is_none())
    }

    /// Sets the notifications of one bucket. With `None` it replaces all that were set.
    pub fn set_events(&mut self, bucket: Option<&str>, classes: EventClasses) {
        match bucket {
            Some(bucket) if classes.is_none() => _ = self.bucket_events.remove(bucket),
            Some(bucket) => _ = self.bucket_events.insert(bucket.to_owned(), classes),
            None => {
                self.events = classes;
                self.bucket_events.clear();
            }
        }
    }

    /// Whether all numbers and names are valid, and within their limit.
    pub(super) fn are_valid(&self) -> bool {
        let mut names = self.databases.values().chain(self.bucket_events.keys());
        self.databases.keys().all(|number| (0..DATABASES).contains(number))
            && self.bucket_events.len() <= NOTIFYING_BUCKETS_MAX
            && names.all(|name| is_bucket_name(name.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_database_has_one_bucket_of_its_own() {
        for number in 0..DATABASES {
            assert_eq!(database_of(&bucket_of_database(number).unwrap()), Some(number));
        }
        for other in ["db0", "db01", "db+1", "db256", "serial:db1", "tagged:db768", "xdb1", "db"] {
            assert_eq!(database_of(other), None, "{other}");
        }
    }

    #[test]
    fn a_mapped_database_no_longer_stands_for_its_own_bucket() {
        let mut settings = RedisSettings::default();
        settings.map(0, Some("serial:db256"));
        assert_eq!(settings.bucket_of(0).as_deref(), Some("serial:db256"));
        assert_eq!(settings.databases_of("serial:db256"), [0, 256]);
        assert_eq!(settings.databases_of(DEFAULT_BUCKET), [0; 0]);
        settings.map(0, Some(DEFAULT_BUCKET));
        assert!(settings.is_default());
    }
}
