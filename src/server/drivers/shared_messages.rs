//! The memory of published messages to which the buffers of several subscribers refer.
//!
//! Invariant: a message counts once, until its last subscriber has been sent it or is disconnected.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// The shared messages of one driver.
#[derive(Debug, Default)]
pub(super) struct SharedMessages {
    bytes: Arc<AtomicUsize>,
}

struct Counted {
    message: Bytes,
    total: Arc<AtomicUsize>,
}

impl SharedMessages {
    /// The memory of the messages, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the same bytes, which count until all their clones are dropped.
    pub(super) fn share(&self, message: Bytes) -> Bytes {
        self.bytes.fetch_add(message.len(), Ordering::Relaxed);
        Bytes::from_owner(Counted { message, total: Arc::clone(&self.bytes) })
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.total.fetch_sub(self.message.len(), Ordering::Relaxed);
    }
}
