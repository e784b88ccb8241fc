//! Reads and prints each key of an export with all its values.
//!
//! A list of keys counts every value that any replica has, but a quorum read may miss one of them.
//! So more replicas are asked if a read returns fewer values than were listed.

use async_channel::Sender;

use super::report::{Summary, add_one};
use super::request::{LineOutcome, Worker, WorkerEvent};
use crate::cli::output::Output;
use crate::cli::render;
use crate::cli::words::count;
use crate::client::GetResponse;
use crate::key::Key;
use crate::wire::{Consistency, Level};

impl Worker {
    /// Reads a key until it has as many values as were listed, or all reachable replicas have
    /// answered.
    pub(super) async fn export(
        &self,
        key: &Key,
        chosen: Consistency,
        listed: u16,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        let mut how =
            self.send(key, self.client.get(key).consistency(chosen).into_request(), done).await;
        while let LineOutcome::Read(read) = &how {
            let got = &read.1;
            if got.values.len() + usize::from(got.omitted) >= usize::from(listed) {
                break;
            }
            let more = Level::Count(got.needed.saturating_add(1));
            // An error means that there are no more replicas, or that they do not answer.
            let Ok(got) = self.client.get(key).level(more).await else { break };
            how = LineOutcome::Read(Box::new((key.clone(), got)));
        }
        how
    }
}

impl Summary {
    /// Prints a key with all its values, unless it was deleted since it was listed. Returns the
    /// outcome and the message of a problem, if there is one.
    pub(super) fn print_export(
        &mut self,
        read: &(Key, GetResponse),
        output: &mut Output,
    ) -> Option<(&'static str, String)> {
        let (key, got) = read;
        if got.is_missing() {
            self.lines -= 1;
            return None;
        }
        output.print(render::get_json(key, got));
        add_one(&mut self.exported);
        if got.omitted == 0 {
            return None;
        }
        self.failed += 1;
        let more = count(got.omitted.into(), "value does", "values do");
        let command = output.advice.complete(&render::key_command("siblings show", key, ""));
        let message = format!("{key}: {more} not fit into its line: {command}");
        Some(("incomplete", message))
    }
}
