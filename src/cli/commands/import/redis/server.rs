//! A blocking connection to a Redis server, which is replaced when it breaks.
//!
//! The client crate for Redis would add 32 crates to the build, for what takes a few lines here.
//!
//! Invariant: callers send only commands that read.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use ringdove_io::dial::{DialDeadline, DialStep};
use ringdove_io::rt;
use ringdove_io::security::{BlockingStream, connect_to_foreign_server};
use ringdove_resp::{RedisAddress, SourceReply, write_command};

/// How long connecting may take without `--timeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the server may be silent. It may be busy with another client's slow command.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The pause before each attempt to replace a broken connection.
const RECONNECT_PAUSES: [Duration; 4] =
    [Duration::ZERO, Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(4)];

/// A command and its arguments.
pub(super) type Words = Vec<Bytes>;

type Stream = BufReader<Box<dyn BlockingStream>>;

/// Where a server is.
#[derive(Clone)]
pub(super) struct Location {
    pub(super) address: RedisAddress,
    /// The names that its certificate may have instead of its host, if another server has told that.
    pub(super) other_names: Vec<String>,
    /// The limit on connecting, if `--timeout` states one.
    pub(super) timeout: Option<Duration>,
}

pub(super) struct Server {
    pub(super) location: Location,
    /// The database that the connection has selected.
    database: i64,
    /// The ID of the server's process, if it tells that.
    run_id: Option<String>,
    /// Whether a cursor of `SCAN` is in use, which means nothing to another process.
    pub(super) has_cursor: bool,
    stream: Stream,
}

impl Server {
    /// Connects, and logs in.
    pub(super) fn connect(location: &Location) -> io::Result<Self> {
        let (stream, run_id) = shake_hands(location)?;
        Ok(Server { location: location.clone(), database: 0, run_id, has_cursor: false, stream })
    }

    /// Sends commands at once, and returns their replies. Servers close idle connections, so the commands
    /// are repeated on a new one if need be.
    pub(super) fn ask_all<A: AsRef<[u8]>>(
        &mut self,
        commands: &[Vec<A>],
    ) -> io::Result<Vec<SourceReply>> {
        let mut replies = exchange(&mut self.stream, commands);
        let mut is_reachable = false;
        for pause in RECONNECT_PAUSES {
            if !replies.as_ref().is_err_and(is_disconnected) {
                return replies;
            }
            std::thread::sleep(pause);
            let reconnected = self.reconnect();
            is_reachable = reconnected.is_ok();
            replies = reconnected.and_then(|()| exchange(&mut self.stream, commands));
        }
        match replies {
            Err(error) if is_reachable && is_disconnected(&error) => {
                let words = commands[0].iter().take(2).map(|it| it.as_ref().escape_ascii());
                let first = Vec::from_iter(words.map(|it| format!("{:.200}", it.to_string())));
                let others = if commands.len() > 1 { " and further commands" } else { "" };
                let first = first.join(" ");
                Err(io::Error::other(format!(
                    "it drops each connection that sends {first}{others}"
                )))
            }
            replies => replies,
        }
    }

    fn reconnect(&mut self) -> io::Result<()> {
        let (mut stream, run_id) = shake_hands(&self.location)?;
        if self.has_cursor && (run_id.is_none() || run_id != self.run_id) {
            return Err(io::Error::other(match run_id {
                Some(_) => "it has restarted or failed over while its keys were listed",
                None => {
                    "its connection broke while its keys were listed, and it may have restarted"
                }
            }));
        }
        if self.database != 0 {
            let select = vec!["SELECT".to_owned(), self.database.to_string()];
            accepted("SELECT", exchange(&mut stream, &[select])?.remove(0))?;
        }
        (self.stream, self.run_id) = (stream, run_id);
        Ok(())
    }

    /// Changes the connection's database. Servers that have only database 0 may refuse `SELECT`.
    pub(super) fn select(&mut self, number: i64) -> io::Result<()> {
        if self.database != number {
            self.ask(&format!("SELECT {number}"))?;
            self.database = number;
        }
        Ok(())
    }

    /// Like [`Server::select`], but returns whether the server lets this user have that database.
    pub(super) fn try_select(&mut self, number: i64) -> io::Result<bool> {
        let is_selected = self.try_ask(&format!("SELECT {number}"))?.text().is_some();
        if is_selected {
            self.database = number;
        }
        Ok(is_selected)
    }

    /// Sends a command whose words are separated by blanks.
    pub(super) fn try_ask(&mut self, command: &str) -> io::Result<SourceReply> {
        Ok(self.ask_all(&[command.split(' ').collect()])?.remove(0))
    }

    /// Like [`Server::try_ask`], for a command without which nothing goes on.
    pub(super) fn ask(&mut self, command: &str) -> io::Result<SourceReply> {
        accepted(command, self.try_ask(command)?)
    }
}

impl Location {
    /// The limit on each handshake. Redis does them on the thread that runs its commands, so by default
    /// they may take as long as those.
    fn handshake_timeout(&self) -> Duration {
        self.timeout.unwrap_or(SILENCE_MAX)
    }

    /// The error of a handshake that has not ended in time.
    fn missed(&self, step: DialStep) -> io::Error {
        io::Error::other(DialDeadline::after(self.handshake_timeout()).missed(step).why)
    }
}

/// Opens a connection, and logs in. Also returns the ID of the server's process, if it tells that.
fn shake_hands(location: &Location) -> io::Result<(Stream, Option<String>)> {
    let Location { address, other_names, .. } = location;
    let mut opened = open(location, &address.host);
    for name in other_names.iter().filter(|it| !it.is_empty()) {
        if opened.as_ref().is_err_and(is_wrong_name) {
            opened = open(location, name);
        }
    }
    let (mut stream, socket) = opened?;
    let greeted = log_in(&mut stream, address).and_then(|()| run_id(&mut stream));
    let run_id = greeted.map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => location.missed(DialStep::Hello),
        _ => error,
    })?;
    socket.set_read_timeout(Some(SILENCE_MAX))?;
    Ok((stream, run_id))
}

fn log_in(stream: &mut Stream, address: &RedisAddress) -> io::Result<()> {
    if let Some(password) = &address.password {
        let login = [&b"AUTH"[..], &address.user, password];
        let login = Vec::from_iter(login.into_iter().filter(|it| !it.is_empty()));
        // A Sentinel often has no password, although its primary has.
        if let SourceReply::Error(why) = exchange(stream, &[login])?.remove(0)
            && !why.contains("without any password configured")
        {
            // A server that does not know the command would quote the password in its error.
            let code = why.split(' ').next().unwrap_or_default();
            return Err(io::Error::other(format!("it refuses the login with {code}")));
        }
    }
    Ok(())
}

/// Opens a connection, and also returns its socket. With TLS, the server's certificate must have this name.
fn open(location: &Location, name: &str) -> io::Result<(Stream, TcpStream)> {
    let socket = dial(location)?;
    socket.set_nodelay(true)?;
    socket.set_write_timeout(Some(SILENCE_MAX))?;
    socket.set_read_timeout(Some(location.handshake_timeout()))?;
    let same_socket = socket.try_clone()?;
    let mut stream: Box<dyn BlockingStream> = match location.address.uses_tls {
        true => connect_to_foreign_server(socket, name)?,
        false => Box::new(socket),
    };
    // This does the handshake.
    stream.flush().map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => location.missed(DialStep::Tls),
        _ => error,
    })?;
    Ok((BufReader::with_capacity(64 << 10, stream), same_socket))
}

fn exchange<A: AsRef<[u8]>>(
    stream: &mut Stream,
    commands: &[Vec<A>],
) -> io::Result<Vec<SourceReply>> {
    let mut out = Vec::new();
    commands.iter().for_each(|command| write_command(&mut out, command));
    let socket = stream.get_mut();
    socket.write_all(&out).and_then(|()| socket.flush()).map_err(explained)?;
    commands.iter().map(|_| SourceReply::read(stream).map_err(explained)).collect()
}

fn explained(error: io::Error) -> io::Error {
    match error.kind() {
        kind @ io::ErrorKind::WouldBlock => {
            io::Error::new(kind, "it has not answered for a minute")
        }
        _ => error,
    }
}

fn is_disconnected(error: &io::Error) -> bool {
    use io::ErrorKind::{
        BrokenPipe, ConnectionAborted, ConnectionRefused, ConnectionReset, UnexpectedEof,
    };
    [UnexpectedEof, BrokenPipe, ConnectionReset, ConnectionAborted, ConnectionRefused]
        .contains(&error.kind())
}

/// Whether a server's certificate is valid, but for other names.
pub(super) fn is_wrong_name(error: &io::Error) -> bool {
    error.to_string().contains("not valid for name")
}

fn accepted(command: &str, reply: SourceReply) -> io::Result<SourceReply> {
    match reply {
        SourceReply::Error(why) => {
            Err(io::Error::other(format!("it refuses {command}: {}", why.escape_debug())))
        }
        reply => Ok(reply),
    }
}

fn run_id(stream: &mut Stream) -> io::Result<Option<String>> {
    let reply = exchange(stream, &[vec!["INFO", "server"]])?.remove(0);
    Ok(info_fields(&reply).and_then(|mut fields| fields.remove("run_id")))
}

/// The fields in a reply to `INFO`; `None` if it is an error.
pub(super) fn info_fields(reply: &SourceReply) -> Option<BTreeMap<String, String>> {
    let field = |line: &str| line.split_once(':').map(|(a, b)| (a.to_owned(), b.to_owned()));
    reply.text().map(|it| String::from_utf8_lossy(it).lines().filter_map(field).collect())
}

fn dial(location: &Location) -> io::Result<TcpStream> {
    let limit = location.timeout.unwrap_or(CONNECT_TIMEOUT);
    let deadline = DialDeadline::after(limit);
    // The port follows the last colon, so an IPv6 address needs no brackets.
    let endpoint = format!("{}:{}", location.address.host, location.address.port);
    let addrs = rt::block_on(deadline.resolve(&endpoint)).map_err(|it| io::Error::other(it.why))?;
    let mut dialled = Err(io::Error::other("its name has no address"));
    for candidate in addrs {
        dialled = dialled.or_else(|_| TcpStream::connect_timeout(&candidate, limit));
    }
    // The kind decides whether the import reconnects.
    dialled.map_err(|error| io::Error::new(error.kind(), deadline.error(DialStep::Tcp, &error).why))
}
