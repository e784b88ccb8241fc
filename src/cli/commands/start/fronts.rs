//! The lines of a starting node that say how to reach its console, and its Redis and HTTP fronts.

use std::net::SocketAddr;

use crate::cli::settings::Settings;

/// A line for each front that is on, beside the native one.
pub(super) fn describe(settings: &Settings, addr: SocketAddr) -> Vec<String> {
    // A node with a secret refuses connections without TLS.
    let has_secret = settings.secret_file.is_some();
    let scheme = if has_secret { "https" } else { "http" };
    let tls = if has_secret { " --tls --cacert FILE" } else { "" };
    let token = if has_secret { " (needs a token)" } else { "" };
    let has_http = cfg!(feature = "http") && settings.fronts.http;
    let mut lines = Vec::new();
    if has_http && !settings.no_console {
        lines.push(format!("console: {scheme}://{addr}/console{token}"));
    }
    if settings.fronts.redis {
        lines.push(format!("Redis: redis-cli -h {} -p {}{tls}{token}", addr.ip(), addr.port()));
    }
    if has_http {
        lines.push(format!("HTTP: {scheme}://{addr}/v1/kv/BUCKET/KEY{token}"));
    }
    lines
}
