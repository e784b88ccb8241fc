//! Sends the checks of lanes that the control machine asks for, and reports their answers.
//!
//! A check consists of `Fetch` requests for a long key that nobody stores. Every release answers them
//! without its disk, if only by declining. Not here: when a lane is checked, and what a missing answer
//! means (`control`).

use super::driver::Driver;
use crate::key::{DEFAULT_BUCKET, Key};
use crate::ring::{MemberNumber, Token};
use crate::storage::Disk;
use crate::wire::{Fetch, Frame, PeerMessage};

/// The request ID of all checks. A shard counts its own IDs up from a random number.
pub(super) const CHECK_REQUEST: u64 = u64::MAX;
/// A check has so many requests with keys of this length, which is more than a jumbo frame holds.
const REQUESTS: usize = 3;
const KEY_BYTES: usize = 3 << 10;

/// The key of the check with this number. Its slot chooses the lane.
pub(in crate::server) fn key_of_check(number: u64) -> Key {
    let name = format!("{number:-<KEY_BYTES$}");
    Key::new(DEFAULT_BUCKET, name.as_bytes()).expect("it is below the limit")
}

impl<D: Disk> Driver<D> {
    /// Sends a check on the lane of a key of this shard.
    pub(super) fn check_lane(&mut self, member: MemberNumber, key: &Key) {
        let Some(epoch) = self.lanes.view().map(|view| view.ring.epoch) else { return };
        let token = Token::of(key);
        let fetch =
            Fetch { key: key.clone(), have: Vec::new(), synced: false, local: false, digest: true };
        for _ in 0..REQUESTS {
            let message = PeerMessage::Fetch(fetch.clone()).into();
            self.send(
                member,
                Frame { slot: token.slot(), epoch, request: CHECK_REQUEST, token, message },
            );
        }
    }
}
