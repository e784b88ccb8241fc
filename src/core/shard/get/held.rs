//! Holds the reply to a quorum read until a majority has stored what it shows, so that no later one
//! goes back, even after a crash.
//!
//! A read may meet a write that is still in flight, or whose outcome is unknown. Its reply is then
//! fixed, and the replicas are polled until enough of them have that write. It usually arrives by
//! itself or by read repair. Otherwise a replica that lacks it is made to pull the slot.
//!
//! Invariant: the reply does not change while it is held, so further writes cannot starve a read.
//! Not here: making the reply (`answer`, `shard::commands`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::causality::Seen;
use ringdove_protocol::ring::{Epoch, MemberNumber, Scope, Slot};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    CommandResult, Fetch, Fetched, Level, Options, Payload, PeerMessage, Response, UnmetLevel,
    WriteBatch, literal,
};

use crate::shard::core::Core;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::in_flight::continuations::{AfterFsync, Ready};
use crate::shard::in_flight::shown::Replies;
use crate::shard::in_flight::waiting::Waiting;
use crate::shard::quorum::zones;
use crate::shard::replies::Head;
use crate::storage::Batch;

/// The first interval between two polls. It doubles each time, up to [`POLL_INTERVAL_MAX`].
const POLL_INTERVAL_FIRST: Duration = Duration::from_millis(2);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(128);
/// For how long a write may be on its way to another zone. A pull would take it across the link again.
const CROSSING_TIME: Duration = Duration::from_millis(500);

/// Whether a read is promised that no later one of this kind returns an older state.
#[inline]
pub(in crate::shard) fn must_stay(core: &Core, slot: Slot, level: Level, options: Options) -> bool {
    !level.is_one()
        && core.view.as_ref().is_some_and(|it| zones::is_exact(it, slot, level, options))
        && holds(Rule::ReadsStay)
}

impl Replies {
    /// Sends the replies if their holders are a majority, and otherwise returns them.
    pub(super) fn send_if_on_majority(self, core: &mut Core) -> Option<Box<Self>> {
        if self.holders.len() < majority(core, self.token.slot()) {
            return Some(Box::new(self));
        }
        self.release(core);
        None
    }

    fn release(self, core: &mut Core) {
        let Replies { token, to_send, is_synced, .. } = self;
        for (reply_to, response) in to_send {
            match is_synced {
                true => {
                    core.answer_when_synced(DeferredAnswer::Response(reply_to, token, response))
                }
                false => core.reply(reply_to, token, response),
            }
        }
    }
}

/// Replies that wait for a majority.
#[derive(Debug)]
pub(in crate::shard) struct Held {
    replies: Replies,
    /// The epoch of the replica set under which the holders were counted.
    epoch: Epoch,
    began: Duration,
    /// The replicas that have not answered their last poll.
    pending: BTreeSet<MemberNumber>,
    /// The replicas that have answered without the state since the last poll.
    lagging: BTreeSet<MemberNumber>,
    /// A replica that has the state, whether or not it counts.
    source: Option<MemberNumber>,
    /// The batch whose fsync makes this replica a holder, once it has the state.
    here_with: Option<Batch>,
    interval: Duration,
}

/// The replies that a shard holds.
#[derive(Debug, Default)]
pub(in crate::shard) struct HeldReplies {
    pub(in crate::shard) waiting: Waiting<Held>,
}

impl HeldReplies {
    /// Sends replies as soon as a majority has what they show, or fails them at their deadline.
    pub(in crate::shard) fn send(&mut self, core: &mut Core, replies: Replies) {
        let (epoch, interval) = (core.replica_set_epoch(replies.token.slot()), POLL_INTERVAL_FIRST);
        let source = replies.holders.iter().copied().find(|it| !core.is_me(*it));
        let mut held = Held {
            replies,
            epoch,
            began: core.now.elapsed,
            pending: BTreeSet::new(),
            lagging: BTreeSet::new(),
            source,
            here_with: None,
            interval,
        };
        let id = core.ids.draw();
        if held.is_on_majority(core, id) {
            return held.replies.release(core);
        }
        let bytes = held.replies.to_send.iter().map(|(_, it)| bytes_of(it) as u64).sum();
        // If only the local fsync is missing, nobody is asked unless that takes long.
        let expected = held.replies.holders.len() + usize::from(held.awaits_local_fsync(core));
        if expected < majority(core, held.replies.token.slot()) {
            held.poll(core, id);
        }
        self.waiting.insert(
            id,
            held.replies.deadline.min(core.now.elapsed + interval),
            bytes,
            held,
        );
    }

    /// Handles a replica's answer to a poll.
    pub(in crate::shard) fn on_fetched(
        &mut self,
        core: &mut Core,
        id: u64,
        mut held: Held,
        from: MemberNumber,
        Fetched { recovering, clock, entry, .. }: Fetched,
    ) {
        let slot = held.replies.token.slot();
        held.pending.remove(&from);
        if !held.replies.shown.is_on(&Seen::of(&entry.map(|_, _| ()), &clock), &clock) {
            held.lagging.insert(from);
        } else {
            held.source = Some(from);
            if !recovering && counts(core, slot, from) {
                held.replies.holders.insert(from);
            }
        }
        self.advance(core, id, held);
    }

    /// Handles the end of the local fsync that held replies have waited for.
    pub(in crate::shard) fn on_local_fsync(&mut self, core: &mut Core, id: u64, is_durable: bool) {
        let Some(held) = self.waiting.take(id) else { return };
        let slot = held.replies.token.slot();
        let replicas = core.view.as_ref().map_or(0, |view| view.ring.replica_set(slot).len());
        if is_durable || replicas > majority(core, slot) {
            return self.advance(core, id, held);
        }
        self.waiting.remove(id);
        held.fail(core, 0);
    }

    /// Polls again, and has the replicas pull the slot that still lack the state.
    pub(in crate::shard) fn on_timer(&mut self, core: &mut Core, id: u64, held: Held) {
        let Some((id, mut held)) = self.release_or_keep(core, id, held) else { return };
        let now = core.now.elapsed;
        if now >= held.replies.deadline {
            self.waiting.remove(id);
            return held.fail(core, 1);
        }
        // A poll or its answer may have been lost or declined.
        if held.interval == POLL_INTERVAL_MAX {
            held.pending.clear();
        }
        held.make_pull(core);
        held.poll(core, id);
        held.interval = POLL_INTERVAL_MAX.min(2 * held.interval);
        self.waiting.rearm(id, held.replies.deadline.min(now + held.interval));
        self.waiting.restore(id, held);
    }

    fn advance(&mut self, core: &mut Core, id: u64, held: Held) {
        if let Some((id, held)) = self.release_or_keep(core, id, held) {
            self.waiting.restore(id, held);
        }
    }

    /// Sends the replies if a majority has their state. Otherwise returns them, with their current ID.
    fn release_or_keep(
        &mut self,
        core: &mut Core,
        mut id: u64,
        mut held: Held,
    ) -> Option<(u64, Held)> {
        let epoch = core.replica_set_epoch(held.replies.token.slot());
        // Replicas of two sets together may be a majority of neither. Late answers then match nothing.
        if std::mem::replace(&mut held.epoch, epoch) != epoch {
            held.replies.holders.clear();
            held.pending.clear();
            held.here_with = None;
            id = self.waiting.change_id(id, core.ids.draw());
        }
        if !held.is_on_majority(core, id) {
            return Some((id, held));
        }
        self.waiting.remove(id);
        held.replies.release(core);
        None
    }
}

fn bytes_of(response: &Response) -> usize {
    match response {
        Response::GetReply(reply) => reply.values.iter().map(|(_, it)| it.bytes.len()).sum(),
        Response::Results(it) => it.results.iter().map(CommandResult::size).sum(),
        _ => 0,
    }
}

fn counts(core: &Core, slot: Slot, replica: MemberNumber) -> bool {
    core.view.as_ref().is_some_and(|view| view.ring.replica_set(slot).contains(&replica))
        && core.counts_for_level(
            slot,
            replica,
            (Level::Quorum, Scope::Cluster),
            majority(core, slot),
        )
}

fn majority(core: &Core, slot: Slot) -> usize {
    let view = core.view.as_ref().expect("admitted only with a ring");
    zones::needed(view, slot, Level::Quorum, Options::NONE)
}

impl Held {
    fn is_here(&self, core: &mut Core) -> bool {
        let Replies { token, key, shown, .. } = &self.replies;
        // The key may have left the cache while the replies were held.
        let entry = core.allow_blocking(|it| it.local_entry(token.slot(), key));
        let clock = core.store.clock(token.slot());
        shown.is_on(&Seen::of(&entry.map(|_, _| ()), clock), clock)
    }

    fn awaits_local_fsync(&self, core: &Core) -> bool {
        self.here_with.is_some_and(|batch| !core.has_stored(batch))
    }

    /// Counts this replica if it has stored the state, and returns whether the holders are a majority.
    fn is_on_majority(&mut self, core: &mut Core, id: u64) -> bool {
        let (slot, me) = (self.replies.token.slot(), core.me());
        let needed = majority(core, slot);
        if self.replies.holders.len() < needed
            && !self.replies.holders.contains(&me)
            && counts(core, slot, me)
            && !core.is_catching_up(slot, Scope::Cluster)
        {
            if self.here_with.is_none() && self.is_here(core) {
                self.here_with = Some(core.last_change(slot));
                if self.awaits_local_fsync(core) {
                    core.when_synced(AfterFsync::Held(id));
                }
            }
            if self.here_with.is_some_and(|batch| core.has_stored(batch)) {
                self.replies.holders.insert(me);
            }
        }
        self.replies.holders.len() >= needed
    }

    /// Asks the replicas that are not known to have the state.
    fn poll(&mut self, core: &mut Core, id: u64) {
        let Replies { token, key, shown, holders, .. } = &self.replies;
        let view = core.view.clone().expect("admitted only with a ring");
        for &replica in view.ring.replica_set(token.slot()) {
            let is_wanted =
                replica != view.me && view.is_up(replica) && !holders.contains(&replica);
            if is_wanted && self.pending.insert(replica) {
                let have = shown.plain.dots().collect();
                let fetch = Fetch { have, synced: true, digest: true, ..Fetch::of(key.clone()) };
                core.send(replica, Head::key(*token, id), PeerMessage::Fetch(fetch));
            }
        }
    }

    /// Brings the state to this replica, or from here to those that lack it. Read repair may have been
    /// lost, and carries no deletes.
    fn make_pull(&mut self, core: &mut Core) {
        let (token, slot) = (self.replies.token, self.replies.token.slot());
        let lagging = std::mem::take(&mut self.lagging);
        if !self.replies.holders.contains(&core.me()) && !self.is_here(core) {
            // Each of several replicas may have a part of it.
            let sources = self.source.map_or(lagging, |it| BTreeSet::from([it]));
            return core.ready.extend(sources.into_iter().map(|it| Ready::Pull(slot, it)));
        }
        let has_crossed = core.now.elapsed >= self.began + CROSSING_TIME;
        let view = core.view.clone().expect("admitted only with a ring");
        for replica in lagging.into_iter().filter(|it| has_crossed || view.is_near(*it)) {
            let barrier =
                WriteBatch::barrier(self.replies.key.clone(), core.store.clock(slot).clone());
            // Nothing waits for the answer, because the next polls tell more.
            let head = Head::key(token, core.ids.draw());
            core.send(replica, head, Payload::WriteBatch(barrier));
        }
    }

    fn fail(self, core: &mut Core, catching_up: usize) {
        let Replies { token, to_send, holders, .. } = self.replies;
        let (answered, needed) = (holders.len(), majority(core, token.slot()));
        let reason = literal::TooFewAnswers { answered, needed, catching_up }.build();
        for (reply_to, _) in to_send {
            core.refuse(reply_to, token, reason.clone().with_unmet_level(UnmetLevel::Read));
        }
    }
}
