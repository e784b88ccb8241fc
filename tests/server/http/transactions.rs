//! Transactions over HTTP and in the Rust client, and plain requests to serial buckets.

use ringdove::client::TransactionResponse;
use ringdove::rt;
use serde_json::{Value, json};

use super::{Answer, Http};
use crate::Cluster;

const BUCKETS: [&str; 2] = ["serial:bank", "tagged:bank"];

fn transact(http: &mut Http, bucket: &str, body: &Value) -> Answer {
    let line = format!("POST /v1/transactions/{bucket}");
    http.ask(&line, &[("content-type", "application/json")], body.to_string().as_bytes())
}

#[test]
fn a_transaction_tells_values_and_versions_or_the_unmet_condition() {
    let cluster = Cluster::start(&[2, 1, 1]);
    let mut http = Http::to(cluster.addrs[0]);
    for bucket in BUCKETS {
        let put = |key: &str, value: &str| json!({"op": "put", "key": key, "value": value});
        let open = json!({"if": [{"key": "ann", "exists": false}], "then": [put("ann", "10"), put("bob", "0")]});
        let opened = transact(&mut http, bucket, &open).json();
        let bob = http.ask(&format!("GET /v1/kv/{bucket}/bob"), &[], b"");
        assert_eq!(opened["results"][1]["version"], bob.etag().trim_matches('"'), "{opened}");

        let transfer = json!({
            "if": [{"key": "ann", "value": "10"}, {"key": "bob", "version": opened["results"][1]["version"]}],
            "then": [{"op": "get", "key": "bob"}, put("bob", "7"), {"op": "get", "key": "bob"}, {"op": "delete", "key": "cyd"}],
        });
        let done = transact(&mut http, bucket, &transfer).json();
        let read = [0, 2].map(|at| &done["results"][at]["values"][0]["value"]);
        assert_eq!(read, ["0", "7"], "{done}");
        let again = transact(&mut http, bucket, &transfer);
        assert_eq!(again.problem(), "412 precondition_failed");
        assert_eq!(again.header("ringdove-condition"), Some("1"));
    }
    for (bucket, body) in [
        ("bank", json!({"then": [{"op": "get", "key": "a"}]})),
        (BUCKETS[0], json!({})),
        (BUCKETS[0], json!([])),
    ] {
        assert_eq!(transact(&mut http, bucket, &body).status, 400, "{body}");
    }
}

#[test]
fn a_plain_write_that_would_leave_a_sibling_is_refused() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    for bucket in BUCKETS {
        let put = format!("PUT /v1/kv/{bucket}/k");
        let first = http.ask(&put, &[], b"1");
        let context = [("ringdove-context", first.header("ringdove-context").unwrap())];
        assert_eq!(http.ask(&put, &context, b"2").status, first.status);
        assert_eq!(http.ask(&put, &context, b"3").status, 409);
        assert_eq!(http.ask(&format!("GET /v1/kv/{bucket}/k"), &[], b"").text(), "2");
    }
}

#[test]
fn the_rust_client_commits_all_writes_or_none() {
    let cluster = Cluster::shared();
    let client = cluster.client(1);
    for bucket in BUCKETS {
        rt::block_on(async {
            let opened = client.transaction(bucket).put("ann", "10").put("bob", "0").await.unwrap();
            let unchanged = || {
                client
                    .transaction(bucket)
                    .if_present("ann")
                    .if_version("bob", opened.results()[1].version.unwrap())
            };
            assert!(unchanged().put("ann", "3").put("bob", "7").await.unwrap().is_committed());
            let late = unchanged().delete("ann").await.unwrap();
            assert!(
                matches!(late, TransactionResponse::ConditionNotMet { index: 1, .. }),
                "{late:?}"
            );
            let read = client.transaction(bucket).get("ann").get("bob").await.unwrap();
            let values =
                Vec::from_iter(read.results().iter().map(|it| it.bytes().unwrap().to_vec()));
            assert_eq!(values, [b"3", b"7"]);
        });
    }
}
