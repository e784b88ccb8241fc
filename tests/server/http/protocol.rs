//! What RFC 9110 and RFC 9112 ask of a server: codings, ranges, expectations, negotiation,
//! preconditions, closing.

use std::net::SocketAddr;

use super::{Answer, Http, JSON, ask};
use crate::Cluster;

const NDJSON: &str = "content-type: application/x-ndjson\r\n";
const CHUNKED: &str = "transfer-encoding: chunked\r\n";
const PUT_LINE: &str = "{\"op\":\"put\",\"key\":\"k\",\"value\":\"new\"}\n";
const REBALANCE: &str = r#"{"changes":[{"change":"rebalance"}]}"#;

/// A node whose key `b/k` has the value `old`.
fn node() -> (Cluster, SocketAddr) {
    let cluster = Cluster::start(&[1]);
    let addr = cluster.addrs[0];
    assert_eq!(ask(addr, "PUT /v1/kv/b/k", &[], b"old").status, 200);
    (cluster, addr)
}

fn value(addr: SocketAddr) -> String {
    ask(addr, "GET /v1/kv/b/k", &[], b"").text()
}

/// A connection on which a request was sent with exactly these headers, beside `host`.
fn sent(addr: SocketAddr, line: &str, headers: &str, body: &str) -> Http {
    let mut http = Http::to(addr);
    http.send(format!("{line} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n{body}").as_bytes());
    http
}

fn chunk(data: &str) -> String {
    format!("{:x}\r\n{data}\r\n", data.len())
}

fn refusal(answer: &Answer) -> String {
    format!("{} {}", answer.status, answer.code())
}

#[test]
fn a_partial_or_coded_body_is_refused_on_every_route() {
    let (_cluster, addr) = node();
    let json = "content-type: application/json\r\n";
    let routes = [
        ("PUT /v1/kv/b/k", "", "new"),
        ("POST /v1/kv/b", NDJSON, PUT_LINE),
        ("POST /v1/plan", json, REBALANCE),
        ("POST /v1/apply", json, REBALANCE),
    ];
    for (line, media, body) in routes {
        for (header, expected) in [
            ("content-range: bytes 3-5/6", "400 partial_body"),
            ("content-type: Multipart/Byteranges; boundary=x", "400 partial_body"),
            ("content-encoding: gzip", "415 unsupported_encoding"),
            ("content-encoding: identity\r\ncontent-encoding: , br", "415 unsupported_encoding"),
            ("content-encoding: \u{e9}", "415 unsupported_encoding"),
            ("content-transfer-encoding: base64", "415 unsupported_encoding"),
            ("transfer-encoding: gzip", "501 unsupported_transfer_coding"),
            ("transfer-encoding: Deflate, chunked", "501 unsupported_transfer_coding"),
            ("transfer-encoding: chunked", "400 invalid"),
            ("expect: 200-ok", "417 expectation_failed"),
        ] {
            let headers = format!("{media}{header}\r\n{CHUNKED}");
            let answer = sent(addr, line, &headers, &(chunk(body) + "0\r\n\r\n")).answer(false);
            assert_eq!(refusal(&answer), expected, "{line} with {header}");
            let names_codings = answer.header("accept-encoding") == Some("identity");
            assert_eq!(names_codings, answer.status == 415, "{answer:?}");
        }
    }
    assert_eq!(value(addr), "old");
    let uncoded = "content-encoding: Identity\r\ntransfer-encoding: Chunked\r\n";
    let body = "1;note=x\r\nn\r\n2\r\new\r\n0\r\nx-checksum: 7\r\n\r\n";
    assert_eq!(sent(addr, "PUT /v1/kv/b/k", uncoded, body).answer(false).status, 200);
    assert_eq!(value(addr), "new");
}

#[test]
fn a_body_that_is_cut_short_is_not_stored() {
    let (_cluster, addr) = node();
    for (headers, body) in [
        ("content-length: 9\r\n", "new"),
        ("content-length: 9\r\n", ""),
        (CHUNKED, "9\r\nnew"),
        (CHUNKED, "3\r\nnew\r\n"),
        (CHUNKED, "3\r\nnew\r\n0\r\n"),
        (CHUNKED, "3\r\nnew\r\nxyz\r\n"),
        (CHUNKED, "3\r\nnew\r\n0\r\ncontent-encoding: gzip\r\n\r\n"),
        (CHUNKED, "3\r\nnew\r\n0\r\nringdove-ttl: 1s\r\n\r\n"),
    ] {
        let mut http = sent(addr, "PUT /v1/kv/b/k", headers, body);
        http.half_close();
        assert_eq!(refusal(&http.answer(false)), "400 invalid", "{body:?}");
    }
    let mut http = Http::to(addr);
    http.send(b"PUT /v1/kv/b/k HTTP/1.0\r\n\r\nnew");
    http.half_close();
    assert_eq!(refusal(&http.answer(false)), "411 length_required");
    // The whole lines of a batch count. A last line that only looks whole does not.
    let body = format!("{{\"op\":\"get\",\"key\":\"k\"}}\n{}", PUT_LINE.trim_end());
    let mut http = sent(addr, "POST /v1/kv/b", &format!("{NDJSON}content-length: 999\r\n"), &body);
    http.half_close();
    let text = http.answer(false).text();
    let lines: Vec<&str> = text.lines().collect();
    assert!(matches!(lines[..], [got, end] if got.contains("old") && end.contains("broke off")));
    assert_eq!(value(addr), "old");
}

#[test]
fn a_client_that_expects_100_continue_gets_it_or_the_refusal() {
    let (_cluster, addr) = node();
    let expecting = |line: &str, media: &str, len: usize| {
        sent(addr, line, &format!("{media}expect: 100-Continue\r\ncontent-length: {len}\r\n"), "")
    };
    for (line, media, body) in [
        ("PUT /v1/kv/b/k", "", "new"),
        ("POST /v1/kv/b", NDJSON, PUT_LINE),
        ("POST /v1/plan", "content-type: application/json\r\n", REBALANCE),
    ] {
        let mut http = expecting(line, media, body.len());
        assert_eq!(http.answer(true).status, 100, "{line}");
        http.send(body.as_bytes());
        let answer = http.answer(false);
        assert!(answer.status == 200 && answer.json().get("error").is_none(), "{answer:?}");
        assert_eq!(http.ask("GET /v1/access", &[], b"").status, 200);
    }
    for (line, len, status) in
        [("PUT /v1/kv/b/k", 9 << 20, 413), ("PUT /v1/kv/b/k?x", 3, 400), ("POST /v1/kv/b", 3, 415)]
    {
        let answer = expecting(line, "", len).answer(false);
        assert_eq!((answer.status, answer.header("connection")), (status, Some("close")));
    }
    assert_eq!(expecting("POST /v1/kv/b", NDJSON, 0).answer(false).status, 200);
}

#[test]
fn a_refusal_says_whether_the_connection_stays_open() {
    let (_cluster, addr) = node();
    let mut http = Http::to(addr);
    let short = http.ask("PUT /v1/kv/b/k?x", &[], b"new");
    assert_eq!((short.status, short.header("connection")), (400, None));
    assert_eq!(http.ask("GET /v1/kv/b/k", &[], b"").text(), "old");
    let long = sent(addr, "PUT /v1/kv/b/k?x", "content-length: 1000000\r\n", "new").answer(false);
    assert_eq!((long.status, long.header("connection")), (400, Some("close")));
}

#[test]
fn a_half_closed_connection_gets_all_its_answers() {
    let (_cluster, addr) = node();
    let mut http = sent(addr, "PUT /v1/kv/b/other", "content-length: 1\r\n", "x");
    let head = "POST /v1/kv/b HTTP/1.1\r\nhost: localhost\r\n";
    let lines = PUT_LINE.repeat(20);
    http.send(format!("{head}{NDJSON}content-length: {}\r\n\r\n{lines}", lines.len()).as_bytes());
    http.send(b"GET /v1/kv/b/k HTTP/1.1\r\nhost: localhost\r\n\r\n");
    http.half_close();
    assert_eq!(http.answer(false).status, 200);
    assert_eq!(http.answer(false).text().matches(r#""outcome":"ok""#).count(), 20);
    assert_eq!(http.answer(false).text(), "new");
    assert!(http.is_closed());
}

#[test]
fn a_form_with_the_weight_0_is_never_sent() {
    let (_cluster, addr) = node();
    let get = |path: &str, header| ask(addr, &format!("GET {path}"), &[header], b"");
    let bytes = get("/v1/kv/b/k", ("accept", "application/json;q=0, */*"));
    assert_eq!((bytes.text().as_str(), bytes.header("vary")), ("old", Some("accept")));
    let json = get("/v1/kv/b/k", ("accept", "application/octet-stream;q=0, */*"));
    assert_eq!(json.json()["values"][0]["value"], "old");
    for (path, header) in [
        ("/v1/kv/b/k", ("accept", "text/html, */*;q=0")),
        ("/v1/kv/b/k", ("accept", "application/*;q=0, */*")),
        ("/v1/kv/b/k", ("accept-encoding", "gzip, identity;q=0")),
        ("/v1/kv/b/k", ("accept-encoding", "gzip, *;q=0")),
        ("/v1/status", ("accept", "application/json;q=0")),
    ] {
        assert_eq!(refusal(&get(path, header)), "406 not_acceptable", "{header:?}");
    }
    assert_eq!(get("/v1/kv/b/k", ("accept-encoding", "identity, *;q=0")).text(), "old");
    assert_eq!(get("/v1/kv/b/k", ("accept", "text/html")).text(), "old");
    assert_eq!(get("/metrics", ("accept", "text/plain;version=0.0.4;q=0.3, */*;q=0")).status, 200);
}

#[test]
fn preconditions_are_evaluated_or_refused() {
    let (_cluster, addr) = node();
    let mut http = Http::to(addr);
    for (path, header, status) in [
        ("b/k", ("if-match", "*"), 200),
        ("b/k", ("if-match", "\"a,*,b\""), 412),
        ("b/k", ("if-none-match", "*"), 304),
        ("b/k", ("if-none-match", "\"1\""), 200),
        ("b/k", ("if-modified-since", "Fri, 01 Jan 2100 00:00:00 GMT"), 200),
        ("b/k", ("range", "bytes=1-"), 200),
        ("b/none", ("if-none-match", "*"), 404),
        ("b/none", ("if-match", "\"1\""), 404),
    ] {
        let got = http.ask(&format!("GET /v1/kv/{path}"), &[header], b"");
        let head = http.ask(&format!("HEAD /v1/kv/{path}"), &[header], b"");
        assert_eq!((got.status, head.status), (status, status), "{header:?}");
        assert_eq!(got.header("content-length"), head.header("content-length"), "{header:?}");
        assert!(status != 200 || got.text() == "old");
    }
    let headers = [("content-type", JSON.1), ("if-match", "\"1\"")];
    let applied = http.ask("POST /v1/apply", &headers, REBALANCE.as_bytes());
    assert_eq!(refusal(&applied), "400 condition_not_supported");
}

#[test]
fn methods_that_a_path_lacks_differ_from_unknown_ones() {
    let (_cluster, addr) = node();
    let mut http = Http::to(addr);
    let post = http.ask("POST /v1/kv/b/k", &[], b"new");
    assert_eq!((post.status, post.header("allow")), (405, Some("GET, HEAD, PUT, PATCH, DELETE")));
    for line in ["PROPFIND /v1/kv/b/k", "put /v1/kv/b/k"] {
        assert_eq!(refusal(&ask(addr, line, &[], b"")), "501 unknown_method");
    }
    assert_eq!(http.ask("PUT /v1/kv/b/empty", &[], b"").status, 200);
    assert_eq!(http.ask("HEAD /v1/kv/b/empty", &[], b"").header("content-length"), Some("0"));
}
