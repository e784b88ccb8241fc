//! A running command: its requests in flight, and what it has written so far.
//!
//! Invariant: every error except `UNKNOWN` means that nothing was written. That is enforced here
//! for all commands, however many steps and keys they have. Not here: when a command starts
//! (`session`).

use std::iter::Enumerate;
use std::vec::IntoIter;

use bytes::Bytes;
use ringdove_protocol::wire::{
    CommandResult, FailureReason, Options, Request, RequestOutcome, Response, SideEffect,
    UnmetLevel,
};

use super::encoding::encode_in_steps;
use super::reply::Reply;
use super::step::{Continuation, STEP_BYTES, Settings, Step, StepResult};

/// The maximum number of requests in flight for one command.
pub const REQUESTS_MAX: usize = 128;

/// The state of a running command.
#[derive(Default)]
pub struct Running {
    awaited: Option<Awaited>,
    /// The number of the command's writes that took effect, or may have.
    writes: usize,
    /// The first failure of one of the command's requests.
    refusal: Option<Box<FailureReason>>,
    /// The options of the latest request up to that failure. `by_policy` says whether it takes those
    /// of its bucket's policy.
    options: Options,
    /// The bucket of that request, unless it is the connection's.
    other_bucket: Option<String>,
}

/// What the next step waits for.
enum Awaited {
    One(Continuation<Response>),
    Many(Box<Many>),
    /// The connection's next turn.
    Turn(Continuation<()>),
}

/// A step with several requests.
struct Many {
    answers: Vec<(usize, Response)>,
    in_flight: usize,
    /// The requests that are not sent yet, each with its index in the step.
    unsent: Enumerate<IntoIter<Request>>,
    /// Whether the requests are reads.
    reads: bool,
    /// Whether the next step needs the bytes of the values.
    keeps_values: bool,
    then: Continuation<Vec<Response>>,
}

/// Where the requests of a command go.
pub struct Sender<'a> {
    /// Sends a request, given with its index in its step.
    pub send: &'a mut dyn FnMut(usize, Request),
    /// The limit on one command's reads in flight, derived from the size of recent values.
    pub reads_max: usize,
}

/// The result of a finished command.
pub struct Finished {
    /// The command's reply.
    pub reply: Reply,
    /// Whether the connection closes after the reply.
    pub closes: bool,
}

impl Running {
    /// Whether the command has yielded, and waits for [`Running::resume`].
    pub fn has_yielded(&self) -> bool {
        matches!(self.awaited, Some(Awaited::Turn(_)))
    }

    /// Runs the next step of a command that has yielded.
    pub fn resume(&mut self, settings: &mut Settings, sender: &mut Sender<'_>) -> Option<Finished> {
        let next = match self.awaited.take() {
            Some(Awaited::Turn(then)) => then((), settings),
            _ => unreachable!("only a command that has yielded is resumed"),
        };
        self.step(next, settings, sender)
    }

    /// Runs a step, and any following steps that need no answer.
    pub fn step(
        &mut self,
        step: StepResult,
        settings: &mut Settings,
        sender: &mut Sender<'_>,
    ) -> Option<Finished> {
        let (requests, then, keeps_values) = match step.unwrap_or_else(Step::Done) {
            Step::Done(Reply::Array(elements)) if settings.held > STEP_BYTES => {
                let first = encode_in_steps(elements, settings.version);
                return self.step(Ok(first), settings, sender);
            }
            Step::Yield(then) => {
                self.awaited = Some(Awaited::Turn(then));
                return None;
            }
            Step::Done(reply) => {
                let reply = self.with_advice(self.with_unknown_outcome(reply), settings);
                return Some(Finished { reply, closes: false });
            }
            Step::Close(reply) => return Some(Finished { reply, closes: true }),
            Step::Ask(request, then) => {
                self.note_request(&request, settings);
                self.awaited = Some(Awaited::One(then));
                (sender.send)(0, request);
                return None;
            }
            Step::AskAll(requests, then) => (requests, then, true),
            Step::Inspect(requests, then) => (requests, then, false),
        };
        if let Some(first) = requests.first() {
            self.note_request(first, settings);
        }
        let reads = requests.first().is_some_and(|first| first.spec().effect == SideEffect::None);
        let (answers, unsent) = (Vec::new(), requests.into_iter().enumerate());
        let many = Many { answers, in_flight: 0, unsent, reads, keeps_values, then };
        self.send_more(Box::new(many), settings, sender)
    }

    /// Handles the answer to the request with this index in the current step.
    pub fn answer(
        &mut self,
        (place, mut answer): (usize, Response),
        settings: &mut Settings,
        sender: &mut Sender<'_>,
    ) -> Option<Finished> {
        let has_failed = self.note_effect(&answer);
        // A refused command may go on as a plain read and a plain write. If that read fails, it
        // does not know that the write would fail too.
        if let (Response::Failure(reason), Some(first)) = (&mut answer, &self.refusal)
            && first.unmet_level() == Some(UnmetLevel::Both)
            && reason.unmet_level() == Some(UnmetLevel::Read)
        {
            *reason = reason.clone().with_unmet_level(UnmetLevel::Both);
        }
        match self.awaited.take() {
            Some(Awaited::Turn(_)) | None => unreachable!("only a request in flight is answered"),
            Some(Awaited::One(then)) => {
                settings.held += plain_value_bytes(&answer);
                let next = then(answer, settings);
                self.step(next, settings, sender)
            }
            Some(Awaited::Many(mut many)) => {
                if !many.keeps_values {
                    drop_values(&mut answer);
                }
                if has_failed {
                    // The reply is an error anyway, and each further request may wait for a
                    // timeout.
                    many.unsent = Vec::new().into_iter().enumerate();
                }
                settings.held += plain_value_bytes(&answer);
                many.answers.push((place, answer));
                many.in_flight -= 1;
                self.send_more(many, settings, sender)
            }
        }
    }

    /// Sends as many requests as the limit allows, or runs the next step if all are answered.
    fn send_more(
        &mut self,
        mut many: Box<Many>,
        settings: &mut Settings,
        sender: &mut Sender<'_>,
    ) -> Option<Finished> {
        let most = if many.reads { sender.reads_max.min(REQUESTS_MAX) } else { REQUESTS_MAX };
        while many.in_flight < most
            && let Some((place, request)) = many.unsent.next()
        {
            many.in_flight += 1;
            (sender.send)(place, request);
        }
        if many.in_flight > 0 {
            self.awaited = Some(Awaited::Many(many));
            return None;
        }
        many.answers.sort_unstable_by_key(|(place, _)| *place);
        let answers = many.answers.into_iter().map(|(_, answer)| answer).collect();
        let next = (many.then)(answers, settings);
        self.step(next, settings, sender)
    }

    /// Records what the advice for the refusal of this request would depend on.
    #[inline]
    fn note_request(&mut self, request: &Request, settings: &Settings) {
        let Some(keyed) = request.keyed().filter(|_| self.refusal.is_none()) else { return };
        let bucket = keyed.key.bucket();
        self.options = keyed.options.with_by_policy(request.takes_policy_options());
        self.other_bucket = (bucket != settings.bucket).then(|| bucket.to_owned());
    }

    /// Records the effect of a request. Returns whether it failed or its outcome is unknown.
    fn note_effect(&mut self, answer: &Response) -> bool {
        let spec = answer.spec();
        self.writes += usize::from(spec.wrote);
        if let Response::Failure(failure) = answer {
            // That is an answer about the key, with which the command may go on.
            if matches!(failure, FailureReason::WrongType { .. } | FailureReason::IsList) {
                return false;
            }
            self.refusal.get_or_insert_with(|| Box::new(failure.clone()));
        }
        spec.outcome != RequestOutcome::Ok
    }

    /// Adds to an error for lack of replicas how to be served by fewer.
    fn with_advice(&self, reply: Reply, settings: &Settings) -> Reply {
        let Some(refusal) = &self.refusal else { return reply };
        let error = match reply {
            // The command has gone on in another way after the refusal, and has met an error of its own.
            Reply::Error(ref error)
                if matches!(reply.error_code(), Some("WRONGTYPE" | "ERR"))
                    && !error.contains("NOREPLICAS") =>
            {
                return reply;
            }
            Reply::Error(ref error) => error,
            Reply::Several(replies) => {
                let advise = |reply: Reply| match reply.error_code() {
                    Some("NOREPLICAS") => self.with_advice(reply, settings),
                    _ => reply,
                };
                return Reply::Several(replies.into_iter().map(advise).collect());
            }
            _ => return reply,
        };
        let bucket = self.other_bucket.as_ref().unwrap_or(&settings.bucket);
        if self.options.available || self.options.by_policy && settings.policy_of(bucket).available
        {
            return reply;
        }
        let one_request = "send RD.LEVEL AVAILABLE yes on this connection";
        match refusal.availability_advice(bucket, one_request) {
            Some(advice) => Reply::Error(format!("{error}; {advice}")),
            None => reply,
        }
    }

    /// Turns an error into `UNKNOWN` if another request of the command has written something. A
    /// failure says that nothing was written, which is true only of its own request.
    fn with_unknown_outcome(&self, reply: Reply) -> Reply {
        match (&reply, &self.refusal) {
            (Reply::Error(_), Some(refusal)) if self.writes > 0 => Reply::Error(format!(
                "UNKNOWN the command was done only in part: up to {} of its writes took effect, and \
                 another was refused: {}; {}; then repeat the command",
                self.writes,
                refusal.problem(),
                refusal.remedy()
            )),
            _ => reply,
        }
    }
}

/// The bytes of the values in the answer to a read.
pub fn value_bytes(answer: &Response) -> usize {
    if let Response::Results(answer) = answer {
        return answer.results.iter().map(CommandResult::size).sum();
    }
    plain_value_bytes(answer)
}

fn plain_value_bytes(answer: &Response) -> usize {
    let Response::GetReply(got) = answer else { return 0 };
    got.values.iter().map(|(_, value)| value.bytes.len()).sum()
}

fn drop_values(answer: &mut Response) {
    let Response::GetReply(got) = answer else { return };
    got.values.iter_mut().for_each(|(_, value)| value.bytes = Bytes::new());
    // Copy the context, because it may share the frame that brought the values and would keep it in
    // memory.
    got.context = Bytes::copy_from_slice(&got.context);
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::literal;

    use super::*;

    #[test]
    fn only_an_error_that_comes_from_a_refusal_gets_advice_on_outages() {
        let refusal = literal::TooFewAnswers { answered: 1, needed: 2, catching_up: 0 }.build();
        let running = Running { refusal: Some(Box::new(refusal)), ..Running::default() };
        let has_advice = |error: &str| {
            let reply = Reply::Error(error.to_owned());
            running.with_advice(reply.clone(), &Settings::new(1, 1)) != reply
        };
        let errors = ["NOREPLICAS too few", "WRONGTYPE a hash", "ERR invalid expire time"];
        assert_eq!(errors.map(has_advice), [true, false, false]);
    }
}
