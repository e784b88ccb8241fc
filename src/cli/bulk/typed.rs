//! The lines of an import that hold a counter or members of a collection.

use async_channel::Sender;
use ringdove_protocol::key::Key;

use super::request::{ImportTerms, LineOutcome, Worker, WorkerEvent};
use crate::cli::input::TypedLine;
use crate::cli::typed::import::{Import, Outcome};

/// How an import goes on when a key has contents that it would have to replace.
pub(super) const CONTRADICTED: &str = "delete the key first, or leave it with --skip-existing";

impl Worker {
    /// Writes what the key lacks of a line. The line counts as one value.
    pub(super) async fn import_typed(
        &self,
        key: &Key,
        line: &TypedLine,
        ImportTerms { chosen, skip_existing, beside }: ImportTerms,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        if line.value.members.is_empty() {
            return LineOutcome::NoValue;
        }
        let is_tracked = skip_existing && line.parts.is_some();
        let collection = (key.clone(), line.value.data_type);
        let progress = self.begun.collections().get(&collection).copied().filter(|_| is_tracked);
        let mut progress = progress.unwrap_or_default();
        let (value, earlier) = (&line.value, progress.found);
        let skip_existing = skip_existing && !progress.has_written;
        let import =
            Import { client: &self.client, key, value, chosen, skip_existing, earlier, beside };
        let report = match self.retried(key, done, |_| import.run()).await {
            Ok(report) => report,
            Err(failed) => {
                self.values.failed.add(1);
                return failed;
            }
        };
        self.shortfalls.add(report.is_short);
        self.ttls.differing.add(report.has_other_deadline.into());
        let (counter, outcome) = match report.outcome {
            Outcome::Skipped => return LineOutcome::Skipped,
            Outcome::Expired => (&self.values.expired, LineOutcome::Expired),
            Outcome::Contradicted(why) => {
                (&self.values.failed, LineOutcome::Failed(format!("{key}: {why}; {CONTRADICTED}")))
            }
            Outcome::Unchanged => {
                progress.found += value.members.len() as u64;
                (&self.values.imported, LineOutcome::Unchanged)
            }
            Outcome::Written => {
                progress.has_written = true;
                (&self.values.imported, LineOutcome::Written)
            }
        };
        if is_tracked {
            self.begun.collections().insert(collection, progress);
        }
        counter.add(1);
        outcome
    }
}
