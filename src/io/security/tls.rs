//! Connections under TLS 1.3, between members and from clients.
//!
//! - Between two members, both present a certificate from the secret's authority.
//! - A client verifies the member's certificate, and presents a token afterwards.
//! - A dialler that names a secret which the node lacks gets the alert `access_denied`, and tries
//!   its next secret.
//! - A certificate from another secret's authority is refused, in either direction.
//!
//! A dialler sends the server name (SNI) `ID.ringdove.internal`, whatever address it dials, so the
//! name tells which secret it means. Sessions are never resumed, so a changed secret applies from
//! the next connection on.
//!
//! Other programs name no secret. They get the operator's host certificate, or else the certificate
//! of the oldest secret, which they already trust. Cross certificates go with it, for clients that
//! trust only a newer secret.
//!
//! Invariant: a connection without a member's certificate never counts as a member's. Not here:
//! what is sent over a connection.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_rustls::{TlsAcceptor, TlsConnector};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{AlertDescription, ClientConfig, RootCertStore, ServerConfig};

use super::authority::{
    self, MEMBER_SUFFIX, NodeCertificate, anchor, member_host, member_name, secret_named,
};
use super::host_certificate::HostCertificate;
use super::secret::{ClusterSecret, SecretId};
use super::stream::Stream;
use crate::rt::{self, TcpStream};

/// The ALPN protocols that a node offers. Clients that do not use ALPN are accepted, too.
const ALPN_PROTOCOLS: [&[u8]; 2] = [b"ringdove", b"http/1.1"];

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn roots(public_keys: impl IntoIterator<Item = [u8; 32]>) -> Arc<RootCertStore> {
    let anchors = public_keys.into_iter().map(|key| anchor(&key)).collect();
    Arc::new(RootCertStore { roots: anchors })
}

/// The TLS client configuration for dialling nodes under one secret.
#[derive(Clone)]
pub(crate) struct Connector {
    id: SecretId,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connector({:?})", self.name)
    }
}

impl Connector {
    /// The connector of a client, which has no certificate and knows only the authority's public
    /// key.
    pub(super) fn of_client(public_key: [u8; 32]) -> Result<Self, rustls::Error> {
        Connector::new(public_key, None)
    }

    fn new(public_key: [u8; 32], own: Option<NodeCertificate>) -> Result<Self, rustls::Error> {
        let provider = provider();
        let roots = roots([public_key]);
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider));
        let verifier =
            verifier.build().map_err(|error| rustls::Error::General(error.to_string()))?;
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_webpki_verifier(verifier);
        let mut config = match own {
            Some(own) => config.with_client_auth_cert(vec![own.certificate], own.key)?,
            None => config.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![ALPN_PROTOCOLS[0].to_vec()];
        let id = SecretId::of_key(&public_key);
        Ok(Connector { id, name: member_name(id), config: Arc::new(config) })
    }
}

/// Why a TLS connection to a node failed.
#[derive(Debug)]
pub enum TlsConnectError {
    /// The answer was not TLS: the node has no secret, or another program listens there.
    Plain,
    /// The node has none of the secrets.
    Foreign,
    /// No TCP connection was made.
    Tcp(io::Error),
    /// The handshake failed for another reason.
    Handshake(io::Error),
}

impl fmt::Display for TlsConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TlsConnectError::Plain => f.write_str(
                "the node has no secret, so nothing was sent; start it with one, or ask without --secret-file and --token-file",
            ),
            TlsConnectError::Foreign => f.write_str("the node has another secret, so nothing was sent"),
            TlsConnectError::Tcp(error) | TlsConnectError::Handshake(error) => error.fmt(f),
        }
    }
}

/// Connects under the first of these secrets that the other node has.
pub(crate) async fn connect(
    connectors: &[Connector],
    addr: SocketAddr,
    limit: Duration,
) -> Result<Stream, TlsConnectError> {
    for connector in connectors {
        let socket = rt::connect(addr, limit).await.map_err(TlsConnectError::Tcp)?;
        // A node that lacks this secret may have the next one, during a rotation.
        match handshake(connector, socket, limit).await {
            Err(TlsConnectError::Foreign) => {}
            ended => return ended,
        }
    }
    Err(TlsConnectError::Foreign)
}

/// Performs the client side of a TLS handshake.
pub(super) async fn handshake(
    connector: &Connector,
    socket: TcpStream,
    limit: Duration,
) -> Result<Stream, TlsConnectError> {
    let client = TlsConnector::from(Arc::clone(&connector.config));
    let handshake = rt::timeout(limit, client.connect(connector.name.clone(), socket)).await;
    match handshake.unwrap_or_else(|late| Err(late.into())) {
        Ok(stream) => Ok(Stream::under_tls(stream.into(), Some(connector.id))),
        Err(error) => Err(match refusal(&error) {
            Some(
                rustls::Error::AlertReceived(AlertDescription::AccessDenied)
                | rustls::Error::InvalidCertificate(_),
            ) => TlsConnectError::Foreign,
            Some(rustls::Error::InvalidMessage(_)) => TlsConnectError::Plain,
            _ => TlsConnectError::Handshake(error),
        }),
    }
}

/// Whether a caller's handshake failed because it has another secret.
pub fn is_wrong_secret(error: &io::Error) -> bool {
    // `General` is the error for a server name that refers to a secret which this node lacks.
    matches!(refusal(error), Some(rustls::Error::General(_) | rustls::Error::InvalidCertificate(_)))
}

fn refusal(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>())
}

/// A node's certificate under one secret, and the connector that presents it.
pub(super) struct MemberIdentity {
    pub(super) id: SecretId,
    public_key: [u8; 32],
    certified: Arc<CertifiedKey>,
    /// The connector for dialling other members.
    pub(super) connector: Connector,
}

impl MemberIdentity {
    /// Issues a certificate for this process, which is also valid for the names and addresses in
    /// `hosts`.
    pub(super) fn new(secret: &ClusterSecret, hosts: &[String]) -> Result<Self, String> {
        let public_key = secret.authority();
        let id = SecretId::of_key(&public_key);
        let own = authority::certify(secret, id, hosts).map_err(|error| error.to_string())?;
        let (chain, key) = (vec![own.certificate.clone()], own.key.clone_key());
        let certified = CertifiedKey::from_der(chain, key, &provider());
        let certified = certified.map_err(|error| error.to_string())?;
        let connector = Connector::new(public_key, Some(own)).map_err(|error| error.to_string())?;
        Ok(MemberIdentity { id, public_key, certified: Arc::new(certified), connector })
    }
}

/// The server side of TLS. It accepts clients, and members under any of the secrets.
#[derive(Clone)]
pub(super) struct Acceptor {
    acceptor: TlsAcceptor,
    /// For each secret, a verifier that accepts only the members of that secret.
    verifiers: Vec<(SecretId, Arc<dyn ClientCertVerifier>)>,
}

fn client_verifier(members: &[MemberIdentity]) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let roots = roots(members.iter().map(|member| member.public_key));
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider());
    // Clients have no certificate: they present a token after the handshake.
    verifier.allow_unauthenticated().build().map_err(|error| error.to_string())
}

/// The certificate of the oldest secret, with a path to the authority of each newer one.
fn chain_to_all(
    secrets: &[ClusterSecret],
    oldest: &MemberIdentity,
) -> Result<Arc<CertifiedKey>, String> {
    let mut certified = CertifiedKey::clone(&oldest.certified);
    for pair in secrets.windows(2).rev() {
        let cross = authority::cross_certificate(&pair[1], &pair[0]);
        certified.cert.push(cross.map_err(|error| error.to_string())?);
    }
    Ok(Arc::new(certified))
}

impl Acceptor {
    /// `members` has one identity for each of `secrets`, in the same order.
    pub(super) fn new(
        secrets: &[ClusterSecret],
        members: &[MemberIdentity],
        own: Option<&HostCertificate>,
    ) -> Result<Self, String> {
        let (provider, verifier) = (provider(), client_verifier(members)?);
        let verifiers = members.chunks(1).map(|one| Ok((one[0].id, client_verifier(one)?)));
        let verifiers = verifiers.collect::<Result<_, String>>()?;
        let for_others = match own {
            Some(own) => Arc::clone(&own.certified),
            None => chain_to_all(secrets, members.last().ok_or("there is no secret")?)?,
        };
        let shown = members.iter().map(|it| (member_host(it.id), Arc::clone(&it.certified)));
        let certificates = CertificateResolver { members: shown.collect(), for_others };
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(certificates));
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.alpn_protocols = ALPN_PROTOCOLS.map(<[u8]>::to_vec).into();
        Ok(Acceptor { acceptor: TlsAcceptor::from(Arc::new(config)), verifiers })
    }

    /// Performs the server side of a TLS handshake.
    pub(super) async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        let stream = self.acceptor.accept(socket).await?;
        let connection = stream.get_ref().1;
        let secret = match connection.peer_certificates() {
            // A member's connection must be closed when the secret that signed its certificate is
            // removed, whichever server name it asked for.
            Some(chain) => Some(self.secret_of(chain).ok_or(io::ErrorKind::PermissionDenied)?),
            None => connection.server_name().and_then(secret_named),
        };
        Ok(Stream::under_tls(stream.into(), secret))
    }

    /// The secret whose authority signed a chain that the handshake has accepted.
    fn secret_of(&self, chain: &[CertificateDer<'_>]) -> Option<SecretId> {
        if let [(only, _)] = &self.verifiers[..] {
            return Some(*only);
        }
        let (own, issuers) = chain.split_first()?;
        let mut verifiers = self.verifiers.iter();
        let signer = verifiers.find(|(_, verifier)| {
            verifier.verify_client_cert(own, issuers, UnixTime::now()).is_ok()
        });
        signer.map(|(id, _)| *id)
    }
}

/// Chooses the certificate that the node presents, by the server name that the caller asks for.
#[derive(Debug)]
struct CertificateResolver {
    /// The certificate for each member name, the newest secret first.
    members: Vec<(String, Arc<CertifiedKey>)>,
    /// The certificate for callers that do not ask for a member name.
    for_others: Arc<CertifiedKey>,
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let asked = hello.server_name().filter(|name| name.ends_with(MEMBER_SUFFIX));
        match asked {
            Some(asked) => {
                let member = self.members.iter().find(|(name, _)| name == asked);
                member.map(|(_, certified)| Arc::clone(certified))
            }
            // Callers that dial an IP address send no server name.
            None => Some(Arc::clone(&self.for_others)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rt::TcpListener;

    #[test]
    fn a_member_counts_under_the_secret_of_its_certificate_whichever_it_asks_for() {
        let secrets = [(); 2].map(|()| ClusterSecret::random());
        let members =
            secrets.each_ref().map(|secret| MemberIdentity::new(secret, &[]).expect("a member"));
        let acceptor = Acceptor::new(&secrets, &members, None).expect("an acceptor");
        let [new, old] = &members;
        let of_old = authority::certify(&secrets[1], old.id, &[]).expect("a certificate");
        let connector = Connector::new(new.public_key, Some(of_old)).expect("a connector");
        rt::block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let (connectors, at) = ([connector], listener.local_addr().expect("an address"));
            let accept = async { acceptor.accept(listener.accept().await?.0).await };
            let dial = connect(&connectors, at, Duration::from_secs(10));
            let (accepted, _open) = futures_lite::future::zip(accept, dial).await;
            assert_eq!(accepted.expect("a member").secret(), Some(old.id));
        });
    }
}
