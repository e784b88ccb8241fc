//! The answer to the question for the copies and the zones.
//!
//! Invariant: the answer depends only on what the machine knows now, and no other node is asked.

use std::collections::BTreeMap;

use ringdove_protocol::ring::{Member, MemberNumber};
use ringdove_protocol::wire::{PlacementInfo, literal};

use crate::Control;
use crate::core::Phase;

impl Control {
    /// The copies and the zones, with their unfinished changes. `None` while there is no ring.
    pub fn placement(&self) -> Option<PlacementInfo> {
        let Phase::Member(members) = &self.core.phase else { return None };
        let ring = &members.ring;
        let mut counts: BTreeMap<&str, (u32, u32)> =
            ring.placement.by_zone.keys().map(|zone| (zone.as_str(), (0, 0))).collect();
        for member in &ring.members {
            let known = members.others.get(&member.number);
            let is_up = member.number == members.me || known.is_some_and(|known| known.usable());
            let (all, up) = counts.entry(&member.zone).or_default();
            (*all, *up) = (*all + 1, *up + u32::from(is_up));
        }
        let zone = |(name, (members, members_up)): (&str, (u32, u32))| {
            let copies = ring.placement.by_zone.get(name).copied().unwrap_or(0);
            let copies = ring.counts_by_zone().then_some(copies);
            literal::ZoneInfo { name: name.to_owned(), copies, members, members_up }.build()
        };
        let change = |(number, to): (&MemberNumber, &String)| {
            let Member { id, zone, .. } = ring.member(*number)?;
            let (name, id) = (members.name_of(*number), id.to_string());
            Some(literal::ZoneChange { name, id, from: zone.clone(), to: to.clone() }.build())
        };
        let latency = |member: &Member| {
            let latency = members.latency_of(member.number)?;
            let cause = latency.cause.name().to_owned();
            let info = literal::LatencyInfo { ms: latency.ms.into(), cause, slow: latency.is_slow };
            Some((member.id.to_string(), info.build()))
        };
        Some(
            literal::PlacementInfo {
                epoch: ring.epoch.0,
                copy_rate: ring.copy_rate,
                copies: ring.copies(),
                previous: ring.placement.previous.clone(),
                zones: counts.into_iter().map(zone).collect(),
                zone_changes: ring.placement.next_zones.iter().filter_map(change).collect(),
                progress: Some(super::copying::progress(&self.core, members, &self.problems())),
                node_memory: None,
                latencies: ring.members.iter().filter_map(latency).collect(),
            }
            .build(),
        )
    }
}
