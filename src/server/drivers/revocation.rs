//! Closing connections that would not be let in any more: because a token was revoked, or a secret is gone.
//!
//! Clients connect again at once. Lanes get time, because the nodes that dialled them open them anew under the newest secret, and
//! until then no replica may be out of reach. Invariant: whatever the other node does, an outdated connection ends in time. Not
//! here: the new lanes (`dial`).

use std::time::Duration;

use super::connection::{Connection, Role};
use super::driver::Driver;
use crate::storage::Disk;

/// The time that the other node has to replace an outdated lane. `dial` tries that at least every five seconds.
/// Meanwhile a removed secret still gives access, so this is no longer than two attempts.
const LANE_REPLACEMENT_GRACE: Duration = Duration::from_secs(10);

impl<D: Disk> Driver<D> {
    /// Adds a connection, unless it has become outdated on its way here.
    pub(in crate::server) fn add_if_authorised(&mut self, connection: Connection) -> Option<usize> {
        if !connection.is_valid(&self.context.secrets) {
            return None;
        }
        if !matches!(connection.role, Role::Lane(_)) {
            self.context.counters.clients_let_in.increment();
        }
        self.sockets.add(connection)
    }

    /// Closes the connections that are outdated: those of clients now, and lanes once their time is over.
    pub(in crate::server) fn close_unauthorised(&mut self) {
        let all = self.sockets.connections.iter();
        let outdated = all.filter(|(_, connection)| !connection.is_valid(&self.context.secrets));
        let outdated =
            outdated.map(|(at, connection)| (at, matches!(connection.role, Role::Lane(_))));
        let (lanes, clients): (Vec<_>, Vec<_>) = outdated.partition(|(_, is_lane)| *is_lane);
        let expire = self.lanes_expire.unwrap_or(self.now.elapsed + LANE_REPLACEMENT_GRACE);
        let are_over = expire <= self.now.elapsed;
        self.lanes_expire = (!lanes.is_empty() && !are_over).then_some(expire);
        let over = lanes.into_iter().filter(|_| are_over);
        for (at, _) in clients.into_iter().chain(over) {
            self.close(at, "what it was opened with is valid no more");
        }
    }
}
