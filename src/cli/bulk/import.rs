//! Imports one key with all its values, from an export or a backup.
//!
//! A value that has expired meanwhile is left out, and counted. A key that exists is changed only if
//! the user has asked for that, and a second import of the same lines changes nothing.
//!
//! The writes get new operation IDs. With its original ID, a value that was deleted meanwhile would
//! stay deleted, because a node that remembers the ID takes the write for a retry.

use async_channel::Sender;
use ringdove_client::Terms;
use ringdove_core::document::is_within_limits;
use ringdove_protocol::causality::Value;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Command, Consistency, Request, WHOLE_DOCUMENT};

use super::multiline::{Effect, Piece};
use super::request::{ImportOptions, ImportTerms, LineOutcome, Worker, WorkerEvent};
use super::typed::CONTRADICTED;
use crate::cli::args::Existing;
use crate::cli::args::expiry::{Expiry, is_same_deadline};
use crate::cli::error::type_names::noun;
use crate::cli::input::{Entry, TypedLine};
use crate::cli::requests::reads::is_counter;
use crate::cli::typed::import::{KeyOrigin, LEFT_ALONE, MAY_EXIST, Presence};
use crate::cli::typed::run;

impl Worker {
    /// How the problem of a line refers to its key. Lines without numbers are named by their keys anyway.
    fn subject(&self, key: &Key) -> String {
        if self.named { "it".to_owned() } else { key.to_string() }
    }

    /// Imports the line with this number, and records its part in a key of several lines.
    pub(super) async fn import(
        &self,
        key: &Key,
        (number, entry): (u64, Entry),
        ImportOptions { chosen, existing }: ImportOptions,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        let piece = Piece::of(number, &entry);
        let earlier = piece.as_ref().map(|it| self.multiline.earlier(it)).unwrap_or_default();
        let origin = KeyOrigin::new(existing, earlier.is_new);
        let beside = entry.types.is_mixed() && earlier.is_found;
        let terms = ImportTerms { chosen, origin: &origin, beside };
        let replaces = existing == Existing::Replace && !earlier.is_new;
        // One line of several cannot show that its key is equal.
        let (mut outcome, mut presence) = match replaces && piece.is_some() {
            true => (LineOutcome::Skipped, None),
            false => self.import_line(key, &entry, terms, done).await,
        };
        if matches!(outcome, LineOutcome::Skipped) && replaces {
            (outcome, presence) = self.replace(key, &entry, terms, done).await;
        } else if matches!(outcome, LineOutcome::Skipped) && existing == Existing::Report {
            self.values.failed.add(entry.values.len().max(1));
            let subject = self.subject(key);
            outcome = LineOutcome::Failed(format!(
                "{subject} exists with other contents, so {LEFT_ALONE}, and --as-siblings adds to it"
            ));
        }
        if let Some(piece) = piece {
            let has_written = matches!(outcome, LineOutcome::Written | LineOutcome::Unknown(_));
            let is_void = matches!(outcome, LineOutcome::Expired | LineOutcome::NoValue);
            let effect = (!is_void).then_some(Effect { has_written, presence });
            self.multiline.record(piece, &origin, effect);
        }
        outcome
    }

    /// Writes what the key lacks of a line, unless it must be left alone.
    async fn import_line(
        &self,
        key: &Key,
        entry: &Entry,
        terms: ImportTerms<'_>,
        done: &Sender<WorkerEvent>,
    ) -> (LineOutcome, Option<Presence>) {
        if let Some(line) = &entry.typed {
            return self.import_typed(key, line, terms, done).await;
        }
        let outcome = self.import_values(key, entry, terms, done).await;
        let presence = match outcome {
            LineOutcome::Written | LineOutcome::Unchanged => Some(Presence::Whole),
            LineOutcome::Skipped => Some(Presence::Absent),
            _ => None,
        };
        (outcome, presence)
    }

    /// Deletes a key, whatever types it has, and writes a line in its place.
    async fn replace(
        &self,
        key: &Key,
        entry: &Entry,
        terms: ImportTerms<'_>,
        done: &Sender<WorkerEvent>,
    ) -> (LineOutcome, Option<Presence>) {
        let has_expired =
            |line: &TypedLine| line.value.expires_at.is_some_and(|at| Expiry::At(at).has_passed());
        if entry.typed.as_ref().is_some_and(has_expired) {
            self.values.expired.add(1);
            return (LineOutcome::Expired, None);
        }
        let write = Terms { write: terms.chosen, ..Terms::default() };
        if let Err(failed) =
            self.retried(key, done, |_| run(&self.client, key, [Command::Delete], write)).await
        {
            self.values.failed.add(entry.values.len().max(1));
            return (failed, None);
        }
        terms.origin.note_missing(false);
        self.import_line(key, entry, terms, done).await
    }

    /// Writes those values of a line that the key does not have.
    async fn import_values(
        &self,
        key: &Key,
        entry: &Entry,
        ImportTerms { chosen, origin, beside }: ImportTerms<'_>,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        if entry.values.is_empty() {
            return LineOutcome::NoValue;
        }
        let is_live = |index: &usize| !entry.expiry(*index).is_some_and(Expiry::has_passed);
        let live: Vec<usize> = (0..entry.values.len()).filter(is_live).collect();
        if live.is_empty() {
            self.values.expired.add(entry.values.len());
            return LineOutcome::Expired;
        }
        if key.is_serial() && live.len() > 1 {
            self.values.failed.add(live.len());
            return LineOutcome::Failed(
                "it has siblings, and a serial bucket keeps none; resolve them where it comes from, or \
                 keep one value in its line"
                    .to_owned(),
            );
        }
        let reading = Consistency { level: None, ..chosen };
        // A value cannot become the sibling of a counter or a collection.
        let other_type = |noun: &str| {
            if origin.is_kept() {
                return LineOutcome::Skipped;
            }
            self.values.failed.add(live.len());
            let subject = self.subject(key);
            LineOutcome::Failed(format!("{subject} is a {noun} in the cluster; {CONTRADICTED}"))
        };
        let got = match self.read(key, reading, done).await {
            LineOutcome::Collection(_) if beside => None,
            LineOutcome::Collection(data_type) => {
                return other_type(data_type.map_or("list", noun));
            }
            LineOutcome::Read(read) => Some(read.1),
            failed => {
                self.values.failed.add(live.len());
                return failed;
            }
        };
        let there: Vec<&Value> =
            got.iter().flat_map(|got| &got.values).map(|(_, value)| value).collect();
        let (twins, others) = compared(
            live.iter().map(|index| entry.values[*index].as_slice()),
            there.iter().map(|value| value.bytes.as_ref()),
        );
        if got.as_ref().is_some_and(is_counter) && twins.contains(&None) {
            return other_type(noun(DataType::String));
        }
        let has_omitted = got.as_ref().is_some_and(|got| got.omitted > 0);
        if let Some(got) = got.as_ref().filter(|got| got.is_missing())
            && !origin.note_missing(got.is_short())
        {
            self.values.failed.add(live.len());
            return LineOutcome::Failed(MAY_EXIST.to_owned());
        }
        // A sibling that the key lacks has probably been removed, when its conflict was resolved.
        let is_same_expiry = |index: usize, twin: usize| {
            match (entry.expiry(index), there[twin].meta.expires_at()) {
                // A TTL gives another deadline at each import.
                (Some(Expiry::After(_)), theirs) => theirs.is_some(),
                (ours, theirs) => is_same_deadline(ours.map(Expiry::deadline), theirs),
            }
        };
        let is_equal = |(&index, twin): (&usize, &Option<usize>)| {
            twin.is_some_and(|twin| is_same_expiry(index, twin))
        };
        if origin.is_kept() && (others || has_omitted || !live.iter().zip(&twins).all(is_equal)) {
            return LineOutcome::Skipped;
        }
        let (mut how, mut expired) = (LineOutcome::Unchanged, entry.values.len() - live.len());
        self.values.expired.add(expired);
        // Values that are there already are counted first, so that a failed write hides none.
        let mut missing = Vec::new();
        for (index, twin) in live.into_iter().zip(twins) {
            let Some(twin) = twin else {
                missing.push(index);
                continue;
            };
            self.ttls.differing.add(usize::from(!is_same_expiry(index, twin)));
            self.values.imported.add(1);
        }
        for (sent, &index) in missing.iter().enumerate() {
            let put = self.client.put(key, entry.values[index].clone()).consistency(chosen);
            // Documents without a common past would be merged, and have their equal elements twice.
            // And only a whole one may exceed the limits, as a merge can.
            let is_whole = key.is_document()
                && (missing.len() + there.len() > 1 || !is_within_limits(&entry.values[index]));
            let put = if is_whole { put.context(WHOLE_DOCUMENT) } else { put.blind() };
            // An imported value keeps its expiry, also if it has none.
            let mut write = put.no_default_ttl().into_write();
            if let Some(Some(writer)) = entry.writers.get(index) {
                write.put.writer.clone_from(writer);
            }
            match self.send_expiring(key, Request::Put(write), entry.expiry(index), done).await {
                LineOutcome::Written => {
                    self.values.imported.add(1);
                    how = LineOutcome::Written;
                }
                LineOutcome::Expired => {
                    self.values.expired.add(1);
                    expired += 1;
                }
                failed => {
                    self.values.failed.add(missing.len() - sent);
                    return failed;
                }
            }
        }
        if expired == entry.values.len() {
            return LineOutcome::Expired;
        }
        self.ttls.expired_siblings.add(expired);
        how
    }
}

/// Returns, for each value of a line, the index of an equal value among those of the key, and
/// whether the key has any that the line lacks. Each value is matched at most once, because two
/// equal values are two writes.
fn compared<'a>(
    line: impl Iterator<Item = &'a [u8]>,
    there: impl Iterator<Item = &'a [u8]>,
) -> (Vec<Option<usize>>, bool) {
    let mut there: Vec<(usize, &[u8])> = there.enumerate().collect();
    let twin = |value| {
        let at = there.iter().position(|(_, other)| *other == value)?;
        Some(there.swap_remove(at).0)
    };
    let twins = line.map(twin).collect();
    (twins, !there.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_values_are_new() {
        let compared = |line: &[&str], there: &[&str]| {
            let (line, there) = (line.iter(), there.iter());
            let (twins, others) =
                compared(line.map(|it| it.as_bytes()), there.map(|it| it.as_bytes()));
            (twins.iter().map(Option::is_none).collect::<Vec<_>>(), others)
        };
        assert_eq!(compared(&["tea", "milk"], &[]), (vec![true, true], false));
        assert_eq!(compared(&["tea", "milk"], &["milk"]), (vec![true, false], false));
        assert_eq!(compared(&["tea", "tea"], &["tea"]), (vec![false, true], false));
        assert_eq!(compared(&["tea"], &["milk", "tea"]), (vec![false], true));
    }
}
