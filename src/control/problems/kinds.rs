//! The kinds of problems, each with its code and its severity.
//!
//! Invariant: a problem that is `Bad` has a remedy. The texts are in `messages`.

use std::net::SocketAddr;
use std::time::Duration;

use ringdove_protocol::ring::{Copies, Epoch};
use ringdove_protocol::wire::datagram::JoinRefusal;
use ringdove_protocol::wire::gossip::{DiskState, LatencyCause, StallCause};

use super::cluster_seen::ClusterSeen;
use super::recovery_advice::RecoveryAdvice;
use crate::founding::Waiting;
use crate::local_node::notice::{Notice, Severity};
use crate::register::Fork;

/// A member and another zone for it, as a command names them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ZoneChange {
    pub member: String,
    pub zone: String,
}

/// Something that is wrong, or that takes time. Members are given by their display names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The node is in no cluster yet.
    NoCluster(Waiting),
    /// The node is in no cluster yet, and a node that it waits for does not have its secret.
    LockedOut(Waiting),
    /// The node was restored and has no ring yet. The texts say what it waits for and, if it needs
    /// help, what helps.
    Restored { waits: String, next: String },
    /// A member of this cluster goes on in another lineage.
    TwoLineages { with: String, addr: SocketAddr },
    /// The node has left its cluster. The text says how.
    HasLeft(String),
    /// The node cannot save its ring state. The text says why.
    StateNotSaved(String),
    /// The server has found a problem on this node.
    Notice(Notice),

    /// Another member has a different ring of the same epoch.
    TwoRings { with: String, epoch: Epoch },
    /// The ring of another member and this node's do not follow each other.
    Forked { with: String, fork: Fork },
    /// Too few members answer to change the ring. `left` lists those that do, and `running` those
    /// that count as down but are known to run.
    NoQuorum { left: Vec<String>, running: Vec<String>, has_moved: bool },
    /// Too few members are left to admit those that came back with new node IDs.
    QuorumReplaced { gone: Vec<String>, left: Vec<String> },
    /// The next leader waits for an older member.
    NoLeaderYet,
    /// An operator paused rebalancing, and nothing waits for that.
    Paused,
    /// A new or longer history cannot be read yet. It may wait for these members, which are down.
    PreparesHistory { down: Vec<String> },
    /// A new history waits, because these members have only their headroom left. `bucket` is the
    /// pattern of the policy, if no other has a history.
    HistoryLacksRoom { full: Vec<String>, bucket: Option<String> },
    /// These members are down, so the versions of their keys are not pruned.
    HistoryNotPruned { down: Vec<String> },

    /// This node needs no secret, and listens on an address other than loopback.
    Open { addr: SocketAddr },
    /// Nodes and clients without a secret are still accepted. The lagging members have no secret,
    /// or an old one.
    HalfOpen { lagging: Vec<String> },
    /// These members still accept nodes and clients without a secret, but this node does not.
    HalfOpenElsewhere { names: Vec<String> },
    /// An old secret is accepted beside the newest, which the lagging members lack.
    TwoSecrets { lagging: Vec<String> },
    /// These members have several secrets as this node has, but another one as their newest.
    SecretOrder { names: Vec<String> },
    /// These members still accept an old secret, but this node does not.
    TwoSecretsElsewhere { names: Vec<String> },

    /// This node advertises a loopback address, and has seeds on other machines.
    Loopback { addr: SocketAddr },
    /// This node advertises an address at which another member answers.
    SharedAddress { name: String, addr: SocketAddr },
    /// A node is not admitted because of its address.
    UnusableAddress { name: String, addr: SocketAddr, why: JoinRefusal, is_member: bool },
    /// There is a second cluster where there should be one. A merge would keep the cluster of the
    /// member at `kept`.
    OtherCluster { theirs: Box<ClusterSeen>, ours: Box<ClusterSeen>, kept: Box<ClusterSeen> },
    /// A seed leads to a node that is not a member, and does not have this node's secret.
    SeedWithOtherSecret { addr: SocketAddr },
    /// A member, or a node that calls this one, has another cluster name.
    OtherClusterName {
        name: String,
        addr: SocketAddr,
        theirs: String,
        ours: String,
        is_member: bool,
        /// How to merge the two clusters, if the node is in one that may have been meant as this one.
        merge: Option<String>,
    },
    /// A node of another cluster sends heartbeats to this one.
    ForeignHeartbeats { from: SocketAddr },
    /// Another process runs on a copy of this node's data directory.
    CopyOfMe { at: SocketAddr },
    /// Another process runs with the node ID of a member.
    CopyOfMember { name: String, from: SocketAddr },
    /// A node that is not a member sends heartbeats. It is given as far as it is known.
    NotAMember { node: String },

    /// The switch to this release's protocol waits for these members.
    SwitchWaits { why: Holdback, names: Vec<String> },
    /// A node does not speak the `protocol` that this node needs of its peers. Its release can be
    /// upgraded only together with its whole cluster if it `needs_full_stop`.
    TooOld { name: String, addr: SocketAddr, protocol: u16, needs_full_stop: bool },
    /// The wall clock of a member is ahead of the time that this node uses, or behind it. `than` says
    /// whose time that is.
    ClockDiffers { name: String, than: String, by: Duration, ahead: bool, effect: ClockEffect },
    /// Another member has notices with these codes. The severity is that of the worst.
    NoticesOfMember { name: String, addr: SocketAddr, codes: Vec<String>, severity: Severity },
    /// This node has another address than in the ring, and has not heard these members since its
    /// start.
    Moved { from: SocketAddr, to: SocketAddr, names: Vec<String> },

    /// A member is silent because it does not have this node's secret.
    OtherSecret { name: String, addr: SocketAddr },
    /// A member does not answer.
    Down { name: String, addr: SocketAddr, back: RecoveryAdvice },
    /// A member was shut down cleanly.
    Stopped { name: String, addr: SocketAddr, back: RecoveryAdvice },
    /// A member runs, but does not answer this node. `is_relayed` says that it is known to answer
    /// others.
    LinkDown { name: String, addr: SocketAddr, is_relayed: bool },
    /// The data connections of a member are not open, and it is too early to say why.
    Unreachable { name: String, addr: SocketAddr },
    /// A member answers heartbeats, but takes no data.
    NoDataConnection { name: String, addr: SocketAddr },
    /// A member says that it does not store writes in time.
    Stalled { name: String, cause: StallCause, is_avoided: bool },
    /// A member answers heartbeats, but not the checks of its data connections.
    LaneStalled { name: String, addr: SocketAddr, is_avoided: bool },
    /// A member says that it cannot send data to another, and this node reaches both.
    LinkOfOthers { name: String, other: String },
    /// A member says that it is slow. It has no cause while it only waits to take its keys back.
    Slow { name: String, cause: Option<LatencyCause>, latency_ms: u16, others_ms: Option<u16> },
    /// A member that leaves does not answer.
    LeavingDown { name: String },
    /// A member runs under a new node ID, at this address, and has not been admitted yet.
    AwaitsAdmission { name: String, addr: SocketAddr },
    /// A member has rejoined with a new node ID, and its old ID is leaving.
    Replaced { name: String },
    /// A member is down, because its node runs on the data directory that it had before.
    EarlierDirectory { name: String, addr: SocketAddr },
    /// A member may have forgotten votes.
    VotesLost { name: String, way: Rejoin },
    /// A member says that it cannot lead.
    CannotLead { name: String, addr: SocketAddr },
    /// A member takes no writes.
    ReadOnly { name: String, disks: DiskState },
    /// A member takes no new keys, because they fill this many bytes of memory; 0 if that is not
    /// known.
    KeysFull { name: String, limit: u64 },
    /// A member is still removing keys or versions that expired this many seconds ago.
    ExpiryBacklog { name: String, seconds: u32 },
    /// This node's disk will be full in less than a day at the present rate.
    FillsUp { name: String, after: Duration },
    /// A member lost durable data and is catching up in this many slots. It still needs the
    /// `missed` members, which are down.
    CatchingUp { name: String, slots: u64, missed: Vec<String>, back: RecoveryAdvice },
    /// A member missed writes while it was down, and is catching up.
    MissedWrites { name: String, slots: u64 },
    /// Several members have one name.
    SameName { name: String, count: u32 },
    /// A member gets no data until an operator rebalances.
    Staged { name: String },
    /// A member has less than its share.
    LittleData { name: String },
    /// Zones give these members this share of all keys, and their weights only the other one.
    Overweight { names: Vec<String>, zone: String, share: String, by_weight: String },
    /// A member has room for less than it has yet to copy.
    DiskTooSmall { name: String, needed_bytes: u64, room_bytes: u64 },
    /// Restored members wait, because a rollback would be a mixture. One of them has this address.
    RollbackWaits { at: SocketAddr },
    /// This share of the keys was only on members that are lost.
    NoReplicaLeft { share: String, names: Vec<String> },
    /// The policies of these buckets need more replicas than some partitions have.
    PolicyNotMet { buckets: Vec<String> },

    /// A leaving member must stay, because too few would answer without it.
    LeavingNeeded { name: String, back: RecoveryAdvice },
    /// A leaving member has hints left, for members that are down.
    LeavingWithHints { name: String, down: Vec<String>, back: RecoveryAdvice },
    /// A member left while it was down, and its data was not given up.
    /// `is_rolled_back` says that the others went back to backups from before it joined.
    LeftWhileDown { name: String, id: String, is_rolled_back: bool },
    /// Many actor IDs are out of use, but the ring does not list them yet.
    RetiredActors { count: usize, kept: RetirementBlocker },

    /// Partitions have fewer replicas than they should, in all or in one zone. `coming` says that
    /// more are planned.
    FewReplicas { count: usize, zone: Option<String>, wanted: usize, coming: bool },
    /// Partitions have a quorum of replicas, but too few that accept writes.
    FewWritable { count: u32 },
    /// Partitions that all wait for the same thing.
    Partitions { count: u32, stall: Stall },
    /// This node, at this address, has the only copy of all data.
    OnlyCopy { addr: SocketAddr },
    /// All members are in one zone.
    OneZone { zone: String },
    /// Replicas of partitions share a zone. `zones` is the number of zones, if there are too few.
    SharedZones { count: usize, of: usize, zones: Option<usize>, wanted: usize },

    /// The replication factor is changing. After an abort both are equal.
    CopiesChange { from: Copies, to: Copies },
    /// A member hands over its partitions in order to change its zone.
    ZoneChange { name: String, to: String },
    /// A zone, or the cluster, has fewer members than copies. The members could hold `fitting`.
    FewMembers { zone: Option<String>, members: usize, copies: usize, fitting: Copies },
    /// Members get no data, because their zone has no copies. `with_zone` would give it some, and
    /// `example` is one of the members with a zone that has copies.
    NoCopiesInZone {
        names: Vec<String>,
        zone: String,
        with_zone: Option<Copies>,
        example: ZoneChange,
    },
}

/// What a member does about its wrong clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClockEffect {
    /// It uses the time on which most members agree.
    Corrected,
    /// It uses the same time as this node, but no majority of the members confirms that time.
    Ignored,
    /// It uses another time than this node.
    OtherTime,
}

/// Why the switch to a newer protocol waits. Reasons that need an operator come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holdback {
    /// Members run an older release.
    OlderRelease,
    /// An operator has members delay it.
    Held,
    /// Members are down, and may come back with any release.
    Down,
    /// Members are up, but this node has had no heartbeat of their running processes.
    Unheard,
    /// No member holds it back, and the leader has still to decide it.
    Deciding,
}

/// How a member that may have forgotten votes can vote again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Rejoin {
    /// The others admit it again.
    Restart,
    /// No member is left to admit it.
    KeepId,
    /// The remaining members, which are listed, are too few to admit it.
    Force(Vec<String>),
}

/// What keeps unused actor IDs from being retired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RetirementBlocker {
    /// A member that left while it was down.
    Away(String),
    /// Members that are down.
    Down(RecoveryAdvice),
    /// Members that have not confirmed that they have fenced the actor IDs.
    Unconfirmed(Vec<String>),
}

impl Problem {
    /// A stable name for programs, which does not depend on the wording.
    pub(crate) fn code(&self) -> &'static str {
        match self {
            Problem::NoCluster(_) => "no-cluster",
            Problem::LockedOut(_)
            | Problem::OtherSecret { .. }
            | Problem::SeedWithOtherSecret { .. } => "other-secret",
            Problem::Restored { .. } => "restored",
            Problem::TwoLineages { .. } => "two-lineages",
            Problem::HasLeft(_) => "has-left",
            Problem::StateNotSaved(_) => "state-not-saved",
            Problem::Notice(notice) => notice.code,
            Problem::TwoRings { .. } => "two-rings",
            Problem::Forked { .. } => "forked",
            Problem::NoQuorum { .. } => "no-quorum",
            Problem::QuorumReplaced { .. } => "quorum-replaced",
            Problem::NoLeaderYet => "no-leader-yet",
            Problem::Paused => "paused",
            Problem::PreparesHistory { .. } => "preparing-history",
            Problem::HistoryLacksRoom { .. } => "history-no-room",
            Problem::HistoryNotPruned { .. } => "history-not-pruned",
            Problem::Open { .. } => "no-secret",
            Problem::HalfOpen { .. } | Problem::HalfOpenElsewhere { .. } => "plain-accepted",
            Problem::TwoSecrets { .. }
            | Problem::SecretOrder { .. }
            | Problem::TwoSecretsElsewhere { .. } => "two-secrets",
            Problem::Loopback { .. } => "loopback-address",
            Problem::SharedAddress { .. } => "shared-address",
            Problem::UnusableAddress { .. } => "unusable-address",
            Problem::OtherCluster { .. } => "other-cluster",
            Problem::OtherClusterName { is_member: false, .. } => "other-cluster-name",
            Problem::OtherClusterName { is_member: true, .. } => "cluster-names-differ",
            Problem::ForeignHeartbeats { .. } => "foreign-heartbeats",
            Problem::CopyOfMe { .. } | Problem::CopyOfMember { .. } => "copied-directory",
            Problem::NotAMember { .. } => "not-a-member",
            Problem::SwitchWaits { why: Holdback::OlderRelease, .. } => "older-release",
            Problem::SwitchWaits { why: Holdback::Held, .. } => "protocol-held",
            Problem::SwitchWaits { .. } => "switch-waits",
            Problem::TooOld { .. } => "release-too-old",
            Problem::ClockDiffers { .. } => "clock-differs",
            Problem::NoticesOfMember { .. } => "member-notices",
            Problem::Moved { .. } => "moved",
            Problem::Down { .. } => "down",
            Problem::Stopped { .. } => "stopped",
            Problem::LinkDown { .. } => "link-down",
            Problem::Unreachable { .. } => "unreachable",
            Problem::NoDataConnection { .. } => "no-data-connection",
            Problem::Stalled { cause: StallCause::SlowDisk, .. } => "slow-disk",
            Problem::Stalled { cause: StallCause::HungDisk, .. } => "hung-disk",
            Problem::Stalled { cause: StallCause::FailingDisk, .. } => "failing-disk",
            Problem::Stalled { cause: StallCause::Shard, .. } => "stalled-shard",
            Problem::Stalled { cause: StallCause::Other, .. } => "stalled",
            Problem::LaneStalled { .. } => "stalled-connection",
            Problem::LinkOfOthers { .. } => "broken-link",
            Problem::Slow { .. } => "slow-member",
            Problem::LeavingDown { .. } => "leaving-down",
            Problem::AwaitsAdmission { .. } => "awaits-admission",
            Problem::Replaced { .. } => "replaced",
            Problem::EarlierDirectory { .. } => "earlier-directory",
            Problem::VotesLost { .. } => "votes-lost",
            Problem::CannotLead { .. } => "cannot-lead",
            Problem::ReadOnly { .. } => "read-only",
            Problem::KeysFull { .. } => "key-memory-full",
            Problem::ExpiryBacklog { .. } => "expiry-backlog",
            Problem::FillsUp { .. } => "disk-fills-up",
            Problem::CatchingUp { .. } => "catching-up",
            Problem::MissedWrites { .. } => "missed-writes",
            Problem::SameName { .. } => "same-name",
            Problem::Staged { .. } => "staged",
            Problem::LittleData { .. } => "little-data",
            Problem::Overweight { .. } => "overweight",
            Problem::DiskTooSmall { .. } => "disk-too-small",
            Problem::RollbackWaits { .. } => "rollback-waits",
            Problem::NoReplicaLeft { .. } => "no-replica-left",
            Problem::PolicyNotMet { .. } => "policy-not-met",
            Problem::LeavingNeeded { .. } => "leaving-needed",
            Problem::LeavingWithHints { .. } => "leaving-with-hints",
            Problem::LeftWhileDown { .. } => "left-while-down",
            Problem::RetiredActors { .. } => "retired-actors",
            Problem::FewReplicas { .. } => "few-replicas",
            Problem::FewWritable { .. } => "few-writable",
            Problem::Partitions { stall, .. } => stall.code(),
            Problem::OnlyCopy { .. } => "only-copy",
            Problem::OneZone { .. } => "one-zone",
            Problem::SharedZones { .. } => "shared-zones",
            Problem::CopiesChange { .. } => "changing-copies",
            Problem::ZoneChange { .. } => "changing-zone",
            Problem::FewMembers { .. } => "few-members",
            Problem::NoCopiesInZone { .. } => "zone-without-copies",
        }
    }

    pub(crate) fn severity(&self) -> Severity {
        match self {
            Problem::HasLeft(_)
            | Problem::NoLeaderYet
            | Problem::Paused
            | Problem::Unreachable { .. }
            | Problem::Slow { .. }
            | Problem::LeavingDown { .. }
            | Problem::MissedWrites { .. }
            | Problem::AwaitsAdmission { .. }
            | Problem::Replaced { .. }
            | Problem::EarlierDirectory { .. }
            | Problem::LeavingWithHints { .. }
            | Problem::LeftWhileDown { .. }
            | Problem::RetiredActors {
                kept: RetirementBlocker::Away(_) | RetirementBlocker::Unconfirmed(_),
                ..
            }
            | Problem::CopiesChange { .. }
            | Problem::ZoneChange { .. }
            | Problem::FewReplicas { coming: true, .. } => Severity::Waits,
            Problem::FewMembers { members: 0, .. } => Severity::Bad,
            Problem::CatchingUp { missed, .. } if missed.is_empty() => Severity::Waits,
            Problem::Restored { next, .. } if next.is_empty() => Severity::Waits,
            Problem::Partitions { stall, .. } => stall.severity(),
            Problem::Notice(notice) => notice.severity,
            Problem::NoticesOfMember { severity, .. } => *severity,
            Problem::SwitchWaits { why: Holdback::Down | Holdback::Deciding, .. } => {
                Severity::Waits
            }
            Problem::NotAMember { .. }
            | Problem::UnusableAddress { is_member: false, .. }
            | Problem::OtherClusterName { .. }
            | Problem::PreparesHistory { .. }
            | Problem::HistoryNotPruned { .. }
            | Problem::ExpiryBacklog { .. }
            | Problem::SwitchWaits { .. }
            | Problem::SameName { .. }
            | Problem::Staged { .. }
            | Problem::LittleData { .. }
            | Problem::Overweight { .. }
            | Problem::DiskTooSmall { .. }
            | Problem::PolicyNotMet { .. }
            | Problem::Open { .. }
            | Problem::HalfOpen { .. }
            | Problem::HalfOpenElsewhere { .. }
            | Problem::TwoSecrets { .. }
            | Problem::SecretOrder { .. }
            | Problem::TwoSecretsElsewhere { .. }
            | Problem::OnlyCopy { .. }
            | Problem::FewMembers { .. }
            | Problem::NoCopiesInZone { .. }
            | Problem::OneZone { .. }
            | Problem::SharedZones { .. } => Severity::Note,
            Problem::NoCluster(_)
            | Problem::HistoryLacksRoom { .. }
            | Problem::LockedOut(_)
            | Problem::OtherSecret { .. }
            | Problem::Restored { .. }
            | Problem::TwoLineages { .. }
            | Problem::StateNotSaved(_)
            | Problem::TwoRings { .. }
            | Problem::Forked { .. }
            | Problem::NoQuorum { .. }
            | Problem::QuorumReplaced { .. }
            | Problem::Loopback { .. }
            | Problem::SharedAddress { .. }
            | Problem::UnusableAddress { is_member: true, .. }
            | Problem::SeedWithOtherSecret { .. }
            | Problem::OtherCluster { .. }
            | Problem::ForeignHeartbeats { .. }
            | Problem::CopyOfMe { .. }
            | Problem::CopyOfMember { .. }
            | Problem::TooOld { .. }
            | Problem::ClockDiffers { .. }
            | Problem::Moved { .. }
            | Problem::Down { .. }
            | Problem::Stopped { .. }
            | Problem::LinkDown { .. }
            | Problem::NoDataConnection { .. }
            | Problem::Stalled { .. }
            | Problem::LaneStalled { .. }
            | Problem::LinkOfOthers { .. }
            | Problem::VotesLost { .. }
            | Problem::CannotLead { .. }
            | Problem::ReadOnly { .. }
            | Problem::KeysFull { .. }
            | Problem::FillsUp { .. }
            | Problem::CatchingUp { .. }
            | Problem::LeavingNeeded { .. }
            | Problem::RetiredActors { .. }
            | Problem::RollbackWaits { .. }
            | Problem::NoReplicaLeft { .. }
            | Problem::FewReplicas { .. }
            | Problem::FewWritable { .. } => Severity::Bad,
        }
    }

    /// Whether the problem takes precedence over all others, as conflicting rings do.
    pub(crate) fn is_alarm(&self) -> bool {
        matches!(self, Problem::TwoRings { .. } | Problem::Forked { .. })
    }

    /// Whether the problem shows a second cluster where there should be one.
    pub(crate) fn is_split(&self) -> bool {
        matches!(
            self,
            Problem::OtherCluster { .. }
                | Problem::SeedWithOtherSecret { .. }
                | Problem::TwoLineages { .. }
                | Problem::CopyOfMe { .. }
        )
    }

    /// Whether `status` shows the problem only in its figures of the ring.
    pub(super) fn is_in_figures(&self) -> bool {
        match self {
            Problem::Partitions { stall, .. } => stall.severity() != Severity::Bad,
            Problem::RetiredActors { .. } => self.severity() != Severity::Bad,
            Problem::Staged { .. } | Problem::LittleData { .. } => true,
            _ => false,
        }
    }

    /// Whether partitions cannot go on rebalancing until members are back or have room, or are given up.
    pub(crate) fn blocks_rebalancing(&self) -> bool {
        matches!(self, Problem::Partitions { stall, .. } if stall.severity() == Severity::Bad)
    }

    /// Whether `members` adds a note, because a member's two-letter state does not show the
    /// problem.
    pub(super) fn is_noted(&self) -> bool {
        matches!(
            self,
            Problem::NoDataConnection { .. }
                | Problem::Stalled { .. }
                | Problem::LaneStalled { .. }
                | Problem::LinkOfOthers { .. }
                | Problem::Slow { .. }
                | Problem::LinkDown { .. }
                | Problem::UnusableAddress { is_member: true, .. }
                | Problem::OtherSecret { .. }
                | Problem::TooOld { .. }
                | Problem::VotesLost { .. }
                | Problem::ReadOnly { .. }
                | Problem::KeysFull { .. }
                | Problem::CatchingUp { .. }
                | Problem::MissedWrites { .. }
                | Problem::ZoneChange { .. }
                | Problem::NoCopiesInZone { .. }
                | Problem::Staged { .. }
                | Problem::LittleData { .. }
        )
    }
}

/// What partitions wait for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stall {
    /// New replicas are down, so rebalancing cannot start or cannot finish.
    NewcomerDown { names: Vec<String>, started: bool, back: RecoveryAdvice },
    /// Too few replicas answer for the new one to have every acknowledged write.
    ReplicasDown {
        newcomer: Option<String>,
        needed: usize,
        down: Vec<String>,
        back: RecoveryAdvice,
    },
    /// A step needs members that are down. Their zones are named if copies are counted by zone.
    Blocked { zones: Vec<String>, down: Vec<String>, back: RecoveryAdvice },
    /// The new replica leaves the rest of its disk to clients. `member` is how a command names it.
    NoRoom { name: String, member: String },
    /// Rebalancing is paused.
    Paused,
    /// Extra copies are kept for members that are down.
    KeptFor { down: Vec<String>, back: RecoveryAdvice },
    /// This member is copying the partitions.
    Copies(String),
    /// The new replica is catching up.
    CatchesUp(String),
    /// The replicas collect writes that a removed replica may have had alone.
    Collects,
    /// The partitions wait for their turn.
    Turn,
    /// Former replicas are about to delete their copies.
    Deletes { names: Vec<String>, down: bool },
}

impl Stall {
    fn code(&self) -> &'static str {
        match self {
            Stall::NewcomerDown { .. } | Stall::ReplicasDown { .. } | Stall::Blocked { .. } => {
                "rebalancing-stuck"
            }
            Stall::NoRoom { .. } => "no-room",
            Stall::Paused => "paused",
            Stall::KeptFor { .. } | Stall::Deletes { .. } => "old-copies",
            Stall::Copies(_) | Stall::CatchesUp(_) | Stall::Collects | Stall::Turn => "rebalancing",
        }
    }

    fn severity(&self) -> Severity {
        match self {
            Stall::NewcomerDown { .. }
            | Stall::ReplicasDown { .. }
            | Stall::Blocked { .. }
            | Stall::NoRoom { .. } => Severity::Bad,
            _ => Severity::Waits,
        }
    }
}
