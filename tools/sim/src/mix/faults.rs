//! The kinds of faults, and how often a run has each.
//!
//! Not here: how they are injected (`crate::faults`, `world::node_faults`).

use super::Profile;
use crate::random::SimRng;

/// Kinds of faults, in the order of [`Mix::faults`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Two groups that cannot reach each other.
    Split,
    /// Some directed links fail.
    OneWay,
    /// One node cannot hear any other.
    Isolate,
    /// All links work again.
    Heal,
    /// kill -9: memory is gone, the page cache stays.
    Kill,
    /// A machine loses power, and may lose what was not fsynced.
    Power,
    /// All machines lose power together.
    Blackout,
    /// A node that is down starts.
    Restart,
    /// SIGSTOP for a while.
    Pause,
    /// A node does everything slowly for a while.
    Slow,
    /// The lanes between two nodes break.
    Lanes,
    /// A wall clock jumps.
    Clock,
    /// A node wrongly considers another one down for a while.
    FalseDown,
    /// The next fsync at a node fails.
    SyncFails,
    /// A copy of a node's disks is kept.
    BackUp,
    /// An old copy replaces a node's disks, or empty ones do.
    Restore,
    /// A link fails and works again, many times.
    Flap,
    /// A node's disks are full for a while.
    Full,
    /// The next append, read, or making of a segment at a node fails.
    Io,
    /// A bit on a node's disks flips.
    BitFlip,
    /// A copy of a node's directory is started: first on the same machine, then on another one
    /// instead of the node.
    Clone,
    /// One zone cannot reach the others.
    CutZone,
    /// The links between zones are slow until the network is healed.
    SlowLinks,
    /// Some nodes, or all other zones, miss the writes that are sent to them.
    MissWrites,
    /// A node is destroyed with its disks.
    Destroy,
    /// All nodes of a zone are destroyed.
    DestroyZone,
}

impl Fault {
    /// Every kind of fault. Those from index [`Fault::FIRST_STREAM`] on are drawn from a second
    /// random stream, so that they do not change the other draws of a recorded seed.
    pub(crate) const ALL: [Fault; 26] = [
        Fault::Split,
        Fault::OneWay,
        Fault::Isolate,
        Fault::Heal,
        Fault::Kill,
        Fault::Power,
        Fault::Blackout,
        Fault::Restart,
        Fault::Pause,
        Fault::Slow,
        Fault::Lanes,
        Fault::Clock,
        Fault::FalseDown,
        Fault::SyncFails,
        Fault::BackUp,
        Fault::Restore,
        Fault::Flap,
        Fault::Full,
        Fault::Io,
        Fault::BitFlip,
        Fault::Clone,
        Fault::CutZone,
        Fault::SlowLinks,
        Fault::MissWrites,
        Fault::Destroy,
        Fault::DestroyZone,
    ];
    /// How many of [`Fault::ALL`] are drawn from the mix's first random stream.
    const FIRST_STREAM: usize = 16;

    pub(super) fn typical_weight(self) -> f64 {
        match self {
            Fault::Split | Fault::Isolate | Fault::Kill | Fault::Power => 2.0,
            Fault::Heal => 3.0,
            Fault::Restart => 5.0,
            Fault::OneWay | Fault::Pause | Fault::Lanes | Fault::FalseDown => 1.0,
            Fault::Blackout | Fault::Slow | Fault::Clock => 0.5,
            Fault::SyncFails | Fault::Restore | Fault::BitFlip | Fault::Clone => 0.3,
            Fault::BackUp | Fault::Flap | Fault::Full | Fault::Io => 1.0,
            // Only runs with sites have these, with weights of their own.
            Fault::CutZone | Fault::SlowLinks | Fault::MissWrites => 0.0,
            Fault::Destroy | Fault::DestroyZone => 0.0,
        }
    }

    fn of_network(self) -> bool {
        match self {
            Fault::Split | Fault::OneWay | Fault::Isolate | Fault::Lanes | Fault::FalseDown => true,
            Fault::Flap | Fault::CutZone | Fault::SlowLinks | Fault::MissWrites => true,
            Fault::Kill | Fault::Power | Fault::Blackout | Fault::SyncFails => false,
            Fault::BackUp | Fault::Restore | Fault::BitFlip | Fault::Clone => false,
            Fault::Full | Fault::Io | Fault::Destroy | Fault::DestroyZone => false,
            Fault::Heal | Fault::Restart | Fault::Pause | Fault::Slow | Fault::Clock => false,
        }
    }

    fn of_nodes(self) -> bool {
        let crashes =
            matches!(self, Fault::Kill | Fault::Power | Fault::Blackout | Fault::SyncFails);
        crashes || matches!(self, Fault::Full | Fault::Io) || self.of_disks()
    }

    /// Whether a disk may afterwards hold less than it did after its last fsync.
    pub(super) fn of_disks(self) -> bool {
        matches!(self, Fault::BackUp | Fault::Restore | Fault::BitFlip | Fault::Clone)
            || matches!(self, Fault::Destroy | Fault::DestroyZone)
    }

    /// Whether the fault belongs to those that replace a whole disk by another.
    pub(super) fn goes_back(self) -> bool {
        self.of_disks() && self != Fault::BitFlip
    }

    /// Whether this repairs a fault. Repairs are never left out of a mix at random.
    fn cures(self) -> bool {
        matches!(self, Fault::Heal | Fault::Restart)
    }
}

pub(super) fn draw_faults(
    rng: &mut SimRng,
    more: &mut SimRng,
    profile: Profile,
) -> [f64; Fault::ALL.len()] {
    let some_more = more.chance(0.7);
    let mut place = 0;
    let mut weights = Fault::ALL.map(|fault| {
        place += 1;
        let older = place <= Fault::FIRST_STREAM;
        if fault.typical_weight() == 0.0 {
            return 0.0;
        }
        let rng = if older { &mut *rng } else { &mut *more };
        let allowed = match profile {
            Profile::Mixed | Profile::Still | Profile::Lanes | Profile::Zones => older || some_more,
            Profile::Sites
            | Profile::Types
            | Profile::Serial
            | Profile::Watches
            | Profile::All
            | Profile::Routed
            | Profile::Batched
            | Profile::History
            | Profile::Whole
            | Profile::Slow
            | Profile::Outages
            | Profile::Races
            | Profile::Replacements
            | Profile::Transactions => older || some_more,
            Profile::Calm => false,
            Profile::Splits | Profile::Renewals => !fault.of_nodes(),
            Profile::Crashes => !fault.of_network() && !fault.of_disks(),
            Profile::Restores => older || some_more,
            Profile::Closings => !fault.of_network() && (older || some_more),
            Profile::Ring | Profile::Led => !fault.of_disks() && (older || some_more),
        };
        let drawn = fault.cures() || rng.chance(if older { 0.6 } else { 0.4 });
        let restores = matches!(profile, Profile::Restores | Profile::Closings);
        let drawn = drawn || (restores && fault.of_disks() && older);
        let often = match profile {
            Profile::Restores if fault.of_disks() => 3.0,
            Profile::Closings if fault == Fault::Restart => 10.0,
            Profile::Closings if fault.of_disks() => 5.0,
            _ => 1.0,
        };
        if allowed && drawn {
            often * fault.typical_weight() * rng.pick(&[0.3, 1.0, 1.0, 3.0])
        } else {
            0.0
        }
    });
    if matches!(profile, Profile::Mixed | Profile::Still) && rng.chance(0.04) {
        weights = [0.0; Fault::ALL.len()];
    }
    weights
}
