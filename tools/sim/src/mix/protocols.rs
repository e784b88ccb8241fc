//! The protocol of a run's ring, and the mixes of the profile `older`.
//!
//! Invariant: all other profiles run the newest protocol, as a new cluster does. An older one is
//! what a cluster runs during a rolling upgrade, or while an operator holds the switch.

use ringdove_protocol::ring::{CoordinatorChoice, Feature, PROTOCOL_UNSWITCHED};

use super::{Mix, Profile};
use crate::random::SimRng;

/// The profiles whose clients and faults a history of `older` draws from.
const BASES: [Profile; 16] = [
    Profile::Mixed,
    Profile::Mixed,
    Profile::Mixed,
    Profile::Closings,
    Profile::Led,
    Profile::Renewals,
    Profile::Renewals,
    Profile::Zones,
    Profile::Sites,
    Profile::Types,
    Profile::Types,
    Profile::Serial,
    Profile::All,
    Profile::Routed,
    Profile::History,
    Profile::Transactions,
];

impl Mix {
    /// Draws the mix of another profile whose clients an older protocol serves. The seeds take
    /// turns among those protocols.
    pub(super) fn draw_older(seed: u64, nodes: Option<usize>) -> Mix {
        let protocols = Vec::from_iter(PROTOCOL_UNSWITCHED..Feature::NEWEST_PROTOCOL);
        let protocol = protocols[(seed % protocols.len() as u64) as usize];
        let mut bases = BASES;
        SimRng::new(seed, "protocol mix").shuffle(&mut bases);
        let mut mixes = bases.into_iter().map(|base| Mix::draw(seed, nodes, base));
        // If a seed has renewals in one plain profile, it has them in all.
        let mix = mixes.find(|mix| mix.oldest_protocol() <= protocol);
        mix.unwrap_or_else(|| Mix::draw(seed, nodes, Profile::Mixed)).with_protocol(protocol)
    }

    /// This mix with another protocol, or with the oldest that serves its clients if that is newer.
    pub(crate) fn with_protocol(mut self, protocol: u16) -> Mix {
        self.protocol = protocol.max(self.oldest_protocol());
        if !self.has(Feature::Coordinator) {
            // No policy can name a coordinator yet, and every replica coordinates without one.
            self.coordinator = CoordinatorChoice::default();
        }
        self
    }

    /// Whether the run's protocol has a feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.protocol >= feature.protocol()
    }

    /// The oldest protocol that has all the features which the run's clients and checkers rely on.
    fn oldest_protocol(&self) -> u16 {
        let workload = &self.workload;
        let uses = [
            (Feature::Renewals, workload.renewals > 0.0),
            (Feature::RequestOptions, workload.local > 0.0 || workload.available > 0.0),
            (Feature::Copies, self.sites.is_some()),
            (Feature::Types, self.commands.is_some()),
            (Feature::Coordinator, self.commands.as_ref().is_some_and(|it| it.is_exact)),
            (Feature::History, self.history.is_some()),
            (Feature::Transactions, self.bank.is_some()),
            (Feature::Handover, self.trouble.is_some()),
            (Feature::Confirmations, self.batches.is_some()),
        ];
        let used = uses.into_iter().filter(|(_, is_used)| *is_used);
        used.map(|(feature, _)| feature.protocol()).max().unwrap_or(PROTOCOL_UNSWITCHED)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::ValueEnum;

    use super::*;

    #[test]
    fn one_profile_runs_each_older_protocol_and_all_others_run_the_newest() {
        for &profile in Profile::value_variants() {
            let protocol = |seed| crate::setup::ring(&Mix::draw(seed, None, profile)).protocol;
            let expected = match profile {
                Profile::Older => Vec::from_iter(PROTOCOL_UNSWITCHED..Feature::NEWEST_PROTOCOL),
                _ => vec![Feature::NEWEST_PROTOCOL],
            };
            let found = BTreeSet::from_iter((0..20).map(protocol));
            assert_eq!(Vec::from_iter(found), expected, "{profile:?}");
        }
    }
}
