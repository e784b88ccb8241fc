//! Reasons to refuse a write, and the values that it replaces.
//!
//! Invariant: nothing is changed here, so a refused write has no effect. Not here: the writing (the module above).

use super::value_bytes;
use crate::causality::{Delta, Dot, DotSet, Value};
use crate::key::VALUE_BYTES_MAX;
use crate::ring::{Token, View};
use crate::shard::core::Core;
use crate::shard::hints::Hints;
use crate::shard::quorum::{replicas_needed, unreachable_message};
use crate::storage::Disk;
use crate::wire::{Basis, Failure, FailureCode, Put};

/// A write that will be carried out.
pub(super) struct Plan {
    /// The token of its key.
    pub(super) token: Token,
    /// How many nodes must have it.
    pub(super) needed: usize,
    /// The dots that it replaces.
    pub(super) seen: DotSet,
    /// The delta, if it has its dots already: that of an earlier attempt, or renewals.
    pub(super) earlier: Option<Delta<Value>>,
}

/// All checks that may refuse a write. Nothing is changed here.
pub(super) fn plan_put<D: Disk>(
    core: &Core<D>,
    hints: &Hints,
    put: &Put,
    earlier: Option<Delta<Value>>,
) -> Result<Plan, Failure> {
    let view = core.view.as_ref().expect("admitted only with a ring");
    let token = Token::of(&put.key);
    let refused = |message: String| Err(Failure::new(FailureCode::Refused, message));
    if value_bytes(put) > VALUE_BYTES_MAX {
        return refused(format!(
            "the value has {} bytes; nothing was written; use at most {VALUE_BYTES_MAX}",
            value_bytes(put)
        ));
    }
    // Without a copy of its own this node keeps a hint for each replica.
    let replica = view.is_replica(token.slot());
    let records = if replica { 1 } else { view.ring.replica_set(token.slot()).len() as u64 };
    let bytes = (put.key.as_bytes().len() + value_bytes(put)) as u64;
    core.check_disk(records * bytes, put.value.is_some())?;
    if replica && put.value.is_some() {
        core.check_key_memory(&put.key)?;
    }
    let needed = needed_for_put(view, token, put)?;
    let seen = match &earlier {
        Some(delta) => delta.context.clone(),
        None => replaced_dots(core, hints, view, token, put)?,
    };
    if earlier.is_none() {
        check_siblings(core, hints, view, token, put, &seen)?;
    }
    if !replica {
        hints.check_hint_room(core, view.ring.replica_set(token.slot()).len(), put)?;
    }
    Ok(Plan { token, needed, seen, earlier })
}

/// How many nodes must have the write, if that many can be reached at all.
fn needed_for_put(view: &View, token: Token, put: &Put) -> Result<usize, Failure> {
    let replica_set = view.ring.replica_set(token.slot());
    let needed = replicas_needed(put.level, replica_set.len())?;
    let replicas = replica_set.iter().filter(|replica| view.is_up(**replica)).count();
    if replicas >= needed {
        return Ok(needed);
    }
    let fallbacks = view.ring.fallbacks(token);
    let fallbacks = fallbacks.iter().filter(|other| view.is_up(**other)).count();
    let enough = replicas + fallbacks >= needed;
    if enough && !put.strict {
        return Ok(needed);
    }
    let mut message = unreachable_message(put.level, needed, replicas);
    if !put.strict && fallbacks > 0 {
        let plural = if fallbacks == 1 { "" } else { "s" };
        message.push_str(&format!(", plus {fallbacks} fallback{plural}"));
    }
    let next = FailureCode::LevelNotMet.next();
    message.push_str(&format!("; nothing was written; {next}"));
    if enough {
        message.push_str("; without --strict, fallbacks count too");
    }
    Err(Failure::new(FailureCode::LevelNotMet, message))
}

/// The dots that the write replaces.
fn replaced_dots<D: Disk>(
    core: &Core<D>,
    hints: &Hints,
    view: &View,
    token: Token,
    put: &Put,
) -> Result<DotSet, Failure> {
    let slot = token.slot();
    match &put.basis {
        Basis::Blind => Ok(DotSet::EMPTY),
        Basis::Context(sealed) => core.open_context(view, &put.key, sealed),
        Basis::Overwrite if view.is_replica(slot) => {
            Ok(core.local_entry(slot, &put.key).context(core.store.clock(slot)))
        }
        Basis::Overwrite => Ok(hints.joined(core, &put.key).context),
    }
}

fn check_siblings<D: Disk>(
    core: &Core<D>,
    hints: &Hints,
    view: &View,
    token: Token,
    put: &Put,
    seen: &DotSet,
) -> Result<(), Failure> {
    let dots: Vec<Dot> = if view.is_replica(token.slot()) {
        core.local_entry(token.slot(), &put.key).dots().collect()
    } else {
        hints.joined(core, &put.key).values.iter().map(|(dot, _)| *dot).collect()
    };
    let kept = dots.iter().filter(|dot| !seen.contains(**dot)).count();
    let after = kept + usize::from(put.value.is_some());
    if after <= core.config.siblings_max || after <= dots.len() {
        return Ok(());
    }
    Err(Failure::new(
        FailureCode::TooManySiblings,
        format!(
            "the key has {} conflicting values, and at most {} are allowed; nothing was written; {}",
            dots.len(),
            core.config.siblings_max,
            FailureCode::TooManySiblings.next()
        ),
    ))
}
