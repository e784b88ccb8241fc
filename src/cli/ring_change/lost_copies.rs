//! The notes about replicas that a ring change takes away, for users who have not seen its plan.

use ringdove_protocol::ring::Copies;
use ringdove_protocol::shell::Command;
use ringdove_protocol::wire::{MemberInfo, PlacementInfo};

use crate::cli::words::{self, count};

fn copies(number: usize) -> String {
    count(number as u64, "copy", "copies")
}

/// A note on what a new replication factor takes away, with the command that undoes it.
pub(super) fn of_factor(before: &PlacementInfo, after: &Copies) -> Option<String> {
    let mut losses = Vec::new();
    if after.total() < before.copies.total() {
        let old = before.copies.total();
        losses.push(format!("each key keeps {} instead of {old}", copies(after.total())));
    }
    if before.copies.is_by_zone() && !after.is_by_zone() {
        losses.push("copies are no longer counted by zone, so a zone may lack a key".to_owned());
    }
    for zone in before.zones.iter().filter(|_| after.is_by_zone()) {
        let name = &zone.name;
        let old = before.copies.zones().find(|it| it.0 == name).map(|it| it.1);
        let new = after.zones().find(|it| it.0 == name).map(|it| it.1);
        losses.push(match (old, new) {
            (None, _) if before.copies.is_by_zone() => continue,
            (_, None) if name.is_empty() => "members without a zone lose all their replicas".into(),
            (_, None) => format!("zone {name} loses all its replicas"),
            (Some(old), Some(new)) if new < old => {
                format!("zone {name} keeps {} instead of {old}", copies(new.into()))
            }
            _ => continue,
        });
    }
    let undo = Command::new("apply copies").arguments(before.copies.to_words());
    (!losses.is_empty()).then(|| format!("{}; to undo this: {undo}", losses.join("; ")))
}

/// Notes on copies for which too few members stay, and on members that stay without data.
pub(super) fn of_members(placement: &PlacementInfo, members: &[MemberInfo]) -> Vec<String> {
    let staying = || members.iter().filter(|member| !member.state.ends_with('L'));
    let is_in =
        |it: &MemberInfo, zone: &str| placement.next_zone(&it.id).unwrap_or(&it.zone) == zone;
    let too_few = |group: &str, members: usize, wanted: usize| {
        (members < wanted).then(|| {
            let wanted = copies(wanted);
            format!("{group} has members for only {members} of its {wanted}, until more nodes join")
        })
    };
    let factor = &placement.copies;
    if !factor.is_by_zone() {
        return Vec::from_iter(too_few("the cluster", staying().count(), factor.total()));
    }
    let mut notes = Vec::from_iter(factor.zones().filter_map(|(zone, wanted)| {
        let members = staying().filter(|member| is_in(member, zone)).count();
        too_few(&format!("zone {zone}"), members, wanted.into())
    }));
    let idle = staying().filter(|member| !factor.zones().any(|(zone, _)| is_in(member, zone)));
    let idle = Vec::from_iter(idle.map(|member| member.name.as_str()));
    if !idle.is_empty() {
        let names = words::members(&idle);
        notes.push(format!("{names} will hold no data, because only other zones have copies"));
    }
    notes
}
