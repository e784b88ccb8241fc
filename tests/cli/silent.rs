//! A node that is stopped with SIGSTOP keeps its connections open. Clients must still fail over to
//! other nodes.

use std::io::Write;
use std::process::Stdio;

use ringdove::client::{Client, ClientError, ClientOptions};
use ringdove::key::Key;
use ringdove::rt;
use serde_json::Value;

use super::process::{Ended, ringdove};
use super::stable::Three;

fn key(number: u32) -> Key {
    Key::new("default", format!("k{number}").as_bytes()).expect("a key")
}

#[test]
fn all_writes_but_the_first_get_past_a_stopped_node() {
    let three = Three::start();
    let endpoints: Vec<String> = (0..3).map(|peer| three.at(peer).addr.clone()).collect();
    rt::block_on(async {
        let connect = || Client::connect(&endpoints, ClientOptions::default());
        let client = connect().await.expect("let in");
        let reader = connect().await.expect("let in");
        client.put(&key(0), "before").await.expect("all three run");
        assert_eq!(client.node().expect("connected").name, "ann");
        three.at(0).freeze();
        let first = client.put(&key(1), "v").await;
        assert!(matches!(first, Err(ClientError::Unknown(_))), "{first:?}");
        for number in 2..22 {
            client.put(&key(number), "v").await.expect("two nodes take writes");
        }
        let got = reader.get(&key(0)).await.expect("a read is asked elsewhere in time");
        assert_eq!(got.bytes().map(|bytes| &bytes[..]), Some(&b"before"[..]));
    });
}

#[test]
fn commands_get_past_a_node_that_stops_while_they_run() {
    let three = Three::start();
    let endpoints = [0, 1, 2].map(|peer| three.at(peer).addr.as_str()).join(",");
    let args = ["put", "--lines", "-", "--in-flight", "1", "-o", "json", "--endpoint", &endpoints];
    let mut put = ringdove(&args).stdin(Stdio::piped()).spawn().expect("it runs");
    let mut lines = put.stdin.take().expect("piped");
    lines.write_all(b"before\tv\n").expect("it reads");
    while three.at(1).run(&["get", "before"]).code != 0 {}
    three.at(0).freeze();
    for number in 0..20 {
        writeln!(lines, "k{number}\tv").expect("it reads");
    }
    drop(lines);
    let ended = Ended::of(put.wait_with_output().expect("it ends")).with(5);
    let summary: Value = ended.json();
    assert_eq!((&summary["written"], &summary["unknown"]), (&20.into(), &1.into()), "{summary}");

    // Each connection of a benchmark begins at another endpoint.
    let args = ["bench", "--connections", "3", "--seconds", "2", "-o", "json"];
    let ended = ringdove(&[&args[..], &["--endpoint", &endpoints]].concat()).output();
    let measured = Ended::of(ended.expect("it ends")).with(0).json();
    assert_eq!((&measured["unknown"], &measured["failed"]), (&0.into(), &0.into()), "{measured}");
}
