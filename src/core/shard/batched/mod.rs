//! Batched commands: they are confirmed together, and then each runs to completion from its bytes.
//!
//! ```text
//! a driver's batch ─┬─▶ for another node ─▶ one batch for it (`forward`) ─▶ its replies ─┐
//!                   └─▶ for this one ─┐                                                  ├─▶ replies
//! a member's batch ───────────────────┴─▶ one confirmation ─▶ run each (`replica`) ──────┘
//! ```
//!
//! A request keeps much state while it waits for its quorum. A batched command keeps none: the batch
//! waits for one confirmation of all its slots (`confirm`), and the local copy is then as good as a
//! read at its level. Commands with different levels have a confirmation each. A write also waits for its
//! own acknowledgements, as any other.
//!
//! This is only for the common case: a level within reach, a small command, and a healthy coordinator.
//! Any other command is *declined*, and its front sends it as a request. So failover, read repair,
//! expiry and refusals have their rules in one place, on the path of requests.
//!
//! Invariant: each command gets one reply, and one that is declined has had no effect. Not here: which
//! commands are batched, and their order on a connection (`resp::batched`).

mod forward;
mod replica;
mod replies;

use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Slot, Token};
use ringdove_protocol::wire::{
    BatchedCommand, BatchedMessage, BatchedReply, CommandBatch, CommandRunner, KeyAccess, Level,
    Options, REPLY_BYTES_MAX, ReplyBatchBuilder,
};

use super::Shard;
use super::core::Core;
use super::event::{BatchOrigin, Origin};
use super::get::confirm::{Reason, is_confirmed_by_sender, on_confirm};
use super::in_flight::continuations::WriteEnd;
use super::in_flight::verdict::Verdict;
use super::in_flight::waiting::Waiting;
use super::replies::{Head, ReplyTo};
use crate::storage::KeyUse;

use forward::{ForwardedBatch, Outgoing, Place, place_of};
use replica::{Effort, Replica, Written};
use replies::{PendingReplies, Source};

/// How many commands have their index entries prefetched together.
const PREFETCH_COMMANDS: usize = 16;
/// Once the replies to a batch have this many bytes, its other commands are declined.
const REPLIES_BYTES_MAX: usize = 2 << 20;
/// The same for the members that its commands have visited, in units of `members_per_step`.
const STEPS_MAX: usize = 8;
/// What stands for the key in the client routes of batched writes. These run at another node or here, and
/// are numbered apart.
const FORWARDED: Token = Token(0);
const WRITTEN_HERE: Token = Token(1);

/// The batched commands that a shard has taken on.
#[derive(Default)]
pub(super) struct Batches {
    runner: Option<Box<dyn CommandRunner>>,
    /// The commands that wait for a confirmation, by its ID.
    confirming: foldhash::HashMap<u64, LocalCommands>,
    /// The commands that have written and wait for their quorum, by the ID in their [`ReplyTo`].
    writing: foldhash::HashMap<u64, Writing>,
    next_write: u64,
    pub(super) forwarded: Waiting<ForwardedBatch>,
    /// How many commands wait for a confirmation or for another node.
    in_flight: usize,
    replies: PendingReplies,
    /// The buffer for the reply of one command.
    reply: Vec<u8>,
}

/// Commands of one batch that run on this shard.
struct LocalCommands {
    source: Source,
    batch: CommandBatch,
    commands: Vec<Listed>,
}

/// The commands of one batch that share a confirmation.
struct Unconfirmed {
    level: Level,
    options: Options,
    commands: Vec<Listed>,
    slots: Vec<Slot>,
}

impl Unconfirmed {
    /// The group for a command. A new one has room for this many.
    #[inline]
    fn among<'a>(
        groups: &'a mut Vec<Self>,
        command: &BatchedCommand<'_>,
        room: u16,
    ) -> &'a mut Self {
        let level = command.terms.read;
        let options = command.terms.options();
        let known = groups.iter().position(|it| it.level == level && it.options == options);
        let at = known.unwrap_or_else(|| {
            let commands = Vec::with_capacity(room.into());
            groups.push(Unconfirmed {
                level,
                options,
                commands,
                slots: Vec::with_capacity(room.into()),
            });
            groups.len() - 1
        });
        &mut groups[at]
    }
}

/// A command of a batch.
#[derive(Debug, Clone, Copy)]
struct Listed {
    key: KeyUse,
    offset: u32,
    index: u16,
}

/// A command whose write is in flight.
struct Writing {
    source: Source,
    index: u16,
    began: Duration,
    /// Its reply if the write meets its level. `None` if it has stopped halfway.
    reply: Option<Vec<u8>>,
}

impl Listed {
    fn of(command: &BatchedCommand<'_>, index: u16) -> Self {
        let key = KeyUse { token: command.token, only_reads: !command.access.writes() };
        Listed { key, offset: command.offset, index }
    }
}

impl Batches {
    /// How many commands wait, apart from those whose writes do.
    pub(super) fn len(&self) -> usize {
        self.in_flight
    }

    /// Adds the writes that this shard has begun for its own clients to the client routes.
    pub(super) fn record_routes(&self, core: &mut Core) {
        for (id, _) in self.writing.iter().filter(|(_, it)| matches!(it.source, Source::Driver(_)))
        {
            core.client_routes.begin(Origin::of_batch(*id), WRITTEN_HERE, core.me());
        }
    }

    /// Whether replies wait for [`Shard::send_batched_replies`].
    pub(super) fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }
}

impl Shard {
    /// Lets the shard run batched commands. Without a runner it declines them.
    pub fn set_command_runner(&mut self, runner: Box<dyn CommandRunner>) {
        self.batches.runner = Some(runner);
    }

    /// Handles the commands of this node's clients.
    pub(super) fn on_driver_batch(&mut self, origin: BatchOrigin, batch: CommandBatch) {
        self.on_batch(Source::Driver(origin), batch);
    }

    /// Handles a member's message.
    pub(super) fn on_batched_message(
        &mut self,
        from: MemberNumber,
        head: Head,
        message: BatchedMessage,
    ) {
        match message {
            BatchedMessage::Confirm(confirm) => on_confirm(&mut self.core, from, head, confirm),
            BatchedMessage::Confirmed(clocks) => {
                self.confirmations.on_confirmed(&mut self.core, from, head, clocks);
            }
            BatchedMessage::Commands(batch) => self.on_batch(Source::Member(from, head), batch),
            BatchedMessage::Replies(replies) => {
                self.batches.on_replies(&mut self.core, from, head.request, &replies);
            }
        }
    }

    fn on_batch(&mut self, source: Source, batch: CommandBatch) {
        let is_admitted = self.batches.runner.is_some()
            && self.has_room_for(batch.count().into(), batch.as_bytes().len());
        let mut to_confirm = Vec::new();
        let mut overwrites = Vec::new();
        let mut outgoing = Outgoing::default();
        let mut replies = ReplyBatchBuilder::default();
        for (index, command) in (0..).zip(batch.iter()) {
            let place =
                is_admitted.then(|| place_of(&self.core, source, &command, &outgoing)).flatten();
            let place = place.filter(|place| {
                self.core.room.is_ample()
                    || self.has_room_for_batched(&command, source.member(), place.member())
            });
            match (place, command.access) {
                (Some(Place::Here), KeyAccess::Overwrite) => {
                    overwrites.push(Listed::of(&command, index));
                }
                (Some(Place::Here), _) => {
                    let group =
                        Unconfirmed::among(&mut to_confirm, &command, batch.count() - index);
                    group.commands.push(Listed::of(&command, index));
                    if !matches!(source, Source::Member(from, head)
                        if is_confirmed_by_sender(&self.core, from, head.epoch, &command))
                    {
                        group.slots.push(command.token.slot());
                    }
                }
                (Some(Place::At(member)), _) => outgoing.add(&self.core, member, index, &command),
                (None, _) => {
                    self.core.metrics.batched_declined += 1;
                    replies.push(index, BatchedReply::Declined);
                }
            }
        }
        // The messages go first, so that the other nodes work while this one does.
        self.batches.forward(&mut self.core, source, outgoing);
        for Unconfirmed { level, options, commands, slots } in to_confirm {
            self.batches.in_flight += commands.len();
            let reason = Reason::Commands { level, options, in_flight: self.batches.in_flight };
            let id = self.confirmations.begin(&mut self.core, reason, slots.into_iter());
            let waiting = LocalCommands { source, batch: batch.clone(), commands };
            self.batches.confirming.insert(id, waiting);
        }
        self.run_commands(&LocalCommands { source, batch, commands: overwrites }, None, replies);
    }

    /// Runs the commands that have waited for a confirmation. Returns `false` if none has.
    pub(super) fn run_confirmed(&mut self, id: u64, verdict: &Verdict) -> bool {
        let Some(local) = self.batches.confirming.remove(&id) else { return false };
        self.batches.in_flight -= local.commands.len();
        self.run_commands(&local, Some(verdict), ReplyBatchBuilder::default());
        true
    }

    /// Runs commands, and sends the replies of those that have ended together with `replies`.
    fn run_commands(
        &mut self,
        local: &LocalCommands,
        verdict: Option<&Verdict>,
        mut replies: ReplyBatchBuilder,
    ) {
        let mut runner = self.batches.runner.take();
        let mut reply = std::mem::take(&mut self.batches.reply);
        let mut effort =
            Effort { steps: STEPS_MAX * self.core.config.members_per_step, postponed: Vec::new() };
        replies.reserve(local.commands.iter().filter(|it| it.key.only_reads).count());
        for group in local.commands.chunks(PREFETCH_COMMANDS) {
            self.prefetch_for(group);
            for &Listed { offset, index, .. } in group {
                let command = local.batch.at(offset);
                let id = self.batches.next_write;
                let is_open = replies.size() < REPLIES_BYTES_MAX && effort.steps > 0;
                let mut replica = Replica {
                    shard: self,
                    command,
                    verdict,
                    is_forwarded: matches!(local.source, Source::Member(..)),
                    reply_to: ReplyTo::Batched(id),
                    effort: &mut effort,
                    written: Written::Nothing,
                };
                reply.clear();
                let has_run = is_open
                    && runner.as_mut().is_some_and(|it| it.run(command, &mut replica, &mut reply))
                    && reply.len() <= REPLY_BYTES_MAX;
                match replica.written {
                    Written::Nothing if has_run => replies.push(index, BatchedReply::Done(&reply)),
                    Written::Nothing => {
                        self.core.metrics.batched_declined += 1;
                        replies.push(index, BatchedReply::Declined);
                        continue;
                    }
                    written @ (Written::All | Written::Part) => {
                        let reply = (has_run && written == Written::All).then(|| reply.clone());
                        let began = self.core.now.elapsed;
                        let writing = Writing { source: local.source, index, began, reply };
                        self.batches.writing.insert(id, writing);
                        self.batches.next_write += 1;
                    }
                }
                self.core.metrics.batched += 1;
            }
        }
        if reply.capacity() <= 2 * REPLY_BYTES_MAX {
            self.batches.reply = reply;
        }
        self.batches.runner = runner;
        local.source.send(&mut self.core, replies);
    }

    /// Prefetches what these commands will look up, so that the cache misses overlap.
    fn prefetch_for(&self, commands: &[Listed]) {
        if commands.len() > 1 {
            let mut uses = [commands[0].key; PREFETCH_COMMANDS];
            uses.iter_mut().zip(commands).for_each(|(it, command)| *it = command.key);
            self.core.store.prefetch_for_commands::<PREFETCH_COMMANDS>(&uses[..commands.len()]);
        }
    }

    /// Gives a command its reply, because its write has ended.
    pub(super) fn on_batched_write_ended(&mut self, id: u64, end: WriteEnd) {
        let Some(Writing { source, index, began, reply }) = self.batches.writing.remove(&id) else {
            return;
        };
        self.core.client_routes.end(Origin::of_batch(id), WRITTEN_HERE);
        let patience = self.core.config.timeout_default / self.core.config.hedge_divisor;
        let WriteEnd { is_met, is_short, has_written, confirmed, needed } = end;
        let reply = match &reply {
            Some(reply) if is_met && is_short => {
                // As for a request, the node that the client has asked counts it.
                self.core.metrics.short_writes += u64::from(matches!(source, Source::Driver(_)));
                BatchedReply::Short(reply)
            }
            Some(reply) if is_met => BatchedReply::Done(reply),
            // As a request it gets a new timeout, so its client must not have waited long already.
            _ if !has_written && self.core.now.elapsed < began + patience => BatchedReply::Declined,
            _ => {
                BatchedReply::Unknown { confirmed: confirmed.min(needed.saturating_sub(1)), needed }
            }
        };
        self.batches.replies.to(source).push(index, reply);
    }

    /// Sends the replies that have been collected since the last tick.
    pub(super) fn send_batched_replies(&mut self) {
        self.batches.replies.send(&mut self.core);
    }
}
