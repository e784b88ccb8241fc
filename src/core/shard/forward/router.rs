//! Sends the routed requests of this node's clients to the replicas that coordinate them.
//!
//! A request is held back in three cases. While a probe of its replica is unanswered, sending it
//! would risk an unknown outcome. During a `handover`, the key would have two coordinators. And while earlier operations of its connection for the key are in
//! flight on another route, it could overtake them.
//!
//! Invariant: a request that is held back has had no effect, and keeps its order with the others of
//! its connection for its key. Not here: the order of the replicas (`preference`).

use std::collections::VecDeque;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Scope, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Request, literal};

use super::preference::{Preference, can_coordinate, is_silent, probe};
use super::{Forwards, Route, detour};
use crate::shard::core::Core;
use crate::shard::event::Origin;
use crate::shard::in_flight::client_routes::ClientKey;
use crate::shard::in_flight::continuations::Ready;
use crate::shard::in_flight::typed::timeout_ms;
use crate::shard::replies::ReplyTo;

/// The interval at which the requests that are held back are looked at again.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// A client's request for the preferred replica of its key.
#[derive(Debug)]
pub(in crate::shard) struct RoutedRequest {
    pub(in crate::shard) origin: Origin,
    pub(in crate::shard) token: Token,
    /// See [`Preference::scope`].
    pub(in crate::shard) scope: Scope,
    pub(in crate::shard) request: Request,
    pub(in crate::shard) arrived: Duration,
}

/// The routed requests that are held back.
#[derive(Debug, Default)]
pub(in crate::shard) struct Router {
    held: VecDeque<RoutedRequest>,
    held_keys: foldhash::HashSet<ClientKey>,
    held_bytes: u64,
    next_retry: Duration,
}

/// The longest time for which a request is held back for a replica. It then goes to the next one.
pub(super) fn longest_hold(core: &Core) -> Duration {
    core.config.timeout_default / core.config.hedge_divisor
}

impl Router {
    /// How many requests are held back.
    pub(in crate::shard) fn len(&self) -> usize {
        self.held.len()
    }

    /// The bytes of those requests.
    pub(in crate::shard) fn bytes(&self) -> u64 {
        self.held_bytes
    }

    /// When [`Router::retry`] has work.
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        (!self.held.is_empty()).then_some(self.next_retry)
    }

    /// Routes the requests that are held back again, if that is due.
    pub(in crate::shard) fn retry(&mut self, core: &mut Core, forwards: &mut Forwards) {
        if self.next_deadline().is_some_and(|due| due <= core.now.elapsed) {
            for routed in std::mem::take(self).held {
                self.route(core, forwards, routed);
            }
        }
    }

    /// Forwards a request, has it coordinated here, or holds it back.
    pub(in crate::shard) fn route(
        &mut self,
        core: &mut Core,
        forwards: &mut Forwards,
        routed: RoutedRequest,
    ) {
        let RoutedRequest { origin, token, scope, arrived, .. } = routed;
        let keyed = routed.request.keyed().expect("a request about a key");
        let now = core.now.elapsed;
        let timeout = core.config.timeout(keyed.timeout_ms);
        if now >= arrived + timeout {
            let reason = literal::NoReplicaReachable { level: keyed.level }.build();
            return core.refuse(ReplyTo::Client(origin), token, reason);
        }
        // A request with a short timeout cannot wait until a replica counts as silent.
        let patience = longest_hold(core).min(timeout / core.config.hedge_divisor);
        let is_impatient = now >= arrived + patience;
        let is_probed = |it: MemberNumber| core.peers.probed_at(it).is_some();
        let is_awaited = |it: MemberNumber| is_probed(it) || core.handover_marks.is_held(it);
        // The wait of a blocked pop has no effect, so it has no outcome or order to protect.
        let is_wait = routed.request.wait_ms().is_some();
        let is_skipped = |it: MemberNumber| {
            is_silent(core, it)
                || is_impatient && is_awaited(it)
                || is_wait && core.handover_marks.is_held(it)
        };
        let preference = Preference { slot: token.slot(), scope, options: keyed.options };
        let preferred = preference.preferred(core);
        let mut replicas = Vec::new();
        preference.order(core, is_skipped, &mut replicas);

        let via =
            detour::choose(core, preferred.filter(|_| !is_wait), keyed.options, &mut replicas);
        let first = replicas.first().copied();
        let client_key = ClientKey::of(origin, token);
        // The lanes of a node that returns open one by one, so a replica that seems down may coordinate.
        let awaits_lane = core.is_returning && !is_impatient && !preference.is_substitute_up(core);
        let must_wait = awaits_lane || first.is_some_and(|it| is_awaited(it) && !is_skipped(it));
        let would_overtake = self.held_keys.contains(&client_key)
            || core.client_routes.replica_of(client_key).is_some_and(|it| Some(it) != first);
        if !is_wait && (must_wait || would_overtake && holds(Rule::RouteInOrder)) {
            return self.hold_back(routed, now);
        }
        // The earlier probe may have been lost, and then nothing might end the silence. That does not
        // matter to a request that goes to its preferred replica, as those on the fast path do.
        if first != preference.ready_replica(core) {
            for silent in Vec::from_iter(replicas.iter().copied().filter(|it| is_probed(*it))) {
                probe(core, silent, keyed.key);
            }
        }
        if let Some(first) = first.filter(|_| !is_wait) {
            core.client_routes.begin(origin, token, first);
        }
        let is_own = first.is_some_and(|it| core.is_me(it))
            && can_coordinate(core, token.slot(), keyed.options.scope());
        let mut request = routed.request;
        if now > arrived {
            let hop = request.hop_mut().expect("a request about a key");
            *hop.timeout_ms = timeout_ms(now, arrived + timeout);
        }
        let reply_to = ReplyTo::Client(origin);
        if is_own {
            core.metrics.diverted += u64::from(first != preferred);
            core.ready.push_back(Ready::Coordinate(reply_to, Box::new(request)));
        } else {
            forwards.forward_along(
                core,
                reply_to,
                request,
                Route { replicas, preferred: preferred.filter(|_| via.is_none()), via },
            );
        }
    }

    fn hold_back(&mut self, routed: RoutedRequest, now: Duration) {
        if self.held.is_empty() {
            self.next_retry = now + RETRY_INTERVAL;
        }
        self.held_keys.insert(ClientKey::of(routed.origin, routed.token));
        self.held_bytes += routed.request.spec().bytes as u64;
        self.held.push_back(routed);
    }
}
