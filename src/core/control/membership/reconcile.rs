//! How two members come to know the same: datagrams have a fingerprint, and if it differs, they find out where.
//!
//! Fingerprint → hashes of 64 buckets → digests of the members in buckets that differ → what either lacks, addresses
//! before names. While nothing changes this costs only the eight bytes in each heartbeat, however many members there
//! are. It finds what rumours missed: each round that brought something is followed by the next at once. A new member
//! is told everything at once, on a connection.
//!
//! Invariant: a node asks for one comparison at a time, and answers a limited number. The head of a datagram names the
//! member that compares. Answers go where that member is known to listen, not where the datagram came from: that may be
//! the outside of its network, or another node. Not here: what is news (`claims`).

use std::time::Duration;

use rand::RngExt;

use super::super::{Effect, Now};
use super::claims::Source;
use super::fingerprints::bucket;
use super::{Membership, rumours};
use crate::ring::{MemberNumber, NodeId};
use crate::wire::datagram::Datagram;
use crate::wire::gossip::{
    self, BucketHashes, Digest, Digests, Gossip, GossipHeader, MemberState, News, Pull,
};

/// How often a comparison is asked for while fingerprints differ.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);
/// How soon after one that brought something.
const FOLLOW_UP_DELAY: Duration = Duration::from_millis(50);
/// How often while the rings differ, too, which usually explains it.
const SLOW_COMPARE_INTERVAL: Duration = Duration::from_secs(5);
/// How many datagrams answer one.
const DIGESTS_MAX: usize = 2;
const FACTS_MAX: usize = 4;
/// The most bytes of a pull that say what the sender wants; the rest is for what it knows better.
const WANT_MAX: usize = 600;
/// How many datagrams a second are answered.
const MAX_ANSWERS_PER_SECOND: u32 = 200;
/// How often a node tells all members that its ring has changed (those in contact with it know at once), whether its
/// disks take writes, or that others must lead.
const DETAILS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Reconciliation {
    /// When a comparison may next be asked for.
    next: Now,
    /// The last one that was asked for.
    asked: Option<Comparison>,
    /// Since when answers are counted, and how many there were.
    counted: (Now, u32),
    /// When this node may next say something new of itself.
    details: Now,
}

/// A comparison that this node asked for.
#[derive(Debug, Clone, Copy)]
struct Comparison {
    with: MemberNumber,
    /// Whether it brought something, so that the next one with the same member may, too.
    more: bool,
}

impl Reconciliation {
    pub fn new(now: Now) -> Self {
        Reconciliation {
            next: now,
            asked: None,
            counted: (now, 0),
            details: now + DETAILS_INTERVAL,
        }
    }

    fn may_answer(&mut self, now: Now) -> bool {
        if now.saturating_sub(self.counted.0) >= COMPARE_INTERVAL {
            self.counted = (now, 0);
        }
        self.counted.1 += 1;
        self.counted.1 <= MAX_ANSWERS_PER_SECOND
    }
}

impl Membership {
    /// A datagram came from a member: does it know what this node knows?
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
        // It may have left since the last comparison.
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

    /// When there is something to do about comparisons.
    pub(super) fn next_comparison(&self) -> Option<Now> {
        self.reconciliation.asked.filter(|asked| asked.more).map(|_| self.reconciliation.next)
    }

    pub(super) fn on_root(
        &mut self,
        now: Now,
        from: MemberNumber,
        root: &BucketHashes,
        effects: &mut Vec<Effect>,
    ) {
        if !self.reconciliation.may_answer(now) {
            return;
        }
        let own = self.fingerprints.bucket_hashes();
        let differ = |of: &MemberNumber| own[bucket(*of)] != root.buckets[bucket(*of)];
        let mut of = Vec::from_iter(self.others.keys().copied().chain([self.me]).filter(differ));
        if of.is_empty() {
            return;
        }
        // With a random start, digests that do not fit now have the same chance next time; whole buckets are done
        // soonest.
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

    pub(super) fn digests(&self, from: MemberNumber, digests: &Digests, effects: &mut Vec<Effect>) {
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
        let mut room = WANT_MAX;
        want.retain(|digest| {
            let fits = digest.bytes() <= room;
            room -= if fits { digest.bytes() } else { 0 };
            fits
        });
        first.append(&mut second);
        let news = gossip::take_fitting(&mut first, 10 + WANT_MAX - room, News::bytes);
        if !want.is_empty() || !news.is_empty() {
            let pull = Pull { head: self.head(digests.head.from), want, news };
            self.send(from, Datagram::Pull(pull), effects);
        }
    }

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
                let on_facts = Gossip { head: self.head(pull.head.from), news };
                self.send(from, Datagram::Facts(on_facts), effects);
            }
        }
    }

    /// The result of a comparison: this node's own, or one that the other asked for.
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
            asked.more = true;
            self.reconciliation.next = self.reconciliation.next.min(now + FOLLOW_UP_DELAY);
        }
    }

    /// All that this node knows of members, for one that knows nothing yet.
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

    /// A member tells this one all that it knows.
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

    /// When rumours must be told, if there are any. The only other member needs no news about itself.
    pub(super) fn rumours_due(&self) -> Option<Now> {
        let some = match self.others.len() {
            0 | 1 => self.rumours.contains(self.me),
            _ => !self.rumours.is_empty(),
        };
        some.then_some(self.next_rumours)
    }

    /// Tells a few members the current rumours.
    pub(super) fn gossip(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.send_new_details(now);
        if self.rumours_due().is_none_or(|due| now < due) {
            return;
        }
        self.next_rumours = now + rumours::GOSSIP_INTERVAL;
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

    /// Notes whether this node can have no ring decided, so that others must lead.
    pub fn set_cannot_lead(&mut self, now: Now, unable: bool) {
        if self.local.cannot_lead != unable {
            self.local.cannot_lead = unable;
            self.reconciliation.details = self.reconciliation.details.max(now + FOLLOW_UP_DELAY);
        }
    }

    /// When this node has something new to say of itself.
    pub(super) fn details_due(&self) -> Option<Now> {
        let said = self.local.announced == self.current_details();
        (!said).then_some(self.reconciliation.details)
    }

    /// These details are sent at long intervals: they change all members' fingerprints.
    fn send_new_details(&mut self, now: Now) {
        if self.details_due().is_some_and(|due| due <= now) {
            self.reconciliation.details = now + DETAILS_INTERVAL;
            self.local.announced = self.current_details();
            self.local.version += 1;
            self.update_fingerprint(self.me);
        }
    }
}
