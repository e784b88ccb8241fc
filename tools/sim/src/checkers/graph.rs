//! The supersession graph of one key: which write had seen which.
//!
//! The vertices are the attempted writes. There is an edge from u to p if p was sent with the
//! causal context of a response that showed u. A context may cover a value only if the value was
//! shown, or was replaced by a write that had seen it and is itself covered. By induction,
//! everything that p may replace is in `past(p)`.
//!
//! The graph treats contexts as opaque. It is not derived from dots, because a broken rule could
//! falsify those together with the data.

use std::collections::BTreeMap;

use crate::history::{Basis, History, OpId};

/// A bit set of a key's writes, by their index in [`Graph::writes`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Writes(Vec<u64>);

impl Writes {
    fn with_room(writes: usize) -> Self {
        Writes(vec![0; writes.div_ceil(64)])
    }

    fn insert(&mut self, index: usize) {
        self.0[index / 64] |= 1 << (index % 64);
    }

    fn contains(&self, index: usize) -> bool {
        self.0[index / 64] & (1 << (index % 64)) != 0
    }

    fn join(&mut self, other: &Writes) -> bool {
        let mut changed = false;
        for (mine, theirs) in self.0.iter_mut().zip(&other.0) {
            changed |= *theirs & !*mine != 0;
            *mine |= theirs;
        }
        changed
    }
}

/// The graph of one key.
#[derive(Debug)]
pub(crate) struct Graph {
    writes: Vec<OpId>,
    indexes: BTreeMap<OpId, usize>,
    past: Vec<Writes>,
    sure: Vec<Writes>,
}

/// Computes the transitive closure of what each write had seen. An overwrite may have seen writes
/// that were invoked after it, so this iterates to a fixed point.
fn pasts(
    writes: &[OpId],
    indexes: &BTreeMap<OpId, usize>,
    seen: impl Fn(OpId) -> Vec<OpId>,
) -> Vec<Writes> {
    let mut past: Vec<Writes> = vec![Writes::with_room(writes.len()); writes.len()];
    loop {
        let mut changed = false;
        for (index, op) in writes.iter().enumerate() {
            let mut mine = past[index].clone();
            for seen in seen(*op) {
                let seen = indexes[&seen];
                mine.insert(seen);
                mine.join(&past[seen]);
            }
            changed |= past[index].join(&mine);
        }
        if !changed {
            return past;
        }
    }
}

impl Graph {
    /// The graph of the key with this index in the history.
    pub(crate) fn of(history: &History, key: usize) -> Self {
        let ops = history.ops.iter().filter(|op| op.key == key && op.is_write());
        let writes: Vec<OpId> = ops.map(|op| op.id).collect();
        let indexes: BTreeMap<OpId, usize> =
            writes.iter().enumerate().map(|(index, op)| (*op, index)).collect();
        let past = pasts(&writes, &indexes, |op| history.op(op).seen.clone());
        let sure = pasts(&writes, &indexes, |op| {
            let op = history.op(op);
            // It may be unknown which delete a second write belongs to. Every delete in flight is
            // then assumed to have seen what that write covers, each as one more attempt.
            let attempts = op.dots.len().max(op.attempts.len());
            let split = op.basis == Basis::Overwrite && attempts > 1;
            if split { Vec::new() } else { op.seen.clone() }
        });
        Graph { writes, indexes, past, sure }
    }

    /// The key's writes, in the order of their invocation.
    pub(crate) fn writes(&self) -> &[OpId] {
        &self.writes
    }

    /// Whether every attempt at `later` had seen `earlier`, directly or transitively. Two attempts
    /// at one overwrite may each have seen different writes, so neither counts here.
    pub(crate) fn saw(&self, later: OpId, earlier: OpId) -> bool {
        self.sure[self.indexes[&later]].contains(self.indexes[&earlier])
    }

    /// These writes and all that they had seen.
    pub(crate) fn closure(&self, ops: impl IntoIterator<Item = OpId>) -> Closure<'_> {
        let mut set = Writes::with_room(self.writes.len());
        for op in ops {
            let index = self.indexes[&op];
            set.insert(index);
            set.join(&self.past[index]);
        }
        Closure { graph: self, set }
    }
}

/// Writes with everything that they had seen.
pub(crate) struct Closure<'a> {
    graph: &'a Graph,
    set: Writes,
}

impl Closure<'_> {
    /// Whether the closure contains this write.
    pub(crate) fn contains(&self, op: OpId) -> bool {
        self.set.contains(self.graph.indexes[&op])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::lost::tests::{TestHistory, put};

    #[test]
    fn the_past_follows_what_was_shown() {
        let mut case = TestHistory::new();
        let a = case.push(put(&[]));
        let b = case.push(put(&[a]));
        let c = case.push(put(&[]));
        let d = case.push(put(&[b]));
        let graph = Graph::of(&case.history, 0);
        assert!(graph.saw(d, a) && graph.saw(d, b) && !graph.saw(d, c) && !graph.saw(a, d));
        let closure = graph.closure([c, b]);
        assert!(closure.contains(a) && closure.contains(c) && !closure.contains(d));
    }
}
