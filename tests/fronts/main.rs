//! The main job on each front, with whole nodes: write, read at another node, get a conflict and
//! resolve it. These are the tests of whole nodes that a plain `cargo test` runs.
//!
//! Not here: the details of each front and all other faults (`server`, `cli`).

#[path = "../cli/process.rs"]
#[allow(dead_code, reason = "the suite `cli` needs the rest")]
mod process;
#[path = "../tools/mod.rs"]
mod tools;

mod command;
mod http;
mod redis;
mod rust;

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

/// Sends a text to a node, and returns all that it answers until it closes the connection.
fn exchange(addr: SocketAddr, text: &str) -> String {
    let mut stream = TcpStream::connect(addr).expect("the node listens");
    stream.set_read_timeout(Some(tools::TIMEOUT)).expect("a socket");
    stream.write_all(text.as_bytes()).expect("the node reads");
    std::io::read_to_string(stream).expect("the node answers with text")
}
