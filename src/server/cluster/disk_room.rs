//! The room on the disks: what a quota leaves of this node's, and how much of each member's the
//! preparation of a history may take.
//!
//! Not here: measuring the free space (`control_disk`), and finding a quota (`storage`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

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

/// By this time after its start, a node has the figures of all members that report any.
pub(super) const FIRST_REPORTS_TIME: Duration = Duration::from_secs(30);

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
    let divisor = if is_preparing { ROOM_DIVISOR } else { IDLE_ROOM_DIVISOR };
    let allowance = |member| match room(member) {
        // It would copy all versions when it is back, whatever room it has. The preparation needs
        // it anyway.
        _ if !view.is_up(member) && is_preparing => 0,
        // It may be back, and a preparation may have begun, before this allowance is renewed.
        _ if !view.is_up(member) => BACKFILL_BYTES_MIN.div_ceil(writers),
        None => u64::MAX,
        Some(0) => 0,
        Some(room) => (room / divisor).max(BACKFILL_BYTES_MIN).div_ceil(writers),
    };
    view.ring.members.iter().map(|member| (member.number, allowance(member.number))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_counts_until_the_members_have_reported_it() {
        let mut growth = RecentGrowth::default();
        let found = [10, 40, 50, 50, 50, 50, 50, 20].map(|used| growth.measure(used));
        assert_eq!(found, [0, 30, 40, 40, 40, 10, 0, 0]);
    }
}
