//! The event loop that drives one shard: one thread with its sockets, its inbox and its store.
//!
//! Each round does the following:
//!
//! 1. Wait for the sockets, the inbox or a deadline.
//! 2. Read the waiting bytes into one shared buffer, and step the shard for each frame. Clients that
//!    have more than there is room or time for wait for their turn.
//! 3. Drain the inbox, and fire the timers.
//! 4. Append to the log once, and hand the batch to the syncer.
//! 5. Write once to each socket that has output.
//!
//! So the more requests there are, the more of them share one append, one write and one fsync
//! (*request batch*).
//!
//! Invariant: only this thread touches the shard. Nothing in a round blocks except the poll, and
//! the few reads that the shard counts as blocking. Nothing leaves, through a socket or to another
//! driver, before the append and the update of the restore-detection file.
//!
//! Not here: the effect of a frame (`shard`), the sockets (`sockets.rs`), the shard's log
//! (`log_appender.rs`), clients (`clients.rs`), members (`members.rs`), questions to several shards
//! (`gather.rs`), requests that wait for a change (`waits.rs`), and handshakes (`listener`).

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mio::{Events, Poll, Token, Waker};
use ringdove_core::document::Documents;
use ringdove_core::shard::event::{Effect, Event, Now, Origin, ReservedConnection};
use ringdove_core::shard::{Round, Shard, ShardConfig};
use ringdove_core::storage::{Batch, ReadJob, Store};
use ringdove_protocol::wire::Response;
use ringdove_resp::{Switches, Topology};

use super::batches::Batches;
use super::connection::{BUFFER_BYTES, Connection};
use super::index_writer::IndexWriter;
use super::lane_buffers::LaneFlow;
use super::log_appender::LogAppender;
use super::memory_use::MemoryMeter;
use super::overload::ClientTurns;
use super::reported_events::ReportedEvents;
use super::sockets::Sockets;
use super::turn::Turn;
use crate::server::data::journal_file;
use crate::server::data::pool::Pool;
use crate::server::data::upkeep_file::UpkeepFile;
use crate::server::memory::{HintShare, MemoryPart};
#[cfg(feature = "http")]
use crate::server::metrics::gauges::ShardGauges;
use crate::server::metrics::hot_keys::Sampler;
use crate::server::metrics::turns::{LONG_TURN, TurnMeter, Work};
use crate::server::network::lanes::Lanes;
use crate::server::queues::inbox::{Completion, DrainGuard, Inbox, InboxItem, ShardStats};
use crate::server::requests::activity_gathers::ActivityGathers;
use crate::server::requests::feeds::FeedGathers;
use crate::server::requests::gathers::Gathers;
use crate::server::state::driver_context::DriverContext;

/// How many times as long as for its sockets a round may take for its inbox.
const INBOX_TIME_FACTOR: u32 = 4;
/// The most threads that read for one shard, which is the queue depth that the disk sees from it.
const READERS_MAX: usize = 16;
/// After a pause of this length, other members may have reset their lanes to this node.
const PAUSE_MIN: Duration = Duration::from_millis(300);
const INBOX_TOKEN: Token = Token(usize::MAX);

/// A poll for sockets, and its waker.
pub(in crate::server) fn poll() -> io::Result<(Poll, Waker)> {
    let poll = Poll::new()?;
    let waker = Waker::new(poll.registry(), INBOX_TOKEN)?;
    Ok((poll, waker))
}

/// One shard, and everything that drives it.
pub(in crate::server) struct Driver {
    pub(in crate::server) context: DriverContext,
    pub(in crate::server) shard: Shard,
    pub(in crate::server) shards: u16,
    pub(in crate::server) sockets: Sockets,
    pub(in crate::server) lanes: Lanes,
    pub(super) lane_flow: LaneFlow,
    pub(in crate::server) gathers: Gathers,
    pub(in crate::server) feeds: FeedGathers,
    pub(super) activity_gathers: ActivityGathers,
    pub(super) documents: Documents<Origin>,
    /// The keyspace notifications that must not be delivered a second time.
    pub(super) reported_events: ReportedEvents,
    pub(super) sampler: Sampler,
    pub(super) turn_meter: TurnMeter,
    pub(in crate::server) now: Now,
    /// `now.elapsed` in microseconds.
    pub(super) now_micros: u64,
    /// Whether requests are refused because the node is stopping.
    pub(in crate::server) stopping: bool,
    /// While the node is stopping, this is dropped once no client waits for a reply.
    pub(in crate::server) drain_guard: Option<DrainGuard>,
    inbox: Inbox,
    pub(super) log: LogAppender,
    upkeep: UpkeepFile,
    memory_meter: MemoryMeter,
    hint_share: HintShare,
    pub(super) index: IndexWriter,
    readers: Pool<ReadJob>,
    /// The reads of copies and of the scrub have their own queue, so that no client's waits in it.
    background_readers: Pool<ReadJob>,
    /// The buffer into which sockets are read.
    pub(in crate::server) buffer: Vec<u8>,
    pub(in crate::server) effects: Vec<Effect>,
    /// The buffer for the requests that one step of a Redis session makes.
    pub(super) redis_requests: Vec<ringdove_resp::Request>,
    /// The commands of Redis clients that travel in batches.
    pub(super) batches: Batches,
    /// Decides which clients are read, and how far.
    pub(super) turns: ClientTurns,
    /// Messages for other drivers, sent at the end of the round.
    pub(in crate::server) outbox: Vec<(u16, Completion)>,
    /// The IDs of the Redis connections whose commands can go on without waiting for an answer.
    pub(in crate::server) scheduled_redis_clients: VecDeque<u64>,
    /// Whether the last append of the round has let the shard stage more data.
    must_append_again: bool,
    /// The nodes that are named to Redis clients; `None` until this node is a member.
    pub(in crate::server) topology: Option<Arc<Topology>>,
    /// The primaries that were announced to Redis clients.
    pub(in crate::server) switches: Switches,
    /// Replies to in-process requests, sent at the end of the round.
    pub(in crate::server) local_replies: Vec<(u64, Response)>,
    /// When the lanes that were opened under a removed secret are closed.
    pub(in crate::server) lanes_expire: Option<Duration>,
    /// The uncorrected time at which the last round began, and the timeout of the poll after it.
    last_round: Now,
    poll_timeout: Option<Duration>,
    end: Option<End>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Orderly,
    Killed,
}

impl Driver {
    /// Creates a driver for an open store, and starts its syncer and its segment worker.
    pub(in crate::server) fn new(
        context: DriverContext,
        (poll, inbox): (Poll, Inbox),
        mut store: Store,
        config: ShardConfig,
    ) -> io::Result<Self> {
        let shards = config.shards;
        store.keep_tail(context.memory.per_shard(MemoryPart::LogTail) as usize);
        store.limit_unsaved_memory(context.memory.per_shard(MemoryPart::UnsavedIndex));
        store.set_may_block(false);
        store.share_disk(shards);
        let log = LogAppender::start(context.clone(), store.end())?;
        let mailbox = context.drivers[usize::from(context.number)].clone();
        let progress = Arc::clone(&context.progress);
        let read = move |job: ReadJob| {
            let _operation = progress.begin_operation();
            let is_background = job.is_background;
            let (ticket, result) = job.run();
            mailbox.complete(Completion::Read { ticket, result, is_background });
        };
        let background_readers =
            Pool::new(format!("copy-{}", context.number), READERS_MAX / 2, read.clone());
        let readers = Pool::new(format!("read-{}", context.number), READERS_MAX, read);
        let turns = ClientTurns::new(&context.memory, &config);
        let documents = Documents::new(config.timeout_default);
        let mut shard = Shard::new(store, config);
        // The room on the disks is not known yet.
        shard.allow_backfill(&std::collections::BTreeMap::new());
        shard.share_clock(context.stamps.clone());
        shard.share_copy_budgets(context.memory.copies.clone());
        shard.share_request_memory(context.memory.requests.clone());
        shard.set_command_runner(Box::new(ringdove_resp::Runner::new(rand::random())));
        journal_file::restore(&context.data, context.number, &mut shard);
        let upkeep =
            UpkeepFile::open(&context.data, context.number, &mut shard, context.clock.now());
        if let Some(scripts) = context.scripts.clone() {
            shard.set_script_engine(scripts);
        }
        let client_buffers = Arc::clone(&context.memory.client_buffers);
        Ok(Driver {
            shard,
            shards,
            sockets: Sockets::new(poll, client_buffers, Arc::clone(&context.counters)),
            lanes: Lanes::new(context.number, shards),
            lane_flow: LaneFlow::default(),
            gathers: Gathers::default(),
            feeds: FeedGathers::default(),
            activity_gathers: ActivityGathers::default(),
            documents,
            reported_events: ReportedEvents::default(),
            sampler: Sampler::default(),
            turn_meter: TurnMeter::new(LONG_TURN * context.timeout_factor),
            now: context.clock.now(),
            now_micros: 0,
            stopping: false,
            drain_guard: None,
            inbox,
            log,
            upkeep,
            memory_meter: MemoryMeter::new(&context.memory),
            hint_share: HintShare::of(&context.memory),
            index: IndexWriter::new(&context),
            readers,
            background_readers,
            buffer: vec![0; BUFFER_BYTES],
            effects: Vec::new(),
            redis_requests: Vec::new(),
            batches: Batches::new(shards),
            turns,
            outbox: Vec::new(),
            scheduled_redis_clients: VecDeque::new(),
            must_append_again: false,
            topology: None,
            switches: Switches::default(),
            local_replies: Vec::new(),
            lanes_expire: None,
            last_round: context.clock.system(),
            poll_timeout: None,
            end: None,
            context,
        })
    }

    /// Drives the shard until the node stops.
    pub(in crate::server) fn run(mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(1024);
        // Create the first segment of a new log before any request waits for it.
        self.log.schedule_segment_work(&mut self.shard, self.now.elapsed);
        self.publish_stats();
        let end = loop {
            self.wait(&mut events)?;
            if let Some(delay) = self.context.links.delay(self.context.advertise) {
                std::thread::sleep(delay);
            }
            self.context.progress.toggle_round(self.context.number);
            // Other shards may have taken memory for hints during the wait.
            self.hint_share.update(&self.context.memory, &mut self.shard);
            self.turn_meter.begin();
            self.round(&events)?;
            let counts = self.context.drivers[usize::from(self.context.number)].turns();
            self.turn_meter.end(self.shard.store().blocking_reads(), counts);
            self.context.progress.toggle_round(self.context.number);
            if let Some(end) = self.end {
                break end;
            }
        };
        if end == End::Orderly && self.shard.store().unwritten() {
            self.shard.store_mut().set_may_block(true);
            self.log.append(&mut self.shard);
            self.log.record_log_end(&self.shard)?;
        }
        self.log.end(end == End::Orderly);
        self.index.end(self.shard.store_mut());
        if end == End::Orderly {
            let synced = Batch(self.context.synced_position.load(Ordering::Acquire));
            self.shard.store_mut().on_synced(synced);
            if let Err(error) = self.shard.save_index() {
                let number = self.context.number;
                log::warn!(
                    "shard {number}: cannot save the index: {error}; the next start is slower"
                );
            }
            self.upkeep.close(&self.shard);
            journal_file::save(&self.context.data, self.context.number, &self.shard);
        }
        Ok(())
    }

    fn publish_stats(&mut self) {
        self.memory_meter.tend(&mut self.shard, self.now.elapsed);
        self.memory_meter.parts.set(MemoryPart::Requests, self.shard.request_memory());
        self.hint_share.update(&self.context.memory, &mut self.shard);
        let (hints, copied, log) = (self.shard.hints(), self.shard.copied(), self.shard.log());
        self.inbox.publish_stats(ShardStats {
            hints,
            declined_hints: self.shard.declined_hints(),
            copied,
            log,
            delayed: self.shard.delayed(),
            keys: self.shard.store().key_count(),
            expiry_backlog_ms: self.shard.expiry_backlog_ms(),
            keys_full: self.shard.refuses_new_keys(),
            key_cache: self.shard.key_cache(),
            history_bytes: self.shard.store().version_bytes(),
            expired_keys: self.shard.expired_keys(),
            footprint: self.shard.store().footprint(),
        });
    }

    #[cfg(feature = "http")]
    fn gauges(&self) -> ShardGauges {
        let (key_memory, key_memory_max) = self.shard.key_memory();
        ShardGauges {
            shard: self.shard.metrics(),
            keys: self.shard.store().key_count(),
            key_memory,
            key_memory_max,
            history_bytes: self.shard.store().version_bytes(),
            index: self.shard.store().index_stats(),
            disk: self.log.disk(),
            is_returning: self.shard.is_returning(),
            lacks: self.shard.recovery_state(),
        }
    }

    fn wait(&mut self, events: &mut Events) -> io::Result<()> {
        let has_work = self.sockets.busy()
            || self.must_append_again
            || self.batches.has_unsent()
            || self.turns.has_work()
            || !self.scheduled_redis_clients.is_empty();
        let until = if has_work { Some(Duration::ZERO) } else { self.next_deadline() };
        let elapsed = self.context.clock.now().elapsed;
        self.shard.worked(Round {
            ended_at: elapsed,
            time: elapsed.saturating_sub(self.now.elapsed),
            has_backlog: std::mem::take(&mut self.sockets.has_unread_requests),
            was_at_limit: self.turns.take_was_at_limit(),
        });
        let timeout = until.map(|until| until.saturating_sub(elapsed));
        self.poll_timeout = timeout;
        self.context.counters.rounds.increment();
        match self.sockets.poll.poll(events, timeout) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            polled => polled,
        }
    }

    fn next_deadline(&self) -> Option<Duration> {
        let timers = [
            self.shard.next_deadline(),
            self.gathers.next_deadline(),
            self.activity_gathers.next_deadline(),
            self.sockets.next_deadline(),
            self.lane_flow.next_deadline(self.now.elapsed),
            self.turns.next_deadline(),
        ];
        let others = [self.log.next_deadline(), self.index.next_deadline(), self.lanes_expire];
        timers.into_iter().chain(others).flatten().min()
    }

    fn round(&mut self, events: &Events) -> io::Result<()> {
        let system = self.context.clock.system();
        self.now = self.context.clock.corrected(system);
        self.now_micros = self.now.elapsed.as_micros() as u64;
        self.notice_pause(system);
        self.sampler.tick(self.now.elapsed);
        self.resume_lanes();
        self.begin_turns();
        // The poll is edge-triggered, so it does not report again what was left unread earlier.
        for at in self.sockets.take_to_read(self.now.elapsed) {
            self.read_or_defer(at, true);
        }
        for event in events {
            let Token(at) = event.token();
            if event.token() == INBOX_TOKEN || self.sockets.connections.get_mut(at).is_none() {
                continue;
            }
            if event.is_writable() {
                self.sockets.writable(at);
            }
            if event.is_read_closed() {
                self.abandon_lane(at);
                self.on_redis_hangup(at);
            }
            if event.is_readable() || event.is_read_closed() || event.is_error() {
                self.read_or_defer(at, event.is_read_closed() || event.is_error());
            }
        }
        self.serve_waiting_clients();
        self.send_batches();
        self.drain_inbox();
        self.fire_timers();
        self.repeat_postponed_requests();
        self.continue_redis_clients();
        self.evict_largest_clients();
        self.evict_stalled_clients();
        // Closing a lane steps the shard, so it comes before the append.
        self.close_scheduled();
        self.report_drained();
        self.turn_meter.switch_to(Work::Log);
        self.append();
        self.index.tend(self.shard.store_mut(), self.now.elapsed);
        self.log.schedule_segment_work(&mut self.shard, self.now.elapsed);
        for job in self.shard.store_mut().disk_mut().take_read_jobs() {
            self.readers_for(job.is_background).submit(job);
        }
        self.log.record_log_end(&self.shard)?;
        self.log.report_disk_state(&self.shard);
        self.upkeep.tend(&self.shard, self.now.elapsed);
        self.turn_meter.switch_to(Work::Clients);
        self.publish_stats();
        // Only now may anything leave: every dot of this round is in the log, or the
        // restore-detection file says that it may be missing.
        self.pass_on_reply_memory();
        for (driver, completion) in self.outbox.drain(..) {
            self.context.drivers[usize::from(driver)].complete(completion);
        }
        for (request, message) in self.local_replies.drain(..) {
            self.context.local_client.answer(request, message);
        }
        self.lane_flow.encoder.forget();
        self.count_replies();
        self.sockets.write_dirty();
        Ok(())
    }

    /// Frees the memory of the large requests that this round has answered, or lets it follow the
    /// replies that go to other drivers.
    fn pass_on_reply_memory(&mut self) {
        let claims = self.shard.take_answered_memory();
        if claims.is_empty() {
            return;
        }
        let claims: Arc<[_]> = claims.into();
        let replies = self.outbox.iter().filter(|(_, it)| matches!(it, Completion::Reply(..)));
        for driver in BTreeSet::from_iter(replies.map(|(driver, _)| *driver)) {
            self.outbox.push((driver, Completion::ReplyMemory(Arc::clone(&claims))));
        }
    }

    /// Tells the shard if this round begins much later than it was due, by either clock. The monotonic
    /// clock of a virtual machine may stand still while it is paused.
    fn notice_pause(&mut self, system: Now) {
        let last = std::mem::replace(&mut self.last_round, system);
        let by_wall_clock = Duration::from_millis(system.wall_ms.saturating_sub(last.wall_ms));
        let passed = by_wall_clock.max(system.elapsed.saturating_sub(last.elapsed));
        let away = passed.saturating_sub(self.poll_timeout.unwrap_or(Duration::MAX));
        if away >= PAUSE_MIN * self.context.timeout_factor {
            self.step(Event::Woken(away));
        }
    }

    fn readers_for(&mut self, is_background: bool) -> &mut Pool<ReadJob> {
        if is_background { &mut self.background_readers } else { &mut self.readers }
    }

    fn fire_timers(&mut self) {
        if self.shard.next_deadline().is_some_and(|due| due <= self.now.elapsed) {
            self.turn_meter.switch_to(Work::Background);
            self.step(Event::Tick);
            self.turn_meter.switch_to(Work::Clients);
        }
        self.close_overdue_gathers();
        self.answer_overdue_activity();
        if self.lanes_expire.is_some_and(|due| due <= self.now.elapsed) {
            self.close_unauthorised();
        }
    }

    /// Appends the batch that the round staged.
    fn append(&mut self) {
        self.must_append_again = false;
        if self.log.may_append(&self.shard, self.now.elapsed) {
            // In modes that do not wait for fsync, the `Appended` event may stage more data. A
            // second append takes it, and the next round takes what follows from that.
            for is_last in [false, true] {
                let Some(event) = self.log.append(&mut self.shard) else { break };
                self.step(event);
                self.must_append_again = is_last && self.shard.store().unwritten();
            }
            self.free_room_of_frames();
            self.log.log_space_change(&self.shard, self.now.elapsed);
            self.log.watch_segment_wait(&self.shard);
        }
        self.log.request_urgent_fsync(&self.shard);
    }

    /// Installs a view that waits in the inbox. Call it after a read from a socket, because a client that
    /// has heard of a change, such as a new policy, relies on it in its next request.
    pub(super) fn install_waiting_view(&mut self) {
        if let Some(view) = self.inbox.take_view() {
            self.on_view(view);
        }
    }

    fn drain_inbox(&mut self) {
        self.inbox.rearm();
        // The inbox has the requests and replies of many clients. It must keep up with the sockets,
        // which only hand most requests over, so it gets several times as long as they have had.
        let reading = self.context.clock.now().elapsed.saturating_sub(self.now.elapsed);
        let mut turn = Turn::extended_by(INBOX_TIME_FACTOR * reading);
        loop {
            match self.inbox.next() {
                Some(InboxItem::View(view)) => self.on_view(view),
                Some(InboxItem::Completion(completion)) => self.complete(completion),
                Some(InboxItem::Request(origin, frame)) => {
                    // Other requests have been sampled by the driver of their connection.
                    if origin.connection == ReservedConnection::Local.id() {
                        self.sample(&frame.message);
                    }
                    self.step_request(origin, frame);
                }
                None => return,
            }
            self.evict_largest_clients();
            if turn.is_over() {
                break;
            }
        }
        // The sockets get their turn before the remaining items. The wake-up keeps the next poll
        // from blocking.
        self.context.drivers[usize::from(self.context.number)].wake();
    }

    fn complete(&mut self, completion: Completion) {
        match completion {
            Completion::Reply(origin, frame) => self.reply(origin, *frame),
            Completion::ReplyMemory(claims) => drop(claims),
            Completion::Step(origin, frame) => self.step(Event::Client(origin, *frame)),
            Completion::Commands(origin, commands) => {
                self.run_batch_of_other_driver(origin, commands)
            }
            Completion::Replies(origin, replies, _share) => self.on_replies(origin, replies),
            Completion::StepAnswered(id, response) => self.step(Event::StepAnswered(id, response)),
            Completion::Gathered(origin, gathered) => self.gathered(origin, gathered),
            Completion::Gather(origin, question) => {
                let (question, parts) = *question;
                self.gather(origin, question, parts);
            }
            Completion::Activity(origin, query) => self.gather_activity(origin, *query),
            Completion::Disconnect(connections) => {
                for connection in connections {
                    if let Some(at) = self.sockets.connections.index_of(connection) {
                        self.close(at, "CLIENT KILL has named it");
                    }
                }
            }
            Completion::Wait(origin, frame) => self.begin_wait(origin, *frame),
            Completion::EndWaits(origins) => origins.iter().for_each(|it| self.end_wait(*it)),
            Completion::FeedPart(origin, part) => self.on_feed_part(origin, Ok(part)),
            Completion::Synced(upto) => self.step(Event::Synced(upto)),
            Completion::SyncFailed(why) => self.step(Event::SyncFailed(why)),
            Completion::Segment(made) => {
                self.log.on_segment(&mut self.shard, made, self.now.elapsed)
            }
            Completion::Read { ticket, result, is_background } => {
                self.readers_for(is_background).on_done();
                self.step(Event::Read(ticket, result));
                while let Some(event) = self.shard.next_released() {
                    self.step(event);
                }
            }
            Completion::FenceActors(actors) => self.step(Event::Refuse(actors)),
            Completion::ActorRetired(old, new) => self.step(Event::Retire(old, new)),
            Completion::Client(client) => {
                self.add_if_authorised(Connection::client(client));
            }
            Completion::Redis(client, id) => self.on_redis(client, id),
            Completion::Topology(topology) => self.on_topology(topology),
            Completion::CheckLane(member, check) => self.check_lane(member, check),
            Completion::Publish(publish) => self.on_queued_message(&publish),
            Completion::Backfill(allowances) => self.shard.allow_backfill(&allowances),
            Completion::Room(connection) => self.on_room(connection),
            Completion::SecretsChanged => self.close_unauthorised(),
            Completion::Unresponsive(verdicts) => self.on_unresponsive(&verdicts),
            Completion::Lane(lane) => self.on_new_lane(lane),
            #[cfg(feature = "http")]
            Completion::ReportGauges(reply_to) => {
                // A task that no longer waits needs no answer.
                let _ = reply_to.try_send(self.gauges());
            }
            Completion::Stop(drain_guard) => self.on_stop(drain_guard),
            // A kill that came first is not turned into an orderly stop.
            Completion::End => self.end = self.end.or(Some(End::Orderly)),
            Completion::Kill => self.end = Some(End::Killed),
        }
    }
}
