//! Tests of both ends of a loopback connection, with right and wrong secrets.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_lite::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::rt::{self, TcpListener};

const LIMIT: Duration = Duration::from_secs(10);

fn security(secrets: &[&ClusterSecret], plain: bool) -> NodeSecurity {
    let all = secrets.iter().map(|secret| (*secret).clone()).collect();
    let hosts = ["127.0.0.1".to_owned(), "db.example".to_owned()];
    NodeSecurity::new(&Secrets { all, plain }, &hosts, None).expect("certificates")
}

fn credentials(secret: &ClusterSecret) -> Credentials {
    let token = Token::new(secret, &Grant::new(Role::Read, Buckets::all(), None));
    Credentials::token(&token.to_text()).expect("a token")
}

/// Accepts callers and echoes their first byte. Reports for each whether it is a member, or why it
/// was refused.
async fn listen(host: NodeSecurity) -> (SocketAddr, async_channel::Receiver<Result<bool, String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    let (tell, told) = async_channel::unbounded();
    let accept = async move {
        while let Ok((socket, _)) = listener.accept().await {
            let met = async {
                let mut stream = host.accept(socket).await?;
                let byte = stream.peek_until(|bytes| bytes.first().copied()).await?;
                stream.write_all(&[byte]).await?;
                stream.flush().await?;
                std::io::Result::Ok(stream.is_member())
            };
            let met = met.await.map_err(|error| error.to_string());
            if tell.send(met).await.is_err() {
                return;
            }
        }
    };
    rt::spawn(accept).detach();
    (addr, told)
}

async fn hello_to(mut stream: Stream) -> std::io::Result<()> {
    stream.write_all(b"!").await?;
    stream.flush().await?;
    let mut answer = [0; 1];
    stream.read_exact(&mut answer).await?;
    assert_eq!(answer, *b"!");
    Ok(())
}

#[test]
fn members_know_each_other_by_the_secret_and_clients_know_members() {
    let [ours, theirs] = [(); 2].map(|()| ClusterSecret::random());
    rt::block_on(async {
        let (at, met) = listen(security(&[&ours], false)).await;
        let member = security(&[&ours], false).connect(at, LIMIT).await.expect("let in");
        hello_to(member).await.expect("heard");
        assert_eq!(met.recv().await.expect("told"), Ok(true));

        let (client, token) =
            credentials(&ours).connect(at, Instant::now() + LIMIT).await.expect("let in");
        hello_to(client).await.expect("heard");
        assert_eq!(met.recv().await.expect("told"), Ok(false), "a client is no member");
        let host = security(&[&ours], false);
        assert_eq!(host.check(&token, 0).map(|grant| grant.role), Ok(Role::Read));

        let why = security(&[&theirs], false).connect(at, LIMIT).await.expect_err("another secret");
        assert!(why.to_string().contains("another secret"), "{why}");
        assert!(met.recv().await.expect("told").is_err());
        let why = credentials(&theirs)
            .connect(at, Instant::now() + LIMIT)
            .await
            .expect_err("another secret");
        assert!(why.to_string().contains("another secret"), "{why}");
        assert!(met.recv().await.expect("told").is_err());
    });
}

#[test]
fn a_node_that_has_the_next_secret_already_reaches_one_that_has_the_old() {
    let [old, new] = [(); 2].map(|()| ClusterSecret::random());
    rt::block_on(async {
        let (at, met) = listen(security(&[&old], false)).await;
        let stream = security(&[&new, &old], false).connect(at, LIMIT).await.expect("let in");
        hello_to(stream).await.expect("heard");
        assert!(met.recv().await.expect("told").is_err(), "the new one is unknown there");
        assert_eq!(met.recv().await.expect("told"), Ok(true));
    });
}

#[test]
fn a_client_with_two_secrets_presents_the_one_that_the_node_has() {
    let [old, new] = [(); 2].map(|()| ClusterSecret::random());
    let both = Credentials::from(Secrets { all: vec![new.clone(), old.clone()], plain: false });
    rt::block_on(async {
        for only in [&old, &new] {
            let (at, _met) = listen(security(&[only], false)).await;
            let (_, token) = both.connect(at, Instant::now() + LIMIT).await.expect("let in");
            assert_eq!(token.secret(), SecretId::of(only));
            assert_eq!(
                token.claims().map(|grant| grant.until),
                Ok(None),
                "it outlasts any connection"
            );
        }
    });
}

#[test]
fn a_node_without_a_secret_is_dialled_only_while_that_is_allowed() {
    let secret = ClusterSecret::random();
    rt::block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let at = listener.local_addr().expect("an address");
        let node = async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                let _ = socket.read(&mut [0; 64]).await;
                let _ = socket.write_all(b"\x10\0\0\0 this is no TLS").await;
            }
        };
        rt::spawn(node).detach();
        let why = security(&[&secret], false).connect(at, LIMIT).await.expect_err("no TLS");
        assert!(why.to_string().contains("has no secret"), "{why}");
        security(&[&secret], true).connect(at, LIMIT).await.expect("plain will do");
    });
}

#[test]
fn a_driver_goes_on_where_the_handshake_ended() {
    let secret = ClusterSecret::random();
    let sizes = [1, 5, 4096, 16_384, 70_000, 300_000, 3];
    let sent: Vec<u8> = (0..sizes.iter().sum()).map(|at: usize| (at % 251) as u8).collect();
    rt::block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let at = listener.local_addr().expect("an address");
        let (near, far) = futures_lite::future::zip(
            async { security(&[&secret], false).connect(at, LIMIT).await.expect("let in") },
            async {
                let (socket, _) = listener.accept().await.expect("a caller");
                security(&[&secret], false).accept(socket).await.expect("a member")
            },
        )
        .await;
        let (mut near, expected) = (near, sent.clone());
        let writing = rt::spawn(async move {
            let mut rest = sent.as_slice();
            for size in sizes {
                near.write_all(&rest[..size]).await.expect("written");
                near.flush().await.expect("written");
                rest = &rest[size..];
            }
            let mut back = vec![0; sent.len()];
            near.read_exact(&mut back).await.expect("all of it comes back");
            assert!(back == sent, "in the same order");
        });
        let mut far = far;
        let first: [u8; 4] =
            far.peek_until(|bytes| bytes.first_chunk().copied()).await.expect("some bytes");
        let DetachedStream { mut socket, tls, read_ahead: ahead, secret: proved } =
            far.detach().expect("a socket");
        assert_eq!(proved, Some(SecretId::of(&secret)));
        let mut tls = tls.expect("it is under TLS");
        assert!(ahead.starts_with(&first));
        let echoed = rt::blocking(move || {
            let (mut got, mut into) = (ahead, vec![0; 50_000]);
            while got.len() < expected.len() {
                match tls.read(&mut socket, &mut into) {
                    Ok(received) => got.extend_from_slice(&into[..received.len]),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::yield_now(),
                    Err(error) => panic!("{error}"),
                }
            }
            assert!(got == expected, "in the same order");
            let mut rest = got.as_slice();
            while !rest.is_empty() || tls.is_writing() {
                match tls.write(&mut socket, rest) {
                    Ok(taken) => rest = &rest[taken..],
                    Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::yield_now(),
                    Err(error) => panic!("{error}"),
                }
            }
            tls.send_close_notify(&mut socket);
        });
        echoed.await;
        writing.await;
    });
}

/// The first TLS record that a client sends.
async fn client_hello(secret: &ClusterSecret) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let at = listener.local_addr().expect("an address");
    let record = async {
        let (mut socket, _) = listener.accept().await.expect("a caller");
        let mut record = vec![0; 5];
        socket.read_exact(&mut record).await.expect("a header");
        record.resize(5 + usize::from(u16::from_be_bytes([record[3], record[4]])), 0);
        socket.read_exact(&mut record[5..]).await.expect("a body");
        record
    };
    futures_lite::future::zip(record, credentials(secret).connect(at, Instant::now() + LIMIT))
        .await
        .0
}

#[test]
fn malformed_handshakes_end_and_keep_nobody_else_out() {
    let secret = ClusterSecret::random();
    rt::block_on(async {
        let (at, met) = listen(security(&[&secret], false)).await;
        let hello = client_hello(&secret).await;
        assert!(hello.len() > 200 && hello[0] == 22);
        for _ in 0..200 {
            let mut altered = hello.clone();
            for _ in 0..rand::random_range(1..4) {
                // The first five bytes are the record header. With a larger length there, the
                // server would wait for more.
                let at = rand::random_range(5..altered.len());
                altered[at] = rand::random();
            }
            altered.truncate(rand::random_range(6..=altered.len()));
            let mut socket = rt::connect(at, LIMIT).await.expect("a port");
            socket.write_all(&altered).await.expect("written");
            socket.shutdown(std::net::Shutdown::Write).expect("open");
            assert!(met.recv().await.expect("told").is_err());
        }
        let (client, _) =
            credentials(&secret).connect(at, Instant::now() + LIMIT).await.expect("let in");
        hello_to(client).await.expect("heard");
    });
}
