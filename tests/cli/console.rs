//! The browser console of real nodes. The tests that need a browser are in `tests/console`.

use std::fs::Permissions;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::process::{Ended, Peer, directory, ringdove, run};
use super::tools::{installed, output_of};
use crate::tools::TIMEOUT;
use crate::tools::environment;

/// Sends a request with these further lines in its head, and returns the whole response.
fn send(addr: &str, request: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(addr).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let host = if headers.starts_with("host:") { "" } else { "host: localhost\r\n" };
    let head = format!("{host}{headers}content-length: {}\r\nconnection: close\r\n", body.len());
    stream.write_all(format!("{request} HTTP/1.1\r\n{head}\r\n{body}").as_bytes()).expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    answer
}

fn get(peer: &Peer, path: &str, accept: &str) -> String {
    send(&peer.addr, &format!("GET {path}"), &format!("accept: {accept}\r\n"), "")
}

fn json_of(response: &str) -> Value {
    let (_, body) = response.split_once("\r\n\r\n").expect("a head");
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {response}"))
}

/// A command that serves the console. Dropping it ends the process.
struct Proxy(Child, String);

impl Proxy {
    fn start(mut command: Command) -> Self {
        command
            .args(["--listen", "127.0.0.1:0", "-o", "json"])
            .stderr(std::process::Stdio::piped());
        let mut child = command.spawn().expect("it runs");
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().expect("piped")).read_line(&mut line).expect("a line");
        if line.is_empty() {
            panic!("{:?}", child.wait_with_output());
        }
        let mut proxy = Proxy(child, String::new());
        let printed: Value = serde_json::from_str(&line).expect("it prints its address");
        proxy.1 =
            printed["url"].as_str().and_then(|url| url.split('/').nth(2)).expect("a URL").into();
        proxy
    }

    fn ask(&self, request: &str, headers: &str, body: &str) -> String {
        send(&self.1, request, headers, body)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn only_browsers_are_led_to_the_console_unless_it_is_turned_off() {
    let browser = "text/html,application/xhtml+xml,*/*;q=0.8";
    let (first, second) = (directory(), directory());
    let on = Peer::start(first.path());
    assert!(get(&on, "/", browser).contains("location: console\r\n"));
    assert!(get(&on, "/console/", browser).contains("location: ../console\r\n"));
    assert!(get(&on, "/console", browser).contains("frame-ancestors 'none'"));
    for program in ["*/*", "text/html, image/gif, image/jpeg, */*; q=.2"] {
        assert!(get(&on, "/", program).contains("/openapi.json"), "{program}");
    }
    let data = second.path().to_str().expect("a path in UTF-8");
    let off =
        Peer::listening(&["start", "--listen", "127.0.0.1:0", "--data", data, "--no-console"]);
    assert!(get(&off, "/", browser).contains("/openapi.json"));
    for path in ["/console", "/console/main.js"] {
        assert!(get(&off, path, browser).contains("console_off"), "{path}");
    }
}

#[test]
fn the_proxy_has_the_rights_of_its_command_and_serves_no_other_site() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let (secret, data) = (path("secret"), path("data"));
    std::fs::write(&secret, run(&["secret", "new"]).with(0).out).expect("written");
    std::fs::set_permissions(&secret, Permissions::from_mode(0o600)).expect("it is ours");
    let with_secret = ["--secret-file", secret.as_str()];
    let node = Peer::serving(
        &[&["start", "--listen", "127.0.0.1:0", "--data", &data], &with_secret[..]].concat(),
    );
    let command = || ringdove(&["console", "--endpoint", &node.addr]);
    node.run(&["console", "--listen", "127.0.0.1:0"]).with(7);
    assert!(node.run(&["console", "--listen", "0.0.0.0:0"]).with(2).err.contains("loopback"));

    let mut admin = command();
    admin.args(with_secret);
    let admin = Proxy::start(admin);
    assert!(admin.ask("PUT /v1/kv/b/k", "", "tea").starts_with("HTTP/1.1 2"));
    for (header, code) in [
        ("origin: http://localhost:1\r\n", "foreign_origin"),
        ("sec-fetch-site: same-site\r\n", "foreign_origin"),
        ("host: other.example\r\n", "foreign_host"),
    ] {
        assert_eq!(json_of(&admin.ask("PUT /v1/kv/b/k", header, "jam"))["error"]["code"], code);
    }
    assert!(admin.ask("GET /console", "", "").contains("frame-ancestors 'none'"));
    for path in ["/demo", "/console/demo.js"] {
        assert!(admin.ask(&format!("GET {path}"), "", "").starts_with("HTTP/1.1 404"), "{path}");
    }

    let token = run(&[&["token", "new", "--role", "read"], &with_secret[..]].concat()).with(0).out;
    let mut reader = command();
    reader.env("RINGDOVE_TOKEN", token.trim());
    let reader = Proxy::start(reader);
    assert_eq!(json_of(&reader.ask("GET /v1/access", "", ""))["role"], "read");
    assert!(reader.ask("PUT /v1/kv/b/k", "", "jam").starts_with("HTTP/1.1 403"));
    assert!(reader.ask("GET /v1/kv/b/k", "", "").ends_with("\r\n\r\ntea"));
}

#[test]
fn the_proxy_moves_on_to_the_next_endpoint_of_its_cluster_and_says_when_none_answers() {
    let mut three = super::stable::Three::start();
    let nodes = [0, 1].map(|at| three.peers[at].take().expect("it runs"));
    let dir = directory();
    let stranger = Peer::start(dir.path());
    let endpoints = format!("{},{},{}", nodes[0].addr, nodes[1].addr, stranger.addr);
    let proxy = Proxy::start(ringdove(&["console", "--endpoint", &endpoints]));
    for node in nodes {
        let id = json_of(&get(&node, "/v1/node", "*/*"))["id"].clone();
        // A request may still take the connection to the node that has just stopped.
        let answers = [(); 2].map(|()| json_of(&proxy.ask("GET /v1/node", "", "")));
        assert_eq!(answers[1]["id"], id);
        assert_eq!(node.stop(), 0);
    }
    assert_eq!(json_of(&proxy.ask("GET /v1/status", "", ""))["error"]["code"], "unreachable");
    let refused = proxy.ask("PUT /v1/kv/b/k", "", "tea");
    assert!(refused.contains("belongs to another cluster"), "{refused}");
}

#[test]
fn the_proxy_sends_no_request_to_an_endpoint_that_only_accepts_connections() {
    let dir = directory();
    let node = Peer::start(dir.path());
    let mute = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoints = format!("{},{}", mute.local_addr().expect("bound"), node.addr);
    let proxy = Proxy::start(ringdove(&["console", "--endpoint", &endpoints, "--timeout", "10s"]));
    let id = json_of(&get(&node, "/v1/node", "*/*"))["id"].clone();
    assert_eq!(json_of(&proxy.ask("GET /v1/node", "", ""))["id"], id);
}

#[test]
fn the_proxy_passes_on_conditions_and_streams_and_ends_abandoned_waits() {
    let data = directory();
    let node = Peer::start(data.path());
    let proxy = Proxy::start(ringdove(&["console", "--endpoint", &node.addr]));
    let await_text = |path: &str, text: &str| {
        // An abandoned stream would end by itself after half a minute.
        let end = Instant::now() + Duration::from_secs(25);
        while !get(&node, path, "*/*").contains(text) {
            assert!(Instant::now() < end, "{path} lacks {text}");
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    await_text("/v1/lease/b/k", "nobody holds");
    let cursor = json_of(&proxy.ask("GET /v1/changes/b", "", ""))["next"].clone();
    let create = || proxy.ask("PUT /v1/kv/b/k", "if-none-match: *\r\n", "tea");
    let version = json_of(&create())["version"].clone();
    assert!(create().starts_with("HTTP/1.1 412"));
    let unchanged = format!("if-none-match: {version}\r\n");
    assert!(proxy.ask("GET /v1/kv/b/k", &unchanged, "").starts_with("HTTP/1.1 304"));

    let open = |target: &str, headers: &str| {
        let mut stream = TcpStream::connect(&proxy.1).expect("it listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        write!(stream, "GET {target} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n").expect("sent");
        BufReader::new(stream).lines().map(|line| line.expect("a line"))
    };
    let cursor = cursor.as_str().expect("text");
    let resumed = format!("accept: text/event-stream\r\nlast-event-id: {cursor}\r\n");
    let (mut events, poll) =
        (open("/v1/changes/b", &resumed), open("/v1/kv/b/k?wait=1m", &unchanged));
    assert!(events.by_ref().take(40).any(|line| line.contains(r#""key":"k""#)));
    proxy.ask("PUT /v1/kv/b/later", "", "jam");
    assert!(events.by_ref().take(40).any(|line| line.contains(r#""key":"later""#)));
    await_text("/metrics", "ringdove_http_waiting_requests 2\n");
    drop((events, poll));
    await_text("/metrics", "ringdove_http_waiting_requests 0\n");
}

#[test]
fn the_proxy_answers_each_header_as_a_node_does() {
    let data = directory();
    let node = Peer::start(data.path());
    let proxy = Proxy::start(ringdove(&["console", "--endpoint", &node.addr]));
    proxy.ask("PUT /v1/kv/b/k", "", "tea");
    let chunks = |trailer: &str| format!("3\r\njam\r\n0\r\n{trailer}\r\n");
    for (method, header, body) in [
        ("PUT", "content-encoding: gzip", "jam"),
        ("PUT", "content-transfer-encoding: base64", "amFt"),
        ("PUT", "content-range: bytes 3-5/6", "jam"),
        ("PUT", "expect: more", "jam"),
        ("PUT", "ringdove-node: b", "jam"),
        ("PUT", "transfer-encoding: gzip, chunked", &chunks("")),
        ("PUT", "transfer-encoding: chunked", &chunks("ringdove-ttl: 1h\r\n")),
        ("GET", "accept-encoding: identity;q=0", ""),
    ] {
        let [direct, proxied] = [&node.addr, &proxy.1].map(|addr| {
            json_of(&send(addr, &format!("{method} /v1/kv/b/k"), &format!("{header}\r\n"), body))
        });
        assert!(direct["error"].is_object(), "{header}: {direct}");
        assert_eq!(proxied, direct, "{header}");
    }
    assert!(proxy.ask("GET /v1/kv/b/k", "", "").ends_with("\r\n\r\ntea"));
}

#[test]
#[ignore = "needs Chromium, Node.js and nginx"]
fn the_console_works_behind_nginx() {
    run_in_browser("nginx.cjs");
}

#[test]
#[ignore = "needs root and curl"]
fn as_root_the_proxy_refuses_another_user() {
    let data = directory();
    let node = Peer::start(data.path());
    let proxy = Proxy::start(ringdove(&["console", "--endpoint", &node.addr]));
    let status_as = |user| {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--noproxy", "*", &format!("{}/v1/status", proxy.1)]);
        Ended::of(curl.uid(user).output().expect("it runs")).json()
    };
    assert_eq!(status_as(0)["node"], "ann");
    assert_eq!(status_as(65_534)["error"]["code"], "foreign_user");
}

#[test]
fn the_demo_refuses_what_it_cannot_do_and_a_new_node_does_not_bridge_a_split() {
    run(&["demo", "--listen", "127.0.0.1:0"]).with(2);
    run(&["demo", "--web", "--tour"]).with(2);
    let home = directory();
    let mut command = ringdove(&["demo", "--web", "--nodes", "2"]);
    command.env("TMPDIR", home.path());
    let demo = Proxy::start(command);
    let act = |action: &str| json_of(&demo.ask("POST /demo", "", action));
    for wrong in [
        "",
        r#"{"action":"kill","node":"x"}"#,
        r#"{"action":"restart","node":"a"}"#,
        r#"{"action":"add","zone":"north"}"#,
        r#"{"action":"link","between":["a","a"],"open":false}"#,
    ] {
        assert_eq!(act(wrong)["error"]["code"], "invalid", "{wrong}");
    }
    act(r#"{"action":"split"}"#);
    let nodes = &act(r#"{"action":"add","zone":"west"}"#)["nodes"];
    assert_eq!(nodes[0]["cut"], serde_json::json!(["b", "c"]));
    act(r#"{"action":"kill","node":"b"}"#);
    assert!(demo.ask("GET /v1/status", "ringdove-node: b\r\n", "").contains("b is killed"));
}

fn run_in_browser(tests: &str) {
    let mut node = Command::new("node");
    node.arg(format!("{}/tests/console/{tests}", env!("CARGO_MANIFEST_DIR")));
    node.env("NODE_PATH", installed("node/node_modules"));
    output_of(node.env("RINGDOVE", env!("CARGO_BIN_EXE_ringdove")).envs(environment()));
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn conflicts_are_resolved_in_a_browser() {
    run_in_browser("conflicts.cjs");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn the_cluster_and_its_keys_are_managed_in_a_browser() {
    run_in_browser("cluster.cjs");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn values_are_shown_and_written_in_a_browser() {
    run_in_browser("values.cjs");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn counters_and_collections_are_shown_in_a_browser() {
    run_in_browser("types.cjs");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn the_demo_tells_its_story_and_is_broken_in_a_browser() {
    run_in_browser("demo.cjs");
}
