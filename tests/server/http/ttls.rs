//! TTLs of values that are read and written again over HTTP.

use super::{Answer, Http, JSON};
use crate::Cluster;

const EXPIRES_AT: &str = "ringdove-expires-at";

/// The day on which the value of an answer expires.
fn last_day(answer: &Answer) -> Option<&str> {
    answer.header(EXPIRES_AT)?.split('T').next()
}

#[test]
fn a_resolved_conflict_keeps_its_expiry_or_the_answers_say_that_it_does_not() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    http.ask("PUT /v1/kv/b/k?blind", &[(EXPIRES_AT, "2999-01-31T12:00:00Z")], b"tea");
    let hour = http.ask("PUT /v1/kv/b/k?blind", &[("ringdove-ttl", "1h")], b"milk");
    assert_eq!(hour.header("ringdove-ttl"), Some("3600000ms"));
    let conflict = http.ask("GET /v1/kv/b/k", &[], b"");
    assert_eq!((conflict.status, last_day(&conflict)), (409, Some("2999-01-31")));
    assert!(conflict.text().contains("this ringdove-expires-at"), "{}", conflict.text());
    assert_eq!(last_day(&http.ask("GET /v1/kv/b/k", &[JSON], b"")), Some("2999-01-31"));
    let echoed =
        ["ringdove-context", EXPIRES_AT].map(|name| (name, conflict.header(name).unwrap()));
    assert_eq!(http.ask("PUT /v1/kv/b/k", &echoed, b"tea, milk").status, 200);
    let merged = http.ask("GET /v1/kv/b/k", &[], b"");
    assert_eq!((merged.text().as_str(), last_day(&merged)), ("tea, milk", Some("2999-01-31")));

    let lasting = http.ask("PUT /v1/kv/b/k?blind", &[], b"honey");
    assert_eq!(lasting.header("ringdove-ttl"), Some("none"));
    let mixed = http.ask("GET /v1/kv/b/k", &[], b"");
    assert_eq!((mixed.status, last_day(&mixed)), (409, None));
    assert!(mixed.text().contains("some of them expire"), "{}", mixed.text());
}

#[test]
fn a_far_expiry_can_be_sent_back_and_an_impossible_one_changes_nothing() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    http.ask("PUT /v1/kv/b/far", &[("ringdove-ttl", "580000000years")], b"v");
    let far = http.ask("GET /v1/kv/b/far", &[], b"");
    http.ask("PUT /v1/kv/b/k", &[(EXPIRES_AT, far.header(EXPIRES_AT).unwrap())], b"v");
    let copy = http.ask("GET /v1/kv/b/k", &[], b"");
    let year = |answer: &Answer| last_day(answer).unwrap().split('-').next().map(str::to_owned);
    assert!(year(&far).unwrap().starts_with("+580") && year(&far) == year(&copy), "{copy:?}");
    let (hour, future) = (("ringdove-ttl", "1h"), (EXPIRES_AT, "2999-01-31T12:00:00Z"));
    for (method, headers, code) in [
        ("PUT", &[("ringdove-ttl", "600000000years")][..], "invalid"),
        ("PUT", &[("ringdove-ttl", "18446744073709551615s 1000ms")], "invalid"),
        ("PUT", &[(EXPIRES_AT, "+4000000000-01-01T00:00:00Z")], "invalid"),
        ("PUT", &[(EXPIRES_AT, "2001-01-01T00:00:00Z")], "expired"),
        ("PUT", &[hour, future], "invalid"),
        ("DELETE", &[hour], "invalid"),
        ("DELETE", &[future], "invalid"),
    ] {
        let refused = http.ask(&format!("{method} /v1/kv/b/k"), headers, b"");
        assert_eq!((refused.status, refused.code().as_str()), (400, code), "{headers:?}");
    }
    assert_eq!(http.ask("GET /v1/kv/b/k", &[], b"").text(), "v");
}

#[test]
fn a_ttl_is_changed_without_writing_the_value() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut http = Http::to(cluster.addrs[0]);
    let (hour, future) = (("ringdove-ttl", "1h"), (EXPIRES_AT, "2999-01-31T12:00:00.000Z"));
    let missing = http.ask("PUT /v1/ttl/b/a/k", &[hour], b"");
    assert_eq!((missing.status, missing.code().as_str()), (404, "not_found"));
    let first = http.ask("PUT /v1/kv/b/a/k", &[], b"tea");
    let renewed = http.ask("PUT /v1/ttl/b/a/k?if=no-ttl&w=all&r=one&strict", &[future], b"");
    let expected = r#"{"outcome":"ok","acks":{"owners":3,"fallbacks":0},"needed":3}"#;
    assert_eq!((renewed.status, renewed.text().trim_end()), (200, expected));

    for (line, headers, body, status, code) in [
        ("PUT ?if=later", &[hour][..], "", 412, "condition_not_met"),
        ("DELETE ?if=no-ttl", &[], "", 412, "condition_not_met"),
        ("PUT ", &[(EXPIRES_AT, "2001-01-01T00:00:00Z")], "", 400, "expired"),
        ("PUT ", &[], "", 400, "invalid"),
        ("PUT ", &[hour], "1h", 400, "invalid"),
        ("PUT ", &[hour, future], "", 400, "invalid"),
        ("PUT ", &[("ringdove-ttl", "0s")], "", 400, "invalid"),
        ("PUT ?if=later,earlier", &[hour], "", 400, "invalid"),
        ("PUT ?blind", &[hour], "", 400, "invalid"),
        ("PUT ", &[hour, ("ringdove-context", "AQL_")], "", 400, "bad_context"),
        ("PUT ", &[hour, ("if-match", "*")], "", 400, "condition_not_supported"),
        ("DELETE ", &[hour], "", 400, "invalid"),
        ("GET ", &[], "", 405, "method_not_allowed"),
    ] {
        let refused = http.ask(&line.replace(' ', " /v1/ttl/b/a/k"), headers, body.as_bytes());
        assert_eq!((refused.status, refused.code().as_str()), (status, code), "{line} {headers:?}");
    }
    let read = http.ask("GET /v1/kv/b/a/k", &[], b"");
    assert_eq!(read.header(EXPIRES_AT), Some(future.1));
    assert_eq!(read.header("ringdove-dot"), first.header("ringdove-dot"));

    assert_eq!(http.ask("PUT /v1/ttl/b/a/k?if=has-ttl,earlier", &[hour], b"").status, 200);
    let shorter = http.ask("GET /v1/kv/b/a/k", &[], b"");
    assert!(last_day(&shorter).is_some_and(|day| day < "2999"), "{shorter:?}");
    assert_eq!(http.ask("DELETE /v1/ttl/b/a/k", &[], b"").status, 200);
    let lasting = http.ask("GET /v1/kv/b/a/k", &[], b"");
    assert_eq!((lasting.text().as_str(), last_day(&lasting)), ("tea", None));
    http.ask("PUT /v1/kv/b/a/k", &[], b"milk");
    let old = ("ringdove-context", lasting.header("ringdove-context").unwrap());
    assert_eq!(http.ask("PUT /v1/ttl/b/a/k", &[hour, old], b"").status, 404);
}
