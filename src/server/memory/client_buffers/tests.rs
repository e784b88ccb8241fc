//! Who gets room in the client buffers, and who waits.

use std::time::Duration;

use super::*;

const MIB: usize = 1 << 20;

/// Buffers with a pool of 20 MiB.
fn buffers() -> (Arc<Budget>, Arc<ClientBuffers>) {
    let budget = Budget::new(32 * MIB as u64);
    let buffers = ClientBuffers::new(&budget);
    (budget, buffers)
}

/// Asks for room as a woken client would.
fn grow(claim: &mut Claim, bytes: usize) -> bool {
    let mut ask = || claim.grow_or_wait(bytes, || Waker::noop().clone());
    ask() || ask()
}

#[test]
fn clients_get_room_in_their_order_and_small_ones_do_not_wait() {
    let (budget, buffers) = buffers();
    let mut claims = Vec::from_iter((0..6).map(|_| Claim::new(&buffers)));
    let served = Vec::from_iter(claims.iter_mut().map(|it| grow(it, 8 * MIB)));
    assert_eq!(served, [true, true, true, false, false, false]);
    assert!(Claim::new(&buffers).try_grow(100_000));
    claims.remove(2);
    assert!(!grow(&mut claims[3], 8 * MIB) && grow(&mut claims[2], 8 * MIB));
    claims.clear();
    assert_eq!(budget.used(), 0);
    assert!(!buffers.lock().is_overdraft_taken);
}

#[test]
fn clients_that_grow_in_steps_all_finish() {
    let (budget, buffers) = buffers();
    let mut claims = Vec::from_iter((0..50).map(|_| (Claim::new(&buffers), 0)));
    for _ in 0..2_000 {
        claims.retain_mut(|(claim, steps)| {
            *steps += usize::from(grow(claim, (*steps + 1) * MIB));
            assert!(budget.used() <= (20 + 12) * MIB as u64);
            *steps < 12
        });
    }
    assert!(claims.is_empty());
}

#[test]
fn memory_that_was_taken_without_room_holds_the_overdraft_back() {
    let (_, buffers) = buffers();
    let mut messages = Account::new(&buffers).share();
    messages.set(24 * MIB);
    let mut publisher = Claim::new(&buffers);
    assert!(!grow(&mut publisher, 8 * MIB));
    messages.set(16 * MIB);
    assert!(grow(&mut publisher, 8 * MIB));
}

#[test]
fn a_client_is_overdue_only_without_progress_and_needed_only_after_a_long_wait() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let mut stall = Stall::default();
    let overdue = [(0, 0), (5_000, 2), (5_001, 3), (5_002, 4)];
    let sending = |transferred| Progress { transferred, written: 0, has_unread_replies: false };
    let overdue = overdue.map(|(bytes, seconds)| stall.is_overdue(sending(bytes), at(seconds)));
    assert_eq!(overdue, [false, false, false, true]);

    let (_, buffers) = buffers();
    let mut claims = Vec::from_iter((0..3).map(|_| Claim::new(&buffers)));
    assert!(grow(&mut claims[0], 1_000) && grow(&mut claims[1], 30 * MIB));
    assert!(buffers.shortage(at(1_000)).is_none());
    assert!(!grow(&mut claims[2], 8 * MIB));
    let needs = |claim, seconds| buffers.shortage(at(seconds)).unwrap().needs(claim, 0);
    assert!(needs(&claims[1], 1_000) && !needs(&claims[1], 0) && !needs(&claims[0], 1_000));
}

#[test]
fn a_client_that_reads_40_kb_a_second_is_never_overdue() {
    const RATE: u64 = 40_000;
    // The first second in which a client is overdue if its window opens in steps of this size.
    let first_overdue = |buffered: u64, step: u64| {
        let start = Instant::now();
        let mut stall = Stall::default();
        (0..200).find(|&seconds| {
            let transferred = buffered + seconds * RATE / step * step;
            let progress = Progress { transferred, written: transferred, has_unread_replies: true };
            stall.is_overdue(progress, start + Duration::from_secs(seconds))
        })
    };
    assert_eq!(first_overdue(4_250_000, 130_000), None);
    assert_eq!(first_overdue(5_000_000, 450_000), None);
    assert_eq!(first_overdue(16 << 20, 1 << 20), None);
    assert_eq!(first_overdue(500_000_000, 2 << 20), None);
    // These do not read at all.
    assert_eq!(first_overdue(4_250_000, u64::MAX), Some(5));
    assert_eq!(first_overdue(5_000_000, u64::MAX), Some(15));
    assert_eq!(first_overdue(500_000_000, u64::MAX), Some(64));
}

#[test]
fn a_small_node_accepts_fewer_clients() {
    assert_eq!(clients_max(Some(256 << 20)), 1_310);
    assert!(clients_max(Some(2 << 30)) >= 10_000);
}
