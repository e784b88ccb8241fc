//! Lists of buckets, and of the keys of one bucket.

use std::collections::BTreeMap;

use ringdove::key::Key;
use ringdove_protocol::ring::Token;
use serde_json::json;

use super::Http;
use crate::Cluster;

#[test]
fn a_page_has_the_only_key_of_a_bucket_although_many_others_come_first() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let line = |number| format!("{{\"op\":\"put\",\"key\":\"k{number}\",\"value\":\"v\"}}\n");
    let lines: String = (0..1_000).map(line).collect();
    let ndjson = ("content-type", "application/x-ndjson");
    assert_eq!(http.ask("POST /v1/kv/many", &[ndjson], lines.as_bytes()).status, 200);
    let token = |name: &String| Token::of(&Key::new("tiny", name.as_bytes()).unwrap());
    let last = (0..1_000).map(|number| format!("k{number}")).max_by_key(token).unwrap();
    assert_eq!(http.ask(&format!("PUT /v1/kv/tiny/{last}"), &[], b"v").status, 200);
    let only = json!([{"bucket": "tiny", "key": last, "siblings": 1}]);
    for limit in ["limit=0", "limit=1", "limit=7"] {
        let page = http.ask(&format!("GET /v1/kv/tiny?{limit}"), &[], b"").json();
        assert_eq!(page["keys"], only, "{limit}: {page}");
    }
    // Cursors of all lengths are taken.
    let rest = http.ask("GET /v1/kv/tiny?after=18446744073709551615", &[], b"").json();
    assert_eq!(rest, json!({"keys": [], "next": "", "missing": [], "complete": true}));
}

#[test]
fn a_list_names_the_types_of_all_keys_but_plain_ones() {
    let cluster = Cluster::start(&[2, 1, 1, 1]);
    let mut redis = crate::redis::Redis::to(cluster.addrs[0]);
    let many = String::from_iter((0..100).map(|number| format!(" m{number}")));
    redis.pipeline(&[
        "SET plain 1",
        "SET counter 1",
        "INCR counter",
        "HSET map f v",
        "ZADD sorted 1 a",
    ]);
    redis.pipeline(&[
        &format!("SADD both{many}"),
        "RD.SET both v BLIND",
        "SADD was a",
        "SET was 1",
    ]);
    let expected = json!({
        "both": ["plain", "set"], "counter": ["counter"], "map": ["map"], "plain": null,
        "sorted": ["sorted"], "was": null,
    });
    for addr in &cluster.addrs {
        let page = Http::to(*addr).ask("GET /v1/kv/default", &[], b"").json();
        let keys = page["keys"].as_array().unwrap().iter();
        let types =
            keys.map(|it| (it["key"].as_str().unwrap().to_owned(), it["data_types"].clone()));
        assert_eq!(serde_json::Value::from_iter(types), expected);
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn buckets_are_counted_across_pages_and_without_deleted_keys() {
    let cluster = Cluster::start(&[1, 2]);
    let mut http = Http::to(cluster.addrs[0]);
    let line = |number| format!("{{\"op\":\"put\",\"key\":\"k{number}\",\"value\":\"v\"}}\n");
    let lines: String = (0..6_000).map(line).collect();
    let ndjson = ("content-type", "application/x-ndjson");
    assert_eq!(http.ask("POST /v1/kv/many", &[ndjson], lines.as_bytes()).status, 200);
    for request in ["PUT /v1/kv/tiny%2F..", "PUT /v1/kv/gone/k", "DELETE /v1/kv/gone/k"] {
        assert_eq!(http.ask(request, &[], b"").status, 200, "{request}");
    }
    let (mut counts, mut after) = (BTreeMap::new(), String::new());
    let is_complete = (0..100).any(|_| {
        let part = http.ask(&format!("GET /v1/buckets?after={after}"), &[], b"").json();
        for (bucket, keys) in part["buckets"].as_object().unwrap() {
            *counts.entry(bucket.clone()).or_insert(0) += keys.as_u64().unwrap();
        }
        after = part["next"].as_str().unwrap().to_owned();
        after.is_empty()
    });
    assert!(is_complete);
    assert_eq!(json!(counts), json!({"many": 6_000, "tiny": 1}));
    assert_eq!(http.ask("GET /v1/buckets?after=x", &[], b"").status, 400);
}

#[test]
fn a_list_without_a_quorum_is_an_error_unless_it_is_available() {
    let cluster = Cluster::start(&[1, 1, 1]);
    assert_eq!(cluster.http(0, "PUT /v1/kv/b/k?w=all", "v").status, 200);
    cluster.cut_off_first();
    for list in ["kv/b?", "kv/b?sorted", "buckets?", "siblings?", "siblings?bucket=b"] {
        let refused = cluster.http(0, &format!("GET /v1/{list}"), "");
        assert_eq!(refused.status, 503, "{list}");
        assert_eq!(refused.json()["error"]["code"], "level_not_met");
        assert_eq!(cluster.http(0, &format!("GET /v1/{list}&available"), "").status, 200, "{list}");
        assert_eq!(cluster.http(1, &format!("GET /v1/{list}"), "").status, 200, "{list}");
    }
    let mut redis = crate::redis::Redis::to(cluster.addrs[0]);
    assert!(redis.ask("RD.SIBLINGS").text().starts_with("NOREPLICAS"));
    assert_eq!(redis.ask("RD.SIBLINGS AVAILABLE"), crate::redis::Reply::Array(Vec::new()));
    for options in ["available&sorted", "available&timeout=20s"] {
        let line = format!("GET /v1/kv/b?{options}");
        let alone = cluster.http(0, &line, "");
        assert_eq!((alone.status, alone.header("ringdove-short")), (200, Some("true")));
        assert_eq!(alone.json()["complete"], false, "{options}");
        let with_quorum = cluster.http(1, &line, "");
        assert_eq!(with_quorum.header("ringdove-short"), None);
        assert_eq!(with_quorum.json()["complete"], true, "{options}");
    }
    let feed = cluster.http(0, "GET /v1/changes/b?available&timeout=20s&prefix=%ff", "");
    assert_eq!(feed.json()["missing"].as_array().map(Vec::len), Some(2));
}

#[test]
fn a_page_has_the_values_of_its_first_keys_if_asked() {
    let cluster = Cluster::start(&[2]);
    let mut http = Http::to(cluster.addrs[0]);
    let large = "x".repeat(1 << 20);
    let values =
        Vec::from_iter((0..40).map(|it| if it == 35 { large.clone() } else { it.to_string() }));
    for (number, value) in values.iter().enumerate() {
        assert_eq!(
            http.ask(&format!("PUT /v1/kv/b/{number:02}"), &[], value.as_bytes()).status,
            200
        );
    }
    let page = http.ask("GET /v1/kv/b?sorted&values&r=one", &[], b"").json();
    let reads = page["reads"].as_array().unwrap();
    // A busy machine ends the values earlier than the large one does.
    assert!((1..=36).contains(&reads.len()) && page["keys"].as_array().unwrap().len() == 40);
    for (number, read) in reads.iter().enumerate() {
        assert_eq!(read["key"], page["keys"][number]["key"]);
        assert_eq!(read["values"][0]["value"], values[number]);
    }
    assert_eq!(http.ask("GET /v1/kv/b?r=one", &[], b"").status, 400);
}
