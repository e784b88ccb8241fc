//! A node with a low limit on open files refuses new clients, so that its writes do not fail.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use ringdove::client::{Client, ClientError};
use ringdove::key::Key;
use ringdove::rt;

use super::process::{Peer, directory};
use crate::tools::client_options;
use crate::tools::environment;

#[test]
fn clients_leave_a_node_with_few_descriptors_what_its_log_needs() {
    let dir = directory();
    let mut few = Command::new("sh");
    few.args(["-c", "ulimit -n 100 && exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_ringdove")])
        .envs(environment());
    few.args(["start", "--listen", "127.0.0.1:0", "--data"]).arg(dir.path().join("node"));
    few.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let peer = Peer::run_by(few);
    peer.says("serving cluster ");
    let connect = || rt::block_on(Client::connect(&[&peer.addr], client_options()));
    let key = Key::new("default", b"k").expect("a key");
    let mut clients = Vec::new();
    let refused = loop {
        match connect() {
            Ok(client) => clients.push(client),
            Err(error) => break error,
        }
        assert!(clients.len() < 100, "it has no descriptors for so many");
    };
    assert!(clients.len() > 10, "only {} clients were let in", clients.len());
    let ClientError::Unreachable { tried } = &refused else { panic!("{refused:?}") };
    assert!(tried[0].why.contains("clients are connected; try another node"), "{refused}");
    let (mut redis, mut said) =
        (TcpStream::connect(&peer.addr).expect("it listens"), String::new());
    redis.write_all(b"PING\r\n").expect("it takes a command");
    redis.read_to_string(&mut said).expect("it replies, and closes");
    assert_eq!(said, "-ERR max number of clients reached\r\n");
    for client in &clients {
        rt::block_on(client.put(&key, "v").send()).expect("those that are in are served");
    }
}
