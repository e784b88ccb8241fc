//! The driver's side of the requests that wait for a change: watches, and requests for changes.
//!
//! A watch goes to the shard of its key. A request for changes goes to all shards, and as soon as
//! one has its part, the others are told to stop waiting.
//!
//! Invariant: such a request and the end of its wait reach a shard through the same queue, so the
//! end never comes first. Not here: the waiting itself (`shard`).

use std::sync::Arc;

use ringdove_core::shard::event::{Event, FeedPart, Origin, ReservedConnection};
use ringdove_core::shard::merge_changes;
use ringdove_protocol::wire::{
    ChangeQuery, ClusterAnswer, ClusterRequest, FailureReason, Frame, Request, Response,
};

use super::connection::Role;
use super::driver::Driver;
use crate::server::queues::inbox::{Completion, frame_of};
use crate::server::requests::feeds::FeedGather;

/// The query of a request for changes.
fn query_of(request: &Request) -> Option<&ChangeQuery> {
    match request {
        Request::Cluster(ClusterRequest::Changes(query)) => Some(query),
        Request::Put(_)
        | Request::Get(_)
        | Request::Operation(_)
        | Request::Question(_)
        | Request::Cluster(_) => None,
    }
}

impl Driver {
    /// Passes on the request of one of this driver's clients.
    pub(in crate::server) fn dispatch_wait(&mut self, origin: Origin, frame: Frame<Request>) {
        let shard = frame.slot.shard(self.shards);
        if shard == self.context.number || query_of(&frame.message).is_some() {
            return self.begin_wait(origin, frame);
        }
        self.context.counters.handoffs.increment();
        self.context.drivers[usize::from(shard)]
            .complete(Completion::Wait(origin, Box::new(frame)));
    }

    /// Gives a request to this driver's shard, and a client's request for changes to all shards.
    pub(in crate::server) fn begin_wait(&mut self, origin: Origin, frame: Frame<Request>) {
        // The shard has ended all waits already, and the node would not stop before this one is
        // over.
        if self.stopping {
            return self.fail(origin, FailureReason::Stopping);
        }
        let Some(query) =
            query_of(&frame.message).filter(|_| origin.connection != ReservedConnection::Feed.id())
        else {
            return self.step(Event::Client(origin, frame));
        };
        let id = self.feeds.begin(origin, query.clone(), self.shards);
        let origin = self.feed_origin(id);
        for (number, driver) in (0..).zip(self.context.drivers.iter()) {
            if number != self.context.number {
                driver.complete(Completion::Wait(origin, Box::new(frame.clone())));
            }
        }
        self.step(Event::Client(origin, frame));
    }

    fn feed_origin(&self, id: u64) -> Origin {
        Origin {
            driver: self.context.number,
            connection: ReservedConnection::Feed.id(),
            request: id,
        }
    }

    /// Has a request answered now, if it waits at this driver.
    pub(in crate::server) fn end_wait(&mut self, origin: Origin) {
        match self.feeds.id_of(origin) {
            Some(id) => self.end_feed_wait(id),
            None => self.step(Event::EndWait(origin)),
        }
    }

    fn end_feed_wait(&mut self, id: u64) {
        if self.feeds.end_wait(id) {
            self.end_waits_everywhere(&[self.feed_origin(id)].into());
        }
    }

    /// Ends the waits of a client that has gone, or whose connection is being closed.
    pub(in crate::server) fn end_waits_of(&mut self, at: usize) {
        let requests = match self.sockets.connections.get_mut(at).map(|it| &it.role) {
            Some(Role::Client(in_flight)) => Vec::from_iter(in_flight.waits()),
            Some(Role::Redis(redis)) => Vec::from_iter(redis.in_flight.waits()),
            Some(Role::Lane(_)) | None => return,
        };
        if !requests.is_empty() {
            let (driver, connection) = (self.context.number, self.sockets.connections.id(at));
            let origins =
                requests.into_iter().map(|request| Origin { driver, connection, request });
            self.end_waits_everywhere(&origins.collect());
        }
    }

    /// This driver also tells itself through its inbox, because its shard may be in a step.
    fn end_waits_everywhere(&mut self, origins: &Arc<[Origin]>) {
        let to = |driver| (driver, Completion::EndWaits(Arc::clone(origins)));
        self.outbox.extend((0..self.shards).map(to));
    }

    /// Handles a shard's part of a page of changes, or passes it to the driver that gathers them.
    pub(in crate::server) fn on_feed_part(
        &mut self,
        origin: Origin,
        part: Result<FeedPart, FailureReason>,
    ) {
        let part = match part {
            Ok(part) if origin.driver != self.context.number => {
                return self.outbox.push((origin.driver, Completion::FeedPart(origin, part)));
            }
            part => part,
        };
        let Some(FeedGather { reply_to, query, parts, .. }) = self.feeds.add(origin.request, part)
        else {
            return self.end_feed_wait(origin.request);
        };
        let page = parts.and_then(|parts| {
            let view = self.shard.view().ok_or(FailureReason::NoRing)?;
            Ok(merge_changes(view, &query, parts))
        });
        let answer = match page {
            Ok(page) => Response::ClusterAnswer(ClusterAnswer::Changes(page)),
            Err(reason) => Response::Failure(reason),
        };
        self.reply(reply_to, frame_of(reply_to.request, answer));
    }
}
