//! Folding, the last stage of actor retirement: in a slot's clock, the single dots of a listed
//! actor are replaced with the number `closed`.
//!
//! Once an actor is listed, every dot of it that a replica will ever have is already on some
//! replica's disk. So the replicas only have to agree on these dots. In each round of anti-entropy,
//! a replica asks its peer which dots of listed actors it has:
//!
//! ```text
//!   ClosingWanted  the slots whose clocks lag behind the ring's list ─▶
//!                  ◀─ Closing  each slot's dots of listed actors, once they are durable
//! ```
//!
//! Actors are folded in the order of the list. A replica folds the next one when it has all the
//! dots that the others reported, and no replica lacks one of its own. Once one replica has folded,
//! the others do not fold by themselves. Anti-entropy brings them the values that they lack, and
//! then the folded clock.
//!
//! A node that was restored from a backup may have dots that no replica had when the actor was
//! folded, so its data must not be trusted (`shard::rebalancing::slot_reset` says why). Its ring may be as old
//! as its data, and it cannot know that it is stale before it gets the newer ring. Until then,
//! members with the newer ring ignore its data ([`is_outdated`]). What it had reported no longer
//! counts either, so a report is forgotten when its lane breaks, and all reports are when a peer is
//! catching up.
//!
//! Invariant: the dot sets of an incoming message are resolved with the list in this shard's log. A
//! message that covers more retired actors comes from a node with a newer ring, and has no effect.

use std::collections::BTreeMap;

use ringdove_protocol::causality::{Actor, DotSet, Resolve, Unresolved};
use ringdove_protocol::ring::{Epoch, MemberNumber, SLOTS, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Decline, ExchangeRole, Frame, Payload, PeerMessage, RetiredDotsReport as Reports,
    RetiredDotsRequest,
};

use crate::shard::Shard;
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::replica_sets::classes::{classes, leading_slot};
use crate::shard::replies::Head;
use crate::shard::replies::sizes::set_bytes;

/// The most slots that one round asks a peer about.
const SLOTS_PER_ROUND: usize = 1_024;

/// A report that waits for an fsync.
#[derive(Debug)]
struct WaitingReport {
    to: MemberNumber,
    head: Head,
    reports: Reports,
}

/// The newest epoch that a member has shown for a class of slots.
#[derive(Debug)]
struct NewestEpoch {
    from: MemberNumber,
    class: u16,
    epoch: Epoch,
}

/// The state of folding: the peers' reports, and the newest ring that each peer has had.
#[derive(Debug, Default)]
pub(in crate::shard) struct Folding {
    /// Each peer's dots of listed actors, for the slots whose clocks lag behind the list.
    reports: BTreeMap<Slot, BTreeMap<MemberNumber, DotSet>>,
    /// A lower bound of `closed` in each slot's clock, by slot number. Every round needs it, and
    /// reading all clocks would hold up requests for milliseconds.
    closed: Vec<u32>,
    /// The ID of the last request to each peer, by class of slots, and the last slot in it.
    asked: BTreeMap<(MemberNumber, u16), (Option<u64>, Slot)>,
    /// This shard's reports that wait for an fsync.
    waiting: BTreeMap<u64, WaitingReport>,
    next: u64,
    /// The newest ring that each member is known to have had, by class of slots, because the shards
    /// of a member learn of a ring one by one.
    epochs: BTreeMap<(MemberNumber, u16), Epoch>,
    /// The entries of `epochs` that were looked up last, because every frame needs one.
    epoch_cache: Vec<NewestEpoch>,
}

/// Large enough for the other replicas in a typical cluster.
const EPOCH_CACHE_SIZE: usize = 4;

impl Folding {
    /// Forgets what is known of a slot that is reset or dropped.
    pub(in crate::shard) fn forget(&mut self, slot: Slot) {
        self.reports.remove(&slot);
        if let Some(closed) = self.closed.get_mut(usize::from(slot.number())) {
            *closed = 0;
        }
    }

    /// Whether the clock of a slot has yet to fold some listed actors.
    fn is_behind(&mut self, core: &Core, slot: Slot) -> bool {
        self.closed.resize(usize::from(SLOTS), 0);
        let listed = core.store.retired().count();
        let closed = &mut self.closed[usize::from(slot.number())];
        // `closed` only grows, so a slot that has reached the list needs no further look.
        if *closed < listed {
            *closed = core.store.clock(slot).closed();
        }
        *closed < listed
    }

    /// The newest ring that a member is known to have had in a class, including the `epoch` of its
    /// current message. The first message in a class is compared with the member's epochs in other
    /// classes.
    #[inline]
    fn newest_epoch(&mut self, from: MemberNumber, class: u16, epoch: Epoch) -> Epoch {
        let known =
            self.epoch_cache.iter().find(|latest| (latest.from, latest.class) == (from, class));
        if let Some(newest) = known.filter(|newest| epoch <= newest.epoch) {
            return newest.epoch;
        }
        self.cache_newest(from, class, epoch)
    }

    /// Kept out of line, so that the lookup in the cache is inlined into the fast path.
    #[cold]
    #[inline(never)]
    fn cache_newest(&mut self, from: MemberNumber, class: u16, epoch: Epoch) -> Epoch {
        let newest = self.look_up_newest(from, class, epoch);
        self.epoch_cache.retain(|latest| (latest.from, latest.class) != (from, class));
        self.epoch_cache.insert(0, NewestEpoch { from, class, epoch: newest });
        self.epoch_cache.truncate(EPOCH_CACHE_SIZE);
        newest
    }

    /// Whether any member has sent a frame under a later epoch than this.
    pub(in crate::shard) fn knows_newer_ring(&self, epoch: Epoch) -> bool {
        self.epochs.values().any(|newest| *newest > epoch)
    }

    fn look_up_newest(&mut self, from: MemberNumber, class: u16, epoch: Epoch) -> Epoch {
        if !self.epochs.contains_key(&(from, class)) {
            let others = self.epochs.range((from, 0)..=(from, u16::MAX)).map(|(_, newest)| *newest);
            let newest = others.max().unwrap_or(epoch);
            self.epochs.insert((from, class), newest);
        }
        let newest = self.epochs.entry((from, class)).or_default();
        *newest = epoch.max(*newest);
        *newest
    }
}

impl Shard {
    /// Notes that a member's frame for this slot names `epoch`. Returns the newest ring that the
    /// member's shard of the slot is known to have had.
    #[inline]
    pub(in crate::shard) fn newest_ring_of(
        &mut self,
        from: MemberNumber,
        slot: Slot,
        epoch: Epoch,
    ) -> Epoch {
        let view = self.core.view.as_ref();
        let classes = view.map_or(1, |view| classes(self.core.config.shards, view, from));
        self.anti_entropy.folding.newest_epoch(from, slot.shard(classes), epoch)
    }

    /// Resolves the dot sets of a member's message. Returns `false` if the message must not be
    /// used. It then counts as lost, and a request that waits for it goes on without it.
    pub(in crate::shard) fn resolve_frame(
        &mut self,
        from: MemberNumber,
        frame: &mut Frame<Payload>,
    ) -> bool {
        let (head, kind) = (Head::of(frame), frame.message.kind());
        let newest = self.newest_ring_of(from, frame.slot, frame.epoch);
        match frame.message.resolve(self.core.store.retired()) {
            Ok(()) if is_outdated(&self.core, frame, newest) => {
                log::debug!(
                    "a {kind} from member {from} is ignored: its ring is older than before"
                );
            }
            Ok(()) => return true,
            Err(why @ Unresolved::Ahead(_)) => {
                log::debug!("a {kind} from member {from} is ignored: {why}");
            }
            Err(why @ Unresolved::Twice(_)) => {
                log::warn!("member {from} sent an invalid {kind}: {why}");
            }
        }
        match kind.part() {
            // The sender waits for an acknowledgement, so it is told why none will come.
            ExchangeRole::Brings => {
                self.core.send(from, head, PeerMessage::Declined(Decline::OtherRing))
            }
            ExchangeRole::Answers => self.on_peer_lost(from, head.request),
            // The sender asks again.
            ExchangeRole::Asks => {}
        }
        false
    }
}

/// Whether a message carries the data of a replica that may have been restored from a backup.
/// `newest` is the newest ring that its sender is known to have had.
fn is_outdated(core: &Core, frame: &Frame<Payload>, newest: Epoch) -> bool {
    let Some(clock) = frame.message.spec().replica_clock else { return false };
    // A running node's epoch never falls.
    let went_back = frame.epoch < newest;
    let own = core.store.clock(frame.slot);
    // Folding here took the sender's report, so the sender had the ring that lists the actor. A
    // message under an older ring that still names the actor's dots may predate that report.
    let folded = || clock.by_actor().any(|(actor, _)| own.covers_all_of(actor));
    (went_back || frame.epoch < core.epoch() && folded()) && holds(Rule::RingWentBack)
}

impl Folding {
    /// Asks a peer which dots of listed actors it has, in the slots whose clocks lag behind the
    /// list.
    pub(in crate::shard) fn request_fold_reports(
        &mut self,
        core: &mut Core,
        view: &View,
        peer: MemberNumber,
        class: u16,
        classes: u16,
    ) {
        if core.store.retired().is_empty() {
            return;
        }
        let upto = self.asked.get(&(peer, class)).map(|(_, upto)| *upto);
        let behind = |slot: &Slot| {
            slot.shard(classes) == class
                && self.is_behind(core, *slot)
                && view.takes(*slot)
                && view.share(*slot, peer)
        };
        let all = Vec::from_iter(core.store.slots());
        // A request holds a limited number of slots, so each goes on where the last one ended.
        let (before, after) = all.split_at(all.partition_point(|slot| Some(*slot) <= upto));
        let in_turn = after.iter().chain(before).copied();
        let slots: Vec<Slot> = in_turn.filter(behind).take(SLOTS_PER_ROUND).collect();
        if let Some(last) = slots.last().copied() {
            let request = core.ids.draw();
            self.asked.insert((peer, class), (Some(request), last));
            let wanted = PeerMessage::ClosingWanted(RetiredDotsRequest { slots });
            core.send(peer, Head::slot(leading_slot(class), request), wanted);
        }
    }

    /// Answers a peer's request for this shard's dots of listed actors, once they are durable.
    pub(in crate::shard) fn on_fold_request(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        wanted: RetiredDotsRequest,
    ) {
        let Some(view) = core.view.clone() else { return };
        // Dropping the request is safe: the peer asks again in a later round.
        if core.unsynced.len() >= core.config.unsynced_max {
            return;
        }
        let mut room = core.config.page_bytes;
        let mut reports = Vec::new();
        for slot in wanted.slots.into_iter().take(SLOTS_PER_ROUND) {
            // After a rebuild, the report would lack dots that this replica has passed on before.
            let may_be_rebuilt =
                core.is_recovering_slot(slot) && core.recovery.with_retired_dots.contains(&slot);
            if !core.is_in_shard(slot) || !view.share(slot, from) || may_be_rebuilt {
                continue;
            }
            let retired = core.store.retired();
            let report = core.store.clock(slot).about(|actor| retired.contains(actor));
            let bytes = set_bytes(&report);
            if bytes > room && !reports.is_empty() {
                break;
            }
            room = room.saturating_sub(bytes);
            reports.push((slot, report));
        }
        self.next += 1;
        let id = self.next;
        let listed = core.store.retired().count();
        self.waiting
            .insert(id, WaitingReport { to: from, head, reports: Reports { listed, reports } });
        // The peer folds on the strength of this report, so a crash must not undo it.
        core.when_synced(AfterFsync::FoldReport(id));
    }

    /// Sends a report whose contents are durable now, or drops it if the fsync failed.
    pub(in crate::shard) fn send_fold_report(&mut self, core: &mut Core, id: u64, durable: bool) {
        if let Some(WaitingReport { to, head, reports }) = self.waiting.remove(&id)
            && durable
        {
            core.send_comparison(to, head, reports.reports.len(), PeerMessage::Closing(reports));
        }
    }

    /// Notes a peer's dots of listed actors, and folds the actors for which that was the last thing
    /// missing.
    pub(in crate::shard) fn on_fold_report(
        &mut self,
        core: &mut Core,
        from: MemberNumber,
        head: Head,
        reports: Reports,
    ) {
        let Some(view) = core.view.clone() else { return };
        let asked = self.asked.get(&(from, head.slot.number())).and_then(|(id, _)| *id);
        // A report covers only the actors that the peer knew to be listed. One from a shorter list
        // would wrongly show no dots of the others.
        if asked != Some(head.request) || reports.listed < core.store.retired().count() {
            return;
        }
        for (slot, report) in reports.reports {
            if core.is_in_shard(slot) && view.takes(slot) && view.share(slot, from) {
                self.reports.entry(slot).or_default().insert(from, report);
                self.fold_covered_actors(core, &view, slot);
            }
        }
    }

    /// Folds the next listed actors of a slot, as long as the replicas agree on their dots.
    fn fold_covered_actors(&mut self, core: &mut Core, view: &View, slot: Slot) {
        let own = core.store.clock(slot);
        // A joining replica, or a former one that has not dropped its copy, may have dots that no
        // replica has yet. So they must report, too.
        let parties = view.ring.partition(slot).parties();
        let none = BTreeMap::new();
        let reports = self.reports.get(&slot).unwrap_or(&none);
        // The report of a member that has gone since must not block folding.
        let reports: BTreeMap<MemberNumber, &DotSet> = reports
            .iter()
            .filter(|(party, _)| parties.contains(party))
            .map(|(party, theirs)| (*party, theirs))
            .collect();
        let all = parties.iter().all(|party| *party == view.me || reports.contains_key(party));
        let replica_set = view.ring.replica_set(slot);
        let covered = |actor: &Actor| {
            let mine = own.about(|other| other == *actor);
            // Their dots must be here, or the folded clock would mark their values as deleted. Ours
            // must be on every replica, or they could be lost with this copy. That would go
            // unnoticed, because folded dots have no names.
            reports.iter().all(|(party, theirs)| {
                theirs.about(|other| other == *actor).is_within(own)
                    && (!replica_set.contains(party) || mine.is_within(theirs))
            })
        };
        // A peer that has folded more cannot report those dots any more. Anti-entropy brings its
        // values, and then its folded clock.
        let first = reports.values().all(|theirs| theirs.closed() <= own.closed());
        let (retired, closed) = (core.store.retired(), own.closed());
        let open = &retired.actors()[closed as usize..];
        let folded = if !holds(Rule::CloseCovered) {
            open.len()
        } else if all && first {
            // `closed` counts a prefix of the list, so the first actor that is not ready blocks the
            // later ones.
            open.iter().take_while(|actor| covered(actor)).count()
        } else {
            0
        };
        if folded > 0 {
            let fold = DotSet::of_retired(closed + folded as u32, retired);
            self.fold(core, slot, &fold);
        }
    }

    /// Folds in the slots that no other member holds, for which no report will come.
    pub(in crate::shard) fn fold_unshared_slots(&mut self, core: &mut Core) {
        let Some(view) = core.view.clone() else { return };
        let listed = core.store.retired().count();
        let alone = |slot: &Slot| {
            core.store.clock(*slot).closed() < listed
                && view.ring.partition(*slot).parties() == [view.me]
        };
        for slot in core.store.slots().filter(alone).collect::<Vec<_>>() {
            self.fold_covered_actors(core, &view, slot);
        }
    }

    fn fold(&mut self, core: &mut Core, slot: Slot, fold: &DotSet) {
        core.merge_clock(slot, fold);
        // A replica behind the low-water mark is sent a full key list, which is expensive. So the
        // mark is raised only if that lets it forget dots of the folded actors.
        if core.store.mark(slot).by_actor().any(|(actor, _)| fold.covers_all_of(actor)) {
            core.store.stage_mark(slot, fold);
            core.staged();
        }
        // The clock now covers all dots of these actors, even those that no replica ever had.
        core.strip_residuals_of(slot);
        self.reports.remove(&slot);
        core.metrics.slots_folded += 1;
    }

    /// Forgets a peer's reports, and the requests for them. They may describe a disk that has been
    /// replaced since with a backup that has more dots.
    pub(in crate::shard) fn forget_reports_of(&mut self, peer: MemberNumber) {
        self.reports.values_mut().for_each(|reports| drop(reports.remove(&peer)));
        // The last slot stays, so that the next request still goes on after it.
        for (_, (request, _)) in self.asked.range_mut((peer, 0)..=(peer, u16::MAX)) {
            *request = None;
        }
    }

    /// Forgets all reports and requests, for example because they do not cover newly listed actors.
    pub(in crate::shard) fn forget_reports(&mut self) {
        self.reports.clear();
        self.asked.clear();
    }
}
