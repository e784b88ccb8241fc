//! The replies to quorum reads, with the state that they show.
//!
//! Not here: holding them until a majority has that state (`get::held`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::causality::{DotSet, Seen};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::wire::Response;

use super::reply_to::ReplyTo;

/// The state of a key that a reply shows.
#[derive(Debug)]
pub(in crate::shard) struct Shown {
    /// The plain values and their renewals.
    pub(in crate::shard) plain: Seen<()>,
    /// The dots that a replica needs as well, because any of them may have deleted a value that
    /// neither this state nor that replica shows, or changed a member.
    pub(in crate::shard) clock: DotSet,
}

impl Shown {
    /// The state of a key in a copy of its slot with this clock.
    pub(in crate::shard) fn by_clock(clock: DotSet) -> Self {
        Shown { plain: Seen::default(), clock }
    }

    /// Whether a replica with this entry and this clock has the state, or a later one.
    pub(in crate::shard) fn is_on(&self, entry: &Seen<()>, clock: &DotSet) -> bool {
        let is_removed =
            |dot| self.plain.covered.contains(dot) && self.plain.dots().all(|it| it != dot);
        self.clock.is_within(clock)
            && self.plain.dots().all(|dot| entry.covered.contains(dot))
            && self.plain.renewals.dots().all(|dot| clock.contains(dot))
            && !entry.dots().any(is_removed)
    }
}

/// Replies about one state of a key.
#[derive(Debug)]
pub(in crate::shard) struct Replies {
    pub(in crate::shard) token: Token,
    pub(in crate::shard) key: Key,
    pub(in crate::shard) shown: Shown,
    pub(in crate::shard) to_send: Vec<(ReplyTo, Response)>,
    /// Whether they also wait for the local fsync.
    pub(in crate::shard) is_synced: bool,
    pub(in crate::shard) deadline: Duration,
    /// The replicas that count, and are known to have the state on their disks.
    pub(in crate::shard) holders: BTreeSet<MemberNumber>,
}
