//! Messages of control machines, and their saved state. Checksums in the input do not matter.

use ringdove_control::ControlState;
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::{Header, Kind};

use crate::{frames, memory};

const STATE_HEADER_BYTES: usize = 12;

/// Checks the input as the body of a control frame.
pub(crate) fn check_message(body: &[u8]) {
    let body = body.to_vec().into();
    let header = Header::new(Kind::Control);
    frames::comes_back(header, &body, ControlMessage::decode, ControlMessage::encode);
}

/// Checks the input as the file with the control state.
pub(crate) fn check_state(bytes: &[u8]) {
    let _ = ControlState::decode(bytes);
    let Some(sealed) = sealed(bytes) else { return };
    let Ok(state) = memory::packed(bytes.len(), || ControlState::decode(&sealed)) else { return };
    assert_eq!(ControlState::decode(&state.encode()).as_ref(), Ok(&state));
}

/// The input with a correct checksum, which datagrams and the state file have at the same offset.
pub(crate) fn sealed(bytes: &[u8]) -> Option<Vec<u8>> {
    let (header, body) = bytes.split_at_checked(STATE_HEADER_BYTES)?;
    let checksum = crc32c::crc32c(body).to_le_bytes();
    Some([&header[..STATE_HEADER_BYTES - checksum.len()], &checksum, body].concat())
}
