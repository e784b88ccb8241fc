//! Content negotiation: the media types and codings that a client accepts, and the preconditions of
//! GET and HEAD.
//!
//! Invariant: a response never has a form to which the client gave the weight (`q`) 0. A form that
//! the client did not mention may be sent, as RFC 9110 allows. Not here: parsing preconditions
//! (`preconditions`), and those of writes (`conditional`).

use hyper::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderName, VARY};
use hyper::{HeaderMap, StatusCode};

use super::FullResponse;
use super::headers::{elements, split_unquoted, without_parameters};
use super::preconditions::{Preconditions, Verdict, etag, set_etag};
use super::problem::Problem;

/// The choices in a header such as `accept`, each with its weight from 0 to 1.
#[derive(Debug)]
pub(crate) struct Preferences(Vec<(String, f32)>);

impl Preferences {
    /// Reads all lines of a header. A choice whose weight is not a number from 0 to 1 has the
    /// default weight, 1.
    pub(crate) fn of(headers: &HeaderMap, name: &HeaderName) -> Self {
        let choice = |element: &String| {
            let weight = split_unquoted(element, ';').skip(1).find_map(|parameter| {
                let (name, weight) = parameter.split_once('=')?;
                (name.trim() == "q").then(|| weight.trim().parse::<f32>().ok())?
            });
            let weight = weight.filter(|weight| (0.0..=1.0).contains(weight)).unwrap_or(1.0);
            (without_parameters(element).to_owned(), weight)
        };
        Preferences(elements(headers, name).iter().map(choice).collect())
    }

    /// The weight of a choice that the client has named exactly.
    pub(super) fn named(&self, choice: &str) -> Option<f32> {
        let named = self.0.iter().filter(|(name, _)| name == choice);
        named.map(|(_, weight)| *weight).reduce(f32::max)
    }

    /// The weight of a media type, from the most specific range that covers it.
    pub(crate) fn media_type(&self, media: &str) -> Option<f32> {
        let (kind, _) = media.split_once('/')?;
        [media, &format!("{kind}/*"), "*/*"].iter().find_map(|range| self.named(range))
    }
}

/// Applies the request's `accept`, `accept-encoding` and preconditions to the response of a GET or
/// HEAD. An error response is returned unchanged.
pub(crate) fn select(
    request: &HeaderMap,
    mut response: FullResponse,
) -> Result<FullResponse, Problem> {
    if !response.status().is_success() {
        return Ok(response);
    }
    check_acceptable(request, response.headers())?;
    // No response has a modification date, so HTTP has conditions on dates ignored.
    let version = etag(response.headers());
    match Preconditions::of(request)?.verdict(version) {
        Verdict::Met => {}
        Verdict::NotModified => {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            response.body_mut().clear();
            response.headers_mut().remove(CONTENT_TYPE);
            response.headers_mut().remove(CONTENT_LENGTH);
        }
        Verdict::Failed => {
            let (message, hint) = match version {
                Some(_) => {
                    ("the key has another etag than if-match names", "read it without if-match")
                }
                None => (
                    "if-match names entity tags, and this response has none",
                    "leave it out; a counter has one at /v1/kv/BUCKET/KEY?r=serial",
                ),
            };
            let status = StatusCode::PRECONDITION_FAILED;
            response = Problem::new(status, "precondition_failed", message, hint).response();
            set_etag(response.headers_mut(), version);
        }
    }
    Ok(response)
}

fn check_acceptable(request: &HeaderMap, response: &HeaderMap) -> Result<(), Problem> {
    let refused = |message: String, hint: &str| {
        Err(Problem::new(StatusCode::NOT_ACCEPTABLE, "not_acceptable", message, hint))
    };
    let media = response.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media = without_parameters(media.unwrap_or_default());
    if Preferences::of(request, &ACCEPT).media_type(media) == Some(0.0) {
        // Only values come in more than one form.
        let forms = if response.contains_key(VARY) {
            "application/octet-stream or application/json"
        } else {
            media
        };
        return refused(
            format!("the answer is {forms}, which accept rules out"),
            "accept that type",
        );
    }
    let codings = Preferences::of(request, &ACCEPT_ENCODING);
    if codings.named("identity").or_else(|| codings.named("*")) == Some(0.0) {
        let message = "this node does not compress answers, and accept-encoding rules out identity";
        return refused(message.to_owned(), "leave out accept-encoding");
    }
    Ok(())
}
