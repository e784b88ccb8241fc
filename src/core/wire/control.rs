//! Messages between control machines over their own connection: they decide and spread the next ring.
//!
//! | message | from → to | answered by | if it is lost |
//! |---|---|---|---|
//! | [`Prepare`](ControlMessage::Prepare) | leader → members of the ring in force | `Promise`, `Refused`, `Ring`, `Pull` | the leader tries again |
//! | [`Promise`](ControlMessage::Promise) | member → leader, synced | `Accept`, once a quorum promised | the leader tries again |
//! | [`Accept`](ControlMessage::Accept) | leader → members of the ring in force | `Accepted`, `Refused`, `Ring`, `Pull` | the leader tries again |
//! | [`Accepted`](ControlMessage::Accepted) | member → leader, synced | `Ring`, once a quorum accepted | the leader tries again |
//! | [`Refused`](ControlMessage::Refused) | member → leader | nothing | the leader tries again |
//! | [`Pull`](ControlMessage::Pull) | node behind → node ahead | `Ring` | the next heartbeat shows it again |
//! | [`Ring`](ControlMessage::Ring) | node ahead → node behind | `Have`, synced | the next heartbeat shows it again |
//! | [`Have`](ControlMessage::Have) | receiver of a ring → its sender | nothing | heartbeats show it, too |
//! | [`Reports`](ControlMessage::Reports) | member → leader | nothing | sent again until the partitions have gone on |
//! | [`Lives`](ControlMessage::Lives) | member → leader | nothing | sent again until they are listed |
//! | [`RefuseLives`](ControlMessage::RefuseLives) | leader → member | `LivesRefused`, synced | asked again |
//! | [`LivesRefused`](ControlMessage::LivesRefused) | member → leader | nothing | asked again |
//! | [`Change`](ControlMessage::Change) | asked member → leader | `Changed`, once decided or refused | sent again |
//! | [`Changed`](ControlMessage::Changed) | leader → asked member | nothing | the change is sent again |
//! | [`Greet`](ControlMessage::Greet) | new member → sender of its ring | `Everybody` | it learns by gossip |
//! | [`Everybody`](ControlMessage::Everybody) | member → new member | nothing | the same |
//!
//! Each is sent in a frame of the kind `Control`, as MessagePack with named fields. The connection's handshake names
//! the sender. Invariant: a ring that [`Ring::check`] refuses does not leave the decoder. Not here: their meaning
//! (`control::register`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::codec::unpack;
use super::frame::{Header, seal};
use super::gossip::{self, News};
use super::{ChangeOutcome, Kind, ProposedChange, WireError};
use crate::causality::Actor;
use crate::pack::pack_into;
use crate::ring::steps::Report;
use crate::ring::{ClusterId, Epoch, NodeId, Ring};

crate::released_names!(wire::control);

/// The name of an attempt to decide: the higher one wins. No two attempts, of any node or process, share one (Lamport
/// 1998, "The Part-Time Parliament", section 2.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// Counted up from the highest round that its proposer has seen.
    pub round: u64,
    /// The proposer.
    pub node: NodeId,
    /// A random number of the proposer's process.
    #[serde(rename = "life")]
    pub run_id: u64,
}

/// A ring's identity. It also names the Paxos instance that decides on the next ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RingId {
    /// Its cluster.
    pub cluster: ClusterId,
    /// How often an operator had forced an epoch.
    pub lineage: u16,
    /// Its epoch.
    pub epoch: Epoch,
    /// Its hash.
    pub hash: u64,
}

impl RingId {
    /// The mark of a ring.
    pub fn of(ring: &Ring) -> Self {
        RingId {
            cluster: ring.cluster,
            lineage: ring.lineage,
            epoch: ring.epoch,
            hash: ring.hash(),
        }
    }
}

/// The last vote of an acceptor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The attempt.
    pub ballot: Ballot,
    /// The next ring, if a quorum agrees.
    pub ring: Box<Ring>,
}

/// All messages of control machines over their connection. See the table at the top.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlMessage {
    /// Vote for nothing older than this, and send me your last vote.
    Prepare {
        /// The ring that I have.
        after: RingId,
        /// My attempt.
        ballot: Ballot,
    },
    /// I promise.
    Promise {
        /// The ring that both have.
        after: RingId,
        /// The attempt.
        ballot: Ballot,
        /// My last vote.
        accepted: Option<Vote>,
    },
    /// Vote for this ring.
    Accept {
        /// The ring that I have.
        after: RingId,
        /// My attempt, and the ring that should follow.
        vote: Vote,
    },
    /// Voted.
    Accepted {
        /// The ring that both have.
        after: RingId,
        /// The attempt.
        ballot: Ballot,
        /// The hash of that ring.
        ring: u64,
    },
    /// Not in this attempt: I promised a higher one.
    Refused {
        /// The ring that both have.
        after: RingId,
        /// The attempt that was refused.
        ballot: Ballot,
        /// The one that I promised.
        promised: Ballot,
    },
    /// You seem to have a later ring of this cluster than mine; `None` when I have none.
    Pull {
        /// The cluster.
        cluster: ClusterId,
        /// The ring that I have.
        mine: Option<RingId>,
    },
    /// This ring was decided.
    Ring(Box<Ring>),
    /// I have this ring on my synced disk.
    Have(RingId),
    /// My shards' progress on changing partitions.
    Reports(Vec<Report>),
    /// My clocks name these actors, and the ring does not list them.
    Lives(Vec<Actor>),
    /// Refuse new writes of these actors, unless one of them is yours.
    RefuseLives(Vec<Actor>),
    /// The answer of all my shards.
    LivesRefused {
        /// These can be retired: that is on my synced disk.
        refused: Vec<Actor>,
        /// A shard writes as these.
        in_use: Vec<Actor>,
    },
    /// I was asked for this change: have it decided.
    Change(ChangeRequest),
    /// The outcome of the change of this number, or why it was refused.
    Changed(u64, Result<ChangeOutcome, String>),
    /// I am a new member: send me your news of the others.
    Greet,
    /// All my news of members, also of myself.
    Everybody(Vec<News>),
}

/// A change that a member was asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// The member's own number for it.
    pub number: u64,
    /// The basis of its plan, if that matters: see [`PlanShown::basis`](super::PlanShown::basis).
    pub basis: String,
    /// All of it, to be applied at once.
    pub changes: Vec<ProposedChange>,
}

impl ControlMessage {
    /// Its name.
    pub fn name(&self) -> &'static str {
        match self {
            ControlMessage::Prepare { .. } => "Prepare",
            ControlMessage::Promise { .. } => "Promise",
            ControlMessage::Accept { .. } => "Accept",
            ControlMessage::Accepted { .. } => "Accepted",
            ControlMessage::Refused { .. } => "Refused",
            ControlMessage::Pull { .. } => "Pull",
            ControlMessage::Ring(_) => "Ring",
            ControlMessage::Have(_) => "Have",
            ControlMessage::Reports(_) => "Reports",
            ControlMessage::Lives(_) => "Lives",
            ControlMessage::RefuseLives(_) => "RefuseLives",
            ControlMessage::LivesRefused { .. } => "LivesRefused",
            ControlMessage::Change(_) => "Change",
            ControlMessage::Changed(..) => "Changed",
            ControlMessage::Greet => "Greet",
            ControlMessage::Everybody(_) => "Everybody",
        }
    }

    /// The oldest protocol that can read it. An older node would drop what it does not know of the ring in it, and so
    /// take that ring for another one.
    pub fn protocol(&self) -> u16 {
        self.ring().map_or(0, |ring| ring.protocol)
    }

    /// The ring that it brings.
    fn ring(&self) -> Option<&Ring> {
        match self {
            ControlMessage::Promise { accepted: Some(vote), .. }
            | ControlMessage::Accept { vote, .. } => Some(&vote.ring),
            ControlMessage::Ring(ring) => Some(ring),
            ControlMessage::Prepare { .. }
            | ControlMessage::Promise { accepted: None, .. }
            | ControlMessage::Accepted { .. }
            | ControlMessage::Refused { .. }
            | ControlMessage::Pull { .. }
            | ControlMessage::Have(_)
            | ControlMessage::Reports(_)
            | ControlMessage::Lives(_)
            | ControlMessage::RefuseLives(_)
            | ControlMessage::LivesRefused { .. }
            | ControlMessage::Change(_)
            | ControlMessage::Changed(..)
            | ControlMessage::Greet
            | ControlMessage::Everybody(_) => None,
        }
    }

    /// Appends its frame.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), WireError> {
        seal(Header::new(Kind::Control), out, |out| pack_into(self, out))
    }

    /// Reads the message of a frame that [`super::split_raw`] took off a buffer.
    pub fn decode(header: Header, body: &Bytes) -> Result<Self, WireError> {
        let kind = header.kind;
        if kind != Kind::Control {
            return Err(WireError::OutOfPlace { kind });
        }
        let message: ControlMessage = unpack(kind, body)?;
        let wrong = |why: String| WireError::Pack { kind, why };
        if let Some(ring) = message.ring() {
            ring.check().map_err(|error| wrong(error.to_string()))?;
        }
        if let ControlMessage::Everybody(news) = &message {
            gossip::check_news(news).map_err(|error| wrong(error.to_string()))?;
        }
        Ok(message)
    }
}
