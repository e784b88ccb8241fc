//! An asynchronous connection, with or without TLS, and its handover to a driver.
//!
//! Invariant: no byte is lost when a [`Stream`] is handed to a driver, because the bytes that were
//! read ahead go with it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite, io as lite};
use futures_rustls::TlsStream;

use super::secret::SecretId;
use super::socket::Tls;
use crate::rt::{self, TcpStream};

/// An asynchronous TCP connection, with or without TLS.
#[derive(Debug)]
pub struct Stream {
    transport: Transport,
    /// The secret under which the TLS handshake was made, if the caller named one.
    secret: Option<SecretId>,
    /// Bytes that were read from the socket and are not consumed yet.
    read_ahead: Vec<u8>,
}

#[derive(Debug)]
enum Transport {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

/// A connection that was taken out of the async runtime, for a driver.
#[derive(Debug)]
pub struct DetachedStream {
    /// The socket, non-blocking.
    pub socket: std::net::TcpStream,
    /// The TLS state, if the connection uses TLS.
    pub tls: Option<Box<Tls>>,
    /// The secret under which the TLS handshake was made, if the caller named one.
    pub secret: Option<SecretId>,
    /// Bytes that were read from the socket and are not consumed yet.
    pub read_ahead: Vec<u8>,
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Stream { transport: Transport::Plain(socket), secret: None, read_ahead: Vec::new() }
    }
}

impl Stream {
    pub(super) fn under_tls(stream: TlsStream<TcpStream>, secret: Option<SecretId>) -> Self {
        Stream { transport: Transport::Tls(Box::new(stream)), secret, read_ahead: Vec::new() }
    }

    /// The socket.
    pub fn socket(&self) -> &TcpStream {
        match &self.transport {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => stream.get_ref().0,
        }
    }

    /// The secret under which the TLS handshake was made, if the caller named one.
    pub fn secret(&self) -> Option<SecretId> {
        self.secret
    }

    /// Whether the other end has shown the certificate of a member.
    pub fn is_member(&self) -> bool {
        match &self.transport {
            Transport::Plain(_) => false,
            Transport::Tls(stream) => stream.get_ref().1.peer_certificates().is_some(),
        }
    }

    /// Reads ahead until `classify` returns a value for the first bytes, which stay unconsumed.
    /// `classify` must do so after a bounded number of bytes.
    pub async fn peek_until<T>(&mut self, classify: impl Fn(&[u8]) -> Option<T>) -> io::Result<T> {
        loop {
            if let Some(class) = classify(&self.read_ahead) {
                return Ok(class);
            }
            let mut more = [0; 256];
            let read = match &mut self.transport {
                Transport::Plain(socket) => socket.read(&mut more).await?,
                Transport::Tls(stream) => stream.read(&mut more).await?,
            };
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.read_ahead.extend_from_slice(&more[..read]);
        }
    }

    /// Takes the connection out of the async runtime, for a driver with its own poll loop.
    pub fn detach(self) -> io::Result<DetachedStream> {
        let (socket, tls) = match self.transport {
            Transport::Plain(socket) => (socket, None),
            Transport::Tls(stream) => {
                let (socket, connection) = match *stream {
                    TlsStream::Client(stream) => {
                        let (socket, connection) = stream.into_inner();
                        (socket, connection.into())
                    }
                    TlsStream::Server(stream) => {
                        let (socket, connection) = stream.into_inner();
                        (socket, connection.into())
                    }
                };
                (socket, Some(Box::new(Tls::new(connection))))
            }
        };
        let (secret, read_ahead) = (self.secret, self.read_ahead);
        Ok(DetachedStream { socket: rt::into_std(socket)?, tls, secret, read_ahead })
    }

    /// Splits the connection for tasks that read and write concurrently. Without TLS the halves
    /// share no lock.
    pub fn split(self) -> (ReadingHalf, WritingHalf) {
        match self.transport {
            Transport::Plain(socket) => {
                let writing = Box::new(socket.clone());
                let reading = Stream { transport: Transport::Plain(socket), ..self };
                (Box::new(reading), writing)
            }
            Transport::Tls(_) => {
                let (reading, writing) = lite::split(self);
                (Box::new(reading), Box::new(writing))
            }
        }
    }
}

/// The half of a connection that reads.
pub type ReadingHalf = Box<dyn AsyncRead + Send + Unpin>;

/// The half of a connection that writes.
pub type WritingHalf = Box<dyn AsyncWrite + Send + Unpin>;

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if !self.read_ahead.is_empty() {
            let count = self.read_ahead.len().min(into.len());
            into[..count].copy_from_slice(&self.read_ahead[..count]);
            self.read_ahead.drain(..count);
            return Poll::Ready(Ok(count));
        }
        match &mut self.transport {
            Transport::Plain(socket) => Pin::new(socket).poll_read(context, into),
            Transport::Tls(stream) => match ready!(Pin::new(stream).poll_read(context, into)) {
                // A missing `close_notify` counts as an ordinary end. The protocols above carry
                // lengths, so they notice truncation themselves.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(0)),
                read => Poll::Ready(read),
            },
        }
    }
}

impl Stream {
    fn inner(&mut self) -> &mut (dyn AsyncWrite + Send + Unpin) {
        match &mut self.transport {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => stream,
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.get_mut().inner()).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.get_mut().inner()).poll_flush(context)
    }

    fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.get_mut().inner()).poll_close(context)
    }
}
