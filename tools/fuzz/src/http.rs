//! The targets of HTTP requests: path and query string.

use ringdove::fuzzing::{key_of_path, parameters, percent_encoded};

use crate::memory;

pub(crate) fn check(input: &[u8]) {
    // hyper passes on only valid UTF-8.
    let Ok(target) = std::str::from_utf8(input) else { return };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    if let Some(key) = memory::fixed(path.len(), || key_of_path(path)) {
        let (bucket, rest) = key[1..].split_at(usize::from(key[0]));
        // The first slash ends the bucket, whatever the key begins with.
        let again = format!("/v1/kv/{}/{}", percent_encoded(bucket), percent_encoded(rest));
        assert_eq!(key_of_path(&again), Some(key));
    }
    let Some(all) = memory::fixed(query.len(), || parameters(query)) else { return };
    let encoded = |text: &str| {
        let escaped = percent_encoded(text.as_bytes()).replace('&', "%26").replace('=', "%3D");
        escaped.replace('+', "%2B")
    };
    let pairs = all.iter().map(|(name, value)| format!("{}={}", encoded(name), encoded(value)));
    assert_eq!(parameters(&pairs.collect::<Vec<_>>().join("&")), Some(all));
}
