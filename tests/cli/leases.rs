//! `lease acquire`, `renew`, `release` and `inspect`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use ringdove::client::{Client, Key};
use serde_json::json;

use super::played::Port;
use super::process::{Ended, Peer, directory, fed, ringdove, run};
use super::stable::Three;
use crate::tools::client_options;

fn fence_of(acquired: Ended) -> u64 {
    acquired.with(0).out.strip_suffix('\n').and_then(|it| it.parse().ok()).expect("only a number")
}

#[test]
fn a_lease_is_acquired_renewed_and_released_under_its_number() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let run = |line: &str| peer.typed(line);
    assert!(run("lease inspect job").with(3).err.contains("the lease job is free"));
    let first = fence_of(run("lease acquire job --ttl 1h --holder ann"));
    let shown = run("lease inspect job").with(0).out;
    assert!(shown.starts_with(&format!("holder     ann\nfence      {first}\nremaining  ")));

    // The same name is another holder, and gets no number that a script could take for its own.
    let held = run("lease acquire job --holder ann").with(9);
    assert!(held.out.is_empty() && held.err.contains("job is held by ann for another "));
    let held = run("lease acquire job --wait 50ms -o json").with(9).json();
    assert!(held.get("fence").is_none() && held["lease"]["fence"] == first, "{held}");
    fence_of(run("lease acquire job -b other"));

    let wrong = first + 1;
    assert!(run(&format!("lease renew job {wrong}")).with(9).err.contains("is held by ann"));
    run(&format!("lease release job {wrong}")).with(9);
    let renewed = run(&format!("lease renew job {first} --ttl 10h -o json")).with(0).json();
    let hours = |ms: &serde_json::Value| ms.as_u64().expect("a number").div_ceil(3_600_000);
    assert_eq!((&renewed["fence"], hours(&renewed["valid_ms"])), (&first.into(), 9));
    let shown = run("lease inspect job -o json").with(0).json();
    assert_eq!((&shown["key"], hours(&shown["remaining_ms"])), (&"job".into(), 10));
    assert_eq!(run(&format!("lease release job {first}")).with(0).out, "ok released\n");
    let ended = run(&format!("lease renew job {first} -o json")).with(9).json();
    assert_eq!(ended, json!({"outcome": "condition_not_met", "lease": null}));

    // A waiter gets a lease that nobody renews.
    let second = fence_of(run("lease acquire job --ttl 300ms"));
    let third = fence_of(run("lease acquire job --wait forever"));
    assert!(first < second && second < third);
    run(&format!("lease release job {second}")).with(9);
}

#[test]
fn other_values_are_left_alone_and_odd_names_stay_text() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.typed("put plain value").with(0);
    peer.typed("set add tags green").with(0);
    for line in ["acquire plain", "renew plain 1", "release plain 1", "inspect plain"] {
        let told = peer.typed(&format!("lease {line}")).with(7);
        assert!(told.err.contains("plain has a value that is not a lease"), "{}", told.err);
    }
    peer.typed("lease acquire tags --wait forever").with(7);
    assert_eq!(peer.typed("get plain").with(0).out, "value");

    // Other clients may put control characters into the name of a holder.
    let name = b"\xff\x1b[2J";
    ringdove::rt::block_on(async {
        let endpoints = [peer.addr.clone()];
        let client = Client::open(&endpoints, client_options(), None).await.expect("a node");
        let lease = client.lease(&Key::new("default", name).expect("a key"));
        let request = lease.acquire(std::time::Duration::from_secs(3_600)).holder("a\n\x1b[2J");
        assert!(request.await.expect("an answer").acquired().is_some());
    });
    let on_it = |words: &[&str]| {
        let mut command = ringdove(&["lease", "--endpoint", &peer.addr]);
        Ended::of(command.args(words).arg(OsStr::from_bytes(name)).output().expect("it runs"))
    };
    assert!(on_it(&["inspect"]).with(0).out.starts_with("holder     a\\n\\x1b[2J\n"));
    let held = on_it(&["acquire"]).with(9).err;
    assert!(held.contains(r"the lease \xff\x1b[2J is held by a\n\x1b[2J for"), "{held}");
    let shown = peer.typed("lease inspect --key-base64 /xtbMko= -o json").with(0).json();
    assert_eq!(
        (&shown["key_base64"], &shown["holder"]),
        (&"/xtbMko=".into(), &"a\n\x1b[2J".into())
    );
}

#[test]
fn invalid_arguments_are_refused_before_anything_is_sent() {
    let port = Port::open();
    let long = format!("acquire job --holder {}", "x".repeat(257));
    for (line, why) in [
        ("acquire job --ttl 0s", "between 1ms and 49 days"),
        ("acquire job --wait never", "or write forever"),
        ("acquire job --holder a\tb", "without control characters"),
        (&long, "1 to 256 bytes"),
        ("renew job", "<FENCE>"),
        ("release job seven", "invalid value"),
        ("inspect job -b no/bucket", "nothing was sent"),
        ("run job", "<COMMAND>"),
        ("run job ringdove put k v", "put -- between"),
        ("run job --ttl 10s --grace 6s -- true", "nothing was sent"),
    ] {
        let line = format!("lease --endpoint {} {line}", port.addr());
        let told = run(&Vec::from_iter(line.split(' '))).with(2);
        assert!(told.err.contains(why), "{line}: {}", told.err);
    }
    assert!(port.is_untouched());
}

#[test]
fn one_of_several_racing_commands_gets_the_lease_also_with_a_dead_node() {
    let mut three = Three::start();
    let mut last = 0;
    for nodes in [3, 2] {
        if nodes == 2 {
            three.peers[2] = None;
        }
        let racers = Vec::from_iter((0..6).map(|racer| {
            let mut command = ringdove(&["lease", "acquire", "job", "--ttl", "1h"]);
            command.args(["--timeout", "30s", "--endpoint", &three.at(racer % nodes).addr]);
            command.spawn().expect("it runs")
        }));
        let ended = racers.into_iter().map(|it| Ended::of(it.wait_with_output().expect("it ends")));
        let mut winners = Vec::from_iter(ended.filter(|ended| ended.code != 9).map(fence_of));
        let fence = winners.pop().expect("a winner");
        assert!(winners.is_empty() && fence > last, "{winners:?}, {fence}, {last}");
        last = fence;
        three.at(1).typed(&format!("lease release job {fence} --timeout 30s")).with(0);
    }
}

#[test]
fn only_the_majority_of_a_split_grants_a_lease() {
    let script = "\
        split a | b,c\n\
        lease acquire job --ttl 1h --holder bob --timeout 30s @b\n\
        lease acquire job --holder ann --timeout 1s @a\n\
        heal\n\
        lease acquire job --holder ann --timeout 30s @a\n\
        lease run job -- true\n";
    let told = fed(&["demo", "--nodes", "3"], script.as_bytes()).with(0).out;
    let answers = Vec::from_iter(told.split("a> ").skip(2));
    assert!(!answers[0].contains("exit code"), "{told}");
    assert!(answers[1].contains("exit code 5") && !answers[1].contains("--available"), "{told}");
    assert!(answers[3].contains("job is held by bob"), "{told}");
    assert!(answers[4].contains("the demo cannot run other programs"), "{told}");
}
