//! Divides the limit on commands in flight among the clients of a driver.
//!
//! While there is room, a client begins what it has sent. Otherwise it joins a queue, and the clients in
//! the queue get turns in the order of their arrival. Three rules protect clients from each other:
//!
//! - The first command that a client has in flight is not counted, and need not wait. So a client that
//!   awaits each reply is always served. A command with many arguments counts as a pipeline of small ones.
//! - Short pipelines have a small reserve of their own, like the sparse flows of FQ-CoDel (RFC 8290).
//! - Commands that take several times the target delay are *overdue*: they wait for a node that is slow
//!   or dead. They no longer count against the limit, but hold back the clients whose own commands have
//!   been overdue. Those would only lengthen the queue at that node. If it has stopped answering, they
//!   go on with single commands, until one is answered in time.
//!
//! Clients are known by the index of their connection. Not here: the size of the limit (`limit`).

use std::collections::VecDeque;
use std::time::Duration;

use super::limit::ConcurrencyLimit;

/// The fewest commands of a turn, unless the limit is very low. They share one read and one write of the socket.
const TURN_COMMANDS_MIN: usize = 64;
/// The longest pipeline that counts as short.
const SHORT_PIPELINE: usize = 16;
/// The most commands of short pipelines that may be in flight beyond the limit, and the most overdue ones.
const MARGIN_MAX: usize = 256;
/// The length of a period, in multiples of the target delay. A command is overdue after one to two periods.
const TARGETS_PER_PERIOD: u32 = 4;

/// What a client's commands count against.
#[derive(Debug, Clone, Copy, Default)]
enum Pool {
    #[default]
    Limit,
    Reserve,
}

#[derive(Debug, Clone, Copy, Default)]
struct Client {
    in_flight: usize,
    /// Where those commands are counted, and the period in which the last of them began.
    pool: Pool,
    period: u64,
    /// Where its next commands will be counted.
    next_pool: Pool,
    /// How many commands it has begun since the driver last found no more in its socket.
    streak: usize,
    /// Whether its last reply came before the command was overdue.
    was_answered_in_time: bool,
    is_waiting: bool,
}

impl Client {
    fn counted(&self) -> usize {
        self.in_flight.saturating_sub(1)
    }
}

/// A client in the queue.
#[derive(Debug, Clone, Copy)]
struct Waiter {
    at: usize,
    since: Duration,
}

/// What a client may begin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::server::drivers) struct Allowance {
    pub(in crate::server::drivers) commands: usize,
    /// Whether the limit has room, so that the last command may have any weight.
    pub(in crate::server::drivers) is_within_limit: bool,
}

/// The turn of a client that has waited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server::drivers) struct ClientTurn {
    pub(in crate::server::drivers) at: usize,
    /// How many commands it may begin.
    pub(in crate::server::drivers) commands: usize,
    pub(in crate::server::drivers) waited: Duration,
}

/// The commands in flight of a driver's clients, and the clients that wait.
#[derive(Debug)]
pub(in crate::server::drivers) struct FairQueue {
    limit: ConcurrencyLimit,
    clients: Vec<Client>,
    waiting: VecDeque<Waiter>,
    /// The counted commands of all clients.
    total: usize,
    /// For each pool, those of the current period and those of the one before.
    by_age: [[usize; 2]; 2],
    period: u64,
    period_ends: Duration,
    /// The period in which an overdue command was last answered.
    late_answer_period: u64,
    now: Duration,
}

impl FairQueue {
    pub(super) fn new(limit: ConcurrencyLimit) -> Self {
        FairQueue {
            limit,
            clients: Vec::new(),
            waiting: VecDeque::new(),
            total: 0,
            by_age: [[0; 2]; 2],
            period: 0,
            period_ends: Duration::ZERO,
            late_answer_period: 0,
            now: Duration::ZERO,
        }
    }

    /// Advances the time. `step` gives the time of one round trip and one fsync.
    pub(in crate::server::drivers) fn tick(
        &mut self,
        now: Duration,
        step: impl FnOnce() -> Duration,
    ) {
        self.now = now;
        if self.limit.is_update_due(now) {
            if !self.waiting.is_empty() {
                self.limit.on_reached();
            }
            self.limit.update(now, step());
        }
        if now >= self.period_ends {
            self.period += 1;
            self.period_ends = now + self.limit.target() * TARGETS_PER_PERIOD;
            self.by_age = self.by_age.map(|[current, _]| [0, current]);
        }
    }

    /// When a waiting client may get its turn although no command completes.
    pub(in crate::server::drivers) fn next_deadline(&self) -> Option<Duration> {
        (self.total > 0 || !self.waiting.is_empty()).then_some(self.period_ends)
    }

    /// Records how many commands a client has in flight.
    #[inline]
    pub(in crate::server::drivers) fn set_in_flight(&mut self, at: usize, in_flight: usize) {
        let before = *self.client_mut(at);
        if before.in_flight == in_flight {
            return;
        }
        let mut client = Client { in_flight, ..before };
        if in_flight > before.in_flight {
            client.pool = client.next_pool;
            client.period = self.period;
        } else {
            client.was_answered_in_time = !self.is_overdue(&before);
            if !client.was_answered_in_time {
                self.late_answer_period = self.period;
            }
            self.limit.on_completed(before.in_flight - in_flight);
        }
        if let Some(count) = self.count_of(&before) {
            *count -= before.counted();
        }
        if let Some(count) = self.count_of(&client) {
            *count += client.counted();
        }
        self.total = self.total - before.counted() + client.counted();
        self.clients[at] = client;
    }

    /// Forgets a client whose connection is closed.
    pub(in crate::server::drivers) fn remove(&mut self, at: usize) {
        // Its commands still run, so they stay in their pool until they are overdue.
        let client = std::mem::take(self.client_mut(at));
        self.total -= client.counted();
        if client.is_waiting {
            self.waiting.retain(|waiter| waiter.at != at);
        }
    }

    /// What a client that is not in the queue may begin now.
    pub(in crate::server::drivers) fn allowance(&mut self, at: usize) -> Allowance {
        let client = *self.client_mut(at);
        if self.has_room() && self.may_go_on(&client) && !self.has_turn() {
            self.clients[at].next_pool = Pool::Limit;
            let commands = (self.limit.current() - self.recent(Pool::Limit)).max(SHORT_PIPELINE);
            return Allowance { commands, is_within_limit: true };
        }
        self.limit.on_reached();
        let begun = client.streak.max(client.in_flight);
        if begun < SHORT_PIPELINE
            && self.recent(Pool::Reserve) < self.margin()
            && self.may_go_on(&client)
        {
            self.clients[at].next_pool = Pool::Reserve;
            return Allowance { commands: SHORT_PIPELINE - begun, is_within_limit: false };
        }
        Allowance { commands: usize::from(begun == 0), is_within_limit: false }
    }

    /// Records that a client has begun commands, and whether it has sent more.
    pub(in crate::server::drivers) fn on_served(
        &mut self,
        at: usize,
        commands: usize,
        has_more: bool,
    ) {
        let client = self.client_mut(at);
        client.streak = if has_more { client.streak.saturating_add(commands) } else { 0 };
    }

    /// Whether a client is in the middle of a long pipeline.
    pub(in crate::server::drivers) fn is_heavy(&self, at: usize) -> bool {
        self.clients.get(at).is_some_and(|client| client.streak >= SHORT_PIPELINE)
    }

    pub(in crate::server::drivers) fn is_waiting(&self, at: usize) -> bool {
        self.clients.get(at).is_some_and(|client| client.is_waiting)
    }

    /// The number of clients in the queue.
    pub(in crate::server::drivers) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether some client could not begin a command for lack of room.
    pub(in crate::server::drivers) fn is_at_limit(&self) -> bool {
        !self.has_room() || self.overdue() >= self.margin()
    }

    /// Whether the limit is reached, and this client is not the only one that wants it.
    pub(in crate::server::drivers) fn is_contended_for(&self, at: usize) -> bool {
        self.is_at_limit() && (self.total > self.clients[at].counted() || !self.waiting.is_empty())
    }

    /// Puts a client at the end of the queue.
    pub(in crate::server::drivers) fn enqueue(&mut self, at: usize) {
        if !std::mem::replace(&mut self.client_mut(at).is_waiting, true) {
            self.waiting.push_back(Waiter { at, since: self.now });
        }
    }

    /// Takes the clients out of the queue for which `releases` returns `true`.
    pub(in crate::server::drivers) fn release(&mut self, mut releases: impl FnMut(usize) -> bool) {
        self.waiting.retain(|waiter| {
            let stays = !releases(waiter.at);
            self.clients[waiter.at].is_waiting = stays;
            stays
        });
    }

    /// Whether [`FairQueue::next_turn`] has one.
    pub(in crate::server::drivers) fn has_turn(&self) -> bool {
        self.next_in_queue().is_some()
    }

    /// Takes the next client out of the queue, if there is room for its commands.
    pub(in crate::server::drivers) fn next_turn(&mut self) -> Option<ClientTurn> {
        let share = self.limit.current() / self.waiting.len().max(1);
        let Waiter { at, since } = self.waiting.remove(self.next_in_queue()?)?;
        self.clients[at].is_waiting = false;
        self.clients[at].next_pool = Pool::Limit;
        // A turn may exceed the room that is left. Otherwise the same clients could always get less.
        let full_turn = share.max(TURN_COMMANDS_MIN.min(self.margin()));
        let commands = if self.may_go_on(&self.clients[at]) { full_turn } else { 1 };
        Some(ClientTurn { at, commands, waited: self.now - since })
    }

    fn next_in_queue(&self) -> Option<usize> {
        if self.waiting.is_empty() || !self.has_room() {
            return None;
        }
        // Overdue commands that are not answered at all free no room until they time out.
        let are_stuck = self.late_answer_period + 1 < self.period;
        self.waiting.iter().position(|waiter| {
            let client = &self.clients[waiter.at];
            self.may_go_on(client) || are_stuck && client.in_flight == 0
        })
    }

    /// The size of the reserve, and how many overdue commands hold clients back.
    fn margin(&self) -> usize {
        (self.limit.current() / 2).min(MARGIN_MAX)
    }

    fn has_room(&self) -> bool {
        self.recent(Pool::Limit) < self.limit.current() && self.total < self.limit.most()
    }

    /// Whether overdue commands let this client begin more.
    fn may_go_on(&self, client: &Client) -> bool {
        self.overdue() < self.margin() || client.was_answered_in_time && !self.is_overdue(client)
    }

    fn is_overdue(&self, client: &Client) -> bool {
        client.in_flight > 0 && client.period + 1 < self.period
    }

    /// The commands in a pool that are not overdue.
    fn recent(&self, pool: Pool) -> usize {
        self.by_age[pool as usize].iter().sum()
    }

    fn overdue(&self) -> usize {
        self.total.saturating_sub(self.recent(Pool::Limit) + self.recent(Pool::Reserve))
    }

    /// The count that includes a client's commands, unless they are overdue.
    fn count_of(&mut self, client: &Client) -> Option<&mut usize> {
        self.by_age[client.pool as usize].get_mut((self.period - client.period) as usize)
    }

    #[inline]
    fn client_mut(&mut self, at: usize) -> &mut Client {
        if at >= self.clients.len() {
            self.clients.resize(at + 1, Client::default());
        }
        &mut self.clients[at]
    }
}

#[cfg(test)]
mod tests;
