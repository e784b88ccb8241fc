//! Golden tests of conditional writes, leases and watches.

use std::num::NonZeroU128;
use std::time::Duration;

use ringdove_client::{FeedEvent, Versioned};
use ringdove_protocol::causality::{Actor, Dot, DotSet, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{ChangePage, ChangedKey, FeedCursor, KeyState, LeaseInfo, Version};

use super::golden;
use crate::render::*;

fn dot(counter: u64) -> Dot {
    Dot::new(Actor::new(1, 0xa1_b2c0), counter)
}

#[test]
fn golden_conditional_writes() {
    let version = Version::of([dot(7)]);
    let lines = [
        applied_json(version, Some(dot(7)), &[1, 2, 255]),
        applied_json(Version::ABSENT, None, &[1, 2, 255]),
        not_met_json(Some(version)),
        unknown_json(NonZeroU128::new(0x1f)),
        unknown_json(None),
    ];
    golden("conditional.json", &lines.concat());
}

#[test]
fn golden_leases() {
    let lease = |remaining_ms: &str| -> LeaseInfo {
        let json =
            format!(r#"{{"fence":1000000007,"holder":"a\tb","remaining_ms":{remaining_ms}}}"#);
        serde_json::from_str(&json).expect("a lease")
    };
    let leases = [lease("29500"), lease("null")];
    let texts = leases.iter().map(|lease| format!("{}{}\n", lease_text(lease), held_by(lease)));
    golden("leases.txt", &texts.collect::<String>());
    let lines = [
        lease_json(&Key::new("jobs", b"backup").expect("a key"), &leases[0]),
        granted_json(1_000_000_007, Duration::from_millis(26_990)),
        not_granted_json(Some(&leases[1])),
        not_granted_json(None),
    ];
    golden("leases.json", &lines.concat());
}

#[test]
fn golden_watches() {
    let value = |counter, bytes: &'static [u8]| {
        let (stamp, writer) = (1_794_000_131_120 + counter, "till-7".to_owned());
        let meta = Meta { operation: 0, stamp, writer, ttl_ms: None, context: DotSet::EMPTY };
        (dot(counter), Value { meta, bytes: bytes.into() })
    };
    let absent = Versioned::from(KeyState::ABSENT);
    let mut conflict = absent.clone();
    conflict.version = Some(Version::of([dot(1), dot(2)]));
    conflict.data_type = Some(DataType::String);
    conflict.values = vec![value(1, b"tea"), value(2, b"\xff\t\n")];
    conflict.is_short = true;
    let empty = || ChangePage::new(Vec::new(), FeedCursor::seal(vec![1, 2, 3]));
    let page = |changes| FeedEvent::of_page(ChangePage { changes, ..empty() }, false);
    let keys = vec![ChangedKey::new("carts", "ann", false), ChangedKey::new("carts", [0xff], true)];
    let events = [
        FeedEvent::of_page(empty(), true),
        page(keys),
        FeedEvent::of_page(ChangePage { is_reset: true, ..empty() }, false),
    ];

    let key = Key::new("carts", b"ann").expect("a key");
    let states = [(&absent, "absent"), (&conflict, "conflict")];
    let text = states.map(|(state, kind)| state_line(state, kind)).concat();
    golden("watch.txt", &(text + &events.iter().map(feed_text).collect::<String>()));
    let json = states.map(|(state, kind)| state_json(&key, state, kind)).concat();
    golden("watch.json", &(json + &events.map(|event| feed_json(&event, true)).concat()));
    assert_eq!(feed_json(&page(Vec::new()), false), "");
}
