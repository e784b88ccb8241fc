//! The exchange about one slot: what a page contains, and how the requester applies it.
//!
//! A page lists what the requester lacks in a range of the slot, in (token, key) order: entries with dots that are not
//! in its clock or with a residual context, deletes from the log, and the sender's clock at that moment. The requester
//! joins the range, entry by entry, and asks for the next one. Only with the last page it adopts the clock that the
//! sender had when the exchange *began*: everything in that clock has been in some page, or the requester had it. Dots
//! that a page's clock covers above that stay in the residual contexts of the listed entries.
//!
//! When the requester's clock does not cover the sender's *mark*, it may lack a delete that the log no longer names.
//! Then the page lists all entries of its range: an entry that the clock covers and the page does not list is gone. The
//! requester takes over the mark, because it cannot name those deletes either.
//!
//! When the slot fits into one page, clock and entries are adopted in one batch, and no residual context is needed in
//! between.
//!
//! An entry whose missing values do not fit into a frame is not paged: its values are sent one by one, as they were
//! written, and the exchange ends there. The next round has fewer left to send. The same goes for the values beside
//! one that cannot be read.
//!
//! Invariant: a page counts only for the exchange, in the process, that asked for it, and once: values were left out of
//! it because *that* requester had them. A page that leaves out others is dropped.

use std::collections::BTreeMap;

use super::AntiEntropy;
use super::apply::{apply_page, is_valid_page};
use super::sizes::{DOT_BYTES, ENTRY_OVERHEAD, page_size, position, set_bytes};
use crate::causality::{Dot, DotSet, Entry};
use crate::key::Key;
use crate::ring::{Epoch, MemberNumber, Slot, Token, View};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::{AfterRead, PendingPage, PendingPush};
use crate::shard::in_flight::loads::Values;
use crate::shard::local_replica::written::as_written;
use crate::shard::replies::Head;
use crate::storage::{Disk, Position, ValuePointer};
use crate::wire::{AntiEntropyPage, Decline, PageRequest, PeerMessage, Store, StoreReason};

/// A slot being copied from a peer.
#[derive(Debug)]
pub(in crate::shard) struct Exchange {
    pub(in crate::shard) peer: MemberNumber,
    pub(in crate::shard) slot: Slot,
    /// Drawn for this exchange; pages repeat it.
    pub(in crate::shard) nonce: u64,
    /// Where the last page ended.
    pub(in crate::shard) after: Option<Key>,
    /// The peer's clock when the exchange began.
    pub(in crate::shard) began: Option<DotSet>,
    /// The ring's epoch at the peer then.
    pub(in crate::shard) epoch: Option<Epoch>,
}

/// The contents of the next page.
struct PagePlan {
    entries: Vec<(Key, Entry<ValuePointer>)>,
    deletes: Vec<(Dot, Key)>,
    wanted: Vec<(Dot, ValuePointer)>,
    /// Whether the slot goes on after it.
    more: bool,
    /// The next entry, when it is too large for any page.
    too_large: Option<(Key, Vec<(Dot, ValuePointer)>)>,
}

impl AntiEntropy {
    /// A peer copies a slot.
    pub(in crate::shard) fn on_ask<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        from: MemberNumber,
        head: Head,
        ask: PageRequest,
    ) {
        let slot = head.slot;
        // A replica may also copy from a copy that came back here, and that no longer belongs to any replica.
        let may =
            |view: &View| view.share(slot, from) || view.ring.replica_set(slot).contains(&from);
        if !core.view.as_ref().is_some_and(may) || core.loads.len() >= core.config.loads_max {
            return;
        }
        let clock = core.store.clock(slot).clone();
        let PageRequest { nonce, clock: theirs, after, began } = ask;
        let began = began.unwrap_or_else(|| clock.clone());
        self.note_peer_clock(core, from, slot, &theirs);
        let mark = core.store.mark(slot);
        let full = !mark.is_within(&theirs) && holds(Rule::Mark);
        let mark = full.then(|| mark.clone());
        let stretch = plan_page(core, slot, after.as_ref(), &theirs, full);
        core.metrics.full_pages += u64::from(full && !theirs.is_empty());
        if let (true, Some((key, values))) = (stretch.entries.is_empty(), stretch.too_large) {
            return core.load(values, AfterRead::Push(PendingPush { to: from, slot, key }));
        }
        let last = stretch.entries.last().map(|(key, _)| key.clone());
        let upto = if stretch.more { last } else { None };
        let (entries, deletes) = (Vec::new(), stretch.deletes);
        let page = AntiEntropyPage { nonce, clock, began, after, upto, entries, deletes, mark };
        let epoch = core.epoch();
        let drafted = PendingPage { to: from, head, epoch, page, entries: stretch.entries };
        core.load(stretch.wanted, AfterRead::Page(drafted));
    }

    /// A page arrived. Only the exchange that asked for it uses it.
    pub(in crate::shard) fn on_page<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        from: MemberNumber,
        head: Head,
        page: AntiEntropyPage,
    ) {
        let asked = self.take_exchange(from, head, &page);
        if asked.is_none() && holds(Rule::AnswerNonce) {
            return;
        }
        let fit = is_valid_page(core, head.slot, &page);
        let bytes = page_size(&page);
        core.pacer.record_pulled(core.now.elapsed, bytes);
        self.note_page_size(bytes);
        core.metrics.bytes_copied += bytes;
        if fit {
            apply_page(core, head.slot, &page);
            core.metrics.pages += 1;
        }
        let Some(mut exchange) = asked else { return };
        // The data of earlier pages are as old as the first page.
        let epoch = *exchange.epoch.get_or_insert(head.epoch);
        match page.upto {
            Some(upto) if fit => {
                exchange.after = Some(upto);
                exchange.began = Some(page.began);
                self.request_next_page(core, head.request, exchange);
            }
            Some(_) | None => {
                core.metrics.slots_synced += u64::from(fit);
                if fit {
                    self.note_caught_up(core, exchange.slot, exchange.peer, epoch);
                }
                self.end_exchange(core, head.request, &exchange);
            }
        }
    }

    fn take_exchange(
        &mut self,
        from: MemberNumber,
        head: Head,
        page: &AntiEntropyPage,
    ) -> Option<Exchange> {
        let exchange = self.exchanges.take(head.request)?;
        let began = exchange.began.as_ref().is_none_or(|began| *began == page.began);
        if (exchange.peer, exchange.slot) == (from, head.slot)
            && exchange.nonce == page.nonce
            && exchange.after == page.after
            && began
        {
            return Some(exchange);
        }
        self.exchanges.restore(head.request, exchange);
        None
    }
}

/// The entries after `after` that fit into a page for a requester with this clock.
fn plan_page<D: Disk>(
    core: &Core<D>,
    slot: Slot,
    after: Option<&Key>,
    theirs: &DotSet,
    full: bool,
) -> PagePlan {
    let (mut entries, mut deletes, mut wanted) = (Vec::new(), Vec::new(), Vec::new());
    let (mut more, mut too_large, mut used) = (false, None, 0);
    for (key, entry, deleted) in entries_and_deletes(core, slot, after, theirs) {
        let lacking = entry.values().iter().filter(|(dot, _)| !theirs.contains(*dot));
        let lacking: Vec<(Dot, ValuePointer)> = lacking.copied().collect();
        let lacks_renewal = entry.renewals().dots().any(|dot| !theirs.contains(dot))
            && holds(Rule::AntiEntropyRenewals);
        let is_known = lacking.is_empty() && deleted.is_empty() && !lacks_renewal;
        if !full && is_known && entry.residual().is_empty() {
            continue;
        }
        let bytes: u64 = lacking.iter().map(|(_, place)| u64::from(place.len)).sum();
        if bytes > core.config.frame_values_max && lacking.len() > 1 {
            (more, too_large) = (true, Some((key, core.limit_to_one_request(lacking))));
            break;
        }
        let dots =
            DOT_BYTES * (entry.values().len() + deleted.len()) as u64 + entry.renewals().bytes();
        let keys = key.as_bytes().len() * (1 + deleted.len());
        let size = ENTRY_OVERHEAD + keys as u64 + dots + set_bytes(entry.residual()) + bytes;
        if used + size > core.config.page_bytes && !entries.is_empty() {
            more = true;
            break;
        }
        used += size;
        wanted.extend(lacking);
        deletes.extend(deleted.into_iter().map(|dot| (dot, key.clone())));
        entries.push((key, entry));
    }
    PagePlan { entries, deletes, wanted, more, too_large }
}

/// The keys of a slot after a position, in order: those with an entry, and those with deletes in
/// the log that are not in `theirs`.
fn entries_and_deletes<'a, D: Disk>(
    core: &'a Core<D>,
    slot: Slot,
    after: Option<&Key>,
    theirs: &DotSet,
) -> impl Iterator<Item = (Key, Entry<ValuePointer>, Vec<Dot>)> + use<'a, D> {
    let after = after.map(position);
    let mut deleted: BTreeMap<Position, Vec<Dot>> = BTreeMap::new();
    for (dot, key) in core.store.deletes(slot).filter(|(dot, _)| !theirs.contains(*dot)) {
        let at = position(&key);
        if after.as_ref().is_none_or(|after| at > *after) {
            deleted.entry(at).or_default().push(dot);
        }
    }
    let mut entries = core.store.walk(slot, after.as_ref()).peekable();
    std::iter::from_fn(move || {
        let next = entries.peek().map(|(at, _)| at);
        let emptied = deleted.first_key_value().map(|(at, _)| at);
        if emptied.is_some_and(|emptied| next.is_none_or(|next| emptied < next)) {
            let ((_, key), dots) = deleted.pop_first()?;
            return Some((key, Entry::default(), dots));
        }
        let (at, entry) = entries.next()?;
        let dots = deleted.remove(&at).unwrap_or_default();
        Some((at.1, entry, dots))
    })
}

/// The values of a page are loaded.
pub(in crate::shard) fn send_page<D: Disk>(
    core: &mut Core<D>,
    drafted: PendingPage,
    mut values: Values,
    whole: bool,
) {
    let PendingPage { to, head, epoch, mut page, entries } = drafted;
    if epoch != core.epoch() {
        // It describes the time before this node heard of the ring that the frame would name.
        return core.send(to, head, PeerMessage::Declined(Decline::OtherRing));
    }
    if !whole {
        // A page without a value that the requester lacks would say that the value is gone. The others must not wait for it.
        for (key, entry) in entries {
            if entry.dots().any(|dot| !values.contains_key(&dot)) {
                core.report_corrupt(head.slot, &key);
            }
            let readable = entry.dots().filter_map(|dot| values.remove_entry(&dot)).collect();
            push_values(core, PendingPush { to, slot: head.slot, key }, readable);
        }
        return;
    }
    let filled =
        entries.into_iter().map(|(key, entry)| (key, entry.map(|dot, _| values.remove(&dot))));
    page.entries = filled.collect();
    core.send(to, head, PeerMessage::Page(page));
}

/// Sends values that no page can carry, one by one.
pub(in crate::shard) fn push_values<D: Disk>(
    core: &mut Core<D>,
    pushed: PendingPush,
    values: Values,
) {
    let PendingPush { to, slot, key } = pushed;
    let token = Token::of(&key);
    assert_eq!(token.slot(), slot, "a walk gives keys of its slot");
    for (dot, value) in values {
        let delta = as_written(dot, value);
        let store = Store { key: key.clone(), delta, reason: StoreReason::Sync, overwrites: false };
        let id = core.ids.draw();
        core.send(to, Head::key(token, id), PeerMessage::Store(store));
    }
}
