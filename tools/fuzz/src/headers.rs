//! The value of an HTTP header, read as each of the headers that have a syntax.

use ringdove::fuzzing::{read_headers, ttl};

const JSON: &str = "application/json";

pub(crate) fn check(value: &[u8]) {
    let (_, weight) = read_headers(&[("accept", value)], JSON);
    assert!(weight.is_none_or(|weight| (0.0..=1.0).contains(&weight)), "{weight:?}");
    for (name, refused) in [
        ("content-encoding", "gzip"),
        ("transfer-encoding", "gzip"),
        ("content-type", "multipart/byteranges"),
        ("expect", "more"),
    ] {
        let (is_taken, _) = read_headers(&[(name, value), (name, refused.as_bytes())], JSON);
        assert!(!is_taken, "one line of {name} hides another");
    }
    if let Some(ttl) = std::str::from_utf8(value).ok().and_then(ttl) {
        assert!(u64::try_from(ttl.as_millis()).is_ok_and(|ms| ms > 0), "{ttl:?}");
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let values = [
        r#"text/plain;a="b,\"c", application/*;q=0.5, */*; q=0"#,
        "identity, chunked",
        "1h 30.5m",
        "18446744073709551615s 1000ms",
    ];
    values.map(|value| value.as_bytes().to_vec()).into()
}
