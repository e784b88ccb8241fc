//! `export --format resp`: prints keys as the commands that make them in Redis.
//!
//! Invariant: a key never lands in the database of another bucket, and what Redis cannot hold is
//! reported.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringdove_core::storage::TypedValue;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::RedisSettings;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::StoredLease;
use ringdove_resp::write_command;

use super::exported::Exported;
use crate::cli::output::Output;
use crate::cli::typed::lines::parts;

/// Redis has this many databases by default. After a `SELECT` that fails, `redis-cli --pipe` would go
/// on in the database before.
const DATABASES: i64 = 16;

/// The state of an export in the Redis protocol.
#[derive(Debug, Default)]
pub(super) struct RespExport {
    /// Whether the export is of one bucket, which goes to the database that the reader has selected.
    is_of_one_bucket: bool,
    /// The bucket of each database.
    redis: RedisSettings,
    selected: Option<i64>,
    /// The buckets without a database that have been reported.
    reported: BTreeSet<String>,
    /// The leases that were left out.
    pub(super) leases: u64,
}

/// What has become of a key.
pub(super) enum Printed {
    Whole,
    /// Redis holds one value of one type, so only the one that Redis clients see is printed.
    Partly(String),
    /// Its bucket has no database. The first key of each has the message.
    NoDatabase(Option<String>),
    Lease,
}

impl RespExport {
    pub(super) fn new(is_of_one_bucket: bool, redis: RedisSettings) -> Self {
        RespExport { is_of_one_bucket, redis, ..RespExport::default() }
    }

    /// Prints the commands for a key that has a value.
    pub(super) fn print(&mut self, exported: &Exported, output: &mut Output) -> Printed {
        let Exported { key, plain, typed, .. } = exported;
        let values = plain.iter().flat_map(|got| &got.values);
        let newest = values.clone().max_by_key(|(dot, it)| (it.meta.stamp, *dot)).map(|it| &it.1);
        if newest.is_some_and(StoredLease::is_in) {
            self.leases += 1;
            return Printed::Lease;
        }
        if let Err(message) = self.select(key.bucket(), output) {
            return Printed::NoDatabase(message);
        }
        match newest {
            Some(value) => print_string(key, value.bytes.clone(), value.meta.expires_at(), output),
            None => typed.iter().take(1).for_each(|value| print_typed(key, value, output)),
        }
        let omitted = plain.as_ref().map_or(0, |got| usize::from(got.omitted));
        match values.count() + omitted + typed.len() {
            1 => Printed::Whole,
            count => Printed::Partly(format!(
                "{key}: only one of its {count} concurrent values is exported, because Redis has no siblings"
            )),
        }
    }

    fn select(&mut self, bucket: &str, output: &mut Output) -> Result<(), Option<String>> {
        if self.is_of_one_bucket {
            return Ok(());
        }
        let Some(database) = self.redis.databases_of(bucket).into_iter().find(|it| *it < DATABASES)
        else {
            return Err(self.reported.insert(bucket.to_owned()).then(|| {
                format!(
                    "the bucket {bucket} is left out, because it is none of the {DATABASES} databases of \
                     Redis; export it with --bucket, into `redis-cli -n NUMBER --pipe`"
                )
            }));
        };
        if self.selected.replace(database) != Some(database) {
            print(&["SELECT".into(), database.to_string().into()], output);
        }
        Ok(())
    }
}

fn print(words: &[Bytes], output: &mut Output) {
    let mut bytes = Vec::new();
    write_command(&mut bytes, words);
    output.print(bytes);
}

fn command(name: &'static str, key: &Key) -> Vec<Bytes> {
    vec![name.into(), Bytes::copy_from_slice(key.key())]
}

fn print_string(key: &Key, value: Bytes, deadline: Option<u64>, output: &mut Output) {
    print(&[command("SET", key), vec![value]].concat(), output);
    print_deadline(key, deadline, output);
}

/// `SET … PXAT` would need Redis 6.2.
fn print_deadline(key: &Key, deadline: Option<u64>, output: &mut Output) {
    if let Some(at) = deadline {
        let at = at.min(i64::MAX as u64).to_string();
        print(&[command("PEXPIREAT", key), vec![at.into()]].concat(), output);
    }
}

fn print_typed(key: &Key, value: &TypedValue, output: &mut Output) {
    let name = match value.data_type {
        _ if value.is_list => "RPUSH",
        DataType::Hash => "HSET",
        DataType::Set => "SADD",
        DataType::SortedSet => "ZADD",
        DataType::String => {
            let sum = value.members[0].1.clone().into_bytes();
            return print_string(key, sum, value.expires_at, output);
        }
    };
    print(&command("DEL", key), output);
    for part in parts(&value.members) {
        let mut words = command(name, key);
        for (member, content) in part.iter().cloned() {
            match name {
                "RPUSH" => words.push(content.into_bytes()),
                "SADD" => words.push(member),
                "ZADD" => words.extend([content.into_bytes(), member]),
                _ => words.extend([member, content.into_bytes()]),
            }
        }
        print(&words, output);
    }
    print_deadline(key, value.expires_at, output);
}
