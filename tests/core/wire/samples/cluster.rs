//! Samples of the messages about the cluster's ring and settings.

use ringdove_protocol::causality::{RetiredActors, Secret};
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::ring::{
    BucketPolicy, ClusterId, Epoch, Member, MemberNumber, NodeId, Partition, Ring, Settings,
};
use ringdove_protocol::wire::control::{Ballot, ControlMessage, RingId, Vote};
use ringdove_protocol::wire::*;

use super::parts::slot;
use super::{Sample, sample};
use crate::Spoken;

/// The request that sets a policy, or the list that has it.
pub(super) fn with_policy(kind: Kind) -> Sample {
    let Spoken::Message(frame) = sample(Kind::Question).spoken else { panic!("a question") };
    let (pattern, mut policy) = ("cart*".parse().expect("a pattern"), BucketPolicy::default());
    (policy.read_level, policy.write_level) = (Level::One, Level::Count(2));
    (policy.strict, policy.local, policy.available, policy.ttl_ms) = (true, true, true, Some(900));
    let spoken = if kind == Kind::Cluster {
        let change =
            ClusterRequest::Change(SettingChange::SetPolicy { pattern, policy, edit: None });
        Spoken::of(frame.map(|_| Request::Cluster(change)))
    } else {
        let list = PolicyList { policies: vec![(pattern, policy)] };
        Spoken::of(frame.map(|_| Response::Policies(list)))
    };
    Sample { spoken, fields: Vec::new() }
}

/// The copies and zones of a cluster that is getting a second site.
pub(super) fn placement() -> Sample {
    let Spoken::Message(frame) = sample(Kind::Question).spoken else { panic!("a question") };
    // Other crates cannot construct these types.
    let answer = serde_json::json!({"Placement": {
        "epoch": 9,
        "copies": {"ByZone": {"east": 3, "west": 1}},
        "previous": {"Total": 3},
        "zones": [{"name": "east", "copies": 3, "members": 4, "members_up": 3}],
        "zone_changes": [{"name": "dee", "id": "d", "from": "east", "to": "west"}],
    }});
    let answer = Response::ClusterAnswer(serde_json::from_value(answer).expect("an answer"));
    Sample { spoken: Spoken::of(frame.map(|_| answer)), fields: Vec::new() }
}

/// A vote for the second ring of a cluster of one.
pub(super) fn vote() -> ControlMessage {
    let member = |number: u16| Member {
        number: MemberNumber(number),
        id: NodeId(0xa0 + u128::from(number)),
        name: format!("n{number}"),
        addr: ([10, 0, 0, 1], 7400 + number).into(),
        zone: "east".to_owned(),
        weight: 1,
        since: Epoch(u32::from(number)),
        leaving: false,
    };
    let ring = Ring {
        cluster: ClusterId(0xc1),
        epoch: Epoch(2),
        previous: 0xbeef,
        members: vec![member(1), member(2)],
        partitions: vec![Partition::settled(slot(0), vec![MemberNumber(1)])],
        settings: Settings::default(),
        secret: Secret([7; 16]),
        dead: RetiredActors::NONE,
        highest: 0,
        paused: false,
        lineage: 0,
        lost: Vec::new(),
        away: Vec::new(),
        policies: Default::default(),
        placement: Default::default(),
        restores: Vec::new(),
        copy_rate: None,
        protocol: 0,
    };
    let after = RingId { cluster: ring.cluster, lineage: 0, epoch: Epoch(1), hash: 0xbeef };
    let ballot = Ballot { round: 3, node: NodeId(0xa1), process_nonce: 0xfeed };
    let accepted = Some(Vote { ballot: Ballot { round: 2, ..ballot }, ring: Box::new(ring) });
    ControlMessage::Promise { after, ballot, accepted }
}
