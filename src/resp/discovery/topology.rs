//! Chooses the nodes that are named to Redis clients.
//!
//! Invariant: the choice depends only on the ring and on the roster, so the nodes of a zone agree
//! whenever they see the same members as up. Not here: the replies (`failover`).

use std::net::SocketAddr;
use std::sync::Arc;

use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::ring::{
    Liveness, Member, MemberNumber, NodeId, Peer, Ring, Roster, RosterEntry, View,
};

/// The number of services `ringdove-1`, `ringdove-2` and so on, whose primaries are spread over the
/// zone. It is fixed, so that no name disappears when the cluster shrinks.
const NUMBERED_SERVICES: usize = 16;
/// The services with the first primary. `mymaster` is the default name of many clients.
const MAIN_SERVICES: [&str; 2] = ["ringdove", "mymaster"];

/// A node as Redis clients see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Endpoint {
    id: NodeId,
    pub addr: SocketAddr,
}

impl Endpoint {
    /// The node's ID, with the 40 digits that clients expect.
    pub fn id(&self) -> String {
        format!("{:040x}", self.id.0)
    }

    /// The node's IP address. As in Redis, one of IPv6 has no brackets, even before a port.
    pub fn ip(&self) -> String {
        self.addr.ip().to_canonical().to_string()
    }

    pub fn port(&self) -> u16 {
        self.addr.port()
    }
}

/// A name under which Sentinel clients ask for a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Service {
    pub name: String,
    pub primary: Endpoint,
    /// Whether this node is in a minority that cannot serve the clients of this service.
    pub is_cut_off: bool,
}

/// The nodes that this node names to Redis clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    pub(crate) me: Endpoint,
    /// The nodes that can take clients: those of this zone first, and the oldest first. This node
    /// is always among them, but last if it is leaving or full.
    pub(crate) nodes: Vec<Endpoint>,
    /// How many of the first `nodes` are named as the primary and its replicas.
    near: usize,
    /// The services, of which the first is also the primary of Cluster clients.
    pub(crate) services: Vec<Service>,
    /// Whether this node is in a minority that cannot serve database 0, or has left.
    pub(crate) is_cut_off: bool,
    has_left: bool,
}

impl Topology {
    /// The topology of a node that has left its cluster, and names no node.
    pub fn after_leaving(id: NodeId, addr: SocketAddr) -> Self {
        let me = Endpoint { id, addr };
        Topology {
            me,
            nodes: vec![me],
            near: 1,
            services: Vec::new(),
            is_cut_off: true,
            has_left: true,
        }
    }

    /// Whether this node has left its cluster.
    pub fn has_left(&self) -> bool {
        self.has_left
    }

    /// The topology for a roster of this ring.
    pub fn of(ring: &Ring, roster: &Roster) -> Option<Self> {
        let listed = roster.members.iter();
        let members: Vec<_> = listed.filter_map(|it| Some((it, ring.member(it.number)?))).collect();
        let own = members.iter().find(|(entry, _)| entry.number == roster.me)?;
        let (me, zone) = (endpoint(own), own.1.zone.as_str());
        // Nodes often fill up together. They still serve reads and deletes then.
        let all_are_full = !members.iter().any(|it| is_candidate(it) && it.0.takes_writes);
        let takes_clients =
            |it: &(&RosterEntry, &Member)| is_candidate(it) && (it.0.takes_writes || all_are_full);
        let (near, far): (Vec<_>, Vec<_>) = members.iter().partition(|(_, it)| it.zone == zone);
        let mut nodes: Vec<_> = near.iter().filter(|it| takes_clients(it)).map(endpoint).collect();
        // Clients refresh their topology from any node in it, and would drift to another site. But
        // they must always know a second node.
        let is_site = is_site(ring, zone);
        let stays_in_zone = nodes.len() > 1 && nodes.contains(&me) && is_site;
        let (home, in_zone) = (if nodes.is_empty() { &far } else { &near }, nodes.len());
        nodes.extend(far.iter().filter(|it| takes_clients(it)).map(endpoint));
        if !nodes.contains(&me) {
            nodes.push(me);
        }
        // Members that are down keep their places, so a failure moves only their own services.
        let primary = |place: usize| {
            let from_there = home.iter().cycle().skip(place).take(home.len());
            let mut from_there = from_there.filter(|it| takes_clients(it));
            // A slow member is still better than one in another site.
            let elsewhere =
                far.iter().cycle().skip(place).take(if is_site { 0 } else { far.len() });
            let mut all = from_there.clone().chain(elsewhere.filter(|it| takes_clients(it)));
            all.find(|it| !it.0.is_slow).or_else(|| from_there.next()).map_or(me, endpoint)
        };
        let minority = view_of_minority(ring, roster);
        let bucket = ring.policies.redis().bucket_of(0);
        let is_cut_off = (minority.as_ref())
            .is_some_and(|view| view.is_cut_off(bucket.as_deref().unwrap_or(DEFAULT_BUCKET)));
        let service = |name, place| Service { name, primary: primary(place), is_cut_off };
        let main = MAIN_SERVICES.map(|name| service(name.to_owned(), 0));
        let numbered =
            (0..NUMBERED_SERVICES).map(|place| service(format!("ringdove-{}", place + 1), place));
        // A minority may serve these buckets although it cannot serve database 0.
        let policies = ring.policies.list().into_iter().filter(|(_, it)| it.available || it.local);
        let of_buckets = policies.map(|(pattern, policy)| Service {
            is_cut_off: minority.as_ref().is_some_and(|view| view.is_cut_off_under(&policy)),
            ..service(format!("ringdove:{pattern}"), 0)
        });
        Some(Topology {
            me,
            near: if stays_in_zone { in_zone } else { nodes.len() },
            nodes,
            services: main.into_iter().chain(numbered).chain(of_buckets).collect(),
            is_cut_off,
            has_left: false,
        })
    }

    /// The primary of Cluster clients.
    pub(crate) fn primary(&self) -> Endpoint {
        self.services[0].primary
    }

    /// The nodes that are named as the replicas of a primary.
    pub(crate) fn replicas(&self, primary: Endpoint) -> impl Iterator<Item = Endpoint> {
        self.nodes[..self.near].iter().copied().filter(move |node| *node != primary)
    }
}

fn endpoint((entry, member): &(&RosterEntry, &Member)) -> Endpoint {
    Endpoint { id: member.id, addr: entry.addr }
}

fn is_candidate((entry, member): &(&RosterEntry, &Member)) -> bool {
    entry.is_up && entry.serves_redis && !member.leaving
}

/// Whether a zone has several replicas of every partition, as a site has and a rack has not.
fn is_site(ring: &Ring, zone: &str) -> bool {
    let is_near = |number: &&MemberNumber| ring.member(**number).is_some_and(|it| it.zone == zone);
    ring.partitions.iter().all(|partition| partition.row.iter().filter(is_near).count() > 1)
}

/// The view of a node that is in a minority; `None` for any other.
fn view_of_minority(ring: &Ring, roster: &Roster) -> Option<View> {
    let up = roster.members.iter().filter(|entry| entry.is_up);
    if 2 * up.clone().count() >= ring.members.len() {
        return None;
    }
    let peers =
        up.map(|entry| (entry.number, Peer { liveness: Liveness::Up, shards: 1 })).collect();
    Some(View {
        me: roster.me,
        ring: Arc::new(ring.clone()),
        rolled_back: false,
        memory_rollbacks: 0,
        is_retired: false,
        is_misplaced: false,
        is_avoided: false,
        slow: Vec::new(),
        silent: Vec::new(),
        peers,
    })
}
