//! The order in which connections get their turns.

use super::super::limit::LIMIT_MIN;
use super::*;

const ROUND: Duration = Duration::from_millis(5);
/// The index of a client that is not part of a flood.
const OTHER: usize = 5_000;

/// A driver whose clients' commands are answered in the order in which they began.
struct Model {
    queue: FairQueue,
    now: Duration,
    /// The client of each command in flight.
    running: VecDeque<usize>,
    answered: Vec<usize>,
}

impl Model {
    /// Each of the clients has an endless pipeline.
    fn flooded_by(clients: usize) -> Self {
        let mut model = Model {
            queue: FairQueue::new(ConcurrencyLimit::new(16_384, 1)),
            now: Duration::ZERO,
            running: VecDeque::new(),
            answered: vec![0; clients],
        };
        model.queue.tick(model.now, Duration::default);
        for at in 0..clients {
            let commands = model.queue.allowance(at).commands;
            model.begin(at, commands);
        }
        model
    }

    fn begin(&mut self, at: usize, commands: usize) {
        self.running.extend(std::iter::repeat_n(at, commands));
        self.queue.set_in_flight(at, self.queue.clients[at].in_flight + commands);
        self.queue.on_served(at, commands, true);
        self.queue.enqueue(at);
    }

    /// Runs rounds in each of which `capacity` commands are answered. Returns the most commands that were
    /// in flight.
    fn run(&mut self, rounds: usize, capacity: usize) -> usize {
        let mut most = 0;
        for _ in 0..rounds {
            self.now += ROUND;
            self.queue.tick(self.now, Duration::default);
            for at in self.running.drain(..capacity.min(self.running.len())) {
                self.answered[at] += 1;
                self.queue.set_in_flight(at, self.queue.clients[at].in_flight - 1);
            }
            for _ in 0..self.queue.len() {
                let Some(turn) = self.queue.next_turn() else { break };
                self.begin(turn.at, turn.commands);
            }
            most = most.max(self.running.len());
        }
        most
    }
}

#[test]
fn a_flood_stays_within_one_bound_and_its_clients_share_the_capacity() {
    for clients in [10, 1_000] {
        let mut model = Model::flooded_by(clients);
        model.run(200, 500);
        model.answered.fill(0);
        // The target delay is five rounds, and the last turn may exceed the limit.
        let most = model.run(2_000, 500);
        assert!(most <= 5 * 500 + 300, "{most}");
        assert_eq!(model.answered.iter().sum::<usize>(), 2_000 * 500);
        let share = 2_000 * 500 / clients;
        assert!(model.answered.iter().all(|it| *it >= share * 3 / 4), "{:?}", model.answered);
    }
}

#[test]
fn a_flood_of_commands_that_are_all_overdue_stays_bounded() {
    let mut model = Model::flooded_by(1_000);
    model.run(2_000, 2);
    let most = model.run(10_000, 2);
    assert!(most <= 3 * LIMIT_MIN, "{most}");
}

#[test]
fn a_short_pipeline_passes_a_flood_and_a_long_one_waits_for_its_turn() {
    let mut model = Model::flooded_by(1_000);
    model.run(200, 500);
    assert_eq!(model.queue.allowance(OTHER).commands, SHORT_PIPELINE);
    model.queue.on_served(OTHER, SHORT_PIPELINE, true);
    assert_eq!(model.queue.allowance(OTHER).commands, 0);
}

#[test]
fn a_single_command_passes_whatever_is_in_flight() {
    let mut model = Model::flooded_by(1_000);
    for _ in 0..200 {
        model.run(1, 0);
        let allowance = model.queue.allowance(OTHER);
        assert!(allowance.commands >= 1 && !allowance.is_within_limit);
    }
}

#[test]
fn commands_for_a_dead_node_hold_back_only_the_clients_that_have_sent_them() {
    let mut model = Model::flooded_by(100);
    let stuck = model.run(100, 0);
    assert_eq!(model.run(100, 0), stuck);
    // One reply in time shows that this client does not wait for that node.
    model.queue.set_in_flight(OTHER, 1);
    model.queue.enqueue(OTHER);
    assert_eq!(model.queue.next_turn(), None);
    model.queue.set_in_flight(OTHER, 0);
    assert_eq!(model.queue.next_turn().map(|turn| turn.at), Some(OTHER));
    assert_eq!(model.queue.allowance(OTHER).commands, LIMIT_MIN);
}

#[test]
fn one_late_reply_does_not_hold_a_client_back_until_a_dead_node_has_timed_out() {
    let mut model = Model::flooded_by(100);
    model.queue.set_in_flight(OTHER, 1);
    model.run(100, 0);
    model.queue.set_in_flight(OTHER, 0);
    model.run(100, 0);
    model.queue.enqueue(OTHER);
    assert_eq!(model.queue.next_turn().map(|turn| (turn.at, turn.commands)), Some((OTHER, 1)));
}

#[test]
fn closed_connections_leave_nothing_behind() {
    let mut model = Model::flooded_by(100);
    (0..100).for_each(|at| model.queue.remove(at));
    model.run(100, 0);
    assert_eq!((model.queue.len(), model.queue.next_deadline()), (0, None));
    assert_eq!(model.queue.allowance(0).commands, 256);
}
