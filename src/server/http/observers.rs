//! Recognises the HTTP requests that a node answers although it has no room for another client.

use crate::http::route::{Route, View};

/// The longest head of an observer's request.
const HEAD_BYTES_MAX: usize = 8 << 10;

/// Whether a connection that begins with these bytes only observes the node. `None` until that is
/// known. An observer's head must be complete, so that it cannot hold its slot by sending slowly.
pub(in crate::server) fn is_observer(first: &[u8]) -> Option<bool> {
    let mut lines = first.split_inclusive(|byte| *byte == b'\n');
    let verdict = match lines.next().filter(|line| line.ends_with(b"\n")) {
        None => None,
        Some(line) if !observes(line) => Some(false),
        Some(_) => lines.any(|line| matches!(line, b"\r\n" | b"\n")).then_some(true),
    };
    verdict.or((first.len() >= HEAD_BYTES_MAX).then_some(false))
}

fn observes(request_line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(request_line);
    let mut words = line.split([' ', '?']);
    matches!(words.next(), Some("GET" | "HEAD"))
        && matches!(
            words.next().map(Route::of),
            Some(Ok(Route::Health(_)
                | Route::Metrics
                | Route::Node
                | Route::Cluster(View::Status | View::Doctor | View::Members | View::Ring)))
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_request_for_the_state_of_the_node_observes() {
        for (first, verdict) in [
            ("GET /health/ready?verbose HTTP/1.1\r\nhost: a\r\n\r\n", Some(true)),
            ("HEAD /metrics HTTP/1.0\n\n", Some(true)),
            ("GET /metrics HTTP/1.1\r\nhost: a\r\n", None),
            ("GET /metr", None),
            ("POST /metrics HTTP/1.1\r\n", Some(false)),
            ("GET /v1/kv/b/metrics HTTP/1.1\r\n", Some(false)),
            ("GET /v1/siblings HTTP/1.1\r\n", Some(false)),
            (&format!("GET /metrics HTTP/1.1\r\n{}", "a".repeat(HEAD_BYTES_MAX)), Some(false)),
        ] {
            assert_eq!(is_observer(first.as_bytes()), verdict, "{first}");
        }
    }
}
