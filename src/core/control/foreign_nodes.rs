//! Detects nodes that should be in this node's cluster but are not.
//!
//! Nodes that ran alone before they got common seeds are separate clusters, and so are machines
//! that were cloned from one image. Each of them would look healthy. Members send hellos to their
//! seeds for a while after each start, which reveals both cases.
//!
//! Invariant: a node is reported for a minute after its last hello, and the table is bounded. This
//! module only reports; it does not merge clusters.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::core::{Core, Phase};
use super::event::{Effect, Now};
use super::ignored::RECENT;
use super::membership::Membership;
use super::problems::{Problem, Subject};
use crate::wire::datagram::{FoundingStage, Hello};

/// The most nodes that are remembered.
const MAX_NODES: usize = 16;

/// Why another node is a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Other {
    /// A seed of this node, in another cluster.
    Foreign,
    /// A process with this node's ID, at another address.
    Copy,
}

/// The foreign nodes and copies of this node that were seen recently.
#[derive(Debug, Default)]
pub(super) struct ForeignNodes {
    /// The nodes by their advertised address, each with the time of its last hello.
    seen: BTreeMap<SocketAddr, (Other, Now)>,
    /// Whether it was logged that this node's own address is a loopback address.
    loopback_logged: bool,
}

impl ForeignNodes {
    /// Whether any such node was seen recently.
    pub fn any_recent(&self, now: Now) -> bool {
        self.recent(now).next().is_some()
    }

    fn recent(&self, now: Now) -> impl Iterator<Item = (SocketAddr, Other)> {
        let lately = self.seen.iter().filter(move |(_, (_, at))| now <= *at + RECENT);
        lately.map(|(addr, (other, _))| (*addr, *other))
    }

    /// The problem to report, if any such node was seen recently.
    pub fn problem(&self, members: &Membership, now: Now) -> Option<Problem> {
        let alone = members.ring.members.len() == 1;
        let of = |kind| self.recent(now).filter(move |(_, it)| *it == kind).map(|(at, _)| at);
        let foreign: Vec<SocketAddr> = of(Other::Foreign).collect();
        if !foreign.is_empty() {
            return Some(Problem::OtherCluster { at: foreign, alone });
        }
        let copy = of(Other::Copy).next().filter(|_| alone);
        copy.map(|at| Problem::CopyOfMe { at })
    }
}

impl ForeignNodes {
    /// Whether this node runs alone although it has seen nodes that should be in its cluster.
    pub(super) fn is_isolated(&self, core: &Core) -> bool {
        let Phase::Member(members) = &core.phase else { return false };
        members.ring.members.len() == 1 && self.any_recent(core.me.now)
    }

    /// Warns, once, if this node advertises a loopback address but has remote seeds.
    pub(super) fn log_loopback(&mut self, core: &mut Core) {
        if self.loopback_logged || !core.me.config.advertise.ip().is_loopback() {
            return;
        }
        if let Some(problem) = loopback(core) {
            self.loopback_logged = true;
            let sentence = problem.of(Subject::Node).sentence();
            core.effects.push(Effect::Log(log::Level::Warn, sentence));
        }
    }

    /// Notes the sender of a hello if it should be in this node's cluster but is not. Only the
    /// first such node is logged.
    pub(super) fn on_hello(&mut self, core: &mut Core, hello: &Hello) {
        let Phase::Member(members) = &core.phase else { return };
        let FoundingStage::Founded { cluster, .. } = hello.stage else { return };
        let (now, at) = (core.me.now, hello.card.addr);
        let seeds = core.me.seeds.addrs();
        let other = if cluster != members.ring.cluster {
            // Another cluster is a problem only if the operator listed it as a seed. A seed may
            // advertise another address than the one at which it was asked.
            let called = hello.answer && seeds.contains(&hello.at);
            if !called && !seeds.contains(&at) {
                return;
            }
            Other::Foreign
        } else if hello.card.id == core.me.state.id && at != core.me.config.advertise {
            Other::Copy
        } else {
            return;
        };
        let is_new = !self.any_recent(now);
        let heard = &mut self.seen;
        heard.retain(|_, (_, last)| now <= *last + RECENT);
        if heard.len() < MAX_NODES || heard.contains_key(&at) {
            heard.insert(at, (other, now));
        }
        let problem = self.problem(members, now).filter(|_| is_new);
        core.effects
            .extend(problem.map(|problem| {
                Effect::Log(log::Level::Warn, problem.of(Subject::Node).sentence())
            }));
    }
}

/// Reports that this node advertises a loopback address although some of its seeds are on other
/// machines. That happens easily, because Debian maps a machine's own name to a loopback address.
pub(super) fn loopback(core: &Core) -> Option<Problem> {
    let addr = core.me.config.advertise;
    let is_remote = |seed: &SocketAddr| !seed.ip().is_loopback();
    let unreachable = addr.ip().is_loopback() && core.me.seeds.addrs().iter().any(is_remote);
    unreachable.then_some(Problem::Loopback { addr })
}
