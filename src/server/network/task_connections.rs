//! Tracks the connections that async tasks serve, so that they close when the node stops. The
//! connections of drivers close with the drivers' threads.
//!
//! ```text
//! join ─▶ serve ─▶ finish: idle ones close, others after their request ─▶ end: all close
//! ```
//!
//! Invariant: no connection joins after `finish`, and each holds its guard until it has closed.

use std::convert::Infallible;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_channel::{Receiver, Sender, bounded};
use ringdove_io::rt;

/// The open connections of a node that async tasks serve.
#[derive(Debug)]
pub(in crate::server) struct TaskConnections {
    /// The guard of which each connection holds a clone. `None` once the node is stopping.
    guard: Mutex<Option<Sender<Infallible>>>,
    gone: Receiver<Infallible>,
    finishing: Signal,
    aborted: Signal,
}

/// A one-time event that many tasks can wait for.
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
    /// Starts without connections.
    pub(in crate::server) fn new() -> Self {
        let (guard, gone) = bounded(1);
        let guard = Mutex::new(Some(guard));
        TaskConnections { guard, gone, finishing: Signal::new(), aborted: Signal::new() }
    }

    /// A guard for a new connection. `None` if the node is stopping.
    pub(in crate::server) fn join(&self) -> Option<Sender<Infallible>> {
        self.guard.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Closes idle connections, and all others after their request.
    pub(in crate::server) fn finish(&self) {
        self.guard.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.finishing.fire();
    }

    /// Whether any connection is still open.
    pub(in crate::server) fn is_busy(&self) -> bool {
        !self.gone.is_closed()
    }

    /// Closes all connections, and waits until they have closed. They have `grace` to send their
    /// last responses.
    pub(in crate::server) async fn end(&self, grace: Duration) {
        self.finish();
        let _ = rt::timeout(grace, self.gone.recv()).await;
        self.aborted.fire();
        let _ = self.gone.recv().await;
    }

    /// Waits until the node begins to stop.
    pub(in crate::server) async fn finishing(&self) {
        self.finishing.wait().await;
    }

    /// Waits until the connections must close, finished or not.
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
