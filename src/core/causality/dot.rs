//! The name of one write event.
//!
//! Invariant: no two events of a slot ever carry the same dot, because a node draws a new [`Actor`] whenever its past
//! is in doubt, and counters are contiguous within one actor. Not here: drawing actors (the server, at every start),
//! counting events (the shard), and their text (`text`).

use serde::{Deserialize, Serialize};

/// An actor ID: a member number that the ring gives once, and 48 random bits. It names one writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor(u64);

impl Actor {
    /// The number of random bits that tell one member's actors apart.
    pub const NONCE_BITS: u32 = 48;

    /// The actor of `member` whose random part is the low 48 bits of `life`.
    pub fn new(member: u16, actor_nonce: u64) -> Self {
        Actor(
            (u64::from(member) << Self::NONCE_BITS) | (actor_nonce & ((1 << Self::NONCE_BITS) - 1)),
        )
    }

    /// The actor whose number this is. The inverse of [`Actor::bits`].
    pub fn from_bits(bits: u64) -> Self {
        Actor(bits)
    }

    /// The 64 bits that are sent and stored.
    pub fn bits(self) -> u64 {
        self.0
    }

    /// The member that writes or wrote under this name.
    pub fn member(self) -> u16 {
        (self.0 >> Self::NONCE_BITS) as u16
    }

    /// The random part.
    pub fn nonce(self) -> u64 {
        self.0 & ((1 << Self::NONCE_BITS) - 1)
    }
}

/// One write event: the `counter`-th of `actor` in its slot, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The writing actor.
    pub actor: Actor,
    /// Its number among the actor's events in the slot, from 1.
    pub counter: u64,
}

impl Dot {
    /// The `counter`-th event of `actor`.
    pub fn new(actor: Actor, counter: u64) -> Self {
        Dot { actor, counter }
    }
}
