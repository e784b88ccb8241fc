//! Many keys in one request.

use ringdove_protocol::wire::Level;
use serde_json::{Value, json};

use super::Http;
use crate::{Cluster, get, values};

#[test]
fn a_batch_is_answered_line_by_line() {
    let cluster = Cluster::start(&[2]);
    let mut http = Http::to(cluster.addrs[0]);
    let ndjson = ("content-type", "application/x-ndjson");
    let mut lines = String::new();
    for number in 0..300 {
        lines += &format!("{{\"op\":\"put\",\"key\":\"k{number}\",\"value\":\"{number}\"}}\n");
    }
    // Lines with the same key take effect in order, and an invalid line does not stop the others.
    lines += "{\"op\":\"put\",\"key\":\"one\",\"value\":\"first\"}\n{\"op\":\"put\",\"key\":\"one\",\"value\":\"last\"}\n";
    lines += "{\"op\":\"fly\",\"key\":\"one\"}\n\n{\"op\":\"get\",\"key\":\"one\"}\n{\"op\":\"get\",\"key\":\"none\"}";
    let answer = http.ask("POST /v1/kv/default", &[ndjson], lines.as_bytes());
    assert_eq!((answer.status, answer.header("content-type")), (200, Some(ndjson.1)));
    let text = answer.text();
    let answers: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(answers.len(), 305);
    assert!(answers[..302].iter().all(|answer| answer["outcome"] == "ok"), "{text}");
    assert_eq!(answers[302]["error"]["code"], "invalid");
    assert_eq!(answers[303]["values"][0]["value"], "last");
    assert_eq!(answers[304]["values"], json!([]));
    let client = cluster.client(0);
    for number in [0, 150, 299] {
        let got = get(&client, &format!("k{number}"), Level::Quorum).unwrap();
        assert_eq!(values(&got), [number.to_string()]);
    }
}

#[test]
fn an_answer_of_a_batch_comes_before_the_next_line_is_sent() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let head = "POST /v1/kv/default HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/jsonl\r\n\
                transfer-encoding: chunked\r\n\r\n";
    http.send(head.as_bytes());
    let chunk = |line: &str| format!("{:x}\r\n{line}\r\n", line.len()).into_bytes();
    http.send(&chunk("{\"op\":\"put\",\"key\":\"k\",\"value\":\"v\"}\n"));
    while !http.line().is_empty() {}
    for _ in 0..3 {
        let len = usize::from_str_radix(&http.line(), 16).unwrap();
        let line: Value = serde_json::from_slice(&http.bytes(len + 2)[..len]).unwrap();
        assert!(line.get("error").is_none(), "{line}");
        http.send(&chunk("{\"op\":\"get\",\"key\":\"k\"}\n"));
    }
}

#[test]
fn no_header_of_a_batch_is_silently_ignored() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let ndjson = ("content-type", "application/x-ndjson");
    let lines = br#"{"op":"put","key":"shared","value":"v"}
        {"op":"put","key":"own","value":"v","ttl":"100years"}
        {"op":"delete","key":"gone"}"#;
    for refused in [
        ("ringdove-context", "AQL_"),
        ("ringdove-floor", "AQL_"),
        ("idempotency-key", "7"),
        ("ringdove-ttl", "soon"),
    ] {
        assert_eq!(http.ask("POST /v1/kv/b", &[ndjson, refused], lines).status, 400, "{refused:?}");
    }
    let answer = http.ask("POST /v1/kv/b", &[ndjson, ("ringdove-ttl", "1h")], lines).text();
    assert_eq!(answer.matches(r#""outcome":"ok""#).count(), 3, "{answer}");
    let mut expiry = |key: &str| {
        let read = http.ask(&format!("GET /v1/kv/b/{key}"), &[], b"");
        read.header("ringdove-expires-at").expect("it expires").to_owned()
    };
    assert!(expiry("shared")[..2] < expiry("own")[..2], "a line's own TTL wins");
}

#[test]
fn a_batch_in_another_encoding_is_read_or_refused_by_its_cause() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let mut batch = |body: &[u8]| {
        http.ask("POST /v1/kv/b", &[("content-type", "application/x-ndjson")], body).json()
    };
    let text = "\u{feff}{\"op\":\"put\",\"key\":\"k\",\"value\":\"v\"}\r\n\r\n";
    assert_eq!(batch(text.as_bytes())["outcome"], "ok");
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(batch(&wide)["outcome"], "ok");
    let refused = [
        (&b"\x1f\x8b\x08\0\x03"[..], "compressed"),
        (b"{\0}\0", "UTF-16"),
        (b"\xff\xfe{\0}", "half a character"),
        (b"{\"op\":\"get\",\"key\":\"Jos\xe9\"}", "Latin-1"),
    ];
    for (body, cause) in refused {
        let error = batch(body);
        assert!(error["error"]["message"].as_str().unwrap().contains(cause), "{error}");
    }
    let returns =
        b"{\"op\":\"put\",\"key\":\"m\",\"value\":\"mac\"}\r{\"op\":\"get\",\"key\":\"m\"}\r";
    let answer =
        http.ask("POST /v1/kv/b", &[("content-type", "application/x-ndjson")], returns).text();
    assert!(
        answer.lines().nth(1).is_some_and(|line| line.contains(r#""value":"mac""#)),
        "{answer}"
    );
}

#[test]
fn many_batches_together_stay_within_the_requests_of_a_shard() {
    let cluster = Cluster::start_with_few_requests(&[1]);
    let mut clients = Vec::from_iter((0..120).map(|_| Http::to(cluster.addrs[0])));
    // With long rounds, the lines of all batches are in flight together.
    cluster.links.set_delay(cluster.addrs[0], Some(std::time::Duration::from_millis(50)));
    for (client, http) in clients.iter_mut().enumerate() {
        let line = |key| format!("{{\"op\":\"put\",\"key\":\"{client}-{key}\",\"value\":\"v\"}}\n");
        let lines: String = (0..128).map(line).collect();
        let ndjson = ("content-type", "application/x-ndjson");
        http.begin("POST /v1/kv/default", &[ndjson], lines.as_bytes());
    }
    for http in &mut clients {
        let text = http.answer(false).text();
        assert_eq!(text.matches("\"outcome\":\"ok\"").count(), 128, "{text}");
    }
}
