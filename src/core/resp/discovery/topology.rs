//! Chooses the nodes that are named to Redis clients.
//!
//! Invariant: the choice depends only on the ring and on the roster, so the nodes of a zone agree
//! whenever they see the same members as up. Not here: the replies (`failover`).

use std::net::SocketAddr;

use crate::ring::{BucketPolicy, Level, Member, MemberNumber, NodeId, Ring, Roster, RosterEntry};

/// The number of services `ringdove-1`, `ringdove-2` and so on, whose primaries are spread over the
/// zone. It is fixed, so that no name disappears when the cluster shrinks.
const NUMBERED_SERVICES: usize = 16;
/// The services with the first primary. `mymaster` is the default name of many clients.
const MAIN_SERVICES: [&str; 2] = ["ringdove", "mymaster"];

/// A node as Redis clients see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::resp) struct Endpoint {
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
pub(in crate::resp) struct Service {
    pub name: String,
    pub primary: Endpoint,
}

/// The nodes that this node names to Redis clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    pub(in crate::resp) me: Endpoint,
    /// The nodes that can take clients: those of this zone first, and the oldest first. This node
    /// is always among them, but last if it is leaving or read-only.
    pub(in crate::resp) nodes: Vec<Endpoint>,
    /// How many of the first `nodes` are named as the primary and its replicas.
    near: usize,
    /// The services, of which the first is also the primary of Cluster clients.
    pub(in crate::resp) services: Vec<Service>,
    /// Whether this node reaches no other member, and no bucket policy lets it serve alone.
    pub(in crate::resp) is_cut_off: bool,
}

impl Topology {
    /// The topology for a roster of this ring.
    pub fn of(ring: &Ring, roster: &Roster) -> Option<Self> {
        let listed = roster.members.iter();
        let members: Vec<_> = listed.filter_map(|it| Some((it, ring.member(it.number)?))).collect();
        let own = members.iter().find(|(entry, _)| entry.number == roster.me)?;
        let (me, zone) = (endpoint(own), own.1.zone.as_str());
        let (near, far): (Vec<_>, Vec<_>) = members.iter().partition(|(_, it)| it.zone == zone);
        let mut nodes: Vec<_> = near.iter().filter(|it| takes_clients(it)).map(endpoint).collect();
        // Clients refresh their topology from any node in it, and would drift to another site. But
        // they must always know a second node.
        let stays_in_zone = nodes.len() > 1 && nodes.contains(&me) && is_site(ring, zone);
        let (home, in_zone) = (if nodes.is_empty() { &far } else { &near }, nodes.len());
        nodes.extend(far.iter().filter(|it| takes_clients(it)).map(endpoint));
        if !nodes.contains(&me) {
            nodes.push(me);
        }
        // Members that are down keep their places, so a failure moves only their own services.
        let primary = |place: usize| {
            let from_there = home.iter().cycle().skip(place).take(home.len());
            from_there.filter(|it| takes_clients(it)).map(endpoint).next().unwrap_or(me)
        };
        let main = MAIN_SERVICES.map(|name| Service { name: name.to_owned(), primary: primary(0) });
        let numbered = (0..NUMBERED_SERVICES).map(|place| Service {
            name: format!("ringdove-{}", place + 1),
            primary: primary(place),
        });
        let is_alone = members.iter().filter(|(entry, _)| entry.is_up).count() == 1;
        Some(Topology {
            me,
            near: if stays_in_zone { in_zone } else { nodes.len() },
            nodes,
            services: main.into_iter().chain(numbered).collect(),
            // Of two members, the other one is no better off.
            is_cut_off: is_alone && members.len() > 2 && !serves_alone(ring),
        })
    }

    /// The primary of Cluster clients.
    pub(in crate::resp) fn primary(&self) -> Endpoint {
        self.services[0].primary
    }

    /// The nodes that are named as the replicas of a primary.
    pub(in crate::resp) fn replicas(&self, primary: Endpoint) -> impl Iterator<Item = Endpoint> {
        self.nodes[..self.near].iter().copied().filter(move |node| *node != primary)
    }
}

fn endpoint((entry, member): &(&RosterEntry, &Member)) -> Endpoint {
    Endpoint { id: member.id, addr: entry.addr }
}

fn takes_clients((entry, member): &(&RosterEntry, &Member)) -> bool {
    entry.is_up && entry.serves_redis && entry.takes_writes && !member.leaving
}

/// Whether a zone has several replicas of every partition, as a site has and a rack has not.
fn is_site(ring: &Ring, zone: &str) -> bool {
    let is_near = |number: &&MemberNumber| ring.member(**number).is_some_and(|it| it.zone == zone);
    ring.partitions.iter().all(|partition| partition.row.iter().filter(is_near).count() > 1)
}

/// Whether a node that reaches no other member may still answer some reads.
fn serves_alone(ring: &Ring) -> bool {
    let needs_one = |policy: &BucketPolicy| {
        policy.available
            || policy.local
            || matches!(policy.read_level, Level::One | Level::Count(1))
    };
    ring.policies.list().iter().any(|(_, policy)| needs_one(policy))
        || ring.partitions.iter().any(|partition| partition.row.len() == 1)
}
