//! Rings for tests: members n1, n2 and so on, each with an even share.
//!
//! Integration tests and tools include this file by its path.

use ringdove::causality::Secret;
use ringdove::ring::{ClusterId, Epoch, Member, MemberNumber, NodeId, Ring, Settings, found};

/// A founder.
pub(crate) fn member(number: u16) -> Member {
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

/// The ring that these members found, with no feature switched on; [`Ring::with_all_features`] switches them on.
pub(crate) fn ring_of(members: impl IntoIterator<Item = Member>) -> Ring {
    let members = members.into_iter().collect();
    found(ClusterId(1), Secret([7; 16]), members, Settings::default())
}
