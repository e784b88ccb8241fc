//! More lost disks than a partition tolerates: how an operator declares them lost, and the result.

use std::fs;

use ringdove::rt;
use ringdove::server::NodeConfig;
use ringdove_protocol::wire::{Answer, Level, ProposedChange, Question};

use super::{Cluster, eventually, get, put, values};
use crate::start_node;

fn change(cluster: &Cluster, node: usize, changes: &[ProposedChange]) -> Result<(), String> {
    let (basis, changes) = (String::new(), changes.to_vec());
    match rt::block_on(cluster.client(node).ask(Question::Change { basis, changes })) {
        Ok(Answer::Changed(_)) => Ok(()),
        Ok(other) => Err(format!("{other:?}")),
        Err(error) => Err(error.to_string()),
    }
}

fn leave(name: &str, lost: bool) -> ProposedChange {
    ProposedChange::Leave { member: name.to_owned(), lost }
}

/// Declares killed members lost, as soon as failure detection agrees that they no longer answer.
fn give_up(cluster: &Cluster, node: usize, names: &[&str]) {
    let changes = Vec::from_iter(names.iter().map(|name| leave(name, true)));
    eventually("they no longer answer", || match change(cluster, node, &changes) {
        Err(why) if why.contains("answers, so its data is not lost") => Err(why),
        decided => Ok(decided),
    })
    .unwrap();
}

#[test]
fn a_replica_set_is_restored_after_an_operator_declares_two_disks_lost() {
    let mut cluster = Cluster::start(&[1, 1, 1, 2, 1]);
    for number in 0..60 {
        put(&cluster.client(0), &format!("k{number}"), &format!("v{number}"), Level::All);
    }
    for node in [3, 4] {
        cluster.nodes[node].take().unwrap().kill();
        fs::remove_dir_all(cluster.directory.path().join(format!("n{node}"))).unwrap();
    }
    cluster.wait_for_up(0, 3);
    change(&cluster, 1, &[leave("n3", false), leave("n4", false)]).unwrap();
    // Partitions that had both as replicas cannot know which writes only these two acknowledged.
    eventually("the doctor says what is stuck, and what gives it up", || {
        let answer = rt::block_on(cluster.client(2).ask(Question::Doctor));
        let Ok(Answer::Doctor(findings)) = answer else { return Err(format!("{answer:?}")) };
        let stuck = findings.iter().find(|one| one.code == "rebalancing-stuck");
        let told = stuck.is_some_and(|one| one.next.contains("--lost"));
        if told { Ok(()) } else { Err(format!("{findings:?}")) }
    });
    let refused = change(&cluster, 0, &[leave("n1", true)]).unwrap_err();
    assert!(refused.contains("n1 answers"), "{refused}");

    give_up(&cluster, 2, &["n3", "n4"]);
    for node in 0..3 {
        cluster.wait_for(node, |status| {
            status.members == 3 && status.moves.is_empty() && status.health == "healthy"
        });
    }
    for number in 0..60 {
        let name = format!("k{number}");
        for node in 0..3 {
            let got = get(&cluster.client(node), &name, Level::All).unwrap();
            assert_eq!(values(&got), [format!("v{number}")]);
        }
    }
}

#[test]
fn a_node_that_waits_for_a_lost_disk_catches_up_once_an_operator_gives_it_up() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    for number in 0..30 {
        put(&cluster.client(0), &format!("k{number}"), &format!("v{number}"), Level::All);
    }
    cluster.kill(1);
    cluster.kill(2);
    fs::remove_dir_all(cluster.directory.path().join("n2")).unwrap();
    // The node may have lost writes that only it and n2 acknowledged.
    let restored = || NodeConfig { restored: true, keep_id: true, ..cluster.config(1) };
    let restored = start_node(restored());
    cluster.nodes[1] = Some(restored);
    let findings = eventually("doctor names the member that n1 waits for, and the remedy", || {
        let answer = rt::block_on(cluster.client(0).ask(Question::Doctor));
        let Ok(Answer::Doctor(findings)) = answer else { return Err(format!("{answer:?}")) };
        let told = findings.iter().any(|one| {
            one.what.starts_with("n1 lost synced data and cannot catch up")
                && one.next.contains("`ringdove apply leave n2 --lost`")
        });
        if told { Ok(findings) } else { Err(format!("{findings:?}")) }
    });
    assert_eq!(findings[0].grade, "bad", "the gravest first: {findings:?}");
    let about_n2 = findings.iter().filter(|one| one.next.contains("apply leave n2")).count();
    assert_eq!(about_n2, 1, "one advice is given, not two: {findings:?}");
    // One remaining replica may have forgotten acknowledged writes, so no quorum can answer a read.
    cluster.wait_for(0, |status| status.partitions_unavailable == status.partitions);
    assert!(get(&cluster.client(0), "k1", Level::Quorum).is_err());

    give_up(&cluster, 0, &["n2"]);
    for node in 0..2 {
        cluster.wait_for(node, |status| {
            let catches_up = status
                .sentences
                .iter()
                .any(|one| one.contains("is catching up") || one.contains("catch up in"));
            status.members == 2 && status.moves.is_empty() && !catches_up
        });
    }
    for number in 0..30 {
        let got = get(&cluster.client(1), &format!("k{number}"), Level::All).unwrap();
        assert_eq!(values(&got), [format!("v{number}")]);
    }
}

#[test]
fn a_member_whose_leave_was_aborted_can_leave_later() {
    let cluster = Cluster::start(&[1, 2, 1, 1]);
    put(&cluster.client(0), "k", "v", Level::All);
    change(&cluster, 0, &[leave("n3", false)]).unwrap();
    change(&cluster, 0, &[ProposedChange::Abort]).unwrap();
    cluster.wait_for(0, |status| status.members == 4 && status.moves.is_empty());
    change(&cluster, 0, &[leave("n3", false)]).unwrap();
    for node in 0..3 {
        cluster.wait_for(node, |status| status.members == 3 && status.moves.is_empty());
    }
}

#[test]
fn a_majority_that_was_gone_for_good_comes_back_with_what_only_it_had() {
    let mut cluster = Cluster::start(&[1, 2, 1, 1, 1]);
    for number in 0..60 {
        put(&cluster.client(0), &format!("k{number}"), &format!("v{number}"), Level::All);
    }
    [3, 4].into_iter().for_each(|node| cluster.kill(node));
    cluster.wait_for_up(0, 3);
    let force = |cluster: &Cluster| {
        let left = vec!["n0".to_owned(), "n1".to_owned()];
        match rt::block_on(cluster.client(0).ask(Question::Force { left })) {
            Ok(Answer::Changed(_)) => Ok(()),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.to_string()),
        }
    };
    eventually("n2 is heard", || match force(&cluster) {
        Err(why) if why.contains("still answer: n2;") => Ok(()),
        Err(why) if why.contains("still answer: ") => Err(why),
        other => panic!("{other:?}"),
    });
    cluster.kill(2);
    // A member whose connections have closed counts as down before its last heartbeat is old.
    eventually("n2 is no longer heard", || match force(&cluster) {
        Err(why) if why.contains("still answer: n2;") => Err(why),
        forced => Ok(forced),
    })
    .unwrap();
    cluster.wait_for(1, |status| status.members == 2 && status.moves.is_empty());
    put(&cluster.client(1), "meanwhile", "v", Level::All);
    // Data that all replicas drop is gone, so they must keep it for as long as these disks may
    // return.
    std::thread::sleep(std::time::Duration::from_secs(5));
    for node in 2..5 {
        let config = || NodeConfig { restored: true, ..cluster.config(node) };
        let started = start_node(config());
        cluster.nodes[node] = Some(started);
    }
    for node in 0..5 {
        cluster.wait_for(node, |status| {
            status.members == 5 && status.moves.is_empty() && status.health == "healthy"
        });
    }
    for number in 0..60 {
        let name = format!("k{number}");
        let got = get(&cluster.client(number % 5), &name, Level::All).unwrap();
        assert_eq!(values(&got), [format!("v{number}")]);
    }
}
