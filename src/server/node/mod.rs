//! Starting and stopping a node.
//!
//! Invariant: nothing is served before this process has locked the directory, made its actor ID
//! durable and replayed every shard's log. However a node stops, its next start resumes its place
//! in the cluster.

mod full_stop;
#[cfg(feature = "cli")]
mod own_status;
mod peers;
mod salvage;
mod startup;
mod threads;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures_lite::FutureExt;
use rand::RngExt;
use ringdove_control::{Control, ControlConfig};
use ringdove_io::rt;
use ringdove_protocol::ring::NodeId;
use ringdove_protocol::wire::HintStats;

use super::auth::access::AUDIT_TARGET;
use super::auth::secrets::NodeSecrets;
use super::cluster::advertised::Listener;
use super::cluster::control::{ControlLoop, WaitingClients};
use super::cluster::control_disk::ControlDisk;
use super::cluster::control_links::ControlLinks;
use super::cluster::datagrams::Datagrams;
use super::cluster::dial::Dialler;
use super::data::config::{NodeConfig, StartError};
use super::data::data_directory::{DataDirectory, StartParameters};
use super::data::growth::LogGrowth;
use super::data::note_salvage::salvage_notes;
use super::data::syncer::SyncMode;
use super::data::watchdog::{self, Progress, Report, WatchdogHandle, Watched};
use super::listener::{accept, vanished};
use super::memory::NodeMemory;
use super::metrics::counters::{Counters, Metrics};
use super::metrics::descriptors::{ConnectionLimits, raise_limit};
use super::metrics::refused_clients::{Admission, RefusalReports};
use super::network::listen::listen;
use super::network::task_connections::TaskConnections;
use super::notices::Notices;
use super::queues::control_mailbox::control_channel;
use super::queues::inbox::Completion;
use super::state::clock::Clock;
use super::state::context::{Identity, NodeContext, StartupGate};
#[cfg(feature = "cli")]
pub(crate) use own_status::OwnStatus;
use peers::Peers;
use salvage::{report_kept, report_unchecked_backup};
use startup::{Startup, log_ends};
use threads::{DriverStart, ThreadGuard, spawn_drivers};

/// How long requests in flight have to finish once the node is told to stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long HTTP clients have to receive the last responses after the drivers have stopped.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_millis(250);
/// How often a stopping node checks whether its in-process requests are done.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a starting node holds clients back while it tries to reach the other members, or founds
/// a cluster with them.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(4);

/// A running node. Stops when it is dropped.
///
/// ```no_run
/// use ringdove::server::{Node, NodeConfig};
///
/// let node = Node::start(NodeConfig::new("data/here"))?;
/// println!("serving on {}", node.addr());
/// node.stop();
/// # Ok::<(), ringdove::server::StartError>(())
/// ```
pub struct Node {
    context: Arc<NodeContext>,
    /// The address of the node's sockets.
    #[cfg(feature = "cli")]
    listen: SocketAddr,
    counters: Vec<Arc<Counters>>,
    running: Option<Running>,
    failed: async_channel::Receiver<String>,
}

/// The parts of a running node that must be stopped.
struct Running {
    drivers: Vec<JoinHandle<()>>,
    control: JoinHandle<()>,
    accepting: rt::Task<()>,
    watchdog: WatchdogHandle,
    directory: Arc<DataDirectory>,
    /// The last durable batch of each shard's log.
    positions: Vec<Arc<AtomicU64>>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("name", &self.context.name)
            .field("addr", &self.addr())
            .finish()
    }
}

impl Node {
    /// Starts a node. Blocks while it replays its logs, and returns once it listens. The node
    /// serves requests once it has a ring: at once without seeds, and otherwise when it has joined a
    /// cluster, or founded one a few seconds after it has heard from all founders.
    pub fn start(config: NodeConfig) -> Result<Node, StartError> {
        config.check_exposure()?;
        let notices = Notices::default();
        let secrets = Arc::new(NodeSecrets::open(&config, &notices)?);
        if config.salvage {
            salvage_notes(&config)?;
        }
        let (mut directory, mut state) = DataDirectory::open(&config.data, config.shards)?;
        let restore_file = directory.restore_file(config.pages.as_deref())?;
        // The sockets are bound before the logs are opened, because the startup may have to query
        // other members.
        let (tcp, udp, addr) =
            listen(config.listen).map_err(|why| StartError::Listen { addr: config.listen, why })?;
        let advertised_name = config.advertised_name.as_deref();
        let advertise =
            Listener(addr).first_address(&config, advertised_name, directory.last_address())?;
        if config.advertise.is_some_and(|given| given != advertise) {
            secrets.add_address(advertise.ip());
        }
        // The startup may change the directory, so the wrong one must be refused before.
        state.check_cluster_name(config.cluster.as_deref())?;
        let name = config.name.clone().unwrap_or_else(|| advertise.to_string());
        let control = ControlConfig {
            name: name.clone(),
            advertise,
            zone: config.zone.clone(),
            seeds: config.seeds.clone(),
            expect: config.expect,
            cluster: config.cluster.clone(),
            copies: config.copies,
            shards: directory.shards,
        };
        let is_restored = config.restored || directory.is_restored();
        let has_own_disk = config.restored && !directory.is_restored();
        let had_left = state.has_left();
        // A restored node that was alone replaces its ring during the startup. Loading the old
        // ring's revocations first lets that change be noticed.
        if let Some(ring) = state.ring.as_ref().filter(|_| is_restored) {
            secrets.follow_ring(ring);
        }
        let mut datagrams =
            Datagrams::new(udp, advertise, &secrets, config.links.clone(), config.timeout_factor);
        let peers =
            Peers { datagrams: &mut datagrams, secrets: &secrets, config: &control, listens: addr };
        let memory = Arc::new(NodeMemory::divide(&config, directory.shards));
        let startup = Startup {
            config: &config,
            memory: &memory,
            directory: &mut directory,
            state: &mut state,
            peers,
        };
        let (prepared, restore_file) = startup.run(restore_file)?;
        let id = state.id;
        let was_member = state.ring.is_some();
        // A node that gave up its ID has no ring yet, but already answers clients, so the
        // revocations of its former ring apply.
        let former = state.former.as_ref().filter(|_| !was_member);
        if let Some(ring) = state.ring.as_ref().or(former.and_then(|it| it.ring.as_ref())) {
            secrets.follow_ring(ring);
        }
        let mut control = Control::new(control, state, rand::rng().random())?;
        control.set_hold_protocol(config.hold_protocol);
        // If a member has the name of a node that has left, it is the one that replaced that node.
        control.set_replace_by_name(config.replace_by_name && !had_left);
        control.set_own_disk(has_own_disk);
        control.set_timeout_factor(config.timeout_factor);
        control.set_listen_addr(addr);
        control.set_redis_off(!config.fronts.redis);
        let clock = Clock::start_for(&mut control);
        let ends = log_ends(&prepared);
        let parameters =
            StartParameters { id, member: was_member, pages_named: config.pages.is_some() };
        let last_actor_nonce = directory.last_actor_nonce();
        let (actor_nonce, restore_file) = directory.begin(restore_file, &ends, parameters)?;
        let may_be_old_copy = was_member && last_actor_nonce != Some(actor_nonce);
        let directory = Arc::new(directory);
        report_unchecked_backup(&directory, &notices);
        let kept_logs = report_kept(&directory, notices.clone());

        let (control_mailbox, control_inbox, received) = control_channel();
        let mut limits = ConnectionLimits::of(raise_limit(), directory.shards);
        limits.clients = limits.clients.min(memory.clients_max());
        let context = Arc::new(NodeContext {
            name,
            advertise,
            shards: directory.shards,
            links: config.links.clone(),
            drivers: prepared.iter().map(|one| one.mailbox.clone()).collect(),
            local_client: Arc::default(),
            secrets,
            second_addresses: datagrams.second_addresses().clone(),
            notices,
            fronts: config.fronts,
            #[cfg(feature = "http")]
            http: super::state::http_state::HttpState::of(&config),
            memory,
            connections: TaskConnections::new(),
            control: control_mailbox,
            clients: Arc::new(AtomicUsize::new(0)),
            admission: Arc::new(Admission::new(limits)),
            closed: AtomicBool::new(false),
            is_unreached: AtomicBool::new(false),
            standing: Mutex::default(),
            startup_gate: StartupGate::new(FIRST_CONTACT_TIMEOUT * config.timeout_factor),
            progress: Progress::new(directory.shards),
            timeout_factor: config.timeout_factor,
            clock,
            clock_offsets: Mutex::default(),
            first_client_id: rand::random_range(1..1 << 52),
            identity: Mutex::new(Identity { id, ring: None, view: None, addr: advertise }),
        });
        let counters = prepared.iter().map(|one| Arc::clone(&one.counters)).collect();
        let positions: Vec<_> = prepared.iter().map(|one| Arc::clone(&one.position)).collect();
        let (failing, failed) = async_channel::unbounded();
        let mailboxes = context.drivers.clone();
        let links = config.links.clone();
        let watched = Watched {
            progress: &context.progress,
            data: &config.data,
            written_bytes: Box::new(move || {
                let logs = mailboxes.iter().map(|it| it.stats().log);
                logs.map(|log| log.written + log.moved).sum()
            }),
            simulated_pause: Box::new(move || links.delay(advertise).unwrap_or_default()),
            writes_wait_for_fsync: config.sync == SyncMode::Always,
            timeout_factor: config.timeout_factor,
        };
        let mailbox = context.control.clone();
        let watchdog = watchdog::start(watched, move |report| match report {
            Report::Stalled(cause) => mailbox.stalled(cause),
            Report::DiskWasSlow => mailbox.disk_was_slow(),
            Report::Delayed(cause, delay) => mailbox.delayed(cause, delay),
        })?;
        let start =
            DriverStart { actor_nonce, restore_file, is_return: was_member, may_be_old_copy };
        let drivers = spawn_drivers(&context, start, &config, prepared, &failing)?;
        let control_loop = ControlLoop {
            control,
            inbox: control_inbox,
            datagrams,
            disk: ControlDisk::start(Arc::clone(&directory), Arc::clone(&context))?,
            context: Arc::clone(&context),
            dialler: Dialler::default(),
            control_links: ControlLinks::new(received),
            positions: positions.clone(),
            lanes: BTreeMap::new(),
            waiting: WaitingClients::default(),
            next_reach_check: Duration::ZERO,
            next_client_review: Duration::ZERO,
            refusal_reports: RefusalReports::default(),
            next_space_check: Duration::ZERO,
            hint_notice: Default::default(),
            turn_notice: Default::default(),
            recent_growth: Default::default(),
            growth: LogGrowth::default(),
            roster: None,
            has_left: false,
        };
        let watch = ThreadGuard::of("the control thread".to_owned(), failing);
        let control = std::thread::Builder::new().name("control".to_owned()).spawn(move || {
            control_loop.run();
            watch.disarm();
        })?;
        let (accept, watched) = (accept::run(tcp, Arc::clone(&context)), Arc::clone(&context));
        let name = Listener(addr).follow(Arc::clone(&context), config.advertised_name.clone());
        let secrets = async move { watched.secrets.watch().await };
        let vanished = vanished::watch(addr, Arc::clone(&context));
        // The background tasks share one handle, so that a stop cancels all of them at once.
        let accepting = rt::spawn(accept.or(kept_logs).or(name).or(secrets).or(vanished));
        let running = Some(Running { drivers, control, accepting, watchdog, directory, positions });
        Ok(Node {
            context,
            #[cfg(feature = "cli")]
            listen: addr,
            counters,
            running,
            failed,
        })
    }

    /// The address at which other nodes reach this one.
    pub fn addr(&self) -> SocketAddr {
        self.context.addr()
    }

    /// The node's display name.
    pub fn name(&self) -> &str {
        &self.context.name
    }

    /// The node ID, which is stored in the data directory.
    pub fn id(&self) -> NodeId {
        self.context.id()
    }

    /// Whether the node is a member of a ring, and so serves requests. A node that has left is not.
    pub fn is_serving(&self) -> bool {
        let ring = self.context.ring();
        self.context.is_serving() && ring.is_some_and(|ring| ring.member_by_id(self.id()).is_some())
    }

    /// The counters of the node's drivers since it started.
    pub fn metrics(&self) -> Metrics {
        let mut sum = Metrics::default();
        self.counters.iter().for_each(|counters| counters.add_to(&mut sum));
        sum
    }

    /// The counts of the hints that the node has kept for other members since it started.
    pub fn hints(&self) -> HintStats {
        self.context.drivers.iter().map(|driver| driver.stats().hints).sum()
    }

    /// Stops the node gracefully: it refuses new requests, finishes those in flight (for two
    /// seconds at most), and makes all written data durable. Blocks until it is done.
    pub fn stop(mut self) {
        self.end(true);
    }

    /// Stops as if the process were killed: nothing more is answered, written or made durable.
    pub fn kill(mut self) {
        self.end(false);
    }

    /// The address on which the node listens, with the port that it got if it asked for any.
    #[cfg(feature = "cli")]
    pub(crate) fn listen_addr(&self) -> SocketAddr {
        self.listen
    }

    /// A way for this process to get its node's status without a connection.
    #[cfg(feature = "cli")]
    pub(crate) fn own_status(&self) -> OwnStatus {
        OwnStatus(Arc::clone(&self.context))
    }

    #[cfg(all(test, feature = "http"))]
    pub(in crate::server) fn context(&self) -> Arc<NodeContext> {
        Arc::clone(&self.context)
    }

    /// Whether the node has a secret whose file also lets callers without it in.
    #[cfg(feature = "cli")]
    pub(crate) fn accepts_plain(&self) -> bool {
        self.context.secrets.current().is_some_and(|security| security.secrets().accept_plain())
    }

    /// Triggers a reload of the secret and certificate files, and returns at once. Without this
    /// call, a change takes effect within a few seconds.
    pub fn reload(&self) {
        self.context.secrets.reload();
    }

    /// Waits until the process receives SIGINT or SIGTERM, then stops the node. Blocks. SIGHUP
    /// calls [`Node::reload`].
    ///
    /// An error says which part of the node failed. Acknowledged writes are on the disk even then.
    pub fn run_until_signal(self) -> io::Result<()> {
        self.run_until(rt::StopSignals::listen())
    }

    /// Like [`Node::run_until_signal`], and also for a signal that has come since `signals` began to listen.
    pub(crate) fn run_until(mut self, signals: io::Result<rt::StopSignals>) -> io::Result<()> {
        let failed = self.failed.clone();
        let ended = rt::block_on(async {
            let mut signals = signals?;
            let signal = async { signals.next().await.map(|name| format!("stopping on {name}")) };
            let failure = async {
                match failed.recv().await {
                    Ok(why) => Err(io::Error::other(why)),
                    Err(_) => std::future::pending().await,
                }
            };
            let mut hangups = rt::Hangups::listen()?;
            let reloads = async {
                loop {
                    hangups.next().await?;
                    match self.context.secrets.current() {
                        Some(_) => {
                            log::info!(target: AUDIT_TARGET, "SIGHUP: reading the secrets and the certificate")
                        }
                        None => {
                            log::warn!("SIGHUP has no effect, because this node has no secret file")
                        }
                    }
                    self.reload();
                }
            };
            signal.or(failure).or(reloads).await
        });
        if let Ok(why) = &ended {
            log::info!("{why}");
        }
        self.end(true);
        ended.map(drop)
    }

    fn end(&mut self, orderly: bool) {
        let Some(Running { drivers, control, accepting, watchdog, directory, positions }) =
            self.running.take()
        else {
            return;
        };
        self.context.closed.store(true, Ordering::Release);
        rt::block_on(accepting.cancel());
        drop(watchdog);
        // Requests drain while the drivers and the control thread still run, because they need
        // both.
        if orderly {
            self.context.connections.finish();
            self.wait_for_clients();
        } else {
            rt::block_on(self.context.connections.end(Duration::ZERO));
        }
        self.context.control.stop(orderly);
        for driver in self.context.drivers.iter() {
            driver.complete(if orderly { Completion::End } else { Completion::Kill });
        }
        for thread in drivers.into_iter().chain([control]) {
            if thread.join().is_err() {
                log::error!("a thread of node {} panicked", self.context.name);
            }
        }
        // The drivers have made their last fsync, so the positions are final.
        if orderly {
            directory
                .record_stop(positions.iter().map(|end| end.load(Ordering::Acquire)).collect());
        }
        // No driver is left to answer, so tasks that still wait for a reply must be woken.
        self.context.local_client.close();
        rt::block_on(
            self.context.connections.end(LAST_REPLIES_TIMEOUT * self.context.timeout_factor),
        );
    }

    /// Whether in-process requests are in flight, or their responses are being sent.
    fn is_busy(&self) -> bool {
        self.context.connections.is_busy() || self.context.local_client.is_busy()
    }

    fn wait_for_clients(&self) {
        // Nothing is sent on this channel. It disconnects when every driver has drained and dropped
        // its sender.
        let (drain_guard, drained) = crossbeam_channel::bounded(0);
        for driver in self.context.drivers.iter() {
            driver.complete(Completion::Stop(drain_guard.clone()));
        }
        drop(drain_guard);
        let until = Instant::now() + DRAIN_TIMEOUT * self.context.timeout_factor;
        let late = drained.recv_deadline(until);
        while self.is_busy() && Instant::now() < until {
            std::thread::sleep(DRAIN_POLL_INTERVAL);
        }
        if late == Err(crossbeam_channel::RecvTimeoutError::Timeout) || self.is_busy() {
            log::warn!("node {} stops while clients still wait for answers", self.context.name);
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.end(true);
    }
}
