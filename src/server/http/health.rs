//! Health checks for probes and people.
//!
//! Invariant: `live` depends on this node alone. If it depended on the health of others, one failure
//! could get every node restarted. `control::readiness` decides whether the node is ready.

use std::time::{Duration, Instant};

use hyper::StatusCode;
use ringdove_control::{NodeFacts, Readiness, ShardFacts, readiness};
use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Answer, ClusterHealth, ClusterRequest, Question, Request, Status};

use super::ask::{RequestContext, placement, question};
use super::bucket_health;
use crate::http::problem::Problem;
use crate::http::query::Query;
use crate::http::route::Health;
use crate::http::{FullResponse, respond, text};
use crate::render::paint::Paint;
use crate::render::{StatusDetails, status_text};
use crate::server::metrics::gauges::ShardGauges;
use crate::server::queues::inbox::Completion;
use crate::server::queues::local_client::LocalClient;
use crate::server::state::context::NodeContext;

/// How long the threads of this node have to answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The width of the text of `GET /`, in characters.
const WIDTH: usize = 100;
/// The list of further paths at the end of `GET /`.
const PATHS: &str = "
/v1/kv/BUCKET/KEY    a key: GET, PUT, DELETE
/v1/status           this page as JSON; also members, ring, doctor, siblings
/health/ready        for probes; also live, buckets, cluster
/metrics             for Prometheus
/openapi.json        everything, for programs
";

/// One check: its name, and the problem if it failed.
type Check = (&'static str, Result<(), String>);

/// Answers a probe.
pub(super) async fn answer(
    context: &RequestContext,
    health: Health,
    mut query: Query,
) -> Result<FullResponse, Problem> {
    let verbose = query.switch("verbose")?;
    let bucket = if health == Health::Buckets { query.take("bucket") } else { None };
    // Building a key in the bucket validates the bucket's name.
    bucket.as_ref().map(|bucket| Key::new(bucket, b"k")).transpose()?;
    query.end()?;
    match health {
        Health::Live => Ok(check_response(&live(context).await, verbose)),
        Health::Ready => Ok(check_response(&ready(context).await, verbose)),
        Health::Buckets => Ok(check_response(&buckets(context, bucket.as_deref()).await, verbose)),
        Health::Cluster => cluster(context, verbose).await,
    }
}

/// The response for these checks.
fn check_response(checks: &[Check], verbose: bool) -> FullResponse {
    let failed = checks.iter().filter_map(|(name, result)| Some((name, result.as_ref().err()?)));
    let failed: Vec<String> = failed.map(|(name, why)| format!("{name}: {why}")).collect();
    if verbose {
        let line = |(name, result): &Check| match result {
            Ok(()) => format!("[+] {name}\n"),
            Err(why) => format!("[-] {name}: {why}\n"),
        };
        let lines: String = checks.iter().map(line).collect();
        let ok = failed.is_empty();
        let status = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        return respond(status, "text/plain; charset=utf-8", lines);
    }
    match failed.as_slice() {
        [] => text("ok\n"),
        some => unhealthy(some.join("; ")).response(),
    }
}

fn unhealthy(message: String) -> Problem {
    let hint = "add ?verbose for all checks, or run `ringdove doctor`";
    let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unhealthy", message, hint);
    Problem { retryable: true, ..problem }
}

/// The gauges of all shards. An entry is `None` if that shard's driver does not answer within
/// `timeout`, times the node's factor.
pub(super) async fn shard_gauges(
    context: &NodeContext,
    timeout: Duration,
) -> Vec<Option<ShardGauges>> {
    let asked = context.drivers.iter().map(|driver| {
        let (reply_to, answer) = async_channel::bounded(1);
        driver.complete(Completion::ReportGauges(reply_to));
        answer
    });
    let asked: Vec<_> = asked.collect();
    let mut gauges = Vec::with_capacity(asked.len());
    // One deadline for all, so that a hanging disk under many shards does not outlast a probe's
    // timeout.
    let deadline = Instant::now() + timeout * context.timeout_factor;
    for answer in asked {
        let left = deadline.saturating_duration_since(Instant::now());
        gauges.push(rt::timeout(left, answer.recv()).await.ok().and_then(Result::ok));
    }
    gauges
}

async fn live(context: &NodeContext) -> Vec<Check> {
    let limit = PROBE_TIMEOUT * context.timeout_factor;
    let silent =
        shard_gauges(context, PROBE_TIMEOUT).await.iter().filter(|shard| shard.is_none()).count();
    let shards = match silent {
        0 => Ok(()),
        some => Err(format!("{some} of {} did not answer within {limit:?}", context.shards)),
    };
    let control = rt::timeout(limit, LocalClient::ask_control(context, Question::Members)).await;
    let control = control.map(drop).map_err(|_| format!("no answer within {limit:?}"));
    vec![("shards", shards), ("control", control)]
}

/// Collects the facts of this node, and has them judged.
async fn judge(context: &NodeContext) -> Readiness {
    let facts = |gauges: ShardGauges| ShardFacts {
        disk: gauges.disk,
        is_returning: gauges.is_returning,
        recovering_slots: gauges.lacks.slots,
    };
    let gauges = shard_gauges(context, PROBE_TIMEOUT).await;
    let shards = Vec::from_iter(gauges.into_iter().map(|gauges| gauges.map(facts)));
    // The view first, because the standing that belongs to it is published before it.
    let view = context.view();
    readiness(&NodeFacts {
        view: view.as_deref(),
        standing: &context.standing(),
        shards: &shards,
        is_disk_hung: context.progress.is_disk_hung(),
        is_stopping: !context.is_open(),
    })
}

/// The checks that the node serves requests, and that it has its data, so that the next may be stopped.
async fn ready(context: &NodeContext) -> Vec<Check> {
    let Readiness { ring, storage, running, data } = judge(context).await;
    vec![("ring", ring), ("storage", storage), ("running", running), ("data", data)]
}

/// The checks that the node serves requests, and that of the policy of one bucket or of all policies.
async fn buckets(context: &RequestContext, bucket: Option<&str>) -> Vec<Check> {
    let Readiness { ring, storage, running, .. } = judge(context).await;
    let mut checks = vec![("ring", ring), ("storage", storage), ("running", running)];
    let list = Request::Cluster(ClusterRequest::Policies);
    let shows_names =
        bucket.is_some() || context.access.check(&list.spec(), context.clock.wall_ms()).is_ok();
    // Without a view, the check of the ring has failed already.
    let view = context.view();
    checks.extend(view.map(|view| ("replicas", bucket_health::check(&view, bucket, shows_names))));
    checks
}

async fn status(context: &RequestContext) -> Result<Status, Problem> {
    match question(context, Question::Status).await? {
        Answer::Status(status) => Ok(status),
        _ => Err(Problem::wrong_answer()),
    }
}

/// The health of the cluster according to its status. A degraded cluster counts as healthy, because
/// it still serves every key at quorum.
async fn cluster(context: &RequestContext, verbose: bool) -> Result<FullResponse, Problem> {
    let status = status(context).await?;
    let unavailable = ClusterHealth::of(&status) == Some(ClusterHealth::Unavailable);
    if verbose {
        let code = if unavailable { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
        let lines = status.sentences.iter().map(|sentence| format!("{sentence}\n"));
        let lines = format!("{}\n{}", status.health, lines.collect::<String>());
        return Ok(respond(code, "text/plain; charset=utf-8", lines));
    }
    if unavailable {
        let message = status.sentences.first().cloned().unwrap_or_default();
        return Err(unhealthy(message));
    }
    Ok(text(format!("{}\n", status.health)))
}

/// The page of `GET /`: this node's name, the cluster's status, and the other paths.
pub(super) async fn front(context: &RequestContext) -> Result<FullResponse, Problem> {
    let (status, placement) = (status(context).await?, placement(context).await?);
    let details = StatusDetails { placement: placement.as_ref(), ..StatusDetails::default() };
    let status = status_text(&status, details, WIDTH, Paint::Plain);
    let (version, name, addr) = (env!("CARGO_PKG_VERSION"), &context.name, context.addr());
    let node = if *name == addr.to_string() { name.clone() } else { format!("{name} ({addr})") };
    Ok(text(format!("ringdove {version}, node {node}\n\n{status}{PATHS}")))
}
