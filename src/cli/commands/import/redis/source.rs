//! The whole source of an import: its servers, their databases, and the buckets that those become.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::keys::{Found, KeyReader};
use super::server::{Database, Server};
use crate::cli::bulk::InFlightBudget;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::words::list;
use crate::resp::{RedisAddress, SourceReply, bucket_of_database};

/// A standalone server, or the primaries of a cluster.
pub(super) struct Source {
    /// Each server, with those of its databases that are imported.
    servers: Vec<(Server, BTreeMap<i64, Database>)>,
    /// The bucket of each of these databases.
    pub(super) buckets: BTreeMap<i64, String>,
}

/// The error for a server that cannot be read.
fn failed(address: &RedisAddress, error: &io::Error) -> CliError {
    let what = format!("the source at {address} cannot be read: {error}");
    let next = if what.contains("CaUsedAsEndEntity") {
        "give the server a certificate that is not that of an authority: basicConstraints=CA:FALSE"
    } else if what.contains("NOAUTH") || what.contains("refuses the login") {
        "put the password into REDISCLI_AUTH, or write redis://USER:PASSWORD@HOST"
    } else if what.contains("certificate") {
        "name the server as its certificate does, and a private authority in SSL_CERT_FILE"
    } else if ["it refuses", "its cluster", "it is a replica"].iter().any(|it| what.contains(it)) {
        "change that in the source or in the URL, and run the command again"
    } else {
        "check that the server runs, and the URL, with rediss:// only for TLS; then try again"
    };
    CliError::new(Exit::Error, what, "the source is unchanged", next)
}

impl Source {
    /// Connects to all servers. With a `bucket`, the only database goes there. Blocks.
    pub(super) fn open(address: &RedisAddress, bucket: Option<&str>) -> Result<Self, CliError> {
        let first = || {
            let mut server = Server::connect(address)?;
            // It fails with the reason if a password is needed. A user may lack the command.
            match server.try_ask("PING")? {
                SourceReply::Error(why) if !why.starts_with("NOPERM") => {
                    Err(io::Error::other(why.escape_debug().to_string()))
                }
                _ => server.primaries(),
            }
        };
        let primaries = first().map_err(|error| failed(address, &error))?;
        let mut servers = Vec::new();
        for address in primaries.unwrap_or_else(|| vec![address.clone()]) {
            servers.push(open_server(&address).map_err(|error| failed(&address, &error))?);
        }
        let mut numbers = BTreeSet::from_iter(servers.iter().flat_map(|it| it.1.keys().copied()));
        if numbers.is_empty() {
            numbers.insert(0);
        }
        if bucket.is_some() && numbers.len() > 1 {
            let numbers = list(&Vec::from_iter(numbers.iter().map(i64::to_string)));
            return Err(CliError::usage(
                format!("--bucket takes one database, and the source has keys in {numbers}"),
                "name one at the end of the URL, as in redis://HOST/0",
            ));
        }
        let bucket_of = |number: i64| match bucket.map(str::to_owned).or(bucket_of_database(number))
        {
            Some(bucket) => Ok((number, bucket)),
            None => Err(CliError::usage(
                format!("the source has keys in database {number}, and Ringdove's end at 767"),
                "import one database at a time, as in redis://HOST/0, and that one with --bucket",
            )),
        };
        let buckets = numbers.into_iter().map(bucket_of).collect::<Result<_, _>>()?;
        Ok(Source { servers, buckets })
    }

    /// The number of keys when the source was opened.
    pub(super) fn keys(&self) -> u64 {
        self.servers.iter().flat_map(|(_, all)| all.values()).map(|it| it.keys).sum()
    }

    /// How often each command has been called; `None` if a server does not tell. Blocks.
    pub(super) fn command_calls(&mut self) -> Result<Option<BTreeMap<String, u64>>, CliError> {
        let mut sums = BTreeMap::new();
        for (server, _) in &mut self.servers {
            let calls = server.command_calls().map_err(|error| failed(&server.address, &error))?;
            let Some(calls) = calls else { return Ok(None) };
            calls.into_iter().for_each(|(name, calls)| *sums.entry(name).or_default() += calls);
        }
        Ok(Some(sums))
    }

    /// Passes every key to `emit`, with its database, until that returns `false`. Blocks.
    pub(super) fn read(
        &mut self,
        mut emit: impl FnMut(i64, Found) -> bool,
    ) -> Result<(), CliError> {
        let budget = InFlightBudget::default();
        for (server, databases) in &mut self.servers {
            for (&number, database) in databases.iter() {
                let read = select(server, number).and_then(|()| {
                    let reader = KeyReader {
                        server,
                        bucket: &self.buckets[&number],
                        has_field_ttls: database.has_field_ttls,
                        budget: &budget,
                        emit: &mut |found| match emit(number, found) {
                            true => Ok(()),
                            false => Err(io::Error::other("the command has stopped")),
                        },
                    };
                    reader.run()
                });
                read.map_err(|error| failed(&server.address, &error))?;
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
        // The nodes of a cluster answer `MOVED` for the keys of others.
        for (server, _) in &mut self.servers {
            let commands = Vec::from_iter(names.iter().map(|name| vec![&b"TYPE"[..], name]));
            let replies = select(server, database).and_then(|()| server.ask_all(&commands));
            let mut replies = replies.map_err(|error| failed(&server.address, &error))?.into_iter();
            names.retain(|_| {
                replies.next().is_none_or(|it| it.text().is_none_or(|it| it == "none"))
            });
        }
        Ok(names)
    }
}

/// Connects to a server, and asks for the databases that the address stands for.
fn open_server(address: &RedisAddress) -> io::Result<(Server, BTreeMap<i64, Database>)> {
    let mut server = Server::connect(address)?;
    if server.is_unsynced_replica()? {
        return Err(io::Error::other("it is a replica that has not copied its primary yet"));
    }
    let databases = match (address.database, server.databases()?) {
        (None, Some(all)) => all,
        (Some(number), Some(all)) => {
            [(number, all.get(&number).copied().unwrap_or_default())].into()
        }
        // Without `INFO`, a server that has the command is asked for the TTLs of all fields.
        (Some(number), None) => {
            let probe = server.try_ask("HPTTL probe FIELDS 1 probe")?;
            let has_field_ttls =
                !matches!(probe, SourceReply::Error(why) if why.starts_with("ERR"));
            [(number, Database { keys: 0, has_field_ttls })].into()
        }
        (None, None) => {
            return Err(io::Error::other(
                "it refuses INFO, so the URL must end with a database's number",
            ));
        }
    };
    Ok((server, databases))
}

/// Changes the connection's database. Servers that have only database 0 may refuse `SELECT`.
fn select(server: &mut Server, number: i64) -> io::Result<()> {
    if server.database != number {
        server.ask(&format!("SELECT {number}"))?;
        server.database = number;
    }
    Ok(())
}
