//! The consequences of a change that a plan's figures do not show.
//!
//! Invariant: a warning depends only on the rings before and after and on what the members have said, and
//! names what helps. Not here: the warnings that follow from the figures (`render`).

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::ring::{Member, MemberNumber, Ring};
use ringdove_protocol::wire::gossip::DiskSpace;
use ringdove_protocol::wire::{PlanWarning, literal};

use crate::ring_analysis::breakage::{
    Orphans, at_rest, broken_policies, orphans, overweight, small_disks,
};
use crate::ring_analysis::member_names::{listed, name};
use crate::ring_analysis::shares::{percent, slots_where};
use crate::ring_analysis::zones::{short_groups, zones_without_copies};
use ringdove_protocol::units::size;

/// A change that leads from `ring` to `planned`, and in the end to `last`.
pub(super) struct Forecast<'a> {
    pub ring: &'a Ring,
    pub planned: &'a Ring,
    pub last: &'a Ring,
    pub up: &'a BTreeSet<MemberNumber>,
    pub spaces: &'a BTreeMap<MemberNumber, DiskSpace>,
}

/// The warnings for a change, the gravest first.
pub(super) fn warnings(forecast: &Forecast<'_>) -> Vec<PlanWarning> {
    let Forecast { ring, planned, last, .. } = *forecast;
    let before = at_rest(ring);
    let after = at_rest(last);
    let changes_copies = ring.copies() != last.copies();
    let chooses_shares = changes_copies && last.counts_by_zone();
    let if_changed = |text: Option<String>| text.filter(|_| changes_copies);
    let all = [
        ("no-replica-left", forecast.no_replica_left()),
        ("writes-given-up", forecast.writes_given_up()),
        ("disk-too-small", forecast.disk_too_small(&after)),
        ("policy-not-met", policy_not_met(&before, &after)),
        ("overweight", overweight_members(&before, &after).filter(|_| !chooses_shares)),
        ("quorum-spans-zones", if_changed(quorum_spans_zones(last))),
        ("lost-zone-takes-writes", lost_zone_takes_writes(ring, last)),
        ("few-members", few_members(last).filter(|_| changes_copies || last.counts_by_zone())),
        ("few-copies", if_changed(few_copies(last))),
        ("zone-without-copies", members_without_data(last)),
        ("local-quorums-end", local_quorums_end(ring, last)),
        ("zone-handover", zone_handover(planned)),
    ];
    let warning = |(code, text): (&str, _)| {
        Some(literal::PlanWarning { code: code.to_owned(), text: text? }.build())
    };
    all.into_iter().filter_map(warning).collect()
}

impl Forecast<'_> {
    /// Whether the change goes on without a member's data.
    fn gives_up(&self, member: MemberNumber) -> bool {
        self.last.lost.contains(&member) || self.last.member(member).is_none()
    }

    fn no_replica_left(&self) -> Option<String> {
        let text = |Orphans { slots, members }: Orphans, effect: &str| {
            let names = Vec::from_iter(members.iter().map(|it| name(self.ring, *it)));
            format!(
                "{} of the keys have no replica left, because all are on {}. {effect}",
                percent(slots),
                listed(&names)
            )
        };
        if let Some(lost) = orphans(self.ring, |member| self.gives_up(member)) {
            return Some(text(
                lost,
                "Those keys are lost, and will read as missing. A backup of one of these members can be \
                 restored in its place only before the change, and imported after it.",
            ));
        }
        let leaves = |member| self.last.member(member).is_none_or(|it| it.leaving);
        let stranded = orphans(self.ring, |member| leaves(member) && !self.up.contains(&member))?;
        Some(text(
            stranded,
            "The change waits until these members are back, or until --lost gives those keys up.",
        ))
    }

    /// Warns of the partitions that keep a replica, but lose so many that a quorum may have been among them.
    fn writes_given_up(&self) -> Option<String> {
        let slots = slots_where(self.ring, |at| {
            let lost = at.row.iter().filter(|member| self.gives_up(**member)).count();
            lost > at.row.len() / 2 && lost < at.row.len()
        });
        (slots > 0).then(|| {
            format!(
                "{} of the keys lose a majority of their replicas. Acknowledged writes that had not \
                 reached the others are lost.",
                percent(slots)
            )
        })
    }

    fn disk_too_small(&self, after: &Ring) -> Option<String> {
        let disks = small_disks(self.ring, after, self.spaces).into_iter().map(|disk| {
            format!(
                "{} (needs about {}, has room for {})",
                name(self.ring, disk.member),
                size(disk.needed_bytes),
                size(disk.room_bytes)
            )
        });
        let disks = Vec::from_iter(disks);
        (!disks.is_empty()).then(|| {
            format!(
                "The data will not fit on the disk of {}. Rebalancing waits before a disk is full. Free \
                 some space, or add a node first.",
                listed(&disks)
            )
        })
    }
}

fn policy_not_met(before: &Ring, after: &Ring) -> Option<String> {
    let broken = &broken_policies(after) - &broken_policies(before);
    let buckets = Vec::from_iter(broken.iter().map(ToString::to_string));
    (!buckets.is_empty()).then(|| {
        format!(
            "Requests would be refused for {}, because some keys would have fewer replicas than the \
             policy needs. Change it first; `ringdove bucket list` shows it.",
            listed(&buckets)
        )
    })
}

fn overweight_members(before: &Ring, after: &Ring) -> Option<String> {
    let known = BTreeSet::from_iter(overweight(before).into_iter().flat_map(|it| it.members));
    let mut zones = overweight(after);
    zones.retain(|zone| !zone.members.iter().all(|member| known.contains(member)));
    let sentences = Vec::from_iter(zones.iter().map(|zone| {
        let names = Vec::from_iter(zone.members.iter().map(|it| name(after, *it)));
        format!(
            "Because of the zones, {} would hold {} of all keys, instead of {} by weight.",
            listed(&names),
            percent(zone.slots),
            percent(zone.slots_by_weight)
        )
    }));
    (!sentences.is_empty()).then(|| {
        format!(
            "{} Check the names of the zones, or add members to the small ones.",
            sentences.join(" ")
        )
    })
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
         replicas move, and a zone may have no replica of a key."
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
