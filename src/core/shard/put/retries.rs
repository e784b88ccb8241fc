//! Retries of a write (the idempotent receiver): a retry resends the delta of the earlier attempt,
//! with the same dot.
//!
//! ```text
//! put ── its operation ID is in the dedup cache ───▶ resend that delta
//!   │ it is marked as a retry, and is not in the cache
//!   ▼
//! fetch the key's values from all replicas that are up, and load the local values or hints
//!   ├─ one of them has this operation ID ──────────▶ resend that delta
//!   └─ none has, or too few answer in time ────────▶ write under a new dot
//! ```
//!
//! Finding the earlier attempt only avoids a sibling. If it is not found, the two attempts become
//! two values with one operation ID, of which readers are shown one (`Rule::Attempts`). A delete
//! leaves no value that could be found, and deleting twice is harmless. If an overwrite needed a
//! second write (`overwrite_round2`), the lookup finds the second one.
//!
//! Not here: the cache of recent writes (`dedup_cache`), and the write itself (`put`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::wire::{FailureReason, Fetch, Fetched, PeerMessage, Write};

use super::Puts;
use super::dedup_cache::EarlierAttempt;
use crate::shard::core::Core;
use crate::shard::hints::Hints;
use crate::shard::in_flight::continuations::AfterRead;
use crate::shard::in_flight::loads::Values;
use crate::shard::local_replica::written::{as_written, is_second_write};
use crate::shard::replies::{Head, ReplyTo};

/// A search among the replicas for an earlier attempt at a write.
#[derive(Debug)]
pub(in crate::shard) struct RetryLookup {
    reply_to: ReplyTo,
    write: Write,
    /// When the client stops waiting.
    deadline: Duration,
    /// The replicas that were asked and have not answered yet.
    pending: BTreeSet<MemberNumber>,
    /// Whether local values are still being read from the disk.
    loading: bool,
    found: EarlierAttempt,
}

impl RetryLookup {
    /// Looks among these values for one with the operation ID of the retried write.
    fn examine(&mut self, values: impl IntoIterator<Item = (Dot, Value)>) {
        for (dot, value) in values {
            // If an overwrite wrote twice, the second write is the one to resend. A replica that
            // still has the first must not displace it.
            let has_last =
                matches!(&self.found, EarlierAttempt::Same(delta) if is_second_write(delta));
            if value.meta.operation == self.write.put.operation && !has_last {
                // The bytes tell a true retry from a client that has reused an operation ID.
                let same = Some(&value.bytes) == self.write.put.value.as_ref();
                self.found = if same {
                    EarlierAttempt::Same(as_written(dot, value))
                } else {
                    EarlierAttempt::Different
                };
            }
        }
    }
}

impl Puts {
    /// Coordinates a write, either as a replica of the key or, if no replica is reachable, as a
    /// fallback that keeps hints.
    pub(in crate::shard) fn coordinate(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        reply_to: ReplyTo,
        write: Write,
    ) {
        let put = &write.put;
        // Operation ID 0 means that the write has none, so no attempt can match it.
        let found = if put.operation == 0 {
            EarlierAttempt::Nothing
        } else {
            self.dedup_cache.find(put, core.store.retired())
        };
        match found {
            // The earlier attempt may have had another coordinator, or may have left the cache. The
            // lookup costs a round trip, so only declared retries pay for it. A delete leaves no
            // value to find.
            EarlierAttempt::Nothing if put.again && put.operation != 0 && put.value.is_some() => {
                self.start_lookup(core, hints, reply_to, write);
            }
            found => self.write_or_repeat(core, hints, reply_to, write, found),
        }
    }

    /// Resends the earlier attempt if one was found, and otherwise makes a new write.
    fn write_or_repeat(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        reply_to: ReplyTo,
        write: Write,
        found: EarlierAttempt,
    ) {
        match found {
            EarlierAttempt::Same(delta) => {
                core.metrics.attempts_found += 1;
                self.write(core, hints, reply_to, write, Some(delta));
            }
            // The client calls this a retry, but it differs from the first attempt. Readers see one
            // value per operation ID, so writing it could hide one of the two.
            EarlierAttempt::Different if write.put.again => {
                core.refuse(reply_to, Token::of(&write.put.key), FailureReason::OperationIdReused);
            }
            EarlierAttempt::Different | EarlierAttempt::Nothing => {
                self.write(core, hints, reply_to, write, None)
            }
        }
    }

    /// Asks all reachable replicas, and this node's own disk, for the values of the key.
    fn start_lookup(&mut self, core: &mut Core, hints: &Hints, reply_to: ReplyTo, write: Write) {
        let put = &write.put;
        let view = core.view.clone().expect("admitted only with a ring");
        let (token, id) = (Token::of(&put.key), core.ids.draw());
        let others = view.ring.replica_set(token.slot()).iter().copied();
        let pending: BTreeSet<MemberNumber> =
            others.filter(|replica| *replica != view.me && view.is_up(*replica)).collect();
        for replica in &pending {
            // `have` is empty because the operation ID is stored with the bytes of a value.
            let fetch = Fetch {
                key: put.key.clone(),
                have: Vec::new(),
                synced: false,
                local: false,
                digest: false,
            };
            core.send(*replica, Head::key(token, id), PeerMessage::Fetch(fetch));
        }
        let here = if view.is_replica(token.slot()) {
            core.local_entry(token.slot(), &put.key).values().to_vec()
        } else {
            hints.joined(core, &put.key).values
        };
        let timeout = core.config.timeout(put.timeout_ms);
        let bytes = put.key.as_bytes().len() + put.value.as_ref().map_or(0, |value| value.len());
        let deadline = core.now.elapsed + timeout;
        let lookup = RetryLookup {
            reply_to,
            write,
            deadline,
            pending,
            loading: true,
            found: EarlierAttempt::Nothing,
        };
        // A missed attempt does no harm, so the lookup may use only a part of the timeout. The rest
        // is left for the write.
        let wake = core.now.elapsed + timeout / core.config.hedge_divisor;
        self.retry_lookups.insert(id, wake, bytes as u64, lookup);
        core.load(here, AfterRead::RetryLookup(id));
    }

    /// Continues a lookup with the local values, as far as they could be read.
    pub(in crate::shard) fn on_lookup_loaded(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        id: u64,
        values: Values,
    ) {
        let Some(mut lookup) = self.retry_lookups.take(id) else { return };
        lookup.loading = false;
        lookup.examine(values);
        self.advance_lookup(core, hints, id, lookup);
    }

    /// Continues a lookup with a replica's entry.
    pub(in crate::shard) fn on_lookup_fetched(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        id: u64,
        mut lookup: RetryLookup,
        from: MemberNumber,
        fetched: Fetched,
    ) {
        if lookup.pending.remove(&from) {
            let mut values = Vec::new();
            fetched.entry.map(|dot, value| values.extend(value.map(|value| (dot, value))));
            lookup.examine(values);
        }
        self.advance_lookup(core, hints, id, lookup);
    }

    /// Continues a lookup without a replica that will not answer.
    pub(in crate::shard) fn on_lookup_peer_lost(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        id: u64,
        mut lookup: RetryLookup,
        from: MemberNumber,
    ) {
        lookup.pending.remove(&from);
        self.advance_lookup(core, hints, id, lookup);
    }

    /// Finishes a lookup if no answer is outstanding, and otherwise lets it wait.
    fn advance_lookup(&mut self, core: &mut Core, hints: &mut Hints, id: u64, lookup: RetryLookup) {
        if lookup.pending.is_empty() && !lookup.loading {
            self.finish_lookup(core, hints, id, lookup);
        } else {
            self.retry_lookups.restore(id, lookup);
        }
    }

    /// Ends a lookup, because all replicas have answered or its time is up, and starts the write.
    pub(in crate::shard) fn finish_lookup(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        id: u64,
        lookup: RetryLookup,
    ) {
        self.retry_lookups.remove(id);
        let RetryLookup { reply_to, mut write, deadline, found, .. } = lookup;
        // The lookup has used some of the client's time. The write gets at least 1 ms, because 0
        // would select the default timeout.
        let left = deadline.saturating_sub(core.now.elapsed).as_millis();
        write.put.timeout_ms = u32::try_from(left).unwrap_or(u32::MAX).max(1);
        self.write_or_repeat(core, hints, reply_to, write, found);
    }
}
