//! The state of the exchanges that pull slots.
//!
//! ```text
//!   queue ─▶ Ready ─▶ Requested ─▶ ended
//!             ▲ ▲        │  │
//!             │ └────────┘  │      a page has arrived, and the slot has more
//!     Interrupted ◀─────────┘      the source was lost; the slot must be queued again
//! ```
//!
//! Invariant: a slot is in at most one stage. An urgent exchange runs beside that, and has none.
//! Not here: its requests (`pull`), its pages (`page`), and what it proves (`catch_up`).

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeBounds;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Slot};

/// A slot that is being pulled from a peer.
#[derive(Debug)]
pub(in crate::shard) struct Exchange {
    pub(in crate::shard) slot: Slot,
    /// The present source.
    pub(super) peer: MemberNumber,
    /// A random number that the pages of this exchange repeat.
    pub(super) nonce: u64,
    pub(super) cursor: Cursor,
    pub(super) mode: Mode,
    pub(super) follow_up: Option<FollowUp>,
}

/// How far an exchange has got. It outlasts an interruption.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// The key at which the last page ended.
    pub(super) after: Option<Key>,
    /// The clock of the first page, which is adopted with the last.
    pub(super) began: Option<DotSet>,
    /// The local clock after the previous page, if any page so far was part of a full list.
    pub(super) had: Option<DotSet>,
    /// A part of the local clock that is cheap to send with each request.
    pub(super) small_clock: Option<DotSet>,
}

/// How an exchange is paced, and where its pages come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// A request waits for it, so it stays with its peer and ignores the limits on copying.
    Urgent,
    /// All pages come from its peer.
    OneSource,
    /// The pages come from several replicas in turn.
    Rotating { first_source: MemberNumber, bytes_from_source: u64 },
}

/// The pull that follows an exchange with another replica than the slot was queued for.
#[derive(Debug, Clone, Copy)]
pub(super) enum FollowUp {
    /// The source is a neighbour, and this peer in another zone may have more.
    OtherZone(MemberNumber),
    /// The source only shares the work of this peer, which is asked if the source has nothing new.
    IfNothingNew(MemberNumber),
}

impl FollowUp {
    pub(super) fn peer(self) -> MemberNumber {
        let (FollowUp::OtherZone(peer) | FollowUp::IfNothingNew(peer)) = self;
        peer
    }
}

impl Exchange {
    pub(super) fn new(slot: Slot, peer: MemberNumber, nonce: u64, mode: Mode) -> Self {
        Exchange { slot, peer, nonce, cursor: Cursor::default(), mode, follow_up: None }
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.mode == Mode::Urgent
    }

    /// Leaves the rest to the first source, because another has failed. Returns `false` if it was
    /// the first.
    pub(super) fn return_to_first_source(&mut self) -> bool {
        let Mode::Rotating { first_source, .. } = self.mode else { return false };
        self.mode = Mode::OneSource;
        std::mem::replace(&mut self.peer, first_source) != first_source
    }
}

/// Where the exchange of a slot stands.
#[derive(Debug)]
pub(super) enum Stage {
    /// The exchange with this ID waits until the limits allow its next request.
    Ready(u64),
    /// It waits for a page.
    Requested,
    /// It broke off after some pages. The slot's next exchange goes on from there.
    Interrupted(Box<Cursor>),
}

/// The stage of each slot that has one.
#[derive(Debug, Default)]
pub(super) struct Stages {
    by_slot: BTreeMap<Slot, Stage>,
    /// The IDs in [`Stage::Ready`], in the order of their turns.
    ready: VecDeque<u64>,
    /// How many slots are ready or requested.
    active: usize,
}

impl Stages {
    /// Moves a slot to a stage. One that is ready gets the last turn.
    pub(super) fn set(&mut self, slot: Slot, stage: Stage) {
        self.take(slot);
        if let Stage::Ready(id) = stage {
            self.ready.push_back(id);
        }
        self.active += usize::from(stage.is_active());
        self.by_slot.insert(slot, stage);
    }

    /// Makes a slot ready, with the first turn.
    pub(super) fn set_ready_first(&mut self, slot: Slot, id: u64) {
        self.set(slot, Stage::Ready(id));
        self.ready.rotate_right(1);
    }

    /// Removes the stage of a slot, and returns it.
    pub(super) fn take(&mut self, slot: Slot) -> Option<Stage> {
        let stage = self.by_slot.remove(&slot)?;
        if let Stage::Ready(id) = stage {
            self.ready.retain(|other| *other != id);
        }
        self.active -= usize::from(stage.is_active());
        Some(stage)
    }

    /// Forgets where the interrupted exchanges of some slots have stopped.
    pub(super) fn forget_interrupted(&mut self, about: impl Fn(Slot) -> bool) {
        self.by_slot.retain(|slot, stage| stage.is_active() || !about(*slot));
    }

    pub(super) fn ready(&self) -> &VecDeque<u64> {
        &self.ready
    }

    /// How many slots are being pulled.
    pub(super) fn active_count(&self) -> usize {
        self.active
    }

    pub(super) fn is_active(&self, slot: Slot) -> bool {
        self.by_slot.get(&slot).is_some_and(Stage::is_active)
    }

    /// The slots that are being pulled, in ascending order within a range.
    pub(super) fn active(&self, range: impl RangeBounds<Slot>) -> impl Iterator<Item = Slot> {
        self.by_slot.range(range).filter(|(_, stage)| stage.is_active()).map(|(slot, _)| *slot)
    }
}

impl Stage {
    fn is_active(&self) -> bool {
        !matches!(self, Stage::Interrupted(_))
    }
}
