//! Compares what `status` has said during a copy with how the copy went on.

use std::time::Duration;

use ringdove_core::shard::Gathered;
use ringdove_protocol::wire::CopyProgress;

use super::world::number;
use super::{Cause, FAR, History};

/// What the steps of the ring and rounding may add to the error of an estimate.
const SLACK: Duration = Duration::from_secs(3);

impl History {
    /// Describes the first status that was false. The copy must just have ended.
    pub(super) fn false_status(&self) -> Option<String> {
        self.world.statuses.iter().find_map(|(at, status)| {
            let time_left = self.world.now - *at;
            let fault = match self.plot.cause {
                Cause::Hints | Cause::CatchUp => hidden_catch_up(status, time_left),
                Cause::Join | Cause::Replace | Cause::Leave | Cause::Source => {
                    wrong_estimate(status, time_left, SLACK + self.plot.time_of_one_value())
                }
            };
            Some(format!("{time_left:.1?} before the end, {}", fault?))
        })
    }
}

/// After the first tenth of the bytes, the time left must be right within a factor of two.
fn wrong_estimate(status: &Gathered, time_left: Duration, slack: Duration) -> Option<String> {
    let copies = status.recovering.values().map(|it| &it.copy);
    let copied: u64 = copies.clone().map(|it| it.copied).sum();
    let left: u64 = copies.clone().map(CopyProgress::left).sum();
    let estimate = CopyProgress::time_left(copies).filter(|_| 9 * copied >= left)?;
    (estimate > 2 * time_left + slack || time_left > 2 * estimate + slack).then(|| {
        format!("the estimate was {estimate:?}, with {copied} bytes copied and {left} left")
    })
}

/// Once a member has begun to catch up, it must be shown as doing so until the end.
fn hidden_catch_up(status: &Gathered, time_left: Duration) -> Option<String> {
    let far = status.recovering.get(&number(FAR))?;
    (far.copy.copied > 0 && !far.is_catching_up() && time_left > SLACK)
        .then(|| format!("no catching up was shown, with {} hints left", status.hints))
}
