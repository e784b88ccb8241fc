//! Chooses the node for new requests. The client uses one node at a time, and fails over when the
//! connection breaks or the node stops replying.
//!
//! Invariant: all new requests go through one connection. Requests in flight on an abandoned
//! connection may still be answered there. Not here: the order in which endpoints are tried
//! (`failover`).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::connection::Connection;
use super::dial::{ClientIdentity, DialError, DialedConnection, dial};
use super::error::{DialFailure, RequestError};
use super::failover::{FailoverOrder, PREFERRED_ENDPOINT};
use super::permits::Permits;
use super::staggered::Staggered;
use crate::rt;

/// When dialling has taken the connect timeout divided by this, the next endpoint is dialled in
/// parallel.
const STAGGER_DIVISOR: u32 = 4;

/// The endpoints, and the connection in use.
#[derive(Debug)]
pub(super) struct Pool {
    endpoints: Vec<String>,
    identity: Arc<ClientIdentity>,
    connect_timeout: Duration,
    current: Mutex<Current>,
    dialling: Permits,
}

#[derive(Debug)]
struct Current {
    /// The index of the endpoint in use, and the connection to it.
    connection: Option<(usize, Arc<Connection>)>,
    failover: FailoverOrder,
}

impl Current {
    fn usable(&self) -> Option<Arc<Connection>> {
        let (_, connection) = self.connection.as_ref()?;
        connection.is_usable().then(|| Arc::clone(connection))
    }

    /// Stops using the connection.
    fn abandon(&mut self) {
        if let Some((at, _)) = self.connection.take() {
            self.failover.on_disconnected(at, Instant::now());
        }
    }

    fn install(&mut self, at: usize, opened: DialedConnection) -> Arc<Connection> {
        let connection = Arc::new(Connection::start(opened));
        self.connection = Some((at, Arc::clone(&connection)));
        self.failover.on_connected(at, Instant::now(), rand::random());
        connection
    }
}

impl Pool {
    pub(super) fn new(
        endpoints: Vec<String>,
        identity: ClientIdentity,
        connect_timeout: Duration,
    ) -> Self {
        let failover = FailoverOrder::new(endpoints.len());
        let current = Mutex::new(Current { connection: None, failover });
        let identity = Arc::new(identity);
        Pool { endpoints, identity, connect_timeout, current, dialling: Permits::new(1) }
    }

    /// The number of endpoints.
    pub(super) fn len(&self) -> usize {
        self.endpoints.len()
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().expect("no thread panics while holding this lock")
    }

    /// The connection in use, if new requests may go through it.
    pub(super) fn usable_connection(&self) -> Option<Arc<Connection>> {
        self.current().usable()
    }

    /// The connection in use. If there is no usable one, the endpoints are dialled.
    pub(super) async fn connection(self: &Arc<Self>) -> Result<Arc<Connection>, RequestError> {
        if let Some(connection) = self.in_use() {
            return Ok(connection);
        }
        let _turn = self.dialling.acquire().await;
        // Another request may have opened a connection while this one waited for the permit.
        if let Some(connection) = self.usable_connection() {
            return Ok(connection);
        }
        let order = {
            let mut current = self.current();
            current.abandon();
            current.failover.order(rand::random_range(0..self.len()))
        };
        // Boxed, because dialling is rare and its future is large. Otherwise the future of every
        // request would contain it.
        let (at, opened) = Box::pin(self.dial_round(order)).await?;
        Ok(self.current().install(at, opened))
    }

    /// The connection in use, if it is usable. Starts a failback when one is due.
    fn in_use(self: &Arc<Self>) -> Option<Arc<Connection>> {
        let mut current = self.current();
        let connection = current.usable()?;
        if current.failover.is_failed_over()
            && current.failover.should_fail_back(Instant::now(), rand::random())
        {
            drop(current);
            self.fail_back();
        }
        Some(connection)
    }

    /// Dials the preferred endpoint in the background, and switches to it if its node is serving.
    fn fail_back(self: &Arc<Self>) {
        let (endpoint, identity) =
            (self.endpoints[PREFERRED_ENDPOINT].clone(), Arc::clone(&self.identity));
        let (limit, pool) = (self.connect_timeout, Arc::downgrade(self));
        let returning = async move {
            let Ok(opened) = dial(&endpoint, &identity, limit).await else { return };
            // The client may have been dropped by now.
            if let Some(pool) = pool.upgrade().filter(|_| opened.welcome.serving) {
                pool.current().install(PREFERRED_ENDPOINT, opened);
            }
        };
        rt::spawn(returning).detach();
    }

    /// Stops using this connection for new requests. Requests in flight on it may still be
    /// answered.
    pub(super) fn abandon(&self, left: &Arc<Connection>) {
        let mut current = self.current();
        if current.connection.as_ref().is_some_and(|(_, connection)| Arc::ptr_eq(connection, left))
        {
            current.abandon();
        }
    }

    /// Tries every endpoint once, in this order. A node that is serving is preferred. Failing that,
    /// one that is not serving yet is used, because it can at least say what it is waiting for.
    async fn dial_round(
        &self,
        order: Vec<usize>,
    ) -> Result<(usize, DialedConnection), RequestError> {
        let attempts = order.into_iter().map(|at| async move {
            self.current().failover.on_dial(at);
            (at, dial(&self.endpoints[at], &self.identity, self.connect_timeout).await)
        });
        let mut attempts = Staggered::new(attempts, self.connect_timeout / STAGGER_DIVISOR);
        let mut tried = Vec::new();
        let mut idle = None;
        while let Some((at, outcome)) = attempts.next().await {
            match outcome {
                Ok(opened) if opened.welcome.serving => return Ok((at, opened)),
                Ok(opened) => {
                    idle.get_or_insert((at, opened));
                }
                Err(why) => tried.push((at, why)),
            }
        }
        idle.ok_or_else(|| {
            tried.sort_unstable_by_key(|(at, _)| *at);
            let tried = tried.into_iter().map(|(at, DialError { why, access_denied })| {
                DialFailure { endpoint: self.endpoints[at].clone(), why, access_denied }
            });
            RequestError::Unreachable { tried: tried.collect() }
        })
    }
}
