//! What tokens may do with conditions, leases and waits, and waits whose token ends.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use ringdove::rt;
use ringdove::security::{ClusterSecret, Grant, Role, Secrets, Token, authority_pem};
use ringdove_protocol::wire::{ProposedChange, Question};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::ABSENT;
use crate::{Cluster, TIMEOUT, eventually};

type Tls = StreamOwned<ClientConnection, TcpStream>;

/// One node with a secret.
struct Guarded {
    cluster: Cluster,
    secret: ClusterSecret,
}

impl Guarded {
    fn start() -> Self {
        let (directory, secret) = (tempfile::tempdir().unwrap(), ClusterSecret::random());
        let path = directory.path().join("secret");
        std::fs::write(&path, secret.to_text().as_bytes()).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
        let node = Guarded { cluster: Cluster::start_in(&[1], directory, Some(path)), secret };
        node.await_text("GET /v1/lease/b/-", "nobody holds");
        node
    }

    fn token(&self, role: Role, buckets: &str) -> Token {
        Token::new(&self.secret, &Grant::new(role, buckets.parse().unwrap(), None))
    }

    /// Sends a request with these further lines in its head.
    fn send(&self, token: &Token, line: &str, headers: &str, body: &str) -> Tls {
        let (addr, mut roots) = (self.cluster.addrs[0], RootCertStore::empty());
        let authority = authority_pem(&Secrets::from(self.secret.clone()));
        roots.add(CertificateDer::from_pem_slice(authority.as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = Arc::new(config.unwrap().with_root_certificates(roots).with_no_client_auth());
        let socket = TcpStream::connect(addr).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let connection = ClientConnection::new(config, ServerName::IpAddress(addr.ip().into()));
        let mut stream = StreamOwned::new(connection.unwrap(), socket);
        let (token, len) = (token.to_text(), body.len());
        let head =
            format!("host: localhost\r\nconnection: close\r\ncontent-length: {len}\r\n{headers}");
        write!(stream, "{line} HTTP/1.1\r\n{head}authorization: Bearer {}\r\n\r\n{body}", *token)
            .unwrap();
        stream.flush().unwrap();
        stream
    }

    fn await_text(&self, line: &str, text: &str) {
        let admin = self.token(Role::Admin, "*");
        eventually(text, || match rest(self.send(&admin, line, "", "")) {
            told if told.contains(text) => Ok(()),
            told => Err(told),
        });
    }

    /// Opens a long poll, a page that waits, and a stream.
    fn open_waits(&self, token: &Token) -> [Tls; 3] {
        let page = rest(self.send(token, "GET /v1/changes/b", "", ""));
        let cursor = page.split(r#""next":""#).nth(1).unwrap().split('"').next().unwrap();
        let waits = [
            ("GET /v1/kv/b/k?wait=1m", format!("if-none-match: {ABSENT}\r\n")),
            ("GET /v1/changes/b?wait=1m", format!("last-event-id: {cursor}\r\n")),
            ("GET /v1/changes/b", "accept: text/event-stream\r\n".to_owned()),
        ];
        let waits = waits.map(|(line, headers)| self.send(token, line, &headers, ""));
        self.await_text("GET /metrics", "ringdove_http_waiting_requests 3\n");
        waits
    }
}

/// All that arrives until the node closes the connection.
fn rest(mut stream: Tls) -> String {
    let mut all = Vec::new();
    let kind = stream.read_to_end(&mut all).err().map(|error| error.kind());
    assert_ne!(kind, Some(std::io::ErrorKind::WouldBlock), "the connection stays open");
    String::from_utf8(all).unwrap()
}

#[test]
fn a_token_needs_the_role_and_the_bucket() {
    let node = Guarded::start();
    let [reader, writer, stranger] =
        [(Role::Read, "b"), (Role::Write, "b"), (Role::Write, "other")]
            .map(|(role, bucket)| node.token(role, bucket));
    for (line, headers, statuses) in [
        ("PUT /v1/kv/b/k", "if-none-match: *\r\n", [403, 200, 403]),
        ("DELETE /v1/kv/b/k", "if-none-match: *\r\n", [403, 412, 403]),
        ("GET /v1/kv/b/k?r=serial", "", [200, 200, 403]),
        ("GET /v1/kv/b/k?wait=1s", "", [200, 200, 403]),
        ("POST /v1/lease/b/job", "ringdove-ttl: 1h\r\n", [403, 200, 403]),
        ("PUT /v1/lease/b/job", "ringdove-ttl: 1h\r\nringdove-fence: 0\r\n", [403, 412, 403]),
        ("DELETE /v1/lease/b/job", "ringdove-fence: 0\r\n", [403, 412, 403]),
        ("GET /v1/lease/b/job", "", [200, 200, 403]),
        ("GET /v1/changes/b", "", [200, 200, 403]),
        ("HEAD /v1/changes/b", "accept: text/event-stream\r\n", [200, 200, 403]),
        ("GET /v1/changes", "accept: text/event-stream\r\n", [403, 403, 403]),
    ] {
        for (token, status) in [&reader, &writer, &stranger].into_iter().zip(statuses) {
            let told = rest(node.send(token, line, headers, ""));
            assert!(told.starts_with(&format!("HTTP/1.1 {status}")), "{line}: {told}");
        }
    }
}

#[test]
fn a_revocation_ends_waits_and_so_does_a_client_that_leaves() {
    let node = Guarded::start();
    let token = node.token(Role::Read, "b");
    for mut wait in node.open_waits(&token) {
        wait.conn.send_close_notify();
        wait.flush().unwrap();
    }
    node.await_text("GET /metrics", "ringdove_http_waiting_requests 0\n");

    let waits = node.open_waits(&token);
    let revoke =
        ProposedChange::Revoke { tokens: vec![token.claims().unwrap().number], only: false };
    let change = Question::Change { basis: String::new(), changes: vec![revoke] };
    rt::block_on(node.cluster.client(0).ask(change)).unwrap();
    for told in waits.map(rest) {
        assert!(told.contains("was revoked"), "{told}");
    }
}

#[test]
#[ignore = "needs up to 80 seconds, because tokens expire at whole minutes"]
fn a_wait_ends_when_its_token_expires() {
    let node = Guarded::start();
    let now = || UNIX_EPOCH.elapsed().unwrap();
    let minute = (now().as_secs() + 20).div_ceil(60);
    let grant = Grant::new(Role::Read, "b".parse().unwrap(), Some(minute.try_into().unwrap()));
    // The waits last for a minute, so they must begin within the token's last.
    std::thread::sleep(Duration::from_secs(minute * 60 - 40).saturating_sub(now()));
    for told in node.open_waits(&Token::new(&node.secret, &grant)).map(rest) {
        assert!(told.contains(r#""code":"unauthorized""#) && told.contains("expired"), "{told}");
    }
}
