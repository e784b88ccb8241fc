//! Gathers the requests that qualify into batches, as a driver does with the commands of one round,
//! and sends those that are declined again as requests.
//!
//! Invariant: each batched command gets one reply. Not here: running them (`crate::batched`).

use std::collections::BTreeMap;

use ringdove_core::shard::{BatchOrigin, Event, Origin};
use ringdove_protocol::ring::Epoch;
use ringdove_protocol::wire::{
    BatchTerms, BatchedReply, CommandBatchBuilder, Frame, Level, Outcome, PutReply, ReplyBatch,
    Request, Response,
};

use crate::batched::Connection;
use crate::event_queue::{Destination, SimEvent};
use crate::history::{History, OpId};
use crate::world::{HANDOFF, World};

/// The requests that are in a batch.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    /// The batches that still take commands.
    open: BTreeMap<Destination, Vec<Sender>>,
    /// The commands of each batch that was sent, until they have their reply. Its ID is its index.
    sent: Vec<SentBatch>,
}

/// A client whose command is in a batch.
#[derive(Debug)]
struct Sender {
    origin: Origin,
    connection: Connection,
}

#[derive(Debug)]
struct SentBatch {
    senders: Vec<Option<Sender>>,
    /// How many of its commands were served.
    served: usize,
    /// The overwrites among those.
    overwrites: Vec<OpId>,
}

impl SentBatch {
    /// Notes that an overwrite was served. A key's only replica sends no frames, so the observer never sees
    /// a value that is replaced within its batch. The commands for one key run in their order, so each
    /// has seen those.
    fn note_overwrite(&mut self, history: &mut History, op: OpId) {
        let key = history.op(op).key;
        let is_unobserved =
            |it: &OpId| history.op(*it).key == key && history.op(*it).dots.is_empty();
        let replaced = Vec::from_iter(self.overwrites.iter().copied().filter(is_unobserved));
        history.op_mut(op).seen.extend(replaced);
        self.overwrites.push(op);
    }
}

impl World {
    /// Gives a client's request to its shard, or adds it to the next batch if it qualifies.
    pub(super) fn submit(&mut self, node: usize, origin: Origin, frame: Frame<Request>) {
        let shard = usize::from(frame.slot.shard(self.cluster.mix.shards[node]));
        let it = &self.cluster.nodes[node];
        let batched = self.cluster.mix.batches.and_then(|mix| {
            let view = it.process.as_ref()?.shards[shard].shard.view()?;
            Some((mix.gather, Connection::begin(&frame, view, it.now(self.cluster.now).wall_ms)?))
        });
        let Some((gather, connection)) = batched else {
            return self.step(node, shard, Event::Client(origin, frame));
        };
        self.clients.note_batched(origin.request);
        let destination = Destination { node, start: it.starts, shard };
        let senders = self.batches.open.entry(destination).or_default();
        senders.push(Sender { origin, connection });
        if senders.len() == 1 {
            self.cluster.schedule_in(gather, SimEvent::SendBatch(destination));
        }
    }

    /// Hands an open batch to its shard.
    pub(super) fn send_batch(&mut self, to: Destination) {
        let senders = self.batches.open.remove(&to).expect("its first command has scheduled this");
        let mut batch = CommandBatchBuilder::default();
        senders.iter().for_each(|it| it.connection.add_to(&mut batch));
        self.cluster.trace.line(self.cluster.now, || {
            let requests = Vec::from_iter(senders.iter().map(|it| it.origin.request));
            format!("n{} batches {requests:?}", to.node + 1)
        });
        let origin = BatchOrigin { driver: 0, batch: self.batches.sent.len() as u64 };
        let senders = senders.into_iter().map(Some).collect();
        self.batches.sent.push(SentBatch { senders, served: 0, overwrites: Vec::new() });
        self.step(to.node, to.shard, Event::Commands(origin, batch.finish()));
    }

    /// Answers the clients of batched commands. `coordinator` is the other node that has run them,
    /// if any has, and its ring.
    pub(super) fn on_replies(
        &mut self,
        node: usize,
        (batch, replies): (BatchOrigin, &ReplyBatch),
        coordinator: Option<(usize, Epoch)>,
    ) {
        for (index, reply) in replies.iter() {
            let sent = &mut self.batches.sent[batch.batch as usize];
            let Some(Sender { origin, mut connection }) = sent.senders[usize::from(index)].take()
            else {
                let what = format!("command {index} of {batch:?} has two replies");
                return self.cluster.violate("replies", what);
            };
            let counts = &mut self.cluster.counts;
            let response = match reply {
                BatchedReply::Done(bytes) | BatchedReply::Short(bytes) => {
                    sent.served += 1;
                    counts.batched += 1;
                    let BatchTerms { read, write, local, available } = connection.terms();
                    counts.batched_at_one += u64::from([read, write].contains(&Level::One));
                    counts.batched_at_all += u64::from([read, write].contains(&Level::All));
                    counts.batched_local += u64::from(local);
                    counts.batched_available += u64::from(available);
                    counts.shared_batches += u64::from(sent.served == 2);
                    let history = &mut self.cluster.history;
                    if let Request::Put(write) = &connection.request.message
                        && let Some(op) = history.by_operation(write.put.operation)
                    {
                        sent.note_overwrite(history, op);
                    }
                    let mut response = connection.end(bytes);
                    if let (BatchedReply::Short(_), Ok(Some(frame))) = (reply, &mut response) {
                        mark_short(&mut frame.message);
                    }
                    response
                }
                BatchedReply::Unknown { confirmed, needed } => {
                    Ok(Some(connection.request.clone().map(|_| unknown(confirmed, needed))))
                }
                BatchedReply::Declined => {
                    counts.declined += 1;
                    Ok(None)
                }
            };
            match response {
                Ok(Some(frame)) => {
                    let own = (node, self.cluster.nodes[node].ring.epoch);
                    let coordinator = coordinator.unwrap_or(own);
                    self.clients.note_answer(&self.cluster, origin.request, coordinator);
                    self.reply(node, origin, frame);
                }
                Ok(None) => {
                    let start = self.cluster.nodes[node].starts;
                    let frame = Box::new(connection.request);
                    self.cluster
                        .schedule_in(HANDOFF, SimEvent::Declined { node, start, origin, frame });
                }
                Err(reply) => {
                    let what = format!("request {} gets the Redis reply {reply}", origin.request);
                    self.cluster.violate("replies", what);
                }
            }
        }
    }
}

/// Makes the response to a write a short one. The reply does not say which nodes have that write.
fn mark_short(response: &mut Response) {
    match response {
        Response::PutReply(reply) => (reply.owners, reply.fallbacks) = (0, 0),
        Response::Results(results) => results.is_short = true,
        other => panic!("{other:?} is not the response to a write"),
    }
}

/// The response to a write that has not met its level.
fn unknown(confirmed: u8, needed: u8) -> Response {
    Response::PutReply(PutReply {
        outcome: Outcome::Unknown,
        dot: None,
        context: Default::default(),
        owners: confirmed,
        fallbacks: 0,
        needed,
        siblings: 0,
    })
}
