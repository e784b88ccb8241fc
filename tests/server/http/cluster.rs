//! The cluster over HTTP: changes, health, metrics.

use ringdove::server::NodeConfig;
use ringdove_protocol::wire::Level;
use serde_json::{Value, json};

use super::Http;
use crate::start_node;
use crate::tools::node_config;
use crate::{Cluster, eventually, free_addr, put};

#[test]
fn a_change_is_planned_and_applied() {
    let cluster = Cluster::start(&[1, 1]);
    let mut http = Http::to(cluster.addrs[0]);
    let json_body = ("content-type", "application/json");
    let changes = json!([{"change": "weight", "member": "n1", "weight": 2}]);
    let body = json!({"changes": changes}).to_string();
    let plan = http.ask("POST /v1/plan", &[json_body], body.as_bytes());
    assert_eq!(plan.status, 200, "{plan:?}");
    let apply =
        |changes: &Value| json!({"plan": plan.json()["id"], "changes": changes}).to_string();
    let other = apply(&json!([{"change": "weight", "member": "n1", "weight": 3}]));
    assert_eq!(http.ask("POST /v1/apply", &[json_body], other.as_bytes()).status, 409);
    let applied = http.ask("POST /v1/apply", &[json_body], apply(&changes).as_bytes());
    assert_eq!((applied.status, &applied.json()["changed"]), (200, &json!(true)), "{applied:?}");
}

#[test]
fn the_figures_of_all_reachable_members_are_gathered() {
    let cluster = Cluster::start(&[1, 2, 1]);
    put(&cluster.client(1), "k", "v", Level::All);
    let mut http = Http::to(cluster.addrs[0]);
    let mut gathered = |field: &str| {
        let members = http.ask("GET /v1/nodes", &[], b"").json();
        let mut members = members.as_array().unwrap().clone();
        members.sort_by_key(|member| member["name"].to_string());
        Value::from_iter(members.iter().map(|member| member["figures"][field].clone()))
    };
    eventually("all members have answered", || match gathered("keys") {
        keys if keys == json!([1, 1, 1]) => Ok(()),
        keys => Err(keys.to_string()),
    });
    eventually("only the coordinator has counted the write", || match gathered("requests_ok") {
        counts if counts == json!([0, 1, 0]) => Ok(()),
        counts => Err(counts.to_string()),
    });
    cluster.links.split(&[&cluster.addrs[..2], &cluster.addrs[2..]]);
    assert_eq!(gathered("keys")[2], Value::Null);
}

#[test]
fn copies_are_planned_with_new_nodes_applied_and_shown() {
    let cluster = Cluster::start(&[1, 1]);
    let mut http = Http::to(cluster.addrs[0]);
    let mut post = |path: &str, body: Value| {
        let json_body = ("content-type", "application/json");
        http.ask(&format!("POST /v1/{path}"), &[json_body], body.to_string().as_bytes())
    };
    let zone = |member, zone| json!({"change": "zone", "member": member, "zone": zone});
    let copies = json!({"change": "copies", "copies": {"east": 2, "west": 1}});
    let east = [zone("n0", "east"), zone("n1", "east")];
    let unknown = post("plan", json!({"changes": [east[0], east[1], copies]}));
    assert_eq!((unknown.status, unknown.code().as_str()), (409, "refused"), "{unknown:?}");
    let join = json!({"change": "join", "zone": "west"});
    let plan = post("plan", json!({"changes": [east[0], east[1], join, copies]})).json();
    assert_eq!((&plan["copies_before"], &plan["copies_after"]), (&json!(3), &copies["copies"]));
    assert_eq!(plan["warnings"][0]["code"], "quorum-spans-zones");

    let changes = |east_copies: u8| json!([east[0], east[1], {"change": "copies", "copies": {"east": east_copies}}]);
    let id = post("plan", json!({"changes": changes(2)})).json()["id"].clone();
    assert_eq!(post("apply", json!({"plan": id, "changes": changes(1)})).code(), "other_plan");
    assert_eq!(post("apply", json!({"plan": id, "changes": changes(2)})).json()["changed"], true);
    for path in ["GET /v1/status", "GET /v1/ring"] {
        let placement = &http.ask(path, &[], b"").json()["placement"];
        assert_eq!(placement["copies"], json!({"east": 2}));
        assert_eq!(placement["zones"][0]["members"], 2);
    }
}

#[test]
fn a_node_without_a_cluster_lives_and_is_not_ready() {
    let directory = tempfile::tempdir().unwrap();
    let (addr, absent) = (free_addr(), free_addr());
    let config = NodeConfig {
        listen: addr,
        seeds: vec![addr.to_string(), absent.to_string()],
        pages: Some(directory.path().to_owned()),
        ..node_config(directory.path().join("n"))
    };
    let node = start_node(config);
    let mut http = Http::to(addr);
    assert_eq!(http.ask("GET /health/live", &[], b"").status, 200);
    let ready = http.ask("GET /health/ready", &[], b"");
    assert_eq!((ready.status, ready.code().as_str()), (503, "unhealthy"));
    let checks = http.ask("GET /health/ready?verbose", &[], b"").text();
    assert!(checks.contains("[-] ring: ") && checks.contains("[+] storage\n"), "{checks}");
    assert_eq!(http.ask("GET /health/cluster", &[], b"").status, 503);
    assert_eq!(http.ask("GET /v1/kv/default/k?timeout=100ms", &[], b"").code(), "not_ready");
    node.stop();
}

#[test]
fn the_front_page_and_the_metrics_say_how_the_node_is() {
    let cluster = Cluster::start(&[2]);
    let client = cluster.client(0);
    put(&client, "k", "v", Level::One);
    let mut http = Http::to(cluster.addrs[0]);
    http.ask("GET /v1/kv/default/k", &[], b"");
    let front = http.ask("GET /", &[], b"").text();
    assert!(
        front.starts_with("ringdove ") && front.contains("n0") && front.contains("HEALTHY"),
        "{front}"
    );
    let page = eventually("the request is counted", || {
        let page = http.ask("GET /metrics", &[], b"").text();
        let counted = |front, kind| {
            page.contains(&format!(
                "ringdove_requests_total{{front=\"{front}\",kind=\"{kind}\",outcome=\"ok\"}} 1\n"
            ))
        };
        if counted("http", "get") && counted("native", "put") { Ok(page) } else { Err(page) }
    });
    for sample in ["ringdove_keys 1\n", "ringdove_storage_writable 1\n", "state=\"healthy\"} 1\n"] {
        assert!(page.contains(sample), "{sample} is not in\n{page}");
    }
}

#[test]
fn each_answer_names_its_cluster_and_a_request_for_another_has_no_effect() {
    let cluster = crate::Cluster::start(&[1]);
    let status = cluster.http(0, "GET /v1/status", "").json();
    let id = status["cluster_id"].as_str().unwrap();
    for line in ["GET /v1/kv/b/k", "GET /nowhere", "GET /health/live", "GET /v1/changes/b"] {
        assert_eq!(cluster.http(0, line, "").header("ringdove-cluster"), Some(id), "{line}");
    }
    let put =
        |id| super::ask(cluster.addrs[0], "PUT /v1/kv/b/k", &[("ringdove-cluster", id)], b"v");
    assert_eq!(put("0123").problem(), "421 wrong_cluster");
    assert_eq!(cluster.http(0, "GET /v1/kv/b/k", "").status, 404);
    assert_eq!(put(id).status, 200);
}
