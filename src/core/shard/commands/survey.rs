//! Puts requests into groups, and starts the read with which each group begins.

use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::wire::{Get, HistoryCommand, Level, Options, Read};

use super::Coordinator;
use super::group::{Group, Job, OpenSurvey, Stage};
use super::no_op::may_find_nothing;
use crate::shard::get::Purpose;
use crate::shard::get::held::must_stay;
use crate::shard::in_flight::typed::{ReplyForm, Survey, Terms, TypedRequest, timeout_ms};
use crate::shard::replies::ReplyTo;

/// The longest wait for the previous survey of a key. A slow one must not delay all that follow.
const GATHER_MAX: Duration = Duration::from_millis(5);
/// The most requests in a group.
pub(super) const GROUP_MAX: usize = 256;
/// How long after its deadline a group's timer fires while its read or write has a timer of its
/// own.
pub(super) const TIMER_GRACE: Duration = Duration::from_secs(1);

impl Coordinator<'_> {
    /// Takes on a request for a key of which this node is a replica. A plain read or a renewal has
    /// its `survey` already.
    pub(in crate::shard) fn begin_typed(
        &mut self,
        mut request: TypedRequest,
        survey: Option<Survey>,
    ) {
        // Such a request has a long timeout for its steps, which go on past any deadline once they have
        // begun. It must not wait that long for replicas that are silent.
        if request.commands.may_take_many_steps() {
            let usual = self.core.now.elapsed + self.core.config.timeout_default;
            request.deadline = request.deadline.min(usual);
        }
        let token = Token::of(&request.key);
        let bytes = (request.key.as_bytes().len() + request.commands.size()) as u64;
        if request.is_serial() {
            return self.begin_serial(request, token.slot(), bytes);
        }
        let of_token =
            self.state.surveys.range_mut((token, 0)..=(token, u64::MAX)).map(|(_, open)| open);
        let mut alike =
            of_token.filter(|open| open.terms == request.terms && open.key == request.key);
        let open = alike.next_back().filter(|_| survey.is_none());
        let gathering = open.as_ref().and_then(|open| open.next);
        if let Some((id, mut group)) =
            gathering.and_then(|id| Some((id, self.state.groups.take(id)?)))
        {
            if group.stage == Stage::Gathering {
                group.deadline = group.deadline.max(request.deadline);
                group.jobs.push_back(Job::new(request));
                self.state.groups.grow(id, bytes);
                return match group.jobs.len() < GROUP_MAX {
                    true => self.state.groups.restore(id, group),
                    false => self.begin_survey(id, group),
                };
            }
            self.state.groups.restore(id, group);
        }
        let id = self.core.ids.draw();
        let mut group = Group::new((token, request.key.clone()), request.terms, request.deadline);
        group.jobs.push_back(Job::new(request));
        if let Some(open) = open {
            open.next = Some(id);
            return self.state.groups.insert(id, self.core.now.elapsed + GATHER_MAX, bytes, group);
        }
        self.state.groups.begin(id, self.timer_after(&group), bytes);
        match survey {
            Some(survey) => {
                group.survey = survey;
                self.catch_up(id, group);
            }
            None => self.begin_survey(id, group),
        }
    }

    /// The timer of a group that waits for its read or its write.
    pub(super) fn timer_after(&self, group: &Group) -> Duration {
        group.deadline.max(self.core.now.elapsed) + TIMER_GRACE
    }

    /// Asks the replicas for their clocks.
    pub(super) fn begin_survey(&mut self, id: u64, mut group: Box<Group>) {
        let (token, now) = (group.token, self.core.now.elapsed);
        if !self.core.view.as_ref().is_some_and(|view| view.is_replica(token.slot())) {
            return self.pass_on_group(id, group);
        }
        self.state.behind.remove(&(token.slot(), id));
        if group.turn.is_some() {
            return self.repeat_round(id, group);
        }
        let (level, options) = match group.asks_majority {
            true => (Level::Quorum, Options::NONE.with_available(true)),
            false => {
                let makes_do = group.makes_do(self.core.view.as_ref());
                (group.terms.read, group.terms.options.with_available(makes_do))
            }
        };
        // A request that has begun goes on past its deadline.
        let has_begun = group.jobs.front().is_some_and(|job| job.has_begun);
        let timeout_ms = if has_begun { 0 } else { timeout_ms(now, group.deadline) };
        let get = Get {
            key: group.key.clone(),
            floor: Bytes::new(),
            level,
            timeout_ms,
            forwarded: false,
        };
        let is_sweep = |job: &Job| {
            matches!(job.request.form, ReplyForm::Sweep(_))
                || job.request.commands.history() == Some(&HistoryCommand::Sweep)
        };
        if level == Level::All && group.jobs.iter().any(is_sweep) {
            group.stabilises = Some(self.core.store.clock(token.slot()).clone());
        }
        let is_read = group.terms.write.is_none() && group.turn.is_none();
        let synced = group.jobs.iter().any(|job| may_find_nothing(&job.request.commands))
            || is_read && must_stay(self.core, token.slot(), group.terms.read, group.terms.options);
        let floor = group.stabilises.clone().unwrap_or_default();
        let open = OpenSurvey { key: group.key.clone(), terms: group.terms, next: None };
        self.state.surveys.insert((token, id), open);
        group.stage = Stage::Surveying;
        self.state.groups.rearm(id, self.timer_after(&group));
        self.state.groups.restore(id, group);
        let read = Read::from(get).with_options(options);
        self.gets.coordinate(
            self.core,
            ReplyTo::Group(id),
            token,
            read,
            floor,
            Purpose::Survey { group: id, synced },
        );
    }

    /// Starts the survey of the group that has gathered during that of group `id`.
    pub(super) fn end_survey(&mut self, token: Token, id: u64) {
        let next = self.state.surveys.remove(&(token, id)).and_then(|open| open.next);
        match next.and_then(|next| Some((next, self.state.groups.take(next)?))) {
            Some((next, group)) if group.stage == Stage::Gathering => {
                self.begin_survey(next, group)
            }
            Some((next, group)) => self.state.groups.restore(next, group),
            None => {}
        }
    }

    /// Continues a group whose survey has met its level.
    pub(in crate::shard) fn on_surveyed(&mut self, id: u64, survey: Survey) {
        let Some(mut group) = self.state.groups.take(id) else { return };
        self.end_survey(group.token, id);
        group.survey = survey;
        self.catch_up(id, group);
    }

    /// Finds out whether all replicas have the local clock of a key's slot on their disks, unless
    /// that is being done already or cannot succeed.
    pub(in crate::shard) fn stabilise(&mut self, token: Token, key: &Key) {
        let slot = token.slot();
        let terms = Terms {
            read: Level::All,
            write: None,
            options: Options::NONE,
            is_read_and_write: false,
        };
        let is_of_slot = |group: &Group| group.stabilises.is_some() && group.token.slot() == slot;
        if !self.reaches_all(slot) || self.state.groups.any(|group| is_of_slot(group)) {
            return;
        }
        let (id, deadline) =
            (self.core.ids.draw(), self.core.now.elapsed + self.core.config.timeout_default);
        let mut group = Group::new((token, key.clone()), terms, deadline);
        group.stabilises = Some(self.core.store.clock(slot).clone());
        self.state.groups.begin(id, deadline, 0);
        self.begin_survey(id, group);
    }

    /// Whether all replicas of a slot are up.
    pub(super) fn reaches_all(&self, slot: Slot) -> bool {
        let view = self.core.view.as_ref();
        view.is_some_and(|view| view.ring.replica_set(slot).iter().all(|it| view.is_up(*it)))
    }

    /// Records the stable clock that a group has found.
    pub(super) fn note_stable(&mut self, slot: Slot, clock: ringdove_protocol::causality::DotSet) {
        self.state.stable.insert(slot, (self.core.replica_set_epoch(slot), clock));
    }
}
