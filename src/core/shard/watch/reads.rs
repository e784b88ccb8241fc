//! The reads of watched keys, and what their results mean for each watcher.
//!
//! Invariant: few reads are in flight at a time, so that a change of the ring does not let many
//! watchers crowd out other requests.

use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::causality::plain_context;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Command, CommandResult, FailureReason, KeyState, Response, Results, WAIT_MS_MAX, Watched,
    literal,
};

use super::{Activity, WatchedKey, Watcher};
use crate::shard::Shard;
use crate::shard::in_flight::fault::scheduling_fault;
use crate::shard::in_flight::gate::Held;
use crate::shard::in_flight::typed::{ReplyForm, TypedRequest};
use crate::shard::replies::ReplyTo;
use crate::storage::READS_PER_STEP;

/// The most reads of watched keys in flight.
const READS_MAX: usize = 256;
/// The most bytes of values that one read sends to watchers. The others are served by the next
/// read, because a lane or a connection that is sent too much at once is closed.
const BURST_BYTES_MAX: usize = 8 << 20;
const BURST_PAUSE: Duration = Duration::from_millis(20);
/// The first pause before a read is repeated for a floor. It doubles up to six times.
const FLOOR_PAUSE: Duration = Duration::from_millis(4);
const FLOOR_DOUBLINGS_MAX: u32 = 6;

impl Shard {
    /// Has a key read once more, by a read that begins after this call.
    pub(super) fn read_again(&mut self, at: (Token, u64)) {
        let Some(key) = self.watches.keys.get_mut(&at) else { return };
        match &mut key.activity {
            Activity::Idle => {
                key.activity = Activity::Queued;
                self.watches.queue.push_back(at);
                self.begin_queued_reads();
            }
            Activity::Queued => {}
            Activity::Reading { has_changed } => *has_changed |= holds(Rule::WatchReadsAgain),
        }
    }

    fn begin_queued_reads(&mut self) {
        let mut held = 0;
        while self.watches.reads.len() < READS_MAX
            && held < READS_PER_STEP
            && let Some(at) = self.watches.queue.pop_front()
        {
            let Some(key) = self.watches.keys.get(&at) else { continue };
            let tickets = self.core.load_or_warm(at.0, &key.terms.key);
            match self.core.close_gate(at.0, tickets) {
                Some(token) => {
                    self.core.gate.hold(token, Held::Watch(token, at.1));
                    held += 1;
                    self.watches.awaiting_disk += 1;
                }
                None => self.begin_read(at),
            }
        }
    }

    /// Reads a key that has waited for the disk.
    pub(in crate::shard) fn on_watched_key_loaded(&mut self, at: (Token, u64)) {
        self.watches.awaiting_disk -= 1;
        self.begin_read(at);
        self.begin_queued_reads();
    }

    fn begin_read(&mut self, at: (Token, u64)) {
        // The key's last watcher may have gone while it was queued.
        let Some(key) = self.watches.keys.get_mut(&at) else { return };
        key.activity = Activity::Reading { has_changed: false };
        key.reading.append(&mut key.arrived);
        let (slot, now, terms) = (at.0.slot(), self.core.now.elapsed, key.terms.clone());
        // The read shows at least what the local replica has now.
        let covered = self.core.local_entry(slot, &terms.key).covered(self.core.store.clock(slot));
        let mut timeout = Duration::ZERO;
        for id in key.reading.iter().chain(key.settled.first()) {
            let Some(mut watcher) = self.watches.watchers.take_known(*id) else { continue };
            let has_floor = watcher.floor.is_within(&covered);
            // The floor may cover writes that were lost with a node. A client that insisted on them
            // would never see another change.
            if has_floor || now >= watcher.floor_until {
                watcher.floor = DotSet::EMPTY;
                watcher.has_lost_floor |= !has_floor;
            }
            timeout = timeout.max(watcher.timeout);
            self.watches.watchers.restore(*id, watcher);
        }
        self.watches.reads.insert(at.1, at.0);
        let request = TypedRequest::reading(
            (ReplyTo::Watch(at.1), ReplyForm::Results),
            terms.key,
            vec![Command::Read { bytes: terms.bytes }],
            (terms.level, terms.options),
            now + timeout,
        );
        self.coordinator().begin_typed(request, None);
    }

    /// Handles the result of the read of the watched key with this ID.
    pub(in crate::shard) fn on_watch_read(&mut self, id: u64, response: Response) {
        let Some(token) = self.watches.reads.remove(&id) else { return };
        let at = (token, id);
        if let Some(key) = self.watches.keys.get_mut(&at) {
            let was = std::mem::replace(&mut key.activity, Activity::Idle);
            match self.state_in(response) {
                Ok((state, is_short)) => self.judge_watchers(at, &state, is_short),
                Err(FailureReason::NotAReplicaAfterRead) => self.hand_over_watchers(at),
                Err(reason) => self.fail_watchers(at, &reason),
            }
            if was == (Activity::Reading { has_changed: true }) {
                self.read_again(at);
            }
        }
        self.begin_queued_reads();
    }

    /// The state that a read has found, and whether it was below its level.
    fn state_in(&self, response: Response) -> Result<(KeyState, bool), FailureReason> {
        let limit_members = self.core.config.members_per_transaction;
        match response {
            Response::Results(Results { mut results, is_short, .. }) => match results.pop() {
                Some(CommandResult::State(state)) if state.version.is_some() => {
                    Ok((*state, is_short))
                }
                _ => Err(literal::TooLargeToWatch { limit_members }.build()),
            },
            Response::Failure(FailureReason::TransactionTooLarge { .. }) => {
                let problem = "the conflicting values of the key do not fit into one".to_owned();
                Err(FailureReason::ReplyTooLarge { problem })
            }
            Response::Failure(reason) => Err(reason),
            _ => {
                scheduling_fault("the read of a watched key got the answer to a write");
                Err(FailureReason::Overloaded)
            }
        }
    }

    /// Refuses the watchers for which a read has failed. Those that arrived meanwhile get their
    /// own.
    fn fail_watchers(&mut self, at: (Token, u64), reason: &FailureReason) {
        let WatchedKey { reading, settled, .. } = &self.watches.keys[&at];
        for id in Vec::from_iter(reading.iter().chain(settled).copied()) {
            let Some(watcher) = self.watches.watchers.take_known(id) else { continue };
            self.answer_watcher(id, &watcher, Response::Failure(reason.clone()));
        }
    }

    /// Answers the watchers that have another version than a read has found.
    fn judge_watchers(&mut self, at: (Token, u64), state: &KeyState, is_short: bool) {
        let key = self.watches.keys.get_mut(&at).expect("the caller has found it");
        if std::mem::replace(&mut key.version, state.version) != state.version {
            key.reading.append(&mut key.settled);
        }
        // A counter or a collection has no context, because none could name what a write replaces.
        let floor = match state.context.is_empty() {
            true => self.core.seal_context(&key.terms.key, self.core.store.clock(at.0.slot())),
            false => state.context.slice_ref(plain_context(&state.context)),
        };
        let answer = Watched::new(state.clone(), floor);
        let bytes: usize = state.values.iter().map(|value| value.bytes.len()).sum();
        let (mut sent, mut lacks_floor, mut is_held_back) = (0, false, false);
        for id in Vec::from_iter(key.reading.iter().copied()) {
            let Some(watcher) = self.watches.watchers.take_known(id) else { continue };
            if watcher.watch.version == state.version {
                self.settle(id, watcher);
            } else if watcher.floor.is_empty() && sent < BURST_BYTES_MAX {
                sent += bytes;
                let is_short = is_short || watcher.has_lost_floor;
                let answer = Response::Watched(Watched { is_short, ..answer.clone() });
                self.answer_watcher(id, &watcher, answer);
            } else {
                lacks_floor |= !watcher.floor.is_empty();
                is_held_back |= watcher.floor.is_empty();
                self.watches.watchers.restore(id, watcher);
            }
        }
        let Some(key) = self.watches.keys.get_mut(&at) else { return };
        key.arrived.append(&mut key.reading);
        let misses = key.floor_misses;
        key.floor_misses = if lacks_floor { misses + 1 } else { 0 };
        // The first read has probably brought the floor, or it is in flight.
        if lacks_floor && misses > 0 {
            self.pull_floor(at.0);
        }
        let now = self.core.now;
        let expiry = state.values.iter().filter_map(|value| value.expires_at).min();
        let expiry = expiry.map(|at| at.saturating_sub(now.wall_ms).clamp(1, WAIT_MS_MAX.into()));
        let pauses = [
            expiry.map(Duration::from_millis),
            lacks_floor.then(|| FLOOR_PAUSE * (1 << misses.min(FLOOR_DOUBLINGS_MAX))),
            is_held_back.then_some(BURST_PAUSE),
        ];
        let pause = pauses.into_iter().flatten().min();
        self.watches.set_recheck(at, pause.map(|pause| now.elapsed + pause));
    }

    /// Lets a watcher that has the key's version wait for the next one.
    fn settle(&mut self, id: u64, watcher: Watcher) {
        if watcher.wait_until <= self.core.now.elapsed {
            return self.answer_watcher(id, &watcher, Response::Watched(Watched::UNCHANGED));
        }
        let key = self.watches.keys.get_mut(&watcher.watched).expect("it has this watcher");
        key.reading.remove(&id);
        key.settled.insert(id);
        self.watches.watchers.rearm(id, watcher.wait_until);
        // This replica has what the client has seen, and never goes back behind that.
        let watcher = Watcher { is_checked: true, floor: DotSet::EMPTY, ..watcher };
        self.watches.watchers.restore(id, watcher);
    }

    /// Pulls a key's slot from the other replicas, one of which may have the floor of a watcher.
    fn pull_floor(&mut self, token: Token) {
        let view = self.core.view.clone().expect("admitted only with a ring");
        for member in view.ring.replica_set(token.slot()) {
            if *member != view.me && view.is_up(*member) {
                self.anti_entropy.pull_now(&mut self.core, token.slot(), *member);
            }
        }
    }
}
