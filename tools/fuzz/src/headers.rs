//! The value of an HTTP header, read as each of the headers that have a syntax.

use ringdove::fuzzing::{lease_renewal, precondition, read_headers, ttl};
use ringdove_protocol::wire::{Condition, Version};

const JSON: &str = "application/json";
const TAG: &str = "\"00000000000000aa\"";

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
    check_preconditions(value);
    for renewal in [lease_renewal(value, b"10s"), lease_renewal(b"7", value)].into_iter().flatten()
    {
        assert_eq!(renewal.check(), Ok(()), "{renewal:?}");
    }
}

/// The condition that a node tests for a write must agree with what the front tests for a read.
fn check_preconditions(value: &[u8]) {
    let values = [None, Some(value), Some(b"*".as_slice()), Some(TAG.as_bytes())];
    let tagged = TAG.trim_matches('"').parse().expect("a version");
    for pair in values.iter().flat_map(|first| values.map(|second| [*first, second])) {
        for version in [Version::ABSENT, tagged] {
            let Some((condition, is_met)) = precondition(pair, version) else { continue };
            let holds = match &condition {
                None => {
                    assert_eq!(pair, [None, None], "a condition was ignored");
                    true
                }
                Some(Condition::Absent) => version == Version::ABSENT,
                Some(Condition::Present) => version != Version::ABSENT,
                Some(Condition::Version(any)) => any.contains(&version),
                Some(Condition::OtherVersion(all)) => !all.contains(&version),
                Some(other) => panic!("no header means {other:?}"),
            };
            assert_eq!(holds, is_met, "{condition:?} at {version}");
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let values = [
        r#"text/plain;a="b,\"c", application/*;q=0.5, */*; q=0"#,
        "identity, chunked",
        r#"W/"00000000000000aa", "a,b",, "0000000000000000""#,
        "18446744073709551615",
        "1h 30.5m",
        "18446744073709551615s 1000ms",
    ];
    values.map(|value| value.as_bytes().to_vec()).into()
}
