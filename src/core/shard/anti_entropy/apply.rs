//! Validates a page, and joins it into this shard's copy of the slot.
//!
//! Not here: what a page contains, and which page is expected (`page`).

use std::collections::BTreeMap;

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::AntiEntropyPage;

use super::sizes::{DOT_BYTES, ENTRY_OVERHEAD, position, set_bytes};
use crate::shard::core::Core;
use crate::storage::{Body, Position, RangeContext, ValuePointer};

/// Whether a page can be applied to this copy. A malformed page comes from a faulty peer, or from
/// one that lost data during the exchange.
pub(super) fn is_valid_page(core: &Core, slot: Slot, page: &AntiEntropyPage) -> bool {
    let place = |key| (Token::of(key), key);
    let after = page.after.as_ref().map(place);
    let upto = page.upto.as_ref().map(place);
    let positions = Vec::from_iter(page.entries.iter().map(|(key, _)| place(key)));
    let in_order = positions.is_sorted_by(|a, b| a < b)
        && positions.first().is_none_or(|first| after.is_none_or(|at| *first > at))
        && positions.last().is_none_or(|last| upto.is_none_or(|at| *last <= at))
        && upto.is_none_or(|upto| after.is_none_or(|after| upto > after))
        && positions.iter().chain(&upto).all(|(token, _)| token.slot() == slot);
    let clock = core.store.clock(slot);
    // The sender omits the bytes of values that this copy knew when it asked. If the copy does not
    // know one, adopting the clock would mark that value as deleted.
    let left_out_known = page.entries.iter().all(|(key, entry)| {
        entry.values().iter().all(|(dot, value)| {
            value.is_some()
                || clock.contains(*dot)
                || core.local_entry(slot, key).residual().contains(*dot)
        })
    });
    let taken = core.view.as_ref().is_some_and(|view| view.takes(slot));
    taken
        && page.deletes.iter().all(|(_, key)| positions.binary_search(&place(key)).is_ok())
        && in_order
        // A clock only grows. If the sender's has shrunk, it lost data since the first page.
        && page.began.is_within(&page.clock)
        && core.can_accept_pages()
        // The pages in flight may be larger than the headroom of a small disk.
        && !(core.store.lacks_headroom() && core.is_copy_paused(slot))
        && (left_out_known || !holds(Rule::AnswerNonce))
}

/// Ends a full list early if it would delete too many members for one step. The next page goes on
/// from there.
pub(super) fn shorten_page(core: &Core, slot: Slot, page: &mut AntiEntropyPage) {
    if page.mark.is_none() || !core.store.has_collections(slot) {
        return;
    }
    let own = core.store.walk(slot, page.after.as_ref().map(position).as_ref()).map(|(at, _)| at);
    // A larger page comes from a distant peer, and what is cut off would cross the link again.
    let step = core.config.members_per_step;
    let most = if page.entries.len() > step { page.entries.len() + step } else { step };
    let Some(end) = own.filter(|(_, key)| key.is_subkey()).nth(most) else {
        return;
    };
    if page.upto.as_ref().is_none_or(|upto| end < position(upto)) {
        page.entries.retain(|(key, _)| position(key) <= end);
        page.deletes.retain(|(_, key)| position(key) <= end);
        page.upto = Some(end.1);
    }
}

/// Drops the deleted values that have arrived, as hints for example, for keys that earlier pages of
/// a full list have passed. `had` is the local clock after the previous page.
///
/// A full list leaves no context at a key that neither side has, so nothing has stopped them. The
/// last page would then claim their deletes, and they would stay for ever.
pub(super) fn drop_late_values(core: &mut Core, slot: Slot, page: &AntiEntropyPage, had: &DotSet) {
    let Some(after) = page.after.as_ref().map(position) else { return };
    if core.store.clock(slot).is_within(had) || !holds(Rule::NotListedIsGone) {
        return;
    }
    // The sender knew of such a value from the first page on, and would have sent it if it had it.
    let is_late = |dot: Dot| page.began.contains(dot) && !had.contains(dot);
    let recent = core.recent_writes.unknown_to(slot, core.store.clock(slot), had);
    let mut keys = recent.unwrap_or_else(|| {
        let subkeys = core.store.subkeys_unknown_to(slot, had);
        let walked = match subkeys {
            Some(_) => core.store.walk_plain(slot, None),
            None => core.store.walk(slot, None),
        };
        let walked = walked.filter(|(_, entry)| entry.dots().any(is_late)).map(|((_, key), _)| key);
        walked.chain(subkeys.into_iter().flatten().cloned()).collect()
    });
    keys.retain(|key| position(key) <= after);
    for key in keys {
        let own = core.local_entry(slot, &key);
        if own.dots().any(is_late) {
            let kept = own.dots().filter(|dot| !is_late(*dot)).map(|dot| (dot, None));
            let theirs = Entry::from_parts(kept.collect(), DotSet::EMPTY);
            apply_entry(core, slot, &key, &theirs, &[], &page.began, Adoption::Later);
        }
    }
}

/// The range context that a page's keys can share, if that is worth it.
fn range_context_of(core: &Core, slot: Slot, page: &AntiEntropyPage) -> Option<RangeContext> {
    let after = page.after.as_ref().map(position);
    let last = position(page.upto.as_ref().or(page.entries.last().map(|(key, _)| key))?);
    // An exchange that broke off may have left ranges behind.
    let is_free = core
        .store
        .range_contexts(slot)
        .next_back()
        .is_none_or(|it| Some(&it.last) <= after.as_ref());
    // Only the marks of serial operations need the turns, and those keep a context of their own.
    let context = page.clock.about(|actor| actor != Actor::TURNS);
    (is_free && page.entries.len() >= core.config.range_context_keys_min).then_some(RangeContext {
        after,
        last,
        context,
    })
}

/// Joins a page into this shard's copy of the slot. Returns whether its keys got a range context.
pub(super) fn apply_page(core: &mut Core, slot: Slot, page: &AntiEntropyPage) -> bool {
    let last = page.upto.is_none();
    let whole_slot = last && page.after.is_none() && page.began == page.clock;
    if !holds(Rule::AdoptLast) {
        core.merge_clock(slot, &page.began);
    }
    let mut range = if whole_slot { None } else { range_context_of(core, slot, page) };
    if whole_slot || range.is_some() {
        // The entries get no residual context in these cases, so they are only safe together with the
        // clock or the range context. One batch makes that atomic.
        let is_atomic = core.store.keep_together(batch_bytes(core, slot, page));
        range = range.filter(|_| is_atomic);
    }
    let has_range = range.is_some();
    let by_slot = if whole_slot { Adoption::BySlot } else { Adoption::Later };
    let is_full = page.mark.is_some() && holds(Rule::NotListedIsGone);
    let gone = if is_full { not_listed(core, slot, page) } else { Vec::new() };
    // Such a page may stand for a write and its delete, which leave the key's entry as it was.
    if is_full || !page.deletes.is_empty() {
        core.listeners.last_changes.forget(slot);
    }
    let mut deleted: BTreeMap<&Key, Vec<Dot>> = BTreeMap::new();
    for (dot, key) in &page.deletes {
        deleted.entry(key).or_default().push(*dot);
    }
    for (key, entry) in &page.entries {
        let deletes = deleted.remove(key).unwrap_or_default();
        // Walks skip a key without an entry, so one without values needs a context of its own.
        let is_in_range = has_range && !entry.values().is_empty() && !Subkey::is_marks(key);
        let adoption = if is_in_range { Adoption::ByRange } else { by_slot };
        apply_entry(core, slot, key, entry, &deletes, &page.clock, adoption);
    }
    if let Some(mark) = &page.mark {
        // In a full list, an omitted key is an empty entry. Joining that drops the values which the
        // sender's clock covers, and keeps newer ones.

        for key in gone {
            apply_entry(core, slot, &key, &Entry::default(), &[], &page.clock, by_slot);
        }
        // This copy never saw the trimmed deletes, so it must send full lists to other replicas
        // that lack them.
        if holds(Rule::InheritMark) && !mark.is_within(core.store.mark(slot)) {
            core.store.stage_mark(slot, mark);
            core.staged();
        }
    }
    if let Some(range) = range.filter(|_| holds(Rule::KeepResidual)) {
        core.store.stage_range_context(range);
        core.staged_in(slot);
    }
    if last {
        // The clock comes last, so that a broken exchange claims nothing that it did not bring. The
        // sender's current clock may have writes to keys that earlier pages had passed, so the
        // clock from the start is adopted.
        let whole = if holds(Rule::AdoptBegan) { &page.began } else { &page.clock };
        core.merge_clock(slot, whole);
        // The clock now covers most of what the earlier pages left in residual contexts.
        core.strip_residuals_of(slot);
    }
    // The keys with a residual context stay in memory, so pages must not bring them faster than they
    // are stripped.
    let mut left = 2 * page.entries.len();
    while left > 0 && core.entry_counts.has_strip_backlog() {
        left -= core.strip_waiting(left);
    }
    has_range
}

/// The local keys in a page's range that the page does not list.
fn not_listed(core: &Core, slot: Slot, page: &AntiEntropyPage) -> Vec<Key> {
    let (after, upto) = (page.after.as_ref().map(position), page.upto.as_ref().map(position));
    let own = core.store.walk(slot, after.as_ref()).map(|(at, _)| at);
    let own = own.take_while(|at| upto.as_ref().is_none_or(|upto| at <= upto));
    let mut listed = page.entries.iter().map(|(key, _)| position(key)).peekable();
    let mut is_listed = |at: &Position| {
        while listed.next_if(|it| it < at).is_some() {}
        listed.peek() == Some(at)
    };
    own.filter(|at| !is_listed(at)).map(|(_, key)| key).collect()
}

/// Whether the clock of a page is adopted in the same batch as an entry, and by what.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Adoption {
    Later,
    BySlot,
    /// By a range context, as in the copy of a large slot.
    ByRange,
}

/// Joins one entry of a page, and the deletes of its key.
fn apply_entry(
    core: &mut Core,
    slot: Slot,
    key: &Key,
    theirs: &Entry<Option<Value>>,
    deletes: &[Dot],
    page_clock: &DotSet,
    adoption: Adoption,
) {
    let adopted = adoption != Adoption::Later;
    let token = Token::of(key);
    core.store.load(token, key.as_bytes());
    let before = core.store.entry_to_change(token, key);
    // Nearly every key of a new replica is a single value, which has nothing to be joined with.
    if let [(dot, Some(value))] = theirs.values()
        && adopted
        && before.is_empty()
        && deletes.is_empty()
        && theirs.residual().is_empty()
        && theirs.renewals().is_empty()
        && !core.store.clock(slot).contains(*dot)
    {
        core.patched.insert(slot);
        let entry = Entry::from_parts(vec![(*dot, Body::New(value.clone()))], DotSet::EMPTY);
        // The keys of a large copy would only push the latest writes out of their list.
        let put = if adoption == Adoption::ByRange { Core::put_old_entry } else { Core::put_entry };
        return put(core, slot, key, 0, &[*dot], &[], entry);
    }
    // Every value that the sender knows of and does not list was replaced or deleted.
    let mut context = page_clock.clone();
    context.union(theirs.residual());

    let values = theirs.values().iter().filter_map(|(dot, value)| match value {
        Some(value) => Some((*dot, Body::New(value.clone()))),
        // The bytes were omitted because this copy had them, unless it has replaced the value
        // since.
        None => before.value(*dot).map(|pointer| (*dot, Body::Kept(*pointer))),
    });
    let delta =
        Delta { values: values.collect(), context, ..Delta::renew(theirs.renewals().clone()) };
    let count = before.values().len();
    // This works on a copy of the clock. The store adds the dots when the entry is staged.
    let mut clock = before.clock_for(core.store.clock(slot), &delta);
    if !deletes.is_empty() {
        clock.union(&core.store.clock(slot).around(|| deletes.iter().copied()));
    }
    let mut entry = before.clone().map(|_, pointer| Body::Kept(pointer));
    let received = delta.renewals.only(|dot| !clock.contains(dot));
    let applied = entry.apply(&mut clock, delta);
    if count > 0 {
        core.note_missed_renewals(slot, key, &entry, &received);
    }
    // New deletes go into the delete log here too, so that this replica can pass them on.
    let deletes: Vec<Dot> = deletes.iter().copied().filter(|dot| !clock.contains(*dot)).collect();
    deletes.iter().for_each(|dot| clock.insert(*dot));
    // The page's clock must stay with the key until the slot's clock covers it, or a late delta
    // could revive a replaced value. If it is adopted in this batch, that is unnecessary.
    let residual = if adopted {
        let mut residual = before.residual().clone();
        residual.union(theirs.residual());
        residual.stripped_by(&clock)
    } else {
        entry.residual().stripped_by(&clock)
    };
    let changed = !applied.dots.is_empty()
        || !applied.added.is_empty()
        || !applied.dropped.is_empty()
        || applied.renewals_changed
        || !deletes.is_empty()
        || residual != *before.residual();
    if changed {
        core.patched.insert(slot);
        let renewals = entry.renewals().clone();
        let entry = Entry::from_parts(entry.values().to_vec(), residual).with_renewals(renewals);
        let dots: Vec<Dot> = applied.dots.into_iter().chain(deletes.iter().copied()).collect();
        core.put_entry(slot, key, count, &dots, &deletes, entry);
    }
}

/// An upper estimate of the bytes that applying a page adds to a batch.
fn batch_bytes(core: &Core, slot: Slot, page: &AntiEntropyPage) -> u64 {
    let dots = set_bytes;
    let value = |value: &Option<Value>| {
        value.as_ref().map_or(0, |value| {
            let meta = value.meta.writer.len() as u64 + dots(&value.meta.context);
            ENTRY_OVERHEAD + meta + value.bytes.len() as u64
        })
    };
    let record = |key: &Key| ENTRY_OVERHEAD + key.as_bytes().len() as u64;
    let kept = |entry: &Entry<ValuePointer>| {
        dots(entry.residual())
            + DOT_BYTES * 2 * entry.values().len() as u64
            + 2 * entry.renewals().bytes()
    };
    let upto = page.upto.as_ref().map(position);
    let own = core.store.walk(slot, page.after.as_ref().map(position).as_ref());
    let mut own = own.take_while(|(at, _)| upto.as_ref().is_none_or(|upto| at <= upto)).peekable();
    // Local entries count too. Only a full list can touch those that it does not name, and
    // `shorten_page` bounds that.
    let mut entries: u64 = match page.mark.is_some() || own.peek().is_none() {
        true => own.map(|((_, key), entry)| record(&key) + kept(&entry) + dots(&page.clock)).sum(),
        false => page.entries.iter().map(|(key, _)| kept(&core.local_entry(slot, key))).sum(),
    };
    for (key, entry) in &page.entries {
        let brought: u64 = entry.values().iter().map(|(_, v)| DOT_BYTES * 2 + value(v)).sum();
        let needs_clock = entry.values().is_empty() || Subkey::is_marks(key);
        entries += record(key)
            + brought
            + dots(entry.residual())
            + 2 * entry.renewals().bytes()
            + u64::from(needs_clock) * dots(&page.clock);
    }
    let last = page.upto.as_ref().or(page.entries.last().map(|(key, _)| key));
    let ends: u64 = page.after.iter().chain(last).map(|key| key.as_bytes().len() as u64).sum();
    let deletes = page.deletes.len() as u64 * 2 * DOT_BYTES;
    let mark = page.mark.as_ref().map_or(0, |mark| ENTRY_OVERHEAD + dots(mark));
    entries + ENTRY_OVERHEAD + ends + dots(&page.clock) + deletes + mark
}
