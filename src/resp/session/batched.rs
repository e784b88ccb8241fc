//! The commands of a connection that travel in batches. They hold their key's lock like any other, so
//! they keep their order with those that are sent as requests.
//!
//! Invariant: a batched command that is declined begins again as a request, in its old place. Not here:
//! running it (`resp::batched`).

use bytes::Bytes;
use ringdove_protocol::wire::{
    BatchTerms, BatchedCommand, BatchedReply, KeyAccess, Outcome, PutReply, Response,
};

use super::{Load, Request, Session, Stage};
use crate::batched::{Batchable, Body, split_reply};
use crate::chunks::Chunks;
use crate::locks::lock_of;
use crate::parse::Parser;
use crate::plan::results;
use crate::reply::Reply;
use crate::step::written;

/// The most commands that skip the batches after one was declined.
const SKIPPED_MAX: u16 = 256;

/// Keeps a connection out of the batches for a while if its commands are declined, for example because
/// its values are large. Each such command would otherwise wait for a confirmation in vain.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    /// How many of the next commands are sent as requests at once.
    to_skip: u16,
    /// How many are after the next one that is declined. It doubles until a command is served.
    next: u16,
    /// The number of the first command that has begun after the last one was declined.
    counts_from: u64,
}

impl Backoff {
    /// Notes that the command with this number was declined. `next_number` is that of the next new one.
    fn on_declined(&mut self, number: u64, next_number: u64) {
        // The commands in flight count as one, because one late replica declines them all.
        if number < self.counts_from {
            return;
        }
        self.counts_from = next_number;
        self.to_skip = self.next;
        self.next = (self.next * 2).clamp(1, SKIPPED_MAX);
    }
}

impl Session {
    /// Whether the connection's settings let its commands be batched.
    pub fn may_batch(&self) -> bool {
        let settings = &self.settings;
        settings.ring.is_some()
            && self.next_bucket.is_none()
            && settings.transaction.is_none()
            && settings.watch.is_none()
            && settings.login.is_in()
            && settings.channels.subscriptions.is_empty()
            && !settings.is_serial()
            && settings.policy().allows_batches()
    }

    /// Accepts a command for a batch, and returns its number. [`Session::may_batch`] must hold, and
    /// [`Session::is_busy`] must not. With `None` it must be passed to [`Session::command`] instead.
    #[inline]
    pub fn begin_batched(&mut self, command: &Batchable<'_>, now_ms: u64) -> Option<u64> {
        if self.backoff.to_skip > 0 {
            self.backoff.to_skip -= 1;
            return None;
        }
        let lock = lock_of(command.key);
        // Behind an earlier command for its key, it can share a request with those that follow.
        if !self.locks.try_acquire(lock, command.access.writes()) {
            return None;
        }
        self.settings.now_ms = now_ms;
        self.count(Some(command.index), &Vec::new());
        let number = self.first + self.commands.len() as u64;
        let bytes = command.bytes.len();
        let load =
            Load { keys: 1, weight: 1, argument_bytes: bytes, reads: 0, held: bytes, running: 0 };
        let began_micros = Some(self.now_micros);
        let stage = Stage::Batched { lock, writes: command.access.writes() };
        let added = self.push(stage, Vec::new(), load);
        added.index = Some(command.index);
        added.began_micros = began_micros;
        Some(number)
    }

    /// The levels and options of a command of this connection.
    #[inline]
    pub fn batch_terms(&self, command: &Batchable<'_>) -> BatchTerms {
        command.terms(&self.settings)
    }

    /// Appends what a batch carries of a command of this connection.
    #[inline]
    pub fn put_batched(&self, command: &Batchable<'_>, out: &mut Vec<u8>) {
        Body::put(&self.settings, command, out);
    }

    /// Handles what has become of a batched command. Replies that can be sent are appended to `out`,
    /// and requests to `ask`. Returns whether the write of `out` to the client can be left to the end of
    /// another batched command.
    #[inline]
    pub fn end_batched(
        &mut self,
        (number, command): (u64, BatchedCommand<'_>),
        reply: BatchedReply<'_>,
        ask: &mut Vec<Request>,
        out: &mut Chunks,
    ) -> bool {
        let at = (number - self.first) as usize;
        let Stage::Batched { lock, .. } = self.commands[at].stage else {
            unreachable!("a batched command gets one reply")
        };
        let arguments = || {
            let arguments =
                Body::read(command.body).and_then(|it| it.arguments(&mut Parser::default()));
            arguments.expect("this session has encoded it")
        };
        let mut error = Vec::new();
        let (is_hit, bytes) = match reply {
            BatchedReply::Done(reply) | BatchedReply::Short(reply) => split_reply(reply),
            BatchedReply::Unknown { confirmed, needed } => {
                unknown(command.access, confirmed, needed)
                    .encode(self.settings.version, &mut error);
                (None, &error[..])
            }
            BatchedReply::Declined => {
                self.backoff.on_declined(number, self.first + self.commands.len() as u64);
                let queued = &mut self.commands[at];
                queued.stage = Stage::Queued(arguments(), 0);
                queued.keys = vec![lock];
                let load = Load { reads: (!command.access.writes()).into(), ..queued.load };
                self.load.change(&mut queued.load, load);
                self.ready.push_back(number);
                self.begin_ready(ask, out);
                return false;
            }
        };
        self.backoff.next = 0;
        self.release(&[lock]);
        let ended = &mut self.commands[at];
        let began_micros = ended.began_micros;
        if let (Some(observer), Some(index)) = (&self.observer, ended.index) {
            let micros = began_micros.map_or(0, |at| self.now_micros.saturating_sub(at));
            observer.on_batched_end((index, micros), is_hit, arguments, &self.settings);
        }
        if at == 0 {
            out.last().extend_from_slice(bytes);
            self.load.change(&mut ended.load, Load::default());
            self.commands.pop_front();
            self.first += 1;
        } else {
            let mut held = Chunks::default();
            held.last().extend_from_slice(bytes);
            self.load.change(&mut ended.load, Load { held: bytes.len(), ..Load::default() });
            ended.stage = Stage::Done(held);
        }
        self.send_replies(out);
        self.begin_ready(ask, out);
        self.waits_for_same_pipeline(began_micros, command.access)
    }

    /// Whether the next reply is that of a batched command which has arrived with one that has just ended.
    ///
    /// The commands of a pipeline run on several shards and nodes, and a write to the socket for each of
    /// those would cost more than the commands. But no reply waits for a command that has arrived later,
    /// and the reply to a read does not wait for an fsync.
    #[inline]
    fn waits_for_same_pipeline(&self, began_micros: Option<u64>, ended: KeyAccess) -> bool {
        self.commands.front().is_some_and(|next| {
            matches!(next.stage, Stage::Batched { writes, .. } if ended.writes() || !writes)
                && next.began_micros <= began_micros
        })
    }

    /// Sets the node's clock, in milliseconds since 1970, for [`Session::end_batched`].
    #[inline]
    pub fn set_wall_clock(&mut self, now_ms: u64) {
        self.settings.now_ms = now_ms;
    }
}

/// The error that a request would have given for a write that has not met its level.
#[cold]
fn unknown(access: KeyAccess, confirmed: u8, needed: u8) -> Reply {
    let answer = Response::PutReply(PutReply {
        outcome: Outcome::Unknown,
        dot: None,
        context: Bytes::new(),
        owners: confirmed,
        fallbacks: 0,
        needed,
        siblings: 0,
    });
    let error = match access {
        KeyAccess::Overwrite => written(answer).err(),
        KeyAccess::Read | KeyAccess::Update => results(answer).err(),
    };
    error.expect("an unknown outcome is an error")
}
