//! Protection against cross-site requests (CSRF) and DNS rebinding, so that web pages cannot use a
//! node on their visitor's machine or network.
//!
//! A browser lets any page send requests to `http://127.0.0.1:7400`. It hides the responses from
//! the page, but a write would have happened. Such a request names the page's site in `Origin`, so
//! a foreign one is refused. A page that embeds a value as an image or a script sends no `Origin`,
//! but its browser reports the foreign site in `Sec-Fetch-Site`.
//!
//! *DNS rebinding* gets around that check. `evil.example` first resolves to the attacker's server,
//! which sends the page, and a moment later to the node. To the browser both are the same site, so
//! the page may even read the responses. But the browser still sends `Host: evil.example`. So a
//! node accepts only names that an attacker cannot point at it: IP addresses, `localhost`, and the
//! names in its own configuration.
//!
//! A reverse proxy such as nginx rewrites `Host`, so that the node's own pages seem foreign. They
//! pass if their origin has such a name, and the request shows that it went to that origin.
//!
//! Invariant: a page of another site gets nothing but the console's public files. Not here: access
//! control.

use std::net::IpAddr;

use hyper::header::{HOST, HeaderName, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, StatusCode, Uri, Version};

use super::headers::one;
use super::problem::Problem;

/// How the page that causes a browser's request is related to this node.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// What a browser does with the response.
const FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
/// A page can send this header to another origin only after a CORS preflight, which is refused.
const REQUESTED_WITH: HeaderName = HeaderName::from_static("x-requested-with");

/// Refuses a request that names this node by a foreign name, or that comes from a page of another
/// site.
pub(crate) fn check(
    (uri, version, headers): (&Uri, Version, &HeaderMap),
    names: &[String],
) -> Result<(), Problem> {
    let host = match one(headers, &HOST)? {
        Some(host) => {
            let host = host.to_str().ok().and_then(|text| text.parse::<Authority>().ok());
            let host = host.filter(has_valid_port);
            Some(host.ok_or_else(|| {
                Problem::invalid(
                    "the header host is invalid",
                    "send the host and port of this node",
                )
            })?)
        }
        None if version == Version::HTTP_11 => {
            let message = "the request has no header host, which HTTP/1.1 demands";
            return Err(Problem::invalid(message, "send the host and port of this node"));
        }
        None => None,
    };
    // A request in proxy form also has a host in its request line, and HTTP gives that one
    // precedence.
    let host = uri.authority().or(host.as_ref());
    if let Some(host) = host
        && !is_own(host, names)
    {
        return Err(Problem::new(
            StatusCode::MISDIRECTED_REQUEST,
            "foreign_host",
            format!("this node does not know itself as {:?}; nothing was done", host.host()),
            "use its IP address, or add the name to its setting `hosts`",
        ));
    }
    // With its scripts, the console can at least show why its requests are refused.
    if uri.path().starts_with("/console/") {
        return Ok(());
    }
    let Some(origin) = one(headers, &ORIGIN)? else {
        return if is_embedded_elsewhere(headers) { Err(foreign_origin()) } else { Ok(()) };
    };
    let site = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    match site.and_then(|(_, site)| site.parse::<Authority>().ok()) {
        Some(site) if Some(&site) == host => Ok(()),
        Some(site) if is_same_origin(headers) && is_own(&site, names) => Ok(()),
        Some(site) if is_same_origin(headers) => Err(Problem::new(
            StatusCode::FORBIDDEN,
            "foreign_origin",
            format!("this node does not know itself as {:?}; nothing was done", site.host()),
            "use the proxy's IP address, or add the name to the node's setting `hosts`",
        )),
        Some(_) | None => Err(foreign_origin()),
    }
}

fn foreign_origin() -> Problem {
    Problem::new(
        StatusCode::FORBIDDEN,
        "foreign_origin",
        "web pages of other sites may not use this node; nothing was done",
        "send the request from a program, or without the header origin",
    )
}

/// Whether a page has sent the request to its own origin. Browsers say so only for `https` and for
/// loopback addresses.
fn is_same_origin(headers: &HeaderMap) -> bool {
    headers
        .get(FETCH_SITE)
        .map_or(headers.contains_key(REQUESTED_WITH), |site| site == "same-origin")
}

/// Whether a browser loads the response into a page of another origin. A link from such a page is
/// harmless, because the response replaces that page.
fn is_embedded_elsewhere(headers: &HeaderMap) -> bool {
    // Another port of the same host counts as `same-site`, and may belong to another user.
    headers.get(FETCH_SITE).is_some_and(|site| site != "same-origin" && site != "none")
        && headers.get(FETCH_DEST).is_none_or(|dest| dest != "document")
}

/// Whether the port consists of digits, as HTTP demands. `Authority` accepts any text after the
/// colon.
fn has_valid_port(host: &Authority) -> bool {
    let port = host.as_str().rsplit_once(':').map_or("", |(_, port)| port);
    port.ends_with(']') || port.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether `host` is a name that this node accepts. DNS is not consulted.
fn is_own(host: &Authority, names: &[String]) -> bool {
    let name = host.host().trim_end_matches('.');
    let address = name.trim_start_matches('[').trim_end_matches(']');
    !host.as_str().contains('@')
        && (address.parse::<IpAddr>().is_ok()
            || name.eq_ignore_ascii_case("localhost")
            || names.iter().any(|own| own.trim_end_matches('.').eq_ignore_ascii_case(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status of a refused request; `None` if it passes.
    fn refused(uri: &str, headers: &[(&'static str, &str)]) -> Option<u16> {
        let uri: Uri = uri.parse().unwrap();
        let mut all = HeaderMap::new();
        for (name, value) in headers {
            all.append(*name, value.parse().unwrap());
        }
        let names = ["db.example".to_owned()];
        check((&uri, Version::HTTP_11, &all), &names).err().map(|problem| problem.status.as_u16())
    }

    #[test]
    fn a_node_answers_to_addresses_and_its_own_names() {
        for own in [
            "127.0.0.1:7400",
            "10.0.0.1",
            "[::1]:7400",
            "localhost:7400",
            "LOCALHOST.",
            "db.example:7400",
            "DB.example",
        ] {
            assert_eq!(refused("/", &[("host", own)]), None, "{own}");
        }
        for foreign in
            ["evil.example:7400", "127.0.0.1.evil.example", "localhost.evil", "x@127.0.0.1"]
        {
            assert_eq!(refused("/", &[("host", foreign)]), Some(421), "{foreign}");
        }
        let own = ("host", "127.0.0.1");
        assert_eq!(refused("http://evil.example/", &[own]), Some(421));
        assert_eq!(refused("http://127.0.0.1/", &[("host", "proxy.example")]), None);
        assert_eq!(refused("/", &[("host", "[::1]")]), None);
        for invalid in ["", "localhost:http", "[::1]:x", "local host", "localhost/path"] {
            assert_eq!(refused("/", &[("host", invalid)]), Some(400), "{invalid}");
        }
        assert_eq!(refused("/", &[]), Some(400));
        assert_eq!(refused("/", &[own, ("host", "127.0.0.2")]), Some(400));
    }

    #[test]
    fn another_site_may_link_to_a_node_but_not_embed_its_responses() {
        let fetch = |site, dest| {
            let headers =
                [("host", "localhost"), ("sec-fetch-site", site), ("sec-fetch-dest", dest)];
            refused("/v1/kv/b/k", &headers)
        };
        for site in ["cross-site", "same-site"] {
            for dest in ["image", "script", "style", "iframe", "empty"] {
                assert_eq!(fetch(site, dest), Some(403), "{site} {dest}");
            }
            assert_eq!(fetch(site, "document"), None);
        }
        assert_eq!((fetch("same-origin", "empty"), fetch("none", "document")), (None, None));
    }

    #[test]
    fn behind_a_proxy_a_page_needs_a_known_name_and_proof_of_its_origin() {
        let proxied = |path, origin, proof| {
            refused(path, &[("host", "127.0.0.1:7400"), ("origin", origin), proof])
        };
        for proof in [("sec-fetch-site", "same-origin"), ("x-requested-with", "page")] {
            for own in ["https://db.example", "http://db.example:8080", "http://10.0.0.1"] {
                assert_eq!(proxied("/v1/apply", own, proof), None, "{own}");
            }
            for rebound in ["https://evil.example", "http://db.example.evil.example", "null"] {
                assert_eq!(proxied("/v1/apply", rebound, proof), Some(403), "{rebound}");
            }
        }
        let preflight = ("access-control-request-headers", "x-requested-with");
        for no_proof in [("sec-fetch-site", "same-site"), preflight] {
            assert_eq!(proxied("/v1/apply", "http://db.example:3000", no_proof), Some(403));
            assert_eq!(proxied("/console/main.js", "http://other.example", no_proof), None);
        }
    }

    #[test]
    fn no_page_of_another_site_gets_through() {
        let host = ("host", "localhost:7400");
        assert_eq!(refused("/", &[host, ("origin", "http://localhost:7400")]), None);
        for foreign in ["http://evil.example", "http://localhost:3000", "null", "http://localhost"]
        {
            assert_eq!(refused("/", &[host, ("origin", foreign)]), Some(403), "{foreign}");
        }
    }
}
