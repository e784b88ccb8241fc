//! The files in `tools/monitoring`, checked against the metrics of a real node.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Cluster;
use super::http::Http;
use super::tools::{installed, output_of};
use crate::tools::environment;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tools/monitoring")
}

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
    for file in ["alerts.yml", "alerts.test.yml", "dashboard.json"] {
        let text = std::fs::read_to_string(folder().join(file)).unwrap();
        let named = named(&text);
        assert!(!named.is_empty(), "{file} names metrics");
        for name in named {
            assert!(exported.contains(name.as_str()), "{file} names {name}, which is not exported");
        }
    }
}

#[test]
#[ignore = "needs promtool"]
fn monitoring_has_alert_rules_that_judge_each_cluster_by_itself() {
    let mut promtool = Command::new(installed("promtool"));
    output_of(promtool.args(["test", "rules", "alerts.test.yml"]).current_dir(folder()));
}

#[test]
#[ignore = "needs promtool and curl"]
fn monitoring_scrapes_a_cluster_with_a_secret_as_its_readme_says() {
    let (directory, work) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let shell = |script: &str| {
        let script = format!("umask 077; ringdove() {{ \"$RINGDOVE\" \"$@\"; }}; {script}");
        let mut shell = Command::new("sh");
        shell
            .env("RINGDOVE", env!("CARGO_BIN_EXE_ringdove"))
            .current_dir(&work)
            .envs(environment());
        output_of(shell.args(["-ec", &script]))
    };
    let readme = std::fs::read_to_string(folder().join("README.md")).unwrap();
    let block = |language: &str| {
        let (_, rest) = readme.split_once(&format!("```{language}\n")).unwrap();
        rest.split_once("```").unwrap().0
    };
    shell("ringdove secret new > cluster.secret");
    shell(block("sh"));
    std::fs::copy(folder().join("alerts.yml"), work.path().join("alerts.yml")).unwrap();
    std::fs::write(work.path().join("prometheus.yml"), block("yaml")).unwrap();
    // This also checks that the settings name the files that the commands have made.
    let mut promtool = Command::new(installed("promtool"));
    output_of(promtool.args(["check", "config", "prometheus.yml"]).current_dir(&work));
    let cluster = Cluster::start_in(&[1], directory, Some(work.path().join("cluster.secret")));
    let page = shell(&format!(
        "curl -fsS --noproxy '*' --cacert ringdove.pem -H \"authorization: Bearer $(cat ringdove.token)\" https://{}/metrics",
        cluster.addrs[0]
    ));
    assert!(page.contains("ringdove_cluster_info{cluster_id=\""), "{page}");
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
