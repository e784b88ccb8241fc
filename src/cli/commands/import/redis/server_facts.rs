//! What a Redis server tells about itself: its databases, its commands, and its place among other servers.

use std::collections::BTreeMap;
use std::io;

use ringdove_resp::{RedisAddress, SourceReply};

use super::server::{Location, Server, info_fields};

/// What `INFO keyspace` says of a database.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Database {
    pub(super) keys: u64,
    /// Whether fields of hashes have TTLs, as they can since Redis 7.4 and Valkey 9.
    pub(super) has_field_ttls: bool,
}

impl Server {
    /// The fields of a section of `INFO`; `None` if the server refuses it.
    fn info(&mut self, section: &str) -> io::Result<Option<BTreeMap<String, String>>> {
        Ok(info_fields(&self.try_ask(&format!("INFO {section}"))?))
    }

    /// A warning if this is a replica that has lost its primary. One that has never had its primary's keys
    /// seems empty, and is an error.
    pub(super) fn check_replication(&mut self) -> io::Result<Option<String>> {
        let fields = self.info("replication")?.unwrap_or_default();
        if fields.get("master_link_status").is_none_or(|it| it == "up") {
            return Ok(None);
        }
        let seconds = fields.get("master_link_down_since_seconds");
        let Some(seconds) = seconds.and_then(|it| it.parse::<u64>().ok()) else {
            return Err(io::Error::other("it is a replica that has not copied its primary yet"));
        };
        Ok(Some(format!(
            "the source at {} is a replica that lost its primary {seconds} s ago, so its keys may be \
             outdated; import from the primary if that still runs",
            self.location.address
        )))
    }

    /// The ID of the cluster, if this server is a node of Ringdove.
    pub(super) fn ringdove_cluster(&mut self) -> io::Result<Option<String>> {
        Ok(self.info("server")?.and_then(|mut fields| fields.remove("ringdove_cluster")))
    }

    /// The primary that this server watches, if it is a Sentinel.
    pub(super) fn watched_primary(&mut self) -> io::Result<Option<Location>> {
        let fields = self.info("server")?.unwrap_or_default();
        let mode = fields.get("redis_mode").or(fields.get("server_mode"));
        if mode.is_none_or(|it| it != "sentinel") {
            return Ok(None);
        }
        let reply = self.ask("SENTINEL MASTERS")?;
        let primary = |fields: &SourceReply| {
            let port = value_in(fields, "port")?.parse().ok()?;
            Some((value_in(fields, "name")?, self.beside(value_in(fields, "ip")?, port)))
        };
        let mut primaries = Vec::from_iter(reply.elements().iter().filter_map(primary));
        if primaries.len() == 1 {
            return Ok(primaries.pop().map(|(_, location)| location));
        }
        let named = primaries.iter().map(|(name, it)| format!(", {name} at {}", it.address));
        let named = String::from_iter(named);
        Err(io::Error::other(format!("it is a Sentinel of {} primaries{named}", primaries.len())))
    }

    /// Where a server is that this one has named. Both have the same login, and may share a certificate.
    fn beside(&self, host: String, port: u16) -> Location {
        let address = RedisAddress { host, port, ..self.location.address.clone() };
        Location {
            address,
            other_names: vec![self.location.address.host.clone()],
            timeout: self.location.timeout,
        }
    }

    /// The databases that have keys; `None` if the server does not tell.
    pub(super) fn databases(&mut self) -> io::Result<Option<BTreeMap<i64, Database>>> {
        let database = |(name, figures): (String, String)| {
            let field_ttls = ["subexpiry", "keys_with_volatile_items"];
            let database = Database {
                keys: figure(&figures, "keys")?,
                has_field_ttls: field_ttls.iter().any(|it| figure(&figures, it) > Some(0)),
            };
            Some((name.strip_prefix("db")?.parse().ok()?, database))
        };
        Ok(self.info("keyspace")?.map(|fields| fields.into_iter().filter_map(database).collect()))
    }

    /// How often each command has been called, by its name and subcommand in capitals; `None` if
    /// the server does not tell.
    pub(super) fn command_calls(&mut self) -> io::Result<Option<Vec<(String, u64)>>> {
        let calls = |(name, figures): (String, String)| {
            let name = name.strip_prefix("cmdstat_")?.replace('|', " ").to_ascii_uppercase();
            Some((name.escape_debug().to_string(), figure(&figures, "calls")?))
        };
        Ok(self.info("commandstats")?.map(|fields| fields.into_iter().filter_map(calls).collect()))
    }

    /// The primaries of the cluster, if this server is a node of one.
    pub(super) fn primaries(&mut self) -> io::Result<Option<Vec<Location>>> {
        // A proxy may answer `CLUSTER SLOTS` although each of its nodes lists all keys. Without `INFO`,
        // only that command can tell.
        let slots = match self.info("cluster")? {
            Some(fields) if fields.get("cluster_enabled").is_some_and(|it| it == "1") => {
                self.ask("CLUSTER SLOTS")?
            }
            Some(_) => return Ok(None),
            None => self.try_ask("CLUSTER SLOTS")?,
        };
        let SourceReply::Array(ranges) = slots else { return Ok(None) };
        let mut served = 0;
        let mut primaries = BTreeMap::new();
        for range in &ranges {
            let [SourceReply::Number(first), SourceReply::Number(last), primary, ..] =
                range.elements()
            else {
                continue;
            };
            let [host, SourceReply::Number(port), rest @ ..] = primary.elements() else { continue };
            // A node that does not know its own name leaves it out.
            let host = host.text().filter(|it| !it.is_empty());
            let own = &self.location.address.host;
            let host = host.map_or(own.clone(), |it| it.escape_ascii().to_string());
            let mut location = self.beside(host.clone(), *port as u16);
            location.other_names.extend(rest.get(1).and_then(|it| value_in(it, "hostname")));
            primaries.insert((host, *port), location);
            served = last.saturating_sub(*first).saturating_add(1).saturating_add(served);
        }
        if served != 16_384 {
            return Err(io::Error::other(format!("its cluster serves {served} of 16384 slots")));
        }
        Ok(Some(primaries.into_values().collect()))
    }
}

/// The value with this name in an array of names and values.
fn value_in(pairs: &SourceReply, name: &str) -> Option<String> {
    let mut pairs = pairs.elements().as_chunks::<2>().0.iter();
    let pair = pairs.find(|pair| pair[0].text().is_some_and(|it| it == name))?;
    Some(pair[1].text()?.escape_ascii().to_string())
}

/// A number in a list such as `keys=1,expires=0`.
fn figure(figures: &str, name: &str) -> Option<u64> {
    figures.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}
