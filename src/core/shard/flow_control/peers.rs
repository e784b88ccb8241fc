//! What a shard knows of how its peers answer. That decides which replica is asked first, when a read is
//! hedged, and when a coordinator is probed. The README of the shard defines the words.
//!
//! The failure detector needs seconds to find that a host is gone, and as long to find a member slow. A
//! shard that waits for an answer notices within milliseconds, and need not wait for that peer again on
//! every read.
//!
//! A peer that has not answered a routed request for a while is sent a *probe*, which it can answer
//! at once. That tells a peer that is busy from one that is *silent*.
//!
//! Invariant: this only decides an order and timers. Any peer is still asked when its answer is needed.
//! Not here: the estimate itself (`latency`), and which members are down or slow (`control`).

use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, View};
use ringdove_protocol::rules::{Rule, holds};

use super::latency::{Latency, NOTICEABLE, Timed};

/// A peer that has missed writes is asked later for this long. After that, a read shows whether it has
/// caught up.
const LAGGING_FOR: Duration = Duration::from_millis(100);
/// A lagging peer ranks like one with this latency, because each stale answer costs a read repair.
const LAGGING_LATENCY: Duration = Duration::from_millis(20);
/// A slow member ranks like one with at least this latency. So it comes after a peer that has only just
/// become overdue, but before one that has stopped.
const SLOW_LATENCY: Duration = Duration::from_millis(200);
/// A routed request waits this long before its coordinator is probed. No peer is probed more often.
pub(in crate::shard) const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// A member that a view calls silent has been so for at least this long.
const SILENT_IN_VIEW_FOR: Duration = Duration::from_secs(2);
/// The hedge delay as a multiple of the usual latency. One needless hedge costs little, but many would add
/// load when all nodes are busy. The usual latency is higher then, so the delay grows with it.
const HEDGE_DELAY_FACTOR: u64 = 4;
const HEDGE_DELAY_MIN_MICROS: u64 = 5_000;
/// The hedge delay while no replica has answered a request of the same kind.
const HEDGE_DELAY_ASSUMED_MICROS: u64 = 40_000;
/// The hedge delay grows by this much for each read in flight. When a replica pauses, all its reads are
/// overdue together. Hedging them all would take about that long, and a busy node would only fall further
/// behind.
const HEDGE_DELAY_MICROS_PER_READ: u64 = 125;

/// The place of a peer in the order in which replicas are asked. Lower ranks come first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::shard) struct Rank {
    group: Group,
    /// 0 unless the recent latency is noticeable, and then one more for each doubling.
    latency: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    #[default]
    OwnZone,
    /// A high latency alone sends no request to another zone, where every request would have one.
    OtherZone,
    OverdueOrSlow,
}

/// The state of one peer.
#[derive(Debug, Default)]
struct Peer {
    latency: Latency,
    /// When it was first asked for something since its last message.
    unheard_since: Option<Duration>,
    /// Whether a request has waited for it in vain since its last message.
    is_overdue: bool,
    /// When it was first probed since its last message.
    probed_at: Option<Duration>,
    next_probe: Duration,
    lagging_until: Duration,
    /// What the view says about it.
    is_far: bool,
    is_slow: bool,
    /// Its lane drops large messages, or its disk hangs. So it stays silent whatever arrives from it.
    stays_silent: bool,
}

impl Peer {
    #[inline]
    fn rank(&self, at_least: Duration, now: Duration) -> Rank {
        let mut latency = at_least;
        if holds(Rule::RankByLatency) {
            latency = latency.max(self.latency.recent(now));
        }
        if let Some(since) = self.unheard_since {
            latency = latency.max(now.saturating_sub(since));
        }
        let is_slow = self.is_slow && holds(Rule::RankByLatency);
        if is_slow {
            latency = latency.max(SLOW_LATENCY);
        }
        let group = match self.is_far {
            _ if is_slow || self.is_overdue || self.stays_silent => Group::OverdueOrSlow,
            true => Group::OtherZone,
            false => Group::OwnZone,
        };
        if latency < NOTICEABLE {
            return Rank { group, latency: 0 };
        }
        Rank { group, latency: 1 + (latency.as_millis() / NOTICEABLE.as_millis()).ilog2() as u8 }
    }
}

/// The peers of a shard, by member number.
#[derive(Debug, Default)]
pub(in crate::shard) struct Peers(Vec<Option<Box<Peer>>>);

impl Peers {
    #[inline]
    fn get(&self, member: MemberNumber) -> Option<&Peer> {
        self.0.get(usize::from(member.0))?.as_deref()
    }

    #[inline]
    fn get_mut(&mut self, member: MemberNumber) -> Option<&mut Peer> {
        self.0.get_mut(usize::from(member.0))?.as_deref_mut()
    }

    /// Makes the other members of a view the peers, and notes what the view says about them.
    pub(in crate::shard) fn on_view(&mut self, view: &View, now: Duration) {
        let mut before = std::mem::take(&mut self.0);
        for member in view.ring.members.iter().map(|it| it.number).filter(|it| *it != view.me) {
            let index = usize::from(member.0);
            let mut peer = before.get_mut(index).and_then(Option::take).unwrap_or_default();
            peer.is_far = !view.is_near(member);
            peer.is_slow = view.slow.contains(&member);
            if peer.stays_silent != view.silent.contains(&member) {
                peer.stays_silent = !peer.stays_silent;
                peer.probed_at = peer.stays_silent.then(|| now.saturating_sub(SILENT_IN_VIEW_FOR));
            }
            self.0.resize_with(self.0.len().max(index + 1), || None);
            self.0[index] = Some(peer);
        }
    }

    /// Records that a peer was sent the request with this ID, which it can answer soon. Without a kind,
    /// the request is not timed.
    #[inline]
    pub(in crate::shard) fn on_request_sent(
        &mut self,
        member: MemberNumber,
        id: u64,
        kind: Option<Timed>,
        now: Duration,
    ) {
        let Some(peer) = self.get_mut(member) else { return };
        peer.unheard_since.get_or_insert(now);
        if let Some(kind) = kind {
            peer.latency.on_sent(id, kind, now);
        }
    }

    /// Records that a peer's message has arrived, which has this request ID.
    #[inline]
    pub(in crate::shard) fn on_message(&mut self, member: MemberNumber, id: u64, now: Duration) {
        let Some(peer) = self.get_mut(member) else { return };
        peer.latency.on_message(id, now);
        peer.unheard_since = None;
        peer.is_overdue = false;
        if !peer.stays_silent {
            peer.probed_at = None;
        }
    }

    /// Records that a request has waited for these peers in vain.
    pub(in crate::shard) fn mark_overdue(&mut self, members: impl Iterator<Item = MemberNumber>) {
        for member in members {
            if let Some(peer) = self.get_mut(member) {
                peer.is_overdue = true;
            }
        }
    }

    /// Records that a peer's answer showed that it has missed writes.
    pub(in crate::shard) fn mark_lagging(&mut self, member: MemberNumber, now: Duration) {
        if let Some(peer) = self.get_mut(member) {
            peer.lagging_until = now + LAGGING_FOR;
        }
    }

    /// Forgets what only holds for the lost connection to a peer.
    pub(in crate::shard) fn on_lane_lost(&mut self, member: MemberNumber) {
        let Some(peer) = self.get_mut(member) else { return };
        peer.latency.on_lane_lost();
        if !peer.stays_silent {
            peer.probed_at = None;
        }
    }

    /// Records a probe of a peer, unless it was probed just now. Returns whether to send it.
    pub(in crate::shard) fn begin_probe(&mut self, member: MemberNumber, now: Duration) -> bool {
        let Some(peer) = self.get_mut(member).filter(|it| now >= it.next_probe) else {
            return false;
        };
        peer.next_probe = now + PROBE_INTERVAL;
        peer.probed_at.get_or_insert(now);
        true
    }

    /// When a peer was first probed, if it has sent nothing since.
    #[inline]
    pub(in crate::shard) fn probed_at(&self, member: MemberNumber) -> Option<Duration> {
        self.get(member)?.probed_at
    }

    /// Whether a peer was asked at least a [`PROBE_INTERVAL`] ago, and has sent nothing since.
    pub(in crate::shard) fn is_probe_due(&self, member: MemberNumber, now: Duration) -> bool {
        let since = self.get(member).and_then(|it| it.unheard_since);
        self.is_overdue(member) || since.is_some_and(|since| since + PROBE_INTERVAL <= now)
    }

    /// Whether a request has waited for a peer in vain, and the peer has sent nothing since.
    pub(in crate::shard) fn is_overdue(&self, member: MemberNumber) -> bool {
        self.get(member).is_some_and(|it| it.is_overdue || it.stays_silent)
    }

    /// The rank of a peer as the coordinator of a request that any replica may take. This node has the
    /// best one.
    #[inline]
    pub(in crate::shard) fn rank(&self, member: MemberNumber, now: Duration) -> Rank {
        self.get(member).map_or_else(Rank::default, |it| it.rank(Duration::ZERO, now))
    }

    /// The rank of a peer that is asked for its copy. There it also matters whether it is lagging.
    #[inline]
    pub(in crate::shard) fn read_rank(&self, member: MemberNumber, now: Duration) -> Rank {
        self.get(member).map_or_else(Rank::default, |it| {
            it.rank(if now < it.lagging_until { LAGGING_LATENCY } else { Duration::ZERO }, now)
        })
    }

    /// Sorts the replicas that a read asks. Those of equal rank keep their order.
    pub(in crate::shard) fn sort_for_read(&self, members: &mut [MemberNumber], now: Duration) {
        members.sort_by_key(|member| self.read_rank(*member, now));
    }

    /// How long a read waits for the first of these `replicas` before it asks the next one as well. It goes
    /// by the fastest of them, so the latency of a bad replica does not postpone its own hedge.
    #[inline]
    pub(in crate::shard) fn hedge_delay(
        &self,
        replicas: &[MemberNumber],
        kind: Timed,
        reads_in_flight: usize,
    ) -> Duration {
        let usual = replicas.iter().filter_map(|it| self.get(*it)?.latency.usual_micros(kind));
        let delay = usual.min().map_or(HEDGE_DELAY_ASSUMED_MICROS, |usual| {
            (usual * HEDGE_DELAY_FACTOR).max(HEDGE_DELAY_MIN_MICROS)
        });
        Duration::from_micros(delay + reads_in_flight as u64 * HEDGE_DELAY_MICROS_PER_READ)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: MemberNumber = MemberNumber(1);
    const B: MemberNumber = MemberNumber(2);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn two_peers() -> Peers {
        Peers(vec![None, Some(Box::default()), Some(Box::default())])
    }

    /// Times a fetch that is sent at `sent` and answered `took` milliseconds later.
    fn answer(peers: &mut Peers, member: MemberNumber, sent: u64, took: u64) {
        peers.on_request_sent(member, sent, Some(Timed::Fetch), ms(sent));
        peers.on_message(member, sent, ms(sent + took));
    }

    fn first(peers: &Peers, now: u64) -> MemberNumber {
        let mut members = [A, B];
        peers.sort_for_read(&mut members, ms(now));
        members[0]
    }

    #[test]
    fn a_peer_with_a_high_latency_is_asked_last_whatever_else_it_sends() {
        let mut peers = two_peers();
        answer(&mut peers, A, 0, 9);
        assert_eq!(first(&peers, 10), A, "a small difference changes no order");
        answer(&mut peers, A, 10, 100);
        answer(&mut peers, B, 110, 15);
        peers.on_message(A, 7, ms(200));
        assert_eq!([200, 10_109, 10_110].map(|now| first(&peers, now)), [B, B, A]);
    }

    #[test]
    fn a_lagging_peer_is_asked_last_for_a_while_unless_the_other_one_is_overdue() {
        let mut peers = two_peers();
        peers.mark_lagging(A, ms(0));
        assert_eq!([99, 100].map(|now| first(&peers, now)), [B, A]);
        peers.mark_overdue([B].into_iter());
        assert_eq!(first(&peers, 99), A);
    }

    #[test]
    fn a_peer_of_another_zone_comes_first_only_if_the_near_one_is_overdue_or_slow() {
        let mut peers = two_peers();
        peers.get_mut(B).expect("a peer").is_far = true;
        answer(&mut peers, A, 0, 300);
        assert_eq!(first(&peers, 300), A);
        peers.mark_overdue([A].into_iter());
        assert_eq!(first(&peers, 300), B);
        peers.on_message(A, 7, ms(300));
        assert_eq!(first(&peers, 300), A);
        peers.get_mut(A).expect("a peer").is_slow = true;
        assert_eq!(first(&peers, 300), B);
    }

    #[test]
    fn a_slow_member_comes_before_a_peer_only_once_that_has_stopped() {
        let mut peers = two_peers();
        peers.get_mut(A).expect("a peer").is_slow = true;
        peers.on_request_sent(B, 1, Some(Timed::Fetch), ms(0));
        peers.mark_overdue([B].into_iter());
        assert_eq!([5, 100, 400].map(|now| first(&peers, now)), [B, B, A]);
    }

    #[test]
    fn the_hedge_delay_follows_the_fastest_replica_and_the_reads_in_flight() {
        let mut peers = two_peers();
        assert_eq!(peers.hedge_delay(&[A, B], Timed::Fetch, 0), ms(40), "nothing is known yet");
        answer(&mut peers, A, 0, 100);
        assert_eq!(peers.hedge_delay(&[A, B], Timed::Fetch, 0), ms(400));
        answer(&mut peers, B, 0, 1);
        let delays = [0, 80, 2_000].map(|reads| peers.hedge_delay(&[A, B], Timed::Fetch, reads));
        assert_eq!(delays, [5, 15, 255].map(ms));
    }

    #[test]
    fn a_peer_is_due_for_a_probe_only_if_it_has_sent_nothing_for_a_whole_interval() {
        let mut peers = two_peers();
        peers.on_request_sent(A, 1, None, Duration::ZERO);
        assert!(!peers.is_probe_due(A, PROBE_INTERVAL / 2));
        assert!(peers.is_probe_due(A, PROBE_INTERVAL));
        peers.on_message(A, 7, PROBE_INTERVAL);
        peers.on_request_sent(A, 2, None, PROBE_INTERVAL);
        assert!(!peers.is_probe_due(A, PROBE_INTERVAL * 3 / 2));
        assert!(peers.is_probe_due(A, PROBE_INTERVAL * 2));
    }
}
