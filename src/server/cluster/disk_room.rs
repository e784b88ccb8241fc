//! The room on the disks: what a quota leaves of this node's, and how much of each member's the
//! preparation of a history may take.
//!
//! Not here: measuring the free space (`control_disk`), and finding a quota (`storage`).

use std::collections::{BTreeMap, VecDeque};

use ringdove_protocol::ring::{MemberNumber, View};

use crate::server::queues::inbox::Mailbox;

/// All shards of the cluster together may write this fraction of a member's room in a second. The
/// figure of that room is up to about three seconds old, and the reserve grows with the data.
const ROOM_DIVISOR: u64 = 6;
/// The same while no history is being prepared. A preparation may begin before the next allowance, right
/// after an import that no figure includes yet.
const IDLE_ROOM_DIVISOR: u64 = 64;
/// The least that they may write in a second while there is any room, so that it is used up in the end.
const BACKFILL_BYTES_MIN: u64 = 512 << 10;

/// How many measurements, one a second, cover the age of a member's figure.
const MEASUREMENTS: usize = 5;

/// How much this node's data have grown in the last seconds. A member's last report does not include
/// those writes yet, although its disk has probably got as many.
#[derive(Debug, Default)]
pub(in crate::server) struct RecentGrowth(VecDeque<u64>);

impl RecentGrowth {
    /// Records the bytes that the data take now, and returns their recent growth.
    pub(super) fn measure(&mut self, used: u64) -> u64 {
        if self.0.len() == MEASUREMENTS {
            self.0.pop_front();
        }
        self.0.push_back(used);
        used.saturating_sub(self.0[0])
    }
}

/// The free bytes of this node's disk, given those that the file system reports. They are fewer
/// if a shard has met a quota.
pub(in crate::server) fn within_quota(drivers: &[Mailbox], reported: Option<u64>) -> Option<u64> {
    drivers.iter().filter_map(|driver| driver.stats().footprint.quota_left).chain(reported).min()
}

/// How many bytes of missing versions each of this node's shards may write to each member in the
/// next second. `room` has a member's bytes above its headroom, if it has reported them.
pub(super) fn backfill_allowances(
    view: &View,
    shards: u16,
    room: impl Fn(MemberNumber) -> Option<u64>,
) -> BTreeMap<MemberNumber, u64> {
    let writers = view.ring.members.len() as u64 * u64::from(shards);
    let is_preparing = view.ring.policies.preparation().is_some();
    let allowance =
        |member| allowance(view.is_up(member), room(member), is_preparing).div_ceil(writers);
    view.ring.members.iter().map(|member| (member.number, allowance(member.number))).collect()
}

/// How many bytes of missing versions all shards together may write to a member in the next second.
fn allowance(is_up: bool, room: Option<u64>, is_preparing: bool) -> u64 {
    let divisor = if is_preparing { ROOM_DIVISOR } else { IDLE_ROOM_DIVISOR };
    match (is_up, room) {
        // It would copy all versions when it is back, whatever room it has. The preparation needs
        // it anyway.
        (false, _) if is_preparing => 0,
        // It may be back, and a preparation may have begun, before this allowance is renewed.
        (false, _) => BACKFILL_BYTES_MIN,
        // A member reports no room in the first second after each of its starts.
        (true, None) => BACKFILL_BYTES_MIN,
        (true, Some(0)) => 0,
        (true, Some(room)) => (room / divisor).max(BACKFILL_BYTES_MIN),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_current_report_of_room_allows_more_than_the_minimum() {
        let room = Some(6 << 30);
        assert_eq!([true, false].map(|it| allowance(true, room, it)), [1 << 30, 96 << 20]);
        assert_eq!([true, false].map(|it| allowance(true, None, it)), [BACKFILL_BYTES_MIN; 2]);
        assert_eq!([true, false].map(|it| allowance(false, room, it)), [0, BACKFILL_BYTES_MIN]);
        assert_eq!(allowance(true, Some(0), true), 0);
    }

    #[test]
    fn growth_counts_until_the_members_have_reported_it() {
        let mut growth = RecentGrowth::default();
        let found = [10, 40, 50, 50, 50, 50, 50, 20].map(|used| growth.measure(used));
        assert_eq!(found, [0, 30, 40, 40, 40, 10, 0, 0]);
    }
}
