//! JSON documents over HTTP. The rules of merging are tested with their module.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::{Answer, Http, JSON, ask};
use crate::{Cluster, eventually};

const PATH: &str = "/v1/kv/json:carts/ann";
const PATCH: (&str, &str) = ("content-type", "application/merge-patch+json");

fn get(addr: SocketAddr) -> Answer {
    ask(addr, &format!("GET {PATH}"), &[], b"")
}

/// Writes with the context of an earlier answer, at all replicas.
fn put(addr: SocketAddr, text: &str, seen: &Answer, writer: &str) -> Answer {
    let headers = [
        ("ringdove-context", seen.header("ringdove-context").unwrap()),
        ("ringdove-writer", writer),
    ];
    let answer = ask(addr, &format!("PUT {PATH}?w=all"), &headers, text.as_bytes());
    assert_eq!(answer.status, 200, "{answer:?}");
    answer
}

fn patch(addr: SocketAddr, text: &str, more: &[(&str, &str)]) -> Answer {
    ask(addr, &format!("PATCH {PATH}"), &[&[PATCH], more].concat(), text.as_bytes())
}

fn texts(read: &Value) -> Vec<&str> {
    read["values"].as_array().unwrap().iter().map(|it| it["value"].as_str().unwrap()).collect()
}

/// The conflicts by the status, the list of siblings and the metrics of all nodes.
fn conflicts(cluster: &Cluster) -> [usize; 3] {
    let status = ask(cluster.addrs[0], "GET /v1/status", &[], b"").json();
    let listed =
        ask(cluster.addrs[0], "GET /v1/siblings", &[], b"").text().matches("\"ann\"").count();
    let has_one = |addr: &&SocketAddr| {
        ask(**addr, "GET /metrics", &[], b"").text().contains("\nringdove_conflicts 1\n")
    };
    [
        status["conflicts"].as_u64().unwrap() as usize,
        listed,
        cluster.addrs.iter().filter(has_one).count(),
    ]
}

#[test]
fn concurrent_writes_merge_at_every_node_and_only_a_real_conflict_counts() {
    let cluster = Cluster::start(&[1, 2, 1, 2]);
    let [a, b, c, d] = cluster.addrs[..] else { panic!() };
    let first = put(a, "{ \"items\": [\"tea\", \"jam\"], \"sum\": 1.50 }\n", &get(a), "shop");
    assert_eq!(get(d).text(), "{ \"items\": [\"tea\", \"jam\"], \"sum\": 1.50 }\n");
    put(b, r#"{"items":["tea"],"sum":1.50}"#, &first, "phone");
    put(c, r#"{"items":["tea","jam","milk"],"sum":1.50,"day":1}"#, &first, "laptop");
    for addr in [a, b, c, d] {
        assert_eq!(get(addr).text(), r#"{"items":["tea","milk"],"sum":1.50,"day":1}"#);
    }
    let explained = ask(a, "GET /v1/explain/json:carts/ann", &[], b"").json();
    assert_eq!((&explained["conflict"], &explained["fields"]), (&json!(false), &json!([])));
    assert_eq!(
        texts(&explained),
        [r#"{"items":["tea"],"sum":1.50}"#, r#"{"items":["tea","jam","milk"],"sum":1.50,"day":1}"#]
    );
    assert_eq!(conflicts(&cluster), [0; 3]);

    put(d, r#"{"items":["tea","jam"],"sum":1.50,"day":2}"#, &first, "till");
    let read = get(a);
    assert_eq!(read.problem(), "409 conflict");
    let sides = [1, 2].map(|day| format!(r#"{{"items":["tea","milk"],"sum":1.50,"day":{day}}}"#));
    assert_eq!(texts(&read.json()), sides);
    let fields = json!([{"path": "$.day", "sides": [{"writer": "laptop", "value": "1"}, {"writer": "till", "value": "2"}]}]);
    assert_eq!(ask(b, "GET /v1/explain/json:carts/ann", &[], b"").json()["fields"], fields);
    assert_eq!(conflicts(&cluster), [1, 1, 3]);

    assert_eq!(patch(b, r#"{"sum":2}"#, &[]).problem(), "409 conflict");
    assert_eq!(patch(b, r#"{"day":3,"sum":null}"#, &[]).status, 200);
    assert_eq!(get(c).text(), r#"{"items":["tea","milk"],"day":3}"#);
}

#[test]
fn conditions_watches_and_ttls_see_the_merged_document() {
    let cluster = Cluster::start(&[2, 1, 1]);
    let [a, b, c] = cluster.addrs[..] else { panic!() };
    let first = put(a, r#"{"a":1,"b":1}"#, &get(a), "shop");
    put(a, r#"{"a":2,"b":1}"#, &first, "phone");
    let before = get(b);
    put(b, r#"{"a":1}"#, &first, "laptop");
    let merged = get(c);
    let watched = ask(a, &format!("GET {PATH}?wait=30s"), &[("if-none-match", before.etag())], b"");
    for read in [&watched, &ask(b, &format!("GET {PATH}?r=serial"), &[], b"")] {
        assert_eq!((read.text(), read.etag()), (r#"{"a":2}"#.to_owned(), merged.etag()));
    }
    assert_eq!(patch(a, r#"{"c":1}"#, &[("if-match", before.etag())]).status, 412);
    let patched = patch(a, r#"{"c":1}"#, &[("if-match", merged.etag()), ("ringdove-ttl", "1h")]);
    assert_eq!(patched.status, 200, "{patched:?}");
    let deadline = get(b).header("ringdove-expires-at").map(str::to_owned);
    assert!(deadline.is_some() && patch(b, r#"{"d":1}"#, &[]).status == 200);
    assert_eq!(get(c).header("ringdove-expires-at"), deadline.as_deref());
    // The contexts of a watch and of a conditional write have the places of the document too.
    put(c, r#"{"a":3}"#, &watched, "phone");
    put(c, r#"{"a":2}"#, &patched, "laptop");
    assert_eq!(get(a).text(), r#"{"a":3,"d":1}"#);
    let replaced = ask(a, &format!("PUT {PATH}"), &[("if-match", get(a).etag())], b"[]");
    assert_eq!((replaced.status, get(b).text()), (200, "[]".to_owned()));
}

#[test]
fn more_writers_than_a_key_may_have_siblings_all_succeed() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let first = put(cluster.addrs[0], "[-1]", &get(cluster.addrs[0]), "shop");
    let context = [("ringdove-context", first.header("ringdove-context").unwrap())];
    std::thread::scope(|scope| {
        for (writer, addr) in cluster.addrs.iter().cycle().take(6).enumerate() {
            scope.spawn(move || {
                let mut http = Http::to(*addr);
                for number in 50 * writer..50 * (writer + 1) {
                    let text = if number == 0 { "[]".to_owned() } else { format!("[-1,{number}]") };
                    let answer =
                        http.ask(&format!("PUT {PATH}?timeout=1m"), &context, text.as_bytes());
                    assert_eq!(answer.status, 200, "{answer:?}");
                }
            });
        }
    });
    let mut numbers: Vec<i64> = serde_json::from_slice(&get(cluster.addrs[1]).body).unwrap();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..300));
}

#[test]
fn a_large_document_has_its_context_in_the_body_and_takes_many_writers() {
    let cluster = Cluster::start(&[1]);
    let addr = cluster.addrs[0];
    let mut list = Vec::from_iter((0..20_000).map(|it| format!("{it:049}")));
    let first = ask(addr, &format!("PUT {PATH}"), &[], json!(list).to_string().as_bytes());
    let short = [("ringdove-context", first.header("ringdove-context").unwrap())];
    assert!(short[0].1.len() < 100);
    let refused = ask(addr, &format!("PUT {PATH}"), &short, b"[]");
    assert!(
        refused.problem() == "400 bad_context" && refused.text().contains("lacks the places"),
        "{refused:?}"
    );
    let context = ask(addr, &format!("GET {PATH}"), &[JSON], b"").json()["context"].take();
    for removed in 0..7 {
        let body = format!(
            "{}\r\n{}",
            context.as_str().unwrap(),
            json!([&list[..removed], &list[removed + 1..]].concat())
        );
        assert_eq!(
            ask(addr, &format!("PUT {PATH}"), &[("ringdove-context", "body")], body.as_bytes())
                .status,
            200
        );
    }
    let read = get(addr);
    assert!(read.json() == json!(list.split_off(7)));
    let short = [("ringdove-context", read.header("ringdove-context").unwrap())];
    assert_eq!(ask(addr, &format!("DELETE {PATH}"), &short, b"").status, 200);
    assert_eq!(get(addr).status, 404);
}

#[test]
fn what_a_bucket_of_documents_cannot_hold_is_refused() {
    let cluster = Cluster::start(&[1]);
    let json = [("content-type", "application/json"), ("ringdove-ttl", "1m")];
    for (line, headers, body, part) in [
        ("PUT /v1/kv/json:b/k", &json[..0], "{\"a\":1,}", "at line 1 column 8"),
        ("PATCH /v1/kv/json:b/k", &json[..1], "{\"a\":1,\"a\":2}", "twice at line 1 column 8"),
        ("PATCH /v1/kv/b/k", &json[..1], "{}", "only a JSON document can be patched"),
        (
            "POST /v1/counter/json:b/k",
            &json[..1],
            r#"{"op":"increment","by":1}"#,
            "only JSON documents",
        ),
        (
            "POST /v1/lease/json:b/k",
            &[json[1], ("ringdove-writer", "ann")],
            "",
            "only JSON documents",
        ),
    ] {
        let answer = ask(cluster.addrs[0], line, headers, body.as_bytes());
        assert!(answer.status == 400 && answer.text().contains(part), "{line}: {}", answer.text());
    }
    assert_eq!(ask(cluster.addrs[0], "GET /v1/kv/json:b/k", &[], b"").status, 404);
}

#[test]
fn the_history_shows_documents_and_a_revert_restores_their_merge() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let addr = cluster.addrs[0];
    let send = |line: &str| ask(addr, line, &[], b"");
    let policy = ask(
        addr,
        "PUT /v1/policies/json:*",
        &[("content-type", "application/json")],
        br#"{"history_ms":3600000}"#,
    );
    assert_eq!(policy.status, 200, "{policy:?}");
    let pending = ["409 no_history", "503 history_not_ready", "409 outside_history"];
    eventually("the history is ready", || {
        send("GET /v1/snapshot/json:carts/ann?at=now").unless(&pending)
    });
    let first = put(addr, "[1,2]", &get(addr), "shop");
    put(addr, "[1,2,3,4]", &put(addr, "[1,2,3]", &first, "phone"), "phone");
    put(addr, "[2]", &first, "laptop");
    let good = format!("{:.3}", jiff::Timestamp::try_from(super::history::now()).unwrap());
    let bad = put(addr, "[]", &get(addr), "mistake");

    let versions = send("GET /v1/history/json:carts/ann").json()["versions"].take();
    assert_eq!(texts(&json!({"values": versions})), ["[]", "[2]", "[1,2,3,4]", "[1,2,3]", "[1,2]"]);
    assert_eq!(
        texts(&send(&format!("GET /v1/snapshot/json:carts/ann?at={good}")).json()),
        ["[2,3,4]"]
    );
    for outcome in ["restored", "unchanged"] {
        assert_eq!(
            send(&format!("POST /v1/history/json:carts/ann?to={good}")).json()["outcome"],
            outcome
        );
    }
    put(addr, "[5]", &bad, "phone");
    assert_eq!(get(addr).text(), "[2,3,4,5]");
}

/// Changes the document on the side of a node, while the first node is cut off.
fn available(addr: SocketAddr, method: &str, headers: &[(&str, &str)], text: &str) -> Answer {
    let answer = ask(addr, &format!("{method} {PATH}?available"), headers, text.as_bytes());
    assert_eq!(answer.status, 200, "{answer:?}");
    answer
}

fn get_from_all(addr: SocketAddr) -> String {
    eventually("all replicas answer", || match ask(addr, &format!("GET {PATH}?r=all"), &[], b"") {
        read if read.status == 503 => Err(read.text()),
        read => Ok(read.text()),
    })
}

#[test]
fn a_first_attempt_that_turns_up_after_its_retry_brings_nothing_back() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let [a, b, _] = cluster.addrs[..] else { panic!() };
    let first = put(a, "[]", &get(a), "shop");
    cluster.cut_off_first();
    let context = ("ringdove-context", first.header("ringdove-context").unwrap());
    for (addr, age) in [(a, "0"), (b, "1")] {
        let headers = [context, ("idempotency-key", "once"), ("idempotency-age-ms", age)];
        available(addr, "PUT", &headers, "[1,2]");
    }
    for text in ["[1,2,3]", "[3]", "[3,4]"] {
        let read = available(b, "GET", &[], "");
        available(
            b,
            "PUT",
            &[("ringdove-context", read.header("ringdove-context").unwrap())],
            text,
        );
    }
    cluster.links.heal();
    assert_eq!(get_from_all(b), "[3,4]");
}

#[test]
fn equal_concurrent_patches_double_no_element() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let [a, b, _] = cluster.addrs[..] else { panic!() };
    assert_eq!(ask(a, &format!("PUT {PATH}?w=all"), &[], br#"{"tags":["a"]}"#).status, 200);
    cluster.cut_off_first();
    for addr in [a, b] {
        available(addr, "PATCH", &[PATCH], r#"{"tags":["a","a","b"],"at":[3,3]}"#);
    }
    cluster.links.heal();
    assert_eq!(get_from_all(b), r#"{"tags":["a","a","b"],"at":[3,3]}"#);
}
