//! The connection that one request for a key takes, and the one on which it is hedged.
//!
//! Invariant: a request goes where the requests in flight for its key have gone, as long as that
//! connection can be used. So neither a change of the routes nor a move to a faster node lets it
//! overtake them. Only a read may leave other reads behind. Not here: the choice among the replicas
//! (`replicas`), and what becomes of a request that a replica refuses (`direct`).

use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use super::replicas::{Replicas, RouteQuery, Target};
use super::{Pool, lock};
use crate::connection::{Carries, Connection};

/// Where one request goes. It must be kept until the request has ended.
#[derive(Debug)]
pub(crate) struct Route {
    replicas: Arc<Mutex<Replicas>>,
    query: RouteQuery,
    target: Option<Target>,
    /// Whether the target is another connection than the endpoint's.
    is_direct: bool,
    /// Whether the request counts among those in flight for its key.
    is_listed: bool,
    /// [`KeyRequests::writes_begun`] when a read was routed that follows no write.
    writes_before: Option<u64>,
}

impl Route {
    /// The connection to a replica, or to a former endpoint at which the key has requests in flight.
    pub(crate) fn replica(&self) -> Option<&Arc<Connection>> {
        self.target.as_ref().filter(|_| self.is_direct).map(|it| &it.connection)
    }

    /// The connection to the endpoint, if the request goes there and the client has one.
    pub(crate) fn endpoint(&self) -> Option<&Arc<Connection>> {
        self.target.as_ref().filter(|_| !self.is_direct).map(|it| &it.connection)
    }

    /// Lets other requests avoid the replica for a moment.
    pub(crate) fn avoid_replica(&self) {
        match &self.target {
            Some(Target { link: Some(at), .. }) => lock(&self.replicas).avoid(*at),
            Some(Target { link: None, connection }) => connection.abandon(),
            None => {}
        }
    }
}

impl Drop for Route {
    fn drop(&mut self) {
        if !self.is_listed {
            return;
        }
        if let Entry::Occupied(mut entry) = lock(&self.replicas).in_flight.entry(self.query.token) {
            let requests = entry.get_mut();
            requests.count -= 1;
            requests.writes -= u32::from(self.query.is_write);
            if requests.count == 0 {
                entry.remove();
            }
        }
    }
}

impl Pool {
    /// Chooses where a request for a key goes. `None` for a pool of waits.
    pub(crate) fn route(self: &Arc<Self>, query: RouteQuery) -> Option<Route> {
        if self.carries != Carries::Requests {
            return None;
        }
        let endpoint = self.in_use();
        let is_endpoint =
            |it: &Target| endpoint.as_ref().is_some_and(|own| Arc::ptr_eq(own, &it.connection));
        let mut state = lock(&self.replicas);
        if query.is_routed {
            self.count_request(&mut state);
        }
        let earlier = state.in_flight.get(&query.token);
        let is_among_reads = !query.is_write && earlier.is_none_or(|it| it.writes == 0);
        let earlier = earlier.and_then(|it| it.target.clone());
        let earlier = earlier.filter(|it| is_endpoint(it) || state.is_usable(it));
        let must_follow = |it: &&Target| {
            let is_allowed = query.is_routed || it.link.is_none();
            is_allowed && (!is_among_reads || it.connection.estimate(Instant::now()).is_prompt())
        };
        let target = earlier
            .as_ref()
            .filter(must_follow)
            .cloned()
            .or_else(|| self.fastest_target(&mut state, endpoint.as_ref()?, query, None));
        // A request that goes its own way does not change where the next write must go.
        let is_listed = earlier.is_none_or(|earlier| {
            target.as_ref().is_some_and(|it| Arc::ptr_eq(&it.connection, &earlier.connection))
        });
        let mut writes_before = None;
        if is_listed {
            let requests = state.in_flight.entry(query.token).or_default();
            requests.count += 1;
            requests.writes += u32::from(query.is_write);
            requests.writes_begun += u64::from(query.is_write);
            requests.target.clone_from(&target);
            writes_before = is_among_reads.then_some(requests.writes_begun);
        }
        if !query.is_write {
            state.hedges.on_read();
        }
        let is_direct = target.as_ref().is_some_and(|it| !is_endpoint(it));
        let replicas = Arc::clone(&self.replicas);
        Some(Route { replicas, query, target, is_direct, is_listed, writes_before })
    }

    /// The connection on which an overdue read is sent as well. `None` if it must keep its place among
    /// the writes of its key, or if too many reads were hedged.
    pub(crate) fn hedge(self: &Arc<Self>, route: &Route) -> Option<Arc<Connection>> {
        let endpoint = self.usable_connection()?;
        let mut state = lock(&self.replicas);
        if state.in_flight.get(&route.query.token)?.writes_begun != route.writes_before? {
            return None;
        }
        let other = self.fastest_target(&mut state, &endpoint, route.query, route.replica())?;
        state.hedges.try_spend().then_some(other.connection)
    }
}
