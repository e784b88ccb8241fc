//! The state that all tasks and threads of one node share: its identity, and the handles to its
//! parts.
//!
//! Invariant: the node ID is the one that is durable on the disk, and the ring is the one that was
//! last published.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringdove_control::Standing;
use ringdove_io::rt;
use ringdove_protocol::ring::{NodeId, Ring, View};
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::{Caller, Hello, Host, Purpose, Refused, Welcome};

use super::clock::Clock;
use crate::server::auth::secrets::NodeSecrets;
use crate::server::data::watchdog::Progress;
use crate::server::memory::NodeMemory;
use crate::server::metrics::refused_clients::Admission;
use crate::server::network::dual_stack::SecondAddresses;
use crate::server::network::fronts::Fronts;
use crate::server::network::links::Links;
use crate::server::network::task_connections::TaskConnections;
use crate::server::notices::Notices;
use crate::server::queues::control_mailbox::ControlMailbox;
use crate::server::queues::inbox::Mailbox;
use crate::server::queues::local_client::LocalClient;

/// The state that all parts of one node share.
#[derive(Debug)]
pub(in crate::server) struct NodeContext {
    /// The node's display name.
    pub(in crate::server) name: String,
    /// The address that the node advertised at its start, by which `links` know it.
    /// [`NodeContext::addr`] has the current one.
    pub(in crate::server) advertise: SocketAddr,
    /// The number of shards.
    pub(in crate::server) shards: u16,
    /// The simulated network links between the nodes of this process.
    pub(in crate::server) links: Links,
    /// The mailbox of each driver.
    pub(in crate::server) drivers: Arc<[Mailbox]>,
    /// The in-process requests in flight.
    pub(in crate::server) local_client: Arc<LocalClient>,
    /// The node's secrets, if it has any.
    pub(in crate::server) secrets: Arc<NodeSecrets>,
    /// The addresses of other nodes in the IP family that they do not advertise.
    pub(in crate::server) second_addresses: SecondAddresses,
    /// The node's problems, for `status` and `doctor`.
    pub(in crate::server) notices: Notices,
    /// The protocols that the node speaks with clients.
    pub(in crate::server) fronts: Fronts,
    /// The state of the HTTP front.
    #[cfg(feature = "http")]
    pub(in crate::server) http: super::http_state::HttpState,
    /// The budgets of the node's memory.
    pub(in crate::server) memory: Arc<NodeMemory>,
    /// The connections that async tasks serve.
    pub(in crate::server) connections: TaskConnections,
    /// The mailbox of the control machine.
    pub(in crate::server) control: ControlMailbox,
    /// The number of connected clients.
    pub(in crate::server) clients: Arc<AtomicUsize>,
    /// The limits on connections, and the count of refused clients.
    pub(in crate::server) admission: Arc<Admission>,
    /// Whether the node is stopping, and accepts no more connections.
    pub(in crate::server) closed: AtomicBool,
    /// Whether the node waits for a cluster, and others do not reach it at its advertised address.
    pub(in crate::server) is_unreached: AtomicBool,
    /// What the node's readiness depends on beside its view and its shards.
    pub(in crate::server) standing: Mutex<Standing>,
    /// What the watchdog sees of the node's threads.
    pub(in crate::server) progress: Arc<Progress>,
    /// Multiplies the deadlines at which the node gives up.
    pub(in crate::server) timeout_factor: TimeoutFactor,
    /// The node's clock.
    pub(in crate::server) clock: Clock,
    /// Clients wait here right after a start.
    pub(in crate::server) startup_gate: StartupGate,
    /// By how many milliseconds each member's clock was ahead of this node's, when the members were
    /// last listed.
    pub(in crate::server) clock_offsets: Mutex<BTreeMap<NodeId, i64>>,
    /// The ID of the first Redis client. It is random, so that behind a load balancer or after a restart
    /// `CLIENT KILL ID` does not hit a stranger. All IDs are exact in a double.
    pub(in crate::server) first_client_id: u64,
    /// The node's ID, ring and address.
    pub(in crate::server) identity: Mutex<Identity>,
}

/// Holds back clients that connect right after a start, until every key has a reachable quorum or a
/// time limit passes.
///
/// A node that has no lanes yet, or whose partitions have moved, could only refuse their requests.
/// A client with a short timeout is admitted earlier, so that it still has time for requests that
/// work without the other members.
#[derive(Debug)]
pub(in crate::server) struct StartupGate {
    until: Instant,
    _closed: async_channel::Sender<Infallible>,
    opened: async_channel::Receiver<Infallible>,
}

impl StartupGate {
    /// A gate that opens by itself after `latest`.
    pub(in crate::server) fn new(latest: Duration) -> Self {
        let (closed, opened) = async_channel::bounded(1);
        StartupGate { until: Instant::now() + latest, _closed: closed, opened }
    }

    /// Opens the gate, because the other members can be reached.
    pub(in crate::server) fn open(&self) {
        self.opened.close();
    }

    /// Waits until the gate is open, or until half of the client's timeout has passed.
    pub(in crate::server) async fn wait(&self, patience: Option<Duration>) {
        let left = self.until.saturating_duration_since(Instant::now());
        let half = patience.map(|patience| patience / 2);
        let _ = rt::timeout(half.map_or(left, |half| half.min(left)), self.opened.recv()).await;
    }
}

/// The identity of a node.
#[derive(Debug, Clone)]
pub(in crate::server) struct Identity {
    /// The node ID. It may change until the node's first cluster is founded.
    pub(in crate::server) id: NodeId,
    /// The ring, once there is one.
    pub(in crate::server) ring: Option<Arc<Ring>>,
    /// The view that was last given to the shards.
    pub(in crate::server) view: Option<Arc<View>>,
    /// The address at which others reach the node. It follows the advertised name.
    pub(in crate::server) addr: SocketAddr,
}

impl NodeContext {
    fn identity(&self) -> MutexGuard<'_, Identity> {
        self.identity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the node's ID.
    pub(in crate::server) fn set_id(&self, id: NodeId) {
        self.identity().id = id;
    }

    /// Replaces the node's ring.
    pub(in crate::server) fn set_ring(&self, ring: Arc<Ring>) {
        self.identity().ring = Some(ring);
    }

    /// Replaces the node's view.
    pub(in crate::server) fn set_view(&self, view: View) {
        self.identity().view = Some(Arc::new(view));
    }

    /// The ring under which the shards serve requests, and the members that this node reaches.
    pub(in crate::server) fn view(&self) -> Option<Arc<View>> {
        self.identity().view.clone()
    }

    /// Whether the shards have a ring. The node has its ring a little earlier, when it is durable.
    pub(in crate::server) fn is_serving(&self) -> bool {
        self.identity().view.is_some()
    }

    /// Replaces the address at which others reach the node.
    pub(in crate::server) fn set_addr(&self, addr: SocketAddr) {
        self.identity().addr = addr;
    }

    /// The address at which others reach the node.
    pub(in crate::server) fn addr(&self) -> SocketAddr {
        self.identity().addr
    }

    /// Replaces the offsets of the members' clocks.
    pub(in crate::server) fn set_clock_offsets(&self, offsets: BTreeMap<NodeId, i64>) {
        *self.clock_offsets.lock().unwrap_or_else(PoisonError::into_inner) = offsets;
    }

    /// How many milliseconds the clocks of members are ahead of this node's.
    #[cfg(feature = "http")]
    pub(in crate::server) fn clock_offsets(&self) -> BTreeMap<NodeId, i64> {
        self.clock_offsets.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(in crate::server) fn set_standing(&self, standing: Standing) {
        *self.standing.lock().unwrap_or_else(PoisonError::into_inner) = standing;
    }

    #[cfg(feature = "http")]
    pub(in crate::server) fn standing(&self) -> Standing {
        self.standing.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The node ID.
    pub(in crate::server) fn id(&self) -> NodeId {
        self.identity().id
    }

    /// The node's ring.
    pub(in crate::server) fn ring(&self) -> Option<Arc<Ring>> {
        self.identity().ring.clone()
    }

    /// The ID of the node's cluster, once it has a ring.
    pub(in crate::server) fn cluster(&self) -> Option<ringdove_protocol::ring::ClusterId> {
        self.identity().ring.as_ref().map(|ring| ring.cluster)
    }

    /// The hello with which this node dials another.
    pub(in crate::server) fn hello(&self, purpose: Purpose) -> Hello {
        Hello::to_node(purpose, self.ring().as_deref())
    }

    /// The node's description of itself when it dials `to`.
    pub(in crate::server) fn caller(&self, to: NodeId) -> Caller {
        let Identity { id, ring, .. } = self.identity().clone();
        let member = ring.as_ref().and_then(|ring| ring.member_by_id(id));
        Caller {
            node: id,
            cluster: ring.as_ref().map(|ring| ring.cluster),
            member: member.map(|member| member.number),
            to: Some(to),
        }
    }

    /// Whether the node accepts requests, which it does until it begins to stop.
    #[cfg(feature = "http")]
    pub(in crate::server) fn is_open(&self) -> bool {
        !self.closed.load(Ordering::Acquire)
    }

    /// Accepts or refuses a hello.
    pub(in crate::server) fn answer_hello(&self, hello: &Hello) -> Result<Welcome, Refused> {
        let Identity { id, ring, view, .. } = self.identity().clone();
        let host = Host {
            node: id,
            name: &self.name,
            ring: ring.as_deref(),
            shards: self.shards,
            open: !self.closed.load(Ordering::Acquire),
        };
        let welcome = host.answer(hello)?;
        Ok(Welcome { serving: welcome.serving && view.is_some(), ..welcome })
    }

    /// Whether the simulated links let messages from a member through to this node.
    pub(in crate::server) fn is_link_open(&self, from: NodeId) -> bool {
        let ring = self.ring();
        let member = ring.as_ref().and_then(|ring| ring.member_by_id(from));
        member.is_none_or(|member| self.links.open(member.addr, self.advertise))
    }
}
