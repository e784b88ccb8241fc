//! A socket with its unsent and unread bytes, for one thread that polls many of them.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use bytes::{Buf, BytesMut};
use mio::event::Event;
use mio::{Interest, Registry, Token};

use crate::Fallible;

/// The buffer for one read. A read that does not fill it has emptied the socket.
pub type ReadBuffer = Vec<u8>;

pub fn new_read_buffer() -> ReadBuffer {
    vec![0; 256 * 1024]
}

pub struct Socket {
    stream: mio::net::TcpStream,
    /// Sent by the next `flush`.
    pub unsent: Vec<u8>,
    sent: usize,
    unread: BytesMut,
}

impl Socket {
    /// Takes over a connection, and polls it from now on.
    pub fn new(stream: TcpStream, registry: &Registry, token: Token) -> Fallible<Self> {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let mut stream = mio::net::TcpStream::from_std(stream);
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Socket { stream, unsent: Vec::new(), sent: 0, unread: BytesMut::new() })
    }

    /// Sends as many of the unsent bytes as the kernel accepts.
    pub fn flush(&mut self) -> Fallible<()> {
        while self.sent < self.unsent.len() {
            match self.stream.write(&self.unsent[self.sent..]) {
                Ok(sent) => self.sent += sent,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.unsent.clear();
        self.sent = 0;
        Ok(())
    }

    /// Reads all available bytes. Returns false if the peer has closed the connection.
    pub fn fill(&mut self, event: &Event, buffer: &mut ReadBuffer) -> Fallible<bool> {
        loop {
            match self.stream.read(buffer) {
                Ok(0) => return Ok(false),
                Ok(read) => {
                    self.unread.extend_from_slice(&buffer[..read]);
                    // A short read saves the call that would return `WouldBlock`. A close is
                    // signalled only once, though, so then reading goes on to the end.
                    if read < buffer.len() && !event.is_read_closed() {
                        return Ok(true);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub fn unread(&self) -> &[u8] {
        &self.unread
    }

    /// Drops the first unread bytes.
    pub fn advance(&mut self, bytes: usize) {
        self.unread.advance(bytes);
    }
}
