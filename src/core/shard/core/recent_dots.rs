//! The dots that this shard has minted since shortly before it last heard from another member.
//!
//! No connection survives a rollback with the memory, and no member counts as up again before it has
//! had the chance to report the rollback. So these are the only dots that may have been minted twice.
//!
//! Not here: what becomes of them (`rebalancing::slot_reset`).

use std::time::Duration;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::ring::{SLOTS, Slot};

/// How long before the last contact the record begins at least. Frames that were in a socket's buffer
/// at the time of the snapshot are still read after the rollback.
const MARGIN: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(in crate::shard) struct RecentDots {
    earlier: Vec<(Slot, Dot)>,
    later: Vec<(Slot, Dot)>,
    /// When the next contact may drop `earlier`.
    next_rotation: Duration,
    /// Whether a member was heard since the actor ID was drawn. Until then no other node knows its dots.
    is_recording: bool,
}

impl RecentDots {
    #[inline]
    pub(in crate::shard) fn note(&mut self, slot: Slot, dot: Dot) {
        if self.is_recording {
            if self.later.len() == self.later.capacity() && self.later.len() > SLOTS.into() {
                keep_first_of_each(&mut self.later);
                self.later.reserve(SLOTS.into());
            }
            self.later.push((slot, dot));
        }
    }

    /// Records that a frame of a member that is up has arrived.
    pub(in crate::shard) fn on_contact(&mut self, now: Duration) {
        if now >= self.next_rotation {
            std::mem::swap(&mut self.earlier, &mut self.later);
            self.later.clear();
            self.next_rotation = now + MARGIN;
            self.is_recording = true;
        }
    }

    /// Whether [`RecentDots::on_contact`] has anything to do.
    #[inline]
    pub(in crate::shard) fn awaits_contact(&self, now: Duration) -> bool {
        now >= self.next_rotation
    }

    /// Records that the shard has an actor ID that no snapshot has.
    pub(in crate::shard) fn on_new_actor(&mut self, now: Duration) {
        self.is_recording = false;
        self.next_rotation = now + MARGIN;
    }

    /// Takes the first of these dots of each slot and actor, in ascending order.
    pub(in crate::shard) fn take(&mut self) -> Vec<(Slot, Dot)> {
        let mut all = std::mem::take(&mut self.earlier);
        all.append(&mut self.later);
        keep_first_of_each(&mut all);
        all
    }
}

#[cold]
fn keep_first_of_each(dots: &mut Vec<(Slot, Dot)>) {
    dots.sort_unstable();
    dots.dedup_by_key(|(slot, dot)| (*slot, dot.actor));
}
