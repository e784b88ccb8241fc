//! Opens a connection to an endpoint.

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
/// The time that one address of a name has before the next is tried as well, as RFC 8305 recommends.
const ADDRESS_STAGGER: Duration = Duration::from_millis(250);

/// The introduction of a client to every node.
#[derive(Debug)]
pub(super) struct ClientIdentity {
    pub hello: Hello,
    pub credentials: Option<Credentials>,
}

/// A connection that both sides have agreed on.
pub(super) struct DialedConnection {
    pub stream: Stream,
    pub welcome: Welcome,
    /// Bytes that came after the welcome.
    pub buffer: BytesMut,
}

/// Why a client was not let in.
#[derive(Debug)]
pub(super) struct DialError {
    /// The reason, for people.
    pub why: String,
    /// Whether a node is there and does not take the client's credentials.
    pub access_denied: bool,
}

impl From<String> for DialError {
    fn from(why: String) -> Self {
        DialError { why, access_denied: false }
    }
}

/// Dials `host:port` and shakes hands within `limit`, which all addresses of a name share.
pub(super) async fn dial(
    endpoint: &str,
    caller: &ClientIdentity,
    limit: Duration,
) -> Result<DialedConnection, DialError> {
    match rt::timeout(limit, dial_addresses(endpoint, caller, limit)).await {
        Ok(result) => result,
        Err(rt::TimedOut) => Err(format!("no answer within {limit:?}").into()),
    }
}

async fn dial_addresses(
    endpoint: &str,
    caller: &ClientIdentity,
    limit: Duration,
) -> Result<DialedConnection, DialError> {
    let addrs = rt::resolve(endpoint).await.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => "not HOST:PORT with a port up to 65535".to_owned(),
        _ => format!("the name has no address: {error}"),
    })?;
    let attempts = addrs.into_iter().map(|addr| async move {
        let (stream, hello) = connect(addr, caller, limit).await?;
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

/// Connects, and returns the hello for that node: with a token if the node has proved itself.
async fn connect(
    addr: SocketAddr,
    caller: &ClientIdentity,
    limit: Duration,
) -> Result<(Stream, Hello), DialError> {
    let hello = caller.hello.clone();
    let Some(credentials) = &caller.credentials else {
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
            // The other reasons are those of a node that lacks room, or speaks another protocol.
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
