//! Lays out the calls for the keys of a serial bucket in one request.
//!
//! A version cannot tell that a missing key was created and deleted again. So after `WATCH` each
//! request also looks at the watched keys that were missing, in its slots. If the client could have read one of
//! them, its transaction does not run.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::call::Call;
use crate::key::Key;
use crate::resp::step::{Settings, Watch};
use crate::ring::Token;
use crate::wire::{Command, CommandResult, Version};

/// Why a command is in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Call,
    UseKey,
    /// It describes a watched key that was missing.
    Watched,
}

/// The commands of a request, and the role of each.
pub(super) struct Layout {
    key: Key,
    pub(super) commands: Vec<Command>,
    pub(super) roles: Vec<Role>,
}

impl Layout {
    /// The request for these calls, which is sent to the key of the first.
    pub(super) fn of<'a>(
        first: &Key,
        calls: impl Iterator<Item = &'a Call> + Clone,
        settings: &Settings,
    ) -> Self {
        let mut layout = Layout { key: first.clone(), commands: Vec::new(), roles: Vec::new() };
        if let Some(Watch::Keys(watched)) = &settings.watch {
            let missing = watched.iter().filter(|(_, version)| **version == Version::ABSENT.bits());
            let slots = BTreeSet::from_iter(calls.clone().map(|it| Token::of(&it.key).slot()));
            let can_be_read = |key: &Key| {
                key.bucket() == first.bucket() && slots.contains(&Token::of(key).slot())
            };
            for (key, _) in missing.filter(|(key, _)| can_be_read(key)) {
                layout.push(key, Command::Describe, Role::Watched);
            }
        }
        calls.for_each(|call| layout.push(&call.key, call.command.clone(), Role::Call));
        layout
    }

    fn push(&mut self, key: &Key, command: Command, role: Role) {
        if *key != self.key {
            self.key = key.clone();
            self.commands.push(Command::UseKey(Bytes::copy_from_slice(key.key())));
            self.roles.push(Role::UseKey);
        }
        self.commands.push(command);
        self.roles.push(role);
    }
}

/// Keeps the results of the calls, and notes what the others say about the watched keys.
pub(super) fn keep_calls(
    results: &mut Vec<CommandResult>,
    roles: &[Role],
    settings: &mut Settings,
) {
    let mut roles = roles.iter();
    results.retain(|result| {
        let role = roles.next();
        if role == Some(&Role::Watched) && *result != CommandResult::Description(None) {
            settings.watch = Some(Watch::Changed);
        }
        role == Some(&Role::Call)
    });
}
