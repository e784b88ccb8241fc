//! What handovers have changed about the routes of routed requests: which members must not be sent any at
//! present, and which have yielded their keys.
//!
//! Each shard of a member yields by itself, so a yield holds for one class of slots.
//!
//! Invariant: a peer's yield ends unless it is announced again. Forgetting it is always safe, because that
//! peer then declines the requests. Not here: the handovers themselves (`forward::handover`).

use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Slot};

/// The slots of a member that one pair of shards has in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct MemberSlots {
    pub(in crate::shard) member: MemberNumber,
    /// The number of classes between the two nodes, and the class of the slots.
    pub(in crate::shard) classes: u16,
    pub(in crate::shard) class: u16,
}

/// The marks of one shard. There are few, so plain lists are enough.
#[derive(Debug, Default)]
pub(in crate::shard) struct HandoverMarks {
    /// The members that hand keys over or take them back, each with the ID of its notice.
    held: Vec<(MemberNumber, u64)>,
    /// The slots that their members have yielded, each with the time at which that is forgotten. This node
    /// may be among them.
    yielded: Vec<(MemberSlots, Duration)>,
    /// Whether this shard leaves routed requests to the other replicas. While it takes its keys back, it
    /// still does, although its own requests already wait for it.
    pub(in crate::shard) is_yielding: bool,
}

impl HandoverMarks {
    /// Holds the requests for a member back. They then go to that member, unless it yields again.
    pub(in crate::shard) fn hold(&mut self, slots: MemberSlots, notice: u64) {
        self.held.push((slots.member, notice));
        self.yielded.retain(|(other, _)| *other != slots);
    }

    /// Records that a member has released the requests that its notice held back.
    pub(in crate::shard) fn release(&mut self, member: MemberNumber, notice: u64) {
        self.held.retain(|other| *other != (member, notice));
    }

    /// Whether routed requests for a member must be held back.
    #[inline]
    pub(in crate::shard) fn is_held(&self, member: MemberNumber) -> bool {
        self.held.iter().any(|(other, _)| *other == member)
    }

    /// Records that a member has yielded slots, as far as is known until a time.
    pub(in crate::shard) fn mark_yielded(&mut self, slots: MemberSlots, until: Duration) {
        self.yielded.retain(|(other, _)| *other != slots);
        self.yielded.push((slots, until));
    }

    /// Whether a member has yielded a slot.
    #[inline]
    pub(in crate::shard) fn has_yielded(&self, member: MemberNumber, slot: Slot) -> bool {
        let has_slot = |it: &MemberSlots| it.member == member && slot.shard(it.classes) == it.class;
        self.yielded.iter().any(|(slots, _)| has_slot(slots))
    }

    /// Whether the routes are those of the ring alone.
    #[inline]
    pub(in crate::shard) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.yielded.is_empty()
    }

    /// When the first yield is forgotten.
    pub(in crate::shard) fn next_expiry(&self) -> Option<Duration> {
        self.yielded.iter().map(|(_, until)| *until).min().filter(|it| *it < Duration::MAX)
    }

    /// Forgets the yields that have not been announced again in time.
    pub(in crate::shard) fn expire(&mut self, now: Duration) {
        self.yielded.retain(|(_, until)| now < *until);
    }

    /// Forgets the marks of a member, whose next notice or release may have been lost.
    pub(in crate::shard) fn on_lane_lost(&mut self, member: MemberNumber) {
        self.held.retain(|(other, _)| *other != member);
        self.yielded.retain(|(slots, _)| slots.member != member);
    }
}
