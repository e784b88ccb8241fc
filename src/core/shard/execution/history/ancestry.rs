//! The common ancestors of a key's siblings: what the versions leave that their writers had seen.

use ringdove_protocol::causality::{Dot, Renewals, Value, as_shown};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Subject, VersionName};
use ringdove_protocol::wire::{Ancestry, HistoryError, ShownValue, literal};

use super::join::{Join, Row};
use crate::shard::execution::{Execution, Stop};

/// Values with their dots.
type Values = Vec<(Dot, Value)>;

/// A search for ancestors in progress.
#[derive(Debug, Clone)]
pub(in crate::shard::execution) struct Tracing {
    history: Key,
    /// The siblings when the search began, by stamp and then by dot.
    siblings: Option<Values>,
    join: Option<Join>,
    /// The ancestors of all siblings, and then the merge bases. `None` stands for unknown ones.
    found: Vec<Option<Values>>,
    /// The size of the siblings and of what was found.
    bytes: u64,
}

impl Tracing {
    pub(super) fn new(history: Key) -> Self {
        Tracing { history, siblings: None, join: None, found: Vec::new(), bytes: 0 }
    }

    /// Begins the search for the ancestors of these siblings, unless it has begun.
    pub(super) fn begin_once(&mut self, siblings: &[(Dot, Value)]) {
        if self.siblings.is_none() {
            self.bytes = size(siblings);
            sort_by_time(self.siblings.insert(siblings.to_vec()));
        }
    }

    /// All that a finished search has found, each value after those that its writer had seen. It is
    /// empty unless all ancestors are known, and some are common to all siblings.
    pub(super) fn take_all(&mut self) -> Values {
        let found = std::mem::take(&mut self.found).into_iter().collect::<Option<Vec<_>>>();
        let found = found.filter(|it| it.first().is_some_and(|common| !common.is_empty()));
        let mut all = found.unwrap_or_default().concat();
        sort_by_time(&mut all);
        all.dedup_by_key(|(dot, _)| *dot);
        // Stamps can be equal, but a writer has seen more of the others than any that it has seen.
        let dots = Vec::from_iter(all.iter().map(|(dot, _)| *dot));
        all.sort_by_key(|(own, it)| {
            dots.iter().filter(|dot| *dot != own && it.meta.context.contains(**dot)).count()
        });
        all
    }
}

/// Sorts siblings so that the last is the one which a Redis client reads.
pub(super) fn sort_by_time(values: &mut [(Dot, Value)]) {
    values.sort_by_key(|(dot, value)| (value.meta.stamp, *dot));
}

fn size(values: &[(Dot, Value)]) -> u64 {
    values.iter().map(|(_, it)| it.bytes.len() as u64).sum()
}

impl Execution<'_> {
    pub(super) fn ancestry(&mut self, tracing: &mut Tracing) -> Result<Ancestry, Stop> {
        if tracing.siblings.is_none() {
            tracing.begin_once(&self.shown_values()?);
        }
        self.trace(tracing)?;
        let shown =
            |values| Ok(self.for_client(values)?.into_iter().map(ShownValue::from).collect());
        let siblings: Vec<_> = shown(tracing.siblings.take().expect("they were read"))?;
        let mut found = std::mem::take(&mut tracing.found);
        // The sides of a document's conflict are no stored siblings, and have only one ancestor.
        if self.key.is_document() {
            found.truncate(usize::from(siblings.len() > 1));
        }
        let mut found = found.into_iter().map(|it| it.map(shown).transpose());
        Ok(literal::Ancestry {
            siblings,
            ancestors: found.next().transpose()?.flatten(),
            merge_bases: found.collect::<Result<_, Stop>>()?,
        }
        .build())
    }

    /// Continues a search that has begun to its end.
    pub(super) fn trace(&mut self, tracing: &mut Tracing) -> Result<(), Stop> {
        let siblings = tracing.siblings.as_ref().expect("it has begun");
        let searches = match siblings.len() {
            0 | 1 => 0,
            2 => 1,
            more => more,
        };
        while tracing.found.len() < searches {
            let step = tracing.found.len();
            let join = tracing
                .join
                .get_or_insert_with(|| Join::new(&tracing.history, Subject::PLAIN, u64::MAX));
            let is_common = |dot| {
                let has_seen =
                    |(own, it): &(Dot, Value)| *own != dot && it.meta.context.contains(dot);
                match step {
                    0 => siblings.iter().all(has_seen),
                    _ => has_seen(&siblings[step]) && siblings[..step].iter().any(has_seen),
                }
            };
            self.finish_join(join, is_common)?;
            let read = tracing.join.take().expect("it has begun").read;
            let is_known = match read.all.first() {
                // Older versions are pruned first, so only a gap can hide a later common one.
                Some((latest, _)) => {
                    let (oldest, _) = read.all.last().expect("it has a first");
                    !self.stands_for_lost_ancestors(&tracing.history, latest)
                        && !self.may_have_gap_after(&tracing.history, oldest, is_common)?
                }
                None if step == 0 && siblings.iter().any(|(_, it)| it.meta.context.is_empty()) => {
                    true
                }
                None => self.has_all_plain_versions(&tracing.history)?,
            };
            let found = as_shown(read.survivors(), &Renewals::NONE);
            tracing.bytes += size(&found);
            if tracing.bytes > self.core.config.frame_values_max {
                return Err(HistoryError::TooLarge.into());
            }
            tracing.found.push(is_known.then_some(found));
        }
        Ok(())
    }

    /// Whether writes that followed a common version may have left none. That is so if the siblings'
    /// lines had parted before the history was complete: the version may then be left from an earlier policy.
    fn may_have_gap_after(
        &self,
        history: &Key,
        version: &VersionName,
        is_common: impl Fn(Dot) -> bool,
    ) -> Result<bool, HistoryError> {
        let retention = self.retention()?;
        if retention.first_readable(self.core.now.wall_ms).is_none() {
            return Ok(true);
        }
        let before = Subject::PLAIN.position(history, retention.since_ms.saturating_sub(1));
        let is_later =
            |row: &Row| row.name.subject == Subject::PLAIN && row.name.stamp >= version.stamp;
        Ok(self.rows_from(&before).take_while(is_later).any(|row| !is_common(row.name.dot)))
    }

    /// Whether a version is the marker that a revert writes together with siblings whose ancestors it
    /// does not know.
    fn stands_for_lost_ancestors(&self, history: &Key, version: &VersionName) -> bool {
        let rows = self.rows_from(&Subject::PLAIN.position(history, version.stamp));
        let later = rows.take_while(|row| row.name != *version);
        let is_sibling = |row: &Row| !row.name.is_marker && row.name.dot.actor == version.dot.actor;
        version.is_marker && later.filter(is_sibling).count() > 1
    }

    /// Whether no version of a value that the key still descends from can be missing. Pruning always
    /// leaves a version from before the period, unless the key was deleted then.
    fn has_all_plain_versions(&self, history: &Key) -> Result<bool, HistoryError> {
        let Some(first) = self.retention()?.first_readable(self.core.now.wall_ms) else {
            return Ok(false);
        };
        let older = self.first_row(&Subject::PLAIN.position(history, first));
        Ok(older.is_none_or(|it| it.name.subject != Subject::PLAIN)
            && self.purged_at(history).is_none())
    }
}
