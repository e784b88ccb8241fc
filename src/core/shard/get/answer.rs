//! The reply to a read: the joined values that fit into a frame, or a failure.
//!
//! Invariant: the reply's context covers exactly the values shown, the values that the read deleted
//! as expired, and what all of these had replaced.

use ringdove_protocol::causality::{Dot, DotSet, Seen, Value, as_shown};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{FailureReason, GetReply, Response, Source};

use super::held::must_stay;
use super::{GetRequest, Purpose};
use crate::shard::core::Core;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::in_flight::continuations::{PendingRenewal, Ready};
use crate::shard::in_flight::fault::scheduling_fault;
use crate::shard::in_flight::shown::{Replies, Shown};
use crate::shard::local_replica::written::{without_hidden, written_with};
use crate::storage::ValuePointer;

/// Whether the bytes of the joined values are available for the reply.
pub(super) enum Readiness {
    /// These values can be shown. The number counts further values that do not fit into the frame.
    Ready(Vec<Dot>, usize),
    /// No bytes are needed, because the key is left to the commands on counters and collections.
    Typed,
    /// These values must first be read from the local disk.
    Load(Vec<(Dot, ValuePointer)>),
    /// The local entry must first be read again, because it has received a missing value since.
    Reread,
    /// This replica must first be asked again, for bytes that it has not sent.
    Refetch(MemberNumber),
    /// No replica that answered can supply the bytes of this value.
    Unavailable(Dot),
}

/// Determines which of the joined values can be shown now, or which bytes must be obtained first.
pub(super) fn readiness(core: &Core, get: &GetRequest, joined: &Seen<()>) -> Readiness {
    let local = |dot: &Dot| get.local.value(*dot).filter(|_| !get.unreadable.contains(dot));
    let (mut room, mut shown, mut wanted) = (core.config.frame_values_max, vec![], vec![]);
    let dots = get.values_to_load(core, joined);
    for (index, dot) in dots.iter().copied().enumerate() {
        let size = match (get.values.get(&dot), local(&dot)) {
            (Some(value), _) => value.bytes.len() as u64,
            (None, Some(pointer)) => {
                wanted.push((dot, *pointer));
                u64::from(pointer.len)
            }
            (None, None) => return source_of_missing(core, get, dot),
        };
        // The first value is always shown, however large, so that a client can resolve the siblings
        // a few at a time.
        if size > room && index > 0 {
            wanted.retain(|(other, _)| *other != dot);
            break;
        }
        room = room.saturating_sub(size);
        shown.push(dot);
    }
    if wanted.is_empty() {
        let omitted = dots.len() - shown.len();
        shown.sort_unstable();
        Readiness::Ready(shown, omitted)
    } else {
        Readiness::Load(wanted)
    }
}

/// Where to get the bytes of a live value that the read has neither received nor found on the local
/// disk.
fn source_of_missing(core: &Core, get: &GetRequest, dot: Dot) -> Readiness {
    let (slot, me) = (get.slot(), core.me());
    // A write from another zone has usually arrived by the time that a digest names it.
    let is_new_here = core.store.clock(slot).contains(dot)
        && get.answers.get(&me).is_some_and(|own| !own.covered.contains(dot));
    if is_new_here && !core.replicas.relay_groups(slot).is_empty() {
        return Readiness::Reread;
    }
    let lists = |seen: &Seen<()>| seen.dots().any(|theirs| theirs == dot);
    let holders = get.answers.iter().filter(|(member, seen)| **member != me && lists(seen));
    // A replica that was asked for the bytes already stays the choice, so that only one sends them.
    let holder = holders.map(|(member, _)| *member).min_by_key(|member| {
        let is_near = core.view.as_ref().is_some_and(|view| view.is_near(*member));
        (!core.is_up(*member), !get.pending.contains(member), !is_near)
    });
    holder.map_or(Readiness::Unavailable(dot), Readiness::Refetch)
}

/// Completes a read: replies to the client, or passes the result to the removal or renewal that
/// made the read.
pub(super) fn reply_get(
    core: &mut Core,
    get: &mut GetRequest,
    joined: &Seen<()>,
    (dots, omitted): (&[Dot], usize),
    source: Source,
) {
    let Some(reply_to) = get.reply_to.take() else { return };
    let (answered, needed) = get.reported_answers();
    match std::mem::replace(&mut get.purpose, Purpose::Show) {
        Purpose::Show | Purpose::ShowPlain => {}
        Purpose::Survey { .. } => {
            scheduling_fault("a survey was answered like a plain read");
            return core.refuse(reply_to, get.token, FailureReason::Overloaded);
        }
        Purpose::Remove(id) => return core.ready.push_back(Ready::InternalRequestEnded(id, true)),
        Purpose::Renew(requested) => {
            let deadlines =
                joined.dots().map(|dot| (dot, get.original_deadline(core, dot))).collect();
            let renewing = PendingRenewal {
                reply_to,
                requested: *requested,
                seen: joined.clone(),
                deadlines,
                survey: get.take_survey(core),
                deadline: get.deadline,
            };
            // The renewal continues from the ready queue, because `get` must not call `put`.
            return core.ready.push_back(Ready::Renew(Box::new(renewing)));
        }
    }
    core.pacer.record_latency(core.now.elapsed.saturating_sub(get.began));
    let mut values: Vec<(Dot, Value)> =
        dots.iter().filter_map(|dot| Some((*dot, get.values.get(dot)?.clone()))).collect();
    // The joined context also covers the omitted values. A write with it would replace values that
    // the client has never seen.
    let context = if omitted == 0 { joined.context.clone() } else { written_with(&values) };
    let hidden = values.extract_if(.., |(dot, _)| get.hides(core, joined, *dot));
    // An expired value that was not deleted may have been renewed on another replica, so the
    // context must not cover it either.
    let hidden: Vec<Dot> =
        hidden.map(|(dot, _)| dot).filter(|dot| !get.expiry.has_deleted(*dot)).collect();
    let context = without_hidden(context, &hidden, &values);
    let reply = GetReply {
        values: as_shown(values, &joined.renewals),
        omitted: u16::try_from(omitted).unwrap_or(u16::MAX),
        context: core.seal_context(&get.key, &context),
        answered,
        needed,
        source,
    };
    let reply = Response::GetReply(reply);
    // The other replicas have waited for their fsync. The local one must do the same.
    let is_synced = get.wants_synced();
    if source == Source::Owners && must_stay(core, get.slot(), get.level, get.options) {
        let mut shown = Shown { plain: joined.clone(), clock: DotSet::EMPTY };
        // A replica that never had a value does not show that it lacks the delete of that value.
        get.clocks.values().for_each(|clock| shown.clock.union(clock));
        // The other replicas have answered only after their fsync.
        let has_it = |it: &MemberNumber| {
            get.counts(*it)
                && shown.is_on(&get.answers[it], &get.clocks[it])
                && (!core.is_me(*it) || core.has_stored(get.local_batch))
        };
        let holders = get.answers.keys().copied().filter(has_it).collect();
        let (token, key, deadline) = (get.token, get.key.clone(), get.deadline);
        let to_send = vec![(reply_to, reply)];
        let replies = Replies { token, key, shown, to_send, is_synced, deadline, holders };
        get.unsent = replies.send_if_on_majority(core);
    } else if is_synced {
        core.answer_when_synced(DeferredAnswer::Response(reply_to, get.token, reply));
    } else {
        core.reply(reply_to, get.token, reply);
    }
}

/// Fails a read, unless it has been answered already.
pub(super) fn fail_get(core: &mut Core, get: &mut GetRequest, reason: FailureReason) {
    if let Some(reply_to) = get.reply_to.take() {
        core.refuse(reply_to, get.token, reason);
    }
}
