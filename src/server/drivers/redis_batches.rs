//! Collects the batched commands of a driver's Redis clients, and passes their replies back.
//!
//! In each round there is one batch for each shard, whichever connections its commands have come from.
//! So they share one hand-off between threads, one confirmation, and one frame to each other node.
//!
//! Invariant: a command is checked against its client's token before it enters a batch. Not here: which
//! commands qualify (`resp`), and what a shard does with them (`shard`).

use ringdove_core::shard::event::{BatchOrigin, Event, ReservedConnection};
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{
    BatchedReply, MetricLabel, ReplyBatch, RequestOutcome, RequiredRole,
};
use ringdove_resp::Batchable;

use super::batches::{Batches, OpenBatch, Sender, SentBatch};
use super::connection::{Connection, Role};
use super::driver::Driver;
use crate::server::queues::inbox::Completion;

impl Driver {
    /// Moves the commands at the front of a client's input into the batches, as long as they qualify
    /// and the client's allowance lasts. Returns whether it has moved any.
    pub(super) fn batch_commands(&mut self, at: usize) -> bool {
        let id = self.sockets.connections.id(at);
        let Some(Connection { role: Role::Redis(redis), access, .. }) =
            self.sockets.connections.get_mut(at)
        else {
            return false;
        };
        let input = redis.input.next_commands();
        let mut next = Batchable::of(input);
        let session = &mut redis.session;
        session.set_view(self.shard.view());
        if next.is_none() || self.stopping || !session.may_batch() {
            return false;
        }
        session.set_clock(self.now_micros);
        let Batches { open, key, .. } = &mut self.batches;
        let mut taken = 0;
        let mut count = 0;
        let mut is_full = false;
        let allowance = self.turns.allowance();
        while let Some(command) =
            next.filter(|_| !is_full && count < allowance && !session.is_busy())
        {
            command.put_key(session.bucket(), key);
            let role =
                if command.access.writes() { RequiredRole::Write } else { RequiredRole::Read };
            if !access.allows_key(role, || Some(key), self.now.wall_ms) {
                break;
            }
            let Some(number) = session.begin_batched(&command, self.now.wall_ms) else { break };
            if let Some(weight) = self.sampler.sample() {
                let activity = self.context.drivers[usize::from(self.context.number)].activity();
                activity.hot_keys().add(self.now.elapsed, key, weight);
            }
            let token = Token::of_bytes(key);
            let batch = &mut open[usize::from(token.slot().shard(self.shards))];
            let put_body = |out: &mut Vec<u8>| session.put_batched(&command, out);
            let offset =
                batch.commands.push(token, command.access, session.batch_terms(&command), put_body);
            batch.senders.push(Sender { connection: id, number, offset });
            is_full = batch.commands.is_full();
            count += 1;
            taken += command.bytes.len();
            next = Batchable::of(&input[taken..]);
        }
        redis.input.skip(taken);
        self.context.counters.client_frames.add_single_writer(count as u64);
        self.turns.spend(count);
        self.count_in_flight(at);
        if is_full {
            self.send_batches();
        }
        count > 0
    }

    /// Hands each batch to its shard.
    pub(super) fn send_batches(&mut self) {
        for shard in 0..self.shards {
            let open = &mut self.batches.open[usize::from(shard)];
            if open.senders.is_empty() {
                continue;
            }
            let OpenBatch { commands, senders } = std::mem::take(open);
            let commands = commands.finish();
            let origin = BatchOrigin { driver: self.context.number, batch: self.batches.next_id };
            self.batches.next_id += 1;
            let unanswered = senders.len();
            let sent =
                SentBatch { commands: commands.clone(), senders, unanswered, at: self.now.elapsed };
            self.batches.sent.insert(origin.batch, sent);
            if shard == self.context.number {
                self.step(Event::Commands(origin, commands));
            } else {
                self.context.counters.handoffs.increment();
                self.context.drivers[usize::from(shard)]
                    .complete(Completion::Commands(origin, commands));
            }
        }
    }

    /// Passes replies to the driver that has sent their commands, and from there to the clients.
    pub(super) fn on_replies(&mut self, origin: BatchOrigin, replies: ReplyBatch) {
        if origin.driver != self.context.number {
            self.context.counters.handoffs.increment();
            let share = self.count_batched_replies(&replies);
            return self.outbox.push((origin.driver, Completion::Replies(origin, replies, share)));
        }
        let mut batch =
            self.batches.sent.remove(&origin.batch).expect("each command gets one reply");
        let took = self.now.elapsed.saturating_sub(batch.at);
        let mut requests = std::mem::take(&mut self.redis_requests);
        let mut replies = replies.iter().peekable();
        while let Some((index, reply)) = replies.next() {
            batch.unanswered -= 1;
            let Sender { connection, number, offset } = batch.senders[usize::from(index)];
            if connection == ReservedConnection::Deletion.id() {
                self.on_deleted(number, reply);
                continue;
            }
            // A client that has closed meanwhile gets no reply.
            let Some(at) = self.sockets.connections.index_of(connection) else { continue };
            let command = batch.commands.at(offset);
            let reply = self.admit_batched_reply(at, command.access, reply);
            let client = self.sockets.connections.get_mut(at).and_then(Connection::as_redis);
            let Some((redis, out)) = client else { continue };
            let outcome = match reply {
                BatchedReply::Done(_) | BatchedReply::Short(_) => Some(RequestOutcome::Ok),
                BatchedReply::Unknown { .. } => Some(RequestOutcome::Unknown),
                BatchedReply::Declined => None,
            };
            if let Some(outcome) = outcome {
                let label =
                    if command.access.writes() { MetricLabel::Put } else { MetricLabel::Get };
                let mailbox = &self.context.drivers[usize::from(self.context.number)];
                mailbox.redis_timings().record_single_writer(label, outcome, took);
            }
            redis.session.set_clock(self.now_micros);
            redis.session.set_wall_clock(self.now.wall_ms);
            if !redis.session.end_batched((number, command), reply, &mut requests, out) {
                self.sockets.mark_dirty(at);
            }
            // The bookkeeping is done once for the consecutive replies to one client.
            let next =
                replies.peek().map(|(index, _)| batch.senders[usize::from(*index)].connection);
            if next != Some(connection) {
                self.after_session_step_without_write(at, requests);
                requests = std::mem::take(&mut self.redis_requests);
            }
        }
        self.redis_requests = requests;
        if batch.unanswered > 0 {
            self.batches.sent.insert(origin.batch, batch);
        }
        self.report_drained();
    }
}
