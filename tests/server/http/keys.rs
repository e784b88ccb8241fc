//! One key over HTTP: its bytes, its conflicts, and how many replicas answered.

use ringdove_protocol::wire::Level;
use serde_json::json;

use super::{Answer, Http, JSON};
use crate::{Cluster, get, put, values};

#[test]
fn values_of_all_bytes_under_keys_of_all_bytes_come_back() {
    let cluster = Cluster::start(&[2]);
    let mut http = Http::to(cluster.addrs[0]);
    let all: Vec<u8> = (0..=255).collect();
    for path in
        ["plain", "a/b", "a%2Fc", "with%20blank", "100%25", ".hidden", "a/../b", "%FF%00", "ü"]
    {
        let line = format!("PUT /v1/kv/carts/{path}");
        let written = http.ask(&line, &[("ringdove-writer", "J%C3%B6rg")], &all);
        assert_eq!(written.status, 200, "{written:?}");
        assert_eq!(written.json()["acks"], json!({"owners": 1, "fallbacks": 0}));
        let read = http.ask(&format!("GET /v1/kv/carts/{path}"), &[], b"");
        assert_eq!((read.status, &read.body), (200, &all), "{path}");
        assert_eq!(read.header("content-type"), Some("application/octet-stream"));
        assert_eq!(read.header("ringdove-dot"), written.header("ringdove-dot"));
        assert_eq!(read.header("ringdove-writer"), Some("J%C3%B6rg"));
        assert_eq!(read.header("ringdove-answered"), Some("1"));
        assert!(read.header("ringdove-written-at").unwrap().ends_with('Z'));
    }
    // A slash in a key may be written literally or percent-encoded.
    assert_eq!(http.ask("GET /v1/kv/carts/a%2Fb", &[], b"").body, all);
    let head = http.ask("HEAD /v1/kv/carts/plain", &[], b"");
    assert_eq!((head.status, head.header("content-length")), (200, Some("256")));
    let deleted = http.ask("DELETE /v1/kv/carts/plain", &[], b"");
    assert_eq!(deleted.status, 200);
    let missing = http.ask("GET /v1/kv/carts/plain", &[], b"");
    assert_eq!((missing.status, missing.code().as_str()), (404, "not_found"));
    assert!(missing.header("ringdove-context").is_some(), "it covers the delete");
    let large = vec![7; 8 << 20];
    assert_eq!(http.ask("PUT /v1/kv/carts/large", &[], &large).status, 200);
    assert_eq!(http.ask("GET /v1/kv/carts/large", &[], b"").body, large);
}

#[test]
fn first_writes_with_the_context_of_a_404_become_siblings() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let json = [("accept", "application/json")];
    let never_seen = [("if-none-match", "\"0000000000000001\"")];
    let reads: [(_, &[_]); 4] =
        [("", &[]), ("", &json), ("?r=serial", &json), ("?wait=1s", &never_seen)];
    for (number, (query, headers)) in reads.into_iter().enumerate() {
        let path = format!("/v1/kv/notes/{number}");
        let missing = http.ask(&format!("GET {path}{query}"), headers, b"");
        assert_eq!((missing.status, missing.code().as_str()), (404, "not_found"), "{query}");
        let body = missing.json();
        assert_eq!(body["values"], serde_json::json!([]), "{query}");
        let context = body["context"].as_str().filter(|it| !it.is_empty()).expect("a context");
        for value in ["phone", "laptop"] {
            http.ask(&format!("PUT {path}"), &[("ringdove-context", context)], value.as_bytes());
        }
        let kept = http.ask(&format!("GET {path}"), &json, b"").json();
        assert_eq!(kept["values"].as_array().map(Vec::len), Some(2), "{query}");
    }
}

#[test]
fn conflicts_are_listed_and_a_context_resolves_them() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let path = "/v1/kv/default/cart";
    http.ask(&format!("PUT {path}"), &[], b"tea");
    let blind = http.ask(&format!("PUT {path}?blind"), &[], b"milk");
    assert_eq!(blind.header("ringdove-siblings"), Some("2"));
    let conflict = http.ask(&format!("GET {path}"), &[], b"");
    assert_eq!((conflict.status, conflict.code().as_str()), (409, "conflict"));
    let listed = http.ask(&format!("GET {path}"), &[JSON], b"");
    assert_eq!(listed.status, 200);
    let texts = |answer: &Answer| {
        let values = answer.json()["values"].as_array().unwrap().clone();
        values.iter().map(|value| value["value"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(texts(&listed), ["tea", "milk"]);
    assert_eq!(texts(&conflict), texts(&listed));
    assert_eq!(listed.json()["context"].as_str(), listed.header("ringdove-context"));
    let siblings = http.ask("GET /v1/siblings?limit=5", &[], b"");
    assert_eq!(siblings.json(), json!([{"bucket": "default", "key": "cart", "siblings": 2}]));
    let context = ("ringdove-context", listed.header("ringdove-context").unwrap());
    let merged = http.ask(&format!("PUT {path}"), &[context], b"tea, milk");
    assert_eq!((merged.status, merged.header("ringdove-siblings")), (200, Some("1")));
    let read = http.ask(&format!("GET {path}"), &[("ringdove-floor", context.1)], b"");
    assert_eq!(read.text(), "tea, milk");
    let story = http.ask("GET /v1/explain/default/cart", &[], b"").json();
    assert_eq!((&story["conflict"], &story["key"]), (&json!(false), &json!("cart")));
    // A context of another key is refused, and changes nothing.
    let wrong = http.ask("PUT /v1/kv/default/other", &[context], b"x");
    assert_eq!((wrong.status, wrong.code().as_str()), (400, "bad_context"));
}

#[test]
fn a_repeated_write_shows_once() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let name = ("idempotency-key", "order 7");
    let first = http.ask("PUT /v1/kv/default/k?blind", &[name], b"v");
    let again = http.ask("PUT /v1/kv/default/k?blind", &[name], b"v");
    assert_eq!(first.header("ringdove-dot"), again.header("ringdove-dot"));
    assert_eq!(again.header("ringdove-siblings"), Some("1"));
    let other = http.ask("PUT /v1/kv/default/k?blind", &[name], b"w");
    assert_eq!(other.status, 400, "another write under the same name: {other:?}");
}

#[test]
fn levels_say_how_many_replicas_answered() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    put(&cluster.client(0), "k", "v", Level::All);
    cluster.nodes[2].take().unwrap().stop();
    cluster.wait_for_up(0, 2);
    let mut http = Http::to(cluster.addrs[0]);
    let read = http.ask("GET /v1/kv/default/k?r=2", &[], b"");
    assert_eq!((read.status, read.header("ringdove-needed")), (200, Some("2")));
    let late = http.ask("PUT /v1/kv/default/k?w=all&timeout=1s", &[], b"w");
    assert_eq!((late.status, late.code().as_str()), (503, "level_not_met"));
    assert_eq!(late.header("retry-after"), Some("1"));
    assert_eq!(late.json()["error"]["retryable"], true);
    assert_eq!(values(&get(&cluster.client(1), "k", Level::Quorum).unwrap()), ["v"]);
    let health = http.ask("GET /health/cluster", &[], b"");
    assert_eq!((health.status, health.text().as_str()), (200, "degraded\n"));
    assert_eq!(http.ask("GET /health/ready", &[], b"").text(), "ok\n");
    let members = http.ask("GET /v1/members", &[], b"").json();
    assert_eq!(members.as_array().unwrap().len(), 3);
}

#[test]
fn a_value_that_expires_is_explained_as_the_description_says() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    http.ask("PUT /v1/kv/default/k", &[("ringdove-ttl", "1h")], b"v");
    let told = http.ask("GET /v1/explain/default/k", &[], b"").json();
    let described = http.ask("GET /openapi.json", &[], b"").json();
    let fields = "/components/schemas/Explanation/properties/values/items/properties";
    let fields = described.pointer(fields).and_then(|it| it.as_object()).expect("a description");
    let value = told["values"][0].as_object().expect("a value");
    assert!(value.contains_key("expires_at"));
    assert!(value.keys().all(|field| fields.contains_key(field)), "{value:?}");
}
