//! The TCP messages of the control plane, which decide the next ring by Paxos and spread it.
//!
//! Paxos runs between the leader and the members of the current ring. If a message is lost, the
//! leader tries again. A member that has another ring answers with `Ring` or `Pull` instead.
//!
//! | message | from → to | answered by |
//! |---|---|---|
//! | `Prepare` | leader → members | durable `Promise`, or `Refused` |
//! | `Accept`, after a quorum of promises | leader → members | durable `Accepted`, or `Refused` |
//! | `Ring`, after a quorum of votes | leader → members | durable `Have` |
//!
//! The other messages:
//!
//! | message | from → to | answered by | if it is lost |
//! |---|---|---|---|
//! | `Pull` | node behind → node ahead | `Ring` | the next heartbeat shows the gap |
//! | `Ring` | node ahead → node behind | `Have` | the next heartbeat shows the gap |
//! | `Reports` | member → leader | nothing | repeated until the ring takes the step |
//! | `Lives` | member → leader | nothing | repeated until the IDs are retired |
//! | `RefuseLives` | leader → member | `LivesRefused` | repeated |
//! | `Change` | asked member → leader | `Changed` | repeated |
//! | `Greet` | new member → sender of its ring | `Everybody` | gossip brings the same |
//!
//! Each message is a frame of the kind `Control`, with MessagePack with named fields as its body.
//! The connection's handshake names the sender.
//!
//! Invariant: the decoder never returns a ring that [`Ring::check`] refuses. Not here: what a node
//! does with these messages (`control::register`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::gossip::{self, News};
use crate::causality::Actor;
use crate::pack::pack_into;
use crate::ring::steps::{Report, SettingChange};
use crate::ring::{ClusterId, Epoch, NodeId, Ring};
use crate::wire::framing::codec::unpack;
use crate::wire::framing::frame::{Header, seal};
use crate::wire::{ChangeOutcome, Kind, ProposedChange, WireError};

/// A Paxos ballot: it names one attempt to decide, and the higher ballot wins. No two attempts, of
/// any node or process, share one (Lamport 1998, "The Part-Time Parliament", section 2.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// A round above the highest that the proposer has seen.
    pub round: u64,
    /// The proposer.
    pub node: NodeId,
    /// The random ID of the proposer's process.
    #[serde(rename = "life")]
    pub process_nonce: u64,
}

/// A ring's identity. It also names the Paxos instance that decides on the next ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RingId {
    /// The ring's cluster.
    pub cluster: ClusterId,
    /// How often an operator has forced an epoch.
    pub lineage: u16,
    /// The ring's epoch.
    pub epoch: Epoch,
    /// The ring's hash.
    pub hash: u64,
}

impl RingId {
    /// The identity of a ring.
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
    /// The ballot of the vote.
    pub ballot: Ballot,
    /// The next ring, if a quorum agrees.
    pub ring: Box<Ring>,
}

/// A TCP message of the control plane. The module's documentation has an overview.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlMessage {
    /// Paxos phase 1a: asks for a promise to accept no lower ballot, and for the last vote.
    Prepare {
        /// The sender's current ring.
        after: RingId,
        /// The sender's ballot.
        ballot: Ballot,
    },
    /// Paxos phase 1b: the promise.
    Promise {
        /// The current ring of both nodes.
        after: RingId,
        /// The promised ballot.
        ballot: Ballot,
        /// The sender's last vote, if it has voted on the next ring.
        accepted: Option<Vote>,
    },
    /// Paxos phase 2a: asks for a vote for a ring.
    Accept {
        /// The sender's current ring.
        after: RingId,
        /// The sender's ballot, and the proposed next ring.
        vote: Vote,
    },
    /// Paxos phase 2b: the vote.
    Accepted {
        /// The current ring of both nodes.
        after: RingId,
        /// The accepted ballot.
        ballot: Ballot,
        /// The hash of the accepted ring.
        ring: u64,
    },
    /// Rejects a ballot, because the sender has promised a higher one.
    Refused {
        /// The current ring of both nodes.
        after: RingId,
        /// The rejected ballot.
        ballot: Ballot,
        /// The ballot that the sender has promised.
        promised: Ballot,
    },
    /// Asks for the ring of a node that seems to have a later one.
    Pull {
        /// The cluster.
        cluster: ClusterId,
        /// The sender's ring; `None` if it has none.
        mine: Option<RingId>,
    },
    /// A ring that was decided.
    Ring(Box<Ring>),
    /// The sender has made this ring durable.
    Have(RingId),
    /// The progress of the sender's shards in replica set changes.
    Reports(Vec<Report>),
    /// The actor IDs that the sender's clocks name and that the ring has not retired: the
    /// candidates for retirement.
    Lives(Vec<Actor>),
    /// Asks a member to refuse new writes of these actor IDs, unless it uses one of them itself.
    RefuseLives(Vec<Actor>),
    /// The answer to `RefuseLives`, for all shards of the sender.
    LivesRefused {
        /// The actor IDs that may be retired. The sender's refusal of their writes is durable.
        refused: Vec<Actor>,
        /// The actor IDs that a shard of the sender still writes under.
        in_use: Vec<Actor>,
    },
    /// Passes a client's ring change on to the leader.
    Change(ChangeRequest),
    /// The outcome of the change with this number, or why it was refused.
    Changed(u64, Result<ChangeOutcome, String>),
    /// A new member asks for the state of all others.
    Greet,
    /// The answer to `Greet`: the state of all members that the sender knows, including its own.
    Everybody(Vec<News>),
}

/// A ring change that a client has asked a member for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// The member's number for this request.
    pub number: u64,
    /// The basis of the change's plan, or empty if any will do: see
    /// [`PlanInfo::basis`](crate::wire::PlanInfo::basis).
    pub basis: String,
    /// The changes, which are applied together.
    pub changes: Vec<ProposedChange>,
    /// Changes of settings, which are applied with the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<SettingChange>,
}

impl ControlMessage {
    /// The name of the variant.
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

    /// The oldest protocol that can read the message. An older node would drop the fields of the
    /// ring that it does not know, and so take that ring for another one.
    pub fn protocol(&self) -> u16 {
        self.ring().map_or(0, |ring| ring.protocol)
    }

    /// The ring in the message, if it has one.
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

    /// Appends the message as a frame.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), WireError> {
        seal(Header::new(Kind::Control), out, |out| pack_into(self, out))
    }

    /// Reads the message of a frame that [`crate::wire::split_raw`] took off a buffer.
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
