//! Pipelining: one connection's commands in flight, and their replies in order.
//!
//! Pipelined commands run concurrently unless they share a key (`locks`). A command that lists
//! keys, names very many keys, or changes the connection's settings runs alone: it waits for the
//! commands before it, and later commands wait for it. In a serial bucket all keys share one lock,
//! and the commands that wait for it travel together.
//!
//! Invariant: each command has one reply, replies are sent in the order of the commands, and they
//! are the same as if the commands had run one at a time. Not here: the steps of one command
//! (`running`), and the commands that travel in batches (`batched`).

mod batched;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ringdove_protocol::key::VALUE_BYTES_MAX;
use ringdove_protocol::ring::{Token, View};
use ringdove_protocol::wire::{self, Publish, Response};

use super::channels::subscriptions::push;
use super::channels::{Broker, SubscriptionChanges};
use super::chunks::Chunks;
use super::commands::{
    COMMANDS, Footprint, PAGE_KEYS, begin, begin_all, can_share_request, check, index_of,
    load_early, supersedes,
};
use super::discovery::Topology;
use super::locks::Locks;
use super::login::Login;
use super::multi::Transaction;
use super::node_stats::NodeStats;
use super::observer::{Ended, Observer};
use super::parse::{Arguments, ProtocolError};
use super::reply::{Reply, Version, length};
use super::running::{Finished, Running, Sender, value_bytes};
use super::step::{Settings, Watch};

/// A request's number is its command's number, followed by this many bits for its index in the
/// command's step.
const REQUEST_INDEX_BITS: u32 = 24;
/// Backpressure: the session accepts no command while the unfinished ones name this many keys.
const KEYS_MAX: usize = 256;
/// The session accepts no command while the unfinished ones have this many bytes of arguments.
const ARGUMENT_BYTES_MAX: usize = 16 << 20;
/// The session accepts no command while this many replies are outstanding.
const COMMANDS_MAX: usize = 1_024;
/// The session accepts no command while its reads in flight may return this many bytes.
const EXPECTED_BYTES_MAX: usize = 64 << 20;
/// The minimum size that is assumed for an answer, because large values may follow small ones.
const ANSWER_BYTES_MIN: usize = 1 << 20;
/// The capacity for commands that an idle session keeps allocated.
const COMMANDS_KEPT: usize = 64;
/// A command weighs as much as one small command for each this many arguments.
const ARGUMENTS_PER_WEIGHT: usize = 4;

/// One connection's state.
pub struct Session {
    settings: Settings,
    locks: Locks,
    /// The commands whose reply is not sent yet, oldest first.
    commands: VecDeque<Command>,
    /// The number of the oldest command.
    first: u64,
    /// The commands that hold all their locks and start next.
    ready: VecDeque<u64>,
    /// The commands that have yielded.
    yielded: VecDeque<u64>,
    /// The total load of `commands`.
    load: Load,
    /// A pessimistic estimate of the size of a read's answer, from the latest answers.
    answer_bytes: usize,
    /// The likely size of a read's answer.
    likely_bytes: usize,
    /// Whether a command that must run alone is in progress.
    alone: bool,
    /// Whether a command asked to close the connection.
    closing: bool,
    /// The number of the first command that has closed the connection. Later ones do not begin.
    last: Option<u64>,
    /// `None` if the session belongs to no node.
    observer: Option<Observer>,
    /// The node's monotonic clock, in microseconds.
    now_micros: u64,
    backoff: batched::Backoff,
    /// The bucket that the connection's database was mapped to while commands were in flight.
    next_bucket: Option<String>,
}

/// A command whose reply is not sent yet.
struct Command {
    stage: Stage,
    /// The keys whose locks the command holds or waits for.
    keys: Vec<Token>,
    /// The number of commands that get this reply: this one, and the writes that it superseded.
    replies: usize,
    load: Load,
    /// Its index in the table of commands, if it is known, and those of the commands that joined it.
    index: Option<usize>,
    joined: Vec<usize>,
    /// When it began to run, and its arguments from then on. Both are for the slow log.
    began_micros: Option<u64>,
    arguments: Arguments,
}

enum Stage {
    /// The command waits for the locks of this many keys.
    Queued(Arguments, usize),
    /// Like `Queued`, for commands on one counter, collection or serial bucket that will travel together.
    QueuedTogether(Vec<Arguments>, usize),
    Running(Running),
    /// The command is in a batch, and holds this lock.
    Batched {
        lock: Token,
        writes: bool,
    },
    /// The command's encoded reply waits for the earlier replies.
    Done(Chunks),
}

/// The resources that commands use, which count towards the connection's limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Load {
    /// The number of keys that the commands name.
    keys: usize,
    /// See [`Session::weight_in_flight`].
    weight: usize,
    /// The size of the commands' arguments.
    argument_bytes: usize,
    /// The number of the commands' reads that are not answered yet.
    reads: usize,
    /// The bytes that only the session holds: queued arguments, values that were read, and replies.
    held: usize,
    /// The memory of the arguments of the commands that have begun as requests.
    running: usize,
}

impl Load {
    /// Changes one command's part of this sum.
    fn change(&mut self, part: &mut Load, new: Load) {
        self.keys = self.keys - part.keys + new.keys;
        self.weight = self.weight - part.weight + new.weight;
        self.argument_bytes = self.argument_bytes - part.argument_bytes + new.argument_bytes;
        self.reads = self.reads - part.reads + new.reads;
        self.held = self.held - part.held + new.held;
        self.running = self.running - part.running + new.running;
        *part = new;
    }
}

/// A numbered request to the cluster. Pass its answer to [`Session::answer`] with the same number.
pub type Request = (u64, wire::Request);

impl Session {
    /// A new connection.
    pub fn new(settings: Settings) -> Self {
        Session {
            settings,
            locks: Locks::default(),
            commands: VecDeque::new(),
            first: 0,
            ready: VecDeque::new(),
            yielded: VecDeque::new(),
            load: Load::default(),
            answer_bytes: VALUE_BYTES_MAX,
            likely_bytes: ANSWER_BYTES_MIN,
            alone: false,
            closing: false,
            last: None,
            observer: None,
            now_micros: 0,
            backoff: batched::Backoff::default(),
            next_bucket: None,
        }
    }

    /// Has the connection and its commands recorded from now on.
    pub fn set_observer(&mut self, observer: Observer) {
        observer.describe(&self.settings);
        self.settings.record = Arc::clone(observer.record());
        self.observer = Some(observer);
    }

    /// Sets the monotonic clock by which commands are timed, in microseconds.
    #[inline]
    pub fn set_clock(&mut self, now_micros: u64) {
        self.now_micros = now_micros;
    }

    #[inline]
    fn count(&self, index: Option<usize>, arguments: &Arguments) {
        if let (Some(observer), Some(index)) = (&self.observer, index) {
            observer.on_arrival(index, arguments, self.settings.now_ms);
        }
    }

    /// Records that the client has logged in or out, or was refused.
    pub fn set_login(&mut self, login: Login) {
        self.settings.login = login;
    }

    /// Sets the node's current view, which has the policies and the bucket of each database.
    #[inline]
    pub fn set_view(&mut self, view: Option<&View>) {
        if self.settings.set_view(view) || self.next_bucket.is_some() {
            self.follow_database();
        }
    }

    /// Moves the connection to the bucket of its database, as soon as no command is in flight. A
    /// transaction that has begun in the old bucket does not run.
    #[cold]
    fn follow_database(&mut self) {
        let settings = &mut self.settings;
        let follows = settings.ring.is_some();
        let bucket = settings.redis().bucket_of(settings.database);
        self.next_bucket = bucket.filter(|it| follows && *it != settings.bucket);
        let Some(bucket) = self.next_bucket.take_if(|_| self.commands.is_empty()) else { return };
        settings.bucket = bucket;
        settings.bucket_time_ms = None;
        if let Some(transaction) = &mut settings.transaction {
            transaction.abort("because its database was mapped to another bucket");
        }
        if let Some(watch @ Watch::Keys(_)) = &mut settings.watch {
            *watch = Watch::Changed;
        }
        if let Some(observer) = &self.observer {
            observer.describe(settings);
        }
    }

    /// Whether a command waits for a change in a bucket that its database no longer stands for.
    pub fn is_blocked_in_old_bucket(&self) -> bool {
        let may_wait = |it: &Command| it.index.is_some_and(|index| COMMANDS[index].may_wait());
        self.next_bucket.is_some() && self.commands.iter().any(may_wait)
    }

    /// Records when the client's token expires, in milliseconds since 1970.
    pub fn set_token_expiry(&mut self, expiry_ms: Option<u64>) {
        self.settings.discovery.token_expiry_ms = expiry_ms;
    }

    /// Sets the nodes that the Sentinel and Cluster commands name.
    pub fn set_topology(&mut self, topology: Option<Arc<Topology>>) {
        self.settings.discovery.topology = topology;
    }

    /// Sets what `PUBLISH` and `SUBSCRIBE` know of the node and of the client's token.
    pub fn set_broker(&mut self, broker: Box<dyn Broker>) {
        self.settings.channels.broker = Some(broker);
    }

    /// The bucket of the connection's keys and messages.
    pub fn bucket(&self) -> &str {
        &self.settings.bucket
    }

    /// Whether the client waits for messages.
    pub fn is_subscribed(&self) -> bool {
        !self.closing && !self.settings.channels.subscriptions.is_empty()
    }

    /// Whether the client has subscriptions, has just ended some, or has just published.
    #[inline]
    pub fn uses_channels(&self) -> bool {
        let channels = &self.settings.channels;
        channels.subscriptions.are_in_use() || !channels.published.is_empty()
    }

    /// The memory of the client's subscriptions.
    #[inline]
    pub fn subscription_bytes(&self) -> usize {
        self.settings.channels.subscriptions.bytes()
    }

    /// Takes the changes of the subscriptions since the last call.
    pub fn take_subscription_changes(&mut self) -> SubscriptionChanges {
        self.settings.channels.subscriptions.take_changes()
    }

    /// Ends all subscriptions without a reply, because the connection is closed.
    pub fn end_subscriptions(&mut self) {
        self.settings.channels.subscriptions.clear();
    }

    /// Takes the messages that the client has published. Call it after each command and answer.
    /// Those of a transaction wait for its end, so that subscribers can read all its writes.
    pub fn take_published(&mut self) -> Vec<Publish> {
        if self.alone { Vec::new() } else { self.settings.channels.take_published() }
    }

    /// Whether the client is logged in, and its token has not expired at this time.
    pub fn has_valid_login(&self, now_ms: u64) -> bool {
        self.settings.login.is_in() && !self.settings.discovery.is_expired(now_ms)
    }

    /// Appends a message to `out`, which always ends with a whole reply. `pattern` is that of the
    /// subscription, if it has one.
    pub fn push_message(&self, publish: &Publish, pattern: Option<&Bytes>, out: &mut Chunks) {
        let parts = push(pattern, &publish.channel, &publish.message);
        Reply::Pushes(vec![parts]).encode(self.settings.version, out.last());
    }

    /// Like [`Session::push_message`], but `out` refers to the message's bytes instead of copying
    /// them.
    pub fn push_shared_message(
        &self,
        publish: &Publish,
        pattern: Option<&Bytes>,
        out: &mut Chunks,
    ) {
        let version = self.settings.version;
        let mut parts = push(pattern, &publish.channel, &publish.message);
        length(out.last(), if version == Version::Three { b'>' } else { b'*' }, parts.len());
        parts.pop();
        parts.iter().for_each(|part| part.encode(version, out.last()));
        length(out.last(), b'$', publish.message.len());
        out.push_shared(publish.message.clone());
        out.last().extend_from_slice(b"\r\n");
    }

    /// Appends `+switch-master` events to `out`, which always ends with a whole reply. Returns
    /// `false` instead if the client has lost the right to get them.
    pub fn publish_switches(&self, messages: &[String], now_ms: u64, out: &mut Chunks) -> bool {
        if !self.has_valid_login(now_ms) {
            return false;
        }
        let (Settings { channels, version, .. }, out) = (&self.settings, out.last());
        messages.iter().for_each(|it| channels.subscriptions.switch(it).encode(*version, out));
        true
    }

    /// Sets the statistics for the next `INFO`.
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

    /// Whether this command must wait until [`Session::has_commands`] is false, because it runs alone or
    /// in another bucket than the earlier ones.
    pub fn must_wait(&self, arguments: &Arguments) -> bool {
        self.has_commands() && (self.next_bucket.is_some() || Footprint::of(arguments).runs_alone())
    }

    /// Whether this command will not run now, because it comes between `MULTI` and `EXEC`.
    #[inline]
    pub fn refuses(&self, arguments: &Arguments) -> bool {
        self.settings.transaction.is_some()
            && arguments.first().is_some_and(|name| Transaction::queues(name))
    }

    /// The size of the commands since `MULTI`. It is not part of [`Session::held`], because only
    /// further commands can free it.
    pub fn transaction_bytes(&self) -> usize {
        self.settings.transaction.as_ref().map_or(0, Transaction::bytes)
    }

    /// Whether replies are still to come.
    pub fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// How many small commands the unfinished ones amount to. Each counts for its keys or for its
    /// arguments, but at most for the one page of keys that it runs at a time.
    #[inline]
    pub fn weight_in_flight(&self) -> usize {
        self.load.weight
    }

    /// The least weight of a command with this many arguments. It is known before the command is parsed.
    #[inline]
    pub fn weight_of(arguments: usize) -> usize {
        (arguments / ARGUMENTS_PER_WEIGHT).max(1)
    }

    /// Records that the client sends no more commands. The connection closes after the last reply.
    pub fn finish(&mut self) {
        self.closing = true;
        self.note_hangup();
    }

    /// Records that the client has closed its side, although some of its commands may be unread.
    /// They are still accepted, but none of them blocks.
    pub fn note_hangup(&mut self) {
        self.settings.is_closing = true;
    }

    /// Whether the client has closed its side.
    pub fn has_hung_up(&self) -> bool {
        self.settings.is_closing
    }

    /// Whether a command in flight would stop deleting keys if it knew that the client has gone.
    pub fn deletes_in_pages(&self) -> bool {
        self.settings.deletes_in_pages && self.has_commands()
    }

    /// Whether the connection closes once all replies are written.
    pub fn is_closing(&self) -> bool {
        self.closing && self.commands.is_empty()
    }

    /// The size of the queued commands, the values that were read, and the replies that cannot be
    /// sent yet.
    pub fn held(&self) -> usize {
        self.load.held
    }

    /// The memory of the arguments of the commands that are running, including those of a
    /// transaction. It is not part of [`Session::held`].
    #[inline]
    pub fn running_bytes(&self) -> usize {
        self.load.running
    }

    /// The bytes that the reads in flight will probably return.
    pub fn expected(&self) -> usize {
        self.load.reads * self.likely_bytes
    }

    /// Accepts a command for which neither [`Session::is_busy`] nor [`Session::must_wait`] holds.
    /// Replies that can be sent are appended to `out`, and requests to `ask`.
    pub fn command(
        &mut self,
        arguments: Arguments,
        now_ms: u64,
        ask: &mut Vec<Request>,
        out: &mut Chunks,
    ) {
        // Redis ignores an empty line.
        if arguments.is_empty() {
            return;
        }
        self.settings.now_ms = now_ms;
        self.settings.deletes_in_pages = self.deletes_in_pages();
        if self.refuses(&arguments) {
            self.count(index_of(&arguments[0]), &arguments);
            let checked = check(&self.settings, &arguments).map(drop);
            if let (Some(observer), Err(error)) = (&self.observer, &checked) {
                observer.count_refusals(&arguments, error, &self.settings);
            }
            let transaction = self.settings.transaction.as_mut().expect("it is open");
            let reply = transaction.queue(arguments, checked);
            return self.reply_at_once(Finished { reply, closes: false }, out);
        }
        let footprint = Footprint::of(&arguments);
        self.count(footprint.index, &arguments);
        let locks_slots =
            footprint.uses_data && self.settings.is_serial() && !footprint.runs_alone();
        let keys = if locks_slots {
            footprint.slots(&self.settings, &arguments)
        } else {
            footprint.tokens(&arguments)
        };
        let named = footprint.key_count();
        let bytes = arguments.iter().map(|argument| argument.len()).sum();
        let reads = if footprint.reads { named } else { 0 };
        let weight = Session::weight_of(arguments.len()).max(named).min(PAGE_KEYS);
        let load =
            Load { keys: named, weight, argument_bytes: bytes, reads, held: bytes, running: 0 };
        // Writes of one key run one at a time and each waits for an fsync, so a queued write is
        // replaced by a later one that supersedes it. In a serial bucket they travel together instead,
        // and a history or a subscriber to notifications must have every write.
        if let Some(last) = self.commands.back_mut()
            && let Stage::Queued(earlier, _) = &mut last.stage
            && supersedes(&arguments, earlier)
            && !self.settings.is_serial()
            && self.settings.policy().history_ms.is_none()
            && self.settings.events().is_none()
        {
            (*earlier, last.replies) = (arguments, last.replies + 1);
            return self.load.change(&mut last.load, load);
        }
        let Some(arguments) = self.join_last(arguments, &keys, load) else {
            let last = self.commands.back_mut().expect("the command has joined it");
            return last.joined.extend(footprint.index);
        };
        let number = self.first + self.commands.len() as u64;
        let missing = self.locks.acquire(number, &keys, footprint.writes || locks_slots);
        self.alone = footprint.runs_alone();
        if missing > 0 {
            load_early(&self.settings, &arguments);
        }
        self.push(Stage::Queued(arguments, missing), keys, load).index = footprint.index;
        if missing == 0 {
            self.ready.push_back(number);
            self.begin_ready(ask, out);
        }
    }

    /// Lets a write to a counter or a collection travel with the one before it, if that waits
    /// for the same key, or in a serial bucket any command with one for the same slot. They then
    /// share one round trip and one fsync. Otherwise it is given back.
    #[inline]
    fn join_last(&mut self, arguments: Arguments, keys: &[Token], load: Load) -> Option<Arguments> {
        let Some(last) = self.commands.back_mut() else { return Some(arguments) };
        let is_in_slot = self.settings.is_serial().then(|| keys.len() == 1 && last.keys == keys);
        let fits = |first: &Arguments| {
            is_in_slot.unwrap_or_else(|| first.get(1) == arguments.get(1))
                && can_share_request(&self.settings, &arguments)
        };
        match &mut last.stage {
            Stage::Queued(first, missing)
                if fits(first) && can_share_request(&self.settings, first) =>
            {
                last.stage =
                    Stage::QueuedTogether(vec![std::mem::take(first), arguments], *missing);
            }
            Stage::QueuedTogether(all, _) if fits(&all[0]) => all.push(arguments),
            _ => return Some(arguments),
        }
        let mut sum = last.load;
        sum.change(&mut Load::default(), load);
        self.load.change(&mut last.load, sum);
        None
    }

    /// Replies to a protocol error after the earlier commands have their replies, and then closes
    /// the connection.
    pub fn end(&mut self, error: &ProtocolError, out: &mut Chunks) {
        let reply = Reply::error(format!("Protocol error: {}", error.0));
        self.reply_at_once(Finished { reply, closes: true }, out);
    }

    /// Handles the answer to a request.
    pub fn answer(
        &mut self,
        request: u64,
        answer: Response,
        now_ms: u64,
        ask: &mut Vec<Request>,
        out: &mut Chunks,
    ) {
        let (number, place) =
            (request >> REQUEST_INDEX_BITS, (request % (1 << REQUEST_INDEX_BITS)) as usize);
        self.settings.now_ms = now_ms;
        if matches!(answer, Response::GetReply(_) | Response::Results(_)) {
            let bytes = value_bytes(&answer);
            // The estimates rise at once and decay gradually, so that a few small values do not
            // admit many large ones.
            self.answer_bytes = bytes.max(self.answer_bytes / 8 * 7).max(ANSWER_BYTES_MIN);
            self.likely_bytes = bytes.max(self.likely_bytes / 2);
        }
        self.advance(number, Some((place, answer)), ask, out);
        self.begin_ready(ask, out);
    }

    /// Whether a command with a long reply waits for [`Session::resume`].
    pub fn has_yielded(&self) -> bool {
        !self.yielded.is_empty()
    }

    /// Runs the next step of a command that has yielded, if there is one.
    pub fn resume(&mut self, now_ms: u64, ask: &mut Vec<Request>, out: &mut Chunks) {
        self.settings.now_ms = now_ms;
        self.ready.extend(self.yielded.pop_front());
        self.begin_ready(ask, out);
    }

    fn push(&mut self, stage: Stage, keys: Vec<Token>, load: Load) -> &mut Command {
        let mut command = Command {
            stage,
            keys,
            replies: 1,
            load: Load::default(),
            index: None,
            joined: Vec::new(),
            began_micros: None,
            arguments: Vec::new(),
        };
        self.load.change(&mut command.load, load);
        self.commands.push_back(command);
        self.commands.back_mut().expect("it was just added")
    }

    fn reply_at_once(&mut self, finished: Finished, out: &mut Chunks) {
        self.push(Stage::Done(Chunks::default()), Vec::new(), Load::default());
        self.complete(self.commands.len() - 1, finished, out);
    }

    fn begin_ready(&mut self, ask: &mut Vec<Request>, out: &mut Chunks) {
        while let Some(number) = self.ready.pop_front() {
            self.advance(number, None, ask, out);
        }
    }

    /// Starts or resumes a command, or passes an answer to it.
    fn advance(
        &mut self,
        number: u64,
        answer: Option<(usize, Response)>,
        ask: &mut Vec<Request>,
        out: &mut Chunks,
    ) {
        let at = (number - self.first) as usize;
        let (command, settings) = (&mut self.commands[at], &mut self.settings);
        let send =
            &mut |place, message| ask.push((number << REQUEST_INDEX_BITS | place as u64, message));
        let reads_max = (EXPECTED_BYTES_MAX / self.answer_bytes).max(1);
        let sender = &mut Sender { send, reads_max };
        let mut load = command.load;
        settings.held = if matches!(command.stage, Stage::Running(_)) { load.held } else { 0 };
        if !matches!(command.stage, Stage::Running(_))
            && let (Some(observer), Some(index)) = (&self.observer, command.index)
        {
            observer.on_begin(index);
            // A command that was declined has begun in its batch.
            command.began_micros.get_or_insert(self.now_micros);
        }
        let is_too_late = self.last.is_some_and(|last| last < number);
        let not_run = || Reply::error("not run, because the connection is closing");
        let finished = match (&mut command.stage, answer) {
            (Stage::Queued(..), None) if is_too_late => {
                Some(Finished { reply: not_run(), closes: true })
            }
            (Stage::QueuedTogether(all, _), None) if is_too_late => {
                let replies = all.iter().map(|_| not_run()).collect();
                Some(Finished { reply: Reply::Several(replies), closes: true })
            }
            (Stage::Queued(arguments, _), None) => {
                load.running = load.argument_bytes
                    + arguments.len() * size_of::<Bytes>()
                    + settings.transaction.as_ref().map_or(0, Transaction::bytes);
                let mut running = Running::default();
                let finished = running.step(begin(settings, arguments), settings, sender);
                command.arguments = std::mem::take(arguments);
                command.stage = Stage::Running(running);
                finished
            }
            (Stage::QueuedTogether(all, _), None) => {
                load.running = load.argument_bytes;
                command.arguments.clone_from(&all[0]);
                let mut running = Running::default();
                let finished =
                    running.step(begin_all(settings, std::mem::take(all)), settings, sender);
                command.stage = Stage::Running(running);
                finished
            }
            (Stage::Running(running), Some(answer)) => {
                load.reads = load.reads.saturating_sub(1);
                running.answer(answer, settings, sender)
            }
            (Stage::Running(running), None) => running.resume(settings, sender),
            _ => unreachable!("a command begins once, and has answers only while it runs"),
        };
        if matches!(&command.stage, Stage::Running(running) if running.has_yielded()) {
            self.yielded.push_back(number);
        }
        load.held = settings.held;
        self.load.change(&mut command.load, load);
        if let Some(finished) = finished {
            self.complete(at, finished, out);
        }
    }

    /// Releases the locks of a finished command, and sends all replies that no longer wait for an
    /// earlier one.
    fn complete(&mut self, at: usize, finished: Finished, out: &mut Chunks) {
        if finished.closes {
            let number = self.first + at as u64;
            self.closing = true;
            self.last = Some(self.last.map_or(number, |last| last.min(number)));
        }
        self.alone = false;
        self.settings.channels.end_command(&finished.reply);
        let keys = std::mem::take(&mut self.commands[at].keys);
        self.release(&keys);
        let (command, mut bytes) = (&mut self.commands[at], Chunks::default());
        let arguments = std::mem::take(&mut command.arguments);
        // A command that a transaction has refused has no arguments here, and is counted already.
        if let Some(observer) = self.observer.as_ref().filter(|_| !arguments.is_empty()) {
            observer.count_refusals(&arguments, &finished.reply, &self.settings);
        }
        if let (Some(observer), Some(index)) = (&self.observer, command.index) {
            let micros = command.began_micros.map_or(0, |at| self.now_micros.saturating_sub(at));
            let ended = Ended {
                index,
                joined: &command.joined,
                arguments: &arguments,
                reply: &finished.reply,
                micros,
            };
            observer.on_end(ended, &self.settings);
        }
        // The oldest command's reply goes straight to the output, which saves a copy.
        let target = if at == 0 { &mut *out } else { &mut bytes };
        // The version cannot have changed since the command came, because `HELLO` runs alone.
        let version = self.settings.version;
        (1..command.replies).for_each(|_| finished.reply.encode(version, target.last()));
        finished.reply.move_to(version, target);
        self.load.change(&mut command.load, Load { held: bytes.size(), ..Load::default() });
        command.stage = Stage::Done(bytes);
        self.send_replies(out);
    }

    /// Releases locks, and notes the commands that have all of theirs now.
    #[inline]
    fn release(&mut self, keys: &[Token]) {
        self.locks.release(keys, |number| {
            let waiting = &mut self.commands[(number - self.first) as usize];
            if let Stage::Queued(_, missing) | Stage::QueuedTogether(_, missing) =
                &mut waiting.stage
            {
                *missing -= 1;
                self.ready.extend((*missing == 0).then_some(number));
            }
        });
    }

    /// Appends the replies that wait for no earlier one to `out`.
    #[inline]
    fn send_replies(&mut self, out: &mut Chunks) {
        while let Some(Command { stage: Stage::Done(bytes), load, .. }) = self.commands.front_mut()
        {
            out.append(bytes);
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
