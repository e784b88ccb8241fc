//! What a member tells a node that asks whether a certain member still runs.

use ringdove_protocol::wire::datagram::{Hello, Sighting};

use super::{Membership, RemoteMember};
use crate::event::Now;

impl Membership {
    /// What this member knows of the one that a hello seeks, or of members that have taken over its
    /// name. `None` if the hello seeks none.
    pub fn sighting(&self, hello: &Hello, now: Now) -> Option<Sighting> {
        let sought = hello.seeks.as_ref()?;
        let ms_since = |then: Now| now.saturating_sub(then).as_millis() as u64;
        // A disk that the ring remembers may come back beside the node that has taken its name.
        let is_awaited = hello.has_own_disk && self.ring.remembered_disk(sought.id).is_some();
        let is_sought = |id, name: &str| id == sought.id || name == sought.name && !is_awaited;
        // Copies of a cluster of one are separate clusters, so a single member does not report
        // itself.
        if is_sought(self.local.id, &self.local.name) && !self.others.is_empty() {
            return Some(Sighting::Up { addr: self.local.addr, heard_ms: Some(0) });
        }
        let members = self.others.values().filter(|known| is_sought(known.id, &known.name));
        Some(match members.max_by_key(|known| (known.up, known.since)) {
            Some(RemoteMember { up: true, last_heard: heard, addr, .. }) => {
                Sighting::Up { addr: *addr, heard_ms: heard.map(ms_since) }
            }
            Some(RemoteMember { up: false, since, .. }) => {
                Sighting::Down { for_ms: ms_since(*since) }
            }
            None => Sighting::Absent,
        })
    }
}
