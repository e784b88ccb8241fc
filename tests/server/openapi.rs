//! The OpenAPI description, checked against a real node by schemathesis. It sends requests that the
//! description allows and forbids, and compares the responses with the description.

use std::path::Path;
use std::process::Command;

use regex_lite::Regex;
use ringdove::server::NodeConfig;

use super::http::Http;
use super::tools::{installed, output_of};
use super::{Cluster, free_addr};
use crate::start_node;
use crate::tools::node_config;

/// Texts for each parameter of a write that has a pattern, separated by `|`. Some are valid and
/// some are not.
const TEXTS: [(&str, &str); 6] = [
    ("Timeout", "5s|1m|500ms|5000ms|1m 30s|1h30m|0.5s|0m 10s|2 days|5|s|0s|0.0s|-1s|5S|1e3s|5s,"),
    (
        "Ttl",
        "90s|10m|30days|1year 6M|1.5h|007wks|86400000ms|900000milliseconds|30m1h|0.5d|1mo|1,5h|0s|0|30|1 fortnight|.5h|1h-5m",
    ),
    ("WriteLevel", "one|quorum|all|1|01|0|8|ALL|most"),
    ("Writer", "http|J%C3%B6rg|J\u{f6}rg|a b|100%25|100%|a%0Ab|%7F|%zz"),
    ("IdempotencyKey", "order 7|\"8e03978e-40d5\"|%00|\u{f6}|%"),
    (
        "ExpiresAt",
        "2999-01-31T12:00:00Z|2999-01-31t12:00:00.250+01:00|+010000-01-01T00:00:00.000Z|2999-01-31|2999-01-31T12:00:00|1h",
    ),
];

#[test]
fn openapi_patterns_allow_exactly_what_a_node_accepts() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let components = &http.ask("GET /openapi.json", &[], b"").json()["components"];
    let parameters = &components["parameters"];
    for (parameter, texts) in TEXTS {
        let described = &parameters[parameter];
        let name = described["name"].as_str().unwrap();
        let pattern = Regex::new(described["schema"]["pattern"].as_str().unwrap()).unwrap();
        for text in texts.split('|') {
            let answer = if described["in"] == "query" {
                http.ask(&format!("PUT /v1/kv/b/k?{name}={}", text.replace(' ', "+")), &[], b"v")
            } else {
                http.ask("PUT /v1/kv/b/k", &[(name, text)], b"v")
            };
            assert_eq!(pattern.is_match(text), answer.status != 400, "{name}: {text}: {answer:?}");
        }
    }
    let of_lines = &components["schemas"]["Line"]["properties"]["ttl"]["pattern"];
    assert_eq!(*of_lines, parameters["Ttl"]["schema"]["pattern"]);
}

#[test]
#[ignore = "needs schemathesis"]
fn openapi_allows_exactly_the_lines_that_a_batch_accepts() {
    let cluster = Cluster::start(&[1]);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/openapi/lines.py");
    let mut python = Command::new(installed("python/bin/python3"));
    let told = output_of(python.arg(script).arg(cluster.addrs[0].to_string()));
    assert_eq!(told.trim(), "all well");
}

#[test]
#[ignore = "needs openapi-python-client"]
fn a_generated_client_reads_and_resolves_siblings() {
    let cluster = Cluster::start(&[1]);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/openapi/generated.py");
    let mut python = Command::new(installed("python/bin/python3"));
    python.arg(script).arg(cluster.addrs[0].to_string()).arg(cluster.directory.path());
    assert_eq!(output_of(&mut python).lines().last(), Some("['milk, tea']"));
}

#[test]
#[ignore = "needs schemathesis"]
fn openapi_describes_what_a_node_does() {
    let directory = tempfile::tempdir().unwrap();
    let config = NodeConfig {
        listen: free_addr(),
        copies: 1,
        pages: Some(directory.path().to_owned()),
        ..node_config(directory.path().join("n"))
    };
    let node = start_node(config);
    let settings = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/openapi");
    let url = format!("http://{}", node.addr());
    let examples = if ringdove_protocol::testing::histories::all() { "25" } else { "5" };
    let mut test = Command::new(installed("python/bin/schemathesis"));
    // schemathesis writes its findings beside the node's data.
    test.env("SCHEMATHESIS_HOOKS", settings.join("hooks.py")).env("PYTHONDONTWRITEBYTECODE", "1");
    test.arg("--config-file").arg(settings.join("schemathesis.toml")).arg("run");
    test.args([&format!("{url}/openapi.json"), "--url", &url]).args(["--max-examples", examples]);
    test.args(["--seed", "1", "--phases", "coverage,fuzzing", "--continue-on-failure"]);
    output_of(test.current_dir(&directory));
    node.stop();
}
