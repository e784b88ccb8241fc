//! Keeps a reply that depends on the state from being given twice, while a key has two coordinators.
//!
//! Both may run an `INCR` on the same sum. So a replica looks for *rivals* of a write: changes of the
//! same member or value that its coordinator has not seen. It stores the write anyway, but answers
//! [`StoredBeside`](ringdove_protocol::wire::PeerMessage::StoredBeside), which does not count for the
//! level. Without enough other answers, the outcome is unknown.
//!
//! Invariant: of two such writes that have met their level, one has seen the other. Their majorities
//! share a replica, and that has received one of them second. This needs no clock, no lease and no
//! further round trip.

use ringdove_protocol::causality::{Delta, Dot, DotSet, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Level, PROTOCOL_MIN, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{Section, Subkey};
use ringdove_protocol::wire::{Command, CommandResult, Options, RivalCheck, WriteBatch};

use crate::shard::core::Core;
use crate::shard::quorum::zones::is_exact;

/// Whether replies are protected from rivals under these levels and options. With any other, the user
/// has chosen availability or speed instead.
#[inline]
pub(super) fn is_protected(
    core: &Core,
    (token, key): (Token, &[u8]),
    (read, write): (Level, Level),
    options: Options,
) -> bool {
    let Some(view) = &core.view else { return false };
    let policies = &view.ring.policies;
    let has_one_coordinator = policies.is_empty()
        || ringdove_protocol::key::bucket_of(key)
            .and_then(|bucket| policies.of(bucket))
            .is_none_or(|policy| policy.coordinator.is_preferred());
    view.ring.protocol > PROTOCOL_MIN
        && has_one_coordinator
        && is_exact(view, token.slot(), read, options)
        && (read == write || is_exact(view, token.slot(), write, options))
        && holds(Rule::RivalsAreTold)
}

/// The rivals that would make these results wrong. A command without a result is still to come.
#[inline]
pub(super) fn check_for(commands: &[Command], results: &[CommandResult]) -> RivalCheck {
    let checks =
        commands.iter().enumerate().map(|(at, command)| match (command, results.get(at)) {
            // It reports members as existing, but writes them again, and so undoes a concurrent removal.
            (Command::Put { .. }, Some(CommandResult::Written { added: 0, changed: 0 })) => {
                RivalCheck::Removals
            }
            (Command::Put { members, .. }, Some(CommandResult::Written { added, .. }))
                if *added < members.len() as u64 =>
            {
                RivalCheck::All
            }
            (_, Some(CommandResult::Error(_) | CommandResult::Count(0))) => RivalCheck::None,
            (Command::Increment { .. } | Command::Put { .. }, _) => RivalCheck::Additions,
            (
                Command::Remove { .. }
                | Command::RemoveRange { .. }
                | Command::Delete
                | Command::DeleteSeen { .. }
                | Command::Set { get: true, .. },
                _,
            ) => RivalCheck::All,
            _ => RivalCheck::None,
        });
    checks.fold(RivalCheck::None, RivalCheck::and)
}

/// The rivals of a write that this replica has. `needs` and the deltas' contexts tell what its
/// coordinator has seen.
pub(super) fn find<'a>(
    core: &mut Core,
    token: Token,
    (check, needs): (RivalCheck, &DotSet),
    deltas: impl Iterator<Item = (&'a Key, &'a Delta<Value>)> + Clone,
) -> DotSet {
    let slot = token.slot();
    let first = deltas.clone().find_map(|(_, delta)| delta.dots().next());
    let Some(own) = first.filter(|_| check != RivalCheck::None).map(|dot| dot.actor) else {
        return DotSet::EMPTY;
    };
    let mut seen = needs.clone();
    // The batch of a plain value has no `needs`.
    let plain = deltas.clone().filter(|(key, _)| !key.is_subkey());
    plain.for_each(|(_, delta)| seen.union(&delta.context));
    let first_writes = match check {
        RivalCheck::All => first_writes_in(core, token, deltas.clone()),
        _ => DotSet::EMPTY,
    };
    // The coordinator has ordered its own writes, also later ones that have overtaken this one.
    let unseen = core.store.clock(slot).about(|it| it != own && it != own.serial());
    if unseen.is_within(&seen) || !first_writes.is_empty() {
        return first_writes;
    }
    let is_rival = |dot: &Dot| unseen.contains(*dot) && !seen.contains(*dot);
    let mut rivals = Vec::new();
    let mut deleted = foldhash::HashSet::default();
    for (key, delta) in deltas.filter(|(key, _)| !key.is_history()) {
        core.store.load(token, key.as_bytes());
        let subkey = Subkey::of(key);
        if check != RivalCheck::Additions
            && subkey.is_none_or(|it| matches!(it.section, Section::Cells(_)))
        {
            deleted.insert(key);
        }
        match subkey {
            _ if check == RivalCheck::Removals => {}
            Some(subkey @ Subkey { section: Section::Cells(_), .. }) => {
                let first = Subkey { subtotal: None, ..subkey }.key(&key.parent());
                let end = || Some(Subkey::end_of_cell(&first));
                for (key, entry) in core.store.subkeys_before(token, &first, &end) {
                    let Some(part) = Subkey::of(&key).filter(|it| it.is_in_cell_of(&subkey)) else {
                        break;
                    };
                    let counts = |dot: &Dot| check == RivalCheck::All || part.is_live(*dot);
                    rivals.extend(entry.dots().filter(counts).filter(is_rival));
                }
            }
            // A delete has simply come before a value that it has not seen.
            None if check == RivalCheck::All && !delta.values.is_empty() => {
                rivals.extend(core.local_entry(slot, key).dots().filter(is_rival));
            }
            _ => {}
        }
    }
    if !deleted.is_empty() {
        let deletes = core.store.deletes_unknown_to(slot, &seen);
        let of_these = deletes.filter(|(_, key)| deleted.contains(key)).map(|(dot, _)| dot);
        rivals.extend(of_these.filter(is_rival));
    }
    DotSet::from_iter(rivals)
}

/// Whether a batch takes a value although its overwrite writes it a second time. That is a rival at
/// the batch's own coordinator too, and for the commit of a serial operation.
pub(super) fn takes_first_write(core: &mut Core, token: Token, batch: &WriteBatch) -> bool {
    let takes = batch.rival_check == RivalCheck::All || batch.turn.is_some_and(|turn| turn > 0);
    let deltas = batch.deltas.iter().map(|(key, delta)| (key, delta));
    takes && !first_writes_in(core, token, deltas).is_empty()
}

fn first_writes_in<'a>(
    core: &mut Core,
    token: Token,
    mut deltas: impl Iterator<Item = (&'a Key, &'a Delta<Value>)>,
) -> DotSet {
    let Some((_, delta)) = deltas.find(|(key, _)| !key.is_subkey()) else { return DotSet::EMPTY };
    core.first_writes.take_rivals(token, &delta.context, core.now.elapsed)
}
