//! Credentials in a build without the feature `tls`, which cannot use any.
//!
//! Invariant: no [`Credentials`] can be made, so a token is never sent unencrypted, or ignored.

use std::convert::Infallible;

use thiserror::Error;

use crate::rt::TcpStream;

/// The credentials with which a client uses a cluster that has a secret. They need the feature `tls`.
#[derive(Debug, Clone)]
pub struct Credentials(pub(crate) Infallible);

/// Why a token cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct TokenError(&'static str);

impl Credentials {
    /// Parses the text of a token. It always fails without the feature `tls`.
    pub fn token(_text: &str) -> Result<Self, TokenError> {
        Err(TokenError("a token needs TLS; turn on the feature `tls` of ringdove-client"))
    }
}

/// An asynchronous TCP connection.
#[doc(hidden)]
#[derive(Debug)]
pub struct Stream(TcpStream);

#[doc(hidden)]
pub use crate::rt::{TcpStream as ReadingHalf, TcpStream as WritingHalf};

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Stream(socket)
    }
}

impl Stream {
    /// The socket.
    pub fn socket(&self) -> &TcpStream {
        &self.0
    }

    /// Splits the connection for tasks that read and write concurrently.
    pub fn split(self) -> (ReadingHalf, WritingHalf) {
        (self.0.clone(), self.0)
    }
}

// Reads and writes go straight to the socket.
impl std::ops::Deref for Stream {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        &self.0
    }
}

impl std::ops::DerefMut for Stream {
    fn deref_mut(&mut self) -> &mut TcpStream {
        &mut self.0
    }
}
