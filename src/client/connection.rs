//! One pipelined connection to a node: many requests are in flight, and replies come in any order.
//!
//! Requests are encoded into one outbox, which a writer task sends in as few writes as it can. A
//! reader task hands each reply to its request, which it finds by request ID in a *request waiting
//! list*. A third task, the sweeper, times requests out, reports overdue reads, and sleeps while none
//! is waiting. There is no task or timer per request.
//!
//! A frozen node, or a network that drops every packet, does not break a TCP connection. So a
//! connection on which a request has timed out counts as silent: it takes no further requests, but
//! those in flight may still be answered. A fourth task, if the client has other endpoints, finds a
//! silent node sooner by heartbeats (`heartbeat`).
//!
//! Invariant: every request that was sent ends exactly once: it is answered, times out, or is lost
//! with the connection. The requests in flight and the unsent bytes are bounded. Not here: failover
//! (`pool`).

use std::future::{Future, poll_fn};
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender};
use bytes::BytesMut;
use futures_lite::{AsyncReadExt, AsyncWriteExt};
use ringdove_io::rt::{self, TcpStream};
use ringdove_io::security::{ReadingHalf, WritingHalf};
use ringdove_protocol::ring::{Epoch, PROTOCOL_MIN, Token};
use ringdove_protocol::wire::{
    self, Frame, HEARTBEAT_ID, Question, Request, Response, Welcome, WireError,
};

use super::dial::DialedConnection;
use super::heartbeat::{Heartbeat, Step};
use super::latency::{Estimate, Latency, hedge_delay_min};
use super::permits::{Permit, Permits};

/// The limit of requests in flight on one connection. A node serves no more than this per
/// connection.
const IN_FLIGHT_MAX: usize = 256;
/// With this many bytes of unanswered requests, further ones wait (backpressure). A node reads no
/// more than this from a connection, so they would only use up their timeouts in its socket.
const IN_FLIGHT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The size of one read from the socket.
const READ_BYTES: usize = 64 * 1024;
/// The longest time between two looks of the sweeper, while any request is waiting.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// The same for a connection of waits, which nearly always has a request in flight.
const WAIT_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// With a steady latency above this, it is worth a trial whether another node is faster.
const TRIAL_LATENCY: Duration = Duration::from_millis(40);

/// A timeout makes the client leave its node, which only the program's own requests should.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(60);

/// The requests that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Carries {
    /// Requests that are answered as soon as possible.
    Requests,
    /// Requests that wait for a change. They can be repeated and would time out late, so they all
    /// fail as soon as the node counts as silent.
    Waits,
}

/// What the duration of a request says about its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    /// Little, because it also depends on the request's size or on particular other nodes.
    Irregular,
    /// It is a sample of the node's latency.
    Regular,
    /// The same, and the request yields [`NoReply::Overdue`] once if it takes much longer than usual.
    Hedged,
}

/// Why a request that was sent has no reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NoReply {
    /// The request's deadline has passed.
    TimedOut,
    /// The node sent no bytes at all between the request and [`Deadlines::silence`]. The request
    /// may still be answered, so it can be awaited again.
    Silent,
    /// A request with [`Timing::Hedged`] takes much longer than usual. It can be awaited again, and the
    /// connection stays usable.
    Overdue,
    /// The connection ended.
    Broken(String),
    /// The node violated the protocol, and the connection was closed.
    Protocol(String),
}

/// Why a request was not sent.
#[derive(Debug)]
pub(super) enum SendError {
    /// The connection had already ended or fallen silent.
    Unusable,
    /// The earlier requests have taken so long that this one would probably time out.
    Overloaded,
    /// The request does not fit into a frame.
    Encode(WireError),
}

/// An open connection. Its tasks end when it and all its requests are dropped.
#[derive(Debug)]
pub(super) struct Connection {
    shared: Arc<Shared>,
    wake_writer: Sender<()>,
    wake_sweeper: Sender<()>,
    wake_watcher: Sender<()>,
    watched: Receiver<()>,
    /// The index of the endpoint that was dialled. A replica's is none of theirs.
    pub(super) endpoint: usize,
    pub(super) welcome: Welcome,
}

/// The deadlines of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadlines {
    /// The deadline for the reply.
    pub reply: Instant,
    /// The deadline for any bytes from the node, if the request can be hedged at another node. When
    /// it passes, the request yields [`NoReply::Silent`], once.
    pub silence: Option<Instant>,
    /// Whether the request is held back while the node may be frozen. Once sent, it could not be
    /// retried elsewhere.
    pub needs_live_node: bool,
    /// Whether the request is sent even if [`IN_FLIGHT_MAX`] others are in flight.
    pub exceeds_limit: bool,
    pub timing: Timing,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    permits: Permits,
    carries: Carries,
    /// The number of socket reads that returned bytes of replies. A change shows that the node
    /// serves requests.
    reads: AtomicU64,
    /// The highest epoch of the ring that a reply has named.
    epoch: AtomicU32,
    /// Whether [`State::overall_latency`] is steadily above [`TRIAL_LATENCY`].
    seems_slow: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    outbox: Vec<u8>,
    /// Requests that wait for room, or for the answer to a heartbeat.
    blocked_senders: Vec<Waker>,
    /// The bytes of the requests in `waiting` that are not answered yet.
    unanswered_bytes: usize,
    waiting: foldhash::HashMap<u64, WaitingRequest>,
    last_request: u64,
    broken: Option<NoReply>,
    /// Whether a request has timed out, or the node has sent nothing for too long.
    silent: bool,
    /// Whether the client has left the node because of a failure.
    is_abandoned: bool,
    /// The latency of heartbeats and of the requests that are not [`Timing::Irregular`].
    latency: Latency,
    /// The latency of all requests. A client may send only irregular ones, and must still get to try
    /// another node.
    overall_latency: Latency,
    /// `None` if the client has no other node to go to.
    heartbeat: Option<Heartbeat>,
}

#[derive(Debug)]
struct WaitingRequest {
    deadlines: Deadlines,
    /// The value of [`Shared::reads`] when the request was sent.
    reads: u64,
    /// The size of the request's frame, until it is answered.
    bytes: usize,
    /// When the request becomes overdue, if it is hedged and has not yet.
    hedge_at: Option<Instant>,
    /// Whether it has, and its future has not reported that yet.
    is_overdue: bool,
    progress: Progress,
}

#[derive(Debug)]
enum Progress {
    Sent(Option<Waker>),
    /// The node was silent for too long, and the request's future has not reported it yet.
    NodeSilent,
    Answered(Box<Response>),
    TimedOut,
}

impl State {
    fn is_usable(&self) -> bool {
        self.broken.is_none() && !self.silent
    }

    /// A request that was dropped is not awaited, but its bytes may still be in the outbox.
    fn has_room(&self) -> bool {
        self.unanswered_bytes.max(self.outbox.len()) < IN_FLIGHT_BYTES_MAX
    }

    /// Frees the room of a request of this size. Returns the requests that may have waited for it.
    fn free_room(&mut self, bytes: usize) -> Vec<Waker> {
        let was_full = self.unanswered_bytes >= IN_FLIGHT_BYTES_MAX;
        self.unanswered_bytes -= bytes;
        if was_full { std::mem::take(&mut self.blocked_senders) } else { Vec::new() }
    }

    fn send_heartbeat(&mut self, now: Instant) {
        wire::encode(&Frame::heartbeat(), &mut self.outbox).expect("a heartbeat fits into a frame");
        // They keep the estimate of a node current that gets no requests because it is slow.
        self.latency.on_sent(HEARTBEAT_ID, self.waiting.len(), now);
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics while holding this lock")
    }

    /// Takes the outbox, leaves an empty one, and wakes requests that waited for room.
    fn swap_outbox(&self, empty: &mut Vec<u8>) {
        let mut state = self.state();
        std::mem::swap(empty, &mut state.outbox);
        let blocked = std::mem::take(&mut state.blocked_senders);
        drop(state);
        blocked.into_iter().for_each(Waker::wake);
    }

    /// Times out the requests whose deadline has passed, and wakes the overdue ones. Returns how many
    /// requests are still waiting.
    fn expire(&self, now: Instant) -> usize {
        let reads = self.reads.load(Ordering::Relaxed);
        let mut state = self.state();
        let State { waiting, silent, blocked_senders: blocked, .. } = &mut *state;
        let mut wakers = Vec::new();
        for waiting in waiting.values_mut() {
            let Progress::Sent(waker) = &mut waiting.progress else { continue };
            if waiting.hedge_at.take_if(|at| *at <= now).is_some() {
                waiting.is_overdue = true;
                wakers.extend(waker.take());
            }
            let nothing_read = waiting.reads == reads;
            let progress = if waiting.deadlines.reply <= now {
                Progress::TimedOut
            } else if waiting.deadlines.silence.take_if(|at| *at <= now).is_some() && nothing_read {
                Progress::NodeSilent
            } else {
                continue;
            };
            wakers.extend(waker.take());
            waiting.progress = progress;
            *silent = true;
        }
        if *silent {
            // Requests that wait for room here go to another connection.
            wakers.append(blocked);
            self.permits.close();
        }
        let count = waiting.len();
        let ends_waits = *silent && self.carries == Carries::Waits;
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        if ends_waits {
            self.fail_all(NoReply::Broken("the node has stopped answering".to_owned()));
        }
        count
    }

    /// Notes that bytes have arrived, and wakes the writes that waited for a sign of life.
    fn on_heard(&self, now: Instant) {
        let mut state = self.state();
        if state.heartbeat.as_mut().is_some_and(|heartbeat| heartbeat.on_heard(now)) {
            let blocked = std::mem::take(&mut state.blocked_senders);
            drop(state);
            blocked.into_iter().for_each(Waker::wake);
        }
    }

    /// Takes the next step of the heartbeat. `None` if the connection needs no more of them.
    fn step_heartbeat(&self, now: Instant) -> Option<Step> {
        let mut state = self.state();
        if !state.is_usable() {
            return None;
        }
        let bytes = state.unanswered_bytes;
        // A wait is in use all the time, and only heartbeats show that its node is frozen.
        let is_waited_on = self.carries == Carries::Waits && !state.waiting.is_empty();
        let heartbeat = state.heartbeat.as_mut()?;
        if is_waited_on {
            heartbeat.on_request(now);
        }
        let step = heartbeat.step(now, bytes);
        match step {
            Step::Wait(_) => {}
            Step::Send => state.send_heartbeat(now),
            Step::GiveUp => {
                state.silent = true;
                // Reads in flight are hedged now.
                let hedged = state.waiting.values_mut().map(|it| &mut it.deadlines.silence);
                hedged.flatten().for_each(|at| *at = now);
                drop(state);
                self.expire(now);
            }
        }
        Some(step)
    }

    /// Fails all requests, because the connection has ended. Only the first reason is kept.
    fn fail_all(&self, why: NoReply) {
        let mut state = self.state();
        state.broken.get_or_insert(why);
        state.outbox = Vec::new();
        let mut wakers = std::mem::take(&mut state.blocked_senders);
        for waiting in state.waiting.values_mut() {
            if let Progress::Sent(waker) = &mut waiting.progress {
                wakers.extend(waker.take());
            }
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Connection {
    /// Starts the tasks of a connection that was just opened.
    pub(super) fn start(endpoint: usize, opened: DialedConnection, carries: Carries) -> Self {
        let DialedConnection { stream, welcome, buffer } = opened;
        let permits = Permits::new(IN_FLIGHT_MAX);
        let state = Mutex::default();
        let shared = Shared {
            state,
            permits,
            carries,
            reads: AtomicU64::new(0),
            epoch: AtomicU32::new(0),
            seems_slow: AtomicBool::new(false),
        };
        let shared = Arc::new(shared);
        let (wake_writer, written) = async_channel::bounded(1);
        let (wake_sweeper, swept) = async_channel::bounded(1);
        let socket = stream.socket().clone();
        let (reading, writing) = stream.split();
        rt::spawn(write(writing, socket.clone(), Arc::clone(&shared), written)).detach();
        rt::spawn(read(reading, socket, buffer, Arc::clone(&shared))).detach();
        rt::spawn(sweep(Arc::clone(&shared), swept)).detach();
        let (wake_watcher, watched) = async_channel::bounded(1);
        Connection { shared, wake_writer, wake_sweeper, wake_watcher, watched, endpoint, welcome }
    }

    /// Begins to send heartbeats, unless it does already. Their interval follows from the timeout.
    pub(super) fn start_heartbeats(&self, connect_timeout: Duration) {
        let mut state = self.shared.state();
        if state.heartbeat.is_some() {
            return;
        }
        state.heartbeat = Some(Heartbeat::new(connect_timeout, Instant::now()));
        drop(state);
        let shared = Arc::clone(&self.shared);
        rt::spawn(watch(shared, self.wake_writer.clone(), self.watched.clone())).detach();
    }

    /// Asks a question that no request of the program waits for.
    pub(super) async fn ask_in_background(
        self: &Arc<Self>,
        question: Question,
    ) -> Option<Response> {
        let token = Token(0);
        let message = Request::Question(question);
        let mut frame = Frame { slot: token.slot(), epoch: Epoch(0), request: 0, token, message };
        let reply = Instant::now() + BACKGROUND_TIMEOUT;
        let deadlines = Deadlines {
            reply,
            silence: None,
            needs_live_node: false,
            exceeds_limit: false,
            timing: Timing::Irregular,
        };
        self.send(&mut frame, deadlines).await.ok()?.await.ok()
    }

    /// Whether new requests may use this connection.
    pub(super) fn is_usable(&self) -> bool {
        self.shared.state().is_usable()
    }

    /// Records that the client has left the node because of a failure.
    pub(super) fn abandon(&self) {
        self.shared.state().is_abandoned = true;
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.shared.state().is_abandoned
    }

    /// How promptly the node answers.
    pub(super) fn estimate(&self, now: Instant) -> Estimate {
        self.shared.state().latency.estimate(now)
    }

    /// See [`Latency::steady`].
    pub(super) fn steady_latency(&self) -> Duration {
        self.shared.state().latency.steady()
    }

    /// Whether requests have taken long again and again. The node need not be the cause.
    pub(super) fn seems_slow(&self) -> bool {
        self.shared.seems_slow.load(Ordering::Relaxed)
    }

    /// Sends a heartbeat to measure the latency, unless a measurement is in progress.
    pub(super) fn probe(&self) {
        let mut state = self.shared.state();
        if state.is_usable() && !state.latency.is_timing() {
            state.send_heartbeat(Instant::now());
            drop(state);
            let _ = self.wake_writer.try_send(());
        }
    }

    /// The highest epoch of the ring that the node's replies have named.
    pub(super) fn epoch(&self) -> u32 {
        self.shared.epoch.load(Ordering::Relaxed)
    }

    /// Sends a request, once there is room for it. If this future is dropped early, nothing was
    /// sent.
    pub(super) async fn send(
        self: &Arc<Self>,
        frame: &mut Frame<Request>,
        deadlines: Deadlines,
    ) -> Result<SentRequest, SendError> {
        if self.welcome.protocol == PROTOCOL_MIN {
            frame.message.drop_age();
        }
        let permit = match deadlines.exceeds_limit {
            true => None,
            false => Some(self.shared.permits.acquire().await.ok_or(SendError::Unusable)?),
        };
        let full_since = self.wait_until_ready(deadlines.needs_live_node).await;
        let mut state = self.shared.state();
        if !state.is_usable() {
            return Err(SendError::Unusable);
        }
        if let Some(since) = full_since {
            let left = deadlines.reply.saturating_duration_since(Instant::now());
            // A write that is sent with little time left would end as unknown.
            if left < 3 * since.elapsed() {
                return Err(SendError::Overloaded);
            }
            // The node's own report of a timeout must still arrive in time.
            if let Some(hop) = frame.message.hop_mut() {
                let waited_ms = u32::try_from(since.elapsed().as_millis()).unwrap_or(u32::MAX);
                *hop.timeout_ms = hop.timeout_ms.saturating_sub(waited_ms).max(1);
            }
        }
        state.last_request += 1;
        frame.request = state.last_request;
        let unsent = state.outbox.len();
        let writer_sleeps = unsent == 0;
        wire::encode(frame, &mut state.outbox).map_err(SendError::Encode)?;
        let in_flight = state.waiting.len();
        let sweeper_sleeps = in_flight == 0;
        let reads = self.shared.reads.load(Ordering::Relaxed);
        let bytes = state.outbox.len() - unsent;
        let now = Instant::now();
        state.overall_latency.on_sent(frame.request, in_flight, now);
        if deadlines.timing != Timing::Irregular {
            state.latency.on_sent(frame.request, in_flight, now);
        }
        let is_hedged = deadlines.timing == Timing::Hedged;
        let hedge_at = is_hedged.then(|| now + state.latency.hedge_delay(in_flight));
        let progress = Progress::Sent(None);
        let waiting =
            WaitingRequest { deadlines, reads, bytes, hedge_at, is_overdue: false, progress };
        state.waiting.insert(frame.request, waiting);
        state.unanswered_bytes += bytes;
        drop(state);
        // A full channel means that the task has a wake-up pending already.
        if writer_sleeps {
            let _ = self.wake_writer.try_send(());
        }
        if sweeper_sleeps {
            let _ = self.wake_sweeper.try_send(());
        }
        Ok(SentRequest { connection: Arc::clone(self), request: frame.request, _permit: permit })
    }

    /// Waits until there is room and, if that is needed, the node is known to be alive. Returns since
    /// when it has waited for room, if it has.
    async fn wait_until_ready(&self, needs_live_node: bool) -> Option<Instant> {
        let mut full_since = None;
        poll_fn(|context| {
            let mut state = self.shared.state();
            let mut is_held = false;
            if let Some(heartbeat) = &mut state.heartbeat {
                let now = Instant::now();
                if heartbeat.on_request(now) {
                    let _ = self.wake_watcher.try_send(());
                }
                is_held = needs_live_node && heartbeat.is_in_doubt(now);
            }
            if state.has_room() && !is_held || !state.is_usable() {
                return Poll::Ready(full_since);
            }
            if !state.has_room() {
                full_since.get_or_insert_with(Instant::now);
            }
            state.blocked_senders.push(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

/// A request in flight: a future of its reply.
#[derive(Debug)]
pub(super) struct SentRequest {
    connection: Arc<Connection>,
    request: u64,
    _permit: Option<Permit>,
}

impl SentRequest {
    /// The connection that carries the request.
    pub(super) fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }
}

impl Future for SentRequest {
    type Output = Result<Response, NoReply>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.connection.shared.state();
        let State { waiting, broken, .. } = &mut *state;
        let waiting = waiting.get_mut(&self.request).expect("it is listed until it is dropped");
        match std::mem::replace(&mut waiting.progress, Progress::TimedOut) {
            Progress::Answered(message) => Poll::Ready(Ok(*message)),
            Progress::TimedOut => Poll::Ready(Err(NoReply::TimedOut)),
            Progress::NodeSilent => {
                waiting.progress = Progress::Sent(None);
                Poll::Ready(Err(NoReply::Silent))
            }
            Progress::Sent(_) => match broken {
                Some(lost) => Poll::Ready(Err(lost.clone())),
                None if std::mem::take(&mut waiting.is_overdue) => {
                    waiting.progress = Progress::Sent(None);
                    Poll::Ready(Err(NoReply::Overdue))
                }
                None => {
                    waiting.progress = Progress::Sent(Some(context.waker().clone()));
                    Poll::Pending
                }
            },
        }
    }
}

impl Drop for SentRequest {
    fn drop(&mut self) {
        let mut state = self.connection.shared.state();
        let Some(waiting) = state.waiting.remove(&self.request) else { return };
        let blocked = state.free_room(waiting.bytes);
        drop(state);
        blocked.into_iter().for_each(Waker::wake);
    }
}

/// The writer task: sends the whole outbox whenever it is not empty.
async fn write(
    mut stream: WritingHalf,
    socket: TcpStream,
    shared: Arc<Shared>,
    woken: Receiver<()>,
) {
    let mut sending = Vec::new();
    while woken.recv().await.is_ok() {
        loop {
            sending.clear();
            shared.swap_outbox(&mut sending);
            if sending.is_empty() {
                break;
            }
            let sent = async {
                stream.write_all(&sending).await?;
                stream.flush().await
            };
            if let Err(error) = sent.await {
                shared.fail_all(NoReply::Broken(format!("the connection broke: {error}")));
                let _ = socket.shutdown(Shutdown::Both);
                return;
            }
        }
        // One large value must not keep the buffer large for ever.
        sending.shrink_to(READ_BYTES);
    }
    // All clones of the client are gone. The reader ends when it finds the connection closed.
    let _ = socket.shutdown(Shutdown::Both);
}

/// The reader task: hands each reply to its request.
async fn read(
    mut stream: ReadingHalf,
    socket: TcpStream,
    mut buffer: BytesMut,
    shared: Arc<Shared>,
) {
    let mut chunk = vec![0; READ_BYTES];
    let mut heard_at = Instant::now();
    let why = loop {
        if let Err(error) = deliver(&mut buffer, &shared, heard_at) {
            break NoReply::Protocol(error.to_string());
        }
        match stream.read(&mut chunk).await {
            Ok(0) => break NoReply::Broken("the node closed the connection".to_owned()),
            Ok(len) => {
                buffer.extend_from_slice(&chunk[..len]);
                // A node that is cut off answers heartbeats, and its reads must still be hedged.
                if !is_only_heartbeat(&buffer) {
                    shared.reads.fetch_add(1, Ordering::Relaxed);
                }
                heard_at = Instant::now();
                shared.on_heard(heard_at);
            }
            Err(error) => break NoReply::Broken(format!("the connection broke: {error}")),
        }
    };
    shared.fail_all(why);
    let _ = socket.shutdown(Shutdown::Both);
}

/// Whether these bytes are the answer to a heartbeat, and nothing else.
fn is_only_heartbeat(bytes: &[u8]) -> bool {
    let header = wire::peek(bytes).ok().flatten();
    header.is_some_and(|it| it.request == HEARTBEAT_ID && bytes.len() <= it.frame_bytes())
}

fn deliver(buffer: &mut BytesMut, shared: &Shared, now: Instant) -> Result<(), WireError> {
    let mut unread = buffer.len();
    while let Some(frame) = Frame::<Response>::split(buffer)? {
        let bytes = unread - buffer.len();
        unread = buffer.len();
        shared.epoch.fetch_max(frame.epoch.0, Ordering::Relaxed);
        let mut state = shared.state();
        state.latency.on_answered(frame.request, bytes, now);
        if state.overall_latency.on_answered(frame.request, bytes, now) {
            let seems_slow = state.overall_latency.steady() > TRIAL_LATENCY;
            shared.seems_slow.store(seems_slow, Ordering::Relaxed);
        }
        // The caller may have dropped the request. Then the reply is dropped, too.
        let Some(waiting) = state.waiting.get_mut(&frame.request) else { continue };
        let waker = match &mut waiting.progress {
            Progress::Sent(waker) => waker.take(),
            // The sweeper has woken the request already.
            Progress::NodeSilent => None,
            Progress::Answered(_) | Progress::TimedOut => continue,
        };
        waiting.progress = Progress::Answered(Box::new(frame.message));
        let bytes = std::mem::take(&mut waiting.bytes);
        let blocked = state.free_room(bytes);
        drop(state);
        waker.into_iter().chain(blocked).for_each(Waker::wake);
    }
    Ok(())
}

/// The sweeper task: times requests out, and sleeps while none is waiting.
async fn sweep(shared: Arc<Shared>, woken: Receiver<()>) {
    let interval = |waiting| match shared.carries {
        // A longer list is looked through less often, as its reads are hedged later.
        Carries::Requests => hedge_delay_min(waiting).min(SWEEP_INTERVAL_MAX),
        Carries::Waits => WAIT_SWEEP_INTERVAL,
    };
    while woken.recv().await.is_ok() {
        let mut waiting = 1;
        while waiting > 0 {
            rt::sleep(interval(waiting)).await;
            waiting = shared.expire(Instant::now());
        }
    }
}

/// The watcher task: sends heartbeats while the node is quiet, and gives it up if it stays so.
async fn watch(shared: Arc<Shared>, wake_writer: Sender<()>, woken: Receiver<()>) {
    loop {
        let now = Instant::now();
        match shared.step_heartbeat(now) {
            Some(Step::Wait(until)) => {
                // The channel closes when the connection is dropped.
                if let Ok(Err(_)) = rt::timeout(until - now, woken.recv()).await {
                    return;
                }
            }
            Some(Step::Send) => {
                let _ = wake_writer.try_send(());
            }
            Some(Step::GiveUp) | None => return,
        }
    }
}
