//! One socket of a driver, with its read and write buffers.
//!
//! Invariant: frames leave in the order in which they were queued, each one whole or not at all. An
//! incomplete frame takes memory only as its bytes arrive, unless its length has been reserved.
//! Not here: the meaning of frames, and which side may send which.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use ringdove_io::security::{DetachedStream, Received, SecretId, Tls, receive, send};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{self, Content, Frame, WireError};
use ringdove_resp::{Chunks, Session, Settings};
use rustix::net::sockopt;

use super::client_room::{CLIENT_KEEP_BYTES, ClientRoom};
use super::in_flight::{InFlightRequests, Pressure};
use super::lane_buffers::{LaneBuffers, Written};
use super::redis_client::RedisClient;
use crate::server::auth::access::Access;
use crate::server::auth::secrets::NodeSecrets;
use crate::server::memory::client_buffers::Usage;
use crate::server::metrics::counters::Counters;
use crate::server::network::sock_diag::SocketId;
use crate::server::queues::inbox::{LaneGuard, NewClient, NewLane};

/// The size of the driver's read buffer. Frames up to this size are parsed in place.
pub(in crate::server) const BUFFER_BYTES: usize = 256 * 1024;
/// The most bytes of unsent replies for one client, including replies to requests that were already
/// in flight. Beyond it, an error replaces each reply that carries values.
const CLIENT_UNREAD_BYTES: usize = 64 << 20;
/// The memory of an idle native client, and of an idle Redis client, without their buffers.
const NATIVE_STATE_BYTES: usize = 1 << 10;
const REDIS_STATE_BYTES: usize = 4 << 10;
/// The memory of TLS for one connection, including a record that has partly arrived.
const TLS_STATE_BYTES: usize = 16 << 10;
/// The most output that TLS holds while the socket is full.
const TLS_OUTPUT_BYTES: usize = 64 << 10;
/// A client's memory is rounded to this, so that small requests seldom change the node's sums.
const USAGE_UNIT: usize = 4 << 10;
/// The most buffers of a long reply that are written in one round. A client that reads fast never
/// fills its socket, and would otherwise hold up the others until it has the whole reply.
const BUFFERS_PER_WRITE: usize = 4;
/// How often a lane that is being read is checked for a reset. It is shorter than any pause after
/// which a member gives up on this node.
const RESET_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The other end of a connection.
#[derive(Debug)]
pub(in crate::server) enum Role {
    /// A native client, with its requests in flight.
    Client(InFlightRequests),
    /// A client that speaks the Redis protocol.
    Redis(Box<RedisClient>),
    /// A member's shard.
    Lane(Lane),
}

/// Whether a lane's connection still delivers frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum LaneState {
    /// Frames are delivered.
    Intact,
    /// A frame was lost, so the connection only waits to be closed.
    Lossy,
    /// Another connection carries the lane now, after a frame was lost. Frames that are still in this
    /// one are dropped.
    Replaced,
}

/// Identifies a lane.
#[derive(Debug)]
pub(in crate::server) struct Lane {
    /// The member.
    pub(in crate::server) member: MemberNumber,
    /// The lane's number.
    pub(in crate::server) number: u16,
    /// Whether the connection still delivers frames.
    pub(in crate::server) state: LaneState,
    /// Whether the member has closed its end. It has then told its clients that the outcome of their
    /// forwarded requests is unknown, and they may have written the keys again.
    pub(in crate::server) is_abandoned: bool,
    /// The ID of the connection that this one replaces, until all frames of that one are handled.
    pub(in crate::server) predecessor: Option<u64>,
    /// The ID of the connection that replaces this one.
    pub(in crate::server) successor: Option<u64>,
    /// Whether the member has sent its last frame on this connection.
    pub(in crate::server) is_drained: bool,
    /// The request ID of the last lane check on this connection.
    pub(in crate::server) last_check: u64,
    /// The bytes of copied data that have been queued since then.
    pub(in crate::server) copied_since_check: u64,
    /// Until when further checks are short.
    pub(in crate::server) next_full_check: Duration,
    /// The memory of its frames.
    pub(in crate::server) buffers: Box<LaneBuffers>,
    /// When the socket was last checked for a reset.
    checked_at: Instant,
    /// Dropped with the connection, which tells the dialling task to dial again.
    _guard: Option<LaneGuard>,
}

/// The result of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum Filled {
    /// The buffer begins with `len` bytes to parse.
    Bytes {
        /// The number of bytes.
        len: usize,
        /// Whether the socket may have more.
        more: bool,
    },
    /// A large frame is complete in the connection's own memory: see
    /// [`Connection::take_large_frame`].
    Large,
    /// The socket has nothing new. The buffer begins with the `len` bytes that were kept from
    /// before.
    Kept {
        /// The number of bytes.
        len: usize,
        /// Whether the other end has closed its side.
        ended: bool,
    },
}

/// One socket of a driver.
#[derive(Debug)]
pub(in crate::server) struct Connection {
    /// The socket, non-blocking.
    pub(in crate::server) socket: TcpStream,
    /// How the kernel's reports name the socket.
    pub(in crate::server) socket_id: Option<SocketId>,
    /// Whether this is a client that does not acknowledge what it is sent.
    pub(in crate::server) is_unresponsive: bool,
    /// Whether the data for the client waits for the network, and not for the client.
    pub(in crate::server) is_congested: bool,
    /// The TLS state, if the connection uses TLS.
    tls: Option<Box<Tls>>,
    /// The other end.
    pub(in crate::server) role: Role,
    /// The secret under which the TLS handshake was made, if the caller named one.
    secret: Option<SecretId>,
    /// The rights of a client.
    pub(in crate::server) access: Access,
    /// Bytes read and not yet parsed.
    unparsed: Vec<u8>,
    /// The bytes of a refused frame that have yet to arrive. They are read and dropped.
    to_skip: usize,
    /// The bytes to write. Those of the first buffer before `sent` have been written. Only long
    /// Redis replies take several buffers.
    out: Chunks,
    sent: usize,
    /// Whether the connection is closing: no more frames are read, and it closes once all output is
    /// written.
    pub(in crate::server) closing: bool,
    /// Whether a closing connection has written all its output, and now discards input until the
    /// other end closes, too. Closing with unread bytes would reset the connection, and the other
    /// end might never read the reason.
    pub(in crate::server) lingers: bool,
    /// Whether backpressure has left the connection unread.
    pub(in crate::server) stalled: bool,
    /// Whether the connection is on the driver's list of connections to write.
    pub(in crate::server) dirty: bool,
    /// Whether the connection is on the driver's list of connections to read again.
    pub(in crate::server) read_scheduled: bool,
    /// A client's part of the node's client buffers.
    pub(super) room: Option<ClientRoom>,
    /// The length of a native client's incomplete frame, once there is room for it.
    pub(super) reserved_input: usize,
    /// The bytes that have been read and written.
    pub(super) transferred: u64,
    /// The part of them that has been written.
    pub(super) written: u64,
}

impl Connection {
    /// A client's connection.
    pub(in crate::server) fn client(client: NewClient) -> Self {
        let in_flight = InFlightRequests::new(client.permit);
        Connection::new(client.link, Role::Client(in_flight), client.access)
    }

    /// The connection of a client that speaks the Redis protocol.
    pub(in crate::server) fn redis(mut client: NewClient, settings: Settings) -> Self {
        let in_flight = InFlightRequests::new(client.permit);
        let first = std::mem::take(&mut client.link.read_ahead);
        let redis = RedisClient::new(Session::new(settings), in_flight, first);
        Connection::new(client.link, Role::Redis(Box::new(redis)), client.access)
    }

    /// A member's connection.
    pub(in crate::server) fn lane(lane: NewLane, buffers: LaneBuffers) -> Self {
        let NewLane { member, number, guard: lane_guard, .. } = lane;
        let role = Lane {
            member,
            number,
            state: LaneState::Intact,
            is_abandoned: false,
            predecessor: None,
            successor: None,
            is_drained: false,
            last_check: 0,
            copied_since_check: 0,
            next_full_check: Duration::ZERO,
            buffers: Box::new(buffers),
            checked_at: Instant::now(),
            _guard: lane_guard,
        };
        Connection::new(lane.link, Role::Lane(role), Access::Unrestricted)
    }

    fn new(link: DetachedStream, role: Role, access: Access) -> Self {
        Connection {
            socket_id: SocketId::of(&link.socket),
            is_unresponsive: false,
            is_congested: false,
            socket: TcpStream::from_std(link.socket),
            tls: link.tls,
            secret: link.secret,
            role,
            access,
            unparsed: link.read_ahead,
            to_skip: 0,
            out: Chunks::default(),
            sent: 0,
            closing: false,
            lingers: false,
            stalled: false,
            dirty: false,
            read_scheduled: false,
            room: None,
            reserved_input: 0,
            transferred: 0,
            written: 0,
        }
    }

    /// The secret under which the TLS handshake was made, if the caller named one.
    pub(in crate::server) fn secret(&self) -> Option<SecretId> {
        self.secret
    }

    /// Whether the connection would still be accepted under the current secrets and revocations.
    pub(in crate::server) fn is_valid(&self, secrets: &NodeSecrets) -> bool {
        let proved = [self.secret, self.access.secret()];
        let taken = secrets.current().is_none_or(|it| it.still_accepts(self.tls.is_some(), proved));
        taken && !self.access.token().is_some_and(|number| secrets.is_revoked(number))
    }

    /// The memory of a client, including the room that is reserved for it. A lane has its own limit.
    #[inline]
    pub(super) fn usage(&self) -> Usage {
        let (state, in_flight, input, requests) = match &self.role {
            Role::Client(in_flight) => {
                let input = self.unparsed.capacity().max(self.reserved_input);
                (NATIVE_STATE_BYTES, in_flight, input, in_flight.bytes())
            }
            Role::Redis(redis) => {
                let state = REDIS_STATE_BYTES + redis.session.subscription_bytes();
                (state, &redis.in_flight, redis.input.memory(), redis.command_memory())
            }
            Role::Lane(_) => return Usage::default(),
        };
        let mut output = self.out.capacity();
        let mut fixed = state + in_flight.table_memory();
        if let Some(tls) = &self.tls {
            fixed += TLS_STATE_BYTES;
            output += if tls.is_writing() { TLS_OUTPUT_BYTES } else { 0 };
        }
        let kept = input.min(CLIENT_KEEP_BYTES)
            + output.min(CLIENT_KEEP_BYTES)
            + requests.min(CLIENT_KEEP_BYTES);
        let variable = input + output + requests - kept + in_flight.repeatable.reserved_bytes();
        Usage {
            fixed: (fixed + kept) / USAGE_UNIT * USAGE_UNIT + USAGE_UNIT / 2,
            variable: variable.next_multiple_of(USAGE_UNIT),
        }
    }

    /// The variable memory of a client, as it was last counted.
    #[inline]
    pub(super) fn variable(&self) -> usize {
        self.room.as_ref().map_or(0, |room| room.claim.usage().variable)
    }

    /// The memory that disconnecting a client would release, beyond what every client has.
    #[inline]
    pub(super) fn held(&self) -> usize {
        let subscriptions = match &self.role {
            Role::Redis(redis) => redis.session.subscription_bytes(),
            Role::Client(_) | Role::Lane(_) => 0,
        };
        self.variable() + self.shared_bytes() + subscriptions
    }

    /// Whether a client has more than buffers with this limit can hold. Only Redis clients can get
    /// there, because their replies and pipelines may have any length.
    pub(super) fn has_outgrown(&self, limit: usize) -> bool {
        matches!(self.role, Role::Redis(_)) && self.held() > limit + limit / 8
    }

    /// Starts another output buffer for a client if the last one is large. One buffer would double
    /// its capacity, which nobody has reserved.
    #[inline]
    pub(super) fn split_output(&mut self) {
        self.out.split_if_full();
    }

    /// Frees the spare capacity of a client that has no output.
    pub(super) fn shrink(&mut self) {
        if self.room.is_none() || self.unsent() > 0 {
            return;
        }
        self.out.last().shrink_to_fit();
        if self.unparsed.is_empty() {
            self.unparsed = Vec::new();
        }
        if let Some(in_flight) = self.in_flight_mut() {
            in_flight.shrink();
        }
    }

    /// The requests in flight of a client.
    #[inline]
    pub(super) fn in_flight(&self) -> Option<&InFlightRequests> {
        match &self.role {
            Role::Client(in_flight) => Some(in_flight),
            Role::Redis(redis) => Some(&redis.in_flight),
            Role::Lane(_) => None,
        }
    }

    pub(super) fn in_flight_mut(&mut self) -> Option<&mut InFlightRequests> {
        match &mut self.role {
            Role::Client(in_flight) => Some(in_flight),
            Role::Redis(redis) => Some(&mut redis.in_flight),
            Role::Lane(_) => None,
        }
    }

    /// Whether a client has large replies that are unsent or have room, and will release it.
    pub(super) fn has_replies_on_their_way(&self) -> bool {
        self.unsent() > CLIENT_KEEP_BYTES
            || self.in_flight().is_some_and(|it| it.repeatable.reserved_bytes() > 0)
    }

    /// The number of bytes that were read from a native client and not parsed yet.
    #[inline]
    pub(super) fn unparsed_len(&self) -> usize {
        self.unparsed.len()
    }

    /// The length of the frame that those bytes begin with, or 0 without a valid header.
    pub(super) fn announced_frame_len(&self) -> usize {
        frame_len(&self.unparsed).ok().flatten().unwrap_or(0)
    }

    /// The header of that frame, if it is valid.
    pub(super) fn announced_header(&self) -> Option<wire::Header> {
        wire::peek(&self.unparsed).ok().flatten()
    }

    /// Drops that frame, which must be incomplete, and the rest of it when that arrives.
    pub(super) fn skip_frame(&mut self) {
        self.to_skip = self.announced_frame_len() - self.unparsed.len();
        self.unparsed.clear();
    }

    /// Whether the next bytes belong to a frame that was dropped.
    #[inline]
    pub(super) fn is_skipping(&self) -> bool {
        self.to_skip > 0
    }

    /// Whether the unparsed bytes begin with a whole frame.
    pub(super) fn has_whole_frame(&self) -> bool {
        (1..=self.unparsed.len()).contains(&self.announced_frame_len())
    }

    /// Allocates the whole of a large frame for which there is room, so that it is never copied.
    pub(super) fn allocate_large_frame(&mut self) {
        if let Some(whole) = self.large_frame() {
            self.unparsed.reserve_exact(whole - self.unparsed.len());
        }
    }

    /// The bytes of unsent messages that this client shares with other subscribers.
    pub(in crate::server) fn shared_bytes(&self) -> usize {
        self.out.shared_bytes()
    }

    fn keep_bytes(&self) -> usize {
        match &self.role {
            Role::Client(_) | Role::Redis(_) => CLIENT_KEEP_BYTES,
            Role::Lane(lane) => lane.buffers.keep_bytes,
        }
    }

    pub(in crate::server) fn as_lane(&mut self) -> Option<&mut Lane> {
        match &mut self.role {
            Role::Lane(lane) => Some(lane),
            Role::Client(_) | Role::Redis(_) => None,
        }
    }

    /// Whether a native client has reached its limit of requests in flight. Redis clients have no
    /// such limit, because their commands wait their turn.
    pub(in crate::server) fn is_at_request_limit(&self) -> bool {
        matches!(&self.role, Role::Client(in_flight) if in_flight.is_at_limit())
    }

    /// Forgets that a native client's uploads have had to wait, if all of them have been read. Call
    /// it when the socket is empty.
    #[inline]
    pub(super) fn end_backlog(&mut self) {
        if let Some(room) = self.room.as_mut().filter(|it| it.backlog.is_some())
            && self.to_skip == 0
            && self.unparsed.is_empty()
        {
            room.backlog = None;
        }
    }

    /// Whether a native client has a request with this ID in flight.
    pub(in crate::server) fn is_in_flight(&self, request: u64) -> bool {
        matches!(&self.role, Role::Client(in_flight) if in_flight.contains(request))
    }

    /// Whether the connection must stay unread for now (backpressure).
    ///
    /// When memory is scarce, that holds for every client with unsent replies. When the node is
    /// overloaded, requests beyond the in-flight limit are still read, so that they can be shed.
    pub(in crate::server) fn paused(&self, pressure: Pressure) -> bool {
        match &self.role {
            _ if self.closing => !self.lingers,
            Role::Client(in_flight) => {
                in_flight.is_full(pressure) || self.unsent() >= pressure.client_bytes_max()
            }
            // A client whose commands must wait may still have to be read: see `redis_client.rs`.
            Role::Redis(redis) => {
                !self.accepts_commands(pressure)
                    && !self.is_backed_up(pressure)
                    && !redis.session.is_closing()
                    && !redis.watches_for_hangup()
            }
            // Lanes carry the replies that end requests, so pausing them could never relieve
            // anything. One waits only so that its frames stay in order.
            Role::Lane(lane) => lane.predecessor.is_some(),
        }
    }

    /// Whether this is a Redis client whose next command may begin.
    pub(in crate::server) fn accepts_commands(&self, pressure: Pressure) -> bool {
        let Role::Redis(redis) = &self.role else { return false };
        let buffer_memory = self.unsent() + redis.session.held();
        // Small reads still overlap when memory is scarce.
        let expected = redis.session.expected().saturating_sub(CLIENT_KEEP_BYTES);
        !self.closing && !redis.is_busy() && buffer_memory + expected < redis.window(pressure)
    }

    /// Whether this is a Redis client with too many unsent replies, whose socket is full.
    pub(in crate::server) fn is_backed_up(&self, pressure: Pressure) -> bool {
        let Role::Redis(redis) = &self.role else { return false };
        // A connection that is not dirty has been written until the socket was full.
        !self.dirty && self.unsent() >= redis.window(pressure)
    }

    /// Reads once from a Redis client into its input, through `buffer`. Returns whether the socket
    /// may have more. With `until_empty`, that is assumed until a read finds nothing.
    pub(in crate::server) fn receive_commands(
        &mut self,
        buffer: &mut [u8],
        until_empty: bool,
        counters: &Counters,
    ) -> io::Result<bool> {
        let Role::Redis(redis) = &mut self.role else { return Ok(false) };
        counters.reads.increment();
        match receive(&mut self.socket, &mut self.tls, buffer) {
            Ok(Received { len: 0, .. }) => {
                redis.input.ended = true;
                Ok(false)
            }
            Ok(Received { len, more }) => {
                counters.bytes_in.add(len as u64);
                self.transferred += len as u64;
                redis.input.push(&buffer[..len]);
                Ok(more || until_empty)
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Reads once into `buffer`, which has at most [`BUFFER_BYTES`], after the bytes that were kept
    /// from the last read.
    pub(in crate::server) fn fill(
        &mut self,
        buffer: &mut [u8],
        counters: &Counters,
    ) -> io::Result<Filled> {
        let before = self.transferred;
        let filled = self.read_once(buffer, counters);
        if let Role::Lane(lane) = &mut self.role {
            lane.buffers.on_read((self.transferred - before) as usize);
        }
        self.check_for_reset();
        match filled {
            Ok(Filled::Bytes { len, .. }) if len < self.reserved_input => {}
            Ok(Filled::Bytes { .. } | Filled::Large) => self.reserved_input = 0,
            Ok(Filled::Kept { .. }) | Err(_) => {}
        }
        filled
    }

    /// Marks a lane as abandoned if the member has reset it. The poll reports that too, but this
    /// node may have been paused between the poll and the read.
    fn check_for_reset(&mut self) {
        if let Role::Lane(lane) = &mut self.role
            && lane.checked_at.elapsed() >= RESET_CHECK_INTERVAL
        {
            lane.checked_at = Instant::now();
            // A socket that was reset has no peer, although its received bytes can still be read.
            lane.is_abandoned |= self.socket.peer_addr().is_err();
        }
    }

    /// Closes the connection with a reset, and discards what has not been sent. An orderly close
    /// would reach the other end only after all of that.
    pub(in crate::server) fn reset(self) {
        if let Err(error) = sockopt::set_socket_linger(&self.socket, Some(Duration::ZERO)) {
            log::debug!("a connection is closed without a reset: {error}");
        }
    }

    fn read_once(&mut self, buffer: &mut [u8], counters: &Counters) -> io::Result<Filled> {
        if let Some(whole) = self.large_frame() {
            if let Role::Lane(lane) = &mut self.role {
                if !lane.buffers.try_receive(whole) {
                    return Ok(Filled::Kept { len: 0, ended: false });
                }
                self.unparsed.reserve_exact(whole - self.unparsed.len());
            }
            return self.fill_large(whole, counters);
        }
        let kept = self.unparsed.len();
        let most = if self.to_skip > 0 { self.to_skip } else { kept + self.read_bytes() };
        let end = buffer.len().min(most);
        let buffer = &mut buffer[..end];
        buffer[..kept].copy_from_slice(&self.unparsed);
        self.unparsed.clear();
        self.unparsed.shrink_to(self.keep_bytes());
        if kept == buffer.len() {
            return Ok(Filled::Bytes { len: kept, more: true });
        }
        counters.reads.increment();
        match receive(&mut self.socket, &mut self.tls, &mut buffer[kept..]) {
            Ok(Received { len: 0, .. }) => Ok(Filled::Kept { len: kept, ended: true }),
            Ok(Received { len, more }) => {
                counters.bytes_in.add(len as u64);
                self.transferred += len as u64;
                let skipped = len.min(self.to_skip);
                self.to_skip -= skipped;
                Ok(Filled::Bytes { len: kept + len - skipped, more })
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Ok(Filled::Kept { len: kept, ended: false })
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {
                Ok(Filled::Bytes { len: kept, more: true })
            }
            Err(error) => Err(error),
        }
    }

    /// The most bytes of one read. Each of a node's many lanes may have to keep that much.
    fn read_bytes(&self) -> usize {
        match &self.role {
            Role::Client(_) | Role::Redis(_) => BUFFER_BYTES,
            Role::Lane(lane) => lane.buffers.keep_bytes.min(BUFFER_BYTES),
        }
    }

    /// The size of the incomplete frame that `unparsed` begins with, if one read cannot hold it.
    fn large_frame(&self) -> Option<usize> {
        // Invalid frames are detected later, where frames are parsed.
        let whole = frame_len(&self.unparsed).ok().flatten()?;
        // The size of a lane's reads may change in the middle of a frame.
        let has_begun = matches!(&self.role, Role::Lane(lane) if lane.buffers.is_receiving());
        (has_begun || whole > self.read_bytes().max(self.unparsed.len())).then_some(whole)
    }

    fn fill_large(&mut self, whole: usize, counters: &Counters) -> io::Result<Filled> {
        let have = self.unparsed.len();
        // The buffer only doubles, because a header alone must not make the node allocate
        // megabytes.
        self.unparsed.resize(whole.min(have * 2), 0);
        counters.reads.increment();
        let received = receive(&mut self.socket, &mut self.tls, &mut self.unparsed[have..]);
        self.unparsed.truncate(have + received.as_ref().map_or(0, |received| received.len));
        match received {
            Ok(Received { len: 0, .. }) => Ok(Filled::Kept { len: 0, ended: true }),
            Ok(Received { len, .. }) => {
                counters.bytes_in.add(len as u64);
                self.transferred += len as u64;
                let done = self.unparsed.len() >= whole;
                Ok(if done { Filled::Large } else { Filled::Bytes { len: 0, more: true } })
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Ok(Filled::Kept { len: 0, ended: false })
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {
                Ok(Filled::Bytes { len: 0, more: true })
            }
            Err(error) => Err(error),
        }
    }

    /// Takes the large frame once it is complete.
    pub(in crate::server) fn take_large_frame(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.unparsed)
    }

    /// Keeps bytes that were read and not yet parsed.
    pub(in crate::server) fn keep(&mut self, bytes: &[u8]) {
        self.unparsed.extend_from_slice(bytes);
    }

    /// Queues a frame, and returns its length. Fails, with nothing queued, when the message is too
    /// large for one frame.
    pub(in crate::server) fn queue<M: Content>(
        &mut self,
        frame: &Frame<M>,
    ) -> Result<u64, WireError> {
        let before = self.out.size();
        wire::encode(frame, self.out.last())?;
        Ok((self.out.size() - before) as u64)
    }

    /// Queues a frame that is already encoded.
    pub(in crate::server) fn push(&mut self, frame: &[u8]) {
        self.out.last().extend_from_slice(frame);
    }

    /// The send buffer, to which the caller appends whole frames.
    pub(in crate::server) fn send_buffer(&mut self) -> &mut Vec<u8> {
        self.out.last()
    }

    /// The Redis client and its output buffer, if this is a Redis connection.
    pub(in crate::server) fn as_redis(&mut self) -> Option<(&mut RedisClient, &mut Chunks)> {
        match &mut self.role {
            Role::Redis(redis) => Some((redis, &mut self.out)),
            Role::Client(_) | Role::Lane(_) => None,
        }
    }

    /// Whether so many bytes wait for a client that further replies with values are replaced by an
    /// error.
    pub(in crate::server) fn overfull(&self) -> bool {
        self.unsent() >= CLIENT_UNREAD_BYTES
    }

    /// The lane and its output buffer, if this is a member's connection.
    pub(in crate::server) fn as_lane_with_output(&mut self) -> Option<(&mut Lane, &mut Chunks)> {
        match &mut self.role {
            Role::Lane(lane) => Some((lane, &mut self.out)),
            Role::Client(_) | Role::Redis(_) => None,
        }
    }

    /// Counts the memory of a lane after a write, before which `unsent_before` bytes have waited.
    pub(in crate::server) fn account_lane(
        &mut self,
        unsent_before: usize,
        error: Option<&io::Error>,
    ) {
        let unsent = self.unsent();
        if let Some((lane, out)) = self.as_lane_with_output() {
            let sent = unsent_before.saturating_sub(unsent);
            lane.buffers.on_written(Written { out, unsent, sent, error });
        }
    }

    /// Shuts down the writing side of a closing connection.
    pub(in crate::server) fn shutdown_write(&mut self) {
        self.lingers = true;
        self.unparsed = Vec::new();
        self.reserved_input = 0;
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify(&mut self.socket);
        }
        if let Err(error) = self.socket.shutdown(std::net::Shutdown::Write) {
            log::debug!("cannot shut a connection down: {error}");
        }
    }

    /// The number of bytes that wait to be written. Output that is buffered inside TLS counts as
    /// one byte.
    pub(in crate::server) fn unsent(&self) -> usize {
        self.out.size() - self.sent + usize::from(self.is_encrypting())
    }

    /// Whether encrypted bytes wait for the socket.
    fn is_encrypting(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_writing())
    }

    /// Writes waiting bytes until all are written or the socket is full. Returns whether it
    /// has stopped before that, and must go on in the next round.
    pub(in crate::server) fn write(&mut self, counters: &Counters) -> io::Result<bool> {
        let mut buffers = 0;
        while self.unsent() > 0 {
            // A subscriber that is held back could never keep up with its publishers.
            if buffers >= BUFFERS_PER_WRITE && self.shared_bytes() == 0 {
                return Ok(true);
            }
            counters.writes.increment();
            let bytes = &self.out.first()[self.sent..];
            match send(&mut self.socket, &mut self.tls, bytes) {
                Ok(written) => {
                    counters.bytes_out.add(written as u64);
                    self.transferred += written as u64;
                    self.written += written as u64;
                    self.sent += written;
                    if self.out.is_split() && self.sent == self.out.first().len() {
                        self.out.remove_first();
                        (self.sent, buffers) = (0, buffers + 1);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if self.out.is_split() {
            return Ok(false);
        }
        let (keep_bytes, out) = (self.keep_bytes(), self.out.last());
        if self.sent == out.len() {
            self.sent = 0;
            out.clear();
            out.shrink_to(keep_bytes);
        } else if self.sent > out.len() / 2 {
            // Compacting only after more than half is written keeps the cost of copying linear.
            out.drain(..self.sent);
            out.shrink_to(2 * out.len());
            self.sent = 0;
        }
        Ok(false)
    }
}

/// The size of the frame that `bytes` begins with. `None` until the header is complete.
pub(in crate::server) fn frame_len(bytes: &[u8]) -> Result<Option<usize>, WireError> {
    Ok(wire::peek(bytes)?.map(|header| header.frame_bytes()))
}
