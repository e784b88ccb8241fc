//! A small, steady load on the demo's nodes, so that the console's plots have something to show.
//!
//! Invariant: each node's client has keys of its own, so the load causes few conflicts.

use std::net::SocketAddr;
use std::time::Duration;

use ringdove_client::{Client, ClientOptions};
use ringdove_io::rt;
use ringdove_protocol::key::Key;

/// The number of keys that each client writes in turn.
const KEYS: u64 = 200;
/// The pause after each write and read, which gives up to 100 requests a second for each node.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause between attempts to reach a node that is killed.
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// One client for each node.
#[derive(Default)]
pub(super) struct Load(Vec<rt::Task<()>>);

impl Load {
    pub(super) fn is_running(&self) -> bool {
        !self.0.is_empty()
    }

    /// Starts a client for one more node.
    pub(super) fn add(&mut self, name: &str, addr: SocketAddr) {
        self.0.push(rt::spawn(run(name.to_owned(), addr)));
    }

    /// Stops all clients.
    pub(super) fn stop(&mut self) {
        for client in self.0.drain(..) {
            rt::block_on(client.cancel());
        }
    }
}

async fn run(name: String, addr: SocketAddr) {
    let options = ClientOptions { name: format!("sensor-{name}"), ..ClientOptions::default() };
    let client = loop {
        // The sensor belongs to this node, also while that is cut off.
        let endpoint = [addr.to_string()];
        match Client::open_within(options.connect_timeout, &endpoint, options.clone(), None).await {
            Ok(client) => break client,
            Err(_) => rt::sleep(RECONNECT_PAUSE).await,
        }
    };
    for reading in 0..u64::MAX {
        let key = format!("{name}-{}", reading % KEYS);
        let key = Key::new("sensors", key.as_bytes()).expect("a valid key");
        // Failures are part of the demonstration. The nodes count them, and the console plots them.
        let _ = client.put(&key, format!(r#"{{"reading":{reading}}}"#)).send().await;
        let _ = client.get(&key).send().await;
        rt::sleep(PAUSE).await;
    }
}
