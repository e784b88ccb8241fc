//! A limit on the number of things at a time.

use async_channel::{Receiver, Sender};

/// A limited number of permits. Further callers wait, in order.
#[derive(Debug)]
pub(super) struct Permits {
    available: Receiver<()>,
    release: Sender<()>,
}

/// One permit. Returned when dropped.
#[derive(Debug)]
pub(super) struct Permit(Sender<()>);

impl Permits {
    pub(super) fn new(count: usize) -> Self {
        let (back, free) = async_channel::bounded(count);
        for _ in 0..count {
            back.try_send(()).expect("a channel of this capacity has room for as many");
        }
        Permits { available: free, release: back }
    }

    /// Waits for a permit. `None` once the limit is closed.
    pub(super) async fn acquire(&self) -> Option<Permit> {
        self.available.recv().await.ok()?;
        Some(Permit(self.release.clone()))
    }

    /// Ends all waiting for permits, now and later.
    pub(super) fn close(&self) {
        self.available.close();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        // Never full: one permit goes back for each that was taken. The channel may be closed by now.
        let _ = self.0.try_send(());
    }
}
