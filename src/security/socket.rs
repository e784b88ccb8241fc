//! TLS on a socket of a driver, which waits in a poll of its own.
//!
//! Records are read from the socket many at a time, and whatever waits to be written shares as few as it fits into.
//!
//! Invariant: bytes that the socket will not announce again are never left behind: either they are returned, or
//! [`Received::more`] says so. Not here: handshakes (`tls`).

use std::cell::RefCell;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};

use rustls::Connection;

/// How much is read from a socket at a time.
const READ_CHUNK_BYTES: usize = 64 * 1024;

thread_local! {
    /// Where records lie until they are decrypted. One for each driver, because there are many connections.
    static CIPHERTEXT_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_CHUNK_BYTES]);
}

/// The TLS of one connection.
pub(crate) struct Tls(Connection);

/// Reads from a non-blocking socket, through its TLS if it has any.
pub(crate) fn receive(
    socket: &mut (impl Read + Write),
    tls: &mut Option<Box<Tls>>,
    into: &mut [u8],
) -> io::Result<Received> {
    match tls {
        Some(tls) => tls.read(socket, into),
        None => socket.read(into).map(|len| Received { len, more: len == into.len() }),
    }
}

/// Writes to a non-blocking socket in the same way. Returns how many bytes were taken, which is none only if there were none.
pub(crate) fn send(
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

/// The result of a read that brought something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Received {
    /// So many bytes. None: the other end has closed.
    pub(crate) len: usize,
    /// Whether another read may bring more, although the socket reports nothing new.
    pub(crate) more: bool,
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

    /// Reads from a non-blocking socket. `WouldBlock` means that nothing is there.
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
            // No more than `into` can take: rustls keeps the rest of one record, and nothing beyond.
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
                // It reads nothing any more once the other end has said goodbye.
                ended = self.0.read_tls(&mut records)? == 0;
                self.process(socket)?;
                let (more, closed) = self.decrypted(&mut into[len..])?;
                len += more;
                ended |= closed;
            }
            if read < room && len > 0 {
                break;
            }
        }
        Ok(Received { len, more: len > 0 && (ended || len == into.len()) })
    }

    fn process(&mut self, socket: &mut impl Write) -> io::Result<()> {
        let processed = self.0.process_new_packets();
        // What TLS itself has to say, such as why it ends. If there is no room, it leaves with the next write.
        match self.flush(socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock && processed.is_ok() => Err(error),
            _ => processed.map(drop).map_err(|error| io::Error::new(ErrorKind::InvalidData, error)),
        }
    }

    /// Takes what is decrypted. Also returns whether nothing will follow.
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

    /// Writes to a non-blocking socket. Returns how many bytes it has taken: they leave with this call or the next ones.
    /// `WouldBlock` means that it took none, because earlier ones still wait.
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

    /// Whether bytes that it has taken still wait for the socket.
    pub(crate) fn is_writing(&self) -> bool {
        self.0.wants_write()
    }

    /// Tells the other end that nothing follows, so that it can tell this from a cut connection.
    pub(crate) fn send_close_notify(&mut self, socket: &mut impl Write) {
        self.0.send_close_notify();
        // If there is no room, the end comes without it.
        let _ = self.flush(socket);
    }
}
