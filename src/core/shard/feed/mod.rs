//! The feed of changes.
//!
//! ```text
//! client ─▶ each shard of its node (`polls`) ─ ReadJournal ─▶ a shard of each member (`readers`)
//! client ◀─ the node (`merge`) ◀─ FeedPart ◀──────────────── JournalPage ◀─┘
//! ```
//!
//! Every replica records the keys that it changes in its journal, so a write is reported once for
//! each replica, and the last report follows its arrival at all of them. A cursor has a position in
//! each journal, and nodes keep nothing else for a consumer.
//!
//! The journal of one member may be lost, because a quorum read meets one of the other replicas
//! after they have all reported. The cursor remembers such a gap until the other replicas have the
//! missing writes and have been read. Gaps at as many members as a quorum reset the consumer.
//!
//! Invariant: every change is reported at a time when a quorum read finds it, or the consumer is
//! told of a reset. Not here: keeping the journal (`core::journal`).

mod merge;
mod polls;
mod readers;

use std::time::Duration;

use ringdove_protocol::fields::Malformed;
use ringdove_protocol::ring::{Epoch, MemberNumber, Token, View};
use ringdove_protocol::wire::{
    ChangeQuery, FailureReason, JournalPage, ReadJournal, Response, WaitMessage,
};

use super::core::Core;
use super::event::Origin;
use super::replies::{Head, ReplyTo};
use crate::storage::{Batch, SavedJournal};

use polls::Polls;
use readers::{PollId, Readers};

pub use merge::{merge_changes, smallest_quorum};

/// Continues a saved journal, unless the log has changed since it was saved.
pub(super) fn restore_journal(core: &mut Core, bytes: &[u8]) -> Result<(), Malformed> {
    let saved = SavedJournal::decode(bytes)?;
    if saved.log != core.store.end() {
        return Err(Malformed("the log has changed since the journal was saved"));
    }
    let config = core.config.clone();
    readers::journal(core).restore(saved, &config);
    Ok(())
}

/// The requests for changes that a shard coordinates, and those that wait for its journal.
#[derive(Debug, Default)]
pub(super) struct Feeds {
    polls: Polls,
    readers: Readers,
}

impl Feeds {
    /// Begins this shard's part of a page of changes.
    pub(super) fn on_query(&mut self, core: &mut Core, origin: Origin, query: &ChangeQuery) {
        match self.polls.begin(core, origin, query) {
            Ok((poll, read)) => self.readers.begin(core, poll, read),
            Err(reason) => core.refuse(ReplyTo::Client(origin), Token(0), reason),
        }
        self.deliver(core);
    }

    /// Handles a member's request for the changes in this shard's journal.
    pub(super) fn on_read(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        read: ReadJournal,
    ) {
        let limit = core.config.waits_max;
        if self.readers.len() >= limit {
            let refusal = Response::Failure(FailureReason::TooManyWatchers { limit });
            return core.send(from, head, refusal);
        }
        self.readers.begin(core, PollId { member: from, request: head.request }, read);
        self.deliver(core);
    }

    /// Handles the changes that a member's shard reports.
    pub(super) fn on_page(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        page: JournalPage,
    ) {
        self.polls.on_page(core, head.request, (from, head.slot.number()), page);
        self.deliver(core);
    }

    /// Fails the request with this ID, because a member has refused its part.
    pub(super) fn on_refused(&mut self, core: &mut Core, id: u64, reason: FailureReason) {
        self.polls.fail(core, id, reason);
        self.deliver(core);
    }

    /// Has the request for changes with this ID answered with what there is.
    pub(super) fn end_wait(&mut self, core: &mut Core, id: u64) {
        self.polls.end_wait(core, id);
        self.deliver(core);
    }

    /// Answers a member's waiting read of the journal, if there is one.
    pub(super) fn end_read(&mut self, core: &mut Core, member: MemberNumber, request: u64) {
        self.readers.end(core, PollId { member, request });
        self.deliver(core);
    }

    /// Answers the readers for which the journal has something new.
    pub(super) fn on_journal_changed(&mut self, core: &mut Core) {
        self.readers.on_journal_changed(core);
        self.deliver(core);
    }

    /// Stops waiting for a member, and on behalf of it.
    pub(super) fn on_peer_lost(&mut self, core: &mut Core, member: MemberNumber) {
        self.readers.end_all_of(core, member);
        self.polls.on_peer_lost(core, member);
        self.deliver(core);
    }

    /// Adapts the feed to a new view.
    pub(super) fn on_view(&mut self, core: &mut Core, view: &View, before: Option<&View>) {
        let Some(before) = before else {
            // Consumers may exist already. Without a journal from its first write on, they would
            // have a gap at each new member.
            let has_joined = view.ring.member(view.me).is_some_and(|me| me.since > Epoch(1));
            if has_joined && core.store.end().batch == Batch(0) {
                readers::journal(core).is_from_birth = true;
            }
            return;
        };
        if let Some(journal) = &mut core.listeners.journal {
            journal.on_view(view);
            core.wake_readers();
        }
        // The consumers ask again at once, and so learn of the member.
        let is_new = |member| view.is_up(member) && !before.is_up(member);
        if view.ring.members.len() != before.ring.members.len()
            || view.ring.members.iter().any(|member| is_new(member.number))
        {
            self.polls.end_all(core);
            self.deliver(core);
        }
    }

    /// When the next timer is due.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.polls.next_deadline().into_iter().chain(self.readers.next_deadline()).min()
    }

    /// Handles the timers that are due.
    pub(super) fn on_timers(&mut self, core: &mut Core) {
        self.readers.on_timers(core);
        self.deliver(core);
        self.polls.on_timers(core);
        self.deliver(core);
    }

    /// Sends the pages of readers. A poll reads its own shard's journal without messages, so those
    /// pages, and the ends of those waits, are passed on here.
    fn deliver(&mut self, core: &mut Core) {
        loop {
            if let Some((poll, page)) = self.readers.answered.pop_front() {
                if core.is_me(poll.member) {
                    self.polls.on_page(core, poll.request, (poll.member, core.config.shard), page);
                } else {
                    let head = polls::head_for(core.config.shard, poll.request);
                    core.send(poll.member, head, WaitMessage::JournalPage(page));
                }
            } else if let Some(request) = self.polls.own_reads_to_end.pop() {
                self.readers.end(core, PollId { member: core.me(), request });
            } else {
                return;
            }
        }
    }
}
