//! Tells the fronts which members clients should be directed to.

use std::cell::LazyCell;
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Ring, Roster, RosterEntry};

use crate::Control;
use crate::core::Phase;
use crate::gossip::Membership;
use crate::local_node::notice::refuses_clients;

/// For how long a node still counts as full after it last was. A node at its limit has room
/// whenever a key is deleted, and must not draw its clients back each time.
const KEYS_FULL_HOLD: Duration = Duration::from_secs(3);

/// A younger backlog of expired keys is not reported.
const EXPIRY_BACKLOG_MIN: Duration = Duration::from_secs(10);

impl Control {
    /// Sets whether this node's Redis front is turned off. Must be called before the first event.
    pub fn set_redis_off(&mut self, is_off: bool) {
        self.core.me.redis_off = is_off;
    }

    /// Sets whether a shard of this node has no memory for new keys now.
    pub fn set_keys_full(&mut self, is_full: bool) {
        let Phase::Member(members) = &mut self.core.phase else { return };
        let now = self.core.me.now;
        members.keys_full_until = match is_full {
            true => Some(now + KEYS_FULL_HOLD),
            false => members.keys_full_until.filter(|until| now < *until),
        };
    }

    /// Sets how long ago the keys expired that this node is removing.
    pub fn set_expiry_backlog(&mut self, age: Duration) {
        let Phase::Member(members) = &mut self.core.phase else { return };
        let seconds = u32::try_from(age.as_secs()).unwrap_or(u32::MAX);
        members.local.expiry_backlog_s = if age >= EXPIRY_BACKLOG_MIN { seconds } else { 0 };
    }

    /// Whether this node was a member, and the ring no longer names it.
    pub fn has_left(&self) -> bool {
        matches!(self.core.phase, Phase::Left(_))
    }

    /// The ring and the state of its members; `None` while this node is not a member.
    pub fn roster(&self) -> Option<(&Ring, Roster)> {
        let Phase::Member(members) = &self.core.phase else { return None };
        let has_quorum = LazyCell::new(|| self.core.has_quorum());
        let entries = members.by_age.iter().map(|number| entry(members, *number, || *has_quorum));
        let (me, epoch) = (members.me, members.ring.epoch);
        Some((&members.ring, Roster { me, epoch, members: entries.collect() }))
    }
}

fn entry(members: &Membership, number: MemberNumber, has_quorum: impl Fn() -> bool) -> RosterEntry {
    let stores_writes = members.takes_writes(number) && !members.is_stalled(number);
    let Some(known) = members.others.get(&number) else {
        return RosterEntry {
            number,
            addr: members.local.addr,
            is_up: true,
            takes_writes: stores_writes
                && members.keys_full_until.is_none()
                && !refuses_clients(&members.local.notices),
            is_slow: members.is_slow(number),
            serves_redis: !members.local.redis_off,
        };
    };
    // In a partial cut, this node may be one of the few that the member still reaches.
    let is_worse_off = known.up && known.cannot_lead && has_quorum();
    RosterEntry {
        number,
        addr: known.addr,
        is_up: known.usable() && !members.has_stalled_lane(number),
        takes_writes: stores_writes
            && !known.keys_full
            && !is_worse_off
            && !refuses_clients(&known.notices),
        is_slow: members.is_slow(number),
        serves_redis: known.protocols().is_some() && !known.redis_off,
    }
}
