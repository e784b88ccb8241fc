//! The main counters of this node, and of all members, as JSON. The console plots them.
//!
//! Invariant: a member that does not answer in time has no figures, and holds up no other member's.
//! Not here: the complete metrics of a node (`metrics`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::zip;
use hyper::Request;
use ringdove_io::dial::DialDeadline;
use ringdove_io::rt;
use ringdove_io::security::Credentials;
use ringdove_protocol::ring::Member;
use ringdove_protocol::wire::MetricLabel;
use serde::{Deserialize, Serialize};

use super::health::shard_gauges;
use super::metrics::{SHARD_TIMEOUT, measure_disk, timings_by_front};
use crate::server::metrics::timings::{BUCKET_BOUNDS, Sums};
use crate::server::network::http_client::ResponseLimits;
use crate::server::queues::inbox::{Mailbox, ShardStats};
use crate::server::state::context::NodeContext;

/// How long another member has to accept a connection and to answer.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const FIGURES_BYTES_MAX: usize = 64 << 10;

/// The figures of one node. Counters start at 0 when the node starts.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Figures {
    id: String,
    /// The time of the measurement by the node's clock, in milliseconds since 1970.
    time_ms: u64,
    /// `None` while a shard is stalled.
    keys: Option<u64>,
    /// This and the next are `None` while the disk hangs.
    disk_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
    hints_pending: u64,
    copied_bytes: u64,
    requests_ok: u64,
    requests_failed: u64,
    /// The upper bounds of the latency histogram's buckets, in seconds.
    latency_bounds: Vec<f64>,
    /// The requests in each bucket. The last has those above all bounds.
    latency_counts: Vec<u64>,
}

/// A member, with its figures if it answered.
#[derive(Debug, Serialize)]
pub(super) struct MemberFigures {
    id: String,
    name: String,
    figures: Option<Figures>,
}

/// Measures this node.
pub(super) async fn own(context: &NodeContext) -> Figures {
    let (gauges, disk) = zip(shard_gauges(context, SHARD_TIMEOUT), measure_disk(context)).await;
    let stats: Vec<ShardStats> = context.drivers.iter().map(Mailbox::stats).collect();
    let sum = |of: fn(&ShardStats) -> u64| stats.iter().map(of).sum::<u64>();
    let mut requests = Sums::default();
    for timings in timings_by_front(context).iter().flat_map(|(_, timings)| timings) {
        // Questions are left out, because an open console asks them all the time.
        for kind in [MetricLabel::Get, MetricLabel::Put, MetricLabel::Delete] {
            timings.add_to(kind, &mut requests);
        }
    }
    let [ok, refused, unknown] = requests.outcomes;
    Figures {
        id: context.id().to_string(),
        time_ms: context.clock.wall_ms(),
        keys: gauges.iter().map(|shard| shard.as_ref().map(|shard| shard.keys)).sum(),
        disk_bytes: disk.map(|(_, key_files)| sum(|it| it.log.bytes) + key_files),
        disk_free_bytes: disk.and_then(|(free, _)| free),
        hints_pending: sum(|it| it.hints.pending),
        copied_bytes: sum(|it| it.copied),
        requests_ok: ok,
        requests_failed: refused + unknown,
        latency_bounds: BUCKET_BOUNDS.to_vec(),
        latency_counts: requests.buckets.to_vec(),
    }
}

/// Asks all members concurrently.
pub(super) async fn of_members(context: &Arc<NodeContext>) -> Vec<MemberFigures> {
    let Some(view) = context.view() else { return Vec::new() };
    let ask = |member: &Member| {
        let (context, member) = (Arc::clone(context), member.clone());
        let (is_me, is_up) = (member.number == view.me, view.is_up(member.number));
        rt::spawn(async move {
            let figures = match (is_me, is_up) {
                (true, _) => Some(own(&context).await),
                (_, true) => {
                    rt::timeout(MEMBER_TIMEOUT * context.timeout_factor, fetch(&context, &member))
                        .await
                        .unwrap_or_default()
                }
                _ => None,
            };
            MemberFigures { id: member.id.to_string(), name: member.name, figures }
        })
    };
    let asked: Vec<_> = view.ring.members.iter().map(ask).collect();
    let mut answers = Vec::with_capacity(asked.len());
    for task in asked {
        answers.push(task.await);
    }
    answers
}

/// The figures of another member. One without the HTTP front has none.
async fn fetch(context: &NodeContext, member: &Member) -> Option<Figures> {
    if !context.is_link_open(member.id) {
        return None;
    }
    let credentials = context.secrets.current().map(|it| Credentials::from(it.secrets().clone()));
    let request = Request::get("/v1/node").body(Bytes::new()).expect("a valid path");
    let time = MEMBER_TIMEOUT * context.timeout_factor;
    let limits = ResponseLimits {
        connect: DialDeadline::after(time),
        needs_live_node: false,
        cluster: None,
        time,
        bytes: FIGURES_BYTES_MAX,
    };
    let sent = context.http.client.send(member.addr, credentials.as_ref(), request, limits);
    let response = sent
        .await
        .inspect_err(|why| log::debug!("{} does not send its figures: {why}", member.name))
        .ok()?;
    let figures: Figures = serde_json::from_slice(response.body()).ok()?;
    // Another node may have taken over the member's address.
    (figures.id == member.id.to_string()).then_some(figures)
}
