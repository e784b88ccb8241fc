//! The hellos that a member sends to its seeds and to members that are down. They find:
//!
//! - a member that has moved to a seed's address, or that a seed's name now leads to;
//! - a node that has lost its disk and would found a second cluster, or that was restored and knows
//!   of no newer ring;
//! - another cluster behind the seeds, however late its records appear.
//!
//! Invariant: a healthy cluster without a name, whose seeds are the addresses of members, sends
//! none. `foreign_nodes` and `gossip` act on the answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::seq::IndexedRandom;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::datagram::{Hello, SoughtMember};

use crate::core::{Core, Phase};
use crate::event::{Effect, Now};
use crate::gossip::{Membership, RemoteMember};

/// The time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// The same while a member is down, so that a new node at its address is called before it votes.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// The most members of a cluster that searches at [`SEARCH_INTERVAL`]. In a larger one, some member
/// is always about to begin a round.
const MAX_SEARCHING_MEMBERS: usize = 64;
/// How many down members get a hello in one round.
const MAX_DOWN_MEMBERS_CALLED: usize = 8;
/// How long an address has to answer a call.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// The rounds of one member.
#[derive(Debug, Default)]
pub(crate) struct SeedCalls {
    /// When the last round began; `None` if the next one is due at once.
    last_round: Option<Now>,
    /// When the seeds that are members are called again, if a member is down then.
    next_full_round: Now,
    /// The addresses of the last round that are not those of live members.
    calls: BTreeMap<SocketAddr, Call>,
}

/// The calls to one address.
#[derive(Debug, Clone, Copy, Default)]
struct Call {
    /// When the first call since the last answer was sent.
    unanswered_since: Option<Now>,
    has_answered: bool,
}

impl Call {
    /// One missed answer is enough. A wiped node may have started there, which listens only briefly.
    fn is_late(&self, now: Now) -> bool {
        self.unanswered_since.is_some_and(|since| now >= since + ANSWER_TIME)
    }
}

fn is_anyone_down(members: &Membership) -> bool {
    !members.others.values().all(RemoteMember::usable)
}

impl SeedCalls {
    /// Makes a round due at once, because addresses have changed.
    pub fn call_now(&mut self) {
        self.last_round = None;
    }

    /// When the next round is due.
    pub fn next_deadline(&self, members: &Membership) -> Now {
        let searches = members.others.len() < MAX_SEARCHING_MEMBERS && is_anyone_down(members);
        let interval = if searches { SEARCH_INTERVAL } else { ROUND_INTERVAL };
        self.last_round.map_or(Duration::ZERO, |last| last + interval)
    }

    /// Sends a round of hellos, if one is due.
    pub fn tick(&mut self, core: &mut Core) {
        let Phase::Member(members) = &core.phase else { return };
        let now = core.me.now;
        if now < self.next_deadline(members) {
            return;
        }
        self.last_round = Some(now);
        if !holds(Rule::KeepCalling) && !is_anyone_down(members) {
            return;
        }
        core.me.seeds.look_up(now, &mut core.effects);
        let (up, down): (Vec<&RemoteMember>, Vec<&RemoteMember>) =
            members.others.values().partition(|known| known.usable());
        let mut seeds = core.me.seeds.addrs();
        seeds.remove(&core.me.config.advertise);
        let live: BTreeSet<SocketAddr> = up.iter().map(|known| known.addr).collect();
        let mut called: BTreeMap<SocketAddr, Option<SoughtMember>> =
            seeds.difference(&live).map(|addr| (*addr, None)).collect();
        // After a restore, members must know of each other's histories, which only hellos carry.
        if !down.is_empty() && now >= self.next_full_round {
            self.next_full_round = now + ROUND_INTERVAL;
            called.extend(seeds.iter().map(|addr| (*addr, None)));
        }
        // Only hellos carry the cluster's name, too.
        if !core.me.cluster_name().is_empty() {
            called.extend(up.choose(&mut core.random).map(|known| (known.addr, None)));
        }
        // Some of them each time, because in a large cluster many may be down.
        for known in down.sample(&mut core.random, MAX_DOWN_MEMBERS_CALLED) {
            called
                .insert(known.addr, Some(SoughtMember { id: known.id, name: known.name.clone() }));
        }
        let again = |addr: &SocketAddr| {
            let before = self.calls.get(addr).copied().unwrap_or_default();
            Call { unanswered_since: before.unanswered_since.or(Some(now)), ..before }
        };
        let watched = called.keys().filter(|addr| !live.contains(addr));
        self.calls = watched.map(|addr| (*addr, again(addr))).collect();
        for (at, seeks) in called {
            let call = Hello { seeks, ..core.member_hello(members, at) };
            core.effects.push(Effect::hello(at, call));
        }
    }

    /// Notes the answer to a call.
    pub fn on_hello(&mut self, core: &Core, hello: &Hello) {
        let Phase::Member(members) = &core.phase else { return };
        // A load balancer that has led a node back to itself leaves it a cluster of one. The address
        // then stays silent, because a new connection may lead to another node.
        let is_own = core.me.is_me(hello) && !members.others.is_empty();
        if let Some(call) = self.calls.get_mut(&hello.at).filter(|_| hello.answer || is_own) {
            *call = Call { unanswered_since: None, has_answered: true };
        }
    }

    /// The addresses that should answer heartbeats or hellos, but are late or silent.
    pub fn silent(&self, members: &Membership, now: Now) -> BTreeSet<SocketAddr> {
        // A member that is down at an address where some node answers needs no other transport.
        let is_answered = |addr: &SocketAddr| {
            self.calls.get(addr).is_some_and(|it| it.has_answered && !it.is_late(now))
        };
        let down = members.others.values().filter(|known| !known.up).map(|known| known.addr);
        let mut called = Vec::from_iter(self.calls.iter().filter(|(_, it)| it.is_late(now)));
        called.retain(|(addr, _)| !members.others.values().any(|it| it.up && it.addr == **addr));
        let silent = down.chain(called.into_iter().map(|(addr, _)| *addr));
        silent.filter(|addr| !is_answered(addr)).chain(members.late_addresses()).collect()
    }
}
