//! Reads a key with its version and its causal context.
//!
//! Invariant: the version of a string is the one that a client computes from a plain read of it.

use bytes::Bytes;
use rand::RngExt;
use ringdove_protocol::causality::{Dot, DotSet, Value, as_shown};
use ringdove_protocol::types::{DataType, Section, Subkey};
use ringdove_protocol::wire::{KeyState, ShownValue, Version, literal};

use super::{Execution, Stop};
use crate::document::{self, Merged};
use crate::shard::core::last_changes::LastChange;
use crate::shard::local_replica::written::written_with;

/// How many entries are allowed for each member: it has one for each node that has incremented it.
const ENTRIES_PER_MEMBER_MAX: u64 = 16;

/// The merge of all siblings of a document.
fn merged_whole(stored: Vec<(Dot, Value)>) -> Result<Merged, Stop> {
    let Some(&(first, _)) = stored.first() else { return Ok(Merged::default()) };
    let merged = document::merged(stored).map_err(|_| Stop::Unreadable(first))?;
    if merged.omitted.is_empty() { Ok(merged) } else { Err(Stop::TooLarge) }
}

impl Execution<'_> {
    pub(super) fn key_state(&mut self, with_bytes: bool) -> Result<KeyState, Stop> {
        let (data_type, version) = (self.data_type(), self.content_version()?);
        let (mut values, mut context) = (Vec::new(), Bytes::new());
        if self.member_count(DataType::String) > 0 {
            values.extend(self.counter_value()?);
        } else if matches!(data_type, None | Some(DataType::String)) {
            let mut plain = self.shown_values()?;
            // A hidden value may have been renewed elsewhere, so the context must not cover it.
            let covered = match self.hides_any() {
                true => written_with(&plain),
                false => self.entry(self.key).context(self.clock()),
            };
            context = self.core.seal_context(self.key, &covered);
            if self.key.is_document() {
                let merged = merged_whole(plain)?;
                let version = version.unwrap_or(Version::ABSENT);
                context =
                    document::seal(self.core.secret(), self.key, &context, version, &merged.base);
                plain = merged.values;
            }
            values.extend(plain.into_iter().map(ShownValue::from));
        }
        let bytes: usize = values.iter().map(|it| it.bytes.len()).sum();
        if !with_bytes {
            values.iter_mut().for_each(|it| it.bytes = Bytes::new());
        } else if values.len() > 1 && bytes as u64 > self.core.config.frame_values_max {
            return Err(Stop::TooLarge);
        }
        Ok(KeyState { data_type, is_list: self.is_list(), version, values, context })
    }

    /// The plain values, as a plain read shows them.
    pub(super) fn shown_values(&mut self) -> Result<Vec<(Dot, Value)>, Stop> {
        let entry = self.entry(self.key);
        // Reading a large value must not use up the steps of the write that depends on it.
        let steps = self.steps;
        let values = self.read(self.key, &entry, |it, dot| it.shows(it.key, dot))?;
        self.steps = steps;
        Ok(as_shown(values, entry.renewals()))
    }

    /// Stored values of the key as a client gets them. Those of a document are merged.
    pub(super) fn for_client(&self, stored: Vec<(Dot, Value)>) -> Result<Vec<(Dot, Value)>, Stop> {
        if self.key.is_document() { Ok(merged_whole(stored)?.values) } else { Ok(stored) }
    }

    /// A counter as one value, with the metadata of its latest increment.
    fn counter_value(&mut self) -> Result<Option<ShownValue>, Stop> {
        let (cell, expires_at) = (self.cell(DataType::String, b"")?, self.deadline()?.flatten());
        let retired = self.core.store.retired();
        let latest =
            cell.contributions(retired).into_iter().max_by_key(|it| (it.written_at, it.dot));
        Ok(latest.zip(cell.content(retired)).map(|(latest, total)| {
            literal::ShownValue {
                dot: latest.dot,
                bytes: total.into_bytes(),
                writer: latest.writer,
                written_at: latest.written_at,
                expires_at,
                imitates_lease: false,
            }
            .build()
        }))
    }

    /// The version of the key's values and members, unless there are too many to visit.
    pub(super) fn content_version(&mut self) -> Result<Option<Version>, Stop> {
        let mut plain = Vec::from_iter(self.entry(self.key).dots());
        plain.retain(|dot| self.shows(self.key, *dot));
        // Two attempts of one write count as one, which only their values tell.
        if plain.len() > 1 {
            plain = self.shown_values()?.into_iter().map(|(dot, _)| dot).collect();
        }
        self.await_rows(&Subkey::position(self.key, Section::TtlRecord, 0))?;
        Ok(self.subkey_dots(false).map(|below| Version::of(plain.into_iter().chain(below))))
    }

    /// A hash of the dots of all that the key shows, and of its TTL.
    pub(super) fn version_with_ttl(&mut self) -> Result<u64, Stop> {
        let plain = self.entry(self.key);
        let renewals = plain.dots().flat_map(|dot| plain.renewals().of(dot).map(|(dot, _)| *dot));
        let below = self.subkey_dots(true).ok_or(Stop::TooLarge)?;
        Ok(Version::of(plain.dots().chain(renewals).chain(below)).bits())
    }

    /// The version that `WATCH` and `EXEC` compare. It also tells a state from an equal earlier one.
    pub(super) fn watched_version(&mut self) -> Result<u64, Stop> {
        let version = self.version_with_ttl()?;
        let nonce = self.core.rng.random();
        let LastChange { nonce, dot } = self.core.listeners.last_changes.follow(self.token, nonce);
        // The earlier writes of this turn reach the local copy only when it is committed.
        let mut newest_first = self.draft.deltas.iter().rev();
        let drafted = newest_first.find(|(key, _)| key.parts() == self.key.parts());
        let dot = drafted.map_or(dot, |(_, delta)| delta.dots().last());
        Ok(version ^ nonce ^ Version::of(dot).bits().rotate_left(1))
    }

    /// Ends an overwrite without writing its value again, if this shard has written all that the key
    /// has. The overwrite has then replaced everything older, and repeating it would undo later
    /// commands. Returns whether that is so.
    pub(in crate::shard) fn confirm_overwrite(&mut self) -> bool {
        let plain = self.entry(self.key);
        let is_all_own = self.subkey_dots(true).is_some_and(|below| {
            plain.dots().chain(below).all(|dot| self.core.writes_as(dot.actor))
        });
        if is_all_own {
            // This deletes nothing, but its batch brings the replicas up to the local copy.
            self.delete_covered(self.key.clone(), DotSet::EMPTY);
        }
        is_all_own
    }

    /// The dots that the subkeys show, unless there are more than a serial operation may visit.
    /// Visiting costs far less than writing, so it takes no steps.
    fn subkey_dots(&self, with_ttl: bool) -> Option<Vec<Dot>> {
        let limit = self.core.config.members_per_transaction as u64;
        let is_too_large = self.collection().is_some_and(|it| {
            let members: u64 = DataType::ALL.into_iter().map(|of| it.members(of)).sum();
            members > limit || it.entries() > limit * ENTRIES_PER_MEMBER_MAX
        });
        if is_too_large {
            return None;
        }
        let mut dots = Vec::new();
        for (key, entry) in self.subkeys(&Subkey::position(self.key, Section::TtlRecord, 0)) {
            let is_ttl = Subkey::of(&key).is_some_and(|it| it.section == Section::TtlRecord);
            dots.extend(
                entry.dots().filter(|dot| if is_ttl { with_ttl } else { self.shows(&key, *dot) }),
            );
        }
        Some(dots)
    }
}
