//! Samples of renewals, and of the messages that carry them.

use ringdove_protocol::causality::{Delta, DotSet, Entry, Renewal, Renewals};
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::*;

use super::parts::{KEY, SET, dot, key, message_sample, set, slot};
use super::{Sample, sample};
use crate::Spoken;

/// A renewal until 900 ms, if that is later than the key's deadline.
pub fn renew() -> Renew {
    let mut renew = Renew::new(Some(900), Level::Quorum);
    renew.conditions.later = true;
    renew
}

/// A forwarded renewal.
pub(super) fn operation() -> Sample {
    let Spoken::Message(frame) = sample(Kind::Put).spoken else { panic!("a put") };
    let mut operation = Operation::new(key(), Action::Renew(renew()))
        .with_level(Level::Count(2), true)
        .with_timeout_ms(5_000);
    operation.forwarded = true;
    Sample { spoken: Spoken::of(frame.map(|_| Request::Operation(operation))), fields: Vec::new() }
}

/// The forms that only renewals have, each with the name of its vector.
pub fn with_renewals() -> Vec<(&'static str, Sample)> {
    const RENEWALS: usize = 1 + 1 + 9 + 9 + 1 + 2 + SET;
    let renewal =
        Renewal { value: dot(2, 4), began: 7, deadline: Some(900), context: set(&[dot(1, 1)]) };
    let renewals: Renewals = [(dot(1, 2), renewal)].into_iter().collect();
    let delta = Delta::renew(renewals.clone());
    let store =
        Store { key: key(), delta, reason: StoreReason::Write, overwrites: false, local: false };
    let keys = vec![(
        key(),
        Entry::from_parts(vec![(dot(2, 4), ())], DotSet::EMPTY).with_renewals(renewals),
    )];
    let listed = ListedSlot {
        slot: slot(7),
        counts: true,
        clock: DotSet::EMPTY,
        expired: vec![dot(2, 4)],
        keys,
    };
    let listed = Listed { through: Token(0xffff), slots: vec![listed], names: None };
    let store_fields = [
        ("reason", 1),
        ("key", KEY),
        ("context", 2),
        ("flags", 1),
        ("renewals", RENEWALS),
        ("how many values", 1),
    ];
    let listed_fields = [
        ("through", 8),
        ("how many slots", 1),
        ("slot", 2),
        ("flags", 1),
        ("expired", 1 + 16),
        ("clock", 2),
        ("how many keys", 1),
        ("key", KEY),
        ("it has renewals", 2),
        ("renewals", RENEWALS),
        ("residual", 2),
        ("values", 1 + 16),
    ];
    vec![
        ("store", message_sample(PeerMessage::Store(store).into(), &store_fields)),
        ("listed", message_sample(PeerMessage::Listed(listed).into(), &listed_fields)),
    ]
}
