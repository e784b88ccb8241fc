//! A plain load stays on the fast path: no frame is decoded into a message, and almost nothing is
//! allocated.

use ringdove_speed::{BATCH, Kind, Nodes};

const BATCHES: u64 = 40;

#[test]
fn a_plain_request_builds_no_message_and_allocates_next_to_nothing() {
    stays_on_the_fast_path(3, &[(Kind::Put, 0.3), (Kind::Get, 0.1)]);
}

#[test]
fn so_does_a_forwarded_request() {
    // Each node gets fewer requests, so its buffers take longer to reach their size.
    stays_on_the_fast_path(6, &[(Kind::Put, 1.2), (Kind::Get, 0.2)]);
}

#[test]
fn so_does_a_routed_write() {
    stays_on_the_fast_path(3, &[(Kind::RoutedPut, 0.6)]);
}

/// `limits` has the most allocations for each request, in the shards of all nodes together. They
/// are above zero because some allocations are made for each batch.
fn stays_on_the_fast_path(count: u16, limits: &[(Kind, f64)]) {
    let mut nodes = Nodes::new(count, 20_000, 100);
    for &(kind, most) in limits {
        nodes.warm_up(kind);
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
        // A read takes the request, one fetch and its answer. A write takes the request, two stores
        // and their acknowledgements. Forwarding adds a request and a reply.
        let forwards = after.forwards - before.forwards;
        assert_eq!(forwards > 0, count > 3 || kind == Kind::RoutedPut, "{kind:?}");
        let frames = if kind == Kind::Get { 3 } else { 5 };
        assert_eq!(
            after.fast - before.fast,
            frames * BATCHES * BATCH as u64 + 2 * forwards,
            "{kind:?}"
        );
        let each = allocations as f64 / (BATCHES * BATCH as u64) as f64;
        assert!(each < most, "{kind:?}: {each} allocations");
    }
}
