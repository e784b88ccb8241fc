//! What the control machine is started with: the operator's options, and its saved state.
//!
//! Invariant: a node ID is used by one directory only; the boot counter, a vote and a ring are on
//! the synced disk before anything that depends on them leaves the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rand::{Rng, RngExt};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::proposal::Proposal;
use super::register::{Founders, Kept, Votes, refound};
use crate::causality::Secret;
use crate::fields::{Malformed, Reader, WriteFields};
use crate::pack::{is_zero, pack, unpack};
use crate::ring::{ClusterId, MAX_NAME, Member, MemberNumber, NodeId, Ring, is_name};
use crate::rules::{Rule, holds};
use crate::wire::datagram::{FounderInfo, MAX_SHARDS};

/// The most nodes that found a cluster together.
const MAX_SEEDS: usize = 256;

/// The operator's options for this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControlConfig {
    /// Its name: at most 64 bytes, not empty.
    pub name: String,
    /// Where others reach it, TCP and UDP alike.
    pub advertise: SocketAddr,
    /// Its zone; may be empty.
    pub zone: String,
    /// The seed list, each `host:port`. Empty: this node is a cluster of itself.
    pub seeds: Vec<String>,
    /// How many copies of everything are wanted. All founders must want the same number.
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
        let reachable = !self.advertise.ip().is_unspecified() && self.advertise.port() != 0;
        if !self.seeds.is_empty() && !reachable {
            return refuse(format!(
                "other nodes cannot reach {}; say where they can with --advertise HOST:PORT",
                self.advertise
            ));
        }
        Ok(self)
    }
}

/// A seed in its canonical spelling: lower case, `host:port`, addresses as Rust prints them.
fn normalized(seed: &str) -> Result<String, ConfigError> {
    let text = seed.trim().to_ascii_lowercase();
    let wrong = || ConfigError(format!("seed {seed:?} is not HOST:PORT, such as 10.0.0.1:7400"));
    if let Ok(addr) = text.parse::<SocketAddr>() {
        let fine = addr.port() != 0 && !addr.ip().is_unspecified();
        return if fine { Ok(addr.to_string()) } else { Err(wrong()) };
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
    /// The node ID. It changes only if the node gives way during the founding, or in [`ControlState::succeed`].
    pub id: NodeId,
    /// Its share of the secret of a cluster that it founds.
    pub share: Secret,
    /// The boot counter: how often it was started.
    pub boot: u64,
    /// The cards that it voted for, once.
    pub vote: Option<Proposal>,
    /// The ring in force, once there is one.
    pub ring: Option<Ring>,
    /// Where members were last seen, if elsewhere than the ring says.
    pub moved: Vec<Moved>,
    /// Its votes for the ring after that one.
    #[serde(default)]
    pub votes: Votes,
    /// The cluster that it said it is ready to join: it takes no other's ring.
    #[serde(default)]
    pub bound: Option<ClusterId>,
    /// Addresses of members of that cluster from when it was one of them itself, under an earlier ID.
    #[serde(default)]
    pub contacts: Vec<SocketAddr>,
    /// Whether other members remember more than its disk: votes that it gave may be missing, too, so that it needs a
    /// new node ID. Left out of the bytes while that is not so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forgot: bool,
    /// The members that it was, if it gave up an ID. Left out of the bytes while it never did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<Former>,
    /// The protocol that it has committed to before a switch. Left out of the bytes while it is 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub protocol: u16,
}

/// What a node remembers of earlier IDs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// The IDs, the latest first.
    pub ids: Vec<NodeId>,
    /// The newest ring that it had or voted for under one of them, while it has none under its current ID.
    pub ring: Option<Ring>,
    /// Whether its restore-detection file was there whenever it was restored, so that nothing newer is forgotten.
    pub sure: bool,
    /// Whether it said under its current ID that it is ready to join: a ring may name it.
    pub offered: bool,
    /// The ring that it voted to found under its current ID. An ID votes for one only.
    pub vote: Option<Ring>,
    /// How many retired actor IDs its data know of.
    pub retired: u32,
    /// The member that its data was copied from, if that must be gone before this node joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<Predecessor>,
    /// The member whose own directory this is, unless it is a copy. This node replaces that member at any address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original: Option<NodeId>,
}

/// The member whose data a restored or copied directory has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Predecessor {
    /// Its node ID.
    pub id: NodeId,
    /// Its name; empty if that is not known.
    pub name: String,
    /// Where it ran when the copy was made.
    pub addr: SocketAddr,
    /// The address that the copy had when it found this member running, if it ever did.
    pub found_from: Option<SocketAddr>,
}

/// The most earlier IDs that are kept.
const MAX_FORMER_IDS: usize = 32;

impl Former {
    /// The newest ring that this remembers.
    pub(super) fn newest(&self) -> Option<&Ring> {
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
    /// Where it said that it can be reached.
    pub addr: SocketAddr,
    /// Its boot counter when it said so.
    pub boot: u64,
}

const MAGIC: &[u8; 4] = b"RDCS";
/// Version 2 has votes: a release that knows only 1 would forget them.
const VERSION: u32 = 2;
/// The version of a state that needs protocol 7 or a later one. The `import` of earlier releases reads a data directory
/// without looking at its format, but stops at a control state of another version.
const VERSION_SWITCHED: u32 = 3;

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
        }
    }

    /// Makes this the state of a new node. A directory that lost synced data, or is a copy, may have forgotten what its
    /// node promised, so it cannot be that member any more. It joins the same cluster, under a new ID.
    pub fn reborn(&mut self, random: &mut impl Rng) {
        self.succeed(None, false, random);
    }

    /// The same, where `file` is the control state that the restore-detection file kept, and `sure` whether that is the last one
    /// there was.
    pub fn succeed(&mut self, file: Option<&ControlState>, sure: bool, random: &mut impl Rng) {
        if !holds(Rule::CopyIsNew) {
            return;
        }
        let former = self.given_up(file, sure);
        let ring = self.ring.take();
        let bound = ring.as_ref().map(|ring| ring.cluster).or(self.bound);
        let places = ring.iter().flat_map(|ring| ring.members.iter());
        let contacts = places.filter(|member| member.id != self.id).map(|member| member.addr);
        let known = former.ring.iter().flat_map(|ring| &ring.members);
        let known = known.filter(|member| !former.ids.contains(&member.id)).map(|it| it.addr);
        let contacts = contacts.chain(self.contacts.iter().copied()).chain(known);
        let contacts = Vec::from_iter(contacts.collect::<BTreeSet<SocketAddr>>());
        let boot = self.boot.max(file.map_or(0, |file| file.boot));
        *self = ControlState { boot, bound, contacts, ..ControlState::new(random) };
        self.former = Some(former);
    }

    /// The same for a directory that is no copy, such as one whose log was salvaged. Nothing else can run as the member
    /// that it was, so the node replaces that member whatever its name and address are now.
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
        self.succeed(file, sure, random);
        if let Some(former) = &mut self.former {
            former.original = original;
        }
    }

    /// What is remembered once the current ID is given up.
    fn given_up(&self, file: Option<&ControlState>, sure: bool) -> Former {
        let states = || file.into_iter().chain([self]);
        let file_remembers = file.filter(|_| holds(Rule::FileRemembers));
        let rings = file_remembers.into_iter().chain([self]).flat_map(|state| {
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
        let sure = sure && states().all(|state| state.former.as_ref().is_none_or(|it| it.sure));
        let before = self.former.as_ref().map_or(0, |former| former.retired);
        let retired = self.ring.as_ref().map_or(before, |ring| ring.dead.count());
        Former { ids, ring, sure, retired, ..Former::default() }
    }

    /// Says how many retired actor IDs the data of a successor know of.
    pub fn data_know(&mut self, retired: u32) {
        if let Some(former) = &mut self.former {
            former.retired = retired;
        }
    }

    /// The successor of the only member of a ring goes on at once, because there is no other node to agree with: if it
    /// remembers all that it ever knew, or an operator says that there are no other members.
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

    /// It has a ring under its current ID.
    pub(super) fn settled(&mut self) {
        if let Some(former) = &mut self.former {
            let ids = std::mem::take(&mut former.ids);
            *former = Former { ids, sure: true, ..Former::default() };
        }
    }

    /// Whether the ring names other members: only to them can this node have promised anything. If this node has left,
    /// all members are others, even a single one.
    pub fn has_others(&self) -> bool {
        let ring = self.ring.as_ref();
        ring.is_some_and(|ring| ring.members.iter().any(|member| member.id != self.id))
    }

    /// The protocol that a release must speak to run on this state and the data beside it; 0 if any release may.
    pub fn protocol_needed(&self) -> u16 {
        let voted = self.vote.as_ref().map_or(0, Proposal::protocol);
        self.rings().map(|ring| ring.protocol).fold(self.protocol.max(voted), u16::max)
    }

    /// Every ring in it: the one in force, those that it voted for, and the one that it remembers.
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

    /// The part that the register goes on from.
    pub fn kept(&self) -> Kept {
        let ring = self.ring.clone().map(Arc::new);
        Kept { ring, votes: self.votes.clone(), bound: self.bound, forgot: self.forgot }
    }

    /// Adopts the state that the register wants kept.
    pub fn keep(&mut self, kept: &Kept) {
        self.ring = kept.ring.as_deref().cloned();
        if self.ring.is_some() {
            self.settled();
        }
        self.votes.clone_from(&kept.votes);
        self.bound = kept.bound;
        self.forgot = kept.forgot;
    }

    /// The bytes of its file: magic `RDCS`, version (u32), crc32c of the rest (u32), then MessagePack
    /// with named fields; integers little-endian.
    pub fn encode(&self) -> Vec<u8> {
        let body = pack(self);
        let mut bytes = Vec::with_capacity(12 + body.len());
        bytes.extend_from_slice(MAGIC);
        bytes.put_u32_le(if self.protocol_needed() > 0 { VERSION_SWITCHED } else { VERSION });
        bytes.put_u32_le(crc32c::crc32c(&body));
        bytes.extend_from_slice(&body);
        bytes
    }

    /// The state of these bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        if reader.take(4)? != MAGIC {
            return Err(Malformed("not a control state"));
        }
        if !(1..=VERSION_SWITCHED).contains(&reader.u32_le()?) {
            return Err(Malformed("a control state of another version"));
        }
        if reader.u32_le()? != crc32c::crc32c(reader.rest()) {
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
