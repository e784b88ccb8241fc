//! Samples a driver's requests, and answers questions about the clients of all nodes.
//!
//! Every driver can read what the others of its node have recorded. So the driver that is asked sends
//! one query to each member, and the driver that gets it there answers at once.
//!
//! Invariant: a question is answered exactly once, at the latest at its deadline. Nothing here steps
//! the shard.

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_core::shard::event::Origin;
use ringdove_protocol::ring::{MemberNumber, Slot};
use ringdove_protocol::wire::{
    Activity, ActivityMessage, ActivityQuery, ClusterAnswer, FailureReason, Payload, Request,
    Response, SlowRequest, TOP_MAX,
};

use super::driver::Driver;
use crate::server::metrics::activity::DriverActivity;
use crate::server::queues::inbox::frame_of;
use crate::server::requests::activity_gathers::{ActivityGather, EarlyQuery};

/// How long the other members have to answer.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);
/// A node names channels of at most this many bytes together. The answers of all must fit into memory.
const NAME_BYTES_MAX: usize = 4 << 20;

impl Driver {
    pub(in crate::server) fn activity(&self) -> &DriverActivity {
        self.context.drivers[usize::from(self.context.number)].activity()
    }

    /// Counts a client's request for the hot keys, if it is sampled.
    #[inline]
    pub(in crate::server) fn sample(&mut self, request: &Request) {
        if let Some(weight) = self.sampler.sample()
            && let Some(keyed) = request.keyed()
        {
            self.activity().hot_keys().add(self.now.elapsed, keyed.key.as_bytes(), weight);
        }
    }

    /// Begins to answer a client's question.
    pub(in crate::server) fn gather_activity(&mut self, reply_to: Origin, query: ActivityQuery) {
        let Some(view) = self.lanes.view() else {
            return self.fail(reply_to, FailureReason::NoRing);
        };
        let members = view.ring.members.iter().map(|it| it.number);
        let silent = BTreeSet::from_iter(members.filter(|it| *it != view.me));
        let asked = Vec::from_iter(silent.iter().copied().filter(|it| view.is_up(*it)));
        let gather = ActivityGather {
            reply_to,
            deadline: self.now.elapsed + MEMBER_TIMEOUT * self.context.timeout_factor,
            silent,
            pending: asked.len(),
            sum: self.own_activity(&query),
        };
        if let (ActivityQuery::ShareScript(digest), Some(scripts)) = (&query, &self.context.scripts)
        {
            // A member whose lane has just opened does not count as up yet, and would miss it.
            let shared = scripts.share_one(digest.as_deref());
            self.send_scripts(&shared, |member| !asked.contains(&member));
        }
        if asked.is_empty() {
            return self.answer_activity(gather);
        }
        let id = self.activity_gathers.begin(gather);
        let message = match (&query, &self.context.scripts) {
            (ActivityQuery::ShareScript(digest), Some(scripts)) => {
                ActivityMessage::Scripts(scripts.share_one(digest.as_deref()))
            }
            _ => ActivityMessage::Query(query),
        };
        for member in asked {
            self.send_activity(member, (self.own_slot(), id), message.clone());
        }
    }

    pub(super) fn send_activity(
        &mut self,
        to: MemberNumber,
        id: (Slot, u64),
        message: ActivityMessage,
    ) {
        self.send_unkeyed(to, id, Payload::Activity(Box::new(message)));
    }

    /// Answers the members that have waited for this node to get its current ring.
    pub(super) fn answer_early_queries(&mut self) {
        let Some(epoch) = self.lanes.view().map(|view| view.ring.epoch.0) else { return };
        for EarlyQuery { from, reply_to, .. } in self.activity_gathers.take_due(epoch) {
            self.send_activity(from, reply_to, ActivityMessage::Part(Activity::default()));
        }
    }

    /// Handles the query or the answer of a member.
    pub(in crate::server) fn on_activity_message(
        &mut self,
        from: MemberNumber,
        (slot, id): (Slot, u64),
        message: ActivityMessage,
    ) {
        let part = match message {
            ActivityMessage::Query(ActivityQuery::AwaitEpoch(epoch)) => {
                self.activity_gathers.defer(EarlyQuery { epoch, from, reply_to: (slot, id) });
                return self.answer_early_queries();
            }
            ActivityMessage::Query(query) => {
                let part = ActivityMessage::Part(self.own_activity(&query));
                return self.send_activity(from, (slot, id), part);
            }
            ActivityMessage::Scripts(shared) => {
                self.context.scripts.iter().for_each(|scripts| scripts.merge(&shared));
                return self.send_activity(
                    from,
                    (slot, id),
                    ActivityMessage::Part(Activity::default()),
                );
            }
            ActivityMessage::Part(part) => part,
        };
        if let Some(gather) = self.activity_gathers.add(id, from, part) {
            self.answer_activity(gather);
        }
    }

    /// Answers the questions whose deadline has passed, without the members that are late.
    pub(in crate::server) fn answer_overdue_activity(&mut self) {
        while let Some(gather) = self.activity_gathers.take_overdue(self.now.elapsed) {
            self.answer_activity(gather);
        }
    }

    fn answer_activity(&mut self, gather: ActivityGather) {
        let ActivityGather { reply_to, silent, mut sum, .. } = gather;
        sum.rank(TOP_MAX);
        sum.missing = silent.into_iter().filter_map(|it| self.name_of(it)).collect();
        let answer = Response::ClusterAnswer(ClusterAnswer::Activity(Box::new(sum)));
        self.reply(reply_to, frame_of(reply_to.request, answer));
    }

    fn name_of(&self, member: MemberNumber) -> Option<String> {
        Some(self.lanes.view()?.ring.member(member)?.name.clone())
    }

    /// This node's part of an answer.
    fn own_activity(&self, query: &ActivityQuery) -> Activity {
        let mut part = Activity::default();
        match query {
            ActivityQuery::Top { bucket } => {
                let node = self.lanes.view().and_then(|it| self.name_of(it.me)).unwrap_or_default();
                for activity in self.context.drivers.iter().map(|it| it.activity()) {
                    let rates = activity.hot_keys().rates(self.now.elapsed, bucket.as_deref());
                    part.hot_keys.extend(rates);
                    let entries = activity.slow_log.entries(self.now.wall_ms).into_iter();
                    let slow = entries.map(|it| SlowRequest { node: node.clone(), ..it.request });
                    part.slow_requests
                        .extend(slow.filter(|it| bucket.is_none() || it.bucket == *bucket));
                }
                part.rank(TOP_MAX);
            }
            ActivityQuery::Subscriptions { bucket, crosses_buckets, wanted } => {
                let mut bytes = 0;
                for driver in self.context.drivers.iter() {
                    let sender = (bucket.as_str(), *crosses_buckets);
                    for (name, count) in driver.subscribers().list(wanted, sender, self.now.wall_ms)
                    {
                        bytes += name.len() + 16;
                        part.is_incomplete = bytes > NAME_BYTES_MAX;
                        if part.is_incomplete {
                            return part;
                        }
                        *part.subscriptions.entry(name).or_default() += count;
                    }
                }
            }
            ActivityQuery::ShareScript(_) | ActivityQuery::AwaitEpoch(_) => {}
        }
        part
    }
}
