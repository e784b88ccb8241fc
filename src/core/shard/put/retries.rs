//! Attempts at one operation: a retry writes the same as the earlier attempt, under the same dot.
//!
//! ```text
//! put ── its operation is remembered here ─────────▶ the same delta again
//!   │ again, and not remembered
//!   ▼
//! every replica that is up is asked for the key's values, and the own copy or hints
//!   ├─ one of them is of this operation ───────────▶ that delta again
//!   └─ none is, or too few answer in time ─────────▶ a write of its own
//! ```
//!
//! Finding an earlier attempt only saves siblings: two attempts are two writes, of which readers see one
//! (`Rule::Attempts`), so an attempt that was not found does no harm. A delete leaves no value by which it could be
//! found, and deleting twice is harmless. An overwrite may have written twice (`put::second`): then the second write is
//! found. (Idempotent Receiver.)
//!
//! Not here: the memory of operations (`remembered`), and the writing (`put`).

use std::collections::BTreeSet;
use std::time::Duration;

use super::Puts;
use super::dedup_cache::EarlierAttempt;
use crate::causality::{Dot, Value};
use crate::ring::{MemberNumber, Token};
use crate::shard::core::Core;
use crate::shard::core::continuations::AfterRead;
use crate::shard::core::loads::Values;
use crate::shard::core::reply::{Head, ReplyTo};
use crate::shard::core::written::{as_written, is_second_write};
use crate::shard::hints::Hints;
use crate::storage::Disk;
use crate::wire::{FailureCode, Fetch, Fetched, PeerMessage, Put};

/// A search for an earlier attempt.
#[derive(Debug)]
pub(in crate::shard) struct RetryLookup {
    reply_to: ReplyTo,
    put: Put,
    /// When the client stops waiting.
    deadline: Duration,
    /// Replicas whose answer may still come.
    pending: BTreeSet<MemberNumber>,
    /// Whether own values are on their way from the disk.
    loading: bool,
    found: EarlierAttempt,
}

impl RetryLookup {
    fn examine(&mut self, values: impl IntoIterator<Item = (Dot, Value)>) {
        for (dot, value) in values {
            // If an overwrite wrote twice, the second write counts.
            let has_last =
                matches!(&self.found, EarlierAttempt::Same(delta) if is_second_write(delta));
            if value.meta.operation == self.put.operation && !has_last {
                let same = Some(&value.bytes) == self.put.value.as_ref();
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
    /// Coordinates as a replica of the key, or, when none can be reached, as a fallback that keeps hints.
    pub(in crate::shard) fn coordinate<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        reply_to: ReplyTo,
        put: Put,
    ) {
        let found = if put.operation == 0 {
            EarlierAttempt::Nothing
        } else {
            self.dedup_cache.find(&put, core.store.retired())
        };
        match found {
            EarlierAttempt::Nothing if put.again && put.operation != 0 && put.value.is_some() => {
                self.start_lookup(core, hints, reply_to, put);
            }
            found => self.write_or_repeat(core, hints, reply_to, put, found),
        }
    }

    fn write_or_repeat<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        reply_to: ReplyTo,
        put: Put,
        found: EarlierAttempt,
    ) {
        match found {
            EarlierAttempt::Same(delta) => {
                core.metrics.attempts_found += 1;
                self.write(core, hints, reply_to, put, Some(delta));
            }
            EarlierAttempt::Different if put.again => {
                let message = "another write of this key used the same operation ID; nothing was written; \
                               repeat the first write exactly, or use a new ID";
                core.refuse(reply_to, Token::of(&put.key), FailureCode::Refused, message);
            }
            EarlierAttempt::Different | EarlierAttempt::Nothing => {
                self.write(core, hints, reply_to, put, None)
            }
        }
    }

    fn start_lookup<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &Hints,
        reply_to: ReplyTo,
        put: Put,
    ) {
        let view = core.view.clone().expect("admitted only with a ring");
        let (token, id) = (Token::of(&put.key), core.ids.draw());
        let others = view.ring.replica_set(token.slot()).iter().copied();
        let asked: BTreeSet<MemberNumber> =
            others.filter(|replica| *replica != view.me && view.is_up(*replica)).collect();
        for replica in &asked {
            let fetch = Fetch { key: put.key.clone(), have: Vec::new(), synced: false };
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
        let seek = RetryLookup {
            reply_to,
            put,
            deadline,
            pending: asked,
            loading: true,
            found: EarlierAttempt::Nothing,
        };
        let wake = core.now.elapsed + timeout / core.config.hedge_divisor;
        self.retry_lookups.insert(id, wake, bytes as u64, seek);
        core.load(here, AfterRead::RetryLookup(id));
    }

    /// Own values came from the disk, as far as they are readable.
    pub(in crate::shard) fn on_lookup_loaded<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        id: u64,
        values: Values,
    ) {
        let Some(mut seek) = self.retry_lookups.take(id) else { return };
        seek.loading = false;
        seek.examine(values);
        self.advance_lookup(core, hints, id, seek);
    }

    /// A replica answered with its copy.
    pub(in crate::shard) fn on_lookup_fetched<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        id: u64,
        mut seek: RetryLookup,
        from: MemberNumber,
        fetched: Fetched,
    ) {
        if seek.pending.remove(&from) {
            let mut values = Vec::new();
            fetched.entry.map(|dot, value| values.extend(value.map(|value| (dot, value))));
            seek.examine(values);
        }
        self.advance_lookup(core, hints, id, seek);
    }

    /// A replica will not answer.
    pub(in crate::shard) fn on_lookup_peer_lost<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        id: u64,
        mut seek: RetryLookup,
        from: MemberNumber,
    ) {
        seek.pending.remove(&from);
        self.advance_lookup(core, hints, id, seek);
    }

    fn advance_lookup<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        id: u64,
        seek: RetryLookup,
    ) {
        if seek.pending.is_empty() && !seek.loading {
            self.finish_lookup(core, hints, id, seek);
        } else {
            self.retry_lookups.restore(id, seek);
        }
    }

    /// All replicas have answered, or took too long.
    pub(in crate::shard) fn finish_lookup<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        id: u64,
        seek: RetryLookup,
    ) {
        self.retry_lookups.remove(id);
        let RetryLookup { reply_to, put, deadline, found, .. } = seek;
        let left = deadline.saturating_sub(core.now.elapsed).as_millis();
        let put = Put { timeout_ms: u32::try_from(left).unwrap_or(u32::MAX).max(1), ..put };
        self.write_or_repeat(core, hints, reply_to, put, found);
    }
}
