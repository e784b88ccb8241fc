//! Resolves the dot sets in messages against this node's list of retired actor IDs: see
//! [`Resolve`].
//!
//! Invariant: every dot set in a member's message is resolved here, or stays encoded. Not here: the
//! responses to clients, which this node only passes on, and sealed contexts, which are opened
//! where they are used.

use crate::causality::{Resolve, RetiredActors, Unresolved};
use crate::wire::{
    AntiEntropyPage, BatchedMessage, Clocks, Fetched, Inspected, ListedSlot, PageRequest, Payload,
    PeerMessage, RetiredDotsReport, ValuePreview,
};

impl Resolve for PeerMessage {
    fn resolve(&mut self, dead: &RetiredActors) -> Result<(), Unresolved> {
        match self {
            PeerMessage::Store(store) => store.delta.resolve(dead),
            PeerMessage::KeepHint(hint) => hint.delta.resolve(dead),
            PeerMessage::StoredBeside(uncovered) => uncovered.resolve(dead),
            PeerMessage::Fetched(Fetched {
                clock,
                entry,
                recovering: _,
                has_subkeys: _,
                recalled: _,
            }) => {
                clock.resolve(dead)?;
                entry.resolve(dead)
            }
            PeerMessage::Clocks(Clocks { clocks }) => {
                clocks.iter_mut().try_for_each(|(_, clock)| clock.resolve(dead))
            }
            PeerMessage::Closing(RetiredDotsReport { listed: _, reports }) => {
                reports.iter_mut().try_for_each(|(_, report)| report.resolve(dead))
            }
            PeerMessage::Ask(ask) => ask.resolve(dead),
            PeerMessage::Page(page) => page.resolve(dead),
            PeerMessage::Inspected(inspected) => inspected.resolve(dead),
            PeerMessage::Listed(listed) => {
                listed.slots.iter_mut().try_for_each(|slot| slot.resolve(dead))
            }
            // These messages have no dot sets.
            PeerMessage::Stored
            | PeerMessage::Kept
            | PeerMessage::Remember(_)
            | PeerMessage::Declined(_)
            | PeerMessage::Fetch(_)
            | PeerMessage::Summary(_)
            | PeerMessage::SlotHashes(_)
            | PeerMessage::ClocksWanted(_)
            | PeerMessage::ClosingWanted(_)
            | PeerMessage::Inspect(_)
            | PeerMessage::Count(_)
            | PeerMessage::Counted(_)
            | PeerMessage::List(_) => Ok(()),
        }
    }
}

impl Resolve for Payload {
    fn resolve(&mut self, dead: &RetiredActors) -> Result<(), Unresolved> {
        match self {
            Payload::Peer(message) => message.resolve(dead),
            Payload::WriteBatch(batch) => {
                batch.needs.resolve(dead)?;
                batch.deltas.iter_mut().try_for_each(|(_, delta)| delta.resolve(dead))
            }
            Payload::Batched(BatchedMessage::Confirmed(Clocks { clocks })) => {
                clocks.iter_mut().try_for_each(|(_, clock)| clock.resolve(dead))
            }
            Payload::Batched(_) => Ok(()),
            // A node only passes on the dot sets in the messages of clients.
            Payload::Request(_) | Payload::Response(_) => Ok(()),
            // The `Store` inside is resolved when it is unwrapped, after it has been passed on.
            Payload::Relay(_) | Payload::Relayed(_) => Ok(()),
            Payload::Publish(_)
            | Payload::Activity(_)
            | Payload::Wait(_)
            | Payload::Time(_)
            | Payload::Copy(_) => Ok(()),
        }
    }
}

impl Resolve for PageRequest {
    fn resolve(&mut self, dead: &RetiredActors) -> Result<(), Unresolved> {
        let PageRequest { nonce: _, clock, after: _, began } = self;
        clock.resolve(dead)?;
        began.resolve(dead)
    }
}

impl Resolve for AntiEntropyPage {
    fn resolve(&mut self, dead: &RetiredActors) -> Result<(), Unresolved> {
        let AntiEntropyPage {
            nonce: _,
            clock,
            began,
            after: _,
            upto: _,
            entries,
            deletes: _,
            mark,
        } = self;
        clock.resolve(dead)?;
        began.resolve(dead)?;
        mark.resolve(dead)?;
        entries.iter_mut().try_for_each(|(_, entry)| entry.resolve(dead))
    }
}

impl Resolve for Inspected {
    fn resolve(&mut self, dead: &RetiredActors) -> Result<(), Unresolved> {
        let Inspected { clock, entry, hints } = self;
        clock.resolve(dead)?;
        entry.resolve(dead)?;
        hints.iter_mut().try_for_each(|(_, delta)| delta.resolve(dead))
    }
}

impl Resolve for ListedSlot {
    fn resolve(&mut self, dead: &RetiredActors) -> Result<(), Unresolved> {
        let ListedSlot { slot: _, counts: _, clock, expired: _, keys } = self;
        clock.resolve(dead)?;
        keys.iter_mut().try_for_each(|(_, entry)| entry.resolve(dead))
    }
}

impl Resolve for ValuePreview {
    fn resolve(&mut self, dead: &RetiredActors) -> Result<(), Unresolved> {
        self.meta.resolve(dead)
    }
}
