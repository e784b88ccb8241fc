//! What watches, blocked pops and requests for changes have in common: their limit, their timers, and ending
//! their wait early.
//!
//! Invariant: a request that waits for a change counts against `waits_max`, and not as a request in
//! flight. So any number of idle watchers sheds no other request.

use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, View};
use ringdove_protocol::wire::{FailureReason, Response, WaitMessage};

use crate::shard::Shard;
use crate::shard::replies::{Head, ReplyTo};

impl Shard {
    /// Refuses a request that would wait for a change if too many do so already.
    pub(in crate::shard) fn admit_wait(&mut self) -> Result<(), FailureReason> {
        let limit = self.core.config.waits_max;
        if self.core.waits.len() < limit {
            return Ok(());
        }
        self.core.metrics.overloads += 1;
        Err(FailureReason::TooManyWatchers { limit })
    }

    /// Has the request that waits for this receiver answered as soon as possible, if there is one.
    pub(in crate::shard) fn end_wait(&mut self, reply_to: ReplyTo) {
        let Some(&id) = self.core.waits.get(&reply_to) else { return };
        if let Some(forward) = self.forwarded_watches.waiting.take(id) {
            self.forwarded_watches.end_watch(&mut self.core, id, forward);
        } else if !self.end_watch(id) && !self.blocked.wake(&mut self.core, id) {
            self.feeds.end_wait(&mut self.core, id);
        }
    }

    /// Ends the waits of all clients of this node.
    pub(in crate::shard) fn end_all_waits(&mut self) {
        let all = self.core.waits.keys().copied();
        for reply_to in Vec::from_iter(all.filter(|it| matches!(it, ReplyTo::Client(_)))) {
            self.end_wait(reply_to);
        }
    }

    /// Handles a member's message about a watch or the feed.
    pub(in crate::shard) fn on_wait_message(
        &mut self,
        from: MemberNumber,
        head: Head,
        message: WaitMessage,
    ) {
        match message {
            WaitMessage::ReadJournal(read) => self.feeds.on_read(&mut self.core, from, head, read),
            WaitMessage::JournalPage(page) => self.feeds.on_page(&mut self.core, from, head, page),
            WaitMessage::EndWait => {
                self.handovers.on_release(&mut self.core, from, head.request);
                self.feeds.end_read(&mut self.core, from, head.request);
                self.end_wait(ReplyTo::Member(from, head.request));
            }
        }
    }

    /// Handles a member's response, if it is for a request that waits for a change.
    pub(in crate::shard) fn on_wait_response(
        &mut self,
        from: MemberNumber,
        id: u64,
        response: Response,
    ) {
        if let Some(forward) = self.forwarded_watches.waiting.take(id) {
            self.forwarded_watches.on_answer(&mut self.core, id, forward, from, response);
        } else if let Response::Failure(reason) = response {
            self.feeds.on_refused(&mut self.core, id, reason);
        }
    }

    /// Stops waiting for a member, and on behalf of it.
    pub(in crate::shard) fn on_waits_lane_lost(&mut self, member: MemberNumber) {
        let theirs = ReplyTo::Member(member, 0)..=ReplyTo::Member(member, u64::MAX);
        for reply_to in Vec::from_iter(self.core.waits.range(theirs).map(|(to, _)| *to)) {
            self.end_wait(reply_to);
        }
        for id in self.forwarded_watches.waiting.ids(|_| true) {
            if let Some(forward) = self.forwarded_watches.waiting.take(id) {
                self.forwarded_watches.on_peer_lost(&mut self.core, id, forward, member);
            }
        }
        self.feeds.on_peer_lost(&mut self.core, member);
    }

    /// Adapts the waiting requests to a new view.
    pub(in crate::shard) fn update_waits(&mut self, view: &View, before: Option<&View>) {
        self.update_watches(view, before.unwrap_or(view));
        self.blocked.on_view(&mut self.core, view, before.unwrap_or(view));
        self.feeds.on_view(&mut self.core, view, before);
    }

    /// When the next timer of a waiting request is due.
    pub(in crate::shard) fn next_wait_timer(&self) -> Option<Duration> {
        let forwarded = self.forwarded_watches.waiting.next().map(|(due, _)| due);
        [
            self.watches.next_deadline(),
            self.blocked.next_deadline(),
            forwarded,
            self.feeds.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Handles the timers of waiting requests that are due.
    pub(in crate::shard) fn on_wait_timers(&mut self) {
        let now = self.core.now.elapsed;
        self.on_watch_timers();
        self.blocked.on_timers(&mut self.core);
        let forwarded = &mut self.forwarded_watches;
        while let Some((id, forward)) = forwarded.waiting.take_due(now) {
            forwarded.on_timer(&mut self.core, &self.hints, id, forward);
        }
        self.feeds.on_timers(&mut self.core);
    }
}
