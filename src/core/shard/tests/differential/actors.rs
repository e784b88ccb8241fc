//! Actor retirement in the reference model: actors are refused, listed and folded, and stale slots
//! are reset.
//!
//! The rules are:
//!
//! - An actor is listed only when every member refuses its writes and holds no hint of it.
//! - A replica folds the actor only when it has everything that any other has reported since.
//! - A slot with dots of a listed actor that the shard never refused is stale, and is reset to
//!   empty. It then counts for no read until it has what the other replicas had.
//! - So is a slot that lost data, if a peer has folded an actor that it still names. It keeps the
//!   values of other actors, and the writes that the shard has coordinated since it started.
//!
//! The shard decides when it folds and when it has caught up, and these checks say whether it may.
//! Not here: the decision to list an actor, and members that have not learned of the newest list,
//! which scripts cover.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::steps::Verdict;
use ringdove_protocol::ring::{Ring, Token, enough};
use ringdove_protocol::wire::{self, FailureReason, Frame, Payload, PeerMessage, StoreReason};

use super::cluster_model::{Checked, ClusterModel, Turn, check};
use super::reference::{Change, Dot, Dots, Place, place};
use super::shard_model::{Image, ShardModel, as_written, dots};
use crate::shard::Shard;

/// What a replica that lost data must catch up with: for each other replica, the clock that was on
/// its disk then, and whether it counted for reads.
pub(super) type Missed = BTreeMap<u16, (Dots, bool)>;

impl ClusterModel {
    /// Applies a new ring, which may list more retired actors.
    pub(super) fn on_ring(&mut self, turn: &mut Turn<'_>, ring: &Ring) {
        let model = &mut turn.model;
        model.epoch = ring.epoch.0;
        let listed: BTreeSet<u64> = ring.dead.actors().iter().map(|actor| actor.bits()).collect();
        let more: BTreeSet<u64> = listed.difference(&model.now.retired).copied().collect();
        let over = |change: &Change| change.dots().iter().any(|(actor, _)| listed.contains(actor));
        model.now.hints.retain(|hint| !over(&hint.change));
        if !more.is_empty() {
            let never = more.difference(&model.now.refused).copied().collect();
            let old: Vec<u16> = (model.now.slots.iter())
                .filter(|(_, copy)| copy.clock.names(&never))
                .map(|(slot, _)| *slot)
                .collect();
            for slot in &old {
                self.counts.slot_resets += 1;
                model.now.slots.remove(slot);
                model.peer_clocks.retain(|(of, _), _| of != slot);
            }
            model.now.recovering |= !old.is_empty();
            model.now.refused.retain(|actor| !listed.contains(actor));
            model.now.retired = listed;
            model.exchanges.clear();
            model.reports.clear();
            model.fold_requests.clear();
            let empty = old.into_iter().map(|slot| (slot, Dots::default()));
            self.went_back(turn.at.0, &empty.collect());
        }
        if !std::mem::replace(&mut turn.model.began, true) && turn.model.now.recovering {
            self.begin_to_catch_up(turn);
        }
    }

    /// Fsynced data is missing. The replica counts again only once it has what other replicas have
    /// on their disks now.
    fn begin_to_catch_up(&mut self, turn: &mut Turn<'_>) {
        if !self.replica_set.contains(&turn.at.0) {
            turn.model.now.recovering = false;
            return;
        }
        for (slot, copy) in turn.model.now.slots.clone() {
            // A new dot makes others ask for dots that only residual contexts here name.
            let residuals = copy.entries.values().map(|entry| &entry.residual);
            let mut seen = residuals.chain(copy.ranges.iter().map(|range| &range.context));
            if seen.any(|seen| !seen.within(&copy.clock)) {
                let dot = turn.model.mint(slot);
                turn.model.slot(slot).clock.add(dot);
                turn.model.slot(slot).raise(&Dots::of([dot]));
                self.counts.told_again += 1;
            }
        }
        let (node, shards) = (turn.at.0, self.shards[&turn.at.0]);
        for slot in self.keys.iter().copied().filter(|slot| slot % shards == turn.at.1) {
            let others = self.replica_set.iter().copied().filter(|replica| *replica != node);
            let missed = others.map(|replica| (replica, self.durable(replica, slot))).collect();
            turn.model.missed.insert(slot, missed);
            let Image { slots, refused, retired, .. } = &turn.model.now;
            if slots.get(&slot).is_some_and(|it| it.clock.names(refused) || it.clock.names(retired))
            {
                turn.model.possibly_stale.insert(slot);
            }
        }
    }

    /// Rebuilds a slot if a peer's clock shows that it is stale. Returns whether it is.
    pub(super) fn rebuild_if_stale(
        &mut self,
        turn: &mut Turn<'_>,
        slot: u16,
        theirs: &Dots,
    ) -> bool {
        let model = &mut turn.model;
        let is_stale = model.missed.contains_key(&slot)
            && model.slot(slot).clock.names(&theirs.closed)
            && model.possibly_stale.remove(&slot);
        if !is_stale {
            return false;
        }
        self.counts.slot_resets += 1;
        let is_of_slot = |key: &Key| Token::of(key).slot().number() == slot;
        let mut kept = Vec::new();
        for ((_, key), entry) in std::mem::take(model.slot(slot)).entries {
            kept.extend(entry.values.iter().map(|(dot, it)| (key.clone(), as_written(*dot, it))));
        }
        kept.extend(model.coordinated.iter().filter(|(key, _)| is_of_slot(key)).cloned());
        for (key, change) in kept {
            if !model.refuses(slot, &place(&key), &change, StoreReason::Hint) {
                model.slot(slot).apply(&place(&key), &change);
            }
        }
        model.exchanges.retain(|_, exchange| exchange.slot != slot);
        model.peer_clocks.retain(|(of, _), _| *of != slot);
        model.reports.remove(&slot);
        let aborted = model.gets.extract_if(.., |get| is_of_slot(&get.key));
        let code = FailureReason::ReplicaReset.code();
        turn.refusals.extend(aborted.filter(|get| !get.replied).map(|get| (get.reply_to, code)));
        let clock = model.slot(slot).clock.clone();
        self.went_back(turn.at.0, &BTreeMap::from([(slot, clock)]));
        true
    }

    /// Notes that a node was rolled back to these clocks. No other replica can catch up with the
    /// dots that it lost.
    pub(super) fn went_back(&mut self, node: u16, clocks: &BTreeMap<u16, Dots>) {
        for (slot, missed) in self.models.values_mut().flat_map(|model| &mut model.missed) {
            if let (Some((then, _)), Some(clock)) = (missed.get_mut(&node), clocks.get(slot)) {
                *then = then.meet(clock);
            }
        }
    }

    /// The clock that another replica has on its disk, and whether its copy counts.
    pub(super) fn durable(&self, replica: u16, slot: u16) -> (Dots, bool) {
        let model = &self.models[&(replica, slot % self.shards[&replica])];
        let clock = model.durable.slots.get(&slot).map(|copy| copy.clock.clone());
        (clock.unwrap_or_default(), !model.missed.contains_key(&slot))
    }

    /// Checks that a copy that lost data counts again only when it has all that a quorum can have
    /// acknowledged.
    pub(super) fn check_caught_up(
        &mut self,
        model: &mut ShardModel,
        slot: u16,
        shard: &Shard,
    ) -> Checked {
        let waits = shard.core.is_catching_up(
            ringdove_protocol::ring::Slot::new(slot).expect("a slot"),
            ringdove_protocol::ring::Scope::Cluster,
        );
        let Some(missed) = model.missed.get(&slot) else {
            return check(!waits, || format!("slot {slot} counts for nothing, and lost nothing"));
        };
        if waits {
            return Ok(());
        }
        let clock = model.now.slots.get(&slot).map(|copy| copy.clock.clone()).unwrap_or_default();
        let heard = |(replica, (then, counted)): (&u16, &(Dots, bool))| {
            let (now, counts) = self.durable(*replica, slot);
            let has = then.within(&clock) || now.within(&clock);
            has.then_some(*counted || counts)
        };
        let heard: Vec<Option<bool>> = missed.iter().map(heard).collect();
        let whole = heard.iter().filter(|heard| **heard == Some(true)).count();
        let right = whole >= enough(self.replica_set.len()) || heard.iter().all(Option::is_some);
        check(right, || format!("slot {slot} counts, and has not what others had: {missed:?}"))?;
        self.counts.caught_up += 1;
        model.missed.remove(&slot);
        Ok(())
    }

    /// Whether the shard uses a message. It ignores data from before the sender's node knew of a
    /// newer ring.
    pub(super) fn is_used(
        &mut self,
        model: &mut ShardModel,
        from: u16,
        frame: &Frame<Payload>,
    ) -> bool {
        let newest = model.epochs.entry(from).or_default();
        *newest = frame.epoch.0.max(*newest);
        let clock = match &frame.message {
            Payload::Peer(PeerMessage::Fetched(fetched)) => dots(&fetched.clock),
            Payload::Peer(PeerMessage::Page(page)) => dots(&page.clock),
            _ => return true,
        };
        let went_back = frame.epoch.0 < *newest;
        let older = frame.epoch.0 < model.epoch;
        let folded = &model.slot(frame.slot.number()).clock.closed;
        let used = !went_back && (!older || !clock.names(folded));
        self.counts.outdated += u64::from(!used);
        used
    }

    /// A peer's report of its dots of listed actors, used if it was asked for.
    pub(super) fn on_fold_report(
        &mut self,
        model: &mut ShardModel,
        from: u16,
        (class, id): (u16, u64),
        body: &wire::RetiredDotsReport,
    ) {
        if model.fold_requests.get(&(from, class)) == Some(&id)
            && body.listed as usize >= model.now.retired.len()
        {
            for (slot, report) in &body.reports {
                model.reports.entry(slot.number()).or_default().insert(from, dots(report));
            }
        }
    }

    /// Checks that a report of listed actors was true when asked for, and is durable.
    pub(super) fn check_report(
        &self,
        model: &mut ShardModel,
        asked: (u16, u16, u64),
        body: &wire::RetiredDotsReport,
    ) -> Checked {
        let known = model.asked_of.get(&asked).ok_or("nobody asked how far it is")?;
        for (slot, report) in &body.reports {
            let (slot, report) = (slot.number(), dots(report));
            let expected = known.get(&slot).cloned().unwrap_or_default();
            check(report == expected, || {
                format!("it had {expected:?} of retired actors, not {report:?}")
            })?;
            let durable =
                model.durable.slots.get(&slot).is_some_and(|copy| report.within(&copy.clock));
            check(durable || report.is_empty(), || format!("it is not durable: {report:?}"))?;
        }
        Ok(())
    }

    /// Folds the actors that the shard has folded, if it may: every other replica reported, and has
    /// nothing that is missing here.
    pub(super) fn follow_fold(
        &mut self,
        model: &mut ShardModel,
        slot: u16,
        folded: &BTreeSet<u64>,
    ) -> Checked {
        let own = model.slot(slot).clock.clone();
        let next: BTreeSet<u64> = folded.difference(&own.closed).copied().collect();
        if next.is_empty() {
            return Ok(());
        }
        let reports = model.reports.remove(&slot).unwrap_or_default();
        for replica in self.replica_set.iter().filter(|replica| **replica != model.member) {
            let theirs = reports.get(replica);
            let theirs =
                theirs.ok_or_else(|| format!("{next:?} folded, and n{replica} was not heard"))?;
            check(theirs.about(&next).within(&own), || {
                format!("{next:?} folded, and n{replica} has more of it: {theirs:?}, here {own:?}")
            })?;
        }
        self.counts.folds += 1;
        model.slot(slot).fold(folded);
        Ok(())
    }
}

impl ShardModel {
    /// The actor ID that the shard writes as.
    pub(super) fn actor(&self) -> u64 {
        (u64::from(self.member) << 48) | self.actor_nonce
    }

    /// These actors will be listed as retired: no write of theirs is accepted any more.
    pub(super) fn refuse(&mut self, actors: &[u64]) {
        let new = actors
            .iter()
            .filter(|actor| **actor != self.actor() && !self.now.retired.contains(actor));
        let new: Vec<u64> = new.copied().collect();
        self.now.refused.extend(new);
    }

    /// Checks the shard's vote on listing an actor.
    pub(super) fn check_verdict(&self, actor: u64, verdict: Verdict) -> Checked {
        let durable =
            self.durable.refused.contains(&actor) || self.durable.retired.contains(&actor);
        let of_it = |change: &Change| change.dots().iter().any(|(of, _)| *of == actor);
        let hinted = self.now.hints.iter().any(|hint| of_it(&hint.change));
        let right = match verdict {
            Verdict::Mine => actor == self.actor(),
            Verdict::MayList => actor != self.actor() && durable && !hinted,
            Verdict::NotYet => true,
        };
        check(right, || format!("{verdict:?} is said of {actor:x}"))
    }

    /// Whether a change is refused: it has a dot of a retired actor, and that dot is not here.
    pub(super) fn refuses(
        &self,
        slot: u16,
        at: &Place,
        change: &Change,
        reason: StoreReason,
    ) -> bool {
        let over = |actor: &u64| match reason {
            StoreReason::Write | StoreReason::Repair => self.is_retired(*actor),
            StoreReason::Hint => self.now.retired.contains(actor),
            StoreReason::Sync => false,
        };
        let copy = self.now.slots.get(&slot);
        let here = |dot: &Dot| {
            copy.is_some_and(|copy| {
                copy.clock.named.contains(dot) || copy.entry(at).values.contains_key(dot)
            })
        };
        change.dots().iter().any(|dot| over(&dot.0) && !here(dot))
    }

    /// Whether an actor is refused or listed here.
    pub(super) fn is_retired(&self, actor: u64) -> bool {
        self.now.refused.contains(&actor) || self.now.retired.contains(&actor)
    }
}
