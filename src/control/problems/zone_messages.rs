//! The texts of problems about copies and zones.
//!
//! The texts of all other problems are in `messages` and `member_messages`.

use ringdove_protocol::ring::Copies;
use ringdove_protocol::shell::{self, Command};

use super::kinds::{Problem, ZoneChange};
use crate::ring_analysis::member_names::listed;

/// The fact, the effect and the remedy of a problem; `None` if its text is not in this module.
pub(super) fn words(problem: &Problem) -> Option<[String; 3]> {
    Some(match problem {
        Problem::CopiesChange { from, to } if from == to => {
            [format!("Copies are returning to {to}."), String::new(), String::new()]
        }
        Problem::CopiesChange { from, to } => [
            format!("Copies are changing from {from} to {to}."),
            String::new(),
            format!("To return to {from}: `ringdove abort`."),
        ],
        Problem::ZoneChange { name, to } => [
            format!("{name} is changing to {}.", zone_name(to)),
            "It hands over all its partitions first.".to_owned(),
            String::new(),
        ],
        Problem::FewMembers { zone, members, copies, fitting } => {
            few_members(zone.as_deref(), *members, *copies, fitting)
        }
        Problem::NoCopiesInZone {
            names,
            zone,
            with_zone,
            example: ZoneChange { member, zone: other },
        } => [
            format!(
                "{} {} in {}.",
                listed(names),
                if names.len() == 1 { "is" } else { "are" },
                if zone.is_empty() {
                    zone_name(zone)
                } else {
                    format!("zone {zone}, which has no copies")
                }
            ),
            "Such members get no data, and forward requests.".to_owned(),
            match with_zone {
                Some(copies) => format!("To give the zone copies: {}.", apply_copies(copies)),
                None => format!(
                    "Move each to a zone with copies, as in {}.",
                    Command::new("apply zone").argument(format!("{member}={other}")).in_backticks()
                ),
            },
        ],
        _ => return None,
    })
}

fn few_members(zone: Option<&str>, members: usize, copies: usize, fitting: &Copies) -> [String; 3] {
    let (subject, start) = match zone {
        Some(zone) => (format!("Zone {zone}"), format!(" with {}", shell::option("--zone", zone))),
        None => ("The cluster".to_owned(), String::new()),
    };
    let members = match members {
        0 => "no member".to_owned(),
        1 => "1 member".to_owned(),
        _ => format!("{members} members"),
    };
    let copies = if copies == 1 { "1 copy".to_owned() } else { format!("{copies} copies") };
    [
        format!("{subject} has {members} for {copies}."),
        "Keys have fewer copies than were asked for.".to_owned(),
        format!("Start more nodes{start}, or ask for fewer: {}.", apply_copies(fitting)),
    ]
}

fn zone_name(zone: &str) -> String {
    if zone.is_empty() { "no zone".to_owned() } else { format!("zone {zone}") }
}

fn apply_copies(copies: &Copies) -> String {
    Command::new("apply copies").arguments(copies.to_words()).in_backticks()
}
