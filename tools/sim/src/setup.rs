//! The initial state of a run: its keys, its ring, its disks.
//!
//! Invariant: the ring is a founding ring as real nodes would compute it. In a run with sites, it
//! is the one that they would have after a change of copies on the empty cluster.

use std::sync::Arc;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use bytes::BytesMut;
use ringdove_core::storage::MemoryDisk;
use ringdove_protocol::causality::Secret;
use ringdove_protocol::key::{DEFAULT_BUCKET, Key};
use ringdove_protocol::ring::steps::set_goals;
use ringdove_protocol::ring::{
    BucketPattern, BucketPolicy, ClusterId, Epoch, Member, MemberNumber, NodeId, Ring, Settings,
    Slot, Token, found,
};
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Content, Frame, encode};

use crate::calls::TypedKey;
use crate::history::WorkloadKey;
use crate::machines;
use crate::mix::{KEYS_PER_SLOT_MAX, Mix, Workload};
use crate::network::Network;
use crate::node::{Node, WALL_START_MS};
use crate::nodes::Nodes;
use crate::random::SimRng;

/// How many names are tried to find keys that share a slot.
const NAMES: u32 = 100_000;
/// How far clocks are apart where values expire.
const CLOCKS_APART_MS: u64 = 3_000;

/// The slots that have [`KEYS_PER_SLOT_MAX`] of the tried names, each with those keys.
fn crowded_slots() -> &'static Vec<Vec<WorkloadKey>> {
    static SLOTS: OnceLock<Vec<Vec<WorkloadKey>>> = OnceLock::new();
    SLOTS.get_or_init(|| {
        let mut slots: BTreeMap<Slot, Vec<WorkloadKey>> = BTreeMap::new();
        for number in 0..NAMES {
            let name = format!("k{number}");
            let key = Key::new(DEFAULT_BUCKET, name.as_bytes()).expect("a key");
            let token = Token::of(&key);
            let places = slots.entry(token.slot()).or_default();
            if places.len() < KEYS_PER_SLOT_MAX {
                places.push(WorkloadKey { key, name, token, slot: token.slot() });
            }
        }
        slots.into_values().filter(|places| places.len() == KEYS_PER_SLOT_MAX).collect()
    })
}

/// Draws the keys of a run. Several lie in the same slot, so that they share its clock.
pub(crate) fn keys(seed: u64, workload: &Workload) -> Vec<WorkloadKey> {
    assert!(workload.keys_per_slot <= KEYS_PER_SLOT_MAX, "so many names are known per slot");
    let rng = &mut SimRng::new(seed, "keys");
    let crowded = crowded_slots();
    let mut keys: Vec<WorkloadKey> = Vec::new();
    while keys.len() < workload.slots * workload.keys_per_slot {
        let places = &crowded[rng.index(crowded.len())];
        if keys.iter().all(|place| place.slot != places[0].slot) {
            keys.extend(places.iter().take(workload.keys_per_slot).cloned());
        }
    }
    keys
}

/// The counters and collections of a run. They share the slot of its only plain key.
pub(crate) fn typed_keys(seed: u64, mix: &Mix) -> Vec<TypedKey> {
    let Some(commands) = &mix.commands else { return Vec::new() };
    let all = keys(seed, &Workload { keys_per_slot: KEYS_PER_SLOT_MAX, ..mix.workload.clone() });
    let cells = |data_type: &DataType| {
        vec![*data_type; if *data_type == DataType::String { 1 } else { commands.members }]
    };
    let typed = |(at, types): (WorkloadKey, &Vec<DataType>)| {
        let types = Vec::from_iter(types.iter().flat_map(cells));
        TypedKey { at, amounts: vec![Vec::new(); types.len()], types, places: commands.places }
    };
    all.into_iter().skip(1).zip(&commands.types).map(typed).collect()
}

/// The lease of a run that has one. It is in the same slot.
pub(crate) fn lease_key(seed: u64, mix: &Mix) -> Option<WorkloadKey> {
    mix.commands.as_ref().filter(|commands| commands.holders > 0)?;
    keys(seed, &Workload { keys_per_slot: KEYS_PER_SLOT_MAX, ..mix.workload.clone() }).pop()
}

/// The ring's entry for the node with this index.
pub(crate) fn member(
    mix: &Mix,
    place: usize,
    number: MemberNumber,
    weight: u32,
    since: Epoch,
) -> Member {
    Member {
        number,
        id: NodeId(u128::from(number.0) << 96),
        name: format!("n{}", place + 1),
        addr: match mix.trouble {
            Some(_) => machines::addr(place),
            None => ([127, 0, 0, 1], 7401 + place as u16).into(),
        },
        zone: mix.zones[place].to_owned(),
        weight,
        since,
        leaving: false,
    }
}

/// The founding ring, with the policy of the mix.
pub(crate) fn ring(mix: &Mix) -> Ring {
    let founder = |place| member(mix, place, MemberNumber(place as u16 + 1), 1, Epoch(1));
    let members = (0..mix.shards.len()).map(founder).collect();
    let settings = Settings { copies: mix.copies, ..Settings::default() };
    let mut ring = found(ClusterId(1), Secret([7; 16]), members, settings);
    if !mix.coordinator.is_preferred() {
        let mut policy = BucketPolicy::default();
        policy.coordinator = mix.coordinator;
        ring.policies.set(&all_buckets(), Some(policy));
    }
    if let Some(sites) = &mix.sites {
        // No key is written yet, so partitions can be at their goals from the start.
        ring.set_copies(&sites.copies);
        set_goals(&mut ring, |_| true);
        for partition in &mut ring.partitions {
            partition.row = partition.goal.take().unwrap_or_else(|| partition.row.clone());
        }
        ring.policies.set(&all_buckets(), sites.policy);
    }
    if let Some(history) = mix.history {
        keep_history(&mut ring, Some(history.period_ms));
        // The cluster is empty, so there is nothing to prepare.
        ring.policies.end_preparation(WALL_START_MS as u64);
    }
    ring
}

/// Sets the period for which all buckets keep history, and leaves the rest of their policy.
pub(crate) fn keep_history(ring: &mut Ring, period_ms: Option<u64>) {
    let mut policy = ring.policies.of(DEFAULT_BUCKET).copied().unwrap_or_default();
    policy.history_ms = period_ms;
    ring.policies.set(&all_buckets(), Some(policy));
}

/// The pattern of the only policy that a run has.
pub(crate) fn all_buckets() -> BucketPattern {
    "*".parse().expect("a pattern")
}

/// The network, with every link working.
pub(crate) fn network(seed: u64, mix: &Mix) -> Network {
    let mut network = Network::new(seed, mix.shards.len(), mix.conditions);
    network.zones.clone_from(&mix.zones);
    network.between_zones = mix.between_zones();
    network
}

/// The nodes, none of them running, with empty disks.
pub(crate) fn nodes(seed: u64, mix: &Mix, ring: &Arc<Ring>) -> Nodes {
    let rng = &mut SimRng::new(seed, "disk whims");
    let clocks = &mut SimRng::new(seed, "clocks");
    let node = |(place, shards): (usize, &u16)| {
        let disks = (0..*shards).map(|_| {
            let disk = MemoryDisk::new(rng.bits());
            disk.delay_reads(mix.disks.later);
            disk
        });
        let mut node = Node::new(MemberNumber(place as u16 + 1), disks.collect(), Arc::clone(ring));
        if mix.workload.ttls > 0.0 {
            node.wall_skew_ms = clocks.range(0, CLOCKS_APART_MS) as i64;
        } else if let Some(commands) = &mix.commands {
            node.wall_skew_ms = clocks.range(0, commands.skew.as_millis() as u64) as i64;
        }
        node
    };
    Nodes::new(mix.shards.iter().enumerate().map(node).collect())
}

/// Encodes and decodes a frame with the real codec.
pub(crate) fn round_trip<M: Content>(frame: &Frame<M>) -> Result<Box<Frame<M>>, String> {
    let mut bytes = Vec::new();
    encode(frame, &mut bytes).map_err(|why| format!("does not encode: {why}"))?;
    let mut buffer = BytesMut::from(&bytes[..]);
    match Frame::split(&mut buffer) {
        Ok(Some(frame)) if buffer.is_empty() => Ok(Box::new(frame)),
        Ok(_) => Err("is not all of its bytes".to_owned()),
        Err(why) => Err(format!("does not decode: {why}")),
    }
}
