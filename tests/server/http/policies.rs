//! Bucket policies over HTTP. `secret` has the roles that they need.

use ringdove::client::Level;
use ringdove::rt::block_on;
use serde_json::{Value, json};

use super::{Answer, ask};
use crate::Cluster;

const JSON_BODY: (&str, &str) = ("content-type", "application/json");

fn put(cluster: &Cluster, node: usize, pattern: &str, body: &Value) -> Answer {
    let line = format!("PUT /v1/policies/{pattern}");
    ask(cluster.addrs[node], &line, &[JSON_BODY], body.to_string().as_bytes())
}

#[test]
fn policies_are_set_listed_and_removed() {
    let cluster = Cluster::start(&[1]);
    let ask = |line: &str| ask(cluster.addrs[0], line, &[], b"");
    assert_eq!(ask("GET /v1/policies").json(), json!([]));
    let wanted = json!({"read_level": "one", "available": true, "ttl_ms": 60_000});
    assert_eq!(put(&cluster, 0, "cache-*", &wanted).json()["changed"], true);
    let listed = json!({"bucket": "cache-*", "read_level": "one", "write_level": "quorum",
        "strict": false, "local": false, "available": true, "ttl_ms": 60_000,
        "coordinator": "preferred"});
    assert_eq!(ask("GET /v1/policies").json(), json!([listed]));
    assert_eq!(put(&cluster, 0, "cache-%2A", &listed).json()["changed"], false);
    assert_eq!(ask("PUT /v1/kv/cache-1/k").header("ringdove-ttl"), Some("60000ms"));

    for (pattern, body, status, why) in [
        ("a*b", json!({}), 400, "* only at the end"),
        ("", json!({}), 400, "neither a bucket name nor a prefix"),
        ("a/b", json!({}), 400, "neither a bucket name nor a prefix"),
        ("a?available", json!({}), 400, "unknown parameter"),
        ("a", json!({"ttl": "1h"}), 400, "unknown field `ttl`"),
        ("a", json!({"write_level": "4"}), 409, "replication factor"),
        ("a", listed.clone(), 409, "other buckets"),
        ("a", json!({"read_level": "1".repeat(10_000)}), 413, ""),
    ] {
        let answer = put(&cluster, 0, pattern, &body);
        assert!(answer.status == status && answer.text().contains(why), "{pattern}: {answer:?}");
    }
    assert_eq!(ask("PUT /v1/policies/a").status, 415);
    assert_eq!(ask("GET /v1/policies/a").header("allow"), Some("PUT, DELETE"));
    assert_eq!(ask("DELETE /v1/policies").status, 405);
    assert_eq!(ask("GET /v1/policies").json(), json!([listed]), "no refusal had an effect");

    let unset = || ask("DELETE /v1/policies/cache-*").json()["changed"].clone();
    assert_eq!([unset(), unset()], [true, false]);
    assert_eq!(ask("GET /v1/policies").json(), json!([]));
}

#[test]
fn concurrent_changes_all_take_effect_and_one_without_a_majority_is_unknown() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut epochs = std::thread::scope(|scope| {
        let cluster = &cluster;
        let set = |n: usize| scope.spawn(move || put(cluster, n % 3, &format!("b{n}"), &json!({})));
        let answers = Vec::from_iter((0..9).map(set)).into_iter().map(|it| it.join().unwrap());
        Vec::from_iter(answers.map(|it| it.json()["epoch"].as_u64().expect("it is decided")))
    });
    epochs.sort_unstable();
    epochs.dedup();
    assert_eq!(epochs.len(), 9, "each change has its own ring");

    cluster.cut_off_first();
    let error = put(&cluster, 0, "late", &json!({}));
    assert_eq!((error.status, error.code().as_str()), (504, "undecided"));
    assert!(error.text().contains("GET /v1/policies"), "{error:?}");
    assert_eq!(put(&cluster, 1, "late", &json!({})).status, 200);
    let list = ask(cluster.addrs[1], "GET /v1/policies", &[], b"").json();
    assert_eq!(list.as_array().map(Vec::len), Some(10));
}

#[test]
fn what_deletes_or_hides_data_is_refused_until_it_is_confirmed() {
    let cluster = Cluster::start(&[1]);
    let send =
        |line: &str, body: &str| ask(cluster.addrs[0], line, &[JSON_BODY], body.as_bytes()).status;
    let client = cluster.client(0);
    let period = || block_on(client.policies()).unwrap().first().and_then(|(_, it)| it.history_ms);
    assert_eq!(send("PUT /v1/policies/b", r#"{"history_ms":60000}"#), 200);
    assert_eq!(send("PUT /v1/policies/b", r#"{"available":true}"#), 200);
    assert_eq!(send("PUT /v1/policies/b", r#"{"history_ms":30000}"#), 409);
    assert_eq!(send("PUT /v1/policies/b", r#"{"history_ms":null}"#), 409);
    assert_eq!(send("DELETE /v1/policies/b", ""), 409);
    assert_eq!(send("POST /v1/apply", r#"{"changes":[{"change":"copies","copies":1}]}"#), 409);
    let whole = block_on(client.set_policy(&"b".parse().unwrap(), Default::default())).unwrap_err();
    assert!(whole.to_string().contains("would drop available, history_ms"), "{whole}");
    assert_eq!(period(), Some(60_000));
    assert_eq!(send("PUT /v1/policies/b?confirm", r#"{"history_ms":30000}"#), 200);
    assert_eq!(period(), Some(30_000));
    assert_eq!(send("DELETE /v1/policies/b?confirm", ""), 200);
    assert_eq!(period(), None);
}

#[test]
fn concurrent_changes_of_different_fields_are_all_kept() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let bodies = [r#"{"available":true}"#, r#"{"ttl_ms":5000}"#, r#"{"read_level":"one"}"#];
    std::thread::scope(|scope| {
        for (addr, body) in cluster.addrs.iter().zip(bodies) {
            scope.spawn(move || {
                assert_eq!(
                    ask(*addr, "PUT /v1/policies/b", &[JSON_BODY], body.as_bytes()).status,
                    200
                );
            });
        }
    });
    crate::eventually("the node has all three", || {
        let (_, it) = block_on(cluster.client(0).policies()).unwrap()[0];
        let has_all = it.available && it.ttl_ms == Some(5_000) && it.read_level == Level::One;
        has_all.then_some(()).ok_or(format!("{it:?}"))
    });
}
