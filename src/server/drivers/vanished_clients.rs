//! Disconnects a driver's clients whose machine has vanished, and marks those that may have.
//!
//! Not here: finding them (`listener/vanished.rs`).

use super::connection::Role;
use super::driver::Driver;
use crate::server::network::unresponsive::{Verdict, Verdicts, discard_unsent};

impl Driver {
    /// Applies the latest verdicts, which replace all earlier ones.
    pub(super) fn on_unresponsive(&mut self, verdicts: &Verdicts) {
        let all = self.sockets.connections.iter();
        // Lanes have a shorter timeout in the kernel.
        let clients = all.filter(|(_, connection)| !matches!(connection.role, Role::Lane(_)));
        for at in Vec::from_iter(clients.map(|(at, _)| at)) {
            let Some(client) = self.sockets.connections.get_mut(at) else { continue };
            let verdict = client.socket_id.and_then(|id| verdicts.get(&id));
            client.is_congested = verdict == Some(&Verdict::Congested);
            client.is_unresponsive = verdict.is_some() && !client.is_congested;
            if verdict == Some(&Verdict::Vanished) {
                discard_unsent(&client.socket);
                self.close(at, "its machine has stopped answering");
            }
        }
    }
}
