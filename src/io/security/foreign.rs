//! TLS to a server that is no Ringdove node, such as the Redis from which keys are imported.
//!
//! Its certificate is checked against the authorities of the system, or those that `SSL_CERT_FILE` and
//! `SSL_CERT_DIR` name.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

/// A blocking connection, with TLS or without.
pub trait BlockingStream: Read + Write + Send {}

impl<T: Read + Write + Send> BlockingStream for T {}

/// Wraps a socket in TLS. The handshake is a part of the first write.
pub fn connect_to_foreign_server(
    socket: TcpStream,
    host: &str,
) -> io::Result<Box<dyn BlockingStream>> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let why = found.errors.first().map(|it| format!(": {it}")).unwrap_or_default();
        return Err(io::Error::other(format!("no certificate of an authority was found{why}")));
    }
    let config = ClientConfig::builder_with_provider(super::tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    Ok(Box::new(StreamOwned::new(connection, socket)))
}
