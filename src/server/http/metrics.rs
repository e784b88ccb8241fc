//! The page that Prometheus reads: counters of this node, and the cluster as this node sees it.
//!
//! Invariant: no other node is asked, so a scrape costs the same in a cluster of any size. A value
//! that is not known has no sample.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_lite::future::zip;
use ringdove_control::Severity;
use ringdove_core::storage::{free_bytes, index_file_bytes};
use ringdove_io::rt;
use ringdove_protocol::wire::gossip::DiskState;
use ringdove_protocol::wire::{
    Answer, ClusterAnswer, ClusterHealth, ClusterRequest, Finding, HintStats, LatencyInfo,
    LogStats, MemberInfo, MemoryInfo, MetricLabel, Question, RecoveryState, RequestOutcome,
    Response, Status,
};

use super::health::shard_gauges;
use crate::http::exposition::{CONTENT_TYPE, Labels, Page};
use crate::http::problem::Problem;
use crate::http::{FullResponse, respond};
use crate::server::cluster::disk_room::within_quota;
use crate::server::cluster::redis_notices;
use crate::server::memory::NodeMemory;
use crate::server::metrics::counters::Metrics;
use crate::server::metrics::dropped_log_lines::dropped_log_lines;
use crate::server::metrics::gauges::ShardGauges;
use crate::server::metrics::timings::{BUCKET_BOUNDS, Sums, Timings};
use crate::server::metrics::turns::{TURN_BOUNDS, TurnCounts, Work};
use crate::server::queues::inbox::{Mailbox, Permit, ShardStats};
use crate::server::queues::local_client::LocalClient;
use crate::server::requests::validation::ControlRequest;
use crate::server::state::context::NodeContext;

/// A shard that takes longer to answer counts as stalled. This is less than the probes allow, so
/// that a stall shows in the metrics before it makes `/health/live` fail.
pub(super) const SHARD_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the control thread and the disk have to answer. Prometheus gives a scrape 10 s by
/// default.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);
/// How many threads may wait for a hanging disk. Without a limit each scrape would leave one more
/// behind.
const MAX_DISK_PROBES: usize = 16;

/// Answers with the page.
pub(super) async fn answer(context: &NodeContext) -> Result<FullResponse, Problem> {
    let mut page = Page::default();
    let version: &[(&str, &str)] = &[("version", env!("CARGO_PKG_VERSION"))];
    page.gauge("ringdove_build_info", "The release of this node.", &[(version, 1)]);
    requests(&mut page, context);
    turns(&mut page, context);
    // These run concurrently, because a hanging disk stalls all of them and the scrape has a
    // timeout.
    let control =
        zip(ask_control(context, Question::Status), ask_control(context, Question::Members));
    let shards_and_findings = async {
        let reports = shard_gauges(context, SHARD_TIMEOUT).await;
        let findings = ask_findings(context, &reports).await;
        (reports, findings)
    };
    let control = zip(control, ask_latencies(context));
    let (((reports, findings), disk), ((status, all), measured)) =
        zip(zip(shards_and_findings, measure_disk(context)), control).await;
    shards(&mut page, &reports);
    // The counts that a stalled shard published last may be arbitrarily old.
    let stats: Option<Vec<ShardStats>> = reports
        .iter()
        .all(Option::is_some)
        .then(|| context.drivers.iter().map(Mailbox::stats).collect());
    hints(&mut page, stats.as_deref());
    log(&mut page, stats.as_deref(), disk);
    if let Some(Answer::Status(status)) = status {
        cluster(&mut page, context, &status);
    }
    if let Some(Answer::Members(all)) = all {
        members(&mut page, &all);
        clocks(&mut page, context, &all);
        latencies(&mut page, &all, &measured);
    }
    if let Some(findings) = findings {
        all_findings(&mut page, &findings);
        member_problems(&mut page, &findings);
    }
    notices(&mut page, context);
    let help = "Log lines that were dropped, because the output was blocked or failed.";
    page.counter("ringdove_dropped_log_lines_total", help, &[(&[], dropped_log_lines())]);
    memory(&mut page, &context.memory);
    refused_commands(&mut page, context);
    credential_files(&mut page, context);
    drivers(&mut page, context);
    Ok(respond(hyper::StatusCode::OK, CONTENT_TYPE, page.finish()))
}

/// The control thread's answer, if it comes in time.
async fn ask_control(context: &NodeContext, question: Question) -> Option<Answer> {
    match rt::timeout(
        SCRAPE_TIMEOUT * context.timeout_factor,
        LocalClient::ask_control(context, question),
    )
    .await
    {
        Ok(Ok(Response::Answer(answer))) => Some(answer),
        _ => None,
    }
}

/// The members' latencies by their node IDs; none unless the control thread answers in time.
async fn ask_latencies(context: &NodeContext) -> BTreeMap<String, LatencyInfo> {
    let asked =
        LocalClient::ask_control(context, ControlRequest::Cluster(ClusterRequest::Placement));
    match rt::timeout(SCRAPE_TIMEOUT * context.timeout_factor, asked).await {
        Ok(Ok(Response::ClusterAnswer(ClusterAnswer::Placement(Some(it))))) => it.latencies,
        _ => BTreeMap::new(),
    }
}

/// What `doctor` finds, without the problems that only the shards of other members know. Those
/// members report them on their own pages.
async fn ask_findings(
    context: &NodeContext,
    reports: &[Option<ShardGauges>],
) -> Option<Vec<Finding>> {
    let mut lacks = RecoveryState::default();
    reports.iter().flatten().for_each(|shard| lacks.add(shard.lacks.clone()));
    let own = BTreeMap::from_iter(context.view().map(|view| (view.me, lacks)));
    let asked = LocalClient::ask_control_with(context, Question::Doctor, Some(own));
    match rt::timeout(SCRAPE_TIMEOUT * context.timeout_factor, asked).await {
        Ok(Ok(Response::Answer(Answer::Doctor(findings)))) => Some(findings),
        _ => None,
    }
}

/// The free bytes of the disk and the size of the key files, if the disk answers in time.
pub(super) async fn measure_disk(context: &NodeContext) -> Option<(Option<u64>, u64)> {
    let permit = Permit::try_acquire(&context.http.disk_probes, MAX_DISK_PROBES)?;
    let data = context.http.data().to_owned();
    let measured = rt::blocking(move || {
        let _permit = permit;
        (free_bytes(&data), index_file_bytes(&data))
    });
    let timeout = SCRAPE_TIMEOUT * context.timeout_factor;
    let (free, key_files) = rt::timeout(timeout, measured).await.ok()?;
    Some((within_quota(&context.drivers, free), key_files))
}

/// The sample of a value, if it is known.
fn known(value: Option<u64>) -> Vec<(Labels<'static>, u64)> {
    value.map(|value| (&[][..], value)).into_iter().collect()
}

/// The statistics of requests, with the names of their fronts.
pub(super) fn timings_by_front(context: &NodeContext) -> [(&'static str, Vec<&Timings>); 3] {
    [
        ("http", vec![&context.http.timings]),
        ("native", context.drivers.iter().map(Mailbox::timings).collect()),
        ("redis", context.drivers.iter().map(Mailbox::redis_timings).collect()),
    ]
}

/// Requests by front, kind and outcome, and their latencies.
fn requests(page: &mut Page, context: &NodeContext) {
    let mut all: Vec<(&str, &str, Sums)> = Vec::new();
    for (front, timings) in &timings_by_front(context) {
        for (kind, name) in MetricLabel::ALL {
            let mut sums = Sums::default();
            timings.iter().for_each(|one| one.add_to(kind, &mut sums));
            all.push((*front, name, sums));
        }
    }
    let labels: Vec<([(&str, &str); 3], u64)> = all
        .iter()
        .flat_map(|(front, kind, sums)| {
            RequestOutcome::ALL.iter().zip(sums.outcomes).map(move |((_, end), count)| {
                ([("front", *front), ("kind", *kind), ("outcome", *end)], count)
            })
        })
        .collect();
    let samples: Vec<_> = labels.iter().map(|(labels, count)| (&labels[..], *count)).collect();
    let help = "Requests of clients, by protocol, kind and outcome.";
    page.counter("ringdove_requests_total", help, &samples);
    let name = "ringdove_request_duration_seconds";
    page.histogram(name, "How long requests of clients took in this node.");
    for (front, kind, sums) in &all {
        let labels = [("front", *front), ("kind", *kind)];
        page.buckets(name, &labels, (&BUCKET_BOUNDS, &sums.buckets), sums.seconds);
    }
    let clients = context.clients.load(std::sync::atomic::Ordering::Relaxed);
    page.gauge("ringdove_clients", "Clients connected to this node.", &[(&[], clients)]);
    let help = "The most clients that this node takes.";
    page.gauge("ringdove_clients_max", help, &[(&[], context.admission.limits.clients)]);
    let help = "Clients that were refused because this node had no room for another.";
    page.counter(
        "ringdove_rejected_connections_total",
        help,
        &[(&[], context.admission.refused())],
    );
    let waiting = context.http.waiting.load(std::sync::atomic::Ordering::Relaxed);
    let help = "Long polls and event streams that are open at this node's HTTP front.";
    page.gauge("ringdove_http_waiting_requests", help, &[(&[], waiting)]);
}

/// How long the shards work between two polls.
fn turns(page: &mut Page, context: &NodeContext) {
    let sum = |of: &dyn Fn(&TurnCounts) -> u64| -> u64 {
        context.drivers.iter().map(|it| of(it.turns())).sum()
    };
    let buckets = Vec::from_iter((0..=TURN_BOUNDS.len()).map(|at| sum(&|it| it.buckets[at].get())));
    let seconds = sum(&|it| it.nanoseconds.get()) as f64 / 1e9;
    let name = "ringdove_turn_duration_seconds";
    page.histogram(name, "How long the shards worked at a stretch, while new requests waited.");
    page.buckets(name, &[], (&TURN_BOUNDS, &buckets), seconds);
    let long =
        Work::ALL.map(|(work, name)| ([("work", name)], sum(&|it| it.long[work as usize].get())));
    let samples = Vec::from_iter(long.iter().map(|(labels, count)| (&labels[..], *count)));
    let help = "Turns of 50 ms or more, by the kind of work that took the most of each.";
    page.counter("ringdove_long_turns_total", help, &samples);
}

/// The sums over the shards. A sum has no sample unless all shards answered: it would be too small,
/// and Prometheus would take a counter that falls for a restart.
fn shards(page: &mut Page, reports: &[Option<ShardGauges>]) {
    let stalled = reports.iter().filter(|it| it.is_none()).count();
    page.gauge("ringdove_shards", "Shards of this node.", &[(&[], reports.len())]);
    let help = "Shards that did not answer this scrape. Sums over shards are absent meanwhile.";
    page.gauge("ringdove_shards_stalled", help, &[(&[], stalled)]);
    let sum = |of: &dyn Fn(&ShardGauges) -> u64| {
        reports.iter().try_fold(0u64, |sum, it| Some(sum.saturating_add(of(it.as_ref()?))))
    };
    // One disk that refuses writes decides this, whatever the stalled shards would report.
    let refuses = reports.iter().flatten().any(|it| it.disk != DiskState::Fine);
    let writable = (refuses || stalled == 0).then_some(u64::from(!refuses));
    let gauges: [(&str, &str, Option<u64>); 11] = [
        ("keys", "Keys with a value on this node.", sum(&|it| it.keys)),
        ("key_memory_bytes", "Memory that the cached keys take.", sum(&|it| it.key_memory)),
        ("history_bytes", "The size of the versions on this node.", sum(&|it| it.history_bytes)),
        ("index_runs", "Sorted runs of the index on the disk.", sum(&|it| it.index.runs)),
        ("conflicts", "Keys with conflicting values on this node.", sum(&|it| it.shard.conflicts)),
        ("requests_open", "Requests in flight in the shards.", sum(&|it| it.shard.requests)),
        (
            "requests_open_bytes",
            "Bytes of keys and values that they hold.",
            sum(&|it| it.shard.request_bytes),
        ),
        (
            "watchers",
            "Watches and requests for changes that wait in the shards.",
            sum(&|it| it.shard.watchers),
        ),
        (
            "recovering_slots",
            "Slots that count for no read, because this node is catching up.",
            sum(&|it| it.shard.recovering),
        ),
        ("hint_bytes", "Bytes of the hints that are kept.", sum(&|it| it.shard.hint_bytes)),
        ("storage_writable", "1 if all disks of this node take writes, else 0.", writable),
    ];
    for (name, help, value) in gauges {
        page.gauge(&format!("ringdove_{name}"), help, &known(value));
    }
    let backlog_ms = reports
        .iter()
        .try_fold(0, |most: u64, it| Some(most.max(it.as_ref()?.shard.expiry_backlog_ms)));
    page.gauge(
        "ringdove_expiry_backlog_seconds",
        "How long ago the keys expired that this node is removing now, or how far the pruning of history is behind.",
        &known(backlog_ms.map(|ms| ms / 1000)),
    );
    // A machine that does not tell its memory sets no limit.
    let most = sum(&|it| it.key_memory_max).filter(|most| *most < u64::MAX);
    page.gauge("ringdove_key_memory_max_bytes", "The size of the key cache.", &known(most));
    let counters: [(&str, &str, Option<u64>); 24] = [
        ("usual_frames", "Frames about keys that took the fast path.", sum(&|it| it.shard.fast)),
        ("unusual_frames", "Frames about keys that took the slow path.", sum(&|it| it.shard.slow)),
        (
            "batched_commands",
            "Redis commands, and deletes of many keys at once, that ran in a batch.",
            sum(&|it| it.shard.batched),
        ),
        (
            "declined_commands",
            "Redis commands that left their batch, and were sent as requests.",
            sum(&|it| it.shard.batched_declined),
        ),
        ("forwards", "Requests forwarded to a replica.", sum(&|it| it.shard.forwards)),
        (
            "overloads",
            "Requests refused because too many were in flight.",
            sum(&|it| it.shard.overloads),
        ),
        (
            "diverted_commands",
            "Commands of this node's clients that did not go to the preferred replica of their key.",
            sum(&|it| it.shard.diverted),
        ),
        (
            "hedged_reads",
            "Reads for which a further replica was asked, because the first was overdue.",
            sum(&|it| it.shard.hedges),
        ),
        ("short_reads", "Reads answered below their level.", sum(&|it| it.shard.short_reads)),
        (
            "short_writes",
            "Writes acknowledged below their level.",
            sum(&|it| it.shard.short_writes),
        ),
        (
            "relayed_writes",
            "Writes sent to a relay in another zone, once for each zone.",
            sum(&|it| it.shard.relayed_writes),
        ),
        (
            "relay_resends",
            "Relayed writes sent again directly, once for each replica.",
            sum(&|it| it.shard.relay_resends),
        ),
        ("repairs", "Repairs of replicas after reads.", sum(&|it| it.shard.repairs)),
        ("sync_rounds", "Rounds of anti-entropy.", sum(&|it| it.shard.sync_rounds)),
        (
            "slots_synced",
            "Slots made equal to another replica's.",
            sum(&|it| it.shard.slots_synced),
        ),
        ("slots_dropped", "Slots dropped after rebalancing.", sum(&|it| it.shard.slots_dropped)),
        (
            "deferred_reads",
            "Reads that missed the page cache, and that other threads did for a shard.",
            sum(&|it| it.shard.deferred_reads),
        ),
        (
            "blocking_reads",
            "Reads for which a whole shard may have waited for the disk.",
            sum(&|it| it.shard.blocking_reads + it.index.blocking_reads),
        ),
        ("key_cache_hits", "Key lookups that the cache answered.", sum(&|it| it.index.hits)),
        ("key_cache_misses", "Key lookups that read the index.", sum(&|it| it.index.misses)),
        ("key_cache_evictions", "Entries that left the cache.", sum(&|it| it.index.evictions)),
        (
            "index_rebuilds",
            "Rebuilds of a shard's index from its log, after damage.",
            sum(&|it| it.index.rebuilds),
        ),
        ("values_scrubbed", "Values read to check the disk.", sum(&|it| it.shard.scrubbed)),
        ("values_healed", "Unreadable values copied from a replica.", sum(&|it| it.shard.healed)),
    ];
    for (name, help, value) in counters {
        page.counter(&format!("ringdove_{name}_total"), help, &known(value));
    }
}

/// Hinted handoff: the writes kept for other members.
fn hints(page: &mut Page, stats: Option<&[ShardStats]>) {
    let hints = stats.map(|stats| stats.iter().map(|stats| stats.hints).sum::<HintStats>());
    let of = |field: fn(HintStats) -> u64| known(hints.map(field));
    let help = "Hints kept for members that are down.";
    page.gauge("ringdove_hints_pending", help, &of(|it| it.pending));
    page.counter("ringdove_hints_created_total", "Hints created.", &of(|it| it.created));
    page.counter("ringdove_hints_delivered_total", "Hints delivered.", &of(|it| it.delivered));
    let help = "Hints dropped because a later write replaced theirs.";
    page.counter("ringdove_hints_superseded_total", help, &of(|it| it.superseded));
    let declined = |it: &ShardStats| it.declined_hints.at_limit + it.declined_hints.at_headroom;
    let declined = known(stats.map(|stats| stats.iter().map(declined).sum()));
    let help = "Writes whose hints were declined for lack of memory or disk space.";
    page.counter("ringdove_hints_declined_total", help, &declined);
}

/// The log and its disk.
fn log(page: &mut Page, stats: Option<&[ShardStats]>, disk: Option<(Option<u64>, u64)>) {
    let copied = stats.map(|stats| stats.iter().map(|stats| stats.copied).sum());
    let help = "Bytes copied from other members, to catch up or to rebalance.";
    page.counter("ringdove_copied_bytes_total", help, &known(copied));
    let log = stats.map(|stats| stats.iter().map(|stats| stats.log).sum::<LogStats>());
    let of = |field: fn(LogStats) -> u64| known(log.map(field));
    let bytes = log.zip(disk).map(|(log, (_, key_files))| log.bytes + key_files);
    page.gauge("ringdove_log_bytes", "Size of the log on the disk.", &known(bytes));
    page.gauge("ringdove_log_live_bytes", "Live data in the log.", &of(|it| it.live));
    page.counter("ringdove_log_written_bytes_total", "Bytes written.", &of(|it| it.written));
    let help = "Bytes written again to free space.";
    page.counter("ringdove_log_moved_bytes_total", help, &of(|it| it.moved));
    let free = disk.and_then(|(free, _)| free);
    page.gauge("ringdove_disk_free_bytes", "Free bytes on the disk.", &known(free));
}

/// The cluster as this node sees it.
fn cluster(page: &mut Page, context: &NodeContext, status: &Status) {
    let help = "Seconds until the disk is full, if the log grows as in the last hour.";
    page.gauge("ringdove_disk_full_seconds", help, &known(status.node_disk_full_in_s));
    let sample = |health: &ClusterHealth| {
        ([("state", health.name())], u8::from(ClusterHealth::of(status) == Some(*health)))
    };
    let health = Vec::from_iter(ClusterHealth::ALL.iter().map(sample));
    let samples: Vec<_> = health.iter().map(|(labels, value)| (&labels[..], *value)).collect();
    let help = "1 for the health of the cluster as this node sees it.";
    page.gauge("ringdove_cluster_health", help, &samples);
    // A node that is in no cluster yet knows nothing of partitions.
    if status.cluster_id.is_empty() {
        return;
    }
    let id: Labels<'_> = &[("cluster_id", &status.cluster_id)];
    page.gauge("ringdove_cluster_info", "The cluster of this node.", &[(id, 1)]);
    let partitions = [
        ([("replicas", "all")], status.partitions_whole),
        ([("replicas", "quorum")], status.partitions_degraded),
        ([("replicas", "too_few")], status.partitions_unavailable),
    ];
    let samples: Vec<_> = partitions.iter().map(|(labels, value)| (&labels[..], *value)).collect();
    page.gauge("ringdove_partitions", "Partitions by how many replicas are up.", &samples);
    let help = "Further failures that every key tolerates at quorum.";
    page.gauge("ringdove_failures_tolerated", help, &[(&[], status.survives)]);
    if let Some(ring) = context.ring() {
        page.gauge("ringdove_ring_epoch", "The epoch of the ring.", &[(&[], ring.epoch.0)]);
        let help = "The protocol that the cluster has switched to.";
        page.gauge("ringdove_ring_protocol", help, &[(&[], ring.protocol)]);
        let moving = ring.partitions.iter().filter(|at| at.change.is_some() || at.goal.is_some());
        let help = "Partitions that are rebalancing, or wait for it.";
        page.gauge("ringdove_partitions_rebalancing", help, &[(&[], moving.count())]);
    }
}

/// Members by state, and the time since the last message from each.
fn members(page: &mut Page, members: &[MemberInfo]) {
    let mut states: BTreeMap<[(&str, &str); 2], u32> = BTreeMap::new();
    for reachable in ["up", "down"] {
        for state in ["normal", "joining", "growing", "leaving"] {
            states.insert([("reachable", reachable), ("state", state)], 0);
        }
    }
    for member in members {
        let reachable = if member.state.starts_with('U') { "up" } else { "down" };
        let state = match member.state.chars().nth(1) {
            Some('J') => "joining",
            Some('G') => "growing",
            Some('L') => "leaving",
            _ => "normal",
        };
        *states.entry([("reachable", reachable), ("state", state)]).or_default() += 1;
    }
    let samples: Vec<_> = states.iter().map(|(labels, count)| (&labels[..], *count)).collect();
    page.gauge("ringdove_members", "Members by state, as this node sees them.", &samples);
    let heard = members.iter().filter_map(|member| Some((member, member.seen_ms?)));
    let heard: Vec<_> = heard
        .map(|(member, ms)| {
            let labels = [("member", member.name.as_str()), ("id", member.id.as_str())];
            (labels, ms as f64 / 1000.0)
        })
        .collect();
    let samples: Vec<_> = heard.iter().map(|(labels, value)| (&labels[..], *value)).collect();
    page.gauge("ringdove_member_heard_seconds", "Seconds since a member was heard.", &samples);
}

/// The latency that each member reports, and whether it is slow.
fn latencies(page: &mut Page, members: &[MemberInfo], latencies: &BTreeMap<String, LatencyInfo>) {
    let reported = Vec::from_iter(members.iter().filter_map(|member| {
        let labels = [("member", member.name.as_str()), ("id", member.id.as_str())];
        Some((labels, latencies.get(&member.id)?))
    }));
    let seconds = reported.iter().map(|(labels, it)| (&labels[..], f64::from(it.ms) / 1000.0));
    let help = "The longest delay that a member has measured on itself: pauses, disk or link.";
    page.gauge("ringdove_member_latency_seconds", help, &Vec::from_iter(seconds));
    let slow = reported.iter().map(|(labels, it)| (&labels[..], u32::from(it.slow)));
    let help = "1 if a member is slow, and so yields its preferred keys, else 0.";
    page.gauge("ringdove_member_slow", help, &Vec::from_iter(slow));
}

/// How many findings have each code and grade.
fn all_findings(page: &mut Page, findings: &[Finding]) {
    let mut counts: BTreeMap<[(&str, &str); 2], u32> = BTreeMap::new();
    for finding in findings {
        *counts.entry([("code", &finding.code), ("grade", &finding.grade)]).or_default() += 1;
    }
    let samples = Vec::from_iter(counts.iter().map(|(labels, count)| (&labels[..], *count)));
    let help = "Findings of `ringdove doctor` at this node, by their code and grade.";
    page.gauge("ringdove_findings", help, &samples);
}

/// The problems of single members that need an operator.
fn member_problems(page: &mut Page, findings: &[Finding]) {
    let bad = findings.iter().filter(|finding| finding.grade == Severity::Bad.name());
    let labels = BTreeSet::from_iter(bad.filter_map(|finding| match finding.members.as_slice() {
        [member] => Some([("member", member.as_str()), ("code", finding.code.as_str())]),
        _ => None,
    }));
    let samples = Vec::from_iter(labels.iter().map(|labels| (&labels[..], 1_u32)));
    let help = "Problems of members as this node sees them, by their code in `ringdove doctor`.";
    page.gauge("ringdove_member_problem", help, &samples);
}

/// How far the clock of each member is from this node's.
fn clocks(page: &mut Page, context: &NodeContext, members: &[MemberInfo]) {
    let offsets = context.clock_offsets();
    let measured = members.iter().filter_map(|member| {
        let labels = [("member", member.name.as_str()), ("id", member.id.as_str())];
        Some((labels, *offsets.get(&member.id.parse().ok()?)? as f64 / 1000.0))
    });
    let measured = Vec::from_iter(measured);
    let samples = Vec::from_iter(measured.iter().map(|(labels, seconds)| (&labels[..], *seconds)));
    let help =
        "Seconds by which the clock of a member is ahead of this node's; negative if it is behind.";
    page.gauge("ringdove_member_clock_offset_seconds", help, &samples);
}

/// The problems that this node has found in itself.
fn memory(page: &mut Page, memory: &NodeMemory) {
    let MemoryInfo { available, resident, parts, .. } = memory.info();
    let help = "The memory that this node may use.";
    page.gauge("ringdove_memory_available_bytes", help, &known(available));
    let help = "The resident set of this node's process.";
    page.gauge("ringdove_memory_resident_bytes", help, &known(Some(resident)));
    let parts = Vec::from_iter(parts.iter().map(|(name, it)| ([("part", name.as_str())], it)));
    let used = Vec::from_iter(parts.iter().map(|(labels, it)| (&labels[..], it.used)));
    page.gauge("ringdove_memory_used_bytes", "The memory that each part takes.", &used);
    let limits = parts.iter().filter_map(|(labels, it)| Some((&labels[..], it.limit?)));
    let help = "The memory that each part may take.";
    page.gauge("ringdove_memory_limit_bytes", help, &Vec::from_iter(limits));
}

fn notices(page: &mut Page, context: &NodeContext) {
    let mut counts: BTreeMap<[(&str, &str); 2], u32> = BTreeMap::new();
    for notice in context.notices.all() {
        let grade = notice.severity.name();
        *counts.entry([("code", notice.code), ("grade", grade)]).or_default() += 1;
    }
    let samples: Vec<_> = counts.iter().map(|(labels, count)| (&labels[..], *count)).collect();
    let help = "Problems of this node, by their code and grade in `ringdove doctor`.";
    page.gauge("ringdove_notices", help, &samples);
}

/// The Redis commands that this node has refused as unsupported.
fn refused_commands(page: &mut Page, context: &NodeContext) {
    let refusals = redis_notices::refusals(context);
    let mut counts: BTreeMap<[(&str, &str); 1], u64> = BTreeMap::new();
    for (refusal, count) in &refusals {
        *counts.entry([("command", &refusal.command)]).or_default() += count;
    }
    let samples = Vec::from_iter(counts.iter().map(|(labels, count)| (&labels[..], *count)));
    let help = "Redis commands that were refused as unsupported in the last hour.";
    page.gauge("ringdove_redis_refused_commands", help, &samples);
}

/// The files with the secrets and the certificate. A node that has none has no samples.
fn credential_files(page: &mut Page, context: &NodeContext) {
    let gauges = context.secrets.gauges();
    let files = [
        ([("file", "secret")], gauges.map(|it| it.secrets_load)),
        ([("file", "certificate")], gauges.and_then(|it| it.certificate_loads)),
    ];
    let samples = files.iter().filter_map(|(labels, ok)| Some((&labels[..], u8::from((*ok)?))));
    let help = "1 if the file could be used when it was last read, else 0.";
    page.gauge("ringdove_credential_file_ok", help, &samples.collect::<Vec<_>>());
    let expiry = gauges.and_then(|it| it.certificate_expiry_s);
    let expiry = expiry.map(|seconds| u64::try_from(seconds).unwrap_or(0));
    let help = "When the certificate chain of --tls-cert expires, in seconds since 1970.";
    page.gauge("ringdove_certificate_expiry_timestamp_seconds", help, &known(expiry));
}

/// The work of the drivers.
fn drivers(page: &mut Page, context: &NodeContext) {
    let mut sum = Metrics::default();
    context.drivers.iter().for_each(|driver| driver.counters().add_to(&mut sum));
    sum.each(|name, help, value| {
        page.counter(&format!("ringdove_driver_{name}_total"), help, &[(&[], value)]);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(disk: DiskState) -> Option<ShardGauges> {
        let shard = ringdove_core::shard::Metrics { fast: 5, ..Default::default() };
        let index = Default::default();
        Some(ShardGauges {
            shard,
            keys: 3,
            key_memory: 10,
            key_memory_max: 100,
            history_bytes: 0,
            index,
            disk,
            is_returning: false,
            lacks: RecoveryState::default(),
        })
    }

    /// The samples of a page, without its comments.
    fn samples(write: impl FnOnce(&mut Page)) -> Vec<String> {
        let mut page = Page::default();
        write(&mut page);
        page.finish().lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn sums_have_no_sample_while_a_shard_is_stalled() {
        let all = samples(|page| shards(page, &vec![shard(DiskState::Fine); 2]));
        for sample in ["keys 6", "usual_frames_total 10", "storage_writable 1", "shards_stalled 0"]
        {
            assert!(all.contains(&format!("ringdove_{sample}")), "{sample}: {all:?}");
        }
        let stalled = ["ringdove_shards 2", "ringdove_shards_stalled 1"];
        assert_eq!(samples(|page| shards(page, &[shard(DiskState::Fine), None])), stalled);
        let full = samples(|page| shards(page, &[None, shard(DiskState::Full)]));
        assert_eq!(full[2..], ["ringdove_storage_writable 0"]);
        assert_eq!(samples(|page| hints(page, None)), [""; 0]);
        let disk = Some((Some(7), 2));
        assert_eq!(samples(|page| log(page, None, disk)), ["ringdove_disk_free_bytes 7"]);
    }

    #[test]
    fn the_size_of_the_log_has_no_sample_while_the_disk_hangs() {
        let all = samples(|page| log(page, Some(&[ShardStats::default()]), None));
        assert!(all.contains(&"ringdove_log_live_bytes 0".to_owned()), "{all:?}");
        assert!(!all.iter().any(|line| line.starts_with("ringdove_log_bytes")), "{all:?}");
    }
}
