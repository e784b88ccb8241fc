//! Expiry and large deletes in a serial bucket, where only a turn removes anything.
//!
//! A collection that is too large for one turn is *ended*: it gets a TTL record whose deadline has
//! passed on every clock. It reads as missing from then on, and further turns delete its members. A
//! command that adds to its key waits for the last of them.
//!
//! Invariant: no turn shows a part of a collection, or anything that an earlier turn found expired.

use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{EXPIRY_WRITER, Subkey, TtlRecords};

use super::{ENDED_AT, Execution, Hidden, Progress, Stop, Visible};
use crate::shard::replies::sizes::{DOT_BYTES, set_bytes};

/// The deletes of one key may fill this part of a frame. A decision may fill half of it.
const FRAME_SHARE: u64 = 3;

impl Execution<'_> {
    /// How many of the key's entries the request can still delete, if that is not all of them.
    pub(super) fn deletable_entries(&self) -> Option<usize> {
        let entries = self.collection()?.entries() as usize;
        let copies = 1 + u64::from(self.version_stamp.is_some());
        let writer_bytes = self.request.writer.len().max(EXPIRY_WRITER.len()) as u64;
        let overhead = 2 * set_bytes(self.clock()) + 16 * DOT_BYTES + writer_bytes;
        let mut room =
            (self.core.config.frame_values_max / FRAME_SHARE).checked_sub(self.draft.bytes);
        let subkeys = self.subkeys(&Subkey::first_position(self.key)).take(self.steps);
        let fitting = subkeys.take_while(|(key, _)| {
            room = room
                .and_then(|it| it.checked_sub(copies * (overhead + key.as_bytes().len() as u64)));
            room.is_some()
        });
        Some(fitting.count()).filter(|count| *count < entries)
    }

    /// Ends the key's collection, and hides it from the rest of the command.
    pub(super) fn end_collection(&mut self) -> Result<(), Stop> {
        if self.ttl_records()?.longest() != Some(Some(ENDED_AT)) {
            self.write_end_record();
        }
        self.hidden = Hidden { rest: Some(Visible::default()), ..Hidden::default() };
        Ok(())
    }

    /// Writes a TTL record that ends the members and increments which this copy has, and no others.
    pub(super) fn write_end_record(&mut self) {
        let key = Subkey::ttl_record().key(self.key);
        let context = self.entry(&key).covered(self.clock());
        let deadline = if holds(Rule::EndedForAll) { ENDED_AT } else { self.now_ms };
        self.write(key, TtlRecords::default().next(0), Some(deadline), context);
    }

    /// Ends a collection that has expired, and reports that unless it was ended before.
    fn end_expired_collection(&mut self) -> Result<(), Stop> {
        let deltas_before = self.draft.deltas.len();
        self.as_expiry(Self::end_collection)?;
        if self.draft.deltas.len() > deltas_before {
            self.note_expired(None);
        }
        Ok(())
    }

    /// Stops a command that is about to add to a collection which is only ended.
    pub(super) fn check_deleted(&mut self) -> Result<(), Stop> {
        if self.key.is_serial() && self.hides_any() {
            self.draft.undeleted = Some(self.key.clone());
            return Err(Stop::Undeleted);
        }
        Ok(())
    }

    /// Deletes or ends the key if it has expired, before a command that `adds` to it or not.
    pub(super) fn remove_expired(&mut self, adds: bool) -> Result<(), Stop> {
        self.hidden = Hidden::default();
        if !self.has_expired()? {
            return Ok(());
        }
        // Looking at the entries again would take time in proportion to them for each command.
        let is_ended = self.ttl_records()?.longest() == Some(Some(ENDED_AT));
        if self.ttl_records_if_due()?.is_some() && (is_ended || self.deletable_entries().is_some())
        {
            self.end_expired_collection()?;
            return if adds { self.check_deleted() } else { Ok(()) };
        }
        self.delete_expired(&mut Progress::default())
    }

    /// Deletes as much of an expired key as the decision has room for. Returns whether it has expired.
    pub(super) fn delete_some_expired(&mut self) -> Result<bool, Stop> {
        if !self.has_expired()? {
            return Ok(false);
        }
        self.steps = self.steps.min(self.core.config.members_per_transaction / 4).max(2);
        self.steps_given = self.steps;
        if let Some(count) = self.deletable_entries() {
            self.end_expired_collection()?;
            self.hidden = Hidden::default();
            self.steps = count;
        }
        match self.delete_expired(&mut Progress::default()) {
            Ok(()) | Err(Stop::Pause) => Ok(true),
            Err(stop) => Err(stop),
        }
    }
}
