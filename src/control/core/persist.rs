//! Saves the control state, and resumes what waited for it.
//!
//! A full or failing disk may refuse a state. The current state is then retried every few seconds.
//! Meanwhile this node gives no vote and adopts no ring, because both wait for the disk. It
//! announces that it cannot lead, so another member does.
//!
//! Invariant: nothing that depends on a state proceeds before that state, or a later one, is
//! fsynced. `server` writes the file, and `register` decides which votes and rings wait for which
//! state.

use std::hash::Hasher;
use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::causality::Secret;
use ringdove_protocol::ring::NodeId;
use siphasher::sip128::{Hasher128, SipHasher24 as SipHasher128};

use super::{Core, Phase};
use crate::event::{Effect, Now};
use crate::founding::{Founding, Pending};
use crate::gossip::Basis;
use crate::register::{Kept, Register};
use crate::state::saved_time::SavedTime;

/// How often a state that the disk refused is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Tracks the numbered states that were handed to the server for saving.
#[derive(Debug, Default)]
pub(crate) struct PersistState {
    /// The number of the last state.
    last: u64,
    /// The number of the state that the current phase waits for, if any.
    awaited: Option<u64>,
    /// The disk's last refusal, while it refuses.
    refusal: Option<Refusal>,
    /// The protocol that this node has committed to.
    protocol: u16,
    /// The number of the first state that has that protocol.
    protocol_since: u64,
}

#[derive(Debug)]
struct Refusal {
    /// The number of the last state that was refused.
    number: u64,
    why: String,
    since: Now,
    /// When the next attempt is due.
    retry_at: Now,
}

impl PersistState {
    /// Since when the disk refuses this node's state, and why; `None` while it does not.
    pub(crate) fn refusal(&self) -> Option<(Now, &str)> {
        self.refusal.as_ref().map(|refusal| (refusal.since, refusal.why.as_str()))
    }

    /// When a refused state is retried.
    pub(crate) fn next_retry(&self) -> Option<Now> {
        self.refusal.as_ref().map(|refusal| refusal.retry_at)
    }
}

impl Core {
    /// Stops this node from voting. Called when members remember more of its logs than they hold,
    /// because votes may then be missing from the disk, too.
    pub(crate) fn forget_votes(&mut self) {
        if self.register.forget() {
            let sentence = "other members remember newer data of this node: it has gone back to a backup \
                            or a snapshot; restart it, and it will rejoin with a new node ID";
            self.effects.push(Effect::Log(log::Level::Error, sentence.to_owned()));
            self.persist_register();
        }
    }

    /// Asks the server to save the state. `awaited` says that the current phase cannot proceed
    /// without it.
    pub(crate) fn persist(&mut self, awaited: bool) {
        self.persistence.last += 1;
        // The register's votes share one file with the rest, so every save must carry their latest
        // version.
        self.me.state.keep(self.register.kept());
        self.register.handed_out(self.persistence.last);
        if self.persistence.protocol < self.me.state.protocol {
            self.persistence.protocol = self.me.state.protocol;
            self.persistence.protocol_since = self.persistence.last;
        }
        if awaited {
            self.persistence.awaited = Some(self.persistence.last);
        }
        if let Some(refusal) = &mut self.persistence.refusal {
            refusal.retry_at = self.me.now + RETRY_INTERVAL;
        }
        self.effects.push(Effect::Persist(self.persistence.last, Box::new(self.me.state.clone())));
    }

    /// Saves the register's state if it has changed. While the disk refuses, the next retry does
    /// that.
    pub(crate) fn persist_register(&mut self) {
        if self.register.unwritten() && self.persistence.refusal.is_none() {
            self.persist(false);
        }
    }

    /// Saves the time in use if it has changed. While the disk refuses, the next retry does that.
    pub(crate) fn persist_time(&mut self) {
        let Phase::Member(members) = &self.phase else { return };
        let confirmed =
            members.time.origin_ms().filter(|_| members.time.basis() == Basis::Confirmed);
        let Some((boot, origin_ms)) = self.me.machine_boot.zip(confirmed) else { return };
        let time = SavedTime::new(boot, origin_ms, members.time.correction_ms(), self.me.now);
        if self.me.state.time.is_none_or(|saved| time.outdates(&saved)) {
            self.me.state.time = Some(time);
            if self.persistence.refusal.is_none() {
                self.persist(false);
            }
        }
    }

    /// Tries once more to save the state that the disk refused.
    pub(crate) fn persist_again(&mut self) {
        if self.persistence.next_retry().is_some_and(|due| due <= self.me.now) {
            self.persist(self.persistence.awaited.is_some());
        }
    }

    pub(crate) fn persisted(&mut self, number: u64) {
        if let Some(refusal) = &self.persistence.refusal {
            // Only a state after the refused one shows that the disk works again.
            if number <= refusal.number {
                return;
            }
            self.persistence.refusal = None;
            let sentence = "the control state is saved again".to_owned();
            self.effects.push(Effect::Log(log::Level::Warn, sentence));
        }
        // The leader relies on a reported commitment, so it is reported only once it is durable.
        if self.persistence.protocol_since <= number {
            self.me.committed = self.persistence.protocol;
        }
        self.resume_after_persist(number);
        let mut out = Vec::new();
        self.register.persisted(number, &mut out);
        self.carry_out(out);
    }

    /// Resumes the current phase if the state that it waits for is now on the disk.
    pub(crate) fn resume_after_persist(&mut self, number: u64) {
        if self.persistence.awaited.is_none_or(|awaited| number < awaited) {
            return;
        }
        self.persistence.awaited = None;
        match &mut self.phase {
            Phase::New | Phase::Member(_) | Phase::Left(_) => {}
            Phase::Booting => self.booted(),
            Phase::Founding(founding) => match founding.pending {
                Pending::Nothing => {}
                Pending::Bound => founding.bound(self.me.now),
                Pending::Vote => founding.voted(&self.me.state, self.me.now),
                Pending::NewId => {
                    self.phase =
                        Phase::Founding(Box::new(Founding::new(&self.me.state, self.me.now)))
                }
                // The register reports the ring itself.
                Pending::Ring => {}
            },
        }
    }

    pub(crate) fn persist_failed(&mut self, number: u64, why: String) {
        // The register's votes and rings stay held back until a later save succeeds.
        self.register.refused(number);
        let since = match &self.persistence.refusal {
            Some(refusal) => refusal.since,
            None => {
                let sentence =
                    format!("the control state cannot be saved: {why}; the node keeps trying");
                self.effects.push(Effect::Log(log::Level::Error, sentence));
                self.me.now
            }
        };
        self.persistence.refusal =
            Some(Refusal { number, why, since, retry_at: self.me.now + RETRY_INTERVAL });
    }

    /// Takes a new ID, because the cluster that the old ID voted for cannot be founded.
    pub(crate) fn take_new_id(&mut self) {
        let old = self.me.state.id;
        let mut hasher = SipHasher128::new();
        hasher.write(b"new id");
        hasher.write(&old.0.to_le_bytes());
        hasher.write(&self.random.random::<u128>().to_le_bytes());
        self.me.state.id = NodeId(hasher.finish128().as_u128());
        self.me.state.share = Secret(self.random.random());
        // The new ID has not voted. The old vote belongs to the old ID, which is never used again.
        self.me.state.vote = None;
        self.register = Register::new(self.me.state.id, self.me.process_nonce, Kept::default());
        let sentence = format!(
            "the founder set changed after node ID {old} voted; continuing with node ID {}",
            self.me.state.id
        );
        self.effects.push(Effect::Log(log::Level::Warn, sentence));
        self.persist(true);
    }
}
