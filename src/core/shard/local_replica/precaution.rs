//! The comparison with other replicas after a start on what may be an old copy of the data.
//!
//! After a reboot the restore-detection file is gone, so the node cannot tell whether its disk has
//! lost writes that it has acknowledged. Its slots then catch up as after a known loss (`recovery`),
//! and a read that needs them waits meanwhile. But a loss is unlikely, so they wait only for the
//! replicas that are up, and nothing is recorded: other replicas take the copy for complete, and it
//! needs no new epoch.
//!
//! Invariant: the precaution ends without any member that is down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Slot, View};

use crate::shard::core::Core;
use crate::shard::core::recovery::{CopiedFrom, has_caught_up};

/// For how long after the start a member that seems down may merely not have been heard yet.
const FIRST_CONTACT_TIME: Duration = Duration::from_secs(2);

impl Core {
    /// Begins the precaution, if this start needs it. Call it with the first view.
    pub(in crate::shard) fn start_precaution(&mut self, view: &View) {
        if !self.config.may_be_old_copy || self.recovery.begun {
            return;
        }
        let is_shared =
            |slot: &Slot| view.is_replica(*slot) && view.ring.replica_set(*slot).len() > 1;
        let slots = Slot::all().filter(|slot| self.is_in_shard(*slot) && is_shared(slot));
        self.recovery.slots = slots.map(|slot| (slot, BTreeMap::new())).collect();
        self.recovery.precaution_listens_until = Some(self.now.elapsed + FIRST_CONTACT_TIME);
    }

    /// Whether the slots that have not caught up are only suspected of a loss.
    pub(in crate::shard) fn is_precaution(&self) -> bool {
        self.recovery.precaution_listens_until.is_some()
    }

    /// Whether a slot is still being compared as a precaution. That is short, so reads wait for it.
    pub(in crate::shard) fn is_comparing(&self, slot: Slot) -> bool {
        self.is_precaution() && self.recovery.slots.contains_key(&slot)
    }

    /// Lets the slots count that have been compared with enough replicas, or with all that are up.
    pub(in crate::shard) fn update_precaution(&mut self) {
        let (Some(view), Some(until)) = (&self.view, self.recovery.precaution_listens_until) else {
            return;
        };
        // A node without room compares nothing, and must still serve reads and deletes.
        let can_compare = self.can_accept_pages() && self.store.poisoned().is_none();
        let is_listening = self.now.elapsed < until;
        self.recovery.slots.retain(|slot, compared| {
            let waits = is_listening || uncompared(view, *slot, compared).next().is_some();
            can_compare && waits && view.is_replica(*slot) && !has_caught_up(view, *slot, compared)
        });
        if self.recovery.slots.is_empty() {
            self.recovery.precaution_listens_until = None;
        }
    }

    /// The members that the precaution waits for.
    pub(in crate::shard) fn uncompared_peers(&self, view: &View) -> BTreeSet<MemberNumber> {
        let slots = self.recovery.slots.iter().take_while(|_| self.is_precaution());
        slots.flat_map(|(slot, compared)| uncompared(view, *slot, compared)).collect()
    }
}

/// The other replicas of a slot that are up, and that it has not been compared with.
fn uncompared(
    view: &View,
    slot: Slot,
    compared: &CopiedFrom,
) -> impl Iterator<Item = MemberNumber> {
    let others = view.ring.replica_set(slot).iter().copied().filter(|it| *it != view.me);
    others.filter(|it| view.is_up(*it) && !compared.contains_key(it))
}
