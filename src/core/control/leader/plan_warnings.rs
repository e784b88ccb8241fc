//! The consequences of a change of copies or zones that a plan's figures do not show.
//!
//! Invariant: a warning depends only on the rings before and after, and names what helps. Not here:
//! the warnings that follow from the figures (`render`).

use std::collections::BTreeSet;

use crate::control::ring_analysis::member_names::listed;
use crate::control::ring_analysis::zones::{short_groups, zones_without_copies};
use crate::ring::{Member, Ring};
use crate::wire::PlanWarning;

/// The warnings for changes that lead from `ring` to `planned`, and in the end to `last`.
pub(super) fn warnings(ring: &Ring, planned: &Ring, last: &Ring) -> Vec<PlanWarning> {
    let changes_copies = ring.copies() != last.copies();
    let if_changed = |text: Option<String>| text.filter(|_| changes_copies);
    let all = [
        ("quorum-spans-zones", if_changed(quorum_spans_zones(last))),
        ("lost-zone-takes-writes", lost_zone_takes_writes(ring, last)),
        ("few-members", few_members(last).filter(|_| changes_copies || last.counts_by_zone())),
        ("few-copies", if_changed(few_copies(last))),
        ("zone-without-copies", members_without_data(last)),
        ("local-quorums-end", local_quorums_end(ring, last)),
        ("zone-handover", zone_handover(planned)),
    ];
    let warning =
        |(code, text): (&str, _)| Some(PlanWarning { code: code.to_owned(), text: text? });
    all.into_iter().filter_map(warning).collect()
}

/// The zones that will have replicas, with their numbers.
fn replicas_by_zone(ring: &Ring) -> Vec<(String, usize)> {
    let zones =
        ring.placement.by_zone.keys().map(|zone| (zone.clone(), ring.wanted_in(Some(zone))));
    zones.filter(|(_, replicas)| *replicas > 0).collect()
}

fn quorum_spans_zones(last: &Ring) -> Option<String> {
    let (zones, all) = (replicas_by_zone(last), last.wanted());
    if zones.len() < 2 {
        return None;
    }
    let quorum = all / 2 + 1;
    let names = |fits: &dyn Fn(usize) -> bool| {
        let zones = zones.iter().filter(|(_, replicas)| fits(*replicas));
        Vec::from_iter(zones.map(|(zone, _)| zone.as_str()))
    };
    let (waiting, needed) = (names(&|own| own < quorum), names(&|own| all - own < quorum));
    let effect = match needed.as_slice() {
        [one, other] => {
            format!("it needs both {one} and {other}, and fails everywhere while the link is cut")
        }
        [one] => format!(
            "requests in {} wait for another zone, and all fail without {one}",
            waiting.join(", ")
        ),
        _ => format!("requests in {} wait for another zone", waiting.join(", ")),
    };
    Some(format!(
        "The default level `quorum` would be {quorum} of {all} replicas, so {effect}. To keep a \
         bucket's requests within their zone: `ringdove bucket set NAME --local`."
    ))
}

/// Warns when members are declared lost, and beforehand, when a cluster gets its second zone.
fn lost_zone_takes_writes(ring: &Ring, last: &Ring) -> Option<String> {
    let is_lost = |member: &Member| last.lost.contains(&member.number);
    let loses_all = |zone: &str| {
        !zone.is_empty() && ring.members.iter().filter(|it| it.zone == zone).all(is_lost)
    };
    let lost = ring.members.iter().filter(|it| is_lost(it) && !ring.lost.contains(&it.number));
    let zones = lost
        .map(|member| member.zone.as_str())
        .filter(|zone| ring.placement.by_zone.contains_key(*zone) || loses_all(zone));
    let zones = Vec::from_iter(BTreeSet::from_iter(zones));
    if !zones.is_empty() {
        return Some(format!(
            "If the members in {} are only cut off, they go on acknowledging local writes, which \
             the cluster would not have. Make sure that they are stopped before you use --lost.",
            zones.join(", ")
        ));
    }
    (replicas_by_zone(ring).len() < 2 && replicas_by_zone(last).len() >= 2).then(|| {
        "A zone that is only cut off goes on acknowledging local writes, even after its members are \
         removed with --lost. Declare a zone lost only when its nodes are stopped."
            .to_owned()
    })
}

fn few_members(last: &Ring) -> Option<String> {
    let sentences = short_groups(last).into_iter().map(|group| {
        let (members, copies) = (group.members, group.copies);
        match group.zone {
            Some(zone) if members == 0 => format!("Zone {zone} would have no member, and no copy."),
            Some(zone) => format!(
                "Zone {zone} would have only {members} of its {copies} copies, one on each member."
            ),
            None => {
                format!("Keys would have only {members} of {copies} copies, one on each member.")
            }
        }
    });
    let sentences = Vec::from_iter(sentences).join(" ");
    (!sentences.is_empty()).then(|| format!("{sentences} The rest is added when more nodes join."))
}

fn few_copies(last: &Ring) -> Option<String> {
    let zones = replicas_by_zone(last).into_iter().filter(|(_, replicas)| *replicas < 3);
    let zones = Vec::from_iter(zones.map(|(zone, _)| zone));
    let effect = match last.wanted() {
        1 => "With one copy, a member's data is lost with its disk".to_owned(),
        2 => "With two copies a quorum needs both, so it tolerates no failure".to_owned(),
        _ if zones.is_empty() => return None,
        _ => format!("In {} a local quorum would need every replica", zones.join(", ")),
    };
    Some(format!("{effect}. Three copies tolerate one failure."))
}

fn members_without_data(last: &Ring) -> Option<String> {
    let idle = zones_without_copies(last).into_values().flatten();
    let names = Vec::from_iter(idle.map(|member| member.name.clone()));
    (!names.is_empty()).then(|| {
        format!(
            "{} would hold no data, because only {} would have copies. Such members forward \
             requests, and refuse local ones unless those are also available.",
            listed(&names),
            Vec::from_iter(last.placement.by_zone.keys().map(String::as_str)).join(", ")
        )
    })
}

fn local_quorums_end(ring: &Ring, last: &Ring) -> Option<String> {
    (ring.counts_by_zone() && !last.counts_by_zone()).then(|| {
        "Copies would no longer be counted by zone. A local read may then miss a local write while \
         replicas move, a zone may have no replica of a key, and strict local writes are refused."
            .to_owned()
    })
}

fn zone_handover(planned: &Ring) -> Option<String> {
    let members = planned.placement.next_zones.keys().filter_map(|it| planned.member(*it));
    let names = Vec::from_iter(members.map(|member| member.name.clone()));
    (!names.is_empty()).then(|| {
        format!(
            "The zone of {} changes in two phases: a member first hands over all its partitions, \
             and then takes on its share of the new zone. The figures cover both phases.",
            listed(&names)
        )
    })
}
