//! Three real nodes, of which one is paused again and again.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::stable::Three;
use super::stalls::{readiness, redis};
use super::upgrades::metrics;
use crate::tools::TIMEOUT;

/// The port of the primary that a node names to Sentinel clients.
fn primary_port(addr: &str) -> String {
    // The reply is an array of two strings, and so has five lines. The pings make `redis` read them.
    let commands = ["SENTINEL GET-MASTER-ADDR-BY-NAME ringdove", "PING", "PING", "PING", "PING"];
    redis(addr, &commands.map(str::to_owned)).swap_remove(4)
}

#[test]
fn a_node_that_keeps_pausing_is_named_and_the_cluster_stays_healthy() {
    let three = Three::start();
    let first_port = primary_port(&three.at(0).addr);
    let at = (0..3).find(|at| three.at(*at).addr.ends_with(&format!(":{first_port}")));
    let at = at.expect("the primary is a member");
    let name = ["ann", "bob", "cyd"][at];
    let paused = three.at(at);
    let well = three.at((at + 1) % 3);

    let deadline = Instant::now() + TIMEOUT;
    let finding = loop {
        // The tests' timeout factor raises the least latency of a slow member to 250 ms.
        paused.freeze();
        sleep(Duration::from_millis(800));
        paused.thaw();
        sleep(Duration::from_millis(700));
        let findings = well.typed("doctor -o json").with(0).json();
        let mut all = findings.as_array().expect("a list").iter();
        if let Some(finding) = all.find(|it| it["code"] == "slow-member") {
            break finding.clone();
        }
        assert!(Instant::now() < deadline, "{findings}");
    };
    let what = finding["what"].as_str().expect("a text");
    assert!(what.starts_with(&format!("{name} is slow because of its pauses")), "{what}");

    let members = well.typed("members -o json").with(0).json();
    let slow =
        members.as_array().expect("a list").iter().filter(|it| it["latency"]["slow"] == true);
    assert_eq!(Vec::from_iter(slow.map(|it| &it["name"])), [name]);
    assert!(well.typed("members").with(0).out.contains("LATENCY"));
    let page = metrics(well);
    let sample = |metric: &str| {
        let start = format!("ringdove_member_{metric}{{member=\"{name}\"");
        page.lines().find(|line| line.starts_with(&start)).and_then(|line| line.rsplit(' ').next())
    };
    assert_eq!(sample("slow"), Some("1"), "{page}");
    assert!(sample("latency_seconds").is_some(), "{page}");
    assert_ne!(primary_port(&well.addr), first_port);
    well.typed("status --check").with(0);
    well.typed("doctor --check").with(0);
    assert!(readiness(paused).starts_with("HTTP/1.1 200"));
}
