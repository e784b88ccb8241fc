//! Prints what a request costs in the shards of all nodes together:
//! `ringdove-speed [put|get|both|routed] [KEYS] [BATCHES] [NODES]`.

use std::time::{Duration, Instant};

use ringdove_speed::{BATCH, Kind, Nodes};

/// How many steps the reference loop takes.
const STEPS: u32 = 2_000_000;

fn main() -> Result<(), String> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let kinds = match args.first().map(String::as_str) {
        Some("put") => vec![Kind::Put],
        Some("get") => vec![Kind::Get],
        Some("routed") => vec![Kind::RoutedPut],
        Some("both") | None => vec![Kind::Put, Kind::Get],
        Some(other) => return Err(format!("{other:?} is not put, get, both or routed")),
    };
    let number = |place: usize, otherwise: u32| match args.get(place).map(|text| text.parse()) {
        None => Ok(otherwise),
        Some(Ok(number @ 1..)) => Ok(number),
        Some(_) => Err(format!("{:?} is not a number of keys, batches or nodes", args[place])),
    };
    let (keys, batches) = (number(1, 100_000)?, number(2, 400)?);
    let count = u16::try_from(number(3, 3)?).ok().filter(|count| *count <= 100);
    let mut nodes = Nodes::new(count.ok_or("there are at most 100 nodes")?, keys, 100);
    println!(
        "| request | keys | µs | steps of the reference | allocations | frames handled as messages |"
    );
    println!("|---|---|---|---|---|---|");
    for kind in kinds {
        println!("{}", measure(&mut nodes, kind, keys, batches));
    }
    Ok(())
}

fn measure(nodes: &mut Nodes, kind: Kind, keys: u32, batches: u32) -> String {
    nodes.warm_up(kind);
    let (mut took, mut allocations, before) = (Duration::ZERO, 0, nodes.metrics());
    let reference = reference();
    for _ in 0..batches {
        nodes.prepare(kind);
        let began = Instant::now();
        allocations += allocation_counter::measure(|| serve_measured(nodes)).count_total;
        took += began.elapsed();
    }
    let requests = f64::from(batches) * BATCH as f64;
    let each = took.as_secs_f64() / requests;
    let slow = (nodes.metrics().slow - before.slow) as f64 / requests;
    let allocations = allocations as f64 / requests;
    let steps = each / reference.as_secs_f64() * 1000.0;
    format!("| {kind:?} | {keys} | {:.2} | {steps:.0} | {allocations:.3} | {slow:.4} |", each * 1e6)
}

/// The part whose instructions `tools/speed/instructions` counts.
#[inline(never)]
fn serve_measured(nodes: &mut Nodes) {
    nodes.serve();
}

/// Measures the reference: the time of a thousand random accesses to memory that does not fit into
/// a core's cache. Speed differs between machines and from minute to minute, but a ratio to this
/// time can be compared with an earlier one.
fn reference() -> Duration {
    let mut places: Vec<u32> = (0..1 << 22).collect();
    // A fixed permutation, in which each element points to a distant one.
    let len = places.len() as u32;
    places.iter_mut().for_each(|place| *place = place.wrapping_mul(2_654_435_761) % len);
    let (began, mut at, mut sum) = (Instant::now(), 1, 0u32);
    for step in 0..STEPS {
        at = places[at as usize].wrapping_add(step) % len;
        sum = sum.rotate_left(5) ^ at;
    }
    std::hint::black_box(sum);
    began.elapsed() / (STEPS / 1_000)
}
