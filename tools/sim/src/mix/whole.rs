//! The mixes of the profile `whole`, in which real control machines feed the shards.
//!
//! A history has one *episode*: a healthy cluster gets one kind of trouble, and recovers. Nothing else
//! fails, so the checkers can demand what clients and operators see, and how soon.
//!
//! Not here: how an episode is run and checked (`world::episode`).

use std::time::Duration;

use ringdove_protocol::ring::CoordinatorChoice;

use super::{BatchMix, COPIES, Mix, Profile, SlowMix};
use crate::random::SimRng;

/// What goes wrong in an episode. "The node" is the one that the episode singles out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// No fsync of the node ends.
    HungDisk,
    /// Each fsync of the node takes this long.
    SlowDisk(Duration),
    /// The node's shards do not finish their rounds, while its heartbeats go on.
    StalledShards,
    /// Nothing reaches the node.
    Deaf,
    /// Nothing leaves the node.
    Mute,
    /// Nothing passes from the node to one other.
    OneWayLink,
    /// No large message passes to or from the node.
    BlackHole,
    /// Each fsync of every node takes this long.
    AllSlow(Duration),
    /// A fifth of all datagrams is lost.
    PacketLoss,
    /// The node is stopped and started again, as an operator would do it.
    Restart,
    /// The node is steadily slow. The profile `slow` has this trouble.
    Slow(SlowMix),
}

impl Mix {
    /// Draws a healthy cluster with routed commands. The last digit of the seed selects the trouble.
    pub(super) fn draw_whole(seed: u64, nodes: Option<usize>) -> Mix {
        let rng = &mut SimRng::new(seed, "whole mix");
        let trouble = match seed % 10 {
            0 => Trouble::SlowDisk(rng.micros(4_500_000, 9_000_000)),
            1 => Trouble::Deaf,
            2 => Trouble::Restart,
            3 => Trouble::BlackHole,
            4 => Trouble::AllSlow(rng.micros(3_500_000, 4_500_000)),
            5 => Trouble::HungDisk,
            6 => Trouble::StalledShards,
            7 => Trouble::Mute,
            8 => Trouble::OneWayLink,
            _ => Trouble::PacketLoss,
        };
        // The failure detector probes in another way from seven members on.
        let nodes = nodes.unwrap_or_else(|| rng.pick(&[COPIES, COPIES, COPIES, COPIES, 4, 5, 7]));
        let mut mix = Mix::draw_quiet_whole(seed, nodes, rng);
        if trouble == Trouble::Restart {
            mix.workload.ops = 0;
        } else {
            mix.expect_faults();
            let commands = mix.commands.as_mut().expect("it was drawn with commands");
            commands.sessions = 3;
            commands.think = Duration::from_millis(900);
            mix.workload.ops = 8 * mix.workload.sessions;
            mix.workload.think = Duration::from_secs(3);
        }
        Mix { trouble: Some(trouble), ..mix }
    }

    /// A fast, healthy cluster whose clients make no calls until an episode tells them to.
    pub(super) fn draw_quiet_whole(seed: u64, nodes: usize, rng: &mut SimRng) -> Mix {
        let mut mix = Mix::draw_exact(seed, Some(nodes), rng);
        mix.conditions.delay.1 = 1_000;
        mix.disks.gather = mix.disks.gather.min(500);
        mix.config.anti_entropy_interval = rng.micros(1_000_000, 2_000_000);
        mix.workload.timeout_ms = (5_000, 5_000);
        let commands = mix.commands.as_mut().expect("it was drawn with commands");
        commands.calls = 0;
        // A TTL would end during the episode.
        commands.deeds[5] = 0.0;
        let batches = BatchMix { gather: Duration::from_micros(500), pipelines: None };
        let batches = (seed % 20 >= 10).then_some(batches);
        Mix { coordinator: CoordinatorChoice::Preferred, batches, ..mix }
    }

    /// Lets calls fail, and gives up their exact order.
    pub(super) fn expect_faults(&mut self) {
        let commands = self.commands.as_mut().expect("it was drawn with commands");
        commands.faults_of = Profile::Splits;
        commands.is_exact = false;
        // Without an answer, the checkers cannot know that a part was rejected for its type.
        if commands.types.iter().any(|types| types.len() > 1) {
            commands.transactions = 0.0;
        }
    }
}
