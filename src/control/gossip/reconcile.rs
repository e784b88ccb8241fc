//! Anti-entropy for the membership state: two members whose fingerprints differ find and exchange
//! the differences.
//!
//! The exchange narrows down in steps: the fingerprint, the hashes of 64 buckets, the digests of
//! the members in buckets that differ, and finally the updates that either side lacks, addresses
//! before names. While nothing changes, this costs only eight bytes per heartbeat, however many
//! members there are. It repairs what rumours missed. A round that brought something is followed by
//! the next at once. A new member gets the full state in one message, over TCP.
//!
//! Invariants: a node runs one comparison at a time, and answers a limited number per second.
//! Answers go to the known address of the member that the datagram's header names. The source
//! address is not used, because it may belong to a NAT or to another node. `claims` merges the
//! updates.

use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::ring::{MemberNumber, NodeId};
use ringdove_protocol::wire::datagram::Datagram;
use ringdove_protocol::wire::gossip::{
    self, BucketHashes, Digest, Digests, Gossip, GossipHeader, MemberState, News, Pull,
};

use super::claims::Source;
use super::fingerprints::bucket;
use super::{Membership, rumours};
use crate::event::{Effect, Now};

/// How often a comparison is asked for while fingerprints differ.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);
/// The delay of the next comparison after one that brought something.
const FOLLOW_UP_DELAY: Duration = Duration::from_millis(50);
/// How often a comparison is asked for while the rings differ, too, which normally explains the
/// different fingerprints.
const SLOW_COMPARE_INTERVAL: Duration = Duration::from_secs(5);
/// The most datagrams of digests, and of facts, in one answer.
const DIGESTS_MAX: usize = 2;
const FACTS_MAX: usize = 4;
/// The most bytes of a pull that list what its sender wants. The rest is for the updates that it
/// offers.
const WANT_MAX: usize = 600;
/// The most requests that are answered per second.
const MAX_ANSWERS_PER_SECOND: u32 = 200;
/// How often, at most, a node gossips new details: its ring, whether its disks accept writes, and
/// whether it can lead. Members in direct contact learn of its ring at once.
const DETAILS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Reconciliation {
    /// When a comparison may next be asked for.
    next: Now,
    /// The last comparison that this node asked for.
    asked: Option<Comparison>,
    /// Since when answers are counted.
    counted_since: Now,
    /// How many answers there were since then.
    answers: u32,
    /// When this node may next gossip new details of itself.
    details: Now,
}

/// A comparison that this node asked for.
#[derive(Debug, Clone, Copy)]
struct Comparison {
    with: MemberNumber,
    /// Whether the comparison brought something, so that another with the same member may, too.
    more: bool,
}

impl Reconciliation {
    pub fn new(now: Now) -> Self {
        Reconciliation {
            next: now,
            asked: None,
            counted_since: now,
            answers: 0,
            details: now + DETAILS_INTERVAL,
        }
    }

    fn may_answer(&mut self, now: Now) -> bool {
        if now.saturating_sub(self.counted_since) >= COMPARE_INTERVAL {
            self.counted_since = now;
            self.answers = 0;
        }
        self.answers += 1;
        self.answers <= MAX_ANSWERS_PER_SECOND
    }
}

impl Membership {
    /// Starts a comparison if the fingerprint in a member's datagram differs from this node's.
    pub(super) fn compare(
        &mut self,
        now: Now,
        with: MemberNumber,
        head: &GossipHeader,
        effects: &mut Vec<Effect>,
    ) {
        let fit =
            self.others.get(&with).is_some_and(|known| known.state() == Some(MemberState::Alive));
        if head.fingerprint == self.fingerprints.all() || now < self.reconciliation.next || !fit {
            return;
        }
        let every =
            if head.ring == self.ring_hash { COMPARE_INTERVAL } else { SLOW_COMPARE_INTERVAL };
        self.send_root(now, with, every, effects);
    }

    fn send_root(
        &mut self,
        now: Now,
        with: MemberNumber,
        every: Duration,
        effects: &mut Vec<Effect>,
    ) {
        self.reconciliation.next = now + every.mul_f64(self.random.random_range(0.8..1.2));
        self.reconciliation.asked = Some(Comparison { with, more: false });
        // The member may have left since the last comparison.
        let Some(id) = self.others.get(&with).map(|known| known.id) else { return };
        let root = BucketHashes { head: self.head(id), buckets: self.fingerprints.bucket_hashes() };
        self.send(with, Datagram::Root(root), effects);
    }

    /// Compares again with the same member, if the last comparison brought something.
    pub(super) fn compare_again(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if let Some(Comparison { with, more: true }) = self.reconciliation.asked
            && self.reconciliation.next <= now
        {
            self.send_root(now, with, COMPARE_INTERVAL, effects);
        }
    }

    /// When the follow-up comparison is due, if there is one.
    pub(super) fn next_comparison(&self) -> Option<Now> {
        self.reconciliation.asked.filter(|asked| asked.more).map(|_| self.reconciliation.next)
    }

    /// Answers a member's bucket hashes with the digests of the members in buckets that differ.
    pub(super) fn on_root(
        &mut self,
        now: Now,
        from: MemberNumber,
        root: &BucketHashes,
        effects: &mut Vec<Effect>,
    ) {
        // The rate limit bounds the work that other members can cause here. A dropped request is
        // repeated while the fingerprints differ.
        if !self.reconciliation.may_answer(now) {
            return;
        }
        let own = self.fingerprints.bucket_hashes();
        let differ = |of: &MemberNumber| own[bucket(*of)] != root.buckets[bucket(*of)];
        let mut of = Vec::from_iter(self.others.keys().copied().chain([self.me]).filter(differ));
        if of.is_empty() {
            return;
        }
        // Sort by bucket, so that whole buckets become equal soon. Start at random, so that digests
        // that do not fit this time do not starve.
        of.sort_unstable_by_key(|of| (bucket(*of), *of));
        let start = self.random.random_range(0..of.len());
        of.rotate_left(start);
        let mut digests = Vec::from_iter(of.into_iter().filter_map(|of| self.digest(of)));
        for _ in 0..DIGESTS_MAX {
            let digests = gossip::take_fitting(&mut digests, 0, Digest::bytes);
            if !digests.is_empty() {
                let digests = Digests { head: self.head(root.head.from), digests };
                self.send(from, Datagram::Digests(digests), effects);
            }
        }
    }

    /// Answers a member's digests with a pull, which asks for what is newer there and offers what
    /// is newer here.
    pub(super) fn on_digests(
        &self,
        from: MemberNumber,
        digests: &Digests,
        effects: &mut Vec<Effect>,
    ) {
        // Only one comparison runs at a time, so digests from another member are late or were never
        // asked for.
        if self.reconciliation.asked.is_none_or(|asked| asked.with != from) {
            return;
        }
        let (mut want, mut first, mut second) = (Vec::new(), Vec::new(), Vec::new());
        for theirs in &digests.digests {
            let Some(own) = self.digest(theirs.of) else { continue };
            let later = own.contact < theirs.contact || own.details < theirs.details;
            if own.claim < theirs.claim || later {
                want.push(own);
            }
            let (more, rest) = self.news_since(theirs);
            first.extend(more);
            second.extend(rest);
        }
        // The pull must fit into one datagram. What is left out still differs, and is found by the
        // next comparison.
        let mut room = WANT_MAX;
        want.retain(|digest| {
            let fits = digest.bytes() <= room;
            room -= if fits { digest.bytes() } else { 0 };
            fits
        });
        // Claims and addresses go before details, because the data plane waits for them.
        first.append(&mut second);
        let news = gossip::take_fitting(&mut first, 10 + WANT_MAX - room, News::bytes);
        if !want.is_empty() || !news.is_empty() {
            let pull = Pull { head: self.head(digests.head.from), want, news };
            self.send(from, Datagram::Pull(pull), effects);
        }
    }

    /// Merges the updates in a pull, and answers with those that it asks for.
    pub(super) fn on_pull(
        &mut self,
        now: Now,
        from: MemberNumber,
        pull: Pull,
        effects: &mut Vec<Effect>,
    ) {
        if !self.reconciliation.may_answer(now) {
            return;
        }
        let (mut first, mut second) = (Vec::new(), Vec::new());
        for wanted in &pull.want {
            let (more, rest) = self.news_since(wanted);
            first.extend(more);
            second.extend(rest);
        }
        self.on_facts(now, from, pull.news, effects);
        first.append(&mut second);
        for _ in 0..FACTS_MAX {
            let news = gossip::take_fitting(&mut first, 0, News::bytes);
            if !news.is_empty() {
                let facts = Gossip { head: self.head(pull.head.from), news };
                self.send(from, Datagram::Facts(facts), effects);
            }
        }
    }

    /// Merges the result of a comparison, whether this node or the other member started it.
    pub(super) fn on_facts(
        &mut self,
        now: Now,
        from: MemberNumber,
        news: Vec<News>,
        effects: &mut Vec<Effect>,
    ) {
        if self.merge_all(now, news, Source::Reconciliation, effects)
            && let Some(asked) =
                self.reconciliation.asked.as_mut().filter(|asked| asked.with == from)
        {
            // An answer is limited in size, so there may be more.
            asked.more = true;
            self.reconciliation.next = self.reconciliation.next.min(now + FOLLOW_UP_DELAY);
        }
    }

    /// The full membership state, for a new member.
    pub fn full_state(&self) -> Vec<News> {
        let all = self.others.keys().copied().chain([self.me]);
        let of = |of: MemberNumber| {
            let claim = self.digest(of)?.claim?;
            let accusers = self.others.get(&of).map(|known| known.accusers.clone());
            let (essentials, details) = self.metadata_of(of);
            Some(News {
                of,
                claim,
                accusers: accusers.unwrap_or_default(),
                contact: essentials,
                details,
            })
        };
        all.filter_map(of).collect()
    }

    /// Merges the full membership state that another member has sent.
    pub fn on_full_state(
        &mut self,
        now: Now,
        from: NodeId,
        news: Vec<News>,
        effects: &mut Vec<Effect>,
    ) {
        if self.ring.member_by_id(from).is_some() {
            self.merge_all(now, news, Source::Reconciliation, effects);
            // The shards of a new member wait for this.
            self.next_publish = now;
        }
    }

    /// When rumours are due to be sent, if there are any. With only one other member, only a rumour
    /// about this node is worth sending.
    pub(super) fn rumours_due(&self) -> Option<Now> {
        let some = match self.others.len() {
            0 | 1 => self.rumours.contains(self.me),
            _ => !self.rumours.is_empty(),
        };
        some.then_some(self.next_rumours)
    }

    /// Sends the queued rumours to a few random members.
    pub(super) fn gossip(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.send_new_details(now);
        if self.rumours_due().is_none_or(|due| now < due) {
            return;
        }
        self.next_rumours = now + rumours::GOSSIP_INTERVAL;
        // Suspects are included, because they may be alive. Down members would waste a
        // retransmission.
        let of_rank = |there: fn(Option<MemberState>) -> bool| {
            let those = self.others.iter().filter(|(_, known)| there(known.state()));
            Vec::from_iter(those.map(|(of, _)| *of))
        };
        let mut order =
            of_rank(|rank| matches!(rank, Some(MemberState::Alive | MemberState::Suspect)));
        if order.is_empty() {
            // No member was heard yet: any will do.
            order = of_rank(|rank| rank.is_none());
        }
        if order.is_empty() {
            return;
        }
        let mut told = Vec::new();
        for _ in 0..rumours::FANOUT.min(order.len()) {
            let mut at = self.random.random_range(0..order.len());
            while told.contains(&at) {
                at = (at + 1) % order.len();
            }
            told.push(at);
        }
        for at in told {
            self.send_rumours(order[at], effects);
        }
    }

    /// Records whether this node is unable to get a ring decided, so that others must lead.
    pub fn set_cannot_lead(&mut self, now: Now, unable: bool) {
        if self.local.cannot_lead != unable {
            self.local.cannot_lead = unable;
            let soon = now + FOLLOW_UP_DELAY;
            // The others report the flag as a problem, so its end does not wait for the interval.
            let has_recovered = !unable && self.local.details().cannot_lead;
            self.reconciliation.details =
                if has_recovered { soon } else { self.reconciliation.details.max(soon) };
        }
    }

    /// When this node's changed details are due to be gossiped, if they have changed.
    pub(super) fn details_due(&self) -> Option<Now> {
        let said = self.local.announced == self.current_details();
        (!said).then_some(self.reconciliation.details)
    }

    /// Publishes this node's changed details. That happens only at long intervals, because it
    /// changes the fingerprints of all members.
    fn send_new_details(&mut self, now: Now) {
        if self.details_due().is_some_and(|due| due <= now) {
            self.reconciliation.details = now + DETAILS_INTERVAL;
            self.local.announced = self.current_details();
            // The higher version makes other members replace the old details.
            self.local.version += 1;
            self.update_fingerprint(self.me);
        }
    }
}
