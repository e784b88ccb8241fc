//! Unmodified Redis client libraries, through Sentinel and through Cluster, while their node fails.
//!
//! Each program in `programs` writes with both kinds of client, and prints `ready`. After a line on
//! its input it goes on writing, and then checks that both clients use another node and that every
//! acknowledged write can be read. `--nocapture` shows the longest pause of each client.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::process::Peer;
use super::stable::Three;
use super::tools::installed;
use crate::tools::TIMEOUT;
use crate::tools::real_deadlines;

/// A client program, which is ended when this is dropped.
struct Program(Child);

impl Program {
    fn start(mut command: Command, file: &str, three: &Three) -> Self {
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli/programs").join(file));
        let port = |node| three.at(node).addr.rsplit(':').next().expect("a port");
        command.args((0..3).map(port)).stdin(Stdio::piped()).stdout(Stdio::piped());
        Program(command.spawn().expect("it runs"))
    }

    /// The next line of its output. The programs end themselves after a minute.
    fn line(&mut self) -> String {
        let (out, mut line) = (self.0.stdout.as_mut().expect("piped"), String::new());
        BufReader::with_capacity(1, out).read_line(&mut line).expect("text");
        line.trim_end().to_owned()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The address of the primary that a node names, if it names all three nodes.
fn primary_at(peer: &Peer) -> Option<String> {
    let mut stream = TcpStream::connect(&peer.addr).expect("it listens");
    stream.write_all(b"CLUSTER NODES\r\nQUIT\r\n").expect("sent");
    let nodes = std::io::read_to_string(stream).expect("text");
    let line = nodes.lines().find(|line| line.ends_with(" 0-16383"))?;
    let addr = line.split([' ', '@']).nth(1)?;
    (nodes.matches(" connected").count() == 3).then(|| addr.to_owned())
}

/// The index of the primary, once all nodes agree on it.
fn primary(three: &Three) -> usize {
    let until = Instant::now() + TIMEOUT;
    loop {
        let named = [0, 1, 2].map(|node| primary_at(three.at(node)));
        let is_named =
            |node: &usize| named.iter().all(|it| it.as_ref() == Some(&three.at(*node).addr));
        if let Some(node) = (0..3).find(is_named) {
            return node;
        }
        assert!(Instant::now() < until, "the nodes name {named:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn clients_survive(fault: &str, cause: fn(&mut Three, usize)) {
    let mut three = Three::start();
    let primary = primary(&three);
    // Clients ask the nodes in this order, so the one that fails is also their first sentinel.
    three.peers.swap(0, primary);
    let (python, mut node) = (Command::new(installed("python/bin/python3")), Command::new("node"));
    node.env("NODE_PATH", installed("node/node_modules"));
    let mut programs = [(python, "failover.py"), (node, "failover.js")]
        .map(|(command, file)| Program::start(command, file, &three));
    programs.iter_mut().for_each(|program| assert_eq!(program.line(), "ready"));
    cause(&mut three, 0);
    for program in &mut programs {
        writeln!(program.0.stdin.take().expect("piped"), "failed").expect("it reads");
    }
    for program in &mut programs {
        println!("{fault}: {}\n{fault}: {}", program.line(), program.line());
        assert_eq!(program.line(), "all well");
    }
}

#[test]
#[ignore = "needs Python with redis-py, and Node.js with ioredis"]
fn redis_clients_go_on_when_their_node_is_killed() {
    let _real = real_deadlines();
    clients_survive("killed", |three, node| drop(three.peers[node].take()));
}

#[test]
#[ignore = "needs Python with redis-py, and Node.js with ioredis"]
fn redis_clients_go_on_when_their_node_is_frozen() {
    let _real = real_deadlines();
    clients_survive("frozen", |three, node| three.at(node).freeze());
}
