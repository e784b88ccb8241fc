//! Messages to members that run an earlier release.

use crate::wire::{Count, Counted, PROTOCOL_KEYS, PROTOCOL_STORED_BESIDE, PeerMessage, Store};

/// The message that a member with this protocol gets instead, if it cannot read the given one.
pub(in crate::wire) fn peer_message_for(
    protocol: u16,
    message: &PeerMessage,
) -> Option<PeerMessage> {
    let before_stored_beside = protocol < PROTOCOL_STORED_BESIDE;
    match message {
        PeerMessage::Store(store) => (before_stored_beside && store.overwrites)
            .then(|| PeerMessage::Store(Store { overwrites: false, ..store.clone() })),
        PeerMessage::StoredBeside(_) => before_stored_beside.then_some(PeerMessage::Stored),
        PeerMessage::Counted(counted) => (before_stored_beside && counted.behind > 0)
            .then(|| PeerMessage::Counted(Counted { behind: 0, ..counted.clone() })),
        // The member answers a count at once. That answer tells the sender that no list will come.
        PeerMessage::List(list) => (protocol < PROTOCOL_KEYS).then(|| {
            let (class, classes) = (list.class, list.classes);
            PeerMessage::Count(Count { class, classes, bucket: None, limit: 0 })
        }),
        PeerMessage::KeepHint(_)
        | PeerMessage::Stored
        | PeerMessage::Declined(_)
        | PeerMessage::Fetch(_)
        | PeerMessage::Fetched(_)
        | PeerMessage::Kept
        | PeerMessage::Summary(_)
        | PeerMessage::SlotHashes(_)
        | PeerMessage::ClocksWanted(_)
        | PeerMessage::Clocks(_)
        | PeerMessage::ClosingWanted(_)
        | PeerMessage::Closing(_)
        | PeerMessage::Ask(_)
        | PeerMessage::Page(_)
        | PeerMessage::Inspect(_)
        | PeerMessage::Inspected(_)
        | PeerMessage::Count(_)
        | PeerMessage::Listed(_) => None,
    }
}
