//! Batched reads and their confirmations in the reference model.
//!
//! The rules are:
//!
//! - A replica confirms a slot by leaving it out of its answer. It does so only if its clock equals
//!   that of the asking replica, and is durable. Otherwise it names its clock.
//! - A replica that is catching up confirms nothing, and runs no read.
//! - A read is served from the local copy only if enough replicas were asked after it arrived, and
//!   the local clock covers theirs. Its reply is the only value of that copy.
//!
//! The shard may decline any read, because its front then sends a request. Each batch of the
//! histories has one command.

use std::collections::BTreeMap;

use ringdove_protocol::key::{DEFAULT_BUCKET, Key};
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{
    BatchedMessage, BatchedReply, Clocks, CommandBatch, Confirm, ReplyBatch,
};

use super::cluster_model::{Checked, ClusterModel, Turn, check, differs};
use super::reference::{Dots, place};
use super::shard_model::{ReplyTo, ShardModel, dots, needed};

/// A batched read that has arrived at a shard.
#[derive(Debug)]
pub(super) struct BatchedRead {
    reply_to: ReplyTo,
    key: Key,
    needed: usize,
    /// The local clock when it arrived, which its confirmation asks about.
    asked_with: Dots,
    /// The request ID of its confirmation or of its forwarded batch, once one was seen.
    id: Option<u64>,
    /// The clocks of the replicas that have answered.
    heard: BTreeMap<u16, Dots>,
    /// The reply of the replica to which it was forwarded.
    passed_on: Option<ReplyBatch>,
}

impl ClusterModel {
    /// A batch arrives, from a driver or from a member.
    pub(super) fn on_batch(&mut self, turn: &mut Turn<'_>, from: ReplyTo, batch: &CommandBatch) {
        let command = batch.at(0);
        let name = command.body.strip_suffix(b" get").expect("the histories batch only reads");
        turn.model.batched_reads.push(BatchedRead {
            reply_to: from,
            key: Key::new(DEFAULT_BUCKET, name).expect("a key"),
            needed: needed(command.terms.read, self.replica_set.len()),
            asked_with: turn
                .clocks
                .get(&command.token.slot().number())
                .cloned()
                .unwrap_or_default(),
            id: None,
            heard: BTreeMap::new(),
            passed_on: None,
        });
    }

    /// Applies a member's message, which has this request ID, to the model.
    pub(super) fn on_batched_message(
        &mut self,
        turn: &mut Turn<'_>,
        from: u16,
        request: u64,
        message: BatchedMessage,
    ) {
        let read = turn.model.batched_reads.iter_mut().find(|read| read.id == Some(request));
        match (message, read) {
            (BatchedMessage::Commands(batch), _) => {
                self.on_batch(turn, ReplyTo::Member(from, request), &batch);
            }
            (BatchedMessage::Confirm(confirm), _) => turn.confirm = Some(confirm),
            (BatchedMessage::Confirmed(Clocks { clocks }), Some(read)) => {
                let theirs = clocks.first().map_or(read.asked_with.clone(), |(_, it)| dots(it));
                read.heard.entry(from).or_insert(theirs);
            }
            (BatchedMessage::Replies(replies), Some(read)) => read.passed_on = Some(replies),
            (BatchedMessage::Confirmed(_) | BatchedMessage::Replies(_), None) => {}
        }
    }

    /// Checks a message that the shard sends to a member under this request ID.
    pub(super) fn check_batched_message(
        &mut self,
        turn: &mut Turn<'_>,
        to: u16,
        request: u64,
        message: &BatchedMessage,
    ) -> Checked {
        match message {
            BatchedMessage::Confirm(Confirm { slots, .. }) => {
                for (slot, fingerprint) in slots {
                    self.clocks.insert(*fingerprint, turn.model.slot(slot.number()).clock.clone());
                    bind_newest_read(&mut turn.model, request)?;
                }
                Ok(())
            }
            BatchedMessage::Commands(_) => bind_newest_read(&mut turn.model, request),
            BatchedMessage::Confirmed(answer) => self.check_confirmed(turn, answer),
            BatchedMessage::Replies(replies) => {
                self.check_replies(&mut turn.model, ReplyTo::Member(to, request), replies)
            }
        }
    }

    fn check_confirmed(&mut self, turn: &mut Turn<'_>, answer: &Clocks) -> Checked {
        let question = turn.confirm.take().ok_or("nobody asked for a confirmation")?;
        for (slot, fingerprint) in question.slots {
            let number = slot.number();
            let is_catching_up = turn.model.missed.contains_key(&number);
            check(!is_catching_up, || "it lost data, and confirms a slot".to_owned())?;
            let own = turn.model.slot(number).clock.clone();
            if let Some((_, named)) = answer.clocks.iter().find(|(of, _)| *of == slot) {
                self.counts.clocks_named += 1;
                differs("named clock", &dots(named), &own)?;
            } else {
                let durable = turn.model.durable.slots.get(&number).map(|it| it.clock.clone());
                differs("confirmed clock", &self.clocks[&fingerprint], &own)?;
                differs("durable clock", &durable.unwrap_or_default(), &own)?;
            }
        }
        Ok(())
    }

    /// Checks the reply to a batch.
    pub(super) fn check_replies(
        &mut self,
        model: &mut ShardModel,
        reply_to: ReplyTo,
        replies: &ReplyBatch,
    ) -> Checked {
        match replies.iter().next() {
            Some((0, BatchedReply::Declined)) => {
                self.counts.batched_declined += 1;
                Ok(())
            }
            Some((0, BatchedReply::Done(shown))) => {
                // A duplicated frame makes two reads of one sender, and either may be served.
                let mut verdict = Err("a reply to no batch".to_owned());
                for read in model.batched_reads.iter().filter(|read| read.reply_to == reply_to) {
                    verdict = verdict.or_else(|_| match &read.passed_on {
                        Some(theirs) => differs("replies", replies, theirs),
                        None => check_served(model, read, shown),
                    });
                }
                self.counts.batched_reads += 1;
                verdict
            }
            other => Err(format!("{other:?} is no reply to a read")),
        }
    }
}

/// Notes the request ID of the read that has arrived in this step.
fn bind_newest_read(model: &mut ShardModel, request: u64) -> Checked {
    let read = model.batched_reads.last_mut().ok_or("a message for no batch")?;
    check(*read.id.get_or_insert(request) == request, || format!("a second ID for {read:?}"))
}

/// Checks that the local copy may serve a read, and that it has this value.
fn check_served(model: &ShardModel, read: &BatchedRead, shown: &[u8]) -> Checked {
    let slot = Token::of(&read.key).slot().number();
    let copy = model.now.slots.get(&slot).cloned().unwrap_or_default();
    let is_confirmed = !model.missed.contains_key(&slot)
        && 1 + read.heard.len() >= read.needed
        && read.heard.values().all(|theirs| theirs.within(&copy.clock));
    check(is_confirmed, || format!("a read is served from an unconfirmed copy: {read:?}"))?;
    let values = copy.entry(&place(&read.key)).values;
    let mut expected = Vec::from_iter(values.values().map(|value| value.bytes.as_slice()));
    if expected.is_empty() {
        expected.push(b"nothing");
    }
    differs("values", &vec![shown], &expected)
}
