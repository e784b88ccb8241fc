//! What a request must know of its connection.

use std::sync::atomic::{AtomicBool, Ordering};

use ringdove_io::rt::TcpStream;

use super::alarm::Alarm;
use super::client_memory::ClientMemory;

/// A client's connection, beside the handle through which hyper serves it.
pub(super) struct Connection {
    socket: TcpStream,
    is_streaming: AtomicBool,
    pub(super) memory: ClientMemory,
    pub(super) alarm: Alarm,
}

impl Connection {
    /// The connection on this socket.
    pub(super) fn new(socket: TcpStream, memory: ClientMemory) -> Self {
        Connection { socket, is_streaming: AtomicBool::new(false), memory, alarm: Alarm::default() }
    }

    /// Waits until the client closes the connection or sends anything more.
    ///
    /// hyper does not read during a response, because a client may half-close. Nothing is consumed
    /// here, so under TLS the end of the connection cannot be told from a pipelined request.
    pub(super) async fn readable(&self) {
        let _ = self.socket.peek(&mut [0]).await;
    }

    /// Records that the last response on this connection has begun, and has no end of its own.
    pub(super) fn begin_stream(&self) {
        self.is_streaming.store(true, Ordering::Relaxed);
    }

    /// Whether [`Connection::begin_stream`] was called.
    pub(super) fn is_streaming(&self) -> bool {
        self.is_streaming.load(Ordering::Relaxed)
    }
}
