//! Finds out whether a later change has undone the one that a command waits for.
//!
//! Rebalancing also ends when another operator aborts a change, or replaces it by their own. The
//! command must not report that as the completion of its change.

use ringdove_protocol::ring::Copies;
use ringdove_protocol::wire::{ChangeSet, MemberInfo, ProposedChange};

/// The cluster once rebalancing is complete.
pub(super) struct Outcome<'a> {
    pub(super) members: &'a [MemberInfo],
    /// `None` if the node is of a release that cannot change the replication factor.
    pub(super) copies: Option<&'a Copies>,
}

/// The first part of `asked` that does not hold in the end, as a clause. `before` are the members
/// from before the change, because a name may belong to another node afterwards.
pub(super) fn overruled(
    asked: &ChangeSet,
    before: &[MemberInfo],
    end: &Outcome<'_>,
) -> Option<String> {
    if let Some((asked, is)) = asked.copies.as_ref().zip(end.copies).filter(|(a, b)| a != b) {
        return Some(format!("the copies are {is}, not {asked}"));
    }
    let now = |called: &str| {
        let has_id = |it: &&MemberInfo| called.len() >= 8 && it.id.starts_with(called);
        let was = before.iter().find(has_id).or(before.iter().find(|it| it.name == called))?;
        end.members.iter().find(|it| it.id == was.id)
    };
    asked.changes.iter().find_map(|change| match change {
        ProposedChange::Leave { member, .. } | ProposedChange::Replace { member, .. } => {
            now(member).map(|it| format!("{} is still a member", it.name))
        }
        ProposedChange::Weight { member, weight } => now(member)
            .filter(|it| it.weight != *weight)
            .map(|it| format!("the weight of {} is {}, not {weight}", it.name, it.weight)),
        ProposedChange::Zone { member, zone } => now(member)
            .filter(|it| it.zone != *zone)
            .map(|it| format!("the zone of {} is {:?}, not {zone:?}", it.name, it.zone)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, id: &str) -> MemberInfo {
        let member = serde_json::json!({
            "name": name, "id": id.repeat(32), "addr": "", "zone": "east", "state": "UN",
            "leader": false, "me": false, "number": 1, "share_percent": "", "weight": 1,
        });
        serde_json::from_value(member).expect("a member")
    }

    fn check(change: ProposedChange, end: &[MemberInfo]) -> Option<String> {
        overruled(&change.into(), &[member("ann", "a")], &Outcome { members: end, copies: None })
    }

    #[test]
    fn a_member_that_should_have_left_is_named() {
        let leave = |member: &str| ProposedChange::Leave { member: member.to_owned(), lost: false };
        for called in ["ann", "aaaaaaaa"] {
            let said = check(leave(called), &[member("ann", "a")]);
            assert_eq!(said.as_deref(), Some("ann is still a member"));
        }
        assert_eq!(check(leave("ann"), &[member("ann", "b")]), None, "another node has its name");
    }

    #[test]
    fn another_weight_or_zone_is_named() {
        let end = [member("ann", "a")];
        let weight = |weight| ProposedChange::Weight { member: "ann".to_owned(), weight };
        let zone = |to: &str| ProposedChange::Zone { member: "ann".to_owned(), zone: to.into() };
        assert_eq!((check(weight(1), &end), check(zone("east"), &end)), (None, None));
        assert_eq!(check(weight(2), &end).as_deref(), Some("the weight of ann is 1, not 2"));
        let said = check(zone("west"), &end);
        assert_eq!(said.as_deref(), Some(r#"the zone of ann is "east", not "west""#));
    }
}
