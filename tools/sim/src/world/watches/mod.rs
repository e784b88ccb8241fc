//! What `server` does for requests that wait for a change, and the phase in which their clients
//! must catch up.
//!
//! Invariant: as in the real driver, a request for changes goes to all shards of its node, and the
//! first part ends the wait of the others.

pub(super) mod checks;

use std::time::Duration;

use ringdove_core::shard::{Event, FeedPart, Origin, merge_changes};
use ringdove_protocol::causality::open_context;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{ClusterAnswer, FailureReason, Frame, Request, Response};

use self::checks::{behind, check_waiting};
use crate::clients::followers::{Interest, PATIENCE};
use crate::event_queue::SimEvent;
use crate::floors::covered;
use crate::trace::brief;
use crate::world::World;

/// How long the followers of a quiet cluster may take to learn of its state.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(120);
/// How often to check whether they have.
const CATCH_UP_EVERY: Duration = Duration::from_millis(500);

impl World {
    /// Gives a follower's request to the shards of a node.
    pub(super) fn begin_wait(&mut self, node: usize, origin: Origin, frame: &Frame<Request>) {
        let cluster = &mut self.cluster;
        cluster.trace.line(cluster.now, || {
            format!("follower {} → n{} {}", origin.connection, node + 1, brief(frame))
        });
        let Some(follower) = self.followers.awaiting(origin) else { return };
        if let Interest::Typed { .. } = follower.interest {
            let shard = frame.slot.shard(cluster.mix.shards[node]);
            return self.step(node, shard.into(), Event::Client(origin, frame.clone()));
        }
        let Interest::Key { key, watch, .. } = &follower.interest else {
            self.feed_parts.insert(origin, Vec::new());
            return self.step_all(node, |_| Event::Client(origin, frame.clone()));
        };
        let (it, key) = (&cluster.nodes[node], &cluster.history.keys[*key]);
        let floor = open_context(&cluster.ring.secret, &cluster.ring.dead, &key.key, &watch.floor);
        let has_floor = covered(it, key.slot, &key.key)
            .is_some_and(|covered| floor.is_ok_and(|floor| floor.is_within(&covered)));
        follower.waits_at = has_floor.then_some((node, it.ring.epoch));
        let shard = key.slot.shard(cluster.mix.shards[node]);
        self.step(node, shard.into(), Event::Client(origin, frame.clone()));
    }

    /// Handles a shard's part of a page, and answers the consumer after the last one.
    pub(super) fn on_feed_part(&mut self, node: usize, origin: Origin, part: FeedPart) {
        let (Some(parts), Some(process)) =
            (self.feed_parts.get_mut(&origin), &self.cluster.nodes[node].process)
        else {
            return;
        };
        parts.push(part);
        if parts.len() < process.shards.len() {
            return self.end_other_waits(node, origin);
        }
        let parts = self.feed_parts.remove(&origin).unwrap_or_default();
        let follower = self.followers.awaiting(origin).map(|it| &it.interest);
        let Some(Interest::Feed { query, .. }) = follower else { return };
        let message = match process.shards[0].shard.view() {
            Some(view) => {
                Response::ClusterAnswer(ClusterAnswer::Changes(merge_changes(view, query, parts)))
            }
            None => Response::Failure(FailureReason::NoRing),
        };
        let (token, request) = (Token(0), origin.request);
        let frame = Frame { slot: token.slot(), epoch: Epoch(0), request, token, message };
        self.answer_follower(node, origin, &frame);
    }

    fn end_other_waits(&mut self, node: usize, origin: Origin) {
        let start = self.cluster.nodes[node].starts;
        self.cluster.schedule_in(Duration::ZERO, SimEvent::EndWait { node, start, origin });
    }

    /// Delivers an answer. The failure of one shard is that of the whole request for changes.
    pub(super) fn answer_follower(&mut self, node: usize, origin: Origin, frame: &Frame<Response>) {
        if self.feed_parts.remove(&origin).is_some() {
            self.end_other_waits(node, origin);
        }
        self.cluster.trace.line(self.cluster.now, || {
            format!("n{} → follower {} {:?}", node + 1, origin.connection, frame.message)
        });
        if let Some(frame) = self.cluster.round_trip(frame) {
            self.followers.hear(&mut self.cluster, origin, frame.message);
        }
    }

    /// Observes what a shard's step has changed, and whether its watchers were told.
    pub(super) fn observe_changes(&mut self, node: usize, shard: usize) {
        self.copies.note(&self.cluster, node);
        let found = check_waiting(&self.cluster, &self.followers.all, (node, shard));
        self.cluster.violations.extend(found);
    }

    /// Lets the followers catch up with a quiet cluster and then leave, after which no node may
    /// keep anything for them.
    pub(super) fn finish_followers(&mut self) {
        let Some(wait) = self.cluster.mix.watches.as_ref().map(|mix| mix.wait) else { return };
        self.followers.add_companions(&mut self.cluster);
        let deadline = self.cluster.now + CATCH_UP_WITHIN;
        while self.cluster.has_no_violation()
            && let Some(found) = behind(&self.cluster, &self.followers.all, &self.copies)
        {
            if self.cluster.now >= deadline {
                return self.cluster.violations.push(found);
            }
            self.run_until(self.cluster.now + CATCH_UP_EVERY, |_| false);
        }
        self.followers.stop(&mut self.cluster);
        // A request that was delayed, or whose end was lost, waits for its whole time.
        let stragglers = self.cluster.queue.last_in_flight().unwrap_or_default();
        self.run_until(self.cluster.now.max(stragglers) + wait + PATIENCE, |_| false);
        let shards = self.cluster.nodes.iter().flat_map(|it| &it.process).flat_map(|it| &it.shards);
        let waiting: u64 = shards.map(|running| running.shard.metrics().watchers).sum();
        if waiting > 0 && self.cluster.has_no_violation() {
            self.cluster.violate("residue", format!("{waiting} requests wait without a client"));
        }
    }
}
