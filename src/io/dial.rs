//! The steps of opening a connection to a node, up to TLS. They share one deadline, and an error names
//! the step that failed.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ringdove_protocol::wire::Credential;

use crate::rt;
#[cfg(feature = "tls")]
use crate::security::TlsConnectError;
use crate::security::{Credentials, Stream};

/// The steps, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DialStep {
    /// Resolving the host name.
    Lookup,
    /// The TCP handshake.
    Tcp,
    /// The TLS handshake.
    Tls,
    /// The handshake of the native protocol.
    Hello,
}

impl DialStep {
    fn name(self) -> &'static str {
        match self {
            DialStep::Lookup => "the name lookup",
            DialStep::Tcp => "the TCP connection",
            DialStep::Tls => "the TLS handshake",
            DialStep::Hello => "the protocol handshake",
        }
    }
}

/// Why a connection could not be opened.
#[derive(Debug)]
pub struct DialError {
    /// The step that has failed.
    pub step: DialStep,
    /// The reason, in English.
    pub why: String,
    /// Whether a node answered and rejected the client's credentials.
    pub access_denied: bool,
    /// Whether the node is in another cluster than the one that the client began with.
    pub is_other_cluster: bool,
    /// Whether the node and the client have no protocol in common.
    pub is_other_protocol: bool,
}

impl DialError {
    /// The error of a step, for a reason other than the credentials.
    pub fn new(step: DialStep, why: impl Into<String>) -> Self {
        DialError {
            step,
            why: why.into(),
            access_denied: false,
            is_other_cluster: false,
            is_other_protocol: false,
        }
    }

    /// The error of a step that has failed for a reason which does not name it.
    pub fn of(step: DialStep, error: impl Display) -> Self {
        DialError::new(step, format!("{} failed: {error}", step.name()))
    }
}

/// The time that all steps of opening one connection share.
#[derive(Debug, Clone, Copy)]
pub struct DialDeadline {
    limit: Duration,
    at: Instant,
}

impl DialDeadline {
    /// The deadline of a dial that begins now.
    pub fn after(limit: Duration) -> Self {
        // `Duration::MAX` is a way to ask for no limit, and would overflow.
        let at = Instant::now() + limit.min(Duration::from_secs(u32::MAX.into()));
        DialDeadline { limit, at }
    }

    /// The time that is left for the next step.
    pub fn left(self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    /// The error of a step that has not ended by the deadline.
    pub fn missed(self, step: DialStep) -> DialError {
        DialError::new(step, format!("no answer within {:?} during {}", self.limit, step.name()))
    }

    /// The error of a step that was given the time that was left.
    pub fn error(self, step: DialStep, error: &io::Error) -> DialError {
        // The kernel may give up before the deadline, and then has an error code.
        match (error.kind(), error.raw_os_error()) {
            (io::ErrorKind::TimedOut, None) => self.missed(step),
            _ => DialError::of(step, error),
        }
    }

    /// Resolves `host:port`.
    pub async fn resolve(self, endpoint: &str) -> Result<Vec<SocketAddr>, DialError> {
        let resolved = rt::timeout(self.left(), rt::resolve(endpoint)).await;
        let why = match resolved.map_err(|_| self.missed(DialStep::Lookup))? {
            Ok(addrs) if addrs.is_empty() => "the name has no address".to_owned(),
            Ok(addrs) => return Ok(addrs),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                "not HOST:PORT with a port up to 65535".to_owned()
            }
            Err(error) => format!("the name has no address: {error}"),
        };
        Err(DialError::new(DialStep::Lookup, why))
    }

    /// Connects, over TLS if there are credentials. Then it also returns the token to present, which is
    /// safe because TLS has authenticated the node.
    pub async fn connect(
        self,
        addr: SocketAddr,
        credentials: Option<&Credentials>,
    ) -> Result<(Stream, Option<Credential>), DialError> {
        let Some(credentials) = credentials else {
            let socket = rt::connect(addr, self.left()).await;
            return Ok((socket.map_err(|error| self.error(DialStep::Tcp, &error))?.into(), None));
        };
        #[cfg(not(feature = "tls"))]
        match credentials.0 {}
        #[cfg(feature = "tls")]
        match credentials.connect(addr, self.at).await {
            Ok((stream, token)) => Ok((stream, Some(Credential(token.to_text().to_string())))),
            Err(TlsConnectError::Tcp(error)) => Err(self.error(DialStep::Tcp, &error)),
            Err(TlsConnectError::Handshake(error)) => Err(self.error(DialStep::Tls, &error)),
            Err(why @ (TlsConnectError::Plain | TlsConnectError::Foreign)) => Err(DialError {
                access_denied: true,
                ..DialError::new(DialStep::Tls, why.to_string())
            }),
        }
    }
}
