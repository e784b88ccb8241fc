//! A shard's problems, in the fields that [`Counted`] has for keys with siblings.
//!
//! `status` asks with a limit of 0, so the list and its flag are free. The flag
//! says whether the key memory is full. The list has each unreadable key with the number of items
//! that follow it, then those items, whose keys are the pieces of its context.

use crate::key::{KEY_BYTES_MAX, Key};
use crate::wire::{Counted, ShardProblems, UnreadableKey};

/// The bucket of the list items that carry a context.
const CONTEXT: &str = "context";

impl Counted {
    /// Adds the shard's problems to the answer to a `Count` with a limit of 0.
    pub fn set_problems(&mut self, problems: &ShardProblems) {
        self.more = problems.is_key_memory_full;
        self.siblings.clear();
        for UnreadableKey { key, context } in &problems.unreadable {
            let pieces = context.chunks(KEY_BYTES_MAX).flat_map(|piece| Key::new(CONTEXT, piece));
            let pieces: Vec<(Key, u16)> = pieces.map(|piece| (piece, 0)).collect();
            self.siblings.push((key.clone(), pieces.len() as u16));
            self.siblings.extend(pieces);
        }
    }

    /// The shard's problems in the answer to a `Count` with a limit of 0.
    pub fn problems(&self) -> ShardProblems {
        let (mut items, mut unreadable) = (self.siblings.iter(), Vec::new());
        while let Some((key, pieces)) = items.next() {
            let pieces = items.by_ref().take(usize::from(*pieces));
            let context = pieces.flat_map(|(piece, _)| piece.key()).copied().collect();
            unreadable.push(UnreadableKey { key: key.clone(), context });
        }
        ShardProblems { unreadable, is_key_memory_full: self.more }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_survive_with_contexts_longer_than_a_key() {
        let unreadable = [0, 1, KEY_BYTES_MAX, 2 * KEY_BYTES_MAX + 1].map(|len| UnreadableKey {
            key: Key::new(CONTEXT, len.to_string().as_bytes()).expect("a key"),
            context: (0..len).map(|at| at as u8).collect(),
        });
        let problems = ShardProblems { unreadable: unreadable.into(), is_key_memory_full: true };
        let mut counted = Counted::default();
        assert_eq!(counted.problems(), ShardProblems::default());
        counted.set_problems(&problems);
        assert_eq!(counted.problems(), problems);
    }
}
