//! Tells a driver's Redis clients which nodes to use.
//!
//! Invariant: every Redis connection has the latest topology, so commands need not fetch it. Not
//! here: the choice of nodes, and the replies (`resp`).

use std::sync::Arc;

use ringdove_resp::Topology;

use super::connection::Role;
use super::driver::Driver;

impl Driver {
    /// Passes a new topology to all Redis clients, and its events to those that have subscribed.
    pub(in crate::server) fn on_topology(&mut self, topology: Option<Arc<Topology>>) {
        let switches = topology.as_ref().map(|it| self.switches.update(it)).unwrap_or_default();
        let has_left = topology.as_deref().is_some_and(Topology::has_left);
        self.topology = topology;
        let all = self.sockets.connections.iter();
        let clients = all.filter(|(_, connection)| matches!(connection.role, Role::Redis(_)));
        for at in Vec::from_iter(clients.map(|(at, _)| at)) {
            // Most clients ask for the primary again only when they lose their connection.
            if has_left {
                self.close(at, "this node has left the cluster");
                continue;
            }
            let connection = self.sockets.connections.get_mut(at);
            let Some((redis, out)) = connection.and_then(|it| it.as_redis()) else { continue };
            redis.session.set_topology(self.topology.clone());
            if switches.is_empty() || !redis.session.is_subscribed() {
                continue;
            }
            if redis.session.publish_switches(&switches, self.now.wall_ms, out) {
                self.replied(at);
            } else {
                // Otherwise the client would go on waiting for events.
                self.close(at, "its token is no longer valid");
            }
        }
    }
}
