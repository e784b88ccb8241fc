//! How a node protects itself: the secrets in force, and everything that is made from them.
//!
//! It is made anew when the file of secrets changes, and replaced as a whole. Connections keep what they were opened with.
//!
//! Not here: reading the file (`secret_file`), and which request needs which role (`server`).

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::host_certificate::HostCertificate;
use super::secret::{ClusterSecret, SecretId};
use super::secret_file::Secrets;
use super::stream::Stream;
use super::tls::{self, Acceptor, Connector, MemberIdentity, TlsConnectError};
use super::token::{Grant, Signer, Token, TokenError};
use crate::rt::{self, TcpStream};

/// The secrets of a node, ready for use.
pub(crate) struct NodeSecurity {
    /// Under which it is reached, the newest first.
    ids: Vec<SecretId>,
    connectors: Vec<Connector>,
    signers: Vec<Signer>,
    acceptor: Acceptor,
    secrets: Secrets,
    /// Nodes that have spoken TLS: they are never again dialled without it.
    reached: Mutex<BTreeSet<SocketAddr>>,
}

impl std::fmt::Debug for NodeSecurity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Protection")
            .field("ids", &self.ids)
            .field("plain", &self.secrets.plain)
            .finish()
    }
}

impl NodeSecurity {
    /// Makes everything that follows from the secrets. Clients may also call the node by these names and addresses.
    pub(crate) fn new(
        secrets: &Secrets,
        hosts: &[String],
        own: Option<&HostCertificate>,
    ) -> Result<Self, String> {
        let members = secrets.all.iter().map(|secret| MemberIdentity::new(secret, hosts));
        let members = members.collect::<Result<Vec<_>, _>>()?;
        Ok(NodeSecurity {
            ids: members.iter().map(|member| member.id).collect(),
            connectors: members.iter().map(|member| member.connector.clone()).collect(),
            signers: secrets.all.iter().map(Signer::new).collect(),
            acceptor: Acceptor::new(&secrets.all, &members, own)?,
            secrets: secrets.clone(),
            reached: Mutex::default(),
        })
    }

    /// Remembers which nodes have spoken TLS with the secrets before.
    pub(crate) fn inherit_tls_peers(&self, earlier: &NodeSecurity) {
        self.reached().extend(earlier.reached().iter().copied());
    }

    /// The IDs of the secrets, the newest first.
    pub(crate) fn ids(&self) -> &[SecretId] {
        &self.ids
    }

    /// Whether connections without TLS are accepted for now.
    pub(crate) fn accepts_plain(&self) -> bool {
        self.secrets.plain
    }

    /// The secrets themselves.
    pub(crate) fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// Whether a connection that was let in before would be let in now: this is what its ends had proved.
    pub(crate) fn still_accepts(&self, is_under_tls: bool, secrets: [Option<SecretId>; 2]) -> bool {
        let known = |secret: SecretId| self.ids.contains(&secret);
        if is_under_tls { secrets.into_iter().flatten().all(known) } else { self.secrets.plain }
    }

    /// Shakes hands with a caller that speaks TLS.
    pub(crate) async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        self.acceptor.accept(socket).await
    }

    /// Dials another member.
    pub(crate) async fn connect(&self, addr: SocketAddr, limit: Duration) -> io::Result<Stream> {
        match tls::connect(&self.connectors, addr, limit).await {
            Ok(stream) => {
                self.reached().insert(addr);
                Ok(stream)
            }
            Err(TlsConnectError::Plain)
                if self.secrets.plain && !self.reached().contains(&addr) =>
            {
                Ok(rt::connect(addr, limit).await?.into())
            }
            Err(TlsConnectError::Io(error)) => Err(error),
            Err(why) => Err(io::Error::other(why.to_string())),
        }
    }

    /// Whether a node there takes connections, and has none of these secrets.
    pub(crate) async fn is_locked_out(&self, addr: SocketAddr, limit: Duration) -> bool {
        match tls::connect(&self.connectors, addr, limit).await {
            Err(TlsConnectError::Foreign) => true,
            Err(TlsConnectError::Plain) => !self.secrets.plain,
            Err(TlsConnectError::Io(_)) | Ok(_) => false,
        }
    }

    fn reached(&self) -> std::sync::MutexGuard<'_, BTreeSet<SocketAddr>> {
        self.reached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The rights that a token gives now.
    pub(crate) fn check(&self, token: &Token, now_ms: u64) -> Result<Grant, TokenError> {
        let mut why = TokenError::Foreign;
        for signer in &self.signers {
            match signer.check(token) {
                Ok(grant) => return grant.check_time(now_ms).map(|()| grant),
                Err(TokenError::Foreign) => {}
                Err(other) => why = other,
            }
        }
        Err(why)
    }
}

/// Whether a node there takes connections and has a secret, for a node that has none: no node has this one.
pub(crate) async fn has_secret(addr: SocketAddr, limit: Duration) -> bool {
    let Ok(way) = Connector::of_client(ClusterSecret::random().authority()) else { return false };
    matches!(tls::connect(&[way], addr, limit).await, Err(TlsConnectError::Foreign))
}
