//! What the control machine is started with: the operator's options, and its saved state.
//! `proposal` is the part of that state that records the vote for a first ring, and
//! `saved_time` the part that records the time in use.
//!
//! Invariants: a node ID is used by one directory only. The boot counter, a vote and a ring are
//! fsynced before anything that depends on them leaves the machine.

pub(super) mod proposal;
pub(super) mod saved_time;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rand::{Rng, RngExt};
use ringdove_protocol::causality::Secret;
use ringdove_protocol::checksum::crc32c;
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::pack::{is_zero, pack, unpack};
use ringdove_protocol::ring::{
    ClusterId, Epoch, MAX_NAME, Member, MemberNumber, NodeId, PROTOCOL_MIN, Ring, is_name,
    required_protocol,
};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::datagram::{FounderInfo, MAX_SHARDS};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::register::{Founders, Kept, Votes, refound};
use proposal::Proposal;
use saved_time::SavedTime;

/// The most nodes that found a cluster together.
const MAX_SEEDS: usize = 256;

/// The operator's options for this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControlConfig {
    /// The node's name: at most 64 bytes, not empty.
    pub name: String,
    /// The address at which others reach the node, for both TCP and UDP.
    pub advertise: SocketAddr,
    /// The node's zone; may be empty.
    pub zone: String,
    /// The seed list, each `host:port`. If it is empty, this node founds a cluster of one.
    pub seeds: Vec<String>,
    /// How many nodes behind the seeds found a cluster. `None` means one node for each seed.
    pub expect: Option<u16>,
    /// The name of the cluster; empty for none. With `None` a member keeps the name that it had.
    pub cluster: Option<String>,
    /// The replication factor. All founders must want the same number.
    pub copies: u8,
    /// How many shards this node has: a power of two up to 64.
    pub shards: u16,
}

/// Why a node cannot start with these options. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

impl ControlConfig {
    /// Refuses invalid options, and brings the seed list into its canonical order and spelling.
    pub(super) fn checked(mut self) -> Result<Self, ConfigError> {
        let refuse = |why: String| Err(ConfigError(why));
        if self.name.is_empty() || !is_name(&self.name) || !is_name(&self.zone) {
            return refuse(format!(
                "a node's name has 1 to {MAX_NAME} bytes and a zone at most {MAX_NAME}, without control characters; choose \
                 others"
            ));
        }
        if self.copies == 0 {
            return refuse("0 copies would keep nothing; say 1 or more".to_owned());
        }
        if self.shards == 0 || self.shards > MAX_SHARDS || !self.shards.is_power_of_two() {
            return refuse(format!("{} shards: say a power of two up to 64", self.shards));
        }
        for seed in &mut self.seeds {
            *seed = normalized(seed)?;
        }
        self.seeds.sort();
        self.seeds.dedup();
        if self.seeds.len() > MAX_SEEDS {
            return refuse(format!(
                "{} seeds: at most {MAX_SEEDS} nodes found a cluster; the others join it later",
                self.seeds.len()
            ));
        }
        if self.expect.is_some_and(|count| !(1..=MAX_SEEDS).contains(&count.into())) {
            return refuse(format!("--expect is a number of founders from 1 to {MAX_SEEDS}"));
        }
        if self.expect.is_some() && self.seeds.is_empty() {
            return refuse("--expect needs --seeds, behind which it finds the nodes".to_owned());
        }
        if self.cluster.as_deref().is_some_and(|name| !is_name(name) || name.trim() != name) {
            return refuse(format!(
                "a cluster's name has at most {MAX_NAME} bytes, without control characters or spaces at its ends"
            ));
        }
        if let Some(why) = unusable(self.advertise).filter(|_| !self.seeds.is_empty()) {
            return refuse(format!(
                "other nodes cannot reach {}, which is {why}; say where they can with --advertise HOST:PORT",
                self.advertise
            ));
        }
        Ok(self)
    }
}

/// Why nodes cannot pass an address on to each other, if they cannot.
pub fn unusable(addr: SocketAddr) -> Option<&'static str> {
    match addr.ip() {
        _ if addr.port() == 0 => Some("without a port"),
        ip if ip.is_unspecified() => Some("a wildcard address"),
        ip if ip.is_multicast() => Some("a multicast address"),
        IpAddr::V4(ip) if ip.is_broadcast() => Some("the broadcast address"),
        // Such an address needs the name of an interface, which differs from machine to machine.
        IpAddr::V6(ip) if ip.is_unicast_link_local() => Some("a link-local address"),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    }
}

/// A seed in its canonical spelling: lower case, `host:port`, addresses as Rust prints them.
fn normalized(seed: &str) -> Result<String, ConfigError> {
    let text = seed.trim().to_ascii_lowercase();
    let wrong = || ConfigError(format!("seed {seed:?} is not HOST:PORT, such as 10.0.0.1:7400"));
    if let Ok(addr) = text.parse::<SocketAddr>() {
        return match unusable(addr) {
            None => Ok(addr.to_string()),
            Some(why) => Err(ConfigError(format!("{}: it is {why}", wrong()))),
        };
    }
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let port: u16 = port.parse().map_err(|_| wrong())?;
    let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let plain = !host.is_empty() && host.len() <= 253 && host.chars().all(letter);
    if port == 0 || !plain || host.parse::<IpAddr>().is_ok() {
        return Err(wrong());
    }
    Ok(format!("{host}:{port}"))
}

/// The saved state of the control machine. [`ControlState::encode`] gives the bytes of its file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlState {
    /// The node ID. It changes only if the node withdraws its founding vote, or in
    /// [`ControlState::succeed`].
    pub id: NodeId,
    /// This node's contribution to the secret of a cluster that it founds.
    pub share: Secret,
    /// The boot counter: how often the node was started.
    pub boot: u64,
    /// The founders that this node voted for. An ID votes only once.
    pub vote: Option<Proposal>,
    /// The ring in force, once there is one.
    pub ring: Option<Ring>,
    /// Where members were last seen, if elsewhere than the ring says.
    pub moved: Vec<Moved>,
    /// This node's Paxos votes for the next ring.
    #[serde(default)]
    pub votes: Votes,
    /// The cluster that this node has said it is ready to join. It adopts no other cluster's ring.
    #[serde(default)]
    pub bound: Option<ClusterId>,
    /// Addresses of that cluster's members, from when this node was a member under an earlier ID.
    #[serde(default)]
    pub contacts: Vec<SocketAddr>,
    /// Whether other members remember more of this node than its disk holds. Its votes may then be
    /// missing, too, so it needs a new node ID. Not serialized while false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forgot: bool,
    /// What this node remembers of IDs that it gave up. Not serialized if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<Former>,
    /// The protocol that this node has committed to before a switch. Not serialized while 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub protocol: u16,
    /// The name that the cluster had when this node last started as a member. Not serialized while
    /// empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster_name: String,
    /// Whether this node has joined, and has not yet received its first share of the data. Not
    /// serialized while false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_filling: bool,
    /// The time that this node used. Not serialized until most members have agreed on one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<SavedTime>,
    /// The address at which this node has found itself in the place of a member of another cluster.
    /// It serves no keys there. Not serialized if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub misplaced_at: Option<SocketAddr>,
}

/// What a node remembers of earlier IDs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// The IDs, the latest first.
    pub ids: Vec<NodeId>,
    /// The newest ring that the node had or voted for under one of these IDs. It is kept until the
    /// node has a ring under its current ID.
    pub ring: Option<Ring>,
    /// Whether the restore-detection file was present at every restore, so that no newer control
    /// state was forgotten.
    pub sure: bool,
    /// Whether the node has said under its current ID that it is ready to join. If so, a ring may
    /// name it.
    pub offered: bool,
    /// The ring that the node voted to found under its current ID. An ID votes for only one.
    pub vote: Option<Ring>,
    /// How many retired actor IDs the node's data knows of.
    pub retired: u32,
    /// The member that the data was copied from, if that member must be gone before this node
    /// joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<Predecessor>,
    /// The member whose own directory this is, unless it is a copy. This node replaces that member
    /// at any address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<NodeId>,
    /// The epoch of the ring in the backup or copy that the data came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_epoch: Option<Epoch>,
    /// The members that had joined after that backup, and without which the cluster was founded anew.
    /// Their data would undo a part of the rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later_members: Vec<NodeId>,
}

/// The member whose data a restored or copied directory has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    /// The member's node ID.
    pub id: NodeId,
    /// The member's name; empty if that is not known.
    pub name: String,
    /// The member's address when the copy was made.
    pub addr: SocketAddr,
    /// The address that the copy had when it found this member running, if it ever did.
    pub found_from: Option<SocketAddr>,
}

/// The most earlier IDs that are kept.
const MAX_FORMER_IDS: usize = 32;

impl Former {
    /// The newest ring that the node had or voted for.
    pub(super) fn newest(&self) -> Option<&Ring> {
        // The other founders may have founded the ring with this vote, so it counts as remembered.
        let vote = self.vote.as_ref().filter(|_| holds(Rule::FoundingKept));
        newest([self.ring.as_ref(), vote])
    }
}

/// The newest of some rings: the later lineage, then the later epoch.
fn newest<'r>(rings: impl IntoIterator<Item = Option<&'r Ring>>) -> Option<&'r Ring> {
    rings.into_iter().flatten().max_by_key(|ring| (ring.lineage, ring.epoch, ring.hash()))
}

/// Where a member was last seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    /// The member.
    pub id: NodeId,
    /// The address that the member advertised.
    pub addr: SocketAddr,
    /// The member's boot counter when it advertised that address.
    pub boot: u64,
}

const MAGIC: &[u8; 4] = b"RDCS";
/// The version of the file. Versions 1 and 2 have the same fields, or fewer.
const VERSION: u32 = 3;

impl ControlState {
    /// The state of a new data directory. The randomness must be the operating system's.
    pub fn new(random: &mut impl Rng) -> Self {
        ControlState {
            id: NodeId(random.random()),
            share: Secret(random.random()),
            boot: 0,
            vote: None,
            ring: None,
            moved: Vec::new(),
            votes: Votes::default(),
            bound: None,
            contacts: Vec::new(),
            forgot: false,
            former: None,
            protocol: 0,
            cluster_name: String::new(),
            is_filling: false,
            misplaced_at: None,
            time: None,
        }
    }

    /// Refuses to start a member of a named cluster under another name.
    pub fn check_cluster_name(&self, given: Option<&str>) -> Result<(), ConfigError> {
        let known = &self.cluster_name;
        match given {
            Some(given) if !given.is_empty() && !known.is_empty() && given != known => {
                Err(ConfigError(format!(
                    "the data directory belongs to cluster {known:?}, not to {given:?}; use another \
                     directory, or rename the cluster by starting once with --cluster '' first"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Makes this the state of a new node. A directory that lost durable data, or is a copy, may
    /// have forgotten what its node promised, so it cannot be that member any more. It joins the
    /// same cluster, under a new ID.
    pub fn reborn(&mut self, random: &mut impl Rng) {
        self.succeed(None, false, random);
    }

    /// Takes a new node ID like [`ControlState::reborn`]. `file` is the control state that the
    /// restore-detection file kept, and `sure` says whether that was the node's last state.
    pub fn succeed(&mut self, file: Option<&ControlState>, sure: bool, random: &mut impl Rng) {
        if !holds(Rule::CopyIsNew) {
            return;
        }
        let former = self.given_up(file, sure);
        let ring = self.ring.take();
        let bound = ring.as_ref().map(|ring| ring.cluster).or(self.bound);
        // Keep the members' addresses, because the seeds may not lead to any of them.
        let places = ring.iter().flat_map(|ring| ring.members.iter());
        let contacts = places.filter(|member| member.id != self.id).map(|member| member.addr);
        let known = former.ring.iter().flat_map(|ring| &ring.members);
        let known = known.filter(|member| !former.ids.contains(&member.id)).map(|it| it.addr);
        let contacts = contacts.chain(self.contacts.iter().copied()).chain(known);
        let contacts = Vec::from_iter(contacts.collect::<BTreeSet<SocketAddr>>());
        // The restore-detection file may have counted starts that the backup has not.
        let boot = self.boot.max(file.map_or(0, |file| file.boot));
        let cluster_name = std::mem::take(&mut self.cluster_name);
        *self = ControlState {
            boot,
            bound,
            contacts,
            cluster_name,
            time: self.time,
            ..ControlState::new(random)
        };
        self.former = Some(former);
    }

    /// Takes a new node ID like [`ControlState::succeed`], for a directory that is not a copy, such
    /// as one whose log was salvaged. No other process can run as the old member, so the node
    /// replaces that member whatever its name and address are now.
    pub fn succeed_in_place(
        &mut self,
        file: Option<&ControlState>,
        sure: bool,
        random: &mut impl Rng,
    ) {
        let original = match &self.ring {
            Some(ring) => ring.member_by_id(self.id).map(|member| member.id),
            None => self.former.as_ref().and_then(|former| former.original),
        };
        // The data are no older than they were under the ID before.
        let backup_epoch = self.former.as_ref().and_then(|former| former.backup_epoch);
        self.succeed(file, sure, random);
        if let Some(former) = &mut self.former {
            former.original = original;
            former.backup_epoch = backup_epoch;
        }
    }

    /// What is remembered once the current ID is given up.
    fn given_up(&self, file: Option<&ControlState>, sure: bool) -> Former {
        let states = || file.into_iter().chain([self]);
        // The restore-detection file survives a restore, so it may have a newer ring than the
        // backup.
        let file_remembers = file.filter(|_| holds(Rule::FileRemembers));
        let rings = file_remembers.into_iter().chain([self]).flat_map(|state| {
            // An accepted proposal may have been chosen without this node learning of it.
            let accepted = state.votes.accepted.as_ref().map(|vote| &*vote.ring);
            [state.ring.as_ref(), accepted, state.former.as_ref().and_then(Former::newest)]
        });
        let ring = newest(rings).cloned();
        let mut ids: Vec<NodeId> = Vec::new();
        for state in states() {
            let earlier = state.former.iter().flat_map(|former| former.ids.iter().copied());
            for id in [state.id].into_iter().chain(earlier) {
                if !ids.contains(&id) {
                    ids.push(id);
                }
            }
        }
        ids.truncate(MAX_FORMER_IDS);
        // A gap from an earlier restore still counts, until the node has had a ring again.
        let sure = sure && states().all(|state| state.former.as_ref().is_none_or(|it| it.sure));
        let before = self.former.as_ref().map_or(0, |former| former.retired);
        let retired = self.ring.as_ref().map_or(before, |ring| ring.dead.count());
        let earlier_backup = self.former.as_ref().and_then(|former| former.backup_epoch);
        let backup_epoch = self.ring.as_ref().map(|ring| ring.epoch).or(earlier_backup);
        Former { ids, ring, sure, retired, backup_epoch, ..Former::default() }
    }

    /// Records how many retired actor IDs a successor's data knows of.
    pub fn data_know(&mut self, retired: u32) {
        if let Some(former) = &mut self.former {
            former.retired = retired;
        }
    }

    /// Founds the next ring at once if this node succeeds the only member of its ring, because
    /// there is no other node to agree with. That requires a complete history, or an operator's
    /// `word` that there are no other members.
    pub fn go_on_alone(&mut self, word: bool) {
        let Some(former) = self.former.as_ref().filter(|former| former.sure || word) else {
            return;
        };
        let retired = former.retired;
        let Some(base) = former.ring.as_ref().filter(|ring| ring.members.len() == 1) else {
            return;
        };
        let member = &base.members[0];
        if !former.ids.contains(&member.id) {
            return;
        }
        let Member { name, addr, zone, .. } = member.clone();
        let copies = base.settings.copies;
        let card =
            FounderInfo { id: self.id, name, addr, zone, copies, seeds: 0, share: self.share };
        let places = BTreeMap::from([(member.id, card)]);
        let founders = Founders { places, earlier: BTreeMap::new(), retired };
        if let Ok(next) = refound(base, &founders) {
            self.ring = Some(next);
            self.settled();
        }
    }

    /// Drops what only a successor needs, now that this node has a ring under its current ID.
    pub(super) fn settled(&mut self) {
        if let Some(former) = &mut self.former {
            let ids = std::mem::take(&mut former.ids);
            let mut later_members = std::mem::take(&mut former.later_members);
            if let (Some(ring), Some(base), Some(backup_epoch)) =
                (&self.ring, &former.ring, former.backup_epoch)
                && ring.lineage > base.lineage
            {
                let is_left_out =
                    |it: &&Member| it.since > backup_epoch && ring.member_by_id(it.id).is_none();
                later_members.extend(base.members.iter().filter(is_left_out).map(|it| it.id));
            }
            *former = Former { ids, later_members, sure: true, ..Former::default() };
        }
    }

    /// Whether the ring names other members. Only to them can this node have promised anything. If
    /// this node has left, even a single member is another.
    pub fn has_others(&self) -> bool {
        let ring = self.ring.as_ref();
        ring.is_some_and(|ring| ring.members.iter().any(|member| member.id != self.id))
    }

    /// Whether this node knows that it has left its cluster.
    pub fn has_left(&self) -> bool {
        self.ring.as_ref().is_some_and(|ring| ring.member_by_id(self.id).is_none())
    }

    /// The protocol that a release must speak to run on this state, and on the data that this
    /// release writes beside it.
    pub fn protocol_needed(&self) -> u16 {
        self.switched_protocols()
            .map(required_protocol)
            .fold(self.protocol.max(PROTOCOL_MIN), u16::max)
    }

    /// Whether this node's cluster, as far as this state knows it, has a protocol that this release
    /// does not speak.
    pub fn is_too_old_for_rolling_upgrade(&self) -> bool {
        self.switched_protocols().any(|protocol| protocol < PROTOCOL_MIN)
    }

    /// The protocols of the rings in this state, or of the first ring that it has voted for.
    fn switched_protocols(&self) -> impl Iterator<Item = u16> {
        let voted = self.vote.as_ref().filter(|_| self.newest_ring().is_none());
        self.rings().map(|ring| ring.protocol).chain(voted.map(Proposal::protocol))
    }

    /// Every ring in this state: the one in force, those voted for, and the one remembered from an
    /// earlier ID.
    fn rings(&self) -> impl Iterator<Item = &Ring> {
        let accepted = self.votes.accepted.as_ref().map(|vote| &*vote.ring);
        let former = self.former.iter().flat_map(|former| former.ring.iter().chain(&former.vote));
        self.ring.iter().chain(accepted).chain(former)
    }

    /// The ring in force, or the newest that this node remembers from an earlier ID.
    pub(super) fn newest_ring(&self) -> Option<&Ring> {
        self.ring.as_ref().or_else(|| self.former.as_ref()?.newest())
    }

    /// The members of a ring that this node is or was.
    pub(super) fn own_numbers(&self, ring: &Ring) -> Vec<MemberNumber> {
        let earlier = self.former.iter().flat_map(|former| &former.ids);
        let members = earlier.chain([&self.id]).filter_map(|id| ring.member_by_id(*id));
        members.map(|member| member.number).collect()
    }

    /// The part of the state from which the register resumes.
    pub fn kept(&self) -> Kept {
        let ring = self.ring.clone().map(Arc::new);
        Kept { ring, votes: self.votes.clone(), bound: self.bound, forgot: self.forgot }
    }

    /// Copies the register's durable state into this one.
    pub fn keep(&mut self, kept: &Kept) {
        let was_filling = self.is_filling || self.ring.is_none();
        self.ring = kept.ring.as_deref().cloned();
        if let Some(ring) = &self.ring {
            let lacks_share = |me: &Member| ring.lacks_share(me.number);
            self.is_filling = was_filling && ring.member_by_id(self.id).is_some_and(lacks_share);
            self.settled();
        }
        self.votes.clone_from(&kept.votes);
        self.bound = kept.bound;
        self.forgot = kept.forgot;
    }

    /// Encodes the state for its file: magic `RDCS`, version (u32), crc32c of the rest (u32), then
    /// MessagePack with named fields. Integers are little-endian.
    pub fn encode(&self) -> Vec<u8> {
        let body = pack(self);
        let mut bytes = Vec::with_capacity(12 + body.len());
        bytes.extend_from_slice(MAGIC);
        bytes.put_u32_le(VERSION);
        bytes.put_u32_le(crc32c(&body));
        bytes.extend_from_slice(&body);
        bytes
    }

    /// Decodes and validates the bytes of a state file.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        if reader.take(4)? != MAGIC {
            return Err(Malformed("not a control state"));
        }
        if !(1..=VERSION).contains(&reader.u32_le()?) {
            return Err(Malformed("a control state of another version"));
        }
        if reader.u32_le()? != crc32c(reader.rest()) {
            return Err(Malformed("a control state's checksum is wrong"));
        }
        let state: ControlState =
            unpack(reader.rest()).map_err(|_| Malformed("a control state's fields are wrong"))?;
        // A node that has left may have a ring without itself.
        if state.rings().any(|ring| ring.check().is_err()) {
            return Err(Malformed("a control state's ring is none"));
        }
        if state.vote.as_ref().is_some_and(|vote| vote.check().is_err()) {
            return Err(Malformed("a control state's vote is none"));
        }
        Ok(state)
    }
}
