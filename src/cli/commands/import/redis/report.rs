//! Counts what has become of the keys, names each one with a problem, and ends with a summary.

use std::collections::BTreeMap;

use ringdove_resp::{Support, support};
use serde::Serialize;

use super::target::Outcome;
use crate::cli::args::Format;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{JsonBytes, json_line, key_text};
use crate::cli::words::{count, grouped, size};

/// Redis runs these for its replicas and its cluster, so they say nothing about an application.
const INTERNAL: [&str; 5] = ["PSYNC", "SYNC", "REPLCONF", "REPLICAOF", "RESTORE-ASKING"];
/// An earlier run of this command has sent these. An application that reads lists or the TTLs of
/// fields also writes them, and those commands are reported.
const OWN: [&str; 3] = ["LLEN", "LRANGE", "HPTTL"];

/// What the command does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Mode {
    Copy,
    DryRun,
    Verify,
}

/// A key, and what has become of it.
pub(super) struct KeyOutcome {
    pub(super) database: i64,
    pub(super) name: Vec<u8>,
    pub(super) outcome: Outcome,
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    mode: Mode,
    /// The keys that are copied, would fit, or are equal.
    ok: u64,
    unchanged: u64,
    unfit: u64,
    different: u64,
    skipped: u64,
    expired: u64,
    /// An estimate for one copy of the `ok` keys.
    disk_bytes: u64,
    /// The calls of commands that Ringdove lacks, and that only serial buckets have.
    #[serde(skip_serializing_if = "Option::is_none")]
    unsupported_commands: Option<BTreeMap<String, u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    serial_only_commands: Option<BTreeMap<String, u64>>,
    pub(super) seconds: f64,
}

impl Report {
    pub(super) fn new(mode: Mode, command_calls: Option<BTreeMap<String, u64>>) -> Self {
        let commands = |wanted: Support| {
            let mut calls = command_calls.clone()?;
            calls.retain(|name, _| {
                let is_of_application = !INTERNAL.iter().chain(&OWN).any(|it| it == name);
                is_of_application && support(name.as_bytes()) == wanted
            });
            Some(calls)
        };
        Report {
            mode,
            ok: 0,
            unchanged: 0,
            unfit: 0,
            different: 0,
            skipped: 0,
            expired: 0,
            disk_bytes: 0,
            unsupported_commands: commands(Support::Nowhere),
            serial_only_commands: commands(Support::InSerialBuckets),
            seconds: 0.0,
        }
    }

    /// Counts a key. Returns the line that names it, if it has a problem.
    pub(super) fn add(&mut self, key: KeyOutcome, format: Format) -> Option<String> {
        #[derive(Serialize)]
        struct Problem<'a> {
            database: i64,
            #[serde(skip_serializing_if = "Option::is_none")]
            key: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            key_base64: Option<&'a str>,
            outcome: &'static str,
            message: &'a str,
        }
        let KeyOutcome { database, name, outcome } = key;
        let (counter, problem) = match &outcome {
            Outcome::Done(bytes) => {
                self.disk_bytes += bytes;
                (&mut self.ok, None)
            }
            Outcome::Unchanged => (&mut self.unchanged, None),
            Outcome::Skipped => (&mut self.skipped, None),
            Outcome::Gone => (&mut self.expired, None),
            Outcome::Unfit(why) => (&mut self.unfit, Some(("unfit", why))),
            Outcome::Differs(how) => (&mut self.different, Some(("different", how))),
        };
        *counter += 1;
        let (outcome, message) = problem?;
        Some(match format {
            Format::Table => {
                format!("{outcome}: database {database}, key {}: {message}\n", key_text(&name))
            }
            Format::Json => {
                let name = JsonBytes::of(&name);
                json_line(&Problem {
                    database,
                    key: name.text(),
                    key_base64: name.base64(),
                    outcome,
                    message,
                })
            }
        })
    }

    pub(super) fn exit(&self) -> Exit {
        if self.unfit + self.different > 0 { Exit::Error } else { Exit::Ok }
    }

    pub(super) fn print(&self, output: &mut Output) {
        output.print(match output.format {
            Format::Json => json_line(self),
            Format::Table => self.text(),
        });
    }

    fn text(&self) -> String {
        let all =
            self.ok + self.unchanged + self.unfit + self.different + self.skipped + self.expired;
        let verb = match self.mode {
            Mode::Copy => "copied",
            Mode::DryRun => "would be copied",
            Mode::Verify => "equal",
        };
        let mut text = format!("{}: {} {verb}", count(all, "key", "keys"), grouped(self.ok));
        for (number, what, is_always_shown) in [
            (self.unchanged, "unchanged", false),
            (self.different, "different", self.mode == Mode::Verify),
            (self.unfit, "unfit", true),
            (self.skipped, "skipped", false),
            (self.expired, "expired or deleted meanwhile", false),
        ] {
            if number > 0 || is_always_shown {
                text.push_str(&format!(", {} {what}", grouped(number)));
            }
        }
        text.push_str(&format!(", in {:.1} s\n", self.seconds));
        if self.mode == Mode::DryRun {
            text.push_str(&format!(
                "disk space: about {} for each copy; keep twice that free for compaction\n",
                size(self.disk_bytes)
            ));
            text.push_str(&calls_line("that Ringdove lacks", &self.unsupported_commands));
            text.push_str(&calls_line("that need a serial bucket", &self.serial_only_commands));
        }
        text
    }
}

fn calls_line(which: &str, calls: &Option<BTreeMap<String, u64>>) -> String {
    let named =
        |(name, calls): (&String, &u64)| format!("{name} ({})", count(*calls, "call", "calls"));
    let names = match calls {
        None => "unknown, because the source keeps its statistics to itself".to_owned(),
        Some(calls) if calls.is_empty() => "none".to_owned(),
        Some(calls) => Vec::from_iter(calls.iter().map(named)).join(", "),
    };
    format!("commands in use {which}: {names}\n")
}
