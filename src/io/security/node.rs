//! A node's active secrets, and the certificates, TLS settings and token keys derived from them.
//!
//! [`NodeSecurity`] is rebuilt and replaced as a whole when the secret file changes. Open
//! connections keep the settings that they were opened with.
//!
//! Not here: reading the file (`secret_file`), and which request needs which role (`server`).

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::host_certificate::HostCertificate;
use super::secret::SecretId;
use super::secret_file::Secrets;
use super::stream::Stream;
use super::tls::{self, Acceptor, Connector, MemberIdentity, TlsConnectError};
use super::token::{Grant, Signer, Token, TokenError};
use crate::rt::{self, TcpStream};

/// The secrets of a node, ready for use.
pub struct NodeSecurity {
    /// The IDs of the secrets that the node accepts, the newest first.
    ids: Vec<SecretId>,
    connectors: Vec<Connector>,
    signers: Vec<Signer>,
    acceptor: Acceptor,
    secrets: Secrets,
    /// The nodes that were reached over TLS. To prevent a downgrade, they are never again dialled
    /// without it.
    reached: Mutex<BTreeSet<SocketAddr>>,
}

impl std::fmt::Debug for NodeSecurity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeSecurity")
            .field("ids", &self.ids)
            .field("plain", &self.secrets.plain)
            .finish()
    }
}

impl NodeSecurity {
    /// Derives everything from the secrets. The node's certificates are also valid for `hosts`,
    /// which are DNS names or IP addresses.
    pub fn new(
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

    /// Takes over the set of nodes that were reached over TLS under the previous secrets.
    pub fn inherit_tls_peers(&self, earlier: &NodeSecurity) {
        self.reached().extend(earlier.reached().iter().copied());
    }

    /// The IDs of the secrets, the newest first.
    pub fn ids(&self) -> &[SecretId] {
        &self.ids
    }

    /// Whether connections without TLS are accepted for now.
    pub fn accepts_plain(&self) -> bool {
        self.secrets.plain
    }

    /// The active secrets.
    pub fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// Whether an open connection would still be accepted. `secrets` are those under which it was
    /// authenticated, by TLS and by token.
    pub fn still_accepts(&self, is_under_tls: bool, secrets: [Option<SecretId>; 2]) -> bool {
        let known = |secret: SecretId| self.ids.contains(&secret);
        if is_under_tls { secrets.into_iter().flatten().all(known) } else { self.secrets.plain }
    }

    /// Performs the server side of a TLS handshake.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        self.acceptor.accept(socket).await
    }

    /// Dials another member. An error of the kind `PermissionDenied` says that the two share no
    /// secret.
    pub async fn connect(&self, addr: SocketAddr, limit: Duration) -> io::Result<Stream> {
        match tls::connect(&self.connectors, addr, limit).await {
            Ok(stream) => {
                self.reached().insert(addr);
                Ok(stream)
            }
            // While a cluster turns its secret on, some members do not speak TLS yet.
            Err(TlsConnectError::Plain)
                if self.secrets.plain && !self.reached().contains(&addr) =>
            {
                Ok(rt::connect(addr, limit).await?.into())
            }
            Err(TlsConnectError::Tcp(error) | TlsConnectError::Handshake(error)) => Err(error),
            Err(why) => Err(io::Error::new(io::ErrorKind::PermissionDenied, why.to_string())),
        }
    }

    fn reached(&self) -> std::sync::MutexGuard<'_, BTreeSet<SocketAddr>> {
        self.reached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Verifies a token's signature and expiry, and returns the rights that it grants.
    pub fn check(&self, token: &Token, now_ms: u64) -> Result<Grant, TokenError> {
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
