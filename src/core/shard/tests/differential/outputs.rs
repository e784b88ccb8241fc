//! A shard's answers and messages, compared with those of the reference.
//!
//! Not here: the shard's data after the step (`cluster_model`).

use std::collections::BTreeSet;
use std::rc::Rc;

use ringdove_protocol::causality::open_context;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{
    self, FailureCode, Frame, GetReply, Outcome, Payload, PeerMessage, PutReply, Request, Response,
    Source, StoreReason,
};

use super::cluster_model::{Checked, ClusterModel, Turn, check, differs};
use super::reference::{Change, Dot, Dots, Values, place};
use super::routing::is_probe;
use super::shard_model::{
    self, AskedCopy, Delivery, Exchange, Forward, Get, Hint, Put, ReplyTo, ShardModel, as_written,
    change, dot, dots, repairs, written,
};
use crate::shard::Effect;

impl ClusterModel {
    /// Learns from the messages sent which request has which ID, and which members were asked.
    pub(super) fn bind(&mut self, turn: &mut Turn<'_>, effect: &Effect) -> Checked {
        let Effect::Send(to, Frame { message, request, slot, .. }) = effect else { return Ok(()) };
        let (to, id) = (to.0, *request);
        match message {
            _ if is_probe(message) => {}
            Payload::Copy(message) => return self.follow_copy_message(turn, to, id, message),
            // Without zones, only the poll of a held reply asks for a digest.
            Payload::Peer(PeerMessage::Fetch(fetch)) if fetch.digest => {}
            Payload::Peer(PeerMessage::Fetch(fetch)) => {
                let unbound =
                    |get: &&mut Get| get.id == Some(id) || get.id.is_none() && get.key == fetch.key;
                let gets = &mut turn.model.gets;
                let known = gets.iter().any(|get| get.id == Some(id));
                let get = match known {
                    true => gets.iter_mut().find(|get| get.id == Some(id)),
                    false => gets.iter_mut().rev().find(unbound),
                };
                if let Some(get) = get {
                    get.id = Some(id);
                    get.asked.insert(to);
                }
            }
            Payload::Peer(PeerMessage::Store(store)) if store.reason == StoreReason::Write => {
                bind_put(&mut turn.model, id, &store.key, &change(&store.delta));
            }
            Payload::Peer(PeerMessage::KeepHint(kept)) => {
                bind_put(&mut turn.model, id, &kept.key, &change(&kept.delta));
                for put in turn.model.puts.iter_mut().filter(|put| put.id == Some(id)) {
                    put.standing.insert(to, kept.owed_to.0);
                }
            }
            Payload::Request(Request::Put(write))
                if turn.model.routed_place(write.put.operation).is_some() => {}
            Payload::Request(_) => {
                if let Some(sent) = turn.model.forwards.iter_mut().rev().find(|f| f.id.is_none()) {
                    sent.id = Some(id);
                }
            }
            Payload::Peer(PeerMessage::ClosingWanted(_)) => {
                turn.model.fold_requests.insert((to, slot.number()), id);
            }
            Payload::Peer(PeerMessage::Ask(ask)) => {
                let is_new =
                    turn.model.last_nonces.insert(slot.number(), ask.nonce) != Some(ask.nonce);
                self.counts.resumed_exchanges += u64::from(is_new && ask.after.is_some());
                let exchange = Exchange {
                    peer: to,
                    slot: slot.number(),
                    nonce: ask.nonce,
                    after: ask.after.as_ref().map(place),
                    began: ask.began.as_ref().map(dots),
                    deadline: turn.now + self.config.ask_timeout,
                };
                turn.model.exchanges.insert(id, exchange);
            }
            Payload::Peer(PeerMessage::Summary(body)) => {
                turn.model.rounds.insert((to, body.class), id);
                let clocks = Self::clocks_of(&turn.model, body.class, body.classes);
                for (_, fingerprint) in body.partitions.iter().filter(|(_, print)| *print != 0) {
                    let key = (body.class, body.classes, *fingerprint);
                    self.summaries.insert(key, clocks.clone());
                }
            }
            Payload::Peer(PeerMessage::SlotHashes(body)) => {
                for (slot, fingerprint) in &body.slots {
                    let clock = turn.model.slot(slot.number()).clock.clone();
                    self.clocks.insert(*fingerprint, clock);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that a shard's answers and messages are those of the reference.
    pub(super) fn check_effect(&mut self, turn: &mut Turn<'_>, effect: &Effect) -> Checked {
        let (to, frame) = match effect {
            Effect::Reply(origin, frame) => {
                return self.answered(turn, ReplyTo::Client(origin.request), &frame.message);
            }
            Effect::Send(to, frame) => (to.0, frame),
            Effect::Refused(verdicts) => {
                let mut verdicts = verdicts.iter();
                return verdicts
                    .try_for_each(|(of, verdict)| turn.model.check_verdict(of.bits(), *verdict));
            }
            Effect::Replies(origin, replies) => {
                return self.check_replies(&mut turn.model, ReplyTo::Client(origin.batch), replies);
            }
            Effect::Notify(_) => return Err("a keyspace notification".to_owned()),
            Effect::Step(..) => return Err("a step of a transaction".to_owned()),
            Effect::Retired(old, new) => return Err(format!("{old} is given up for {new}")),
            Effect::Gathered(..) | Effect::FeedPart(..) | Effect::Report(_) | Effect::Seen(_) => {
                return Ok(());
            }
        };
        let slot = frame.slot.number();
        match &frame.message {
            Payload::Response(message) => {
                self.answered(turn, ReplyTo::Member(to, frame.request), message)
            }
            Payload::Peer(PeerMessage::Stored) | Payload::Peer(PeerMessage::Kept) => {
                acknowledged(turn, to, frame.request, &Dots::default())
            }
            Payload::Peer(PeerMessage::StoredBeside(uncovered)) => {
                acknowledged(turn, to, frame.request, &dots(uncovered))
            }
            Payload::Peer(PeerMessage::Store(store)) => self.sent(turn, to, frame, store),
            Payload::Peer(PeerMessage::KeepHint(kept)) => {
                let put = turn.model.puts.iter().find(|put| put.id == Some(frame.request));
                let kept_change = change(&kept.delta);
                let right = put.is_some_and(|put| put.change == kept_change && put.key == kept.key)
                    || turn.overtaken.contains(&(kept.key.clone(), kept_change));
                let right = right
                    && self.replica_set.contains(&kept.owed_to.0)
                    && !self.replica_set.contains(&to);
                check(right, || format!("a hint of another write: {kept:?}"))
            }
            Payload::Peer(PeerMessage::Fetched(fetched)) => {
                self.fetched(turn, (to, frame.request), slot, fetched)
            }
            Payload::Peer(PeerMessage::Clocks(body)) => {
                for (slot, clock) in &body.clocks {
                    let own = turn.model.slot(slot.number()).clock.clone();
                    check(dots(clock) == own, || format!("its clock is {own:?}, not {clock}"))?;
                }
                Ok(())
            }
            Payload::Peer(PeerMessage::Ask(ask)) => {
                let body = dots(&ask.clock);
                let right = body == turn.model.slot(slot).clock
                    || turn.clocks.get(&slot).is_none_or(|before| *before == body);
                check(right, || format!("it asks with a clock that is not its own: {}", ask.clock))
            }
            Payload::Batched(message) => {
                self.check_batched_message(turn, to, frame.request, message)
            }
            Payload::Peer(PeerMessage::Page(page)) => self.paged(turn, slot, page),
            Payload::Peer(PeerMessage::Closing(body)) => {
                self.check_report(&mut turn.model, (to, slot, frame.request), body)
            }
            _ => Ok(()),
        }
    }

    /// Checks a delta that a shard sends: a write, a hint, an anti-entropy push or a read repair.
    pub(super) fn sent(
        &mut self,
        turn: &mut Turn<'_>,
        to: u16,
        frame: &Frame<Payload>,
        store: &wire::Store,
    ) -> Checked {
        let change = change(&store.delta);
        match store.reason {
            StoreReason::Write => {
                let put = turn.model.puts.iter().find(|put| put.id == Some(frame.request));
                let right = put.is_some_and(|put| put.key == store.key && put.change == change)
                    || turn.overtaken.contains(&(store.key.clone(), change));
                check(right && self.replica_set.contains(&to), || {
                    format!("not what was written: {store:?}")
                })
            }
            StoreReason::Hint => {
                let hint = Hint { owed_to: to, key: store.key.clone(), change };
                check(turn.model.now.hints.contains(&hint), || {
                    format!("no hint of its: {hint:?}")
                })?;
                let deadline = turn.now + self.config.hint_timeout;
                let is_offered = turn.model.offers.values().any(|it| it.frame == *frame);
                turn.model
                    .deliveries
                    .insert(frame.request, Delivery { hint, deadline, is_offered });
                Ok(())
            }
            // An entry too large for a page is sent value by value.
            StoreReason::Sync => {
                let entry = turn.model.slot(frame.slot.number()).entry(&place(&store.key));
                let live = change
                    .values
                    .keys()
                    .next()
                    .and_then(|dot| Some((*dot, entry.values.get(dot)?)));
                self.counts.pushes += 1;
                let right = live.is_some_and(|(dot, value)| change == as_written(dot, value));
                check(right, || format!("not a value as it was written: {store:?}"))
            }
            StoreReason::Repair => Ok(()),
        }
    }

    pub(super) fn fetched(
        &mut self,
        turn: &mut Turn<'_>,
        sender: (u16, u64),
        slot: u16,
        body: &wire::Fetched,
    ) -> Checked {
        // A request may be asked again, or arrive twice, while its answer waits for an fsync.
        let mut verdict = Err("nobody asked for it".to_owned());
        for at in 0..turn.model.fetches.len() {
            let asked = &turn.model.fetches[at];
            if asked.sender != sender {
                continue;
            }
            verdict = self.check_copy(asked, body);
            if verdict.is_ok() {
                let AskedCopy { fetch, copy, .. } = turn.model.fetches.remove(at);
                let durable = turn.model.durable.slots.get(&slot).cloned().unwrap_or_default();
                let is_stored = !fetch.synced || copy.clock.within(&durable.clock);
                return check(is_stored, || "a copy is shown before its fsync".to_owned());
            }
        }
        verdict
    }

    fn check_copy(&self, asked: &AskedCopy, body: &wire::Fetched) -> Checked {
        let AskedCopy { fetch, copy, is_recovering, .. } = asked;
        let have: BTreeSet<Dot> = fetch.have.iter().copied().map(dot).collect();
        let entry = copy.entry(&place(&fetch.key));
        let right = dots(&body.clock) == copy.clock
            && dots(body.entry.residual()) == entry.residual
            && body.entry.dots().map(dot).eq(entry.values.keys().copied());
        check(body.recovering == *is_recovering, || "whether it lost data".to_owned())?;
        check(right, || format!("it holds {entry:?} at {:?}, not {body:?}", copy.clock))?;
        for (at, value) in body.entry.values() {
            let known = &entry.values[&dot(*at)];
            let right = match value {
                Some(value) => !have.contains(&dot(*at)) && written(value) == *known,
                None => have.contains(&dot(*at)) || self.small_frames(),
            };
            check(right, || format!("the bytes of {at} are others, or missing"))?;
        }
        Ok(())
    }

    pub(super) fn small_frames(&self) -> bool {
        self.config.frame_values_max < 1 << 16
    }

    pub(super) fn paged(
        &mut self,
        turn: &mut Turn<'_>,
        slot: u16,
        body: &wire::AntiEntropyPage,
    ) -> Checked {
        let (of, ask) = turn.ask.as_ref().ok_or("a page that nobody asked for")?;
        let page = shard_model::page(body);
        let theirs = dots(&ask.clock);
        let began = ask.began.as_ref().map(dots);
        let after = ask.after.as_ref().map(place);
        let (of, nonce) = (*of, ask.nonce);
        let range = (after.as_ref(), page.upto.as_ref());
        let expected = turn.model.slot(slot).answer(&theirs, began.as_ref(), range);
        self.counts.full_lists += u64::from(expected.mark.is_some() && !theirs.is_empty());
        check(of == slot && nonce == body.nonce, || "a page of another ask".to_owned())?;
        check(page.upto.is_none() || page.upto > page.after, || "no progress".to_owned())?;
        differs("page", &page, &expected)
    }

    /// Checks the answer to a request.
    pub(super) fn answered(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        message: &Response,
    ) -> Checked {
        if let Some(at) =
            turn.model.forwards.iter().position(|forward| forward.reply_to == reply_to)
        {
            let forward = turn.model.forwards.remove(at);
            return self.relayed(turn, &forward, message);
        }
        if let Some(at) = turn.model.routed.iter().position(|write| write.reply_to == reply_to) {
            let write = turn.model.routed.remove(at);
            return self.routed_answered(turn, &write, message);
        }
        if let Some(checked) = self.held_answered(turn, reply_to, message) {
            return checked;
        }
        match message {
            Response::Failure(failure) => {
                let refusal = turn.refusals.iter().position(|(refused, _)| *refused == reply_to);
                if let Some((_, code)) = refusal.map(|at| turn.refusals.remove(at)) {
                    return check(failure.code() == code, || format!("{failure:?}, not {code:?}"));
                }
                let get =
                    turn.model.gets.iter_mut().find(|get| get.reply_to == reply_to && !get.replied);
                let get =
                    get.ok_or_else(|| format!("a request that was taken failed: {failure:?}"))?;
                get.replied = true;
                self.counts.failed_reads += 1;
                let few = get.counted() < get.needed || get.unjudged;
                let right = failure.code() == FailureCode::LevelNotMet && few;
                check(right, || format!("a read with enough answers failed: {failure:?}"))
            }
            Response::PutReply(reply) => self.put_answered(turn, reply_to, reply),
            Response::GetReply(reply) => {
                let waiting =
                    turn.model.gets.iter().position(|g| g.reply_to == reply_to && !g.replied);
                let at = waiting.ok_or("an answer to no read")?;
                let get = &turn.model.gets[at];
                if get.unjudged {
                    turn.model.gets[at].replied = true;
                    self.counts.unjudged += 1;
                    return Ok(());
                }
                let shown = get.joined();
                let source =
                    if get.counted() >= get.needed { Source::Owners } else { Source::Recovering };
                let enough = get.counted() >= get.needed || get.needed == 1;
                check(enough, || "too few replicas answered".to_owned())?;
                check(reply.source == source, || format!("it is from {source:?}"))?;
                let counted = (usize::from(reply.answered), usize::from(reply.needed));
                let expected = (get.counted(), get.needed);
                check(counted == expected, || format!("{counted:?} answered, not {expected:?}"))?;
                let (key, values) = (get.key.clone(), get.values.clone());
                self.shown(&key, reply, &shown.dots, &values, &shown.context)?;
                turn.model.gets[at].replied = true;
                self.counts.reads += 1;
                self.counts.siblings_read += u64::from(reply.values.len() > 1);
                Ok(())
            }
            other => Err(format!("{} is no answer", other.kind())),
        }
    }

    /// Checks the answer to a read whose reply was held, if it is one.
    fn held_answered(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        message: &Response,
    ) -> Option<Checked> {
        // A duplicated frame makes two reads of one sender, and the answer may be that of either.
        let is_ambiguous = turn.refusals.iter().any(|(refused, _)| *refused == reply_to)
            || turn.model.gets.iter().any(|get| get.reply_to == reply_to && !get.replied);
        let mut verdict = None;
        for at in 0..turn.model.held.len() {
            let get = &turn.model.held[at];
            let checked = match message {
                _ if get.reply_to != reply_to => continue,
                Response::GetReply(reply) => {
                    let shown = get.joined();
                    self.shown(&get.key, reply, &shown.dots, &get.values, &shown.context)
                }
                Response::Failure(it) if it.code() == FailureCode::LevelNotMet => {
                    check(turn.now >= get.deadline, || format!("it gives up early: {get:?}"))
                }
                other => Err(format!("{other:?} is no answer to a held read")),
            };
            if checked.is_ok() {
                turn.model.held.remove(at);
                self.counts.held_reads += 1;
                return Some(checked);
            }
            verdict = Some(checked);
        }
        verdict.filter(|_| !is_ambiguous)
    }

    pub(super) fn put_answered(
        &mut self,
        turn: &mut Turn<'_>,
        reply_to: ReplyTo,
        reply: &PutReply,
    ) -> Checked {
        let body = reply.dot.map(dot);
        let of_it = |put: &Put| put.reply_to == reply_to && Some(put.dot) == body;
        // A duplicated frame makes two requests of one sender, but only one write.
        let puts = turn.model.puts.iter().enumerate().filter(|(_, put)| of_it(put));
        let judged = puts.map(|(at, put)| (at, self.check_put_reply(put, reply)));
        let judged: Vec<(usize, Checked)> = judged.collect();
        let right = judged.iter().find(|(_, judged)| judged.is_ok()).or(judged.first());
        let (at, judged) = right.ok_or_else(|| format!("an answer to no write: {reply:?}"))?;
        turn.model.puts.remove(*at);
        match reply.outcome {
            Outcome::Ok => self.counts.answered_ok += 1,
            Outcome::Unknown => self.counts.answered_unknown += 1,
        }
        judged.clone()
    }

    /// Whether the reply matches the state of the write.
    pub(super) fn check_put_reply(&self, put: &Put, reply: &PutReply) -> Checked {
        let expected =
            if put.met() && put.uncovered.is_empty() { Outcome::Ok } else { Outcome::Unknown };
        check(reply.outcome == expected, || {
            format!("{:?}, not {expected:?}: {put:?}", reply.outcome)
        })?;
        let counts = (reply.owners.into(), reply.fallbacks.into(), reply.needed.into());
        let known = (put.replicas.len(), put.counted_fallbacks(), put.needed);
        check(counts == known, || format!("{counts:?} have it, not {known:?}: {put:?}"))?;
        check(usize::from(reply.siblings) == put.siblings, || {
            format!("it has {} values, not {}", reply.siblings, put.siblings)
        })?;
        let context = open_context(&self.ring.secret, &self.ring.dead, &put.key, &reply.context);
        let context = dots(&context.map_err(|e| e.to_string())?);
        let [least, most] = &put.context;
        check(least.within(&context) && context.within(most), || {
            format!("{context:?} is no context of {put:?}")
        })
    }

    /// Checks the answer to a forwarded request: the replica's own, or the one that is given when
    /// no replica answers.
    pub(super) fn relayed(
        &mut self,
        turn: &mut Turn<'_>,
        forward: &Forward,
        message: &Response,
    ) -> Checked {
        // A replica that reaches too few others has done nothing, so the next replica is tried.
        let no_end = |answer: &Response| matches!(answer, Response::Failure(failure) if failure.code() == FailureCode::LevelNotMet);
        if let Some((id, answer)) = &turn.answer
            && forward.id == Some(*id)
            && !no_end(answer)
        {
            return check(answer == message, || {
                format!("not the answer of the replica: {message:?}")
            });
        }
        match message {
            Response::PutReply(reply) if forward.writes => {
                let right = reply.outcome == Outcome::Unknown && reply.dot.is_none();
                check(right, || format!("nobody said so: {reply:?}"))
            }
            Response::GetReply(reply) if !forward.writes => {
                let (values, context) = turn.model.hinted(&forward.key);
                self.counts.from_hints += 1;
                check(reply.source == Source::Hints, || "no replica answered".to_owned())?;
                let live = values.keys().copied().collect();
                self.shown(&forward.key, reply, &live, &values, &context)
            }
            Response::Failure(failure) => {
                check(!forward.writes || failure.code() == FailureCode::LevelNotMet, || {
                    format!("a write sent on failed: {failure:?}")
                })
            }
            other => Err(format!("{} is no answer to it", other.kind())),
        }
    }

    /// Checks the values and the context that a reader gets: one value of each operation, and a
    /// context that covers all dots.
    pub(super) fn shown(
        &mut self,
        key: &Key,
        reply: &GetReply,
        live: &BTreeSet<Dot>,
        values: &Values,
        context: &Dots,
    ) -> Checked {
        let shown = live.len().saturating_sub(reply.omitted.into());
        check(reply.omitted == 0 || self.small_frames() && shown > 0, || {
            format!("{} are left out of a large frame", reply.omitted)
        })?;
        let (mut operations, mut expected, mut covered) =
            (BTreeSet::new(), Vec::new(), Dots::default());
        for dot in live.iter().take(shown) {
            let value =
                values.get(dot).ok_or_else(|| format!("nobody gave the bytes of {dot:?}"))?;
            covered.join(&value.context);
            covered.add(*dot);
            self.counts.twins += u64::from(operations.contains(&value.operation));
            if value.operation == 0 || operations.insert(value.operation) {
                expected.push((*dot, Rc::clone(value)));
            }
        }
        let body: Vec<_> =
            reply.values.iter().map(|(at, value)| (dot(*at), written(value))).collect();
        differs("values", &body, &expected)?;
        self.counts.omitted += u64::from(reply.omitted > 0);
        self.opens(key, &reply.context, if reply.omitted == 0 { context } else { &covered })
    }

    pub(super) fn opens(&self, key: &Key, sealed: &[u8], expected: &Dots) -> Checked {
        let context = open_context(&self.ring.secret, &self.ring.dead, key, sealed)
            .map_err(|e| e.to_string())?;
        differs("context", &dots(&context), expected)
    }

    /// Checks the read repairs of the reads that are answered and wait for no more replicas.
    pub(super) fn finish_reads(&mut self, turn: &mut Turn<'_>) -> Checked {
        let awaits_fsync = !turn.model.images.is_empty() || turn.model.now != turn.model.durable;
        for get in &mut turn.model.gets {
            let joined = get.joined();
            let shown = joined.dots.iter().all(|dot| get.values.contains_key(dot));
            let counts = get.counted() >= get.needed && !get.unjudged;
            if !get.replied && counts && shown {
                let may_be_held = 2 * get.needed > self.replica_set.len()
                    && (awaits_fsync || get.has_disagreed());
                check(may_be_held, || format!("enough answered, and nobody is told: {get:?}"))?;
                get.replied = true;
                turn.model.held.push(get.clone());
            }
        }
        let (done, waiting): (Vec<Get>, Vec<Get>) = std::mem::take(&mut turn.model.gets)
            .into_iter()
            .partition(|get| get.replied && get.asked.is_empty());
        turn.model.gets = waiting;
        let judged = done.iter().all(|get| !get.unjudged);
        for get in done {
            repairs(&get, &mut turn.repairs);
        }
        let mut expected = Vec::new();
        for (member, key, change) in std::mem::take(&mut turn.repairs) {
            if member == turn.at.0 {
                self.counts.own_repairs += 1;
                let slot = Token::of(&key).slot();
                // A copy that is catching up may have been read again, and then lacks less.
                let clock = dots(turn.shard.store().clock(slot));
                let is_made = judged || change.dots().iter().all(|dot| clock.has(*dot));
                let slot = slot.number();
                if is_made && !turn.model.refuses(slot, &place(&key), &change, StoreReason::Repair)
                {
                    turn.model.slot(slot).apply(&place(&key), &change);
                }
            } else {
                expected.push((member, key, change));
            }
        }
        let sent = turn.effects.iter().filter_map(|effect| match effect {
            Effect::Send(to, Frame { message: Payload::Peer(PeerMessage::Store(store)), .. })
                if store.reason == StoreReason::Repair =>
            {
                Some((to.0, store.key.clone(), change(&store.delta)))
            }
            _ => None,
        });
        let mut sent: Vec<_> = sent.collect();
        self.counts.repairs += sent.len() as u64;
        let order = |(to, key, change): &(u16, Key, Change)| (*to, key.clone(), change.dots());
        sent.sort_by_key(order);
        expected.sort_by_key(order);
        if judged { differs("repairs", &sent, &expected) } else { Ok(()) }
    }
}

/// Learns a write's request ID from the first frame that carries the write.
fn bind_put(model: &mut ShardModel, id: u64, key: &Key, change: &Change) {
    if model.puts.iter().any(|put| put.id == Some(id)) {
        return;
    }
    let mut puts = model.puts.iter_mut().filter(|put| put.id.is_none());
    if let Some(put) = puts.find(|put| put.key == *key && put.change == *change) {
        put.id = Some(id);
    }
}

/// Checks that only durable data are acknowledged, together with the values that an overwrite did
/// not cover.
fn acknowledged(turn: &mut Turn<'_>, to: u16, request: u64, uncovered: &Dots) -> Checked {
    let model = &mut turn.model;
    let at = model.owed.iter().position(|owed| (owed.to, owed.request) == (to, request));
    let owed = model.owed.remove(at.ok_or("an acknowledgement of nothing")?);
    check(owed.batch <= model.synced, || "it is acknowledged before it is synced".to_owned())?;
    differs("uncovered values", uncovered, &owed.uncovered)?;
    if let Some((slot, at, change)) = owed.copy {
        let before = model.durable.slots.get(&slot).cloned().unwrap_or_default();
        let mut after = before.clone();
        after.apply(&at, &change);
        let lasting = after.clock == before.clock
            && after.entry(&at).values.keys().eq(before.entry(&at).values.keys());
        check(lasting, || format!("it is acknowledged, and not on the disk: {change:?}"))?;
    }
    Ok(())
}
