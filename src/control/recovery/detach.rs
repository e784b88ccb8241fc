//! Turns the control state of a backup into that of a separate cluster of one.
//!
//! Invariant: the new cluster shares no cluster ID, node ID, member number or key for causal
//! contexts with the old one, and knows none of its addresses. So neither cluster mistakes the
//! other's nodes for its own. The files are handled by `server`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use rand::{Rng, RngExt};
use ringdove_protocol::causality::RetiredActors;
use ringdove_protocol::ring::{
    ClusterId, Epoch, Member, MemberNumber, PROTOCOL_MAX, PROTOCOL_MIN, Ring, SLOTS, Settings,
    found,
};

use crate::register::highest;
use crate::state::{ConfigError, ControlConfig, ControlState};

/// The address of a detached node until its first start.
const NOT_STARTED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

impl ControlState {
    /// The state of a new node that has this node's data, and is the only member of a new cluster.
    /// The data is from the time `backup_ms`.
    pub fn detached(&self, backup_ms: u64, random: &mut impl Rng) -> ControlState {
        let mut state = ControlState::new(random);
        let old = self.newest_ring();
        // The data names the actors of the old members, so their numbers are not given out again.
        let number = old.map_or(0, highest).saturating_add(1);
        let member = Member {
            number: MemberNumber(number),
            id: state.id,
            name: "detached".to_owned(),
            addr: NOT_STARTED,
            zone: String::new(),
            weight: 1,
            since: Epoch(1),
            leaving: false,
        };
        let settings = old.map_or_else(Settings::default, |old| old.settings.clone());
        // The new cluster has no zones, so it keeps as many copies as one site did.
        let in_one_zone = old.and_then(|old| old.placement.by_zone.values().copied().max());
        let copies = in_one_zone.unwrap_or(settings.copies);
        let settings = Settings { copies, manual: false, confirmed_lineage: 0, ..settings };
        let mut ring = found(ClusterId(random.random()), state.share, vec![member], settings);
        if let Some(old) = old {
            // The logs refer to retired actors by their index in this list.
            ring.dead = old.dead.clone();
            // Like a cluster that is restored as a whole, it lacks the later revocations of tokens.
            ring.lineage = 1;
            // Only the newest protocol refuses tokens until their revocations are confirmed.
            ring.protocol = PROTOCOL_MAX;
            ring.policies = old.policies.for_backup_from(backup_ms);
        }
        state.ring = Some(ring);
        state
    }

    /// Like [`ControlState::detached`], for data of this protocol whose control state is lost. The
    /// first start completes it with [`ControlState::fit_detached`].
    pub fn detached_without_ring(protocol: u16, random: &mut impl Rng) -> ControlState {
        let mut state = ControlState::new(random).detached(0, random);
        state.ring.iter_mut().for_each(|ring| ring.protocol = protocol.max(PROTOCOL_MIN));
        state
    }

    /// Adds to a freshly detached state what one of its logs knows of the old cluster: the retired
    /// actors, and the highest member number that it names.
    pub fn fit_detached(&mut self, retired: &RetiredActors, highest_member: u16) {
        let Some(ring) = self.ring.as_ref() else { return };
        let mut members = ring.members.clone();
        for member in &mut members {
            member.number = member.number.max(MemberNumber(highest_member.saturating_add(1)));
        }
        let dead = if retired.count() > ring.dead.count() { retired } else { &ring.dead }.clone();
        // The replica sets name the member by its number, so they are made again.
        let founded = found(ring.cluster, self.share, members, ring.settings.clone());
        let policies = ring.policies.clone();
        self.ring = Some(Ring {
            dead,
            policies,
            protocol: ring.protocol,
            lineage: ring.lineage,
            ..founded
        });
    }

    /// Whether this state comes from [`ControlState::detached`], and no node has started on it yet.
    pub fn is_freshly_detached(&self) -> bool {
        let members = self.ring.as_ref().map_or(&[][..], |ring| &ring.members);
        self.boot == 0 && matches!(members, [only] if only.addr == NOT_STARTED)
    }

    /// Gives a freshly detached node the name, address and zone of its first start. The ring may be
    /// changed in place, because no node has seen it yet.
    pub fn name_detached(&mut self, config: &ControlConfig) -> Result<(), ConfigError> {
        let config = config.clone().checked()?;
        for member in self.ring.iter_mut().flat_map(|ring| &mut ring.members) {
            member.name.clone_from(&config.name);
            member.zone.clone_from(&config.zone);
            member.addr = config.advertise;
        }
        Ok(())
    }

    /// The share of its cluster's slots of which this node is a full replica, from 0 to 1.
    pub fn share_of_slots(&self) -> f64 {
        let Some(ring) = self.newest_ring() else { return 0.0 };
        let own = self.own_numbers(ring);
        let held = ring.partitions.iter().enumerate().filter(|(_, partition)| {
            let copying = partition.settling().map(|(incoming, _)| incoming);
            partition.row.iter().any(|replica| own.contains(replica) && copying != Some(*replica))
        });
        let slots: usize = held.map(|(index, _)| ring.slots_of(index).count()).sum();
        slots as f64 / f64::from(SLOTS)
    }
}
