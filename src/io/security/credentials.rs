//! A client's credentials, and how the client authenticates a node before it sends them.

use std::net::SocketAddr;
use std::time::Instant;

use super::authority::{authority_certificate, pem_of};
use super::secret_file::Secrets;
use super::stream::Stream;
use super::tls::{self, Connector, TlsConnectError};
use super::token::{Buckets, Grant, Role, Token, TokenError};
use crate::rt;

/// The credentials with which a client uses a cluster that has a secret.
///
/// ```
/// use ringdove_io::security::Credentials;
///
/// # let secret = ringdove_io::security::ClusterSecret::random();
/// # use ringdove_io::security::{Buckets, Grant, Role, Token};
/// # let text = Token::new(&secret, &Grant::new(Role::Read, Buckets::all(), None)).to_text();
/// // The text that `ringdove token new` printed.
/// let credentials = Credentials::token(&text)?;
/// # Ok::<(), ringdove_io::security::TokenError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Credentials(Source);

#[derive(Debug, Clone)]
enum Source {
    Token(Token),
    /// A holder of the secret can sign any token.
    Secrets(Secrets),
}

impl From<Token> for Credentials {
    fn from(token: Token) -> Self {
        Credentials(Source::Token(token))
    }
}

/// The secret grants the admin role for all buckets.
impl From<Secrets> for Credentials {
    fn from(secrets: Secrets) -> Self {
        Credentials(Source::Secrets(secrets))
    }
}

impl Credentials {
    /// Parses the text of a token.
    pub fn token(text: &str) -> Result<Self, TokenError> {
        Token::parse(text).map(|token| Credentials(Source::Token(token)))
    }

    /// The tokens to try: one for each secret, the newest first.
    fn tokens(&self) -> Vec<Token> {
        match &self.0 {
            Source::Token(token) => vec![token.clone()],
            Source::Secrets(secrets) => {
                // The token has no expiry, because a connection keeps its token for as long as it
                // is open. Only nodes that have proved that they have the secret ever see it.
                let grant = Grant {
                    number: Grant::OF_SECRET,
                    ..Grant::new(Role::Admin, Buckets::all(), None)
                };
                secrets.all.iter().map(|secret| Token::new(secret, &grant)).collect()
            }
        }
    }

    /// Connects to a node and verifies that it has the secret. Returns the connection and the token
    /// to present on it.
    pub(crate) async fn connect(
        &self,
        addr: SocketAddr,
        deadline: Instant,
    ) -> Result<(Stream, Token), TlsConnectError> {
        let left = || deadline.saturating_duration_since(Instant::now());
        for token in self.tokens() {
            let connector = Connector::of_client(token.authority()).expect("a key of 32 bytes");
            let socket = rt::connect(addr, left()).await.map_err(TlsConnectError::Tcp)?;
            match tls::handshake(&connector, socket, left()).await {
                Err(TlsConnectError::Foreign) => {}
                ended => return ended.map(|stream| (stream, token)),
            }
        }
        Err(TlsConnectError::Foreign)
    }
}

/// The CA certificates of a cluster as PEM, one for each secret, the newest first. Programs such as
/// `curl --cacert` need them.
pub fn authority_pem(secrets: &Secrets) -> String {
    let pem =
        |secret| pem_of("CERTIFICATE", &authority_certificate(secret).expect("a certificate"));
    secrets.all.iter().map(pem).collect()
}
