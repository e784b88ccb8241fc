//! The command line.

use crate::process::{Ended, Peer, directory, fed, run};
use crate::tools::cluster::Cluster;
use crate::tools::free_addr;

/// Runs a command at a node, in the test's bucket.
fn at(cluster: &Cluster, node: usize, args: &[&str]) -> Ended {
    let endpoint = cluster.addrs[node].to_string();
    run(&[args, &["--bucket", &cluster.bucket, "--endpoint", &endpoint]].concat())
}

#[test]
fn a_conflict_is_kept_explained_and_merged() {
    let cluster = Cluster::shared_of_four();
    at(&cluster, 0, &["put", "cart", r#"["tea"]"#, "--write-level", "all"]).with(0);
    let seen = at(&cluster, 0, &["get", "cart", "--only-context"]).with(0).out;
    for (node, writer, cart) in
        [(0, "phone", r#"["tea","milk"]"#), (1, "laptop", r#"["tea","honey"]"#)]
    {
        at(&cluster, node, &["put", "cart", cart, "--context", seen.trim(), "--writer", writer])
            .with(0);
    }
    at(&cluster, 2, &["get", "cart"]).with(4);
    let explained = at(&cluster, 2, &["explain", "cart"]).out;
    for part in ["cart has 2 conflicting values", "phone", "laptop"] {
        assert!(explained.contains(part), "{explained}");
    }
    at(&cluster, 3, &["siblings", "resolve", "cart", "--merge", "json-union"]).with(0);
    let merged = at(&cluster, 1, &["get", "cart"]).with(0).out;
    let mut items: Vec<String> = serde_json::from_str(&merged).expect("a list");
    items.sort();
    assert_eq!(items, ["honey", "milk", "tea"]);
}

#[test]
fn lines_are_loaded_listed_and_deleted() {
    let cluster = Cluster::shared_of_four();
    let endpoint = cluster.addrs[0].to_string();
    let lines = String::from_iter((100..300).map(|number| format!("k{number}\tv{number}\n")));
    let put = ["put", "--lines", "-", "--bucket", &cluster.bucket, "--endpoint", &endpoint];
    fed(&put, lines.as_bytes()).with(0);
    at(&cluster, 1, &["delete", "k100"]).with(0);
    let keys = String::from_iter((101..300).map(|number| format!("k{number}\n")));
    assert_eq!(at(&cluster, 2, &["keys"]).with(0).out, keys);
    assert_eq!(at(&cluster, 3, &["get", "k299"]).with(0).out, "v299");
    at(&cluster, 3, &["get", "k100"]).with(3);
}

#[test]
fn three_processes_serve_while_one_is_killed_and_it_comes_back_with_all_writes() {
    let dir = directory();
    let addrs = [(); 3].map(|()| free_addr().to_string());
    let start = |node: usize| {
        let name = ["ann", "bob", "cyd"][node];
        let data = dir.path().join(name);
        let own = ["start", "--name", name, "--listen", &addrs[node]];
        let data = ["--data", data.to_str().expect("UTF-8"), "--seeds", &addrs.join(",")];
        Peer::listening(&[&own[..], &data].concat())
    };
    let [ann, bob, cyd] = [0, 1, 2].map(start);
    ann.typed("status --wait 2m").with(0);
    ann.typed("put before tea --write-level all").with(0);

    // Dropping a handle kills its process.
    drop(ann);
    assert_eq!(bob.typed("get before").with(0).out, "tea");
    cyd.typed("put meanwhile milk").with(0);

    let ann = start(0);
    ann.typed("status --wait 2m").with(0);
    assert_eq!(ann.typed("get before").with(0).out, "tea");
    assert_eq!(ann.typed("get meanwhile").with(0).out, "milk");
}
