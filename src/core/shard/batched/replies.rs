//! Sends the replies of batched commands to where their batch has come from.

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{BatchedMessage, ReplyBatchBuilder};

use crate::shard::core::Core;
use crate::shard::event::{BatchOrigin, Effect};
use crate::shard::replies::Head;

/// The sender of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// A driver of this node.
    Driver(BatchOrigin),
    /// A member, with the header of its frame.
    Member(MemberNumber, Head),
}

impl Source {
    /// The member that has forwarded the commands, if any.
    pub(super) fn member(self) -> Option<MemberNumber> {
        match self {
            Source::Driver(_) => None,
            Source::Member(member, _) => Some(member),
        }
    }

    /// Sends replies, if there are any.
    pub(super) fn send(self, core: &mut Core, replies: ReplyBatchBuilder) {
        if replies.size() == 0 {
            return;
        }
        let replies = replies.finish();
        match self {
            Source::Driver(origin) => core.effects.push(Effect::Replies(origin, replies)),
            Source::Member(member, head) => {
                core.send(member, head, BatchedMessage::Replies(replies));
            }
        }
    }
}

/// The replies to writes. Each write ends in a step of its own, so they are collected until the next
/// tick, which a driver gives once in a round.
#[derive(Debug, Default)]
pub(super) struct PendingReplies(Vec<(Source, ReplyBatchBuilder)>);

impl PendingReplies {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The replies for one batch.
    pub(super) fn to(&mut self, source: Source) -> &mut ReplyBatchBuilder {
        // Writes mostly end in the order in which they have begun.
        let at = self.0.iter().rposition(|(other, _)| *other == source).unwrap_or_else(|| {
            self.0.push((source, ReplyBatchBuilder::default()));
            self.0.len() - 1
        });
        &mut self.0[at].1
    }

    pub(super) fn send(&mut self, core: &mut Core) {
        self.0.drain(..).for_each(|(source, replies)| source.send(core, replies));
    }
}
