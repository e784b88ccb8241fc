//! The files in `tools/monitoring`, held against the metrics of a real node.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use super::Cluster;
use super::http::Http;
use super::tools::{installed, output_of};

/// The metrics that a text names, without the suffixes of a histogram's parts.
fn named(text: &str) -> BTreeSet<String> {
    let names = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names = names.filter(|name| name.starts_with("ringdove_"));
    names.map(|name| name.trim_end_matches("_bucket").to_owned()).collect()
}

#[test]
fn monitoring_uses_metrics_that_exist() {
    let cluster = Cluster::start(&[1]);
    let page = Http::to(cluster.addrs[0]).ask("GET /metrics", &[], b"").text();
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let exported: BTreeSet<&str> = types.collect();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tools/monitoring");
    for file in ["alerts.yml", "dashboard.json"] {
        let text = std::fs::read_to_string(folder.join(file)).unwrap();
        let named = named(&text);
        assert!(!named.is_empty(), "{file} names metrics");
        for name in named {
            assert!(exported.contains(name.as_str()), "{file} names {name}, which is not exported");
        }
    }
}

#[test]
#[ignore = "needs promtool"]
fn monitoring_has_alert_rules_that_prometheus_accepts() {
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("tools/monitoring/alerts.yml");
    output_of(Command::new(installed("promtool")).args(["check", "rules"]).arg(rules));
}

#[test]
fn monitoring_gets_the_format_that_it_reads() {
    let cluster = Cluster::start(&[2]);
    let answer = Http::to(cluster.addrs[0]).ask("GET /metrics", &[], b"");
    assert_eq!(answer.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    let (page, mut seen, mut family) = (answer.text(), BTreeSet::new(), String::new());
    for line in page.lines() {
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').unwrap();
            assert_eq!(name.ends_with("_total"), kind == "counter", "{line}");
            family = name.to_owned();
        } else if !line.starts_with("# HELP ") {
            let (sample, value) = line.rsplit_once(' ').unwrap();
            assert!(value.parse::<f64>().is_ok(), "{line}");
            assert!(sample.starts_with(&family), "{line} stands below {family}");
            assert!(seen.insert(sample.to_owned()), "{sample} comes twice");
        }
    }
}
