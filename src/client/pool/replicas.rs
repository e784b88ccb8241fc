//! The connections to the replicas of a client's keys, and the task that follows the ring.
//!
//! No request waits for any of this. Members are dialled in the background when a request could
//! have used them, and until then the endpoint forwards. Outdated routes cost only that hop.
//!
//! Invariant: a request never goes to a replica outside the endpoint's zone. Not here: the order of a
//! key's requests (`route`), and the comparison of latencies (`latency`).

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{Answer, FailureReason, Question, Response, RingInfo};

use super::hedge_budget::HedgeBudget;
use super::{Pool, lock};
use crate::connection::{Carries, Connection};
use crate::dial::dial;
use crate::latency::fastest;
use crate::routes::Routes;

/// A client fetches the ring after this many requests, so that a short-lived one never does.
const REQUESTS_BEFORE_ROUTING: u32 = 100;
/// The interval at which the task looks for signs that the routes are outdated.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which it asks which members are up, without such a sign.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(10);
/// After this time without a request, the routes and their connections are dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a replica is avoided after it has refused a request or a connection. The time doubles
/// with each further dial that fails.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The index that a connection to a replica has in place of an endpoint's.
const NO_ENDPOINT: usize = usize::MAX;

/// The state of a client's routing.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    routes: Routes,
    /// The link to each node of the routes.
    links: Vec<Link>,
    /// The keys with requests in flight.
    pub(super) in_flight: foldhash::HashMap<Token, KeyRequests>,
    pub(super) hedges: HedgeBudget,
    /// The requests since the task last looked, or since it has ended.
    requests: u32,
    is_following: bool,
    /// Whether a replica has failed since the members were last asked for.
    has_failure: bool,
}

#[derive(Debug, Default)]
struct Link {
    connection: Option<Arc<Connection>>,
    is_dialling: bool,
    avoided_until: Option<Instant>,
    failed_dials: u32,
}

impl Link {
    fn is_avoided(&self) -> bool {
        self.avoided_until.is_some_and(|until| Instant::now() < until)
    }

    fn usable(&self) -> Option<&Arc<Connection>> {
        self.connection.as_ref().filter(|it| it.is_usable() && !self.is_avoided())
    }
}

/// What the route of a request depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RouteQuery {
    pub token: Token,
    pub is_write: bool,
    /// Whether the request may go straight to a replica.
    pub is_routed: bool,
}

/// The requests in flight for one key.
#[derive(Debug, Default)]
pub(super) struct KeyRequests {
    pub(super) count: u32,
    /// How many of them are writes.
    pub(super) writes: u32,
    /// How many writes there have been since the key had no request in flight.
    pub(super) writes_begun: u64,
    /// Where they went. `None` while the client connects to an endpoint.
    pub(super) target: Option<Target>,
}

/// A connection that a request for a key can take.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) connection: Arc<Connection>,
    /// The index of its link, or `None` if it was opened to an endpoint.
    pub(super) link: Option<usize>,
}

impl Replicas {
    /// Whether a request may follow others to a replica, or to a former endpoint.
    pub(super) fn is_usable(&self, target: &Target) -> bool {
        let Target { connection, link } = target;
        match link {
            Some(at) => {
                let usable = self.links.get(*at).and_then(Link::usable);
                usable.is_some_and(|it| Arc::ptr_eq(it, connection))
            }
            None => connection.is_usable() && !connection.is_abandoned(),
        }
    }

    /// Passes a replica over for a moment, because it has failed a request.
    pub(super) fn avoid(&mut self, at: usize) {
        self.has_failure = true;
        if let Some(link) = self.links.get_mut(at) {
            link.avoided_until = Some(Instant::now() + FIRST_BACKOFF);
        }
    }
}

impl Pool {
    /// Counts a request that may be routed, and starts to follow the ring once there are enough.
    pub(super) fn count_request(self: &Arc<Self>, state: &mut Replicas) {
        state.requests = state.requests.saturating_add(1);
        if !state.is_following && state.requests >= REQUESTS_BEFORE_ROUTING {
            state.is_following = true;
            rt::spawn(follow_ring(Arc::downgrade(self))).detach();
        }
    }

    /// The endpoint, if it is a replica of the key. Otherwise the fastest of the replicas in its zone
    /// and the endpoint, in that order if they are about equal. The connection that was `asked` already
    /// is left out.
    pub(super) fn fastest_target(
        self: &Arc<Self>,
        state: &mut Replicas,
        endpoint: &Arc<Connection>,
        query: RouteQuery,
        asked: Option<&Arc<Connection>>,
    ) -> Option<Target> {
        let Replicas { routes, links, has_failure, .. } = state;
        let is_new = |it: &Target| asked.is_none_or(|asked| !Arc::ptr_eq(asked, &it.connection));
        let at_endpoint = || Target { connection: Arc::clone(endpoint), link: None };
        // Until the cluster is known, a member's address could lead to another one.
        let may_route = query.is_routed && self.identity.cluster.get().is_some();
        let own = may_route.then(|| routes.member_named(&endpoint.welcome.name)).flatten();
        let replicas = routes.replicas(query.token.slot());
        let Some(own) = own.filter(|own| !replicas.contains(own)) else {
            return Some(at_endpoint()).filter(is_new);
        };
        // A local request counts the replicas in the zone of the node that takes it.
        let is_near =
            |at: &usize| routes.nodes[*at].up && routes.nodes[*at].zone == routes.nodes[own].zone;
        let connected = replicas.iter().copied().filter(is_near).filter_map(|at| {
            let link = &mut links[at];
            if let Some(connection) = link.usable() {
                return Some(Target { connection: Arc::clone(connection), link: Some(at) });
            }
            if !link.is_dialling && !link.is_avoided() {
                *has_failure |= link.connection.take().is_some();
                link.is_dialling = true;
                self.dial_replica(at, routes.nodes[at].addr.to_string());
            }
            None
        });
        let now = Instant::now();
        let candidates = connected.chain(std::iter::once_with(at_endpoint)).filter(is_new);
        fastest(candidates.map(|target| {
            let estimate = target.connection.estimate(now);
            (target, estimate)
        }))
    }

    fn dial_replica(self: &Arc<Self>, at: usize, addr: String) {
        let (replicas, identity) = (Arc::downgrade(&self.replicas), Arc::clone(&self.identity));
        let timeouts = self.timeouts;
        let dialling = async move {
            let opened = dial(&addr, &identity, timeouts.dial).await.ok();
            let opened = opened.filter(|it| it.welcome.serving);
            let Some(replicas) = replicas.upgrade() else { return };
            let mut state = lock(&replicas);
            let Some(link) = state.links.get_mut(at).filter(|it| it.is_dialling) else { return };
            let now = Instant::now();
            *link = match opened {
                Some(opened) => {
                    let connection = Connection::start(NO_ENDPOINT, opened, Carries::Requests);
                    connection.start_heartbeats(timeouts.failover);
                    Link { connection: Some(Arc::new(connection)), ..Link::default() }
                }
                None => {
                    let backoff = FIRST_BACKOFF * (1 << link.failed_dials.min(6));
                    let avoided_until = Some(now + backoff.min(BACKOFF_MAX));
                    Link { avoided_until, failed_dials: link.failed_dials + 1, ..Link::default() }
                }
            };
        };
        rt::spawn(dialling).detach();
    }
}

/// What the task that follows the ring remembers.
#[derive(Default)]
struct Follower {
    /// The last ring, and the connection on which it came.
    ring: Option<(RingInfo, Weak<Connection>)>,
    asked_at: Option<Instant>,
    /// Whether the client's token may not read the ring.
    is_forbidden: bool,
}

/// Keeps the routes up to date, until the client is idle or dropped.
async fn follow_ring(pool: Weak<Pool>) {
    let (mut follower, mut used_at) = (Follower::default(), Instant::now());
    while let Some(pool) = pool.upgrade() {
        let (replicas, endpoint) = (Arc::clone(&pool.replicas), pool.usable_connection());
        drop(pool);
        let is_used = {
            let mut state = lock(&replicas);
            let is_used = std::mem::take(&mut state.requests) > 0 || !state.in_flight.is_empty();
            if is_used {
                used_at = Instant::now();
            } else if used_at.elapsed() >= IDLE_TIMEOUT {
                *state = Replicas::default();
                return;
            }
            is_used
        };
        if let Some(endpoint) = endpoint.filter(|_| is_used && !follower.is_forbidden) {
            follower.update(&replicas, &endpoint).await;
        }
        drop(replicas);
        rt::sleep(FOLLOW_INTERVAL).await;
    }
}

impl Follower {
    /// Asks the endpoint for what may be outdated. If that fails, the next call asks again.
    async fn update(
        &mut self,
        replicas: &Mutex<Replicas>,
        endpoint: &Arc<Connection>,
    ) -> Option<()> {
        let (newest, has_failure) = {
            let mut state = lock(replicas);
            let open = state.links.iter().filter_map(|link| link.connection.as_ref());
            let newest = open.chain([endpoint]).map(|connection| connection.epoch()).max();
            (newest, std::mem::take(&mut state.has_failure))
        };
        let is_current = self.ring.as_ref().is_some_and(|(ring, from)| {
            Some(ring.epoch) >= newest && from.as_ptr() == Arc::as_ptr(endpoint)
        });
        if !is_current {
            let Answer::Ring(ring) = self.ask(endpoint, Question::Ring).await? else { return None };
            (self.ring, self.asked_at) = (Some((ring, Arc::downgrade(endpoint))), None);
        }
        if !has_failure && self.asked_at.is_some_and(|at| at.elapsed() < MEMBERS_INTERVAL) {
            return None;
        }
        // The members come second, so that they include all that the ring names.
        let Answer::Members(members) = self.ask(endpoint, Question::Members).await? else {
            return None;
        };
        self.asked_at = Some(Instant::now());
        let Replicas { routes, links, .. } = &mut *lock(replicas);
        routes.update_from_ring(&self.ring.as_ref()?.0, &members);
        links.resize_with(routes.nodes.len(), Link::default);
        for (at, link) in links.iter_mut().enumerate() {
            let is_up = routes.members.contains(&at) && routes.nodes[at].up;
            if !is_up {
                *link = Link::default();
            }
        }
        Some(())
    }

    async fn ask(&mut self, endpoint: &Arc<Connection>, question: Question) -> Option<Answer> {
        match endpoint.ask_in_background(question).await? {
            Response::Answer(answer) => Some(answer),
            other => {
                self.is_forbidden = matches!(other, Response::Failure(FailureReason::Forbidden(_)));
                None
            }
        }
    }
}
