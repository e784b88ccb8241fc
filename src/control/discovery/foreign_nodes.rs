//! Detects nodes that should be in this node's cluster but are not, and nodes with another cluster
//! name.
//!
//! Nodes that ran alone before they got common seeds are separate clusters. So are nodes that each
//! saw only a part of their seed's records, and machines that were cloned from one image. Each of
//! them would look healthy. Members keep sending hellos to their seeds (`seed_calls`), which reveals
//! all these cases.
//!
//! Invariant: a node is reported for [`REPORT_TIME`] after its last hello, and the table is bounded.
//! This module only reports; it does not merge clusters.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use ringdove_protocol::wire::datagram::{FoundingStage, Hello};

use crate::core::{Core, Phase};
use crate::event::{Dialled, Effect, Now};
use crate::problems::{ClusterSeen, Problem, Subject};

/// The most nodes that are remembered.
const MAX_NODES: usize = 64;
/// How long a node is reported after its last hello. That is several rounds of calls.
const REPORT_TIME: Duration = Duration::from_secs(30);

/// Why another node is a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// A member of another cluster, which misses a member of this node's name at this address.
    FormerCluster,
    /// A member of another cluster behind this node's seeds.
    OtherCluster,
    /// A process with this node's ID, at another address.
    Copy,
    /// A node outside the cluster that has another cluster name.
    Stranger,
    /// A member that has another cluster name.
    Misnamed,
}

#[derive(Debug)]
struct Seen {
    kind: Kind,
    hello: Hello,
    at: Now,
}

/// The foreign nodes and copies of this node that were seen recently.
#[derive(Debug, Default)]
pub(crate) struct ForeignNodes {
    /// The nodes by their advertised address.
    seen: BTreeMap<SocketAddr, Seen>,
    /// Whether it was logged that this node's own address is a loopback address.
    loopback_logged: bool,
}

impl ForeignNodes {
    fn recent(&self, now: Now) -> impl Iterator<Item = &Seen> {
        self.seen.values().filter(move |seen| now <= seen.at + REPORT_TIME)
    }

    /// Whether a member of another cluster was seen lately at this address.
    pub(crate) fn runs_at(&self, addr: SocketAddr, now: Now) -> bool {
        self.recent(now).any(|seen| seen.kind <= Kind::OtherCluster && seen.hello.card.addr == addr)
    }

    /// The problems to report.
    pub(crate) fn problems(&self, core: &Core) -> Vec<Problem> {
        let of = |kind| self.recent(core.me.now).filter(move |seen| seen.kind == kind);
        let mut problems = self.other_clusters(core);
        problems
            .extend(of(Kind::Copy).take(1).map(|it| Problem::CopyOfMe { at: it.hello.card.addr }));
        // A node that has just joined has heard the other members while it was still outside.
        let has_joined = |hello: &Hello| matches!(&core.phase, Phase::Member(it) if it.ring.member_by_id(hello.card.id).is_some());
        let misnamed = of(Kind::Stranger).chain(of(Kind::Misnamed));
        problems.extend(misnamed.map(|Seen { kind, hello, .. }| Problem::OtherClusterName {
            name: hello.card.name.clone(),
            addr: hello.card.addr,
            theirs: hello.cluster_name.clone(),
            ours: core.me.cluster_name().to_owned(),
            is_member: *kind == Kind::Misnamed || has_joined(hello),
            merge: merge_advice(core, hello),
        }));
        problems
    }

    /// One problem for each other cluster.
    fn other_clusters(&self, core: &Core) -> Vec<Problem> {
        let Phase::Member(members) = &core.phase else { return Vec::new() };
        let ours = ClusterSeen::of(&core.member_hello(members, core.me.config.advertise));
        // A member that is up at the node's address shows that the node has gone.
        let is_there = |seen: &&Seen| {
            !members
                .others
                .values()
                .any(|it| it.up && it.since > seen.at && it.addr == seen.hello.card.addr)
        };
        let foreign = self
            .recent(core.me.now)
            .filter(|seen| seen.kind <= Kind::OtherCluster)
            .filter(is_there);
        let clusters: BTreeMap<_, _> =
            foreign.map(|seen| (seen.hello.cluster(), ClusterSeen::of(&seen.hello))).collect();
        // All sides must give the same advice, also if there are more than two.
        let related = clusters.values().filter(|theirs| theirs.may_be_merged_with(&ours));
        let kept = related.chain([&ours]).max_by_key(|it| it.weight()).unwrap_or(&ours);
        let problem = |theirs: &ClusterSeen| Problem::OtherCluster {
            theirs: Box::new(theirs.clone()),
            ours: Box::new(ours.clone()),
            kept: Box::new(kept.clone()),
        };
        // Nothing more can be learnt from a node with another secret.
        let is_locked_out = |addr: &SocketAddr| {
            core.me.dialled.get(addr) == Some(&Dialled::OtherSecret)
                && members.others.values().all(|known| known.addr != *addr)
        };
        let locked_out = core.me.seeds.addrs().into_iter().find(is_locked_out);
        let locked_out = locked_out.map(|addr| Problem::SeedWithOtherSecret { addr });
        clusters.values().map(problem).chain(locked_out).collect()
    }

    /// Warns, once, if this node advertises a loopback address but has remote seeds.
    pub(crate) fn log_loopback(&mut self, core: &mut Core) {
        if self.loopback_logged || !core.me.config.advertise.ip().is_loopback() {
            return;
        }
        if let Some(problem) = loopback(core) {
            self.loopback_logged = true;
            let sentence = problem.of(Subject::Node).sentence();
            core.effects.push(Effect::Log(log::Level::Warn, sentence));
        }
    }

    /// Notes the sender of a hello if it is a problem. Only the first node of each kind is logged.
    pub(crate) fn on_hello(&mut self, core: &mut Core, hello: &Hello) {
        // A node that only asks questions, without a name, says nothing about itself. And a node
        // without a ring reports the answers of its own seeds itself.
        if hello.card.name.is_empty() || hello.answer && !matches!(core.phase, Phase::Member(_)) {
            return;
        }
        let (now, addr) = (core.me.now, hello.card.addr);
        let Some(kind) = kind_of(core, hello) else {
            // A foreign member's answer at an address that is not a seed does not clear it.
            let is_same = |seen: &Seen| {
                seen.kind <= Kind::OtherCluster && seen.hello.cluster() == hello.cluster()
            };
            if !self.seen.get(&addr).is_some_and(is_same) {
                self.seen.remove(&addr);
            }
            return;
        };
        if let Phase::Member(members) = &mut core.phase
            && kind == Kind::FormerCluster
            && members.others.is_empty()
        {
            members.note_misplaced();
            // The other cluster may be down when this node starts again.
            let here = Some(core.me.config.advertise);
            if std::mem::replace(&mut core.me.state.misplaced_at, here) != here {
                core.persist(false);
            }
        }
        self.seen.retain(|_, seen| now <= seen.at + REPORT_TIME);
        // Only some of a member's hellos show that it misses this node.
        let outranks = |seen: &Seen| seen.kind < kind && seen.hello.cluster() == hello.cluster();
        let is_full = self.seen.len() >= MAX_NODES && !self.seen.contains_key(&addr);
        if is_full || self.seen.get(&addr).is_some_and(outranks) {
            return;
        }
        let before = self.problems(core);
        self.seen.insert(addr, Seen { kind, hello: hello.clone(), at: now });
        let is_new = |problem: &Problem| before.iter().all(|known| known.code() != problem.code());
        if let Some(problem) = self.problems(core).into_iter().find(is_new) {
            let sentence = problem.of(Subject::Node).sentence();
            core.effects.push(Effect::Log(log::Level::Warn, sentence));
        }
    }
}

/// How to merge this cluster and that of a hello's sender, if they may have been meant as one. The sender
/// gives the same advice.
fn merge_advice(core: &Core, hello: &Hello) -> Option<String> {
    let (Phase::Member(members), FoundingStage::Founded { .. }) = (&core.phase, hello.stage) else {
        return None;
    };
    let ours = ClusterSeen::of(&core.member_hello(members, core.me.config.advertise));
    let theirs = ClusterSeen::of(hello);
    (theirs.id != ours.id && theirs.may_be_merged_with(&ours)).then(|| {
        if theirs.weight() > ours.weight() {
            ours.merge_into(&theirs)
        } else {
            theirs.merge_into(&ours)
        }
    })
}

/// Why the sender of a hello is a problem, if it is.
fn kind_of(core: &Core, hello: &Hello) -> Option<Kind> {
    let me = &core.me;
    let is_misnamed = !me.has_cluster_name(hello);
    let (Phase::Member(members), FoundingStage::Founded { cluster, .. }) =
        (&core.phase, hello.stage)
    else {
        // While a cluster is being named, a joining node is called by members with and without the name.
        let may_be_naming = matches!(hello.stage, FoundingStage::Founded { .. })
            && (hello.cluster_name.is_empty() || me.cluster_name().is_empty());
        return (is_misnamed && !may_be_naming).then_some(Kind::Stranger);
    };
    if cluster == members.ring.cluster {
        let is_copy = hello.card.id == me.state.id && hello.card.addr != me.config.advertise;
        // In a larger cluster the other members notice a copy.
        let is_copy = is_copy && !me.is_me(hello) && members.others.is_empty();
        return if is_copy { Some(Kind::Copy) } else { is_misnamed.then_some(Kind::Misnamed) };
    }
    // Any cluster may have a stale seed that leads here. That is a problem of this one only if its
    // own seeds lead back, or if it may be what the other has lost. A seed may advertise another
    // address than the one at which it was asked.
    let is_seed = |addr| me.seeds.position(addr).is_some();
    let are_both_named =
        is_misnamed && !hello.cluster_name.is_empty() && !me.cluster_name().is_empty();
    let sought = hello.seeks.as_ref().filter(|_| !are_both_named);
    if sought.is_some_and(|sought| sought.name == me.config.name) {
        Some(Kind::FormerCluster)
    } else if hello.answer && is_seed(hello.at)
        || is_seed(hello.card.addr)
        || sought.is_some() && members.others.is_empty()
    {
        Some(Kind::OtherCluster)
    } else {
        is_misnamed.then_some(Kind::Stranger)
    }
}

/// Reports that this node advertises a loopback address although some of its seeds are on other
/// machines. That happens easily, because Debian maps a machine's own name to a loopback address.
pub(crate) fn loopback(core: &Core) -> Option<Problem> {
    let addr = core.me.config.advertise;
    let is_remote = |seed: &SocketAddr| !seed.ip().is_loopback();
    let unreachable = addr.ip().is_loopback() && core.me.seeds.addrs().iter().any(is_remote);
    unreachable.then_some(Problem::Loopback { addr })
}
