//! The keyspace notifications that commands cause, with the names and in the order of Redis.
//!
//! Invariant: an event is noted in the draft that has its deltas, and is dropped with them. Not here:
//! when the events leave (`core::notifications`).

use std::collections::BTreeSet;

use ringdove_protocol::key::Key;
use ringdove_protocol::types::{DataType, Range};
use ringdove_protocol::wire::{
    Command, CommandResult, End, Expiry, Increment, KeyEvent, ListCommand, Notification,
};

use super::{Execution, Progress, Stop};

/// What is known of a command's earlier steps.
#[derive(Debug, Clone, Copy)]
pub(super) struct Begun {
    /// Whether the key existed before the command.
    existed: bool,
    has_written: bool,
}

fn by_end(end: End, left: KeyEvent, right: KeyEvent) -> KeyEvent {
    if end == End::Left { left } else { right }
}

/// The event that is named after a command which has written, unless it has changed nothing.
fn own_event(command: &Command, result: &CommandResult) -> Option<KeyEvent> {
    use DataType::{Hash, Set, SortedSet};
    Some(match (command, result) {
        (_, CommandResult::Unmet(_)) => return None,
        (Command::Set { .. } | Command::SetIf { .. } | Command::Lease(_), _) => KeyEvent::Set,
        (Command::Append { .. }, _) => KeyEvent::Append,
        (Command::Increment { data_type, by, .. }, _) => match (data_type, by) {
            (_, Increment::Score(_)) => KeyEvent::ZIncr,
            (Hash, Increment::Integer(_)) => KeyEvent::HIncrBy,
            (Hash, Increment::Decimal(_)) => KeyEvent::HIncrByFloat,
            (_, Increment::Integer(_)) => KeyEvent::IncrBy,
            (_, Increment::Decimal(_)) => KeyEvent::IncrByFloat,
        },
        (Command::Put { data_type: Hash, .. } | Command::PutIfAbsent { .. }, _) => KeyEvent::HSet,
        // A member that is there is written again.
        (_, CommandResult::Written { added: 0, changed: 0 }) => return None,
        (Command::Put { data_type: Set, .. }, _) => KeyEvent::SAdd,
        (Command::Put { .. }, _) => KeyEvent::ZAdd,
        (_, CommandResult::Count(0)) => return None,
        (Command::Expire { expiry, .. } | Command::Get { expiry }, _) => match expiry {
            Expiry::Never => KeyEvent::Persist,
            Expiry::Kept | Expiry::In(_) | Expiry::At(_) => KeyEvent::Expire,
        },
        (Command::Remove { data_type: Hash, .. }, _) => KeyEvent::HDel,
        (Command::Remove { data_type: Set, .. }, _) => KeyEvent::SRem,
        (Command::Remove { .. }, _) => KeyEvent::ZRem,
        (Command::RemoveRange { range }, _) => match range {
            Range::Ranks(..) => KeyEvent::ZRemRangeByRank,
            Range::Scores(..) => KeyEvent::ZRemRangeByScore,
            Range::Names(..) => KeyEvent::ZRemRangeByLex,
        },
        (Command::Pop { data_type: SortedSet, reverse: true, .. }, _) => KeyEvent::ZPopMax,
        (Command::Pop { data_type: SortedSet, .. }, _) => KeyEvent::ZPopMin,
        (Command::Pop { .. }, _) => KeyEvent::SPop,
        (Command::List(command), _) => match *command {
            ListCommand::Push { end, .. } => by_end(end, KeyEvent::LPush, KeyEvent::RPush),
            ListCommand::Pop { end, .. } | ListCommand::Move { from: end, .. } => {
                by_end(end, KeyEvent::LPop, KeyEvent::RPop)
            }
            ListCommand::Set { .. } => KeyEvent::LSet,
            ListCommand::Insert { .. } => KeyEvent::LInsert,
            ListCommand::Remove { .. } => KeyEvent::LRem,
            ListCommand::Trim { .. } => KeyEvent::LTrim,
            ListCommand::Length | ListCommand::Range { .. } | ListCommand::Find { .. } => {
                return None;
            }
        },
        (Command::History(command), _) if command.adds() => KeyEvent::Restore,
        _ => return None,
    })
}

impl Execution<'_> {
    /// Runs a command that may write, and notes its events when it has ended.
    #[inline(never)]
    pub(super) fn run_with_events(
        &mut self,
        command: &Command,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        // An import sends this for every collection, and it removes nothing that a client could see.
        if matches!(command, Command::Expire { expiry: Expiry::Never, .. })
            && self.deadlines()?.iter().all(Option::is_none)
        {
            return self.dispatch(command, progress);
        }
        let first = || Begun { existed: self.data_type().is_some(), has_written: false };
        let mut begun = progress.begun.unwrap_or_else(first);
        let deltas_before = self.draft.deltas.len();
        let result = self.dispatch(command, progress);
        begun.has_written |= self.draft.deltas.len() > deltas_before;
        progress.begun = Some(begun).filter(|it| it.has_written);
        match (command, &result) {
            // Redis reports this also if nothing was removed.
            (Command::List(ListCommand::Trim { .. }), Ok(CommandResult::Count(0)))
                if begun.existed =>
            {
                self.note(self.key, KeyEvent::LTrim);
            }
            (_, Ok(result)) if begun.has_written => self.note_command(command, result, begun),
            _ => {}
        }
        result
    }

    fn note_command(&mut self, command: &Command, result: &CommandResult, begun: Begun) {
        match (command, result) {
            // The commands that a script calls have noted their own events.
            (Command::Eval { .. }, _) => {}
            (Command::Rename { to, .. }, CommandResult::Count(_)) => {
                let target = self.other_key(to);
                self.note(&target, KeyEvent::New);
                self.note(self.key, KeyEvent::RenameFrom);
                self.note(&target, KeyEvent::RenameTo);
            }
            (Command::SetAllIfAbsent { pairs }, CommandResult::Count(_)) => {
                let mut created = BTreeSet::new();
                for (name, _) in pairs {
                    let key = self.other_key(name);
                    if created.insert(name) {
                        self.note(&key, KeyEvent::New);
                    }
                    self.note(&key, KeyEvent::Set);
                }
            }
            (Command::PopFirst { sources, end, .. }, CommandResult::Popped { key, .. }) => {
                let event = match sources.are_sorted_sets {
                    true => by_end(*end, KeyEvent::ZPopMin, KeyEvent::ZPopMax),
                    false => by_end(*end, KeyEvent::LPop, KeyEvent::RPop),
                };
                self.with_key(&self.other_key(key), |it| it.note_change(Some(event), true));
            }
            (Command::List(ListCommand::Move { target, to, .. }), _) => {
                let target = self.other_key(target);
                let is_own = target == *self.key;
                self.with_key(&target, |it| {
                    let existed =
                        is_own || it.member_count(ringdove_protocol::types::list::ELEMENTS) > 1;
                    it.note_change(Some(by_end(*to, KeyEvent::LPush, KeyEvent::RPush)), existed);
                });
                self.note_change(own_event(command, result), true);
            }
            _ => {
                let event = own_event(command, result);
                self.note_change(event, begun.existed);
                let has_ttl = matches!(
                    command,
                    Command::Set { expiry: Expiry::In(_) | Expiry::At(_), .. }
                        | Command::SetIf { expiry: Expiry::In(_) | Expiry::At(_), .. }
                        | Command::Lease(_)
                );
                if has_ttl && event.is_some() && self.data_type().is_some() {
                    self.note(self.key, KeyEvent::Expire);
                }
            }
        }
    }

    /// Notes an event of the key, and that the key has come or gone with it.
    fn note_change(&mut self, event: Option<KeyEvent>, existed: bool) {
        let exists = self.data_type().is_some();
        // A deadline that has passed makes these a plain delete.
        let is_void = |it: &KeyEvent| {
            !exists && matches!(it, KeyEvent::Set | KeyEvent::Expire | KeyEvent::Restore)
        };
        let events = [
            (exists && !existed).then_some(KeyEvent::New),
            event.filter(|it| !is_void(it)),
            (existed && !exists).then_some(KeyEvent::Del),
        ];
        events.into_iter().flatten().for_each(|event| self.note(self.key, event));
    }

    /// Notes that the key is gone because this deadline has passed.
    pub(super) fn note_expired(&mut self, deadline: Option<u64>) {
        if self.core.notifications.are_on {
            let key = self.key.clone();
            self.add_to_draft(Notification { key, event: KeyEvent::Expired, deadline });
        }
    }

    fn note(&mut self, key: &Key, event: KeyEvent) {
        self.add_to_draft(Notification::new(key.clone(), event));
    }

    fn add_to_draft(&mut self, notification: Notification) {
        if self.core.reports(&notification.key, notification.event) {
            self.draft.notifications.push((self.draft.deltas.len(), notification));
        }
    }
}
