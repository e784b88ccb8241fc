//! An asynchronous semaphore.

use async_channel::{Receiver, Sender};

/// A fixed number of permits. When none is available, callers wait in order of arrival.
#[derive(Debug)]
pub(super) struct Permits {
    available: Receiver<()>,
    release: Sender<()>,
}

/// One permit, which is released when it is dropped.
#[derive(Debug)]
pub(super) struct Permit(Sender<()>);

impl Permits {
    pub(super) fn new(count: usize) -> Self {
        let (release, available) = async_channel::bounded(count);
        for _ in 0..count {
            release.try_send(()).expect("a channel of this capacity has room for as many");
        }
        Permits { available, release }
    }

    /// Waits for a permit. Returns `None` once the semaphore is closed and has none left.
    pub(super) async fn acquire(&self) -> Option<Permit> {
        self.available.recv().await.ok()?;
        Some(Permit(self.release.clone()))
    }

    /// Closes the semaphore, so that no caller waits for a permit any more.
    pub(super) fn close(&self) {
        self.available.close();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        // The channel is never full, because one permit is released for each that was acquired. It
        // may be closed by now.
        let _ = self.0.try_send(());
    }
}
