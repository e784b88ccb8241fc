//! Tells the operator of Redis clients that may fail in silence: those whose commands are refused, and
//! those that wait for keyspace notifications which are off.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringdove_control::{Notice, Severity};
use ringdove_resp::Refusal;

use crate::server::state::context::NodeContext;

const REFUSED: &str = "redis-commands-refused";
const EVENTS_OFF: &str = "redis-events-off";

/// The unsupported commands that this node has refused in the last hour, with their counts.
pub(in crate::server) fn refusals(context: &NodeContext) -> BTreeMap<Refusal, u64> {
    let now_ms = context.clock.wall_ms();
    let mut sums = BTreeMap::new();
    for driver in context.drivers.iter() {
        for (refusal, count) in driver.activity().commands.refusals().of_last_hour(now_ms) {
            *sums.entry(refusal).or_default() += count;
        }
    }
    sums
}

/// Sets or clears the notices.
pub(super) fn update(context: &NodeContext) {
    let mut by_way_out = BTreeMap::<_, Vec<_>>::new();
    for (Refusal { command, way_out }, count) in refusals(context) {
        by_way_out.entry(way_out).or_default().push((Reverse(count), command));
    }
    let notices = by_way_out.into_iter().map(|(way_out, mut commands)| {
        commands.sort_unstable();
        let counted = commands.iter().map(|(Reverse(count), name)| format!("{name} ({count})"));
        let list = Vec::from_iter(counted).join(", ");
        let fact =
            format!("Redis clients were refused unsupported commands in the last hour: {list}.");
        let (first, rest) = way_out.split_at(1);
        Notice::new(REFUSED, Severity::Note, fact)
            .about(&way_out)
            .effect("Many programs only log such an error, and go on without the feature.")
            .remedy(format!("{}{rest}.", first.to_uppercase()))
    });
    context.notices.replace(REFUSED, notices);
    context.notices.replace(EVENTS_OFF, events_that_are_off(context));
}

fn events_that_are_off(context: &NodeContext) -> Option<Notice> {
    let view = context.view()?;
    let subscribers = context.drivers.iter().map(|it| it.subscribers());
    let waiting = subscribers.map(|it| it.waiting_for_events_that_are_off(&view.ring.policies));
    let clients = match waiting.sum::<usize>() {
        0 => return None,
        1 => "1 Redis client waits".to_owned(),
        count => format!("{count} Redis clients wait"),
    };
    let fact = format!("{clients} for keyspace notifications that are off.");
    let notice = Notice::new(EVENTS_OFF, Severity::Note, fact)
        .effect("Such a client gets no message, and no error.")
        .remedy(
            "Turn them on for all buckets with `CONFIG SET notify-keyspace-events KEA`, or for one \
             with `ringdove bucket set NAME --events KEA`.",
        );
    Some(notice)
}
