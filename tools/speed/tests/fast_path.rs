//! The usual load stays on the short path: no frame of it is handled as a message, and next to nothing is allocated.

use ringdove_speed::{BATCH, Kind, Nodes};

/// Allocations for each request, in the shards of all three nodes. Some are made for each batch, not for each request.
const MOST: [(Kind, f64); 2] = [(Kind::Put, 0.3), (Kind::Get, 0.1)];
const BATCHES: u64 = 40;

#[test]
fn a_usual_request_builds_no_message_and_allocates_next_to_nothing() {
    let mut nodes = Nodes::new(20_000, 100);
    for (kind, most) in MOST {
        // Buffers grow to their size first.
        nodes.prepare(kind);
        nodes.serve();
        let (before, mut allocations) = (nodes.metrics(), 0);
        for _ in 0..BATCHES {
            nodes.prepare(kind);
            allocations += allocation_counter::measure(|| nodes.serve()).count_total;
        }
        let after = nodes.metrics();
        assert_eq!(after.slow, before.slow, "{kind:?}");
        // A read has a request, a question and an answer; a write has two questions, and two answers.
        let frames = if kind == Kind::Get { 3 } else { 5 };
        assert_eq!(after.fast - before.fast, frames * BATCHES * BATCH as u64, "{kind:?}");
        let each = allocations as f64 / (BATCHES * BATCH as u64) as f64;
        assert!(each < most, "{kind:?}: {each} allocations");
    }
}
