//! The summary of a bulk command: counts the outcomes, keeps the first problems, and prints the
//! values that were read.

use serde::Serialize;

use super::multiline::Incomplete;
use super::request::LineOutcome;
use super::resp::RespExport;
use crate::cli::args::Format;
use crate::cli::error::CliError;
use crate::cli::error::type_names::{family, noun};
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;
use crate::cli::words::{count, grouped};

/// The number of problems that are reported one by one; the rest is counted.
const REPORTED_MAX: usize = 20;

/// The results of all lines.
#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    pub lines: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exported: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_found: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conflicts: Option<u64>,
    pub unknown: u64,
    pub failed: u64,
    /// Lines that name a key without a value.
    #[serde(skip_serializing_if = "is_zero")]
    pub without_value: u64,
    /// For an import, the number of values (not lines) that are now in the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub imported: Option<u64>,
    /// For an import, the number of values that are not in the cluster, or may not be.
    #[serde(skip)]
    pub failed_values: u64,
    /// For an import, the number of values that had expired.
    #[serde(skip)]
    pub expired_values: u64,
    /// Keys that have all values of their line already.
    #[serde(skip_serializing_if = "Option::is_none")]
    unchanged: Option<u64>,
    /// Keys of several lines of which the cluster has only a part, or may have.
    #[serde(skip_serializing_if = "is_zero")]
    incomplete: u64,
    /// Lines that were left out because their key existed with other contents, or they are leases.
    #[serde(skip_serializing_if = "is_zero")]
    skipped: u64,
    /// Lines that were not written because all their values had expired.
    #[serde(skip_serializing_if = "is_zero")]
    expired: u64,
    /// Expired values that were left out of other lines.
    #[serde(skip_serializing_if = "is_zero")]
    pub expired_siblings: u64,
    /// Values that have a TTL, but were printed in a format that cannot show it.
    #[serde(skip)]
    pub without_ttl: u64,
    /// Whether an interrupt left the remaining lines unsent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub interrupted: bool,
    /// After a load that stopped because of the cluster: the first line that may be missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_line: Option<u64>,
    pub seconds: f64,
    /// The first failed lines.
    pub problems: Vec<Problem>,
    /// Whether the command generated the lines itself, so that their numbers mean nothing to the
    /// user.
    #[serde(skip)]
    pub listed: bool,
    /// For an export in the Redis protocol, its state.
    #[serde(skip)]
    pub resp: Option<RespExport>,
    /// The highest line number with a result.
    #[serde(skip)]
    highest_done: u64,
    /// The lowest number of a line that was not sent.
    #[serde(skip)]
    lowest_unsent: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(super) struct Problem {
    /// The line number. It is absent for generated lines, whose message names the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u64>,
    outcome: &'static str,
    message: String,
}

impl Problem {
    fn text(&self, format: Format) -> String {
        let Problem { line, outcome, message } = self;
        match (format, line) {
            (Format::Json, _) => render::json_line(self),
            (Format::Table, None) => format!("{outcome}: {message}\n"),
            (Format::Table, Some(line)) => format!("line {line}: {outcome}: {message}\n"),
        }
    }
}

/// The summary of an import of a backup. A backup is a directory, so `imported`, `failed`,
/// `expired` and `problems` mean what they mean for the import of a data directory: the counts are
/// of values, and the problems are strings. The other counts are of keys.
#[derive(Serialize)]
struct BackupImportJson<'a> {
    imported: u64,
    failed: u64,
    expired: u64,
    problems: Vec<&'a str>,
    keys: u64,
    written: u64,
    unchanged: u64,
    skipped: u64,
    #[serde(skip_serializing_if = "is_zero")]
    incomplete: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    interrupted: bool,
    seconds: f64,
}

// serde passes a reference.
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Summary {
    /// An empty summary for writes.
    pub(super) fn of_writes() -> Self {
        Summary { written: Some(0), ..Summary::default() }
    }

    /// An empty summary for deletes of lines, or of listed keys.
    pub(super) fn of_deletes(listed: bool) -> Self {
        Summary { deleted: Some(0), listed, ..Summary::default() }
    }

    /// An empty summary for an import.
    pub(super) fn of_imports() -> Self {
        Summary { imported: Some(0), unchanged: Some(0), ..Summary::of_writes() }
    }

    /// An empty summary for an export.
    pub(super) fn of_exports() -> Self {
        Summary { exported: Some(0), listed: true, ..Summary::default() }
    }

    /// Whether this is a summary of reads, whose results are printed in the order of the lines.
    pub(super) fn prints(&self) -> bool {
        self.found.is_some() || self.exported.is_some()
    }

    /// The number of the first line that was not sent.
    pub(super) fn first_unsent(&self) -> u64 {
        self.lowest_unsent.unwrap_or(self.highest_done + 1)
    }

    /// How many lines changed a key, and the verb for that: `written` or `deleted`.
    pub(super) fn changed(&self) -> (u64, &'static str) {
        match self.deleted {
            Some(deleted) => (deleted, "deleted"),
            None => (self.written.unwrap_or(0), "written"),
        }
    }

    /// An empty summary for reads.
    pub(super) fn of_reads() -> Self {
        let zero = Some(0);
        Summary { found: zero, not_found: zero, conflicts: zero, ..Summary::default() }
    }

    pub(super) fn exit(&self) -> Exit {
        if self.interrupted {
            Exit::Interrupted
        } else if self.unknown > 0 {
            Exit::LevelNotMet
        } else if self.failed > 0 || self.incomplete > 0 {
            Exit::Error
        } else if self.conflicts.unwrap_or(0) > 0 {
            Exit::Conflict
        } else if self.not_found.unwrap_or(0) > 0 {
            Exit::NotFound
        } else {
            Exit::Ok
        }
    }

    /// The exit code of a load that has stopped without a quorum. `delete --prefix` has that of a list
    /// of keys.
    pub(super) fn exit_without_quorum(&self) -> Exit {
        if self.listed && self.deleted.is_some() { Exit::LevelNotMet } else { self.exit() }
    }

    /// Counts a key that an import has left incomplete, and returns the text to report. All such keys
    /// are named, after the problems of lines.
    pub(super) fn add_incomplete(&mut self, key: Incomplete, format: Format) -> String {
        let line = (!self.listed).then_some(key.first_line);
        let problem = Problem { line, outcome: "incomplete", message: key.message };
        let said = problem.text(format);
        self.incomplete += 1;
        self.problems.push(problem);
        said
    }

    /// The counts of writes, as a line of JSON.
    pub(super) fn writes_json(&self) -> String {
        // The only import whose lines the command generates is that of a backup.
        let Some(imported) = self.imported.filter(|_| self.listed) else {
            return render::json_line(self);
        };
        let (of_lines, of_keys) =
            self.problems.split_at(self.problems.len() - self.incomplete as usize);
        let problems = of_lines.iter().take(REPORTED_MAX).chain(of_keys);
        render::json_line(&BackupImportJson {
            imported,
            failed: self.failed_values,
            expired: self.expired_values,
            problems: problems.map(|problem| problem.message.as_str()).collect(),
            keys: self.lines,
            written: self.written.unwrap_or(0),
            unchanged: self.unchanged.unwrap_or(0),
            skipped: self.skipped,
            incomplete: self.incomplete,
            interrupted: self.interrupted,
            seconds: self.seconds,
        })
    }

    /// The counts of writes, as a sentence.
    pub(super) fn writes(&self) -> String {
        let (changed, how) = self.changed();
        let rate =
            ((changed + self.unchanged.unwrap_or(0)) as f64 / self.seconds.max(0.001)) as u64;
        let others = [
            (self.without_value, "without a value"),
            (self.unchanged.unwrap_or(0), "unchanged"),
            (self.skipped, "skipped"),
            (
                self.incomplete,
                if self.incomplete == 1 { "key incomplete" } else { "keys incomplete" },
            ),
            (self.expired, "expired"),
            (self.expired_siblings, "expired among the siblings of other lines"),
        ];
        let others = others.into_iter().filter(|(some, _)| *some > 0);
        let others: String =
            others.map(|(some, what)| format!(", {} {what}", grouped(some))).collect();
        let (one, many) = if self.listed { ("key", "keys") } else { ("line", "lines") };
        format!(
            "{}: {} {how}, {} unknown, {} failed{others}, in {:.1} s ({} per second)\n{}",
            count(self.lines, one, many),
            grouped(changed),
            grouped(self.unknown),
            grouped(self.failed),
            self.seconds,
            grouped(rate),
            self.rest(),
        )
    }

    /// The counts of reads, as a sentence.
    pub(super) fn reads(&self) -> String {
        format!(
            "{}: {} found, {} of them in conflict, {} not found, {} failed\n{}",
            count(self.lines, "line", "lines"),
            grouped(self.found.unwrap_or(0)),
            grouped(self.conflicts.unwrap_or(0)),
            grouped(self.not_found.unwrap_or(0)),
            grouped(self.failed),
            self.rest(),
        )
    }

    /// The counts of an export, as a sentence.
    pub(super) fn exports(&self) -> String {
        let exported = count(self.exported.unwrap_or(0), "key", "keys");
        let (failed, seconds) = (grouped(self.failed), self.seconds);
        let partly = self.conflicts.map(|it| format!(", {} of them in part", grouped(it)));
        let partly = partly.unwrap_or_default();
        format!("{exported} exported{partly}, {failed} failed, in {seconds:.1} s\n{}", self.rest())
    }

    fn rest(&self) -> &'static str {
        match (self.interrupted, self.listed) {
            (false, _) => "",
            (true, false) => "interrupted: the other lines were not sent\n",
            (true, true) => "interrupted: the other keys were not sent\n",
        }
    }

    /// Counts the outcome of a line, and prints the values of a read. A line that was not sent is
    /// not counted, and neither is a read after it. Returns the text of a problem to report, and the error after which no further
    /// line can succeed.
    pub(super) fn add(
        &mut self,
        line: u64,
        how: LineOutcome,
        output: &mut Output,
    ) -> (Option<String>, Option<CliError>) {
        // Lines are read side by side, so a later one may have been answered before the command stopped.
        // Printing it would leave a gap, and a continued export would repeat it.
        let follows_gap = self.prints() && self.lowest_unsent.is_some();
        if follows_gap && !matches!(how, LineOutcome::Unreachable(_)) {
            return (None, None);
        }
        self.lines += 1;
        self.highest_done = self.highest_done.max(line);
        let (outcome, message) = match how {
            LineOutcome::NotSent | LineOutcome::ReadOnly(_) => {
                self.lines -= 1;
                self.mark_unsent(line);
                return (None, None);
            }
            LineOutcome::Written => {
                match &mut self.deleted {
                    Some(deleted) => *deleted += 1,
                    None => add_one(&mut self.written),
                }
                return (None, None);
            }
            LineOutcome::Unchanged => {
                add_one(&mut self.unchanged);
                return (None, None);
            }
            LineOutcome::Skipped => {
                self.skipped += 1;
                return (None, None);
            }
            LineOutcome::Expired => {
                self.expired += 1;
                return (None, None);
            }
            LineOutcome::NoValue => {
                self.without_value += 1;
                return (None, None);
            }
            LineOutcome::Exported(exported) => match self.print_export(&exported, output) {
                Some(problem) => problem,
                None => return (None, None),
            },
            LineOutcome::Collection(None) => {
                self.failed += 1;
                ("failed", "it is a list, which `export` prints".to_owned())
            }
            LineOutcome::Collection(Some(data_type)) => {
                self.failed += 1;
                let (noun, family) = (noun(data_type), family(data_type));
                ("failed", format!("it is a {noun}, which `{family} list` and `export` print"))
            }
            LineOutcome::Read(read) => {
                let (key, got) = *read;
                if output.format == Format::Json {
                    output.print(render::versioned_get_json(&key, &got));
                }
                if got.is_missing() {
                    add_one(&mut self.not_found);
                    ("not found", key.to_string())
                } else {
                    match self.print_found(&key, &got, output) {
                        Some(problem) => problem,
                        None => return (None, None),
                    }
                }
            }
            LineOutcome::Unknown(why) => {
                self.unknown += 1;
                ("unknown", why)
            }
            LineOutcome::Failed(why) => {
                self.failed += 1;
                ("failed", why)
            }
            LineOutcome::Unreachable(error) => {
                self.failed += 1;
                self.mark_unsent(line);
                let said = self.problem(line, "failed", error.what.clone(), output.format);
                return (said, Some(error));
            }
        };
        (self.problem(line, outcome, message, output.format), None)
    }

    fn mark_unsent(&mut self, line: u64) {
        self.lowest_unsent = Some(self.lowest_unsent.map_or(line, |first| first.min(line)));
    }

    /// Records a problem, and returns its text. Returns `None` once enough have been reported.
    fn problem(
        &mut self,
        line: u64,
        outcome: &'static str,
        message: String,
        format: Format,
    ) -> Option<String> {
        let told = self.problems.len();
        // An export for Redis loses these values for good, so it names all of them.
        let names_all = self.resp.is_some();
        if told > REPORTED_MAX && !names_all {
            return None;
        }
        let last = told == REPORTED_MAX && !names_all;
        let message =
            if last { "further lines like these are only counted".to_owned() } else { message };
        let problem = Problem { line: (!self.listed).then_some(line), outcome, message };
        let said = match format {
            Format::Table if last => format!("{}\n", problem.message),
            Format::Table | Format::Json => problem.text(format),
        };
        self.problems.extend((told <= REPORTED_MAX).then_some(problem));
        Some(said)
    }
}

pub(super) fn add_one(counter: &mut Option<u64>) {
    *counter = Some(counter.unwrap_or(0) + 1);
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use ringdove_client::GetResponse;
    use ringdove_protocol::key::Key;

    use super::*;
    use crate::cli::paint::Paint;

    #[test]
    fn no_read_is_printed_after_a_line_that_was_not_sent() {
        let (mut printed, pipe) = std::io::pipe().expect("a pipe");
        let mut output = Output::single(Box::new(pipe), Paint::Plain);
        output.format = Format::Json;
        let read = |name: &str| {
            let key = Key::new("default", name.as_bytes()).expect("a key");
            let got = GetResponse {
                values: Vec::new(),
                omitted: 0,
                context: Default::default(),
                answered: 1,
                needed: 1,
                source: ringdove_protocol::wire::Source::Owners,
            };
            LineOutcome::Read(Box::new((key, got)))
        };
        let mut summary = Summary::of_reads();
        for (line, outcome) in (1..).zip([read("before"), LineOutcome::NotSent, read("behind")]) {
            summary.add(line, outcome, &mut output);
        }
        output.flush();
        drop(output);
        let mut text = String::new();
        printed.read_to_string(&mut text).expect("text");
        assert!(text.contains("before") && !text.contains("behind"), "{text}");
        assert_eq!((summary.lines, summary.first_unsent()), (1, 2));
    }
}
