//! What a member tells a node that asks whether a certain member still runs.

use ringdove_protocol::wire::datagram::{Sighting, SoughtMember};

use super::{Membership, RemoteMember};
use crate::control::event::Now;

impl Membership {
    /// What this member knows of the sought one, or of members that have taken over its name.
    pub fn sighting(&self, sought: &SoughtMember, now: Now) -> Sighting {
        let ms_since = |then: Now| now.saturating_sub(then).as_millis() as u64;
        let is_sought = |id, name: &str| id == sought.id || name == sought.name;
        // Copies of a cluster of one are separate clusters, so a single member does not report
        // itself.
        if is_sought(self.local.id, &self.local.name) && !self.others.is_empty() {
            return Sighting::Up { addr: self.local.addr, heard_ms: Some(0) };
        }
        let members = self.others.values().filter(|known| is_sought(known.id, &known.name));
        match members.max_by_key(|known| (known.up, known.since)) {
            Some(RemoteMember { up: true, last_heard: heard, addr, .. }) => {
                Sighting::Up { addr: *addr, heard_ms: heard.map(ms_since) }
            }
            Some(RemoteMember { up: false, since, .. }) => {
                Sighting::Down { for_ms: ms_since(*since) }
            }
            None => Sighting::Absent,
        }
    }
}
