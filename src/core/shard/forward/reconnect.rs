//! Holds requests back while this node's connections come back, after a pause or an outage.
//!
//! The lanes reopen one by one. In between, the node would take replicas that work for down, and
//! refuse requests, or serve them from its old copy. So for a few seconds
//! a request waits until its level of replicas is up, as the clients of a restarted node do. An
//! available one waits for one replica.
//!
//! A request also waits here while earlier ones for its key are at a slow member, which it must not follow.
//!
//! Invariant: a request that is held back has had no effect, and keeps its order with the others for
//! its key. Not here: requests that have already begun.

use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{Scope, Token, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Action, Request, UnmetLevel, literal};

use super::Forwards;
use crate::shard::core::Core;
use crate::shard::in_flight::typed::timeout_ms;
use crate::shard::put::unmet_with_read;
use crate::shard::quorum::zones::{replicas_in_scope, replicas_needed};
use crate::shard::replies::{Head, ReplyTo};

/// The interval at which the requests that are held back are looked at again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A request that has passed admission control.
#[derive(Debug)]
pub(in crate::shard) struct Admitted {
    pub(in crate::shard) reply_to: ReplyTo,
    /// The header of its frame, with the token of its key.
    pub(in crate::shard) head: Head,
    pub(in crate::shard) request: Request,
    /// The scope in which its coordinator is chosen.
    pub(in crate::shard) scope: Scope,
    /// The dots that the answer to a read must cover.
    pub(in crate::shard) floor: DotSet,
    pub(in crate::shard) arrived: Duration,
}

/// The requests that wait for connections.
#[derive(Debug, Default)]
pub(in crate::shard) struct Reconnect {
    held: Vec<Admitted>,
    held_keys: foldhash::HashSet<Token>,
    held_bytes: u64,
    next_retry: Duration,
}

impl Reconnect {
    /// Begins the time in which members that seem down may just not be connected yet.
    pub(in crate::shard) fn begin(core: &mut Core) {
        if holds(Rule::AwaitReplicas) {
            core.reconnects_until =
                core.now.elapsed + core.config.reconnect_wait * core.config.timeout_factor;
            core.distrusts_copy_until = core.reconnects_until;
        }
    }

    /// Begins that time when the first member comes up, and ends it when the last one has.
    pub(in crate::shard) fn on_view(core: &mut Core, view: &View, before: &View) {
        let is_whole = |view: &View| view.ring.members.iter().all(|it| view.is_up(it.number));
        if is_whole(view) && !is_whole(before) {
            core.reconnects_until = Duration::ZERO;
        } else if !is_whole(view) && view.reaches_a_peer() && !before.reaches_a_peer() {
            Reconnect::begin(core);
        }
    }

    /// How many requests are held back.
    #[inline]
    pub(in crate::shard) fn len(&self) -> usize {
        self.held.len()
    }

    /// The bytes of those requests.
    pub(in crate::shard) fn bytes(&self) -> u64 {
        self.held_bytes
    }

    /// When [`Reconnect::take_due`] has requests.
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        (!self.held.is_empty()).then_some(self.next_retry)
    }

    /// Takes the requests that must go through [`Reconnect::pass`] again.
    pub(in crate::shard) fn take_due(&mut self, now: Duration) -> Vec<Admitted> {
        if self.next_deadline().is_some_and(|due| due <= now) {
            std::mem::take(self).held
        } else {
            Vec::new()
        }
    }

    /// Holds a request back or refuses it, or returns it with the rest of its timeout.
    pub(in crate::shard) fn pass(
        &mut self,
        core: &mut Core,
        forwards: &Forwards,
        mut admitted: Admitted,
    ) -> Option<Admitted> {
        let now = core.now.elapsed;
        let token = admitted.head.token;
        if admitted.arrived < core.distrusts_copy_until
            && let Some(view) = &core.view
        {
            read_at_write_level(view, token, &mut admitted.request);
        }
        let must_leave = forwards.must_leave_replica(core, token, admitted.request.options());
        let may_wait = (core.is_reconnecting()
            || must_leave
            || !self.held.is_empty()
            || now > admitted.arrived)
            && matches!(admitted.reply_to, ReplyTo::Client(_))
            && admitted.request.wait_ms().is_none();
        let Some(keyed) = admitted.request.keyed().filter(|_| may_wait) else {
            return Some(admitted);
        };
        let timeout = core.config.timeout(keyed.timeout_ms);
        let deadline = admitted.arrived + timeout;
        // Its client has given up, and may have written the key again.
        if now >= deadline {
            core.refuse(
                admitted.reply_to,
                token,
                literal::NoReplicaReachable { level: keyed.level }.build(),
            );
            return None;
        }
        let view = core.view.as_ref().expect("admitted only with a ring");
        let up = replicas_in_scope(view, token.slot(), keyed.options).filter(|it| view.is_up(*it));
        let needed = replicas_needed(view, token.slot(), keyed.level, keyed.options).unwrap_or(0);
        let needed = if keyed.options.available { needed.min(1) } else { needed };
        // The last part of the timeout is left for what can be done without the replicas.
        let must_wait = (must_leave || core.is_reconnecting() && up.count() < needed)
            && now + timeout / core.config.hedge_divisor < deadline;
        if must_wait || self.held_keys.contains(&token) {
            if self.held.is_empty() {
                self.next_retry = now + RETRY_INTERVAL;
            }
            // A request behind one with a longer timeout must still be refused in time.
            self.next_retry = self.next_retry.min(deadline);
            self.held_keys.insert(token);
            self.held_bytes += admitted.request.spec().bytes as u64;
            self.held.push(admitted);
            return None;
        }
        if now > admitted.arrived {
            let hop = admitted.request.hop_mut().expect("a request about a key");
            *hop.timeout_ms = timeout_ms(now, deadline);
        }
        Some(admitted)
    }
}

/// Lets a write that would read only the local copy ask as many replicas as it writes to.
fn read_at_write_level(view: &View, token: Token, request: &mut Request) {
    let operation = match request {
        Request::Operation(operation) => operation,
        Request::Put(_) | Request::Get(_) | Request::Question(_) | Request::Cluster(_) => return,
    };
    let read = match &mut operation.action {
        Action::Renew(renew) => &mut renew.read,
        Action::Commands(commands) if commands.writes() => &mut commands.read,
        Action::Commands(_) | Action::Watch(_) => return,
    };
    // If the write will be refused anyway, its client must hear of the write level. It could not lower
    // a read level that it has not chosen.
    let write = (operation.level, operation.strict);
    if read.is_one() && unmet_with_read(view, token, write, operation.options) == UnmetLevel::Read {
        *read = operation.level;
    }
}
