//! Closing of retired actor IDs: the single dots of a retired actor become one number.
//!
//! Every actor ID that a node ever used would stay in every clock and token for ever. The ring's list of retired actors
//! gives each a place, and a set of dots says `closed = n` instead of naming the dots of the first n. Two parts make
//! that safe.
//!
//! **Listing**, the ring's part. Before an actor may be listed, every shard of every member confirms (`listing`) that
//! it durably *refuses* the actor, which means that it accepts no delta with a dot of the actor that it does not have,
//! and that it holds no hint with such a dot. From then on, any dot of the actor that a replica will ever have is
//! already on some replica's disk.
//!
//! **Folding**, the slot's part, place by place. In each round of slot sync a replica asks the others which dots of
//! listed actors they have durably. It folds the next actor when it has all of their dots, and no replica lacks any:
//!
//! ```text
//!   ClosingWanted  slots that are behind the ring's list ─▶
//!                  ◀─ Closing  per slot the durable dots of listed actors, once they are durable
//! ```
//!
//! Once one replica has folded, the others do not fold: slot sync brings them what they lack, then the folded clock.
//!
//! **A copy that went back in time** may bring dots that no replica had when the actor was folded. Those dots cover
//! what they replaced, and so does the `closed` of the others: values that both replaced would be lost. So such a copy
//! must not be believed, and starts the slot over. It differs from a copy that merely has not folded yet: every
//! member's log records the refusal before the actor is listed, so a log that hears of the listing and has no refusal
//! is older than the listing. (A copy from between the two has no more dots than it reported, which do no harm.) Its
//! ring may have gone back with it, and it cannot know that before it has the newer one, so members with a newer ring
//! do not use what it says.
//!
//! **Own gaps.** A shard keeps its counters whatever happens to its copy, because its dots are known elsewhere. Some
//! may be lost for good: with a slot that starts over, with an unreadable hint, or with the disks of the replicas. Every
//! clock would then have a gap there, and every entry a residual context, for as long as the actor is in use. So the
//! shard *retires* the actor and goes on under a new one. A replica sees the gap in its own clock. Any other node cannot
//! see it, and retires the actor when it discards such data, or when the ring gives up the copies of a member. Each
//! other shard of the node does the same, because an actor in use cannot be listed. The new actor needs no note on the
//! disk: it is random, so it never comes twice. After a restart the process has another one, or, when its
//! restore-detection file is whole, the previous one, which no gap, refusal or listing forbids, or which is retired
//! again.
//!
//! Invariant: the sets of an incoming message are resolved with the list that this shard's log knows. A message that
//! speaks of more retired actors comes from a node with a newer ring: it has no effect, and its sender is told.
//! Not here: how a slot starts over (`start_over`), what a shard says before an actor is listed (`listing`), and the
//! decision to list one (`control`).

use std::collections::BTreeMap;

use crate::causality::{Actor, DotSet, Resolve, Unresolved};
use crate::ring::{Epoch, MemberNumber, SLOTS, Slot, View};
use crate::rules::{Rule, holds};
use crate::shard::Shard;
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::replica_sets::classes::{classes, leading_slot};
use crate::shard::replies::Head;
use crate::shard::replies::sizes::set_bytes;
use crate::storage::Disk;
use crate::wire::{
    Decline, ExchangeRole, Frame, Payload, PeerMessage, RetiredDotsReport as Reports,
    RetiredDotsRequest,
};

/// Slots asked about in a round with one peer.
const SLOTS_PER_ROUND: usize = 1_024;

/// What the shard remembers between rounds, and about refusals.
#[derive(Debug, Default)]
pub(in crate::shard) struct Folding {
    /// What other replicas have of listed actors, for slots that are behind the list.
    reports: BTreeMap<Slot, BTreeMap<MemberNumber, DotSet>>,
    /// How many actors each slot's clock has closed at least, by slot number. Each round asks, and a look at all clocks would hold
    /// up requests for milliseconds.
    closed: Vec<u32>,
    /// The last question to each peer, for one class of slots, and the last slot in it.
    asked: BTreeMap<(MemberNumber, u16), (u64, Slot)>,
    /// Reports that wait until they are durable.
    waiting: BTreeMap<u64, (MemberNumber, Head, Reports)>,
    next: u64,
    /// The newest ring that each member is known to have, per class of slots: its shards learn of a ring one by one.
    epochs: BTreeMap<(MemberNumber, u16), Epoch>,
    /// Some of them, because every frame asks: the last ones that were looked up.
    epoch_cache: Vec<(MemberNumber, u16, Epoch)>,
}

/// As many as there are other replicas, usually.
const EPOCH_CACHE_SIZE: usize = 4;

impl Folding {
    /// A slot starts over.
    pub(in crate::shard) fn forget(&mut self, slot: Slot) {
        self.reports.remove(&slot);
        if let Some(closed) = self.closed.get_mut(usize::from(slot.number())) {
            *closed = 0;
        }
    }

    /// Whether the clock of a slot has yet to close some listed actors.
    fn is_behind<D: Disk>(&mut self, core: &Core<D>, slot: Slot) -> bool {
        self.closed.resize(usize::from(SLOTS), 0);
        let listed = core.store.retired().count();
        let closed = &mut self.closed[usize::from(slot.number())];
        if *closed < listed {
            *closed = core.store.clock(slot).closed();
        }
        *closed < listed
    }

    /// The newest ring that a member is known to have in a class, given its current message. The first message in a
    /// class is compared with what the member said in other classes.
    #[inline]
    fn newest_epoch(&mut self, from: MemberNumber, class: u16, epoch: Epoch) -> Epoch {
        let known = self.epoch_cache.iter().find(|latest| (latest.0, latest.1) == (from, class));
        if let Some((_, _, newest)) = known.filter(|(_, _, newest)| epoch <= *newest) {
            return *newest;
        }
        let newest = self.look_up_newest(from, class, epoch);
        self.epoch_cache.retain(|latest| (latest.0, latest.1) != (from, class));
        self.epoch_cache.insert(0, (from, class, newest));
        self.epoch_cache.truncate(EPOCH_CACHE_SIZE);
        newest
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

impl<D: Disk> Shard<D> {
    /// The newest ring that a member is known to have in the shard of this slot, now that it names this one.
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

    /// Makes the sets of a member's message usable. `false` when it must not be used: it then counts as lost, and a
    /// request that waits for it goes on.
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

/// Whether a message describes a copy that lags behind the ring: its sender is known to have had a newer ring
/// (`newest`), or it names dots that could be folded only because that sender knew they were listed.
fn is_outdated<D: Disk>(core: &Core<D>, frame: &Frame<Payload>, newest: Epoch) -> bool {
    let Some(clock) = frame.message.spec().replica_clock else { return false };
    let went_back = frame.epoch < newest;
    let own = core.store.clock(frame.slot);
    let folded = || clock.by_actor().any(|(actor, _)| own.covers_all_of(actor));
    (went_back || frame.epoch < core.epoch() && folded()) && holds(Rule::RingWentBack)
}

impl Folding {
    /// Asks a peer which dots of listed actors it has, for slots that are behind the list.
    pub(in crate::shard) fn request_fold_reports<D: Disk>(
        &mut self,
        core: &mut Core<D>,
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
        let (before, after) = all.split_at(all.partition_point(|slot| Some(*slot) <= upto));
        let in_turn = after.iter().chain(before).copied();
        let slots: Vec<Slot> = in_turn.filter(behind).take(SLOTS_PER_ROUND).collect();
        if let Some(last) = slots.last().copied() {
            let request = core.ids.draw();
            self.asked.insert((peer, class), (request, last));
            let wanted = PeerMessage::ClosingWanted(RetiredDotsRequest { slots });
            core.send(peer, Head::slot(leading_slot(class), request), wanted);
        }
    }

    /// A peer asks which dots of listed actors are here. The answer waits until they are durable.
    pub(in crate::shard) fn on_fold_request<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        from: MemberNumber,
        head: Head,
        wanted: RetiredDotsRequest,
    ) {
        let Some(view) = core.view.clone() else { return };
        if core.unsynced.len() >= core.config.unsynced_max {
            return;
        }
        let mut room = core.config.page_bytes;
        let mut reports = Vec::new();
        for slot in wanted.slots.into_iter().take(SLOTS_PER_ROUND) {
            if !core.is_in_shard(slot) || !view.share(slot, from) {
                continue;
            }
            let dead = core.store.retired();
            let report = core.store.clock(slot).about(|actor| dead.contains(actor));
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
        self.waiting.insert(id, (from, head, Reports { listed, reports }));
        core.when_synced(AfterFsync::FoldReport(id));
    }

    /// The contents of a report are durable now, or never will be.
    pub(in crate::shard) fn send_fold_report<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        durable: bool,
    ) {
        if let Some((to, head, reports)) = self.waiting.remove(&id)
            && durable
        {
            core.send(to, head, PeerMessage::Closing(reports));
        }
    }

    /// A peer reports its dots of listed actors: perhaps some actors can be folded now.
    pub(in crate::shard) fn on_fold_report<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        from: MemberNumber,
        head: Head,
        reports: Reports,
    ) {
        let Some(view) = core.view.clone() else { return };
        let asked = self.asked.get(&(from, head.slot.number())).map(|(id, _)| *id);
        // The report covers the actors that the peer knew to be listed, and no others.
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

    /// Folds the next listed actors of a slot, as far as the own copy has every dot of them that any replica has.
    fn fold_covered_actors<D: Disk>(&mut self, core: &mut Core<D>, view: &View, slot: Slot) {
        let own = core.store.clock(slot);
        // A joining replica, or an old one that has not dropped its copy, may have dots that no replica has yet.
        let parties = view.ring.partition(slot).parties();
        let none = BTreeMap::new();
        let reports = self.reports.get(&slot).unwrap_or(&none);
        let reports: BTreeMap<MemberNumber, &DotSet> = reports
            .iter()
            .filter(|(party, _)| parties.contains(party))
            .map(|(party, theirs)| (*party, theirs))
            .collect();
        let all = parties.iter().all(|party| *party == view.me || reports.contains_key(party));
        let replica_set = view.ring.replica_set(slot);
        let covered = |actor: &Actor| {
            let mine = own.about(|other| other == *actor);
            // Dots that no other replica has would be lost with this copy, and undetectably, because folded dots have
            // no names.
            reports.iter().all(|(party, theirs)| {
                theirs.about(|other| other == *actor).is_within(own)
                    && (!replica_set.contains(party) || mine.is_within(theirs))
            })
        };
        // A peer no longer knows the single dots of actors that it has folded: slot sync brings them.
        let first = reports.values().all(|theirs| theirs.closed() <= own.closed());
        let (dead, closed) = (core.store.retired(), own.closed());
        let open = &dead.actors()[closed as usize..];
        let folded = if !holds(Rule::CloseCovered) {
            open.len()
        } else if all && first {
            open.iter().take_while(|actor| covered(actor)).count()
        } else {
            0
        };
        if folded > 0 {
            let fold = DotSet::of_retired(closed + folded as u32, dead);
            self.fold(core, slot, &fold);
        }
    }

    /// Folds slots that no other member has, and so none reports.
    pub(in crate::shard) fn fold_unshared_slots<D: Disk>(&mut self, core: &mut Core<D>) {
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

    fn fold<D: Disk>(&mut self, core: &mut Core<D>, slot: Slot, fold: &DotSet) {
        core.merge_clock(slot, fold);
        // A replica behind the mark is sent a full list, so the mark rises only where it can forget something.
        if core.store.mark(slot).by_actor().any(|(actor, _)| fold.covers_all_of(actor)) {
            core.store.stage_mark(slot, fold);
            core.staged();
        }
        for key in core.entry_counts.residues_of(slot) {
            core.strip_residual(slot, &key);
        }
        self.reports.remove(&slot);
        core.metrics.slots_folded += 1;
    }

    /// What other replicas reported of listed actors does not cover those that were listed since.
    pub(in crate::shard) fn forget_reports(&mut self) {
        self.reports.clear();
        self.asked.clear();
    }
}
