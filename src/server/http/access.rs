//! Tells a client what its token allows, so that it can offer only the actions that would work.
//!
//! Invariant: a missing or invalid token is an answer and not an error. Not here: enforcing the
//! rights (`auth::access`).

use hyper::HeaderMap;
use ringdove_io::security::{Buckets, Role, number_text};
use ringdove_protocol::wire::Denial;
use serde::Serialize;

use super::ask::RequestContext;
use crate::http::headers::bearer;
use crate::http::problem::Problem;
use crate::http::{FullResponse, json};
use crate::render::{json_line, words};
use crate::server::auth::access::Access;

/// A client's rights. It has none if `role` is null, and then `problem` says why.
#[derive(Default, Serialize)]
struct Rights {
    role: Option<&'static str>,
    buckets: Option<String>,
    /// The number of the token; null if the client needs none.
    token: Option<String>,
    expires_at: Option<String>,
    problem: Option<String>,
}

impl Rights {
    fn of(access: &Access) -> Self {
        let (role, buckets) = match access {
            Access::Unauthenticated => return Rights::none(&Denial::NoToken),
            Access::Unrestricted => (Role::Admin, Buckets::all()),
            Access::Granted(grant, _) => (grant.role, grant.buckets.clone()),
        };
        Rights {
            role: Some(role.name()),
            buckets: Some(buckets.to_string()),
            token: access.token().map(number_text),
            expires_at: access.expiry_ms().map(words::time),
            problem: None,
        }
    }

    fn none(why: &impl ToString) -> Self {
        Rights { problem: Some(why.to_string()), ..Rights::default() }
    }
}

/// Answers with the rights that a request with these headers has.
pub(super) fn answer(
    context: &RequestContext,
    headers: &HeaderMap,
) -> Result<FullResponse, Problem> {
    let token = if context.access.is_unauthenticated() { bearer(headers)? } else { None };
    let rights = match token.map(|token| context.secrets.grant(token, context.clock.wall_ms())) {
        None => Rights::of(&context.access),
        Some(Ok(granted)) => Rights::of(&granted),
        Some(Err(why)) => Rights::none(&why),
    };
    Ok(json(json_line(&rights)))
}
