//! One client's part of the node's client buffers.

use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use super::{ClientBuffers, Grant, SMALL_CLIENT_BYTES, State, Waiting};

/// The memory of a client, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::server) struct Usage {
    /// Its state and its small buffers.
    pub(in crate::server) fixed: usize,
    /// Its requests and replies beyond those buffers, and the room that is reserved for them.
    pub(in crate::server) variable: usize,
}

/// Counts a client's memory until it is dropped, and holds its place in the queue.
#[derive(Debug)]
pub(in crate::server) struct Claim {
    buffers: Arc<ClientBuffers>,
    holding: Holding,
}

#[derive(Debug, Default)]
struct Holding {
    usage: Usage,
    /// The client's place in the queue, until it has collected its room.
    ticket: Option<u64>,
    has_overdraft: bool,
}

impl Claim {
    /// A claim to nothing.
    pub(in crate::server) fn new(buffers: &Arc<ClientBuffers>) -> Self {
        Claim { buffers: Arc::clone(buffers), holding: Holding::default() }
    }

    #[inline]
    pub(in crate::server) fn usage(&self) -> Usage {
        self.holding.usage
    }

    #[inline]
    pub(in crate::server) fn is_waiting(&self) -> bool {
        self.holding.ticket.is_some()
    }

    pub(in crate::server) fn has_overdraft(&self) -> bool {
        self.holding.has_overdraft
    }

    /// Counts this usage from now on, whether or not there is room for it.
    #[inline]
    pub(in crate::server) fn set(&mut self, usage: Usage) {
        if usage != self.holding.usage {
            self.change(usage);
        }
    }

    #[inline(never)]
    fn change(&mut self, usage: Usage) {
        let holding = &mut self.holding;
        self.buffers.update(|state| {
            holding.record(state, usage);
            holding.return_unneeded_overdraft(state);
        });
    }

    /// Raises the variable memory to `variable` if the pool has room. Returns whether it has.
    pub(in crate::server) fn try_grow(&mut self, variable: usize) -> bool {
        let holding = &mut self.holding;
        variable <= holding.usage.variable
            || self.buffers.update(|state| {
                let fits = state.fits(holding.wanted(variable));
                if fits {
                    holding.record(state, Usage { variable, ..holding.usage });
                }
                fits
            })
    }

    /// Like [`Claim::try_grow`], but uses the overdraft, and otherwise joins the queue. Call it
    /// again when the waker is woken.
    ///
    /// It is for room without which the client cannot go on. One that will release memory by itself
    /// must wait for that instead, or it would never return the overdraft.
    pub(in crate::server) fn grow_or_wait(
        &mut self,
        variable: usize,
        waker: impl FnOnce() -> Waker,
    ) -> bool {
        self.collect();
        if self.try_grow(variable) {
            return true;
        }
        let holding = &mut self.holding;
        if holding.has_overdraft {
            self.buffers.update(|state| holding.record(state, Usage { variable, ..holding.usage }));
            return true;
        }
        if holding.ticket.is_none() {
            let wanted = holding.wanted(variable);
            let waiting = Waiting { wanted, since: Instant::now(), waker: waker() };
            self.buffers.update(|state| {
                let ticket = state.next_ticket;
                state.next_ticket += 1;
                holding.set_ticket(state, Some(ticket));
                let queue =
                    if wanted.is_small { &mut state.small_queue } else { &mut state.large_queue };
                queue.insert(ticket, waiting);
            });
        }
        false
    }

    /// Adds the room that the client has waited for to its usage, if it has been granted.
    pub(in crate::server) fn collect(&mut self) {
        let holding = &mut self.holding;
        if holding.ticket.is_some() {
            self.buffers.update(|state| holding.collect(state));
        }
    }

    /// Leaves the queue, and gives up room that was granted and not collected.
    pub(in crate::server) fn cancel(&mut self) {
        let holding = &mut self.holding;
        let Some(ticket) = holding.ticket else { return };
        self.buffers.update(|state| {
            let usage = holding.usage;
            state.dequeue(ticket);
            holding.collect(state);
            holding.set_ticket(state, None);
            holding.record(state, usage);
            holding.return_unneeded_overdraft(state);
        });
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.cancel();
        self.set(Usage::default());
    }
}

impl Holding {
    fn wanted(&self, variable: usize) -> Grant {
        let bytes = variable - self.usage.variable;
        Grant { bytes, is_small: variable <= SMALL_CLIENT_BYTES, is_overdraft: false }
    }

    fn is_small(&self) -> bool {
        self.usage.variable <= SMALL_CLIENT_BYTES
    }

    /// The sum besides `State::variable` to which this client's variable memory belongs.
    fn subtotal<'a>(&self, state: &'a mut State) -> Option<&'a mut usize> {
        if self.is_small() {
            return Some(&mut state.small);
        }
        self.ticket.map(|_| &mut state.held_by_waiting)
    }

    /// Changes the holding, and keeps the sums in step with it.
    fn replace(&mut self, state: &mut State, usage: Usage, ticket: Option<u64>) {
        if let Some(sum) = self.subtotal(state) {
            *sum -= self.usage.variable;
        }
        state.fixed = state.fixed - self.usage.fixed + usage.fixed;
        state.variable = state.variable - self.usage.variable + usage.variable;
        self.usage = usage;
        self.ticket = ticket;
        if let Some(sum) = self.subtotal(state) {
            *sum += usage.variable;
        }
    }

    fn record(&mut self, state: &mut State, usage: Usage) {
        self.replace(state, usage, self.ticket);
    }

    fn set_ticket(&mut self, state: &mut State, ticket: Option<u64>) {
        self.replace(state, self.usage, ticket);
    }

    fn collect(&mut self, state: &mut State) {
        let Some(grant) = self.ticket.and_then(|it| state.granted.remove(&it)) else { return };
        state.variable -= grant.bytes;
        state.small -= if grant.is_small { grant.bytes } else { 0 };
        self.has_overdraft |= grant.is_overdraft;
        let variable = self.usage.variable + grant.bytes;
        self.replace(state, Usage { variable, ..self.usage }, None);
    }

    fn return_unneeded_overdraft(&mut self, state: &mut State) {
        let is_covered =
            state.fits(Grant { bytes: 0, is_small: self.is_small(), is_overdraft: false });
        if self.has_overdraft && (is_covered || self.usage.variable == 0) {
            self.has_overdraft = false;
            state.is_overdraft_taken = false;
        }
    }
}
