//! `members` as text.

use std::time::Duration;

use ringdove_protocol::wire::{MemberInfo, PlacementInfo};

use super::columns::columns;
use super::paint::Paint;
use super::placement::copies_text;
use super::words::{ago, wrapped};

/// The index of the column with the weights.
const WEIGHT: usize = 4;
/// The index of the column with the latencies.
const LATENCY: usize = 6;

/// One row per member, with its two-letter state; the leader is marked.
pub(crate) fn members_text(
    members: &[MemberInfo],
    placement: Option<&PlacementInfo>,
    width: usize,
    paint: Paint,
) -> String {
    if members.is_empty() {
        return "This node is in no cluster yet. `ringdove status` says why.\n".to_owned();
    }
    let mut rows =
        vec![head(&["ST", "NAME", "ADDRESS", "ZONE", "WEIGHT", "SHARE", "LATENCY", "HEARD", "ID"])];
    let mut sorted: Vec<&MemberInfo> = members.iter().collect();
    sorted.sort_by_key(|member| (&member.name, member.number));
    rows.extend(sorted.iter().map(|member| row(member, placement)));
    // Latencies are shown only while a member is slow, and weights only if they differ.
    let mut right = vec![WEIGHT, WEIGHT + 1, LATENCY];
    if !placement.is_some_and(|placement| placement.latencies.values().any(|it| it.slow)) {
        rows.iter_mut().for_each(|row| drop(row.remove(LATENCY)));
        right.pop();
    }
    if members.iter().all(|member| member.weight == members[0].weight) {
        rows.iter_mut().for_each(|row| drop(row.remove(WEIGHT)));
        right.pop();
    }
    let table = columns(&rows, &right, |row, column, cell| match (row, column) {
        (0, _) => paint.dim(cell),
        (_, 0) if cell.starts_with('U') => paint.good(cell),
        (_, 0) => paint.bad(cell),
        _ => cell.to_owned(),
    });
    let notes = sorted.iter().filter(|member| !member.note.is_empty());
    let notes: String = notes.map(|member| wrapped(&member.note, "", "  ", width)).collect();
    let legend = "U up, D down · N normal, J joining, G growing, L leaving · * leader";
    let copies =
        copies_text(placement).map(|it| wrapped(&format!("copies: {it}"), "", "  ", width));
    format!("{table}{}\n{}{notes}", paint.dim(legend), copies.unwrap_or_default())
}

fn head(names: &[&str]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

fn row(member: &MemberInfo, placement: Option<&PlacementInfo>) -> Vec<String> {
    let heard = match (member.me, member.seen_ms) {
        (true, _) => "answers".to_owned(),
        (false, Some(elapsed)) => format!("{} ago", ago(Duration::from_millis(elapsed))),
        // Before there is a cluster only nodes that answer are listed.
        (false, None) if member.state == "UJ" => "answers".to_owned(),
        (false, None) => "never".to_owned(),
    };
    let name = if member.leader { format!("{} *", member.name) } else { member.name.clone() };
    let next_zone = placement.and_then(|placement| placement.next_zone(&member.id));
    let zones = [member.zone.as_str()].into_iter().chain(next_zone);
    let zone =
        Vec::from_iter(zones.map(|zone| if zone.is_empty() { "-" } else { zone })).join(" → ");
    let share = member.share_percent.trim_end_matches(['%', ' ']);
    let latency = placement.and_then(|placement| placement.latencies.get(&member.id));
    let id = member.id.get(..8).unwrap_or(&member.id);
    vec![
        member.state.clone(),
        name,
        member.addr.clone(),
        zone,
        member.weight.to_string(),
        format!("{share} %"),
        latency.map_or_else(|| "-".to_owned(), |it| format!("{} ms", it.ms)),
        heard,
        id.to_owned(),
    ]
}
