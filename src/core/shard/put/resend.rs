//! Sends a relayed write directly to the replicas that its relay may have failed to reach.
//!
//! Invariant: the duplicate has the same dot and request ID, so a replica that gets both applies
//! the write once and counts once. Not here: when a route has failed (`routes`).

use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;

use super::routes::Routes;
use super::send::send_delta;
use super::{AckState, PutRequest, Puts};
use crate::shard::core::Core;

/// The least time that a direct send gets before a fallback is asked.
const RESEND_PATIENCE_MIN: Duration = Duration::from_millis(1);

/// Sends the write directly to the recipients that are late.
pub(super) fn resend_to_late(core: &mut Core, id: u64, put: &mut PutRequest) {
    let (now, hint_at) = (core.now.elapsed, hint_at(core, put));
    let Some(routes) = awaited_routes(put) else { return };
    let late = routes.take_overdue(&mut core.relays, id, now, hint_at);
    resend(core, id, put, late);
}

impl Puts {
    /// Sends a write directly to the recipients of a relay whose lane broke.
    pub(in crate::shard) fn on_relay_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        relay: MemberNumber,
    ) {
        let Some(mut put) = self.waiting.take(id) else { return };
        let hint_at = hint_at(core, &put);
        // The timer stays as it is. When it fires, it is set for the new stage.
        let lost = awaited_routes(&mut put).map(|routes| routes.take_lost(relay, hint_at));
        resend(core, id, &put, lost.unwrap_or_default());
        self.waiting.restore(id, put);
    }
}

/// The routes of a write, without those to replicas that have answered or are unreachable.
fn awaited_routes(put: &mut PutRequest) -> Option<&mut Routes> {
    let routes = put.routes.as_deref_mut()?;
    // A replica that must be asked again has answered, and is asked directly anyway.
    routes.retain(|replica| {
        put.ack_states.get(&replica) == Some(&AckState::Pending) && !put.to_retry.contains(&replica)
    });
    Some(routes)
}

/// When a fallback is asked for a replica to which the write is sent directly now.
fn hint_at(core: &Core, put: &PutRequest) -> Duration {
    let now = core.now.elapsed;
    let share = put.deadline.saturating_sub(now) / core.config.hedge_divisor;
    put.hedge_at.max(now + share.max(RESEND_PATIENCE_MIN))
}

fn resend(core: &mut Core, id: u64, put: &PutRequest, replicas: Vec<MemberNumber>) {
    for replica in replicas {
        // When a whole zone goes down, the write learns of one member after the other.
        if core.is_up(replica) {
            core.metrics.relay_resends += 1;
            send_delta(core, id, put, replica);
        }
    }
}
