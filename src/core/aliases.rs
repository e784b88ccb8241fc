//! The released methods of this crate that have been renamed or removed. They are hidden from the
//! documentation, and new code does not use them.
//!
//! Not here: the released names of types and functions (`src/protocol/aliases.rs`).

use std::io;

use ringdove_protocol::causality::{Actor, Entry, RetiredActors, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token, View};
use ringdove_protocol::wire::Header;

use crate::resp::{NodeStats, Session};
use crate::shard::{Now, Sender, Shard};
use crate::storage::{
    LogEnd, NonceChoice, Position, RestoreFile, SegmentJobResult, Store, ValuePointer,
};

#[doc(hidden)]
impl Session {
    pub fn set_figures(&mut self, stats: NodeStats) {
        self.set_node_stats(stats)
    }
}

#[doc(hidden)]
impl Shard {
    pub fn current_view(&self) -> Option<&View> {
        self.view()
    }

    pub fn take(&mut self, now: Now, from: Sender, header: &Header, body: &[u8]) -> bool {
        self.try_fast_path(now, from, header, body)
    }

    pub fn expect(&self, bytes: &[u8]) -> usize {
        self.prefetch(bytes)
    }

    pub fn posts(&mut self) -> &mut crate::shard::SendBuffer {
        self.send_buffer()
    }

    pub fn turn_away(&mut self, request: &Header, out: &mut Vec<u8>) {
        self.shed_request(request, ringdove_protocol::wire::PROTOCOL_MIN, out)
    }
}

#[doc(hidden)]
impl Store {
    pub fn expect(&self, tokens: &[Token]) {
        self.prefetch(tokens)
    }

    pub fn expect_fingerprints(&self) {
        self.refresh_fingerprints()
    }

    pub fn expect_values<const N: usize>(&self, pointers: &[Option<ValuePointer>; N]) {
        self.prefetch_values(pointers)
    }

    pub fn unusual_entries(
        &self,
        slot: Slot,
    ) -> impl Iterator<Item = (Key, Entry<ValuePointer>)> + '_ {
        let is_unusual = |entry: &Entry<ValuePointer>| {
            entry.values().len() != 1
                || !entry.residual().is_empty()
                || !entry.renewals().is_empty()
        };
        self.walk(slot, None).filter(move |(_, it)| is_unusual(it)).map(|((_, key), it)| (key, it))
    }

    pub fn void_runs(&self, after: Option<&Position>) -> impl Iterator<Item = &Position> + use<'_> {
        self.void_subtotals(after)
    }

    pub fn dead(&self) -> &RetiredActors {
        self.retired()
    }

    pub fn stage_dead(&mut self, actors: &[Actor]) {
        self.stage_retired(actors)
    }

    pub fn stage_start_over(&mut self, slot: Slot) {
        self.stage_slot_reset(slot)
    }

    pub fn put_right(&mut self, pointer: ValuePointer, value: &Value) -> bool {
        self.repair_value(pointer, value)
    }

    pub fn full(&self, bytes: u64) -> Option<&str> {
        self.no_room_for(bytes)
    }

    pub fn low(&self) -> Option<&str> {
        self.low_space()
    }

    pub fn stuck(&self) -> Option<&str> {
        self.append_blocked()
    }
}

#[doc(hidden)]
impl SegmentJobResult {
    pub fn looks_for_room(&self) -> bool {
        self.checks_space()
    }
}

#[doc(hidden)]
impl NonceChoice {
    pub fn life(self) -> u64 {
        self.actor_nonce()
    }
}

#[doc(hidden)]
impl RestoreFile {
    pub fn controlled(&self, before: u32, next: u32) -> io::Result<()> {
        self.record_control(before, next)
    }

    pub fn ended(&self, shard: u16, end: Option<LogEnd>) -> io::Result<()> {
        self.record_log_end(shard, end)
    }
}
