//! The messages of the control plane: [`datagram`] and [`gossip`] over UDP, and [`control`] over TCP.

#[cfg(feature = "node")]
pub mod control;
#[cfg(feature = "node")]
pub mod datagram;
#[cfg(feature = "node")]
pub mod gossip;
pub(super) mod limits;
