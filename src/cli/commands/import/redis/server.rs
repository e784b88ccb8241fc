//! A blocking connection to a Redis server, and what the server tells about itself.
//!
//! The client crate for Redis would add 32 crates to the build, for what takes a few lines here.
//!
//! Invariant: callers send only commands that read.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::Bytes;

use crate::resp::{RedisAddress, SourceReply, write_command};
use crate::security::{BlockingStream, connect_to_foreign_server};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the server may be silent. It may be busy with another client's slow command.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A command and its arguments.
pub(super) type Words = Vec<Bytes>;

pub(super) struct Server {
    pub(super) address: RedisAddress,
    /// The database that the connection has selected.
    pub(super) database: i64,
    stream: BufReader<Box<dyn BlockingStream>>,
}

/// What `INFO keyspace` says of a database.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Database {
    pub(super) keys: u64,
    /// Whether fields of hashes have TTLs, as they can since Redis 7.4 and Valkey 9.
    pub(super) has_field_ttls: bool,
}

impl Server {
    /// Connects, and logs in.
    pub(super) fn connect(address: &RedisAddress) -> io::Result<Self> {
        let socket = dial(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(SILENCE_MAX))?;
        socket.set_write_timeout(Some(SILENCE_MAX))?;
        let stream: Box<dyn BlockingStream> = match address.uses_tls {
            true => connect_to_foreign_server(socket, &address.host)?,
            false => Box::new(socket),
        };
        let stream = BufReader::with_capacity(64 << 10, stream);
        let mut server = Server { address: address.clone(), database: 0, stream };
        if let Some(password) = &address.password {
            let login = [&b"AUTH"[..], &address.user, password];
            let login = Vec::from_iter(login.into_iter().filter(|it| !it.is_empty()));
            // A server that does not know the command would quote the password in its error.
            if let SourceReply::Error(why) = server.ask_all(&[login])?.remove(0) {
                let code = why.split(' ').next().unwrap_or_default();
                return Err(io::Error::other(format!("it refuses the login with {code}")));
            }
        }
        Ok(server)
    }

    /// Sends commands at once, and returns their replies.
    pub(super) fn ask_all<A: AsRef<[u8]>>(
        &mut self,
        commands: &[Vec<A>],
    ) -> io::Result<Vec<SourceReply>> {
        let mut out = Vec::new();
        commands.iter().for_each(|command| write_command(&mut out, command));
        let explained = |error: io::Error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::other("it has not answered for a minute"),
            _ => error,
        };
        let stream = self.stream.get_mut();
        stream.write_all(&out).and_then(|()| stream.flush()).map_err(explained)?;
        commands.iter().map(|_| SourceReply::read(&mut self.stream).map_err(explained)).collect()
    }

    /// Sends a command whose words are separated by blanks.
    pub(super) fn try_ask(&mut self, command: &str) -> io::Result<SourceReply> {
        Ok(self.ask_all(&[command.split(' ').collect()])?.remove(0))
    }

    /// Like [`Server::try_ask`], for a command without which nothing goes on.
    pub(super) fn ask(&mut self, command: &str) -> io::Result<SourceReply> {
        match self.try_ask(command)? {
            SourceReply::Error(why) => {
                Err(io::Error::other(format!("it refuses {command}: {}", why.escape_debug())))
            }
            reply => Ok(reply),
        }
    }

    /// The fields of a section of `INFO`; `None` if the server refuses it.
    fn info(&mut self, section: &str) -> io::Result<Option<Vec<(String, String)>>> {
        let reply = self.try_ask(&format!("INFO {section}"))?;
        let field = |line: &str| line.split_once(':').map(|(a, b)| (a.to_owned(), b.to_owned()));
        Ok(reply.text().map(|it| String::from_utf8_lossy(it).lines().filter_map(field).collect()))
    }

    /// Whether this is a replica that has never had its primary's keys, and so seems empty.
    pub(super) fn is_unsynced_replica(&mut self) -> io::Result<bool> {
        let never_linked = |(name, value): &(String, String)| {
            name == "master_link_down_since_seconds" && value == "-1"
        };
        Ok(self.info("replication")?.is_some_and(|fields| fields.iter().any(never_linked)))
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

    /// How often each command has been called, by its name in capitals; `None` if the server does
    /// not tell.
    pub(super) fn command_calls(&mut self) -> io::Result<Option<Vec<(String, u64)>>> {
        let calls = |(name, figures): (String, String)| {
            let name = name.strip_prefix("cmdstat_")?.split('|').next()?.to_ascii_uppercase();
            Some((name.escape_debug().to_string(), figure(&figures, "calls")?))
        };
        Ok(self.info("commandstats")?.map(|fields| fields.into_iter().filter_map(calls).collect()))
    }

    /// The primaries of the cluster, if this server is a node of one.
    pub(super) fn primaries(&mut self) -> io::Result<Option<Vec<RedisAddress>>> {
        let is_enabled =
            |(name, value): &(String, String)| name == "cluster_enabled" && value == "1";
        // A proxy may answer `CLUSTER SLOTS` although each of its nodes lists all keys. Without `INFO`,
        // only that command can tell.
        let slots = match self.info("cluster")? {
            Some(fields) if fields.iter().any(is_enabled) => self.ask("CLUSTER SLOTS")?,
            Some(_) => return Ok(None),
            None => self.try_ask("CLUSTER SLOTS")?,
        };
        let SourceReply::Array(ranges) = slots else { return Ok(None) };
        let mut served = 0;
        let mut primaries = BTreeSet::new();
        for range in &ranges {
            let [SourceReply::Number(first), SourceReply::Number(last), primary, ..] =
                range.elements()
            else {
                continue;
            };
            let [host, SourceReply::Number(port), ..] = primary.elements() else { continue };
            // A node that does not know its own name leaves it out.
            let host = host.text().filter(|it| !it.is_empty());
            let host = host.map_or(self.address.host.clone(), |it| it.escape_ascii().to_string());
            primaries.insert((host, *port as u16));
            served = last.saturating_sub(*first).saturating_add(1).saturating_add(served);
        }
        if served != 16_384 {
            return Err(io::Error::other(format!("its cluster serves {served} of 16384 slots")));
        }
        let address = |(host, port)| RedisAddress { host, port, ..self.address.clone() };
        Ok(Some(primaries.into_iter().map(address).collect()))
    }
}

fn dial(address: &RedisAddress) -> io::Result<TcpStream> {
    let mut dialled = Err(io::Error::other("its name has no address"));
    for candidate in (address.host.as_str(), address.port).to_socket_addrs()? {
        dialled = dialled.or_else(|_| TcpStream::connect_timeout(&candidate, CONNECT_TIMEOUT));
    }
    dialled
}

/// A number in a list such as `keys=1,expires=0`.
fn figure(figures: &str, name: &str) -> Option<u64> {
    figures.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}
