//! The Redis front of a driver: bytes to commands, commands to requests, answers to replies.
//!
//! A command's requests are routed like those of any client. They are queued until the shard has
//! finished its step, because an answer may cause the next request, and steps must not nest.
//! Each client's queue is served for one turn at a time, and the limit on memory is checked after
//! every step.
//!
//! Invariant: each request is answered once. Not here: the commands (`resp`), and those that travel in
//! batches instead of as requests (`redis_batches.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringdove_core::shard::event::Origin;
use ringdove_io::security::TokenError;
use ringdove_protocol::wire::{FailureReason, Response, SideEffect};
use ringdove_resp::{
    Arguments, Change, ClientRecord, Login, NodeStats, Observer, Parsed, ProtocolError, Request,
    Session, Settings,
};

use super::connection::Connection;
use super::driver::Driver;
use super::frames::MAX_READS_PER_ROUND;
use super::in_flight::{InFlight, RequestKey};
use super::redis_broker::broker;
use super::redis_client::ReadAhead;
use super::turn::Turn;
use crate::server::auth::access::{Access, audit};
use crate::server::memory::client_buffers::limit_reply;
use crate::server::memory::process;
use crate::server::metrics::counters::Counters;
use crate::server::network::listen::canonical;
use crate::server::queues::inbox::NewClient;
use crate::server::requests::validation::validate;
use crate::server::state::driver_context::DriverContext;

/// The capacity for requests that an idle client keeps allocated.
const IDLE_QUEUE_CAPACITY: usize = 4;
/// The longest command of a client that has not logged in yet.
const MAX_UNAUTHENTICATED_COMMAND_BYTES: usize = 4 * 1024;

/// The node's statistics, as Redis clients see them.
fn node_stats(context: &DriverContext, uptime: Duration) -> NodeStats {
    let sum = |count: fn(&Counters) -> u64| -> u64 {
        context.drivers.iter().map(|driver| count(driver.counters())).sum()
    };
    NodeStats {
        uptime,
        memory: process::measure().resident,
        clients: context.clients.load(Ordering::Relaxed) as u64,
        clients_max: context.admission.limits.clients as u64,
        refused_clients: context.admission.refused(),
        connections: sum(|counters| counters.clients_let_in.get()),
        commands: sum(|counters| counters.client_frames.get()),
        bytes_in: sum(|counters| counters.bytes_in.get()),
        bytes_out: sum(|counters| counters.bytes_out.get()),
        expired_keys: context.drivers.iter().map(|driver| driver.stats().expired_keys).sum(),
    }
}

/// Why a client's commands have stopped running.
#[derive(Debug, Clone, Copy)]
enum Pause {
    /// The next command is incomplete, and has at least this many bytes.
    NeedsInput(usize),
    /// The connection accepts no commands now.
    Busy,
    /// The client has used up its time in this round.
    TurnOver,
    /// The client has used up its allowance of commands, and waits for its next turn.
    Denied,
}

impl Driver {
    /// Adds the connection of a new Redis client.
    pub(in crate::server) fn on_redis(&mut self, client: NewClient, id: u64) {
        let must = client.access.is_unauthenticated();
        let login = if must { Login::Needed } else { Login::NotNeeded };
        let settings = Settings {
            login,
            scripts: self.context.scripts.clone(),
            is_non_atomic: self.context.non_atomic,
            ..Settings::new(id, rand::random())
        };
        let broker = broker(&client.access, &self.context);
        let mut connection = Connection::redis(client, settings);
        let addresses = [connection.socket.peer_addr(), connection.socket.local_addr()];
        let addresses =
            addresses.map(|it| it.map_or_else(|_| String::new(), |it| canonical(it).to_string()));
        let record = Arc::new(ClientRecord::new(id, addresses, self.now.wall_ms));
        if let Some((redis, _)) = connection.as_redis() {
            let counts = Arc::clone(&self.activity().commands);
            redis.session.set_topology(self.topology.clone());
            redis.session.set_broker(broker);
            redis.session.set_observer(Observer::new(counts, Arc::clone(&record)));
        }
        let Some(at) = self.add_if_authorised(connection) else { return };
        self.activity().redis_clients().insert(self.sockets.connections.id(at), record);
        if must {
            self.sockets.expect_login(at, self.now.elapsed, self.context.timeout_factor);
        }
    }

    /// Changes a client's rights if the command logs in or out.
    fn change_login(&mut self, at: usize, arguments: &Arguments) {
        let Some(change) = Change::of(arguments) else { return };
        let secrets = &self.context.secrets;
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let is_refused = connection.as_redis().is_some_and(|(it, _)| it.session.refuses(arguments));
        if is_refused || matches!(connection.access, Access::Unrestricted) {
            return;
        }
        let granted = match change {
            Change::LogOut => Ok((Access::Unauthenticated, Login::Needed)),
            Change::LogIn(token) => secrets
                .grant(&String::from_utf8_lossy(token), self.now.wall_ms)
                .map(|access| (access, Login::Done)),
        };
        // After a wrong token the client also loses the rights that it had before.
        let refused = |why: TokenError| (Access::Unauthenticated, Login::Refused(why.to_string()));
        let (access, login) = granted.unwrap_or_else(refused);
        let (expiry_ms, broker) = (access.expiry_ms(), broker(&access, &self.context));
        connection.access = access;
        if let Some((redis, _)) = connection.as_redis() {
            redis.session.set_login(login);
            redis.session.set_token_expiry(expiry_ms);
            redis.session.set_broker(broker);
        }
    }

    /// Runs the commands that a client has sent, and reads more: until a short read or, with
    /// `until_empty`, until a read finds nothing. In both cases the number of reads is limited.
    pub(in crate::server) fn read_commands(&mut self, at: usize, until_empty: bool) {
        let mut more = true;
        let mut turn = Turn::default();
        for reads in 0.. {
            let most = match self.run_commands(at, &mut turn) {
                Pause::NeedsInput(needed) => self.turns.read_size(needed),
                Pause::Busy => usize::MAX,
                Pause::TurnOver => {
                    self.sockets.schedule_read(at);
                    break;
                }
                Pause::Denied => {
                    self.turns.deny();
                    break;
                }
            };
            if !self.wants_input(at) || !more {
                break;
            }
            if reads == MAX_READS_PER_ROUND {
                self.sockets.schedule_read(at);
                break;
            }
            let Some(limit) = self.read_limit(at) else { break };
            let Some(connection) = self.sockets.connections.get_mut(at) else { return };
            let buffer = &mut self.buffer[..most.min(limit)];
            match connection.receive_commands(buffer, until_empty, &self.context.counters) {
                Ok(has_more) => more = has_more,
                Err(error) => return self.close(at, &error.to_string()),
            }
            self.install_waiting_view();
        }
        self.sockets.account_memory(at);
    }

    /// Ends the waits of a Redis client that has closed its side, even if some of its commands
    /// are still unread.
    pub(in crate::server) fn on_redis_hangup(&mut self, at: usize) {
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let Some((redis, _)) = connection.as_redis() else { return };
        redis.session.note_hangup();
        self.end_waits_of(at);
    }

    /// Whether to read from the socket, now that all commands that can run have begun. Also closes
    /// the connection if its session has ended.
    fn wants_input(&mut self, at: usize) -> bool {
        let (pressure, now) = (self.sockets.pressure(), self.now.elapsed);
        let Some(connection) = self.sockets.connections.get_mut(at) else { return false };
        let (takes, unsent) = (connection.accepts_commands(pressure), connection.unsent());
        let (is_backed_up, is_unauthenticated) =
            (connection.is_backed_up(pressure), connection.access.is_unauthenticated());
        let was_closing = connection.closing;
        connection.stalled = !takes && !was_closing;
        let Some((redis, _)) = connection.as_redis() else { return false };
        let ended = redis.input.ended;
        if takes && ended {
            // The client may have only half-closed, as `nc -N` does, so it still gets all its
            // replies.
            redis.session.finish();
            self.end_waits_of(at);
            return self.wants_input(at);
        }
        if redis.session.is_closing() {
            // Input is read and discarded, or a client that is still sending would never get to
            // read its last replies.
            redis.input.discard();
            if unsent == 0 && !was_closing {
                self.sockets.close_after_replies(at, now);
            } else if ended && connection.lingers {
                self.close(at, "the other end closed it");
            }
            return !ended;
        }
        if redis.watches_for_hangup() {
            return true;
        }
        if ended || !is_backed_up {
            redis.reset_read_ahead();
            return takes;
        }
        match redis.read_ahead(now, unsent) {
            // Reading ahead takes memory, which a client without a token does not get.
            ReadAhead::Now if is_unauthenticated => self.close(at, "it neither logs in nor reads"),
            ReadAhead::Now => return true,
            ReadAhead::At(due) => self.sockets.read_at(at, due),
            ReadAhead::Later => {}
        }
        false
    }

    /// Runs the complete commands in the input, as many as may be in flight.
    fn run_commands(&mut self, at: usize, turn: &mut Turn) -> Pause {
        loop {
            let pressure = self.sockets.pressure();
            let Some(connection) = self.sockets.connections.get_mut(at) else { return Pause::Busy };
            if !connection.accepts_commands(pressure) {
                return Pause::Busy;
            }
            let most = if connection.access.is_unauthenticated() {
                MAX_UNAUTHENTICATED_COMMAND_BYTES
            } else {
                usize::MAX
            };
            let Some((redis, _)) = connection.as_redis() else { return Pause::Busy };
            // A light command that has partly been parsed is finished, so that an upload needs no turns.
            let has_next = redis.deferred.is_some() || !redis.input.next_commands().is_empty();
            if has_next && self.turns.allowance() == 0 || !self.turns.admits(redis.weight_of_next())
            {
                return Pause::Denied;
            }
            if let Some((arguments, _)) = redis.deferred.take() {
                self.run_command(at, arguments);
                if self.continue_commands(at, turn) {
                    return Pause::TurnOver;
                }
                continue;
            }
            if self.batch_commands(at) {
                // A batch that became full has run.
                if !self.batches.has_unsent() && turn.is_over() {
                    return Pause::TurnOver;
                }
                continue;
            }
            let connection = self.sockets.connections.get_mut(at);
            let Some((redis, out)) = connection.and_then(Connection::as_redis) else {
                return Pause::Busy;
            };
            match redis.input.parse() {
                Ok(Parsed::Command(arguments, len)) if redis.session.must_wait(&arguments) => {
                    redis.deferred = Some((arguments, len));
                }
                Ok(Parsed::Command(arguments, _)) => {
                    self.run_command(at, arguments);
                    if self.continue_commands(at, turn) {
                        return Pause::TurnOver;
                    }
                }
                Ok(Parsed::Needs(needs)) if needs > most => {
                    let words =
                        "unauthenticated bulk length: log in before you send a long command";
                    let error = ProtocolError(words.to_owned());
                    redis.session.end(&error, out);
                    self.replied(at);
                    return Pause::Busy;
                }
                Ok(Parsed::Needs(needs)) => return Pause::NeedsInput(needs),
                Err(error) => {
                    redis.session.end(&error, out);
                    self.context.counters.clients_refused.increment();
                    self.replied(at);
                    return Pause::Busy;
                }
            }
        }
    }

    fn run_command(&mut self, at: usize, arguments: Arguments) {
        self.turns.spend(Session::weight_of(arguments.len()));
        self.change_login(at, &arguments);
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let Some((redis, out)) = connection.as_redis() else { return };
        if NodeStats::are_asked_for(&arguments) {
            redis.session.set_node_stats(node_stats(&self.context, self.now.elapsed));
        }
        redis.session.set_view(self.shard.view());
        let mut requests = std::mem::take(&mut self.redis_requests);
        redis.session.set_clock(self.now_micros);
        redis.session.command(arguments, self.now.wall_ms, &mut requests, out);
        self.context.counters.client_frames.add_single_writer(1);
        self.after_session_step(at, requests);
    }

    /// Queues the requests that a step of a session has made, and schedules its other effects.
    pub(super) fn after_session_step(&mut self, at: usize, requests: Vec<Request>) {
        self.after_session_step_without_write(at, requests);
        self.send_new_scripts();
        self.sockets.mark_dirty(at);
    }

    /// Like [`Driver::after_session_step`], if a later step will have the replies written.
    pub(super) fn after_session_step_without_write(
        &mut self,
        at: usize,
        mut requests: Vec<Request>,
    ) {
        let id = self.sockets.connections.id(at);
        let connection = self.sockets.connections.get_mut(at);
        let Some((redis, _)) = connection.and_then(Connection::as_redis) else { return };
        redis.queued.extend(requests.drain(..));
        self.redis_requests = requests;
        if redis.has_work() && !std::mem::replace(&mut redis.is_scheduled, true) {
            self.scheduled_redis_clients.push_back(id);
        }
        if redis.session.uses_channels() {
            self.serve_channels(at);
        }
        self.count_in_flight(at);
        self.account_replies(at);
        self.report_drained();
    }

    /// Gives a turn to each client whose commands can go on, while the round has time.
    pub(in crate::server) fn continue_redis_clients(&mut self) {
        if self.scheduled_redis_clients.is_empty() {
            return;
        }
        let mut round = self.turns.round.rest();
        for _ in 0..self.scheduled_redis_clients.len() {
            if round.is_over() {
                return;
            }
            let Some(id) = self.scheduled_redis_clients.pop_front() else { return };
            let Some(at) = self.sockets.connections.index_of(id) else { continue };
            self.continue_commands(at, &mut Turn::default());
            let connection = self.sockets.connections.get_mut(at);
            let Some((redis, _)) = connection.and_then(Connection::as_redis) else { continue };
            redis.is_scheduled = redis.has_work();
            if redis.is_scheduled {
                self.scheduled_redis_clients.push_back(id);
            } else if !redis.session.has_commands() {
                redis.queued.shrink_to(IDLE_QUEUE_CAPACITY);
            }
        }
    }

    /// Dispatches a client's queued requests, including those that result from immediate answers,
    /// and resumes its commands that have yielded. Returns whether the turn is over.
    fn continue_commands(&mut self, at: usize, turn: &mut Turn) -> bool {
        loop {
            self.evict_largest_clients();
            if turn.is_over() {
                return true;
            }
            let connection = self.sockets.connections.get_mut(at);
            let Some((redis, out)) = connection.and_then(Connection::as_redis) else {
                return false;
            };
            if let Some(request) = redis.queued.pop_front() {
                self.dispatch_redis_request(at, request);
            } else if redis.session.has_yielded() {
                let mut requests = std::mem::take(&mut self.redis_requests);
                redis.session.set_clock(self.now_micros);
                redis.session.resume(self.now.wall_ms, &mut requests, out);
                self.after_session_step(at, requests);
            } else {
                return false;
            }
        }
    }

    fn dispatch_redis_request(&mut self, at: usize, numbered: Request) {
        let (request, mut message) = numbered;
        let connection = self.sockets.connections.id(at);
        let Some(it) = self.sockets.connections.get_mut(at) else { return };
        it.access.limit_wait(&mut message, self.now.wall_ms);
        limit_reply(&mut message, 0);
        let spec = message.spec();
        let allowed = it.access.check(&spec, self.now.wall_ms);
        if allowed.is_ok() && spec.effect == SideEffect::Ring {
            audit(&it.access, || it.socket.peer_addr().ok(), &message);
        }
        let Some((redis, _)) = it.as_redis() else { return };
        let entry = InFlight {
            bytes: spec.bytes,
            kind: spec.label,
            at: self.now.elapsed,
            key: RequestKey::default(),
        };
        assert!(redis.in_flight.begin(request, entry), "a session numbers its requests");
        if redis.input.ended {
            message.limit_wait(0);
        }
        redis.in_flight.repeatable.keep(request, &message);
        if message.wait_ms().is_some() {
            // The node reads ahead from now on.
            self.sockets.resume(at);
        }
        let origin = Origin { driver: self.context.number, connection, request };
        if self.stopping {
            return self.fail(origin, FailureReason::Stopping);
        }
        if let Err(denied) = allowed {
            return self.fail(origin, FailureReason::Forbidden(denied));
        }
        self.sample(&message);
        match validate(request, message) {
            Ok(destination) => self.dispatch(origin, destination),
            Err(reason) => {
                self.fail(origin, reason);
            }
        }
    }

    /// Handles the answer to a request. It may complete a reply, or cause the next request.
    pub(in crate::server) fn redis_answer(&mut self, at: usize, request: u64, answer: Response) {
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let Some((redis, out)) = connection.as_redis() else { return };
        let Some(entry) = redis.in_flight.end(request) else { return };
        let took = self.now.elapsed.saturating_sub(entry.at);
        let timings = self.context.drivers[usize::from(self.context.number)].redis_timings();
        timings.record(entry.kind, answer.spec().outcome, took);
        let mut requests = std::mem::take(&mut self.redis_requests);
        redis.session.set_clock(self.now_micros);
        redis.session.answer(request, answer, self.now.wall_ms, &mut requests, out);
        self.after_session_step(at, requests);
    }

    /// Schedules the writing of replies, and resumes reading if the connection has room again.
    pub(in crate::server) fn replied(&mut self, at: usize) {
        self.sockets.mark_dirty(at);
        self.account_replies(at);
    }

    fn account_replies(&mut self, at: usize) {
        self.sockets.account_memory(at);
        self.sockets.account_expected_replies(at);
        self.context.counters.frames_out.add_single_writer(1);
        self.sockets.resume(at);
    }
}
