//! Checks that every problem has a short text and a code of its own.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use ringdove_protocol::ring::{ClusterId, Copies, Epoch, NodeId};
use ringdove_protocol::wire::datagram::{ClusterSize, JoinRefusal};
use ringdove_protocol::wire::gossip::{DiskState, LatencyCause, StallCause};

use super::cluster_seen::ClusterSeen;
use super::kinds::{ClockEffect, Holdback, Problem, Rejoin, RetirementBlocker, Stall, ZoneChange};
use super::recovery_advice::RecoveryAdvice;
use crate::founding::Waiting;
use crate::local_node::notice::Severity;

/// The most words of a fact, an effect and a remedy.
const WORDS: usize = 20;

fn samples() -> Vec<Problem> {
    let (name, addr): (String, SocketAddr) = ("n3".to_owned(), "[fd00::3]:7400".parse().unwrap());
    let stalled = |cause, is_avoided| Problem::Stalled { name: name.clone(), cause, is_avoided };
    let (some, none) = (vec![name.clone()], Vec::new());
    let back = |lost| RecoveryAdvice::sample("n3", lost);
    let cluster = |name: &str, members| {
        let size = Some(ClusterSize { members, keys: Some(120) });
        Box::new(ClusterSeen { id: ClusterId(7), name: name.to_owned(), addr, size })
    };
    let other_name = |is_member| Problem::OtherClusterName {
        name: name.clone(),
        addr,
        theirs: "shop".to_owned(),
        ours: String::new(),
        is_member,
        merge: None,
    };
    let stalls = [
        Stall::NewcomerDown { names: some.clone(), started: true, back: back(false) },
        Stall::NewcomerDown { names: some.clone(), started: false, back: back(false) },
        Stall::ReplicasDown {
            newcomer: Some(name.clone()),
            needed: 2,
            down: some.clone(),
            back: back(true),
        },
        Stall::ReplicasDown { newcomer: None, needed: 2, down: some.clone(), back: back(true) },
        Stall::Blocked { zones: vec!["west".to_owned()], down: some.clone(), back: back(true) },
        Stall::Blocked { zones: Vec::new(), down: vec![name.clone(); 9], back: back(true) },
        Stall::NoRoom { name: name.clone(), member: name.clone() },
        Stall::Paused,
        Stall::KeptFor { down: some.clone(), back: back(false) },
        Stall::Copies(name.clone()),
        Stall::CatchesUp(name.clone()),
        Stall::Collects,
        Stall::Turn,
        Stall::Deletes { names: some.clone(), down: false },
        Stall::Deletes { names: some.clone(), down: true },
    ];
    let ways = [Rejoin::Restart, Rejoin::KeepId, Rejoin::Force(some.clone())];
    let kept = [
        RetirementBlocker::Away(name.clone()),
        RetirementBlocker::Down(back(false)),
        RetirementBlocker::Unconfirmed(some.clone()),
    ];
    let by_zone = Copies::from_words(&["east=3", "west=3"]).expect("valid");
    let without_copies = |zone: &str, with_zone| Problem::NoCopiesInZone {
        names: vec![name.clone(); 9],
        zone: zone.to_owned(),
        with_zone,
        example: ZoneChange { member: name.clone(), zone: "east".to_owned() },
    };
    let mut samples = vec![
        Problem::CopiesChange { from: Copies::Total(3), to: by_zone.clone() },
        Problem::CopiesChange { from: Copies::Total(3), to: Copies::Total(3) },
        Problem::ZoneChange { name: name.clone(), to: "west".to_owned() },
        Problem::FewMembers { zone: None, members: 3, copies: 5, fitting: Copies::Total(3) },
        Problem::FewMembers {
            zone: Some("north".to_owned()),
            members: 0,
            copies: 3,
            fitting: by_zone.clone(),
        },
        without_copies("west", Some(by_zone)),
        without_copies("", None),
        Problem::NoCluster(Waiting::on("waiting for 10.0.0.2:7400 (no answer yet)")),
        Problem::LockedOut(Waiting {
            facts: "waiting for 10.0.0.2:7400 (it does not have the same secret)".to_owned(),
            remedies: vec!["start all nodes with the same --secret-file".to_owned()],
        }),
        Problem::OtherSecret { name: name.clone(), addr },
        Problem::RollbackWaits { at: "10.0.0.1:7400".parse().expect("an address") },
        Problem::Restored {
            waits: "this node was restored; waiting for b and c".to_owned(),
            next: "Start b and c.".to_owned(),
        },
        Problem::TwoLineages { with: name.clone(), addr },
        Problem::HasLeft("this node has left cluster 1".to_owned()),
        Problem::StateNotSaved("no space left on device".to_owned()),
        Problem::TwoRings { with: name.clone(), epoch: Epoch(3) },
        Problem::NoQuorum { left: some.clone(), running: Vec::new(), has_moved: false },
        Problem::NoQuorum { left: some.clone(), running: Vec::new(), has_moved: true },
        Problem::NoQuorum { left: some.clone(), running: some.clone(), has_moved: false },
        Problem::QuorumReplaced { gone: some.clone(), left: some.clone() },
        Problem::AwaitsAdmission { name: name.clone(), addr },
        Problem::Down {
            name: name.clone(),
            addr,
            back: RecoveryAdvice::replace(NodeId(1), NodeId(2), addr),
        },
        Problem::NoLeaderYet,
        Problem::Paused,
        Problem::PreparesHistory { down: Vec::new() },
        Problem::PreparesHistory { down: some.clone() },
        Problem::HistoryLacksRoom { full: some.clone(), bucket: Some("logs".to_owned()) },
        Problem::HistoryNotPruned { down: some.clone() },
        Problem::Loopback { addr },
        Problem::OtherCluster {
            theirs: cluster("", 3),
            ours: cluster("", 1),
            kept: cluster("", 3),
        },
        Problem::OtherCluster {
            theirs: cluster("shop", 3),
            ours: cluster("", 2),
            kept: cluster("shop", 3),
        },
        Problem::OtherCluster {
            theirs: cluster("shop", 3),
            ours: cluster("test", 2),
            kept: cluster("shop", 3),
        },
        Problem::SeedWithOtherSecret { addr },
        other_name(true),
        other_name(false),
        Problem::SharedAddress { name: name.clone(), addr },
        Problem::UnusableAddress {
            name: name.clone(),
            addr,
            why: JoinRefusal::Taken,
            is_member: false,
        },
        Problem::ForeignHeartbeats { from: addr },
        Problem::CopyOfMe { at: addr },
        Problem::CopyOfMember { name: name.clone(), from: addr },
        Problem::NotAMember { node: format!("{name} ({addr})") },
        Problem::Down { name: name.clone(), addr, back: back(false) },
        Problem::Stopped { name: name.clone(), addr, back: back(false) },
        Problem::LinkDown { name: name.clone(), addr, is_relayed: true },
        Problem::LinkDown { name: name.clone(), addr, is_relayed: false },
        Problem::Unreachable { name: name.clone(), addr },
        Problem::NoDataConnection { name: name.clone(), addr },
        Problem::LaneStalled { name: name.clone(), addr, is_avoided: true },
        Problem::LinkOfOthers { name: name.clone(), other: "n9".to_owned() },
        stalled(StallCause::SlowDisk, true),
        stalled(StallCause::HungDisk, false),
        stalled(StallCause::FailingDisk, true),
        stalled(StallCause::Shard, true),
        stalled(StallCause::Other, true),
        Problem::LeavingDown { name: name.clone() },
        Problem::Replaced { name: name.clone() },
        Problem::CannotLead { name: name.clone(), addr },
        Problem::ReadOnly { name: name.clone(), disks: DiskState::Full },
        Problem::ReadOnly { name: name.clone(), disks: DiskState::Failed },
        Problem::KeysFull { name: name.clone(), limit: 20_000_000 },
        Problem::KeysFull { name: name.clone(), limit: 0 },
        Problem::ExpiryBacklog { name: name.clone(), seconds: 75 },
        Problem::FillsUp { name: name.clone(), after: Duration::from_secs(300) },
        Problem::CatchingUp {
            name: name.clone(),
            slots: 3,
            missed: none.clone(),
            back: back(true),
        },
        Problem::CatchingUp {
            name: name.clone(),
            slots: 3,
            missed: some.clone(),
            back: back(true),
        },
        Problem::MissedWrites { name: name.clone(), slots: 3 },
        Problem::SameName { name: name.clone(), count: 2 },
        Problem::Staged { name: name.clone() },
        Problem::LittleData { name: name.clone() },
        Problem::Overweight {
            names: some.clone(),
            zone: "A".to_owned(),
            share: "100 %".to_owned(),
            by_weight: "42.9 %".to_owned(),
        },
        Problem::DiskTooSmall { name: name.clone(), needed_bytes: 8 << 20, room_bytes: 1 << 20 },
        Problem::NoReplicaLeft { share: "2.5 %".to_owned(), names: some.clone() },
        Problem::PolicyNotMet { buckets: vec!["bucket \"carts\" in zone west".to_owned()] },
        Problem::SecretOrder { names: some.clone() },
        Problem::LeavingNeeded { name: name.clone(), back: back(false) },
        Problem::LeavingWithHints { name: name.clone(), down: none, back: back(false) },
        Problem::LeavingWithHints { name: name.clone(), down: some.clone(), back: back(false) },
        Problem::LeftWhileDown {
            name: name.clone(),
            id: "12345678".to_owned(),
            is_rolled_back: false,
        },
        Problem::LeftWhileDown {
            name: name.clone(),
            id: "12345678".to_owned(),
            is_rolled_back: true,
        },
        Problem::FewReplicas { count: 3, zone: Some("west".to_owned()), wanted: 3, coming: true },
        Problem::FewReplicas { count: 3, zone: None, wanted: 3, coming: false },
        Problem::FewWritable { count: 3 },
        Problem::OnlyCopy { addr },
        Problem::Open { addr },
        Problem::HalfOpen { lagging: some.clone() },
        Problem::HalfOpen { lagging: Vec::new() },
        Problem::HalfOpenElsewhere { names: some.clone() },
        Problem::TwoSecrets { lagging: some.clone() },
        Problem::TwoSecrets { lagging: Vec::new() },
        Problem::TwoSecretsElsewhere { names: some.clone() },
        Problem::EarlierDirectory { name: name.clone(), addr },
        Problem::OneZone { zone: "cellar".to_owned() },
        Problem::SharedZones { count: 3, of: 48, zones: Some(2), wanted: 3 },
        Problem::SharedZones { count: 3, of: 48, zones: None, wanted: 3 },
        Problem::TooOld { name: name.clone(), addr, protocol: 12, needs_full_stop: false },
        Problem::ClockDiffers {
            name: name.clone(),
            than: "that of most members".to_owned(),
            by: Duration::from_secs(3),
            ahead: true,
            effect: ClockEffect::Ignored,
        },
        Problem::NoticesOfMember {
            name: name.clone(),
            addr,
            codes: vec!["log-salvaged".to_owned()],
            severity: Severity::Bad,
        },
        Problem::Moved { from: addr, to: addr, names: vec![name.clone(); 9] },
    ];
    let holdbacks = [
        Holdback::OlderRelease,
        Holdback::Held,
        Holdback::Down,
        Holdback::Unheard,
        Holdback::Deciding,
    ];
    samples.extend(holdbacks.map(|why| Problem::SwitchWaits { why, names: some.clone() }));
    samples.extend(stalls.map(|stall| Problem::Partitions { count: 3, stall }));
    let causes =
        [LatencyCause::Pauses, LatencyCause::Disk, LatencyCause::Link, LatencyCause::Other];
    samples.extend(causes.map(Some).into_iter().chain([None]).map(|cause| Problem::Slow {
        name: name.clone(),
        cause,
        latency_ms: 200,
        others_ms: Some(12),
    }));
    samples.extend(ways.map(|way| Problem::VotesLost { name: name.clone(), way }));
    samples.extend(kept.map(|kept| Problem::RetiredActors { count: 16, kept }));
    samples
}

#[test]
fn a_problem_is_told_in_a_few_words() {
    for problem in samples() {
        let words = problem.words();
        assert!(words.fact.len() > problem.code().len() + 1, "no words for {problem:?}");
        for part in [&words.fact, &words.effect, &words.remedy] {
            // A command is copied, not read.
            let prose = part.split('`').step_by(2).flat_map(str::split_whitespace);
            assert!(prose.filter(|word| word.len() > 1).count() <= WORDS, "{part}");
            let mut commands = part.split('`').skip(1).step_by(2);
            assert!(commands.all(|it| !it.contains(" [")), "a shell reads a pattern in {part}");
            assert!(part.is_empty() || part.ends_with('.'), "{part}");
        }
        let acts = problem.severity() == Severity::Bad;
        assert!(!acts || !words.remedy.is_empty(), "nothing to do about {problem:?}");
    }
}

/// A new kind of problem has to be among the samples.
#[test]
fn the_samples_are_complete() {
    let codes: BTreeSet<&str> = samples().iter().map(Problem::code).collect();
    let source = include_str!("kinds.rs");
    let code = source.split_once("fn code(&self)").expect("the codes").1;
    let code = code.split_once("fn severity").expect("their end").0;
    let named = code.split('"').skip(1).step_by(2).filter(|code| *code != "forked");
    for code in named {
        assert!(codes.contains(code), "{code} has no sample");
    }
}
