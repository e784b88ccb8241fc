//! The lines of a starting node that say how to reach its console, and its Redis and HTTP fronts.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::cli::settings::Settings;
use crate::server::Node;

/// A line for each front that is on, beside the native one.
pub(super) fn describe(settings: &Settings, node: &Node) -> Vec<String> {
    // A node with a secret refuses connections without TLS, unless the secret's file says `plain`.
    let has_secret = settings.secret_file.is_some() && !node.accepts_plain();
    let addr = match node.addr() {
        // Browsers refuse the address that stands for all interfaces.
        SocketAddr::V4(it) if it.ip().is_unspecified() => (Ipv4Addr::LOCALHOST, it.port()).into(),
        SocketAddr::V6(it) if it.ip().is_unspecified() => (Ipv6Addr::LOCALHOST, it.port()).into(),
        addr => addr,
    };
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
    if has_secret && settings.tls_cert.is_none() && (has_http || settings.fronts.redis) {
        lines.push("certificate for these clients: `ringdove secret certificate`".to_owned());
    }
    lines
}
