//! Entity tags, conditional writes and serial reads.

use std::net::SocketAddr;

use serde_json::json;

use super::{ABSENT, Answer, Http, JSON, ask};
use crate::{Cluster, eventually};

const JSON_BODY: (&str, &str) = ("content-type", "application/json");

#[test]
fn a_write_is_done_only_if_its_condition_is_met() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let mut send = |method: &str, headers: &[(&str, &str)], body: &str| {
        http.ask(&format!("{method} /v1/kv/b/k"), headers, body.as_bytes())
    };
    assert_eq!(send("GET", &[], "").etag(), ABSENT);
    for method in ["PUT", "DELETE"] {
        let refused = send(method, &[("if-match", "*")], "");
        assert_eq!(
            (refused.problem().as_str(), refused.etag()),
            ("412 precondition_failed", ABSENT)
        );
    }
    let first = send("PUT", &[("if-none-match", "*"), ("ringdove-writer", "ann")], "one");
    assert_eq!((first.status, first.header("ringdove-ttl")), (200, Some("none")), "{first:?}");
    assert_eq!(first.json()["version"], first.etag().trim_matches('"'));
    let read = send("GET", &[], "");
    assert_eq!((read.etag(), read.header("ringdove-writer")), (first.etag(), Some("ann")));
    assert_eq!(read.header("ringdove-dot"), first.header("ringdove-dot"));

    let weak = format!("W/{}", first.etag());
    for unmet in [
        ("if-none-match", "*"),
        ("if-none-match", first.etag()),
        ("if-none-match", &weak),
        ("if-match", &weak),
        ("if-match", ABSENT),
        ("if-match", "\"other\""),
    ] {
        for method in ["PUT", "DELETE"] {
            let refused = send(method, &[unmet], "");
            assert_eq!((refused.status, refused.etag()), (412, first.etag()), "{method} {unmet:?}");
        }
    }
    assert_eq!(send("GET", &[], "").text(), "one");

    let listed = format!("\"other\", {}", first.etag());
    let second = send("PUT", &[("if-match", &listed)], "one");
    assert_eq!(second.status, 200);
    assert_ne!(second.etag(), first.etag(), "the same bytes are another version");
    assert_eq!(send("DELETE", &[("if-match", first.etag())], "").status, 412);
    let deleted = send("DELETE", &[("if-match", second.etag())], "");
    assert_eq!((deleted.status, deleted.etag()), (200, ABSENT));
    let third = send("PUT", &[("if-match", deleted.etag())], "three");
    let context = ("ringdove-context", third.header("ringdove-context").unwrap());
    assert_eq!(send("PUT", &[context], "four").json()["siblings"], 1);
}

#[test]
fn a_read_compares_its_entity_tag() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    http.ask("PUT /v1/kv/b/k", &[], b"v");
    let tag = http.ask("HEAD /v1/kv/b/k", &[], b"").etag().to_owned();
    let weak = format!("\"a\", W/{tag}");
    for (headers, status) in [
        ([("if-none-match", tag.as_str())].as_slice(), 304),
        (&[("if-none-match", &weak)], 304),
        (&[("if-none-match", ABSENT)], 200),
        (&[("if-match", &tag)], 200),
        (&[("if-match", &weak)], 412),
        (&[("if-match", ABSENT), ("if-none-match", &tag)], 412),
        (&[("if-match", &tag), ("if-none-match", &tag), JSON], 304),
    ] {
        for line in ["GET /v1/kv/b/k", "HEAD /v1/kv/b/k", "GET /v1/kv/b/k?r=serial"] {
            let read = http.ask(line, headers, b"");
            assert_eq!((read.status, read.etag()), (status, tag.as_str()), "{line} {headers:?}");
        }
    }
    assert_eq!(http.ask("PUT /v1/ttl/b/k", &[("ringdove-ttl", "1h")], b"").status, 200);
    let serial = http.ask("GET /v1/kv/b/k?r=serial", &[JSON], b"");
    assert_eq!(serial.etag(), tag, "a TTL is no part of the version");
    assert_eq!(serial.json()["values"], http.ask("GET /v1/kv/b/k", &[JSON], b"").json()["values"]);
    assert!(serial.header("ringdove-answered").is_none() && serial.json().get("needed").is_none());
}

#[test]
fn siblings_counters_and_collections_have_versions_too() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let (increment, add) =
        (json!({"op": "increment", "by": 1}), json!({"op": "put", "members": [{"name": "a"}]}));
    for (key, change, body, status) in [
        ("siblings", "PUT /v1/kv/b/siblings?blind", json!("v"), 409),
        ("counter", "POST /v1/counter/b/counter", increment, 200),
        ("set", "POST /v1/set/b/set", add, 409),
    ] {
        let [old, new] = [(); 2].map(|()| {
            assert_eq!(http.ask(change, &[JSON_BODY], body.to_string().as_bytes()).status, 200);
            http.ask(&format!("GET /v1/kv/b/{key}?r=serial"), &[], b"")
        });
        assert_eq!(new.status, status, "{new:?}");
        let put = format!("PUT /v1/kv/b/{key}");
        assert_eq!(http.ask(&put, &[("if-none-match", "*")], b"x").status, 412, "{key}");
        assert_eq!(http.ask(&put, &[("if-match", old.etag())], b"x").status, 412, "{key}");
        assert_eq!(http.ask(&put, &[("if-match", new.etag())], b"x").status, 200, "{key}");
        assert_eq!(http.ask(&format!("GET /v1/kv/b/{key}"), &[], b"").text(), "x");
    }
}

#[test]
fn a_conditional_write_has_its_own_ttl_or_that_of_its_bucket() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    assert_eq!(http.ask("PUT /v1/policies/b", &[JSON_BODY], br#"{"ttl_ms":600000}"#).status, 200);
    let mut create = |key: &str, header| {
        http.ask(&format!("PUT /v1/kv/b/{key}"), &[("if-none-match", "*"), header], b"v")
    };
    assert_eq!(create("a", JSON).header("ringdove-ttl"), Some("600000ms"));
    assert_eq!(create("b", ("ringdove-ttl", "1h")).header("ringdove-ttl"), Some("3600000ms"));
    let deadline = ("ringdove-expires-at", "2999-01-31T12:00:00.000Z");
    assert_eq!(create("c", deadline).header(deadline.0), Some(deadline.1));
    assert_eq!(http.ask("GET /v1/kv/b/c", &[], b"").header(deadline.0), Some(deadline.1));
}

#[test]
fn a_retry_with_an_idempotency_key_finds_its_own_value() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let create = |node: usize, name: &str, body: &str| {
        let headers = [("if-none-match", "*"), ("idempotency-key", name)];
        ask(cluster.addrs[node], "PUT /v1/kv/b/k", &headers, body.as_bytes())
    };
    let (first, again) = (create(0, "order 7", "tea"), create(1, "order 7", "tea"));
    assert_eq!((first.status, again.status, again.etag()), (200, 200, first.etag()));
    assert_eq!(create(2, "order 8", "tea").status, 412);
    assert_eq!(create(2, "order 7", "jam").problem(), "400 refused");
}

#[test]
fn a_condition_that_cannot_be_honoured_is_refused() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let written = http.ask("PUT /v1/kv/b/k", &[], b"old");
    let context = written.header("ringdove-context").unwrap();
    let (any, zeros) = (("if-match", "*"), "0".repeat(32));
    for (line, headers, code) in [
        ("PUT /v1/kv/b/k?blind", [any].as_slice(), "invalid"),
        ("PUT /v1/kv/b/k?w=all", &[any], "invalid"),
        ("PUT /v1/kv/b/k?available", &[any], "invalid"),
        ("DELETE /v1/kv/b/k?local", &[any], "invalid"),
        ("PUT /v1/kv/b/k", &[any, ("ringdove-context", context)], "invalid"),
        ("PUT /v1/kv/b/k", &[any, ("idempotency-key", &zeros)], "invalid"),
        ("DELETE /v1/kv/b/k", &[any, ("idempotency-key", "7")], "invalid"),
        ("PUT /v1/kv/b/k", &[("if-none-match", "unquoted")], "invalid"),
        ("PUT /v1/kv/b/k", &[("ringdove-fence", "7")], "invalid"),
        ("PUT /v1/kv/b/k?w=serial", &[], "invalid"),
        ("GET /v1/kv/b/k", &[("if-none-match", "unquoted")], "invalid"),
        ("GET /v1/kv/b/k?r=serial&available", &[], "invalid"),
        ("GET /v1/kv/b/k?r=serial", &[("ringdove-floor", context)], "invalid"),
        ("POST /v1/kv/b?r=serial", &[], "invalid"),
        ("PUT /v1/kv/b/k", &[("if-unmodified-since", "now")], "condition_not_supported"),
        ("POST /v1/kv/b", &[any], "condition_not_supported"),
        ("POST /v1/counter/b/k", &[any], "condition_not_supported"),
        ("DELETE /v1/ttl/b/k", &[any], "condition_not_supported"),
        ("POST /v1/lease/b/k", &[any], "condition_not_supported"),
        ("DELETE /v1/policies/b", &[any], "condition_not_supported"),
    ] {
        assert_eq!(
            http.ask(line, headers, b"").problem(),
            format!("400 {code}"),
            "{line} {headers:?}"
        );
    }
    let large = http.ask("PUT /v1/kv/b/k", &[any], &vec![b'x'; 6 << 20]);
    assert!(large.status == 400 && large.text().contains("4 MiB"), "{large:?}");
    assert_eq!(http.ask("GET /v1/kv/b/k", &[], b"").text(), "old");
}

/// Appends an item to a list with compare-and-swap, unless an earlier attempt has done so.
fn append(addr: SocketAddr, item: &str) {
    let mut http = Http::to(addr);
    eventually("the item is appended", || {
        let read = http.ask("GET /v1/kv/b/list?r=serial", &[], b"");
        let list = match read.status {
            200 => read.text(),
            404 => String::new(),
            503 => return Err(read.text()),
            _ => panic!("{read:?}"),
        };
        if list.split(' ').any(|other| other == item) {
            return Ok(());
        }
        let longer = format!("{list} {item}");
        let put = http.ask("PUT /v1/kv/b/list", &[("if-match", read.etag())], longer.as_bytes());
        assert!([200, 412, 503, 504].contains(&put.status), "{put:?}");
        if put.status == 200 { Ok(()) } else { Err(put.text()) }
    });
}

#[test]
fn racing_clients_lose_no_update_while_a_node_dies() {
    const CLIENTS: usize = 8;
    const ROUNDS: usize = 4;
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let (addrs, doomed) = (&cluster.addrs, cluster.nodes[2].take().unwrap());
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            scope.spawn(move || {
                (0..ROUNDS)
                    .for_each(|round| append(addrs[client % 2], &format!("{client}.{round}")));
            });
        }
        append(addrs[2], "last");
        doomed.kill();
    });
    let list = ask(addrs[0], "GET /v1/kv/b/list?r=serial", &[], b"");
    assert_eq!(list.text().split_whitespace().count(), CLIENTS * ROUNDS + 1, "{list:?}");
}

#[test]
fn exactly_one_of_many_clients_creates_a_key() {
    let cluster = Cluster::start(&[1, 2, 1]);
    for key in 0..5 {
        let path = format!("/v1/kv/b/{key}");
        let create = |client: usize| {
            let (line, body) = (format!("PUT {path}?timeout=50s"), client.to_string());
            ask(cluster.addrs[client % 3], &line, &[("if-none-match", "*")], body.as_bytes())
        };
        let answers: Vec<Answer> = std::thread::scope(|scope| {
            let clients = Vec::from_iter((0..12).map(|client| scope.spawn(move || create(client))));
            clients.into_iter().map(|client| client.join().unwrap()).collect()
        });
        let winner = answers.iter().position(|answer| answer.status == 200).unwrap();
        assert_eq!(answers.iter().filter(|answer| answer.status == 412).count(), 11, "{answers:?}");
        assert!(answers.iter().all(|answer| answer.etag() == answers[winner].etag()));
        assert_eq!(
            ask(cluster.addrs[0], &format!("GET {path}"), &[], b"").text(),
            winner.to_string()
        );
    }
}

#[test]
fn without_a_majority_serial_requests_are_refused_also_in_an_available_bucket() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut http = Http::to(cluster.addrs[0]);
    assert_eq!(http.ask("PUT /v1/policies/b", &[JSON_BODY], br#"{"available":true}"#).status, 200);
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    assert_eq!(http.ask("PUT /v1/kv/b/plain", &[], b"v").status, 200);
    for (line, header) in [
        ("PUT /v1/kv/b/k", ("if-none-match", "*")),
        ("DELETE /v1/kv/b/plain", ("if-match", "*")),
        ("GET /v1/kv/b/plain?r=serial", JSON),
        ("GET /v1/map/b/k?r=serial", JSON),
        ("POST /v1/lease/b/k", ("ringdove-ttl", "1m")),
        ("GET /v1/lease/b/k", JSON),
    ] {
        let refused = http.ask(line, &[header], b"");
        assert_eq!(refused.problem(), "503 no_majority", "{line}");
        let error = &refused.json()["error"];
        assert!(error["retryable"] == true && error["partly_written"] == false, "{error}");
        assert!(!refused.text().contains("available"), "{error}");
    }
    cluster.links.heal();
    cluster.wait_until_whole();
    assert_eq!(http.ask("GET /v1/kv/b/k?r=serial", &[], b"").status, 404);
}
