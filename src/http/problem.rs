//! HTTP errors: one JSON form for all of them, and status codes that suit HTTP clients and proxies.
//!
//! Invariant: a write that may have happened is reported with `partly_written` and the status 504.
//! See [`Problem::unknown`].

use hyper::header::{ACCEPT_ENCODING, ALLOW, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};
use ringdove_protocol::key::KeyError;
use ringdove_protocol::wire::{FailureCode, FailureReason};
use serde::Serialize;

use super::{FullResponse, respond};
use crate::render::json_line;

/// The code of the error for a body with a content coding.
pub(super) const UNSUPPORTED_ENCODING: &str = "unsupported_encoding";

/// The code of the error for a request that has reached too few replicas.
pub(crate) const LEVEL_NOT_MET: &str = "level_not_met";

/// An error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    /// The status of the response.
    pub(crate) status: StatusCode,
    /// The machine-readable error code.
    pub(crate) code: &'static str,
    /// The fact and its effect.
    pub(crate) message: String,
    /// Whether a retry is safe, and may well succeed later or at another node.
    pub(crate) retryable: bool,
    /// Whether some replicas may have the write.
    pub(crate) partly_written: bool,
    /// What the client should do next.
    pub(crate) hint: String,
}

/// A problem as JSON: the value of `error` in an object.
#[derive(Debug, Serialize)]
pub(crate) struct ProblemJson<'a> {
    code: &'static str,
    message: &'a str,
    retryable: bool,
    partly_written: bool,
    hint: &'a str,
}

impl Problem {
    /// An error for a request that had no effect, and that a retry would not help.
    pub(crate) fn new(
        status: StatusCode,
        code: &'static str,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        let (message, hint) = (message.into(), hint.into());
        Problem { status, code, message, retryable: false, partly_written: false, hint }
    }

    /// The error for an invalid request.
    pub(crate) fn invalid(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Problem::new(StatusCode::BAD_REQUEST, "invalid", message, hint)
    }

    /// The error for a missing or invalid token.
    pub(crate) fn unauthorized(message: impl Into<String>) -> Self {
        let hint = "send the header authorization: Bearer TOKEN, with a token from `ringdove token new --role write`";
        Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", message, hint)
    }

    /// The error for a request that the client's token does not allow.
    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        let hint = "use a token with the role that is needed";
        Problem::new(StatusCode::FORBIDDEN, "forbidden", message, hint)
    }

    /// The error for a change whose outcome is unknown.
    ///
    /// The status is 504. A 202 would be more exact, but clients take every 2xx for a success, so a
    /// lost write would seem acknowledged. No client takes 504 for a success, and those that retry
    /// a PUT or DELETE automatically do what HTTP allows for these methods.
    pub(crate) fn unknown(code: &'static str, message: String, hint: String) -> Self {
        let problem = Problem::new(StatusCode::GATEWAY_TIMEOUT, code, message, hint);
        Problem { partly_written: true, ..problem }
    }

    /// The error for a list to which too few replicas have answered.
    pub(crate) fn incomplete_list(missing: &[String]) -> Self {
        let names = missing.join(", ");
        let message =
            format!("the list may lack keys, because these members do not answer: {names}");
        let hint =
            "ask again later or at another node, or add ?available to get what the others have";
        let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, LEVEL_NOT_MET, message, hint);
        Problem { retryable: true, ..problem }
    }

    /// The error of a node that is stopping, or that stopped before it could answer.
    pub(crate) fn stopping() -> Self {
        FailureReason::Stopped.into()
    }

    /// The error when a thread of the node did not answer a request that changes nothing.
    pub(crate) fn stalled() -> Self {
        let message = "a thread of this node does not answer, perhaps because its disk hangs; nothing was done";
        let hint = "use another node, and run `ringdove doctor` there";
        let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "stalled", message, hint);
        Problem { retryable: true, ..problem }
    }

    /// The error for a reply whose kind does not match the request, which is a bug.
    pub(crate) fn wrong_answer() -> Self {
        Problem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "the node gave an answer of the wrong kind",
            "read its log, and report this",
        )
    }

    /// The problem in its serialisable form.
    pub(crate) fn form(&self) -> ProblemJson<'_> {
        ProblemJson {
            code: self.code,
            message: &self.message,
            retryable: self.retryable,
            partly_written: self.partly_written,
            hint: &self.hint,
        }
    }

    /// The whole document: `{"error": {…}}`.
    pub(crate) fn document(&self) -> String {
        #[derive(Serialize)]
        struct Document<'a> {
            error: ProblemJson<'a>,
        }
        json_line(&Document { error: self.form() })
    }

    /// The HTTP response for this problem.
    pub(crate) fn response(&self) -> FullResponse {
        self.with_body(self.document())
    }

    /// The HTTP response for this problem, with a body that contains more than the error.
    pub(crate) fn with_body(&self, body: String) -> FullResponse {
        let mut response = respond(self.status, "application/json", body);
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        // By this header a client tells a refused coding from a refused media type.
        if self.code == UNSUPPORTED_ENCODING {
            response.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        response
    }
}

/// Refuses a method that is not a standard HTTP method for resources. Standard methods are refused
/// per route.
pub(crate) fn check_method(method: &Method) -> Result<(), Problem> {
    let known = ["GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS", "PATCH", "TRACE", "QUERY"];
    if known.contains(&method.as_str()) {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::NOT_IMPLEMENTED,
        "unknown_method",
        format!("this node does not implement the method {method}; nothing was done"),
        "use GET, HEAD, PUT, PATCH, POST or DELETE, in capitals",
    ))
}

/// The response to a method that a path does not support.
pub(crate) fn wrong_method(method: &Method, allowed: &'static str) -> FullResponse {
    let problem = Problem::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "method_not_allowed",
        format!("this path does not take {method}"),
        format!("use {allowed}"),
    );
    let mut response = problem.response();
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    response
}

impl From<FailureReason> for Problem {
    fn from(reason: FailureReason) -> Self {
        Problem::refused(&reason, Some("BUCKET"))
    }
}

impl Problem {
    /// The error for a node's refusal. If replicas are lacking, it advises to make this bucket
    /// available; a request that is available already has none.
    pub(crate) fn refused(reason: &FailureReason, bucket: Option<&str>) -> Self {
        let (status, code) = match reason.code() {
            FailureCode::Refused => (StatusCode::BAD_REQUEST, "refused"),
            FailureCode::BadContext => (StatusCode::BAD_REQUEST, "bad_context"),
            FailureCode::TooManySiblings => (StatusCode::CONFLICT, "too_many_siblings"),
            FailureCode::LevelNotMet if matches!(reason, FailureReason::NoMajority { .. }) => {
                (StatusCode::SERVICE_UNAVAILABLE, "no_majority")
            }
            FailureCode::LevelNotMet if matches!(reason, FailureReason::SerialNotDecided) => {
                (StatusCode::SERVICE_UNAVAILABLE, "not_decided")
            }
            FailureCode::LevelNotMet => (StatusCode::SERVICE_UNAVAILABLE, LEVEL_NOT_MET),
            FailureCode::Overloaded => (StatusCode::SERVICE_UNAVAILABLE, "overloaded"),
            FailureCode::ReadOnly => (StatusCode::SERVICE_UNAVAILABLE, "read_only"),
            FailureCode::NotReady => (StatusCode::SERVICE_UNAVAILABLE, "not_ready"),
            FailureCode::NotYet => (StatusCode::SERVICE_UNAVAILABLE, "not_yet"),
            FailureCode::DiskFull if matches!(reason, FailureReason::KeyMemoryFull { .. }) => {
                (StatusCode::INSUFFICIENT_STORAGE, "no_key_memory")
            }
            FailureCode::DiskFull => (StatusCode::INSUFFICIENT_STORAGE, "disk_full"),
            FailureCode::Damaged => (StatusCode::INTERNAL_SERVER_ERROR, "damaged"),
        };
        let (retryable, mut hint) = (reason.code().is_retryable(), reason.remedy());
        let message = reason.without_remedy();
        let advice = |bucket| reason.availability_advice(bucket, "add ?available to this request");
        if let Some(advice) = bucket.and_then(advice) {
            hint = format!("{hint}; {advice}").into();
        }
        Problem { retryable, ..Problem::new(status, code, message, hint) }
    }
}

impl From<KeyError> for Problem {
    fn from(error: KeyError) -> Self {
        Problem::invalid(error.to_string(), "correct the path")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_is_the_same_object() {
        let problem = Problem::unknown("outcome_unknown", "late".to_owned(), "read it".to_owned());
        let response = problem.response();
        assert_eq!(response.status(), StatusCode::GATEWAY_TIMEOUT);
        let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap();
        let expected = serde_json::json!({"error": {
            "code": "outcome_unknown", "message": "late", "retryable": false, "partly_written": true, "hint": "read it",
        }});
        assert_eq!(body, expected);
    }

    #[test]
    fn the_message_of_a_refusal_does_not_repeat_its_hint() {
        let response = Problem::from(FailureReason::QueueFull).response();
        let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap();
        assert_eq!(body["error"]["message"], "this node is overloaded; nothing was done");
        assert_eq!(body["error"]["hint"], "try again later");
    }

    #[test]
    fn a_busy_node_says_when_to_come_again() {
        let response = Problem::from(FailureReason::Overloaded).response();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()["retry-after"], "1");
        assert!(String::from_utf8_lossy(response.body()).contains(r#""retryable":true"#));
    }
}
