//! Some drawn histories, and fixed ones for what an operator can do to a copy.

use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::wire::RecoveryState;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// 24 MB of values of 10 kB, and a link of 20 Mbit/s.
fn plot(cause: Cause) -> Plot {
    Plot {
        cause,
        bytes_per_second: 2.5e6,
        round_trip: Duration::from_millis(20),
        reads_per_second: None,
        shards: 1,
        value_bytes: 10_000,
        slot_stride: 1,
        source_slowdown: 25.0,
    }
}

impl History {
    fn change(&mut self, change: RingChange) {
        let next = apply_changes(&self.ring, &[change], |it| self.is_up(it));
        self.ring = Arc::new(next.expect("it is granted"));
        self.world.publish(&self.ring);
    }

    /// What `status` says about a node.
    fn status_of(&mut self, node: usize) -> RecoveryState {
        self.request(Request::Question(Question::Status));
        self.world.run(RING_INTERVAL);
        let (_, mut status) = self.world.statuses.pop().expect("it is answered");
        status.recovering.remove(&number(node)).unwrap_or_default()
    }

    /// Lets time pass. Returns the bytes that the copying node has received meanwhile.
    fn received_in(&mut self, time: Duration) -> u64 {
        let receiver = self.plot.receiver();
        let before = self.world.machines[receiver].downlink.served;
        let until = self.world.now + time;
        while self.world.now < until {
            self.lead();
            self.world.run(RING_INTERVAL);
        }
        self.world.machines[receiver].downlink.served - before
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn copies_end_within_the_time_of_their_bytes() {
    for seed in 0..6 {
        let (line, violations) = run(seed, None);
        assert!(violations.is_empty(), "seed {seed}, {}: {line}", violations[0].checker);
    }
}

#[test]
fn a_handoff_does_not_fill_a_slow_link_with_summaries() {
    let plot = Plot {
        bytes_per_second: 250e3,
        round_trip: Duration::from_millis(1),
        reads_per_second: Some(3_000.0),
        shards: 16,
        slot_stride: 31,
        ..plot(Cause::Source)
    };
    let (_, violations) = History::new(101, plot).run();
    assert!(violations.is_empty(), "{}", violations[0]);
}

#[test]
#[ignore = "of the largest sizes"]
fn hints_and_pulls_together_keep_to_the_copy_rate() {
    const RATE: u64 = 500_000;
    for cause in [Cause::Hints, Cause::CatchUp, Cause::Join] {
        let mut history = History::new(1, plot(cause));
        history.change(RingChange::Setting(SettingChange::CopyRate(Some(RATE))));
        history.begin_copy();
        history.received_in(8 * SECOND);
        let rate = history.received_in(20 * SECOND) / 20;
        assert!((RATE * 7 / 10..RATE * 13 / 10).contains(&rate), "{cause:?}: {rate} B/s");
    }
}

#[test]
fn a_paused_copy_leaves_the_link_alone_and_can_be_resumed() {
    let mut history = History::new(2, plot(Cause::Join));
    history.begin_copy();
    assert!(history.received_in(4 * SECOND) > 1_000_000);
    history.change(RingChange::Pause);
    history.received_in(10 * SECOND);
    let rate = history.received_in(30 * SECOND) / 30;
    assert!(rate < 20_000, "{rate} B/s");
    assert!(history.lacked_by(FAR).next().is_some());
    history.change(RingChange::Resume);
    history.received_in(30 * SECOND);
    assert!(history.has_ended());
}

#[test]
#[ignore = "of the largest sizes"]
fn a_slow_source_holds_up_neither_the_copy_nor_its_estimate() {
    for value_bytes in [10_000, 100_000, 1_000_000] {
        // The slow source would need 20 s for one of the largest values.
        let (_, violations) = History::new(3, Plot { value_bytes, ..plot(Cause::Source) }).run();
        assert!(violations.is_empty(), "{}", violations[0]);
    }
}

#[test]
fn a_change_does_not_count_the_bytes_of_the_one_before() {
    let mut history = History::new(4, plot(Cause::Join));
    history.begin_copy();
    assert!((0..30).any(|_| history.received_in(SECOND) > 0 && history.has_ended()));
    assert!(history.status_of(FAR).copy.copied > 10_000_000);
    history.change(RingChange::Leave(number(1)));
    let copy = history.status_of(FAR).copy;
    assert!(copy.copied == 0 && copy.left() > 1_000_000, "{copy:?}");
}

#[test]
fn a_member_is_catching_up_while_hints_arrive() {
    let mut history = History::new(5, plot(Cause::Hints));
    history.begin_copy();
    history.received_in(3 * SECOND);
    // Comparisons need not have found any of the writes that the hints bring.
    assert!(RecoveryState { behind: 0, ..history.status_of(FAR) }.is_catching_up());
    history.received_in(30 * SECOND);
    assert!(history.has_ended() && !history.status_of(FAR).is_catching_up());
}
