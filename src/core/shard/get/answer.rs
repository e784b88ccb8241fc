//! What a read answers: the joined values, as far as their bytes are here, or why there are none.
//!
//! Invariant: the context covers exactly the values shown, those that the read deleted, and what they had replaced.

use super::{GetRequest, Purpose};
use crate::causality::{Dot, Seen, Value, as_shown};
use crate::ring::MemberNumber;
use crate::shard::core::Core;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::in_flight::continuations::{PendingRenewal, Ready};
use crate::shard::local_replica::written::{without_hidden, written_with};
use crate::storage::Disk;
use crate::storage::ValuePointer;
use crate::wire::{FailureReason, GetReply, Response, Source};

/// The part of a joined answer that can be shown, as far as the bytes are known.
pub(super) enum Readiness {
    /// These dots can be shown, and this many more are left out.
    Ready(Vec<Dot>, usize),
    /// First these bytes must be read from the own disk.
    Load(Vec<(Dot, ValuePointer)>),
    /// First this member must be asked for bytes again.
    Refetch(MemberNumber),
    /// No replica that answered has the bytes of this dot.
    Unavailable(Dot),
}

/// Which of the joined values can be shown now, or what is missing first.
pub(super) fn readiness<D: Disk>(core: &Core<D>, get: &GetRequest, joined: &Seen<()>) -> Readiness {
    let own = |dot: &Dot| get.local.value(*dot).filter(|_| !get.unreadable.contains(dot));
    let (mut room, mut shown, mut wanted) = (core.config.frame_values_max, vec![], vec![]);
    let dots = get.values_to_load(core, joined);
    for (index, dot) in dots.iter().copied().enumerate() {
        let size = match (get.values.get(&dot), own(&dot)) {
            (Some(value), _) => value.bytes.len() as u64,
            (None, Some(place)) => {
                wanted.push((dot, *place));
                u64::from(place.len)
            }
            (None, None) => {
                let holder = get.answers.iter().find(|(member, seen)| {
                    !core.is_me(**member) && seen.dots().any(|theirs| theirs == dot)
                });
                return holder.map_or(Readiness::Unavailable(dot), |(member, _)| {
                    Readiness::Refetch(*member)
                });
            }
        };
        if size > room && index > 0 {
            wanted.retain(|(other, _)| *other != dot);
            break;
        }
        room = room.saturating_sub(size);
        shown.push(dot);
    }
    if wanted.is_empty() {
        let omitted = dots.len() - shown.len();
        Readiness::Ready(shown, omitted)
    } else {
        Readiness::Load(wanted)
    }
}

/// Ends the read for its purpose.
pub(super) fn reply_get<D: Disk>(
    core: &mut Core<D>,
    get: &mut GetRequest,
    joined: &Seen<()>,
    (dots, omitted): (&[Dot], usize),
    source: Source,
) {
    let Some(reply_to) = get.reply_to.take() else { return };
    match std::mem::replace(&mut get.purpose, Purpose::Show) {
        Purpose::Show => {}
        Purpose::Remove(id) => return core.ready.push_back(Ready::InternalRequestEnded(id, true)),
        Purpose::Renew(requested) => {
            let deadlines =
                joined.dots().map(|dot| (dot, get.original_deadline(core, dot))).collect();
            let (seen, began_ms, deadline) = (joined.clone(), get.began_ms, get.deadline);
            let renewing = PendingRenewal {
                reply_to,
                requested: *requested,
                seen,
                deadlines,
                began_ms,
                deadline,
            };
            return core.ready.push_back(Ready::Renew(Box::new(renewing)));
        }
    }
    core.pacer.record_read_latency(core.now.elapsed.saturating_sub(get.began));
    let mut values: Vec<(Dot, Value)> =
        dots.iter().filter_map(|dot| Some((*dot, get.values.get(dot)?.clone()))).collect();
    let context = if omitted == 0 { joined.context.clone() } else { written_with(&values) };
    let hidden = values.extract_if(.., |(dot, _)| get.hides(core, joined, *dot));
    let hidden: Vec<Dot> =
        hidden.map(|(dot, _)| dot).filter(|dot| !get.expiry.has_deleted(*dot)).collect();
    let context = without_hidden(context, &hidden, &values);
    let reply = GetReply {
        values: as_shown(values, &joined.renewals),
        omitted: u16::try_from(omitted).unwrap_or(u16::MAX),
        context: core.seal_context(&get.key, &context),
        answered: u8::try_from(get.counted()).unwrap_or(u8::MAX),
        needed: u8::try_from(get.needed).unwrap_or(u8::MAX),
        source,
    };
    let reply = Response::GetReply(reply);
    if get.wants_synced() {
        core.answer_when_synced(DeferredAnswer::Response(reply_to, get.token, reply));
    } else {
        core.reply(reply_to, get.token, reply);
    }
}

pub(super) fn fail_get<D: Disk>(core: &mut Core<D>, get: &mut GetRequest, reason: FailureReason) {
    if let Some(reply_to) = get.reply_to.take() {
        core.refuse(reply_to, get.token, reason);
    }
}
