//! Problems of copies and zones: their changes, and copies that do not fit the members.
//!
//! Invariant: the copies that a remedy suggests can be applied to the members that the ring has.

use std::collections::BTreeMap;

use ringdove_protocol::ring::{COPIES_MAX, Copies, Member, Settings};

use super::diagnosis::Diagnosis;
use super::kinds::{Problem, ZoneChange};
use super::{Found, Subject};
use crate::ring_analysis::member_names::command_name;
use crate::ring_analysis::zones::{groups, short_groups, zones_without_copies};

impl Diagnosis<'_> {
    /// Reports unfinished changes of copies and zones, zones with too few members, and members
    /// whose zone has no copies.
    pub(crate) fn placement(&self) -> Vec<Found> {
        let ring = self.ring;
        let changing = ring
            .placement
            .previous
            .clone()
            .map(|from| Problem::CopiesChange { from, to: ring.copies() }.of(Subject::Node));
        let zone_changes = ring.placement.next_zones.iter().map(|(number, zone)| {
            Problem::ZoneChange { name: self.name(*number), to: zone.clone() }.of_member(*number)
        });
        // One or two nodes with the default copies are a usual way to begin.
        let is_default = ring.copies() == Copies::Total(Settings::default().copies);
        let short = short_groups(ring).into_iter().filter(|_| !is_default).map(|group| {
            let (zone, fitting) = (group.zone.map(str::to_owned), self.fitting_copies());
            let (members, copies) = (group.members, group.copies);
            Problem::FewMembers { zone, members, copies, fitting }.of(Subject::Node)
        });
        let idle = zones_without_copies(ring).into_iter();
        let idle = idle.filter_map(|(zone, members)| self.without_copies(zone, &members));
        changing.into_iter().chain(zone_changes).chain(short).chain(idle).collect()
    }

    /// The copies of each zone, as far as it has members for them.
    fn fitting_by_zone(&self) -> BTreeMap<String, u8> {
        let groups = groups(self.ring).into_iter().filter(|group| group.members > 0);
        let fit =
            groups.filter_map(|it| Some((it.zone?.to_owned(), it.copies.min(it.members) as u8)));
        fit.collect()
    }

    /// The most copies, up to the present ones, that the members can hold.
    fn fitting_copies(&self) -> Copies {
        let by_zone = self.fitting_by_zone();
        if !by_zone.is_empty() {
            return Copies::ByZone(by_zone);
        }
        let members = self.ring.members.iter().filter(|member| !member.leaving).count();
        Copies::Total(members.min(self.ring.settings.copies.min(COPIES_MAX).into()).max(1) as u8)
    }

    fn without_copies(&self, zone: &str, members: &[&Member]) -> Option<Found> {
        let numbers = Vec::from_iter(members.iter().map(|member| member.number));
        let mut by_zone = self.fitting_by_zone();
        let other = by_zone.keys().next().or(self.ring.placement.by_zone.keys().next())?.clone();
        let like_others = self.ring.placement.by_zone.values().copied().max()?;
        let room = COPIES_MAX.saturating_sub(by_zone.values().sum());
        by_zone.insert(zone.to_owned(), members.len().min(like_others.min(room).into()) as u8);
        let problem = Problem::NoCopiesInZone {
            names: self.names(&numbers),
            zone: zone.to_owned(),
            // This fails for members without a zone, and if there is no room for another copy.
            with_zone: Some(Copies::ByZone(by_zone)).filter(|copies| copies.check().is_ok()),
            example: ZoneChange { member: command_name(self.ring, *numbers.first()?), zone: other },
        };
        Some(problem.of(Subject::Members(numbers)))
    }
}
