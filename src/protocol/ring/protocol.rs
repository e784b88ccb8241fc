//! The protocols that this release speaks, and the one that a ring demands of its members.
//!
//! A ring records the protocol that its cluster has switched to. The leader raises it once every
//! member speaks a newer one, and older nodes are refused from then on. Whatever a node of
//! [`PROTOCOL_MIN`] would get wrong must therefore wait until [`Ring::protocol`] is higher.
//!
//! Invariant: the protocol of a cluster never decreases. `control` decides when to switch.

use super::Ring;

/// The oldest protocol that this release speaks, which is the newest of the previous release.
pub const PROTOCOL_MIN: u16 = 11;
/// The newest protocol that this release speaks.
pub const PROTOCOL_MAX: u16 = 12;

/// The protocol that a node must speak to take part in a cluster that has switched to `switched`.
///
/// A stored ring may name a protocol below [`PROTOCOL_MIN`]. It cannot be rewritten, because votes
/// and the next ring name its hash. On such a ring this release behaves as [`PROTOCOL_MIN`], but the
/// previous one as the ring says, so the two must not meet.
pub const fn required_protocol(switched: u16) -> u16 {
    if switched < PROTOCOL_MIN { PROTOCOL_MAX } else { switched }
}

/// The protocol that the peers of a node must speak, by its ring if it has one.
pub fn protocol_of_peers(ring: Option<&Ring>) -> u16 {
    ring.map_or(PROTOCOL_MIN, |ring| required_protocol(ring.protocol))
}
