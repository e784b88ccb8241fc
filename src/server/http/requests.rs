//! Handles one HTTP request: checks it, waits until the node can take it, and passes it to the
//! local client.
//!
//! Invariant: every request gets one response, and all errors have the same JSON form.

use futures_lite::FutureExt;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response};
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::wire::{
    self, Answer, ClusterAnswer, ClusterRequest, CommandResult, Denial, Question,
};

use super::ask::{RequestContext, ask, placement, question};
use super::body::{self, Content, Upload};
use super::{
    access, batch, feed, figures, health, history, keys, long_poll, metrics, policies, serial,
    typed,
};
use crate::http::headers::{bearer, check_type};
use crate::http::history::HistoryRequest;
use crate::http::long_poll::LongPoll;
use crate::http::patches;
use crate::http::preconditions::{self, check_unconditional};
use crate::http::problem::{Problem, check_method, wrong_method};
use crate::http::query::Query;
use crate::http::reads::{self, Form, KeyRead};
use crate::http::route::{Route, View};
use crate::http::transactions;
use crate::http::writes::{self, WriteSummary};
use crate::http::{
    self, FullResponse, cluster_id, conditional, console, content, guard, json, leases,
    negotiation, openapi, renewals, ring_changes,
};
use crate::render::{self, StatusDetails, Volume};
use crate::server::auth::access::{Access, NEEDS_TLS};
use crate::server::memory::client_buffers::Share;
use crate::server::state::context::NodeContext;

/// The most bytes of a plan or change of the ring.
const MAX_CHANGES_BYTES: usize = 1 << 20;
/// The most bytes of a bucket policy.
const MAX_POLICY_BYTES: usize = 4 << 10;
/// How many keys with siblings are listed if the client names no number.
const DEFAULT_SIBLINGS_LIMIT: u32 = 100;

/// Answers a request.
pub(super) async fn answer(
    mut context: RequestContext,
    request: Request<Incoming>,
) -> Response<Content> {
    let (mut head, body) = request.into_parts();
    let mut body = Upload::of(&head, body);
    let response = match cluster_id::check(&mut head.headers, context.cluster()) {
        Ok(()) => respond(&mut context, &head, &mut body).await,
        Err(problem) => Err(problem),
    };
    let mut response = response
        .unwrap_or_else(|problem| body::sized(&context.connection.memory, problem.response()));
    // The node may have found its cluster while the request waited.
    cluster_id::name(response.headers_mut(), context.cluster());
    // hyper closes a connection whose body is unread. Without this header the client would send its
    // next request on it.
    if !body.finish().await {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

async fn respond(
    context: &mut RequestContext,
    head: &Parts,
    body: &mut Upload,
) -> Result<Response<Content>, Problem> {
    let route = route(context, head)?;
    // This comes before authentication, because it is the console that asks for a token.
    if route == Route::Front
        && context.http.has_console
        && route.allows_method(&head.method)
        && let Some(redirect) = console::lead_browser(&head.headers)
    {
        return Ok(body::sized(&context.connection.memory, redirect));
    }
    if context.access.is_unauthenticated() && !route.is_public() {
        context.access = granted(context, bearer(&head.headers)?)?;
    }
    let memory = &context.connection.memory;
    if !route.allows_method(&head.method) {
        return Ok(body::sized(memory, wrong_method(&head.method, route.allow_header())));
    }
    content::check(head)?;
    let response = match (route, &head.method) {
        (Route::Bucket(bucket), &Method::POST) => {
            return Box::pin(batch::answer(context, bucket, head, body)).await;
        }
        (Route::Changes(bucket), _) => return Box::pin(feed::answer(context, bucket, head)).await,
        (route, &Method::GET | &Method::HEAD) => {
            negotiation::select(&head.headers, handle_route(context, route, head, body).await?)?
        }
        (route, _) => handle_route(context, route, head, body).await?,
    };
    Ok(body::sized(memory, response))
}

/// Determines a request's route, unless it came in a way that this node does not accept.
fn route(context: &RequestContext, head: &Parts) -> Result<Route, Problem> {
    guard::check((&head.uri, head.version, &head.headers), &context.http.names)?;
    check_method(&head.method)?;
    let route = Route::of(head.uri.path())?;
    // The connection may have been opened before plaintext was turned off.
    if matches!(context.access, Access::Unrestricted) && !context.secrets.accepts_plaintext() {
        return Err(Problem::forbidden(NEEDS_TLS));
    }
    Ok(route)
}

fn granted(context: &NodeContext, token: Option<&str>) -> Result<Access, Problem> {
    let token = token.ok_or_else(|| Problem::unauthorized(Denial::NoToken.to_string()))?;
    context
        .secrets
        .grant(token, context.clock.wall_ms())
        .map_err(|why| Problem::unauthorized(why.to_string()))
}

async fn handle_route(
    context: &RequestContext,
    route: Route,
    head: &Parts,
    body: &mut Upload,
) -> Result<FullResponse, Problem> {
    let query = Query::of(head.uri.query())?;
    match route {
        Route::Key(key) if matches!(head.method, Method::GET | Method::HEAD) => {
            read(context, key, query, head).await
        }
        // The future of a request is copied several times, and is as large as that of its largest route.
        other => Box::pin(handle_other_route(context, other, query, head, body)).await,
    }
}

async fn handle_other_route(
    context: &RequestContext,
    route: Route,
    query: Query,
    head: &Parts,
    body: &mut Upload,
) -> Result<FullResponse, Problem> {
    match route {
        Route::Key(key) => write(context, key, query, head, body).await,
        Route::Ttl(key) => renew(context, key, query, head, body).await,
        Route::Lease(key) => lease(context, key, query, head, body).await,
        Route::Typed(shape, key) if head.method == Method::POST => {
            let write = http::typed::writes::head(shape, key, query, &head.headers)?;
            let (body, _reservation) =
                read_body(context, body, http::typed::writes::BODY_BYTES_MAX).await?;
            typed::answer(context, &write.with_body(&body)?).await
        }
        Route::Typed(shape, key) => {
            let read = http::typed::reads::request(Some(shape), key, query, &head.headers)?;
            typed::answer(context, &read).await
        }
        Route::Transaction(bucket) => {
            let head = transactions::Head::of(bucket, query, &head.headers)?;
            let (body, _reservation) =
                read_body(context, body, transactions::BODY_BYTES_MAX).await?;
            let (transaction, operation) = head.with_body(&body)?;
            let results = serial::run(context, operation, transactions::unknown).await?;
            transactions::response(&transaction, results)
        }
        Route::Type(key) => {
            let read = http::typed::reads::request(None, key, query, &head.headers)?;
            typed::answer(context, &read).await
        }
        Route::Explain(key) => {
            let mut query = query;
            let wants_union = query.switch("union")?;
            query.end()?;
            let (bucket, name) = (key.bucket().to_owned(), key.key().to_vec());
            match question(context, Question::Explain { bucket, key: name }).await? {
                Answer::Explain(told) => {
                    Ok(json(typed::explained(context, &key, &told, wants_union).await))
                }
                _ => Err(Problem::wrong_answer()),
            }
        }
        Route::History(key) => {
            let times = history::times(context, &head.method).await?;
            let request =
                HistoryRequest::of_versions(key, &head.method, query, &head.headers, times)?;
            if !read_body(context, body, VALUE_BYTES_MAX).await?.0.is_empty() {
                return Err(Problem::invalid(
                    "this request has no body; nothing was done",
                    "send the times in the query",
                ));
            }
            request.response(&history::run(context, &request).await?)
        }
        Route::Snapshot(key) => {
            let request =
                HistoryRequest::of_snapshot(key, query, &head.headers, context.clock.wall_ms())?;
            request.response(&history::run(context, &request).await?)
        }
        Route::Cluster(view) => cluster(context, view, query).await,
        Route::Plan | Route::Apply => {
            query.end()?;
            check_unconditional(&head.headers)?;
            check_type(&head.headers, &["application/json"])?;
            let (body, _reservation) = read_body(context, body, MAX_CHANGES_BYTES).await?;
            match route {
                Route::Plan => plan(context, &body).await,
                _ => apply(context, &body).await,
            }
        }
        Route::Top => {
            let mut query = query;
            let bucket = query.take("bucket");
            let limit = query.number("limit", render::DEFAULT_TOP)?;
            query.end()?;
            bucket.as_ref().map(|bucket| Key::new(bucket, b"k")).transpose()?;
            let mut activity = super::ask::top(context, bucket).await?;
            activity.rank(limit as usize);
            Ok(json(render::top_json(&activity)))
        }
        Route::Policies => {
            query.end()?;
            policies::list(context).await
        }
        Route::Policy(pattern) => {
            let mut query = query;
            let is_confirmed = query.switch("confirm")?;
            query.end()?;
            check_unconditional(&head.headers)?;
            if head.method == Method::PUT {
                check_type(&head.headers, &["application/json"])?;
            }
            let (body, _reservation) = read_body(context, body, MAX_POLICY_BYTES).await?;
            if head.method == Method::PUT {
                let edit = http::policies::edit(&pattern, &body)?.may_delete_history(is_confirmed);
                policies::edit(context, pattern, edit).await
            } else {
                policies::change(context, http::policies::unset(pattern, &body, is_confirmed)?)
                    .await
            }
        }
        Route::Console(resource) if context.http.has_console => Ok(resource.response()),
        Route::Console(_) => Err(console::turned_off()),
        Route::Buckets => {
            let mut query = query;
            let after = query.take("after").unwrap_or_default();
            let is_available = keys::is_available(context, &mut query, None)?;
            query.end()?;
            Ok(json(render::json_line(&keys::buckets(context, after, is_available).await?)))
        }
        Route::Changes(_) => unreachable!("the feed may be a stream, so `respond` serves it"),
        Route::Access => {
            query.end()?;
            access::answer(context, &head.headers)
        }
        Route::Front => {
            query.end()?;
            health::front(context).await
        }
        Route::Health(check) => health::answer(context, check, query).await,
        Route::Metrics | Route::Node | Route::Nodes => {
            query.end()?;
            context
                .access
                .check_cluster_read(context.clock.wall_ms())
                .map_err(|denial| Problem::forbidden(denial.to_string()))?;
            match route {
                Route::Node => Ok(json(render::json_line(&figures::own(context).await))),
                Route::Nodes => {
                    Ok(json(render::json_line(&figures::of_members(&context.context).await)))
                }
                _ => metrics::answer(context).await,
            }
        }
        Route::OpenApi => {
            query.end()?;
            Ok(json(openapi::document()))
        }
        Route::Bucket(bucket) => keys::answer(context, bucket, query).await,
    }
}

async fn read(
    context: &RequestContext,
    key: Key,
    mut query: Query,
    head: &Parts,
) -> Result<FullResponse, Problem> {
    let (form, wait_ms) = (Form::of(&head.headers), query.wait()?);
    let read = reads::get(key.clone(), query, &head.headers)?;
    if let Some(wait_ms) = wait_ms {
        let poll = LongPoll::of(read, &head.headers)?;
        return Ok(poll.response(form, Box::pin(long_poll::wait(context, &poll, wait_ms)).await?));
    }
    let read = match read {
        KeyRead::Plain(read) => read,
        KeyRead::Serial(operation) => {
            return match Box::pin(serial::run(context, operation, |_| Problem::wrong_answer()))
                .await?
                .pop()
            {
                Some(CommandResult::State(state)) => {
                    Ok(reads::state_response(&key, form, *state, false))
                }
                _ => Err(Problem::wrong_answer()),
            };
        }
    };
    context.pass_startup_gate(read.get.timeout_ms).await;
    match ask(context, wire::Request::Get(read)).await {
        Ok(wire::Response::GetReply(reply)) => Ok(reads::get_response(&key, form, reply)),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}

async fn write(
    context: &RequestContext,
    key: Key,
    query: Query,
    head: &Parts,
    body: &mut Upload,
) -> Result<FullResponse, Problem> {
    let mut write = writes::put(key, query, &head.headers)?;
    let mut expiry = writes::expiry(&head.method, &head.headers)?;
    let mut condition = preconditions::of_write(&head.headers)?;
    if condition.is_some() {
        conditional::check(&write, head.method == Method::DELETE)?;
    }
    let read =
        (head.method == Method::PATCH).then(|| patches::read(&write, &head.headers)).transpose()?;
    let (value, _reservation) = read_body(context, body, VALUE_BYTES_MAX).await?;
    let value = writes::take_context(&mut write, &head.headers, value)?;
    if let Some(read) = read {
        context.pass_startup_gate(write.put.timeout_ms).await;
        let read = match ask(context, wire::Request::Get(read)).await {
            Ok(wire::Response::GetReply(reply)) => reply,
            Ok(_) => return Err(Problem::wrong_answer()),
            Err(problem) => return Err(problem.unwrap_or_else(Problem::stopping)),
        };
        // The TTL is one of the things that a patch leaves alone unless it names them.
        if let (None, None, Some((_, value))) = (expiry, write.ttl, read.values.first()) {
            (expiry, write.options.no_default_ttl) = (value.meta.expires_at(), true);
        }
        if let Err(response) = patches::apply(&mut write, &mut condition, read, &value) {
            return Ok(*response);
        }
    } else if head.method == Method::PUT {
        write.put.value = Some(value);
    } else if !value.is_empty() {
        return Err(Problem::invalid("a delete has no body; nothing was deleted", "leave it out"));
    }
    context.pass_startup_gate(write.put.timeout_ms).await;
    let mut write = writes::with_expiry(write, expiry, context.clock.wall_ms())?;
    if let Some(condition) = condition {
        let (operation, write) = conditional::operation(write, condition);
        return write.answer(&serial::run(context, operation, |why| write.unknown(why)).await?);
    }
    // The shard would apply the policy too, but the response must name the TTL that it gives.
    if let Some(view) = context.view() {
        let policy = view.ring.policies.of(write.put.key.bucket()).copied();
        write.apply_policy(&policy.unwrap_or_default());
    }
    let written = WriteSummary::of(&write);
    let expires_at =
        write.ttl.map(|ttl| ttl.deadline.unwrap_or(context.clock.wall_ms().saturating_add(ttl.ms)));
    match ask(context, wire::Request::Put(write)).await {
        Ok(wire::Response::PutReply(reply)) => {
            Ok(writes::with_deadline(written.answer(reply), expires_at))
        }
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(|| written.node_stopped())),
    }
}

async fn renew(
    context: &RequestContext,
    key: Key,
    query: Query,
    head: &Parts,
    body: &mut Upload,
) -> Result<FullResponse, Problem> {
    let (operation, summary) =
        renewals::operation(key, &head.method, query, &head.headers, context.clock.wall_ms())?;
    if !read_body(context, body, VALUE_BYTES_MAX).await?.0.is_empty() {
        let message = "a change of a TTL has no body; nothing was written";
        return Err(Problem::invalid(message, "send the TTL in the header ringdove-ttl"));
    }
    context.pass_startup_gate(operation.timeout_ms).await;
    match ask(context, wire::Request::Operation(operation)).await {
        Ok(wire::Response::PutReply(reply)) => summary.answer(&reply),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(|| summary.node_stopped())),
    }
}

async fn lease(
    context: &RequestContext,
    key: Key,
    query: Query,
    head: &Parts,
    body: &mut Upload,
) -> Result<FullResponse, Problem> {
    let (operation, request) = leases::operation(key, &head.method, query, &head.headers)?;
    if !read_body(context, body, VALUE_BYTES_MAX).await?.0.is_empty() {
        let message = "a request for a lease has no body; nothing was done";
        return Err(Problem::invalid(message, "name the holder in the header ringdove-writer"));
    }
    request.answer(&serial::run(context, operation, |why| request.unknown(why)).await?)
}

async fn cluster(
    context: &RequestContext,
    view: View,
    mut query: Query,
) -> Result<FullResponse, Problem> {
    let mut is_available = false;
    let asked = match view {
        View::Siblings => {
            let (bucket, limit) =
                (query.take("bucket"), query.number("limit", DEFAULT_SIBLINGS_LIMIT)?);
            // Building a key in the bucket validates the bucket's name.
            bucket.as_ref().map(|bucket| Key::new(bucket, b"k")).transpose()?;
            is_available = keys::is_available(context, &mut query, bucket.as_deref())?;
            Question::Siblings { bucket, limit }
        }
        View::Status => Question::Status,
        View::Members => Question::Members,
        View::Ring => Question::Ring,
        View::Doctor => Question::Doctor,
    };
    query.end()?;
    let body: Bytes = match question(context, asked).await? {
        Answer::Siblings(list) if list.lacks_quorum && !is_available => {
            return Err(Problem::incomplete_list(&list.missing));
        }
        Answer::Siblings(list) => return Ok(reads::siblings(&list)),
        Answer::Status(status) => {
            let placement = placement(context).await?;
            let key_cache = Some(context.drivers.iter().map(|it| it.stats().key_cache).sum());
            let history_bytes =
                Some(context.drivers.iter().map(|it| it.stats().history_bytes).sum());
            let details = StatusDetails { placement: placement.as_ref(), key_cache, history_bytes };
            render::status_json(&status, details).into()
        }
        Answer::Members(members) => {
            render::members_json(&members, placement(context).await?.as_ref()).into()
        }
        Answer::Ring(ring) => {
            render::json_with_placement(&ring, placement(context).await?.as_ref()).into()
        }
        Answer::Doctor(findings) => render::json_line(&findings).into(),
        _ => return Err(Problem::wrong_answer()),
    };
    Ok(json(body))
}

async fn plan(context: &RequestContext, body: &[u8]) -> Result<FullResponse, Problem> {
    let changes = ring_changes::plan(body)?;
    let request = wire::Request::Cluster(ClusterRequest::Plan(changes.clone()));
    let plan = match ask(context, request).await {
        Ok(wire::Response::ClusterAnswer(ClusterAnswer::Plan(plan))) => plan,
        Ok(_) => return Err(Problem::wrong_answer()),
        Err(problem) => return Err(problem.map_or_else(Problem::stopping, ring_changes::refused)),
    };
    let bytes = match question(context, Question::Status).await? {
        Answer::Status(status) => (status.bytes > 0).then_some(status.bytes),
        _ => return Err(Problem::wrong_answer()),
    };
    let volume = Volume { bytes, per_second: render::COPY_RATE };
    Ok(json(render::plan_json(&plan, &render::plan_id(&plan.info.basis, &changes), volume)))
}

async fn apply(context: &RequestContext, body: &[u8]) -> Result<FullResponse, Problem> {
    match ask(context, ring_changes::apply(body)?).await {
        Ok(wire::Response::Answer(Answer::Changed(changed))) => {
            Ok(json(render::json_line(&changed)))
        }
        Ok(wire::Response::Answer(Answer::Undecided(why))) => Err(ring_changes::undecided(why)),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(Some(problem)) => Err(ring_changes::refused(problem)),
        Err(None) => {
            Err(ring_changes::undecided("this node stopped before it could answer".to_owned()))
        }
    }
}

/// Reads a whole body, unless the client's credentials become invalid while it arrives.
async fn read_body(
    context: &RequestContext,
    body: &mut Upload,
    most: usize,
) -> Result<(Bytes, Share), Problem> {
    let invalidated =
        async { Err(context.secrets.wait_until(|_| context.credentials_error()).await) };
    body.read(&context.connection.memory, most, context.timeouts.body).or(invalidated).await
}
