//! Gossip about members: claims, addresses, and the datagrams that carry them.
//!
//! | value | raised by | sent with |
//! |---|---|---|
//! | [`Claim`] | any member, by the order of claims; the subject refutes | rumours, and anti-entropy |
//! | [`Essentials`] | the subject, by [`Stamp`] | rumours of a restart, and anti-entropy |
//! | [`Details`] | the subject, by [`Stamp`] | anti-entropy, after all essentials |
//!
//! Members are named by their numbers, which a ring gives once and never again; the [`Head`] names their cluster and
//! ring. Frequent parts ([`Head`], [`News`], [`Digest`]) are packed as arrays, without names: they are fixed, and
//! additions are new named fields of a datagram.
//!
//! Invariant: claims of one member are totally ordered, so that merging them (the larger stays) is commutative,
//! associative and idempotent. Not here: when members send them (`control`).

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::limits::{ENVELOPE_BYTES, MAX_DATAGRAM, MAX_NAME, MAX_SHARDS};
use crate::fields::Malformed;
use crate::pack::is_zero;
use crate::ring::{ClusterId, Epoch, MemberNumber, NodeId};

crate::released_names!(wire::gossip);

/// The most accusers sent with a suspicion: the first, and confirmers that still shorten it.
pub const MAX_ACCUSERS: usize = 4;
/// The number of buckets, by member number, in which two members compare their knowledge.
pub const BUCKETS: usize = 64;
/// The most bytes of a head with everything around it. The rest of a datagram is for its body.
pub const HEAD_BYTES: usize = 150;
/// The most bytes for the rest.
pub const BODY_BYTES: usize = MAX_DATAGRAM - HEAD_BYTES - ENVELOPE_BYTES;

/// The claimed state of a member. Later ones weigh more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub enum MemberState {
    /// A member heard it.
    Alive,
    /// A member hears it no more, nor do those it asked.
    Suspect,
    /// It did not refute that in time.
    Down,
    /// It announced that it stops.
    Left,
}

impl From<MemberState> for u8 {
    fn from(rank: MemberState) -> u8 {
        rank as u8
    }
}

impl TryFrom<u8> for MemberState {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        let all = [MemberState::Alive, MemberState::Suspect, MemberState::Down, MemberState::Left];
        all.get(usize::from(number)).copied().ok_or("no rank of a claim")
    }
}

/// A claim about a member. The larger claim wins: a later process over any earlier one; in one process the subject's
/// own refutation (a higher incarnation) over claims about the incarnation before; and [`Rank::Left`] over all other
/// claims about that process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "(u64, u64, MemberState)", from = "(u64, u64, MemberState)")]
pub struct Claim {
    /// The boot counter of the claim's process.
    pub boot: u64,
    /// The subject's refutations since that boot.
    pub incarnation: u64,
    /// The claimed state.
    #[serde(rename = "rank")]
    pub state: MemberState,
}

impl Claim {
    /// Claims that it is up.
    pub fn alive(boot: u64, incarnation: u64) -> Self {
        Claim { boot, incarnation, state: MemberState::Alive }
    }

    /// With another rank.
    pub fn with_state(self, rank: MemberState) -> Self {
        Claim { state: rank, ..self }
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
    fn from((boot, incarnation, rank): (u64, u64, MemberState)) -> Self {
        Claim { boot, incarnation, state: rank }
    }
}

/// Orders the statements of a member about itself: by its boot, then by a count since then.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FactVersion {
    /// The boot counter at the time.
    pub boot: u64,
    /// Version counter.
    pub version: u64,
}

/// The facts needed to send a member anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "(u64, u64, SocketAddr, u16)", from = "(u64, u64, SocketAddr, u16)")]
pub struct ContactInfo {
    /// Its version.
    pub stamp: FactVersion,
    /// Its address.
    pub addr: SocketAddr,
    /// How many shards it has.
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

/// Whether a member's disks take writes. The later ones are worse.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(into = "u8", try_from = "u8")]
pub enum DiskState {
    /// They do.
    #[default]
    Fine,
    /// One is full. It takes them again once there is space.
    Full,
    /// One failed. It takes none before the node is restarted.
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

/// Further facts about a member.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "PackedDetails", from = "PackedDetails")]
pub struct MemberDetails {
    /// Its version.
    pub stamp: FactVersion,
    /// Its name for people.
    pub name: String,
    /// The epoch of its ring, a while ago: datagrams have the latest.
    pub epoch: Epoch,
    /// The hash of that ring.
    pub ring: u64,
    /// Whether it takes writes.
    pub disks: DiskState,
    /// Whether it has long been unable to have a ring decided: another must lead, even if this is the oldest.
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

/// News of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "PackedNews", from = "PackedNews")]
pub struct News {
    /// Subject.
    pub of: MemberNumber,
    /// The claim.
    pub claim: Claim,
    /// Suspicion only: members that accuse.
    pub accusers: Vec<MemberNumber>,
    /// Its address, if that may be news.
    #[serde(rename = "essentials")]
    pub contact: Option<ContactInfo>,
    /// Its other facts, if they may be news.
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

/// The bytes of a number in MessagePack.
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
    /// The most bytes of it.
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

/// A member's knowledge about another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "PackedDigest", from = "PackedDigest")]
pub struct Digest {
    /// Subject.
    pub of: MemberNumber,
    /// The claim; `None` when it was never heard of.
    pub claim: Option<Claim>,
    /// The known version of [`Essentials`].
    #[serde(rename = "essentials")]
    pub contact: FactVersion,
    /// The known version of [`Details`].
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
    /// The most bytes of it.
    pub fn bytes(&self) -> usize {
        let claim = self.claim.map_or(1, |it| 2 + bytes_of(it.boot) + bytes_of(it.incarnation));
        1 + 3 + claim + bytes_of_stamp(self.contact) + bytes_of_stamp(self.details)
    }
}

/// The sender, the receiver, and facts about the sender that all need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "PackedHeader", from = "PackedHeader")]
pub struct GossipHeader {
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The sender.
    pub from: NodeId,
    /// The receiver. Another node that listens there now ignores it.
    pub to: NodeId,
    /// The sender's boot counter.
    pub boot: u64,
    /// A random number of the sender's process.
    #[serde(rename = "life")]
    pub run_id: u64,
    /// The sender's refutations since its boot.
    pub incarnation: u64,
    /// The epoch of the sender's ring.
    pub epoch: Epoch,
    /// The hash of that ring.
    pub ring: u64,
    /// A hash of all that the sender knows of members: equal ones have no news for each other.
    pub fingerprint: u64,
}

type PackedHeader = (ClusterId, NodeId, NodeId, u64, u64, u64, Epoch, u64, u64);

impl From<GossipHeader> for PackedHeader {
    fn from(it: GossipHeader) -> Self {
        let GossipHeader { cluster, from, to, boot, run_id, incarnation, epoch, ring, fingerprint } =
            it;
        (cluster, from, to, boot, run_id, incarnation, epoch, ring, fingerprint)
    }
}

impl From<PackedHeader> for GossipHeader {
    fn from(packed: PackedHeader) -> Self {
        let (cluster, from, to, boot, run_id, incarnation, epoch, ring, fingerprint) = packed;
        GossipHeader { cluster, from, to, boot, run_id, incarnation, epoch, ring, fingerprint }
    }
}

/// What a node says about protocols. All are 0 from releases before protocol 7, and then left out of the bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "[u16; 4]", from = "[u16; 4]")]
pub struct Protocols {
    /// The newest protocol of its release.
    pub speaks: u16,
    /// The newest protocol that it would switch to. It is lower if an operator delays the switch.
    pub offers: u16,
    /// Releases without this protocol refuse its data directory.
    pub committed: u16,
    /// The protocol that it asks the receiver to commit to, as the leader; otherwise 0.
    pub asks: u16,
}

impl Protocols {
    pub(super) fn is_unknown(&self) -> bool {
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

/// A problem that a node has found about itself: its grade (0 needs an operator, 1 passes, 2 is a note) and its code.
pub type NoticeCode = (u8, String);

/// The most notices in a heartbeat.
pub const MAX_NOTICES: usize = 4;
/// The most bytes of the code of a notice.
pub const MAX_NOTICE_CODE: usize = 32;

/// The most bytes of a heartbeat without its head and its news.
pub fn heartbeat_bytes(log: &[u64], notices: &[NoticeCode]) -> usize {
    let codes: usize = notices.iter().map(|(_, code)| 5 + code.len()).sum();
    112 + 9 * log.len() + codes
}

/// A heartbeat: a probe or its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Sender, receiver.
    pub head: GossipHeader,
    /// The prober's number for this probe; the answer repeats it. A process numbers its probes upwards.
    pub seq: u64,
    /// How far each of the sender's shards' logs is synced.
    pub log: Vec<u64>,
    /// Whether the sender remembers more of the receiver's logs than they held at its boot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolled_back: bool,
    /// The ID of the newest secret that the sender has; 0 if it has none, and from earlier releases.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub secret: u64,
    /// Whether the sender has a secret and lets in nodes and clients without one, too. Earlier releases do not tell.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plain: bool,
    /// The sender's protocols. This field and the next have short names, because nearly every heartbeat has them.
    #[serde(rename = "p", default, skip_serializing_if = "Protocols::is_unknown")]
    pub protocols: Protocols,
    /// In an answer, the sender's wall clock in milliseconds since 1970. 0 in a probe, and from earlier releases.
    #[serde(rename = "t", default, skip_serializing_if = "is_zero")]
    pub time_ms: u64,
    /// The sender's gravest notices. Earlier releases do not tell.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<NoticeCode>,
    /// Rumours.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub news: Vec<News>,
}

/// One member probes another on a third one's behalf.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndirectProbe {
    /// Sender, receiver.
    pub head: GossipHeader,
    /// The number of the probe that it is about, as the asker counts; the answer repeats it.
    pub seq: u64,
    /// The member to probe.
    pub target: MemberNumber,
    /// Of an answer: whether the target answered. "No" is an answer, too: it shows that the way here works.
    pub answered: bool,
    /// Rumours.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub news: Vec<News>,
}

/// Rumours, or the answer to a [`Pull`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gossip {
    /// Sender, receiver.
    pub head: GossipHeader,
    /// The news.
    pub news: Vec<News>,
}

/// A hash of each bucket of members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketHashes {
    /// Sender, receiver.
    pub head: GossipHeader,
    /// One for each of the [`BUCKETS`].
    pub buckets: Vec<u32>,
}

/// Versions known of the members in buckets that differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// Sender, receiver.
    pub head: GossipHeader,
    /// As many as fit.
    pub digests: Vec<Digest>,
}

/// The members that the sender wants news of, and its own news.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    /// Sender, receiver.
    pub head: GossipHeader,
    /// The members, and the sender's versions.
    pub want: Vec<Digest>,
    /// News for the receiver.
    pub news: Vec<News>,
}

pub(super) fn check_news(news: &[News]) -> Result<(), Malformed> {
    news.iter().try_for_each(News::check)
}

pub(super) fn check_heartbeat(beat: &Heartbeat) -> Result<(), Malformed> {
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

pub(super) fn check_bucket_hashes(root: &BucketHashes) -> Result<(), Malformed> {
    if root.buckets.len() == BUCKETS {
        Ok(())
    } else {
        Err(Malformed("not one hash for each bucket"))
    }
}

/// Takes the first items that fit into a datagram beside a head and so many bytes.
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
