//! How members are named in messages and in the commands that messages suggest.
//!
//! Invariant: a command finds the member by the name given here. The messages themselves are in
//! `problems`.

use std::net::SocketAddr;

use ringdove_protocol::ring::{MemberNumber, Ring};
use ringdove_protocol::shell::{self, Command};

/// How many names a sentence lists.
const NAMES_SHOWN: usize = 4;

/// The display name of a member, or of a node that was removed while it was down. A member is
/// called "the former" if a later member has its name and address.
pub(crate) fn name(ring: &Ring, number: MemberNumber) -> String {
    let away = || ring.away.iter().find(|away| away.number == number);
    match ring.member(number) {
        None => away().map_or_else(|| format!("member {number}"), |away| away.name.clone()),
        Some(member) if ring.is_reborn(member) => format!("the former {}", member.name),
        Some(member) => member.name.clone(),
    }
}

/// The argument that selects a member in a command. It is the member's name, or its ID if the name
/// is ambiguous or would not survive a shell and the argument parser.
pub(crate) fn command_name(ring: &Ring, number: MemberNumber) -> String {
    let Some(member) = ring.member(number) else { return number.to_string() };
    let alone = ring.members.iter().filter(|other| other.name == member.name).count() == 1;
    if alone && is_plain_argument(&member.name) {
        member.name.clone()
    } else {
        member.id.to_string()
    }
}

/// The command that asks the node at this address for its problems, in backticks.
pub(crate) fn doctor_at(addr: SocketAddr) -> String {
    Command::new("doctor").endpoint(addr).in_backticks()
}

/// The first few names, and how many more there are.
pub(crate) fn listed(names: &[String]) -> String {
    match names.split_at_checked(NAMES_SHOWN) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// `3 partitions`, with the right ending.
pub(crate) fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

fn is_plain_argument(name: &str) -> bool {
    // Commands split lists at commas, and pairs at `=`.
    shell::quote(name) == name && !name.starts_with('-') && !name.contains([',', '='])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_a_command_would_misread_is_not_used() {
        for name in ["n1", "db-3.example.org", "10.0.0.1:7400", "küche"] {
            assert!(is_plain_argument(name), "{name}");
        }
        for name in ["-n", "rack 1", "a,b", "a=b", "ann's", "$x", "[::1]:7400", ""] {
            assert!(!is_plain_argument(name), "{name}");
        }
    }
}
