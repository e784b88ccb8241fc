//! The fast path for a write of one member or one increment, and for the delete of one member. It
//! copies neither the entry nor the clock.
//!
//! Invariant: the store changes exactly as with [`Core::apply`]. Not here: plain writes
//! (`put::fast_path`, `replica_write`).

use bytes::Bytes;
use ringdove_protocol::causality::{Delta, Dot, Value, ValueRef};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::StoreRef;

use crate::shard::core::Core;
use crate::shard::fast_path_switch::is_enabled;
use crate::storage::Position;

/// The largest value on the fast path, which copies it once more than the slow path.
const VALUE_BYTES_MAX: usize = 16 << 10;

impl Core {
    /// Applies a delta that replaces or deletes the only value of a subkey, or adds its first.
    /// Returns `false`, and changes nothing, for any other delta.
    pub(in crate::shard) fn apply_fast(&mut self, at: &Position, delta: &Delta<Value>) -> bool {
        let [(dot, value)] = &delta.values[..] else { return self.delete_fast(at, delta) };
        let clock = self.store.clock(at.0.slot());
        // A known dot is a duplicate, and a context beyond the clock leaves a residual context.
        let fits = at.1.is_subkey()
            && value.bytes.len() <= VALUE_BYTES_MAX
            && delta.emptied().next().is_none()
            && delta.renewals.is_empty()
            && !clock.contains(*dot)
            && delta.context.is_below(clock);
        if !fits || !is_enabled() {
            return false;
        }
        let mut encoded = std::mem::take(&mut self.scratch);
        encoded.clear();
        value.encode(&mut encoded);
        let value = ValueRef::appended(&encoded, value.meta.expires_at());
        let is_applied = self.stage_subkey(at, (*dot, value), |old| delta.context.contains(old));
        self.scratch = encoded;
        is_applied
    }

    fn delete_fast(&mut self, at: &Position, delta: &Delta<Value>) -> bool {
        let Some(dot) = delta.deleted else { return false };
        let slot = at.0.slot();
        let clock = self.store.clock(slot);
        let fits = at.1.is_subkey()
            && !Subkey::is_marks(&at.1)
            && delta.values.is_empty()
            && delta.replaced.is_empty()
            && delta.renewals.is_empty()
            && !clock.contains(dot)
            && delta.context.is_below(clock)
            && is_enabled()
            && self.store.only_dot_of_subkey(at).is_some_and(|old| delta.context.contains(old));
        if fits {
            self.store.stage_delete((slot, at.0, at.1.as_bytes()), dot);
            self.after_subkey_staged(at, dot);
        }
        fits
    }

    /// Like [`Core::apply_fast`], for a write of a subkey that is still encoded.
    pub(in crate::shard) fn apply_encoded(&mut self, token: Token, store: &StoreRef<'_>) -> bool {
        let StoreRef { key, seen, dot, value: Some(value) } = *store else { return false };
        let clock = self.store.clock(token.slot());
        !clock.contains(dot) && seen.is_below(clock) && {
            let at = (token, Key::unchecked(Bytes::copy_from_slice(key)));
            self.stage_subkey(&at, (dot, value), |old| seen.names(old))
        }
    }

    fn stage_subkey(
        &mut self,
        at: &Position,
        value: (Dot, ValueRef<'_>),
        replaces: impl FnOnce(Dot) -> bool,
    ) -> bool {
        let is_staged =
            !Subkey::is_of_transactions(&at.1) && self.store.try_stage_subkey(at, value, replaces);
        if is_staged {
            self.observe_value(&at.1, value.1.stamp());
            self.after_subkey_staged(at, value.0);
        }
        is_staged
    }

    #[inline]
    fn after_subkey_staged(&mut self, at: &Position, dot: Dot) {
        self.recent_writes.note(at.0.slot(), &at.1, &[dot]);
        self.orders.note_stored_change(&at.1, &self.store);
        self.staged_in(at.0.slot());
        if !Subkey::is_marks(&at.1) {
            self.entry_counts.note_stored_change(at.0.slot(), &at.1, &self.store);
            self.key_changed(at.0, at.1.as_bytes(), Some(dot));
        }
    }
}
