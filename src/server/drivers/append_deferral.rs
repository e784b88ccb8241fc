//! Decides when an append waits in memory for the fsync in flight.
//!
//! Some file systems, such as FUSE and NFS, block a write to a file until its fsync has ended. If fsyncs
//! are slow there, the shard's thread would wait for each of them, and so would all reads. The deferred
//! data lose little, because only the next fsync can cover them anyway.
//!
//! Appends are not always deferred, because a node that crashes with such data needs a new actor ID.

use std::time::Duration;

/// An append that takes this long, or has to wait for so long, shows that the disk is slow.
const SLOW: Duration = Duration::from_millis(250);
/// For how long appends are deferred after that. It bounds what piles up behind an fsync that hangs.
const PERIOD: Duration = Duration::from_secs(10);

/// What a shard has learned of its disk from its last appends.
#[derive(Debug, Default)]
pub(super) struct AppendDeferral {
    until: Duration,
    /// Since when the staged data have been deferred, if they are.
    since: Option<Duration>,
}

impl AppendDeferral {
    /// Whether staged data must wait, given that an fsync is in flight.
    pub(super) fn defers(&mut self, now: Duration) -> bool {
        let defers = now < self.until;
        if defers {
            self.since.get_or_insert(now);
        }
        defers
    }

    /// Notes an append that has begun and ended at these times.
    pub(super) fn on_appended(&mut self, began: Duration, ended: Duration) {
        if ended >= self.since.take().unwrap_or(began) + SLOW {
            self.until = ended + PERIOD;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn appends_are_deferred_from_a_slow_one_for_as_long_as_fsyncs_are_slow() {
        let mut deferral = AppendDeferral::default();
        deferral.on_appended(ms(0), ms(1));
        assert!(!deferral.defers(ms(2)));
        deferral.on_appended(ms(2), ms(3_000));
        for fsync_began in (1..10).map(|it| ms(3_000 * it)) {
            assert!(deferral.defers(fsync_began + ms(1)));
            deferral.on_appended(fsync_began + ms(3_000), fsync_began + ms(3_000));
        }
        assert!(deferral.defers(ms(39_000)));
        deferral.on_appended(ms(39_001), ms(39_001));
        assert!(!deferral.defers(ms(40_000)), "the last wait was short");
    }

    #[test]
    fn data_do_not_pile_up_behind_an_fsync_that_hangs() {
        let mut deferral = AppendDeferral::default();
        deferral.on_appended(ms(0), SLOW);
        assert!(deferral.defers(PERIOD));
        assert!(!deferral.defers(SLOW + PERIOD));
    }
}
