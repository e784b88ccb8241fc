//! One connection's commands in flight, and their replies in order.
//!
//! Pipelined commands overlap unless they share a key (`locks`). A command that lists keys, names
//! very many, or changes the connection's settings runs alone: it waits for the commands before it,
//! and those after it wait for it.
//!
//! Invariant: each command has one reply, replies leave in the order of the commands, and they are
//! what they would be if each command had waited for the one before. Not here: the steps of one
//! command (`running`).

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::keys::supersedes;
use super::locks::Locks;
use super::login::Login;
use super::multi::MultiBlock;
use super::node_stats::NodeStats;
use super::parse::{Arguments, ProtocolError, first_argument};
use super::reply::Reply;
use super::running::{Finished, Running, Sender, value_bytes};
use super::step::Settings;
use super::table::{Footprint, begin};
use crate::key::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::ring::{Feature, Token, View};
use crate::wire::Message;

/// A request's number is its command's number and, in these low bits, its place within the command.
const REQUEST_INDEX_BITS: u32 = 24;
/// The session takes no more commands while the unfinished ones name so many keys, ...
const KEYS_MAX: usize = 256;
/// ... or have arguments of so many bytes, ...
const ARGUMENT_BYTES_MAX: usize = 16 << 20;
/// ... or so many replies have not left, ...
const COMMANDS_MAX: usize = 1_024;
/// ... or the answers to its reads may have so many bytes.
const EXPECTED_BYTES_MAX: usize = 64 << 20;
/// The least that is expected of an answer, because large values may follow small ones.
const ANSWER_BYTES_MIN: usize = 1 << 20;
/// The room for commands that an idle session keeps.
const COMMANDS_KEPT: usize = 64;

/// One connection's state.
pub struct Session {
    settings: Settings,
    group: MultiBlock,
    locks: Locks,
    /// The commands whose reply has not left, the oldest first.
    commands: VecDeque<Command>,
    /// The number of the oldest one.
    first: u64,
    /// The commands that have got their last key and begin next.
    ready: VecDeque<u64>,
    /// The sum over `commands`.
    load: Load,
    /// The bytes that the answer to a read may have, judged by the latest ones.
    answer_bytes: usize,
    /// The bytes that it probably has.
    likely_bytes: usize,
    /// Whether the only command runs alone.
    alone: bool,
    /// Whether a command asked to close the connection.
    closing: bool,
}

/// A command whose reply has not left.
struct Command {
    stage: Stage,
    /// The keys that it has, or waits for.
    keys: Vec<Token>,
    /// How many commands get its reply: itself, and the writes that it superseded.
    replies: usize,
    load: Load,
}

enum Stage {
    /// It waits for so many of its keys.
    Queued(Arguments, usize),
    Running(Running),
    /// Its encoded reply waits for those before it.
    Done(Vec<u8>),
}

/// What commands take of the connection's limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Load {
    /// The keys that they name.
    keys: usize,
    /// The bytes of their arguments.
    argument_bytes: usize,
    /// Their reads that are not answered yet.
    reads: usize,
    /// Their bytes that only the session holds: queued arguments, values read, and replies.
    held: usize,
}

impl Load {
    /// Changes one command's part of this sum.
    fn change(&mut self, part: &mut Load, new: Load) {
        self.keys = self.keys - part.keys + new.keys;
        self.argument_bytes = self.argument_bytes - part.argument_bytes + new.argument_bytes;
        self.reads = self.reads - part.reads + new.reads;
        self.held = self.held - part.held + new.held;
        *part = new;
    }
}

/// A request for the cluster; its answer is for [`Session::answer`], with the same number.
pub type Request = (u64, Message);

impl Session {
    /// A new connection.
    pub fn new(settings: Settings) -> Self {
        Session {
            settings,
            group: MultiBlock::default(),
            locks: Locks::default(),
            commands: VecDeque::new(),
            first: 0,
            ready: VecDeque::new(),
            load: Load::default(),
            answer_bytes: VALUE_BYTES_MAX,
            likely_bytes: ANSWER_BYTES_MIN,
            alone: false,
            closing: false,
        }
    }

    /// The client has logged in or out, or was refused.
    pub fn set_login(&mut self, login: Login) {
        self.settings.login = login;
    }

    /// The node's view now, which says how TTLs are changed.
    #[inline]
    pub fn set_view(&mut self, view: Option<&View>) {
        let known = &mut self.settings.switched_ring;
        // Called for each command, and the ring's reference count is shared between threads.
        if known.as_ref().map(|(ring, _)| Arc::as_ptr(ring)) != view.map(|it| Arc::as_ptr(&it.ring))
        {
            let switched = view.filter(|view| view.ring.has(Feature::Renewals));
            *known = switched.map(|view| (Arc::clone(&view.ring), view.me));
        }
    }

    /// For the next command that tells them.
    pub fn set_node_stats(&mut self, figures: NodeStats) {
        self.settings.figures = figures;
    }

    /// Whether the next command must wait, whatever it is.
    pub fn is_busy(&self) -> bool {
        self.alone
            || self.closing
            || self.commands.len() >= COMMANDS_MAX
            || self.load.keys >= KEYS_MAX
            || self.load.argument_bytes >= ARGUMENT_BYTES_MAX
            || self.load.reads * self.answer_bytes >= EXPECTED_BYTES_MAX
    }

    /// Whether this command runs alone, and so must wait until [`Session::has_commands`] is false.
    pub fn must_wait(&self, arguments: &Arguments) -> bool {
        self.has_commands() && Footprint::of(arguments).runs_alone()
    }

    /// Whether this command will be refused, because it comes between `MULTI` and `EXEC`.
    pub fn refuses(&self, arguments: &Arguments) -> bool {
        arguments.first().is_some_and(|name| self.group.contains(name))
    }

    /// Whether replies are still to come.
    pub fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// The client sends no more commands: the connection closes after the last reply.
    pub fn finish(&mut self) {
        self.closing = true;
    }

    /// Whether the connection closes once all replies are written.
    pub fn is_closing(&self) -> bool {
        self.closing && self.commands.is_empty()
    }

    /// The bytes of queued commands, of values that were read, and of replies that cannot leave yet.
    pub fn held(&self) -> usize {
        self.load.held
    }

    /// The bytes that its reads in flight will probably bring.
    pub fn expected(&self) -> usize {
        self.load.reads * self.likely_bytes
    }

    /// Fills `tokens` with those of the keys that the next commands probably name. Returns the filled part, and the length of
    /// these commands.
    pub fn tokens_ahead<'a>(&self, bytes: &[u8], tokens: &'a mut [Token]) -> (&'a [Token], usize) {
        let (mut count, mut end) = (0, 0);
        while count < tokens.len()
            && let Some((key, len)) = first_argument(&bytes[end..])
            && key.len() <= KEY_BYTES_MAX
        {
            tokens[count] = Token::of_parts(&self.settings.bucket, key);
            (count, end) = (count + 1, end + len);
        }
        (&tokens[..count], end)
    }

    /// Takes a command for which neither [`Session::is_busy`] nor [`Session::must_wait`] holds.
    /// Replies that can leave are appended to `out`, requests to `ask`.
    pub fn command(
        &mut self,
        arguments: Arguments,
        now_ms: u64,
        ask: &mut Vec<Request>,
        out: &mut Vec<u8>,
    ) {
        // Redis ignores an empty line.
        let Some(name) = arguments.first() else { return };
        self.settings.now_ms = now_ms;
        if !self.settings.login.is_in() {
            // Its commands are refused anyway, and an open group would refuse its `AUTH`.
            self.group = MultiBlock::default();
        } else if let Some(reply) = self.group.refuse(name) {
            return self.reply_at_once(Finished { reply, closes: false }, out);
        }
        let footprint = Footprint::of(&arguments);
        let (keys, named) = (footprint.tokens(&arguments), footprint.key_count());
        let bytes = arguments.iter().map(|argument| argument.len()).sum();
        let renews_here =
            |key: &Bytes| self.settings.key(key).is_ok_and(|key| self.settings.renews_here(&key));
        let reads =
            footprint.reads || footprint.renews && !arguments.get(1).is_some_and(renews_here);
        let reads = if reads { named } else { 0 };
        let load = Load { keys: named, argument_bytes: bytes, reads, held: bytes };
        // Each write of a key waits for the disks, so a run of them is written as its last one.
        if let Some(last) = self.commands.back_mut()
            && let Stage::Queued(earlier, _) = &mut last.stage
            && supersedes(&arguments, earlier)
        {
            (*earlier, last.replies) = (arguments, last.replies + 1);
            return self.load.change(&mut last.load, load);
        }
        let number = self.first + self.commands.len() as u64;
        let missing = self.locks.acquire(number, &keys, footprint.writes);
        self.alone = footprint.runs_alone();
        self.push(Stage::Queued(arguments, missing), keys, load);
        if missing == 0 {
            self.ready.push_back(number);
            self.begin_ready(ask, out);
        }
    }

    /// Ends the connection with this reply, once the commands before have theirs: what follows are no commands.
    pub fn end(&mut self, error: &ProtocolError, out: &mut Vec<u8>) {
        let reply = Reply::error(format!("Protocol error: {}", error.0));
        self.reply_at_once(Finished { reply, closes: true }, out);
    }

    /// Takes the answer to a request.
    pub fn answer(
        &mut self,
        request: u64,
        answer: Message,
        now_ms: u64,
        ask: &mut Vec<Request>,
        out: &mut Vec<u8>,
    ) {
        let (number, place) =
            (request >> REQUEST_INDEX_BITS, (request % (1 << REQUEST_INDEX_BITS)) as usize);
        self.settings.now_ms = now_ms;
        if matches!(answer, Message::GetReply(_)) {
            let bytes = value_bytes(&answer);
            self.answer_bytes = bytes.max(self.answer_bytes / 8 * 7).max(ANSWER_BYTES_MIN);
            self.likely_bytes = bytes.max(self.likely_bytes / 2);
        }
        self.advance(number, Some((place, answer)), ask, out);
        self.begin_ready(ask, out);
    }

    fn push(&mut self, stage: Stage, keys: Vec<Token>, load: Load) {
        let mut command = Command { stage, keys, replies: 1, load: Load::default() };
        self.load.change(&mut command.load, load);
        self.commands.push_back(command);
    }

    fn reply_at_once(&mut self, finished: Finished, out: &mut Vec<u8>) {
        self.push(Stage::Done(Vec::new()), Vec::new(), Load::default());
        self.complete(self.commands.len() - 1, &finished, out);
    }

    fn begin_ready(&mut self, ask: &mut Vec<Request>, out: &mut Vec<u8>) {
        while let Some(number) = self.ready.pop_front() {
            self.advance(number, None, ask, out);
        }
    }

    /// Begins a command, or gives it an answer.
    fn advance(
        &mut self,
        number: u64,
        answer: Option<(usize, Message)>,
        ask: &mut Vec<Request>,
        out: &mut Vec<u8>,
    ) {
        let at = (number - self.first) as usize;
        let (command, settings) = (&mut self.commands[at], &mut self.settings);
        let send =
            &mut |place, message| ask.push((number << REQUEST_INDEX_BITS | place as u64, message));
        let reads_max = (EXPECTED_BYTES_MAX / self.answer_bytes).max(1);
        let sender = &mut Sender { send, reads_max };
        let mut load = command.load;
        let finished = match (&mut command.stage, answer) {
            (Stage::Queued(arguments, _), None) => {
                let mut running = Running::default();
                let finished = running.step(begin(settings, arguments), settings, sender);
                (command.stage, load.held) = (Stage::Running(running), 0);
                finished
            }
            (Stage::Running(running), Some(answer)) => {
                let finished = running.answer(answer, settings, sender);
                (load.reads, load.held) = (load.reads.saturating_sub(1), running.held());
                finished
            }
            _ => unreachable!("a command begins once, and has answers only while it runs"),
        };
        self.load.change(&mut command.load, load);
        if let Some(finished) = finished {
            self.complete(at, &finished, out);
        }
    }

    /// Passes on the keys of a command that is done, and lets the replies leave whose turn it is.
    fn complete(&mut self, at: usize, finished: &Finished, out: &mut Vec<u8>) {
        self.closing |= finished.closes;
        self.alone = false;
        let keys = std::mem::take(&mut self.commands[at].keys);
        self.locks.release(&keys, |number| {
            let waiting = &mut self.commands[(number - self.first) as usize];
            if let Stage::Queued(_, missing) = &mut waiting.stage {
                *missing -= 1;
                self.ready.extend((*missing == 0).then_some(number));
            }
        });
        let (command, mut bytes) = (&mut self.commands[at], Vec::new());
        let target = if at == 0 { &mut *out } else { &mut bytes };
        // The version cannot have changed since the command came, because `HELLO` runs alone.
        (0..command.replies).for_each(|_| finished.reply.encode(self.settings.version, target));
        self.load.change(&mut command.load, Load { held: bytes.len(), ..Load::default() });
        command.stage = Stage::Done(bytes);
        while let Some(Command { stage: Stage::Done(bytes), load, .. }) = self.commands.front_mut()
        {
            out.extend_from_slice(bytes);
            self.load.change(load, Load::default());
            self.commands.pop_front();
            self.first += 1;
        }
        if self.commands.is_empty() && self.commands.capacity() > COMMANDS_KEPT {
            (self.commands, self.locks) = Default::default();
        }
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let in_flight = self.commands.len();
        f.debug_struct("Session")
            .field("settings", &self.settings)
            .field("commands", &in_flight)
            .finish()
    }
}

#[cfg(test)]
mod tests;
