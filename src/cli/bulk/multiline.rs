//! The keys that take several lines of an import: large collections, and keys with several types.
//!
//! Invariant: if the cluster has a part of such a key and may lack the rest, the key is reported. No
//! import can tell a removed member from one that an interrupted import has not written, so that also
//! holds for a key that the import leaves alone.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use ringdove_client::{RequestError, Terms};
use ringdove_protocol::key::{DEFAULT_BUCKET, Key};
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Command, CommandResult};

use crate::cli::args::Existing;
use crate::cli::connection::Client;
use crate::cli::error::type_names::value_noun;
use crate::cli::input::Entry;
use crate::cli::requests::retries::{ATTEMPTS, retried};
use crate::cli::typed::import::{KeyOrigin, Presence};
use crate::cli::typed::lines::{PART_MEMBERS_MAX, parts};
use crate::cli::typed::run;

/// A line of a key that takes several lines, or several writes.
pub(super) struct Piece {
    key: Key,
    line: u64,
    /// The number of the key's types.
    types: usize,
    shape: Shape,
    /// A line is known by its first member, so that a repeated line does not hide a missing one.
    first_member: Bytes,
    members: usize,
}

/// What a key has of one type, according to its lines.
#[derive(Debug, Clone, Copy)]
struct Shape {
    noun: &'static str,
    /// The type by which the members are counted. `None` for plain values, counters and lists.
    counted_as: Option<DataType>,
    parts: usize,
}

impl Piece {
    /// `None` for a line that is all of its key, and is written at once.
    pub(super) fn of(line: u64, entry: &Entry) -> Option<Self> {
        let is_mixed = entry.types.is_mixed();
        let (shape, members) = match &entry.typed {
            Some(typed) => {
                let value = &typed.value;
                if !is_mixed && typed.parts.is_none() && parts(&value.members).nth(1).is_none() {
                    return None;
                }
                let counted_as = (!value.is_counter() && !value.is_list).then_some(value.data_type);
                let parts = typed.parts.unwrap_or(1);
                (Shape { noun: value_noun(value), counted_as, parts }, &value.members[..])
            }
            // A list of keys names their types, too, but has no values.
            None if is_mixed && !entry.values.is_empty() => {
                (Shape { noun: "value", counted_as: None, parts: 1 }, &[][..])
            }
            None => return None,
        };
        Some(Piece {
            key: Key::new(entry.bucket.as_deref().unwrap_or(DEFAULT_BUCKET), &entry.key).ok()?,
            line,
            types: if is_mixed { entry.types.names().count() } else { 1 },
            shape,
            first_member: members
                .first()
                .map(|it| Bytes::copy_from_slice(&it.0))
                .unwrap_or_default(),
            members: members.len(),
        })
    }
}

/// What the import of a line has done.
#[derive(Debug, Clone, Copy)]
pub(super) struct Effect {
    /// Whether it has written, or may have.
    pub has_written: bool,
    /// `None` if the line has ended with an error.
    pub presence: Option<Presence>,
}

/// What the earlier lines of a key have shown.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Earlier {
    /// Whether the key was missing, so that this import creates it.
    pub is_new: bool,
    /// Whether the cluster has some of a line.
    pub is_found: bool,
}

/// All that is known of one key.
#[derive(Debug, Default)]
struct Progress {
    earlier: Earlier,
    first_line: u64,
    last_line: u64,
    types: usize,
    /// Whether this import has written to the key, or may have.
    is_changed: bool,
    /// Whether a line has failed, or has members that the key lacks.
    has_gap: bool,
    /// The lines of each type, by its noun.
    lines: BTreeMap<&'static str, Lines>,
}

/// The lines of one type of a key.
#[derive(Debug)]
struct Lines {
    shape: Shape,
    /// The number of members in each line, by its first member.
    members: BTreeMap<Bytes, usize>,
    /// Whether one of the lines comes before `--from-line`.
    has_passed_over: bool,
}

impl Lines {
    fn missing_from_input(&self) -> usize {
        self.shape.parts.saturating_sub(self.members.len())
    }

    /// Whether the cluster has the lines that this import has not sent, as it does after the last piece
    /// of an export that was split. They cannot be compared, so the members are counted.
    async fn are_in_cluster(&self, client: &Client, key: &Key) -> Result<bool, RequestError> {
        let unknown = match self.missing_from_input() {
            0 if !self.has_passed_over => return Ok(true),
            0 => 0,
            // Fewer lines could not hold this many members.
            missing => (missing - 1).saturating_mul(PART_MEMBERS_MAX).saturating_add(1),
        };
        let least = self.members.values().sum::<usize>().saturating_add(unknown) as u64;
        let count = self
            .shape
            .counted_as
            .map_or(Command::Describe, |data_type| Command::Count { data_type });
        let attempt = || run(client, key, [count.clone()], Terms::default());
        Ok(match retried(ATTEMPTS, RequestError::retryable, attempt).await?.0 {
            [CommandResult::Count(members)] => members >= least,
            [CommandResult::Description(about)] => about.is_some_and(|it| it.members >= least),
            _ => false,
        })
    }
}

/// How an import has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending {
    pub existing: Existing,
    /// Whether it has stopped before the end of its input.
    pub has_stopped: bool,
    /// Whether the numbers of its lines mean something to the user.
    pub has_line_numbers: bool,
}

/// A key that is incomplete, or may be.
pub(super) struct Incomplete {
    pub first_line: u64,
    /// Whether this import has written to the key.
    pub is_changed: bool,
    /// What the key lacks, and how to complete it.
    pub message: String,
}

impl Progress {
    /// What the input lacks of the key, as in `2 of the 3 parts of the set`.
    fn input_shortfall(&self) -> Option<String> {
        match self.lines.values().find(|it| it.missing_from_input() > 0) {
            Some(Lines { shape: Shape { noun, parts, .. }, members, .. }) => {
                Some(format!("{} of the {parts} parts of the {noun}", members.len()))
            }
            None => (self.lines.len() < self.types)
                .then(|| format!("{} of the {} types of", self.lines.len(), self.types)),
        }
    }

    async fn is_incomplete(&self, client: &Client, key: &Key, ending: Ending) -> bool {
        if !self.is_changed && !self.earlier.is_found {
            return false;
        }
        if self.has_gap {
            return true;
        }
        if ending.has_stopped {
            let has_passed_over = self.lines.values().any(|it| it.has_passed_over);
            return self.is_changed && (has_passed_over || self.input_shortfall().is_some());
        }
        for lines in self.lines.values() {
            // A key that cannot be counted is not known to be complete.
            if lines.are_in_cluster(client, key).await != Ok(true) {
                return true;
            }
        }
        self.lines.len() < self.types
    }

    /// Says what an incomplete key lacks, and how to complete it.
    fn describe(&self, key: &Key, ending: Ending) -> String {
        let skips = matches!(ending.existing, Existing::Report | Existing::Skip);
        if let Some(found) = self.input_shortfall().filter(|_| !ending.has_stopped) {
            let how = if ending.existing == Existing::Add { "" } else { " with --as-siblings" };
            return format!(
                "the input has only {found} {key}; to complete that key, import its other lines{how}"
            );
        }
        let what = match skips && !self.earlier.is_new {
            true => {
                "existed and was left alone, but lacks some of its lines' contents; if an interrupted import has left it so"
            }
            false => "may lack the contents of some of its lines; to complete it",
        };
        let Progress { first_line, last_line, .. } = self;
        let repeat = match ending.has_line_numbers {
            true => format!("repeat the import with --from-line {first_line}"),
            false => "repeat the import".to_owned(),
        };
        // With --as-siblings the whole input would change other keys too.
        let how = match (skips, ending.has_line_numbers && !ending.has_stopped) {
            (false, _) => repeat,
            (true, true) => format!(
                "import only lines {first_line} to {last_line} with --as-siblings, or delete the key and {repeat}"
            ),
            (true, false) => format!("delete the key and {repeat}"),
        };
        format!("{key} {what}, {how}")
    }
}

/// The keys of several lines that an import has met.
#[derive(Debug, Default)]
pub(super) struct MultilineKeys(Mutex<BTreeMap<Key, Progress>>);

impl MultilineKeys {
    fn keys(&self) -> MutexGuard<'_, BTreeMap<Key, Progress>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the earlier lines of the same key have shown.
    pub(super) fn earlier(&self, piece: &Piece) -> Earlier {
        self.keys().get(&piece.key).map(|it| it.earlier).unwrap_or_default()
    }

    /// Records a line before `--from-line`.
    pub(super) fn pass_over(&self, piece: Piece) {
        add(&mut self.keys(), piece, true);
    }

    /// Records what has become of a line. One that has expired has no effect.
    pub(super) fn record(&self, piece: Piece, origin: &KeyOrigin, effect: Option<Effect>) {
        let mut keys = self.keys();
        let progress = add(&mut keys, piece, false);
        let Some(Effect { has_written, presence }) = effect else { return };
        progress.earlier.is_new |= origin.is_new();
        progress.earlier.is_found |= matches!(presence, Some(Presence::Partial | Presence::Whole));
        progress.is_changed |= origin.is_new() || has_written;
        // An error says nothing about a key that is only compared.
        progress.has_gap |= presence.map_or(!origin.is_kept(), |it| it != Presence::Whole);
    }

    /// The keys that are incomplete or may be, in the order of their lines.
    pub(super) async fn incomplete(&self, client: &Client, ending: Ending) -> Vec<Incomplete> {
        let keys = std::mem::take(&mut *self.keys());
        let mut found = Vec::new();
        for (key, progress) in keys {
            if progress.is_incomplete(client, &key, ending).await {
                let Progress { first_line, is_changed, .. } = progress;
                found.push(Incomplete {
                    first_line,
                    is_changed,
                    message: progress.describe(&key, ending),
                });
            }
        }
        found.sort_by_key(|it| it.first_line);
        found
    }
}

/// Adds a line to its key.
fn add(keys: &mut BTreeMap<Key, Progress>, piece: Piece, is_passed_over: bool) -> &mut Progress {
    let Piece { key, line, types, shape, first_member, members } = piece;
    let progress = keys.entry(key).or_insert(Progress { first_line: line, ..Progress::default() });
    progress.last_line = line;
    progress.types = types;
    let none = Lines { shape, members: BTreeMap::new(), has_passed_over: false };
    let lines = progress.lines.entry(shape.noun).or_insert(none);
    lines.members.insert(first_member, members);
    lines.has_passed_over |= is_passed_over;
    progress
}
