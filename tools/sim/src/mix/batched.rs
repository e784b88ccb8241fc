//! The mixes of the profile `batched`, in which requests travel as batches of Redis commands.
//!
//! Not here: which requests qualify (`crate::batched`).

use std::time::Duration;

use ringdove_protocol::ring::CoordinatorChoice;
use ringdove_protocol::wire::Level;

use super::{Mix, Profile};
use crate::random::SimRng;

/// The probability that the clients of a run send their requests together.
const PIPELINED: f64 = 0.8;
/// The fewest clients of such a run.
const SESSIONS_MIN: usize = 6;

/// How commands come to share a batch.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct BatchMix {
    /// How long a batch takes further commands after its first.
    pub(crate) gather: Duration,
    /// Independent clients would rarely meet in a batch.
    pub(crate) pipelines: Option<Pipelines>,
}

/// Clients that send at the same instants and to the same node, like the threads of a program that
/// share a pipelined connection.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Pipelines {
    period_micros: u64,
    seed: u64,
}

impl Pipelines {
    /// The time until the next pipeline is sent.
    pub(crate) fn wait(&self, now: Duration) -> Duration {
        let next = (now.as_nanos().div_ceil(1_000) as u64).next_multiple_of(self.period_micros);
        Duration::from_micros(next) - now
    }

    /// The node that gets the pipeline of this instant.
    pub(crate) fn node(&self, now: Duration, nodes: usize) -> usize {
        SimRng::new(self.seed ^ now.as_micros() as u64, "pipeline").index(nodes)
    }
}

impl Mix {
    /// Draws a mix of `routed` or `renewals`, in which most requests qualify for a batch.
    pub(super) fn draw_batched(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "batched mix");
        // Removals rarely meet a renewal that their replica has missed, so they get more histories.
        let mut mix = match seed % 5 {
            4 => Mix::draw(seed, nodes, Profile::Renewals),
            _ => Mix::draw_routed(seed, nodes),
        };
        mix.workload.levels.extend([Level::Quorum; 3]);
        mix.commands.iter_mut().for_each(|commands| commands.levels.extend([Level::Quorum; 3]));
        // Of the plain writes, only overwrites are batched.
        let [.., overwrites, _, bare_deletes] = &mut mix.workload.kinds;
        let factor = rng.pick(&[1.0, 5.0]);
        *overwrites *= factor;
        *bare_deletes *= factor;
        let gather = Duration::from_micros(rng.pick(&[500, 2_000, 2_000, 10_000]));
        let pipelines = rng.chance(PIPELINED).then(|| mix.add_pipelines(rng));
        let batches = Some(BatchMix { gather, pipelines });
        Mix { coordinator: CoordinatorChoice::Preferred, batches, ..mix }
    }

    /// The pipelines of the run's clients, if they have any.
    pub(crate) fn pipelines(&self) -> Option<Pipelines> {
        self.batches?.pipelines
    }

    /// Adds enough clients to fill pipelines. They think longer, so the faults last as long.
    fn add_pipelines(&mut self, rng: &mut SimRng) -> Pipelines {
        let (sessions, think) = match &mut self.commands {
            Some(commands) => (&mut commands.sessions, &mut commands.think),
            None => (&mut self.workload.sessions, &mut self.workload.think),
        };
        let before = *sessions;
        *sessions = before.max(SESSIONS_MIN);
        *think = *think * *sessions as u32 / before as u32;
        Pipelines { period_micros: think.as_micros() as u64, seed: rng.bits() }
    }
}
