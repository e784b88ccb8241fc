//! What both kinds of watch share: when they end, and how they report failures that they outlast.
//!
//! Invariant: a watch whose time ends while it is known not to be served does not exit with 0 or 9,
//! because a script would take that for "nothing has changed".

use std::time::{Duration, Instant};

use ringdove_client::RequestError;
use ringdove_io::rt;

use crate::cli::args::{Common, WatchArgs};
use crate::cli::connection::{Client, connect_within};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::words::count;

/// The pause after a reported failure. With a short `--timeout` the client would make none.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// Whether nodes serve a watch.
#[derive(Debug)]
enum Service {
    NoAnswerYet,
    Served,
    Failing(RequestError),
}

/// How far a watch has come.
#[derive(Debug)]
pub(super) struct Progress {
    /// The number of events after which it ends.
    wanted: Option<u64>,
    printed: u64,
    began: Instant,
    duration: Option<Duration>,
    service: Service,
}

impl Progress {
    pub(super) fn new(args: &WatchArgs) -> Self {
        let (wanted, duration) = (args.count, args.duration);
        let (began, service) = (Instant::now(), Service::NoAnswerYet);
        Progress { wanted, printed: 0, began, duration, service }
    }

    /// Connects, and waits for the cluster for as long as the watch may run.
    pub(super) async fn connect(
        &self,
        common: &Common,
        output: &mut Output,
    ) -> Result<Client, CliError> {
        let limit = self.time_left().unwrap_or(Duration::MAX);
        let client = connect_within(common, limit, output).await?;
        client.follow_members().await;
        Ok(client)
    }

    /// Counts events that were printed.
    pub(super) fn add(&mut self, events: usize) {
        self.printed += events as u64;
    }

    /// The number of events that are still wanted, if it is limited.
    pub(super) fn left(&self) -> Option<u64> {
        self.wanted.map(|wanted| wanted.saturating_sub(self.printed))
    }

    fn time_left(&self) -> Option<Duration> {
        self.duration.map(|duration| duration.saturating_sub(self.began.elapsed()))
    }

    /// Whether the watch has all its events, has used its time, or has no reader any more.
    pub(super) fn is_over(&self, output: &Output) -> bool {
        self.left() == Some(0) || self.time_left() == Some(Duration::ZERO) || output.is_closed()
    }

    /// Waits for the next item of a stream. It is `None` if the time has ended, and after a failure
    /// that may pass.
    pub(super) async fn next<T>(
        &mut self,
        item: impl Future<Output = Option<Result<T, RequestError>>>,
        output: &mut Output,
    ) -> Result<Option<T>, RequestError> {
        let item = match self.time_left() {
            Some(left) => rt::timeout(left, item).await,
            None => Ok(item.await),
        };
        let Ok(item) = item else { return Ok(None) };
        let was_failing = matches!(self.service, Service::Failing(_));
        match item.expect("a stream ends only after an error that is not retryable") {
            Ok(item) => {
                if was_failing {
                    output.note("the watch is served again");
                }
                self.service = Service::Served;
                Ok(Some(item))
            }
            Err(error) if error.retryable() => {
                if !was_failing {
                    output.note(&format!("{}; the watch keeps trying", error.problem()));
                }
                self.service = Service::Failing(error);
                rt::sleep(FAILURE_PAUSE).await;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The outcome of a watch that is over.
    pub(super) fn end(self, output: &Output) -> Result<Exit, CliError> {
        if self.left() == Some(0) || output.is_closed() {
            return Ok(Exit::Ok);
        }
        let mut failure = match (self.service, self.wanted) {
            (Service::Served, None) => return Ok(Exit::Ok),
            (Service::Served, Some(wanted)) => {
                let wanted = count(wanted, "event", "events");
                return Err(CliError::new(
                    Exit::ConditionNotMet,
                    format!("the time has ended after {} of {wanted}", self.printed),
                    "nothing was changed",
                    "watch again, or use a longer --for",
                ));
            }
            (Service::Failing(error), _) => error.into(),
            (Service::NoAnswerYet, _) => CliError::new(
                Exit::Unreachable,
                "no node has served the watch",
                "",
                "a node that is cut off from the replicas serves none: check that with \
                 `ringdove status`; if the cluster is healthy, use a longer --for",
            ),
        };
        failure.state = "there may be changes that were not printed".to_owned();
        Err(failure)
    }
}
