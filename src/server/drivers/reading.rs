//! Reads the connections of clients as far as the fair queue and the time of the round allow.
//!
//! Invariant: a connection that is left unread is in the queue, postponed or scheduled, because
//! its socket may report no further event. Lanes are always read. Not here: the limits of one connection
//! (`in_flight.rs`, `redis_client.rs`), and refusing requests (`load_shedding.rs`).

use super::connection::Role;
use super::driver::Driver;
use super::load_shedding::NATIVE_WAIT_MAX;
use super::overload::Allowance;
use super::turn::Turn;
use crate::server::metrics::turns::Work;

impl Driver {
    /// Begins a round, and reads the connections that earlier rounds have had no time for.
    pub(super) fn begin_turns(&mut self) {
        let mailbox = &self.context.drivers[usize::from(self.context.number)];
        self.turns.queue.tick(self.now.elapsed, || mailbox.round_trip() + self.log.fsync_delay());
        let is_shedding = self.shard.is_overloaded();
        let was_shedding = std::mem::replace(&mut self.sockets.overloaded, is_shedding);
        self.turns.was_round_used_up = self.turns.round.was_over();
        self.turns.round = Turn::of_round();
        if is_shedding && !was_shedding {
            // From now on the excess requests of native clients are refused instead.
            self.turns.queue.release(|at| {
                let connection = self.sockets.connections.get_mut(at);
                let is_native = connection.is_some_and(|it| matches!(it.role, Role::Client(_)));
                if is_native {
                    self.sockets.schedule_read(at);
                }
                is_native
            });
        }
        while let Some(&at) = self.turns.postponed.front()
            && !self.turns.round.is_over()
        {
            self.turns.postponed.pop_front();
            self.turns.is_postponed.remove(&at);
            self.read_or_defer(at, true);
        }
    }

    /// Reads a connection that may have input, unless it must wait for its turn. `until_empty` is as in
    /// [`Driver::on_readable`].
    pub(super) fn read_or_defer(&mut self, at: usize, until_empty: bool) {
        let is_native = match self.sockets.connections.get_mut(at).map(|it| &it.role) {
            None => return,
            Some(Role::Lane(_)) => {
                self.turn_meter.switch_to(Work::Members);
                self.on_readable(at, until_empty);
                return self.turn_meter.switch_to(Work::Clients);
            }
            Some(Role::Client(_)) => true,
            Some(Role::Redis(_)) => false,
        };
        if self.turns.queue.is_waiting(at) || self.turns.is_postponed.contains(&at) {
            return;
        }
        if !self.turns.round.was_over() && !self.turns.round.is_over() {
            self.count_in_flight(at);
            let allowance = self.turns.queue.allowance(at);
            self.serve(at, allowance, until_empty);
        } else if self.turns.queue.is_heavy(at) && !(is_native && self.sockets.overloaded) {
            self.turns.queue.enqueue(at);
        } else {
            self.turns.is_postponed.insert(at);
            self.turns.postponed.push_back(at);
        }
    }

    /// Gives turns to the clients in the queue, while there is room and time.
    pub(super) fn serve_waiting_clients(&mut self) {
        if self.turns.queue.len() == 0 {
            return;
        }
        let mut time = self.turns.round.rest();
        // A client that joins the queue again waits for the next round.
        for _ in 0..self.turns.queue.len() {
            if time.is_over() {
                return;
            }
            let Some(turn) = self.turns.queue.next_turn() else { return };
            let connection = self.sockets.connections.get_mut(turn.at);
            let is_native = connection.is_some_and(|it| matches!(it.role, Role::Client(_)));
            self.sockets.has_unread_requests |=
                is_native && turn.waited >= NATIVE_WAIT_MAX * self.context.timeout_factor;
            // Only if it can reach its own limit does a backlog of large requests show.
            let commands = if is_native { usize::MAX } else { turn.commands };
            self.serve(turn.at, Allowance { commands, is_within_limit: true }, true);
        }
    }

    /// Lets a client begin the commands of its allowance. If it has more, it joins the queue.
    fn serve(&mut self, at: usize, allowance: Allowance, until_empty: bool) {
        self.turns.allowance = allowance.commands;
        self.turns.is_within_limit = allowance.is_within_limit;
        self.turns.was_denied = false;
        self.on_readable(at, until_empty);
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let was_denied = self.turns.was_denied;
        let has_more = was_denied || connection.stalled || connection.read_scheduled;
        let was_refused = self.sockets.overloaded && matches!(connection.role, Role::Client(_));
        self.count_in_flight(at);
        let begun = allowance.commands - self.turns.allowance;
        self.turns.queue.on_served(at, begun, has_more && !was_refused);
        self.turns.was_at_limit |= was_denied && self.turns.queue.is_contended_for(at);
        if was_denied && !was_refused {
            self.turns.queue.enqueue(at);
        }
    }

    /// Tells the queue how many commands a client has in flight. Those that wait for a change take no
    /// capacity, and are left out.
    #[inline]
    pub(super) fn count_in_flight(&mut self, at: usize) {
        let in_flight = match self.sockets.connections.get_mut(at).map(|it| &it.role) {
            Some(Role::Client(requests)) => requests.active(),
            Some(Role::Redis(redis)) if redis.in_flight.has_waits() => redis.in_flight.active(),
            // A transaction names no keys, and shows in its requests.
            Some(Role::Redis(redis)) => {
                redis.session.weight_in_flight().max(redis.in_flight.len() + redis.queued.len())
            }
            Some(Role::Lane(_)) | None => return,
        };
        self.turns.queue.set_in_flight(at, in_flight);
    }

    /// Counts the replies of this round. For a native client that is cheaper here than for each reply.
    pub(super) fn count_replies(&mut self) {
        for index in 0..self.sockets.dirty().len() {
            self.count_in_flight(self.sockets.dirty()[index]);
        }
    }
}
