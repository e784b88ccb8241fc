//! The common ancestors of a key's siblings: what the versions leave that their writers had seen.

use super::join::Join;
use crate::causality::{Dot, Renewals, Value, as_shown};
use crate::key::Key;
use crate::shard::execution::{Execution, Stop};
use crate::storage::Disk;
use crate::types::Subject;
use crate::wire::{Ancestry, HistoryError, ShownValue};

/// A search for ancestors in progress.
#[derive(Debug, Clone)]
pub(in crate::shard::execution) struct Tracing {
    history: Key,
    /// The siblings when the search began.
    siblings: Option<Vec<(Dot, Value)>>,
    join: Option<Join>,
    /// The ancestors of all siblings, and then the merge bases.
    found: Vec<Option<Vec<ShownValue>>>,
    /// The size of the siblings and of what was found.
    bytes: u64,
}

impl Tracing {
    pub(super) fn new(history: Key) -> Self {
        Tracing { history, siblings: None, join: None, found: Vec::new(), bytes: 0 }
    }
}

fn size(values: &[(Dot, Value)]) -> u64 {
    values.iter().map(|(_, it)| it.bytes.len() as u64).sum()
}

fn shown(values: Vec<(Dot, Value)>) -> Vec<ShownValue> {
    values.into_iter().map(ShownValue::from).collect()
}

impl<D: Disk> Execution<'_, D> {
    pub(super) fn ancestry(&mut self, tracing: &mut Tracing) -> Result<Ancestry, Stop> {
        if tracing.siblings.is_none() {
            let mut siblings = self.shown_values()?;
            siblings.sort_by_key(|(dot, value)| (value.meta.stamp, *dot));
            tracing.bytes = size(&siblings);
            tracing.siblings = Some(siblings);
        }
        let siblings = tracing.siblings.as_ref().expect("they were read");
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
            self.finish_join(join, |dot| {
                let has_seen =
                    |(own, it): &(Dot, Value)| *own != dot && it.meta.context.contains(dot);
                match step {
                    0 => siblings.iter().all(has_seen),
                    _ => has_seen(&siblings[step]) && siblings[..step].iter().any(has_seen),
                }
            })?;
            let read = tracing.join.take().expect("it has begun").read;
            // A version that is found is the latest common one, because older ones are pruned first.
            let is_known = !read.all.is_empty()
                || siblings.iter().any(|(_, it)| it.meta.context.is_empty()) && step == 0
                || self.has_all_plain_versions(&tracing.history)?;
            let found = as_shown(read.survivors(), &Renewals::NONE);
            tracing.bytes += size(&found);
            tracing.found.push(is_known.then(|| shown(found)));
            if tracing.bytes > self.core.config.frame_values_max {
                return Err(HistoryError::TooLarge.into());
            }
        }
        let mut found = std::mem::take(&mut tracing.found).into_iter();
        Ok(Ancestry {
            siblings: shown(tracing.siblings.take().expect("they were read")),
            ancestors: found.next().flatten(),
            merge_bases: found.collect(),
        })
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
