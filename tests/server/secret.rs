//! Clusters with a secret: which callers are accepted, what each token allows, and what is visible
//! on the wire.

mod channels;
mod files;
mod rights;
mod streams;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringdove::client::{Client, RequestError};
use ringdove::rt;
use ringdove::security::{
    ClusterSecret, Credentials, Grant, Role, Secrets, Token, authority_pem, number_text,
};
use ringdove::server::{Links, Node, NodeConfig};
use ringdove_protocol::wire::{
    Answer, FailureCode, Greeting, Hello, Level, ProposedChange, Purpose, Question,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::TempDir;

use super::{Cluster, TIMEOUT, eventually, get, key, put, values};
use crate::start_node;
use crate::tools::client_options;
use crate::tools::node_config;
use crate::tools::real_deadlines;

/// Writes a file that only this user can read.
fn private(path: &Path, text: &str) {
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, PermissionsExt::from_mode(0o600)).unwrap();
}

fn secrets_in(directory: &Path, secrets: &[&ClusterSecret], last: &str) -> PathBuf {
    let path = directory.join("secrets");
    let lines = secrets.iter().map(|secret| format!("{}\n", *secret.to_text()));
    private(&path, &(lines.collect::<String>() + last));
    path
}

/// A cluster whose nodes have this secret.
fn safe(shards: &[u16], secret: &ClusterSecret) -> Cluster {
    let directory = tempfile::tempdir().unwrap();
    let path = secrets_in(directory.path(), &[secret], "");
    Cluster::start_in(shards, directory, Some(path))
}

fn token(secret: &ClusterSecret, role: Role, buckets: &str) -> Token {
    Token::new(secret, &Grant::new(role, buckets.parse().unwrap(), None))
}

fn connect(at: SocketAddr, token: &Token) -> Result<Client, RequestError> {
    let credentials = Credentials::from(token.clone());
    rt::block_on(Client::open(&[at.to_string()], client_options(), Some(credentials)))
}

fn pem(label: &str, bytes: &[u8]) -> String {
    let text = data_encoding::BASE64.encode(bytes);
    format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
}

type Tls = StreamOwned<ClientConnection, TcpStream>;

/// A connection under TLS, as other programs make it.
fn tls(at: SocketAddr, secret: &ClusterSecret) -> Tls {
    let mut roots = RootCertStore::empty();
    let pem = authority_pem(&Secrets::from(secret.clone()));
    roots.add(CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap();
    tls_to(at, roots, ServerName::IpAddress(at.ip().into()))
}

fn tls_to(at: SocketAddr, roots: RootCertStore, name: ServerName<'static>) -> Tls {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let socket = TcpStream::connect(at).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    StreamOwned::new(ClientConnection::new(Arc::new(config), name).unwrap(), socket)
}

/// Sends bytes, and returns the answer up to where the node closes. It is empty if the connection
/// fails.
fn answer(mut stream: impl Read + Write, bytes: &[u8]) -> String {
    let mut answer = Vec::new();
    // The connection may be reset after the whole answer has arrived.
    let _ = stream.write_all(bytes).and_then(|()| stream.read_to_end(&mut answer));
    String::from_utf8_lossy(&answer).into_owned()
}

fn http(method: &str, path: &str, token: Option<&Token>, body: &str) -> Vec<u8> {
    let token = token.map(|token| format!("authorization: Bearer {}\r\n", *token.to_text()));
    let (token, len) = (token.unwrap_or_default(), body.len());
    format!(
        "{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\ncontent-type: application/json\r\n{token}content-length: {len}\r\n\r\n{body}"
    )
    .into_bytes()
}

fn status(answer: &str) -> u16 {
    answer
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok())
        .unwrap_or_else(|| panic!("{answer:?}"))
}

#[test]
fn a_node_without_the_secret_cannot_join_or_gossip() {
    let [ours, theirs] = [(); 2].map(|()| ClusterSecret::random());
    let cluster = safe(&[1, 2, 1], &ours);
    put(&cluster.client(0), "k", "v", Level::All);
    assert_eq!(values(&get(&cluster.client(2), "k", Level::All).unwrap()), ["v"]);
    // More than any record, buffer or socket takes at once.
    let (large, value) = (key("large"), "x".repeat(8 << 20));
    rt::block_on(cluster.client(1).put(&large, value.clone()).level(Level::All).send()).unwrap();
    let got = rt::block_on(cluster.client(0).get(&large).level(Level::All).send()).unwrap();
    assert!(got.bytes().is_some_and(|bytes| bytes == value.as_bytes()));

    let directory = tempfile::tempdir().unwrap();
    let other = secrets_in(directory.path(), &[&theirs], "");
    let seeds: Vec<String> = cluster.addrs.iter().map(ToString::to_string).collect();
    let outsiders = [None, Some(other)].map(|secret_file| {
        let name = if secret_file.is_some() { "other" } else { "none" };
        let config = NodeConfig {
            listen: super::free_addr(),
            seeds: seeds.clone(),
            pages: Some(directory.path().to_owned()),
            secret_file,
            ..node_config(directory.path().join(name))
        };
        start_node(config)
    });
    // Longer than a member needs to join.
    std::thread::sleep(Duration::from_secs(3));
    for outsider in &outsiders {
        assert!(!outsider.is_serving());
    }
    cluster.wait_for(0, |status| (status.members, status.members_up) == (3, 3));
    for plain in [
        &b"GET /v1/kv/default/k HTTP/1.1\r\nhost: localhost\r\n\r\n"[..],
        b"GET k\r\n\r\n",
        b"*1\r\n$4\r\nINFO\r\n",
    ] {
        let said = answer(TcpStream::connect(cluster.addrs[0]).unwrap(), plain);
        assert!(said.contains("this node has a secret"), "{said}");
    }
}

#[test]
fn a_token_makes_no_member_and_a_foreign_one_is_refused() {
    let [ours, theirs] = [(); 2].map(|()| ClusterSecret::random());
    let cluster = safe(&[1], &ours);
    let at = cluster.addrs[0];
    let RequestError::Unreachable { tried, .. } =
        connect(at, &token(&theirs, Role::Admin, "*")).unwrap_err()
    else {
        panic!("it was reached");
    };
    assert!(tried[0].why.contains("another secret"), "{tried:?}");
    // Whatever the hello says, a caller without a member's certificate opens no lane.
    let from = ringdove_protocol::wire::Caller {
        node: ringdove_protocol::ring::NodeId(7),
        cluster: None,
        member: None,
        to: None,
    };
    for purpose in [
        Purpose::Control { from: from.clone() },
        Purpose::Lane { from, shard: 0, shards: 1, to_shard: 0 },
    ] {
        let mut hello = Vec::new();
        Greeting::Hello(Hello::new(purpose)).encode(&mut hello).unwrap();
        assert!(
            answer(tls(at, &ours), &hello)
                .contains("only nodes with the cluster's secret are members")
        );
    }
}

#[test]
fn a_revoked_token_ends_open_connections() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[2, 1], &secret);
    let (revoked, other) = (token(&secret, Role::Write, "*"), token(&secret, Role::Write, "*"));
    let clients = [&revoked, &other].map(|token| connect(cluster.addrs[0], token).unwrap());
    put(&clients[0], "before", "v", Level::Quorum);
    put(&clients[1], "k", "v", Level::Quorum);
    let number = revoked.claims().unwrap().number;
    let revoke = Question::Change {
        basis: String::new(),
        changes: vec![ProposedChange::Revoke { tokens: vec![number], only: false }],
    };
    let changed = rt::block_on(cluster.client(1).ask(revoke)).unwrap();
    assert!(matches!(changed, Answer::Changed(changed) if changed.changed));
    eventually("it is refused", || match get(&clients[0], "k", Level::One) {
        Err(RequestError::Unreachable { tried, .. }) if tried[0].why.contains("was revoked") => {
            Ok(())
        }
        other => Err(format!("token {}: {other:?}", number_text(number))),
    });
    assert_eq!(values(&get(&clients[1], "k", Level::One).unwrap()), ["v"]);
}

#[test]
fn a_secret_is_turned_on_and_changed_node_by_node() {
    let [old, new] = [(); 2].map(|()| ClusterSecret::random());
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("secrets");
    let mut cluster = Cluster::start_in(&[1, 1, 1], directory, None);
    // A value written at each node, and read at the next.
    let check = |cluster: &Cluster, value: &str| {
        for node in 0..3 {
            let name = format!("{value}-{node}");
            put(&cluster.client(node), &name, value, Level::All);
            let got = get(&cluster.client((node + 1) % 3), &name, Level::Quorum).unwrap();
            assert_eq!(values(&got), [value]);
        }
    };
    check(&cluster, "before");
    // The secret is turned on. At first, nodes without it are still accepted.
    secrets_in(path.parent().unwrap(), &[&old], "plain");
    for node in 0..3 {
        cluster.nodes[node].take().unwrap().stop();
        cluster.secrets = Some(path.clone());
        cluster.start_node(node);
        cluster.secrets = None;
        cluster.wait_until_whole();
        check(&cluster, &format!("on {node}"));
    }
    cluster.secrets = Some(path.clone());
    eventually("all have it", || match finding(&cluster, 0, "plain-accepted")? {
        Some(told) if told.contains("All members have it") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    // Open connections are closed, too, once the way in which they authenticated is no longer
    // accepted.
    let at = cluster.addrs[0].to_string();
    let plain = rt::block_on(Client::open(&[at], client_options(), None)).unwrap();
    let with_old = connect(cluster.addrs[0], &token(&old, Role::Read, "*")).unwrap();
    let ends = |client: &Client| {
        eventually("an open connection ends", || match get(client, "before-0", Level::One) {
            Err(RequestError::Unreachable { .. }) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    assert_eq!(values(&get(&plain, "before-0", Level::One).unwrap()), ["before"]);
    secrets_in(path.parent().unwrap(), &[&old], "");
    ends(&plain);
    eventually("plain is refused", || {
        let said = answer(
            TcpStream::connect(cluster.addrs[0]).unwrap(),
            b"*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nQUIT\r\n",
        );
        if said.contains("has a secret") { Ok(()) } else { Err(said) }
    });
    check(&cluster, "safe");
    // The secret is rotated. All nodes share one file here, and read it one after the other.
    secrets_in(path.parent().unwrap(), &[&new, &old], "");
    eventually("all have the new one", || match finding(&cluster, 0, "two-secrets")? {
        Some(told) if told.contains("All members have the newest") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    check(&cluster, "both");
    assert_eq!(values(&get(&with_old, "before-0", Level::One).unwrap()), ["before"]);
    secrets_in(path.parent().unwrap(), &[&new], "");
    ends(&with_old);
    eventually("the old one is refused", || {
        match connect(cluster.addrs[1], &token(&old, Role::Read, "*")) {
            Err(error) if error.is_locked_out() => Ok(()),
            other => Err(format!("it is let in: {:?}", other.unwrap().node())),
        }
    });
    cluster.wait_until_whole();
    check(&cluster, "new");
}

#[test]
fn no_request_fails_while_a_node_gives_up_an_old_secret() {
    let [old, new] = [(); 2].map(|()| ClusterSecret::random());
    let (cluster, homes) = with_a_file_each(&old, [""; 3]);
    // The connections between the nodes stay those that the old secret opened.
    homes.iter().for_each(|home| drop(secrets_in(home.path(), &[&new, &old], "")));
    let writer = token(&new, Role::Write, "*");
    let clients: Vec<Client> = cluster.addrs.iter().map(|at| let_in(*at, &writer)).collect();
    secrets_in(homes[0].path(), &[&new], "");
    // Within this time each lane moves to the new secret. At level `all`, and with many writes in
    // flight, one lost frame fails a write.
    let end = Instant::now() + Duration::from_secs(8);
    let write = |client: &Client, writer: usize| {
        for number in (0..).take_while(|_| Instant::now() < end) {
            let key = key(&format!("k{writer}-{number}"));
            let put = client.put(&key, "v").level(Level::All).timeout(super::TIMEOUT);
            rt::block_on(put.send()).unwrap_or_else(|why| panic!("{key}: {why}"));
        }
    };
    std::thread::scope(|scope| {
        for (writer, client) in clients.iter().cycle().take(24).enumerate() {
            scope.spawn(move || write(client, writer));
        }
    });
    let refused = || connect(cluster.addrs[0], &token(&old, Role::Read, "*")).err();
    eventually("the old secret is refused", || refused().ok_or_else(|| "it is let in".to_owned()));
}

/// Three nodes, each with its own secret file, and the directories of those files. Each file has
/// the secret, followed by that node's entry of `lasts`.
fn with_a_file_each(secret: &ClusterSecret, lasts: [&str; 3]) -> (Cluster, [TempDir; 3]) {
    let homes = lasts.map(|_| tempfile::tempdir().unwrap());
    let mut cluster = Cluster {
        bucket: ringdove::key::DEFAULT_BUCKET.to_owned(),
        common: node_config(""),
        directory: tempfile::tempdir().unwrap(),
        addrs: homes.iter().map(|_| super::free_addr()).collect(),
        shards: vec![2, 1, 1],
        links: Links::new(),
        nodes: homes.iter().map(|_| None).collect(),
        secrets: None,
    };
    for (node, home) in homes.iter().enumerate() {
        cluster.secrets = Some(secrets_in(home.path(), &[secret], lasts[node]));
        cluster.start_node(node);
    }
    cluster.secrets = Some(homes[0].path().join("secrets"));
    cluster.wait_until_whole();
    (cluster, homes)
}

/// What a node's doctor says under this code.
fn finding(cluster: &Cluster, node: usize, code: &str) -> Result<Option<String>, String> {
    let answer = rt::block_on(cluster.client(node).ask(Question::Doctor));
    let Answer::Doctor(all) = answer.map_err(|why| why.to_string())? else {
        return Err("no list".to_owned());
    };
    Ok(all.iter().find(|it| it.code == code).map(|it| format!("{} {}", it.what, it.next)))
}

#[test]
fn a_member_that_still_lets_anyone_in_is_named_by_those_that_do_not() {
    let (cluster, _homes) = with_a_file_each(&ClusterSecret::random(), ["", "plain", ""]);
    eventually("it is named", || match finding(&cluster, 0, "plain-accepted")? {
        Some(told) if told.contains("n1 still lets in nodes and clients without a secret") => {
            Ok(())
        }
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn a_member_that_still_accepts_an_old_secret_is_named_by_those_that_do_not() {
    let old = ClusterSecret::random();
    let new = ClusterSecret::random();
    let (cluster, homes) = with_a_file_each(&new, ["", &old.to_text(), ""]);
    eventually("it is named", || match finding(&cluster, 0, "two-secrets")? {
        Some(told) if told.starts_with("n1 still accepts an old secret") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    secrets_in(homes[1].path(), &[&new], "");
    eventually("the rotation is over", || finding(&cluster, 0, "two-secrets")?.map_or(Ok(()), Err));
}

#[test]
fn a_member_that_gets_another_secret_is_not_just_called_down() {
    let (cluster, homes) = with_a_file_each(&ClusterSecret::random(), [""; 3]);
    secrets_in(homes[2].path(), &[&ClusterSecret::random()], "");
    eventually("the cause is named", || match finding(&cluster, 0, "other-secret")? {
        Some(told) if told.starts_with("n2 (") && told.contains("has another secret") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(finding(&cluster, 0, "down"), Ok(None));
}

/// A connection with a token of a secret that the node is about to read.
fn let_in(at: SocketAddr, token: &Token) -> Client {
    eventually("the token is taken", || match connect(at, token) {
        Err(error) if error.is_locked_out() => Err(error.to_string()),
        connected => Ok(connected.unwrap()),
    })
}

/// A proxy to a node that records the bytes that pass through it.
fn recorder(to: SocketAddr) -> (SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (addr, seen) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Vec::new())));
    let all = Arc::clone(&seen);
    std::thread::spawn(move || {
        while let Ok((near, _)) = listener.accept() {
            let Ok(far) = TcpStream::connect(to) else { return };
            let ways = [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)];
            for (mut from, mut to) in ways {
                let seen = Arc::clone(&all);
                std::thread::spawn(move || {
                    let mut bytes = [0; 4096];
                    while let Ok(len @ 1..) = from.read(&mut bytes) {
                        seen.lock().unwrap().extend_from_slice(&bytes[..len]);
                        if to.write_all(&bytes[..len]).is_err() {
                            return;
                        }
                    }
                });
            }
        }
    });
    (addr, seen)
}

#[test]
fn the_wire_shows_no_key_no_value_and_no_token() {
    let secret = ClusterSecret::random();
    let words = ["a-telling-key", "a-telling-value", "rdt1_"];
    for is_safe in [true, false] {
        let cluster = if is_safe { safe(&[1], &secret) } else { Cluster::start(&[1]) };
        let (at, seen) = recorder(cluster.addrs[0]);
        let client = match is_safe {
            true => connect(at, &token(&secret, Role::Write, "*")).unwrap(),
            false => rt::block_on(Client::open(&[at.to_string()], client_options(), None)).unwrap(),
        };
        put(&client, words[0], words[1], Level::One);
        assert_eq!(values(&get(&client, words[0], Level::One).unwrap()), [words[1]]);
        let seen = seen.lock().unwrap();
        assert!(seen.len() > 500);
        let shown = |word: &str| seen.windows(word.len()).any(|part| part == word.as_bytes());
        // Without a secret the same search finds them.
        assert_eq!(words.map(shown), [!is_safe, !is_safe, false]);
    }
    assert!(key(words[0]).key() == words[0].as_bytes());
}

#[test]
fn a_node_that_everybody_can_use_says_so() {
    let directory = tempfile::tempdir().unwrap();
    let listen = super::free_addr();
    // An address that is reserved for documentation. Without seeds the node sends nothing.
    let advertise = SocketAddr::from(([192, 0, 2, 1], listen.port()));
    let node = Node::start(NodeConfig {
        listen,
        advertise: Some(advertise),
        pages: Some(directory.path().to_owned()),
        ..node_config(directory.path().join("n"))
    });
    let client = rt::block_on(Client::open(&[listen.to_string()], client_options(), None));
    let Answer::Status(status) = rt::block_on(client.unwrap().ask(Question::Status)).unwrap()
    else {
        panic!("no status");
    };
    let told = status.sentences.join(" ");
    assert!(
        told.contains(&format!("Anyone who reaches {advertise} can read and change everything")),
        "{told}"
    );
    assert!(told.contains("`(ringdove secret new; echo plain) > cluster.secret`"), "{told}");
    node.unwrap().stop();
}

#[test]
fn a_certificate_of_ones_own_is_shown_by_name_and_read_again() {
    let secret = ClusterSecret::random();
    let directory = tempfile::tempdir().unwrap();
    let (cert, tls_key) = (directory.path().join("cert"), directory.path().join("key"));
    let write = || {
        let own = rcgen::generate_simple_self_signed(vec!["db.example".to_owned()]).unwrap();
        private(&tls_key, &pem("PRIVATE KEY", &own.signing_key.serialize_der()));
        std::fs::write(&cert, pem("CERTIFICATE", own.cert.der())).unwrap();
        own.cert.der().clone()
    };
    let first = write();
    let listen = super::free_addr();
    let config = NodeConfig {
        listen,
        pages: Some(directory.path().to_owned()),
        secret_file: Some(secrets_in(directory.path(), &[&secret], "")),
        tls_cert: Some(cert.clone()),
        tls_key: Some(tls_key.clone()),
        ..node_config(directory.path().join("n"))
    };
    assert!(Node::start(NodeConfig { tls_key: None, ..config.clone() }).is_err());
    let node = start_node(config);
    let shown = |trusted: &CertificateDer<'static>| {
        let mut roots = RootCertStore::empty();
        roots.add(trusted.clone()).unwrap();
        let stream = tls_to(listen, roots, ServerName::try_from("db.example").unwrap());
        answer(stream, b"GET /v1/access HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
    };
    assert!(shown(&first).starts_with("HTTP/1.1 200"));
    // Members and the command go on as before.
    put(&connect(listen, &token(&secret, Role::Write, "*")).unwrap(), "k", "v", Level::One);
    let second = write();
    eventually("the new one is shown", || match shown(&second) {
        told if told.starts_with("HTTP/1.1 200") => Ok(()),
        told => Err(told),
    });
    node.stop();
}

#[test]
fn a_caller_without_a_token_gets_little_time_and_little_room() {
    let _real = real_deadlines();
    let secret = ClusterSecret::random();
    let cluster = safe(&[1], &secret);
    let at = cluster.addrs[0];
    let long = format!("*2\r\n$4\r\nECHO\r\n$100000\r\n{}", "x".repeat(100_000));
    let said = answer(tls(at, &secret), long.as_bytes());
    assert!(said.contains("log in before you send a long command"), "{said}");
    let typed = answer(tls(at, &secret), b"\r\nGET cart\r\nQUIT\r\n");
    assert_eq!(typed, "-NOAUTH Authentication required.\r\n+OK\r\n");
    // The connection is closed although it is not idle.
    let mut idle = tls(at, &secret);
    idle.write_all(b"PING\r\n").unwrap();
    assert!(answer(&mut idle, b"").starts_with("-NOAUTH"));
    let twice = http("GET", "/v1/status", Some(&token(&secret, Role::Read, "*")), "");
    let twice = String::from_utf8(twice)
        .unwrap()
        .replace("connection: close", "connection: close\r\nauthorization: Bearer x");
    assert_eq!(status(&answer(tls(at, &secret), twice.as_bytes())), 400);
}

#[test]
fn a_client_presents_its_token_to_the_replicas_that_it_goes_to() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[1; 4], &secret);
    let client = connect(cluster.addrs[0], &token(&secret, Role::Write, "default")).unwrap();
    super::routing::until_routed_to(&cluster, &client, &[1, 2, 3]);
    for number in 0..60 {
        let other = ringdove::key::Key::new("other", &[b'k', number]).unwrap();
        let refusal = rt::block_on(client.put(&other, "v").send()).unwrap_err();
        assert!(
            matches!(&refusal, RequestError::Refused(it) if it.to_string().contains("token")),
            "{refusal}"
        );
    }
}
