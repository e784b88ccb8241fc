//! Reads that are available or at level one, when no replica is reachable. They are answered from
//! the hints that this node keeps.
//!
//! Invariant: the reply names hints as its source, and its context covers what is shown and no
//! more. An available read says "not found" only if one of the hints is a delete. Not here: reads
//! that replicas answer (`get`), and how hints are kept (`hints`).

use ringdove_protocol::causality::{Dot, Value, as_shown};
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{FailureReason, GetReply, Read, Response, Source, literal};

use crate::shard::core::Core;
use crate::shard::hints::{Hints, JoinedHints};
use crate::shard::in_flight::continuations::{AfterRead, PendingHintRead};
use crate::shard::in_flight::loads::Values;
use crate::shard::local_replica::written::{without_hidden, written_with};
use crate::shard::quorum::zones;
use crate::shard::replies::ReplyTo;

/// Starts to answer a read from this node's hints of the key.
pub(in crate::shard) fn get_from_hints(
    core: &mut Core,
    hints: &Hints,
    reply_to: ReplyTo,
    Read { get, options }: Read,
) {
    let token = Token::of(&get.key);
    let joined = hints.joined(core, &get.key);
    // No replica can be asked for the missing writes, so the read does not wait for its floor.
    let within =
        core.floor_of(&get.key, &get.floor).is_ok_and(|floor| floor.is_within(&joined.context));
    if !within && holds(Rule::Floor) {
        return core.refuse(reply_to, token, FailureReason::FloorNotInHints);
    }
    let JoinedHints { values, context, renewals } = joined;
    let has_delete = hints.hints_for(core, &get.key).iter().any(|it| it.delta.deleted.is_some());
    let (key, level) = (get.key, get.level);
    let from_hints =
        PendingHintRead { reply_to, token, key, context, renewals, level, options, has_delete };
    core.metrics.gets += 1;
    core.load(values, AfterRead::FromHints(from_hints));
}

/// Replies to a read from hints once their values are loaded. `whole` is false if some could not be
/// read.
pub(in crate::shard) fn reply_from_hints(
    core: &mut Core,
    read: PendingHintRead,
    values: Values,
    whole: bool,
) {
    let PendingHintRead { reply_to, token, key, context, renewals, level, options, has_delete } =
        read;
    if !whole {
        // A reply without the unreadable value would look like a delete.
        return core.refuse(reply_to, token, FailureReason::CorruptHint);
    }
    let mut room = core.config.frame_values_max;
    let total = values.len();
    // The first value is always shown, and further ones as long as they fit into the frame.
    let fits = values.into_iter().enumerate().take_while(|(index, (_, value))| {
        let fits = *index == 0 || value.bytes.len() as u64 <= room;
        room = room.saturating_sub(value.bytes.len() as u64);
        fits
    });
    let mut values: Vec<(Dot, Value)> = fits.map(|(_, value)| value).collect();
    let omitted = total - values.len();
    // The context must not cover values that the client is not shown.
    let context = if omitted == 0 { context } else { written_with(&values) };
    let deadline = |dot: Dot, value: &Value| renewals.deadline(dot, value.meta.expires_at());
    let has_expired = |at: u64| at <= core.now.wall_ms;
    // Expired values are hidden but not deleted. Only a majority of replicas can tell that they
    // were not renewed.
    let hidden =
        values.extract_if(.., |(dot, value)| deadline(*dot, value).is_some_and(has_expired));
    let hidden: Vec<Dot> = hidden.map(|(dot, _)| dot).collect();
    // An expired hint says nothing of the replicas, which may have a renewal or other values.
    let is_unknown = values.is_empty() && omitted == 0 && !has_delete;
    // Without any value the hints are only renewals, which tell no read anything.
    if is_unknown && (options.available || total == 0) && holds(Rule::AbsenceIsKnown) {
        return core.refuse(reply_to, token, literal::NoReplicaReachable { level }.build());
    }
    let view = core.view.as_ref().expect("admitted only with a ring");
    let needed = zones::needed(view, token.slot(), level, options);
    let context = without_hidden(context, &hidden, &values);
    let reply = GetReply {
        values: as_shown(values, &renewals),
        omitted: u16::try_from(omitted).unwrap_or(u16::MAX),
        context: core.seal_context(&key, &context),
        answered: 0,
        needed: u8::try_from(needed).unwrap_or(u8::MAX),
        source: Source::Hints,
    };
    core.reply(reply_to, token, Response::GetReply(reply));
}
