//! Samples of the binary messages between members.

use ringdove_protocol::causality::{Delta, DotSet, Entry, RetiredActors};
use ringdove_protocol::ring::{Epoch, MemberNumber, Token};
use ringdove_protocol::wire::*;

use super::Sample;
use super::parts::{
    DELTA, ENTRY, KEY, SET, VALUE, delta, dot, entry, framed, key, message_sample, preview, set,
    slot,
};
use crate::Spoken;

pub(super) fn relay_sample(kind: Kind) -> Sample {
    let reason = StoreReason::Write;
    let store = Store { key: key(), delta: delta(), reason, overwrites: true, local: true };
    let (message, mut fields) = if kind == Kind::Relay {
        let recipient = |member, request| Recipient { member: MemberNumber(member), request };
        let recipients = vec![recipient(5, 0x99), recipient(7, 0x9a)];
        let each = [("member", 2), ("its request ID", 8)];
        let fields = [&[("how many recipients", 1)][..], &each, &each].concat();
        (Payload::Relay(Relay { recipients, store }), fields)
    } else {
        let relayed = Relayed { coordinator: MemberNumber(1), epoch: Epoch(4), store };
        (Payload::Relayed(relayed), vec![("coordinator", 2), ("its epoch", 4)])
    };
    fields.extend([("reason: write", 1), ("key", KEY), ("delta", DELTA)]);
    Sample { spoken: Spoken::of(framed(message)), fields }
}

pub(super) fn lane_sample(kind: Kind) -> Sample {
    let clock = set(&[dot(1, 1), dot(1, 2), dot(2, 4)]);
    // Two actors, one range each.
    const CLOCK: usize = 2 + 11 + 11;
    match kind {
        Kind::Store => message_sample(
            Payload::Peer(PeerMessage::Store(Store {
                key: key(),
                delta: delta(),
                reason: StoreReason::Repair,
                overwrites: false,
                local: false,
            })),
            &[("reason: repair", 1), ("key", KEY), ("delta", DELTA)],
        ),
        Kind::KeepHint => message_sample(
            Payload::Peer(PeerMessage::KeepHint(KeepHint {
                owed_to: MemberNumber(3),
                key: key(),
                delta: delta(),
            })),
            &[("owed_to", 2), ("key", KEY), ("delta", DELTA)],
        ),
        Kind::Stored => message_sample(Payload::Peer(PeerMessage::Stored), &[("", 0)]),
        Kind::StoredBeside => {
            message_sample(Payload::Peer(PeerMessage::StoredBeside(clock)), &[("uncovered", CLOCK)])
        }
        Kind::Kept => message_sample(Payload::Peer(PeerMessage::Kept), &[("", 0)]),
        Kind::Declined => message_sample(
            Payload::Peer(PeerMessage::Declined(Decline::NotMine)),
            &[("why: not mine", 1)],
        ),
        Kind::Fetch => message_sample(
            Payload::Peer(PeerMessage::Fetch(Fetch {
                key: key(),
                have: vec![dot(1, 3), dot(2, 4)],
                synced: true,
                local: false,
                digest: false,
                operation: None,
            })),
            &[("key", KEY), ("how many dots", 1), ("dot", 16), ("dot", 16), ("synced", 1)],
        ),
        Kind::Fetched => message_sample(
            Payload::Peer(PeerMessage::Fetched(Fetched {
                recovering: true,
                has_subkeys: false,
                clock,
                entry: entry(),
                recalled: None,
            })),
            &[("recovering", 1), ("clock", CLOCK), ("entry", ENTRY)],
        ),
        Kind::Ask => message_sample(
            Payload::Peer(PeerMessage::Ask(PageRequest {
                nonce: 0xfeed,
                clock: clock.clone(),
                after: Some(key()),
                began: Some(clock),
            })),
            &[("nonce", 8), ("clock", CLOCK), ("after", KEY), ("has began", 1), ("began", CLOCK)],
        ),
        Kind::Page => message_sample(
            Payload::Peer(PeerMessage::Page(AntiEntropyPage {
                nonce: 0xfeed,
                clock: clock.clone(),
                began: set(&[dot(1, 1)]),
                after: None,
                upto: Some(key()),
                entries: vec![(key(), entry())],
                deletes: vec![(dot(2, 4), key())],
                mark: Some(set(&[dot(1, 1)])),
            })),
            &[
                ("nonce", 8),
                ("clock", CLOCK),
                ("began", SET),
                ("after: the slot's beginning", 1),
                ("upto", KEY),
                ("how many entries", 1),
                ("key", KEY),
                ("entry", ENTRY),
                ("how many deletes", 1),
                ("dot", 16),
                ("key", KEY),
                ("has mark", 1),
                ("mark", SET),
            ],
        ),
        Kind::ClocksWanted => message_sample(
            Payload::Peer(PeerMessage::ClocksWanted(ClocksWanted {
                slots: vec![slot(7), slot(300)],
            })),
            &[("how many slots", 1), ("slot", 2), ("slot", 2)],
        ),
        Kind::Clocks => message_sample(
            Payload::Peer(PeerMessage::Clocks(Clocks {
                clocks: vec![(slot(7), set(&[dot(1, 1)]))],
            })),
            &[("how many clocks", 1), ("slot", 2), ("clock", SET)],
        ),
        Kind::ClosingWanted => message_sample(
            Payload::Peer(PeerMessage::ClosingWanted(RetiredDotsRequest {
                slots: vec![slot(7), slot(300)],
            })),
            &[("how many slots", 1), ("slot", 2), ("slot", 2)],
        ),
        Kind::Closing => {
            let dead =
                RetiredActors::new(vec![dot(5, 1).actor, dot(1, 1).actor]).expect("each once");
            let mut report = DotSet::of_retired(1, &dead);
            report.insert(dot(1, 1));
            message_sample(
                Payload::Peer(PeerMessage::Closing(RetiredDotsReport {
                    listed: 2,
                    reports: vec![(slot(7), report)],
                })),
                &[("listed", 4), ("how many reports", 1), ("slot", 2), ("report", SET)],
            )
        }
        Kind::Inspect => message_sample(
            Payload::Peer(PeerMessage::Inspect(Inspect { key: key() })),
            &[("key", 8)],
        ),
        Kind::Inspected => {
            let held = Entry::from_parts(vec![(dot(2, 4), preview())], DotSet::EMPTY);
            let hint = Delta::put(dot(1, 3), preview(), DotSet::EMPTY);
            message_sample(
                Payload::Peer(PeerMessage::Inspected(Inspected {
                    clock,
                    entry: held,
                    hints: vec![(MemberNumber(3), hint)],
                })),
                &[
                    ("clock", CLOCK),
                    ("entry: residual", 2),
                    ("how many values", 1),
                    ("dot", 16),
                    ("glimpse", VALUE + 8),
                    ("how many hints", 1),
                    ("owed_to", 2),
                    ("delta: context", 2),
                    ("is a delete", 1),
                    ("how many values", 1),
                    ("dot", 16),
                    ("glimpse", VALUE + 8),
                ],
            )
        }
        Kind::Listed => {
            let held = Entry::from_parts(vec![(dot(2, 4), ())], set(&[dot(1, 2)]));
            let keys = vec![(key(), held)];
            let slots =
                vec![ListedSlot { slot: slot(7), counts: true, clock, expired: Vec::new(), keys }];
            message_sample(
                Payload::Peer(PeerMessage::Listed(Listed {
                    through: Token(0xffff),
                    slots,
                    names: None,
                })),
                &[
                    ("through", 8),
                    ("how many slots", 1),
                    ("slot", 2),
                    ("counts", 1),
                    ("clock", CLOCK),
                    ("how many keys", 1),
                    ("key", KEY),
                    ("entry: residual", SET),
                    ("how many values", 1),
                    ("dot", 16),
                ],
            )
        }
        _ => message_sample(
            Payload::Peer(PeerMessage::Counted(Counted {
                keys: 10,
                bytes: 4_000,
                conflicts: 3,
                hints: 2,
                recovering: 4,
                missed: vec![MemberNumber(2)],
                siblings: vec![(key(), 2)],
                more: true,
                behind: 0,
            })),
            &[
                ("keys", 8),
                ("bytes", 8),
                ("conflicts", 8),
                ("hints", 8),
                ("recovering", 8),
                ("how many missed", 1),
                ("missed", 2),
                ("more", 1),
                ("how many keys", 1),
                ("key", KEY),
                ("siblings", 2),
            ],
        ),
    }
}
