//! Tells the operator that the shards of this node keep having long turns, and which work causes them.

use std::collections::VecDeque;
use std::time::Duration;

use ringdove_control::{Notice, Severity};

use crate::server::metrics::turns::{LONG_TURN, Work};
use crate::server::state::context::NodeContext;

const LONG_TURNS: &str = "long-turns";
/// Long turns recur if one kind of work has had this many within the window.
const RECURRING_MIN: u64 = 10;
const WINDOW: Duration = Duration::from_secs(60);

/// The counts of long turns, by kind of work.
type Counts = [u64; Work::ALL.len()];

/// The counts at the updates within the window, oldest first.
#[derive(Debug, Default)]
pub(in crate::server) struct TurnNotice(VecDeque<(Duration, Counts)>);

impl TurnNotice {
    /// Sets or clears the notice.
    pub(super) fn update(&mut self, context: &NodeContext) {
        let sum = |work: Work| {
            context.drivers.iter().map(|it| it.turns().long[work as usize].get()).sum()
        };
        let counts = Work::ALL.map(|(work, _)| sum(work));
        match self.recurring(context.clock.now().elapsed, counts) {
            Some(explanation) => {
                context.notices.set(notice(explanation, LONG_TURN * context.timeout_factor));
            }
            None => context.notices.clear(LONG_TURNS, ""),
        }
    }

    /// Takes the latest counts, and explains the work with the most long turns, if they recur.
    fn recurring(&mut self, now: Duration, counts: Counts) -> Option<Explanation> {
        self.0.retain(|(at, _)| now < *at + WINDOW);
        self.0.push_back((now, counts));
        let (_, oldest) = self.0[0];
        let recent = |work: &Work| counts[*work as usize] - oldest[*work as usize];
        let recurring =
            Work::ALL.into_iter().map(|(work, _)| work).filter(|it| recent(it) >= RECURRING_MIN);
        explain(recurring.filter(|it| explain(*it).is_some()).max_by_key(recent)?)
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Explanation {
    work: &'static str,
    remedy: &'static str,
}

/// `None` for a lack of processor time, which is reported as a slow member.
fn explain(work: Work) -> Option<Explanation> {
    let (work, remedy) = match work {
        Work::Clients => (
            "clients' commands",
            "Look for scripts, transactions and values of several MiB with `ringdove top`.",
        ),
        Work::Members => (
            "the writes and copies of other members",
            "Values of several MiB cause this, and so can a copy, which ends by itself.",
        ),
        Work::Background => (
            "background work: compaction, expiry or anti-entropy",
            "This usually ends by itself. If it does not, the node needs a faster processor.",
        ),
        Work::Log => (
            "appending to the log and saving the index",
            "Check whether the disk is slow. Values of several MiB cause this too.",
        ),
        Work::DiskReads => (
            "waiting for reads from the disk",
            "Give the node more memory for the page cache, or a faster disk.",
        ),
        Work::NoProcessor => return None,
    };
    Some(Explanation { work, remedy })
}

fn notice(Explanation { work, remedy }: Explanation, long: Duration) -> Notice {
    let fact = format!(
        "The shards of this node were busy for over {} ms at a stretch, at least {RECURRING_MIN} times in \
         the last minute. The cause is {work}.",
        long.as_millis()
    );
    Notice::new(LONG_TURNS, Severity::Note, fact)
        .effect("All other requests for such a shard wait meanwhile.")
        .remedy(remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_turns_are_reported_while_they_recur() {
        let mut notice = TurnNotice::default();
        let mut at = |seconds, counts| notice.recurring(Duration::from_secs(seconds), counts);
        assert_eq!(at(0, [0; 6]), None);
        assert_eq!(at(10, [9, 0, 9, 0, 0, 500]), None);
        assert_eq!(at(20, [10, 0, 12, 0, 0, 900]), explain(Work::Background));
        assert_eq!(at(65, [10, 0, 12, 0, 0, 900]), None);
    }
}
