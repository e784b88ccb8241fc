//! Limits the number of handshakes in progress. Further callers wait, and are not dropped.

use async_channel::{Receiver, Sender, bounded};

/// A semaphore. Its channel has one item for each handshake in progress.
#[derive(Clone)]
pub(super) struct Handshakes {
    begun: Sender<()>,
    ended: Receiver<()>,
}

/// Held during a handshake.
pub(in crate::server) struct HandshakePermit(Receiver<()>);

impl Handshakes {
    /// Allows `limit` handshakes at a time, which must be at least 1.
    pub(super) fn new(limit: usize) -> Self {
        let (begun, ended) = bounded(limit);
        Handshakes { begun, ended }
    }

    /// Waits until another handshake may begin.
    pub(super) async fn acquire(&self) -> HandshakePermit {
        // Sending cannot fail, because `self` has a receiver.
        let _ = self.begun.send(()).await;
        HandshakePermit(self.ended.clone())
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        let _ = self.0.try_recv();
    }
}
