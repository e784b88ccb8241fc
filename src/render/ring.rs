//! `ring` as text: one screen for a cluster of any size, or every partition.

use std::collections::BTreeMap;

use ringdove_protocol::ring::SLOTS;
use ringdove_protocol::wire::{PartitionInfo, PlacementInfo, RingInfo};

use super::columns::{columns, plain_columns};
use super::paint::Paint;
use super::placement::{copies_held, copies_text};
use super::words::{count, grouped, members as named, wrapped};

/// The number of columns for the slots, where the terminal is wide enough.
const WIDTH: usize = 64;
/// The minimum number of columns for the slots.
const WIDTH_MIN: usize = 8;
/// The most members that are drawn: in a larger cluster, the most and the least loaded.
const MEMBERS: usize = 20;
/// The fill levels of a column, in eighths.
const FULLNESS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// The slots of one member.
struct Holding<'a> {
    name: &'a str,
    slots: u32,
    /// The member's fair share of the slots; 0 for a leaving member.
    fair: u32,
    /// Slots held in each column of the drawing.
    drawn: [u32; WIDTH],
}

impl Holding<'_> {
    /// The deviation from the member's fair share, as a fraction of that share.
    fn deviation(&self) -> Option<f64> {
        let (slots, fair) = (f64::from(self.slots), f64::from(self.fair));
        (self.fair > 0).then(|| (slots - fair) / fair)
    }
}

/// The share of each member, and where in the ring its slots are.
pub(crate) fn ring_text(
    ring: &RingInfo,
    placement: Option<&PlacementInfo>,
    width: usize,
    paint: Paint,
) -> String {
    if ring.partitions.is_empty() {
        return "This node is in no cluster, so it has no ring. `ringdove status` says why.\n"
            .to_owned();
    }
    let holdings = holdings(ring);
    let members = holdings.len();
    let chosen = choose(&holdings);
    // The figures take 29 characters, in addition to the name.
    let figures =
        chosen.iter().map(|holding| holding.name.chars().count()).max().unwrap_or(0).max(4) + 29;
    let halves = std::iter::successors(Some(WIDTH), |drawn| Some(drawn / 2));
    let drawn =
        halves.take_while(|drawn| *drawn > WIDTH_MIN).find(|drawn| figures + drawn <= width);
    let drawn = drawn.unwrap_or(WIDTH_MIN);
    let mut rows = vec![heading(drawn)];
    rows.extend(chosen.iter().map(|holding| row(holding, drawn)));
    let table = columns(&rows, &[1, 2, 3], |row, column, cell| match (row, column) {
        (0, _) => paint.dim(cell),
        (_, 4) => paint.nth(0, cell),
        _ => cell.to_owned(),
    });
    let mut text = summary(ring, members, placement);
    text.extend(
        copies_text(placement).map(|it| wrapped(&format!("copies: {it}"), "", "  ", width)),
    );
    text.push_str(&rebalancing_line(ring));
    text.push_str(&joins(ring));
    text.push('\n');
    text.push_str(&table);
    if chosen.len() < members {
        let hidden = members - chosen.len();
        text.push_str(&format!("… and {hidden} members in between\n"));
    }
    let legend = format!(
        "A column is 1/{drawn} of the slots, as full as the member has them. `ring --all` lists all."
    );
    text + &paint.dim(&wrapped(&legend, "", "", width))
}

fn summary(ring: &RingInfo, members: usize, placement: Option<&PlacementInfo>) -> String {
    let sizes = || ring.partitions.iter().map(|partition| partition.slots);
    let (least, most) = (sizes().min().unwrap_or(0), sizes().max().unwrap_or(0));
    let size = if least == most { format!("{least}") } else { format!("{least} to {most}") };
    format!(
        "ring {} · {} · {} of {size} slots · {} of each\n",
        ring.epoch,
        count(members as u64, "member", "members"),
        count(ring.partitions.len() as u64, "partition", "partitions"),
        copies_held(ring.copies, members as u64, placement),
    )
}

/// The number of partitions that are rebalancing, on a line of its own.
fn rebalancing_line(ring: &RingInfo) -> String {
    let changing = ring.partitions.iter().filter(|at| !at.change.is_empty()).count();
    let waiting = ring.partitions.iter().filter(|at| at.change.is_empty() && !at.goal.is_empty());
    let waiting = waiting.count();
    if (changing, waiting) == (0, 0) {
        return String::new();
    }
    let paused = if ring.paused { " (paused)" } else { "" };
    let changing = count(changing as u64, "partition is", "partitions are");
    let waiting = count(waiting as u64, "waits", "wait");
    format!("{changing} rebalancing, {waiting}{paused}; `ring --all` lists them\n")
}

/// A line that names the members which get no data until an operator rebalances, or says that joins
/// are manual. Empty if neither applies.
fn joins(ring: &RingInfo) -> String {
    let staged = ring.members.iter().filter(|member| member.staged);
    let staged: Vec<&str> = staged.map(|member| member.name.as_str()).collect();
    match staged.as_slice() {
        [] if ring.manual => {
            "joins are manual: new members get no data until `ringdove apply rebalance`\n"
                .to_owned()
        }
        [] => String::new(),
        [one] => {
            format!("{one} has no data yet; to give it its share: `ringdove apply rebalance`\n")
        }
        some => format!(
            "{} have no data yet; to give them their shares: `ringdove apply rebalance`\n",
            named(some)
        ),
    }
}

fn holdings(ring: &RingInfo) -> Vec<Holding<'_>> {
    let nothing = |name| Holding { name, slots: 0, fair: 0, drawn: [0; WIDTH] };
    let mut by_name: BTreeMap<&str, Holding<'_>> = BTreeMap::new();
    for member in &ring.members {
        by_name.entry(&member.name).or_insert_with(|| nothing(&member.name)).fair += member.fair;
    }
    for partition in &ring.partitions {
        for replica in &partition.owners {
            let holding = by_name.entry(replica).or_insert_with(|| nothing(replica));
            holding.slots += u32::from(partition.slots);
            for slot in usize::from(partition.first)..usize::from(partition.first + partition.slots)
            {
                holding.drawn[(slot * WIDTH / usize::from(SLOTS)).min(WIDTH - 1)] += 1;
            }
        }
    }
    by_name.into_values().collect()
}

/// Chooses the members to draw: all, or those furthest above and below their fair share.
fn choose<'h, 'a>(holdings: &'h [Holding<'a>]) -> Vec<&'h Holding<'a>> {
    let mut chosen: Vec<&Holding<'_>> = holdings.iter().collect();
    if chosen.len() > MEMBERS {
        let off = |holding: &Holding<'_>| holding.deviation().unwrap_or(0.0);
        chosen.sort_by(|a, b| off(b).total_cmp(&off(a)).then(a.name.cmp(b.name)));
        chosen.drain(MEMBERS / 2..holdings.len() - MEMBERS / 2);
    } else {
        chosen.sort_by_key(|holding| holding.name);
    }
    chosen
}

fn heading(drawn: usize) -> Vec<String> {
    let last = SLOTS - 1;
    let scale = match drawn {
        16.. => format!("slot 0{last:>width$}", width = drawn - "slot 0".len()),
        _ => "WHERE".to_owned(),
    };
    ["NODE", "SLOTS", "HOLDS", "VS FAIR", &scale].map(str::to_owned).to_vec()
}

fn row(holding: &Holding<'_>, drawn: usize) -> Vec<String> {
    let column = |slots: &[u32]| {
        let slots: u32 = slots.iter().sum();
        let eighths = (slots as usize * 8).div_ceil(usize::from(SLOTS) / drawn);
        FULLNESS[eighths.min(8)]
    };
    let of_all = f64::from(holding.slots) * 100.0 / f64::from(SLOTS);
    let off =
        holding.deviation().map(|off| format!("{:+.1} %", off * 100.0).replace("-0.0", "+0.0"));
    let drawing: String = holding.drawn.chunks(WIDTH / drawn).map(column).collect();
    vec![
        holding.name.to_owned(),
        grouped(holding.slots.into()),
        format!("{of_all:.1} %"),
        off.unwrap_or_else(|| "-".to_owned()),
        drawing.trim_end().to_owned(),
    ]
}

/// The change that a partition is going through.
fn transition_text(partition: &PartitionInfo) -> String {
    let list = |names: &[String]| names.join(" ");
    let goal =
        (!partition.goal.is_empty()).then(|| format!("replicas will be {}", list(&partition.goal)));
    let former =
        (!partition.former.is_empty()).then(|| format!("old copy on {}", list(&partition.former)));
    let change = (!partition.change.is_empty()).then(|| partition.change.clone());
    [change, goal, former].into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Every partition with its replicas.
pub(crate) fn partitions_text(ring: &RingInfo) -> String {
    let mut rows = vec![["SLOTS", "COUNT", "REPLICAS", ""].map(str::to_owned).to_vec()];
    for partition in &ring.partitions {
        let last = u32::from(partition.first) + u32::from(partition.slots) - 1;
        rows.push(vec![
            format!("{}-{last}", partition.first),
            partition.slots.to_string(),
            partition.owners.join(" "),
            transition_text(partition),
        ]);
    }
    plain_columns(&rows, &[1])
}
