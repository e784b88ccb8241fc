//! The Redis front of a driver: bytes to commands, commands to requests, answers to replies.
//!
//! A command's requests go the same way as those of any client. They are sent once the shard has finished its step,
//! because an answer may call for the next request.
//!
//! Invariant: each request is answered once. Not here: the commands (`resp`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::clients::{UNREAD, brings_values};
use super::connection::Connection;
use super::driver::Driver;
use super::under_way::Begun;
use crate::resp::{Arguments, Change, Figures, Login, Parsed, ProtocolError, Settings};
use crate::ring::Token;
use crate::security::TokenError;
use crate::server::channels::access::Access;
use crate::server::channels::inbox::{NewClient, frame_of};
use crate::server::channels::requests::{Unfit, checked};
use crate::server::channels::surroundings::Surroundings;
use crate::server::measures::memory;
use crate::server::measures::metrics::Counters;
use crate::server::measures::timings::{End, Kind};
use crate::shard::event::Origin;
use crate::storage::Disk;
use crate::wire::{Failure, FailureCode, Message};

/// Pipelined commands whose keys are fetched from memory together.
const COMMANDS_AHEAD: usize = 16;
/// The longest command of a client that has yet to log in.
const STRANGER_BYTES: usize = 4 * 1024;

/// What the node tells of itself.
fn figures(around: &Surroundings, uptime: Duration) -> Figures {
    let sum = |count: fn(&Counters) -> u64| -> u64 {
        around.drivers.iter().map(|driver| count(driver.counters())).sum()
    };
    Figures {
        uptime,
        memory: memory::of_process(),
        clients: around.clients.load(Ordering::Relaxed) as u64,
        connections: sum(|counters| counters.clients_let_in.get()),
        commands: sum(|counters| counters.client_frames.get()),
    }
}

impl<D: Disk> Driver<D> {
    /// A client has connected.
    pub(in crate::server) fn on_redis(&mut self, client: NewClient, id: u64) {
        let must = client.access.is_unknown();
        let login = if must { Login::Needed } else { Login::NotNeeded };
        let settings = Settings { login, ..Settings::new(id, rand::random()) };
        if let Some(at) = self.let_in(Connection::redis(client, settings))
            && must
        {
            self.sockets.expect_login(at, self.now.elapsed);
        }
    }

    /// Changes what a client may do, if this command asks for that.
    fn change_login(&mut self, at: usize, arguments: &Arguments) {
        let Some(change) = Change::of(arguments) else { return };
        let secrets = &self.around.secrets;
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        if matches!(connection.access, Access::Free) {
            return;
        }
        let granted = match change {
            Change::LogOut => Ok((Access::Unknown, Login::Needed)),
            Change::LogIn(token) => secrets
                .grant(&String::from_utf8_lossy(token), self.now.wall_ms)
                .map(|access| (access, Login::Done)),
        };
        // After a wrong token the client keeps none that it had.
        let refused = |why: TokenError| (Access::Unknown, Login::Refused(why.to_string()));
        let (access, login) = granted.unwrap_or_else(refused);
        connection.access = access;
        if let Some((redis, _)) = connection.as_redis() {
            redis.session.set_login(login);
        }
    }

    /// Takes the commands that are complete, as many as may be under way, and keeps the rest.
    pub(in crate::server) fn commands(&mut self, at: usize, mut bytes: &[u8]) {
        // The first command needs no preparation: it may be the only one, or make the others wait.
        let mut unprepared = bytes.len().saturating_sub(1);
        while !bytes.is_empty() {
            let (pressure, now_ms) = (self.sockets.pressure(), self.now.wall_ms);
            let id = self.sockets.connections.id(at);
            let Some(connection) = self.sockets.connections.get_mut(at) else { return };
            if connection.closing {
                return;
            }
            if connection.paused(pressure) {
                connection.stalled = true;
                return connection.keep(bytes);
            }
            let most = if connection.access.is_unknown() { STRANGER_BYTES } else { usize::MAX };
            let Some((redis, out)) = connection.as_redis() else { return };
            if bytes.len() <= unprepared {
                let mut tokens = [Token(0); COMMANDS_AHEAD];
                let (tokens, len) = redis.session.tokens_ahead(bytes, &mut tokens);
                self.shard.store().expect(tokens);
                unprepared = bytes.len() - len;
            }
            let (arguments, len) = match redis.parser.parse(bytes) {
                Ok(Parsed::Command(arguments, len)) => (arguments, len),
                Ok(Parsed::Needs(needs)) if needs > most => {
                    let error = ProtocolError("log in before you send a long command".to_owned());
                    redis.session.end(&error, out);
                    return self.replied(at);
                }
                Ok(Parsed::Needs(needs)) => {
                    redis.needs = needs;
                    return connection.keep(bytes);
                }
                Err(error) => {
                    redis.session.end(&error, out);
                    self.around.counters.clients_refused.one();
                    return self.replied(at);
                }
            };
            bytes = &bytes[len..];
            redis.needs = 0;
            self.change_login(at, &arguments);
            let Some(connection) = self.sockets.connections.get_mut(at) else { return };
            let Some((redis, out)) = connection.as_redis() else { return };
            if Figures::are_asked_for(&arguments) {
                redis.session.set_figures(figures(&self.around, self.now.elapsed));
            }
            let mut requests = Vec::new();
            redis.session.command(arguments, now_ms, &mut requests, out);
            self.around.counters.client_frames.raise(1);
            self.asked.extend(requests.into_iter().map(|request| (id, request)));
            self.replied(at);
            self.ask_for_redis();
        }
    }

    /// Sends the requests of commands, and those that follow from answers that come at once.
    pub(in crate::server) fn ask_for_redis(&mut self) {
        while let Some((connection, (request, message))) = self.asked.pop_front() {
            let Some(at) = self.sockets.connections.at(connection) else { continue };
            let Some(it) = self.sockets.connections.get_mut(at) else { continue };
            let allowed = it.access.check(&message, self.now.wall_ms);
            let Some((redis, _)) = it.as_redis() else { continue };
            let (bytes, kind) = (message_bytes(&message), Kind::of(&message));
            let begun = Begun { bytes, kind, at: self.now.elapsed };
            assert!(redis.waiting.begin(request, begun), "a session numbers its requests");
            let origin = Origin { driver: self.around.number, connection, request };
            if self.stopping {
                let words = "the node is stopping; ask another";
                self.fail(origin, Failure::new(FailureCode::NotReady, words));
                continue;
            }
            if let Err(denied) = allowed {
                self.fail(origin, denied.into());
                continue;
            }
            match checked(frame_of(request, message)) {
                Ok((frame, way)) => self.lead(origin, frame, way),
                Err(Unfit::Key(error)) => {
                    self.fail(origin, Failure::new(FailureCode::Refused, error.to_string()));
                }
                Err(Unfit::Message(kind)) => unreachable!("no command sends {kind}"),
            }
        }
    }

    /// The answer to a request. It may complete a reply, or call for the next request.
    pub(in crate::server) fn redis_answer(&mut self, at: usize, request: u64, answer: Message) {
        let id = self.sockets.connections.id(at);
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let overfull = connection.overfull() && brings_values(&answer);
        let Some((redis, out)) = connection.as_redis() else { return };
        let begun = redis.waiting.end(request).expect("a request has one answer");
        let took = self.now.elapsed.saturating_sub(begun.at);
        let timings = self.around.drivers[usize::from(self.around.number)].redis_timings();
        timings.count(begun.kind, End::of(&answer), took);
        if let Message::GetReply(reply) = &answer {
            let bytes = reply.values.iter().map(|(_, value)| value.bytes.len()).sum();
            redis.learn_answer(bytes);
        }
        let answer = if overfull {
            Message::Failure(Failure::new(FailureCode::Overloaded, UNREAD))
        } else {
            answer
        };
        let mut requests = Vec::new();
        redis.session.answer(request, answer, self.now.wall_ms, &mut requests, out);
        self.asked.extend(requests.into_iter().map(|request| (id, request)));
        self.replied(at);
        self.report_quiet();
    }

    /// Has replies written, and the connection read again or closed when it is time for that.
    pub(in crate::server) fn replied(&mut self, at: usize) {
        self.sockets.weigh(at);
        self.around.counters.frames_out.raise(1);
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let ends = connection.as_redis().is_some_and(|(redis, _)| redis.session.is_closing());
        if ends && !connection.closing {
            return self.sockets.dismiss(at, self.now.elapsed);
        }
        self.sockets.mark_dirty(at);
        self.sockets.resume(at);
    }
}

/// The memory that a request takes, roughly.
fn message_bytes(message: &Message) -> usize {
    match message {
        Message::Put(put) => put.key.as_bytes().len() + put.value.as_ref().map_or(0, |it| it.len()),
        Message::Get(get) => get.key.as_bytes().len(),
        _ => 0,
    }
}
