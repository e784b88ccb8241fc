//! Counters of a node's drivers: they show the cost of an operation in system calls and hand-offs.
//!
//! Invariant: every counter only grows. Nearly all are written by a single thread, which keeps them
//! cheap. Any thread may read them.

use std::sync::atomic::{AtomicU64, Ordering};

/// A monotonic counter.
#[derive(Debug, Default)]
pub(in crate::server) struct Counter(AtomicU64);

impl Counter {
    pub(in crate::server) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(in crate::server) fn increment(&self) {
        self.add(1);
    }

    /// Like [`Counter::add`], for a counter that only one thread writes. It avoids an atomic
    /// read-modify-write.
    pub(in crate::server) fn add_single_writer(&self, more: u64) {
        self.0.store(self.get() + more, Ordering::Relaxed);
    }

    pub(in crate::server) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

macro_rules! counters {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// The counters of one driver and its syncer.
        #[derive(Debug, Default)]
        pub(in crate::server) struct Counters {
            $(pub(in crate::server) $name: Counter,)+
        }

        /// The sums of the counters over all drivers of a node, since it started.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        pub struct Metrics {
            $($(#[doc = $doc])+ pub $name: u64,)+
        }

        impl Counters {
            pub(in crate::server) fn add_to(&self, sum: &mut Metrics) {
                $(sum.$name += self.$name.get();)+
            }
        }

        impl Metrics {
            /// Calls `visit` with the name, help text and value of each counter.
            #[cfg(feature = "http")]
            pub(in crate::server) fn each(&self, mut visit: impl FnMut(&'static str, &'static str, u64)) {
                $(visit(stringify!($name), concat!($($doc),+).trim_ascii(), self.$name);)+
            }

            /// The difference between now and `earlier`.
            pub fn since(&self, earlier: &Metrics) -> Metrics {
                Metrics { $($name: self.$name.saturating_sub(earlier.$name),)+ }
            }
        }
    };
}

counters! {
    /// Rounds of the loops; each is one poll of the sockets.
    rounds,
    /// Reads from sockets.
    reads,
    /// Writes to sockets.
    writes,
    /// Bytes read from sockets.
    bytes_in,
    /// Bytes written to sockets.
    bytes_out,
    /// Frames that came in from clients.
    client_frames,
    /// Frames that came in from members.
    lane_frames,
    /// Frames for clients and members.
    frames_out,
    /// Bytes of anti-entropy for members: fingerprints, clocks, pages of slots.
    sync_bytes_out,
    /// Frames to or from members that were lost here: no lane, a full one,
    /// a cut link, or a request that its sender had given up.
    frames_lost,
    /// Batches appended to the logs.
    appends,
    /// Files made durable by the syncers.
    syncs,
    /// Requests and replies handed from one driver to another.
    handoffs,
    /// Times that another thread woke a sleeping driver.
    wakes,
    /// Lanes that broke.
    lanes_lost,
    /// Client connections that were let in.
    clients_let_in,
    /// Client connections that were closed because of invalid or too much data.
    clients_refused,
}
