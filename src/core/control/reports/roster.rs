//! Tells which nodes clients should be directed to: the members for the fronts, and this node for its probe.

use std::cell::LazyCell;
use std::time::Duration;

use ringdove_protocol::ring::{Member, MemberNumber, Partition, Ring, Roster, RosterEntry, View};
use ringdove_protocol::wire::PROTOCOL_REDIS_DISCOVERY;

use crate::control::Control;
use crate::control::core::Phase;
use crate::control::gossip::Membership;
use crate::control::local_node::notice::refuses_clients;
use crate::control::ring_analysis::member_names::counted;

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

    /// Why the next node must not be stopped yet, if this one is taking the place of a lost member in
    /// this view.
    pub fn unfinished_replacement(&self, view: &View) -> Option<String> {
        let state = &self.core.me.state;
        let earlier_ids = state.former.as_ref().map_or(&[][..], |it| &it.ids);
        let ring = &view.ring;
        let me = ring.member(view.me)?;
        let is_at_my_address =
            |it: &&Member| it.addr == me.addr && it.since < me.since && !view.is_up(it.number);
        let by_address =
            || ring.members.iter().rfind(is_at_my_address).filter(|_| state.is_filling);
        let old = view.predecessor(earlier_ids).or_else(by_address);
        if let Some(old) = old.filter(|old| !old.leaving) {
            return Some(format!(
                "this node has joined beside an earlier member {}, which is down; unless that will \
                 return, run `ringdove apply replace {} {}`",
                old.name, old.id, me.id
            ));
        }
        // Older members also take over from a lost one. But if they failed the probe, no node might be left.
        let restores = |at: &Partition| at.awaits(view.me) && lacks_replica(view, at);
        // The ring does not record whom `apply replace` has named, but that is usually the newest member.
        let is_newest = ring.members.last().is_some_and(|it| it.number == view.me)
            && ring.members.iter().any(|it| it.leaving && !view.is_up(it.number));
        let takes_over = state.is_filling || is_newest;
        if old.is_none() && !(takes_over && ring.partitions.iter().any(restores)) {
            return None;
        }
        let left = ring.partitions.iter().filter(|at| at.awaits(view.me)).count() as u64;
        let state = match left {
            0 => "waits for the old member to leave the ring".to_owned(),
            _ => format!("has yet to copy {}", counted(left, "partition", "partitions")),
        };
        let paused = if ring.paused { "; rebalancing is paused" } else { "" };
        Some(format!("this node replaces missing replicas, and {state}{paused}"))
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
    // Earlier releases do not say whether their Redis front is on.
    let tells = known.protocols().is_some_and(|it| it.speaks >= PROTOCOL_REDIS_DISCOVERY);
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
        serves_redis: tells && !known.redis_off,
    }
}

/// Whether a partition has fewer whole replicas than it is to get, or has one that is down for good.
fn lacks_replica(view: &View, at: &Partition) -> bool {
    let is_gone = |it: &MemberNumber| {
        view.ring.member(*it).is_none_or(|member| member.leaving) && !view.is_up(*it)
    };
    let whole = match at.settling() {
        Some(_) => at.before().last().unwrap_or(&at.row),
        None => &at.row,
    };
    let wanted = at.goal.as_ref().map_or_else(|| at.heading().len(), Vec::len);
    whole.len() < wanted || whole.iter().any(is_gone)
}
