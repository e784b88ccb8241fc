//! The names of members, in sentences and in commands.
//!
//! Invariant: a command finds the member by the name given here. Not here: messages about members (`problems`).

use crate::ring::{MemberNumber, Ring};
use crate::shell;

/// The name of a member, or of one that left while it was down. A member is "the former" if a new one has its name and
/// address.
pub(super) fn name(ring: &Ring, number: MemberNumber) -> String {
    let away = || ring.away.iter().find(|away| away.number == number);
    match ring.member(number) {
        None => away().map_or_else(|| format!("member {number}"), |away| away.name.clone()),
        Some(member) if ring.is_reborn(member) => format!("the former {}", member.name),
        Some(member) => member.name.clone(),
    }
}

/// A member as commands name it: by its name, or by its ID if another one has the same name or a shell would not
/// pass the name on as it is.
pub(super) fn command_name(ring: &Ring, number: MemberNumber) -> String {
    let Some(member) = ring.member(number) else { return number.to_string() };
    let alone = ring.members.iter().filter(|other| other.name == member.name).count() == 1;
    if alone && is_plain_argument(&member.name) {
        member.name.clone()
    } else {
        member.id.to_string()
    }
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
