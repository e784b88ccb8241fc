//! Opens a connection to an endpoint: name resolution, TCP, TLS and the handshake.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use futures_lite::{AsyncReadExt, AsyncWriteExt};

use super::staggered::Staggered;
use crate::rt;
use crate::security::{Credentials, Stream, TlsConnectError};
use crate::wire::{self, Credential, Greeting, Hello, Refusal, Welcome};

/// The longest greeting that is accepted. Real ones have a few hundred bytes.
const GREETING_BYTES_MAX: usize = 64 * 1024;
/// How long one address of a host name is tried alone before the next one is tried in parallel, as
/// RFC 8305 (Happy Eyeballs) recommends.
const ADDRESS_STAGGER: Duration = Duration::from_millis(250);

/// What the client presents to every node that it dials.
#[derive(Debug)]
pub(super) struct ClientIdentity {
    pub hello: Hello,
    pub credentials: Option<Credentials>,
}

/// A connection whose handshake has succeeded.
pub(super) struct DialedConnection {
    pub stream: Stream,
    pub welcome: Welcome,
    /// Bytes that arrived after the welcome.
    pub buffer: BytesMut,
}

/// Why a connection could not be opened.
#[derive(Debug)]
pub(super) struct DialError {
    /// The reason, in English.
    pub why: String,
    /// Whether a node answered and rejected the client's credentials.
    pub access_denied: bool,
}

impl From<String> for DialError {
    fn from(why: String) -> Self {
        DialError { why, access_denied: false }
    }
}

/// Dials `host:port` and completes the handshake within `limit`, which all addresses of the host
/// share.
pub(super) async fn dial(
    endpoint: &str,
    identity: &ClientIdentity,
    limit: Duration,
) -> Result<DialedConnection, DialError> {
    match rt::timeout(limit, dial_addresses(endpoint, identity, limit)).await {
        Ok(result) => result,
        Err(rt::TimedOut) => Err(format!("no answer within {limit:?}").into()),
    }
}

async fn dial_addresses(
    endpoint: &str,
    identity: &ClientIdentity,
    limit: Duration,
) -> Result<DialedConnection, DialError> {
    let addrs = rt::resolve(endpoint).await.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => "not HOST:PORT with a port up to 65535".to_owned(),
        _ => format!("the name has no address: {error}"),
    })?;
    let attempts = addrs.into_iter().map(|addr| async move {
        let (stream, hello) = connect(addr, identity, limit).await?;
        rt::end_when_gone(stream.socket()).map_err(|error| error.to_string())?;
        handshake(stream, &hello).await
    });
    let mut attempts = Staggered::new(attempts, ADDRESS_STAGGER);
    let mut why = DialError::from("the name has no address".to_owned());
    while let Some(outcome) = attempts.next().await {
        match outcome {
            Ok(opened) => return Ok(opened),
            Err(error) => why = error,
        }
    }
    Err(why)
}

/// Connects, and returns the hello to send. With credentials, the hello carries the token, which is
/// safe because TLS has authenticated the node by then.
async fn connect(
    addr: SocketAddr,
    identity: &ClientIdentity,
    limit: Duration,
) -> Result<(Stream, Hello), DialError> {
    let hello = identity.hello.clone();
    let Some(credentials) = &identity.credentials else {
        let socket = rt::connect(addr, limit).await.map_err(|error| error.to_string())?;
        return Ok((socket.into(), hello));
    };
    let connected = credentials.connect(addr, limit).await;
    let (stream, token) = connected.map_err(|why| DialError {
        why: why.to_string(),
        access_denied: !matches!(why, TlsConnectError::Io(_)),
    })?;
    Ok((stream, Hello { token: Some(Credential(token.to_text().to_string())), ..hello }))
}

async fn handshake(mut stream: Stream, hello: &Hello) -> Result<DialedConnection, DialError> {
    let mut bytes = Vec::new();
    Greeting::Hello(hello.clone()).encode(&mut bytes).map_err(|error| error.to_string())?;
    stream.write_all(&bytes).await.map_err(|error| error.to_string())?;
    stream.flush().await.map_err(|error| error.to_string())?;
    let mut buffer = BytesMut::new();
    match read_greeting(&mut stream, &mut buffer).await? {
        Greeting::Welcome(welcome) => {
            welcome.check(hello).map_err(|refused| refused.message)?;
            Ok(DialedConnection { stream, welcome, buffer })
        }
        Greeting::Refused(refused) => Err(DialError {
            why: format!("it refused: {}", refused.message),
            // A node rejects credentials with `Other`. The named reasons have other causes, such as
            // too many clients or no common protocol.
            access_denied: refused.why == Refusal::Other,
        }),
        Greeting::Hello(_) => Err("it answered a hello with a hello".to_owned().into()),
    }
}

async fn read_greeting(stream: &mut Stream, buffer: &mut BytesMut) -> Result<Greeting, String> {
    let mut chunk = vec![0; 4096];
    loop {
        let frame = wire::split_raw(buffer).map_err(|error| error.to_string())?;
        if let Some((header, body)) = frame {
            return Greeting::decode(header, &body).map_err(|error| error.to_string());
        }
        if buffer.len() > GREETING_BYTES_MAX {
            return Err("its greeting is too long".to_owned());
        }
        match stream.read(&mut chunk).await {
            Ok(0) => return Err("it closed the connection without an answer".to_owned()),
            Ok(len) => buffer.extend_from_slice(&chunk[..len]),
            Err(error) => return Err(error.to_string()),
        }
    }
}
