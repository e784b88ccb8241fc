//! The copies and the zones, as `status`, `ring` and `members` add them to their answers.
//!
//! Invariant: in text, a cluster with one number of copies and no unfinished change adds nothing.

use ringdove_protocol::ring::Copies;
use ringdove_protocol::wire::{LatencyInfo, MemberInfo, PlacementInfo, ZoneChange, ZoneInfo};
use serde::Serialize;
use serde_json::Value;

use super::json_line;
use super::words::count;

/// Copies in JSON: a number, or an object with a number for each zone.
pub(super) fn copies_json(copies: &Copies) -> Value {
    if copies.is_by_zone() { Value::from_iter(copies.zones()) } else { copies.total().into() }
}

#[derive(Serialize)]
struct PlacementJson<'a> {
    copies: Value,
    previous: Option<Value>,
    zones: &'a [ZoneInfo],
    zone_changes: &'a [ZoneChange],
}

/// The JSON of a status or a ring, with the field `placement` if that is known.
pub(crate) fn json_with_placement(
    answer: &impl Serialize,
    placement: Option<&PlacementInfo>,
) -> String {
    #[derive(Serialize)]
    struct Both<'a, T> {
        #[serde(flatten)]
        answer: &'a T,
        #[serde(skip_serializing_if = "Option::is_none")]
        placement: Option<PlacementJson<'a>>,
    }
    let placement = placement.map(|placement| PlacementJson {
        copies: copies_json(&placement.copies),
        previous: placement.previous.as_ref().map(copies_json),
        zones: &placement.zones,
        zone_changes: &placement.zone_changes,
    });
    json_line(&Both { answer, placement })
}

/// The members as JSON. One that is changing its zone has the field `next_zone`, and one that reports
/// its latency the field `latency`.
pub(crate) fn members_json(members: &[MemberInfo], placement: Option<&PlacementInfo>) -> String {
    #[derive(Serialize)]
    struct Both<'a> {
        #[serde(flatten)]
        member: &'a MemberInfo,
        #[serde(skip_serializing_if = "Option::is_none")]
        next_zone: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        latency: Option<&'a LatencyInfo>,
    }
    let both = members.iter().map(|member| Both {
        member,
        next_zone: placement.and_then(|placement| placement.next_zone(&member.id)),
        latency: placement.and_then(|placement| placement.latencies.get(&member.id)),
    });
    json_line(&Vec::from_iter(both))
}

/// The number of copies that keys have, as far as there are members for them: `3 copies`.
pub(super) fn copies_held(copies: u8, members: u64, placement: Option<&PlacementInfo>) -> String {
    let held = match placement.filter(|placement| placement.copies.is_by_zone()) {
        Some(placement) => {
            let held =
                |zone: &ZoneInfo| u64::from(zone.members.min(zone.copies.unwrap_or(0).into()));
            placement.zones.iter().map(held).sum()
        }
        None => u64::from(copies).min(members),
    };
    count(held, "copy", "copies")
}

/// The copies in each zone, and a change of copies; `None` if there is neither.
pub(super) fn copies_text(placement: Option<&PlacementInfo>) -> Option<String> {
    let PlacementInfo { copies, previous, zones, .. } = placement?;
    let zone = |zone: &ZoneInfo| {
        let name = if zone.name.is_empty() { "no zone" } else { &zone.name };
        let down = match zone.members.saturating_sub(zone.members_up) {
            0 => String::new(),
            down => format!(", {down} down"),
        };
        let members = count(zone.members.into(), "member", "members");
        Some(format!("{name}={} ({members}{down})", zone.copies?))
    };
    let change = previous.as_ref().map(|previous| match previous == copies {
        true => format!("returning to {copies}"),
        false => format!("changing from {previous} to {copies}"),
    });
    let parts = Vec::from_iter(zones.iter().filter_map(zone).chain(change));
    (!parts.is_empty()).then(|| parts.join(" · "))
}
