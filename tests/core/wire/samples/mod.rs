//! One message of every kind, with the fields of its body by name and length.

mod activity;
mod batched;
mod cluster;
mod lanes;
mod parts;
mod renewals;
mod requests;
mod serial;
mod types;
mod watches;

use ringdove_protocol::causality::{Actor, Dot};
use ringdove_protocol::ring::{ClusterId, MemberNumber, NodeId, Token};
use ringdove_protocol::wire::*;

use self::cluster::{placement, vote, with_policy};
use self::lanes::{lane_sample, relay_sample};
use self::parts::{message_sample, slot};
use self::renewals::operation;
use self::requests::request_sample;
use self::types::{results, write_batch};
use crate::Spoken;

pub use activity::with_activity;
pub use parts::framed;
pub use renewals::with_renewals;
pub use serial::with_leases;
pub use types::{COMMAND_ERRORS, contributions, description, with_types};
pub use watches::with_watches;

/// A message, and the names and lengths of the fields in its body. A MessagePack body has none.
pub struct Sample {
    pub spoken: Spoken,
    pub fields: Vec<(&'static str, usize)>,
}

fn caller() -> Caller {
    Caller {
        node: NodeId(0xa1),
        cluster: Some(ClusterId(0xc1)),
        member: Some(MemberNumber(1)),
        to: Some(NodeId(0xa2)),
    }
}

/// The sample of each kind. A new kind does not compile before it has one.
pub fn sample(kind: Kind) -> Sample {
    let greeting = |greeting| Sample { spoken: Spoken::Greeting(greeting), fields: Vec::new() };
    let pack = |message| message_sample(message, &[]);
    match kind {
        // Nodes of all protocols must read the greetings, or they could not say why they refuse.
        Kind::Hello => greeting(Greeting::Hello(Hello {
            protocol_min: 4,
            protocol_max: 4,
            ..Hello::new(Purpose::Lane { from: caller(), shard: 3, shards: 4, to_shard: 1 })
        })),
        Kind::Welcome => greeting(Greeting::Welcome(Welcome {
            protocol: 4,
            node: NodeId(0xa2),
            name: "blue".to_owned(),
            cluster: Some(ClusterId(0xc1)),
            member: Some(MemberNumber(2)),
            shards: 2,
            serving: true,
        })),
        Kind::Refused => {
            greeting(Greeting::Refused(Refused::new(Refusal::OtherCluster, "no, because")))
        }
        Kind::Operation => operation(),
        Kind::Cluster | Kind::Policies => with_policy(kind),
        Kind::ClusterAnswer => placement(),
        Kind::Results => results(),
        Kind::Watched => watches::watched(),
        Kind::ReadJournal => watches::read_journal(),
        Kind::JournalPage => watches::journal_page(),
        Kind::EndWait => watches::between_members(WaitMessage::EndWait),
        Kind::Activity => activity::top(),
        Kind::Confirm => batched::confirm(),
        Kind::Confirmed => batched::confirmed(),
        Kind::CommandBatch => batched::commands(),
        Kind::ReplyBatch => batched::replies(),
        Kind::Copy => Sample {
            spoken: Spoken::of(framed(Payload::Copy(ringdove_protocol::wire::CopyMessage::Offer(
                ringdove_protocol::wire::Offer {
                    id: 7,
                    bytes: 70_000,
                    content: ringdove_protocol::wire::OfferContent::Delta(vec![(5, 3)]),
                },
            )))),
            fields: Vec::new(),
        },
        Kind::Time => Sample {
            spoken: Spoken::of(framed(Payload::Time(ringdove_protocol::wire::Time(
                1_700_000_000_000,
            )))),
            fields: Vec::new(),
        },
        Kind::Remember => Sample {
            spoken: Spoken::of(framed(Payload::Peer(PeerMessage::Remember(Remember {
                operation: 7,
                attempt: WriteAttempt::new(Dot::new(Actor::new(1, 2), 3), None),
            })))),
            fields: Vec::new(),
        },
        Kind::WriteBatch => write_batch(None),
        Kind::Failure => pack(Payload::Response(Response::Failure(FailureReason::other(
            FailureCode::LevelNotMet,
            "why",
        )))),
        Kind::Question => pack(Payload::Request(Request::Question(Question::Explain {
            bucket: "cart".to_owned(),
            key: b"ann".to_vec(),
        }))),
        Kind::Answer => pack(Payload::Response(Response::Answer(Answer::Siblings(SiblingList {
            keys: vec![SiblingInfo {
                bucket: "cart".to_owned(),
                key: b"ann".to_vec(),
                siblings: 2,
            }],
            more: false,
            lacks_quorum: false,
            missing: vec!["blue".to_owned()],
        })))),
        Kind::Summary => pack(Payload::Peer(PeerMessage::Summary(Summary {
            class: 1,
            classes: 2,
            partitions: vec![(slot(1024), 0x1122_3344_5566_7788)],
            recovering: false,
        }))),
        Kind::SlotHashes => pack(Payload::Peer(PeerMessage::SlotHashes(SlotHashes {
            slots: vec![(slot(1025), 7)],
            partitions: vec![slot(1024)],
            class: 1,
            classes: 2,
            equal: vec![slot(2048)],
            recovering: vec![slot(2048)],
        }))),
        Kind::Count => pack(Payload::Peer(PeerMessage::Count(Count {
            class: 0,
            classes: 1,
            bucket: Some("cart".to_owned()),
            limit: 100,
        }))),
        Kind::List => pack(Payload::Peer(PeerMessage::List(List {
            class: 0,
            classes: 1,
            from: Token(0x0123_4567_89ab_cdef),
            through: Token(u64::MAX),
            wanted: KeyFilter { bucket: Some("cart".to_owned()), prefix: b"an".to_vec() },
            limit: 1000,
            bytes: 65_536,
            is_sparse: false,
            began_ms: None,
            selection: None,
        }))),
        Kind::Publish => Sample {
            spoken: Spoken::of(framed(Payload::Publish(Publish {
                bucket: "cart".to_owned(),
                crosses_buckets: true,
                event_id: None,
                channel: "news".into(),
                message: "tea".into(),
            }))),
            fields: vec![("bucket", 5), ("crosses buckets", 1), ("channel", 5), ("message", 3)],
        },
        Kind::Control => Sample { spoken: Spoken::Control(vote()), fields: Vec::new() },
        // The frame with which a connection for datagrams begins.
        Kind::Datagram => {
            Sample { spoken: Spoken::Datagram(bytes::Bytes::new()), fields: Vec::new() }
        }
        Kind::Put | Kind::PutReply | Kind::Get | Kind::GetReply => request_sample(kind),
        Kind::Relay | Kind::Relayed => relay_sample(kind),
        Kind::Store
        | Kind::KeepHint
        | Kind::Stored
        | Kind::StoredBeside
        | Kind::Kept
        | Kind::Declined
        | Kind::Fetch
        | Kind::Fetched
        | Kind::ClocksWanted
        | Kind::Clocks
        | Kind::ClosingWanted
        | Kind::Closing
        | Kind::Ask
        | Kind::Page
        | Kind::Inspect
        | Kind::Inspected
        | Kind::Listed
        | Kind::Counted => lane_sample(kind),
    }
}
