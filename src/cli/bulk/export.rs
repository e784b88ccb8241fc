//! Reads and prints each key of an export with all its values.
//!
//! A list of keys counts every value that any replica has, but a quorum read may miss one of them.
//! So more replicas are asked if a read returns fewer values than were listed.
//!
//! A plain value hides a collection that was written concurrently, so the list says which keys
//! are also asked for their collections.

use async_channel::Sender;
use ringdove_client::{GetResponse, Snapshot};
use ringdove_core::storage::TypedValue;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{Consistency, HistoryError, Level, Source};

use super::exported::Exported;
use super::report::{Summary, add_one};
use super::request::{LineOutcome, Worker, WorkerEvent};
use super::resp::Printed;
use crate::cli::input::Entry;
use crate::cli::output::Output;
use crate::cli::requests::past::{contents, history_error};
use crate::cli::requests::reads::is_counter;
use crate::cli::typed::lines::key_lines;
use crate::cli::typed::{Collections, read_collections, reading};
use crate::cli::words::count;

/// How often a key is read that keeps changing its type.
const ATTEMPTS_MAX: u32 = 20;
/// How often a collection of a serial bucket is read that keeps changing between its pages.
const PAGED_READS_MAX: u32 = 5;

impl Worker {
    /// Reads everything that a key holds.
    pub(super) async fn export(
        &self,
        key: &Key,
        chosen: Consistency,
        listed: &Entry,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(outcome) = self.try_export(key, chosen, listed, done).await {
                return outcome;
            }
        }
        LineOutcome::Failed("it kept changing its type while it was read".to_owned())
    }

    /// Reads everything that a key held at a time. A key whose history was purged had nothing.
    pub(super) async fn snapshot(
        &self,
        key: &Key,
        at: u64,
        level: Level,
        is_final: bool,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        let history = self.client.history(key).level(level);
        let read = |_| async {
            // A serial operation that was left open would keep its stamp when it is decided later.
            if is_final {
                self.client.get(key).serial().await?;
            }
            match history.at(at).await {
                Err(error)
                    if matches!(history_error(&error), Some(HistoryError::Purged { .. })) =>
                {
                    Ok(Snapshot::default())
                }
                read => read,
            }
        };
        match self.retried(key, done, read).await.map(|it| contents(key, it)) {
            Ok((plain, typed)) => {
                let exported = Exported { key: key.clone(), plain, typed, is_torn: false };
                LineOutcome::Exported(Box::new(exported))
            }
            Err(failed) => failed,
        }
    }

    /// Returns `None` if the key may have changed its type between the read of its plain values and
    /// that of its collections.
    async fn try_export(
        &self,
        key: &Key,
        chosen: Consistency,
        listed: &Entry,
        done: &Sender<WorkerEvent>,
    ) -> Option<LineOutcome> {
        let mut plain = match self.read_listed(key, chosen, listed.siblings, done).await {
            LineOutcome::Read(read) => Some(read.1),
            LineOutcome::Collection(_) => None,
            failed => return Some(failed),
        };
        let is_collection = plain.is_none();
        // Without a replica there is no node that could run a command.
        let has_replica = plain.as_ref().is_none_or(|got| got.source == Source::Owners);
        let has_collection = is_collection || listed.types.has_collection();
        // The version of a counter changes with each increment, which replaces nothing.
        let identity = |got: &GetResponse| got.version().filter(|_| !is_counter(got));
        let first_read = plain.as_ref().filter(|got| !got.is_missing()).map(identity);
        let mut typed = Vec::from_iter(plain.take_if(|got| is_counter(got)).map(|mut got| {
            let (_, sum) = got.values.remove(0);
            let members = vec![(Default::default(), Content::Bytes(sum.bytes))];
            TypedValue::new(DataType::String, members, sum.meta.expires_at())
        }));
        let mut is_torn = false;
        if has_replica && has_collection {
            match self.read_until_stable(key, chosen, done).await {
                Ok(read) if is_collection && read.values.is_empty() => return None,
                Ok(Collections { values: collections, is_short, is_paged, .. }) => {
                    // The key has had both at once only if its plain values are still the same.
                    if let Some(first_read) = first_read.filter(|_| !collections.is_empty()) {
                        match self.read_listed(key, chosen, listed.siblings, done).await {
                            LineOutcome::Read(read)
                                if !read.1.is_missing() && identity(&read.1) == first_read => {}
                            LineOutcome::Read(_) | LineOutcome::Collection(_) => return None,
                            failed => return Some(failed),
                        }
                    }
                    // A short plain read has been counted already.
                    self.shortfalls.add(is_short && !collections.is_empty());
                    is_torn = is_paged && key.is_serial() && !collections.is_empty();
                    typed.extend(collections);
                }
                Err(failed) => return Some(failed),
            }
        }
        let plain = plain.filter(|got| !got.is_missing());
        Some(LineOutcome::Exported(Box::new(Exported { key: key.clone(), plain, typed, is_torn })))
    }

    /// Reads the collections of a key. Programs rely on the atomicity of a serial bucket, so there a
    /// paged read is repeated, and counts as one page once two reads agree.
    async fn read_until_stable(
        &self,
        key: &Key,
        chosen: Consistency,
        done: &Sender<WorkerEvent>,
    ) -> Result<Collections, LineOutcome> {
        let read = |_| read_collections(&self.client, key, reading(chosen));
        let mut latest = self.retried(key, done, read).await?;
        for _ in 1..PAGED_READS_MAX {
            if !latest.is_paged || !key.is_serial() {
                break;
            }
            let earlier = std::mem::replace(&mut latest, self.retried(key, done, read).await?);
            latest.is_paged &= !latest.confirms(&earlier);
        }
        Ok(latest)
    }

    /// Reads a key until it has as many values as were listed, or all reachable replicas have
    /// answered.
    async fn read_listed(
        &self,
        key: &Key,
        chosen: Consistency,
        listed: u16,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        let mut how = self.read(key, chosen, done).await;
        while let LineOutcome::Read(read) = &how {
            let got = &read.1;
            // A read of a serial bucket misses nothing, and asks a quorum whatever its level.
            if got.values.len() + usize::from(got.omitted) >= usize::from(listed) || key.is_serial()
            {
                break;
            }
            let more = Level::Count(got.needed.saturating_add(1));
            // An error means that there are no more replicas, or that they do not answer.
            let Ok(got) = self.client.get(key).level(more).await else { break };
            let more = Consistency { level: Some(more), ..Consistency::default() };
            how = self.complete(key, more, &got, done).await;
        }
        how
    }
}

impl Summary {
    /// Prints a key with all its values, unless it was deleted since it was listed. Returns the
    /// outcome and the message of a problem, if there is one.
    pub(super) fn print_export(
        &mut self,
        exported: &Exported,
        output: &mut Output,
    ) -> Option<(&'static str, String)> {
        let problem = self.print_key(exported, output);
        if problem.is_some() || !exported.is_torn {
            return problem;
        }
        self.failed += 1;
        let message = format!(
            "{}: it kept changing while it was read in pages, so members may be missing or repeated; \
             pause its writers, or use --at if the bucket keeps a history",
            exported.key
        );
        Some(("incomplete", message))
    }

    fn print_key(
        &mut self,
        exported: &Exported,
        output: &mut Output,
    ) -> Option<(&'static str, String)> {
        let Exported { key, plain, typed, .. } = exported;
        if plain.is_none() && typed.is_empty() {
            self.lines -= 1;
            return None;
        }
        if let Some(printed) = self.resp.as_mut().map(|it| it.print(exported, output)) {
            return self.count_printed(printed);
        }
        key_lines(key, plain.as_ref(), typed).for_each(|line| output.print(line));
        add_one(&mut self.exported);
        let got = plain.as_ref().filter(|got| got.omitted > 0)?;
        self.failed += 1;
        let more = count(got.omitted.into(), "value is", "values are");
        let message = format!(
            "{key}: {more} missing from its line, because the key changed during the read; export the key again"
        );
        Some(("incomplete", message))
    }

    fn count_printed(&mut self, printed: Printed) -> Option<(&'static str, String)> {
        match printed {
            Printed::Whole => add_one(&mut self.exported),
            Printed::Lease => {}
            Printed::Partly(message) => {
                add_one(&mut self.exported);
                add_one(&mut self.conflicts);
                return Some(("conflict", message));
            }
            Printed::NoDatabase(message) => {
                self.failed += 1;
                return Some(("failed", message?));
            }
        }
        None
    }
}
