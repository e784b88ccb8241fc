//! The node's clock, from which all deadlines are set and judged.
//!
//! The wall time is that of the system while it is close to the time on which the members agree.
//! Otherwise it is the agreed time, which advances with the monotonic clock. That clock includes the
//! time for which the machine was suspended, so a suspend is not taken for a jump of the wall clock.
//!
//! Invariant: each reading is checked, so a jump of the system clock has no effect even before the
//! control thread notices it. Not here: how the time is agreed (`control`).

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use ringdove_control::{CLOCK_TOLERANCE_MS, Control, MachineBoot};
use ringdove_core::shard::event::Now;
use ringdove_core::storage::boot_id;
use ringdove_io::rt;

/// The origin before the control machine has given one.
const UNKNOWN: i64 = i64::MIN;

/// The clock of one node: monotonic time since the start, and wall-clock time. Clones share their
/// state.
#[derive(Debug, Clone)]
pub(in crate::server) struct Clock {
    /// The time since the boot at the start.
    start: Duration,
    /// The agreed time at `start`, in milliseconds since 1970.
    origin_ms: Arc<AtomicI64>,
    /// The two ends of a channel that is closed once the clock has been compared with others.
    unchecked: async_channel::Sender<Infallible>,
    checked: async_channel::Receiver<Infallible>,
}

impl Clock {
    pub(in crate::server) fn start() -> Self {
        let (unchecked, checked) = async_channel::bounded(1);
        let origin_ms = Arc::new(AtomicI64::new(UNKNOWN));
        Clock { start: rt::since_boot(), origin_ms, unchecked, checked }
    }

    /// Starts the clock of a node, at the time that its control machine has saved.
    pub(in crate::server) fn start_for(control: &mut Control) -> Self {
        let clock = Clock::start();
        let uptime_ms = clock.start.as_millis() as u64;
        match boot_id() {
            Ok(id) => control
                .set_machine_boot(MachineBoot { id: u128::from_le_bytes(id) as u64, uptime_ms }),
            Err(error) => log::warn!(
                "the machine's boot ID cannot be read, so a restart will forget the members' time: {error}"
            ),
        }
        clock.follow(control, clock.system());
        clock
    }

    /// The time with the uncorrected system clock, which members compare.
    pub(in crate::server) fn system(&self) -> Now {
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        // In a heartbeat, 0 means that there is no clock.
        Now {
            elapsed: rt::since_boot().saturating_sub(self.start),
            wall_ms: (wall.as_millis() as u64).max(1),
        }
    }

    pub(in crate::server) fn now(&self) -> Now {
        self.corrected(self.system())
    }

    /// The node's time at the moment of a reading of [`Clock::system`].
    pub(in crate::server) fn corrected(&self, system: Now) -> Now {
        let origin_ms = self.origin_ms.load(Ordering::Acquire);
        let agreed_ms = (system.elapsed.as_millis() as u64).saturating_add_signed(origin_ms);
        if origin_ms == UNKNOWN || agreed_ms.abs_diff(system.wall_ms) <= CLOCK_TOLERANCE_MS {
            return system;
        }
        Now { wall_ms: agreed_ms, ..system }
    }

    /// The wall-clock time in milliseconds since 1970.
    pub(in crate::server) fn wall_ms(&self) -> u64 {
        self.now().wall_ms
    }

    /// Uses the time that the control machine has chosen. `system` is a reading of [`Clock::system`].
    pub(in crate::server) fn follow(&self, control: &Control, system: Now) {
        match control.time_origin_ms() {
            Some(origin_ms) => self.set_checked_origin(origin_ms),
            None => {
                let origin_ms = control.unchecked_time_origin_ms(system.elapsed, system.wall_ms);
                self.origin_ms.store(origin_ms, Ordering::Release);
            }
        }
    }

    fn set_checked_origin(&self, origin_ms: i64) {
        self.origin_ms.store(origin_ms, Ordering::Release);
        self.unchecked.close();
    }

    /// Waits until the clock has been compared with those of other members. No lane opens before
    /// that, so a node with an unchecked clock is part of no quorum with others.
    pub(in crate::server) async fn wait_until_checked(&self) {
        let _ = self.checked.recv().await;
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::poll_once;
    use ringdove_io::rt::block_on;

    use super::*;

    #[test]
    fn a_system_clock_that_is_far_from_the_agreed_time_is_ignored() {
        let clock = Clock::start();
        assert_eq!(block_on(poll_once(clock.wait_until_checked())), None);
        for origin_ms in [1_000_000, 1 << 50] {
            clock.clone().set_checked_origin(origin_ms);
            let now = clock.now();
            assert_eq!(now.wall_ms, origin_ms as u64 + now.elapsed.as_millis() as u64);
        }
        assert_eq!(block_on(poll_once(clock.wait_until_checked())), Some(()));
    }
}
