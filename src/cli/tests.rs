//! Golden tests: the output that users see, as files under `tests/golden/cli`.
//!
//! `RINGDOVE_GOLDEN=write cargo test golden` regenerates the files; read the diff before you commit
//! it.

mod histories;
mod origins;
mod serial;

use std::path::{Path, PathBuf};

use ringdove_core::storage::{BackupSummary, CheckReport, Damage, Manifest, Origin};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Copies;
use ringdove_protocol::wire::{
    ChangeOutcome, ChangePlan, Finding, HintStats, LogStats, MemberInfo, PartitionInfo,
    PlacementInfo, PlanInfo, PlannedLink, PlannedMember, ProposedChange, RingInfo, RingMember,
    SiblingInfo, SiblingList, Source, Status,
};

use crate::render::paint::Paint;
use crate::render::*;

const WIDTH: usize = 100;
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

fn golden(name: &str, text: &str) {
    let path: PathBuf =
        [env!("CARGO_MANIFEST_DIR"), "tests", "golden", "cli", name].iter().collect();
    if std::env::var_os("RINGDOVE_GOLDEN").is_some_and(|value| value == "write") {
        let folder = path.parent().expect("a file in a folder");
        std::fs::create_dir_all(folder).expect("the folder of golden files");
        std::fs::write(&path, text).expect("a golden file written");
    }
    let expected = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{}: {error}; see the top of this file", path.display()));
    assert_eq!(text, expected, "{name} looks different now");
}

fn member(at: usize, state: &str) -> MemberInfo {
    MemberInfo {
        name: NAMES[at].to_owned(),
        id: format!("{:032x}", 0x1234_5678_u128 << (96 - 4 * at)),
        addr: format!("127.0.0.1:{}", 7401 + at),
        zone: if at == 0 { "cellar".to_owned() } else { String::new() },
        state: state.to_owned(),
        leader: at == 0,
        me: at == 1,
        number: at as u16 + 1,
        share_percent: "60.0".to_owned(),
        seen_ms: (at != 1).then_some(420 * (at as u64 * at as u64 * 30 + 1)),
        note: String::new(),
        weight: 1,
    }
}

/// The command that applies a plan.
const APPLY: &str = "To apply: ringdove apply --plan 3f9ac201-07d4 leave n3";
const ID: &str = "3f9ac201-07d4";

/// A plan as the real planner makes it: n4 joins three members. `edit` changes it.
fn plan_of(edit: impl Fn(&mut PlanInfo)) -> PlanInfo {
    let member = |name: &str, fate: &str, slots, slots_after, copies, sends| PlannedMember {
        name: name.to_owned(),
        zone: if name == "n1" { "cellar".to_owned() } else { String::new() },
        weight: 1,
        fate: fate.to_owned(),
        slots,
        slots_after,
        copies,
        sends,
        down: false,
    };
    let link =
        |from: &str, slots| PlannedLink { from: from.to_owned(), to: "n4".to_owned(), slots };
    let mut plan = PlanInfo {
        epoch: 7,
        copies: 3,
        members: vec![
            member("n1", "stays", 16384, 12288, 0, 4096),
            member("n2", "stays", 16384, 12288, 0, 4096),
            member("n3", "stays", 16384, 12288, 0, 4096),
            member("n4", "joins", 0, 12288, 12288, 0),
        ],
        links: vec![link("n1", 4096), link("n2", 4096), link("n3", 4096)],
        partitions: 48,
        partitions_after: 64,
        rows: 48,
        rows_at_risk: 0,
        zones_shared: 0,
        under_way: 0,
        basis: "3f9ac201".to_owned(),
        manual: false,
    };
    edit(&mut plan);
    plan
}

fn with_same_copies(info: PlanInfo) -> ChangePlan {
    let copies = ringdove_protocol::ring::Copies::Total(info.copies);
    let (copies_before, warnings) = (copies.clone(), Vec::new());
    ringdove_protocol::wire::literal::ChangePlan {
        info,
        copies_before,
        copies_after: copies,
        warnings,
    }
    .build()
}

#[test]
fn golden_plan() {
    let text = |plan: &PlanInfo, volume| {
        plan_text(&with_same_copies(plan.clone()), ID, volume, APPLY, WIDTH, Paint::Plain)
    };
    let unknown = Volume { bytes: None, per_second: 50_000_000 };
    golden("plan-join.txt", &text(&plan_of(|_| ()), unknown));
    let known = Volume { bytes: Some(120_000_000_000), ..unknown };
    let risky = plan_of(|plan| {
        (plan.members[0].fate, plan.members[1].down) = ("leaves".to_owned(), true);
        (plan.rows_at_risk, plan.zones_shared, plan.under_way) = (48, 1, 2);
    });
    golden("plan-risks.txt", &text(&risky, known));
    golden("plan.json", &plan_json(&with_same_copies(risky), ID, known));
    // With two copies, or two members, a quorum needs every member, even if all are up.
    let small = plan_of(|plan| {
        plan.rows_at_risk = 48;
        plan.members.remove(2);
        plan.links.pop();
    });
    golden("plan-two-copies.txt", &text(&small, unknown));
    let fewer = plan_of(|plan| {
        plan.members.pop();
        (plan.members[0].fate, plan.members[0].slots_after) = ("leaves".to_owned(), 0);
    });
    golden("plan-fewer-copies.txt", &text(&fewer, unknown));
    let late = plan_of(|plan| {
        (plan.members[0].fate, plan.members[3].fate) = ("leaves".to_owned(), "stays".to_owned());
        plan.members[3].down = true;
    });
    golden("plan-copies-later.txt", &text(&late, unknown));
    let many = plan_of(|plan| {
        let (member, link) = (plan.members[1].clone(), plan.links[0].clone());
        plan.members.extend((5..300).map(|at| PlannedMember {
            name: format!("n{at}"),
            sends: at,
            ..member.clone()
        }));
        let more =
            (5..300).map(|at| PlannedLink { from: format!("n{at}"), slots: at, ..link.clone() });
        plan.links.extend(more);
    });
    golden("plan-300.txt", &text(&many, unknown));
    let nothing = plan_of(|plan| {
        plan.links.clear();
        (plan.rows, plan.partitions_after) = (0, 48);
        plan.members.truncate(3);
        plan.members.iter_mut().for_each(|m| (m.slots_after, m.sends) = (m.slots, 0));
    });
    golden("plan-nothing.txt", &text(&nothing, unknown));
}

/// Two sites, of which the second is being added, while `e` changes its zone.
fn two_sites() -> PlacementInfo {
    let zone = |name, copies, members, up| serde_json::json!({"name": name, "copies": copies, "members": members, "members_up": up});
    let placement = serde_json::json!({
        "epoch": 31,
        "copies": {"ByZone": {"cellar": 1, "west": 2}},
        "previous": {"Total": 3},
        "zones": [zone("", 0, 1, 1), zone("cellar", 1, 1, 1), zone("west", 2, 3, 2)],
        "zone_changes": [{"name": "e", "id": member(4, "UN").id, "from": "", "to": "west"}],
    });
    serde_json::from_value(placement).expect("a placement")
}

#[test]
fn golden_copies_by_zone() {
    let (placement, members) = (two_sites(), [member(0, "UN"), member(4, "UN")]);
    let placement = Some(&placement);
    let ring = ring_text(&moving(), placement, WIDTH, Paint::Plain);
    let outcome = ChangeOutcome { epoch: 32, changed: true, partitions: 12, paused: true };
    let parts = [
        members_text(&members, placement, WIDTH, Paint::Plain),
        ring.split_inclusive('\n').take(3).collect(),
        aborted_copies_text(&Copies::Total(3), &outcome),
        members_json(&members[1..], placement),
        json_with_placement(&RingInfo::default(), placement),
    ];
    golden("copies-by-zone.txt", &parts.join("\n"));
}

#[test]
fn golden_slow_member() {
    let mut members = [member(0, "UN"), member(1, "UN"), member(2, "DN")];
    members[1].note = "b is slow because of its disk.".to_owned();
    let placement = serde_json::json!({
        "epoch": 1,
        "copies": {"Total": 3},
        "zones": [],
        "zone_changes": [],
        "latencies": {
            &members[0].id: {"ms": 1, "cause": "link", "slow": false},
            &members[1].id: {"ms": 104, "cause": "disk", "slow": true},
        },
    });
    let placement: PlacementInfo = serde_json::from_value(placement).expect("a placement");
    let text = members_text(&members, Some(&placement), WIDTH, Paint::Plain);
    golden("members-slow.txt", &(text + &members_json(&members[1..], Some(&placement))));
}

#[test]
fn golden_members() {
    let states = ["UN", "UG", "DN", "UJ", "UL"];
    let mut members: Vec<_> = states.iter().enumerate().map(|(at, s)| member(at, s)).collect();
    members[4].seen_ms = None;
    members[2].note =
        "c (127.0.0.1:7403) answers heartbeats, but its data connections are not open. \
                       If this lasts, check that TCP passes to 127.0.0.1:7403."
            .to_owned();
    golden("members.txt", &members_text(&members, None, WIDTH, Paint::Plain));
    let mut weighed = members.clone();
    weighed[0].weight = 2;
    golden("members-weights.txt", &members_text(&weighed, None, WIDTH, Paint::Plain));
    let json: serde_json::Value = serde_json::from_str(&json_line(&members)).expect("JSON");
    for field in ["name", "id", "addr", "zone", "state", "leader"] {
        assert!(json[0].get(field).is_some(), "{field}");
    }
}

#[test]
fn golden_status() {
    let mut status = Status {
        cluster_id: "6a1f00c2b7e4d913".to_owned(),
        health: "healthy".to_owned(),
        epoch: 1,
        members: 5,
        members_up: 5,
        copies: 3,
        partitions: 80,
        partitions_whole: 80,
        survives: 1,
        keys: 1_204,
        bytes: 5_000_000,
        node: "a".to_owned(),
        node_hints: HintStats { created: 9, delivered: 7, superseded: 2, pending: 0 },
        node_log: LogStats {
            bytes: 8 << 20,
            live: 5 << 20,
            written: 40 << 20,
            moved: 12 << 20,
            free: 90 << 30,
        },
        node_disk_full_in_s: Some(12 * 24 * 3600),
        sentences: says(&[
            "Healthy: all replicas of all 80 partitions answer.",
            "Tolerates 1 more failure at quorum.",
        ]),
        ..Status::default()
    };
    golden("status-healthy.txt", &status_text(&status, Default::default(), WIDTH, Paint::Plain));
    let json: serde_json::Value = serde_json::from_str(&json_line(&status)).expect("JSON");
    for field in
        "cluster_id health epoch members partitions moves hints_pending conflicts".split(' ')
    {
        assert!(json.get(field).is_some(), "{field}");
    }
    let full = Status { node_log: LogStats { free: 0, ..status.node_log }, ..status.clone() };
    assert!(
        status_text(&full, Default::default(), WIDTH, Paint::Plain).contains(" · 0 bytes free")
    );
    let moves = (1..=500).map(|member| format!("n{member} is copying 2 partitions")).collect();
    let moving =
        status_text(&Status { moves, ..status.clone() }, Default::default(), WIDTH, Paint::Plain);
    assert!(moving.lines().count() <= 12 && moving.contains("497 more"), "{moving}");
    let books = serde_json::json!({"created": 9, "delivered": 7, "superseded": 2, "pending": 0});
    assert_eq!(json["node_hints"], books);
    status.health = "degraded".to_owned();
    (status.members_up, status.survives) = (4, 0);
    (status.partitions_whole, status.partitions_degraded) = (32, 48);
    (status.hints_pending, status.conflicts) = (17, 1);
    status.missing = vec!["c".to_owned()];
    status.sentences = says(&[
        "Degraded: 48 of 80 partitions miss a replica. Every key can be read and written; down nodes \
         will catch up.",
        "Tolerates no more failures at quorum. Start the members that are down.",
        "c (127.0.0.1:7403) is down. Start c. If it is gone for good: `ringdove apply leave c`.",
    ]);
    golden("status-degraded.txt", &status_text(&status, Default::default(), WIDTH, Paint::Plain));
    status.health = "unavailable".to_owned();
    (status.members_up, status.partitions_degraded, status.partitions_unavailable) = (2, 24, 56);
    status.missing = ["c", "d", "e"].map(str::to_owned).to_vec();
    status.sentences = says(&[
        "ALARM: c has a different ring of epoch 1 than this node. Ring changes have stopped.",
        "Unavailable: 56 of 80 partitions have no quorum of replicas. Reads of their keys work only at level `one` \
         or with --available. Start the members that are down.",
    ]);
    golden(
        "status-unavailable.txt",
        &status_text(&status, Default::default(), WIDTH, Paint::Plain),
    );
    status.cluster_id.clear();
    status.sentences = says(&[
        "Unavailable: this node is in no cluster yet: waiting for 127.0.0.1:7402 (no answer yet). It \
         serves no requests.",
    ]);
    (status.conflicts, status.missing) = (0, Vec::new());
    golden("status-founding.txt", &status_text(&status, Default::default(), WIDTH, Paint::Plain));
}

fn says(sentences: &[&str]) -> Vec<String> {
    sentences.iter().map(ToString::to_string).collect()
}

#[test]
fn golden_ring_while_rebalancing() {
    let ring = moving();
    golden("ring-moving.txt", &ring_text(&ring, None, WIDTH, Paint::Plain));
    golden(
        "ring-moving-all.txt",
        &partitions_text(&RingInfo { partitions: ring.partitions[..8].to_vec(), ..ring }),
    );
}

/// Five members: the last one is getting its partitions, and one is leaving.
fn moving() -> RingInfo {
    let mut ring = ring(5);
    let names = |some: &[&str]| some.iter().map(ToString::to_string).collect::<Vec<_>>();
    let partitions = &mut ring.partitions;
    partitions[0].change = "e is copying it, to replace a".to_owned();
    partitions[0].goal = names(&["e", "b", "c"]);
    partitions[1].goal = names(&["e", "c", "d"]);
    partitions[2].former = names(&["a"]);
    (ring.epoch, ring.paused) = (31, true);
    ring
}

#[test]
fn golden_progress() {
    let (mut all, now) = (RemainingWork::default(), RemainingWork::of(&moving()));
    let mut before = moving();
    for partition in &mut before.partitions[..12] {
        partition.goal = partition.owners.iter().rev().skip(1).cloned().collect();
    }
    all.widen(&RemainingWork::of(&before));
    assert!(!now.is_finished() && RemainingWork::of(&ring(5)).is_finished());
    let lines = bars(&all, &now, 31, WIDTH, Paint::Plain).join("\n") + "\n";
    golden("progress.txt", &lines);
}

#[test]
fn golden_changed() {
    let leave = ProposedChange::Leave { member: "e".to_owned(), lost: false };
    let asked = [
        leave,
        ProposedChange::Pause,
        ProposedChange::Resume,
        ProposedChange::Abort,
        ProposedChange::Manual(true),
        ProposedChange::Manual(false),
        ProposedChange::Revoke { tokens: vec![1], only: false },
    ];
    let mut text = String::new();
    for asked in &asked {
        for (changed, partitions) in [(true, 48), (true, 0), (false, 1)] {
            for paused in [false, true] {
                // After a pause, rebalancing is paused; after a resume it is not.
                if paused == (*asked == ProposedChange::Resume)
                    && matches!(asked, ProposedChange::Pause | ProposedChange::Resume)
                {
                    continue;
                }
                text += &changed_text(
                    Some(asked),
                    &ChangeOutcome { epoch: 7, changed, partitions, paused },
                );
            }
        }
        text.push('\n');
    }
    golden("changed.txt", &text);
}

#[test]
fn golden_doctor() {
    let finding = |grade: &str, what: &str, since_ms, next: &str| Finding {
        grade: grade.to_owned(),
        code: "rebalancing".to_owned(),
        what: what.to_owned(),
        since_ms,
        members: vec!["d".to_owned()],
        next: next.to_owned(),
    };
    let findings = [
        finding(
            "bad",
            "3 partitions cannot finish rebalancing: d, the new replica, is down.",
            Some(312_000),
            "Start d. If it is gone for good: `ringdove apply leave d`.",
        ),
        finding("waits", "e is copying 4 partitions.", Some(2_300), ""),
    ];
    golden("doctor.txt", &doctor_text(&findings, WIDTH, Paint::Plain));
    golden("doctor-well.txt", &doctor_text(&[], WIDTH, Paint::Plain));
    golden("doctor.json", &json_line(&findings));
}

fn ring(members: usize) -> RingInfo {
    let name = |at: usize| if members > 26 { format!("n{at:03}") } else { NAMES[at].to_owned() };
    let count = members * 16;
    let first = |index: usize| index * 16_384 / count;
    let partitions = (0..count).map(|index| PartitionInfo {
        first: first(index) as u16,
        slots: (first(index + 1) - first(index)) as u16,
        owners: (0..3.min(members)).map(|replica| name((index + replica) % members)).collect(),
        change: String::new(),
        goal: Vec::new(),
        former: Vec::new(),
        since: 0,
    });
    let member = |at: usize| RingMember {
        name: name(at),
        weight: 1,
        fair: (16_384.0 * 3.0_f64.min(members as f64) / members as f64).round() as u32,
        staged: false,
    };
    RingInfo {
        epoch: 1,
        copies: 3,
        partitions: partitions.collect(),
        paused: false,
        manual: false,
        members: (0..members).map(member).collect(),
    }
}

#[test]
fn golden_ring_with_weights_and_members_without_data() {
    let mut ring = ring(5);
    // A member with twice the weight of the others has a replica of everything.
    for partition in &mut ring.partitions {
        if !partition.owners.iter().any(|replica| replica == "a") {
            partition.owners[0] = "a".to_owned();
        }
    }
    ring.members.iter_mut().for_each(|member| member.fair = 8192);
    (ring.members[0].weight, ring.members[0].fair) = (2, 16_384);
    ring.manual = true;
    let manual = ring_text(&ring, None, WIDTH, Paint::Plain);
    let new =
        |name: &str| RingMember { name: name.to_owned(), staged: true, ..ring.members[1].clone() };
    let news: Vec<_> = ["f", "g", "h", "i", "j", "k"].map(new).to_vec();
    ring.members.extend(news[..1].iter().cloned());
    let one = ring_text(&ring, None, WIDTH, Paint::Plain);
    ring.members.extend(news[1..].iter().cloned());
    let six = ring_text(&ring, None, WIDTH, Paint::Plain);
    golden("ring-joins.txt", &[manual, one, six].join("\n"));
}

#[test]
fn golden_ring_fits_one_screen() {
    golden("ring-1.txt", &ring_text(&ring(1), None, WIDTH, Paint::Plain));
    for width in [60, 80] {
        let narrow = ring_text(&ring(5), None, width, Paint::Plain);
        assert!(narrow.lines().skip(1).all(|line| line.chars().count() <= width), "{narrow}");
    }
    golden("ring-5.txt", &ring_text(&ring(5), None, WIDTH, Paint::Plain));
    golden("ring-5-all.txt", &partitions_text(&ring(5)));
    let large = ring_text(&ring(300), None, WIDTH, Paint::Plain);
    assert!(large.lines().count() <= 25, "{large}");
    golden("ring-300.txt", &large);
}

#[test]
fn golden_siblings() {
    let line = |key: &[u8], siblings| SiblingInfo {
        bucket: "carts".to_owned(),
        key: key.to_vec(),
        siblings,
    };
    let mut answer = SiblingList {
        keys: vec![line(b"ann's", 2), line(&[0xff, b'x'], 4)],
        more: true,
        missing: vec!["d".to_owned(), "e".to_owned()],
        lacks_quorum: false,
    };
    let silent = ["e".to_owned()];
    golden("siblings-list.txt", &siblings_text(&answer, &silent, Paint::Plain, str::to_owned));
    golden("siblings-list.json", &siblings_json(&answer));
    answer = SiblingList::default();
    golden("siblings-none.txt", &siblings_text(&answer, &[], Paint::Plain, str::to_owned));
    assert_eq!(siblings_json(&answer), "[]\n");
}

#[test]
fn golden_backups() {
    let mut manifest = Manifest::default();
    manifest.origin = Origin {
        node: "2191c46e94739423bbd9b752fb736d04".to_owned(),
        name: "ann".to_owned(),
        cluster: Some("d5239fdf4fd15f00".to_owned()),
        time: 1_797_860_725_762,
    };
    let (dir, data) = (Path::new("/srv/backups/a monday"), Path::new("/var/lib/ringdove"));
    let done = BackupSummary {
        dir: dir.to_owned(),
        manifest: manifest.clone(),
        linked: 40 << 20,
        copied: 900,
    };
    let key = |name: &[u8]| Key::new("carts", name).expect("a key");
    let keys = (0..12).map(|number| key(format!("ann's {number}").as_bytes())).collect();
    let place = |offset, why: &str, keys| Damage {
        file: "shard-0/00000002.seg".to_owned(),
        offset,
        why: why.to_owned(),
        keys,
    };
    let damage = vec![
        place(0, "the file is missing", Vec::new()),
        place(4096, "the value does not match its checksum", vec![key(&[0xff, b'x'])]),
        place(9000, "the body of batch 7 does not match its checksum", keys),
    ];
    let whole = CheckReport { manifest: Some(manifest), keys: 1_204, ..CheckReport::default() };
    let damaged = CheckReport { damage, ..CheckReport::default() };
    let text = [
        backed_up_text(&done, data),
        checked_text(&whole, dir),
        checked_text(&damaged, data),
        restored_text(&whole, data, 41 << 20, &["5391696a".to_owned()]),
    ];
    golden("backups.txt", &text.join("\n"));
    let json = [
        backed_up_json(&done, data),
        checked_json(&whole, dir),
        checked_json(&damaged, data),
        restored_json(&whole, data, 41 << 20, &["5391696a".to_owned()]),
    ];
    golden("backups.json", &json.concat());
}
