//! HTTP, and the console's page.

use serde_json::Value;

use crate::exchange;
use crate::tools::cluster::Cluster;

/// The status and the body of the response to a request. `headers` are whole lines.
fn ask(cluster: &Cluster, node: usize, request: &str, headers: &str, body: &str) -> (u16, String) {
    let (request, length) = (request.replace("BUCKET", &cluster.bucket), body.len());
    let fixed = format!("host: localhost\r\nconnection: close\r\ncontent-length: {length}\r\n");
    let text = format!("{request} HTTP/1.1\r\n{fixed}{headers}\r\n{body}");
    let response = exchange(cluster.addrs[node], &text);
    let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|it| it.parse().ok()).expect("a status");
    (status, body.to_owned())
}

#[test]
fn a_conflict_is_kept_and_replaced_with_its_context() {
    let cluster = Cluster::shared_of_four();
    let get = |node, headers| ask(&cluster, node, "GET /v1/kv/BUCKET/cart", headers, "");
    assert_eq!(get(0, "").0, 404);
    assert_eq!(ask(&cluster, 0, "PUT /v1/kv/BUCKET/cart", "", "tea").0, 200);
    assert_eq!(get(1, ""), (200, "tea".to_owned()));
    assert_eq!(ask(&cluster, 1, "PUT /v1/kv/BUCKET/cart?blind", "", "milk").0, 200);
    assert_eq!(get(2, "").0, 409);

    let both: Value =
        serde_json::from_str(&get(2, "accept: application/json\r\n").1).expect("JSON");
    let siblings = both["values"].as_array().expect("a list");
    let mut values = Vec::from_iter(siblings.iter().filter_map(|it| it["value"].as_str()));
    values.sort_unstable();
    assert_eq!(values, ["milk", "tea"]);
    let context = format!("ringdove-context: {}\r\n", both["context"].as_str().expect("a context"));
    assert_eq!(ask(&cluster, 3, "PUT /v1/kv/BUCKET/cart", &context, "tea, milk").0, 200);
    assert_eq!(get(0, ""), (200, "tea, milk".to_owned()));

    assert_eq!(ask(&cluster, 1, "DELETE /v1/kv/BUCKET/cart", "", "").0, 200);
    assert_eq!(get(2, "").0, 404);
}

#[test]
fn a_condition_lets_only_the_first_writer_create_a_key() {
    let cluster = Cluster::shared_of_four();
    let create =
        |node, id| ask(&cluster, node, "PUT /v1/kv/BUCKET/ann", "if-none-match: *\r\n", id);
    assert_eq!([create(0, "17").0, create(1, "19").0], [200, 412]);
    assert_eq!(ask(&cluster, 2, "GET /v1/kv/BUCKET/ann", "", ""), (200, "17".to_owned()));
}

#[test]
fn a_node_serves_its_console_its_status_and_its_metrics() {
    let cluster = Cluster::shared_of_four();
    for (request, part) in [
        ("GET /console", "<!doctype html>"),
        ("GET /v1/status", r#""members":4"#),
        ("GET /metrics", "\nringdove_ring_protocol 12\n"),
    ] {
        let (status, body) = ask(&cluster, 0, request, "", "");
        assert!(status == 200 && body.contains(part), "{request}: {status} {body}");
    }
}
