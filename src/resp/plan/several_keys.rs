//! Lays out calls in one serial request: those for the keys of a serial bucket, or for a watched key.
//!
//! A key has its old version again when a member, or the key itself, has come and gone. So after
//! `WATCH` each request also asks for the versions of the watched keys that it can read. If one differs,
//! the client's transaction does not run.
//!
//! Invariant: if `EXEC` finds the watched versions, all that the client has read of these keys is true.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{Command, CommandResult};

use super::call::Call;
use crate::step::{Settings, Watch};

/// Why a command is in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Call,
    UseKey,
    /// It asks for the version of a key that is watched with this one.
    Watched(u64),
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
            for (key, version) in readable(watched, calls.clone()) {
                layout.push(key, Command::Version, Role::Watched(*version));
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

/// The watched keys that these calls can read, with their versions.
fn readable<'a, 'w>(
    watched: &'w BTreeMap<Key, u64>,
    calls: impl Iterator<Item = &'a Call>,
) -> BTreeMap<&'w Key, &'w u64> {
    let mut found = BTreeMap::new();
    for Call { key, command, .. } in calls {
        // A script can read keys that it does not name, in its slot.
        if key.is_serial() && matches!(command, Command::Eval { .. }) {
            let slot = Token::of(key).slot();
            let is_near = |it: &Key| it.bucket() == key.bucket() && Token::of(it).slot() == slot;
            found.extend(watched.iter().filter(|(it, _)| is_near(it)));
        }
        let others = command.other_keys().filter_map(|name| key.in_same_bucket(name).ok());
        found.extend(others.chain([key.clone()]).filter_map(|it| watched.get_key_value(&it)));
    }
    found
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
        if let Some(Role::Watched(version)) = role
            && *result != CommandResult::Version(*version)
        {
            settings.watch = Some(Watch::Changed);
        }
        role == Some(&Role::Call)
    });
}
