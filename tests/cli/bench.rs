//! `bench` on real nodes. The tests check counts, never timings.

use serde_json::Value;

use super::process::{Ended, Peer, directory, ringdove};
use super::stable::Three;

fn number(measured: &Value, field: &str) -> u64 {
    measured[field].as_u64().unwrap_or_else(|| panic!("{field}: {measured}"))
}

/// Checks that every due request has exactly one outcome, and that every answered one is in a
/// histogram.
fn check_counts(measured: &Value) {
    let [operations, unknown, failed] =
        ["operations", "unknown", "failed"].map(|field| number(measured, field));
    assert_eq!(number(measured, "due"), operations + unknown + failed, "{measured}");
    let counted = ["reads", "writes"].map(|side| number(&measured[side], "count"));
    assert_eq!(counted.iter().sum::<u64>(), operations, "{measured}");
    assert!(number(measured, "sent") <= number(measured, "due"), "{measured}");
    assert!(number(measured, "overloaded") <= failed, "{measured}");
}

#[test]
fn a_rate_and_a_time_tell_how_many_requests_are_due() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let args = ["bench", "--rate", "500", "--seconds", "1", "--warm", "0.1", "-o", "json"];
    for more in [&[][..], &["--endpoints-only"]] {
        let measured = peer.run(&[&args[..], more].concat()).with(0).json();
        check_counts(&measured);
        assert_eq!((number(&measured, "due"), number(&measured, "operations")), (500, 500));
        assert_eq!((number(&measured, "nodes"), &measured["rate"]), (1, &500.into()));
    }
    peer.run(&["bench", "--rate", "0"]).with(2);
    peer.run(&["bench", "--zipf=-1"]).with(2);
}

#[test]
fn a_zipfian_choice_prefers_the_first_keys() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let keys = |bucket: &str, more: &[&str]| -> Vec<String> {
        let args =
            ["bench", "--rate", "1000", "--seconds", "0.3", "--read-share", "0", "-b", bucket];
        peer.run(&[&args[..], &["--keys", "1000000"], more].concat()).with(0);
        let listed = peer.run(&["keys", "-b", bucket, "--limit", "1000"]).with(0).out;
        listed.lines().map(str::to_owned).collect()
    };
    let (even, zipfian) = (keys("even", &[]), keys("zipfian", &["--zipf"]));
    assert!(even.len() > 290, "300 of a million keys are hardly ever the same: {}", even.len());
    assert!(zipfian.len() < 280, "{}", zipfian.len());
    assert!(zipfian.iter().any(|key| key.contains("key-0000000000")), "{zipfian:?}");
}

#[test]
fn only_requests_in_flight_are_lost_with_a_node() {
    let mut three = Three::start();
    let endpoint = three.at(0).addr.clone();
    let args = ["bench", "--connections", "4", "--in-flight", "2", "--seconds", "3"];
    let args = [&args[..], &["--keys", "50", "-o", "json", "--endpoint", &endpoint]].concat();
    let bench = ringdove(&args).spawn().expect("it runs");
    // The benchmark is running once another node lists a key that it wrote.
    while three.at(1).run(&["keys", "-b", "bench"]).with(0).out.is_empty() {}
    three.peers[2] = None;
    let ended = Ended::of(bench.wait_with_output().expect("it ends"));
    let measured = ended.json();
    check_counts(&measured);
    let lost = number(&measured, "unknown") + number(&measured, "failed");
    assert!(lost <= 8, "no more than eight were in flight: {measured}");
    assert!(number(&measured, "operations") > lost, "{measured}");
    let code = match (number(&measured, "unknown"), number(&measured, "failed")) {
        (0, 0) => 0,
        (0, _) => 1,
        (_, _) => 5,
    };
    assert_eq!(ended.code, code, "{measured}");
}
