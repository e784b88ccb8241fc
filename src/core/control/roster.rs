//! Lists the members for the fronts that direct clients to other nodes.

use super::Control;
use super::core::Phase;
use super::membership::Membership;
use crate::ring::{MemberNumber, Ring, Roster, RosterEntry};
use crate::wire::PROTOCOL_REDIS_DISCOVERY;

impl Control {
    /// Sets whether this node's Redis front is turned off. Must be called before the first event.
    pub fn set_redis_off(&mut self, is_off: bool) {
        self.core.me.redis_off = is_off;
    }

    /// The ring and the state of its members; `None` while this node is not a member.
    pub fn roster(&self) -> Option<(&Ring, Roster)> {
        let Phase::Member(members) = &self.core.phase else { return None };
        let entries = members.by_age.iter().map(|number| entry(members, *number));
        let (me, epoch) = (members.me, members.ring.epoch);
        Some((&members.ring, Roster { me, epoch, members: entries.collect() }))
    }
}

fn entry(members: &Membership, number: MemberNumber) -> RosterEntry {
    let (addr, is_up, serves_redis) = match members.others.get(&number) {
        None => (members.local.addr, true, !members.local.redis_off),
        Some(known) => {
            // Earlier releases do not say whether their Redis front is on.
            let tells = known.protocols().is_some_and(|it| it.speaks >= PROTOCOL_REDIS_DISCOVERY);
            (known.addr, known.usable(), tells && !known.redis_off)
        }
    };
    RosterEntry { number, addr, is_up, takes_writes: members.takes_writes(number), serves_redis }
}
