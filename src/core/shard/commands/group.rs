//! A group of requests for one key or one serial bucket with the same terms, and how far it has got.

use std::collections::VecDeque;
use std::time::Duration;

use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token, View};
use ringdove_protocol::wire::{CommandResult, Notification};

use super::turn::TurnState;
use crate::shard::execution::Progress;
use crate::shard::in_flight::typed::{ReplyForm, Survey, Terms, TypedRequest};
use crate::storage::Position;

/// One request of a group.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) request: TypedRequest,
    /// The results of the commands that have run.
    pub(super) results: Vec<CommandResult>,
    pub(super) progress: Progress,
    /// Whether the request has begun to run. It then runs to its end, however late that is.
    pub(super) has_begun: bool,
    /// Whether the values that had expired are deleted.
    pub(super) has_deleted_expired: bool,
    /// Whether an earlier batch has had a step of its commands.
    pub(super) is_continued: bool,
    /// Whether an available read only hides the rest of them, because a delete was not confirmed.
    pub(super) hides_expired: bool,
    /// The last dot that the request has minted.
    pub(super) last_dot: Option<Dot>,
    /// For an overwrite that has run, the context that covers it and what it has replaced.
    pub(super) context: DotSet,
    /// Whether one of the request's batches was acknowledged below its level.
    pub(super) is_short: bool,
    /// The earliest deadline that a serial request has extended.
    pub(super) extended: Option<u64>,
    /// Whether the request has found its slot locked when it last ran.
    pub(super) is_locked: bool,
    /// The keyspace notifications of what it has written.
    pub(super) notifications: Vec<Notification>,
}

impl Job {
    /// Whether it is the background sweep's request to delete subtotals.
    pub(super) fn sweeps_subtotals(&self) -> bool {
        matches!(&self.request.form, ReplyForm::Sweep(subtotals) if !subtotals.is_empty())
    }

    /// The token of the request's key, given that of its group.
    pub(super) fn token(&self, of_group: Token) -> Token {
        if self.request.key.is_serial() { Token::of(&self.request.key) } else { of_group }
    }

    pub(super) fn new(request: TypedRequest) -> Self {
        let (results, progress) = (Vec::new(), Progress::default());
        Job {
            request,
            results,
            progress,
            has_begun: false,
            has_deleted_expired: false,
            is_continued: false,
            hides_expired: false,
            last_dot: None,
            context: DotSet::EMPTY,
            is_short: false,
            extended: None,
            is_locked: false,
            notifications: Vec::new(),
        }
    }
}

/// What a group waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The end of the previous survey of its key. Meanwhile requests can join it.
    Gathering,
    /// The end of the earlier serial groups of its slot. Meanwhile requests can join it.
    Queued,
    /// The end of a transaction that has locked its slot. Another group then runs its requests.
    Locked,
    /// The replicas' clocks.
    Surveying,
    /// The writes that other replicas have, at most until this time.
    CatchingUp(Duration),
    /// The group that owns its key.
    BehindOwner,
    /// Its timer, while other keys have their turn.
    Paused,
    /// The acknowledgements of its batch.
    Writing,
}

/// Requests that share a survey and a batch.
#[derive(Debug)]
pub(in crate::shard) struct Group {
    pub(super) key: Key,
    pub(super) token: Token,
    pub(super) terms: Terms,
    pub(super) stage: Stage,
    /// The requests that have yet to run to their end, in the order of their arrival.
    pub(super) jobs: VecDeque<Job>,
    /// The requests that have run, and wait for the batch.
    pub(super) finished: Vec<Job>,
    /// The latest deadline of the requests.
    pub(super) deadline: Duration,
    pub(super) survey: Survey,
    /// Whether the survey asks a majority, whatever the terms, because something has expired.
    pub(super) asks_majority: bool,
    /// What the local copy had when the group began to wait. A copy that lacks it has been reset.
    pub(super) had: DotSet,
    /// If the survey is to find out that a clock is stable, that clock.
    pub(super) stabilises: Option<DotSet>,
    /// When the group stops waiting for the owner of its key, once it has begun to.
    pub(super) waits_until: Option<Duration>,
    /// Whether the group is paused until values have been read from the disk.
    pub(super) awaits_disk: bool,
    /// If the requests are serial, how far they have got.
    pub(super) turn: Option<Box<TurnState>>,
}

impl Group {
    /// A group without requests. It is boxed, because it is large and moves at each of its steps.
    pub(super) fn new((token, key): Position, terms: Terms, deadline: Duration) -> Box<Self> {
        Box::new(Group {
            token,
            key,
            terms,
            stage: Stage::Gathering,
            // Most groups have one request, and room for four would be a large allocation.
            jobs: VecDeque::with_capacity(1),
            finished: Vec::new(),
            deadline,
            survey: Survey::default(),
            asks_majority: false,
            had: DotSet::EMPTY,
            stabilises: None,
            waits_until: None,
            awaits_disk: false,
            turn: None,
        })
    }

    /// The state of a group of serial requests.
    pub(super) fn state(&mut self) -> &mut TurnState {
        self.turn.as_mut().expect("the requests are serial")
    }

    /// The slot of the group's key.
    pub(in crate::shard) fn slot(&self) -> Slot {
        self.token.slot()
    }

    /// Whether the survey goes on with the replicas that it can reach. A write at level `one` needs
    /// no quorum of replicas, so neither does its survey, unless that stands for a read or all
    /// members are replicas.
    pub(super) fn makes_do(&self, view: Option<&View>) -> bool {
        let has_fallbacks =
            view.is_some_and(|it| it.ring.members.len() > it.ring.replica_set(self.slot()).len());
        let needs_one = self.terms.write.is_some_and(|(level, strict)| level.is_one() && !strict);
        self.terms.options.available || has_fallbacks && needs_one && !self.terms.is_read_and_write
    }
}

/// A survey in flight.
#[derive(Debug)]
pub(super) struct OpenSurvey {
    pub(super) key: Key,
    pub(super) terms: Terms,
    /// The group that gathers for the next survey.
    pub(super) next: Option<u64>,
}
