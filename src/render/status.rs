//! `status` as JSON, and as text: the health, the most serious problems, then the figures.

use ringdove_protocol::wire::{
    ClusterHealth, KeyCacheInfo, LogStats, MemoryInfo, PlacementInfo, ProgressInfo, Status,
};
use serde::Serialize;

use super::columns::columns;
use super::paint::Paint;
use super::placement::{copies_held, copies_text, json_with_placement};
use super::words::{count, list, size, wrapped};

/// The most entries of a rebalancing that are shown. There may be two for each member.
const MOVES_SHOWN: usize = 4;

/// What is shown with a status.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StatusDetails<'a> {
    pub(crate) placement: Option<&'a PlacementInfo>,
    pub(crate) key_cache: Option<KeyCacheInfo>,
    /// The size of the versions on the node.
    pub(crate) history_bytes: Option<u64>,
}

/// The status as JSON.
pub(crate) fn status_json(status: &Status, details: StatusDetails<'_>) -> String {
    #[derive(Serialize)]
    struct WithDetails<'a> {
        #[serde(flatten)]
        status: &'a Status,
        conflicts_final: bool,
        progress: ProgressInfo,
        #[serde(skip_serializing_if = "Option::is_none")]
        key_cache: Option<KeyCacheInfo>,
        #[serde(skip_serializing_if = "Option::is_none")]
        node_history_bytes: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        node_memory: Option<&'a MemoryInfo>,
    }
    let StatusDetails { placement, key_cache, history_bytes } = details;
    let progress = placement.and_then(|it| it.progress.clone()).unwrap_or_default();
    let conflicts_final = status.is_conflict_count_final();
    json_with_placement(
        &WithDetails {
            status,
            conflicts_final,
            progress,
            key_cache,
            node_history_bytes: history_bytes,
            node_memory: placement.and_then(|it| it.node_memory.as_ref()),
        },
        placement,
    )
}

/// The state of the cluster in sentences, and a small table of figures.
pub(crate) fn status_text(
    status: &Status,
    StatusDetails { placement, key_cache, history_bytes }: StatusDetails<'_>,
    width: usize,
    paint: Paint,
) -> String {
    let mut text = String::new();
    for sentence in &status.sentences {
        text.push_str(&headed(&wrapped(sentence, "", "  ", width), status, paint));
    }
    text.push('\n');
    let mut rows: Vec<Vec<String>> = Vec::new();
    let mut say = |label: &str, text: String| rows.push(vec![label.to_owned(), text]);
    if !status.cluster_id.is_empty() {
        say("cluster", cluster(status, placement));
        if let Some(copies) = copies_text(placement) {
            say("copies", copies);
        }
        say("ring", ring(status));
        say("data", data(status));
        // A status may lack the figures of the log.
        if status.node_log.bytes > 0 {
            say("disk", disk(status));
        }
        if status.node_log.written > 0 {
            say("written", write_amplification(status.node_log));
        }
        if let Some(text) = key_cache.and_then(cache) {
            say("cache", text);
        }
        if let Some(bytes) = history_bytes.filter(|bytes| *bytes > 0) {
            say("history", format!("{} of versions on this node", size(bytes)));
        }
    }
    say("asked", asked(status));
    let rows = super::columns::folded(&rows, width);
    text + &columns(&rows, &[], |_, column, cell| match column {
        0 => paint.bold(cell),
        _ => cell.to_owned(),
    })
}

/// If the sentence begins with the word for the cluster's health, puts that word in capitals and
/// colour.
fn headed(sentence: &str, status: &Status, paint: Paint) -> String {
    let label = sentence.split_once(':');
    let Some((word, rest)) = label.filter(|(it, _)| it.eq_ignore_ascii_case(&status.health)) else {
        return sentence.to_owned();
    };
    let word = word.to_uppercase();
    let word = match ClusterHealth::of(status) {
        Some(ClusterHealth::Healthy) => paint.good(&word),
        Some(ClusterHealth::Degraded) => paint.warn(&word),
        _ => paint.bad(&word),
    };
    format!("{word}:{rest}")
}

fn cluster(status: &Status, placement: Option<&PlacementInfo>) -> String {
    let up = match status.members - status.members_up.min(status.members) {
        0 => "all up".to_owned(),
        down => format!("{} up, {down} down", status.members_up),
    };
    let members = count(status.members.into(), "member", "members");
    let copies = copies_held(status.copies, status.members.into(), placement);
    format!("{} · {members}, {up} · {copies}", status.cluster_id)
}

fn cache(cache: KeyCacheInfo) -> Option<String> {
    // Rounded down, so that 100 % means that nothing was missed.
    let percent = (cache.hit_rate()? * 1_000.0).floor() / 10.0;
    let lookups = count(cache.hits.saturating_add(cache.misses), "lookup", "lookups");
    Some(format!("{} of keys on this node · hit rate {percent} % in {lookups}", size(cache.bytes)))
}

fn ring(status: &Status) -> String {
    let partitions = count(status.partitions.into(), "partition", "partitions");
    let moves = match status.moves.as_slice() {
        [] => "no data moving".to_owned(),
        moves if moves.len() <= MOVES_SHOWN => format!("rebalancing: {}", moves.join("; ")),
        moves => {
            let (first, rest) = moves.split_at(MOVES_SHOWN - 1);
            format!("rebalancing: {}; and {} more", first.join("; "), rest.len())
        }
    };
    let (epoch, whole) = (status.epoch, status.partitions_whole);
    format!("epoch {epoch} · {partitions}, {whole} with all replicas up · {moves}")
}

fn data(status: &Status) -> String {
    let keys = match status.bytes {
        0 => count(status.keys, "key", "keys"),
        bytes => format!("{} with {}", count(status.keys, "key", "keys"), size(bytes)),
    };
    let conflicts = match (status.conflicts, status.is_conflict_count_final()) {
        (0, true) => "none in conflict".to_owned(),
        (some, true) => format!("{some} in conflict"),
        (some, false) => format!("{some} in conflict so far (not final)"),
    };
    let hints = match status.hints_pending {
        0 => "no hints waiting".to_owned(),
        some => format!("{} waiting", count(some, "hint", "hints")),
    };
    format!("{keys}, {conflicts} · {hints}")
}

/// The log size and free space of the node that was asked.
fn disk(status: &Status) -> String {
    let LogStats { bytes, live, free, .. } = status.node_log;
    let free = format!(" · {} free", size(free));
    let lasts = status.node_disk_full_in_s.map(|seconds| {
        format!(", which lasts about {} at the present rate", duration_text(seconds))
    });
    let lasts = lasts.unwrap_or_default();
    format!("a log of {}, {} of it live{free}{lasts}", size(bytes), size(live))
}

/// The write amplification of a node's log.
fn write_amplification(LogStats { written, moved, .. }: LogStats) -> String {
    let times = (written + moved) as f64 / written as f64;
    format!(
        "{} of new records since the start · {times:.1} times as much with compaction",
        size(written)
    )
}

/// A rough duration, like `5 minutes`, `12 hours` or `30 days`.
fn duration_text(seconds: u64) -> String {
    match seconds / 60 {
        minutes @ 0..120 => count(minutes, "minute", "minutes"),
        minutes @ 120..2_880 => count(minutes / 60, "hour", "hours"),
        minutes => count(minutes / 1_440, "day", "days"),
    }
}

fn asked(status: &Status) -> String {
    match status.missing.as_slice() {
        [] if status.cluster_id.is_empty() => status.node.clone(),
        [] => format!("{}; all members answered", status.node),
        missing => {
            format!("{}; no answer from {}, so counts may be low", status.node, list(missing))
        }
    }
}
