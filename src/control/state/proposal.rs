//! What founders vote on: the set of founders, and the first ring that follows from it.
//!
//! Invariant: the same founders make the same proposal, hash and ring on every node, in whatever
//! order they were found.

use std::hash::Hasher;

use ringdove_protocol::causality::Secret;
use ringdove_protocol::fields::Malformed;
use ringdove_protocol::pack::{is_zero, pack};
use ringdove_protocol::ring::{
    ClusterId, Epoch, Member, MemberNumber, NodeId, Ring, Settings, found,
};
use ringdove_protocol::wire::datagram::FounderInfo;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;
use siphasher::sip128::{Hasher128, SipHasher24 as SipHasher128};

/// The identities and settings of all founders, by ascending ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    cards: Vec<FounderInfo>,
    /// The protocol of the founding ring: the newest that all founders offer. A 0 is not serialized,
    /// because stored hashes were computed without it.
    #[serde(default, skip_serializing_if = "is_zero")]
    protocol: u16,
}

impl Proposal {
    /// The proposal of these founders.
    ///
    /// # Panics
    /// If there are none, two share an ID, or they differ in their seed list or copies. The caller
    /// checks that.
    pub(crate) fn new(mut cards: Vec<FounderInfo>, protocol: u16) -> Self {
        cards.sort_unstable_by_key(|card| card.id);
        let proposal = Proposal { cards, protocol };
        proposal.check().expect("the caller has checked the founders");
        proposal
    }

    /// Validates a proposal, such as one read from a file.
    pub(crate) fn check(&self) -> Result<(), Malformed> {
        let Some(first) = self.cards.first() else { return Err(Malformed("no founders")) };
        if !self.cards.is_sorted_by(|a, b| a.id < b.id) {
            return Err(Malformed("founders are not in the order of distinct ids"));
        }
        let agree = |card: &FounderInfo| card.seeds == first.seeds && card.copies == first.copies;
        if first.copies == 0 || !self.cards.iter().all(agree) {
            return Err(Malformed("founders do not agree on seeds and copies"));
        }
        Ok(())
    }

    /// The founders.
    pub fn cards(&self) -> &[FounderInfo] {
        &self.cards
    }

    /// The protocol of the founding ring.
    pub(crate) fn protocol(&self) -> u16 {
        self.protocol
    }

    /// The identity and settings of the founder with this ID.
    pub(crate) fn card(&self, id: NodeId) -> Option<&FounderInfo> {
        self.cards.iter().find(|card| card.id == id)
    }

    /// The hash of everything in it, for which nodes vote.
    pub fn hash(&self) -> u64 {
        let mut hasher = SipHasher24::new();
        hasher.write(b"proposal");
        hasher.write(&pack(self));
        hasher.finish()
    }

    /// The cluster's ID: the hash of its founders' IDs.
    pub(crate) fn cluster(&self) -> ClusterId {
        let mut hasher = SipHasher24::new();
        hasher.write(b"cluster");
        for card in &self.cards {
            hasher.write(&card.id.0.to_le_bytes());
        }
        ClusterId(hasher.finish())
    }

    /// The cluster's secret: the hash of all shares.
    fn secret(&self) -> Secret {
        let mut hasher = SipHasher128::new();
        hasher.write(b"secret");
        for card in &self.cards {
            hasher.write(&card.share.0);
        }
        Secret(hasher.finish128().as_u128().to_le_bytes())
    }

    /// The founding ring: members numbered from 1 in the order of their IDs.
    pub fn ring(&self) -> Ring {
        let member = |(index, card): (usize, &FounderInfo)| Member {
            number: MemberNumber(index as u16 + 1),
            id: card.id,
            name: card.name.clone(),
            addr: card.addr,
            zone: card.zone.clone(),
            weight: 1,
            since: Epoch(1),
            leaving: false,
        };
        let members = self.cards.iter().enumerate().map(member).collect();
        let settings = Settings { copies: self.cards[0].copies, ..Settings::default() };
        Ring { protocol: self.protocol, ..found(self.cluster(), self.secret(), members, settings) }
    }
}

/// The hash of a seed list in its canonical order and spelling.
pub(crate) fn seeds_hash(seeds: &[String]) -> u64 {
    let mut hasher = SipHasher24::new();
    hasher.write(b"seeds");
    for seed in seeds {
        hasher.write(seed.as_bytes());
        hasher.write_u8(0);
    }
    hasher.finish()
}
