//! Chooses the node for new requests. The client uses one node at a time, and fails over when the
//! connection breaks, the node stops replying, or another node serves what this one refused. It also
//! leaves a node that is steadily slow (`trial`).
//!
//! Invariant: one endpoint is in use at a time. Requests in flight on an abandoned connection may
//! still be answered there. Not here: the order in which endpoints are tried (`failover`), which
//! spare connections are kept (`spares`), learning further endpoints (`members`), and the connections
//! to replicas (`replicas`).

mod hedge_budget;
mod members;
mod replicas;
mod route;
mod trial;
mod waits;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use ringdove_io::dial::DialError;
use ringdove_io::rt;

use super::connection::{Carries, Connection};
use super::dial::{ClientIdentity, DialedConnection, dial};
use super::endpoints::{Endpoints, MEMBERS_MAX};
use super::error::{DialFailure, RequestError};
use super::failover::{FailoverOrder, PREFERRED_ENDPOINT};
use super::permits::Permits;
use super::spares::Spares;
use super::staggered::Staggered;

use replicas::Replicas;
pub(super) use replicas::RouteQuery;
pub(super) use route::Route;
use trial::Trial;
pub(super) use waits::Reservation;
use waits::WaitPools;

/// When dialling has taken the connect timeout divided by this, the next endpoint is dialled in
/// parallel.
const STAGGER_DIVISOR: u32 = 4;
/// How long a spare connection is kept.
const SPARE_LIFETIME: Duration = Duration::from_secs(10);
/// The least time between two changes of the node that no request waits for.
const MOVE_ON_INTERVAL: Duration = Duration::from_secs(5);

/// How often a node that is in no cluster yet is asked for its cluster.
const LEARN_CLUSTER_INTERVAL: Duration = Duration::from_secs(1);

/// How long a client waits for a node to accept it.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectTimeouts {
    /// The limit on all steps of dialling one endpoint.
    pub(super) dial: Duration,
    /// The time from which the heartbeats and the delay before the next endpoint are derived.
    pub(super) failover: Duration,
}

/// The endpoints, and the connection in use.
#[derive(Debug)]
pub(super) struct Pool {
    /// Shared with the pools for waits.
    endpoints: Arc<Mutex<Endpoints>>,
    follows_members: AtomicBool,
    /// The pool of the clones that keep to the given endpoints, if this one follows the members.
    restricted: OnceLock<Arc<Pool>>,
    identity: Arc<ClientIdentity>,
    timeouts: ConnectTimeouts,
    current: Mutex<Current>,
    dialling: Permits,
    /// Apart from `dialling`, because a search for a spare must not hold up a failover.
    dialling_spare: Permits,
    carries: Carries,
    /// The pools for this client's waits for a change.
    pub(super) waits: WaitPools,
    replicas: Arc<Mutex<Replicas>>,
}

#[derive(Debug)]
struct Current {
    /// The connection in use.
    connection: Option<Arc<Connection>>,
    failover: FailoverOrder,
    spares: Spares<Arc<Connection>>,
    /// When [`Pool::move_on`] last began to look for another node.
    moved_on_at: Option<Instant>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics while holding this lock")
}

impl Current {
    fn usable(&self) -> Option<Arc<Connection>> {
        let connection = self.connection.as_ref()?;
        connection.is_usable().then(|| Arc::clone(connection))
    }

    /// Stops using the connection.
    fn abandon(&mut self) {
        if let Some(connection) = self.connection.take() {
            connection.abandon();
            self.failover.on_disconnected(connection.endpoint, Instant::now());
        }
    }

    fn is_in_use(&self, connection: &Arc<Connection>) -> bool {
        self.connection.as_ref().is_some_and(|in_use| Arc::ptr_eq(in_use, connection))
    }

    fn install(&mut self, connection: &Arc<Connection>) {
        self.connection = Some(Arc::clone(connection));
        self.failover.on_connected(connection.endpoint, Instant::now(), rand::random());
    }
}

/// A dial for a spare connection. It counts as failed when it is dropped, so that a dial which a
/// request's timeout cancels is not repeated by the next request.
struct SpareDial<'a> {
    pool: &'a Pool,
    at: usize,
    /// `None` once the dial has succeeded.
    began: Option<Instant>,
}

impl SpareDial<'_> {
    fn succeed(&mut self) {
        self.began = None;
    }
}

impl Drop for SpareDial<'_> {
    fn drop(&mut self) {
        if let Some(began) = self.began {
            self.pool.current().spares.on_dial_failed(self.at, began, Instant::now());
        }
    }
}

impl Pool {
    pub(super) fn new(
        endpoints: Vec<String>,
        identity: ClientIdentity,
        timeouts: ConnectTimeouts,
    ) -> Self {
        let endpoints = Arc::new(Mutex::new(Endpoints::new(endpoints)));
        Pool::carrying(Carries::Requests, endpoints, Arc::new(identity), timeouts)
    }

    /// A pool for waits, with the endpoints and the identity of this one.
    pub(super) fn for_waits(&self) -> Self {
        let endpoints = Arc::clone(&self.endpoints);
        Pool::carrying(Carries::Waits, endpoints, Arc::clone(&self.identity), self.timeouts)
    }

    /// A pool that dials only the given endpoints. It takes over the connection in use, if that
    /// leads to one of them.
    pub(super) fn restricted(self: &Arc<Self>) -> Arc<Pool> {
        if !self.follows_members.load(Ordering::Relaxed) {
            return Arc::clone(self);
        }
        Arc::clone(self.restricted.get_or_init(|| {
            let given = self.endpoints().given().to_vec();
            let connection = self.usable_connection().filter(|it| it.endpoint < given.len());
            let endpoints = Arc::new(Mutex::new(Endpoints::new(given)));
            let identity = Arc::clone(&self.identity);
            let pool = Pool::carrying(self.carries, endpoints, identity, self.timeouts);
            connection.inspect(|connection| pool.current().install(connection));
            Arc::new(pool)
        }))
    }

    fn carrying(
        carries: Carries,
        endpoints: Arc<Mutex<Endpoints>>,
        identity: Arc<ClientIdentity>,
        timeouts: ConnectTimeouts,
    ) -> Self {
        let given = lock(&endpoints).given().len();
        let failover = FailoverOrder::new(given);
        let spares = Spares::new(given + MEMBERS_MAX);
        let current = Mutex::new(Current { connection: None, failover, spares, moved_on_at: None });
        let waits = WaitPools::default();
        let (dialling, dialling_spare) = (Permits::new(1), Permits::new(1));
        Pool {
            endpoints,
            follows_members: AtomicBool::new(false),
            restricted: OnceLock::new(),
            identity,
            timeouts,
            current,
            dialling,
            dialling_spare,
            carries,
            waits,
            replicas: Arc::default(),
        }
    }

    fn start(&self, at: usize, opened: DialedConnection) -> Arc<Connection> {
        self.identity.adopt_cluster(&opened.welcome);
        let connection = Connection::start(at, opened, self.carries);
        self.start_heartbeats(&connection);
        Arc::new(connection)
    }

    fn start_heartbeats(&self, connection: &Connection) {
        // They are of no use without another node to go to.
        if self.len() > 1 {
            connection.start_heartbeats(self.timeouts.failover);
        }
    }

    /// The number of endpoints, including the members that are kept.
    pub(super) fn len(&self) -> usize {
        self.endpoints().len()
    }

    fn endpoints(&self) -> MutexGuard<'_, Endpoints> {
        lock(&self.endpoints)
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        lock(&self.current)
    }

    /// The endpoints in the order in which they should be dialled, each with its index.
    fn dial_order(&self, current: &Current) -> Vec<(usize, String)> {
        let endpoints = self.endpoints();
        let order = current
            .failover
            .order(rand::random::<u32>() as usize, |at| endpoints.get(at).is_some());
        order.into_iter().filter_map(|at| Some((at, endpoints.get(at)?.clone()))).collect()
    }

    /// The connection in use, if new requests may go through it.
    pub(super) fn usable_connection(&self) -> Option<Arc<Connection>> {
        self.current().usable()
    }

    /// The connection in use. If there is no usable one, the endpoints are dialled.
    pub(super) async fn connection(self: &Arc<Self>) -> Result<Arc<Connection>, RequestError> {
        match self.in_use() {
            Some(connection) => Ok(connection),
            // Boxed, because dialling is rare and its future is large. Otherwise the future of
            // every request would contain it.
            None => Box::pin(self.reconnect()).await,
        }
    }

    async fn reconnect(&self) -> Result<Arc<Connection>, RequestError> {
        let _turn = self.dialling.acquire().await;
        // Another request may have opened a connection while this one waited for the permit.
        if let Some(connection) = self.usable_connection() {
            return Ok(connection);
        }
        let order = {
            let mut current = self.current();
            current.abandon();
            self.dial_order(&current)
        };
        let (at, opened) = self.dial_round(order).await?;
        let connection = self.start(at, opened);
        self.current().install(&connection);
        if !connection.welcome.serving && self.identity.cluster.get().is_none() {
            self.learn_cluster(&connection);
        }
        Ok(connection)
    }

    /// Dials a node that is in no cluster yet again and again, because only a greeting names the cluster
    /// that it joins. That ends with the connection to it.
    fn learn_cluster(&self, connection: &Arc<Connection>) {
        let Some(endpoint) = self.endpoints().get(connection.endpoint).cloned() else { return };
        let identity = Arc::clone(&self.identity);
        let limit = self.timeouts.dial;
        let connection = Arc::downgrade(connection);
        let learning = async move {
            while identity.cluster.get().is_none() {
                rt::sleep(LEARN_CLUSTER_INTERVAL).await;
                if !connection.upgrade().is_some_and(|it| it.is_usable()) {
                    return;
                }
                if let Ok(opened) = dial(&endpoint, &identity, limit).await {
                    identity.adopt_cluster(&opened.welcome);
                }
            }
        };
        rt::spawn(learning).detach();
    }

    /// The connection in use, if it is usable. Starts a failback or a trial when one is due.
    fn in_use(self: &Arc<Self>) -> Option<Arc<Connection>> {
        let mut current = self.current();
        let connection = current.usable()?;
        if current.failover.is_failed_over()
            && current.failover.should_fail_back(Instant::now(), rand::random())
        {
            drop(current);
            self.fail_back();
        } else if connection.seems_slow()
            && self.carries == Carries::Requests
            && current.failover.should_try_another(Instant::now(), rand::random())
        {
            drop(current);
            if self.len() > 1 {
                self.start_trial(&connection);
            }
        }
        Some(connection)
    }

    /// Dials the preferred endpoint in the background, and switches to it if its node is serving. If the
    /// client has left it because it was slow, it must also pass a trial.
    fn fail_back(self: &Arc<Self>) {
        let endpoint = self.endpoints().given()[PREFERRED_ENDPOINT].clone();
        let identity = Arc::clone(&self.identity);
        let (limit, pool) = (self.timeouts.dial, Arc::downgrade(self));
        let was_slow = self.current().failover.was_preferred_slow();
        let returning = async move {
            let opened = dial(&endpoint, &identity, limit).await.ok();
            let opened = opened.filter(|it| it.welcome.serving)?;
            // The client may have been dropped by now.
            let preferred = pool.upgrade()?.start(PREFERRED_ENDPOINT, opened);
            if was_slow {
                let in_use = pool.upgrade()?.usable_connection()?;
                // Without a second connection, the client's own requests count against the node in use.
                let other = pool.upgrade()?.dial_again(&in_use).await.unwrap_or(in_use);
                let trial = Trial { suspect: Arc::clone(&preferred), other };
                if trial.finds_slower(&pool).await? {
                    return None;
                }
            }
            pool.upgrade()?.current().install(&preferred);
            Some(())
        };
        rt::spawn(returning).detach();
    }

    /// Stops using this connection for new requests. Requests in flight on it may still be
    /// answered.
    pub(super) fn abandon(&self, left: &Arc<Connection>) {
        let mut current = self.current();
        if current.is_in_use(left) {
            current.abandon();
        }
    }

    /// Tries every endpoint once, in this order. A node that is serving is preferred. Failing that,
    /// one that is not serving yet is used, because it can at least say what it is waiting for.
    async fn dial_round(
        &self,
        order: Vec<(usize, String)>,
    ) -> Result<(usize, DialedConnection), RequestError> {
        let attempts = order.into_iter().map(|(at, endpoint)| async move {
            self.current().failover.on_dial(at);
            let outcome = dial(&endpoint, &self.identity, self.timeouts.dial).await;
            (at, endpoint, outcome)
        });
        let mut attempts = Staggered::new(attempts, self.timeouts.failover / STAGGER_DIVISOR);
        let mut tried = Vec::new();
        let mut idle = None;
        while let Some((at, endpoint, outcome)) = attempts.next().await {
            match outcome {
                Ok(opened) if opened.welcome.serving => return Ok((at, opened)),
                Ok(opened) => {
                    idle.get_or_insert((at, opened));
                }
                Err(DialError {
                    why, access_denied, is_other_cluster, is_other_protocol, ..
                }) => {
                    let failure = DialFailure {
                        endpoint,
                        why,
                        access_denied,
                        is_other_cluster,
                        is_other_protocol,
                    };
                    tried.push((at, failure));
                }
            }
        }
        idle.ok_or_else(|| {
            tried.sort_unstable_by_key(|(at, _)| *at);
            RequestError::Unreachable { tried: tried.into_iter().map(|(_, it)| it).collect() }
        })
    }
}

impl Pool {
    /// A connection to another node, at an endpoint that is not among
    /// those `asked`. The connection in use does not change. `None` if no such node is reachable.
    pub(super) async fn spare(self: &Arc<Self>, asked: &[usize]) -> Option<Arc<Connection>> {
        let open = || {
            let current = self.current();
            let mut all = current.connection.iter().chain(current.spares.open());
            all.find(|it| !asked.contains(&it.endpoint) && it.is_usable() && it.welcome.serving)
                .cloned()
        };
        if let Some(connection) = open() {
            return Some(connection);
        }
        let _turn = self.dialling_spare.acquire().await;
        // Another request may have opened a connection while this one waited for the permit.
        if let Some(connection) = open() {
            return Some(connection);
        }
        let order = {
            let (current, now) = (self.current(), Instant::now());
            let mut order = self.dial_order(&current);
            order.retain(|(at, _)| !asked.contains(at) && current.spares.may_dial(*at, now));
            order
        };
        let attempts = order.into_iter().map(|(at, endpoint)| async move {
            let mut attempt = SpareDial { pool: self, at, began: Some(Instant::now()) };
            let opened = dial(&endpoint, &self.identity, self.timeouts.dial).await;
            let opened = opened.ok().filter(|opened| opened.welcome.serving)?;
            attempt.succeed();
            Some(self.start(at, opened))
        });
        let mut attempts = Staggered::new(attempts, self.timeouts.failover / STAGGER_DIVISOR);
        loop {
            if let Some(connection) = attempts.next().await? {
                self.keep_spare(&connection);
                return Some(connection);
            }
        }
    }

    fn keep_spare(self: &Arc<Self>, connection: &Arc<Connection>) {
        let at = connection.endpoint;
        self.current().spares.keep(at, Arc::clone(connection));
        let (pool, kept) = (Arc::downgrade(self), Arc::downgrade(connection));
        let closing = async move {
            rt::sleep(SPARE_LIFETIME).await;
            if let Some(pool) = pool.upgrade() {
                pool.current().spares.remove(at, |spare| Arc::as_ptr(spare) == kept.as_ptr());
            }
        };
        rt::spawn(closing).detach();
    }

    /// Uses the connection `to` from now on, unless the client has left `from` already.
    pub(super) fn switch(self: &Arc<Self>, from: &Arc<Connection>, to: &Arc<Connection>) {
        let mut current = self.current();
        if !current.is_in_use(from) {
            return;
        }
        current.abandon();
        current.spares.remove(to.endpoint, |spare| Arc::ptr_eq(spare, to));
        current.install(to);
        drop(current);
        // In a split, the node that is left may be the one that can serve other keys.
        self.keep_spare(from);
    }

    /// Switches to another node in the background, because this one has refused a request for lack
    /// of replicas, and that request is not retried.
    pub(super) fn move_on(self: Arc<Self>, refusing: &Arc<Connection>) {
        let (mut current, now) = (self.current(), Instant::now());
        // The other nodes may refuse just the same, so the client does not move at each refusal.
        let is_due = current.moved_on_at.is_none_or(|at| now >= at + MOVE_ON_INTERVAL);
        if self.len() == 1 || !is_due || !current.is_in_use(refusing) {
            return;
        }
        current.moved_on_at = Some(now);
        drop(current);
        let refusing = Arc::clone(refusing);
        let moving = async move {
            if let Some(spare) = self.spare(&[refusing.endpoint]).await {
                self.switch(&refusing, &spare);
            }
        };
        rt::spawn(moving).detach();
    }
}
