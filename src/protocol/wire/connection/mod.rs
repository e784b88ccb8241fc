//! What opens a connection (`handshake`), what shows that it still works (`heartbeat`, `lane_check`),
//! and what ends one that is replaced (`lane_end`).

pub(super) mod handshake;
pub(super) mod heartbeat;
pub(super) mod lane_check;
pub(super) mod lane_end;
