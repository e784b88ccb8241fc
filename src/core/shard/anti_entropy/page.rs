//! The exchange that pulls one slot, page by page, and what the sender puts into a page.
//!
//! A page lists what the requester lacks in a range of the slot, in (token, key) order. It has the
//! entries with dots that the requester's clock lacks, the entries with a residual context, the
//! deletes from the delete log, and the sender's clock at that moment.
//!
//! The requester joins the entries and asks for the next page. Only with the last page does it
//! adopt a clock: the one that the sender had when the exchange *began*. Every dot in that clock
//! has been in some page, or the requester had it. Newer dots in a page's clock stay in the
//! residual contexts of the listed entries. If the slot fits into one page, the clock and the
//! entries are adopted in one batch, and no residual context is needed.
//!
//! If the requester's clock does not cover the sender's low-water mark, it may lack a delete that
//! was trimmed from the log. The page is then a *full list* of the entries in its range: a value
//! that the clock covers and the page omits has been deleted. The requester adopts the mark,
//! because it cannot name those deletes either.
//!
//! An entry whose missing values do not fit into a frame is not paged. Its values are pushed one by
//! one as their original deltas, and the exchange ends there. The next round has fewer left to
//! send. The readable values of a page with an unreadable one are pushed in the same way.
//!
//! Invariant: a page counts once, and only for the exchange and the process that requested it,
//! because it omits the values that *this* requester had. A page that omits other values is
//! dropped.

use std::collections::BTreeMap;

use ringdove_protocol::causality::{Dot, DotSet, Entry};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Slot, Token, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    AntiEntropyPage, Decline, PageLimits, PageRequest, PeerMessage, Store, StoreReason,
};

use super::AntiEntropy;
use super::apply::{apply_page, drop_late_values, is_valid_page, shorten_page};
use super::exchange::{Exchange, FollowUp, Mode};
use super::pull::{REQUEST_BYTES_MAX, note_staged, on_answer};
use super::sizes::{DOT_BYTES, ENTRY_OVERHEAD, page_size, position, set_bytes};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::{AfterRead, PendingPage, PendingPush};
use crate::shard::in_flight::loads::Values;
use crate::shard::local_replica::written::as_written;
use crate::shard::memory::Reservation;
use crate::shard::replies::Head;
use crate::storage::{Position, ValuePointer};

/// A requester that lacks more deletes of members than fit into this many steps gets a full list.
const DELETE_STEPS_MAX: usize = 4;

/// How many times the usual maximum a page may have if it is fetched in pieces.
const OFFERED_PAGE_FACTOR: u64 = 6;

/// Pages with up to this many bytes of values do not wait for large ones. The requester's window
/// bounds their number.
const SMALL_PAGE_BYTES: u64 = 16 << 10;

/// Where a page ends.
#[derive(Clone, Copy)]
struct PageSize {
    bytes: u64,
    /// How many members of collections, or keys of serial buckets, are looked at.
    members: usize,
}

impl PageSize {
    /// The size that the header of an `Ask` calls for.
    fn of(core: &Core, head: Head) -> Self {
        let members = core.config.members_per_step;
        let most = core.config.page_bytes;
        match PageLimits::of(head.token) {
            None => PageSize { bytes: most, members },
            Some(limits) if limits.page_bytes <= limits.frame_bytes => {
                PageSize { bytes: most.min(limits.page_bytes.into()), members }
            }
            Some(limits) => {
                let bytes = (OFFERED_PAGE_FACTOR * most).min(limits.page_bytes.into());
                PageSize {
                    bytes,
                    members: members * (2 * bytes).div_ceil(REQUEST_BYTES_MAX) as usize,
                }
            }
        }
    }
}

/// The contents of the next page.
struct PagePlan {
    entries: Vec<(Key, Entry<ValuePointer>)>,
    deletes: Vec<(Dot, Key)>,
    /// The values that the requester lacks, which must be read from the log.
    wanted: Vec<(Dot, ValuePointer)>,
    /// The last key that the page covers, if the slot has more after it.
    upto: Option<Key>,
    /// The next entry, when it is too large for any page.
    too_large: Option<(Key, Vec<(Dot, ValuePointer)>)>,
}

impl AntiEntropy {
    /// Answers a peer's request for the next page of a slot.
    pub(in crate::shard) fn on_ask(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        ask: PageRequest,
    ) {
        let slot = head.slot;
        // A replica may also pull from a stray copy here, which the ring does not know of.
        let may =
            |view: &View| view.share(slot, from) || view.ring.replica_set(slot).contains(&from);
        if !core.view.as_ref().is_some_and(may) {
            return core.send(from, head, PeerMessage::Declined(Decline::NotMine));
        }
        // A page would repeat the deltas that are on their way.
        if core.loads.len() >= core.config.loads_max || core.offers.has_delta(from, slot) {
            return core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
        }
        let clock = core.store.clock(slot).clone();
        let PageRequest { nonce, clock: theirs, after, began } = ask;
        // The requester carries the first page's clock along, so the sender keeps no state.
        let began = began.unwrap_or_else(|| clock.clone());
        self.note_peer_clock(core, from, slot, &theirs);
        let mark = core.store.mark(slot);
        // Deletes below the mark were trimmed from the log. A requester that may lack one can only
        // learn of it from the key's absence in a full list.
        let full = !mark.is_within(&theirs) && holds(Rule::Mark);
        let mut mark = full.then(|| mark.clone());
        // Each page would sort all deletes of a large collection anew. A full list needs none.
        let most = DELETE_STEPS_MAX * core.config.members_per_step;
        let mut deletes =
            Vec::from_iter(core.store.deletes_unknown_to(slot, &theirs).take(most + 1));
        if deletes.len() > most && deletes.iter().any(|(_, key)| key.is_subkey()) {
            mark.get_or_insert_default().union(&clock);
            deletes.clear();
        } else if deletes.len() > most {
            deletes = core.store.deletes_unknown_to(slot, &theirs).collect();
        }
        let full = mark.is_some();
        let plan = plan_page(
            core,
            (slot, after.as_ref()),
            &theirs,
            deletes,
            full,
            PageSize::of(core, head),
        );
        let Some(memory) = reserve_values(core, &plan) else {
            return core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
        };
        core.metrics.full_pages += u64::from(full && !theirs.is_empty());
        // The entries before an oversized one go first, as a page. It is pushed when it is the next
        // one.
        if let (true, Some((key, values))) = (plan.entries.is_empty(), plan.too_large) {
            core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
            let pending = PendingPush { memory: Some(memory), to: from, slot, key };
            return core.load(values, AfterRead::Push(pending));
        }
        let (entries, deletes, upto) = (Vec::new(), plan.deletes, plan.upto);
        let page = AntiEntropyPage { nonce, clock, began, after, upto, entries, deletes, mark };
        // The page describes this moment, but its values may be read under a newer ring.
        let epoch = core.epoch();
        let pending = PendingPage {
            to: from,
            head,
            epoch,
            retired: core.store.retired().count(),
            asked_at: core.now.elapsed,
            page,
            entries: plan.entries,
            memory,
        };
        core.load(plan.wanted, AfterRead::Page(pending));
    }

    /// Applies a page, and requests the next one or ends the exchange.
    pub(in crate::shard) fn on_page(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        mut page: AntiEntropyPage,
    ) {
        let asked = self.take_exchange(from, head, &page);
        // The page omits what its requester had. After a restart or a reset, this copy may lack
        // those values, and would take them for deleted.
        if asked.is_none() && holds(Rule::AnswerNonce) {
            return;
        }
        let is_valid = is_valid_page(core, head.slot, &page);
        let bytes = page_size(&page);
        if !self.downloads.is_counted {
            on_answer(core, head.request, bytes.all);
            self.note_page_size(bytes.all);
            if is_valid {
                core.count_copied(bytes);
            }
        }
        let disk_time = PageLimits::wait_in(head.token);
        core.copying.meter.source_disk_time += disk_time;
        if bytes.values > 0 {
            self.source_read_rate = Some((bytes.all as f64 / disk_time.as_secs_f64()) as u64);
        }
        // The exchange adopts only the clock of its first page, whatever a later source has.
        let is_new = !page.began.is_within(core.store.clock(head.slot));
        let mut has_range = false;
        if is_valid {
            if let Some(had) = asked.as_ref().and_then(|exchange| exchange.cursor.had.as_ref()) {
                drop_late_values(core, head.slot, &page, had);
            }
            shorten_page(core, head.slot, &mut page);
            has_range = apply_page(core, head.slot, &page);
            note_staged(core, bytes.all);
            core.metrics.pages += 1;
            if !page.entries.is_empty() {
                self.healing.on_data();
            }
        }
        let Some(mut exchange) = asked else { return };
        if is_valid && is_new && !page.entries.is_empty() {
            exchange.follow_up.take_if(|it| matches!(it, FollowUp::IfNothingNew(_)));
        }
        if !is_valid && exchange.return_to_first_source() {
            return self.continue_exchange(core, head.request, exchange);
        }
        match page.upto {
            Some(upto) if is_valid => {
                if let Mode::Rotating { bytes_from_source, .. } = &mut exchange.mode {
                    *bytes_from_source += bytes.all;
                }
                exchange.cursor.after = Some(upto);
                exchange.cursor.began = Some(page.began);
                // A range context stops late values by itself.
                if page.mark.is_some() && !has_range || exchange.cursor.had.is_some() {
                    exchange.cursor.had = Some(core.store.clock(head.slot).clone());
                }
                self.continue_exchange(core, head.request, exchange);
            }
            Some(_) | None => {
                core.metrics.slots_synced += u64::from(is_valid);
                self.catch_up.check(core, exchange.slot);
                self.end_exchange(core, head.request, &exchange, None);
            }
        }
    }

    /// Takes the exchange that a page answers out of the waiting list, if there is one.
    fn take_exchange(
        &mut self,
        from: MemberNumber,
        head: Head,
        page: &AntiEntropyPage,
    ) -> Option<Exchange> {
        let exchange = self.exchanges.take(head.request)?;
        let began = exchange.cursor.began.as_ref().is_none_or(|began| *began == page.began);
        // The nonce rejects a page for another exchange or an earlier process. `after` rejects a
        // duplicate of an earlier page.
        if (exchange.peer, exchange.slot) == (from, head.slot)
            && exchange.nonce == page.nonce
            && exchange.cursor.after == page.after
            && began
        {
            return Some(exchange);
        }
        self.exchanges.restore(head.request, exchange);
        None
    }
}

/// Reserves the memory for the values that a page or its oversized entry needs. Returns `None` if the
/// node has no room for them now, and the requester then asks again in a later round.
fn reserve_values(core: &Core, plan: &PagePlan) -> Option<Reservation> {
    let values = match &plan.too_large {
        Some((_, values)) if plan.entries.is_empty() => values,
        Some(_) | None => &plan.wanted,
    };
    let bytes = values.iter().map(|(_, pointer)| u64::from(pointer.len)).sum();
    let budget = &core.copy_budgets.sent;
    (bytes <= SMALL_PAGE_BYTES || budget.has_turn_for(bytes)).then(|| budget.charge(bytes))
}

/// The entries after `after` that fit into a page for a requester with this clock.
fn plan_page(
    core: &Core,
    (slot, after): (Slot, Option<&Key>),
    theirs: &DotSet,
    lacked_deletes: Vec<(Dot, Key)>,
    full: bool,
    most: PageSize,
) -> PagePlan {
    let (mut entries, mut deletes, mut wanted) = (Vec::new(), Vec::new(), Vec::new());
    let (mut more, mut too_large, mut used) = (false, None, 0);
    let (mut subkeys, mut passed) = (0, None);
    for (key, entry, deleted) in
        entries_and_deletes(core, (slot, after), theirs, lacked_deletes, full)
    {
        // A page ends within a large collection or serial bucket even if it is empty, so that it takes
        // little time.
        if key.is_subkey() || key.is_in_one_slot() {
            subkeys += 1;
            if subkeys > most.members {
                return PagePlan { entries, deletes, wanted, upto: passed, too_large };
            }
        }
        // Plain keys of later tokens can follow the subkeys, and the page must cover them too.
        if subkeys > 0 {
            passed = Some(key.clone());
        }
        let lacking = entry.values().iter().filter(|(dot, _)| !theirs.contains(*dot));
        let lacking: Vec<(Dot, ValuePointer)> = lacking.copied().collect();
        let lacks_renewal = entry.renewals().dots().any(|dot| !theirs.contains(dot))
            && holds(Rule::AntiEntropyRenewals);
        let is_known = lacking.is_empty() && deleted.is_empty() && !lacks_renewal;
        // An entry with a residual context is always sent, because the clock does not tell the
        // requester what that context has replaced.
        if !full && is_known && entry.residual().is_empty() {
            continue;
        }
        let bytes: u64 = lacking.iter().map(|(_, pointer)| u64::from(pointer.len)).sum();
        // A single value always fits into a frame.
        if bytes > core.config.frame_values_max && lacking.len() > 1 {
            (more, too_large) = (true, Some((key, core.limit_to_one_request(lacking))));
            break;
        }
        let dots =
            DOT_BYTES * (entry.values().len() + deleted.len()) as u64 + entry.renewals().bytes();
        let keys = key.as_bytes().len() * (1 + deleted.len());
        let size = ENTRY_OVERHEAD + keys as u64 + dots + set_bytes(entry.residual()) + bytes;
        // A page has at least one entry, so that the exchange makes progress.
        if used + size > most.bytes && !entries.is_empty() {
            more = true;
            break;
        }
        used += size;
        wanted.extend(lacking);
        deletes.extend(deleted.into_iter().map(|dot| (dot, key.clone())));
        entries.push((key, entry));
    }
    let upto = entries.last().map(|(key, _)| key.clone()).filter(|_| more);
    PagePlan { entries, deletes, wanted, upto, too_large }
}

/// The keys of a slot after a position, in order: those with an entry, and those with logged
/// deletes that `theirs` lacks. Each comes with its entry and the dots of these deletes.
fn entries_and_deletes<'a>(
    core: &'a Core,
    (slot, after): (Slot, Option<&Key>),
    theirs: &DotSet,
    deletes: Vec<(Dot, Key)>,
    full: bool,
) -> impl Iterator<Item = (Key, Entry<ValuePointer>, Vec<Dot>)> + use<'a> {
    let after = after.map(position);
    let mut deleted: BTreeMap<Position, Vec<Dot>> = BTreeMap::new();
    // All keys of a range context have a residual context, and no list names them.
    let must_walk = full || core.store.range_contexts(slot).next().is_some();
    let recent = if must_walk { None } else { recently_changed(core, slot, theirs) };
    let is_listed = recent.is_some();
    let changed =
        if must_walk { None } else { recent.or_else(|| changed_subkeys(core, slot, theirs)) };
    let is_indexed = changed.is_some();
    let named = deletes.into_iter().map(|(dot, key)| (Some(dot), key));
    for (dot, key) in named.chain(changed.into_iter().flatten().map(|key| (None, key))) {
        let at = position(&key);
        if after.as_ref().is_none_or(|after| at > *after) {
            deleted.entry(at).or_default().extend(dot);
        }
    }
    let walk = (!is_listed).then(|| match is_indexed {
        true => core.store.walk_plain(slot, after.as_ref()),
        false => core.store.walk(slot, after.as_ref()),
    });
    let mut entries = walk.into_iter().flatten().peekable();
    std::iter::from_fn(move || {
        let next = entries.peek().map(|(at, _)| at);
        let emptied = deleted.first_key_value().map(|(at, _)| at);
        // A deleted key may have no entry any more, so its deletes come with an empty one.
        if emptied.is_some_and(|emptied| next.is_none_or(|next| emptied < next)) {
            let ((_, key), dots) = deleted.pop_first()?;
            let entry = core.local_entry(slot, &key);
            return Some((key, entry, dots));
        }
        let (at, entry) = entries.next()?;
        let dots = deleted.remove(&at).unwrap_or_default();
        Some((at.1, entry, dots))
    })
}

/// All keys of a slot that a requester with this clock may need, if it lacks nothing, or only the
/// latest writes to a serial bucket.
fn recently_changed(core: &Core, slot: Slot, theirs: &DotSet) -> Option<Vec<Key>> {
    let clock = core.store.clock(slot);
    let mut keys = if clock.is_within(theirs) {
        Vec::new()
    } else {
        core.recent_writes.unknown_to(slot, clock, theirs)?
    };
    keys.extend(core.entry_counts.few_residues_of(slot, core.config.members_per_step)?);
    Some(keys)
}

/// The subkeys of a slot that a requester with this clock may need, unless there are so many that
/// visiting all is as quick. So a small difference costs little, however large the collection is.
fn changed_subkeys(core: &Core, slot: Slot, theirs: &DotSet) -> Option<Vec<Key>> {
    let most = core.config.members_per_step;
    let mut keys =
        Vec::from_iter(core.store.subkeys_unknown_to(slot, theirs)?.take(most + 1).cloned());
    let is_small = core.store.has_collections(slot) && keys.len() <= most;
    keys.extend(core.entry_counts.few_residues_of(slot, most).filter(|_| is_small)?);
    Some(keys)
}

/// Sends or offers a page whose values were read.
pub(in crate::shard) fn send_page(core: &mut Core, pending: PendingPage, mut values: Values) {
    let PendingPage { to, head, epoch, retired, asked_at, mut page, entries, memory } = pending;
    if !core.is_page_current(head.slot, epoch, retired) {
        return core.send(to, head, PeerMessage::Declined(Decline::OtherRing));
    }
    let filled =
        entries.into_iter().map(|(key, entry)| (key, entry.map(|dot, _| values.remove(&dot))));
    page.entries = filled.collect();
    let limits = PageLimits::of(head.token);
    let head = Head { token: PageLimits::token_of_wait(core.now.elapsed - asked_at), ..head };

    let most = limits
        .map_or(u64::MAX, |it| u64::from(it.frame_bytes).min(core.config.whole_page_bytes_max));
    if page_size(&page).all > most {
        core.offer_page(to, head, page);
    } else {
        core.send(to, head, PeerMessage::Page(page));
    }
    // From here on the offer or the lane counts the values.
    drop(memory);
}

/// Declines a page of which only some values could be read. Without one that the requester lacks, it would
/// say that the value is gone. The readable ones are pushed instead of waiting for the repair.
pub(in crate::shard) fn decline_page(core: &mut Core, pending: PendingPage, mut values: Values) {
    let PendingPage { to, head, entries, .. } = pending;
    for (key, entry) in entries {
        if entry.dots().any(|dot| !values.contains_key(&dot)) {
            core.report_corrupt(head.slot, &key);
        }
        let readable = entry.dots().filter_map(|dot| values.remove_entry(&dot)).collect();
        push_values(core, PendingPush { memory: None, to, slot: head.slot, key }, readable);
    }
    core.send(to, head, PeerMessage::Declined(Decline::Damaged));
}

/// Sends values that no page can carry, one by one, as their original deltas.
pub(in crate::shard) fn push_values(core: &mut Core, pending: PendingPush, values: Values) {
    let PendingPush { memory: _counted, to, slot, key } = pending;
    let token = Token::of(&key);
    assert_eq!(token.slot(), slot, "a walk gives keys of its slot");
    for (dot, value) in values {
        let delta = as_written(dot, value);
        let store = Store {
            key: key.clone(),
            delta,
            reason: StoreReason::Sync,
            overwrites: false,
            local: false,
        };
        let id = core.ids.draw();
        core.send_in_background(to, Head::key(token, id), store);
    }
}
