//! Nodes that ran alone and then get common seeds. Separate clusters must never look like one, and
//! it must be possible to merge them.

use std::path::Path;

use super::process::{Ended, Peer, directory, run};

/// Starts a node again at an address that it used before.
fn again(data: &Path, addr: &str, name: &str, seeds: &str) -> Peer {
    let data = data.to_str().expect("a path in UTF-8");
    let common = ["start", "--listen", addr, "--data", data, "--name", name, "--seeds", seeds];
    Peer::serving(&common)
}

fn values(peer: &Peer, key: &str) -> Vec<String> {
    let mut values: Vec<String> =
        peer.run(&["get", key, "--all"]).with(0).out.lines().map(str::to_owned).collect();
    values.sort();
    values
}

#[test]
fn clusters_of_one_are_told_apart_and_joined_with_all_their_data() {
    let dir = directory();
    let data = |name: &str| dir.path().join(name);
    let alone = |name: &str| {
        let peer = Peer::start(&data(name));
        peer.run(&["put", "cart", &format!("tea of {name}")]).with(0);
        peer.run(&["put", name, "mine"]).with(0);
        let addr = peer.addr.clone();
        assert_eq!(peer.stop(), 0);
        addr
    };
    let addrs = ["n1", "n2"].map(alone);
    let seeds = addrs.join(",");
    let first = again(&data("n1"), &addrs[0], "n1", &seeds);
    let second = again(&data("n2"), &addrs[1], "n2", &seeds);

    let wait = |time: &str| run(&["status", "--wait", time, "--endpoint", &seeds]);
    let said: Ended = wait("3s").with(8);
    assert!(said.out.contains("DEGRADED: "), "{}", said.out);
    let advice = second.run(&["doctor"]).with(0).out;
    let advice = advice.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(advice.contains("move its directory away, start it with `--seeds "), "{advice}");

    // Follow the advice of `doctor`.
    let old = data("old");
    let old = old.to_str().expect("a path in UTF-8");
    let refused = second.run(&["import", data("n2").to_str().expect("UTF-8")]).with(1);
    assert!(refused.err.contains("in use by another process"), "{}", refused.err);
    assert_eq!(second.stop(), 0);
    std::fs::rename(data("n2"), old).expect("moved away");
    let second = again(&data("n2"), &addrs[1], "n2", &seeds);
    wait("60s").with(0);
    assert!(
        second.run(&["import", old]).with(1).err.contains("cart: it exists with other contents")
    );
    for _ in 0..2 {
        // A repeated import duplicates nothing.
        let told = second.run(&["import", old, "--as-siblings", "-o", "json"]).with(0).json();
        assert_eq!(told["imported"], 2, "{told}");
    }
    for peer in [&first, &second] {
        assert_eq!(values(peer, "cart"), ["tea of n1", "tea of n2"]);
        assert_eq!(
            (values(peer, "n1"), values(peer, "n2")),
            (vec!["mine".into()], vec!["mine".into()])
        );
    }

    let member = first.run(&["import", dir.path().to_str().expect("UTF-8")]).with(2);
    assert!(member.err.contains("is not the data directory of a node"), "{}", member.err);
    assert_eq!(second.stop(), 0);
    let member = first.run(&["import", data("n2").to_str().expect("UTF-8")]).with(2);
    assert!(member.err.contains("--restored"), "{}", member.err);

    // Its keys can be imported as from a backup, but only while no node runs on it.
    let empty = Peer::start(&data("empty"));
    empty.run(&["put", "cart", "milk"]).with(0);
    let import =
        |name: &str| empty.run(&["import", data(name).to_str().expect("UTF-8"), "--skip-existing"]);
    let running = import("n1").with(1);
    assert!(running.err.contains("in use by another process"), "{}", running.err);
    import("n2").with(0);
    assert_eq!(values(&empty, "cart"), ["milk"]);
    assert_eq!(values(&empty, "n2"), ["mine"]);
}
