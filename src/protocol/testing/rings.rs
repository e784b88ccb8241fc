//! Rings for tests, whose members n1, n2 and so on have equal shares.

use crate::causality::Secret;
use crate::ring::{ClusterId, Epoch, Member, MemberNumber, NodeId, Ring, Settings, found};

/// The founding member with this number.
pub fn member(number: u16) -> Member {
    Member {
        number: MemberNumber(number),
        id: NodeId(number.into()),
        name: format!("n{number}"),
        addr: ([127, 0, 0, 1], 7400 + number).into(),
        zone: String::new(),
        weight: 1,
        since: Epoch(1),
        leaving: false,
    }
}

/// The first ring of a cluster with these founders.
pub fn ring_of(members: impl IntoIterator<Item = Member>) -> Ring {
    let members = members.into_iter().collect();
    found(ClusterId(1), Secret([7; 16]), members, Settings::default())
}
