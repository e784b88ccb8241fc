//! One socket of a driver: bytes in, whole frames out, and the bytes that wait to be written.
//!
//! Invariant: frames leave in the order in which they were queued, each whole or not at all; the
//! bytes of an incomplete frame are kept in memory only as they arrive, whatever length its header
//! promises. Not here: the meaning of frames, and which side may send which.

use std::io::{self, ErrorKind};

use mio::net::TcpStream;

use super::in_flight::{InFlightRequests, Pressure};
use super::redis_client::RedisClient;
use crate::resp::{Session, Settings};
use crate::ring::MemberNumber;
use crate::security::{DetachedStream, Received, SecretId, Tls, receive, send};
use crate::server::auth::access::Access;
use crate::server::auth::secrets::NodeSecrets;
use crate::server::metrics::metrics::Counters;
use crate::server::queues::inbox::{LaneGuard, NewClient, NewLane};
use crate::wire::{self, Content, Frame, WireError};

/// The size of the buffer for reading; frames up to this size are parsed in place.
pub(in crate::server) const BUFFER_BYTES: usize = 256 * 1024;
/// Bytes of unread replies, with those to requests already under way. Beyond it, an error replaces
/// replies with values.
const CLIENT_UNREAD_BYTES: usize = 64 << 20;
/// Bytes that may wait for one lane. With more, the member counts as down.
const LANE_BYTES: usize = 64 << 20;
/// With more than this waiting, bulk frames are dropped, so that all other frames still have room.
const LANE_BULK_BYTES: usize = LANE_BYTES / 2;
/// The buffer of a lane that grew beyond this is freed once it is empty.
const LANE_KEEP_BYTES: usize = 1 << 20;
/// The same for a client. It is smaller because there are many clients.
const CLIENT_KEEP_BYTES: usize = 8 << 10;

/// The other end of a connection.
#[derive(Debug)]
pub(in crate::server) enum Role {
    /// A client, and its requests under way.
    Client(InFlightRequests),
    /// A client that speaks the Redis protocol.
    Redis(Box<RedisClient>),
    /// A member's shard.
    Lane(Lane),
}

/// Whether the frames of a lane count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum LaneState {
    /// They do.
    Intact,
    /// A frame was lost in it: it only waits to be closed.
    Lossy,
    /// Another connection carries the lane now. Frames that are still in this one are lost.
    Replaced,
}

/// Identifies a lane.
#[derive(Debug)]
pub(in crate::server) struct Lane {
    /// The member.
    pub(in crate::server) member: MemberNumber,
    /// The lane's number.
    pub(in crate::server) number: u16,
    /// Whether its frames count.
    pub(in crate::server) state: LaneState,
    /// Dropped with the connection, which tells the task that dialled.
    _guard: Option<LaneGuard>,
}

/// The result of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum Filled {
    /// This many bytes stand at the front of the buffer; `more` may be there to read.
    Bytes {
        /// The number of bytes.
        len: usize,
        /// Whether the socket may have more.
        more: bool,
    },
    /// A large frame is complete in the connection's own memory: see [`Connection::large`].
    Large,
    /// The socket has nothing new. The bytes that were kept stand at the front of the buffer.
    Kept {
        /// The number of bytes.
        len: usize,
        /// Whether the other end sends nothing more.
        ended: bool,
    },
}

/// One socket of a driver.
#[derive(Debug)]
pub(in crate::server) struct Connection {
    /// The socket, non-blocking.
    pub(in crate::server) socket: TcpStream,
    /// Its TLS, if it has any.
    tls: Option<Box<Tls>>,
    /// The other end.
    pub(in crate::server) role: Role,
    /// The version of the native protocol that both ends speak. It means nothing for a Redis
    /// client.
    pub(in crate::server) protocol: u16,
    /// The secret that its ends have proved to each other, if the caller named one.
    secret: Option<SecretId>,
    /// The rights of a client.
    pub(in crate::server) access: Access,
    /// Bytes read and not yet parsed.
    unparsed: Vec<u8>,
    /// Bytes to write; those before `sent` are written.
    out: Vec<u8>,
    sent: usize,
    /// No more frames are taken from it, and when all is written the connection closes.
    pub(in crate::server) closing: bool,
    /// All was written to a closing connection; bytes that the other end still sends are discarded
    /// until it closes, too. (Closing with unread bytes would reset the connection, and the other
    /// end might never read the reason.)
    pub(in crate::server) lingers: bool,
    /// Whether it was left unread because there was no room.
    pub(in crate::server) stalled: bool,
    /// Whether it is on the driver's list of connections to write.
    pub(in crate::server) dirty: bool,
    /// Whether it is on the driver's list of connections to read again.
    pub(in crate::server) read_scheduled: bool,
    /// The part of [`Connection::held`] that the driver has counted.
    pub(in crate::server) accounted_memory: usize,
}

impl Connection {
    /// A client's connection.
    pub(in crate::server) fn client(client: NewClient, protocol: u16) -> Self {
        let waiting = InFlightRequests::new(client.permit);
        Connection::new(client.link, Role::Client(waiting), client.access, protocol)
    }

    /// The connection of a client that speaks the Redis protocol.
    pub(in crate::server) fn redis(mut client: NewClient, settings: Settings) -> Self {
        let waiting = InFlightRequests::new(client.permit);
        let first = std::mem::take(&mut client.link.read_ahead);
        let redis = RedisClient::new(Session::new(settings), waiting, first);
        Connection::new(
            client.link,
            Role::Redis(Box::new(redis)),
            client.access,
            wire::PROTOCOL_MAX,
        )
    }

    /// A member's connection.
    pub(in crate::server) fn lane(lane: NewLane) -> Self {
        let NewLane { member, number, protocol, guard: alive, .. } = lane;
        let role = Lane { member, number, state: LaneState::Intact, _guard: alive };
        Connection::new(lane.link, Role::Lane(role), Access::Unrestricted, protocol)
    }

    fn new(link: DetachedStream, role: Role, access: Access, protocol: u16) -> Self {
        Connection {
            socket: TcpStream::from_std(link.socket),
            tls: link.tls,
            secret: link.secret,
            role,
            protocol,
            access,
            unparsed: link.read_ahead,
            out: Vec::new(),
            sent: 0,
            closing: false,
            lingers: false,
            stalled: false,
            dirty: false,
            read_scheduled: false,
            accounted_memory: 0,
        }
    }

    /// The secret that its ends have proved to each other, if the caller named one.
    pub(in crate::server) fn secret(&self) -> Option<SecretId> {
        self.secret
    }

    /// Whether it would still be let in under these secrets.
    pub(in crate::server) fn is_valid(&self, secrets: &NodeSecrets) -> bool {
        let proved = [self.secret, self.access.secret()];
        let taken = secrets.current().is_none_or(|it| it.still_accepts(self.tls.is_some(), proved));
        taken && !self.access.token().is_some_and(|number| secrets.is_revoked(number))
    }

    /// The memory that a client's buffers use beyond what they always keep. Each lane has its own
    /// limit instead.
    pub(in crate::server) fn buffer_memory(&self) -> usize {
        let buffers = [self.unparsed.capacity(), self.out.capacity()];
        let beyond = |buffers: [usize; 2]| -> usize {
            buffers.map(|bytes| bytes.saturating_sub(CLIENT_KEEP_BYTES)).iter().sum()
        };
        match &self.role {
            Role::Client(_) => beyond(buffers),
            Role::Redis(redis) => beyond(buffers) + redis.buffer_memory(),
            Role::Lane(_) => 0,
        }
    }

    fn keep_bytes(&self) -> usize {
        match &self.role {
            Role::Client(_) | Role::Redis(_) => CLIENT_KEEP_BYTES,
            Role::Lane(_) => LANE_KEEP_BYTES,
        }
    }

    /// Whether its client has as many requests under way as it may. Those of Redis clients await
    /// their turn anyway.
    pub(in crate::server) fn is_at_request_limit(&self) -> bool {
        matches!(&self.role, Role::Client(waiting) if waiting.is_at_limit())
    }

    /// Whether its client has a request with this ID under way.
    pub(in crate::server) fn is_in_flight(&self, request: u64) -> bool {
        matches!(&self.role, Role::Client(waiting) if waiting.contains(request))
    }

    /// Whether it must stay unread for now. When memory is scarce, that holds for every client with
    /// unread answers. When the node is overloaded, requests beyond those that may be under way are
    /// read, to be refused.
    pub(in crate::server) fn paused(&self, pressure: Pressure) -> bool {
        match &self.role {
            _ if self.closing => !self.lingers,
            Role::Client(waiting) => {
                waiting.is_full(pressure) || self.unsent() >= pressure.unsent_max()
            }
            // One that takes no commands may have to be read all the same: see `redis.rs`.
            Role::Redis(redis) => {
                !self.accepts_commands(pressure)
                    && !self.is_backed_up(pressure)
                    && !redis.session.is_closing()
            }
            Role::Lane(_) => false,
        }
    }

    /// Whether it is a Redis client whose next command may begin.
    pub(in crate::server) fn accepts_commands(&self, pressure: Pressure) -> bool {
        let Role::Redis(redis) = &self.role else { return false };
        let buffer_memory = self.unsent() + redis.session.held();
        // Small reads still overlap when memory is scarce.
        let expected = redis.session.expected().saturating_sub(CLIENT_KEEP_BYTES);
        !self.closing && !redis.is_busy() && buffer_memory + expected < redis.window(pressure)
    }

    /// Whether it is a Redis client with too many unsent replies, whose socket takes no more.
    pub(in crate::server) fn is_backed_up(&self, pressure: Pressure) -> bool {
        let Role::Redis(redis) = &self.role else { return false };
        // One that is not dirty was written to as far as it goes.
        !self.dirty && self.unsent() >= redis.window(pressure)
    }

    /// Reads once from a Redis client into its input, through `buffer`. Returns whether the socket
    /// may have more; with `dry`, that is so until a read finds nothing.
    pub(in crate::server) fn receive_commands(
        &mut self,
        buffer: &mut [u8],
        dry: bool,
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
                redis.input.push(&buffer[..len]);
                Ok(more || dry)
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Reads frames once. `buffer` has [`BUFFER_BYTES`].
    pub(in crate::server) fn fill(
        &mut self,
        buffer: &mut [u8],
        counters: &Counters,
    ) -> io::Result<Filled> {
        assert_eq!(buffer.len(), BUFFER_BYTES);
        if let Some(whole) = self.large_frame() {
            return self.fill_large(whole, counters);
        }
        let kept = self.unparsed.len();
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
                Ok(Filled::Bytes { len: kept + len, more })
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

    /// The size of the frame that `rest` begins with, if it does not fit into the buffer.
    fn large_frame(&self) -> Option<usize> {
        // Invalid frames are detected later, where frames are parsed.
        frame_len(&self.unparsed).ok().flatten().filter(|whole| *whole > BUFFER_BYTES)
    }

    fn fill_large(&mut self, whole: usize, counters: &Counters) -> io::Result<Filled> {
        let have = self.unparsed.len();
        // The buffer doubles, because a header alone does not justify megabytes of memory.
        self.unparsed.resize(whole.min(have * 2), 0);
        counters.reads.increment();
        let received = receive(&mut self.socket, &mut self.tls, &mut self.unparsed[have..]);
        self.unparsed.truncate(have + received.as_ref().map_or(0, |received| received.len));
        match received {
            Ok(Received { len: 0, .. }) => Ok(Filled::Kept { len: 0, ended: true }),
            Ok(Received { len, .. }) => {
                counters.bytes_in.add(len as u64);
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

    /// Takes the large frame that is complete.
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
        let before = self.out.len();
        wire::encode_for(self.protocol, frame, &mut self.out)?;
        Ok((self.out.len() - before) as u64)
    }

    /// Whether frames can be copied to it as a shard writes them. An earlier release of a member
    /// reads some otherwise.
    pub(in crate::server) fn accepts_raw_frames(&self) -> bool {
        match &self.role {
            Role::Lane(_) => self.protocol >= wire::PROTOCOL_STORED_BESIDE,
            Role::Client(_) => true,
            Role::Redis(_) => false,
        }
    }

    /// Queues a frame that is ready.
    pub(in crate::server) fn push(&mut self, frame: &[u8]) {
        self.out.extend_from_slice(frame);
    }

    /// Queues a failure that the shard has encoded for the newest protocol.
    #[cold]
    pub(in crate::server) fn push_failure(&mut self, frame: &[u8]) {
        if self.protocol >= wire::PROTOCOL_FAILURE_REASONS {
            self.push(frame);
        } else {
            wire::strip_failure_reason(frame, &mut self.out);
        }
    }

    /// The send buffer, to which the caller appends whole frames.
    pub(in crate::server) fn send_buffer(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// A client of the Redis protocol, and the buffer for its replies.
    pub(in crate::server) fn as_redis(&mut self) -> Option<(&mut RedisClient, &mut Vec<u8>)> {
        match &mut self.role {
            Role::Redis(redis) => Some((redis, &mut self.out)),
            Role::Client(_) | Role::Lane(_) => None,
        }
    }

    /// Whether so many bytes wait for a client that it gets an error instead of further values.
    pub(in crate::server) fn overfull(&self) -> bool {
        self.unsent() >= CLIENT_UNREAD_BYTES
    }

    /// Whether a lane has no room for more.
    pub(in crate::server) fn full(&self) -> bool {
        self.unsent() >= LANE_BYTES
    }

    /// Whether a lane has no room for more bulk.
    pub(in crate::server) fn full_for_bulk(&self) -> bool {
        self.unsent() >= LANE_BULK_BYTES
    }

    /// Closes this side of a closing connection.
    pub(in crate::server) fn shutdown_write(&mut self) {
        self.lingers = true;
        self.unparsed = Vec::new();
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify(&mut self.socket);
        }
        if let Err(error) = self.socket.shutdown(std::net::Shutdown::Write) {
            log::debug!("cannot shut a connection down: {error}");
        }
    }

    /// Bytes that wait to be written.
    pub(in crate::server) fn unsent(&self) -> usize {
        self.out.len() - self.sent + usize::from(self.is_encrypting())
    }

    /// Whether encrypted bytes wait for the socket.
    fn is_encrypting(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_writing())
    }

    /// Writes waiting bytes until the socket takes no more.
    pub(in crate::server) fn write(&mut self, counters: &Counters) -> io::Result<()> {
        while self.unsent() > 0 {
            counters.writes.increment();
            let bytes = &self.out[self.sent..];
            match send(&mut self.socket, &mut self.tls, bytes) {
                Ok(written) => {
                    counters.bytes_out.add(written as u64);
                    self.sent += written;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if self.sent == self.out.len() {
            self.sent = 0;
            self.out.clear();
            self.out.shrink_to(self.keep_bytes());
        } else if self.sent > self.out.len() / 2 {
            self.out.drain(..self.sent);
            self.out.shrink_to(2 * self.out.len());
            self.sent = 0;
        }
        Ok(())
    }
}

/// The size of the frame that begins here, once enough bytes are there to tell.
pub(in crate::server) fn frame_len(bytes: &[u8]) -> Result<Option<usize>, WireError> {
    Ok(wire::peek(bytes)?.map(|header| header.frame_bytes()))
}
