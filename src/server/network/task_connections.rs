//! The connections that tasks serve, so that they end with the node. Those of drivers end with their threads.
//!
//! ```text
//! join ── serve ──▶ finish: idle ones close, others after their request ──▶ end: all close ──▶ gone
//! ```
//!
//! Invariant: none joins once the node finishes, and each holds its guard until it has ended.

use std::convert::Infallible;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_channel::{Receiver, Sender, bounded};

use crate::rt;

/// The open connections of a node.
#[derive(Debug)]
pub(in crate::server) struct TaskConnections {
    /// Each connection has a clone; gone once the node finishes.
    guard: Mutex<Option<Sender<Infallible>>>,
    gone: Receiver<Infallible>,
    finishing: Signal,
    aborted: Signal,
}

/// Something that happens once, and that many tasks wait for.
#[derive(Debug)]
struct Signal(Receiver<Infallible>, Sender<Infallible>);

impl Signal {
    fn new() -> Self {
        let (sender, receiver) = bounded(1);
        Signal(receiver, sender)
    }

    fn fire(&self) {
        self.1.close();
    }

    async fn wait(&self) {
        let _ = self.0.recv().await;
    }
}

impl TaskConnections {
    /// No connections yet.
    pub(in crate::server) fn new() -> Self {
        let (guard, gone) = bounded(1);
        let guard = Mutex::new(Some(guard));
        TaskConnections { guard, gone, finishing: Signal::new(), aborted: Signal::new() }
    }

    /// A guard for a connection, unless the node finishes.
    pub(in crate::server) fn join(&self) -> Option<Sender<Infallible>> {
        self.guard.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Closes idle connections, and all others after their request.
    pub(in crate::server) fn finish(&self) {
        self.guard.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.finishing.fire();
    }

    /// Whether a connection is left.
    pub(in crate::server) fn is_busy(&self) -> bool {
        !self.gone.is_closed()
    }

    /// Ends all connections, and waits until they have ended. They have this long to send their last answers.
    pub(in crate::server) async fn end(&self, patience: Duration) {
        self.finish();
        let _ = rt::timeout(patience, self.gone.recv()).await;
        self.aborted.fire();
        let _ = self.gone.recv().await;
    }

    /// Returns once the node finishes.
    pub(in crate::server) async fn finishing(&self) {
        self.finishing.wait().await;
    }

    /// Returns once the connections must end.
    #[cfg(any(feature = "http", test))]
    pub(in crate::server) async fn aborted(&self) {
        self.aborted.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_connection_ends_the_wait() {
        let open = std::sync::Arc::new(TaskConnections::new());
        let joined = open.join().unwrap();
        let task = rt::spawn({
            let open = std::sync::Arc::clone(&open);
            async move {
                open.aborted().await;
                drop(joined);
            }
        });
        open.finish();
        assert!(open.is_busy() && open.join().is_none());
        rt::block_on(async {
            open.end(Duration::ZERO).await;
            task.await;
        });
        assert!(!open.is_busy());
    }
}
