//! Counts the requests of one measurement, after a warm-up.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::Fallible;
use crate::options::{Conditional, RedisCommand};
use crate::process::{Process, total_time};

/// What the requests of a measurement do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// The store's own put.
    Put,
    /// The store's own get.
    Get,
    Command(RedisCommand),
    Conditional(Conditional),
}

/// The requests of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cell {
    pub workload: Workload,
    pub nodes: u8,
    pub bytes: u32,
    pub connections: u16,
    pub pipe: u16,
}

impl Cell {
    /// The name of the operation.
    pub fn name(&self) -> &'static str {
        match self.workload {
            Workload::Put => "put",
            Workload::Get => "get",
            Workload::Command(command) => command.name(),
            Workload::Conditional(conditional) => conditional.name(),
        }
    }

    pub fn writes(&self) -> bool {
        match self.workload {
            Workload::Put | Workload::Conditional(_) => true,
            Workload::Get => false,
            Workload::Command(command) => command.writer() == command,
        }
    }

    pub fn command(&self) -> Option<RedisCommand> {
        match self.workload {
            Workload::Command(command) => Some(command),
            Workload::Put | Workload::Get | Workload::Conditional(_) => None,
        }
    }
}

/// How the connections fared that competed for one key.
#[derive(Debug, Clone, Copy)]
pub struct Contention {
    /// The fewest and the most successes of a connection.
    pub fewest: u64,
    pub most: u64,
    /// The writes of all connections, including those whose condition did not hold.
    pub attempts: u64,
}

/// The result of one measurement.
#[derive(Debug, Clone)]
pub struct Run {
    pub operations: u64,
    pub seconds: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    /// The CPU time of all the store's processes per operation, in microseconds.
    pub server_us: f64,
    pub contention: Option<Contention>,
}

impl Run {
    pub fn rate(&self) -> f64 {
        self.operations as f64 / self.seconds
    }
}

/// The data of all stores.
pub struct Data {
    pub keys: u32,
    /// The value of every key: random bytes, because some stores compress.
    pub value: Vec<u8>,
}

impl Data {
    pub fn new(keys: u32, bytes: u32) -> Self {
        Data { keys, value: (0..bytes).map(|_| rand::random()).collect() }
    }
}

/// A measurement in progress.
pub struct Window {
    /// The process IDs of the store.
    servers: Vec<u32>,
    opens: Instant,
    length: Duration,
    opened: Option<(Instant, Duration)>,
    closed: Option<(Instant, Duration)>,
    operations: u64,
    /// The latencies, in nanoseconds.
    latency: Histogram<u64>,
}

impl Window {
    pub fn new(servers: &[Process], seconds: f64) -> Fallible<Self> {
        let length = Duration::from_secs_f64(seconds);
        Ok(Window {
            servers: servers.iter().map(Process::id).collect(),
            opens: Instant::now() + length.min(Duration::from_secs(1)) * 3 / 10,
            length,
            opened: None,
            closed: None,
            operations: 0,
            latency: Histogram::new(3)?,
        })
    }

    /// Counts requests that were answered together.
    pub fn count(&mut self, requests: u64, sent_at: Instant) -> Fallible<()> {
        let now = Instant::now();
        match (self.opened, self.closed) {
            (None, _) if now >= self.opens => self.opened = Some((now, total_time(&self.servers)?)),
            (Some((opened, _)), None) => {
                self.operations += requests;
                let waited = now.duration_since(sent_at).as_nanos() as u64;
                self.latency.record_n(waited.max(1), requests)?;
                if now >= opened + self.length {
                    self.closed = Some((now, total_time(&self.servers)?));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether the warm-up is over, and requests are still counted.
    pub fn is_open(&self) -> bool {
        self.opened.is_some() && self.closed.is_none()
    }

    /// Whether enough was counted, so that no more requests are needed.
    pub fn is_closed(&self) -> bool {
        self.closed.is_some()
    }

    pub fn finish(self) -> Fallible<Run> {
        let (Some(opened), Some(closed)) = (self.opened, self.closed) else {
            return Err("the measurement was cut short".into());
        };
        let us = |quantile| self.latency.value_at_quantile(quantile) as f64 / 1e3;
        let server = closed.1.saturating_sub(opened.1);
        Ok(Run {
            operations: self.operations,
            seconds: closed.0.duration_since(opened.0).as_secs_f64(),
            p50_us: us(0.5),
            p99_us: us(0.99),
            server_us: server.as_secs_f64() * 1e6 / self.operations as f64,
            contention: None,
        })
    }
}
