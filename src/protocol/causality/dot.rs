//! Actor IDs and dots, which name writers and writes.
//!
//! Invariant: no two writes of a slot ever have the same dot. A node draws a new [`Actor`] whenever
//! it may have lost track of its writes, and the counters of one actor are contiguous. Not here:
//! drawing actor IDs (the server, at every start), minting dots (the shard), and their text form
//! (`text`).

use serde::{Deserialize, Serialize};

/// An actor ID, which names one writer: a member number that the ring never reuses, and a nonce of
/// 48 random bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor(u64);

impl Actor {
    /// The number of random bits that tell one member's actors apart.
    pub const NONCE_BITS: u32 = 48;

    /// The actor whose counter in a slot's clock is the last turn of serial operations. It is no
    /// member's, writes nothing, and is never retired.
    pub const TURNS: Actor = Actor(0);

    /// The actor of `member` whose nonce is the low 48 bits of `actor_nonce`.
    pub fn new(member: u16, actor_nonce: u64) -> Self {
        Actor(
            (u64::from(member) << Self::NONCE_BITS) | (actor_nonce & ((1 << Self::NONCE_BITS) - 1)),
        )
    }

    /// The actor with these 64 bits. The inverse of [`Actor::bits`].
    pub fn from_bits(bits: u64) -> Self {
        Actor(bits)
    }

    /// The 64 bits that are sent and stored.
    pub fn bits(self) -> u64 {
        self.0
    }

    /// The member that writes or wrote under this actor ID.
    pub fn member(self) -> u16 {
        (self.0 >> Self::NONCE_BITS) as u16
    }

    /// The second actor ID that goes with this one, under which its member writes the decisions of
    /// serial operations. Both are in use, and are retired, at the same time.
    #[must_use]
    pub fn serial(self) -> Actor {
        Actor(self.0 ^ ((1 << Self::NONCE_BITS) - 1))
    }

    /// The random part of the actor ID.
    pub fn nonce(self) -> u64 {
        self.0 & ((1 << Self::NONCE_BITS) - 1)
    }
}

/// The name of one write: the `counter`-th write of `actor` in its slot, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The writing actor.
    pub actor: Actor,
    /// The write's number among the actor's writes in the slot, from 1.
    pub counter: u64,
}

impl Dot {
    /// The dot of the `counter`-th write of `actor`.
    pub fn new(actor: Actor, counter: u64) -> Self {
        Dot { actor, counter }
    }
}
