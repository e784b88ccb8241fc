//! Runs several commands so that those for one key travel together: the commands of a transaction,
//! or pipelined commands that wait for the same key.
//!
//! The commands are grouped by key, in the order in which the keys first appear. Each such *part*
//! starts when the one before is acknowledged. A command that has no plan, such as `SCAN`, runs in
//! its place between the commands before and after it. In a transaction, one that depends on no key,
//! such as `PING` or `PUBLISH`, runs last, so that it does not separate the others.
//!
//! In a serial bucket all keys are in one part, which is one serial operation.
//!
//! Invariant: nothing is sent after a part has failed, and each command's reply says whether it was
//! done. Between two parts nothing is isolated or rolled back.

use std::collections::{BTreeMap, VecDeque};

use foldhash::HashMap;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::Command;

use super::call::{Call, Combine, PlanResult};
use super::run::CallSequence;
use crate::multi::is_among;
use crate::parse::Arguments;
use crate::reply::Reply;
use crate::step::{STEP_BYTES, Settings, Step, StepResult, and_then, use_serial_bucket};

/// The commands that neither depend on the others of a transaction nor affect them.
const INDEPENDENT: [&str; 5] = ["PING", "ECHO", "TIME", "UNWATCH", "PUBLISH"];

/// How a batch finds out about its commands. The table of commands provides it.
#[derive(Clone, Copy)]
pub struct Handlers {
    /// Translates a command, if it has a plan.
    pub plan: fn(&Settings, &Arguments) -> Option<PlanResult>,
    /// Whether it has one.
    pub has_plan: fn(&Settings, &Arguments) -> bool,
    /// Starts a command on its own.
    pub begin: fn(&mut Settings, &Arguments) -> StepResult,
    /// Whether a command may compile a script, which can take a whole turn.
    pub compiles: fn(&Arguments) -> bool,
    /// Whether a command may write.
    pub writes: fn(&Arguments) -> bool,
    /// Whether a command reads or writes any key.
    pub has_keys: fn(&Arguments) -> bool,
}

/// The commands of a batch, and their replies so far.
pub struct Batch {
    handlers: Handlers,
    is_transaction: bool,
    waiting: VecDeque<Arguments>,
    /// The commands that are translated and have no reply yet.
    planned: Vec<Result<Planned, Reply>>,
    parts: VecDeque<Part>,
    /// While the translation is interrupted, the index of each key in `parts`.
    translating: Option<HashMap<Key, usize>>,
    replies: Vec<Reply>,
    /// Where the client has put each of the commands that were moved to the end.
    moved: Vec<usize>,
    /// For each message that a script has published, the index of that script's reply.
    script_messages: Vec<usize>,
    /// The error that has ended the batch.
    failure: Option<Reply>,
    wrote: bool,
    /// Whether the commands are known to need only one serial operation.
    is_checked: bool,
    /// The commands of a pipeline in a serial bucket, in case their shared request is refused.
    shared: Vec<Arguments>,
    /// Whether it was, so that each command has its own request.
    is_one_by_one: bool,
}

struct Planned {
    combine: Combine,
    /// Whether the command writes, and may do so for only some of its keys.
    is_divisible: bool,
    /// The reply of each call that has one.
    replies: Vec<Option<Reply>>,
}

/// Where a call belongs.
#[derive(Debug, Clone, Copy)]
struct CallPlace {
    /// The index of its command in `planned`.
    command: usize,
    /// Its index among that command's calls.
    call: usize,
}

#[derive(Default)]
struct Part {
    calls: Vec<Call>,
    /// Where each call belongs.
    places: Vec<CallPlace>,
}

impl Batch {
    /// The commands of a transaction, which get one reply, or of a pipeline, which get one each.
    pub fn new(commands: Vec<Arguments>, handlers: Handlers, is_transaction: bool) -> Self {
        let is_moved = |it: &Arguments| is_transaction && is_among(&INDEPENDENT, &it[0]);
        let moved = Vec::from_iter((0..commands.len()).filter(|at| is_moved(&commands[*at])));
        let mut waiting = commands;
        if !moved.is_empty() {
            waiting.sort_by_cached_key(is_moved);
        }
        Batch {
            handlers,
            is_transaction,
            waiting: waiting.into(),
            moved,
            script_messages: Vec::new(),
            planned: Vec::new(),
            parts: VecDeque::new(),
            translating: None,
            replies: Vec::new(),
            failure: None,
            wrote: false,
            is_checked: false,
            shared: Vec::new(),
            is_one_by_one: false,
        }
    }

    /// Starts the commands of a pipeline, all of which have a plan.
    pub fn start_pipeline(
        commands: Vec<Arguments>,
        handlers: Handlers,
        settings: &mut Settings,
    ) -> StepResult {
        let shared = if settings.is_serial() { commands.clone() } else { Vec::new() };
        Batch { shared, ..Batch::new(commands, handlers, false) }.advance(settings)
    }

    /// Refuses a transaction in a serial bucket whose commands on keys would not be one operation.
    fn check_whole(&mut self, settings: &Settings) -> Result<(), Reply> {
        if !self.is_transaction
            || !settings.is_serial()
            || std::mem::replace(&mut self.is_checked, true)
        {
            return Ok(());
        }
        let has_plan = |it: &&Arguments| (self.handlers.has_plan)(settings, it);
        let mut rest = self.waiting.iter().skip_while(|it| !has_plan(it)).skip_while(has_plan);
        match rest.next().filter(|_| rest.any(|it| has_plan(&it))) {
            Some(between) => Err(Reply::error(format!(
                "{:.32} cannot be a part of an atomic transaction; send it before or after the commands on keys",
                String::from_utf8_lossy(&between[0]).to_ascii_uppercase()
            ))),
            None => Ok(()),
        }
    }

    /// Goes on until a request has to be sent, the step is full, or all replies are there.
    pub fn advance(mut self, settings: &mut Settings) -> StepResult {
        let yield_at = settings.held + STEP_BYTES;
        while self.failure.is_none() {
            if settings.held >= yield_at {
                return self.advance_later();
            }
            if self.translating.is_none()
                && let Some(Part { calls, places }) = self.parts.pop_front()
            {
                let of = if self.is_transaction {
                    CallSequence::of_transaction
                } else {
                    CallSequence::of
                };
                return of(calls).then(settings, move |sequence, settings| {
                    // The refusal may be about one of the commands, and must not hit the others.
                    let code = sequence.failure.as_ref().and_then(|(error, _)| error.error_code());
                    let is_refused = matches!(code, Some("ERR" | "NOPERM" | "OOM"));
                    if is_refused && self.shared.len() > 1 {
                        let again = Batch::new(self.shared, self.handlers, false);
                        return Batch { is_one_by_one: true, ..again }.advance(settings);
                    }
                    self.end_part(sequence, &places, settings);
                    self.failure.take_if(|_| is_refused && self.is_one_by_one);
                    self.advance(settings)
                });
            }
            if self.translating.is_none() {
                self.collect_replies();
            }
            if let Err(error) = self.check_whole(settings) {
                self.failure = Some(error);
                break;
            }
            self.plan(settings);
            if self.translating.is_some() {
                return self.advance_later();
            }
            if !self.planned.is_empty() {
                continue;
            }
            let Some(arguments) = self.waiting.pop_front() else { break };
            let writes = (self.handlers.writes)(&arguments);
            let held_before = settings.held;
            let published_before = settings.channels.published.len();
            match (self.handlers.begin)(settings, &arguments) {
                // This is not left to `and_then`, whose recursion would grow with the batch.
                Ok(Step::Done(reply)) | Err(reply) => {
                    settings.held += reply.size();
                    self.replies.push(reply);
                    if settings.channels.published.len() > published_before {
                        self.put_message_in_order(settings);
                    }
                    if (self.handlers.compiles)(&arguments) {
                        return self.advance_later();
                    }
                }
                step => {
                    return and_then(step, settings, move |reply, settings| {
                        settings.held = held_before + reply.size();
                        self.end_command(reply, writes);
                        self.advance(settings)
                    });
                }
            }
        }
        self.finish()
    }

    fn advance_later(self) -> StepResult {
        Ok(Step::Yield(Box::new(|(), settings| self.advance(settings))))
    }

    /// Like [`Batch::advance`] for a transaction that runs only if some keys have these versions. The
    /// check and the commands are one serial operation, so they must all be for one key, or for one
    /// serial bucket.
    pub fn advance_if(
        mut self,
        watched: BTreeMap<Key, u64>,
        settings: &mut Settings,
    ) -> StepResult {
        self.plan(settings);
        if self.translating.is_some() {
            return Ok(Step::Yield(Box::new(move |(), settings| {
                self.advance_if(watched, settings)
            })));
        }
        let Part { calls, places } = self.parts.pop_front().unwrap_or_default();
        let first = watched.keys().next().expect("WATCH names a key");
        let goes_along =
            |key: &Key| key == first || first.is_serial() && key.bucket() == first.bucket();
        if !self.parts.is_empty()
            || !calls.iter().all(|call| goes_along(&call.key))
            || self.waiting.iter().any(self.handlers.has_keys)
        {
            return Err(Reply::error(match first.is_serial() {
                true => {
                    "after WATCH, a transaction may have only commands that name keys of the same \
                         database, and none for all keys such as DBSIZE; nothing was done"
                        .to_owned()
                }
                false => format!(
                    "after WATCH, a transaction may have only commands for the watched key, followed by \
                     commands without keys; nothing was done; keep what must change together in one hash, \
                     or {}",
                    use_serial_bucket(settings)
                ),
            }));
        }
        let required = watched.len();
        let require = |(key, version)| Call::standard(key, Command::Require { version });
        let calls = watched.into_iter().map(require).chain(calls).collect();
        CallSequence::of_transaction(calls).then(settings, move |mut sequence, settings| {
            if let Some((reply, _)) = sequence.failure.take_if(|_| sequence.done.len() < required) {
                return Ok(Step::Done(reply));
            }
            sequence.done.drain(..required);
            self.end_part(sequence, &places, settings);
            self.advance(settings)
        })
    }

    /// Translates the next commands, up to one that has no plan. It is interrupted after a script.
    fn plan(&mut self, settings: &Settings) {
        let mut parts = self.translating.take().unwrap_or_default();
        while let Some(plan) =
            self.waiting.front().and_then(|it| (self.handlers.plan)(settings, it))
        {
            let compiles = self.waiting.pop_front().is_some_and(|it| (self.handlers.compiles)(&it));
            let command = self.planned.len();
            self.planned.push(plan.map(|plan| {
                let is_divisible =
                    !settings.is_serial() && plan.calls.iter().any(|call| call.command.writes());
                let replies = vec![None; plan.calls.len()];
                for (place, call) in plan.calls.into_iter().enumerate() {
                    let part = if settings.is_serial() { Key::FIRST } else { call.key.clone() };
                    let at = *parts.entry(part).or_insert_with(|| {
                        self.parts.push_back(Part::default());
                        self.parts.len() - 1
                    });
                    self.parts[at].calls.push(call);
                    self.parts[at].places.push(CallPlace { command, call: place });
                }
                Planned { combine: plan.combine, is_divisible, replies }
            }));
            if compiles {
                self.translating = Some(parts);
                return;
            }
            if self.is_one_by_one {
                return;
            }
        }
    }

    fn end_part(&mut self, sequence: CallSequence, places: &[CallPlace], settings: &mut Settings) {
        for (call, CallPlace { command, .. }) in sequence.done.iter().zip(places) {
            let index = self.replies.len() + command;
            self.script_messages.extend(std::iter::repeat_n(index, call.messages));
        }
        let done = sequence.done.into_iter().map(|call| {
            settings.held = settings.held.saturating_sub(call.held);
            let reply = call.into_reply(settings);
            settings.held += reply.size();
            reply
        });
        let failed = sequence.failure.iter().flat_map(|(error, calls)| vec![error.clone(); *calls]);
        for (reply, CallPlace { command, call }) in done.chain(failed).zip(places) {
            if let Ok(planned) = &mut self.planned[*command] {
                planned.replies[*call] = Some(reply);
            }
        }
        self.wrote |= sequence.wrote;
        self.failure = sequence.failure.map(|(error, _)| error);
    }

    fn end_command(&mut self, reply: Reply, writes: bool) {
        match reply.error_code() {
            None => self.wrote |= writes,
            Some("ERR" | "WRONGTYPE") => {}
            Some(code) => {
                self.wrote |= code == "UNKNOWN";
                self.failure = Some(reply.clone());
            }
        }
        self.replies.push(reply);
    }

    fn collect_replies(&mut self) {
        let replies =
            self.planned.drain(..).map(|it| it.map_or_else(|error| error, Planned::reply));
        self.replies.extend(replies);
    }

    /// Puts the message of the moved command that has just run before those of the later scripts.
    fn put_message_in_order(&self, settings: &mut Settings) {
        let Some(at) = self.moved.len().checked_sub(self.waiting.len() + 1) else { return };
        let earlier_commands = self.moved[at] - at;
        let earlier = self.script_messages.partition_point(|it| *it < earlier_commands);
        let published = &mut settings.channels.published;
        let first = published.len() - 1 - (self.script_messages.len() - earlier);
        published[first..].rotate_right(1);
    }

    /// Puts the replies of the moved commands where the client expects them.
    fn put_replies_in_order(&mut self) {
        if self.moved.is_empty() {
            return;
        }
        let count = self.replies.len();
        let mut moved = self.replies.split_off(count - self.moved.len()).into_iter();
        let mut others = std::mem::take(&mut self.replies).into_iter();
        let next =
            |at| if self.moved.binary_search(&at).is_ok() { moved.next() } else { others.next() };
        self.replies = (0..count).filter_map(next).collect();
    }

    fn finish(mut self) -> StepResult {
        if let Some(error) = self.failure.take().filter(|_| self.is_transaction && !self.wrote) {
            return Err(error);
        }
        self.collect_replies();
        self.replies.extend(self.waiting.iter().map(|_| not_run()));
        self.put_replies_in_order();
        // A single reply is passed on as it is, so that a long one is encoded in steps.
        if !self.is_transaction && self.replies.len() == 1 {
            return Ok(Step::Done(self.replies.swap_remove(0)));
        }
        let join = if self.is_transaction { Reply::Array } else { Reply::Several };
        Ok(Step::Done(join(self.replies)))
    }
}

impl Planned {
    fn reply(self) -> Reply {
        let replies = Vec::from_iter(self.replies.into_iter().map(|it| it.unwrap_or_else(not_run)));
        let codes = || replies.iter().map(Reply::error_code);
        let may_have_written = codes().any(|code| matches!(code, None | Some("UNKNOWN")));
        if self.is_divisible
            && replies.len() > 1
            && may_have_written
            && codes().any(|code| code.is_some())
        {
            return Reply::Error(
                "UNKNOWN the command may have been done for only some of its keys".to_owned(),
            );
        }
        self.combine.apply(replies)
    }
}

fn not_run() -> Reply {
    Reply::error("not run, because a command before it could not be confirmed")
}
