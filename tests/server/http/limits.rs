//! Requests that a node refuses, and connections that it closes.

use ringdove::server::{Limits, NodeConfig};
use ringdove_protocol::wire::Level;

use super::{Http, ask};
use crate::start_node;
use crate::tools::node_config;
use crate::{Cluster, free_addr, get};

#[test]
fn web_pages_of_other_sites_cannot_write() {
    let cluster = Cluster::start(&[1]);
    let addr = cluster.addrs[0];
    let write = |host: &str, more: &str| {
        let mut http = Http::to(addr);
        let head = format!(
            "PUT /v1/kv/default/k HTTP/1.1\r\nhost: {host}\r\n{more}content-length: 1\r\n\r\nx"
        );
        http.send(head.as_bytes());
        http.answer(false)
    };
    let own = addr.to_string();
    let foreign = write(&own, "origin: http://evil.example\r\n");
    assert_eq!((foreign.status, foreign.code().as_str()), (403, "foreign_origin"));
    let rebound = write("evil.example:7400", "origin: http://evil.example:7400\r\n");
    assert_eq!((rebound.status, rebound.code().as_str()), (421, "foreign_host"));
    assert_eq!(write(&own, "ringdove-writer: a\r\nringdove-writer: b\r\n").status, 400);
    // A request with two possible ends could be smuggled past a proxy.
    assert_eq!(write(&own, "content-length: 2\r\n").status, 400);
    let client = cluster.client(0);
    assert!(get(&client, "k", Level::One).unwrap().is_missing(), "nothing was written");
    assert_eq!(write(&own, &format!("origin: http://{own}\r\n")).status, 200);
    assert_eq!(write("localhost", "").status, 200);
}

#[test]
fn what_is_too_large_or_unknown_is_refused_with_the_reason() {
    let cluster = Cluster::start(&[1]);
    let addr = cluster.addrs[0];
    let mut http = Http::to(addr);
    // Refused by its length alone: no byte of the body was sent.
    let head =
        format!("PUT /v1/kv/b/k HTTP/1.1\r\nhost: {addr}\r\ncontent-length: 99999999\r\n\r\n");
    http.send(head.as_bytes());
    let large = http.answer(false);
    assert_eq!((large.status, large.code().as_str()), (413, "too_large"));
    let mut http = Http::to(addr);
    http.send(format!("GET /{} HTTP/1.1\r\n", "x".repeat(70_000)).as_bytes());
    assert!(matches!(http.answer(true).status, 414 | 431));
    for (line, status, code) in [
        ("GET /v1/kv/default/k?r=most", 400, "invalid"),
        ("GET /v1/kv/default/k?token=x", 400, "invalid"),
        ("PUT /v1/kv/no%20bucket/k", 400, "invalid"),
        ("GET /v1/kv/default/", 400, "invalid"),
        ("GET /v1/nothing", 404, "unknown_path"),
        ("POST /v1/status", 405, "method_not_allowed"),
        ("POST /v1/apply", 415, "unsupported_media_type"),
    ] {
        let answer = ask(addr, line, &[], b"");
        assert_eq!((answer.status, answer.code().as_str()), (status, code), "{line}: {answer:?}");
        assert!(!answer.json()["error"]["hint"].as_str().unwrap().is_empty());
    }
    assert_eq!(ask(addr, "POST /v1/status", &[], b"").header("allow"), Some("GET, HEAD"));
}

#[test]
fn a_stopping_node_finishes_its_requests_and_closes() {
    let mut cluster = Cluster::start(&[1]);
    let (mut idle, mut fresh) = (Http::to(cluster.addrs[0]), Http::to(cluster.addrs[0]));
    assert_eq!(idle.ask("PUT /v1/kv/default/k", &[], b"v").status, 200);
    fresh.send(b"GET ");
    cluster.nodes[0].take().unwrap().stop();
    assert!(idle.is_closed() && fresh.is_closed());
    cluster.start_node(0);
    assert_eq!(ask(cluster.addrs[0], "GET /v1/kv/default/k", &[], b"").text(), "v");
    let mut idle = Http::to(cluster.addrs[0]);
    assert_eq!(idle.ask("GET /v1/access", &[], b"").status, 200);
    cluster.nodes[0].take().unwrap().kill();
    assert!(idle.is_closed());
}

#[test]
fn a_request_at_each_limit_is_served_and_one_just_above_it_is_not() {
    let cluster = Cluster::start(&[1]);
    let status = |line: &str, headers: &[(&str, &str)], body: &[u8]| {
        let mut http = Http::to(cluster.addrs[0]);
        http.begin(line, headers, body);
        http.answer(true).status
    };
    let with_key = |len| status(&format!("PUT /v1/kv/b/{}", "%FF".repeat(len)), &[], b"v");
    assert_eq!([4_096, 4_097].map(with_key), [200, 400]);
    // The client adds the header `host`.
    let with_headers = |count: usize| status("GET /v1/access", &vec![("x", "y"); count - 1], b"");
    assert_eq!([100, 101].map(with_headers), [200, 431]);
    let with_head = |len| status("GET /v1/access", &[("x", &"y".repeat(len))], b"");
    assert_eq!([63 << 10, 65 << 10].map(with_head), [200, 431]);
    let with_value = |len| status("PUT /v1/kv/b/k", &[], &vec![b'v'; len]);
    assert_eq!([8 << 20, (8 << 20) + 1].map(with_value), [200, 413]);
    let add = |count: usize, name_bytes: usize| {
        let members = vec![serde_json::json!({"name": "m".repeat(name_bytes)}); count];
        let body = serde_json::json!({"op": "put", "members": members}).to_string();
        status("POST /v1/set/b/s", &[("content-type", "application/json")], body.as_bytes())
    };
    assert_eq!([add(10_000, 1), add(1, 4_096)], [200, 200]);
    assert!([add(10_001, 1), add(1, 4_097)].iter().all(|it| matches!(it, 400 | 413)));
}

#[test]
fn names_times_and_changes_may_reach_their_limits() {
    let cluster = Cluster::start(&[1]);
    let status = |line: &str, headers: &[(&str, &str)], body: &[u8]| {
        ask(cluster.addrs[0], line, headers, body).status
    };
    let put = |headers: &[(&str, &str)]| status("PUT /v1/kv/b/k", headers, b"v");
    let with_bucket = |len| status(&format!("PUT /v1/kv/{}/k", "b".repeat(len)), &[], b"v");
    assert_eq!([64, 65].map(with_bucket), [200, 400]);
    assert_eq!(["1ms", "999us"].map(|ttl| put(&[("ringdove-ttl", ttl)])), [200, 400]);
    // The longest TTL leaves the least room for the name.
    let with_writer_and_ttl =
        |len| put(&[("ringdove-writer", &"w".repeat(len)), ("ringdove-ttl", "580000000years")]);
    assert_eq!([234, 235].map(with_writer_and_ttl), [200, 400]);
    assert_eq!([256, 257].map(|len| put(&[("ringdove-writer", &"w".repeat(len))])), [200, 400]);
    let with_wait = |ms| status(&format!("GET /v1/kv/b/k?wait={ms}ms"), &[], b"");
    assert_eq!([60_000, 60_001].map(with_wait), [200, 400]);

    let change = |body: &str| {
        status("POST /v1/map/b/m", &[("content-type", "application/json")], body.as_bytes())
    };
    let with_body = |len| {
        let json = r#"{"op":"remove","members":[{"name":"a"}]}"#;
        change(&(json.to_owned() + &" ".repeat(len - json.len())))
    };
    assert_eq!([12 << 20, (12 << 20) + 1].map(with_body), [200, 413]);
    let with_values = |len| {
        let [a, b] =
            ["a", "b"].map(|it| format!(r#"{{"name":"{it}","value":"{}"}}"#, it.repeat(len)));
        change(&format!(r#"{{"op":"put","members":[{a},{b}]}}"#))
    };
    assert_eq!([4 << 20, (4 << 20) + (32 << 10)].map(with_values), [200, 400]);
}

#[test]
fn one_body_may_take_all_request_bytes() {
    const LIMIT: usize = 3 << 20;
    let directory = tempfile::tempdir().unwrap();
    let config = NodeConfig {
        listen: free_addr(),
        limits: Limits { request_bytes: Some(LIMIT as u64), ..Limits::default() },
        pages: Some(directory.path().to_owned()),
        ..node_config(directory.path().join("n"))
    };
    let addr = config.listen;
    let node = start_node(config);
    crate::wait_until_serving(&node);
    // The shard has the same limit, and counts the key as well.
    let value = vec![b'v'; LIMIT - 100];
    assert_eq!(ask(addr, "PUT /v1/kv/b/k", &[], &value).status, 200);
    let mut http = Http::to(addr);
    let head =
        format!("PUT /v1/kv/b/k HTTP/1.1\r\nhost: {addr}\r\ntransfer-encoding: chunked\r\n\r\n");
    let chunk = format!("{:x}\r\n", value.len());
    http.send(&[head.as_bytes(), chunk.as_bytes(), &value, b"\r\n0\r\n\r\n"].concat());
    assert_eq!(http.answer(false).status, 200);
    assert_eq!(ask(addr, "PUT /v1/kv/b/k", &[], &vec![b'v'; LIMIT + 1]).status, 503);
    node.kill();
}
