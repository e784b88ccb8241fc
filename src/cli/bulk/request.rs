//! The workers of a bulk command: they send the requests of each line, retry where that may help,
//! and report the outcome.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender};
use ringdove_client::{GetResponse, RequestError};
use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Consistency, FailureReason, HistoryError, Level, Request, Response};

use super::backpressure::Permit;
use super::exported::Exported;
use super::key_locks::KeyGuard;
use super::multiline::MultilineKeys;
use super::read_only::{ReadOnly, Refusals};
use super::shortfalls::Shortfalls;
use super::ttls::{Counter, Ttls};
use crate::cli::args::Existing;
use crate::cli::args::expiry::{self, Expiry};
use crate::cli::connection::Client;
use crate::cli::error::CliError;
use crate::cli::input::{Entry, RecordError};
use crate::cli::requests::past::{history_error, past_error};
use crate::cli::requests::reads::read_omitted;
use crate::cli::requests::retries::{ATTEMPTS, backoff, lacks_quorum};
use crate::cli::typed::import::KeyOrigin;

/// The longest pause before a line that a full disk refused is sent again.
const BACKOFF_MAX: Duration = Duration::from_millis(800);

/// A line as it was read.
pub(super) struct Line {
    /// The line's number in the file, from 1.
    pub number: u64,
    /// The line's position among the lines that go to workers, from 0 and without gaps.
    pub position: u64,
    pub entry: Result<Entry, RecordError>,
    /// The lock on the key, held until the line has its answer. Reads take no lock.
    pub key_guard: Option<KeyGuard>,
    /// The line's part of the in-flight budget, held until the line is reported.
    pub permit: Permit,
}

/// What the workers report.
pub(super) enum WorkerEvent {
    /// The note about the first refusal by a read-only node.
    ReadOnly(String),
    /// The problem of a line that has stopped a load, because its key has no quorum.
    NoQuorum(String),
    Ended(LineResult),
}

/// The outcome of a line.
pub(super) struct LineResult {
    pub number: u64,
    pub position: u64,
    pub outcome: LineOutcome,
    pub permit: Permit,
}

pub(super) enum LineOutcome {
    Written,
    /// The key has all values of the line already.
    Unchanged,
    /// The key has other values, or the line is a lease, so the key was left alone.
    Skipped,
    /// The line names a key without a value.
    NoValue,
    /// All values of the line had expired.
    Expired,
    Read(Box<(Key, GetResponse)>),
    Exported(Box<Exported>),
    /// A plain read found a collection of this type, or without a type a list.
    Collection(Option<DataType>),
    /// The value may have been written.
    Unknown(String),
    /// The line was not written or read.
    Failed(String),
    /// No endpoint could be reached, or an export has lost its quorum or its history.
    Unreachable(CliError),
    /// The node refused the line for so long that the load stops.
    ReadOnly(ReadOnly),
    /// The load stopped before the line was sent.
    NotSent,
}

/// A worker, which handles one line at a time. All workers are clones of one.
#[derive(Clone)]
pub(super) struct Worker {
    pub client: Client,
    /// The bucket from the command line, if any.
    pub bucket: Option<String>,
    /// The lines as the reader sends them.
    pub input: Receiver<Line>,
    pub stop: Arc<AtomicBool>,
    pub request: BulkAction,
    pub refusals: Refusals,
    /// Whether problems name the key, because line numbers mean nothing to the user.
    pub named: bool,
    pub ttls: Arc<Ttls>,
    pub values: Arc<ImportCounts>,
    pub shortfalls: Arc<Shortfalls>,
    pub multiline: Arc<MultilineKeys>,
}

/// The outcomes of an import, counted by values and not by lines.
#[derive(Debug, Default)]
pub(super) struct ImportCounts {
    /// Values that are in the cluster.
    pub imported: Counter,
    /// Values that are not in the cluster because of an error, or may not be.
    pub failed: Counter,
    /// Values that were left out because they had expired.
    pub expired: Counter,
    /// Values that were left out because they are leases. `put --lines` counts these, too.
    pub leases: Counter,
}

/// How all lines are imported.
#[derive(Debug, Clone, Copy)]
pub(super) struct ImportOptions {
    pub chosen: Consistency,
    pub existing: Existing,
}

/// How one line is imported.
#[derive(Debug, Clone, Copy)]
pub(super) struct ImportTerms<'a> {
    pub chosen: Consistency,
    pub origin: &'a KeyOrigin,
    /// Whether the line is written although its key has another type, because that type is from
    /// the same export.
    pub beside: bool,
}

/// What a bulk command does with each line.
#[derive(Debug, Clone, Copy)]
pub(super) enum BulkAction {
    Put {
        chosen: Consistency,
        blind: bool,
        ttl: Option<Duration>,
    },
    Get {
        chosen: Consistency,
    },
    /// With `had_quorum` it stops at a key that has lost its quorum, and can be continued there.
    Export {
        chosen: Consistency,
        had_quorum: bool,
    },
    /// The same as of a time, in milliseconds since 1970.
    Snapshot {
        at: u64,
        level: Level,
        is_final: bool,
    },
    Delete {
        chosen: Consistency,
    },
    Import(ImportOptions),
}

impl BulkAction {
    /// Whether the lines change their keys.
    pub(super) fn writes(self) -> bool {
        matches!(self, BulkAction::Put { .. } | BulkAction::Delete { .. } | BulkAction::Import(_))
    }
}

impl Worker {
    /// Handles one line after another, until there are no more or the command stops.
    pub(super) async fn run(self, lines: Receiver<Line>, done: Sender<WorkerEvent>) {
        while let Ok(Line { number, position, entry, key_guard, mut permit }) = lines.recv().await {
            let outcome = match entry {
                _ if self.is_stopped() => LineOutcome::NotSent,
                Ok(entry) => self.line(number, entry, &done).await,
                Err(invalid) => LineOutcome::Failed(invalid.what()),
            };
            drop(key_guard);
            match &outcome {
                LineOutcome::Unreachable(_) | LineOutcome::ReadOnly(_) => self.stop_all(),
                LineOutcome::Read(read) => {
                    permit.grow(read.1.values.iter().map(|(_, value)| value.bytes.len()).sum());
                }
                LineOutcome::Exported(exported) => permit.grow(exported.bytes()),
                _ => {}
            }
            if done
                .send(WorkerEvent::Ended(LineResult { number, position, outcome, permit }))
                .await
                .is_err()
            {
                return;
            }
        }
    }

    /// The bucket that the command or else the line names.
    pub(super) fn bucket_of<'a>(&'a self, entry: &'a Entry) -> Option<&'a str> {
        self.bucket.as_deref().or(entry.bucket.as_deref())
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Ends the command after the lines in flight.
    fn stop_all(&self) {
        self.stop.store(true, Ordering::Relaxed);
        // The reader may be blocked on its input, and so never close the channel. Lines that are
        // already queued are still received, and reported as not sent.
        self.input.close();
    }

    async fn line(&self, number: u64, mut entry: Entry, done: &Sender<WorkerEvent>) -> LineOutcome {
        let bucket = self.bucket_of(&entry);
        let key =
            match Key::new(bucket.unwrap_or(ringdove_protocol::key::DEFAULT_BUCKET), &entry.key) {
                Ok(key) => key,
                Err(why) => return LineOutcome::Failed(why.to_string()),
            };
        if matches!(self.request, BulkAction::Import(_) | BulkAction::Put { .. }) {
            let leases = entry.remove_leases();
            self.values.leases.add(leases);
            if leases > 0 && entry.values.is_empty() {
                return LineOutcome::Skipped;
            }
        }
        let outcome = match self.request {
            BulkAction::Get { chosen } => self.read(&key, chosen, done).await,
            BulkAction::Export { chosen, .. } => self.export(&key, chosen, &entry, done).await,
            BulkAction::Snapshot { at, level, is_final } => {
                self.snapshot(&key, at, level, is_final, done).await
            }
            BulkAction::Delete { chosen } => {
                let delete = self.client.delete(&key).consistency(chosen);
                self.send(&key, Request::Put(delete.into_write()), done).await
            }
            BulkAction::Import(options) => self.import(&key, (number, entry), options, done).await,
            BulkAction::Put { chosen, blind, ttl } => {
                self.put(&key, entry, chosen, blind, ttl, done).await
            }
        };
        match outcome {
            LineOutcome::Failed(why) if self.named => LineOutcome::Failed(format!("{key}: {why}")),
            LineOutcome::Unknown(why) if self.named => {
                LineOutcome::Unknown(format!("{key}: {why}"))
            }
            outcome => outcome,
        }
    }

    /// Reads all plain values of a key, with several requests if they do not fit into one answer.
    pub(super) async fn read(
        &self,
        key: &Key,
        chosen: Consistency,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        let first =
            self.send(key, self.client.get(key).consistency(chosen).into_request(), done).await;
        match first {
            LineOutcome::Read(read) if read.1.omitted > 0 => {
                self.complete(key, chosen, &read.1, done).await
            }
            other => other,
        }
    }

    /// Adds the values that did not fit into the answer `first`.
    pub(super) async fn complete(
        &self,
        key: &Key,
        chosen: Consistency,
        first: &GetResponse,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        let attempt = |_| async {
            let mut got = first.clone();
            read_omitted(&self.client, key, chosen, &mut got).await.map(|_| got)
        };
        match self.retried(key, done, attempt).await {
            Ok(got) => LineOutcome::Read(Box::new((key.clone(), got))),
            Err(failed) => failed,
        }
    }

    pub(super) async fn send(
        &self,
        key: &Key,
        request: Request,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        self.send_expiring(key, request, None, done).await
    }

    /// Sends a request whose value may expire. A retry has only the TTL that is left by then.
    pub(super) async fn send_expiring(
        &self,
        key: &Key,
        request: Request,
        expiry: Option<Expiry>,
        done: &Sender<WorkerEvent>,
    ) -> LineOutcome {
        let request = &request;
        // When the first attempt was sent that may have taken effect. The replicas need not remember
        // those that were refused.
        let in_doubt_since = &OnceLock::<Instant>::new();
        let attempt = |attempt: u32| async move {
            let began = Instant::now();
            // Every attempt has the same operation ID, so a retried write never shows twice.
            let request = match request {
                Request::Put(write) => {
                    let Some(mut write) = expiry::attempt(write, expiry) else { return Ok(None) };
                    write.put.again = attempt > 1;
                    write.age_ms = in_doubt_since.get().map(|it| it.elapsed().as_millis() as u64);
                    Request::Put(write)
                }
                Request::Get(_)
                | Request::Question(_)
                | Request::Cluster(_)
                | Request::Operation(_) => request.clone(),
            };
            let answer = self.client.execute(request).await;
            if answer.as_ref().is_err_and(RequestError::may_have_applied) {
                in_doubt_since.get_or_init(|| began);
            }
            match answer {
                Err(RequestError::Refused(FailureReason::WrongType { data_type, .. })) => {
                    Ok(Some(Err(Some(data_type))))
                }
                Err(RequestError::Refused(FailureReason::IsList)) => Ok(Some(Err(None))),
                answer => answer.map(|response| Some(Ok(response))),
            }
        };
        let response = match self.retried(key, done, attempt).await {
            Ok(Some(Ok(response))) => response,
            Ok(Some(Err(data_type))) => return LineOutcome::Collection(data_type),
            Ok(None) => return LineOutcome::Expired,
            Err(failed) => return failed,
        };
        self.shortfalls.add(response.spec().is_short);
        match response {
            Response::PutReply(_) => LineOutcome::Written,
            Response::GetReply(reply) => {
                LineOutcome::Read(Box::new((key.clone(), GetResponse::from(reply))))
            }
            other => LineOutcome::Failed(format!("the node answered with {}", other.kind())),
        }
    }

    /// Makes attempts, numbered from 1, until one succeeds or no retry can help.
    pub(super) async fn retried<T, F: Future<Output = Result<T, RequestError>>>(
        &self,
        key: &Key,
        done: &Sender<WorkerEvent>,
        make: impl Fn(u32) -> F,
    ) -> Result<T, LineOutcome> {
        let mut attempt = 0;
        let mut refused: Option<Instant> = None;
        let mut unknown = None;
        loop {
            attempt += 1;
            let answer = make(attempt).await;
            if let Some(error) = answer.as_ref().err().filter(|it| it.may_have_applied()) {
                unknown = Some(error.problem());
            }
            if let Some(why) = answer.as_ref().err().and_then(ReadOnly::of) {
                if let Some(said) = self.refusals.first(why) {
                    // Sending fails only if the command has ended.
                    let _ = done.send(WorkerEvent::ReadOnly(said)).await;
                }
                let since = *refused.get_or_insert_with(Instant::now);
                if self.is_stopped() {
                    return Err(LineOutcome::NotSent);
                }
                if !self.refusals.should_retry(why, since) {
                    return Err(LineOutcome::ReadOnly(why));
                }
                rt::sleep(backoff(attempt).min(BACKOFF_MAX)).await;
                continue;
            }
            match answer {
                Ok(answer) => return Ok(answer),
                Err(error) if error.retryable() && attempt < ATTEMPTS && !self.is_stopped() => {
                    rt::sleep(backoff(attempt)).await;
                }
                Err(error @ RequestError::Unreachable { .. }) => {
                    return Err(LineOutcome::Unreachable(error.into()));
                }
                Err(error)
                    if error.retryable()
                        && matches!(
                            self.request,
                            BulkAction::Export { had_quorum: true, .. }
                                | BulkAction::Snapshot { .. }
                        ) =>
                {
                    return Err(LineOutcome::Unreachable(error.into()));
                }
                // The time has left the period, or the history is gone, for all further keys too.
                Err(error)
                    if history_error(&error).is_some_and(|it| it != HistoryError::TooLarge) =>
                {
                    return Err(LineOutcome::Unreachable(past_error(key.bucket(), error)));
                }
                Err(error) => {
                    // Each further line would take as long to fail.
                    if self.request.writes() && lacks_quorum(&error) && !self.is_stopped() {
                        self.stop_all();
                        // Sending fails only if the command has ended.
                        let _ = done.send(WorkerEvent::NoQuorum(error.problem())).await;
                    }
                    // The refusal of a retry says nothing about the attempts before it.
                    if let Some(why) = unknown {
                        return Err(LineOutcome::Unknown(why));
                    }
                    self.shortfalls.failed(key, &error);
                    return Err(LineOutcome::Failed(error.problem()));
                }
            }
        }
    }
}
