//! The files of the browser console, which are compiled into the binary.
//!
//! The console is a static page that uses the same HTTP API as any other client, so its files are
//! public. They are ES modules that need no build step; `tests/console` checks their types.
//!
//! Invariant: the page runs only its own scripts, talks only to its own origin, and cannot be
//! framed or parse text as markup.

use bytes::Bytes;
use hyper::header::{
    ACCEPT, CONTENT_SECURITY_POLICY, HeaderValue, LOCATION, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{HeaderMap, StatusCode};

use super::negotiation::Preferences;
use super::problem::Problem;
use super::{FullResponse, respond};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const PAGE: &str = include_str!("page/index.html");

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("page/", $name)))),*] };
}

/// The files below `/console/`, by name.
const FILES: &[(&str, &str)] = files! {
    "api.js" "bytes.js" "changes.js" "cluster.js" "conflicts.js" "console.css" "dom.js" "graph.js"
    "icon.svg" "json.js" "key.js" "keys.js" "live.js" "main.js" "plots.js" "ring.js" "siblings.js"
    "timeline.js" "top.js" "typed.js"
};

/// The further files of `demo --web`, which no node serves.
#[cfg(feature = "cli")]
const DEMO_FILES: &[(&str, &str)] = files! { "demo.js" "story.js" };

/// A resource of the console.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    /// The page itself.
    Page,
    /// The page with the script of the demo.
    #[cfg(feature = "cli")]
    DemoPage,
    /// `/console/`, under which the page's relative addresses would be wrong.
    Folder,
    /// The name and the text of a file that the page loads.
    File(&'static str, &'static str),
}

impl Resource {
    /// The resource at a path, if it is one of the console.
    pub(crate) fn of(path: &str) -> Option<Self> {
        match path.strip_prefix("/console")? {
            "" => Some(Resource::Page),
            "/" => Some(Resource::Folder),
            _ => file(FILES, path),
        }
    }

    /// Like [`Resource::of`], for the console with the controls of the demo.
    #[cfg(feature = "cli")]
    pub(crate) fn of_demo(path: &str) -> Option<Self> {
        match Resource::of(path) {
            Some(Resource::Page) => Some(Resource::DemoPage),
            other => other.or_else(|| file(DEMO_FILES, path)),
        }
    }

    /// The response to a GET.
    pub(crate) fn response(self) -> FullResponse {
        const HTML: &str = "text/html; charset=utf-8";
        let (content, text): (_, Bytes) = match self {
            Resource::Folder => return redirect("../console"),
            Resource::Page => (HTML, PAGE.into()),
            #[cfg(feature = "cli")]
            Resource::DemoPage => (HTML, PAGE.replace("/main.js", "/demo.js").into()),
            Resource::File(name, text) => (content_type(name), text.into()),
        };
        let mut response = respond(StatusCode::OK, content, text);
        let headers = response.headers_mut();
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
        response
    }
}

fn file(files: &[(&'static str, &'static str)], path: &str) -> Option<Resource> {
    let wanted = path.strip_prefix("/console/")?;
    files.iter().find(|(name, _)| *name == wanted).map(|(name, text)| Resource::File(name, text))
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    }
}

/// The response that leads a browser from `/` to the console; `None` for other clients.
pub(crate) fn lead_browser(headers: &HeaderMap) -> Option<FullResponse> {
    // Some libraries accept HTML by default, such as Java's, but only browsers name XHTML too.
    let accepted = Preferences::of(headers, &ACCEPT);
    let is_named = |media| accepted.named(media).is_some_and(|weight| weight > 0.0);
    (is_named("text/html") && is_named("application/xhtml+xml")).then(|| redirect("console"))
}

/// The location is relative, so that it also works behind a proxy that adds a prefix to paths.
pub(crate) fn redirect(location: &'static str) -> FullResponse {
    let mut response = respond(StatusCode::FOUND, "text/plain; charset=utf-8", "");
    response.headers_mut().insert(LOCATION, HeaderValue::from_static(location));
    response
}

/// The error of a node whose console is turned off.
pub(crate) fn turned_off() -> Problem {
    let message = "the console is turned off on this node";
    let hint = "use another node, or start this one without the setting no-console";
    Problem::new(StatusCode::NOT_FOUND, "console_off", message, hint)
}

#[cfg(all(test, feature = "cli"))]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_served_and_all_stay_under_150_kb() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/http/console/page");
        let mut bytes = 0;
        for file in std::fs::read_dir(folder).unwrap() {
            let name = file.unwrap().file_name().into_string().unwrap();
            let path = if name == "index.html" {
                "/console".to_owned()
            } else {
                format!("/console/{name}")
            };
            bytes += Resource::of_demo(&path).expect(&name).response().body().len();
        }
        assert!(bytes < 150_000, "{bytes} bytes");
        for unknown in
            ["/consolemain.js", "/console/demo.js", "/console/../mod.rs", "/console//main.js"]
        {
            assert_eq!(Resource::of(unknown), None, "{unknown}");
        }
    }
}
