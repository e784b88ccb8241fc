//! `CLUSTER`, `READONLY`, `READWRITE` and `ASKING`: the cluster as one shard of Redis Cluster.
//!
//! One primary has all hash slots, and the other nodes are its replicas. Clients send `SCAN`,
//! `KEYS` and `DBSIZE` to every primary and combine the replies. Each node answers those for the
//! whole cluster, and cannot tell such clients from others, so with several primaries every key
//! would be listed several times.
//!
//! The hash slots of Redis are unrelated to the slots of the ring.

use super::{check_token, help, not_supported, topology};
use crate::discovery::topology::{Endpoint, Topology};
use crate::parse::Arguments;
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, unknown_subcommand, wrong_arity};

/// The number of hash slots in Redis Cluster.
const HASH_SLOTS: u16 = 16_384;
const LAST_SLOT: i64 = HASH_SLOTS as i64 - 1;

const HELP: [&str; 8] = [
    "CLUSTER <subcommand>. One primary has all slots, but every node takes every key.",
    "SLOTS: the primary and the other live nodes",
    "SHARDS: the same nodes, with named fields",
    "NODES: the same nodes, as text",
    "REPLICAS <id>: the lines of NODES for the replicas of the primary",
    "INFO: whether this node can name a primary",
    "MYID: the ID of this node",
    "KEYSLOT <key>: the hash slot that clients compute for a key",
];

/// `CLUSTER subcommand`
pub fn cluster(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let what = String::from_utf8_lossy(&arguments[1]).to_ascii_uppercase();
    let reply = match (what.as_str(), &arguments[2..]) {
        ("SLOTS", []) => slots(topology(settings)?),
        ("SHARDS", []) => shards(topology(settings)?),
        ("NODES", []) => {
            let topology = topology(settings)?;
            Reply::text(shard(topology).map(|it| line(topology, it) + "\n").collect::<String>())
        }
        ("REPLICAS" | "SLAVES", [id]) => replicas(topology(settings)?, id)?,
        ("INFO", []) => {
            check_token(settings)?;
            info(topology(settings).ok())
        }
        ("MYID", []) => Reply::text(topology(settings)?.me.id()),
        ("KEYSLOT", [key]) => Reply::Number(hash_slot(key).into()),
        ("HELP", []) => help(&HELP),
        ("SLOTS" | "SHARDS" | "NODES" | "REPLICAS" | "SLAVES", _)
        | ("INFO" | "MYID" | "KEYSLOT" | "HELP", _) => {
            return Err(wrong_arity(&format!("cluster|{what}")));
        }
        ("ADDSLOTS" | "ADDSLOTSRANGE" | "DELSLOTS" | "DELSLOTSRANGE" | "SETSLOT", _)
        | ("COUNTKEYSINSLOT" | "GETKEYSINSLOT" | "FLUSHSLOTS", _)
        | ("FAILOVER" | "FORGET" | "MEET" | "REPLICATE" | "RESET", _) => {
            return Err(not_supported("CLUSTER", &what));
        }
        _ => return Err(unknown_subcommand(arguments)),
    };
    Ok(Step::Done(reply))
}

/// `READONLY`, `READWRITE` and `ASKING`. They allow what every node does anyway.
pub fn allow(_: &mut Settings, _: &Arguments) -> StepResult {
    Ok(Step::Done(Reply::OK))
}

/// The primary, and then its replicas.
fn shard(topology: &Topology) -> impl Iterator<Item = Endpoint> {
    let primary = topology.primary();
    std::iter::once(primary).chain(topology.replicas(primary))
}

fn slots(topology: &Topology) -> Reply {
    let node = |it: Endpoint| {
        let (port, metadata) = (Reply::Number(it.port().into()), Reply::Map(Vec::new()));
        Reply::Array(vec![Reply::text(it.ip()), port, Reply::text(it.id()), metadata])
    };
    let range = [0, LAST_SLOT].map(Reply::Number);
    Reply::Array(vec![Reply::Array(range.into_iter().chain(shard(topology).map(node)).collect())])
}

fn shards(topology: &Topology) -> Reply {
    let node = |it: Endpoint| {
        Reply::map([
            ("id", Reply::text(it.id())),
            ("port", Reply::Number(it.port().into())),
            ("ip", Reply::text(it.ip())),
            ("endpoint", Reply::text(it.ip())),
            ("role", Reply::text(if it == topology.primary() { "master" } else { "replica" })),
            ("replication-offset", Reply::Number(0)),
            ("health", Reply::text("online")),
        ])
    };
    Reply::Array(vec![Reply::map([
        ("slots", Reply::Array([0, LAST_SLOT].map(Reply::Number).into())),
        ("nodes", Reply::Array(shard(topology).map(node).collect())),
    ])])
}

/// A node's line in `CLUSTER NODES`.
fn line(topology: &Topology, node: Endpoint) -> String {
    let (id, ip, port, primary) = (node.id(), node.ip(), node.port(), topology.primary());
    let myself = if node == topology.me { "myself," } else { "" };
    let rest = if node == primary {
        format!("master - 0 0 1 connected 0-{LAST_SLOT}")
    } else {
        format!("slave {} 0 0 1 connected", primary.id())
    };
    format!("{id} {ip}:{port}@{port} {myself}{rest}")
}

fn replicas(topology: &Topology, id: &[u8]) -> Result<Reply, Reply> {
    let primary = topology.primary();
    if primary.id().as_bytes() != id {
        return Err(Reply::error("The specified node is not a master; see CLUSTER NODES"));
    }
    Ok(Reply::Array(topology.replicas(primary).map(|it| Reply::text(line(topology, it))).collect()))
}

fn info(topology: Option<&Topology>) -> Reply {
    let (state, slots, nodes, shards) = match topology {
        Some(topology) => ("ok", HASH_SLOTS, shard(topology).count(), 1),
        None => ("fail", 0, 1, 0),
    };
    Reply::text(format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{slots}\r\ncluster_slots_ok:{slots}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{nodes}\r\n\
         cluster_size:{shards}\r\ncluster_current_epoch:1\r\ncluster_my_epoch:1\r\n"
    ))
}

/// The hash slot of a key: the CRC-16/XMODEM of its hash tag, or of the whole key if it has none.
fn hash_slot(key: &[u8]) -> u16 {
    let after_brace = key.iter().position(|byte| *byte == b'{').map(|at| &key[at + 1..]);
    let tag = after_brace.and_then(|rest| Some(&rest[..rest.iter().position(|it| *it == b'}')?]));
    let hashed = tag.filter(|tag| !tag.is_empty()).unwrap_or(key);
    let crc = hashed.iter().fold(0_u16, |crc, byte| {
        // The polynomial x^16 + x^12 + x^5 + 1, applied to a whole byte at once.
        let high = (crc >> 8) ^ u16::from(*byte);
        let high = high ^ (high >> 4);
        (crc << 8) ^ (high << 12) ^ (high << 5) ^ high
    });
    crc % HASH_SLOTS
}
