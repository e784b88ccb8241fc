//! TLS on the non-blocking socket of a driver, which has its own poll loop.
//!
//! Many TLS records are read from the socket at a time, and pending output is packed into as few
//! records as possible.
//!
//! Invariant: the poll is edge-triggered, so bytes that it will not announce again are never left
//! behind. Either they are returned, or [`Received::more`] is set. Not here: handshakes (`tls`).

use std::cell::RefCell;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};

use rustls::Connection;

/// How much is read from a socket at a time.
const READ_CHUNK_BYTES: usize = 64 * 1024;

thread_local! {
    /// Holds records until they are decrypted. There is one buffer per driver thread, because one
    /// per connection would take too much memory.
    static CIPHERTEXT_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_CHUNK_BYTES]);
}

/// The TLS state of one connection.
pub struct Tls(Connection);

/// Reads from a non-blocking socket, through its TLS if it has any.
pub fn receive(
    socket: &mut (impl Read + Write),
    tls: &mut Option<Box<Tls>>,
    into: &mut [u8],
) -> io::Result<Received> {
    match tls {
        Some(tls) => tls.read(socket, into),
        None => socket.read(into).map(|len| Received { len, more: len == into.len() }),
    }
}

/// Writes to a non-blocking socket, through its TLS if it has any. Returns the number of bytes
/// accepted, which is 0 only if `bytes` is empty.
pub fn send(
    socket: &mut impl Write,
    tls: &mut Option<Box<Tls>>,
    bytes: &[u8],
) -> io::Result<usize> {
    let taken = match tls {
        Some(tls) => tls.write(socket, bytes)?,
        None => socket.write(bytes)?,
    };
    if taken == 0 && !bytes.is_empty() { Err(ErrorKind::WriteZero.into()) } else { Ok(taken) }
}

/// The result of a successful read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Received {
    /// The number of bytes read. 0 means that the other end has closed the connection.
    pub len: usize,
    /// Whether another read may return more, although the poll will report no new event.
    pub more: bool,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls(…)")
    }
}

impl Tls {
    pub(super) fn new(connection: Connection) -> Self {
        Tls(connection)
    }

    /// Reads from a non-blocking socket. `WouldBlock` means that no data is available.
    pub(crate) fn read(
        &mut self,
        socket: &mut (impl Read + Write),
        into: &mut [u8],
    ) -> io::Result<Received> {
        CIPHERTEXT_BUFFER.with_borrow_mut(|sealed| self.read_through(sealed, socket, into))
    }

    fn read_through(
        &mut self,
        sealed: &mut [u8],
        socket: &mut (impl Read + Write),
        into: &mut [u8],
    ) -> io::Result<Received> {
        let (mut len, mut ended) = self.decrypted(into)?;
        while len < into.len() && !ended {
            // Read no more than fits into `into`, so that rustls buffers at most the rest of one
            // record.
            let room = (into.len() - len).min(sealed.len());
            let read = match socket.read(&mut sealed[..room]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == ErrorKind::WouldBlock && len > 0 => break,
                read => read?,
            };
            if read == 0 {
                ended = true;
                break;
            }
            let mut records = &sealed[..read];
            while !records.is_empty() && !ended {
                // rustls consumes no more bytes once it has received `close_notify`.
                ended = self.0.read_tls(&mut records)? == 0;
                self.process(socket)?;
                let (more, closed) = self.decrypted(&mut into[len..])?;
                len += more;
                ended |= closed;
            }
            // A short read means that the socket is drained, so another system call is not needed.
            if read < room && len > 0 {
                break;
            }
        }
        Ok(Received { len, more: len > 0 && (ended || len == into.len()) })
    }

    fn process(&mut self, socket: &mut impl Write) -> io::Result<()> {
        let processed = self.0.process_new_packets();
        // Send what TLS itself has queued, such as an alert. If the socket is full, it leaves with
        // the next write.
        match self.flush(socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock && processed.is_ok() => Err(error),
            _ => processed.map(drop).map_err(|error| io::Error::new(ErrorKind::InvalidData, error)),
        }
    }

    /// Copies decrypted bytes into `into`. Returns their number, and whether the stream has ended.
    fn decrypted(&mut self, into: &mut [u8]) -> io::Result<(usize, bool)> {
        let mut len = 0;
        while len < into.len() {
            match self.0.reader().read(&mut into[len..]) {
                Ok(0) => return Ok((len, true)),
                Ok(read) => len += read,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok((len, false))
    }

    /// Writes to a non-blocking socket. Returns the number of bytes accepted, which leave with this
    /// call or later ones. `WouldBlock` means that none were accepted, because earlier bytes are
    /// still waiting.
    pub(crate) fn write(&mut self, socket: &mut impl Write, bytes: &[u8]) -> io::Result<usize> {
        self.flush(socket)?;
        let taken = self.0.writer().write(bytes)?;
        match self.flush(socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(taken),
        }
    }

    fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        while self.0.wants_write() {
            match self.0.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Whether accepted bytes are still waiting to be written to the socket.
    pub fn is_writing(&self) -> bool {
        self.0.wants_write()
    }

    /// Sends `close_notify`, so that the other end can tell an orderly close from a broken
    /// connection.
    pub fn send_close_notify(&mut self, socket: &mut impl Write) {
        self.0.send_close_notify();
        // If the socket is full, the connection closes without the alert.
        let _ = self.flush(socket);
    }
}
