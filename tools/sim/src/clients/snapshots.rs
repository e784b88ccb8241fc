//! The client that reads counters and collections as they were at earlier times.
//!
//! Invariant: it writes nothing while the run has faults, and does not repeat a request.
//!
//! Not here: the promises of a snapshot (`checkers::snapshots`), and the last phase of a run with
//! history (`world::history`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringdove_core::shard::Origin;
use ringdove_protocol::ring::{CLOCK_SKEW_MAX_MS, Epoch};
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    Action, Command, CommandError, CommandResult, Commands, Frame, HistoryCommand, HistoryError,
    HistoryResult, Level, Operation, PastPage, Request, Response,
};

use crate::checkers::snapshots::{Snapshot, Target};
use crate::cluster::Cluster;
use crate::event_queue::SimEvent;
use crate::node::WALL_START_MS;
use crate::random::SimRng;

/// The driver in the origin of this client's requests.
pub(crate) const DRIVER: u16 = 5;
/// How long a node may work on a request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// How far back a snapshot goes during the faults, at most. That is beyond the shorter periods.
const AGE_MAX_MS: u64 = 7_000;

/// The client that reads the past.
#[derive(Debug)]
pub(crate) struct Historian {
    pub(crate) rng: SimRng,
    requests: u64,
    /// The snapshots that wait for a page, by request.
    open: BTreeMap<u64, Snapshot>,
    pub(crate) snapshots: Vec<Snapshot>,
    /// The answers to other requests.
    pub(crate) answers: BTreeMap<u64, Response>,
}

impl Historian {
    pub(crate) fn new(seed: u64) -> Self {
        Historian {
            rng: SimRng::new(seed, "snapshots"),
            requests: 0,
            open: BTreeMap::new(),
            snapshots: Vec::new(),
            answers: BTreeMap::new(),
        }
    }

    /// Schedules the next snapshot, if the run keeps history.
    pub(crate) fn think(&mut self, cluster: &mut Cluster) {
        if let Some(history) = cluster.mix.history {
            cluster.schedule_in(self.rng.around(history.think), SimEvent::Snapshot);
        }
    }

    /// Begins a snapshot of any key at a recent time.
    pub(crate) fn act(&mut self, cluster: &mut Cluster) {
        if cluster.healed {
            return;
        }
        self.think(cluster);
        let key = self.rng.index(cluster.calls.keys.len());
        let node = self.rng.index(cluster.nodes.len());
        let oldest_ms = self.rng.pick(&[2 * CLOCK_SKEW_MAX_MS, AGE_MAX_MS]);
        let at_ms = (cluster.now.as_millis() as u64).saturating_sub(self.rng.range(0, oldest_ms));
        if cluster.nodes[node].process.is_some() {
            self.begin(cluster, Target { key, node }, Duration::from_millis(at_ms));
        }
    }

    /// Asks for the first page of a snapshot.
    pub(crate) fn begin(&mut self, cluster: &mut Cluster, target: Target, at: Duration) {
        let snapshot =
            Snapshot { target, at, is_final: cluster.healed, content: PastPage::default() };
        self.ask_for_page(cluster, snapshot, None);
    }

    /// Whether the last request is for a page, and has no answer yet.
    pub(crate) fn is_waiting(&self) -> bool {
        self.open.contains_key(&self.requests)
    }

    fn ask_for_page(
        &mut self,
        cluster: &mut Cluster,
        snapshot: Snapshot,
        after: Option<(DataType, Bytes)>,
    ) {
        let command = HistoryCommand::Past { at: wall_ms(snapshot.at), after };
        let request = self.send(cluster, snapshot.target, vec![Command::History(command)]);
        self.open.insert(request, snapshot);
    }

    /// Sends commands at level `quorum`, and returns the number of the request.
    pub(crate) fn send(
        &mut self,
        cluster: &mut Cluster,
        target: Target,
        commands: Vec<Command>,
    ) -> u64 {
        self.requests += 1;
        let at = &cluster.calls.keys[target.key].at;
        let commands = Commands::new(commands, Level::Quorum, "historian".to_owned());
        let operation = Operation::new(at.key.clone(), Action::Commands(commands))
            .with_level(Level::Quorum, true)
            .with_timeout_ms(TIMEOUT.as_millis() as u32);
        // The other clients count their requests from lower numbers.
        let request = 1 << 44 | self.requests;
        let message = Request::Operation(operation);
        let frame = Frame { slot: at.slot, epoch: Epoch(1), request, token: at.token, message };
        let origin = Origin { driver: DRIVER, connection: self.requests, request };
        let node = target.node;
        let start = cluster.nodes[node].starts;
        if let Some(frame) = cluster.round_trip(&frame) {
            let event = SimEvent::Request { node, start, origin, frame };
            cluster.schedule_in(self.rng.micros(50, 2_000), event);
        }
        self.requests
    }

    /// Handles the answer to a request.
    pub(crate) fn hear(&mut self, cluster: &mut Cluster, request: u64, response: Response) {
        let Some(mut snapshot) = self.open.remove(&request) else {
            self.answers.insert(request, response);
            return;
        };
        let result = match &response {
            Response::Results(results) => results.results.first(),
            Response::Failure(_) => return,
            _ => None,
        };
        match result {
            Some(CommandResult::History(result)) => {
                let HistoryResult::Past(page) = &**result else {
                    return cluster.violate("snapshot", format!("{snapshot:?} gets {result:?}"));
                };
                snapshot.content.values.extend_from_slice(&page.values);
                snapshot.content.members.extend_from_slice(&page.members);
                match page.next.clone() {
                    None => self.snapshots.push(snapshot),
                    after => self.ask_for_page(cluster, snapshot, after),
                }
            }
            Some(CommandResult::Error(CommandError::History(
                HistoryError::Outside { .. } | HistoryError::TooRecent { .. },
            ))) => {}
            _ => cluster.violate("snapshot", format!("{snapshot:?} gets {response:?}")),
        }
    }
}

/// A time of the run as a clock without skew shows it.
pub(crate) fn wall_ms(at: Duration) -> u64 {
    WALL_START_MS as u64 + at.as_millis() as u64
}
