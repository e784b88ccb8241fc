//! Gossip about members: claims about their state, their addresses, and the bodies of the datagrams
//! that carry them.
//!
//! - A [`Claim`] may be raised by any member, and refuted by its subject. Claims spread as rumours
//!   and by anti-entropy.
//! - [`ContactInfo`] is versioned by its subject. It spreads with the rumour of a restart, and by
//!   anti-entropy.
//! - [`MemberDetails`] are versioned by their subject. They spread by anti-entropy, after all
//!   contact information.
//!
//! Members are named by their numbers, which a ring never reuses; the [`GossipHeader`] names the
//! cluster and the ring. The frequent parts ([`GossipHeader`], [`News`], [`Digest`]) are packed as
//! arrays without field names. Their layout is therefore fixed, and additions are new named fields
//! of a datagram.
//!
//! Invariant: the claims about one member are totally ordered, so merging them by keeping the
//! greater one is commutative, associative and idempotent. Not here: when members send them
//! (`control`).

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::limits::{ENVELOPE_BYTES, MAX_DATAGRAM, MAX_NAME, MAX_SHARDS};
use crate::fields::Malformed;
use crate::pack::is_zero;
use crate::ring::{ClusterId, Epoch, MemberNumber, NodeId};

/// The maximum number of accusers sent with a suspicion: the first, and the confirmations that
/// still shorten its timeout.
pub const MAX_ACCUSERS: usize = 4;
/// The number of buckets, by member number, in which two members compare their knowledge.
pub const BUCKETS: usize = 64;
/// The maximum size of a datagram's header, including the framing around it.
pub const HEAD_BYTES: usize = 150;
/// The maximum size of the rest of a datagram.
pub const BODY_BYTES: usize = MAX_DATAGRAM - HEAD_BYTES - ENVELOPE_BYTES;

/// The claimed state of a member. Within one incarnation, later variants override earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub enum MemberState {
    /// Some member has heard from it.
    Alive,
    /// A member gets no answer from it, neither directly nor through relays.
    Suspect,
    /// The member did not refute a suspicion in time.
    Down,
    /// The member has announced that it stops.
    Left,
}

impl From<MemberState> for u8 {
    fn from(state: MemberState) -> u8 {
        state as u8
    }
}

impl TryFrom<u8> for MemberState {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        let all = [MemberState::Alive, MemberState::Suspect, MemberState::Down, MemberState::Left];
        all.get(usize::from(number)).copied().ok_or("not a state of a member")
    }
}

/// A claim about the state of a member, as in SWIM.
///
/// The greater claim wins. A claim about a later process overrides any about an earlier one. Within
/// one process, the subject's refutation (a higher incarnation) overrides claims about earlier
/// incarnations, and [`MemberState::Left`] overrides all other claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "(u64, u64, MemberState)", from = "(u64, u64, MemberState)")]
pub struct Claim {
    /// The boot counter of the process that the claim is about.
    pub boot: u64,
    /// How many suspicions the subject has refuted since that boot.
    pub incarnation: u64,
    /// The claimed state.
    #[serde(rename = "rank")]
    pub state: MemberState,
}

impl Claim {
    /// The claim that a member is up.
    pub fn alive(boot: u64, incarnation: u64) -> Self {
        Claim { boot, incarnation, state: MemberState::Alive }
    }

    /// This claim with another state.
    pub fn with_state(self, state: MemberState) -> Self {
        Claim { state, ..self }
    }

    fn precedence(&self) -> (u64, bool, u64, MemberState) {
        (self.boot, self.state == MemberState::Left, self.incarnation, self.state)
    }
}

impl Ord for Claim {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.precedence().cmp(&other.precedence())
    }
}

impl PartialOrd for Claim {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl From<Claim> for (u64, u64, MemberState) {
    fn from(claim: Claim) -> Self {
        (claim.boot, claim.incarnation, claim.state)
    }
}

impl From<(u64, u64, MemberState)> for Claim {
    fn from((boot, incarnation, state): (u64, u64, MemberState)) -> Self {
        Claim { boot, incarnation, state }
    }
}

/// The version of what a member says about itself: ordered by its boot, then by a counter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FactVersion {
    /// The member's boot counter.
    pub boot: u64,
    /// The number of the version within that boot.
    pub version: u64,
}

/// What a node must know in order to send anything to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "(u64, u64, SocketAddr, u16)", from = "(u64, u64, SocketAddr, u16)")]
pub struct ContactInfo {
    /// The version of these facts.
    pub stamp: FactVersion,
    /// The member's address.
    pub addr: SocketAddr,
    /// How many shards the member has.
    pub shards: u16,
}

impl From<ContactInfo> for (u64, u64, SocketAddr, u16) {
    fn from(it: ContactInfo) -> Self {
        (it.stamp.boot, it.stamp.version, it.addr, it.shards)
    }
}

impl From<(u64, u64, SocketAddr, u16)> for ContactInfo {
    fn from((boot, version, addr, shards): (u64, u64, SocketAddr, u16)) -> Self {
        ContactInfo { stamp: FactVersion { boot, version }, addr, shards }
    }
}

/// Whether a member's disks take writes. Later variants are worse.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(into = "u8", try_from = "u8")]
pub enum DiskState {
    /// All disks take writes.
    #[default]
    Fine,
    /// A disk is full. It takes writes again once there is space.
    Full,
    /// A disk has failed. It takes no writes until the node is restarted.
    Failed,
}

impl From<DiskState> for u8 {
    fn from(disks: DiskState) -> u8 {
        disks as u8
    }
}

impl TryFrom<u8> for DiskState {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        let all = [DiskState::Fine, DiskState::Full, DiskState::Failed];
        all.get(usize::from(number)).copied().ok_or("no state of disks")
    }
}

/// The space on a member's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "[u64; 2]", from = "[u64; 2]")]
pub struct DiskSpace {
    /// The size of its live data and their index.
    pub used_kib: u64,
    /// How much more it can copy before it must leave the rest to its clients.
    pub room_kib: u64,
}

impl From<DiskSpace> for [u64; 2] {
    fn from(it: DiskSpace) -> Self {
        [it.used_kib, it.room_kib]
    }
}

impl From<[u64; 2]> for DiskSpace {
    fn from([used_kib, room_kib]: [u64; 2]) -> Self {
        DiskSpace { used_kib, room_kib }
    }
}

/// Why a member does not store writes in time, although it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u8", from = "u8")]
pub enum StallCause {
    /// A cause that a later release knows.
    Other,
    /// A disk operation has taken seconds.
    SlowDisk,
    /// A disk operation shows no sign of ending.
    HungDisk,
    /// A test write to the idle disk has failed.
    FailingDisk,
    /// A round of a shard has taken seconds.
    Shard,
}

impl StallCause {
    /// The cause in words, to follow the member's name.
    pub fn words(self) -> &'static str {
        match self {
            StallCause::Other => "does not store writes in time",
            StallCause::SlowDisk => "has a slow disk: operations take seconds",
            StallCause::HungDisk => "has a disk that hangs: an operation took more than 10 s",
            StallCause::FailingDisk => "has a disk that fails a test write",
            StallCause::Shard => "has a stalled shard: it served nothing for more than 5 s",
        }
    }
}

impl From<StallCause> for u8 {
    fn from(cause: StallCause) -> u8 {
        cause as u8
    }
}

impl From<u8> for StallCause {
    fn from(number: u8) -> Self {
        use StallCause::{FailingDisk, HungDisk, Other, Shard, SlowDisk};
        let all = [Other, SlowDisk, HungDisk, FailingDisk, Shard];
        all.get(usize::from(number)).copied().unwrap_or(Other)
    }
}

/// By how much a member delays requests, as it has measured that itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "(u16, LatencyCause, bool)", from = "(u16, LatencyCause, bool)")]
#[non_exhaustive]
pub struct Latency {
    /// The longest of the member's delays, in milliseconds.
    pub ms: u16,
    /// Which delay that is.
    pub cause: LatencyCause,
    /// Whether the member is slow, and so yields its preferred keys. It stays so for a while after its
    /// latency has fallen.
    pub is_slow: bool,
}

impl Latency {
    /// The latency for a delay, which is rounded up to milliseconds.
    pub fn new(delay: Duration, cause: LatencyCause, is_slow: bool) -> Self {
        let ms = u16::try_from(delay.as_micros().div_ceil(1000)).unwrap_or(u16::MAX);
        Latency { ms, cause, is_slow }
    }
}

impl From<Latency> for (u16, LatencyCause, bool) {
    fn from(it: Latency) -> Self {
        (it.ms, it.cause, it.is_slow)
    }
}

impl From<(u16, LatencyCause, bool)> for Latency {
    fn from((ms, cause, is_slow): (u16, LatencyCause, bool)) -> Self {
        Latency { ms, cause, is_slow }
    }
}

/// The main cause of a member's [`Latency`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u8", from = "u8")]
#[non_exhaustive]
pub enum LatencyCause {
    /// A cause that a later release knows.
    Other,
    /// The process does not run for a moment, again and again.
    Pauses,
    /// The fsyncs for which writes wait.
    Disk,
    /// The round trips to all other members.
    Link,
}

impl LatencyCause {
    /// The name that programs read.
    pub fn name(self) -> &'static str {
        match self {
            LatencyCause::Other => "other",
            LatencyCause::Pauses => "pauses",
            LatencyCause::Disk => "disk",
            LatencyCause::Link => "link",
        }
    }

    /// The cause in words, to follow "because of".
    pub fn words(self) -> &'static str {
        match self {
            LatencyCause::Other => "an unknown cause",
            LatencyCause::Pauses => "its pauses",
            LatencyCause::Disk => "its disk",
            LatencyCause::Link => "its link",
        }
    }
}

impl From<LatencyCause> for u8 {
    fn from(cause: LatencyCause) -> u8 {
        cause as u8
    }
}

impl From<u8> for LatencyCause {
    fn from(number: u8) -> Self {
        use LatencyCause::{Disk, Link, Other, Pauses};
        [Other, Pauses, Disk, Link].get(usize::from(number)).copied().unwrap_or(Other)
    }
}

/// Further facts about a member.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "PackedDetails", from = "PackedDetails")]
pub struct MemberDetails {
    /// The version of these facts.
    pub stamp: FactVersion,
    /// The member's name.
    pub name: String,
    /// The epoch of the member's ring when these facts were written. Gossip headers have the
    /// latest.
    pub epoch: Epoch,
    /// The hash of that ring.
    pub ring: u64,
    /// Whether the member's disks take writes.
    pub disks: DiskState,
    /// Whether the member has long been unable to get a ring decided. Another member must then
    /// lead, even if this one is the oldest.
    #[serde(rename = "unable")]
    pub cannot_lead: bool,
}

type PackedDetails = (u64, u64, String, Epoch, u64, DiskState, bool);

impl From<MemberDetails> for PackedDetails {
    fn from(it: MemberDetails) -> Self {
        let FactVersion { boot, version } = it.stamp;
        (boot, version, it.name, it.epoch, it.ring, it.disks, it.cannot_lead)
    }
}

impl From<PackedDetails> for MemberDetails {
    fn from((boot, version, name, epoch, ring, disks, unable): PackedDetails) -> Self {
        MemberDetails {
            stamp: FactVersion { boot, version },
            name,
            epoch,
            ring,
            disks,
            cannot_lead: unable,
        }
    }
}

/// An update about one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "PackedNews", from = "PackedNews")]
pub struct News {
    /// The member that the update is about.
    pub of: MemberNumber,
    /// The claim.
    pub claim: Claim,
    /// For a suspicion, the members that suspect it.
    pub accusers: Vec<MemberNumber>,
    /// The member's address, if the receiver may lack it.
    #[serde(rename = "essentials")]
    pub contact: Option<ContactInfo>,
    /// The member's other facts, if the receiver may lack them.
    pub details: Option<MemberDetails>,
}

type PackedNews =
    (MemberNumber, Claim, Vec<MemberNumber>, Option<ContactInfo>, Option<MemberDetails>);

impl From<News> for PackedNews {
    fn from(it: News) -> Self {
        (it.of, it.claim, it.accusers, it.contact, it.details)
    }
}

impl From<PackedNews> for News {
    fn from((of, claim, accusers, contact, details): PackedNews) -> Self {
        News { of, claim, accusers, contact, details }
    }
}

/// The size of a number in MessagePack.
fn bytes_of(number: u64) -> usize {
    match number {
        0..0x80 => 1,
        0x80..0x100 => 2,
        0x100..0x1_0000 => 3,
        0x1_0000..0x1_0000_0000 => 5,
        _ => 9,
    }
}

fn bytes_of_stamp(stamp: FactVersion) -> usize {
    bytes_of(stamp.boot) + bytes_of(stamp.version)
}

impl News {
    /// An upper bound of the encoded size.
    pub fn bytes(&self) -> usize {
        let claim = 2 + bytes_of(self.claim.boot) + bytes_of(self.claim.incarnation);
        let contact = self.contact.map_or(1, |it| {
            let addr = if it.addr.is_ipv4() { 17 } else { 43 };
            1 + bytes_of_stamp(it.stamp) + addr + 3
        });
        let details = self
            .details
            .as_ref()
            .map_or(1, |it| 1 + bytes_of_stamp(it.stamp) + 2 + it.name.len() + 5 + 9 + 2);
        1 + 3 + claim + 1 + 3 * self.accusers.len() + contact + details
    }

    fn check(&self) -> Result<(), Malformed> {
        if self.accusers.len() > MAX_ACCUSERS {
            return Err(Malformed("more accusers than are told"));
        }
        if let Some(it) = &self.contact
            && (it.shards == 0 || it.shards > MAX_SHARDS || !it.shards.is_power_of_two())
        {
            return Err(Malformed("the number of shards is no power of two up to 64"));
        }
        if self.details.as_ref().is_some_and(|it| it.name.len() > MAX_NAME) {
            return Err(Malformed("a name is too long"));
        }
        Ok(())
    }
}

/// The versions of what one member knows about another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "PackedDigest", from = "PackedDigest")]
pub struct Digest {
    /// The member that the digest is about.
    pub of: MemberNumber,
    /// The known claim; `None` if there is none.
    pub claim: Option<Claim>,
    /// The known version of the [`ContactInfo`].
    #[serde(rename = "essentials")]
    pub contact: FactVersion,
    /// The known version of the [`MemberDetails`].
    pub details: FactVersion,
}

type PackedDigest = (MemberNumber, Option<Claim>, u64, u64, u64, u64);

impl From<Digest> for PackedDigest {
    fn from(it: Digest) -> Self {
        let (contact, details) = (it.contact, it.details);
        let (boot, version) = (details.boot, details.version);
        (it.of, it.claim, contact.boot, contact.version, boot, version)
    }
}

impl From<PackedDigest> for Digest {
    fn from((of, claim, a, b, c, d): PackedDigest) -> Self {
        let contact = FactVersion { boot: a, version: b };
        Digest { of, claim, contact, details: FactVersion { boot: c, version: d } }
    }
}

impl Digest {
    /// An upper bound of the encoded size.
    pub fn bytes(&self) -> usize {
        let claim = self.claim.map_or(1, |it| 2 + bytes_of(it.boot) + bytes_of(it.incarnation));
        1 + 3 + claim + bytes_of_stamp(self.contact) + bytes_of_stamp(self.details)
    }
}

/// The sender and the receiver of a datagram, and the facts about the sender that every receiver
/// needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "PackedHeader", from = "PackedHeader")]
pub struct GossipHeader {
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The sender.
    pub from: NodeId,
    /// The receiver. Another node that now listens at that address ignores the datagram.
    pub to: NodeId,
    /// The sender's boot counter.
    pub boot: u64,
    /// The random ID of the sender's process.
    #[serde(rename = "life")]
    pub process_nonce: u64,
    /// How many suspicions the sender has refuted since its boot.
    pub incarnation: u64,
    /// The epoch of the sender's ring.
    pub epoch: Epoch,
    /// The hash of that ring.
    pub ring: u64,
    /// A hash of everything that the sender knows about members. Two members with equal
    /// fingerprints have no news for each other.
    pub fingerprint: u64,
}

type PackedHeader = (ClusterId, NodeId, NodeId, u64, u64, u64, Epoch, u64, u64);

impl From<GossipHeader> for PackedHeader {
    fn from(it: GossipHeader) -> Self {
        let GossipHeader {
            cluster,
            from,
            to,
            boot,
            process_nonce,
            incarnation,
            epoch,
            ring,
            fingerprint,
        } = it;
        (cluster, from, to, boot, process_nonce, incarnation, epoch, ring, fingerprint)
    }
}

impl From<PackedHeader> for GossipHeader {
    fn from(packed: PackedHeader) -> Self {
        let (cluster, from, to, boot, process_nonce, incarnation, epoch, ring, fingerprint) =
            packed;
        GossipHeader {
            cluster,
            from,
            to,
            boot,
            process_nonce,
            incarnation,
            epoch,
            ring,
            fingerprint,
        }
    }
}

/// What a node says about protocols. If it says nothing, as the oldest releases do, all fields
/// are 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "[u16; 4]", from = "[u16; 4]")]
pub struct Protocols {
    /// The newest protocol of the node's release.
    pub speaks: u16,
    /// The newest protocol that the node would switch to. It is lower if an operator delays the
    /// switch.
    pub offers: u16,
    /// The protocol that the node has committed to. Releases without it refuse the node's data
    /// directory.
    pub committed: u16,
    /// The protocol that the node, as the leader, asks the receiver to commit to; otherwise 0.
    pub asks: u16,
}

impl Protocols {
    pub(in crate::wire) fn is_unknown(&self) -> bool {
        *self == Protocols::default()
    }
}

impl From<Protocols> for [u16; 4] {
    fn from(it: Protocols) -> Self {
        [it.speaks, it.offers, it.committed, it.asks]
    }
}

impl From<[u16; 4]> for Protocols {
    fn from([speaks, offers, committed, asks]: [u16; 4]) -> Self {
        Protocols { speaks, offers, committed, asks }
    }
}

/// A problem that a node has found in itself: its grade (0 needs an operator, 1 is temporary, 2 is
/// a note) and its code.
pub type NoticeCode = (u8, String);

/// The maximum number of notices in a heartbeat.
pub const MAX_NOTICES: usize = 4;
/// The maximum length of a notice's code, in bytes.
pub const MAX_NOTICE_CODE: usize = 32;

/// An upper bound of the size of a heartbeat without its header and its news.
pub fn heartbeat_bytes(log: &[u64], notices: &[NoticeCode]) -> usize {
    let codes: usize = notices.iter().map(|(_, code)| 5 + code.len()).sum();
    182 + 9 * log.len() + codes
}

/// A heartbeat: a probe or its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The sender and the receiver.
    pub head: GossipHeader,
    /// The prober's sequence number for this probe, which rises within a process. The answer
    /// repeats it.
    pub seq: u64,
    /// For each of the sender's shards, how far its log is durable.
    pub log: Vec<u64>,
    /// Whether the sender has seen the receiver's logs longer than they were at the receiver's
    /// boot, which means that the receiver was rolled back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolled_back: bool,
    /// The ID of the newest secret that the sender has; 0 if it has none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub secret: u64,
    /// Whether the sender has a secret but still accepts nodes and clients without one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plain: bool,
    /// Whether the sender accepts older secrets beside its newest.
    #[serde(rename = "o", default, skip_serializing_if = "std::ops::Not::not")]
    pub older_secrets: bool,
    /// Whether the sender's Redis front is turned off.
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    pub redis_off: bool,
    /// Whether the sender has no memory for new keys.
    #[serde(rename = "k", default, skip_serializing_if = "std::ops::Not::not")]
    pub keys_full: bool,
    /// Why the sender does not store writes in time, if it does not.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub stall: Option<StallCause>,
    /// Whether an operation of the sender's disk was slow in the last 15 s.
    #[serde(rename = "w", default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_was_slow: bool,
    /// The sender's latency, and whether it is slow. A member does not send this in its first seconds.
    #[serde(rename = "y", default, skip_serializing_if = "Option::is_none")]
    pub latency: Option<Latency>,
    /// How many seconds ago the keys expired that the sender is removing; 0 unless that is long.
    #[serde(rename = "x", default, skip_serializing_if = "is_zero")]
    pub expiry_backlog_s: u32,
    /// A member that runs, but to which the sender cannot send data.
    #[serde(rename = "l", default, skip_serializing_if = "Option::is_none")]
    pub cut_off_from: Option<MemberNumber>,
    /// The space on the sender's disk.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub space: Option<DiskSpace>,
    /// The sender's protocols. This field and the next have short names, because nearly every
    /// heartbeat has them.
    #[serde(rename = "p", default, skip_serializing_if = "Protocols::is_unknown")]
    pub protocols: Protocols,
    /// In an answer, the sender's wall clock in milliseconds since 1970. 0 in a probe.
    #[serde(rename = "t", default, skip_serializing_if = "is_zero")]
    pub time_ms: u64,
    /// In an answer, the milliseconds that the sender adds to its wall clock, because that differs
    /// from the other members'.
    #[serde(rename = "c", default, skip_serializing_if = "is_zero")]
    pub correction_ms: i64,
    /// In an answer, whether the sender has yet to compare its clock with others after its start.
    #[serde(rename = "u", default, skip_serializing_if = "std::ops::Not::not")]
    pub clock_unchecked: bool,
    /// In an answer, whether the sender has chosen its time without a majority of the members.
    #[serde(rename = "g", default, skip_serializing_if = "std::ops::Not::not")]
    pub time_guessed: bool,
    /// In the answer to a probe that is out of order, the receiver's latest probe.
    #[serde(rename = "q", default, skip_serializing_if = "Option::is_none")]
    pub latest_probe: Option<LatestProbe>,
    /// The sender's most severe notices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<NoticeCode>,
    /// Piggybacked rumours.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub news: Vec<News>,
}

/// The probe with the highest sequence number that has arrived from a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestProbe {
    /// The nonce of that process.
    #[serde(rename = "run_id")]
    pub process_nonce: u64,
    /// The probe's sequence number.
    pub seq: u64,
}

/// A SWIM indirect probe, or its answer: a relay probes a member on behalf of another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndirectProbe {
    /// The sender and the receiver.
    pub head: GossipHeader,
    /// The requester's sequence number of the probe. The answer repeats it.
    pub seq: u64,
    /// The member to probe.
    pub target: MemberNumber,
    /// In an answer, whether the target has answered. A negative answer still shows the requester
    /// that its path to the relay works.
    pub answered: bool,
    /// Piggybacked rumours.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub news: Vec<News>,
}

/// Rumours, or the answer to a [`Pull`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gossip {
    /// The sender and the receiver.
    pub head: GossipHeader,
    /// The news.
    pub news: Vec<News>,
}

/// A hash of each bucket of members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketHashes {
    /// The sender and the receiver.
    pub head: GossipHeader,
    /// One for each of the [`BUCKETS`].
    pub buckets: Vec<u32>,
}

/// The sender's versions of the members in the buckets that differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// The sender and the receiver.
    pub head: GossipHeader,
    /// As many digests as fit into the datagram.
    pub digests: Vec<Digest>,
}

/// The members that the sender wants news of, and its own news.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    /// The sender and the receiver.
    pub head: GossipHeader,
    /// The members, and the sender's versions.
    pub want: Vec<Digest>,
    /// News for the receiver.
    pub news: Vec<News>,
}

pub(in crate::wire) fn check_news(news: &[News]) -> Result<(), Malformed> {
    news.iter().try_for_each(News::check)
}

pub(in crate::wire) fn check_heartbeat(beat: &Heartbeat) -> Result<(), Malformed> {
    if beat.log.len() > usize::from(MAX_SHARDS) {
        return Err(Malformed("more log positions than shards can be"));
    }
    let is_code =
        |code: &str| code.len() <= MAX_NOTICE_CODE && code.bytes().all(|it| it.is_ascii_graphic());
    if beat.notices.len() > MAX_NOTICES || !beat.notices.iter().all(|(_, code)| is_code(code)) {
        return Err(Malformed("too many notices, or an invalid code of one"));
    }
    check_news(&beat.news)
}

pub(in crate::wire) fn check_bucket_hashes(root: &BucketHashes) -> Result<(), Malformed> {
    if root.buckets.len() == BUCKETS {
        Ok(())
    } else {
        Err(Malformed("not one hash for each bucket"))
    }
}

/// Removes and returns the first items that fit into a datagram with a header and `beside` other
/// bytes.
pub fn take_fitting<T>(items: &mut Vec<T>, beside: usize, bytes: impl Fn(&T) -> usize) -> Vec<T> {
    let mut room = BODY_BYTES - beside;
    let fits = |item: &&T| {
        let bytes = bytes(item);
        let fits = bytes <= room;
        room -= if fits { bytes } else { 0 };
        fits
    };
    let count = items.iter().take_while(fits).count();
    let rest = items.split_off(count);
    std::mem::replace(items, rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No vector has a heartbeat with this field.
    #[test]
    fn a_latest_probe_has_its_released_field_names() {
        let bytes = rmp_serde::to_vec_named(&LatestProbe { process_nonce: 1, seq: 2 }).unwrap();
        assert_eq!(bytes, b"\x82\xa6run_id\x01\xa3seq\x02");
    }
}
