//! The table that divides a node's memory among its parts. `limits.md` shows it to users.
//!
//! Invariant: the default limits add up to at most the node's memory. At least a quarter is for what
//! does not grow with the load, and for what the allocator keeps.

const MIB: u64 = 1 << 20;
/// The least memory for which the table is made. A smaller node gets the same proportions.
const SMALLEST_NODE: u64 = 256 * MIB;

/// What the threads, buffers and tables of a shard take, with its own pages in the allocator.
pub(super) const SHARD_BYTES: u64 = 2 * MIB;
/// What a shard reserves besides, mostly for stacks. It counts only against `ulimit -d` and `-v`.
const SHARD_RESERVED_BYTES: u64 = 3 * MIB;
/// What the program and the state of all slots take.
const NODE_BYTES: u64 = 32 * MIB;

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
    /// The large frames that anti-entropy, rebalancing and hints are moving.
    Copies,
    /// What does not grow with the load: the program, its threads, and the state of the slots.
    Fixed,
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
    pub(in crate::server) const ALL: [MemoryPart; 11] = [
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
        MemoryPart::Fixed,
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
            MemoryPart::Fixed => "fixed",
        }
    }

    /// `None` for the two parts that have rules of their own.
    fn share(self) -> Option<Share> {
        let share = match self {
            MemoryPart::KeyCache | MemoryPart::Fixed => return None,
            MemoryPart::UnsavedIndex => Share { divisor: 16, least: 0, most: u64::MAX },
            MemoryPart::LogTail => Share { divisor: 64, least: 0, most: 32 * MIB },
            MemoryPart::Requests => Share { divisor: 16, least: 32 * MIB, most: 256 * MIB },
            // Only five eighths are for unfinished requests, and those may take 256 MiB.
            MemoryPart::ClientBuffers => Share { divisor: 16, least: 32 * MIB, most: 512 * MIB },
            MemoryPart::Lanes => Share { divisor: 16, least: 48 * MIB, most: 256 * MIB },
            MemoryPart::Hints => Share { divisor: 16, least: 0, most: 1024 * MIB },
            MemoryPart::Journals => Share { divisor: 64, least: 0, most: 16 * MIB },
            MemoryPart::DeleteLog => Share { divisor: 64, least: 0, most: 64 * MIB },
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
    /// Whether memory that is reserved and not used counts against `total`.
    pub(super) counts_reserved: bool,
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

    /// The limit on what grows with the keys and cannot be evicted. On a small node it may exceed the
    /// key cache, because the other parts are rarely all full.
    pub(super) fn resident_keys_limit(&self) -> u64 {
        self.limit(MemoryPart::KeyCache).max(self.total.map_or(u64::MAX, |total| total / 4))
    }

    /// What an operator should know if the limits do not fit the node.
    pub(super) fn warning(&self) -> Option<String> {
        let total = self.total?;
        let limits = MemoryPart::ALL.map(|part| self.limit(part));
        let sum = limits.into_iter().fold(0, u64::saturating_add);
        if sum > total {
            return Some(format!(
                "the limits on memory add up to {} MiB, but the node has {} MiB, so a high load or \
                 an outage can make it run out; remove or lower `key-memory`, `request-bytes` and \
                 `hint-bytes` in its configuration, or give it more memory",
                sum.div_ceil(MIB),
                total / MIB
            ));
        }
        (self.fixed_need() > total / 4 * 3).then(|| {
            format!(
                "{} shards take about {} MiB before any load, but the node has only {} MiB; give it \
                 more memory, or replace it by a node with fewer `--shards`",
                self.shards,
                self.fixed_need() / MIB,
                total / MIB
            )
        })
    }

    /// What the node takes without a load.
    fn fixed_need(&self) -> u64 {
        let reserved = if self.counts_reserved { SHARD_RESERVED_BYTES } else { 0 };
        NODE_BYTES + u64::from(self.shards) * (SHARD_BYTES + reserved)
    }

    /// A quarter of the node's memory, or more if it has many shards.
    fn default_fixed(&self, total: u64) -> u64 {
        self.fixed_need().clamp(total / 4, total / 4 * 3)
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
            | MemoryPart::Copies
            | MemoryPart::Fixed => None,
        }
    }

    fn default_limit(&self, part: MemoryPart) -> u64 {
        let Some(share) = part.share() else {
            return self.total.map_or(u64::MAX, |total| match part {
                MemoryPart::Fixed => self.default_fixed(total),
                _ => self.default_key_cache(total),
            });
        };
        let most = share.most.saturating_mul(self.shards.into());
        let Some(total) = self.total else { return most };
        // With many shards the parts get the limits of a smaller node.
        let size = (total - self.default_fixed(total)) / 3 * 4;
        let least = share.least * size.min(SMALLEST_NODE) / SMALLEST_NODE;
        (size / share.divisor).max(least).min(most)
    }

    /// What the defaults of the other parts leave, and at most half of the node's memory.
    fn default_key_cache(&self, total: u64) -> u64 {
        let others = MemoryPart::ALL.into_iter().filter(|part| *part != MemoryPart::KeyCache);
        let taken: u64 = others.map(|part| self.default_limit(part)).sum();
        total.saturating_sub(taken).min(total / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults(total: u64, shards: u16) -> MemorySettings {
        let total = Some(total);
        MemorySettings {
            total,
            counts_reserved: false,
            shards,
            key_memory: None,
            request_bytes: None,
            hint_bytes: None,
        }
    }

    #[test]
    fn the_defaults_fit_a_node_of_any_size() {
        for total in (2..200).map(|step| step * step * 16 * MIB) {
            for shards in [1, 4, 64] {
                let settings = defaults(total, shards);
                let limits = MemoryPart::ALL.map(|part| settings.limit(part));
                assert!(limits.iter().sum::<u64>() <= total, "{settings:?}");
                assert!(limits.iter().all(|limit| *limit >= MIB / 4));
            }
        }
    }

    #[test]
    fn a_large_machine_has_the_limits_of_earlier_releases() {
        let settings = defaults(16 << 30, 1);
        assert_eq!(settings.limit(MemoryPart::KeyCache), 8 << 30);
        assert_eq!(settings.limit(MemoryPart::Requests), 256 * MIB);
        assert!(settings.limit(MemoryPart::ClientBuffers) / 8 * 5 >= 256 * MIB);
        assert_eq!(settings.limit(MemoryPart::Hints), 1 << 30);
    }

    #[test]
    fn the_manual_has_the_defaults() {
        let manual = include_str!("../../docs/limits.md");
        let nodes = [defaults(256 * MIB, 1), defaults(2 << 30, 4), defaults(16 << 30, 1)];
        for part in MemoryPart::ALL {
            let limits = nodes.map(|node| (node.limit(part) / MIB).to_string()).join(" | ");
            let front = format!("| `{}` |", part.name());
            let row = manual.lines().find(|line| line.starts_with(&front));
            assert!(
                row.is_some_and(|row| row.contains(&format!("| {limits} |"))),
                "{front} {limits}"
            );
        }
    }

    #[test]
    fn settings_that_do_not_fit_get_a_warning() {
        let plain = defaults(512 * MIB, 2);
        assert_eq!(plain.warning(), None);
        let smaller = MemorySettings { key_memory: Some(MIB), ..plain };
        assert_eq!(MemorySettings { hint_bytes: Some(32 * MIB), ..smaller }.warning(), None);
        let warning = MemorySettings { hint_bytes: Some(1 << 30), ..plain }.warning();
        assert!(warning.is_some_and(|it| it.contains("add up to 2528 MiB, but the node has 512")));
        let many_shards = defaults(256 * MIB, 64);
        assert_eq!(many_shards.warning(), None);
        let warning = MemorySettings { counts_reserved: true, ..many_shards }.warning();
        assert!(warning.is_some_and(|it| it.starts_with("64 shards take about 352 MiB")));
    }

    #[test]
    fn a_setting_is_for_each_shard_and_changes_no_other_part() {
        let plain = defaults(2 << 30, 4);
        let settings = MemorySettings { hint_bytes: Some(1_000), ..plain };
        assert_eq!(settings.limit(MemoryPart::Hints), 4_000);
        assert_eq!(settings.limit(MemoryPart::KeyCache), plain.limit(MemoryPart::KeyCache));
    }
}
