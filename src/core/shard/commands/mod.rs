//! Coordinates commands: those on data types, conditional writes, leases and scripts.
//!
//! ```text
//! requests ─▶ survey (`get`) ─▶ catch up ─▶ run locally ─▶ write batch (`put`) ─▶ answers
//! ```
//!
//! 1. The *survey* is an ordinary read of the key at the read level. It brings the replicas'
//!    clocks.
//! 2. If one of them is ahead, the coordinator waits for the writes in flight, or pulls the slot
//!    (`catch_up`).
//! 3. The commands run on the local copy, which gives their results (`shard::execution`).
//! 4. All that they have written is replicated as one batch (`write_rules`, `replica`). A write that has
//!    found nothing to do may need a batch too (`no_op`). The replicas report what another coordinator
//!    has done meanwhile (`shard::rivals`).
//!
//! The requests for a key that arrive during a survey form a *group*, which shares the next survey
//! and one batch. So a hot key costs two round trips and one fsync for many requests.
//!
//! Serial requests form groups too, but agree with a majority on what they write (`paxos`).
//! Other writes wait for an open decision, and for a command in several steps (`key_queue`).
//!
//! Invariant: a request's survey begins after the request has arrived, and once a request has
//! written anything it is never refused. Not here: how the types are stored (`ringdove_protocol::types`).

mod answers;
mod catch_up;
mod group;
mod history_pass;
mod key_queue;
pub(super) mod no_op;
mod paxos;
mod plain_in_serial;
mod replica;
mod run;
mod shared_survey;
mod survey;
mod sweep;
mod turn;
pub(super) mod write_rules;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{Epoch, Slot, Token};

use super::anti_entropy::AntiEntropy;
use super::core::Core;
use super::forward::Forwards;
use super::get::Gets;
use super::get::confirm::Confirmations;
use super::hints::Hints;
use super::in_flight::waiting::Waiting;
use super::put::Puts;

use group::{Group, OpenSurvey};
use key_queue::{KeyQueue, QueuedWrite};
use replica::HeldAck;
use sweep::Sweeper;

/// The typed requests that a shard coordinates, and the batches that it has yet to acknowledge.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) groups: Waiting<Box<Group>>,
    /// The surveys in flight, by their key's token and their group's ID.
    surveys: BTreeMap<(Token, u64), OpenSurvey>,
    pub(super) held_acks: Waiting<HeldAck>,
    /// The groups and acknowledgements that wait for the clock of a slot to grow.
    behind: BTreeSet<(Slot, u64)>,
    /// For some slots, a clock that all replicas of the set with this epoch have on their disks.
    stable: BTreeMap<Slot, (Epoch, DotSet)>,
    sweeper: Sweeper,
    history: history_pass::HistoryPass,
    shared_surveys: shared_survey::SharedSurveys,
    /// The groups of serial requests in each slot. Only the first one runs.
    queues: BTreeMap<Slot, VecDeque<u64>>,
    /// For each locked slot, the group that holds the requests which wait for it.
    lock_waits: BTreeMap<Slot, u64>,
    next_sweep_of_marks: Duration,
    /// The queues of the keys that a group owns.
    key_queues: foldhash::HashMap<Token, KeyQueue>,
    pub(super) queued_writes: Waiting<QueuedWrite>,
}

/// The state of the commands, and the parts that they use, for one event.
pub(super) struct Coordinator<'a> {
    pub(super) state: &'a mut State,
    pub(super) core: &'a mut Core,
    pub(super) gets: &'a mut Gets,
    pub(super) puts: &'a mut Puts,
    pub(super) hints: &'a mut Hints,
    pub(super) forwards: &'a mut Forwards,
    pub(super) anti_entropy: &'a mut AntiEntropy,
    pub(super) confirmations: &'a mut Confirmations,
}

impl State {
    /// When the next background work is due. Requests have their own timers.
    pub(super) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        let sweeps = [
            self.sweeper.next_deadline(core),
            self.next_sweep_of_marks(core),
            self.history.next_deadline(core),
        ];
        sweeps.into_iter().flatten().min()
    }

    /// The most requests that the sweeps in flight can have. Each has a group, and the survey or the
    /// batch for which that waits.
    pub(super) fn requests_of_sweeps(&self) -> usize {
        2 * (self.sweeper.sweeps_in_flight() + self.history.sweeps_in_flight())
    }

    /// For how long the keys and versions that are being swept have been due, in milliseconds.
    pub(super) fn expiry_backlog_ms(&self, core: &Core) -> u64 {
        self.sweeper.backlog_ms(core).max(self.history.backlog_ms(core))
    }

    /// A clock of a slot that all replicas of the set with this epoch have, if one is known.
    pub(super) fn stable_clock(&self, slot: Slot, epoch: Epoch) -> Option<&DotSet> {
        self.stable.get(&slot).filter(|(since, _)| *since == epoch).map(|(_, clock)| clock)
    }
}
