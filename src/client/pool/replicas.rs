//! The connections to the replicas of a client's keys, and the task that follows the ring.
//!
//! No request waits for any of this. Members are dialled in the background when a request could
//! have used them, and until then the endpoint forwards. Outdated routes cost only that hop.
//!
//! Invariant: a request goes where the requests in flight for its key have gone, as long as that
//! connection can be used. So a change of the routes does not let it overtake them. Not here: what
//! becomes of a request that a replica refuses (`direct`).

use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{Answer, FailureReason, Question, Response, RingInfo};

use super::{Pool, lock};
use crate::connection::{Carries, Connection};
use crate::dial::dial;
use crate::routes::Routes;

/// A client fetches the ring after this many requests, so that a short-lived one never does.
const REQUESTS_BEFORE_ROUTING: u32 = 100;
/// The interval at which the task looks for signs that the routes are outdated.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which it asks which members are up, without such a sign.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(10);
/// After this time without a request, the routes and their connections are dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A replica that owes an answer for this long gets no new keys until it sends something. A write
/// to a frozen node would end as unknown.
const SILENCE_MAX: Duration = Duration::from_millis(20);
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
    in_flight: foldhash::HashMap<Token, KeyRequests>,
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

/// The requests in flight for one key.
#[derive(Debug, Default)]
struct KeyRequests {
    count: u32,
    /// The node that they went to, or `None` for the endpoint.
    node: Option<usize>,
}

/// Where one request goes. It must be kept until the request has ended.
#[derive(Debug)]
pub(crate) struct Route {
    replicas: Arc<Mutex<Replicas>>,
    token: Token,
    replica: Option<(usize, Arc<Connection>)>,
}

impl Route {
    /// The connection to a replica. `None` if the request goes to the endpoint.
    pub(crate) fn replica(&self) -> Option<&Arc<Connection>> {
        self.replica.as_ref().map(|(_, connection)| connection)
    }

    /// Lets other requests avoid the replica for a moment.
    pub(crate) fn avoid_replica(&self) {
        let mut state = lock(&self.replicas);
        state.has_failure = true;
        if let Some(link) = self.replica.as_ref().and_then(|(at, _)| state.links.get_mut(*at)) {
            link.avoided_until = Some(Instant::now() + FIRST_BACKOFF);
        }
    }
}

impl Drop for Route {
    fn drop(&mut self) {
        if let Entry::Occupied(mut requests) = lock(&self.replicas).in_flight.entry(self.token) {
            requests.get_mut().count -= 1;
            if requests.get().count == 0 {
                requests.remove();
            }
        }
    }
}

impl Pool {
    /// Chooses where a request for a key goes. `None` for a pool that does not route.
    pub(crate) fn route(self: &Arc<Self>, token: Token) -> Option<Route> {
        if self.carries != Carries::Requests {
            return None;
        }
        let endpoint = self.in_use();
        let mut state = lock(&self.replicas);
        state.requests = state.requests.saturating_add(1);
        if !state.is_following && state.requests >= REQUESTS_BEFORE_ROUTING {
            state.is_following = true;
            rt::spawn(follow_ring(Arc::downgrade(self))).detach();
        }
        let usable = |at: usize| state.links.get(at).and_then(Link::usable).is_some();
        let node = match state.in_flight.get(&token) {
            Some(&KeyRequests { node, .. }) if node.is_none_or(usable) => node,
            _ => endpoint.and_then(|endpoint| self.nearest_replica(&mut state, &endpoint, token)),
        };
        let requests = state.in_flight.entry(token).or_default();
        *requests = KeyRequests { count: requests.count + 1, node };
        let replica =
            node.and_then(|at| Some((at, Arc::clone(state.links[at].connection.as_ref()?))));
        Some(Route { replicas: Arc::clone(&self.replicas), token, replica })
    }

    /// The first replica in the endpoint's zone that can take a request now, which is the one that
    /// the endpoint would forward it to. `None` if the endpoint is a replica itself.
    fn nearest_replica(
        self: &Arc<Self>,
        state: &mut Replicas,
        endpoint: &Connection,
        token: Token,
    ) -> Option<usize> {
        let Replicas { routes, links, has_failure, .. } = state;
        // Until the cluster is known, a member's address could lead to another one.
        self.identity.cluster.get()?;
        let own = routes.member_named(&endpoint.welcome.name)?;
        let replicas = routes.replicas(token.slot());
        if replicas.contains(&own) {
            return None;
        }
        // A local request counts the replicas in the zone of the node that takes it.
        let is_near =
            |at: &usize| routes.nodes[*at].up && routes.nodes[*at].zone == routes.nodes[own].zone;
        replicas.iter().copied().filter(is_near).find(|at| {
            let link = &mut links[*at];
            if let Some(connection) = link.usable() {
                return !connection.is_silent_for(SILENCE_MAX);
            }
            if !link.is_dialling && !link.is_avoided() {
                *has_failure |= link.connection.take().is_some();
                link.is_dialling = true;
                self.dial_replica(*at, routes.nodes[*at].addr.to_string());
            }
            false
        })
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
