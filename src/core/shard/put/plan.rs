//! The checks that can refuse a write, and the causal context that the write will carry.
//!
//! Invariant: nothing here changes any state, so a refused write has no effect. Not here: the write
//! itself (`put`).

use ringdove_protocol::causality::{Delta, DotSet, Value};
use ringdove_protocol::key::VALUE_BYTES_MAX;
use ringdove_protocol::ring::{Token, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::WriteBatch;
use ringdove_protocol::wire::{
    Basis, FailureReason, Level, Options, Put, UnmetLevel, Write, literal,
};

use super::value_bytes;
use crate::document::SIBLING_BYTES_MAX;
use crate::shard::core::Core;
use crate::shard::hints::Hints;
use crate::shard::quorum::HintRole;
use crate::shard::quorum::zones::{replicas_in_scope, replicas_needed};

/// A write that has passed all checks.
pub(super) struct Plan {
    /// The ring position of the key.
    pub(super) token: Token,
    /// How many nodes must acknowledge the write.
    pub(super) needed: usize,
    /// The causal context: the dots that the write replaces.
    pub(super) seen: DotSet,
    /// The delta, if its dots are minted already. That is so for a retry and for renewals.
    pub(super) earlier: Option<Delta<Value>>,
    /// Whether `earlier` may have taken effect already.
    pub(super) is_repeated: bool,
    /// Whether the write is short however many nodes acknowledge it.
    pub(super) fell_short: bool,
    /// The deltas of commands, if the write is such a batch. They are applied here already.
    pub(super) batch: Option<Box<WriteBatch>>,
    /// Whether fallbacks are asked to keep hints for the replicas that miss the write.
    pub(super) leaves_hints: bool,
}

/// Runs every check that can refuse a write, without changing anything.
pub(super) fn plan_put(
    core: &Core,
    hints: &Hints,
    write: &Write,
    earlier: Option<Delta<Value>>,
) -> Result<Plan, FailureReason> {
    let Write { put, options, .. } = write;
    let view = core.view.as_ref().expect("admitted only with a ring");
    let token = Token::of(&put.key);
    if value_bytes(put) > VALUE_BYTES_MAX {
        return Err(literal::ValueTooLarge {
            bytes: value_bytes(put),
            limit_bytes: VALUE_BYTES_MAX,
        }
        .build());
    }
    // A node that is no replica stores the write once for each replica, as hints.
    let replica = view.is_replica(token.slot());
    let records = if replica { 1 } else { view.ring.replica_set(token.slot()).len() as u64 };
    let bytes = (put.key.as_bytes().len() + value_bytes(put)) as u64;
    core.check_disk(records * bytes, put.value.is_some())?;
    // Deletes must pass when the key memory is full, because they are the way to free it.
    if replica && put.value.is_some() {
        core.check_key_memory(&put.key)?;
    }
    let needed = needed_for_put(view, token, (put.level, put.strict), *options)
        .map_err(|reason| reason.with_unmet_level(UnmetLevel::Write))?;
    // Replicas that seem up have not taken the write, and this node could only keep hints.
    if !replica && HintRole::of((put.level, put.strict), *options) == HintRole::None {
        return Err(literal::NoReplicaReachable { level: put.level }.build());
    }
    let seen = match &earlier {
        // A retry keeps the context of its first attempt. A fresh one could cover values that were
        // written since.
        Some(delta) => delta.context.clone(),
        None => replaced_dots(core, hints, view, token, put)?,
    };
    // An earlier attempt has passed this check, and may be on other replicas already. A delete adds
    // no sibling.
    if earlier.is_none() && put.value.is_some() {
        check_siblings(core, hints, view, token, put, &seen)?;
    }
    if !replica {
        hints.check_hint_room(core, view.ring.replica_set(token.slot()).len(), put)?;
    }
    // No replica of the zone has taken this write, so the next local read will not find it there.
    let fell_short = !replica && options.local && options.available;
    Ok(Plan {
        token,
        needed,
        seen,
        earlier,
        is_repeated: false,
        fell_short,
        batch: None,
        leaves_hints: true,
    })
}

/// Whether a write is a delete without a context, which removes the values that it finds.
fn deletes_what_it_finds(put: &Put) -> bool {
    put.value.is_none() && put.basis == Basis::Overwrite && holds(Rule::NoBlindRemoval)
}

/// Whether a write is a delete without a context for which this node has no value, in its replica or
/// in its hints. It can remove only what other replicas report.
pub(super) fn delete_finds_no_value(core: &Core, hints: &Hints, put: &Put) -> bool {
    if !deletes_what_it_finds(put) {
        return false;
    }
    let view = core.view.as_ref().expect("admitted only with a ring");
    let slot = Token::of(&put.key).slot();
    if view.is_replica(slot) {
        core.local_entry(slot, &put.key).values().is_empty()
    } else {
        hints.joined(core, &put.key).values.is_empty()
    }
}

/// The levels that a write cannot meet if the read that it begins with has failed.
pub(in crate::shard) fn unmet_with_read(
    view: &View,
    token: Token,
    level: (Level, bool),
    options: Options,
) -> UnmetLevel {
    match needed_for_put(view, token, level, options) {
        Ok(_) => UnmetLevel::Read,
        Err(_) => UnmetLevel::Both,
    }
}

/// Returns how many nodes must acknowledge the write, or a failure if too few are reachable.
fn needed_for_put(
    view: &View,
    token: Token,
    (level, strict): (Level, bool),
    options: Options,
) -> Result<usize, FailureReason> {
    let slot = token.slot();
    let needed = replicas_needed(view, slot, level, options)?;
    let replicas = replicas_in_scope(view, slot, options).filter(|it| view.is_up(*it)).count();
    // This node's disk is enough for an available write, and for one that hints may stand in for.
    let takes_hints = HintRole::of((level, strict), options) != HintRole::None;
    if replicas >= needed || takes_hints || options.available && view.is_replica(slot) {
        return Ok(needed);
    }
    // Failing here, before a dot is minted, lets the client know that nothing was written.
    let reachable = replicas;
    Err(literal::TooFewReplicasForWrite { level, needed, reachable, fallbacks: 0, strict }.build())
}

/// Returns the causal context of a new write: the dots that it replaces.
fn replaced_dots(
    core: &Core,
    hints: &Hints,
    view: &View,
    token: Token,
    put: &Put,
) -> Result<DotSet, FailureReason> {
    let slot = token.slot();
    match &put.basis {
        // A blind write has seen nothing, so it becomes a sibling of any existing value.
        Basis::Blind => Ok(DotSet::EMPTY),
        Basis::Context(sealed) => core.open_context(view, &put.key, sealed),
        // An overwrite starts with what this node has. The other replicas report what that missed
        // (see `overwrite_round2`).
        Basis::Overwrite if view.is_replica(slot) => {
            Ok(core.local_entry(slot, &put.key).context(core.store.clock(slot)))
        }
        Basis::Overwrite => Ok(hints.joined(core, &put.key).context),
    }
}

/// Refuses a write that would take a key beyond the sibling limit.
fn check_siblings(
    core: &Core,
    hints: &Hints,
    view: &View,
    token: Token,
    put: &Put,
    seen: &DotSet,
) -> Result<(), FailureReason> {
    let values = if view.is_replica(token.slot()) {
        core.local_entry(token.slot(), &put.key).values().to_vec()
    } else {
        hints.joined(core, &put.key).values
    };
    let staying = || values.iter().filter(|(dot, _)| !seen.contains(*dot));
    let after = staying().count() + 1;
    let bytes = value_bytes(put) as u64 + staying().map(|(_, it)| u64::from(it.len)).sum::<u64>();
    // A read must get all siblings of a document to merge them.
    let limit = match put.key.is_document() && bytes > SIBLING_BYTES_MAX {
        true => values.len().max(2),
        false => core.config.siblings_max,
    };
    // Repair ignores the limit, so a key can be above it. A write that adds no sibling must still
    // pass, or the conflict could not be resolved step by step.
    if after <= limit || after <= values.len() {
        return Ok(());
    }
    Err(literal::TooManySiblings { siblings: values.len(), limit }.build())
}
