//! Coordinates the watches of the keys of which this node is a replica.
//!
//! The watchers of one key with the same terms share their reads. A key is read when a watcher
//! arrives, when the local replica changes it by any path, when a value that it shows expires, and
//! when its replica set changes or loses a member. Otherwise an idle watcher costs nothing until
//! its wait is over. Its client then asks again, which reads the key once more.
//!
//! A read is a [`Command::Read`](ringdove_protocol::wire::Command::Read), so it works for all types, and leaves
//! the local replica with all that the answering replicas had. Any later state of the key therefore
//! reaches this replica as a change, at the latest by anti-entropy.
//!
//! Invariant: a watcher is judged only by reads that began after it had arrived, and a change
//! during a read is followed by another read. Not here: the reads and their results (`reads`), and
//! the watches of other keys (`forward`).

pub(super) mod blocked;
mod reads;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Token, View};
use ringdove_protocol::wire::{
    Action, FailureReason, Level, Operation, Options, Request, Response, UnmetLevel, Version,
    Watch, Watched, literal,
};

use super::Shard;
use super::in_flight::typed::timeout_ms;
use super::in_flight::waiting::Waiting;
use super::quorum::zones;
use super::replies::ReplyTo;
use crate::shard::in_flight::fault::scheduling_fault;

/// What the watchers that share reads have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WatchTerms {
    pub(super) key: Key,
    pub(super) level: Level,
    pub(super) options: Options,
    pub(super) bytes: bool,
}

/// One request that waits for a change.
#[derive(Debug)]
struct Watcher {
    reply_to: ReplyTo,
    /// The token and the ID of its [`WatchedKey`].
    watched: (Token, u64),
    watch: Watch,
    /// The dots that the local replica must have before a read counts. Empty once it has them.
    floor: DotSet,
    /// When the watcher goes on without its floor.
    floor_until: Duration,
    has_lost_floor: bool,
    wait_until: Duration,
    /// How long a read may take.
    timeout: Duration,
    /// Whether a read has shown the version that the client has.
    is_checked: bool,
}

/// What a watched key is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Activity {
    Idle,
    /// It waits for its turn to be read.
    Queued,
    /// It is being read. If it `has_changed` since, it is read again afterwards.
    Reading {
        has_changed: bool,
    },
}

/// A key with its watchers, by their IDs.
#[derive(Debug)]
struct WatchedKey {
    terms: WatchTerms,
    activity: Activity,
    /// The watchers for the next read.
    arrived: BTreeSet<u64>,
    /// The watchers for the read in flight.
    reading: BTreeSet<u64>,
    /// The watchers that have `version`. A read that shows it again does not visit them.
    settled: BTreeSet<u64>,
    version: Option<Version>,
    /// When the key is read again although nothing has arrived.
    recheck: Option<Duration>,
    /// How many reads in a row have left a watcher without its floor.
    floor_misses: u32,
}

impl WatchedKey {
    fn watchers(&self) -> impl Iterator<Item = u64> {
        self.arrived.iter().chain(&self.reading).chain(&self.settled).copied()
    }
}

/// The watches that a shard coordinates.
#[derive(Debug, Default)]
pub(super) struct Watches {
    watchers: Waiting<Watcher>,
    keys: BTreeMap<(Token, u64), WatchedKey>,
    rechecks: BTreeSet<(Duration, (Token, u64))>,
    queue: VecDeque<(Token, u64)>,
    /// How many keys have left the queue, and wait for the disk before they are read.
    pub(in crate::shard) awaiting_disk: usize,
    /// The reads in flight: the token of each, by the ID of its key.
    reads: BTreeMap<u64, Token>,
}

impl Watches {
    /// When the next timer of a watcher or a key is due.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let recheck = self.rechecks.first().map(|(due, _)| *due);
        self.watchers.next().map(|(due, _)| due).into_iter().chain(recheck).min()
    }

    fn of_token(&self, token: Token) -> impl Iterator<Item = (&(Token, u64), &WatchedKey)> {
        self.keys.range((token, 0)..=(token, u64::MAX))
    }

    fn set_recheck(&mut self, at: (Token, u64), due: Option<Duration>) {
        let Some(key) = self.keys.get_mut(&at) else { return };
        if let Some(before) = std::mem::replace(&mut key.recheck, due) {
            self.rechecks.remove(&(before, at));
        }
        self.rechecks.extend(due.map(|due| (due, at)));
    }
}

impl Shard {
    /// Takes on a watch of a key of which this node is a replica.
    pub(super) fn begin_watch(
        &mut self,
        (reply_to, token): (ReplyTo, Token),
        (terms, timeout_ms): (WatchTerms, u32),
        watch: Watch,
        floor: DotSet,
    ) {
        let known = self.watches.of_token(token).find(|(_, key)| key.terms == terms);
        let at = known.map_or_else(|| (token, self.core.ids.draw()), |(at, _)| *at);
        let (id, now) = (self.core.ids.draw(), self.core.now.elapsed);
        let timeout = self.core.config.timeout(timeout_ms);
        let wait_until = self.core.end_of_wait(watch.wait_ms);
        let watcher = Watcher {
            reply_to,
            watched: at,
            watch,
            floor,
            // The other half of the timeout is for the read that answers without the floor.
            floor_until: now + timeout / 2,
            has_lost_floor: false,
            wait_until,
            timeout,
            is_checked: false,
        };
        self.core.waits.insert(reply_to, id);
        self.watches.watchers.insert(id, now + timeout, 0, watcher);
        self.core.listeners.watched.entry(token).or_default();
        let key = self.watches.keys.entry(at).or_insert_with(|| WatchedKey {
            terms,
            activity: Activity::Idle,
            arrived: BTreeSet::new(),
            reading: BTreeSet::new(),
            settled: BTreeSet::new(),
            version: None,
            recheck: None,
            floor_misses: 0,
        });
        key.arrived.insert(id);
        self.read_again(at);
    }

    /// Reads the watched keys with this token again, because the local replica has changed one.
    pub(super) fn on_key_changed(&mut self, token: Token) {
        if let Some(is_queued) = self.core.listeners.watched.get_mut(&token) {
            *is_queued = false;
        }
        for at in Vec::from_iter(self.watches.of_token(token).map(|(at, _)| *at)) {
            self.read_again(at);
        }
    }

    /// Answers a watcher that was taken from its list, and forgets it.
    fn answer_watcher(&mut self, id: u64, watcher: &Watcher, response: Response) {
        self.forget_watcher(id, watcher.watched);
        match response {
            Response::Failure(reason) => {
                self.core.refuse(watcher.reply_to, watcher.watched.0, reason)
            }
            response => self.core.reply(watcher.reply_to, watcher.watched.0, response),
        }
    }

    fn forget_watcher(&mut self, id: u64, at: (Token, u64)) {
        self.watches.watchers.remove(id);
        let Some(key) = self.watches.keys.get_mut(&at) else {
            return scheduling_fault("a watcher has outlived its key");
        };
        for watchers in [&mut key.arrived, &mut key.reading, &mut key.settled] {
            watchers.remove(&id);
        }
        if key.watchers().next().is_none() {
            self.watches.set_recheck(at, None);
            self.watches.keys.remove(&at);
            if self.watches.of_token(at.0).next().is_none() {
                self.core.listeners.watched.remove(&at.0);
            }
        }
    }

    /// Tells the watcher with this ID that no change was seen. Returns whether there is one.
    pub(super) fn end_watch(&mut self, id: u64) -> bool {
        let Some(watcher) = self.watches.watchers.take(id) else { return false };
        self.answer_watcher(id, &watcher, Response::Watched(Watched::UNCHANGED));
        true
    }

    /// Handles the timers of watchers and of their keys.
    pub(super) fn on_watch_timers(&mut self) {
        let now = self.core.now.elapsed;
        while let Some((id, watcher)) = self.watches.watchers.take_due(now) {
            let response = match watcher.is_checked {
                true => Response::Watched(Watched::UNCHANGED),
                false => Response::Failure(self.first_read_timed_out(watcher.watched)),
            };
            self.answer_watcher(id, &watcher, response);
        }
        while let Some(&(_, at)) = self.watches.rechecks.first().filter(|(due, _)| *due <= now) {
            self.watches.set_recheck(at, None);
            self.read_again(at);
        }
    }

    fn first_read_timed_out(&self, at: (Token, u64)) -> FailureReason {
        let WatchedKey { terms, activity, .. } = &self.watches.keys[&at];
        let view = self.core.view.as_ref().expect("admitted only with a ring");
        let needed = zones::needed(view, at.0.slot(), terms.level, terms.options);
        match activity {
            Activity::Idle | Activity::Queued => FailureReason::Overloaded,
            Activity::Reading { .. } => {
                let answered = needed.saturating_sub(1).min(1);
                literal::TooFewAnswers { answered, needed, catching_up: 0 }
                    .build()
                    .with_unmet_level(UnmetLevel::Read)
            }
        }
    }

    /// Adapts the watches to a new view. A replica that is cut off hears of no changes, so it reads
    /// again when another replica goes down. If that read fails, its clients turn to other nodes.
    pub(super) fn update_watches(&mut self, view: &View, before: &View) {
        for at in Vec::from_iter(self.watches.keys.keys().copied()) {
            let slot = at.0.slot();
            let partition = view.ring.partition(slot);
            if !view.is_replica(slot) {
                self.hand_over_watchers(at);
            } else if partition.since != before.ring.partition(slot).since
                || partition.row.iter().any(|it| before.is_up(*it) && !view.is_up(*it))
            {
                self.read_again(at);
            }
        }
    }

    /// Ends the watches of a key of which this node is no longer a replica.
    fn hand_over_watchers(&mut self, at: (Token, u64)) {
        let Some(key) = self.watches.keys.get(&at) else { return };
        let (terms, now) = (key.terms.clone(), self.core.now.elapsed);
        for id in Vec::from_iter(key.watchers()) {
            let Some(watcher) = self.watches.watchers.take_known(id) else { continue };
            // The client asks again at once, and is then forwarded.
            if watcher.is_checked {
                self.answer_watcher(id, &watcher, Response::Watched(Watched::UNCHANGED));
                continue;
            }
            self.forget_watcher(id, at);
            let watch = Watch { wait_ms: timeout_ms(now, watcher.wait_until), ..watcher.watch };
            let operation = Operation::new(terms.key.clone(), Action::Watch(watch))
                .with_level(terms.level, false)
                .with_options(terms.options);
            self.forwarded_watches.pass_on(
                &mut self.core,
                watcher.reply_to,
                Request::Operation(operation),
                now + watcher.timeout,
            );
        }
    }
}
