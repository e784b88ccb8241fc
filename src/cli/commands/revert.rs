//! `revert`: gives one key, or the keys of a bucket, the contents that they had at an earlier time.
//!
//! It lists the keys that have versions, asks the nodes what a revert would do to each, and after the
//! user's confirmation reverts those that differ.
//!
//! Invariant: all requests have the same two times, which a repetition must have too. Not here: what
//! is written (`shard`).

use ringdove_client::RequestError;
use ringdove_protocol::key::Key;
use ringdove_protocol::shell;
use ringdove_protocol::wire::{HistoryCommand, KeyBounds, RevertOutcome, Reverted};
use serde::Serialize;

use crate::cli::args::expiry::now_ms;
use crate::cli::args::{Common, Format, RevertArgs};
use crate::cli::connection::{Client, connect, named_key};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::output::confirm::confirm;
use crate::cli::render::{json_line, key_command, revert_writer};
use crate::cli::requests::each_key::{
    KeyFile, KeyOutcome, Pass, PassEnd, is_about_one_key, note_empty_prefix,
};
use crate::cli::requests::key_pages::{KeyPages, KeyRange};
use crate::cli::requests::past::{check_readable, past_error};
use crate::cli::requests::retries::{ATTEMPTS, retried, retryable_if_idempotent};
use crate::cli::words::{count, grouped, time};

/// How many of the changes are shown before the question.
const PREVIEWED_MAX: u64 = 20;

/// The keys of a pass by their outcome.
#[derive(Debug, Default, Serialize)]
struct Tally {
    restored: u64,
    deleted: u64,
    unchanged: u64,
    changed_later: u64,
    leases: u64,
    purged: u64,
    failed: u64,
    /// Keys of which something does not come back, because it has expired since. They also have an outcome.
    expired: u64,
    dry_run: bool,
    interrupted: bool,
}

impl Tally {
    /// Counts an outcome, and describes it unless there is nothing to say.
    fn add(&mut self, result: Result<Reverted, RequestError>) -> Option<KeyOutcome> {
        let said = |outcome, reason: Option<&str>| {
            Some(KeyOutcome { outcome, reason: reason.map(str::to_owned) })
        };
        let Reverted { outcome, has_expired, .. } = match result {
            Ok(reverted) => reverted,
            Err(error) => {
                self.failed += 1;
                return said("failed", Some(&error.problem()));
            }
        };
        self.expired += u64::from(has_expired);
        let expired = has_expired.then_some("what it had with a TTL has expired since");
        let (counter, said) = match outcome {
            RevertOutcome::Restored => (&mut self.restored, said("restore", expired)),
            RevertOutcome::Deleted => (&mut self.deleted, said("delete", expired)),
            RevertOutcome::ChangedLater => {
                (&mut self.changed_later, said("leave", Some("it has changed later")))
            }
            RevertOutcome::Lease => (&mut self.leases, said("leave", Some("it is or was a lease"))),
            RevertOutcome::Purged => {
                (&mut self.purged, said("leave", Some("its history was purged")))
            }
            _ => (&mut self.unchanged, expired.and_then(|_| said("leave", expired))),
        };
        *counter += 1;
        said
    }

    fn sentence(&self) -> String {
        let others = [
            (self.changed_later, "left because they changed later"),
            (self.leases, "left because they are leases"),
            (self.purged, "left because they were purged"),
            (self.expired, "with contents that have expired"),
            (self.failed, "failed"),
        ];
        let others = others.iter().filter(|(keys, _)| *keys > 0);
        let others =
            String::from_iter(others.map(|(keys, what)| format!(", {} {what}", grouped(*keys))));
        let verb = if self.dry_run { "would be " } else { "" };
        let (deleted, unchanged) = (grouped(self.deleted), grouped(self.unchanged));
        format!(
            "{} {verb}restored, {deleted} deleted, {unchanged} unchanged{others}\n",
            count(self.restored, "key", "keys")
        )
    }
}

/// A revert whose times are fixed.
struct Revert<'a> {
    client: Client,
    args: &'a RevertArgs,
    /// The only key, if the command names one.
    key: Option<Key>,
    until: u64,
}

/// Reverts the keys of a bucket.
pub(crate) async fn revert(
    common: &Common,
    args: &RevertArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let bucket = args.bucket.name();
    let began = now_ms();
    if args.until.is_some_and(|until| until < args.to) {
        return Err(CliError::usage("--until is before --to", "give --to the earlier time"));
    }
    let key =
        args.key.as_ref().map(|it| named_key(&args.bucket, args.encoding, it.as_encoded_bytes()));
    let key = key.transpose()?;
    note_empty_prefix(args.prefix.as_deref(), bucket, output);
    let client = connect(common).await?;
    let until = match args.until {
        Some(until) => until,
        // A write from now on may be stamped by any member, and must count as later.
        None => client.earliest_clock().await?.min(began).max(args.to),
    };
    // Every key that has changed until then must have its version when the list begins.
    for time_ms in [args.to, until] {
        check_readable(&client, bucket, time_ms).await?;
    }
    let revert = Revert { client, args, key, until };
    let keys = revert.keys(output).await?;
    let tally = match args.yes {
        true => revert.write(keys, Tally::default(), output).await?,
        false => revert.preview_and_write(keys, output).await?,
    };
    output.print(match output.format {
        Format::Json => json_line(&tally),
        Format::Table => tally.sentence(),
    });
    if !args.dry_run && (tally.interrupted || tally.failed > 0) {
        output
            .note(&format!("to finish this revert: {}", output.advice.complete(&revert.command())));
    }
    Ok(match tally {
        Tally { interrupted: true, .. } => Exit::Interrupted,
        Tally { failed: 1.., .. } => Exit::Error,
        Tally { changed_later: 1.., .. } => Exit::Conflict,
        Tally { .. } => Exit::Ok,
    })
}

impl Revert<'_> {
    /// The keys that may have to be reverted.
    async fn keys(&self, output: &Output) -> Result<KeyFile, CliError> {
        if let Some(key) = &self.key {
            let mut keys = KeyFile::new()?;
            return keys.push(key).map(|()| keys);
        }
        let prefix = self.args.prefix.as_ref().map(|it| it.as_encoded_bytes().to_vec());
        let range = KeyRange {
            bucket: Some(self.args.bucket.name().to_owned()),
            prefix: prefix.unwrap_or_default(),
            bounds: KeyBounds::default().with_history(true),
        };
        KeyFile::listed(KeyPages::new(&self.client, range, String::new())?, |_| true, output).await
    }

    /// The command with both times, so that it spares the writes that were made since this one began.
    fn command(&self) -> String {
        let times = format!("--to {} --until {}", time(self.args.to), time(self.until));
        if let Some(key) = &self.key {
            return key_command("revert", key, &times);
        }
        let mut revert = shell::Command::new("revert")
            .quoted_flags(&times)
            .option("-b", self.args.bucket.name());
        if let Some(prefix) = &self.args.prefix {
            revert = revert.option("--prefix", prefix.as_encoded_bytes());
        }
        revert.to_string()
    }

    fn request(
        &self,
        key: Key,
        dry_run: bool,
    ) -> impl Future<Output = Result<Reverted, RequestError>> + use<> {
        let client = self.client.clone();
        let writer = revert_writer(self.args.to);
        let command = HistoryCommand::Revert { to: self.args.to, until: self.until, dry_run };
        async move {
            let history = client.history(&key);
            retried(ATTEMPTS, retryable_if_idempotent, || {
                history.revert_as(writer.clone(), command.clone())
            })
            .await
        }
    }

    /// Ends the command if an error would be that of every further key.
    fn check(
        &self,
        result: &Result<Reverted, RequestError>,
        has_written: bool,
    ) -> Result<(), CliError> {
        let Err(error) = result else { return Ok(()) };
        if is_about_one_key(error) {
            return Ok(());
        }
        let mut failure = past_error(self.args.bucket.name(), error.clone());
        if has_written {
            "some keys may be reverted, and the others are as they were"
                .clone_into(&mut failure.state);
            failure.next = format!("{}; to finish this revert:\n{}", failure.next, self.command());
        }
        Err(failure)
    }

    async fn preview_and_write(
        &self,
        keys: KeyFile,
        output: &mut Output,
    ) -> Result<Tally, CliError> {
        let format = output.format;
        let mut tally = Tally { dry_run: true, ..Tally::default() };
        let mut differing = KeyFile::new()?;
        let report = |key: &Key, result: Result<Reverted, RequestError>| {
            self.check(&result, false)?;
            let differs = result.as_ref().is_ok_and(|it| {
                matches!(it.outcome, RevertOutcome::Restored | RevertOutcome::Deleted)
            });
            if differs {
                differing.push(key)?;
            }
            let is_shown = self.args.dry_run || !differs || differing.count <= PREVIEWED_MAX;
            Ok(tally.add(result).filter(|_| is_shown).map(|it| it.line(key, format)))
        };
        let pass = Pass { in_flight: self.args.pace.in_flight, writes: false };
        keys.for_each(pass, output, |key| self.request(key, true), report).await?;
        if self.args.dry_run || differing.count == 0 {
            return Ok(Tally { dry_run: self.args.dry_run, ..tally });
        }
        if differing.count > PREVIEWED_MAX {
            output.note(&format!(
                "{} more would change; --dry-run lists them",
                grouped(differing.count - PREVIEWED_MAX)
            ));
        }
        let deed = format!(
            "restore {} and delete {} in bucket {}, as of {}",
            count(tally.restored, "key", "keys"),
            grouped(tally.deleted),
            self.args.bucket.name(),
            time(self.args.to)
        );
        confirm(&deed, "nothing was changed", output)?;
        self.write(differing, Tally { restored: 0, deleted: 0, dry_run: false, ..tally }, output)
            .await
    }

    async fn write(
        &self,
        keys: KeyFile,
        mut tally: Tally,
        output: &mut Output,
    ) -> Result<Tally, CliError> {
        let format = output.format;
        // After a preview, that has counted and named them.
        let expired = (!self.args.yes).then_some(tally.expired);
        let report = |key: &Key, result| {
            self.check(&result, true)?;
            let is_notable = |it: &KeyOutcome| {
                matches!(it.outcome, "leave" | "failed") || it.reason.is_some() && expired.is_none()
            };
            Ok(tally.add(result).filter(is_notable).map(|it| it.line(key, format)))
        };
        let pass = Pass { in_flight: self.args.pace.in_flight, writes: true };
        let end = keys.for_each(pass, output, |key| self.request(key, false), report).await?;
        Ok(Tally {
            interrupted: end == PassEnd::Interrupted,
            expired: expired.unwrap_or(tally.expired),
            ..tally
        })
    }
}
