//! The samples of a run, and the table that summarises them.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringdove::client::Client;
use ringdove::rt::block_on;
use ringdove_protocol::wire::{Answer, LogStats, Question};

use super::node::Node;
use super::writer::{Shared, lock};
use crate::units::{in_mib, in_ms, percentiles};

/// The measurements of one second.
#[derive(Debug, Clone)]
pub struct Sample {
    pub at: Duration,
    pub disk: u64,
    pub live: u64,
    /// The p50 and p99 of the read latency, or `None` if there were no reads.
    pub latency: Option<[Duration; 2]>,
    pub compacting: bool,
    /// Whether the node was killed in this second.
    pub killed: bool,
    /// Whether all keys were written once.
    pub filled: bool,
}

/// Everything that is measured in a run.
#[derive(Debug, Default)]
pub struct Record {
    pub samples: Vec<Sample>,
    /// The latencies of all reads while the node did not compact, and while it did.
    reads: [Vec<Duration>; 2],
    /// The statistics of the node's log at the last sample.
    log: LogStats,
}

impl Record {
    /// Takes a sample. A node that does not answer because it is starting counts as not compacting.
    pub fn sample(
        &mut self,
        client: &Client,
        node: &Node,
        shared: &Shared,
        (at, filled, killed): (Duration, bool, bool),
    ) -> Result<(), String> {
        let log = match block_on(client.ask(Question::Status)) {
            Ok(Answer::Status(status)) => Some(status.node_log),
            Ok(_) | Err(_) => None,
        };
        // Compaction shows as moved bytes, or as a log that got shorter.
        let compacts = |log: &LogStats| log.moved > self.log.moved || log.bytes < self.log.bytes;
        let compacting = log.as_ref().is_some_and(compacts);
        self.log = log.unwrap_or_default();
        if log.is_some() {
            shared.away.store(false, Relaxed);
        }
        let latencies = std::mem::take(&mut *lock(&shared.latencies));
        shared.compacting.store(compacting, Relaxed);
        let mut times: Vec<Duration> = latencies.iter().map(|(time, _)| *time).collect();
        for (time, compacting) in latencies.into_iter().filter(|_| filled) {
            self.reads[usize::from(compacting)].push(time);
        }
        let (disk, live) = (node.disk_use()?, shared.live.load(Relaxed).max(0) as u64);
        let latency = percentiles(&mut times);
        self.samples.push(Sample { at, disk, live, latency, compacting, killed, filled });
        Ok(())
    }

    /// The rows of the final table.
    pub fn rows(&mut self, shared: &Shared, kills: u64) -> Vec<Vec<String>> {
        let row = |name: &str, value: String| vec![name.to_owned(), value];
        let filled: Vec<&Sample> = self.samples.iter().filter(|it| it.filled).collect();
        let ratio = |it: &&Sample| it.disk as f64 / it.live.max(1) as f64;
        let most = filled.iter().max_by(|one, other| ratio(one).total_cmp(&ratio(other)));
        let live = filled.last().map_or(0, |it| it.live);
        let written = shared.written.load(Relaxed);
        let mut rows = vec![
            row("acknowledged writes", shared.writes.load(Relaxed).to_string()),
            row("checked reads", shared.reads.load(Relaxed).to_string()),
            row("kills", kills.to_string()),
            row("lost or wrong", lock(&shared.lost).len().to_string()),
            row("live data", in_mib(live)),
            row("replaced", format!("{:.1} times", written as f64 / live.max(1) as f64 - 1.0)),
        ];
        if let Some(most) = most {
            let (disk, live) = (in_mib(most.disk), in_mib(most.live));
            rows.push(row(
                "most disk use",
                format!("{:.2} x live data ({disk} for {live})", ratio(most)),
            ));
        }
        let compacting = filled.iter().filter(|it| it.compacting).count();
        rows.push(row("seconds compacting", format!("{compacting} of {}", filled.len())));
        for (name, times) in
            ["reads, not compacting", "reads, compacting"].iter().zip(&mut self.reads)
        {
            let said = match percentiles(times) {
                Some([p50, p99]) => format!("p50 {}, p99 {}", in_ms(p50), in_ms(p99)),
                None => "none".to_owned(),
            };
            rows.push(row(name, said));
        }
        rows
    }
}
