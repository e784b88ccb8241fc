//! The local copy as one batched command sees it: what it may read and write there.
//!
//! Invariant: a command is served only if a request would have needed nothing but the local copy and
//! one write. So it is declined if its key has siblings, has something expired, waits for the disk or
//! for another command, needs read repair, or would show a write that only this replica may have.

use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::key::{Key, is_serial};
use ringdove_protocol::ring::{Token, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    BatchedCommand, Command, CommandResult, Commands, ConfirmedReplica, Expiry, KeyAccess,
    PlainKey, PutRef, REPLY_BYTES_MAX, Request, RivalCheck, Write,
};

use crate::shard::Shard;
use crate::shard::commands::no_op::found_part_done;
use crate::shard::commands::write_rules::{
    BatchBasis, Room, log_bytes, members_named, members_stored,
};
use crate::shard::execution::{Draft, Execution, Progress};
use crate::shard::forward::wait_rules::timeout_of_replica;
use crate::shard::forward::{Preference, can_coordinate};
use crate::shard::get::held::must_stay;
use crate::shard::in_flight::continuations::Ready;
use crate::shard::in_flight::verdict::Verdict;
use crate::shard::put::{FastBatch, FastDelete};
use crate::shard::replies::ReplyTo;
use crate::shard::rivals;
use crate::storage::FoundKey;

/// What a command has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Written {
    Nothing,
    All,
    /// It has stopped halfway, because a value could not be read.
    Part,
}

/// How much work the commands of a batch may still do.
pub(super) struct Effort {
    /// The members that they may visit.
    pub(super) steps: usize,
    /// The tokens of the overwrites that have become requests. These begin only after the batch.
    pub(super) postponed: Vec<Token>,
}

/// The local copy, for one command.
pub(super) struct Replica<'a> {
    pub(super) shard: &'a mut Shard,
    pub(super) command: BatchedCommand<'a>,
    /// The outcome of the batch's confirmation. An overwrite has none.
    pub(super) verdict: Option<&'a Verdict>,
    /// Whether the command has come from another node.
    pub(super) is_forwarded: bool,
    /// Who is told when the command's write has ended.
    pub(super) reply_to: ReplyTo,
    pub(super) effort: &'a mut Effort,
    pub(super) written: Written,
}

/// A key without subkeys.
enum Plain {
    Missing,
    Value(FoundKey),
}

/// What commands do to their key, as far as the checks before them differ.
enum Action {
    Read,
    /// Their only write changes the TTL.
    Expire,
    /// Their only write changes the TTL and returns the value.
    ReadAndExpire,
    /// They are nothing but a delete.
    Delete,
    Update,
}

impl Action {
    fn of(commands: &Commands) -> Self {
        if !commands.writes() {
            return Self::Read;
        }
        match only_write(commands) {
            Some(Command::Get { .. }) => Self::ReadAndExpire,
            Some(Command::Expire { .. }) => Self::Expire,
            Some(Command::Delete) if commands.commands.len() == 1 => Self::Delete,
            _ => Self::Update,
        }
    }
}

/// The one of these commands that writes, unless none or several do.
fn only_write(commands: &Commands) -> Option<&Command> {
    let mut writes = commands.commands.iter().filter(|it| it.writes());
    writes.next().filter(|_| writes.next().is_none())
}

/// The expiry that a write gives its key, if it changes nothing else.
fn new_expiry_of(write: &Command) -> Option<Expiry> {
    match write {
        Command::Expire { expiry, .. } | Command::Get { expiry } => Some(*expiry),
        _ => None,
    }
}

impl<'a> Replica<'a> {
    /// Whether the command may use the key with these [`Key::as_bytes`].
    #[inline]
    fn may_use(&self, key: &[u8]) -> bool {
        let token = self.command.token;
        // The token chooses the slot, so that of another node is checked like the header of a frame.
        (!self.is_forwarded || Token::of_bytes(key) == token)
            && self.written == Written::Nothing
            && !is_serial(key)
            && !self.shard.core.gate.is_closed(token)
    }

    /// The verdict, if it confirms the command's slot.
    #[inline]
    fn confirmed(&self) -> Option<&'a Verdict> {
        let slot = self.command.token.slot();
        self.verdict.filter(|it| it.confirms(slot, self.shard.core.store.clock(slot)))
    }

    /// Whether the write level of replicas has the command's slot on its disks as it is here. Only then
    /// may a write that finds nothing to do be answered at once (`commands::no_op`).
    #[inline]
    fn replicas_agree(&self, verdict: &Verdict) -> bool {
        let slot = self.command.token.slot();
        let terms = self.command.terms;
        let needed =
            |level| self.shard.core.replicas.others(slot)?.needed_for(level, terms.options());
        // Only the read level of replicas was asked.
        (terms.read == terms.write
            || needed(terms.write).is_some_and(|it| Some(it) <= needed(terms.read)))
            && !self.shard.core.has_changed_after(slot, verdict.durable)
            && verdict.other_clocks(slot).next().is_none()
            || !holds(Rule::ConfirmNoOp)
    }

    /// Whether a read may be answered at once: its slot is the same on this disk and on those of the
    /// asked replicas, or the read may go back. A request waits until a majority has what it shows.
    #[inline]
    fn may_show(&self, verdict: &Verdict, is_typed: bool) -> bool {
        let (core, slot) = (&self.shard.core, self.command.token.slot());
        let terms = self.command.terms;
        !core.has_changed_after(slot, verdict.durable)
            && verdict.other_clocks(slot).next().is_none()
            // The pages so far may have split a write of several members.
            && (!is_typed || self.shard.anti_entropy.unfinished_pull(slot).is_none())
            || !must_stay(core, slot, terms.read, terms.options())
    }

    /// Looks up a key without subkeys. `None` if it has siblings, or if one of the replicas that were
    /// asked may lack its state, which a request repairs.
    #[inline]
    fn find_plain(&mut self, key: &[u8], verdict: &Verdict) -> Option<Plain> {
        let token = self.command.token;
        let slot = token.slot();
        let store = &mut self.shard.core.store;
        if !store.was_written(slot) {
            return Some(Plain::Missing);
        }
        let found = store.find_plain(slot, token, key)?;
        let is_up_to_date = |theirs: &DotSet| match found.value {
            Some((dot, _)) if !found.renewed => theirs.contains(dot),
            // Any dot that the replica lacks may be that of a delete or a renewal of this key.
            _ => store.clock(slot).is_within(theirs),
        };
        let plain = if found.value.is_some() { Plain::Value(found) } else { Plain::Missing };
        verdict.other_clocks(slot).all(is_up_to_date).then_some(plain)
    }

    /// Copies the value of a key into the shard's scratch buffer, unless it has expired.
    #[inline]
    fn copy_value(&mut self, found: &FoundKey, now_ms: u64) -> Option<Dot> {
        let core = &mut self.shard.core;
        let (dot, pointer) = found.value.filter(|(_, it)| it.len as usize <= REPLY_BYTES_MAX)?;
        core.scratch.clear();
        let is_copied = if found.renewed {
            let renewals = core.store.renewals(self.command.token.slot(), found);
            let [(_, renewal)] = renewals.all() else { return None };
            let deadline = renewal.deadline;
            core.store.copy_renewed(pointer, deadline, now_ms, &mut core.scratch)
        } else {
            core.store.copy_value(pointer, now_ms, &mut core.scratch)
        };
        is_copied.then_some(dot)
    }

    /// The timeout of the command's write. Another node must hear of it before it gives up itself.
    fn timeout_ms(&self) -> u32 {
        let config = &self.shard.core.config;
        if self.is_forwarded { timeout_of_replica(config.timeout_default) } else { 0 }
    }

    /// Whether the command's reply must not be one that a rival has made wrong.
    #[inline]
    fn is_protected(&self, key: &[u8]) -> bool {
        let BatchedCommand { token, terms, .. } = self.command;
        rivals::is_protected(
            &self.shard.core,
            (token, key),
            (terms.read, terms.write),
            terms.options(),
        )
    }

    /// Whether the command may change the key with these [`Key::as_bytes`] now.
    fn may_update(&self, key: &[u8]) -> bool {
        let token = self.command.token;
        let core = &self.shard.core;
        self.command.access == KeyAccess::Update
            && can_coordinate(core, token.slot(), self.command.terms.options().scope())
            && (core.handover_marks.is_empty() || self.is_still_routed_here())
            && !self.shard.commands.has_queue(token)
            && core.retention(key).is_none()
    }

    /// Whether no handover has begun while the command of this node's client waited for its confirmation.
    /// Its notice may already be acknowledged.
    #[cold]
    fn is_still_routed_here(&self) -> bool {
        let core = &self.shard.core;
        let options = self.command.terms.options();
        let preference =
            Preference { slot: self.command.token.slot(), scope: options.scope(), options };
        self.is_forwarded
            || !self.command.terms.is_routed()
            || preference.ready_replica(core) == Some(core.me())
    }

    /// Deletes a key without subkeys. Returns whether it has had a value.
    fn delete_plain(&mut self, key: &[u8], verdict: &Verdict, strict: bool) -> Option<bool> {
        // Also a missing key must wait its turn: a write of several steps may have emptied it.
        if !self.may_update(key) {
            return None;
        }
        let Plain::Value(found) = self.find_plain(key, verdict)? else { return Some(false) };
        // An expired value must not be counted, and only its bytes are sure to tell.
        let value = self.copy_value(&found, verdict.began_ms)?;
        let token = self.command.token;
        let terms = self.command.terms;
        let (timeout_ms, minds_rivals) = (self.timeout_ms(), self.is_protected(key));
        let delete = FastDelete { token, key, value, terms, strict, timeout_ms, minds_rivals };
        let Shard { core, puts, .. } = &mut *self.shard;
        puts.delete_fast(core, self.reply_to, delete).then(|| {
            self.written = Written::All;
            true
        })
    }

    /// Checks that the reply to a `GETEX` will fit its batch. Once it has written, it can no longer
    /// be declined for that.
    fn check_reply_size(&mut self, key: &[u8], verdict: &Verdict) -> Option<()> {
        let Plain::Value(found) = self.find_plain(key, verdict)? else { return Some(()) };
        let (_, pointer) = found.value?;
        (pointer.len as usize <= REPLY_BYTES_MAX / 2).then_some(())
    }

    /// Checks that commands may write, and that they will not pause halfway. Returns the terms of
    /// their batch.
    fn prepare_write(&mut self, key: &Key, commands: &Commands, strict: bool) -> Option<FastBatch> {
        let token = self.command.token;
        let timeout_ms = self.timeout_ms();
        let may_update = self.may_update(key.as_bytes());
        let core = &mut self.shard.core;
        let is_simple = |it: &Command| {
            matches!(it, Command::Put { .. } | Command::Increment { .. } | Command::Remove { .. })
                || !it.writes()
        };
        let write = only_write(commands);
        let new_expiry = write.and_then(new_expiry_of);
        // A deadline that has passed deletes the key.
        let is_delete = matches!(write, Some(Command::Delete))
            || new_expiry == Some(Expiry::In(0))
            || matches!(new_expiry, Some(Expiry::At(at)) if at <= core.now.wall_ms);
        let members = match is_delete {
            true => members_stored(core, token, key) + 1,
            false => members_named(commands),
        };
        let bytes = log_bytes(key, commands, members);
        // On a node that is nearly full even a delete is left to a request, which needs less.
        let room = Room { bytes, spares_reserve: true, adds_members: true };
        let slot = token.slot();
        let fits = may_update
            && (is_delete || new_expiry.is_some() || commands.commands.iter().all(is_simple))
            && members <= core.config.members_per_batch()
            && room.check(core).is_ok()
            && !core.lacks_own_dots(slot);
        let terms =
            FastBatch::of_command(core, &self.command, strict, timeout_ms).filter(|_| fits)?;
        core.store.keep_together(bytes);
        Some(terms)
    }

    /// Runs commands that have passed every check, and sends what they write on these `terms`.
    /// Returns whether they have written, or `None` if they have not run to their end.
    fn execute(
        &mut self,
        key: &Key,
        commands: &Commands,
        terms: Option<FastBatch>,
        results: &mut Vec<CommandResult>,
    ) -> Option<bool> {
        let token = self.command.token;
        let began_ms = self.verdict?.began_ms;
        let is_in_doubt = terms.is_some() && !self.replicas_agree(self.verdict?);
        let first_result = results.len();
        let is_protected = terms.is_some() && self.is_protected(key.as_bytes());
        let Shard { core, commands: groups, puts, .. } = &mut *self.shard;
        let clock = terms.as_ref().map(|_| core.store.clock(token.slot()).clone());
        let stable = terms.as_ref().and_then(|it| groups.stable_clock(token.slot(), it.epoch()));
        let mut draft = Draft::default();
        let time = (began_ms, stable);
        let mut execution = Execution::new(core, (token, key), commands, time, &mut draft);
        let has_ended = execution.has_expired() == Ok(false)
            && execution.run(results, &mut Progress::default()).is_ok();
        let wants_stable = execution.wants_stable();
        self.effort.steps = self.effort.steps.saturating_sub(execution.steps_taken());
        if !has_ended {
            // The request that follows begins its own attempts at values that are not cached.
            core.gate.forget(token);
        }
        core.metrics.gets += u64::from(has_ended);
        let has_written = !draft.deltas.is_empty();
        let must_confirm = is_in_doubt
            && has_ended
            && (!has_written || found_part_done(commands, &results[first_result..]));
        if !has_written && !must_confirm {
            return has_ended.then_some(false);
        }

        let (terms, clock) = terms.zip(clock).expect("commands that only read write nothing");
        core.hold_notifications(self.reply_to, draft.take_notifications().collect());
        let terms = if must_confirm { terms.strict() } else { terms };
        let is_read_and_write = commands.is_read_and_write && !must_confirm;
        let rival_check = match is_protected {
            true => rivals::check_for(&commands.commands, &results[first_result..]),
            false => RivalCheck::None,
        };
        let basis = BatchBasis { token, key, clock, is_read_and_write, rival_check };
        let batch = basis.into_batch(core, draft);
        puts.send_batch_fast(core, self.reply_to, terms, &batch);
        self.written = if has_ended { Written::All } else { Written::Part };
        if wants_stable {
            self.shard.coordinator().stabilise(token, key);
        }
        has_ended.then_some(has_written)
    }
}

impl ConfirmedReplica for Replica<'_> {
    fn view(&self) -> &View {
        self.shard.core.view.as_ref().expect("admitted only with a ring")
    }

    fn now_ms(&self) -> u64 {
        self.shard.core.now.wall_ms
    }

    fn get(&mut self, key: &[u8]) -> Option<PlainKey<'_>> {
        let verdict =
            self.confirmed().filter(|it| self.may_use(key) && self.may_show(it, false))?;
        // The look-up comes first, because it loads the key.
        let plain = self.find_plain(key, verdict)?;
        if self.shard.core.store.is_typed(self.command.token, key) {
            return Some(PlainKey::Typed);
        }
        let dot = match plain {
            Plain::Missing => None,
            Plain::Value(found) => Some(self.copy_value(&found, verdict.began_ms)?),
        };
        let core = &mut self.shard.core;
        core.metrics.gets += 1;
        Some(dot.map_or(PlainKey::Missing, |dot| PlainKey::Value(dot, &core.scratch)))
    }

    fn run(
        &mut self,
        key: &Key,
        commands: &Commands,
        is_strict: bool,
        results: &mut Vec<CommandResult>,
    ) -> Option<bool> {
        let token = self.command.token;
        let bytes = key.as_bytes();
        let verdict = self.confirmed().filter(|_| self.may_use(bytes))?;
        let store = &mut self.shard.core.store;
        let is_loaded = store.load_at_once(token, bytes) && !store.is_partly_cached(token, bytes);
        if !is_loaded || commands.is_serial || commands.is_transaction {
            return None;
        }
        let is_typed = store.is_typed(token, bytes);
        match Action::of(commands) {
            Action::Read if !self.may_show(verdict, is_typed) => return None,
            Action::ReadAndExpire if is_typed => return None,
            Action::ReadAndExpire => self.check_reply_size(bytes, verdict)?,
            // These do not replace the value, so siblings and read repair are left to a request.
            Action::Read | Action::Expire if !is_typed => {
                self.find_plain(bytes, verdict)?;
            }
            Action::Delete if !is_typed => {
                let has_deleted = self.delete_plain(bytes, verdict, is_strict)?;
                if has_deleted || self.replicas_agree(verdict) {
                    results.push(CommandResult::Count(has_deleted.into()));
                    return Some(has_deleted);
                }
            }
            _ => {}
        }
        let terms = match commands.writes() {
            true => Some(self.prepare_write(key, commands, is_strict)?),
            false => None,
        };
        self.execute(key, commands, terms, results)
    }

    fn overwrite(&mut self, mut write: Write) -> bool {
        let key = write.put.key.as_bytes();
        let is_allowed = self.command.access == KeyAccess::Overwrite
            && self.may_use(key)
            && self.shard.core.retention(key).is_none()
            && write.check().is_ok();
        if !is_allowed {
            return false;
        }
        let terms = self.command.terms;
        write.put.level = terms.write;
        write.options = terms.options().with_routed(terms.is_routed());
        write.put.timeout_ms = self.timeout_ms();
        let token = self.command.token;
        // An earlier overwrite may have found the key cold, and this one must not overtake it.
        let put = PutRef::of(&write).filter(|_| !self.effort.postponed.contains(&token));
        let is_begun = put.is_some_and(|put| {
            self.shard.write_routed_fast(self.reply_to, token, write.options, &put)
        });
        if !is_begun {
            self.effort.postponed.push(token);
            let request = Box::new(Request::Put(write));
            self.shard.core.ready.push_back(Ready::Coordinate(self.reply_to, request));
        }
        self.written = Written::All;
        true
    }
}
