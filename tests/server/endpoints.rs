//! The Rust client and the command, when their endpoints are cut off, fail or are replaced.

use std::collections::BTreeSet;

use ringdove::client::{Client, GetResponse, Level, ProposedChange, RequestError, Update};
use ringdove::rt::{self, block_on};
use ringdove::server::NodeConfig;

use super::{Cluster, eventually, get, key, put, values};
use crate::tools::node_config;
use crate::tools::{TIMEOUT, client_options, ringdove_command};

#[test]
fn clients_move_on_from_a_node_that_is_cut_off() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let endpoints = Vec::from_iter(cluster.addrs.iter().map(ToString::to_string));
    let connect = || block_on(Client::open(&endpoints, client_options(), None)).unwrap();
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

    // A list at the first node would lack its quorums.
    for words in [&["keys", "l"][..], &["export", "l"]] {
        let (code, text) = run(words);
        assert_eq!((code, text.matches("l499").count()), (0, 1), "{words:?}: {text}");
    }
    let lister = block_on(Client::open(&endpoints, client_options(), None)).unwrap();
    let page = block_on(lister.keys("default").prefix("l").page()).unwrap();
    assert!(!page.keys.is_empty() && lister.node().unwrap().name != "n0");

    // No node has all replicas, so the refusal stands. Each front names its own way out, once.
    let (code, text) = run(&["get", "cart", "-r", "all"]);
    assert_eq!((code, text.matches("--available").count()), (5, 1), "{text}");
    assert!(!text.contains(".available()"), "{text}");
    let error = get(&connect(), "cart", Level::All).unwrap_err();
    let text = error.to_string();
    assert_eq!(text.matches("available").count(), 1, "{text}");
    assert!(text.ends_with("call `.available()` on this request"), "{text}");
}

#[test]
fn a_client_does_not_fail_over_to_another_cluster() {
    let [mut ours, theirs] = [(); 2].map(|()| Cluster::start(&[1]));
    let endpoints = [&ours, &theirs].map(|it| it.addrs[0].to_string());
    let client = block_on(Client::open(&endpoints, client_options(), None)).unwrap();
    put(&client, "k", "ours", Level::One);
    ours.nodes[0].take().unwrap().stop();
    let error = get(&client, "k", Level::One).unwrap_err();
    assert!(error.to_string().contains("belongs to another cluster"), "{error}");
    // A wait for a lease ends once no endpoint can lead to its cluster.
    let dir = tempfile::tempdir().unwrap();
    let config = node_config(dir.path().join("node"));
    let stranger = crate::start_node(NodeConfig {
        listen: ours.addrs[0],
        shards: Some(1),
        pages: Some(dir.path().to_owned()),
        ..config
    });
    let lease = client.lease(&ringdove::key::Key::new("serial:default", b"job").unwrap());
    let error = block_on(lease.acquire(TIMEOUT).wait(std::time::Duration::MAX).send()).unwrap_err();
    assert!(error.to_string().contains("belongs to another cluster"), "{error}");
    assert!(error.remedy().ends_with("if you mean that cluster"), "{error}");
    stranger.stop();
    ours.start_node(0);
    ours.wait_until_whole();
    assert_eq!(values(&get(&client, "k", Level::One).unwrap()), ["ours"]);
}

#[test]
fn one_endpoint_is_enough_unless_the_client_is_restricted_to_it() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let [dead, split] = [(); 2].map(|()| cluster.usual_client(0));
    let restricted = dead.endpoints_only();
    put(&restricted, "k", "v", Level::All);
    cluster.cut_off_first();
    assert_eq!(values(&get(&split, "k", Level::Quorum).unwrap()), ["v"]);
    get(&restricted, "k", Level::Quorum).unwrap_err();

    cluster.nodes[0].take().unwrap().kill();
    assert_eq!(values(&get(&dead, "k", Level::Quorum).unwrap()), ["v"]);
    let error = get(&restricted, "k", Level::One).unwrap_err();
    let RequestError::Unreachable { tried, .. } = error else { panic!("{error}") };
    assert_eq!(tried.len(), 1);
}

#[test]
fn an_idle_client_follows_the_cluster_while_all_its_first_nodes_are_replaced() {
    let mut cluster = Cluster::start(&[1, 1]);
    let client = cluster.usual_client(0);
    put(&client, "k", "v", Level::All);
    for old in 0..2 {
        cluster.add_node(1);
        let new = cluster.nodes.len() - 1;
        cluster.wait_for(new, |status| status.members == 3 && status.health == "healthy");
        let leave = ProposedChange::Leave { member: format!("n{old}"), lost: false };
        block_on(cluster.client(new).apply(vec![leave])).unwrap();
        cluster.wait_for(new, |status| status.members == 2 && status.health == "healthy");
        eventually("the client has left the old node", || match client.node() {
            Some(node) if node.name[1..].parse::<usize>().unwrap() > old => Ok(()),
            other => Err(format!("{other:?}")),
        });
        cluster.nodes[old].take().unwrap().stop();
    }
    assert_eq!(values(&get(&client, "k", Level::Quorum).unwrap()), ["v"]);
}

#[test]
fn updates_merge_siblings_and_lose_nothing_while_their_node_is_killed() {
    const WRITERS: usize = 3;
    const UPDATES: usize = 30;
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let lines = |read: &GetResponse| {
        let values = values(read);
        BTreeSet::from_iter(values.iter().flat_map(|it| it.lines()).map(str::to_owned))
    };
    let (halfway, is_halfway) = std::sync::mpsc::channel();
    let writers = (0..WRITERS).map(|writer| {
        let client = cluster.usual_client(0);
        let halfway = halfway.clone();
        rt::spawn(async move {
            for number in 0..UPDATES {
                let add = |read: &_| {
                    let mut lines = lines(read);
                    lines.insert(format!("{writer}.{number}"));
                    Ok(Update::put(Vec::from_iter(lines).join("\n")))
                };
                client.update(&key("list"), add).retry_for(TIMEOUT).await.unwrap().unwrap();
                if number == UPDATES / 3 {
                    halfway.send(()).unwrap();
                }
            }
        })
    });
    let writers = Vec::from_iter(writers);
    is_halfway.recv_timeout(TIMEOUT).unwrap();
    cluster.nodes[0].take().unwrap().kill();
    writers.into_iter().for_each(block_on);

    let client = cluster.client(1);
    let list = key("list");
    assert_eq!(lines(&get(&client, "list", Level::Quorum).unwrap()).len(), WRITERS * UPDATES);
    assert_eq!(block_on(client.update(&list, |_| Ok(Update::Keep)).send()).unwrap(), None);
    let deadline = || get(&client, "list", Level::Quorum).unwrap().expires_at();
    block_on(client.update(&list, |_| Ok(Update::put("a"))).ttl(100 * TIMEOUT).send()).unwrap();
    let first = deadline();
    block_on(client.update(&list, |_| Ok(Update::put("b"))).send()).unwrap();
    assert!(first.is_some() && deadline() == first, "an update keeps the TTL");
    let delete = client.update(&list, |_| Ok(Update::Delete)).ttl(TIMEOUT);
    assert_eq!(block_on(delete.send()).unwrap().unwrap().siblings, 0);
    block_on(client.counter(&key("visits")).add(1).send()).unwrap();
    let typed = client;
    let error = block_on(typed.update(&key("visits"), |_| unreachable!()).send()).unwrap_err();
    assert!(error.to_string().contains("is a counter"), "{error}");
}
