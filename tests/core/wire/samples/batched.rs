//! The samples of the messages about batched commands.

use ringdove_protocol::causality::{Actor, Dot, DotSet};
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::wire::{
    BatchTerms, BatchedMessage, BatchedReply, Clocks, CommandBatchBuilder, Confirm, KeyAccess,
    Payload, ReplyBatchBuilder,
};

use super::{Sample, framed};
use crate::Spoken;

fn sample(message: BatchedMessage, fields: &[(&'static str, usize)]) -> Sample {
    Sample { spoken: Spoken::of(framed(Payload::Batched(message))), fields: fields.to_vec() }
}

fn slot() -> Slot {
    Slot::new(291).expect("a slot")
}

pub(super) fn confirm() -> Sample {
    let confirm = Confirm { slots: vec![(slot(), 0x0102_0304_0506_0708)], synced: true };
    sample(
        BatchedMessage::Confirm(confirm),
        &[("synced", 1), ("count", 1), ("slot", 2), ("fingerprint", 8)],
    )
}

pub(super) fn confirmed() -> Sample {
    let mut clock = DotSet::EMPTY;
    clock.insert(Dot::new(Actor::new(1, 7), 1));
    let clocks = Clocks { clocks: vec![(slot(), clock)] };
    sample(BatchedMessage::Confirmed(clocks), &[("count", 1), ("slot", 2), ("clock", 13)])
}

pub(super) fn commands() -> Sample {
    let mut batch = CommandBatchBuilder::default();
    let body = b"\x01\x04cart\x03ann*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";
    batch.push(Token(0x0123_4567_89ab_cdef), KeyAccess::Update, BatchTerms::QUORUM, |out| {
        out.extend_from_slice(body)
    });
    let received = std::mem::take(&mut batch).finish();
    batch.push_forwarded(&received.at(0), Some(0x0102_0304_0506_0708));
    let fields = [
        ("token", 8),
        ("access: update, with a fingerprint", 1),
        ("fingerprint", 8),
        ("length", 2),
        ("flags: RESP3", 1),
        ("bucket", 5),
        ("the connection's name", 4),
        ("command", 21),
    ];
    sample(BatchedMessage::Commands(batch.finish()), &fields)
}

pub(super) fn replies() -> Sample {
    let mut replies = ReplyBatchBuilder::default();
    replies.push(2, BatchedReply::Done(b"\x00:7\r\n"));
    replies.push(0, BatchedReply::Declined);
    replies.push(1, BatchedReply::Unknown { confirmed: 1, needed: 2 });
    let fields = [
        ("index", 2),
        ("done", 1),
        ("length", 2),
        ("reply", 5),
        ("index", 2),
        ("declined", 1),
        ("index", 2),
        ("unknown", 1),
        ("confirmed", 1),
        ("needed", 1),
    ];
    sample(BatchedMessage::Replies(replies.finish()), &fields)
}
