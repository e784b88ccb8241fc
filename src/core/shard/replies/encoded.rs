//! Sending frames that are encoded straight into the send buffer, as the fast path does.
//!
//! Invariant: such a frame has the same header as the one that `reply` or `send` would build.

use std::ops::Range;

use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::wire::{FailureReason, Header, Kind};

use super::{Head, ReplyTo};
use crate::shard::core::Core;
use crate::shard::in_flight::send_buffer::To;

impl Core {
    /// Queues a frame that is in the send buffer. The same frame may go to several receivers.
    pub(in crate::shard) fn send_encoded(&mut self, to: To, frame: Range<usize>) {
        self.send_buffer.send(to, frame, self.effects.len());
    }

    /// Returns the receiver of a reply, and the header for its frame.
    pub(in crate::shard) fn reply_header(
        &self,
        reply_to: ReplyTo,
        token: Token,
        kind: Kind,
    ) -> (To, Header) {
        let (to, request) = match reply_to {
            ReplyTo::Client(origin) => (To::Client(origin), origin.request),
            ReplyTo::Member(member, request) => (To::Member(member), request),
            ReplyTo::Shard(_)
            | ReplyTo::Group(_)
            | ReplyTo::Batched(_)
            | ReplyTo::Watch(_)
            | ReplyTo::Sweeper
            | ReplyTo::HistorySweep => {
                unreachable!("the shard's own requests never take the fast path")
            }
        };
        let (slot, epoch) = (token.slot(), self.epoch());
        (to, Header { slot, epoch, request, token, ..Header::new(kind) })
    }

    /// Tells the sender that its request had no effect. This is `refuse` without building a
    /// message.
    pub(in crate::shard) fn send_refusal(
        &mut self,
        reply_to: ReplyTo,
        token: Token,
        reason: &FailureReason,
    ) {
        self.metrics.failures += 1;
        let (to, header) = self.reply_header(reply_to, token, Kind::Failure);
        let body = self.rejection.body(reason);
        let frame = self.send_buffer.write(header, |out| {
            out.extend_from_slice(body);
            Some(())
        });
        self.send_encoded(to, frame.expect("a few words fit into a frame"));
    }

    /// Tells a member that its delta is stored.
    pub(in crate::shard) fn send_stored(&mut self, member: MemberNumber, head: Head) {
        let Head { slot, token, request, .. } = head;
        let epoch = self.epoch();
        let header = Header { slot, epoch, request, token, ..Header::new(Kind::Stored) };
        let frame =
            self.send_buffer.write(header, |_| Some(())).expect("it is nothing but a header");
        self.send_encoded(To::Member(member), frame);
    }
}
