//! Runs commands on the local copy of one key, as a single Redis would.
//!
//! Each change is minted, applied to the store and added to the batch at once, so later commands
//! see it. Values are read synchronously, from the page cache (`cold_values`). Work that would hold up other keys for long stops after a
//! bounded number of steps, and goes on from its [`Progress`] when it is called again.
//!
//! The commands of a serial request run on a scratch copy instead (`scratch`), and all at once. In a serial
//! bucket they may go from one key to another (`several_keys`).
//!
//! Invariant: a command that fails has written nothing. Not here: bringing the copy up to date
//! before, and replicating the batch afterwards (`commands`).

mod cells;
mod cold_values;
mod counters;
mod events;
mod exclusive;
mod expiry;
mod field_order;
mod history;
mod intents;
mod keys;
mod lease;
mod list;
mod members;
mod reply_size;
mod sample;
mod scratch;
mod script;
mod serial_expiry;
mod several_keys;
mod snapshot;
mod sorted;
mod state;
mod transaction;

use std::collections::BTreeSet;

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::{DataType, KeptTtl};
use ringdove_protocol::wire::{
    Command, CommandError, CommandResult, Commands, Notification, ScriptBudget, ScriptFailure,
};

use crate::shard::core::Core;
use cold_values::{Done, Restart};

/// The most members in each further step of a pass over a whole collection. The first step is
/// larger, so that most keys are deleted at once. The others follow each other closely, and a
/// request for another key waits for several of them.
const LATER_STEP_MAX: usize = 128;

/// The deadline of a collection that is ended (`serial_expiry`), in milliseconds since 1970.
const ENDED_AT: u64 = 1;

/// Why a command has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// The steps or the batch are used up. The command goes on later.
    Pause,
    /// A value is being read from the disk. The commands begin again when the gate opens.
    Cold,
    /// The command is not possible. That is its result.
    Error(CommandError),
    /// The value with this dot cannot be read from the disk.
    Unreadable(Dot),
    /// The commands are a transaction that would not fit into one batch. None has run.
    TooLarge,
    /// The results would have about this many bytes, for which the client has no room. No command has run.
    ReplyNeedsRoom(u32),
    /// The order of a sorted set would not fit into the node's memory.
    OrderTooLarge,
    /// A script of a serial request was abandoned.
    Script(ScriptFailure),
    /// The command adds to the key [`Draft::undeleted`], whose old members must be deleted first.
    Undeleted,
    /// A transaction across slots has locked the key's slot. Nothing has run.
    Locked,
}

impl From<CommandError> for Stop {
    fn from(error: CommandError) -> Self {
        Stop::Error(error)
    }
}

/// How far a command has got.
#[derive(Debug, Clone, Default)]
pub(super) struct Progress {
    /// The subkey at which a pass over the key goes on.
    cursor: Option<Key>,
    /// How many of the command's members are done.
    done: usize,
    /// How many members were added or removed so far.
    count: u64,
    /// How many members have got another score so far.
    rescored: u64,
    /// How many subtotals were found so far with the increments that a snapshot has read.
    intact_subtotals: usize,
    /// The result, and the key's deadline, as they were before the command began to write.
    before: Option<(CommandResult, Option<u64>)>,
    /// The ranks of a range that is being removed, as they were when the command began.
    span: Option<std::ops::Range<usize>>,
    /// The clock at the command's first pause. A delete spares what has been written since.
    seen: Option<DotSet>,
    /// The source of the TTL that the command keeps.
    kept: Option<KeptTtl>,
    /// Whether the value that the command writes is a lease.
    is_lease: bool,
    /// The state of a command on the key's history.
    history: Option<Box<history::Progress>>,
    /// What the events of a command that has written and paused depend on.
    begun: Option<events::Begun>,
}

/// The deltas that commands have made, which are replicated together.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) deltas: Vec<(Key, Delta<Value>)>,
    /// An upper bound of their bytes in a frame.
    bytes: u64,
    /// What the deltas have changed, if they are not applied to the store.
    scratch: Option<Box<scratch::Scratch>>,
    /// The fencing number of a decision, until a lease has been given it.
    pub(super) fence: Option<u64>,
    /// The key that [`Stop::Undeleted`] is about.
    pub(super) undeleted: Option<Key>,
    /// The keyspace notifications of the deltas, each with the number of deltas before it.
    notifications: Vec<(usize, Notification)>,
}

impl Draft {
    /// Takes the notifications of the commands that have run since the last call.
    #[inline]
    pub(super) fn take_notifications(&mut self) -> impl Iterator<Item = Notification> + use<> {
        std::mem::take(&mut self.notifications).into_iter().map(|(_, it)| it)
    }

    /// Whether the deltas change only a plain value, so that a replica needs no earlier write for them.
    ///
    /// Like a plain write, such a change says in its context what it depends on. So a replica that is
    /// full and behind can still acknowledge a delete. That context does not cover subkeys, whose
    /// removal only this node may have so far.
    pub(super) fn is_plain(&self, core: &Core, token: Token, key: &Key) -> bool {
        core.store.collection(token, key).is_none()
            && self.deltas.iter().all(|(key, _)| !key.is_subkey() || key.is_history())
    }

    /// An empty draft of a decision by `actor`, in a slot with this clock.
    pub(super) fn on_scratch(actor: Actor, clock: DotSet) -> Self {
        Draft { scratch: Some(Box::new(scratch::Scratch::new(actor, clock))), ..Draft::default() }
    }

    /// An upper bound of the batch's bytes in a frame.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// What a read hides as expired, because it may not delete it.
#[derive(Debug, Default)]
struct Hidden {
    dots: BTreeSet<Dot>,
    /// What is left of the subkeys; `None` if nothing of them is hidden.
    rest: Option<Visible>,
}

/// The members and increments that have not expired.
#[derive(Debug, Default)]
struct Visible {
    members: [u64; DataType::ALL.len()],
    /// When the last of them expires, if there are any.
    deadline: Option<Option<u64>>,
}

/// The commands of one request, at work on the local copy.
pub(super) struct Execution<'a> {
    core: &'a mut Core,
    key: &'a Key,
    token: Token,
    /// The token under which the request waits for the disk. It is that of its group.
    gate_token: Token,
    request: &'a Commands,
    /// The time by which expiry is judged, in milliseconds since 1970.
    now_ms: u64,
    draft: &'a mut Draft,
    /// The stamp of the versions that the writes get, if the key's bucket keeps history.
    version_stamp: Option<u64>,
    /// The name under which it writes: the client's, except in [`Execution::as_expiry`].
    writer: &'a str,
    /// How many more members may be visited before a pause.
    steps: usize,
    /// How many steps there were at first.
    steps_given: usize,
    /// The bytes of the results in the answer so far.
    answer_bytes: usize,
    hidden: Hidden,
    /// A clock that all replicas have on their disks: see `counters`.
    stable: Option<&'a DotSet>,
    /// Whether a counter could be made smaller with a newer `stable`.
    wants_stable: bool,
    /// Whether a serial request has paused in work that its next attempt continues: the order of a
    /// sorted set, or the past of a key.
    keeps_progress: bool,
    /// The earliest deadline that a serial request has extended.
    extended: Option<u64>,
    /// What the request's scripts may still use.
    script_budget: ScriptBudget,
    /// Whether a read of a whole collection may take more steps, so that it sees one state.
    reads_at_once: bool,
    restart: Restart,
    done: Done,
}

impl<'a> Execution<'a> {
    pub(super) fn new(
        core: &'a mut Core,
        (token, key): (Token, &'a Key),
        request: &'a Commands,
        (now_ms, stable): (u64, Option<&'a DotSet>),
        draft: &'a mut Draft,
    ) -> Self {
        core.store.load(token, key.as_bytes());
        let (steps, hidden) = (core.config.members_per_step, Hidden::default());
        let (answer_bytes, wants_stable) = (0, false);
        Execution {
            restart: Restart::Before(draft.deltas.len()),
            done: Done::default(),
            version_stamp: core.retention(key.as_bytes()).map(|_| core.stamp()),
            writer: &request.writer,
            core,
            key,
            token,
            gate_token: token,
            request,
            now_ms,
            draft,
            steps,
            steps_given: steps,
            answer_bytes,
            hidden,
            stable,
            wants_stable,
            keeps_progress: false,
            reads_at_once: false,
            extended: None,
            script_budget: ScriptBudget::FULL,
        }
    }

    /// Lets the request wait for the disk under the token of another key.
    pub(super) fn waiting_at(self, gate_token: Token) -> Self {
        Execution { gate_token, ..self }
    }

    /// Lets a collection be read in one step if it can be written in one.
    pub(super) fn reading_at_once(self) -> Self {
        Execution { reads_at_once: true, ..self }
    }

    /// How many steps were taken.
    pub(super) fn steps_taken(&self) -> usize {
        self.steps_given - self.steps
    }

    /// Whether a counter could be made smaller if a newer clock were known to be on all replicas.
    pub(super) fn wants_stable(&self) -> bool {
        self.wants_stable
    }

    /// The earliest deadline that a serial request has extended.
    pub(super) fn extended_deadline(&self) -> Option<u64> {
        self.extended
    }

    /// Runs the commands that have no result yet. It ends early, without an error, when the answer
    /// is full or a result is incomplete. The client then sends the rest again.
    pub(super) fn run(
        &mut self,
        results: &mut Vec<CommandResult>,
        progress: &mut Progress,
    ) -> Result<(), Stop> {
        self.done = Done { commands: results.len(), members: progress.done };
        self.check_named_values()?;
        self.restart = Restart::Before(self.draft.deltas.len());
        let history = progress.history.take();
        let before = progress.clone();
        progress.history = history;
        let ended = self.run_rest(results, progress);
        // Results that are read together must be of one moment. Those of the past always are.
        if ended == Err(Stop::Cold) && progress.history.is_none() {
            results.truncate(self.done.commands);
            *progress = before;
        }
        ended
    }

    fn run_rest(
        &mut self,
        results: &mut Vec<CommandResult>,
        progress: &mut Progress,
    ) -> Result<(), Stop> {
        self.answer_bytes = results.iter().map(|it| self.size_in_answer(it)).sum();
        let has_begun = !results.is_empty() || progress.seen.is_some();
        let is_atomic = !has_begun
            && (self.request.is_transaction || self.is_large_write())
            && self.prepare_transaction()?;
        for command in &self.request.commands[results.len()..] {
            if is_atomic || self.reads_at_once && self.is_large_read(command) {
                self.give_steps_for(command);
            }
            if !results.is_empty() && !self.has_room_for_answer_of(command) {
                break;
            }
            let result = match self.run_one(command, progress) {
                Ok(result) => result,
                Err(Stop::Error(error)) => CommandResult::Error(error),
                Err(stop) => {
                    progress.seen.get_or_insert_with(|| self.clock().clone());
                    return Err(stop);
                }
            };
            *progress = Progress::default();
            // A later command must not change what the rest of this result is read from.
            let is_incomplete = command.rest(&result).is_some();
            self.answer_bytes += self.size_in_answer(&result);
            results.push(result);
            if is_incomplete {
                break;
            }
        }
        Ok(())
    }

    /// What a result counts toward the size of the answer.
    fn size_in_answer(&self, result: &CommandResult) -> usize {
        match self.request.is_transaction {
            true => result.size_in_transaction(),
            false => result.size(),
        }
    }

    fn has_room_for_answer_of(&self, command: &Command) -> bool {
        // These results are a few bytes, and must not separate the writes of a transaction.
        if matches!(
            command,
            Command::Increment { .. } | Command::Put { .. } | Command::Remove { .. }
        ) {
            return self.answer_bytes as u64 <= self.core.config.frame_values_max;
        }
        let returns_string = matches!(
            command,
            Command::Get { .. }
                | Command::Read { bytes: true }
                | Command::Set { get: true, .. }
                | Command::SetIf { get: true, .. }
                | Command::Snapshot { data_type: DataType::String, .. }
        );
        let plain = returns_string.then(|| self.entry(self.key));
        let largest = plain.iter().flat_map(|it| it.values()).map(|(_, pointer)| pointer.len).max();
        self.answer_has_room(largest.unwrap_or(0) as usize)
    }

    /// Whether the answer can take this many more bytes. The first result always fits.
    fn answer_has_room(&self, bytes: usize) -> bool {
        self.answer_bytes == 0
            || (self.answer_bytes + bytes) as u64 <= self.core.config.frame_values_max / 2
    }

    #[inline]
    fn run_one(
        &mut self,
        command: &Command,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        if self.core.notifications.are_on && command.writes() && !self.request.omits_events {
            return self.run_with_events(command, progress);
        }
        self.dispatch(command, progress)
    }

    fn dispatch(
        &mut self,
        command: &Command,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        match *command {
            Command::Describe => Ok(CommandResult::Description(self.describe()?)),
            Command::Delete => self.delete(progress),
            Command::Snapshot { data_type, cursor } => self.snapshot(data_type, cursor),
            Command::DeleteSeen { ref receipt } => self.delete_seen(receipt, progress),
            Command::Expire { expiry, conditions } => self.expire(expiry, conditions, progress),
            Command::Get { expiry } => self.get(expiry, progress),
            Command::Set { ref value, expiry, get } => self.set(value, expiry, get, progress),
            Command::Increment { data_type, ref member, by, conditions } => {
                self.increment(data_type, member, by, conditions)
            }
            Command::Put { data_type, ref members, conditions, beside } => {
                // In a serial bucket, two types would make a list.
                if progress.done == 0 && (!beside || self.key.is_serial()) {
                    self.check_type(data_type)?;
                }
                self.put(data_type, members, conditions, progress)
            }
            Command::Remove { data_type, ref members } => self.remove(data_type, members, progress),
            Command::Lookup { data_type, ref members, contents } => {
                self.lookup(data_type, members, contents)
            }
            Command::Count { data_type } => self
                .check_type(data_type)
                .map(|()| CommandResult::Count(self.member_count(data_type))),
            Command::Scan { data_type, cursor, limit, contents } => {
                self.scan(data_type, cursor, limit, contents)
            }
            Command::Fields { limit, contents } => self.fields(limit, contents),
            Command::Append { ref value } => self.append(value),
            Command::Sample { data_type, count, distinct, contents } => {
                self.sample(data_type, count, distinct, contents)
            }
            Command::Rank { ref member, reverse } => self.rank(member, reverse),
            Command::Range { ref range, reverse, ref after, skip, limit } => {
                self.range(range, reverse, after.as_ref(), skip, limit)
            }
            Command::CountRange { ref range } => {
                self.with_order(|order| CommandResult::Count(order.span(range, false).len() as u64))
            }
            Command::RemoveRange { ref range } => self.remove_range(range, progress),
            Command::SetIf { ref condition, ref value, expiry, get } => {
                self.set_if(condition, (value, expiry, get), progress)
            }
            Command::DeleteIf { ref condition } => self.delete_if(condition, progress),
            Command::PutIfAbsent { ref field, ref value } => {
                self.put_if_absent(field, value, progress)
            }
            Command::Pop { data_type, count, reverse } => self.pop(data_type, count, reverse),
            Command::Eval { ref script, ref keys } => self.script(script, keys),
            // The caller changes the key, and takes the steps of a commit.
            Command::UseKey(_) | Command::Commit(_) => Ok(CommandResult::Count(0)),
            Command::Check { ref condition } => Ok(match self.is_met(condition)? {
                true => CommandResult::Count(1),
                false => CommandResult::Unmet(None),
            }),
            Command::Rename { ref to, replaces } => self.rename(to, replaces),
            Command::SetAllIfAbsent { ref pairs } => self.set_all_if_absent(pairs),
            Command::List(ref command) => self.list(command),
            Command::PopFirst { ref sources, end, count, skips_others } => {
                self.pop_first(sources, (end, count), skips_others)
            }
            Command::Read { bytes } => Ok(CommandResult::State(Box::new(self.key_state(bytes)?))),
            Command::Lease(ref command) => self.lease(command),
            Command::History(ref command) => self.history(command, &mut progress.history),
            Command::Version => self.watched_version().map(CommandResult::Version),
            Command::Require { version } => Ok(match self.watched_version()? == version {
                true => CommandResult::Version(version),
                false => CommandResult::Unmet(None),
            }),
            Command::Explain { data_type, ref member } => {
                self.check_type(data_type)?;
                let cell = self.cell(data_type, member)?;
                Ok(CommandResult::Contributions(cell.contributions(self.core.store.retired())))
            }
        }
    }

    /// Gives up the steps beyond [`LATER_STEP_MAX`], because a pass goes on after a pause.
    fn shorten_step(&mut self) {
        let surplus = self.steps.saturating_sub(LATER_STEP_MAX);
        (self.steps, self.steps_given) = (self.steps - surplus, self.steps_given - surplus);
    }

    /// Takes one step that may write this many bytes, or pauses.
    fn step(&mut self, bytes: usize) -> Result<(), Stop> {
        let is_full = self.draft.bytes + bytes as u64 > self.core.config.frame_values_max;
        if self.steps == 0 || is_full && !self.draft.deltas.is_empty() {
            return Err(Stop::Pause);
        }
        self.steps -= 1;
        Ok(())
    }
}
