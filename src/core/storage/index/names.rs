//! The names of the keys in byte order, for listing a range.
//!
//! Each key that has an entry or a subkey has a *name row* in the runs. It changes only when the
//! key gets its first entry or loses its last. Until a run has such a change, it is in
//! `name_changes`.
//!
//! Invariant: the newest change or row of a name says whether its key has any entry. Not here:
//! whether the key has a value, which only its entries tell.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use super::slots::Index;
use super::stored::{Span, Stored};
use crate::storage::runs::NAME_FRONT;

/// A listing reads this many rows at first, and then twice as many each time up to the maximum.
const FIRST_ROWS: usize = 32;
const ROWS_MAX: usize = 1_024;

/// A name, and whether its key has any entry.
pub type NameState = (Vec<u8>, bool);

/// The name rows of the runs from a name on, including tombstones.
fn stored_names<'a>(stored: &'a Stored, from: &[u8]) -> impl Iterator<Item = NameState> + use<'a> {
    let mut span = Some(Span::of_names(from));
    let mut read = VecDeque::new();
    let mut batch = FIRST_ROWS;
    std::iter::from_fn(move || {
        if let Some(mut rest) = span.take_if(|_| read.is_empty()) {
            let scanned = stored.scan(&mut rest, true, &mut |row, value| {
                let Some(name) = row.strip_prefix(&NAME_FRONT) else {
                    return Ok(ControlFlow::Break(()));
                };
                read.push_back((name.to_vec(), value.is_some()));
                Ok(if read.len() < batch {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                })
            });
            scanned.expect("it has waited");
            span = (read.len() == batch).then_some(rest);
            batch = ROWS_MAX.min(2 * batch);
        }
        read.pop_front()
    })
}

impl Index {
    /// Whether the names of the keys are kept in order.
    #[inline]
    pub(in crate::storage) fn has_names(&self) -> bool {
        self.stored.is_some() && self.options.has_names
    }

    /// Notes whether the key with these [`Key::as_bytes`](ringdove_protocol::key::Key::as_bytes) has any entry.
    #[inline(never)]
    pub(super) fn note_name(&mut self, key: &[u8], exists: bool) {
        if self.has_names() {
            self.unsaved.bytes += self.names.push(key, exists, self.unsaved.next);
        }
    }

    /// Must be called before [`Index::names_from`], after the last change.
    pub(in crate::storage) fn sort_names(&mut self) {
        self.names.sort();
    }

    /// The names from one on, in order. Those of recently removed keys are included, so that the
    /// caller can bound its work.
    pub(in crate::storage) fn names_from<'a>(
        &'a self,
        from: &[u8],
    ) -> impl Iterator<Item = NameState> + use<'a> {
        let mut changes = self.names.starting_at(from).peekable();
        let rows = self.stored.as_ref().map(|stored| stored_names(stored, from));
        let mut rows = rows.into_iter().flatten().peekable();
        std::iter::from_fn(move || {
            let is_first =
                |(name, _): &(&[u8], bool)| rows.peek().is_none_or(|row| *name <= &row.0[..]);
            let Some((name, exists)) = changes.next_if(is_first) else { return rows.next() };
            rows.next_if(|row| row.0 == name);
            Some((name.to_vec(), exists))
        })
    }
}
