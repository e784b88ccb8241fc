//! Samples of versions, leases, watches and the feed of changes.

use std::num::NonZeroU128;

use ringdove::ring::{ClusterId, MemberNumber};
use ringdove::wire::*;

use super::Sample;
use super::parts::{dot, framed, key, value};
use crate::Spoken;

/// The state of a string with one value.
pub fn key_state() -> KeyState {
    let mut state = KeyState::ABSENT;
    state.data_type = Some(ringdove::types::DataType::String);
    state.version = Some(Version::of([dot(1, 2)]));
    state.values.push((dot(1, 2), value(b"tea")).into());
    state.context = "sealed".into();
    state
}

/// The answer to a watch that has seen a change.
pub(super) fn watched() -> Sample {
    let answer = Response::Watched(Watched::new(key_state(), "sealed".into()));
    Sample { spoken: Spoken::Response(framed(answer)), fields: Vec::new() }
}

pub(super) fn between_members(message: WaitMessage) -> Sample {
    Sample { spoken: Spoken::Payload(framed(message.into())), fields: Vec::new() }
}

fn position() -> JournalPosition {
    JournalPosition { journal: 0x1122_3344_5566_7788, next: 300, gap: Gap::Before(200) }
}

pub(super) fn read_journal() -> Sample {
    between_members(WaitMessage::ReadJournal(ReadJournal {
        from: JournalStart::At(position()),
        wanted: KeyFilter { bucket: Some("cart".to_owned()), prefix: b"an".to_vec() },
        conflicts_only: true,
        limit: 1000,
        bytes: 65_536,
        wait_ms: 30_000,
    }))
}

pub(super) fn journal_page() -> Sample {
    let changes = vec![(299, ChangedKey::new("cart", "ann", true))];
    between_members(WaitMessage::JournalPage(JournalPage {
        changes,
        position: position(),
        end: 400,
    }))
}

fn cursor() -> FeedCursor {
    let members = [
        (MemberNumber(1), MemberPositions { has_left: false, shards: [(0, position())].into() }),
        (MemberNumber(2), MemberPositions { has_left: true, shards: [].into() }),
    ];
    FeedPositions { cluster: ClusterId(0xc1), highest: 2, members: members.into() }.encode()
}

/// The commands that compare versions, read a key's state, and handle a lease.
fn serial_commands() -> Action {
    let versions = vec![Version::ABSENT, Version::of([dot(1, 2)])];
    let (condition, expiry) = (Condition::Version(versions.clone()), Expiry::Never);
    let all = vec![
        Command::SetIf { condition, value: "tea".into(), expiry, get: false },
        Command::DeleteIf { condition: Condition::OtherVersion(versions) },
        Command::Read { bytes: true },
        Command::Lease(LeaseCommand::Acquire { holder: "till-3".to_owned(), ttl_ms: 900, id: 5 }),
        Command::Lease(LeaseCommand::Renew { fence: 7, ttl_ms: 900 }),
        Command::Lease(LeaseCommand::Release { fence: 7 }),
        Command::Lease(LeaseCommand::Inspect),
    ];
    let mut commands = Commands::new(all, Level::Quorum, "till-3");
    commands.operation = NonZeroU128::new(0x0f0e_0d0c);
    Action::Commands(commands)
}

fn serial_results() -> Response {
    let lease = serde_json::json!({ "fence": 7, "holder": "till-3", "remaining_ms": 900 });
    let all = vec![
        CommandResult::State(Box::new(key_state())),
        CommandResult::Lease {
            is_done: true,
            lease: serde_json::from_value(lease).expect("a lease"),
        },
        CommandResult::Lease { is_done: false, lease: None },
        CommandResult::Error(CommandError::NotALease),
        CommandResult::Error(CommandError::OperationReused),
    ];
    Response::Results(Results::new(all, true))
}

/// The forms that versions, leases, watches and the feed add to other kinds, each with the name of
/// its vector.
pub fn with_watches() -> [(&'static str, Sample); 5] {
    let operation =
        |action| Spoken::Request(framed(Request::Operation(Operation::new(key(), action))));
    let watch = Watch::new(Some(Version::of([dot(1, 2)])), 30_000).with_floor("sealed".into());
    let query = ChangeQuery::new(Some("cart".to_owned())).with_prefix("an").with_wait_ms(30_000);
    let query = ClusterRequest::Changes(query.with_cursor(Some(cursor())));
    let mut page = ChangePage::new(vec![ChangedKey::new("cart", "ann", false)], cursor());
    page.missing.push("blue".to_owned());
    [
        ("serial-commands", operation(serial_commands())),
        ("serial-results", Spoken::Response(framed(serial_results()))),
        ("watch", operation(Action::Watch(watch))),
        ("feed-query", Spoken::Request(framed(Request::Cluster(query)))),
        (
            "feed-page",
            Spoken::Response(framed(Response::ClusterAnswer(ClusterAnswer::Changes(page)))),
        ),
    ]
    .map(|(name, spoken)| (name, Sample { spoken, fields: Vec::new() }))
}
