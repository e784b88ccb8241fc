//! A plan as text: the shares before and after, and the data that moves.

use ringdove_protocol::ring::SLOTS;
use ringdove_protocol::wire::{ChangePlan, PlanInfo, PlanWarning, PlannedMember};
use serde::Serialize;
use serde_json::Value;

use super::columns::columns;
use super::json_line;
use super::paint::Paint;
use super::placement::copies_json;
use super::words::{count, format_duration, grouped, members, size, wrapped};

/// The assumed rate at which a member copies or sends data, in bytes per second.
pub(crate) const COPY_RATE: u64 = 50_000_000;
/// The most members and links that are listed: the busiest ones.
const LISTED: usize = 20;

/// The size of one copy of the data in bytes, and the speed at which a member copies.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Volume {
    pub bytes: Option<u64>,
    pub per_second: u64,
}

/// A plan as text. `does` is the closing advice on how to apply it.
pub(crate) fn plan_text(
    change: &ChangePlan,
    id: &str,
    volume: Volume,
    does: &str,
    width: usize,
    paint: Paint,
) -> String {
    let plan = &change.info;
    let mut rows = vec![["NODE", "ZONE", "WEIGHT", "NOW", "THEN", "COPIES", "SENDS", ""]];
    let mut rows: Vec<Vec<String>> =
        rows.drain(..).map(|head| head.map(str::to_owned).to_vec()).collect();
    let mut members: Vec<&PlannedMember> = plan.members.iter().collect();
    let busy = |member: &PlannedMember| {
        let changes = member.fate != "stays";
        (!changes, std::cmp::Reverse(member.copies.max(member.sends)))
    };
    if members.len() > LISTED {
        members.sort_by(|a, b| busy(a).cmp(&busy(b)).then(a.name.cmp(&b.name)));
        members.truncate(LISTED);
    }
    members.sort_by(|a, b| a.name.cmp(&b.name));
    rows.extend(members.iter().map(|member| row(member, volume)));
    let table = columns(&rows, &[2, 3, 4, 5, 6], |row, _, cell| match row {
        0 => paint.dim(cell),
        _ => cell.to_owned(),
    });
    let hidden = plan.members.len() - members.len();
    let more = if hidden == 0 {
        String::new()
    } else {
        format!("… and {} with less to do\n", count(hidden as u64, "member", "members"))
    };
    let sentences = sentences(change, volume);
    let sentences: String = sentences.iter().map(|text| wrapped(text, "", "  ", width)).collect();
    let warning = |it: &PlanWarning| wrapped(&format!("Warning: {}", it.text), "", "  ", width);
    let warnings: String = change.warnings.iter().map(warning).collect();
    let legend = format!(
        "NOW and THEN: share of all keys. COPIES and SENDS: data moved. Plan {id}; nothing was changed."
    );
    let legend = wrapped(&legend, "", "", width);
    format!(
        "{table}{more}\n{}\n{sentences}{warnings}{}{does}\n",
        links(plan, volume),
        paint.dim(&legend)
    )
}

/// A plan as JSON.
#[derive(Serialize)]
struct PlanJson<'a> {
    #[serde(flatten)]
    plan: &'a PlanInfo,
    /// The argument of `apply --plan`.
    id: &'a str,
    /// The size of one copy of all data in bytes; `null` while there is no data.
    bytes: Option<u64>,
    /// The number of bytes that are copied.
    bytes_copied: Option<u64>,
    /// A lower bound on the time that the change takes.
    seconds: Option<u64>,
    copies_before: Value,
    copies_after: Value,
    warnings: &'a [PlanWarning],
}

/// A plan as JSON, with its size in bytes and its time.
pub(crate) fn plan_json(change: &ChangePlan, id: &str, volume: Volume) -> String {
    let (plan, bytes) = (&change.info, volume.bytes);
    json_line(&PlanJson {
        plan,
        id,
        bytes,
        bytes_copied: bytes.map(|bytes| bytes_of(copied(plan), bytes)),
        seconds: seconds(plan, volume),
        copies_before: copies_json(&change.copies_before),
        copies_after: copies_json(&change.copies_after),
        warnings: &change.warnings,
    })
}

/// The total number of slots that are copied.
fn copied(plan: &PlanInfo) -> u32 {
    plan.links.iter().map(|link| link.slots).sum()
}

/// A lower bound on the duration: the time that the busiest member needs to copy or send its data.
fn seconds(plan: &PlanInfo, volume: Volume) -> Option<u64> {
    let busiest = plan.members.iter().map(|m| m.copies.max(m.sends)).max().unwrap_or(0);
    volume.bytes.map(|bytes| bytes_of(busiest, bytes).div_ceil(volume.per_second.max(1)))
}

/// Formats a number of slots: as bytes if the size of the data is known, otherwise as a percentage
/// of one full copy.
fn amount(slots: u32, volume: Volume) -> String {
    match volume.bytes {
        _ if slots == 0 => "-".to_owned(),
        Some(bytes) => size(bytes_of(slots, bytes)),
        None => format!("{:.1} %", f64::from(slots) * 100.0 / f64::from(SLOTS)),
    }
}

fn bytes_of(slots: u32, all: u64) -> u64 {
    (u128::from(all) * u128::from(slots) / u128::from(SLOTS)) as u64
}

fn row(member: &PlannedMember, volume: Volume) -> Vec<String> {
    let holds = |slots: u32| match slots {
        0 => "-".to_owned(),
        slots => format!("{:.1} %", f64::from(slots) * 100.0 / f64::from(SLOTS)),
    };
    let zone = if member.zone.is_empty() { "-" } else { &member.zone };
    let fate = if member.fate == "stays" { "" } else { &member.fate };
    vec![
        member.name.clone(),
        zone.to_owned(),
        member.weight.to_string(),
        holds(member.slots),
        holds(member.slots_after),
        amount(member.copies, volume),
        amount(member.sends, volume),
        fate.to_owned(),
    ]
}

/// One line for each pair of members between which data moves, the largest amount first.
fn links(plan: &PlanInfo, volume: Volume) -> String {
    let mut links: Vec<_> = plan.links.iter().collect();
    links.sort_by(|a, b| b.slots.cmp(&a.slots).then((&a.to, &a.from).cmp(&(&b.to, &b.from))));
    let listed = links.iter().take(LISTED);
    let mut text: String = listed
        .map(|link| format!("{} → {}  {}\n", link.from, link.to, amount(link.slots, volume)))
        .collect();
    if let Some(rest) = links.get(LISTED..).filter(|rest| !rest.is_empty()) {
        let slots: u32 = rest.iter().map(|link| link.slots).sum();
        let links = count(rest.len() as u64, "link", "links");
        text.push_str(&format!("… and {} over {links}\n", amount(slots, volume)));
    }
    if text.is_empty() { "Nothing is copied.\n".to_owned() } else { text }
}

fn sentences(change: &ChangePlan, volume: Volume) -> Vec<String> {
    let ChangePlan { info: plan, copies_before: before, copies_after: after, .. } = change;
    let factor = (before != after).then(|| format!("Copies change from {before} to {after}."));
    let all = copied(plan);
    let mut copies = format!(
        "{} of {} get other replicas.",
        count(plan.rows.into(), "partition", "partitions"),
        grouped(plan.partitions_after.into()),
    );
    if all > 0 {
        let all = amount(all, Volume::default());
        copies.push_str(&format!(" Data copied: {all} of one full copy."));
    }
    let copies = if plan.rows == 0 { "No data moves.".to_owned() } else { copies };
    let cut = plan.partitions_after.saturating_sub(plan.partitions);
    let cut = (cut > 0).then(|| {
        format!(
            "Splitting adds {}, and moves no data.",
            count(cut.into(), "partition", "partitions")
        )
    });
    let time = seconds(plan, volume).filter(|_| all > 0).map(|seconds| {
        let took = format_duration(std::time::Duration::from_secs(seconds));
        format!("At {}/s per member that takes at least {took}.", size(volume.per_second))
    });
    let zones = (plan.zones_shared > 0).then(|| {
        format!(
            "In {} two of {} replicas would share a zone, because there are too few zones, or members in them.",
            count(plan.zones_shared.into(), "partition", "partitions"),
            plan.copies
        )
    });
    let rebalancing = (plan.under_way > 0).then(|| {
        format!(
            "{} rebalancing now, and would finish first.",
            count(plan.under_way.into(), "partition is", "partitions are")
        )
    });
    [
        factor,
        Some(copies),
        cut,
        time,
        risk(change),
        // Otherwise the plan has a warning of its own, which knows the zones.
        too_few_members_warning(plan).filter(|_| before == after && !after.is_by_zone()),
        down_members_warning(plan),
        zones,
        rebalancing,
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// A warning if too few members would be left for all replicas.
fn too_few_members_warning(plan: &PlanInfo) -> Option<String> {
    let left = plan.members.iter().filter(|member| member.fate != "leaves").count();
    if left == plan.members.len() || left >= usize::from(plan.copies) {
        return None;
    }
    Some(format!(
        "Only {} would be left, so all data would have {} instead of {}.",
        count(left as u64, "member", "members"),
        count(left as u64, "copy", "copies"),
        plan.copies
    ))
}

/// A warning that a leaving member does not wait for members that are down.
fn down_members_warning(plan: &PlanInfo) -> Option<String> {
    let leaves = plan.members.iter().any(|member| member.fate == "leaves");
    let down = plan.members.iter().filter(|member| member.down && member.copies > 0);
    let down: Vec<&str> = down.map(|member| member.name.as_str()).collect();
    (leaves && !down.is_empty()).then(|| {
        format!(
            "Data for {} has one replica fewer until that is up, because leaving members do not wait.",
            members(&down)
        )
    })
}

/// Says whether the affected partitions tolerate a further failure during the change, and if not,
/// why.
fn risk(change: &ChangePlan) -> Option<String> {
    let plan = &change.info;
    if plan.rows == 0 {
        return None;
    }
    if plan.rows_at_risk == 0 {
        return Some("Meanwhile each of them tolerates one more failure at quorum.".to_owned());
    }
    let down = plan.members.iter().filter(|member| member.down);
    let down: Vec<&str> = down.map(|member| member.name.as_str()).collect();
    let mut now = plan.members.iter().filter(|member| member.fate != "joins").count();
    if change.copies_before.is_by_zone() {
        now = plan.members.iter().filter(|member| member.slots > 0).count();
    }
    let before = change.copies_before.total();
    let why = match (now.min(before), down.as_slice()) {
        (1, _) => "each has one replica now".to_owned(),
        (2, _) => "each has two replicas now, and a quorum needs both".to_owned(),
        (_, []) if usize::from(plan.copies) < before || change.copies_after.is_by_zone() => {
            "they are left with fewer than three replicas".to_owned()
        }
        (_, []) => "they have too few replicas now".to_owned(),
        (_, [one]) => format!("{one} is down now"),
        (_, some) => format!("{} are down now", members(some)),
    };
    Some(format!(
        "Meanwhile {} of them tolerate no failure at quorum, because {why}.",
        grouped(plan.rows_at_risk.into())
    ))
}
