//! The second write of an overwrite, in the reference.

use std::rc::Rc;

use ringdove_protocol::ring::Token;

use super::cluster_model::{ClusterModel, Turn};
use super::reference::{Change, Dots, Written, place};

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
        self.counts.second_writes += 1;
        let slot = Token::of(&turn.model.puts[at].key).slot().number();
        let dot = turn.model.mint(slot);
        let put = &mut turn.model.puts[at];
        if put.id.is_none() {
            turn.overtaken.push((put.key.clone(), put.change.clone()));
        }
        let first = put.dot;
        let mut context = put.change.context.clone();
        context.add(first);
        context.join(&std::mem::take(&mut put.uncovered));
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
        let (key, operation, place) = (put.key.clone(), put.operation, place(&put.key));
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
