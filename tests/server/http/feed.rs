//! The feed of changes, as JSON pages and as server-sent events.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use ringdove::server::{Limits, NodeConfig};
use serde_json::{Value, json};

use super::{Answer, Http, JSON, ask, await_waiting};
use crate::start_node;
use crate::tools::node_config;
use crate::{Cluster, eventually};

const EVENTS: (&str, &str) = ("accept", "text/event-stream");

/// A stream of server-sent events, read as a browser reads it.
pub(super) struct Events {
    http: Http,
    unread: String,
    last_id: String,
}

#[derive(Debug, Default)]
pub(super) struct Event {
    pub(super) name: String,
    pub(super) data: Value,
}

impl Events {
    pub(super) fn try_open(
        addr: SocketAddr,
        target: &str,
        headers: &[(&str, &str)],
    ) -> Result<Self, Answer> {
        let mut http = Http::to(addr);
        http.begin(&format!("GET {target}"), &[headers, &[EVENTS]].concat(), b"");
        let mut head = http.answer(true);
        if head.status != 200 {
            head.body = http.bytes(head.header("content-length").unwrap().parse().unwrap());
            return Err(head);
        }
        assert_eq!(head.header("content-type"), Some(EVENTS.1));
        Ok(Events { http, unread: String::new(), last_id: String::new() })
    }

    pub(super) fn open(addr: SocketAddr, target: &str, headers: &[(&str, &str)]) -> Self {
        Events::try_open(addr, target, headers).unwrap_or_else(|refused| panic!("{refused:?}"))
    }

    /// The lines up to the next empty one.
    fn block(&mut self) -> String {
        while !self.unread.contains("\n\n") {
            let chunk = self.http.chunk();
            assert!(!chunk.is_empty(), "the stream has ended");
            self.unread += str::from_utf8(&chunk).unwrap();
        }
        self.unread.drain(..self.unread.find("\n\n").unwrap() + 2).collect()
    }

    pub(super) fn next(&mut self) -> Event {
        eventually("an event comes", || {
            let (block, mut event) = (self.block(), Event::default());
            for (field, value) in block.lines().filter_map(|line| line.split_once(": ")) {
                match field {
                    "event" => event.name = value.to_owned(),
                    "data" => event.data = serde_json::from_str(value).unwrap(),
                    "id" => self.last_id = value.to_owned(),
                    _ => assert_eq!(field, "", "{block}"),
                }
            }
            if event.data.is_null() { Err(block) } else { Ok(event) }
        })
    }

    pub(super) fn has_ended(&mut self) -> bool {
        self.unread.is_empty() && self.http.chunk().is_empty() && self.http.is_closed()
    }

    /// Reads events until all of these keys have been reported, and returns all reported keys.
    fn keys_until(&mut self, wanted: &BTreeSet<String>) -> BTreeSet<String> {
        let mut seen = BTreeSet::new();
        while !seen.is_superset(wanted) {
            let event = self.next();
            assert_ne!(event.name, "reset");
            seen.extend(event.data["key"].as_str().map(str::to_owned));
        }
        seen
    }
}

/// Writes keys with a prefix and a number, and returns their names.
fn write(addr: SocketAddr, prefix: &str, count: usize) -> BTreeSet<String> {
    let keys = BTreeSet::from_iter((0..count).map(|number| format!("{prefix}{number}")));
    let line = |key| format!("{}\n", json!({"op": "put", "key": key, "value": "v"}));
    let body = String::from_iter(keys.iter().map(line));
    let batch = [("content-type", "application/x-ndjson")];
    let told = ask(addr, "POST /v1/kv/b", &batch, body.as_bytes()).text();
    assert_eq!(told.matches(r#""outcome":"ok""#).count(), count, "{told}");
    keys
}

#[test]
fn pages_of_one_prefix_are_continued_at_any_node() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let mut page = ask(cluster.addrs[0], "GET /v1/changes/b?wait=1m", &[], b"").json();
    assert_eq!((&page["changes"], &page["reset"]), (&json!([]), &json!(false)));
    write(cluster.addrs[0], "other", 5);
    ask(cluster.addrs[0], "PUT /v1/kv/elsewhere/cart/x", &[], b"v");
    let wanted = write(cluster.addrs[1], "cart/", 20);
    let (mut seen, mut nodes) = (BTreeSet::new(), cluster.addrs.iter().cycle());
    eventually("all keys are reported", || {
        let after = page["next"].as_str().unwrap();
        let line = format!("GET /v1/changes/b?prefix=cart/&limit=7&wait=1s&after={after}");
        page = ask(*nodes.next().unwrap(), &line, &[JSON], b"").json();
        let changes = page["changes"].as_array().unwrap_or_else(|| panic!("{page}"));
        assert!(changes.len() <= 7 && page["reset"] == false, "{page}");
        seen.extend(changes.iter().map(|change| change["key"].as_str().unwrap().to_owned()));
        if seen == wanted { Ok(()) } else { Err(format!("{seen:?}")) }
    });
}

#[test]
fn a_page_waits_for_a_change() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let first = http.ask("GET /v1/changes", &[], b"").json();
    http.begin(
        &format!("GET /v1/changes?wait=1m&after={}", first["next"].as_str().unwrap()),
        &[],
        b"",
    );
    await_waiting(cluster.addrs[0], 1);
    ask(cluster.addrs[0], "PUT /v1/kv/b/%FF", &[], b"v");
    let change = json!({"bucket": "b", "key_base64": "/w==", "conflict": false});
    assert_eq!(http.answer(false).json()["changes"], json!([change]));
}

#[test]
fn a_stream_is_continued_at_another_node_after_its_own_has_died() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let mut events = Events::open(cluster.addrs[2], "/v1/changes/b", &[]);
    assert_eq!(events.next().name, "ready");
    let before = write(cluster.addrs[0], "line\n\nid: ", 10);
    assert_eq!(events.keys_until(&before), before);
    cluster.nodes[2].take().unwrap().kill();
    let meanwhile = write(cluster.addrs[0], "meanwhile", 10);
    // As in a browser, the header counts and not the cursor that the address began with.
    let later = ask(cluster.addrs[1], "GET /v1/changes/b", &[], b"").json();
    let target = format!("/v1/changes/b?after={}", later["next"].as_str().unwrap());
    let mut events = Events::open(cluster.addrs[1], &target, &[("last-event-id", &events.last_id)]);
    events.keys_until(&meanwhile);
    events.keys_until(&write(cluster.addrs[0], "after", 10));
}

#[test]
fn the_filter_for_conflicts_reports_only_those() {
    let cluster = Cluster::start(&[1]);
    let mut events = Events::open(cluster.addrs[0], "/v1/changes?conflicts", &[]);
    assert_eq!(events.next().name, "ready");
    write(cluster.addrs[0], "k", 5);
    ask(cluster.addrs[0], "PUT /v1/kv/b/k3?blind", &[], b"other");
    let event = events.next();
    assert_eq!(event.name, "change");
    assert_eq!(event.data, json!({"bucket": "b", "key": "k3", "conflict": true}));
}

#[test]
fn a_client_that_reads_late_misses_nothing_and_holds_up_nobody() {
    let mut cluster = Cluster::start(&[1]);
    let addr = cluster.addrs[0];
    let [mut late, _never] = [(); 2].map(|()| Events::open(addr, "/v1/changes/b", &[]));
    // In JSON these keys take six times their size, which is more than the sockets can buffer.
    let wanted = write(addr, &"\u{1}".repeat(4000), 400);
    assert_eq!(ask(addr, "PUT /v1/kv/other/large", &[], &vec![0; 8 << 20]).status, 200);
    assert!(late.keys_until(&wanted) == wanted);
    cluster.nodes[0].take().unwrap().stop();
}

/// The number of changes that a stream sends at a time, for each time, when it starts behind
/// `count` changes whose keys begin with `prefix`.
fn pages_of_a_backlog(addr: SocketAddr, prefix: &str, count: usize) -> Vec<usize> {
    let before = ask(addr, "GET /v1/changes/b", &[], b"").json();
    let mut unseen = write(addr, prefix, count);
    let cursor = before["next"].as_str().expect("a cursor");
    let mut events = Events::open(addr, &format!("/v1/changes/b?after={cursor}"), &[]);
    let mut pages = Vec::new();
    let mut changes = 0;
    while !unseen.is_empty() {
        let last_id = events.last_id.clone();
        if let Some(key) = events.next().data["key"].as_str() {
            unseen.remove(key);
            changes += 1;
        }
        // Only the last event of a page has an ID.
        if events.last_id != last_id {
            pages.push(std::mem::take(&mut changes));
        }
    }
    pages
}

#[test]
fn a_stream_takes_up_to_256_changes_at_a_time() {
    let cluster = Cluster::start(&[1]);
    let pages = pages_of_a_backlog(cluster.addrs[0], "k", 1_000);
    assert_eq!(pages.iter().max(), Some(&256), "{pages:?}");
}

#[test]
fn a_stream_takes_fewer_changes_at_a_time_beyond_a_quarter_of_the_request_bytes() {
    let prefix = "k".repeat(500);
    // Of the pages of 1, 4, 16 and 64 changes, only the last is large enough to be counted. Its
    // size is this, and a few hundred bytes for the digits in the keys and for the cursor.
    let event = format!(
        "event: change\ndata: {}\n\n",
        json!({"bucket": "b", "key": prefix, "conflict": false})
    );
    let page_bytes = 64 * event.len() as u64;
    let largest_page = |quarter: u64| {
        let directory = tempfile::tempdir().expect("a directory");
        let config = NodeConfig {
            listen: crate::free_addr(),
            shards: Some(1),
            limits: Limits { request_bytes: Some(4 * quarter), ..Limits::default() },
            pages: Some(directory.path().to_owned()),
            ..node_config(directory.path().join("n"))
        };
        let node = start_node(config);
        pages_of_a_backlog(node.addr(), &prefix, 1 + 4 + 16 + 64).into_iter().max()
    };
    assert_eq!(largest_page(page_bytes + 512), Some(64));
    assert!(largest_page(page_bytes).is_some_and(|changes| changes < 64));
}

#[test]
fn an_idle_stream_gets_a_comment_with_its_cursor() {
    let cluster = Cluster::start(&[1]);
    let mut events = Events::open(cluster.addrs[0], "/v1/changes/b", &[]);
    assert_eq!(events.next().name, "ready");
    assert!(events.block().starts_with(": keep-alive\nid: "));
}

#[test]
fn a_wrong_request_for_the_feed_gets_its_status_before_any_event() {
    let [cluster, other] = [(); 2].map(|()| Cluster::start(&[1]));
    let addr = cluster.addrs[0];
    let foreign = ask(other.addrs[0], "GET /v1/changes", &[], b"").json();
    for (target, header, problem) in [
        ("/v1/changes/b?after=AAAA", JSON, "400 invalid"),
        ("/v1/changes/b", ("last-event-id", "7"), "400 invalid"),
        ("/v1/changes/b", ("last-event-id", foreign["next"].as_str().unwrap()), "400 refused"),
        ("/v1/changes/b?wait=2m", JSON, "400 invalid"),
        ("/v1/changes/b?key=k", JSON, "400 invalid"),
        ("/v1/changes/b/k", JSON, "400 invalid"),
        ("/v1/changes/b", ("if-none-match", "*"), "400 condition_not_supported"),
    ] {
        assert_eq!(
            ask(addr, &format!("GET {target}"), &[header], b"").problem(),
            problem,
            "{target}"
        );
        let refused = Events::try_open(addr, target, &[header]).err();
        assert_eq!(refused.map(|it| it.problem()).as_deref(), Some(problem), "{target}");
    }
    assert_eq!(ask(addr, "HEAD /v1/changes/b", &[EVENTS], b"").status, 200);
    await_waiting(addr, 0);
}

#[test]
fn a_stream_ends_at_a_node_that_is_cut_off_and_goes_on_at_another() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut events = Events::open(cluster.addrs[0], "/v1/changes/b", &[]);
    assert_eq!(events.next().name, "ready");
    cluster.cut_off_first();
    let meanwhile = write(cluster.addrs[1], "meanwhile", 5);
    assert!((0..8).any(|_| events.http.chunk().is_empty()), "the stream goes on");
    let last_id = [("last-event-id", events.last_id.as_str())];
    Events::open(cluster.addrs[1], "/v1/changes/b", &last_id).keys_until(&meanwhile);
}
