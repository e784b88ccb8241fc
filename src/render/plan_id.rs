//! Plan IDs, with which `apply --plan` makes a change exactly as it was planned.
//!
//! Invariant: an ID identifies the ring that the plan was made from, and the changes, in any order.

use std::hash::Hasher;

use ringdove_protocol::pack::pack;
use ringdove_protocol::wire::ChangeSet;
use siphasher::sip::SipHasher24;

/// The ID of a plan: `basis`, which identifies the ring that it was made from, and a hash of its
/// changes.
pub(crate) fn plan_id(basis: &str, changes: &ChangeSet) -> String {
    format!("{basis}-{}", changes_hash(changes))
}

/// The part of a plan ID that identifies the ring; `None` if the plan is for other changes.
pub(crate) fn basis_of<'a>(id: &'a str, changes: &ChangeSet) -> Option<&'a str> {
    match id.split_once('-') {
        Some((basis, planned)) => (planned == changes_hash(changes)).then_some(basis),
        None => Some(id),
    }
}

/// A short hash of the changes, whatever their order.
fn changes_hash(set: &ChangeSet) -> String {
    let mut changes =
        Vec::from_iter(set.changes.iter().map(pack).chain(set.copies.iter().map(pack)));
    changes.sort_unstable();
    let mut hasher = SipHasher24::new();
    changes.iter().for_each(|change| hasher.write(change));
    format!("{:04x}", hasher.finish() as u16)
}
