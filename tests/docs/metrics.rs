//! Compares the tables of the page on monitoring with `/metrics` of a running node.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::time::Duration;

use super::{free_addr, output_of, root};
use crate::tools::ringdove_command;

/// A node that is killed when the test ends.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The response of a new node to `GET /metrics`.
fn scrape() -> String {
    let home = tempfile::tempdir().expect("a directory");
    let addr = free_addr().to_string();
    let mut start = ringdove_command();
    start.args(["start", "--listen", &addr, "--pages"]).arg(home.path()).current_dir(home.path());
    let _node = Node(start.stdout(Stdio::null()).spawn().expect("the node starts"));
    output_of(ringdove_command().args(["status", "--wait", "1m", "--endpoint", &addr]));
    let mut stream = TcpStream::connect(&addr).expect("the node listens");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let request = format!("GET /metrics HTTP/1.1\r\nhost: {addr}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("the request is sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    response
}

/// Splits `name{a,b}` or `name{a="1",b="2"}` into the name and the names of the labels.
fn name_and_labels(metric: &str) -> (&str, Vec<&str>) {
    let Some((name, labels)) = metric.split_once('{') else {
        return (metric, Vec::new());
    };
    (name, labels.split(',').filter_map(|label| label.split(['=', '}']).next()).collect())
}

#[test]
fn the_page_has_every_metric_with_its_help_and_no_others() {
    let page = std::fs::read_to_string(root().join("src/docs/monitoring.md")).expect("the page");
    let (mut rows, mut labels) = (BTreeSet::new(), BTreeMap::new());
    for row in page.lines().filter(|line| line.starts_with("| `ringdove_")) {
        let (metric, help) = row[3..].split_once("` | ").expect("two cells");
        let (name, names) = name_and_labels(metric);
        rows.insert((name, help.trim_end_matches(" |")));
        labels.insert(name, names);
    }

    let response = scrape();
    let comments = |prefix: &'static str| {
        response.lines().filter_map(move |line| line.strip_prefix(prefix)?.split_once(' '))
    };
    let exported: BTreeSet<_> = comments("# HELP ").collect();
    let missing = Vec::from_iter(exported.difference(&rows));
    let extra = Vec::from_iter(rows.difference(&exported));
    assert!(exported.len() > 50, "{response}");
    assert!(
        missing.is_empty() && extra.is_empty(),
        "src/docs/monitoring.md lacks {missing:#?}, and should not have {extra:#?}"
    );

    // The page gives the types by this rule instead of a column.
    for (name, kind) in comments("# TYPE ") {
        let expected = match name {
            "ringdove_request_duration_seconds" | "ringdove_turn_duration_seconds" => "histogram",
            _ if name.ends_with("_total") => "counter",
            _ => "gauge",
        };
        assert_eq!(kind, expected, "the type of {name}");
    }

    // A single healthy node has no samples of some metrics, so their labels are not checked.
    for sample in response.lines().filter(|line| line.starts_with("ringdove_")) {
        let (name, found) = name_and_labels(sample.rsplit_once(' ').expect("a value").0);
        if let Some(listed) = labels.get(name.trim_end_matches("_count")) {
            assert_eq!(*listed, found, "the labels of {name}");
        }
    }
}
