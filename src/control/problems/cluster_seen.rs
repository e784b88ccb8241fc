//! One of two clusters that should be one: what it holds, and how to merge it into the other.
//!
//! Invariant: members of both clusters that know the same sizes give the same advice.

use std::net::SocketAddr;

use ringdove_protocol::ring::ClusterId;
use ringdove_protocol::shell;
use ringdove_protocol::wire::datagram::{ClusterSize, Hello};

use crate::ring_analysis::member_names::counted;

/// A cluster, as one of its members describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterSeen {
    pub id: ClusterId,
    /// The cluster's name; empty if it has none.
    pub name: String,
    /// The member's address.
    pub addr: SocketAddr,
    /// What the cluster holds.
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
    pub(super) fn contents(&self) -> String {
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

    /// How to move this cluster's keys and nodes into the cluster `kept`.
    pub fn merge_into(&self, kept: &ClusterSeen) -> String {
        let addr = self.addr;
        let from = shell::addr(addr);
        let to = shell::addr(kept.addr);
        // A new node is admitted only if it has the cluster's name.
        let flags = match (kept.name.as_str(), self.name.as_str()) {
            ("", "") => format!("`--seeds {to}`"),
            ("", _) => format!("`--seeds {to}` and no `--cluster`"),
            (name, _) => format!("`--seeds {to} {}`", shell::option("--cluster", name)),
        };
        if self.size.is_some_and(|size| size.members == 1) {
            format!(
                "Unless it is a detached backup or a seed is wrong: stop {addr}, move its directory away, start it with {flags}, \
                 then `ringdove import OLD-DIRECTORY --as-siblings --endpoint {to}`."
            )
        } else {
            format!(
                "Unless a seed is wrong: stop writes to {addr}'s cluster, `ringdove export --endpoint {from} \
                 >keys.jsonl`, `ringdove import keys.jsonl --as-siblings --endpoint {to}`, stop its nodes, start them empty with \
                 {flags}."
            )
        }
    }
}
