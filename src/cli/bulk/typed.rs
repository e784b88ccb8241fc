//! The lines of an import that hold a counter or members of a collection.

use async_channel::Sender;
use ringdove_protocol::key::Key;

use super::request::{ImportTerms, LineOutcome, Worker, WorkerEvent};
use crate::cli::input::TypedLine;
use crate::cli::typed::import::{Import, MAY_EXIST, Outcome, Presence};

/// How an import goes on when a key has contents that it would have to replace.
pub(super) const CONTRADICTED: &str =
    "--replace replaces the key, and --skip-existing leaves it alone";

impl Worker {
    /// Writes what the key lacks of a line. The line counts as one value. Also returns how much of
    /// it the key has, if that is known.
    pub(super) async fn import_typed(
        &self,
        key: &Key,
        line: &TypedLine,
        ImportTerms { chosen, origin, beside }: ImportTerms<'_>,
        done: &Sender<WorkerEvent>,
    ) -> (LineOutcome, Option<Presence>) {
        if line.value.members.is_empty() {
            return (LineOutcome::NoValue, None);
        }
        let value = &line.value;
        let is_whole = line.parts.is_none();
        let import = Import { client: &self.client, key, value, chosen, origin, beside, is_whole };
        let report = match self.retried(key, done, |_| import.run()).await {
            Ok(report) => report,
            Err(failed) => {
                self.values.failed.add(1);
                return (failed, None);
            }
        };
        self.shortfalls.add(report.is_short);
        self.ttls.differing.add(report.has_other_deadline.into());
        let (counter, outcome) = match report.outcome {
            Outcome::Skipped => return (LineOutcome::Skipped, Some(report.presence)),
            Outcome::MayExist => (&self.values.failed, LineOutcome::Failed(MAY_EXIST.to_owned())),
            Outcome::Expired => (&self.values.expired, LineOutcome::Expired),
            Outcome::Contradicted(why) => {
                // Lines without numbers are named by their keys anyway.
                let prefix = if self.named { String::new() } else { format!("{key}: ") };
                (&self.values.failed, LineOutcome::Failed(format!("{prefix}{why}; {CONTRADICTED}")))
            }
            Outcome::Unchanged => (&self.values.imported, LineOutcome::Unchanged),
            Outcome::Written => (&self.values.imported, LineOutcome::Written),
        };
        counter.add(1);
        (outcome, Some(report.presence))
    }
}
