//! The whole source of an import: its servers, their databases, and the buckets that those become.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use ringdove_protocol::ring::RedisSettings;
use ringdove_resp::{RedisAddress, SourceReply};

use super::keys::{Found, KeyReader};
use super::paging::PageMeasurer;
use super::server::{Location, Server, is_wrong_name};
use super::server_facts::Database;
use crate::cli::bulk::InFlightBudget;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::words::list;

/// A standalone server, or the primaries of a cluster.
pub(super) struct Source {
    /// Each server, with those of its databases that are imported.
    servers: Vec<(Server, BTreeMap<i64, Database>)>,
    /// The measurer of each server.
    measurers: Vec<PageMeasurer>,
    /// The bucket of each of these databases.
    pub(super) buckets: BTreeMap<i64, String>,
    /// The bucket of each database in the cluster.
    redis: RedisSettings,
    /// Why its keys may be outdated, incomplete or slow to read.
    pub(super) warnings: Vec<String>,
}

const ONLY_DATABASES: &str = "the source is a Ringdove cluster, and only its buckets that are Redis \
     databases are read; `ringdove export` has all buckets, with their siblings";

/// Words of an error, and the advice for it. The first that matches counts.
const ADVICE: [(&str, &str); 15] = [
    (
        "drops each connection",
        "a reply may exceed the source's client-output-buffer-limit for normal clients; raise that",
    ),
    (
        "CaUsedAsEndEntity",
        "give the server a certificate that is not that of an authority: basicConstraints=CA:FALSE",
    ),
    ("certificate expired", "renew the server's certificate, or correct this machine's clock"),
    ("CertificateRequired", "let the server accept clients without a certificate of their own"),
    ("certificate", "name the authority that has signed the server's certificate in SSL_CERT_FILE"),
    ("NOAUTH", "put the password into REDISCLI_AUTH, or write redis://USER:PASSWORD@HOST"),
    ("refuses the login", "check the user and the password, in the URL and in REDISCLI_AUTH"),
    ("NOPERM", "give the user +@read +@connection +info +cluster|slots"),
    ("LOADING", "wait until the server has loaded its data, and run the command again"),
    ("restarted", "run the command again"),
    ("it is a Sentinel", "put the address of the primary into the URL"),
    ("it is a replica", "wait for it, or put the address of its primary into the URL"),
    ("MASTERDOWN", "put the address of its primary into the URL"),
    ("its cluster", "repair the cluster, and run the command again"),
    ("it refuses", "change that in the source or in the URL, and run the command again"),
];

/// The error for a server that cannot be read.
fn failed(location: &Location, error: &io::Error) -> CliError {
    let why = error.to_string();
    let next = match ADVICE.iter().find(|(words, _)| why.contains(words)) {
        _ if is_wrong_name(error) => "name the server as its certificate does",
        Some((_, advice)) => advice,
        None => {
            "check that the server runs, and the URL, with rediss:// only for TLS; then try again"
        }
    };
    let what = format!("the source at {} cannot be read: {why}", location.address);
    CliError::new(Exit::Error, what, "the source is unchanged", next)
}

impl Source {
    /// Connects to all servers. With a `bucket`, the only database goes there. Blocks.
    pub(super) fn open(
        address: &RedisAddress,
        bucket: Option<&str>,
        redis: RedisSettings,
        timeout: Option<Duration>,
    ) -> Result<Self, CliError> {
        let named = Location { address: address.clone(), other_names: Vec::new(), timeout };
        let mut servers = Vec::new();
        let mut measurers = Vec::new();
        let mut warnings = Vec::new();
        for location in servers_behind(&named).map_err(|error| failed(&named, &error))? {
            let opened = Server::connect(&location).and_then(|mut server| {
                warnings.extend(server.check_replication()?);
                let databases = databases_of(&mut server)?;
                let measurer = PageMeasurer::of(&mut server)?;
                warnings.extend(measurer.warning(&server));
                measurers.push(measurer);
                if address.database.is_none() && server.ringdove_cluster()?.is_some() {
                    warnings.push(ONLY_DATABASES.to_owned());
                }
                Ok((server, databases))
            });
            servers.push(opened.map_err(|error| failed(&location, &error))?);
        }
        warnings.dedup();
        // A proxy may tell of no database although it has keys.
        if servers.iter().all(|(_, databases)| databases.is_empty()) {
            servers.iter_mut().for_each(|it| it.1 = [(0, Database::default())].into());
        }
        let numbers = BTreeSet::from_iter(servers.iter().flat_map(|it| it.1.keys().copied()));
        if bucket.is_some() && numbers.len() > 1 {
            let numbers = list(&Vec::from_iter(numbers.iter().map(i64::to_string)));
            return Err(CliError::usage(
                format!("--bucket takes one database, and the source has keys in {numbers}"),
                "name one at the end of the URL, as in redis://HOST/0",
            ));
        }
        let bucket_of = |number: i64| match bucket.map(str::to_owned).or(redis.bucket_of(number)) {
            Some(bucket) => Ok((number, bucket)),
            None => Err(CliError::usage(
                format!("the source has keys in database {number}, and Ringdove's end at 767"),
                "import one database at a time, as in redis://HOST/0, and that one with --bucket",
            )),
        };
        let buckets = numbers.into_iter().map(bucket_of).collect::<Result<BTreeMap<_, _>, _>>()?;
        let mut databases = BTreeMap::new();
        for (number, bucket) in &buckets {
            if let Some(other) = databases.insert(bucket, number) {
                return Err(CliError::usage(
                    format!(
                        "the databases {other} and {number} are both the bucket {bucket} here, so their keys would be mixed"
                    ),
                    "see `ringdove bucket list`, or import one database at a time, as in redis://HOST/0",
                ));
            }
        }
        Ok(Source { servers, measurers, buckets, redis, warnings })
    }

    /// Fails if keys would be copied onto themselves in this cluster. A Redis client reads only one of a
    /// key's siblings, and the copy would replace all. Blocks.
    pub(super) fn check_is_other_than(&mut self, cluster: &str) -> Result<(), CliError> {
        let (server, _) = &mut self.servers[0];
        let own = server.ringdove_cluster().map_err(|it| failed(&server.location, &it))?;
        let stays = |(number, bucket): (&i64, &String)| {
            self.redis.bucket_of(*number).as_ref() == Some(bucket)
        };
        if own.as_deref() == Some(cluster) && self.buckets.iter().any(stays) {
            return Err(CliError::usage(
                format!("the source at {} is this cluster itself", server.location.address),
                "put the address of the Redis server into the URL",
            ));
        }
        Ok(())
    }

    /// Adds the buckets of the databases that have no keys, because they may have had some. Blocks.
    pub(super) fn add_empty_databases(&mut self) -> Result<(), CliError> {
        let (server, _) = &mut self.servers[0];
        for (number, bucket) in (0..).map_while(|it| Some((it, self.redis.bucket_of(it)?))) {
            if number > 0
                && !server.try_select(number).map_err(|it| failed(&server.location, &it))?
            {
                break;
            }
            // The keys of a bucket that several databases stand for are compared with only one.
            if self.buckets.values().all(|other| *other != bucket) {
                self.buckets.insert(number, bucket);
            }
        }
        Ok(())
    }

    /// The number of keys when the source was opened.
    pub(super) fn keys(&self) -> u64 {
        self.servers.iter().flat_map(|(_, all)| all.values()).map(|it| it.keys).sum()
    }

    /// How often each command has been called; `None` if a server does not tell. Blocks.
    pub(super) fn command_calls(&mut self) -> Result<Option<BTreeMap<String, u64>>, CliError> {
        let mut sums = BTreeMap::new();
        for (server, _) in &mut self.servers {
            let calls = server.command_calls().map_err(|error| failed(&server.location, &error))?;
            let Some(calls) = calls else { return Ok(None) };
            calls.into_iter().for_each(|(name, calls)| *sums.entry(name).or_default() += calls);
        }
        Ok(Some(sums))
    }

    /// Passes every key to `emit`, with its database, until that returns `false`. Blocks.
    /// For `checks_first`, see [`KeyReader`].
    pub(super) fn read(
        &mut self,
        checks_first: bool,
        mut emit: impl FnMut(i64, Found) -> bool,
    ) -> Result<(), CliError> {
        let budget = InFlightBudget::default();
        for ((server, databases), &measurer) in self.servers.iter_mut().zip(&self.measurers) {
            for (&number, database) in databases.iter() {
                let read = server.select(number).and_then(|()| {
                    let reader = KeyReader {
                        server,
                        bucket: &self.buckets[&number],
                        has_field_ttls: database.has_field_ttls,
                        checks_first,
                        budget: &budget,
                        pages: measurer,
                        emit: &mut |found| match emit(number, found) {
                            true => Ok(()),
                            false => Err(io::Error::other("the command has stopped")),
                        },
                    };
                    reader.run()
                });
                read.map_err(|error| failed(&server.location, &error))?;
            }
        }
        Ok(())
    }

    /// Those of these keys that a database does not have. Blocks.
    pub(super) fn lacking(
        &mut self,
        database: i64,
        mut names: Vec<Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>, CliError> {
        for (server, _) in &mut self.servers {
            names = server
                .select(database)
                .and_then(|()| lacking_at(server, names))
                .map_err(|error| failed(&server.location, &error))?;
        }
        Ok(names)
    }
}

fn lacking_at(server: &mut Server, names: Vec<Vec<u8>>) -> io::Result<Vec<Vec<u8>>> {
    let replies = server.ask_all(&Vec::from_iter(names.iter().map(|it| vec![&b"TYPE"[..], it])))?;
    let mut lacking = Vec::new();
    for (name, reply) in names.into_iter().zip(replies) {
        match reply {
            // The nodes of a cluster answer so for the keys of others.
            SourceReply::Error(why) if why.starts_with("MOVED") || why.starts_with("ASK") => {
                lacking.push(name)
            }
            SourceReply::Error(why) => {
                return Err(io::Error::other(format!("it refuses TYPE: {}", why.escape_debug())));
            }
            reply => lacking.extend(reply.text().is_none_or(|it| it == "none").then_some(name)),
        }
    }
    Ok(lacking)
}

/// The servers that have the keys: the named one, the primaries of its cluster, or the one that it watches.
fn servers_behind(named: &Location) -> io::Result<Vec<Location>> {
    let mut server = Server::connect(named)?;
    // It fails with the reason if a password is needed. A user may lack the command.
    if let SourceReply::Error(why) = server.try_ask("PING")?
        && !why.starts_with("NOPERM")
    {
        return Err(io::Error::other(why.escape_debug().to_string()));
    }
    if let Some(primary) = server.watched_primary()? {
        return Ok(vec![primary]);
    }
    Ok(server.primaries()?.unwrap_or_else(|| vec![named.clone()]))
}

/// The databases that a server's address stands for.
fn databases_of(server: &mut Server) -> io::Result<BTreeMap<i64, Database>> {
    match (server.location.address.database, server.databases()?) {
        (None, Some(all)) => Ok(all),
        (Some(number), Some(all)) => {
            Ok([(number, all.get(&number).copied().unwrap_or_default())].into())
        }
        // Without `INFO`, a server that has the command is asked for the TTLs of all fields.
        (Some(number), None) => {
            let probe = server.try_ask("HPTTL probe FIELDS 1 probe")?;
            let has_field_ttls =
                !matches!(probe, SourceReply::Error(why) if why.starts_with("ERR"));
            Ok([(number, Database { keys: 0, has_field_ttls })].into())
        }
        (None, None) => {
            Err(io::Error::other("it refuses INFO, so the URL must end with a database's number"))
        }
    }
}
