//! The state that the threads and tasks of one node share.
//!
//! - `context` has the node's identity, and the queues to its drivers and its control thread.
//! - `driver_context` has the handles that one driver needs.
//! - `clock` has the node's time.
//! - `ask_control` lets tasks ask the control thread, and `local_dispatch` lets them send any request.
//! - `http_state` has the memory budget and the timings of the HTTP front.

#[cfg(any(feature = "cli", feature = "http"))]
mod ask_control;
pub(super) mod clock;
pub(super) mod context;
pub(super) mod driver_context;
#[cfg(feature = "http")]
pub(super) mod http_state;
mod local_dispatch;
