//! The history of a key over HTTP and through the Rust client.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ringdove::client::{RevertOutcome, WriteKind};
use ringdove::rt;
use serde_json::json;

use super::ask;
use crate::{Cluster, eventually, key};

const JSON_BODY: (&str, &str) = ("content-type", "application/json");

fn cluster_with_history() -> Cluster {
    let cluster = Cluster::start(&[1, 2, 1, 2]);
    assert_eq!(
        ask(cluster.addrs[0], "GET /v1/history/default/k", &[], b"").json()["error"]["code"],
        "no_history"
    );
    let policy = br#"{"history_ms":3600000}"#;
    assert_eq!(ask(cluster.addrs[0], "PUT /v1/policies/*", &[JSON_BODY], policy).status, 200);
    eventually("the history is ready", || {
        let answer = ask(cluster.addrs[0], "GET /v1/snapshot/default/k?at=now", &[], b"");
        answer.unless(&["409 no_history", "503 history_not_ready", "409 outside_history"])
    });
    cluster
}

pub(super) fn now() -> SystemTime {
    std::thread::sleep(Duration::from_millis(2));
    let now = SystemTime::now();
    std::thread::sleep(Duration::from_millis(2));
    now
}

#[test]
#[ignore = "of the largest sizes"]
fn a_large_collection_is_read_in_pages_and_reverted_through_any_node() {
    let cluster = cluster_with_history();
    let send = |node: usize, line: &str| ask(cluster.addrs[node], line, &[], b"");
    let members = Vec::from_iter((0..2_500).map(|it| json!({"name": it.to_string()})));
    for part in members.chunks(500) {
        let add = json!({"op": "put", "members": part}).to_string();
        assert_eq!(
            ask(cluster.addrs[1], "POST /v1/set/default/tags", &[JSON_BODY], add.as_bytes()).status,
            200
        );
    }
    let good = format!("{:.3}", jiff::Timestamp::try_from(now()).unwrap());
    assert_eq!(send(2, "DELETE /v1/kv/default/tags").status, 200);

    let mut names = std::collections::BTreeSet::new();
    let mut after = String::new();
    for node in (0..4).cycle().take(100) {
        let page =
            send(node, &format!("GET /v1/snapshot/default/tags?at={good}&after={after}")).json();
        for member in page["members"].as_array().unwrap() {
            assert!(names.insert(member["member"].to_string()), "{member} comes twice");
        }
        after = page["next"].as_str().unwrap().to_owned();
        if after.is_empty() {
            break;
        }
    }
    assert_eq!(names.len(), 2_500);
    let versions = send(3, "GET /v1/history/default/tags?limit=2").json();
    assert_eq!(
        json!([versions["versions"][1]["change"], versions["versions"][1]["data_type"]]),
        json!(["delete", "set"])
    );

    let outside = send(0, "GET /v1/snapshot/default/tags?at=2h+ago");
    assert_eq!(
        (outside.status, &outside.json()["error"]["code"]),
        (409, &json!("outside_history"))
    );
    for wrong in [
        "GET /v1/snapshot/default/tags",
        "POST /v1/history/default/tags?to=soon",
        "GET /v1/history/default/tags?after=1",
    ] {
        assert_eq!(send(0, wrong).status, 400, "{wrong}");
    }
    assert_eq!(
        send(3, &format!("POST /v1/history/default/tags?to={good}&timeout=3m")).json()["outcome"],
        "restored"
    );
    assert_eq!(send(0, "GET /v1/type/default/tags").json()["count"], 2_500);
    assert_eq!(
        send(1, "DELETE /v1/history/default/tags?timeout=30s").json(),
        json!({"purged": 5_000})
    );
}

#[test]
fn the_client_lists_versions_reads_the_past_and_reverts() {
    let cluster = cluster_with_history();
    let client = cluster.client(3);
    let key = key("cart");
    let now_ms = || now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    rt::block_on(async {
        // The largest value must fit into a frame together with its version.
        let large = vec![7; ringdove::key::VALUE_BYTES_MAX];
        client.put(&key, large.clone()).await.unwrap();
        let good = now_ms();
        client.delete(&key).await.unwrap();
        let history = client.history(&key).previews(3);
        let page = history.versions(None, 10).await.unwrap();
        let listed = Vec::from_iter(page.versions.iter().map(|it| (it.kind, it.bytes as usize)));
        assert_eq!(listed, [(WriteKind::Delete, 0), (WriteKind::Put, large.len())]);
        assert!(history.at(good).await.unwrap().values[0].bytes == large);
        assert_eq!(history.revert(good, now_ms()).await.unwrap().outcome, RevertOutcome::Restored);
        assert!(client.get(&key).await.unwrap().bytes().is_some_and(|it| *it == large));
    });
}
