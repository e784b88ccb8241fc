//! Leader election with fencing: a leader is paused, another takes over, and the first one's late
//! write is refused.
//!
//! `cargo run --example leader`

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use ringdove::client::{Client, ClientOptions};
use ringdove::key::Key;
use ringdove::rt;
use ringdove::server::{Node, NodeConfig};

/// The resource that only the leader may write to. It could be any other database.
#[derive(Default)]
struct Ledger {
    highest_fence: u64,
}

impl Ledger {
    /// Accepts a write, unless a later leader has written already.
    fn write(&mut self, writer: &str, fence: u64) {
        let verdict = if fence >= self.highest_fence { "accepted" } else { "refused" };
        self.highest_fence = self.highest_fence.max(fence);
        println!("the write of {writer} is {verdict} (fencing number {fence})");
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let (listen, pages) = (SocketAddr::from(([127, 0, 0, 1], 0)), Some(data.path().to_owned()));
    let node = Node::start(NodeConfig { listen, pages, ..NodeConfig::new(data.path().join("n")) })?;

    rt::block_on(async {
        let endpoints = [node.addr().to_string()];
        let client = Client::open(&endpoints, ClientOptions::default(), None).await?;
        let (lease, mut ledger) = (client.lease(&Key::new("jobs", b"leader")?), Ledger::default());

        // Ann does not renew her lease, as if a long pause had stopped her process.
        let ann = lease.acquire(Duration::from_millis(500)).holder("ann").await?;
        let ann = ann.acquired().ok_or("nobody else has asked yet")?;
        ledger.write("ann", ann.fence);

        // Bob waits until that lease has ended. His guard then renews his own until he releases it.
        let bob = lease.acquire(Duration::from_secs(10)).holder("bob");
        let bob = bob.wait(Duration::from_secs(60)).hold().await?;
        let bob = bob.acquired().ok_or("the first lease has not ended")?;
        ledger.write("bob", bob.fence());

        // Ann wakes up, and still believes that she leads.
        ledger.write("ann", ann.fence);
        bob.release().await?;
        Ok::<_, Box<dyn Error>>(())
    })?;

    node.stop();
    Ok(())
}
