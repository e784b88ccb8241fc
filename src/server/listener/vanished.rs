//! Watches for clients whose machine has vanished, and tells the parts that serve them.
//!
//! Not here: when a client counts as vanished (`network/unresponsive.rs`).

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringdove_io::rt;

use crate::server::network::sock_diag;
use crate::server::network::unresponsive::{Silences, Verdicts};
use crate::server::queues::inbox::Completion;
use crate::server::state::context::NodeContext;

/// The time between two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the clients that have connected to `listen`, until the future is dropped.
pub(in crate::server) async fn watch(listen: SocketAddr, context: Arc<NodeContext>) {
    let mut silences = Silences::default();
    let mut last = Arc::new(Verdicts::new());
    let mut has_warned = false;
    loop {
        let reports = rt::blocking(move || sock_diag::connections_at(listen)).await;
        if let Err(error) = &reports
            && !std::mem::replace(&mut has_warned, true)
        {
            log::warn!(
                "cannot look up the state of the clients' connections: {error}; a client whose \
                 machine vanishes while data for it is pending may stay connected for 15 minutes. \
                 The node needs netlink sockets (AF_NETLINK) and the kernel's tcp_diag"
            );
        }
        #[cfg(feature = "http")]
        context.http.sockets.set_watched(reports.is_ok());
        let verdicts = silences.review(&reports.unwrap_or_default(), context.clock.now().elapsed);
        if verdicts != *last {
            last = Arc::new(verdicts);
            #[cfg(feature = "http")]
            context.http.sockets.on_verdicts(&last);
            for driver in context.drivers.iter() {
                driver.complete(Completion::Unresponsive(Arc::clone(&last)));
            }
        }
        rt::sleep(LOOKUP_INTERVAL).await;
        while context.clients.load(Ordering::Relaxed) == 0 {
            rt::sleep(LOOKUP_INTERVAL).await;
        }
    }
}
