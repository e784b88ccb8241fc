//! Follows every step of every shard with the reference, and reports the first difference.
//!
//! The reference gets every event that a shard gets, and the shard must then do what the reference
//! does.
//!
//! - It holds the same live dots, residual contexts, clock, delete log, low-water mark and hints.
//! - It gives the same answers, with the same values, contexts and counts.
//! - It acknowledges nothing before the data is durable.
//! - It sends the same repairs, pages and deltas.
//!
//! Timing is up to the shard. The reference adopts the steps that *may* happen at a tick, stripping
//! and trimming, if they were done correctly.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Ring, Token};
use ringdove_protocol::wire::{self, FailureCode, Frame, Payload, Request, Response};

use super::offers::{OfferId, Offered};
use super::reference::{Change, Dot, Dots, RangeContext, Slot, Written};
use super::routing::check_route_deadlines;
use super::shard_model::{Hint, Owed, Repairs, ReplyTo, ShardModel, dot, dots, range_context};
use crate::shard::{Effect, Event, Shard, ShardConfig};
use crate::storage::Batch;

/// An event of a shard.
#[derive(Debug, Clone)]
pub(in crate::shard) enum Input {
    /// A client's request.
    Client(u64, Frame<Request>),
    /// A driver's batch of commands, with its ID.
    Commands(u64, wire::CommandBatch),
    /// A member's frame.
    Peer(u16, Frame<Payload>),
    /// The members that are up, and the ring.
    View(BTreeSet<u16>, Arc<Ring>),
    /// These actors will be listed as retired.
    Refuse(Vec<u64>),
    /// The connection to a member broke.
    LaneLost(u16),
    /// Batches up to this one are durable.
    Synced(Batch),
    /// Time passed.
    Tick,
    /// An event that the reference does not know.
    Other,
}

impl Input {
    pub(in crate::shard) fn of(event: &Event) -> Self {
        match event {
            Event::Client(origin, frame) => Input::Client(origin.request, frame.clone()),
            Event::Commands(origin, batch) => Input::Commands(origin.batch, batch.clone()),
            Event::Peer(from, frame) => Input::Peer(from.0, frame.clone()),
            Event::View(view) => {
                let up = view.ring.members.iter().map(|member| member.number);
                let up = up.filter(|member| view.is_up(*member)).map(|up| up.0).collect();
                Input::View(up, Arc::clone(&view.ring))
            }
            Event::LaneLost(member) => Input::LaneLost(member.0),
            Event::Synced(upto) => Input::Synced(*upto),
            Event::Woken(_) => unreachable!("no history pauses a node"),
            Event::Tick => Input::Tick,
            Event::Refuse(actors) => Input::Refuse(actors.iter().map(|a| a.bits()).collect()),
            Event::Appended(_)
            | Event::EndWait(_)
            | Event::EndAllWaits
            | Event::StepAnswered(..)
            | Event::SyncFailed(_)
            | Event::Read(..)
            | Event::Retire(..) => Input::Other,
        }
    }
}

/// How a node's process ended.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) enum Shutdown {
    /// The process was killed, and written data stays.
    Stopped,
    /// The power failed, and data that was not fsynced is lost.
    Crashed,
    /// A backup replaced the node's disks.
    Restored,
    /// The salvaged part of the node's only disk replaced that disk.
    Salvaged,
}

/// Declares the counts, all of which must be above zero in the end.
macro_rules! counts {
    ($($name:ident),* $(,)?) => {
        /// How often each thing happened that the histories must meet.
        #[derive(Debug, Clone, Copy, Default)]
        pub(super) struct Counts { $(pub(super) $name: u64),* }

        impl Counts {
            pub(super) fn all(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name)),*]
            }
        }
    };
}

pub(super) use counts;

counts!(
    steps,
    puts,
    deletes,
    blind,
    overwrites,
    second_writes,
    with_context,
    refused,
    full,
    answered_ok,
    answered_unknown,
    by_fallback,
    forwarded,
    reads,
    siblings_read,
    held_reads,
    omitted,
    from_hints,
    failed_reads,
    repairs,
    own_repairs,
    hints,
    superseded,
    delivered,
    pages,
    paged,
    full_lists,
    pushes,
    stale_pages,
    log_lines,
    attempts,
    twins,
    trims,
    marks,
    strips,
    residues,
    crashes,
    stops,
    restores,
    slot_resets,
    told_again,
    unjudged,
    caught_up,
    salvaged,
    older_records,
    folds,
    late_writes,
    outdated,
    routed_here,
    routed_forwarded,
    routed_declined,
    routed_unknown,
    diverted,
    probes,
    batched_reads,
    batched_declined,
    clocks_named,
    downloaded_pages,
    downloaded_deltas,
    downloaded_comparisons,
    partial_downloads,
    unfetched_deltas,
    range_contexts,
    resumed_exchanges,
);

/// A key, and the value written to it, unless the write was a delete.
pub(super) type OfKey = (Key, Option<Rc<Written>>);

/// The reference of a whole cluster.
pub(in crate::shard) struct ClusterModel {
    pub(in crate::shard) difference: Option<String>,
    pub(super) counts: Counts,
    pub(super) ring: Arc<Ring>,
    pub(super) config: ShardConfig,
    pub(super) replica_set: Vec<u16>,
    pub(super) shards: BTreeMap<u16, u16>,
    pub(super) models: BTreeMap<(u16, u16), ShardModel>,
    pub(super) keys: BTreeSet<u16>,
    /// Clocks by their fingerprints, as they were when they were sent.
    pub(super) clocks: BTreeMap<u64, Dots>,
    /// Every write so far, by slot and dot, with its key.
    pub(super) written: BTreeMap<(u16, Dot), OfKey>,
    /// Clocks of a class of slots, by the fingerprint of all of them.
    pub(super) summaries: BTreeMap<(u16, u16, u64), BTreeMap<u16, Dots>>,
    /// Every frame that was offered so far, by its sender.
    pub(super) offered: BTreeMap<OfferId, Offered>,
}

/// The difference between the shard and the reference, if there is one.
pub(super) type Checked = Result<(), String>;

pub(super) fn check(so: bool, what: impl FnOnce() -> String) -> Checked {
    if so { Ok(()) } else { Err(what()) }
}

/// The state of one step.
pub(super) struct Turn<'a> {
    pub(super) model: ShardModel,
    /// The shard after the step, for the decisions that are up to it.
    pub(super) shard: &'a Shard,
    pub(super) at: (u16, u16),
    pub(super) now: Duration,
    /// The effects of the step, and the frames that it has offered as if they had been sent.
    pub(super) effects: &'a [&'a Effect],
    /// The clocks before the step, for page requests that were sent in the middle of it.
    pub(super) clocks: BTreeMap<u16, Dots>,
    /// Requests that must be refused, and the failure codes.
    pub(super) refusals: Vec<(ReplyTo, FailureCode)>,
    /// The slot that a peer asks for, with the peer's clock.
    pub(super) ask: Option<(u16, wire::PageRequest)>,
    pub(super) confirm: Option<wire::Confirm>,
    /// The part of an offered frame that a peer asks for.
    pub(super) wanted: Option<(OfferId, Range<usize>)>,
    pub(super) stored: Option<Owed>,
    /// The read repairs that finished reads must send.
    pub(super) repairs: Repairs,
    /// The answer to a forwarded request.
    pub(super) answer: Option<(u64, Response)>,
    pub(super) batch: Batch,
    /// First writes of overwrites that were sent in this step, and got their second write in the
    /// same step because they were durable already.
    pub(super) overtaken: Vec<(Key, Change)>,
}

impl ClusterModel {
    pub(in crate::shard) fn new(
        ring: Arc<Ring>,
        config: ShardConfig,
        replica_set: Vec<u16>,
        shards: BTreeMap<u16, u16>,
        keys: &[Key],
    ) -> Self {
        let models =
            shards.iter().flat_map(|(node, count)| (0..*count).map(|index| (*node, index)));
        let models =
            models.map(|at| (at, ShardModel { member: at.0, ..ShardModel::default() })).collect();
        ClusterModel {
            difference: None,
            counts: Counts::default(),
            ring,
            config,
            replica_set,
            shards,
            models,
            keys: keys.iter().map(|key| Token::of(key).slot().number()).collect(),
            clocks: BTreeMap::new(),
            written: BTreeMap::new(),
            summaries: BTreeMap::new(),
            offered: BTreeMap::new(),
        }
    }

    /// A node's process ended; it will start again.
    pub(in crate::shard) fn on_shutdown(&mut self, node: u16, how: Shutdown) {
        for (_, model) in self.models.iter_mut().filter(|((at, _), _)| *at == node) {
            match how {
                Shutdown::Stopped => {}
                Shutdown::Salvaged => model.damaged = true,
                Shutdown::Crashed => model.now = model.durable.clone(),
                Shutdown::Restored => {
                    model.durable = model.saved.clone().expect("a copy was put aside");
                    model.now = model.durable.clone();
                }
            }
        }
        if let Shutdown::Restored = how {
            let clocks = self.keys.iter().map(|slot| (*slot, self.durable(node, *slot).0));
            self.went_back(node, &clocks.collect());
        }
        match how {
            Shutdown::Salvaged => {}
            Shutdown::Stopped => self.counts.stops += 1,
            Shutdown::Crashed => self.counts.crashes += 1,
            Shutdown::Restored => self.counts.restores += 1,
        }
    }

    /// A backup of a node's fsynced data was made.
    pub(in crate::shard) fn saved(&mut self, node: u16) {
        for (_, model) in self.models.iter_mut().filter(|((at, _), _)| *at == node) {
            model.saved = Some(model.durable.clone());
        }
    }

    /// A shard started in a new process.
    pub(in crate::shard) fn started(&mut self, at: (u16, u16), actor_nonce: u64, shard: &Shard) {
        let mut model = self.models.remove(&at).expect("one of the cluster's");
        let saved = match std::mem::take(&mut model.damaged) {
            true => self.follow_salvage(&mut model, shard),
            false => Ok(()),
        };
        model.start(actor_nonce);
        let compared = saved.and_then(|()| self.compare(&mut model, at, shard, false));
        if let (Err(why), None) = (compared, &self.difference) {
            self.difference = Some(format!("n{} as it starts: {why}", at.0));
        }
        self.models.insert(at, model);
    }

    /// A shard took a step.
    pub(in crate::shard) fn stepped(
        &mut self,
        at: (u16, u16),
        now: Duration,
        input: Input,
        effects: &[Effect],
        flushed: Option<Batch>,
        shard: &Shard,
    ) {
        if self.difference.is_some() {
            return;
        }
        self.counts.steps += 1;
        let mut model = self.models.remove(&at).expect("one of the cluster's");
        let offered = self.newly_offered(&mut model, effects, shard);
        let effects = Vec::from_iter(effects.iter().chain(&offered));
        let batch = flushed.unwrap_or(model.appended);
        let clocks =
            model.now.slots.iter().map(|(slot, copy)| (*slot, copy.clock.clone())).collect();
        let mut turn = Turn {
            model,
            shard,
            at,
            now,
            effects: &effects,
            clocks,
            refusals: Vec::new(),
            ask: None,
            confirm: None,
            wanted: None,
            stored: None,
            repairs: Repairs::new(),
            answer: None,
            batch,
            overtaken: Vec::new(),
        };
        let ticks = matches!(input, Input::Tick);
        let followed = self.follow(&mut turn, &input).and_then(|()| {
            turn.model.appended = batch;
            self.compare(&mut turn.model, at, shard, ticks)
        });
        if let Err(why) = followed {
            let words: String = format!("{input:?}").chars().take(600).collect();
            self.difference =
                Some(format!("step {}, n{}: {why}\ninput: {words}", self.counts.steps, at.0));
        }
        let mut model = turn.model;
        if let Some(batch) = flushed {
            model.images.insert(batch, model.now.clone());
        }
        self.models.insert(at, model);
    }

    fn follow(&mut self, turn: &mut Turn<'_>, input: &Input) -> Checked {
        match input {
            Input::View(up, ring) => {
                self.ring = Arc::clone(ring);
                self.on_ring(turn, ring);
                let before = std::mem::replace(&mut turn.model.up, up.clone());
                let down: Vec<u16> = before.difference(&turn.model.up).copied().collect();
                down.into_iter().for_each(|member| turn.model.lost(member));
            }
            Input::LaneLost(member) => turn.model.lost(*member),
            Input::Synced(upto) => turn.model.on_synced(*upto, &self.replica_set),
            Input::Tick => turn.model.tick(turn.now, &self.config),
            Input::Refuse(actors) => turn.model.refuse(actors),
            Input::Client(request, frame) => {
                self.request(turn, ReplyTo::Client(*request), frame.message.clone())?;
            }
            Input::Commands(id, batch) => self.on_batch(turn, ReplyTo::Client(*id), batch),
            Input::Peer(from, frame) => self.on_peer_frame(turn, *from, frame.clone())?,
            Input::Other => {}
        }
        self.follow_routes(turn)?;
        if let Some(owed) = turn.stored.take() {
            turn.model.owed.push(owed);
        }
        self.write_seconds(turn);
        // The shard's messages are noted first: it may have asked another member.
        for effect in turn.effects {
            self.bind(turn, effect)?;
        }
        for effect in turn.effects {
            self.check_effect(turn, effect)?;
        }
        check(turn.refusals.is_empty(), || format!("not refused: {:?}", turn.refusals))?;
        let may_wait = turn.model.fetches.iter().all(|it| it.fetch.synced);
        check(may_wait, || "a fetch is not answered".to_owned())?;
        check_route_deadlines(turn)?;
        self.finish_reads(turn)?;
        for put in &turn.model.puts {
            check(!put.met(), || {
                format!("as many as asked for have {:?}, and nobody is told", put.dot)
            })?;
        }
        Ok(())
    }

    /// Checks that a shard holds the same data as the reference. At a tick it may have stripped and
    /// trimmed.
    fn compare(
        &mut self,
        model: &mut ShardModel,
        at: (u16, u16),
        shard: &Shard,
        ticks: bool,
    ) -> Checked {
        let store = shard.store();
        let shards = self.shards[&at.0];
        let lines: usize = model.now.slots.values().map(|slot| slot.log.len()).sum();
        let overflows = lines as u64 > self.config.delete_log_max;
        for number in self.keys.clone().into_iter().filter(|slot| slot % shards == at.1) {
            let slot = ringdove_protocol::ring::Slot::new(number).expect("a slot");
            let heard: Vec<Option<Dots>> = self
                .replica_set
                .iter()
                .filter(|replica| **replica != at.0)
                .map(|replica| model.peer_clocks.get(&(number, *replica)).cloned())
                .collect();
            let held = Slot {
                clock: dots(store.clock(slot)),
                entries: BTreeMap::new(),
                log: store.deletes(slot).map(|(at, key)| (dot(at), key)).collect(),
                mark: dots(store.mark(slot)),
                ranges: store.range_contexts(slot).map(range_context).collect(),
            };
            self.check_caught_up(model, number, shard)?;
            let own_closed = held.clock.closed.clone();
            self.follow_fold(model, number, &own_closed)?;
            let own = model.slot(number);
            differs("clock", &held.clock, &own.clock)?;
            if ticks && held.log != own.log {
                let mut trimmed = own.clone();
                trimmed.trim(&own.low_water(heard.iter().map(Option::as_ref)));
                if overflows && trimmed.log != held.log {
                    let all = trimmed.clock.clone();
                    trimmed.trim(&all);
                }
                *own = trimmed;
                self.counts.trims += 1;
                self.counts.marks += 1;
                if own.log.is_empty() {
                    model.peer_clocks.retain(|(slot, _), _| *slot != number);
                }
            }
            let own = model.slot(number);
            differs("delete log", &held.log, &own.log)?;
            differs("mark", &held.mark, &own.mark)?;
            // A range that the clock covers claims nothing more. The shard drops it when it likes,
            // and may find it in its log again after a restart.
            let open = |ranges: &[RangeContext]| {
                Vec::from_iter(ranges.iter().filter(|it| !it.context.within(&held.clock)).cloned())
            };
            differs("range contexts", &open(&held.ranges), &open(&own.ranges))?;
            own.ranges = held.ranges;
            self.counts.range_contexts += own.ranges.len() as u64;
            let (mut places, mut held) = (BTreeSet::new(), Vec::new());
            for ((token, key), entry) in store.walk(slot, None) {
                let at = (token.0, key);
                let residual = dots(entry.residual());
                if ticks && own.entry(&at).residual != residual {
                    own.strip(&at);
                    self.counts.strips += 1;
                }
                let mine = own.entry(&at);
                let live: BTreeSet<Dot> = entry.dots().map(dot).collect();
                held.extend(live.iter().map(|dot| (number, *dot)));
                differs(&format!("dots of {}", at.1), &live, &mine.values.into_keys().collect())?;
                differs(&format!("residual context of {}", at.1), &residual, &mine.residual)?;
                self.counts.residues += u64::from(!residual.is_empty());
                places.insert(at);
            }
            for missing in own.entries.keys().cloned().collect::<Vec<_>>() {
                if !places.contains(&missing) {
                    if ticks {
                        own.strip(&missing);
                    }
                    check(!own.entries.contains_key(&missing), || {
                        format!(
                            "{} is not held, and should be: {:?}",
                            missing.1,
                            own.entry(&missing)
                        )
                    })?;
                }
            }
            model.now.held.extend(held);
        }
        if !store.recovering() {
            check(model.missed.is_empty(), || "it lost data, and forgot that".to_owned())?;
            model.now.recovering = false;
        }
        differs("loss of data", &store.recovering(), &model.now.recovering)?;
        let hints: Vec<(u16, Key, BTreeSet<Dot>, Dots)> = store
            .hints()
            .map(|(_, head)| {
                let brings = head.delta.dots().map(dot).collect();
                (head.owed_to, head.key.clone(), brings, dots(&head.delta.context))
            })
            .collect();
        let own = model.now.hints.iter().map(|hint| {
            let Hint { owed_to, key, change } = hint;
            (*owed_to, key.clone(), change.dots(), change.context.clone())
        });
        differs("hints", &hints, &own.collect())
    }
}

pub(super) fn differs<T: PartialEq + std::fmt::Debug>(
    what: &str,
    real: &T,
    expected: &T,
) -> Checked {
    check(real == expected, || format!("the {what}: {real:?}\n  expected: {expected:?}"))
}
