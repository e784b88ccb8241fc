//! A claim that consists of shares, each of which counts until its owner drops it.
//!
//! It is for memory that passes between threads or into a library, where nobody can measure it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::{Claim, ClientBuffers, Usage};

/// The shares of one client.
#[derive(Debug, Clone)]
pub(in crate::server) struct Account(Arc<Mutex<Balance>>);

#[derive(Debug)]
struct Balance {
    claim: Claim,
    /// The sum of the shares.
    bytes: usize,
}

/// Variable memory that counts until this is dropped.
#[derive(Debug)]
pub(in crate::server) struct Share {
    account: Account,
    bytes: usize,
}

struct Counted {
    bytes: Bytes,
    _share: Share,
}

impl Account {
    pub(in crate::server) fn new(buffers: &Arc<ClientBuffers>) -> Self {
        Account(Arc::new(Mutex::new(Balance { claim: Claim::new(buffers), bytes: 0 })))
    }

    /// The sum of the shares.
    pub(in crate::server) fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// A share of no bytes.
    pub(in crate::server) fn share(&self) -> Share {
        Share { account: self.clone(), bytes: 0 }
    }

    /// Looks at the claim, or changes its fixed memory.
    #[cfg(feature = "http")]
    pub(in crate::server) fn with_claim<T>(&self, action: impl FnOnce(&mut Claim) -> T) -> T {
        action(&mut self.lock().claim)
    }

    fn lock(&self) -> MutexGuard<'_, Balance> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Share {
    pub(in crate::server) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts `bytes` from now on, whether or not there is room for them.
    pub(in crate::server) fn set(&mut self, bytes: usize) {
        self.set_if(bytes, |_, _| true);
    }

    /// Counts `bytes` from now on if there is room for them. Returns whether there is.
    pub(in crate::server) fn try_set(&mut self, bytes: usize) -> bool {
        self.set_if(bytes, Claim::try_grow)
    }

    /// Waits until there is room for `bytes`, and counts them from then on. An account can wait for
    /// one share at a time. See [`Claim::grow_or_wait`] for when it may.
    #[cfg(feature = "http")]
    pub(in crate::server) async fn grow(&mut self, bytes: usize) {
        use std::task::Poll;

        struct LeavesQueue(Account);
        impl Drop for LeavesQueue {
            fn drop(&mut self) {
                self.0.lock().claim.cancel();
            }
        }
        let _guard = LeavesQueue(self.account.clone());
        let poll = |task: &mut std::task::Context<'_>| {
            let grow = |claim: &mut Claim, sum| claim.grow_or_wait(sum, || task.waker().clone());
            if self.set_if(bytes, grow) { Poll::Ready(()) } else { Poll::Pending }
        };
        std::future::poll_fn(poll).await;
    }

    /// Returns the same bytes, which keep this share until all their clones are dropped.
    pub(in crate::server) fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Counted { bytes, _share: self })
    }

    fn set_if(&mut self, bytes: usize, has_room: impl FnOnce(&mut Claim, usize) -> bool) -> bool {
        if bytes == self.bytes {
            return true;
        }
        let mut balance = self.account.lock();
        let variable = balance.bytes - self.bytes + bytes;
        if !has_room(&mut balance.claim, variable) {
            return false;
        }
        let usage = Usage { variable, ..balance.claim.usage() };
        balance.claim.set(usage);
        balance.bytes = variable;
        self.bytes = bytes;
        true
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
