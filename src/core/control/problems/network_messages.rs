//! The texts of problems about other clusters, cluster names, and addresses that do not work.
//!
//! The texts of all other problems are in `messages`, `member_messages` and `zone_messages`.

use std::net::SocketAddr;

use super::kinds::Problem;
use super::messages::counted;
use crate::control::founding::cluster_name;
use crate::ring::ClusterId;
use crate::shell;
use crate::wire::datagram::{ClusterSize, Hello, JoinRefusal};

/// A cluster, as one of its members describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::control) struct ClusterSeen {
    pub id: ClusterId,
    /// The cluster's name; empty if it has none.
    pub name: String,
    /// The member's address.
    pub addr: SocketAddr,
    /// What the cluster holds. Earlier releases do not tell.
    pub size: Option<ClusterSize>,
}

impl ClusterSeen {
    /// The cluster of the member that sent this hello.
    pub fn of(hello: &Hello) -> Self {
        let id = hello.cluster().unwrap_or(ClusterId(0));
        ClusterSeen {
            id,
            name: hello.cluster_name.clone(),
            addr: hello.card.addr,
            size: hello.size,
        }
    }

    /// Whether the two may have been meant as one cluster.
    pub fn may_be_merged_with(&self, other: &ClusterSeen) -> bool {
        self.name == other.name || self.name.is_empty() || other.name.is_empty()
    }

    /// The order in which clusters are kept in a merge. One of unknown size is the older one.
    pub fn weight(&self) -> (u32, Option<u64>, ClusterId) {
        let (members, keys) = self.size.map_or((u32::MAX, None), |size| (size.members, size.keys));
        (members, keys, self.id)
    }

    /// `3 members and about 120 keys`.
    fn contents(&self) -> String {
        let Some(ClusterSize { members, keys }) = self.size else {
            return "an older release".to_owned();
        };
        let members = counted(members.into(), "member", "members");
        match keys {
            None => members,
            Some(0) => format!("{members} and no keys"),
            Some(keys) => format!("{members} and about {}", counted(keys, "key", "keys")),
        }
    }

    /// How to move this cluster's keys and nodes into the cluster at `kept`.
    fn merge_into(&self, kept: SocketAddr) -> String {
        let addr = self.addr;
        let (from, to) = (shell::addr(addr), shell::addr(kept));
        if self.size.is_some_and(|size| size.members == 1) {
            format!(
                "Unless a seed is wrong: stop {addr}, move its directory away, start it with `--seeds {to}`, \
                 then `ringdove import OLD-DIRECTORY --endpoint {to}`."
            )
        } else {
            format!(
                "Unless a seed is wrong: stop writes to {addr}'s cluster, `ringdove export --endpoint {from} \
                 >keys.jsonl`, `ringdove import keys.jsonl --endpoint {to}`, stop its nodes, start them empty with \
                 `--seeds {to}`."
            )
        }
    }
}

/// The fact, the effect and the remedy of a problem; `None` if its text is not in this module.
pub(super) fn words(problem: &Problem) -> Option<[String; 3]> {
    Some(match problem {
        Problem::OtherCluster { theirs, ours, kept } => {
            let named = if theirs.name.is_empty() {
                String::new()
            } else {
                format!(" ({:?})", theirs.name)
            };
            let remedy = match theirs.may_be_merged_with(ours) {
                false => "Correct this node's seeds, or their DNS records.".to_owned(),
                true if theirs.addr == *kept => ours.merge_into(*kept),
                true => theirs.merge_into(*kept),
            };
            [
                format!(
                    "{} belongs to another cluster, {}{named}, with {}.",
                    theirs.addr,
                    theirs.id,
                    theirs.contents()
                ),
                format!(
                    "This cluster, {}, has {}. The two share no data.",
                    ours.id,
                    ours.contents()
                ),
                remedy,
            ]
        }
        Problem::OtherClusterName { name, addr, theirs, ours, is_member } => [
            format!(
                "{name} ({addr}) has {}, and this node has {}.",
                cluster_name(theirs),
                cluster_name(ours)
            ),
            match is_member {
                true => "Both are members, and serve as before.",
                false => "It calls this node, and is kept out.",
            }
            .to_owned(),
            match is_member {
                true => "Restart the members one by one with the same --cluster.",
                false => "Correct its seeds, or start both with the same --cluster.",
            }
            .to_owned(),
        ],
        Problem::UnusableAddress { name, addr, why } => {
            let fault = match why {
                JoinRefusal::Loopback => "is a loopback address",
                JoinRefusal::Taken => "belongs to a member that is up",
                JoinRefusal::Unreachable | JoinRefusal::ClusterName | JoinRefusal::Other => {
                    "does not lead to it from here"
                }
            };
            [
                format!("{name} wants to join, but its address {addr} {fault}."),
                "It is not admitted.".to_owned(),
                format!("Restart {name} with an --advertise of its own that the members reach."),
            ]
        }
        Problem::SeedWithOtherSecret { addr } => [
            format!(
                "The node at the seed address {addr} has another secret than this node, or none."
            ),
            "It is no member, and may be in a second cluster.".to_owned(),
            "If the seed is wrong, correct it. Otherwise give both nodes the same secret file."
                .to_owned(),
        ],
        Problem::SharedAddress { name, addr } => [
            format!("This node advertises {addr}, but {name} answers there."),
            "Other members cannot reach this node.".to_owned(),
            "Restart it with an --advertise of its own.".to_owned(),
        ],
        Problem::NeedsUdp { name, addr } => [
            format!("{name} ({addr}) accepts TCP connections, but does not answer over UDP."),
            "Its release is too old to send heartbeats over TCP.".to_owned(),
            format!("Let UDP pass to and from {addr}, or upgrade {name}."),
        ],
        _ => return None,
    })
}
