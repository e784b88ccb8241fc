//! Opens a connection to an endpoint: name resolution, TCP, TLS and the handshake.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::BytesMut;
use futures_lite::{AsyncReadExt, AsyncWriteExt};
use ringdove_io::dial::{DialDeadline, DialError, DialStep};
use ringdove_io::rt;
use ringdove_io::security::{Credentials, Stream};
use ringdove_protocol::ring::ClusterId;
use ringdove_protocol::wire::{self, Greeting, Hello, Refusal, Welcome};

use super::staggered::Staggered;

/// The longest greeting that is accepted. Real ones have a few hundred bytes.
const GREETING_BYTES_MAX: usize = 64 * 1024;
/// How long one address of a host name is tried alone before the next one is tried in parallel, as
/// RFC 8305 (Happy Eyeballs) recommends.
const ADDRESS_STAGGER: Duration = Duration::from_millis(250);

/// What the client presents to every node that it dials, and what it expects of them.
#[derive(Debug)]
pub(super) struct ClientIdentity {
    pub hello: Hello,
    pub credentials: Option<Credentials>,
    /// The cluster of the first node that the client has used.
    pub cluster: OnceLock<ClusterId>,
}

impl ClientIdentity {
    /// Binds the client to the cluster of a node, unless it has one already.
    pub(super) fn adopt_cluster(&self, node: &Welcome) {
        if let Some(cluster) = node.cluster {
            self.cluster.get_or_init(|| cluster);
        }
    }

    /// Refuses a node that is not in the client's cluster. One that has none yet may found another
    /// while the connection is open.
    fn check_cluster(&self, node: &Welcome) -> Result<(), DialError> {
        let Some(own) = self.cluster.get().filter(|own| node.cluster != Some(**own)) else {
            return Ok(());
        };
        let name = &node.name;
        let why = match node.cluster {
            Some(other) => {
                format!(
                    "{name} belongs to another cluster ({other}) than this client began with ({own})"
                )
            }
            None => {
                format!("{name} has not joined the cluster that this client began with ({own})")
            }
        };
        let is_other_cluster = node.cluster.is_some();
        Err(DialError { is_other_cluster, ..DialError::new(DialStep::Hello, why) })
    }
}

/// A connection whose handshake has succeeded.
pub(super) struct DialedConnection {
    pub stream: Stream,
    pub welcome: Welcome,
    /// Bytes that arrived after the welcome.
    pub buffer: BytesMut,
}

/// Dials `host:port` and completes the handshake within `limit`, which the lookup and all addresses of
/// the host share.
pub(super) async fn dial(
    endpoint: &str,
    identity: &ClientIdentity,
    limit: Duration,
) -> Result<DialedConnection, DialError> {
    let deadline = DialDeadline::after(limit);
    let addrs = deadline.resolve(endpoint).await?;
    let attempts = addrs.into_iter().map(|addr| dial_address(addr, identity, deadline));
    let mut attempts = Staggered::new(attempts, ADDRESS_STAGGER);
    let mut errors = Vec::new();
    while let Some(outcome) = attempts.next().await {
        match outcome {
            Ok(opened) => return Ok(opened),
            Err(error) => errors.push(error),
        }
    }
    // The address that got furthest is most likely the one that was meant.
    Err(errors.into_iter().max_by_key(|error| error.step).expect("a name has an address"))
}

async fn dial_address(
    addr: SocketAddr,
    identity: &ClientIdentity,
    deadline: DialDeadline,
) -> Result<DialedConnection, DialError> {
    let (stream, token) = deadline.connect(addr, identity.credentials.as_ref()).await?;
    rt::end_when_gone(stream.socket()).map_err(|error| DialError::of(DialStep::Tcp, error))?;
    let hello = Hello { token, ..identity.hello.clone() };
    let ended = rt::timeout(deadline.left(), handshake(stream, &hello)).await;
    let opened = ended.unwrap_or_else(|_| Err(deadline.missed(DialStep::Hello)))?;
    identity.check_cluster(&opened.welcome)?;
    Ok(opened)
}

async fn handshake(mut stream: Stream, hello: &Hello) -> Result<DialedConnection, DialError> {
    let mut buffer = BytesMut::new();
    let answer = async {
        write_hello(&mut stream, hello).await?;
        read_greeting(&mut stream, &mut buffer).await
    };
    match answer.await.map_err(|why| DialError::of(DialStep::Hello, why))? {
        Greeting::Welcome(welcome) => {
            welcome.check(hello).map_err(|why| DialError::new(DialStep::Hello, why.message))?;
            Ok(DialedConnection { stream, welcome, buffer })
        }
        Greeting::Refused(refused) => Err(DialError {
            // A node rejects credentials with `Other`. The named reasons have other causes, such as
            // too many clients or no common protocol.
            access_denied: refused.why == Refusal::Other,
            is_other_protocol: refused.why == Refusal::Protocol,
            ..DialError::new(DialStep::Hello, format!("it refused: {}", refused.message))
        }),
        Greeting::Hello(_) => {
            Err(DialError::of(DialStep::Hello, "it answered a hello with a hello"))
        }
    }
}

async fn write_hello(stream: &mut Stream, hello: &Hello) -> Result<(), String> {
    let mut bytes = Vec::new();
    Greeting::Hello(hello.clone()).encode(&mut bytes).map_err(|error| error.to_string())?;
    stream.write_all(&bytes).await.map_err(|error| error.to_string())?;
    stream.flush().await.map_err(|error| error.to_string())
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
