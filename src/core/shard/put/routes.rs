//! The routes of a write to other zones. The coordinator sends it to one replica in each, the
//! *relay*, which passes it on to the others there.
//!
//! All writes of a slot take the same route, whatever their size, so that they arrive in order. A
//! small write that overtook a large one would leave a gap in the recipient's clock, and
//! anti-entropy would fetch the large one a second time.
//!
//! | failure | the coordinator |
//! |---|---|
//! | the relay is down or silent | chooses another one for the next writes |
//! | the relay's lane breaks, or a recipient is late | sends the write directly |
//! | that fails too | asks a fallback |
//! | the replica set changes, or a recipient is asked again | sends the write directly |
//! | any, after the client was answered | leaves the write to anti-entropy and read repair |
//!
//! Invariant: each replica counts only by its own answer. Not here: the relay's side (`relay`), and
//! when a relay is overdue (`flow_control::relays`).

use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Slot};
use ringdove_protocol::wire::Recipient;

use crate::shard::core::Core;
use crate::shard::flow_control::relays::Relays;

/// The replicas that get a write through a relay, and are not treated like direct ones yet.
#[derive(Debug)]
pub(super) struct Routes {
    legs: Vec<Leg>,
    /// The bytes of the write's key and value.
    bytes: u32,
    /// When the write is sent directly at the latest, so that the answers can still come in time.
    resend_by: Duration,
}

/// The route to one replica.
#[derive(Debug)]
struct Leg {
    recipient: MemberNumber,
    relay: MemberNumber,
    stage: Stage,
    /// When the stage ends, or must be checked again.
    due: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The write may still be on its way to the relay.
    Crossing,
    /// The relay has answered, so it has passed the write on.
    PassedOn,
    /// The write was sent directly. A fallback is asked when this stage ends.
    Resent,
}

impl Routes {
    /// Chooses a relay in each zone that needs one, and calls `send` with it and its recipients.
    /// Returns `None` if no zone does.
    pub(super) fn begin(
        core: &mut Core,
        (id, slot): (u64, Slot),
        bytes: usize,
        deadline: Duration,
        mut send: impl FnMut(&mut Core, MemberNumber, Vec<Recipient>),
    ) -> Option<Box<Self>> {
        let zones = core.replicas.relay_groups(slot).len();
        if zones == 0 {
            return None;
        }
        let (now, bytes) = (core.now.elapsed, u32::try_from(bytes).unwrap_or(u32::MAX));
        let resend_by = now + deadline.saturating_sub(now) / 2;
        let mut legs = Vec::new();
        for zone in 0..zones {
            let group = &core.replicas.relay_groups(slot)[zone];
            let relay = core.relays.choose(&group.replicas, now);
            let due = core.relays.on_sent(relay, id, bytes, now).min(resend_by);
            let mut recipients = Vec::with_capacity(group.replicas.len());
            for recipient in group.replicas.iter().copied().filter(|replica| *replica != relay) {
                legs.push(Leg { recipient, relay, stage: Stage::Crossing, due });
                recipients.push(Recipient { member: recipient, request: id });
            }
            // As in `send_incoming`, nothing waits for the answer of the incoming replica.
            let incoming = group.incoming;
            recipients
                .extend(incoming.map(|member| Recipient { member, request: core.ids.draw() }));
            core.metrics.relayed_writes += 1;
            send(core, relay, recipients);
        }
        Some(Box::new(Routes { legs, bytes, resend_by }))
    }

    /// Whether it is too early to ask a fallback for this replica. Until a direct send has had its
    /// time, the fault may be the relay's.
    pub(super) fn defers_hint(&self, replica: MemberNumber) -> bool {
        self.legs.iter().any(|leg| leg.recipient == replica)
    }

    /// The replicas that get the write from this relay.
    pub(super) fn recipients_of(&self, relay: MemberNumber) -> Vec<MemberNumber> {
        self.legs.iter().filter(|leg| leg.relay == relay).map(|leg| leg.recipient).collect()
    }

    /// Ends the routes to the replicas that are no longer waited for.
    pub(super) fn retain(&mut self, is_awaited: impl Fn(MemberNumber) -> bool) {
        self.legs.retain(|leg| is_awaited(leg.recipient));
    }

    /// Returns the late replicas, to which the write must now be sent directly. A fallback may be
    /// asked for them from `hint_at` on.
    pub(super) fn take_overdue(
        &mut self,
        relays: &mut Relays,
        id: u64,
        now: Duration,
        hint_at: Duration,
    ) -> Vec<MemberNumber> {
        self.legs.retain(|leg| leg.stage != Stage::Resent || now < leg.due);
        let mut overdue = Vec::new();
        for leg in self.legs.iter_mut().filter(|leg| leg.due <= now) {
            if leg.stage == Stage::Crossing {
                let due = relays.overdue_at(leg.relay, id).unwrap_or_else(|| {
                    // The write may have crossed just now, so the recipient's time starts anew.
                    leg.stage = Stage::PassedOn;
                    relays.answered_at(leg.relay) + relays.patience(leg.relay, self.bytes)
                });
                leg.due = due.min(self.resend_by);
            }
            if leg.due <= now {
                if leg.stage == Stage::Crossing {
                    relays.mark_overdue(leg.relay);
                }
                (leg.stage, leg.due) = (Stage::Resent, hint_at);
                overdue.push(leg.recipient);
            }
        }
        overdue
    }

    /// Returns the replicas to which the write must be sent directly, because their relay's lane
    /// broke. A fallback may be asked for them from `hint_at` on.
    pub(super) fn take_lost(
        &mut self,
        relay: MemberNumber,
        hint_at: Duration,
    ) -> Vec<MemberNumber> {
        // Even a relay that has answered may have died with the write in its send buffers.
        let lost = self.legs.iter_mut().filter(|it| it.relay == relay && it.stage != Stage::Resent);
        lost.map(|leg| {
            (leg.stage, leg.due) = (Stage::Resent, hint_at);
            leg.recipient
        })
        .collect()
    }
}

/// The earlier of a write's other timer and the time at which its routes must be checked.
#[inline]
pub(super) fn first_timer(routes: Option<&Routes>, other: Duration) -> Duration {
    routes.map_or(other, |routes| routes.legs.iter().fold(other, |first, leg| first.min(leg.due)))
}
