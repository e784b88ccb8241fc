//! The control thread: it feeds the control machine with datagrams, time and events, and applies
//! its effects.
//!
//! Invariant: this thread waits for no disk and no full socket, because it answers the heartbeats. Not
//! here: the machine's decisions (`control`), and saving them (`control_disk`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_lite::FutureExt;
use ringdove_control::{Ask, CLIENTS_REFUSED, Control, Effect, Event, Outcome};
use ringdove_core::shard::event::Origin;
use ringdove_io::rt;
use ringdove_protocol::ring::{MemberNumber, Roster, View};
use ringdove_protocol::wire::gossip::DiskSpace;
use ringdove_protocol::wire::{
    Answer, ChangePlan, ChangeSet, ClusterAnswer, ClusterRequest, FailureReason, LaneCheck,
    LogStats, PolicyList, Question, Response,
};
use ringdove_resp::Topology;

use super::control_disk::ControlDisk;
use super::control_links::ControlLinks;
use super::datagrams::{Datagrams, Packet};
use super::dial::Dialler;
use super::disk_room::{RecentGrowth, backfill_allowances, within_quota};
use super::hint_notice::HintNotice;
use super::redis_notices;
use super::turn_notice::TurnNotice;
use crate::server::actor_gc::fence_on_all_shards;
use crate::server::data::growth::LogGrowth;
use crate::server::metrics::refused_clients::RefusalReports;
use crate::server::network::lanes::lane_count;
use crate::server::network::listen::canonical;
use crate::server::queues::control_mailbox::{
    ControlEvent, ControlInbox, PendingQuestion, ReceivedMessage,
};
use crate::server::queues::inbox::{Completion, Mailbox, frame_of};
use crate::server::requests::validation::ControlRequest;
use crate::server::state::context::NodeContext;

/// The most plans that are computed at the same time.
const MAX_CONCURRENT_PLANS: usize = 1;

/// The least time between two searches for addresses that do not answer.
const REACH_CHECK_INTERVAL: Duration = Duration::from_millis(40);
/// The time between two updates of the notices about Redis clients.
const CLIENT_REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two measurements of the free space, which the heartbeats carry.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many inputs may be handled before a question that waits. A node that is short of CPU time always
/// has another input, and would otherwise never answer `status`.
const OVERTAKING_INPUTS_MAX: u32 = 32;

/// The next input of the loop.
enum Input {
    Time,
    Datagram(io::Result<Packet>),
    Event(ControlEvent),
    /// The outcome of a save.
    Saved(Event),
    Message(ReceivedMessage),
    Ask(Box<PendingQuestion>),
    Stop {
        orderly: bool,
    },
}

/// The control machine and its connections.
pub(in crate::server) struct ControlLoop {
    pub(in crate::server) control: Control,
    pub(in crate::server) inbox: ControlInbox,
    pub(in crate::server) datagrams: Datagrams,
    pub(in crate::server) disk: ControlDisk,
    pub(in crate::server) context: Arc<NodeContext>,
    pub(in crate::server) dialler: Dialler,
    /// The TCP connections to the control machines of other nodes.
    pub(in crate::server) control_links: ControlLinks,
    /// The last durable batch of each shard's log.
    pub(in crate::server) positions: Vec<Arc<AtomicU64>>,
    /// The lanes to each member.
    pub(in crate::server) lanes: BTreeMap<MemberNumber, MemberLanes>,
    /// The clients that wait for the outcome of a ring change.
    pub(in crate::server) waiting: WaitingClients,
    pub(in crate::server) next_reach_check: Duration,
    pub(in crate::server) next_client_review: Duration,
    /// What the operator has been told of refused clients.
    pub(in crate::server) refusal_reports: RefusalReports,
    pub(in crate::server) next_space_check: Duration,
    pub(in crate::server) hint_notice: HintNotice,
    pub(in crate::server) turn_notice: TurnNotice,
    pub(in crate::server) recent_growth: RecentGrowth,
    /// How much the log grew lately.
    pub(in crate::server) growth: LogGrowth,
    /// The roster from which the drivers have their topology.
    pub(in crate::server) roster: Option<Roster>,
    /// Whether the drivers know that this node has left the cluster.
    pub(in crate::server) has_left: bool,
}

/// The clients that wait for the outcome of a ring change, by the request number that the machine
/// knows.
#[derive(Debug, Default)]
pub(in crate::server) struct WaitingClients {
    next: u64,
    origins: BTreeMap<u64, Origin>,
    /// Cloned by each plan that is being computed, so its reference count is the number of plans
    /// plus one.
    plan: Arc<()>,
}

impl WaitingClients {
    fn add(&mut self, origin: Origin) -> u64 {
        self.next += 1;
        self.origins.insert(self.next, origin);
        self.next
    }
}

/// The lanes between this node and one member, over all drivers.
#[derive(Debug)]
pub(in crate::server) struct MemberLanes {
    open: BTreeSet<u16>,
    /// The number of lanes once all are open.
    count: u16,
}

impl MemberLanes {
    fn all_open(&self) -> bool {
        self.open.len() == usize::from(self.count)
    }
}

/// Waits for a datagram or another input. If both are ready, the kind that did not come last wins.
///
/// A change of all replica sets brings hundreds of reports at once. If acks waited behind them
/// while the timers ran, this node would take all members for down.
async fn take_turns<T>(
    datagram: impl Future<Output = T>,
    other: impl Future<Output = T>,
    was_datagram: bool,
) -> T {
    if was_datagram { other.or(datagram).await } else { datagram.or(other).await }
}

/// Waits for a client's question or for other work. The work comes first, so that an answer includes what
/// has arrived before it, unless the question has already waited for too many inputs.
async fn work_or_question<T>(
    work: impl Future<Output = T>,
    question: impl Future<Output = T>,
    overtaken: u32,
) -> T {
    if overtaken < OVERTAKING_INPUTS_MAX {
        work.or(question).await
    } else {
        question.or(work).await
    }
}

impl ControlLoop {
    /// Runs until the node stops.
    pub(in crate::server) fn run(mut self) {
        rt::block_on(async {
            let mut positions = Vec::new();
            self.control.set_secrecy(self.datagrams.secrecy());
            self.step(Event::Tick);
            let mut was_datagram = false;
            let mut overtaken = 0;
            loop {
                let next = self.next(was_datagram, overtaken).await;
                overtaken = match next {
                    Input::Ask(_) => 0,
                    _ => overtaken + u32::from(!self.inbox.questions.is_empty()),
                };
                was_datagram = matches!(next, Input::Datagram(_));
                // Notices are passed on before the input is handled, so that an answer includes
                // every notice that was set before its question.
                self.pass_on_notices();
                match next {
                    Input::Time => {}
                    Input::Datagram(Ok(packet)) => {
                        let from = packet.from;
                        let auth_failures = &self.context.secrets.auth_failures;
                        if let Some(bytes) = self.datagrams.open(packet, auth_failures) {
                            self.dialler.on_heard(from);
                            self.step(Event::Datagram(from, bytes));
                        }
                    }
                    // Such errors come from an earlier datagram to a port where no process listens,
                    // and are harmless.
                    Input::Datagram(Err(error)) => log::debug!("UDP: {error}"),
                    Input::Event(event) => self.on_event(event),
                    Input::Saved(outcome) => {
                        self.disk.on_outcome();
                        self.step(outcome);
                    }
                    Input::Message((from, message)) => self.step(Event::Told(from, message)),
                    Input::Ask(asked) => self.on_question(*asked),
                    Input::Stop { orderly } => {
                        if orderly {
                            self.step(Event::Stop);
                        }
                        return;
                    }
                }
                self.pass_on_disk_space();
                self.forecast_disk_space();
                self.review_clients();
                self.pass_on_shard_stats();
                self.publish_round_trip();
                self.renew_secrets();
                // Heartbeats carry the durable log positions, so that peers can notice if this
                // node's disk is rolled back.
                let now: Vec<u64> =
                    self.positions.iter().map(|at| at.load(Ordering::Acquire)).collect();
                if now != positions {
                    positions.clone_from(&now);
                    self.step(Event::LogPosition(now));
                }
                // The timer is checked after every input, so a steady stream of inputs cannot delay
                // it.
                if self.control.next_deadline() <= self.context.clock.now().elapsed {
                    self.step(Event::Tick);
                }
                self.check_reach();
            }
        });
        self.disk.finish();
    }

    /// Tells the drivers which nodes to name to Redis clients, if that may have changed.
    fn publish_topology(&mut self) {
        let current = self.control.roster();
        let has_left = self.control.has_left();
        if current.as_ref().map(|(_, roster)| roster) == self.roster.as_ref()
            && has_left == self.has_left
        {
            return;
        }
        let topology = current.as_ref().and_then(|(ring, roster)| Topology::of(ring, roster));
        let left =
            has_left.then(|| Topology::after_leaving(self.control.id(), self.context.addr()));
        let topology = topology.or(left).map(Arc::new);
        self.has_left = has_left;
        self.roster = current.map(|(_, roster)| roster);
        for driver in self.context.drivers.iter() {
            driver.complete(Completion::Topology(topology.clone()));
        }
    }

    /// Periodically updates the notices about clients, whose codes the heartbeats carry.
    fn review_clients(&mut self) {
        let now = self.context.clock.now().elapsed;
        if now >= self.next_client_review {
            self.next_client_review = now + CLIENT_REVIEW_INTERVAL;
            self.update_client_notices();
        }
    }

    fn update_client_notices(&mut self) {
        let context = &self.context;
        redis_notices::update(context);
        let clients = context.clients.load(Ordering::Relaxed);
        let now = context.clock.now().elapsed;
        let notice = self.refusal_reports.review(&context.admission, clients, now);
        context.notices.replace(CLIENTS_REFUSED, notice);
    }

    fn pass_on_notices(&mut self) {
        if let Some(notices) = self.context.notices.take_changed() {
            self.control.set_notices(notices);
        }
    }

    /// Switches to the current secrets if they have changed.
    fn renew_secrets(&mut self) {
        if self.datagrams.renew(&self.context.secrets) {
            self.control.set_secrecy(self.datagrams.secrecy());
            // Connections that were authenticated under a removed secret must not outlive it.
            self.control_links.close();
            for driver in self.context.drivers.iter() {
                driver.complete(Completion::SecretsChanged);
            }
        }
    }

    /// Tries TCP where datagrams get no answer, and passes on what the machine and the rest of the
    /// node must know about each other's reach.
    fn check_reach(&mut self) {
        let now = self.context.clock.now().elapsed;
        if now < self.next_reach_check {
            return;
        }
        self.next_reach_check = now + REACH_CHECK_INTERVAL;
        // A new view is followed at once. Other changes can wait, because the roster is as long as the ring.
        self.publish_topology();
        self.datagrams.seek(self.control.silent());
        self.control.set_dialled(self.datagrams.failures());
        self.datagrams.update_notices(&self.context.notices);
        self.context.is_unreached.store(self.control.is_unreached(), Ordering::Relaxed);
        self.context.set_standing(self.control.standing());
    }

    /// Periodically tells the machine how much more this node can store, and the shards how much of
    /// the members' room a new history may take.
    fn pass_on_disk_space(&mut self) {
        let now = self.context.clock.now().elapsed;
        if now < self.next_space_check {
            return;
        }
        self.next_space_check = now + SPACE_CHECK_INTERVAL;
        // The next check uses this measurement.
        self.disk.measure_free_space();
        let shards = Vec::from_iter(self.context.drivers.iter().map(|it| it.stats().footprint));
        let kept_free = shards.iter().map(|it| it.kept_free).max().unwrap_or(0);
        // The shards may have checked more recently.
        let lacks_headroom = shards.iter().any(|it| it.lacks_headroom);
        let free = if lacks_headroom { Some(0) } else { self.free_bytes() };
        let used: u64 = shards.iter().map(|it| it.used).sum();
        let growth = self.recent_growth.measure(used);
        self.control.set_disk_space(free.map(|free| DiskSpace {
            used_kib: used >> 10,
            room_kib: free.saturating_sub(kept_free) >> 10,
        }));
        self.hint_notice.update(&self.context);
        self.turn_notice.update(&self.context);
        let room = |member| self.control.disk_room(member).map(|it| it.saturating_sub(growth));
        let shards = self.context.shards;
        let allowances = self.context.view().map(|view| backfill_allowances(&view, shards, room));
        let allowances = Arc::new(allowances.unwrap_or_default());
        for driver in self.context.drivers.iter() {
            driver.complete(Completion::Backfill(Arc::clone(&allowances)));
        }
    }

    fn free_bytes(&self) -> Option<u64> {
        within_quota(&self.context.drivers, self.disk.usage().free_bytes)
    }

    /// Periodically tells the machine how long the free space of the disk will last.
    fn forecast_disk_space(&mut self) {
        let now = self.context.clock.now().elapsed;
        if !self.growth.is_due(now) {
            return;
        }
        let logs = || self.context.drivers.iter().map(Mailbox::stats).map(|stats| stats.log);
        // A shard that has not published its size yet would later seem to have grown from nothing.
        if logs().any(|log| log.bytes == 0) {
            return;
        }
        let log: LogStats = logs().sum();
        self.growth.record(now, log.bytes);
        let free = self.free_bytes();
        self.control.set_disk_full_in(free.and_then(|free| self.growth.time_until_full(free)));
    }

    /// Tells the drivers how distant the other members are, so that they allow more requests in flight.
    fn publish_round_trip(&self) {
        let round_trip = self.control.longest_round_trip();
        self.context.drivers.iter().for_each(|driver| driver.set_round_trip(round_trip));
    }

    fn pass_on_shard_stats(&mut self) {
        let stats = || self.context.drivers.iter().map(Mailbox::stats);
        self.control.set_delayed(
            stats().map(|it| it.delayed).sum::<Duration>() / u32::from(self.context.shards),
        );
        self.control.set_key_count(stats().map(|it| it.keys).sum());
        self.control.set_keys_full(stats().any(|it| it.keys_full));
        let backlog_ms = stats().map(|it| it.expiry_backlog_ms).max().unwrap_or(0);
        self.control.set_expiry_backlog(Duration::from_millis(backlog_ms));
    }

    async fn next(&self, was_datagram: bool, overtaken: u32) -> Input {
        let due = self.control.next_deadline().min(self.next_space_check);
        let wait = due.saturating_sub(self.context.clock.now().elapsed);
        let time = async {
            rt::sleep(wait).await;
            Input::Time
        };
        let datagram = async { Input::Datagram(self.datagrams.receive().await) };
        let event = async {
            match self.inbox.events.recv().await {
                Ok(ControlEvent::Stop { orderly }) => Input::Stop { orderly },
                Err(_) => Input::Stop { orderly: false },
                Ok(event) => Input::Event(event),
            }
        };
        let message = async {
            match self.inbox.messages.recv().await {
                Ok(message) => Input::Message(message),
                Err(_) => Input::Stop { orderly: false },
            }
        };
        let saved = async { Input::Saved(self.disk.next_outcome().await) };
        let ask = async {
            if let Some(delay) = self.disk.delay_of_questions(self.context.clock.now().elapsed) {
                rt::sleep(delay).await;
            }
            match self.inbox.questions.recv().await {
                Ok(asked) => Input::Ask(Box::new(asked)),
                Err(_) => Input::Stop { orderly: false },
            }
        };
        // The timer is checked after every input, so it can come last. If it came first, a node whose
        // ticks take longer than their interval would read nothing.
        let work = take_turns(datagram, saved.or(event).or(message), was_datagram);
        work_or_question(work, ask, overtaken).or(time).await
    }

    fn on_event(&mut self, event: ControlEvent) {
        match event {
            ControlEvent::LaneOpened { member, number, shards } => {
                let count = lane_count(self.context.shards, shards);
                let lanes = self.lanes.entry(member);
                let lanes = lanes.or_insert(MemberLanes { open: BTreeSet::new(), count });
                lanes.open.insert(number);
                // Each slot travels in one particular lane, so the member is usable only with all
                // of them.
                if lanes.all_open() {
                    self.step(Event::Lane(member, true));
                }
            }
            ControlEvent::LaneLost { member, number } => {
                let Some(lanes) = self.lanes.get_mut(&member) else { return };
                let were_all_open = lanes.all_open();
                if lanes.open.remove(&number) && were_all_open {
                    self.step(Event::Lane(member, false));
                }
            }
            ControlEvent::LaneMoved(member) => self.step(Event::LaneMoved(member)),
            ControlEvent::LaneChecked(member, serial) => {
                self.step(Event::LaneChecked(member, serial))
            }
            ControlEvent::DiskWasSlow => self.step(Event::DiskWasSlow),
            ControlEvent::Delayed(cause, delay) => self.step(Event::Delayed(cause, delay)),
            ControlEvent::Stalled(cause) => self.step(Event::Stalled(cause)),
            ControlEvent::ControlLinkOpened { from, protocol, stream } => {
                self.control_links.opened(&self.context, from, protocol, stream);
            }
            ControlEvent::DatagramLinkOpened(stream) => self.datagrams.accept(stream),
            ControlEvent::AddressChanged(addr) => {
                // Connections from an address that is gone would take long to time out.
                self.datagrams.close_links();
                self.control_links.close();
                self.dialler.redial(&self.context);
                self.step(Event::Advertised(addr));
            }
            ControlEvent::SeedResolved(seed, addrs) => self.step(Event::Resolved(seed, addrs)),
            ControlEvent::TransitionReported(shard, report) => {
                self.step(Event::Reported(shard, report))
            }
            ControlEvent::ActorsSeen(shard, actors) => self.step(Event::Seen(shard, actors)),
            ControlEvent::RetirementVotes(shard, votes) => self.step(Event::Refused(shard, votes)),
            ControlEvent::DiskStateChanged(shard, disk) => self.step(Event::Disk(shard, disk)),
            ControlEvent::Stop { .. } => {}
        }
    }

    /// Steps the machine, applies its effects, and feeds it the events that result from them.
    fn step(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let mut effects = Vec::new();
            let now = self.context.clock.system();
            self.control.set_wall_clock(now.wall_ms);
            self.control.step(now.elapsed, event, &mut effects);
            self.context.clock.follow(&self.control, now);
            // A client that hears of a change may rely on it at once, so the shards get their view first.
            effects.sort_by_key(|effect| matches!(effect, Effect::Answer(..)));
            for effect in effects {
                self.apply_effect(effect, &mut events);
            }
        }
    }

    fn apply_effect(&mut self, effect: Effect, events: &mut VecDeque<Event>) {
        match effect {
            Effect::Datagram(to, bytes) => self.datagrams.send(to, bytes),
            Effect::Tell { to, at, message } => {
                self.control_links.send(&self.context, to, at, &message)
            }
            Effect::Persist(number, state) => {
                self.disk.save(self.context.clock.now().elapsed, number, state);
            }
            Effect::Resolve(seed) => {
                // DNS may take seconds, and heartbeats must not wait for it.
                let control = self.context.control.clone();
                let resolve = async move {
                    let addrs = rt::resolve(&seed).await.unwrap_or_else(|error| {
                        log::debug!("seed {seed} cannot be resolved: {error}");
                        Vec::new()
                    });
                    control.seed_resolved(seed, addrs.into_iter().map(canonical).collect());
                };
                rt::spawn(resolve).detach();
            }
            Effect::Publish(view) => {
                // Before the view, or the node would seem ready for a moment.
                self.context.set_standing(self.control.standing());
                // A client that finds the node serving must also get a primary from it.
                self.publish_topology();
                self.context.set_ring(Arc::clone(&view.ring));
                if self.control.kept_revocations(&view.ring) {
                    self.context.secrets.trust_lineage(&view.ring);
                }
                self.context.secrets.follow_ring(&view.ring);
                if !self.context.secrets.doubts_revocations() {
                    self.control.trust_revocations(&view.ring);
                }
                for driver in self.context.drivers.iter() {
                    driver.publish(view.clone());
                }
                // The view is published first, so that each driver has it before any client that
                // finds the node serving, or that is admitted now.
                self.context.set_view(view.clone());
                if reaches_quorums(&view) && !self.control.is_behind() {
                    self.context.startup_gate.open();
                }
            }
            Effect::Dial(routes) => {
                // A member that answers heartbeats is not up until data can be sent to it, too.
                let closed = |member| !self.lanes.get(&member).is_some_and(MemberLanes::all_open);
                let waited_for = routes.iter().map(|route| route.member);
                let waited_for = waited_for.filter(|member| closed(*member));
                events.extend(waited_for.map(|member| Event::Lane(member, false)));
                self.dialler.keep(&self.context, routes);
            }
            Effect::CheckLane(member, id) => {
                let check = LaneCheck::new(id);
                let shard = check.slot().shard(self.context.shards);
                self.context.drivers[usize::from(shard)]
                    .complete(Completion::CheckLane(member, check));
            }
            Effect::Refuse(actors) => fence_on_all_shards(&self.context.drivers, &actors),
            Effect::Answer(waits, outcome) => {
                let Some(origin) = self.waiting.origins.remove(&waits) else { return };
                self.reply(
                    origin,
                    match outcome {
                        Outcome::Decided(changed) => Response::Answer(Answer::Changed(changed)),
                        Outcome::Refused(reason) => Response::Failure(reason),
                        Outcome::Undecided(why) => Response::Answer(Answer::Undecided(why)),
                    },
                );
            }
            Effect::Log(level, text) => log::log!(level, "{}: {text}", self.context.name),
        }
    }

    fn on_question(&mut self, asked: PendingQuestion) {
        let PendingQuestion { origin, request, recovering } = asked;
        let question = match request {
            ControlRequest::Question(question) => question,
            ControlRequest::Cluster(request) => {
                return self.on_cluster_request(origin, request);
            }
        };
        if let Some(recovering) = recovering {
            self.control.set_recovering(recovering);
        }
        let answer = match question {
            Question::Change { basis, changes } => {
                return self.change_ring(origin, Ask::Change { basis, changes });
            }
            Question::Force { left } => return self.change_ring(origin, Ask::Force { left }),
            Question::Plan { changes } => {
                let respond = |plan: ChangePlan| Response::Answer(Answer::Plan(plan.info));
                return self.plan(origin, &changes.into(), respond);
            }
            Question::Status => {
                let mut status = self.control.status_part();
                let usage = self.disk.measure();
                let context = Arc::clone(&self.context);
                let answer = async move {
                    status.node_log.bytes = usage.await.index_file_bytes;
                    reply(&context, origin, Response::Answer(Answer::Status(status)));
                };
                return rt::spawn(answer).detach();
            }
            Question::Doctor => {
                self.update_client_notices();
                self.pass_on_notices();
                Some(Answer::Doctor(self.control.doctor()))
            }
            Question::Members => {
                // The answer has no field for the clock offsets. The metrics page asks this
                // question first, and then reads them from the context.
                self.context.set_clock_offsets(self.control.clock_offsets());
                Some(Answer::Members(self.control.members()))
            }
            Question::Ring => {
                // Without a ring there is nothing to show yet.
                let ring = self.control.view().map(|_| self.control.ring_shown());
                ring.map(Answer::Ring)
            }
            Question::Explain { .. } | Question::Siblings { .. } | Question::Keys { .. } => {
                log::error!("a question for the shards has reached the control machine");
                None
            }
        };
        self.reply(origin, answer.map_or_else(|| self.no_ring(), Response::Answer));
    }

    fn on_cluster_request(&mut self, origin: Origin, request: ClusterRequest) {
        match request {
            ClusterRequest::Change(change) => self.change_ring(origin, Ask::Setting(change)),
            ClusterRequest::Apply { basis, set } => {
                self.change_ring(origin, Ask::Apply { basis, set });
            }
            ClusterRequest::Plan(set) => {
                let respond = |plan| Response::ClusterAnswer(ClusterAnswer::Plan(Box::new(plan)));
                self.plan(origin, &set, respond);
            }
            ClusterRequest::Placement => {
                let mut placement = self.control.placement();
                if let Some(placement) = &mut placement {
                    placement.node_memory = Some(self.context.memory.info());
                }
                let answer = ClusterAnswer::Placement(placement);
                self.reply(origin, Response::ClusterAnswer(answer));
            }
            ClusterRequest::KeyCache => {
                let cache = self.context.drivers.iter().map(|it| it.stats().key_cache).sum();
                self.reply(origin, Response::ClusterAnswer(ClusterAnswer::KeyCache(cache)));
            }
            ClusterRequest::EarliestClock => {
                let time_ms =
                    self.context.clock.wall_ms().saturating_sub(self.control.clock_lag_ms());
                self.reply(origin, Response::ClusterAnswer(ClusterAnswer::EarliestClock(time_ms)));
            }
            ClusterRequest::HistoryBytes => {
                let bytes = self.context.drivers.iter().map(|it| it.stats().history_bytes).sum();
                self.reply(origin, Response::ClusterAnswer(ClusterAnswer::HistoryBytes(bytes)));
            }
            ClusterRequest::Keys(_)
            | ClusterRequest::SortedKeys { .. }
            | ClusterRequest::Activity(_)
            | ClusterRequest::Delete(_)
            | ClusterRequest::Changes(_) => {
                log::error!("a request for the shards has reached the control machine");
                self.reply(origin, self.no_ring());
            }
            ClusterRequest::RedisSettings => {
                let settings = self.current_view().map(|view| view.ring.policies.redis().clone());
                let answer = settings.map(ClusterAnswer::RedisSettings);
                self.reply(origin, answer.map_or_else(|| self.no_ring(), Response::ClusterAnswer));
            }
            ClusterRequest::Policies => {
                let list = self
                    .current_view()
                    .map(|view| PolicyList { policies: view.ring.policies.list() });
                self.reply(origin, list.map_or_else(|| self.no_ring(), Response::Policies));
            }
        }
    }

    /// The view of a member. A node that has left keeps its last one, which is no longer updated.
    fn current_view(&self) -> Option<Arc<View>> {
        self.context.view().filter(|view| view.is_member())
    }

    /// The refusal of a request to show a part of the ring, while there is none.
    fn no_ring(&self) -> Response {
        if self.control.has_left() {
            return Response::Failure(FailureReason::LeftCluster);
        }
        let waiting_for = self.control.status_part().waiting;
        Response::Failure(FailureReason::NoRingToShow { waiting_for })
    }

    /// Starts a ring change. The client is answered once the change is decided or refused.
    fn change_ring(&mut self, origin: Origin, change: Ask) {
        let id = self.waiting.add(origin);
        self.step(Event::Asked(id, change));
    }

    /// Computes the plan of a change on another thread, and answers from there.
    fn plan(&self, origin: Origin, changes: &ChangeSet, respond: fn(ChangePlan) -> Response) {
        let (held, context) = (Arc::clone(&self.waiting.plan), Arc::clone(&self.context));
        if Arc::strong_count(&held) > MAX_CONCURRENT_PLANS + 1 {
            return self.reply(origin, Response::Failure(FailureReason::PlannerBusy));
        }
        let draft = self.control.draft(changes);
        // Planning runs on another thread, so that heartbeats do not wait for it.
        let plan = async move {
            let plan = rt::blocking(|| draft?.work_out()).await;
            drop(held);
            reply(&context, origin, plan.map_or_else(Response::Failure, respond));
        };
        rt::spawn(plan).detach();
    }

    fn reply(&self, origin: Origin, message: Response) {
        reply(&self.context, origin, message);
    }
}

fn reply(context: &NodeContext, origin: Origin, message: Response) {
    let reply = Completion::Reply(origin, Box::new(frame_of(origin.request, message)));
    context.drivers[usize::from(origin.driver)].complete(reply);
}

/// Whether every partition has a quorum of replicas to which data can be sent.
fn reaches_quorums(view: &View) -> bool {
    let up = |replica_set: &[MemberNumber]| {
        replica_set.iter().filter(|replica| view.is_up(**replica)).count()
    };
    view.ring.partitions.iter().all(|partition| up(&partition.row) > partition.row.len() / 2)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[test]
    fn neither_datagrams_nor_other_inputs_can_starve() {
        let both = |was_datagram| take_turns(ready("datagram"), ready("other"), was_datagram);
        assert_eq!([false, true].map(both).map(rt::block_on), ["datagram", "other"]);
        assert_eq!(rt::block_on(take_turns(ready("datagram"), pending(), true)), "datagram");
    }

    #[test]
    fn a_question_waits_for_other_work_but_not_for_ever() {
        let both = |overtaken| work_or_question(ready("work"), ready("question"), overtaken);
        let overtaken = [0, OVERTAKING_INPUTS_MAX - 1, OVERTAKING_INPUTS_MAX];
        assert_eq!(overtaken.map(both).map(rt::block_on), ["work", "work", "question"]);
    }
}
