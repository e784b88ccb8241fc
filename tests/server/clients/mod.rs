//! The clients for Python and TypeScript. Each scenario runs against all their forms, and real nodes.
//!
//! Values are sorted lists, and unless a call says `no_merge`, siblings are merged into their union.

mod documents;
mod drivers;
mod packages;

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringdove::rt::block_on;
use ringdove::security::{ClusterSecret, Grant, Role, Secrets, Token, authority_pem};
use ringdove_protocol::wire::ProposedChange;
use rustix::process::Signal;
use serde_json::{Value, json};

use self::drivers::Driver;
use crate::peers::Peer;
use crate::tools::{free_addr, node_config};
use crate::{Cluster, eventually};

#[test]
#[ignore = "needs Python and Node.js"]
fn concurrent_first_writes_are_all_kept() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut all = Driver::connected(cluster.addrs[0], &json!({}));
    for client in &mut all {
        let update =
            json!({"op": "append", "bucket": "b", "key": "k", "value": client.name, "pause": true});
        assert_eq!(client.ok(update), "has read");
    }
    for client in &mut all {
        assert_eq!(client.ok(json!({"op": "go on"})), json!([client.name]));
    }
    let get = json!({"op": "get", "bucket": "b", "key": "k"});
    for client in &mut all {
        assert_eq!(client.ok(get.clone()), json!(["asyncio", "blocking", "typescript"]));
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn without_a_merge_a_conflict_is_an_error_that_resolves_exactly_its_siblings() {
    let cluster = Cluster::start(&[1]);
    for mut client in Driver::connected(cluster.addrs[0], &json!({})) {
        let add = |item| json!({"op": "add", "key": "k", "value": [item]});
        client.ok(add("a"));
        client.ok(add("b"));
        for op in ["append", "get_many", "get"] {
            let call = json!({"op": op, "key": "k", "keys": ["k"], "value": "x", "no_merge": true});
            assert_eq!(client.fails("Conflict", call)["siblings"], json!([["a"], ["b"]]));
        }
        client.ok(add("c"));
        client.ok(json!({"op": "resolve", "value": ["ab"]}));
        assert_eq!(client.ok(json!({"op": "siblings", "key": "k"})), json!([["ab"], ["c"]]));

        client.fails("Type", json!({"op": "forget_to_return", "key": "k", "value": "d"}));
        assert_eq!(client.get("k"), json!(["ab", "c"]));
        client.put("k", "only");
        assert_eq!(client.ok(json!({"op": "siblings", "key": "k"})), json!([["only"]]));
        client.ok(json!({"op": "delete", "key": "k"}));
        assert_eq!(client.get("k"), Value::Null);
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn odd_keys_and_values_come_back_as_they_were_written() {
    let cluster = Cluster::start(&[1]);
    // In byte order.
    let keys = json!([
        "\u{0}\n",
        " a+b ",
        "%2F",
        ".",
        "..",
        "/",
        "?#&=",
        "a/../b",
        "k".repeat(4096),
        "é😀",
        "\u{feff}k",
        [255, 254, 47]
    ]);
    let keys = keys.as_array().unwrap();
    for mut client in Driver::connected(cluster.addrs[0], &json!({})) {
        let mut pairs = Vec::new();
        for (number, key) in keys.iter().enumerate() {
            let value = json!([format!("\u{2028}é{number}")]);
            client.ok(json!({"op": "put", "key": key, "value": value}));
            assert_eq!(client.ok(json!({"op": "get", "key": key})), value);
            pairs.push(json!([key, value]));
        }
        assert_eq!(client.ok(json!({"op": "keys"})), json!(keys));
        assert_eq!(client.ok(json!({"op": "keys", "key": " a+"})), json!([" a+b "]));
        assert_eq!(client.ok(json!({"op": "keys", "key": [255]})), json!([[255, 254, 47]]));
        // More than one batch, most of them without a value.
        let asked = (0..300).map(|number| json!(format!("none{number}"))).chain(keys.clone());
        assert_eq!(
            client.ok(json!({"op": "get_many", "keys": Vec::from_iter(asked)})),
            json!(pairs)
        );

        for bytes in [json!([0, 255]), json!([0xef, 0xbb, 0xbf]), json!([])] {
            client.ok(json!({"op": "put", "key": "raw", "value": bytes, "bytes": true}));
            assert_eq!(client.ok(json!({"op": "get", "key": "raw", "bytes": true})), bytes);
        }
        client
            .ok(json!({"op": "put", "key": "ttl", "value": [], "options": {"ttl_ms": 3_600_000}}));
        let read = cluster.http(0, &format!("GET /v1/kv/{}/ttl", client.name), "");
        assert!(read.header("ringdove-expires-at").is_some());

        for key in [String::new(), "k".repeat(4097)] {
            client.fails("Refused", json!({"op": "put", "key": key, "value": []}));
        }
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn siblings_that_no_answer_holds_are_never_merged_in_part_and_can_be_replaced() {
    let cluster = Cluster::start(&[1]);
    for mut client in Driver::connected(cluster.addrs[0], &json!({})) {
        for letter in ["a", "b"] {
            let line = format!("PUT /v1/kv/{}/k?blind", client.name);
            assert_eq!(
                cluster.http(0, &line, &json!([letter.repeat(5 << 20)]).to_string()).status,
                200
            );
        }
        client.fails("Conflict", json!({"op": "append", "key": "k", "value": "c"}));
        client.put("k", "only");
        assert_eq!(client.ok(json!({"op": "siblings", "key": "k"})), json!([["only"]]));
    }
}

#[test]
#[ignore = "needs Python"]
fn forked_processes_and_thousands_of_tasks_share_a_python_client() {
    let cluster = Cluster::start(&[1]);
    let mut python = crate::programs::python();
    python
        .arg(drivers::source("tests/server/clients/sharing.py"))
        .arg(cluster.addrs[0].to_string());
    assert_eq!(crate::tools::output_of(&mut python).trim(), "all well");
}

#[test]
#[ignore = "needs Python and Node.js"]
fn counters_and_collections_are_not_overwritten() {
    let cluster = Cluster::start(&[1]);
    let mut redis = crate::redis::Redis::to(cluster.addrs[0]);
    redis.pipeline(&["INCR counter", "SADD set a"]);
    for mut client in Driver::connected(cluster.addrs[0], &json!({})) {
        for (op, key) in [("put", "counter"), ("delete", "counter"), ("put", "set")] {
            let call = json!({"op": op, "bucket": "default", "key": key, "value": []});
            assert_eq!(client.fails("Refused", call)["code"], "wrong_type");
        }
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn updates_and_watches_go_on_when_the_only_endpoint_is_killed() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let mut all = Driver::connected(cluster.addrs[0], &json!({}));
    for client in &mut all {
        client.ok(json!({"op": "watch", "key": "k"}));
        assert_eq!(client.ok(json!({"op": "next"})), Value::Null);
        client.append("k", "a");
        assert_eq!(client.ok(json!({"op": "next"})), json!(["a"]));
        client.ok(json!({"op": "append", "key": "k", "value": "b", "pause": true}));
    }
    cluster.kill(0);
    for client in &mut all {
        client.ok(json!({"op": "go on"}));
        assert_eq!(client.ok(json!({"op": "next"})), json!(["a", "b"]));
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn a_write_that_a_frozen_node_holds_replaces_nothing_later() {
    let directory = tempfile::tempdir().unwrap();
    let addrs = [free_addr(), free_addr(), free_addr()];
    let peers =
        [0, 1, 2].map(|it| Peer::start(directory.path(), &format!("n{it}"), addrs[it], &addrs));
    peers.iter().for_each(|peer| drop(peer.wait_for(3)));
    let mut all = Driver::connected(addrs[0], &json!({"timeout_ms": 2_000}));
    for client in &mut all {
        client.ok(json!({"op": "append", "key": "k", "value": "a", "pause": true}));
    }
    peers[0].signal(Signal::STOP);
    for client in &mut all {
        client.ok(json!({"op": "go on"}));
        client.append("k", "b");
    }
    // The node now finds the first attempts in its sockets.
    peers[0].signal(Signal::CONT);
    for client in &mut all {
        client.connect(addrs[0], &json!({"discover": false}));
        let read = client.ok(json!({"op": "get", "key": "k", "options": {"level": "all"}}));
        assert_eq!(read, json!(["a", "b"]));
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn both_sides_of_a_split_keep_their_available_writes() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut alone = Driver::connected(cluster.addrs[0], &json!({"discover": false}));
    let mut free = Driver::connected(cluster.addrs[0], &json!({}));
    cluster.set_policy("cache", |policy| policy.available = true);
    cluster.cut_off_first();
    let once = json!({"retry_for_ms": 0});
    let available = json!({"available": true});
    for (alone, free) in alone.iter_mut().zip(&mut free) {
        for op in ["append", "keys", "get_many"] {
            let call = json!({"op": op, "key": "k", "keys": ["k"], "value": "x", "options": once});
            assert_eq!(alone.fails("Unavailable", call)["code"], "level_not_met");
        }
        alone.ok(json!({"op": "append", "key": "k", "value": "a", "options": available}));
        assert_eq!(alone.ok(json!({"op": "keys", "options": available})), json!(["k"]));
        let cached = |options| json!({"op": "add", "bucket": "cache", "key": "k", "value": [], "options": options});
        alone.ok(cached(json!({})));
        alone.fails("Unavailable", cached(json!({"available": false, "retry_for_ms": 0})));
        // This client finds the other side by itself.
        free.append("k", "b");
        free.put("other", "c");

        alone.ok(json!({"op": "mirror"}));
        let nothing = json!({"changed": [], "copy": {}, "cursor": null, "caught_up": false});
        assert_eq!(alone.ok(json!({"op": "next"})), nothing, "a step comes without a quorum too");
        alone.ok(json!({"op": "mirror", "options": available}));
        let step = alone.ok(json!({"op": "next"}));
        let partial =
            json!({"changed": ["k"], "copy": {"k": ["a"]}, "cursor": null, "caught_up": false});
        assert_eq!(step, partial);
    }
    cluster.links.heal();
    for client in &mut alone {
        assert!(
            client.mirror_until(&json!({"k": ["a", "b"], "other": ["c"]}))["cursor"].is_string()
        );
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn a_client_outlives_all_nodes_that_it_first_knew() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let mut all = Driver::connected(cluster.addrs[0], &json!({}));
    all.iter_mut().for_each(|client| client.append("k", "a"));
    (0..3).for_each(|_| cluster.add_node(1));
    cluster.wait_for(0, |status| status.members_up == 6);
    // A client asks for the members again when its list is two seconds old.
    std::thread::sleep(Duration::from_secs(2));
    all.iter_mut().for_each(|client| client.append("k", "b"));
    let leave = |node| ProposedChange::Leave { member: format!("n{node}"), lost: false };
    cluster.wait_until_caught_up(3);
    block_on(cluster.client(3).apply(Vec::from_iter((0..3).map(leave)))).unwrap();
    cluster.wait_for(3, |status| status.members == 3);
    (0..3).for_each(|node| cluster.kill(node));
    for client in &mut all {
        client.append("k", "c");
        assert_eq!(client.get("k"), json!(["a", "b", "c"]));
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn another_cluster_at_the_same_address_is_neither_read_nor_written() {
    let mut cluster = Cluster::start(&[1]);
    let mut all = Driver::connected(cluster.addrs[0], &json!({}));
    all.iter_mut().for_each(|client| client.append("k", "a"));
    cluster.kill(0);
    let own = cluster.config(0);
    let other = ringdove::server::NodeConfig { data: own.data.with_extension("other"), ..own };
    cluster.start_node_as(0, &other);
    cluster.wait_until_whole();
    for client in &mut all {
        let call = |op| json!({"op": op, "key": "k", "value": [], "options": {"retry_for_ms": 0}});
        // The first call may still find the connection to the old node.
        client.fails("Unavailable", call("get"));
        assert_eq!(client.fails("Unavailable", call("add"))["code"], "wrong_cluster");
        assert_eq!(cluster.http(0, &format!("GET /v1/kv/{}/k", client.name), "").status, 404);
    }
    cluster.kill(0);
    cluster.start_node(0);
    all.iter_mut().for_each(|client| assert_eq!(client.get("k"), json!(["a"])));
}

/// Copies bytes in a thread, for as long as `goes_on` accepts them.
fn pass(mut from: TcpStream, mut to: TcpStream, goes_on: impl Fn(&[u8]) -> bool + Send + 'static) {
    std::thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(len @ 1..) = from.read(&mut buffer)
            && goes_on(&buffer[..len])
            && to.write_all(&buffer[..len]).is_ok()
        {}
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// A proxy for a node. When the flag is set, it clears it, and closes the connection in place of
/// passing on the answer to the next PUT.
fn proxy(node: SocketAddr, loses_answer: &Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind(free_addr()).unwrap();
    let addr = listener.local_addr().unwrap();
    let loses_answer = Arc::clone(loses_answer);
    std::thread::spawn(move || {
        for client in listener.incoming().take(100).flatten() {
            let node = TcpStream::connect(node).unwrap();
            let is_lost = Arc::new(AtomicBool::new(false));
            let marks = Arc::clone(&is_lost);
            let loses_answer = Arc::clone(&loses_answer);
            let requests = move |bytes: &[u8]| {
                if bytes.starts_with(b"PUT ") && loses_answer.swap(false, Ordering::SeqCst) {
                    marks.store(true, Ordering::SeqCst);
                }
                true
            };
            pass(client.try_clone().unwrap(), node.try_clone().unwrap(), requests);
            pass(node, client, move |_| !is_lost.load(Ordering::SeqCst));
        }
    });
    addr
}

#[test]
#[ignore = "needs Python and Node.js"]
fn a_write_whose_answer_is_lost_is_unknown_and_its_retry_writes_once() {
    let cluster = Cluster::start(&[1]);
    let loses_answer = Arc::default();
    let endpoint = proxy(cluster.addrs[0], &loses_answer);
    for mut client in Driver::connected(endpoint, &json!({"discover": false})) {
        let siblings = json!({"op": "siblings", "key": "k"});
        loses_answer.store(true, Ordering::SeqCst);
        client.append("k", "a");
        assert_eq!(client.ok(siblings.clone()), json!([["a"]]));

        loses_answer.store(true, Ordering::SeqCst);
        let once =
            json!({"op": "append", "key": "k", "value": "b", "options": {"retry_for_ms": 0}});
        client.fails("UnknownOutcome", once);
        client.ok(json!({"op": "retry"}));
        assert_eq!(client.ok(siblings), json!([["a", "b"]]));
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn a_retry_revives_no_deleted_value_even_after_a_restart() {
    let mut cluster = Cluster::start(&[1]);
    let loses_answer = Arc::default();
    let endpoint = proxy(cluster.addrs[0], &loses_answer);
    let mut all = Driver::connected(endpoint, &json!({"discover": false}));
    let (once, key) = (json!({"retry_for_ms": 0}), "code");
    for client in &mut all {
        loses_answer.store(true, Ordering::SeqCst);
        client.fails(
            "UnknownOutcome",
            json!({"op": "append", "key": key, "value": "a", "options": once}),
        );
        client.ok(json!({"op": "delete", "key": key}));
        client.ok(json!({"op": "retry"}));
        assert_eq!(client.ok(json!({"op": "siblings", "key": key})), json!([]));
    }
    cluster.kill(0);
    // The age of a retry leaves out its way to the node, so the start must be later by more than that.
    std::thread::sleep(std::time::Duration::from_secs(3));
    cluster.start_node(0);
    for client in &mut all {
        assert_eq!(client.ok(json!({"op": "siblings", "key": key})), json!([]));
        client.fails("UnknownOutcome", json!({"op": "retry"}));
        assert_eq!(client.ok(json!({"op": "siblings", "key": key})), json!([]));
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn a_mirror_continues_at_its_cursor_and_through_a_reset() {
    let mut cluster = Cluster::start(&[1]);
    let mut all = Driver::connected(cluster.addrs[0], &json!({}));
    for client in &mut all {
        ["n/a", "n/b", "other"].iter().for_each(|key| client.put(key, "1"));
        client.ok(json!({"op": "mirror", "key": "n/"}));
        let first = client.mirror_until(&json!({"n/a": ["1"], "n/b": ["1"]}));
        client.fails("Refused", json!({"op": "first_step", "key": "o", "cursor": first["cursor"]}));
        client.append("n/b", "2");
        client.ok(json!({"op": "mirror", "key": "n/", "cursor": first["cursor"]}));
        let second = client.mirror_until(&json!({"n/a": ["1"], "n/b": ["1", "2"]}));
        assert_eq!(second["changed"], json!(["n/b"]));
        // The crash loses these changes from the feed.
        client.ok(json!({"op": "delete", "key": "n/a"}));
        client.put("n/c", "3");
    }
    let cursor = cluster.http(0, "GET /v1/changes/b", "").json()["next"].clone();
    cluster.kill(0);
    cluster.start_node(0);
    let after = format!("GET /v1/changes/b?after={}", cursor.as_str().unwrap());
    eventually("the feed is reset", || match cluster.http(0, &after, "").json() {
        page if page["reset"] == true => Ok(()),
        page => Err(page.to_string()),
    });
    for client in &mut all {
        let step = client.mirror_until(&json!({"n/b": ["1", "2"], "n/c": ["3"]}));
        assert_eq!(step["changed"], json!(["n/a", "n/c"]));
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn a_token_for_one_bucket_works_over_tls_at_all_members() {
    let directory = tempfile::tempdir().unwrap();
    let secret = ClusterSecret::random();
    let secret_file = directory.path().join("secret");
    std::fs::write(&secret_file, secret.to_text().as_bytes()).unwrap();
    std::fs::set_permissions(&secret_file, PermissionsExt::from_mode(0o600)).unwrap();
    let ca = directory.path().join("ca.pem");
    std::fs::write(&ca, authority_pem(&Secrets::from(secret.clone()))).unwrap();
    let mut cluster = Cluster::start_in(&[1, 1, 1], directory, Some(secret_file));
    for mut client in Driver::all(None) {
        for (options, code) in [(json!({}), "forbidden"), (json!({"token": "x"}), "untrusted")] {
            let connect =
                json!({"op": "connect", "endpoints": [cluster.addrs[0]], "options": options});
            assert_eq!(client.fails("Refused", connect)["code"], code);
        }
    }
    let mut all = Driver::all(Some(&ca));
    for client in &mut all {
        let token =
            Token::new(&secret, &Grant::new(Role::Write, client.name.parse().unwrap(), None));
        let wrong = json!({"op": "connect", "endpoints": [cluster.addrs[0]], "options": {"token": "x", "ca": ca}});
        assert_eq!(client.fails("Refused", wrong)["code"], "unauthorized");
        client.connect(cluster.addrs[0], &json!({"token": *token.to_text(), "ca": ca}));
        client.append("k", "a");
        let elsewhere = json!({"op": "add", "bucket": "other", "key": "k", "value": []});
        assert_eq!(client.fails("Refused", elsewhere)["code"], "forbidden");
    }
    cluster.kill(0);
    all.iter_mut().for_each(|client| assert_eq!(client.get("k"), json!(["a"])));
}

#[test]
#[ignore = "needs Python and Node.js"]
fn a_client_fails_over_to_members_whose_certificate_has_only_a_name() {
    let directory = tempfile::tempdir().unwrap();
    let private = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
        path
    };
    let pem = |label: &str, der: &[u8]| {
        format!(
            "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
            data_encoding::BASE64.encode(der)
        )
    };
    let secret = ClusterSecret::random();
    let own = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let ca = private("cert", &pem("CERTIFICATE", own.cert.der()));
    let tls_key = Some(private("key", &pem("PRIVATE KEY", &own.signing_key.serialize_der())));
    let common =
        ringdove::server::NodeConfig { tls_cert: Some(ca.clone()), tls_key, ..node_config("") };
    let secret_file = Some(private("secret", &secret.to_text()));
    let mut cluster = Cluster::start_as(&[1, 1, 1], directory, secret_file, common);
    let mut all = Driver::all(None);
    for client in &mut all {
        let token =
            Token::new(&secret, &Grant::new(Role::Write, client.name.parse().unwrap(), None));
        let options = json!({"token": format!("# a comment\n{}\n", *token.to_text()), "ca": ca});
        let by_address =
            json!({"op": "connect", "endpoints": [cluster.addrs[0]], "options": options});
        assert!(
            client.fails("Refused", by_address)["message"].as_str().unwrap().contains("`hosts`")
        );
        let name = format!("localhost:{}", cluster.addrs[0].port());
        client.ok(json!({"op": "connect", "endpoints": [name], "options": options}));
        client.put("k", "a");
    }
    cluster.kill(0);
    all.iter_mut().for_each(|client| assert_eq!(client.get("k"), json!(["a"])));
}

#[test]
#[ignore = "needs Python and Node.js"]
fn a_mirror_has_not_caught_up_while_the_only_copy_of_some_keys_is_missing() {
    let mut cluster = Cluster::start_with(&[1, 1], |config| config.copies = 1);
    let mut all = Driver::connected(cluster.addrs[0], &json!({"discover": false}));
    let cursors = all.each_mut().map(|client| {
        client.ok(json!({"op": "mirror"}));
        client.mirror_until(&json!({}))["cursor"].take()
    });
    cluster.kill(1);
    cluster.wait_for_up(0, 1);
    for (client, cursor) in all.iter_mut().zip(cursors) {
        client.ok(json!({"op": "mirror", "cursor": cursor}));
        assert_eq!(client.ok(json!({"op": "next"}))["caught_up"], false);
    }
}
