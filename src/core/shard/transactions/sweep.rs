//! Finishes the transactions whose nodes have left them, from the intents and commit records in the
//! local replica.
//!
//! Invariant: every step here is harmless if the transaction has ended, or if its node is only slow.
//! The primary slot decides between that node's commit and the abort from here.

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::{Attempt, CommitStep, Intent, Response};

use super::steps::{Sender, Step, Steps, is_done};
use crate::shard::core::Core;
use crate::shard::flow_control::room::RETRY_INTERVAL;
use crate::storage::Scan;

/// What has been there for this long has been left. Each further replica waits that much longer.
const LEFT_AFTER: Duration = Duration::from_secs(2);
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);
/// The most transactions that are being finished at a time.
const RECOVERIES_MAX: usize = 256;
/// The bucket of the keys to which steps are sent. They are never written.
const BUCKET: &str = "tagged:steps";

/// A transaction that is being finished.
#[derive(Debug)]
struct Recovery {
    attempt: Attempt,
    /// The slot in which it was found.
    slot: Slot,
    /// For a commit record, how many slots have yet to confirm. An intent waits for its primary.
    unconfirmed: Option<usize>,
}

/// The search for transactions that have been left.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    next: Duration,
    /// When each intent and record was first seen, or last taken up.
    seen: BTreeMap<(Slot, Dot), Duration>,
    recoveries: BTreeMap<u64, Recovery>,
    /// For each slot, a number that is a key in it. A request needs a key, but an intent names slots.
    names: BTreeMap<Slot, u32>,
    next_name: u32,
}

impl Sweep {
    pub(super) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        (!core.in_transactions.is_empty() && holds(Rule::SweepIntents)).then_some(self.next)
    }

    /// Looks for intents and records that have been left, if that is due.
    pub(super) fn step(&mut self, core: &mut Core, steps: &mut Steps) {
        let now = core.now.elapsed;
        if self.next_deadline(core).is_none_or(|due| due > now) {
            return;
        }
        let keys_of = |slot: &Slot| [Subkey::intent_of(*slot), Subkey::commit_records_of(*slot)];
        let keys = Vec::from_iter(core.in_transactions.iter().flat_map(keys_of));
        if core.store.defers_values(Scan::Intents, &keys) {
            self.next = now + RETRY_INTERVAL;
            return;
        }
        self.next = now + SWEEP_INTERVAL;
        let seen = std::mem::take(&mut self.seen);
        for slot in std::mem::take(&mut core.in_transactions) {
            let patience = patience(core, slot);
            for (key, is_record) in
                [(Subkey::intent_of(slot), false), (Subkey::commit_records_of(slot), true)]
            {
                for &(dot, pointer) in core.local_entry(slot, &key).values() {
                    core.in_transactions.insert(slot);
                    let mut since = seen.get(&(slot, dot)).copied().unwrap_or(now);
                    if patience.is_some_and(|it| since + it <= now)
                        && self.recoveries.len() < RECOVERIES_MAX
                        && let Ok(bytes) = core.read_mark(&key, (dot, pointer))
                    {
                        since = now;
                        let intent =
                            bytes.and_then(|it| Intent::decode(&it)).unwrap_or_else(|| lost(slot));
                        self.recover(core, steps, slot, (&intent, is_record));
                    }
                    self.seen.insert((slot, dot), since);
                }
            }
        }
    }

    fn recover(
        &mut self,
        core: &mut Core,
        steps: &mut Steps,
        slot: Slot,
        (intent, is_record): (&Intent, bool),
    ) {
        let attempt = intent.attempt;
        let finish = CommitStep::Finish { attempt, commits: is_record };
        let asked = match is_record {
            true if intent.writers.is_empty() => {
                return self.send(core, steps, slot, CommitStep::Forget(attempt));
            }
            true => &intent.writers[..],
            false if intent.primary == slot || !holds(Rule::AskPrimary) => {
                return self.send(core, steps, slot, finish);
            }
            false => &[intent.primary],
        };
        let id = core.ids.draw();
        let unconfirmed = is_record.then_some(asked.len());
        self.recoveries.insert(id, Recovery { attempt, slot, unconfirmed });
        for slot in asked {
            steps.send(
                core,
                Step::new(&self.key_in(*slot), finish.clone()),
                Some(Sender::Sweep(id)),
            );
        }
    }

    /// Handles the answer to a step. After a failure, a later sweep begins again.
    pub(super) fn on_answer(
        &mut self,
        core: &mut Core,
        steps: &mut Steps,
        id: u64,
        response: &Response,
    ) {
        let Some(Recovery { attempt, slot, unconfirmed }) = self.recoveries.remove(&id) else {
            return;
        };
        let Response::Results(answer) = response else { return };
        match unconfirmed {
            None => self.send(
                core,
                steps,
                slot,
                CommitStep::Finish { attempt, commits: is_done(answer) },
            ),
            Some(1) => self.send(core, steps, slot, CommitStep::Forget(attempt)),
            Some(count) => {
                self.recoveries
                    .insert(id, Recovery { attempt, slot, unconfirmed: Some(count - 1) });
            }
        }
    }

    fn send(&mut self, core: &mut Core, steps: &mut Steps, slot: Slot, step: CommitStep) {
        steps.send(core, Step::new(&self.key_in(slot), step), None);
    }

    /// A tagged key in a slot. Finding one for every slot takes about 170,000 hashes.
    fn key_in(&mut self, slot: Slot) -> Key {
        while !self.names.contains_key(&slot) {
            let found = Token::of_parts(BUCKET, &self.next_name.to_be_bytes()).slot();
            self.names.entry(found).or_insert(self.next_name);
            self.next_name += 1;
        }
        Key::new(BUCKET, &self.names[&slot].to_be_bytes()).expect("it is short, and not empty")
    }
}

/// How long this node leaves a transaction in a slot to others. `None` if it is no replica.
fn patience(core: &Core, slot: Slot) -> Option<Duration> {
    let view = core.view.as_ref()?;
    let mut live = view.ring.replica_set(slot).iter().filter(|it| view.is_up(**it));
    Some(LEFT_AFTER * core.config.timeout_factor * (1 + live.position(|it| *it == view.me)? as u32))
}

/// What stands for a value that no replica can read. Any step for its entry deletes it.
fn lost(slot: Slot) -> Intent {
    let attempt = Attempt { began_ms: 0, nonce: 0, number: 0 };
    Intent { attempt, primary: slot, writers: Vec::new(), work: None }
}
