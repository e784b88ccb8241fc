//! Sends the requests that qualify as batched commands, as the Redis front does, and sends those that
//! are declined again as requests.
//!
//! Invariant: each batched command gets one reply. Not here: running them (`crate::batched`).

use std::collections::BTreeMap;

use ringdove::ring::Epoch;
use ringdove::shard::{BatchOrigin, Event, Origin};
use ringdove::wire::{
    BatchedReply, CommandBatchBuilder, Frame, Outcome, PutReply, ReplyBatch, Request, Response,
    encode,
};

use crate::batched::{access_of, decode};
use crate::event_queue::SimEvent;
use crate::world::{HANDOFF, World};

/// The requests that are in a batch.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    /// Each has one command. By ID.
    sent: BTreeMap<u64, (Origin, Frame<Request>)>,
    next_id: u64,
}

impl World {
    /// Gives a client's request to its shard, in a batch if it qualifies.
    pub(super) fn submit(&mut self, node: usize, origin: Origin, frame: Frame<Request>) {
        let shard = usize::from(frame.slot.shard(self.cluster.mix.shards[node]));
        let Some(access) = access_of(&frame.message).filter(|_| self.cluster.mix.is_batching)
        else {
            return self.step(node, shard, Event::Client(origin, frame));
        };
        let mut batch = CommandBatchBuilder::default();
        batch.push(frame.token, access, |out| encode(&frame, out).expect("it has come in a frame"));
        let id = self.batches.next_id;
        self.batches.next_id += 1;
        self.clients.note_batched(origin.request);
        self.batches.sent.insert(id, (origin, frame));
        let origin = BatchOrigin { driver: 0, batch: id };
        self.step(node, shard, Event::Commands(origin, batch.finish()));
    }

    /// Answers the client of a batched command. `coordinator` is the other node that has run it, if
    /// any has, and its ring.
    pub(super) fn on_replies(
        &mut self,
        node: usize,
        (batch, replies): (BatchOrigin, &ReplyBatch),
        coordinator: Option<(usize, Epoch)>,
    ) {
        for (_, reply) in replies.iter() {
            let Some((origin, request)) = self.batches.sent.remove(&batch.batch) else {
                return self.cluster.violate("replies", format!("{batch:?} has two replies"));
            };
            let frame = match reply {
                BatchedReply::Done(bytes) => {
                    self.cluster.counts.batched += 1;
                    decode(bytes)
                }
                BatchedReply::Unknown { confirmed, needed } => request.map(|_| {
                    Response::PutReply(PutReply {
                        outcome: Outcome::Unknown,
                        dot: None,
                        context: Default::default(),
                        owners: confirmed,
                        fallbacks: 0,
                        needed,
                        siblings: 0,
                    })
                }),
                BatchedReply::Declined => {
                    self.cluster.counts.declined += 1;
                    let start = self.cluster.nodes[node].starts;
                    let frame = Box::new(request);
                    self.cluster
                        .schedule_in(HANDOFF, SimEvent::Declined { node, start, origin, frame });
                    continue;
                }
            };
            let own = (node, self.cluster.nodes[node].ring.epoch);
            self.clients.note_answer(&self.cluster, origin.request, coordinator.unwrap_or(own));
            self.reply(node, origin, frame);
        }
    }
}
