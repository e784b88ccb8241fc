//! The Rust client and the command, when the first of their endpoints is cut off from the others.

use ringdove::client::{Client, Level, RequestError};
use ringdove::rt::{self, block_on};
use ringdove::server::NodeConfig;

use super::{Cluster, get, key, values};
use crate::tools::client_options;
use crate::tools::ringdove_command;

#[test]
fn clients_move_on_from_a_node_that_is_cut_off() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let endpoints = Vec::from_iter(cluster.addrs.iter().map(ToString::to_string));
    let connect = || block_on(Client::connect(&endpoints, client_options())).unwrap();
    let (writer, reader) = (connect(), connect());
    cluster.cut_off_first();
    assert_eq!(writer.node().unwrap().name, "n0");

    // Blind writes would leave siblings if a retry wrote twice.
    let writes = (0..100).map(|number| {
        let (client, name) = (writer.clone(), format!("k{number}"));
        rt::spawn(async move { client.put(&key(&name), name).blind().await.map(drop) })
    });
    Vec::from_iter(writes).into_iter().for_each(|write| block_on(write).unwrap());
    for name in (0..100).map(|number| format!("k{number}")) {
        assert_eq!(values(&get(&reader, &name, Level::Quorum).unwrap()), [name]);
    }
    assert!([writer, reader].iter().all(|client| client.node().unwrap().name != "n0"));

    let run = |words: &[&str]| {
        let mut command = ringdove_command();
        let output = command.args(["--endpoint", &endpoints.join(",")]).args(words).output();
        let output = output.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    };
    let file = |name: &str, line: fn(u32) -> String| {
        let path = cluster.directory.path().join(name);
        std::fs::write(&path, String::from_iter((0..500).map(line))).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let (pairs, keys) =
        (file("pairs", |n| format!("l{n}\tv\n")), file("keys", |n| format!("l{n}\n")));
    for words in [
        &["put", "cart", "tea"][..],
        &["expire", "cart", "1h"],
        &["put", "--lines", &pairs],
        &["delete", "k0"],
    ] {
        let (code, text) = run(words);
        assert_eq!(code, 0, "{words:?}: {text}");
    }
    assert_eq!(run(&["get", "cart"]), (0, "tea".to_owned()));
    assert_eq!(run(&["get", "k0"]).0, 3);
    let (code, text) = run(&["get", "--lines", &keys]);
    assert_eq!((code, text.matches("\tv\n").count()), (0, 500), "{text}");

    // No node has all replicas, so the refusal stands. Each front names its own way out, once.
    let (code, text) = run(&["get", "cart", "-r", "all"]);
    assert_eq!((code, text.matches("--available").count()), (5, 1), "{text}");
    assert!(!text.contains(".available()"), "{text}");
    let error = get(&connect(), "cart", Level::All).unwrap_err();
    let text = error.to_string();
    assert_eq!(text.matches("available").count(), 1, "{text}");
    assert!(text.ends_with("call `.available()` on this request"), "{text}");
    assert_eq!(RequestError::from(error).to_string(), text);
}

#[test]
fn a_client_does_not_fail_over_to_another_cluster() {
    let [mut ours, theirs] = [(); 2].map(|()| Cluster::start(&[1]));
    let endpoints = [&ours, &theirs].map(|it| it.addrs[0].to_string());
    let client = block_on(Client::connect(&endpoints, client_options())).unwrap();
    crate::put(&client, "k", "ours", Level::One);
    ours.nodes[0].take().unwrap().stop();
    let error = get(&client, "k", Level::One).unwrap_err();
    assert!(error.to_string().contains("belongs to another cluster"), "{error}");
    // A wait for a lease ends once no endpoint can lead to its cluster.
    let dir = tempfile::tempdir().unwrap();
    let config = NodeConfig::new(dir.path().join("node"));
    let stranger = crate::start_node(NodeConfig {
        listen: ours.addrs[0],
        shards: Some(1),
        pages: Some(dir.path().to_owned()),
        ..config
    });
    let lease = client.lease(&ringdove::key::Key::new("serial:default", b"job").unwrap());
    let error =
        block_on(lease.acquire(crate::tools::TIMEOUT).wait(std::time::Duration::MAX).send())
            .unwrap_err();
    assert!(error.to_string().contains("belongs to another cluster"), "{error}");
    stranger.stop();
    ours.start_node(0);
    ours.wait_until_whole();
    assert_eq!(values(&get(&client, "k", Level::One).unwrap()), ["ours"]);
}
