//! Tells the operator that this node declines hints.

use ringdove_control::{Notice, Severity};
use ringdove_core::shard::DeclinedHints;

use crate::server::state::context::NodeContext;

const DECLINED: &str = "hints-declined";

/// The counts of declined hints at the last update.
#[derive(Debug, Default)]
pub(in crate::server) struct HintNotice(DeclinedHints);

impl HintNotice {
    /// Sets the notice if hints were declined since the last call. It stays while a member is down.
    pub(super) fn update(&mut self, context: &NodeContext) {
        let shards = || context.drivers.iter().map(|driver| driver.stats().declined_hints);
        let declined = DeclinedHints {
            at_limit: shards().map(|it| it.at_limit).sum(),
            at_headroom: shards().map(|it| it.at_headroom).sum(),
        };
        let before = std::mem::replace(&mut self.0, declined);
        if declined.at_headroom > before.at_headroom {
            let why = "the rest of its disk is kept for clients' writes";
            context.notices.set(notice(why, "free some disk space"));
        } else if declined.at_limit > before.at_limit {
            let why = "those that it keeps have reached their limit";
            context.notices.set(notice(why, "give this node more memory, or raise `hint-bytes`"));
        } else if context.view().is_some_and(|view| view.peers.keys().all(|it| view.is_up(*it))) {
            context.notices.clear(DECLINED, "");
        }
    }
}

fn notice(why: &str, more_room: &str) -> Notice {
    let fact = format!("This node declines hints for unreachable members, because {why}.");
    Notice::new(DECLINED, Severity::Waits, fact)
        .effect(
            "No write is lost: anti-entropy will bring those writes to the members when they are \
             back. Hints that a write needs for its level are declined last, and then that write fails.",
        )
        .remedy(format!("Bring the members back, or remove them. To keep more hints, {more_room}."))
}
