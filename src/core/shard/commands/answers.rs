//! Answers typed requests, each in the form that its client expects.

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, DotSet, Meta, Value};
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    CommandResult, Description, FailureReason, GetReply, HistoryCommand, Level, Outcome, PutReply,
    Read, Request, Response, Results, Source, UnmetLevel, literal,
};

use super::group::{Group, Job};
use super::survey::TIMER_GRACE;
use super::{Coordinator, plain_in_serial};
use crate::shard::core::Core;
use crate::shard::get::Purpose;
use crate::shard::get::held::must_stay;
use crate::shard::in_flight::shown::{Replies, Shown};
use crate::shard::in_flight::typed::{ReplyForm, Survey, TypedRequest, timeout_ms};
use crate::shard::put::{self, unmet_with_read};
use crate::shard::quorum::zones;
use crate::shard::replies::ReplyTo;

/// Lets the replicas recognize a retry of a request, if that is a plain delete.
pub(super) fn announce_delete(core: &mut Core, request: &TypedRequest, dot: Option<Dot>) {
    if let (ReplyForm::Overwrite(write), Some(dot)) = (&request.form, dot)
        && write.put.value.is_none()
    {
        put::announce_delete(core, write.put.operation, Token::of(&request.key), dot);
    }
}

/// A counter as a plain read shows it: one value, with the metadata of the latest increment. There
/// is no context, because none could name the increments that a later write should replace.
fn counter_reply(
    about: &Description,
    results: Vec<CommandResult>,
    (answered, needed): (u8, u8),
) -> Option<GetReply> {
    let [_, CommandResult::Content(content), CommandResult::Contributions(writes)] =
        <[_; 3]>::try_from(results).ok()?
    else {
        return None;
    };
    let latest = writes.into_iter().max_by_key(|it| (it.written_at, it.dot))?;
    let (stamp, ttl_ms) =
        (latest.written_at, about.expires_at.map(|at| at.saturating_sub(latest.written_at)));
    let meta = Meta { operation: 0, stamp, writer: latest.writer, ttl_ms, context: DotSet::EMPTY };
    let values = vec![(latest.dot, Value { meta, bytes: content?.into_bytes() })];
    Some(GetReply {
        values,
        omitted: 0,
        context: Bytes::new(),
        answered,
        needed,
        source: Source::Owners,
    })
}

impl Coordinator<'_> {
    /// Forgets a group. Its requests are the caller's to answer.
    pub(super) fn end_group(&mut self, id: u64, token: Token) {
        self.state.groups.remove(id);
        self.state.behind.remove(&(token.slot(), id));
        self.core.gate.forget(token);
        self.release_key(id, token);
        self.leave_queue(id, token.slot());
        if self.state.lock_waits.get(&token.slot()) == Some(&id) {
            self.state.lock_waits.remove(&token.slot());
        }
    }

    /// Ends a group, and all of its requests.
    pub(super) fn fail_group(&mut self, id: u64, group: Box<Group>, reason: &FailureReason) {
        self.end_group(id, group.token);
        for job in group.finished.into_iter().chain(group.jobs) {
            self.fail_job(job, group.token, reason.clone());
        }
    }

    /// Ends a group whose key this node no longer has. Its requests go on to the replicas, unless
    /// they have written something.
    pub(super) fn pass_on_group(&mut self, id: u64, group: Box<Group>) {
        self.end_group(id, group.token);
        self.state.surveys.remove(&(group.token, id));
        for job in group.finished.into_iter().chain(group.jobs) {
            let (reply_to, deadline) = (job.request.reply_to, job.request.deadline);
            if job.request.has_written || matches!(job.request.form, ReplyForm::Sweep(_)) {
                self.fail_job(job, group.token, FailureReason::NotAReplicaAfterRead);
            } else if let Some(request) = job.request.into_request() {
                self.forwards.pass_on(self.core, reply_to, request, deadline);
            }
        }
    }

    /// Refuses a request, or reports its outcome as unknown if it has written something.
    pub(super) fn fail_job(&mut self, job: Job, token: Token, reason: FailureReason) {
        let token = job.token(token);
        let is_late = job.is_locked && reason == FailureReason::SerialNotDecided;
        let reason = if is_late { FailureReason::SlotLocked } else { reason };
        let unmet = self.unmet_level(&job.request, token, &reason);
        let reason = reason.with_unmet_level(unmet);
        // The client's node repeats such a request.
        let is_final = !matches!(reason, FailureReason::ReplyNeedsRoom { .. });
        let response = match job.request.has_written {
            true => {
                log::debug!("a request in slot {} has ended in part: {reason}", token.slot());
                let needed = self.nodes_needed(&job.request, token);
                Response::PutReply(PutReply::without_write(Outcome::Unknown, 0, needed))
            }
            false => Response::Failure(reason),
        };
        self.core.metrics.unknowns += u64::from(job.request.has_written);
        self.core.metrics.failures += u64::from(is_final && !job.request.has_written);
        self.respond(job.request.reply_to, token, response);
    }

    /// How many nodes must confirm what a request writes.
    fn nodes_needed(&self, request: &TypedRequest, token: Token) -> u8 {
        let level = request.terms.write.map_or(Level::Quorum, |(level, _)| level);
        let view = self.core.view.as_ref().expect("admitted only with a ring");
        let needed = zones::needed(view, token.slot(), level, request.terms.options);
        u8::try_from(needed).unwrap_or(u8::MAX)
    }

    /// The level that the client of a request must lower, if it is refused for lack of replicas.
    fn unmet_level(
        &self,
        request: &TypedRequest,
        token: Token,
        reason: &FailureReason,
    ) -> UnmetLevel {
        let TypedRequest { terms, commands, form, .. } = request;
        let write_has_failed = reason.unmet_level() == Some(UnmetLevel::Write);
        let level = terms.write.filter(|_| write_has_failed).map_or(terms.read, |(level, _)| level);
        let is_required =
            |it: &HistoryCommand| it.erases() || it.needs_majority() && level != Level::All;
        if request.is_serial() || commands.history().is_some_and(is_required) {
            return UnmetLevel::Fixed;
        }
        // An overwrite reads at its write level, whatever read level its client has.
        let reads_at_write_level =
            matches!(form, ReplyForm::Overwrite(_)) || terms.read != commands.read;
        match (terms.write, &self.core.view) {
            _ if write_has_failed || reads_at_write_level => UnmetLevel::Write,
            (Some(write), Some(view)) => unmet_with_read(view, token, write, terms.options),
            _ => UnmetLevel::Read,
        }
    }

    fn respond(&mut self, reply_to: ReplyTo, token: Token, response: Response) {
        match reply_to {
            ReplyTo::Sweeper => self.state.sweeper.on_finished(token),
            ReplyTo::HistorySweep => self.state.history.on_finished(token, response.spec().wrote),
            _ => self.core.reply(reply_to, token, response),
        }
    }

    /// Answers the requests of a group that have run. `batch` is the outcome of what they wrote.
    pub(super) fn answer_finished(&mut self, group: &mut Group, batch: Option<&PutReply>) {
        let (writes, options) = (group.terms.write.is_some(), group.terms.options);
        let is_unknown = batch.is_some_and(|reply| reply.outcome == Outcome::Unknown);
        // A batch has brought the local copy to a majority, and so has the round of a serial read.
        let may_go_back = !writes
            && batch.is_none()
            && group.turn.is_none()
            && must_stay(self.core, group.slot(), group.terms.read, options);
        let mut to_hold = Vec::new();
        for mut job in std::mem::take(&mut group.finished) {
            match batch.filter(|_| is_unknown) {
                // Even a request that changed nothing may owe its result to one that did.
                Some(reply) if writes => self.respond(
                    job.request.reply_to,
                    group.token,
                    Response::PutReply(reply.clone()),
                ),
                // A later read could show what this one has left out as expired.
                Some(_) if !options.available => {
                    self.fail_job(job, group.token, FailureReason::ExpiryNotConfirmed)
                }
                _ => {
                    let Survey { answered, needed, .. } = group.survey;
                    job.is_short |=
                        is_unknown || answered < needed || batch.is_some_and(PutReply::is_short);
                    job.is_short &= options.available;
                    let (reply_to, token) = (job.request.reply_to, job.token(group.token));
                    let is_shown = matches!(
                        reply_to,
                        ReplyTo::Client(_) | ReplyTo::Member(..) | ReplyTo::Watch(_)
                    );
                    match self.answer(group, job, batch) {
                        Some(reply) if may_go_back && is_shown => to_hold.push((reply_to, reply)),
                        Some(reply) => self.respond(reply_to, token, reply),
                        None => {}
                    }
                }
            }
        }
        if !to_hold.is_empty() {
            self.send_when_on_majority(group, to_hold);
        }
    }

    /// Sends the replies to reads of the local copy as it is now, once a majority has that.
    fn send_when_on_majority(&mut self, group: &Group, to_send: Vec<(ReplyTo, Response)>) {
        let clock = self.core.store.clock(group.slot());
        let holders = group.survey.clocks.iter().filter(|(_, theirs)| clock.is_within(theirs));
        let replies = Replies {
            token: group.token,
            key: group.key.clone(),
            holders: holders.map(|(member, _)| *member).collect(),
            shown: Shown::by_clock(clock.clone()),
            to_send,
            is_synced: false,
            // A read in several steps goes on past its deadline.
            deadline: group.deadline.max(self.core.now.elapsed + TIMER_GRACE),
        };
        self.gets.held.send(self.core, replies);
    }

    /// The response to a request that has run, unless it goes on as a plain read.
    fn answer(&mut self, group: &Group, job: Job, batch: Option<&PutReply>) -> Option<Response> {
        let Job { request, results, last_dot, context, is_short, notifications, .. } = job;
        // They do not wait for the reply: a sweep has none, and a plain read may go on elsewhere.
        self.core.hold_notifications(request.reply_to, notifications);
        self.core.release_notifications(request.reply_to, || true);
        let is_serial = request.key.is_serial() && group.turn.is_some();
        // The dot of a serial write stands only once its turn is decided.
        announce_delete(self.core, &request, last_dot.filter(|_| is_serial));
        let below_level = |count: u8, needed: u8| {
            if is_short { count.min(needed.saturating_sub(1)) } else { count }
        };
        let about = match results.first() {
            Some(CommandResult::Description(about)) => *about,
            _ => None,
        };
        let acknowledged = || match batch {
            Some(reply) if !is_short || reply.is_short() => reply.clone(),
            Some(reply) => PutReply::without_write(
                Outcome::Ok,
                below_level(reply.owners, reply.needed),
                reply.needed,
            ),
            None if is_serial => {
                PutReply::without_write(Outcome::Ok, group.survey.answered, group.survey.needed)
            }
            None if is_short => {
                let Survey { answered, needed, .. } = group.survey;
                PutReply::without_write(Outcome::Ok, below_level(answered, needed), needed.max(1))
            }
            None => PutReply::without_write(Outcome::Ok, 0, 0),
        };
        let response = match request.form {
            ReplyForm::Results | ReplyForm::Sweep(_) => {
                let has_deadline = |result: &CommandResult| matches!(result, CommandResult::Description(Some(it)) if it.expires_at.is_some());
                let tells_time = request.key.is_serial() && results.iter().any(has_deadline);
                let time_ms = tells_time.then_some(self.core.now.wall_ms);
                Response::Results(Results {
                    results,
                    wrote: request.has_written,
                    is_short,
                    time_ms,
                })
            }
            ReplyForm::Overwrite(write) if is_serial => {
                let earlier = self.core.attempts.get(write.put.operation, Token::of(&request.key));
                let has_written = last_dot.is_some();
                plain_in_serial::written(
                    results,
                    (has_written, earlier.map(|it| it.dot)),
                    acknowledged(),
                )
            }
            ReplyForm::Read(_) if is_serial => plain_in_serial::read(results, &group.survey),
            ReplyForm::Overwrite(_) => {
                let slot = group.token.slot();
                let context = last_dot.map(|_| self.core.seal_context(&group.key, &context));
                let siblings =
                    u16::try_from(self.core.local_entry(slot, &group.key).values().len())
                        .unwrap_or(u16::MAX);
                Response::PutReply(PutReply {
                    dot: last_dot,
                    context: context.unwrap_or_default(),
                    siblings,
                    ..acknowledged()
                })
            }
            ReplyForm::Renewal(_) => {
                let dot = last_dot.filter(|_| results.last() == Some(&CommandResult::Count(1)));
                Response::PutReply(PutReply {
                    dot,
                    siblings: about.is_some().into(),
                    ..acknowledged()
                })
            }
            ReplyForm::Unrenewed { values, .. } => {
                Response::PutReply(PutReply { dot: None, siblings: values, ..acknowledged() })
            }
            ReplyForm::Read(plain) => {
                let Survey { answered, needed, .. } = group.survey;
                let counter = about.filter(|about| about.is_counter);
                let counter = counter.and_then(|about| {
                    counter_reply(&about, results, (below_level(answered, needed), needed))
                });
                match (counter, about.map(|about| about.data_type)) {
                    (Some(reply), _) => Response::GetReply(reply),
                    (None, None | Some(DataType::String)) => {
                        self.read_plain(request.reply_to, group, *plain);
                        return None;
                    }
                    (None, Some(data_type)) => {
                        Response::Failure(literal::WrongType { data_type }.build())
                    }
                }
            }
        };
        Some(response)
    }

    /// Repeats a plain read of a key that has turned out to have neither members nor increments.
    fn read_plain(&mut self, reply_to: ReplyTo, group: &Group, (mut read, floor): (Read, DotSet)) {
        if !self.core.view.as_ref().is_some_and(|view| view.is_replica(group.token.slot())) {
            return self.forwards.pass_on(self.core, reply_to, Request::Get(read), group.deadline);
        }
        read.get.timeout_ms = timeout_ms(self.core.now.elapsed, group.deadline);
        self.gets.coordinate(self.core, reply_to, group.token, read, floor, Purpose::ShowPlain);
    }
}
