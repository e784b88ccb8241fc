//! Passes a shard's inputs to the reference model: client requests and peer frames.
//!
//! Not here: the shard's answers (`outputs`).

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use ringdove_protocol::causality::open_context;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::wire::{
    self, Basis, FailureCode, Frame, Level, Payload, PeerMessage, Request, StoreReason,
};

use super::cluster_model::{Checked, ClusterModel, Turn, check};
use super::reference::{Change, Dots, Values, Written, answer_of, place};
use super::shard_model::{
    self, AskedCopy, Forward, Get, Hint, Operation, Owed, Put, ReplyTo, ShardModel, change, dot,
    dots, needed, written,
};

impl ClusterModel {
    /// A request of a client, from the client or forwarded by a member.
    pub(super) fn request(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        request: Request,
    ) -> Checked {
        let replica = self.replica_set.contains(&turn.at.0);
        let replica_up = self.replica_set.iter().any(|replica| turn.model.up.contains(replica));
        let is_of_client = matches!(reply_to, ReplyTo::Client(_));
        match request {
            Request::Put(wire::Write { put, options, .. })
                if is_of_client && options.routed && put.level != Level::One =>
            {
                turn.model.begin_routed(reply_to, put, turn.now);
                Ok(())
            }
            Request::Put(write) if !is_of_client && self.declines_routed(turn, &write) => Ok(()),
            Request::Put(wire::Write { put, .. }) if replica || !replica_up => {
                self.coordinate(turn, reply_to, put)
            }
            Request::Get(wire::Read { get, .. }) if replica => {
                self.get(turn, reply_to, get);
                Ok(())
            }
            Request::Put(wire::Write { put: wire::Put { key, .. }, .. }) => {
                self.counts.forwarded += 1;
                turn.model.forwards.push(Forward { reply_to, id: None, key, writes: true });
                Ok(())
            }
            Request::Get(wire::Read { get: wire::Get { key, .. }, .. }) => {
                turn.model.forwards.push(Forward { reply_to, id: None, key, writes: false });
                Ok(())
            }
            other => Err(format!("no request of these histories: {}", other.kind())),
        }
    }

    /// A write arrives at its coordinator, which continues an earlier attempt if it has that in its cache.
    pub(super) fn coordinate(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        put: wire::Put,
    ) -> Checked {
        let known = turn.model.operations.get(&put.operation).filter(|known| known.key == put.key);
        let is_same = |change: &Change| {
            change.values.values().next().map(|value| value.bytes.as_slice())
                == put.value.as_deref()
        };
        let earlier = known.map(|known| known.last.clone()).filter(is_same);
        self.counts.attempts += u64::from(earlier.is_some());
        self.write(turn, reply_to, put, earlier);
        Ok(())
    }

    /// Applies a write to the model, or notes the failure that the shard must report.
    pub(super) fn write(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        mut put: wire::Put,
        earlier: Option<Change>,
    ) {
        let slot = Token::of(&put.key).slot().number();
        let replica = self.replica_set.contains(&turn.at.0);
        let finds_no_value = put.value.is_none()
            && put.basis == Basis::Overwrite
            && match replica {
                true => turn.model.slot(slot).entry(&place(&put.key)).values.is_empty(),
                false => turn.model.hinted(&put.key).0.is_empty(),
            };
        // Hints count only at level one, and only if there is something to delete.
        put.strict |= !put.level.is_one() || finds_no_value;
        if put.strict && !replica {
            return turn.refusals.push((reply_to, FailureCode::LevelNotMet));
        }
        let earlier = earlier.filter(|change| {
            if replica {
                !turn.model.refuses(slot, &place(&put.key), change, StoreReason::Write)
            } else {
                !change.dots().iter().any(|(actor, _)| turn.model.is_retired(*actor))
            }
        });
        // If a retry changes nothing, its data is as durable as the last batch before this step,
        // whatever a second write adds in this step.
        let before = earlier.is_some().then(|| turn.model.now.clone());
        let change = match earlier {
            Some(change) if self.reached(turn, &put) => Ok(change),
            Some(_) => Err(FailureCode::LevelNotMet),
            None => self.seen(turn, &put, replica).map(|seen| self.minted(turn, &put, seen)),
        };
        let change = match change {
            Ok(change) => change,
            Err(code) => {
                self.counts.refused += 1;
                return turn.refusals.push((reply_to, code));
            }
        };
        let overwrites = put.basis == Basis::Overwrite && !change.is_second();
        let mut uncovered = Dots::default();
        let dot = *change.dots().first().expect("a write has a dot");
        let operation = Operation { key: put.key.clone(), first: dot, last: change.clone() };
        turn.model.operations.entry(put.operation).or_insert(operation);
        turn.model.coordinated.push((put.key.clone(), change.clone()));
        let siblings = if replica {
            let at = place(&put.key);
            turn.model.slot(slot).apply(&at, &change);
            if overwrites {
                uncovered = turn.model.report_uncovered(&put.key, dot, turn.now);
            }
            turn.model.slot(slot).entry(&at).values.len()
        } else {
            self.counts.by_fallback += 1;
            for owed_to in self.replica_set.clone() {
                let hint = Hint { owed_to, key: put.key.clone(), change: change.clone() };
                self.counts.superseded += turn.model.keep(hint) as u64;
                self.counts.hints += 1;
            }
            turn.model.hinted(&put.key).0.len()
        };
        let batch =
            if before.as_ref() == Some(&turn.model.now) { turn.model.appended } else { turn.batch };
        let copy = if replica { turn.model.slot(slot).clone() } else { Default::default() };
        let context = copy.context_after(&place(&put.key), dot, &change.context);
        let mut put = Put {
            reply_to,
            id: None,
            key: put.key,
            dot,
            change,
            operation: put.operation,
            overwrites,
            is_repeated: before.is_some(),
            uncovered,
            context,
            siblings,
            needed: needed(put.level, self.replica_set.len()),
            strict: put.strict,
            replicas: BTreeSet::new(),
            fallbacks: BTreeMap::new(),
            standing: BTreeMap::new(),
            batch: Some(batch),
        };
        // An attempt that is on the disk already need not wait for an fsync.
        if batch <= turn.model.synced {
            put.batch = None;
            if replica {
                put.replicas.insert(turn.at.0);
            } else {
                put.fallbacks.insert(turn.at.0, None);
            }
        }
        turn.model.puts.push(put);
    }

    /// Whether as many nodes can be reached as a write needs.
    pub(super) fn reached(&self, turn: &Turn<'_>, put: &wire::Put) -> bool {
        let replicas =
            self.replica_set.iter().filter(|replica| turn.model.up.contains(replica)).count();
        let others =
            turn.model.up.iter().filter(|member| !self.replica_set.contains(member)).count();
        let wanted = needed(put.level, self.replica_set.len());
        let reached = replicas + if put.strict { 0 } else { others };
        wanted > 0 && wanted <= self.replica_set.len() && reached >= wanted
    }

    /// The dots that a write replaces, or why it is refused.
    pub(super) fn seen(
        &mut self,
        turn: &mut Turn<'_>,
        put: &wire::Put,
        replica: bool,
    ) -> Result<Dots, FailureCode> {
        if !self.reached(turn, put) {
            return Err(FailureCode::LevelNotMet);
        }
        let at = place(&put.key);
        let copy = turn.model.slot(Token::of(&put.key).slot().number()).clone();
        let (hinted, hinted_context) = turn.model.hinted(&put.key);
        let seen = match &put.basis {
            Basis::Blind => Dots::default(),
            Basis::Overwrite if replica => copy.read(&at).context,
            Basis::Overwrite => hinted_context,
            Basis::Context(sealed) => {
                let context = open_context(&self.ring.secret, &self.ring.dead, &put.key, sealed);
                dots(&context.map_err(|_| FailureCode::BadContext)?)
            }
        };
        let live = if replica { copy.entry(&at).values } else { hinted };
        let kept = live.keys().filter(|dot| !seen.has(**dot)).count();
        let after = kept + usize::from(put.value.is_some());
        if after > self.config.siblings_max && after > live.len() {
            self.counts.full += 1;
            return Err(FailureCode::TooManySiblings);
        }
        Ok(seen)
    }

    /// Mints a dot for a new write, and returns its change.
    pub(super) fn minted(&mut self, turn: &mut Turn<'_>, put: &wire::Put, seen: Dots) -> Change {
        match &put.basis {
            Basis::Blind => self.counts.blind += 1,
            Basis::Overwrite => self.counts.overwrites += 1,
            Basis::Context(_) => self.counts.with_context += 1,
        }
        let dot = turn.model.mint(Token::of(&put.key).slot().number());
        let mut change = Change { context: seen.clone(), ..Change::default() };
        match &put.value {
            Some(bytes) => {
                self.counts.puts += 1;
                let (bytes, operation) = (bytes.to_vec(), put.operation);
                let value = Written { bytes, operation, context: seen };
                change.values.insert(dot, Rc::new(value));
            }
            None => {
                self.counts.deletes += 1;
                change.deleted = Some(dot);
            }
        }
        let value = change.values.get(&dot).cloned();
        let slot = Token::of(&put.key).slot().number();
        self.written.insert((slot, dot), (put.key.clone(), value));
        change
    }

    pub(super) fn get(&mut self, turn: &mut Turn<'_>, reply_to: ReplyTo, get: wire::Get) {
        let wanted = needed(get.level, self.replica_set.len());
        let up = self.replica_set.iter().filter(|replica| turn.model.up.contains(replica)).count();
        let slot = Token::of(&get.key).slot().number();
        let unjudged = turn.model.missed.contains_key(&slot);
        let counting = up - usize::from(unjudged);
        if wanted == 0 || wanted > counting.max(1) {
            turn.refusals.push((reply_to, FailureCode::LevelNotMet));
            self.counts.failed_reads += 1;
            return;
        }
        let at = place(&get.key);
        let copy = turn.model.slot(slot);
        let (answers, values) =
            (BTreeMap::from([(turn.at.0, copy.read(&at))]), copy.entry(&at).values);
        turn.model.gets.push(Get {
            reply_to,
            id: None,
            needed: wanted,
            answers,
            asked: BTreeSet::new(),
            replied: false,
            values,
            catching: unjudged.then_some(turn.at.0).into_iter().collect(),
            unjudged,
            deadline: turn.now + Duration::from_millis(get.timeout_ms.into()),
            key: get.key,
        });
    }

    /// Applies a peer's frame to the model.
    pub(super) fn on_peer_frame(
        &mut self,
        turn: &mut Turn<'_>,
        from: u16,
        frame: Frame<Payload>,
    ) -> Checked {
        let (slot, request) = (frame.slot.number(), frame.request);
        turn.model.follow_route_answer(from, &frame);
        if !self.is_used(&mut turn.model, from, &frame) {
            turn.model.declined(from, request);
            turn.model.exchanges.remove(&request);
            return Ok(());
        }
        match frame.message {
            Payload::Request(message) => {
                return self.request(turn, ReplyTo::Member(from, request), message);
            }
            Payload::Response(message) => {
                turn.answer = Some((request, message));
            }
            Payload::Relay(_) | Payload::Relayed(_) => {
                return Err("a cluster without zones uses a relay".to_owned());
            }
            Payload::Peer(PeerMessage::Store(store)) => {
                let (at, mut change) = (place(&store.key), change(&store.delta));
                change.replaced.retain(|(actor, _)| !turn.model.is_retired(*actor));
                if turn.model.refuses(slot, &at, &change, store.reason) {
                    self.counts.late_writes += 1;
                    return Ok(());
                }
                let before = turn.model.slot(slot).log.len();
                let is_plain = store.reason == StoreReason::Write && !store.overwrites;
                let rivals = if change.is_second() {
                    turn.model.note_second(&store.key, &change);
                    Dots::default()
                } else if is_plain && change.deleted.is_some() {
                    turn.model.rivals_of_delete(&store.key, &change, turn.now)
                } else {
                    Dots::default()
                };
                turn.model.slot(slot).apply(&at, &change);
                self.counts.log_lines += (turn.model.slot(slot).log.len() - before) as u64;
                let written = change.dots().first().copied().filter(|_| store.overwrites);
                let beside = |dot| turn.model.report_uncovered(&store.key, dot, turn.now);
                let uncovered = written.map_or(rivals, beside);
                let copy = Some((slot, at, change));
                turn.stored = Some(Owed { to: from, request, batch: turn.batch, copy, uncovered });
            }
            Payload::Peer(PeerMessage::KeepHint(kept)) => {
                let change = change(&kept.delta);
                if change.dots().iter().any(|(actor, _)| turn.model.is_retired(*actor)) {
                    self.counts.late_writes += 1;
                    return Ok(());
                }
                let hint = Hint { owed_to: kept.owed_to.0, key: kept.key, change };
                self.counts.superseded += turn.model.keep(hint) as u64;
                self.counts.hints += 1;
                let uncovered = Dots::default();
                let batch = turn.batch;
                turn.stored = Some(Owed { to: from, request, batch, copy: None, uncovered });
            }
            Payload::Peer(PeerMessage::Stored) => {
                let delivered =
                    turn.model.on_stored(from, request, &self.replica_set, &Dots::default());
                self.counts.delivered += u64::from(delivered);
            }
            Payload::Peer(PeerMessage::StoredBeside(uncovered)) => {
                turn.model.on_stored(from, request, &self.replica_set, &dots(&uncovered));
            }
            Payload::Peer(PeerMessage::Kept) => turn.model.on_kept(from, request),
            Payload::Peer(PeerMessage::Declined(_)) => turn.model.declined(from, request),
            Payload::Peer(PeerMessage::Remember(_)) => {}
            Payload::Peer(PeerMessage::Fetch(fetch)) => {
                let is_recovering = turn.model.missed.contains_key(&slot);
                let (sender, copy) = ((from, request), turn.model.slot(slot).clone());
                turn.model.fetches.push(AskedCopy { sender, fetch, copy, is_recovering });
            }
            Payload::Peer(PeerMessage::Fetched(fetched)) => {
                let answer = answer_of(
                    &dots(&fetched.clock),
                    &dots(fetched.entry.residual()),
                    fetched.entry.dots().map(dot).collect(),
                );
                let brought = fetched.entry.values().iter();
                let brought =
                    brought.filter_map(|(at, value)| Some((dot(*at), written(value.as_ref()?))));
                let brought: Values = brought.collect();
                let get = turn.model.gets.iter_mut().find(|get| get.id == Some(request));
                if let Some(get) = get
                    && get.asked.remove(&from)
                {
                    get.answers.insert(from, answer);
                    if fetched.recovering {
                        get.catching.insert(from);
                    } else {
                        get.catching.remove(&from);
                    }
                    get.values.extend(brought);
                }
            }
            Payload::Peer(PeerMessage::Summary(summary)) => {
                self.on_summary(turn, from, &summary)?
            }
            Payload::Peer(PeerMessage::SlotHashes(hashes)) => {
                self.on_slot_hashes(turn, from, request, &hashes)?
            }
            Payload::Peer(PeerMessage::Clocks(clocks)) => {
                let round = turn.model.rounds.get(&(from, slot));
                if round == Some(&request) {
                    for (slot, clock) in &clocks.clocks {
                        note_peer_clock(&mut turn.model, from, slot.number(), dots(clock));
                    }
                }
            }
            Payload::Peer(PeerMessage::Ask(ask)) => {
                note_peer_clock(&mut turn.model, from, slot, dots(&ask.clock));
                turn.ask = Some((slot, ask));
            }
            Payload::Peer(PeerMessage::Page(page)) => {
                self.on_page(turn, from, (slot, request), &page)
            }
            Payload::Peer(PeerMessage::ClocksWanted(_))
            | Payload::Peer(PeerMessage::Inspect(_))
            | Payload::Peer(PeerMessage::Inspected(_)) => {}
            Payload::Wait(_) => unreachable!("the model's clients watch nothing"),
            Payload::Publish(_) | Payload::Activity(_) => {
                unreachable!("only the server sends these")
            }
            Payload::Copy(ref message) => return self.on_copy_message(turn, from, &frame, message),
            Payload::Batched(message) => self.on_batched_message(turn, from, request, message),
            Payload::Time(_) => unreachable!("the model keeps no history"),
            Payload::WriteBatch(batch) => {
                check(batch.is_empty(), || format!("the commands only read, not {batch:?}"))?;
                let (batch, uncovered) = (turn.model.synced, Dots::default());
                turn.stored = Some(Owed { to: from, request, batch, copy: None, uncovered });
            }
            Payload::Peer(PeerMessage::Count(_)) | Payload::Peer(PeerMessage::Counted(_)) => {}
            Payload::Peer(PeerMessage::List(_)) | Payload::Peer(PeerMessage::Listed(_)) => {}
            Payload::Peer(PeerMessage::ClosingWanted(wanted)) => {
                let retired = turn.model.now.retired.clone();
                let of = |slot: &Slot| {
                    let copy = turn.model.now.slots.get(&slot.number())?;
                    Some((slot.number(), copy.clock.about(&retired)))
                };
                let known = wanted.slots.iter().filter_map(of).collect();
                turn.model.asked_of.insert((from, slot, request), known);
            }
            Payload::Peer(PeerMessage::Closing(body)) => {
                self.on_fold_report(&mut turn.model, from, (slot, request), &body);
            }
        }
        Ok(())
    }

    /// The clocks of a shard in a class of slots.
    pub(super) fn clocks_of(model: &ShardModel, class: u16, classes: u16) -> BTreeMap<u16, Dots> {
        let body = model
            .now
            .slots
            .iter()
            .filter(|(slot, copy)| **slot % classes == class && !copy.clock.is_empty());
        body.map(|(slot, copy)| (*slot, copy.clock.clone())).collect()
    }

    pub(super) fn on_summary(
        &mut self,
        turn: &mut Turn<'_>,
        from: u16,
        body: &wire::Summary,
    ) -> Checked {
        let own = Self::clocks_of(&turn.model, body.class, body.classes);
        let [(_, fingerprint)] = body.partitions.as_slice() else {
            return Err("there is one partition".to_owned());
        };
        let theirs = match fingerprint {
            0 => BTreeMap::new(),
            known => self.summaries[&(body.class, body.classes, *known)].clone(),
        };
        if theirs == own {
            for (slot, clock) in own {
                note_peer_clock(&mut turn.model, from, slot, clock);
            }
        }
        Ok(())
    }

    pub(super) fn on_slot_hashes(
        &mut self,
        turn: &mut Turn<'_>,
        from: u16,
        request: u64,
        body: &wire::SlotHashes,
    ) -> Checked {
        if turn.model.rounds.get(&(from, body.class)) != Some(&request)
            || body.partitions.is_empty()
        {
            return Ok(());
        }
        let theirs: BTreeMap<u16, Dots> = body
            .slots
            .iter()
            .map(|(slot, fingerprint)| (slot.number(), self.clocks[fingerprint].clone()))
            .collect();
        for (slot, clock) in Self::clocks_of(&turn.model, body.class, body.classes) {
            if theirs.get(&slot) == Some(&clock) {
                note_peer_clock(&mut turn.model, from, slot, clock);
            }
        }
        Ok(())
    }

    /// Only the exchange that asked for a page uses it.
    pub(super) fn on_page(
        &mut self,
        turn: &mut Turn<'_>,
        from: u16,
        (slot, id): (u16, u64),
        body: &wire::AntiEntropyPage,
    ) {
        let page = shard_model::page(body);
        if self.rebuild_if_stale(turn, slot, &page.clock) {
            return;
        }
        let asked = turn.model.exchanges.get(&id).is_some_and(|exchange| {
            exchange.peer == from
                && exchange.slot == slot
                && exchange.nonce == body.nonce
                && exchange.after == page.after
                && exchange.began.as_ref().is_none_or(|began| *began == page.began)
        });
        if !asked {
            self.counts.stale_pages += 1;
            return;
        }
        turn.model.exchanges.remove(&id);
        // A sender that has less than when the exchange began lost its memory in between.
        if !page.began.within(&page.clock) || turn.model.slot(slot).lacks_for(&page) {
            return;
        }
        self.counts.pages += 1;
        self.counts.paged += u64::from(page.upto.is_some());
        let copy = turn.model.slot(slot);
        let mark = copy.mark.clone();
        let lines = copy.log.len();
        copy.absorb(&page, self.config.range_context_keys_min);
        self.counts.log_lines += copy.log.len().saturating_sub(lines) as u64;
        self.counts.marks += u64::from(copy.mark != mark);
    }
}

/// Notes a peer's clock of a slot. It matters only while the slot's delete log is not empty.
fn note_peer_clock(model: &mut ShardModel, from: u16, slot: u16, clock: Dots) {
    if !model.slot(slot).log.is_empty() {
        model.peer_clocks.insert((slot, from), clock);
    }
}
