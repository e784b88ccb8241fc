//! Dialling: keeps the lanes to other members open.
//!
//! The node with the lower ID dials, so that a pair of shards has one lane and not two that race.
//! Lane 0 goes first, because its welcome says how many shards the member has, and so how many
//! lanes there will be.
//!
//! When the newest secret changes, a new lane is opened beside the old one and then replaces it, so
//! members stay reachable during a rotation.
//!
//! Invariant: a broken lane is dialled again, with a backoff of at most a second, until its member
//! leaves the routes. A datagram from the member ends the backoff, so that all nodes can use a member
//! that has restarted at the same time. Not here: the reasons for which a lane breaks.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_lite::FutureExt;
use rand::RngExt;
use ringdove_control::Route;
use ringdove_io::rt;
use ringdove_io::security::{SecretId, Stream};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{Greeting, Purpose, Welcome};

use crate::server::network::greet;
use crate::server::network::lanes::{lane_count, shards_of_lane};
use crate::server::queues::inbox::{Completion, NewLane};
use crate::server::state::context::NodeContext;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
const MIN_BACKOFF: Duration = Duration::from_millis(25);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// How often a lane's secret is compared with the newest one. While the other node lacks the newest
/// secret, each check costs a handshake.
const SECRET_CHECK_INTERVAL: Duration = Duration::from_secs(4);

/// Dropping this cancels the tasks that dial for a route.
type CancelHandle = async_channel::Sender<Infallible>;

/// The tasks that wait to hear from a member. Dropping a sender wakes its task.
#[derive(Debug, Default)]
struct Listeners(Mutex<Vec<async_channel::Sender<Infallible>>>);

impl Listeners {
    fn lock(&self) -> MutexGuard<'_, Vec<async_channel::Sender<Infallible>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a channel that disconnects when the member is heard next.
    fn listen(&self) -> async_channel::Receiver<Infallible> {
        let (sender, receiver) = async_channel::bounded(1);
        let mut senders = self.lock();
        senders.retain(|it| !it.is_closed());
        senders.push(sender);
        receiver
    }
}

/// A member whose lanes are kept open.
#[derive(Debug)]
struct Dialled {
    route: Route,
    listeners: Arc<Listeners>,
    _cancel: CancelHandle,
}

/// The members to dial.
#[derive(Debug, Default)]
pub(in crate::server) struct Dialler {
    routes: BTreeMap<MemberNumber, Dialled>,
}

impl Dialler {
    /// Replaces all lanes that this node has dialled, because their source address may be gone.
    pub(in crate::server) fn redial(&mut self, context: &Arc<NodeContext>) {
        let routes = std::mem::take(&mut self.routes).into_values().map(|it| it.route);
        self.keep(context, routes.collect());
    }

    /// Dials the broken lanes to an address at once, because a datagram has come from there.
    pub(in crate::server) fn on_heard(&self, addr: SocketAddr) {
        for dialled in self.routes.values().filter(|it| it.route.addr == addr) {
            dialled.listeners.lock().clear();
        }
    }

    /// Keeps lanes open to exactly these members.
    pub(in crate::server) fn keep(&mut self, context: &Arc<NodeContext>, routes: Vec<Route>) {
        // Dropping a route's handle cancels its tasks, also when only the member's address has
        // changed.
        self.routes.retain(|_, known| routes.contains(&known.route));
        for route in routes {
            // Only the node with the lower ID dials.
            if context.id() >= route.id || self.routes.contains_key(&route.member) {
                continue;
            }
            let (cancelled, dropped) = async_channel::bounded::<Infallible>(1);
            let listeners = Arc::<Listeners>::default();
            let first = LaneDialler::new(Arc::clone(context), route.clone(), 0, &listeners);
            self.routes.insert(route.member, Dialled { route, listeners, _cancel: cancelled });
            let dialling = keep_member(first, dropped.clone());
            let ended = async move {
                let _ = dropped.recv().await;
            };
            rt::spawn(dialling.or(ended)).detach();
        }
    }
}

/// Keeps all lanes to one member open. This task keeps lane 0, and spawns a task for each other
/// lane once their number is known.
async fn keep_member(mut lane: LaneDialler, cancelled: async_channel::Receiver<Infallible>) {
    lane.context.clock.wait_until_checked().await;
    let mut count = 1;
    loop {
        let peer_shards = lane.keep_open().await;
        let wanted = lane_count(lane.context.shards, peer_shards);
        for number in count..wanted {
            let context = Arc::clone(&lane.context);
            let other = LaneDialler::new(context, lane.route.clone(), number, &lane.listeners);
            let cancelled = cancelled.clone();
            let ended = async move {
                let _ = cancelled.recv().await;
            };
            let dialling = async move {
                let mut other = LaneDialler { peer_shards, ..other };
                loop {
                    other.keep_open().await;
                    other.wait_until_broken().await;
                }
            };
            rt::spawn(dialling.or(ended)).detach();
        }
        count = count.max(wanted);
        lane.wait_until_broken().await;
    }
}

/// One lane that is dialled again whenever it breaks.
struct LaneDialler {
    context: Arc<NodeContext>,
    route: Route,
    number: u16,
    listeners: Arc<Listeners>,
    /// The number of the member's shards, as far as it is known.
    peer_shards: u16,
    backoff: Duration,
    /// The last error, so that a repeated one is logged only once.
    last_error: Option<String>,
    /// Disconnects when the open lane breaks.
    open: Option<async_channel::Receiver<Infallible>>,
    /// The secret under which the lane was opened.
    secret: Option<SecretId>,
}

impl LaneDialler {
    fn new(
        context: Arc<NodeContext>,
        route: Route,
        number: u16,
        listeners: &Arc<Listeners>,
    ) -> Self {
        LaneDialler {
            context,
            route,
            number,
            listeners: Arc::clone(listeners),
            peer_shards: 1,
            backoff: MIN_BACKOFF,
            last_error: None,
            open: None,
            secret: None,
        }
    }

    /// Dials until the lane is open and its driver has it. Returns the number of the member's
    /// shards.
    async fn keep_open(&mut self) -> u16 {
        loop {
            // The member may be heard while this attempt fails.
            let heard = self.listeners.listen();
            match self.dial().await {
                Ok(shards) => {
                    (self.backoff, self.last_error) = (MIN_BACKOFF, None);
                    return shards;
                }
                Err(error) => self.log_error(&error.to_string()),
            }
            let is_heard = async {
                // A member that sends many datagrams and refuses lanes is not dialled without a pause.
                rt::sleep(MIN_BACKOFF).await;
                let _ = heard.recv().await;
            };
            self.back_off().or(is_heard).await;
        }
    }

    /// Opens the lane. Returns the number of the member's shards.
    async fn dial(&mut self) -> io::Result<u16> {
        let stream = self.connect().await?;
        let (stream, welcome) = self.greet(stream).await?;
        self.hand_over(stream, &welcome)?;
        Ok(welcome.shards)
    }

    /// Waits until the open lane breaks, and then for one backoff. Meanwhile it keeps the lane
    /// under the newest secret that both nodes have.
    async fn wait_until_broken(&mut self) {
        while self.stays_open_for(jittered(SECRET_CHECK_INTERVAL)).await {
            if self.context.secrets.newest() != self.secret
                && let Err(error) = self.renew().await
            {
                log::debug!("lane {} to member {}: {error}", self.number, self.route.member);
            }
        }
        self.back_off().await;
    }

    /// Waits for `time`, and returns whether the lane stayed open. Returns early if it breaks.
    async fn stays_open_for(&self, time: Duration) -> bool {
        let Some(open) = &self.open else { return false };
        let breaks = async {
            let _ = open.recv().await;
            false
        };
        let elapsed = async {
            rt::sleep(time).await;
            true
        };
        breaks.or(elapsed).await
    }

    /// Replaces the open lane by one under a newer secret, if the other node has it.
    async fn renew(&mut self) -> io::Result<()> {
        let stream = self.connect().await?;
        if stream.secret() != self.secret {
            let (stream, welcome) = self.greet(stream).await?;
            self.hand_over(stream, &welcome)?;
        }
        Ok(())
    }

    async fn back_off(&mut self) {
        rt::sleep(jittered(self.backoff)).await;
        self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
    }

    fn log_error(&mut self, last_error: &str) {
        if self.last_error.as_deref() != Some(last_error) {
            let Route { member, addr, .. } = &self.route;
            log::info!("lane {} to member {member} at {addr}: {last_error}", self.number);
            self.last_error = Some(last_error.to_owned());
        }
    }

    async fn connect(&self) -> io::Result<Stream> {
        let (context, route) = (&self.context, &self.route);
        if !context.links.open(context.advertise, route.addr) || !context.is_link_open(route.id) {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "no answer"));
        }
        let connect =
            |addr| context.secrets.connect(addr, CONNECT_TIMEOUT * context.timeout_factor);
        context.second_addresses.connect(route.addr, connect).await
    }

    async fn greet(&self, mut stream: Stream) -> io::Result<(Stream, Welcome)> {
        let (context, route) = (&self.context, &self.route);
        let (shard, to_shard) = shards_of_lane(self.number, context.shards, self.peer_shards);
        let from = context.caller(route.id);
        let shards = context.shards;
        let hello = context.hello(Purpose::Lane { from, shard, shards, to_shard });
        rt::end_when_unheard(stream.socket())?;
        let handshake = async {
            greet::write(&mut stream, &Greeting::Hello(hello.clone())).await?;
            greet::read(&mut stream).await
        };
        match rt::timeout(HANDSHAKE_TIMEOUT * self.context.timeout_factor, handshake).await?? {
            Greeting::Welcome(welcome) => {
                welcome.check(&hello).map_err(io::Error::other)?;
                Ok((stream, welcome))
            }
            Greeting::Refused(refused) => Err(io::Error::other(refused)),
            Greeting::Hello(_) => Err(io::Error::other("a hello was answered with a hello")),
        }
    }

    fn hand_over(&mut self, stream: Stream, welcome: &Welcome) -> io::Result<()> {
        // The driver drops the sender together with the connection, which tells this task to dial
        // again.
        let (guard, open) = async_channel::bounded(1);
        let link = stream.detach()?;
        let secret = link.secret;
        let (member, number, shards) = (self.route.member, self.number, welcome.shards);
        let lane = NewLane { member, number, shards, link, guard: Some(guard) };
        let (shard, _) = shards_of_lane(number, self.context.shards, shards);
        self.context.drivers[usize::from(shard)].complete(Completion::Lane(lane));
        (self.open, self.secret) = (Some(open), secret);
        Ok(())
    }
}

/// `time` with random jitter, so that nodes that lost the same peer do not all dial it at once.
fn jittered(time: Duration) -> Duration {
    time.mul_f64(rand::rng().random_range(0.75..1.25))
}
