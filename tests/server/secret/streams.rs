//! Connections and requests that are open when their credentials become invalid.

use std::io::{BufRead, BufReader};

use super::*;

pub(super) fn revoke(client: &Client, token: &Token) {
    let changes =
        vec![ProposedChange::Revoke { tokens: vec![token.claims().unwrap().number], only: false }];
    let changed = rt::block_on(client.ask(Question::Change { basis: String::new(), changes }));
    assert!(matches!(changed, Ok(Answer::Changed(changed)) if changed.changed));
}

/// Sends bytes, and reads lines up to the first that has this text.
pub(super) fn exchange(stream: &mut BufReader<impl Read + Write>, sent: &str, expected: &str) {
    stream.get_mut().write_all(sent.as_bytes()).unwrap();
    let mut all = String::new();
    while !all.contains(expected) {
        let read = stream.read_line(&mut all);
        assert!(read.is_ok_and(|len| len > 0), "no {expected:?} in {all:?}");
    }
}

/// What still arrives, up to where the node closes the connection.
pub(super) fn rest(mut stream: impl Read) -> String {
    let mut rest = Vec::new();
    let kind = stream.read_to_end(&mut rest).err().map(|error| error.kind());
    assert_ne!(kind, Some(std::io::ErrorKind::WouldBlock), "the connection stays open");
    String::from_utf8_lossy(&rest).into_owned()
}

/// Opens one stream of each kind, lets `end` take their credentials away, and checks that none of
/// them does anything more. `why` is what the HTTP clients are told.
fn check_that_streams_end<S: Read + Write>(
    cluster: &Cluster,
    (open, token): (impl Fn() -> S, Option<&Token>),
    end: impl FnOnce(),
    why: &str,
) {
    let text = token.map(|token| token.to_text().to_string());
    let bearer = text.as_ref().map(|text| format!("authorization: Bearer {text}\r\n"));
    let head = |start: &str, more: &str| {
        format!(
            "{start} HTTP/1.1\r\nhost: localhost\r\n{}{more}\r\n",
            bearer.clone().unwrap_or_default()
        )
    };
    let [mut batch, mut upload, mut kept_alive, mut redis] =
        [(); 4].map(|()| BufReader::new(open()));

    let line = "{\"op\":\"put\",\"key\":\"before\",\"value\":\"v\"}\n";
    let streamed = "content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n";
    let begin = format!("{}{:x}\r\n{line}\r\n", head("POST /v1/kv/default", streamed), line.len());
    exchange(&mut batch, &begin, r#""outcome":"ok""#);
    // The node asks for the body only after it has accepted the token.
    let waits = "content-length: 1\r\nexpect: 100-continue\r\nconnection: close\r\n";
    exchange(&mut upload, &head("PUT /v1/kv/default/after", waits), "100 Continue");
    exchange(&mut kept_alive, &head("GET /v1/kv/default", ""), "before");
    let login = text.map(|text| format!("AUTH {text}\r\n")).unwrap_or_default();
    exchange(&mut redis, &format!("{login}PING\r\n"), "+PONG");

    end();
    // The batch and the upload end although their clients send nothing more.
    let said = rest(batch);
    assert!(said.contains(why), "{said}");
    assert_eq!(rest(redis), "");
    let said = rest(upload);
    assert!(said.contains(why), "{said}");
    exchange(&mut kept_alive, &head("GET /v1/kv/default", ""), why);
    assert!(get(&cluster.client(0), "after", Level::One).unwrap().values.is_empty());
}

#[test]
fn a_revoked_token_ends_streams_of_http_and_redis() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[1], &secret);
    let revoked = token(&secret, Role::Write, "*");
    let caller = (|| tls(cluster.addrs[0], &secret), Some(&revoked));
    check_that_streams_end(
        &cluster,
        caller,
        || revoke(&cluster.client(0), &revoked),
        "was revoked",
    );
}

#[test]
fn a_removed_line_of_the_secret_file_ends_the_streams_that_depend_on_it() {
    let [old, new] = [(); 2].map(|()| ClusterSecret::random());
    let directory = tempfile::tempdir().unwrap();
    let path = secrets_in(directory.path(), &[&new, &old], "plain");
    let cluster = Cluster::start_in(&[1], directory, Some(path));
    let at = cluster.addrs[0];
    let keep = |secrets: &[&ClusterSecret]| {
        secrets_in(cluster.directory.path(), secrets, "");
        cluster.nodes[0].as_ref().unwrap().reload();
    };
    let mut unaffected = BufReader::new(tls(at, &old));
    let login = format!("AUTH {}\r\n", *token(&new, Role::Read, "*").to_text());
    exchange(&mut unaffected, &login, "+OK");

    let plain = || {
        let socket = TcpStream::connect(at).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    };
    check_that_streams_end(&cluster, (plain, None), || keep(&[&new, &old]), "has a secret");
    let of_old = token(&old, Role::Write, "*");
    let caller = (|| tls(at, &old), Some(&of_old));
    check_that_streams_end(&cluster, caller, || keep(&[&new]), "another secret");
    exchange(&mut unaffected, "PING\r\n", "+PONG");
}
