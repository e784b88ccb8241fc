//! The statistics of a benchmark: latency histograms, and counts of outcomes.
//!
//! Invariant: every measured request ends up in exactly one of the two histograms, `unknown` and
//! `failed`.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ringdove_client::RequestError;
use ringdove_protocol::wire::FailureCode;

use super::clients::Completion;
use super::requests::Request;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;

/// A request that is sent more than this after its due time counts as late: the client held it up,
/// or no connection could take it.
const SEND_DELAY_MAX: Duration = Duration::from_millis(1);

/// The results so far.
pub(super) struct Stats {
    /// The latencies of successful reads in microseconds, measured from their due times.
    pub reads: Histogram<u64>,
    /// The latencies of successful writes in microseconds, measured from their due times.
    pub writes: Histogram<u64>,
    pub due: u64,
    pub sent_late: u64,
    /// Requests that timed out before they could be sent.
    pub unsent: u64,
    pub not_found: u64,
    pub conflicts: u64,
    pub unknown: u64,
    pub overloaded: u64,
    /// All requests that had no effect, including `unsent` and `overloaded`.
    pub failed: u64,
    /// The error of the first failed request.
    pub error: Option<CliError>,
    /// When the last answer came.
    pub last: Option<Instant>,
    /// The time that a request may take.
    timeout: Duration,
}

impl Stats {
    pub(super) fn new(timeout: Duration) -> Self {
        // Three significant digits; the histogram grows as needed.
        let empty = || Histogram::new(3).expect("three digits are within its limits");
        Stats {
            reads: empty(),
            writes: empty(),
            due: 0,
            sent_late: 0,
            unsent: 0,
            not_found: 0,
            conflicts: 0,
            unknown: 0,
            overloaded: 0,
            failed: 0,
            error: None,
            last: None,
            timeout,
        }
    }

    /// Counts a request that has become due.
    pub(super) fn due(&mut self, request: &Request) {
        self.due += u64::from(request.counts);
    }

    /// Counts a request that timed out before a node could take it.
    pub(super) fn unsent(&mut self, request: &Request) {
        if request.counts {
            self.unsent += 1;
            self.fail(CliError::new(
                Exit::Unreachable,
                format!("no node could take a request within {:?}", self.timeout),
                "the request was not sent",
                "run `ringdove status` to see which nodes are up",
            ));
        }
    }

    /// Counts a request that has ended.
    pub(super) fn end(&mut self, ended: Completion) {
        let Completion { request, sent, at, outcome, .. } = ended;
        if matches!(outcome, Err(RequestError::Unreachable { .. })) {
            return self.unsent(&request);
        }
        if !request.counts {
            return;
        }
        self.sent_late += u64::from(sent > request.due + SEND_DELAY_MAX);
        match outcome {
            Ok(values) => {
                self.not_found += u64::from(request.reads && values == 0);
                self.conflicts += u64::from(values > 1);
                let waited = at.saturating_duration_since(request.due).as_micros();
                let waited = u64::try_from(waited).unwrap_or(u64::MAX).max(1);
                let latencies = if request.reads { &mut self.reads } else { &mut self.writes };
                latencies.record(waited).expect("a histogram that grows takes any wait");
                self.last = self.last.max(Some(at));
            }
            Err(error) if error.may_have_applied() => {
                self.unknown += 1;
                self.error.get_or_insert_with(|| error.into());
            }
            Err(error) => {
                if let RequestError::Refused(reason) = &error {
                    self.overloaded += u64::from(reason.code() == FailureCode::Overloaded);
                }
                self.fail(error);
            }
        }
    }

    fn fail(&mut self, error: impl Into<CliError>) {
        self.failed += 1;
        self.error.get_or_insert_with(|| error.into());
    }
}
