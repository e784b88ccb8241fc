//! Samples of versions and leases.

use std::num::NonZeroU128;

use ringdove_protocol::wire::*;

use super::Sample;
use super::parts::{dot, framed, key, value};
use crate::Spoken;

/// The state of a string with one value.
pub fn key_state() -> KeyState {
    let mut state = KeyState::ABSENT;
    state.data_type = Some(ringdove_protocol::types::DataType::String);
    state.version = Some(Version::of([dot(1, 2)]));
    state.values.push((dot(1, 2), value(b"tea")).into());
    state.context = "sealed".into();
    state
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

/// The forms that versions and leases add to other kinds, each with the name of its vector.
pub fn with_leases() -> [(&'static str, Sample); 2] {
    let request = Request::Operation(Operation::new(key(), serial_commands()));
    [
        ("serial-commands", Spoken::of(framed(request))),
        ("serial-results", Spoken::of(framed(serial_results()))),
    ]
    .map(|(name, spoken)| (name, Sample { spoken, fields: Vec::new() }))
}
