//! The second write of an overwrite, in the reference.

use std::rc::Rc;
use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;

use super::cluster_model::{ClusterModel, Turn};
use super::reference::{Change, Dot, Dots, Slot, Written, place};
use super::shard_model::ShardModel;
use crate::shard::ShardConfig;

impl ShardModel {
    /// What this replica reports about the first write of an overwrite.
    pub(super) fn report_uncovered(&mut self, key: &Key, first: Dot, now: Duration) -> Dots {
        let mut uncovered = self.slot_of(key).uncovered_by(&place(key), first);
        if !uncovered.is_empty() {
            self.note_first(key, first, &mut uncovered, now);
        }
        uncovered
    }

    fn slot_of(&mut self, key: &Key) -> &mut Slot {
        self.slot(Token::of(key).slot().number())
    }

    /// Adds a first write to `uncovered` if it has been deleted, and otherwise remembers it.
    fn note_first(&mut self, key: &Key, first: Dot, uncovered: &mut Dots, now: Duration) {
        let slot = self.slot_of(key);
        let live = slot.entry(&place(key)).values;
        let has_no_successor = live.keys().all(|dot| uncovered.has(*dot));
        let has_new_delete = slot.log.iter().any(|(dot, of)| of == key && !uncovered.has(*dot));
        if !live.contains_key(&first) && (has_no_successor || has_new_delete) {
            uncovered.add(first);
        } else {
            self.first_writes.push((key.clone(), first, None, now));
        }
    }

    pub(super) fn note_second(&mut self, key: &Key, change: &Change) {
        let dot = *change.dots().first().expect("a write has a dot");
        for (of, first, second, _) in &mut self.first_writes {
            if of == key && first.0 == dot.0 && change.context.has(*first) {
                *second = Some(dot);
            }
        }
    }

    /// The first writes that a delete has seen without their second ones, or else other deletes.
    pub(super) fn rivals_of_delete(&mut self, key: &Key, change: &Change, now: Duration) -> Dots {
        let has_seen = |dot: Dot| change.context.has(dot);
        let seen =
            self.first_writes.extract_if(.., |(of, first, ..)| of == key && has_seen(*first));
        let seen = seen.filter(|it| now < it.3 + ShardConfig::default().timeout_max);
        let early = Dots::of(seen.filter(|it| !it.2.is_some_and(has_seen)).map(|it| it.1));
        if early.is_empty() { self.slot_of(key).rivals_of(key, change) } else { early }
    }
}

impl ClusterModel {
    /// Writes the second round of each overwrite that has met its level, and for which a replica
    /// named uncovered values.
    pub(super) fn write_seconds(&mut self, turn: &mut Turn<'_>) {
        for at in 0..turn.model.puts.len() {
            let put = &turn.model.puts[at];
            if put.met() && !put.uncovered.is_empty() && !put.is_repeated {
                self.write_second(turn, at);
            }
        }
    }

    fn write_second(&mut self, turn: &mut Turn<'_>, at: usize) {
        let put = &turn.model.puts[at];
        let (key, first, mut uncovered) = (put.key.clone(), put.dot, put.uncovered.clone());
        uncovered.join(&put.change.context);
        turn.model.note_first(&key, first, &mut uncovered, turn.now);
        // The value has been deleted. Its reports remain, so the outcome must be unknown.
        if uncovered.has(first) && !turn.model.puts[at].change.values.is_empty() {
            return;
        }
        self.counts.second_writes += 1;
        let slot = Token::of(&key).slot().number();
        let dot = turn.model.mint(slot);
        let put = &mut turn.model.puts[at];
        if put.id.is_none() {
            turn.overtaken.push((put.key.clone(), put.change.clone()));
        }
        let mut context = put.change.context.clone();
        context.add(first);
        context.join(&uncovered);
        context.add(dot);
        let mut change = Change { context: context.clone(), ..Change::default() };
        match put.change.values.values().next() {
            Some(value) => {
                let (bytes, operation) = (value.bytes.clone(), value.operation);
                let value = Written { bytes, operation, context: context.clone() };
                change.values.insert(dot, Rc::new(value));
            }
            None => change.deleted = Some(dot),
        }
        let value = change.values.get(&dot).cloned();
        self.written.insert((slot, dot), (put.key.clone(), value));
        (put.dot, put.change) = (dot, change.clone());
        (put.id, put.overwrites, put.uncovered) = (None, false, Dots::default());
        put.replicas.clear();
        put.fallbacks.clear();
        put.standing.clear();
        put.batch = Some(turn.batch);
        let (operation, place) = (put.operation, place(&key));
        turn.model.note_second(&key, &change);
        // Two attempts may each write a second time: a search finds the last one.
        let known = turn.model.operations.get_mut(&operation);
        if let Some(known) = known.filter(|known| known.key == key && known.first == first) {
            known.last = change.clone();
        }
        turn.model.coordinated.push((key, change.clone()));
        turn.model.slot(slot).apply(&place, &change);
        turn.model.puts[at].context = turn.model.slot(slot).context_after(&place, dot, &context);
        turn.model.puts[at].siblings = turn.model.slot(slot).entry(&place).values.len();
    }
}
