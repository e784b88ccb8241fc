//! One shard's part of a page of changes: it reads its own journal, and those of the other members'
//! shards whose numbers equal its own modulo the node's number of shards.
//!
//! All these reads wait. As soon as one is answered, the others are told to answer too, so that all
//! positions of the cursor advance together.
//!
//! Invariant: a shard that does not answer keeps its position, so nothing of it is skipped.

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Token, View};
use ringdove_protocol::wire::{
    CHANGES_MAX, ChangeQuery, FailureReason, FeedPositions, Gap, JournalPage, JournalStart,
    KeyFilter, ReadJournal, WAIT_MS_MAX, WaitMessage,
};

use super::merge::highest_number;
use super::readers::PollId;
use crate::shard::core::Core;
use crate::shard::event::{Effect, FeedPart, Origin};
use crate::shard::in_flight::waiting::Waiting;
use crate::shard::replica_sets::classes::leading_slot;
use crate::shard::replies::{Head, ReplyTo};

/// The least number of bytes that a shard may send, however many are asked.
const ANSWER_BYTES_MIN: usize = 4 << 10;
/// A part with changes waits for late shards for the timeout of questions divided by this.
const STRAGGLER_WAIT_DIVISOR: u32 = 4;
/// The longest wait at a node in a minority. Only a page tells the consumer that most members are
/// missing, and that another node may have the changes that it waits for.
const MINORITY_WAIT_MS_MAX: u32 = 2_000;

/// A part whose answers are being collected.
#[derive(Debug)]
struct Poll {
    origin: Origin,
    /// The members and their shards that have yet to answer.
    pending: BTreeSet<(MemberNumber, u16)>,
    part: FeedPart,
    /// Whether the pending shards may still be waiting for a change.
    is_waiting: bool,
    /// When the part is finished without the pending shards.
    deadline: Duration,
    /// How long the pending shards may take once their wait is over.
    patience: Duration,
}

/// The parts of pages that a shard collects.
#[derive(Debug, Default)]
pub(super) struct Polls {
    waiting: Waiting<Poll>,
    /// The IDs of the polls whose read of this shard's own journal must be answered now.
    pub(super) own_reads_to_end: Vec<u64>,
}

/// The header of a frame about the journal of the shard with this number. It reaches that shard,
/// and on the other node the shard that reads it.
pub(super) fn head_for(shard: u16, request: u64) -> Head {
    Head::slot(leading_slot(shard), request)
}

/// The positions in a query's cursor. Refuses a query that no key could match.
fn check(view: &View, query: &ChangeQuery) -> Result<Option<FeedPositions>, FailureReason> {
    let prefix = if query.prefix.is_empty() { b"-" } else { &query.prefix[..] };
    Key::new(query.bucket.as_deref().unwrap_or("-"), prefix)?;
    match query.cursor.as_ref().map(FeedPositions::decode) {
        None => Ok(None),
        Some(Ok(positions)) if positions.cluster == view.ring.cluster => Ok(Some(positions)),
        Some(_) => Err(FailureReason::InvalidFeedCursor),
    }
}

/// Whether a page without a wait would close a gap. That needs the answers of all members.
fn may_close_gap(view: &View, positions: &FeedPositions) -> bool {
    let is_closable = positions.members.iter().any(|(member, it)| {
        view.ring.member(*member).is_none()
            || it.shards.values().any(|position| position.gap == Gap::Replicated)
    });
    is_closable
        && positions.highest <= highest_number(&view.ring)
        && view.ring.members.iter().all(|member| view.is_up(member.number))
}

impl Polls {
    /// Asks the shards of the other members that are up. Returns the read of this shard's journal.
    pub(super) fn begin(
        &mut self,
        core: &mut Core,
        origin: Origin,
        query: &ChangeQuery,
    ) -> Result<(PollId, ReadJournal), FailureReason> {
        let view = core.view.clone().expect("admitted only with a ring");
        let (positions, limit) = (check(&view, query)?, core.config.feeds_max);
        if self.waiting.len() >= limit {
            return Err(FailureReason::TooManyWatchers { limit });
        }
        let waits = positions.as_ref().is_some_and(|it| !may_close_gap(&view, it));
        let longest = if view.is_in_minority() { MINORITY_WAIT_MS_MAX } else { WAIT_MS_MAX };
        let wait_ms = if waits { query.wait_ms.min(longest) } else { 0 };
        let (own, shards) = (core.config.shard, core.config.shards);
        // All journals share one budget, so that a page's memory does not grow with the cluster.
        let journals = view.peers.values().map(|it| usize::from(it.shards)).sum::<usize>();
        let bytes = core.config.list_bytes_max / (journals + usize::from(shards));
        let read_of = |member, shard| ReadJournal {
            from: positions.as_ref().map_or(JournalStart::Now, |positions| {
                positions.of(member, shard).map_or(JournalStart::Unknown, JournalStart::At)
            }),
            wanted: KeyFilter { bucket: query.bucket.clone(), prefix: query.prefix.clone() },
            conflicts_only: query.conflicts_only,
            limit: query.limit.clamp(1, CHANGES_MAX),
            bytes: u32::try_from(bytes.max(ANSWER_BYTES_MIN)).unwrap_or(u32::MAX),
            wait_ms,
        };
        let (id, mut pending) = (core.ids.draw(), BTreeSet::from([(view.me, own)]));
        let mut part = FeedPart::default();
        for member in view.ring.members.iter().map(|it| it.number).filter(|it| *it != view.me) {
            let Some(peer) = view.peers.get(&member).filter(|_| view.is_up(member)) else {
                part.missing.insert(member);
                continue;
            };
            for shard in (own..peer.shards).step_by(shards.into()) {
                let read = WaitMessage::ReadJournal(read_of(member, shard));
                core.send(member, head_for(shard, id), read);
                pending.insert((member, shard));
            }
        }
        let patience = core.config.question_patience(query.patience_ms);
        let deadline = core.end_of_wait(wait_ms) + patience;
        let poll = Poll { origin, pending, part, is_waiting: wait_ms > 0, deadline, patience };
        core.waits.insert(ReplyTo::Client(origin), id);
        self.waiting.insert(id, deadline, 0, poll);
        Ok((PollId { member: view.me, request: id }, read_of(view.me, own)))
    }

    /// Adds the answer of a member's shard.
    pub(super) fn on_page(
        &mut self,
        core: &mut Core,
        id: u64,
        from: (MemberNumber, u16),
        page: JournalPage,
    ) {
        let Some(mut poll) = self.waiting.take(id) else { return };
        if !poll.pending.remove(&from) {
            return self.waiting.restore(id, poll);
        }
        if !page.changes.is_empty() {
            let straggler_wait = core.config.question_timeout / STRAGGLER_WAIT_DIVISOR;
            poll.deadline = poll.deadline.min(core.now.elapsed + straggler_wait);
        }
        poll.part.pages.insert(from, page);
        self.hurry(core, id, poll);
    }

    /// Has a poll finished with what there is.
    pub(super) fn end_wait(&mut self, core: &mut Core, id: u64) {
        if let Some(poll) = self.waiting.take(id) {
            self.hurry(core, id, poll);
        }
    }

    /// Has all polls finished with what there is.
    pub(super) fn end_all(&mut self, core: &mut Core) {
        self.waiting.ids(|_| true).into_iter().for_each(|id| self.end_wait(core, id));
    }

    /// Finishes the polls that wait for a member without it.
    pub(super) fn on_peer_lost(&mut self, core: &mut Core, member: MemberNumber) {
        for id in self.waiting.ids(|poll| poll.pending.iter().any(|it| it.0 == member)) {
            let Some(mut poll) = self.waiting.take_known(id) else { continue };
            poll.pending.retain(|it| it.0 != member);
            poll.part.missing.insert(member);
            self.hurry(core, id, poll);
        }
    }

    /// Refuses the client of a poll.
    pub(super) fn fail(&mut self, core: &mut Core, id: u64, reason: FailureReason) {
        let Some(mut poll) = self.waiting.take(id) else { return };
        self.end_reads(core, id, &mut poll);
        self.waiting.remove(id);
        core.refuse(ReplyTo::Client(poll.origin), Token(0), reason);
    }

    /// When the next poll gives up its late shards.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.waiting.next().map(|(due, _)| due)
    }

    /// Finishes the polls whose shards are late.
    pub(super) fn on_timers(&mut self, core: &mut Core) {
        while let Some((id, mut poll)) = self.waiting.take_due(core.now.elapsed) {
            let late = std::mem::take(&mut poll.pending);
            poll.part.missing.extend(late.into_iter().map(|(member, _)| member));
            self.hurry(core, id, poll);
        }
    }

    /// Tells the pending shards to answer now, unless that was done before.
    fn end_reads(&mut self, core: &mut Core, id: u64, poll: &mut Poll) {
        if !std::mem::take(&mut poll.is_waiting) {
            return;
        }
        for (member, shard) in &poll.pending {
            match core.is_me(*member) {
                true => self.own_reads_to_end.push(id),
                false => core.send(*member, head_for(*shard, id), WaitMessage::EndWait),
            }
        }
    }

    /// Ends the wait of a poll, and finishes it if all shards have answered.
    fn hurry(&mut self, core: &mut Core, id: u64, mut poll: Poll) {
        self.end_reads(core, id, &mut poll);
        if poll.pending.is_empty() {
            self.waiting.remove(id);
            core.waits.remove(&ReplyTo::Client(poll.origin));
            return core.effects.push(Effect::FeedPart(poll.origin, poll.part));
        }
        poll.deadline = poll.deadline.min(core.now.elapsed + poll.patience);
        self.waiting.rearm(id, poll.deadline);
        self.waiting.restore(id, poll);
    }
}
