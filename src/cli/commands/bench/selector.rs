//! Latency-aware choice of the node that will probably answer a request first.
//!
//! A node's mean latency, multiplied by its requests in flight, estimates how long one more request
//! would take there. So a node that pauses, is slow or refuses requests gets few of them, and
//! equally fast nodes get equal shares. An occasional probe goes to the next node round-robin,
//! because only an answer can show that a node has become faster.
//!
//! The mean latency is squared, because a node that is slower than the others, as while it catches
//! up, has a far longer tail. A node that was unreachable starts as a slow one, and regains its
//! share over a few seconds if it is fast.
//!
//! The mean is weighted by time, not by answers: a node that stalls gives few answers meanwhile,
//! yet every request that arrives during the stall waits. The mean changes slowly, because an
//! estimate that reacts strongly to one slow answer would send nearly all requests to one node
//! after another.
//!
//! Invariant: the choice depends only on the events that were reported here. Not here: which nodes
//! are replicas of a key (`Routes`), and which can take requests at all (`links`).

use std::time::{Duration, Instant};

/// One in this many requests is a probe, which goes to the next node round-robin.
const PROBE_EVERY: usize = 128;
/// The approximate time over which latency is averaged.
const AVERAGING_WINDOW: Duration = Duration::from_millis(500);
/// The longest time that one answer is weighted with. A longer gap between answers may only mean
/// that the node got no requests.
const SAMPLE_WEIGHT_MAX: Duration = Duration::from_millis(100);
/// The latency that a refusal counts as. Refusals are fast, and would otherwise attract requests.
const REFUSAL_PENALTY: Duration = Duration::from_millis(100);

/// The latency estimates of all nodes, by their indices.
#[derive(Debug, Default)]
pub(super) struct NodeSelector {
    nodes: Vec<Node>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Node {
    /// The requests that the node has not answered yet.
    in_flight: usize,
    /// The moving average of the node's latency, in seconds.
    mean_latency: f64,
    /// When the last answer came.
    answered: Option<Instant>,
}

impl NodeSelector {
    /// Adds a node, which gets the next index.
    pub(super) fn add(&mut self) {
        self.nodes.push(Node::default());
    }

    /// Notes that a request was sent to a node.
    pub(super) fn asked(&mut self, node: usize) {
        self.nodes[node].in_flight += 1;
    }

    /// Notes an answer with the latency `after`. It is weighted by the time since the node's
    /// previous answer.
    pub(super) fn answered(&mut self, node: usize, after: Duration, now: Instant) {
        let node = &mut self.nodes[node];
        node.in_flight -= 1;
        let part = node.answered.map_or(1.0, |last| {
            let alone = now.saturating_duration_since(last).min(SAMPLE_WEIGHT_MAX).as_secs_f64();
            alone / (alone + AVERAGING_WINDOW.as_secs_f64())
        });
        node.mean_latency += (after.as_secs_f64() - node.mean_latency) * part;
        node.answered = node.answered.max(Some(now));
    }

    /// Notes that a node refused a request, or that a request to it was lost.
    pub(super) fn failed(&mut self, node: usize, now: Instant) {
        self.answered(node, REFUSAL_PENALTY, now);
    }

    /// Notes that a connection to a node broke, or could not be opened.
    pub(super) fn lost(&mut self, node: usize, now: Instant) {
        let node = &mut self.nodes[node];
        (node.mean_latency, node.answered) =
            (node.mean_latency.max(REFUSAL_PENALTY.as_secs_f64()), Some(now));
    }

    /// Chooses the fastest of the nodes for which `fitting` returns something, and returns that
    /// result. Ties are broken round-robin by `turn`.
    pub(super) fn fastest<T>(
        &self,
        nodes: &[usize],
        turn: usize,
        fitting: impl Fn(usize) -> Option<T>,
    ) -> Option<T> {
        let (before, after) = nodes.split_at(turn.checked_rem(nodes.len())?);
        let mut fitting =
            after.iter().chain(before).filter_map(|node| Some((*node, fitting(*node)?)));
        if turn.is_multiple_of(PROBE_EVERY) {
            return fitting.next().map(|(_, found)| found);
        }
        let wait = |node: usize| {
            let Node { in_flight, mean_latency: standard, .. } = self.nodes[node];
            (in_flight + 1) as f64 * standard * standard
        };
        let first = fitting.min_by(|(one, _), (other, _)| wait(*one).total_cmp(&wait(*other)));
        first.map(|(_, found)| found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [usize; 3] = [0, 1, 2];
    const MS: Duration = Duration::from_millis(1);

    /// Sends `count` requests, one every 100 µs. Node 1 answers at the time that `slow` returns,
    /// the others after 2 ms. Returns how many requests each node got.
    fn send(
        selector: &mut NodeSelector,
        count: u32,
        slow: impl Fn(Duration) -> Duration,
    ) -> [usize; 3] {
        let (mut got, mut due) = ([0; 3], Vec::new());
        // The run starts after all answers of earlier runs.
        let nodes = selector.nodes.iter();
        let began = nodes.filter_map(|node| node.answered).max().unwrap_or_else(Instant::now);
        for turn in 0..count {
            let now = MS * turn / 10;
            due.retain(|(node, sent, end): &(usize, Duration, Duration)| {
                let ended = *end <= now;
                if ended {
                    selector.answered(*node, *end - *sent, began + *end);
                }
                !ended
            });
            let node = selector.fastest(&NODES, turn as usize, Some).expect("all fit");
            selector.asked(node);
            got[node] += 1;
            due.push((node, now, if node == 1 { slow(now) } else { now + MS * 2 }));
        }
        due.iter().for_each(|(node, sent, end)| {
            selector.answered(*node, *end - *sent, began + *end);
        });
        got
    }

    fn three() -> NodeSelector {
        let mut selector = NodeSelector::default();
        NODES.iter().for_each(|_| selector.add());
        selector
    }

    #[test]
    fn a_node_that_pauses_gets_few_requests_and_its_part_again_later() {
        let mut selector = three();
        let even = send(&mut selector, 10_000, |now| now + MS * 2);
        assert!(even.iter().all(|got| (3_000..3_700).contains(got)), "{even:?}");
        // Node 1 stalls for 50 ms of every 100 ms.
        let pauses = |now: Duration| {
            let end = now + MS * 2;
            let (phase, part) = (end.as_millis() / 50, end.as_micros() % 50_000);
            if phase % 2 == 0 { end } else { end + MS * 50 - Duration::from_micros(part as u64) }
        };
        let slow = send(&mut selector, 10_000, pauses);
        assert!(slow[1] < 500, "{slow:?}");
        send(&mut selector, 20_000, |now| now + MS * 2);
        let again = send(&mut selector, 10_000, |now| now + MS * 2);
        assert!(again[1] > 2_500, "{again:?}");
    }

    #[test]
    fn a_node_that_was_unreachable_gets_its_part_bit_by_bit_and_only_if_it_is_quick() {
        for (wait, least, most) in [(2, 2_500, 3_700), (6, 0, 500)] {
            let mut selector = three();
            send(&mut selector, 1_000, |now| now + MS * 2);
            selector.lost(1, selector.nodes[0].answered.expect("it answered"));
            let parts = [10_000, 30_000, 10_000].map(|count| {
                let got = send(&mut selector, count, |now| now + MS * wait);
                got[1]
            });
            assert!(parts[0] < 100 && (least..most).contains(&parts[2]), "{wait} ms: {parts:?}");
        }
    }

    #[test]
    fn a_node_that_refuses_at_once_does_not_attract_requests() {
        let (mut selector, mut refused) = (three(), 0);
        send(&mut selector, 1_000, |now| now + MS * 2);
        let began = selector.nodes[0].answered.expect("it answered");
        for turn in 0..10_000 {
            let now = began + MS * turn as u32 / 10;
            let node = selector.fastest(&NODES, turn, Some).expect("all fit");
            selector.asked(node);
            if node == 1 {
                refused += 1;
                selector.failed(node, now);
            } else {
                selector.answered(node, MS * 2, now);
            }
        }
        assert!(refused < 200, "{refused}");
    }

    #[test]
    fn only_nodes_that_fit_are_chosen() {
        let selector = three();
        for turn in 0..300 {
            assert_eq!(selector.fastest(&NODES, turn, |node| (node == 2).then_some(node)), Some(2));
        }
        assert_eq!(selector.fastest(&NODES, 1, |_| None::<usize>), None);
        assert_eq!(selector.fastest(&[], 1, Some), None);
    }
}
