//! Which member holds which data: tokens, slots, partitions, members, and their table.
//!
//! A key's [`Token`] is a fixed hash of its bucket and key. The top 14 bits are its [`Slot`], the unit of causality,
//! repair and transfer, which never splits. A *partition* is a run of slots with one replica set, its `row`; there are
//! about 16 per member (proportional partitions), so a cluster of any size is balanced and a change moves little. The
//! table is explicit: sets are written down, not found by walking along tokens (consistent hashing after Karger et al.
//! 1997, with an explicit preference list as in Dynamo, SOSP 2007, section 6.2, strategy 3).
//!
//! Invariant: a [`Ring`] is a value, never edited in place; every slot lies in exactly one partition, and replica sets
//! have distinct members. Not here: choosing the next ring (`control`), and which members are up: a guess, kept in the
//! [`View`].

mod check;
mod epoch;
mod founding;
mod member;
mod partition;
pub mod planner;
pub mod preview;
mod protocol;
pub mod steps;
mod table;
mod token;
mod view;

pub use check::RingError;
pub use epoch::Epoch;
pub use founding::{PARTITIONS_PER_MEMBER, found};
pub use member::{ClusterId, MAX_NAME, Member, MemberNumber, NodeId, is_name};
pub use partition::{Change, Partition, enough};
pub use protocol::{Feature, PROTOCOL_UNSWITCHED};
#[cfg(test)]
pub use table::tests::alone;
pub use table::{Away, REVOKED_MAX, Ring, Settings};
pub use token::{NoSuchSlot, SLOTS, Slot, Token};
pub use view::{Liveness, Peer, View};
