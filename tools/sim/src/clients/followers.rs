//! The clients that wait for changes: watchers of one key, and consumers of the feed.
//!
//! Invariant: a follower has one request at a time, holds all its state itself, and sends each
//! request to any node.
//!
//! Not here: a node's part in collecting a page, and the promises (`world::watches`).

use std::time::Duration;

use ringdove_core::shard::Origin;
use ringdove_protocol::causality::Dot;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    Action, CHANGES_MAX, ChangePage, ChangeQuery, ClusterAnswer, ClusterRequest, FailureCode,
    Frame, Operation, Request, Response, Watch,
};

use crate::cluster::Cluster;
use crate::event_queue::SimEvent;
use crate::history::WorkloadKey;
use crate::random::SimRng;

/// The driver in the origin of a follower's request, which tells its answer from all others.
pub(crate) const DRIVER: u16 = 2;
/// How long a read of a watched key may take.
const TIMEOUT_MS: u32 = 2_000;
/// How long after the end of its wait a follower gives a request up.
pub(crate) const PATIENCE: Duration = Duration::from_secs(6);
/// The least pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// What a follower waits for, and what it knows.
#[derive(Debug)]
pub(crate) enum Interest {
    /// One key, and the dots of the values that it was last shown.
    Key { key: usize, watch: Watch, shown: Vec<Dot> },
    /// One counter or collection.
    Typed { key: usize, watch: Watch },
    /// The feed, and for each key when the consumer was last told to read it. The plain keys come
    /// first, and then the counters and collections.
    Feed { query: ChangeQuery, told_at: Vec<Option<Duration>> },
}

/// One watcher or consumer.
#[derive(Debug)]
pub(crate) struct Follower {
    pub(crate) interest: Interest,
    /// The mean pause between an answer and the next request.
    think: Duration,
    /// Counts the follower's requests and pauses, so that a late event is recognised.
    turn: u64,
    /// The node of the request in flight.
    asked: Option<usize>,
    /// The node and the epoch of its ring, while a watch waits at a replica that has its floor.
    pub(crate) waits_at: Option<(usize, Epoch)>,
}

impl Follower {
    fn new(interest: Interest, think: Duration) -> Self {
        Follower { interest, think, turn: 0, asked: None, waits_at: None }
    }
}

/// All followers of a run.
#[derive(Debug)]
pub(crate) struct Followers {
    rng: SimRng,
    pub(crate) all: Vec<Follower>,
    is_stopped: bool,
}

impl Followers {
    /// The followers of this seed. There are none unless the mix has watches.
    pub(crate) fn new(seed: u64, cluster: &Cluster) -> Self {
        let (mut rng, mut all) = (SimRng::new(seed, "followers"), Vec::new());
        let (keys, typed_keys) = (cluster.history.keys.len(), cluster.calls.keys.len());
        let (watchers, consumers) =
            cluster.mix.watches.as_ref().map_or((0, 0), |mix| (mix.watchers, mix.consumers));
        for number in 0..watchers + consumers {
            let (interest, think_ms) = if number < watchers {
                let watch = Watch::new(None, 0).with_bytes(rng.chance(0.7));
                let key = rng.index(keys);
                (Interest::Key { key, watch, shown: Vec::new() }, rng.pick(&[1, 1, 100]))
            } else {
                let query = ChangeQuery::new(None)
                    .with_conflicts_only(rng.chance(0.2))
                    .with_limit(rng.pick(&[2, CHANGES_MAX]));
                (
                    Interest::Feed { query, told_at: vec![None; keys + typed_keys] },
                    rng.pick(&[20, 300, 2_000]),
                )
            };
            all.push(Follower::new(interest, Duration::from_millis(think_ms)));
        }
        for _ in 0..cluster.mix.watches.as_ref().map_or(0, |mix| mix.typed_watchers) {
            let interest =
                Interest::Typed { key: rng.index(typed_keys), watch: Watch::new(None, 0) };
            all.push(Follower::new(interest, Duration::from_millis(rng.pick(&[1, 100, 100]))));
        }
        Followers { rng, all, is_stopped: false }
    }

    /// Schedules the first request of each follower.
    pub(crate) fn begin(&mut self, cluster: &mut Cluster) {
        (0..self.all.len()).for_each(|follower| self.pause(cluster, follower, Duration::ZERO));
    }

    /// Gives each watcher of a counter or a collection a new companion, which has seen no earlier
    /// state and so tells the present one.
    pub(crate) fn add_companions(&mut self, cluster: &mut Cluster) {
        for follower in 0..self.all.len() {
            if let Interest::Typed { key, .. } = self.all[follower].interest {
                let interest = Interest::Typed { key, watch: Watch::new(None, 0) };
                self.all.push(Follower::new(interest, RETRY_PAUSE));
                self.pause(cluster, self.all.len() - 1, Duration::ZERO);
            }
        }
    }

    /// Lets all followers close their connections for good.
    pub(crate) fn stop(&mut self, cluster: &mut Cluster) {
        self.is_stopped = true;
        (0..self.all.len()).for_each(|follower| self.hang_up(cluster, follower));
    }

    /// Breaks the followers' connections to a node.
    pub(crate) fn lose(&mut self, cluster: &mut Cluster, node: usize) {
        for follower in 0..self.all.len() {
            if self.all[follower].asked == Some(node) {
                self.pause(cluster, follower, RETRY_PAUSE);
            }
        }
    }

    /// The follower that waits for the answer to this request, if it still does.
    pub(crate) fn awaiting(&mut self, origin: Origin) -> Option<&mut Follower> {
        let follower = &mut self.all[origin.connection as usize];
        (follower.turn == origin.request && follower.asked.is_some()).then_some(follower)
    }

    fn origin(&self, follower: usize) -> Origin {
        Origin { driver: DRIVER, connection: follower as u64, request: self.all[follower].turn }
    }

    fn pause(&mut self, cluster: &mut Cluster, follower: usize, least: Duration) {
        let it = &mut self.all[follower];
        (it.turn, it.asked, it.waits_at) = (it.turn + 1, None, None);
        let wait = least + self.rng.around(it.think);
        cluster.schedule_in(wait, SimEvent::Follow { follower, turn: it.turn });
    }

    /// Gives up the request in flight. Its node notices, as it does when a connection closes.
    fn hang_up(&mut self, cluster: &mut Cluster, follower: usize) {
        let origin = self.origin(follower);
        self.all[follower].waits_at = None;
        if let Some(node) = self.all[follower].asked.take() {
            let start = cluster.nodes[node].starts;
            cluster.schedule_in(Duration::ZERO, SimEvent::EndWait { node, start, origin });
        }
    }

    /// Lets a follower send its next request, after a pause or in place of one without an answer.
    pub(crate) fn act(&mut self, cluster: &mut Cluster, follower: usize, turn: u64) {
        if self.is_stopped || self.all[follower].turn != turn {
            return;
        }
        self.hang_up(cluster, follower);
        let node = self.rng.index(cluster.nodes.len());
        let (Some(process), Some(mix)) = (&cluster.nodes[node].process, &cluster.mix.watches)
        else {
            return self.pause(cluster, follower, RETRY_PAUSE);
        };
        let (start, wait) = (process.start, mix.wait);
        let it = &mut self.all[follower];
        (it.turn, it.asked) = (turn + 1, Some(node));
        let wait_ms = wait.as_millis() as u32;
        let watching = |key: &WorkloadKey, watch: &mut Watch| {
            watch.wait_ms = wait_ms;
            let operation = Operation::new(key.key.clone(), Action::Watch(watch.clone()));
            (key.token, Request::Operation(operation.with_timeout_ms(TIMEOUT_MS)))
        };
        let (token, message) = match &mut it.interest {
            Interest::Key { key, watch, .. } => watching(&cluster.history.keys[*key], watch),
            Interest::Typed { key, watch } => watching(&cluster.calls.keys[*key].at, watch),
            Interest::Feed { query, .. } => {
                let query = query.clone().with_wait_ms(wait_ms);
                (Token(0), Request::Cluster(ClusterRequest::Changes(query)))
            }
        };
        let origin = self.origin(follower);
        let frame =
            Frame { slot: token.slot(), epoch: Epoch(1), request: origin.request, token, message };
        if let Some(frame) = cluster.round_trip(&frame) {
            cluster.schedule_in(Duration::ZERO, SimEvent::Request { node, start, origin, frame });
        }
        cluster.schedule_in(wait + PATIENCE, SimEvent::Follow { follower, turn: origin.request });
    }

    /// Handles a node's answer.
    pub(crate) fn hear(&mut self, cluster: &mut Cluster, origin: Origin, response: Response) {
        let Some(it) = self.awaiting(origin) else { return };
        let (follower, mut pause) = (origin.connection as usize, Duration::ZERO);
        match (&mut it.interest, response) {
            (Interest::Key { watch, shown, .. }, Response::Watched(answer)) => {
                if let Some(state) = &answer.changed {
                    if state.version == watch.version {
                        let what = format!("watcher {follower} is sent the version that it has");
                        cluster.violate("watch", what);
                    }
                    *shown = state.values.iter().map(|value| value.dot).collect();
                    cluster.counts.watched_states += 1;
                }
                watch.advance(&answer);
            }
            (Interest::Typed { watch, .. }, Response::Watched(answer)) => {
                cluster.counts.watched_states += u64::from(answer.changed.is_some());
                watch.advance(&answer);
            }
            (
                Interest::Feed { query, told_at },
                Response::ClusterAnswer(ClusterAnswer::Changes(page)),
            ) => note_page(cluster, query, told_at, page),
            (_, Response::Failure(reason))
                if reason.code().is_retryable() || reason.code() == FailureCode::Damaged =>
            {
                pause = RETRY_PAUSE;
            }
            (_, other) => cluster.violate("refusal", format!("follower {follower} gets {other:?}")),
        }
        self.pause(cluster, follower, pause);
    }
}

/// Records which keys a page tells its consumer to read.
fn note_page(
    cluster: &mut Cluster,
    query: &mut ChangeQuery,
    told_at: &mut [Option<Duration>],
    page: ChangePage,
) {
    if query.cursor.replace(page.cursor).is_none() || page.is_reset {
        told_at.fill(Some(cluster.now));
    }
    cluster.counts.feed_resets += u64::from(page.is_reset);
    for change in page.changes {
        let named = ringdove_protocol::key::Key::new(&change.bucket, &change.key).ok();
        let mut keys =
            cluster.history.keys.iter().chain(cluster.calls.keys.iter().map(|it| &it.at));
        match keys.position(|it| Some(&it.key) == named.as_ref()) {
            Some(key) => told_at[key] = Some(cluster.now),
            None if named.is_some_and(|it| cluster.observer.is_typed(&it)) => {}
            None => cluster.violate("feed", format!("no client has written {change:?}")),
        }
        cluster.counts.feed_changes += 1;
    }
}
