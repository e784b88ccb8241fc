//! A driver's inbox: everything that reaches a shard other than through its own sockets, in one
//! queue (the *singular update queue*), so that one thread alone touches the shard.
//!
//! Invariant: a request may be refused when the queue is full, but a completion never is. Only the
//! newest view is kept. An item is delivered after every view that was published before it was
//! sent, because clients are admitted when a view shows the members that they need.
//!
//! The queue of completions has no fixed capacity, but each of their causes is bounded:
//!
//! - A reply answers a request that its driver counted when it came in.
//! - A request that waits for a change is limited by its connection, and is ended at most once.
//! - A syncer has one report in flight.
//! - Sockets are limited where they are accepted.
//! - Actor IDs to fence come every few seconds, a few hundred at a time.
//! - A shard retires its own actor ID at most once per view.
//! - The list of unresponsive clients changes at most once a second.
//! - Published messages reserve their bytes first (`subscribers`).

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use ringdove_core::shard::event::{BatchOrigin, FeedPart, Gathered, Origin};
use ringdove_core::storage::{Batch, ReadTicket, SegmentJobResult};
use ringdove_io::security::{DetachedStream, Stream};
use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::{Epoch, MemberNumber, Token, View};
use ringdove_protocol::wire::{
    ActivityQuery, CommandBatch, Frame, HintStats, KeyCacheInfo, LogStats, Publish, ReplyBatch,
    Request, Response,
};
use ringdove_resp::Topology;

use super::subscribers::Subscribers;
use crate::server::auth::access::Access;
use crate::server::memory::client_buffers::Share;
use crate::server::metrics::activity::DriverActivity;
use crate::server::metrics::counters::Counters;
#[cfg(feature = "http")]
use crate::server::metrics::gauges::ShardGauges;
use crate::server::metrics::timings::Timings;
use crate::server::metrics::turns::TurnCounts;
use crate::server::network::unresponsive::Verdicts;
use crate::server::requests::gathers::Parts;

/// The most requests from other drivers that may be queued for this one.
const MAX_QUEUED_REQUESTS: usize = 8 * 1024;

/// An event that completes something in flight, or that changes the driver's connections.
#[derive(Debug)]
pub(in crate::server) enum Completion {
    /// The answer to a request that came in at this driver.
    Reply(Origin, Box<Frame<Response>>),
    /// The memory of the large replies before this item. It is free when all their drivers have
    /// dropped it.
    ReplyMemory(Arc<[ringdove_core::shard::Claim]>),
    /// Commands of another driver's clients for this driver's shard. The limits of those clients
    /// bound how many wait.
    Commands(BatchOrigin, CommandBatch),
    /// Replies to the commands of a batch that this driver has sent.
    Replies(BatchOrigin, ReplyBatch, Option<Share>),
    /// A step of a transaction for this driver's shard. It is a completion, so that it is never
    /// refused for a full queue.
    Step(Origin, Box<Frame<Request>>),
    /// The answer to the step with this ID that this driver's shard has taken.
    StepAnswered(u64, Box<Response>),
    /// A question from the local client that goes to all shards.
    #[cfg_attr(not(feature = "http"), allow(dead_code, reason = "only the HTTP front asks one"))]
    Gather(Origin, Box<(Request, Parts)>),
    /// A question from the local client about the clients of all nodes.
    #[cfg_attr(not(feature = "http"), allow(dead_code, reason = "only the HTTP front asks one"))]
    Activity(Origin, Box<ActivityQuery>),
    /// `CLIENT KILL` has named the connections with these IDs.
    Disconnect(Vec<u64>),
    /// All batches up to this one are durable.
    Synced(Batch),
    /// An fsync failed.
    SyncFailed(String),
    /// The ring is about to list these actor IDs as retired, so the shard must refuse their new
    /// writes.
    FenceActors(Vec<Actor>),
    /// Another shard of this node has replaced the first actor ID by the second.
    ActorRetired(Actor, Actor),
    /// The result of a job of the segment worker.
    Segment(SegmentJobResult),
    /// The bytes of a read that has waited for the disk.
    Read { ticket: ReadTicket, result: Result<Vec<u8>, String>, is_background: bool },
    /// A shard's part of a status that this driver gathers.
    Gathered(Origin, Gathered),
    /// A request that waits for a change. It is a completion, so that its end cannot overtake it.
    Wait(Origin, Box<Frame<Request>>),
    /// These waiting requests must be answered now.
    EndWaits(Arc<[Origin]>),
    /// A shard's part of a page of changes that this driver gathers.
    FeedPart(Origin, FeedPart),
    /// A client of the native protocol.
    Client(NewClient),
    /// A Redis client has connected. The number is its client ID.
    Redis(NewClient, u64),
    /// The nodes to name to Redis clients have changed.
    Topology(Option<Arc<Topology>>),
    /// The lane of this key to this member must be checked.
    CheckLane(MemberNumber, ringdove_protocol::wire::LaneCheck),
    /// The client on this connection has been granted the room that it has waited for.
    Room(u64),
    /// A message for this driver's subscribers.
    Publish(Box<Publish>),
    /// How many bytes of missing versions the shard may write to each member from now on.
    Backfill(Arc<std::collections::BTreeMap<MemberNumber, u64>>),
    /// The active secrets have changed.
    SecretsChanged,
    /// A member has completed the handshake for one of this shard's lanes.
    Lane(NewLane),
    /// Report the shard's gauges. An answer also shows that the driver is responsive.
    #[cfg(feature = "http")]
    ReportGauges(async_channel::Sender<ShardGauges>),
    /// These connections of the node do not answer now.
    Unresponsive(Arc<Verdicts>),
    /// Accept no more requests, and drop the guard once all accepted ones are answered.
    Stop(DrainGuard),
    /// Make everything durable, then stop.
    End,
    /// Stop at once, as if the process had been killed.
    Kill,
}

/// A client that has been admitted.
#[derive(Debug)]
pub(in crate::server) struct NewClient {
    /// The connection.
    pub(in crate::server) link: DetachedStream,
    /// The client's rights.
    pub(in crate::server) access: Access,
    /// Counts the client against the node's limit.
    pub(in crate::server) permit: Permit,
}

impl NewClient {
    /// Takes the client's connection out of the async runtime.
    pub(in crate::server) fn new(
        stream: Stream,
        access: Access,
        permit: Permit,
    ) -> io::Result<Self> {
        Ok(NewClient { link: stream.detach()?, access, permit })
    }
}

/// A connection to a member's shard, fresh from its handshake.
#[derive(Debug)]
pub(in crate::server) struct NewLane {
    /// The member.
    pub(in crate::server) member: MemberNumber,
    /// The lane's number among the lanes between the two nodes.
    pub(in crate::server) number: u16,
    /// How many shards the member has.
    pub(in crate::server) shards: u16,
    /// The connection.
    pub(in crate::server) link: DetachedStream,
    /// Dropped with the lane, which tells the dialling task to dial again.
    pub(in crate::server) guard: Option<LaneGuard>,
}

/// Dropped by a driver that is stopping, once none of its clients waits for an answer.
pub(in crate::server) type DrainGuard = crossbeam_channel::Sender<std::convert::Infallible>;

/// One of a limited number of connections of one kind; freed when it is dropped.
#[derive(Debug)]
pub(in crate::server) struct Permit(Arc<AtomicUsize>);

impl Permit {
    /// Acquires one of `limit` permits, if one is free.
    pub(in crate::server) fn try_acquire(taken: &Arc<AtomicUsize>, limit: usize) -> Option<Self> {
        let permit = Permit(Arc::clone(taken));
        // Count first, so that two threads cannot both take the last permit. On failure, dropping
        // `permit` undoes the count.
        (taken.fetch_add(1, Ordering::AcqRel) < limit).then_some(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Held while a lane is open. Nothing is ever sent through it: the other end only notices the drop.
pub(in crate::server) type LaneGuard = async_channel::Sender<std::convert::Infallible>;

/// The sending end of a driver's inbox, for other threads.
#[derive(Debug, Clone)]
pub(in crate::server) struct Mailbox {
    requests: Sender<(Origin, Frame<Request>)>,
    completions: Sender<Completion>,
    shared: Arc<InboxState>,
}

/// The statistics that a shard publishes after each round, for other threads.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::server) struct ShardStats {
    pub(in crate::server) hints: HintStats,
    pub(in crate::server) declined_hints: ringdove_core::shard::DeclinedHints,
    /// The number of bytes that the shard has copied from other members.
    pub(in crate::server) copied: u64,
    pub(in crate::server) log: LogStats,
    /// See [`Shard::delayed`](ringdove_core::shard::Shard::delayed).
    pub(in crate::server) delayed: Duration,
    /// The number of keys with a value.
    pub(in crate::server) keys: u64,
    /// Whether the shard has no memory for new keys.
    pub(in crate::server) keys_full: bool,
    /// How long ago the keys expired that the shard is removing, in milliseconds.
    pub(in crate::server) expiry_backlog_ms: u64,
    pub(in crate::server) key_cache: KeyCacheInfo,
    /// The size of the versions.
    pub(in crate::server) history_bytes: u64,
    pub(in crate::server) expired_keys: u64,
    pub(in crate::server) footprint: ringdove_core::storage::Footprint,
}

#[derive(Debug)]
struct InboxState {
    view: Mutex<Option<View>>,
    stats: Mutex<ShardStats>,
    /// Whether the driver has been woken since it last read its inbox.
    woken: AtomicBool,
    waker: mio::Waker,
    round_trip_micros: AtomicU64,
    counters: Arc<Counters>,
    timings: Timings,
    redis_timings: Timings,
    turns: TurnCounts,
    subscribers: Subscribers,
    activity: DriverActivity,
}

/// An item from the driver's inbox.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "it is taken apart at once, and a box would cost an allocation"
)]
pub(in crate::server) enum InboxItem {
    /// The newest view. Each view is delivered at most once.
    View(View),
    /// A completed event, or a change of the driver's connections.
    Completion(Completion),
    /// A request of another driver.
    Request(Origin, Frame<Request>),
}

/// The driver's end of its inbox.
#[derive(Debug)]
pub(in crate::server) struct Inbox {
    requests: Receiver<(Origin, Frame<Request>)>,
    completions: Receiver<Completion>,
    /// An item that must wait for the view that was published before it.
    deferred: Option<InboxItem>,
    shared: Arc<InboxState>,
}

/// An inbox whose driver is woken by `waker`, and the mailbox that leads to it.
pub(in crate::server) fn inbox(waker: mio::Waker, counters: Arc<Counters>) -> (Mailbox, Inbox) {
    // A bounded channel would allocate all its places at once, which is over 2 MiB for each shard.
    let (requests, requests_in) = crossbeam_channel::unbounded();
    let (completions, completions_in) = crossbeam_channel::unbounded();
    let woken = AtomicBool::new(false);
    let (view, stats) = (Mutex::default(), Mutex::default());
    let shared = Arc::new(InboxState {
        view,
        stats,
        woken,
        waker,
        round_trip_micros: AtomicU64::new(0),
        counters,
        timings: Timings::default(),
        redis_timings: Timings::default(),
        turns: TurnCounts::default(),
        subscribers: Subscribers::default(),
        activity: DriverActivity::default(),
    });
    let inbox = Inbox {
        requests: requests_in,
        completions: completions_in,
        deferred: None,
        shared: Arc::clone(&shared),
    };
    (Mailbox { requests, completions, shared }, inbox)
}

impl Mailbox {
    /// Hands over a client's request. Returns `false` if the queue is full.
    #[must_use]
    pub(in crate::server) fn request(&self, origin: Origin, frame: Frame<Request>) -> bool {
        let taken = self.requests.len() < MAX_QUEUED_REQUESTS
            && self.requests.send((origin, frame)).is_ok();
        if taken {
            self.wake();
        }
        taken
    }

    /// Hands over a completion. If the driver has stopped, it is dropped, because it is no longer
    /// needed.
    pub(in crate::server) fn complete(&self, completion: Completion) {
        if self.completions.send(completion).is_ok() {
            self.wake();
        }
    }

    /// Publishes a view. It replaces one that the driver has not seen yet.
    pub(in crate::server) fn publish(&self, view: View) {
        *self.shared.view.lock().unwrap_or_else(PoisonError::into_inner) = Some(view);
        self.wake();
    }

    /// The statistics of the driver's shard, as of its last round.
    pub(in crate::server) fn stats(&self) -> ShardStats {
        *self.shared.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes the round-trip time to the most distant member.
    pub(in crate::server) fn set_round_trip(&self, time: Duration) {
        self.shared.round_trip_micros.store(time.as_micros() as u64, Ordering::Relaxed);
    }

    /// The round-trip time to the most distant member.
    pub(in crate::server) fn round_trip(&self) -> Duration {
        Duration::from_micros(self.shared.round_trip_micros.load(Ordering::Relaxed))
    }

    /// The counters of the driver.
    pub(in crate::server) fn counters(&self) -> &Counters {
        &self.shared.counters
    }

    /// The request statistics of the driver's native clients.
    pub(in crate::server) fn timings(&self) -> &Timings {
        &self.shared.timings
    }

    /// The request statistics of the driver's Redis clients.
    pub(in crate::server) fn redis_timings(&self) -> &Timings {
        &self.shared.redis_timings
    }

    /// How long the driver's turns take.
    pub(in crate::server) fn turns(&self) -> &TurnCounts {
        &self.shared.turns
    }

    /// The driver's clients that wait for messages.
    pub(in crate::server) fn subscribers(&self) -> &Subscribers {
        &self.shared.subscribers
    }

    /// What the driver has recorded of its clients.
    pub(in crate::server) fn activity(&self) -> &DriverActivity {
        &self.shared.activity
    }

    /// Wakes the driver, so that it reads its inbox.
    pub(in crate::server) fn wake(&self) {
        // Waking costs a system call, and one is enough until the driver rearms.
        if self.shared.woken.swap(true, Ordering::AcqRel) {
            return;
        }
        self.shared.counters.wakes.increment();
        if let Err(error) = self.shared.waker.wake() {
            log::error!("cannot wake a driver: {error}");
        }
    }
}

impl Inbox {
    /// Lets new items wake the driver again. Call it before reading the inbox, so that no wake-up
    /// is lost.
    pub(in crate::server) fn rearm(&self) {
        // A swap, not a store: it acquires everything that was handed over before the flag was last
        // raised.
        self.shared.woken.swap(false, Ordering::AcqRel);
    }

    /// Publishes the shard's statistics.
    pub(in crate::server) fn publish_stats(&self, stats: ShardStats) {
        *self.shared.stats.lock().unwrap_or_else(PoisonError::into_inner) = stats;
    }

    /// The next item, completions first. A view comes before all items that were sent after it was
    /// published, however long the driver has been reading.
    pub(in crate::server) fn next(&mut self) -> Option<InboxItem> {
        let item = self.deferred.take().or_else(|| self.pop());
        // The view is read after the item, because both may have arrived since the last call.
        match self.take_view() {
            Some(view) => {
                self.deferred = item;
                Some(InboxItem::View(view))
            }
            None => item,
        }
    }

    /// The newest view, unless it has been taken.
    pub(in crate::server) fn take_view(&self) -> Option<View> {
        self.shared.view.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    fn pop(&self) -> Option<InboxItem> {
        let completion = self.completions.try_recv().map(InboxItem::Completion);
        let request =
            || self.requests.try_recv().map(|(origin, frame)| InboxItem::Request(origin, frame));
        completion.or_else(|_| request()).ok()
    }
}

/// A frame that concerns no slot in particular.
pub(in crate::server) fn frame_of<M>(request: u64, message: M) -> Frame<M> {
    let token = Token(0);
    Frame { slot: token.slot(), epoch: Epoch(0), request, token, message }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ringdove_protocol::ring::Ring;
    use ringdove_protocol::testing::rings::{member, ring_of};

    use super::*;

    fn view(epoch: u32) -> View {
        let ring = Arc::new(Ring { epoch: Epoch(epoch), ..ring_of([member(1)]) });
        View {
            me: MemberNumber(1),
            ring,
            rolled_back: false,
            memory_rollbacks: 0,
            is_retired: false,
            is_misplaced: false,
            is_avoided: false,
            slow: Vec::new(),
            silent: Vec::new(),
            peers: BTreeMap::new(),
        }
    }

    #[test]
    fn a_view_comes_before_what_was_sent_after_it() {
        let (_poll, waker) = crate::server::drivers::driver::poll().expect("a poll");
        let (mailbox, mut inbox) = inbox(waker, Arc::default());
        let origin = Origin { driver: 0, connection: 0, request: 0 };
        let question = Request::Question(ringdove_protocol::wire::Question::Status);
        mailbox.complete(Completion::Synced(Batch(1)));
        assert!(matches!(inbox.next(), Some(InboxItem::Completion(Completion::Synced(_)))));
        // The driver is still reading when a view is published and a client is admitted.
        assert!(mailbox.request(origin, frame_of(0, question)));
        mailbox.publish(view(1));
        mailbox.publish(view(2));
        mailbox.complete(Completion::Synced(Batch(2)));
        assert!(matches!(inbox.next(), Some(InboxItem::View(view)) if view.ring.epoch == Epoch(2)));
        mailbox.publish(view(3));
        assert!(matches!(inbox.next(), Some(InboxItem::View(view)) if view.ring.epoch == Epoch(3)));
        assert!(matches!(inbox.next(), Some(InboxItem::Completion(Completion::Synced(Batch(2))))));
        assert!(matches!(inbox.next(), Some(InboxItem::Request(from, _)) if from == origin));
        assert!(inbox.next().is_none());
    }

    #[test]
    fn no_item_overtakes_its_view_while_both_are_sent() {
        let (_poll, waker) = crate::server::drivers::driver::poll().expect("a poll");
        let (mailbox, mut inbox) = inbox(waker, Arc::default());
        let last = 20_000;
        let sender = std::thread::spawn(move || {
            for number in 1..=last {
                mailbox.publish(view(number));
                mailbox.complete(Completion::Synced(Batch(number.into())));
            }
        });
        let (mut seen, mut done) = (0, 0);
        while done < u64::from(last) {
            match inbox.next() {
                Some(InboxItem::View(view)) => seen = u64::from(view.ring.epoch.0),
                Some(InboxItem::Completion(Completion::Synced(Batch(number)))) => {
                    assert!(number <= seen, "{number} was sent after its view, and {seen} is seen");
                    done = number;
                }
                Some(other) => panic!("{other:?}"),
                None => std::thread::yield_now(),
            }
        }
        sender.join().expect("all was sent");
    }
}
