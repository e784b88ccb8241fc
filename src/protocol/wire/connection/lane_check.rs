//! The requests by which a node checks that a lane to a member carries large messages.
//!
//! A check consists of `Fetch` requests for a long key that nobody stores. A member answers them
//! without its disk, if only by declining. Not here: when a lane is checked, and what a missing answer
//! means (`control`).

use crate::key::{DEFAULT_BUCKET, Key};
use crate::ring::{Epoch, Slot, Token};
use crate::wire::{ClocksWanted, ExchangeRole, Fetch, Frame, Payload, PeerMessage};

/// A check has so many requests with keys of this length, which is more than a jumbo frame holds.
const REQUESTS: usize = 3;
const KEY_BYTES: usize = 3 << 10;

/// Which check is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckId {
    /// Checks with the same number here take the same lane.
    pub lane: u64,
    /// Tells the answers to this check from those to earlier ones.
    pub serial: u16,
}

/// One check of a lane.
#[derive(Debug, Clone)]
pub struct LaneCheck {
    key: Key,
    token: Token,
    request: u64,
}

impl LaneCheck {
    /// The highest request ID of checks. A shard counts its own IDs up from a random number.
    pub const REQUEST: u64 = u64::MAX;

    /// About the size of its frames.
    pub const BYTES: u64 = (REQUESTS * KEY_BYTES) as u64;

    /// The check with this ID.
    pub fn new(CheckId { lane, serial }: CheckId) -> Self {
        let mut name = lane.to_string().into_bytes();
        name.resize(KEY_BYTES, b'-');
        let key = Key::new(DEFAULT_BUCKET, &name).expect("it is below the limit");
        LaneCheck { token: Token::of(&key), key, request: Self::REQUEST - u64::from(serial) }
    }

    /// The slot, which chooses the lane.
    pub fn slot(&self) -> Slot {
        self.token.slot()
    }

    /// The request ID, which the repetitions of a check share.
    pub fn request(&self) -> u64 {
        self.request
    }

    /// A small frame that does as well if the lane has large ones ahead of it.
    pub fn short_frame(&self, epoch: Epoch) -> Frame<Payload> {
        let message = PeerMessage::ClocksWanted(ClocksWanted { slots: Vec::new() }).into();
        Frame { slot: self.slot(), epoch, request: self.request, token: Token(0), message }
    }

    /// The frames to send.
    pub fn frames(self, epoch: Epoch) -> impl Iterator<Item = Frame<Payload>> {
        let LaneCheck { key, token, request } = self;
        let fetch = Fetch {
            key,
            have: Vec::new(),
            synced: false,
            local: false,
            digest: false,
            operation: None,
        };
        std::iter::repeat_n(fetch, REQUESTS).map(move |fetch| {
            let message = PeerMessage::Fetch(fetch).into();
            Frame { slot: token.slot(), epoch, request, token, message }
        })
    }

    /// The serial number of the check that has this request ID, if any has.
    #[inline]
    pub fn serial_of(request: u64) -> Option<u16> {
        u16::try_from(Self::REQUEST - request).ok()
    }

    /// The serial number of the check that a frame answers, if it answers one.
    #[inline]
    pub fn answered_by(frame: &Frame<Payload>) -> Option<u16> {
        Self::serial_of(frame.request)
            .filter(|_| frame.message.kind().part() == ExchangeRole::Answers)
    }
}
