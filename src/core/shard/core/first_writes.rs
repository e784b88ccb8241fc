//! The first writes of overwrites whose values may be written a second time.
//!
//! A `GETDEL` that takes such a value before the second write would let another one take it again. So
//! the overwrite's coordinator, and each replica that has reported uncovered values to it, treat the
//! first write as a rival of whoever replaces it without having seen the second. With three replicas,
//! every quorum has one of them.
//!
//! Not here: the second write (`put::overwrite_round2`), and other rivals (`rivals`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringdove_protocol::causality::{Delta, Dot, DotSet, Value};
use ringdove_protocol::ring::Token;

/// How many first writes are kept. Each matters only for about a round trip.
const FIRST_WRITES_MAX: usize = 4_096;

#[derive(Debug)]
struct FirstWrite {
    dot: Dot,
    /// The dot of its second write, once that is known.
    second: Option<Dot>,
    /// By this time the overwrite and whoever races with it have timed out.
    until: Duration,
}

#[derive(Debug, Default)]
pub(in crate::shard) struct FirstWrites {
    by_key: BTreeMap<Token, Vec<FirstWrite>>,
    oldest_first: VecDeque<(Token, Dot)>,
}

impl FirstWrites {
    /// Notes that a second write may follow `first`.
    pub(in crate::shard) fn note(&mut self, token: Token, first: Dot, until: Duration) {
        if self.oldest_first.len() >= FIRST_WRITES_MAX
            && let Some((token, oldest)) = self.oldest_first.pop_front()
        {
            self.remove(token, |it| it.dot == oldest);
        }
        self.oldest_first.push_back((token, first));
        self.by_key.entry(token).or_default().push(FirstWrite { dot: first, second: None, until });
    }

    /// Notes a second write, which has the actor of its first write, and covers it.
    pub(in crate::shard) fn on_second(&mut self, token: Token, delta: &Delta<Value>) {
        let (Some(dot), Some(noted)) = (delta.dots().next(), self.by_key.get_mut(&token)) else {
            return;
        };
        for first in noted {
            if first.dot.actor == dot.actor && delta.context.contains(first.dot) {
                first.second = Some(dot);
            }
        }
    }

    /// Whether the key has a first write, so that taking its value needs the slow path.
    #[inline]
    pub(in crate::shard) fn has(&self, token: Token) -> bool {
        self.by_key.contains_key(&token)
    }

    /// The first writes that `seen` covers without their second writes. All that it covers are
    /// forgotten: from now on, the write that has seen them is the rival of others.
    pub(in crate::shard) fn take_rivals(
        &mut self,
        token: Token,
        seen: &DotSet,
        now: Duration,
    ) -> DotSet {
        let covered = self.remove(token, |it| seen.contains(it.dot));
        let is_early =
            |it: &FirstWrite| now < it.until && !it.second.is_some_and(|dot| seen.contains(dot));
        covered.into_iter().filter(is_early).map(|it| it.dot).collect()
    }

    fn remove(&mut self, token: Token, is_meant: impl Fn(&FirstWrite) -> bool) -> Vec<FirstWrite> {
        let Some(noted) = self.by_key.get_mut(&token) else { return Vec::new() };
        let removed = noted.extract_if(.., |it| is_meant(it)).collect();
        if noted.is_empty() {
            self.by_key.remove(&token);
        }
        removed
    }
}
