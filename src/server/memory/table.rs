//! The table that divides a node's memory among its parts. `limits.md` shows it to users.
//!
//! Invariant: from [`SMALLEST_NODE`] up, the default limits add up to at most three quarters of the
//! node's memory. The last quarter is for what does not grow with the load, such as code, stacks and
//! the ring, and for what the allocator keeps.

const MIB: u64 = 1 << 20;
/// The least memory for which the table is made. A smaller node gets the same proportions.
const SMALLEST_NODE: u64 = 256 * MIB;

/// Something in a node whose memory can grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum MemoryPart {
    /// The cached entries of the index.
    KeyCache,
    /// The changes to the index that are being saved.
    UnsavedIndex,
    /// The cached end of the log.
    LogTail,
    /// Requests in flight, with their copies in log batches.
    Requests,
    /// Requests that have partly arrived, and replies that are being built or are unread.
    ClientBuffers,
    /// Frames on their way to and from other members.
    Lanes,
    /// Hints for other members.
    Hints,
    /// The journals of changed keys.
    Journals,
    /// The names of deleted keys, for replicas that missed a delete.
    DeleteLog,
    /// The data that anti-entropy, rebalancing and compaction are moving.
    Copies,
}

/// How the default limit of a part follows from the node's memory.
struct Share {
    /// The part gets the node's memory divided by this,
    divisor: u64,
    /// but at least this much for the whole node, which is what its largest item needs,
    least: u64,
    /// and at most this much for each shard, because more would not help.
    most: u64,
}

impl MemoryPart {
    pub(in crate::server) const ALL: [MemoryPart; 10] = [
        MemoryPart::KeyCache,
        MemoryPart::UnsavedIndex,
        MemoryPart::LogTail,
        MemoryPart::Requests,
        MemoryPart::ClientBuffers,
        MemoryPart::Lanes,
        MemoryPart::Hints,
        MemoryPart::Journals,
        MemoryPart::DeleteLog,
        MemoryPart::Copies,
    ];

    /// The name in `status` and in the metrics.
    pub(in crate::server) fn name(self) -> &'static str {
        match self {
            MemoryPart::KeyCache => "key_cache",
            MemoryPart::UnsavedIndex => "unsaved_index",
            MemoryPart::LogTail => "log_tail",
            MemoryPart::Requests => "requests",
            MemoryPart::ClientBuffers => "client_buffers",
            MemoryPart::Lanes => "lanes",
            MemoryPart::Hints => "hints",
            MemoryPart::Journals => "journals",
            MemoryPart::DeleteLog => "delete_log",
            MemoryPart::Copies => "copies",
        }
    }

    /// `None` for the key cache, which gets what the others leave.
    fn share(self) -> Option<Share> {
        let share = match self {
            MemoryPart::KeyCache => return None,
            MemoryPart::UnsavedIndex => Share { divisor: 16, least: 0, most: u64::MAX },
            MemoryPart::LogTail => Share { divisor: 64, least: 0, most: 32 * MIB },
            MemoryPart::Requests => Share { divisor: 16, least: 32 * MIB, most: 256 * MIB },
            MemoryPart::ClientBuffers => Share { divisor: 16, least: 32 * MIB, most: 256 * MIB },
            MemoryPart::Lanes => Share { divisor: 16, least: 40 * MIB, most: 256 * MIB },
            MemoryPart::Hints => Share { divisor: 16, least: 0, most: 1024 * MIB },
            MemoryPart::Journals => Share { divisor: 64, least: 0, most: 16 * MIB },
            MemoryPart::DeleteLog => Share { divisor: 64, least: 0, most: 32 * MIB },
            MemoryPart::Copies => Share { divisor: 32, least: 16 * MIB, most: 256 * MIB },
        };
        Some(share)
    }
}

/// What the limits follow from. The settings are for one shard, and override the table.
#[derive(Debug, Clone, Copy)]
pub(super) struct MemorySettings {
    /// The memory that the node may use, if the system says.
    pub(super) total: Option<u64>,
    pub(super) shards: u16,
    pub(super) key_memory: Option<u64>,
    pub(super) request_bytes: Option<u64>,
    pub(super) hint_bytes: Option<u64>,
}

impl MemorySettings {
    /// The limit of a part for the whole node.
    pub(super) fn limit(&self, part: MemoryPart) -> u64 {
        match self.setting(part) {
            Some(bytes) => bytes.saturating_mul(self.shards.into()),
            None => self.default_limit(part),
        }
    }

    fn setting(&self, part: MemoryPart) -> Option<u64> {
        match part {
            MemoryPart::KeyCache => self.key_memory,
            MemoryPart::Requests | MemoryPart::ClientBuffers => self.request_bytes,
            MemoryPart::Hints => self.hint_bytes,
            MemoryPart::UnsavedIndex
            | MemoryPart::LogTail
            | MemoryPart::Lanes
            | MemoryPart::Journals
            | MemoryPart::DeleteLog
            | MemoryPart::Copies => None,
        }
    }

    fn default_limit(&self, part: MemoryPart) -> u64 {
        let Some(share) = part.share() else { return self.default_key_cache() };
        let most = share.most.saturating_mul(self.shards.into());
        let Some(total) = self.total else { return most };
        let least = share.least * total.min(SMALLEST_NODE) / SMALLEST_NODE;
        (total / share.divisor).max(least).min(most)
    }

    /// What the defaults of the other parts leave, and at most half of the node's memory.
    fn default_key_cache(&self) -> u64 {
        let Some(total) = self.total else { return u64::MAX };
        let others = MemoryPart::ALL.into_iter().filter(|part| *part != MemoryPart::KeyCache);
        let taken: u64 = others.map(|part| self.default_limit(part)).sum();
        (total / 4 * 3).saturating_sub(taken).min(total / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults(total: u64, shards: u16) -> MemorySettings {
        let total = Some(total);
        MemorySettings { total, shards, key_memory: None, request_bytes: None, hint_bytes: None }
    }

    #[test]
    fn the_defaults_leave_a_quarter_free_at_any_size() {
        for total in (2..200).map(|step| step * step * 16 * MIB) {
            for shards in [1, 4, 64] {
                let settings = defaults(total, shards);
                let limits = MemoryPart::ALL.map(|part| settings.limit(part));
                assert!(limits.iter().sum::<u64>() <= total / 4 * 3, "{settings:?}");
                assert!(limits.iter().all(|limit| *limit >= total.min(SMALLEST_NODE) / 64));
            }
        }
    }

    #[test]
    fn a_large_machine_has_the_limits_of_earlier_releases() {
        let settings = defaults(16 << 30, 1);
        assert_eq!(settings.limit(MemoryPart::KeyCache), 8 << 30);
        assert_eq!(settings.limit(MemoryPart::Requests), 256 * MIB);
        assert_eq!(settings.limit(MemoryPart::Hints), 1 << 30);
    }

    #[test]
    fn a_setting_is_for_each_shard_and_changes_no_other_part() {
        let plain = defaults(2 << 30, 4);
        let settings = MemorySettings { hint_bytes: Some(1_000), ..plain };
        assert_eq!(settings.limit(MemoryPart::Hints), 4_000);
        assert_eq!(settings.limit(MemoryPart::KeyCache), plain.limit(MemoryPart::KeyCache));
    }
}
