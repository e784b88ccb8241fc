//! Which member holds which data: tokens, slots, partitions, members, and their table.
//!
//! A key's [`Token`] is a fixed hash of its bucket and key. The top 14 bits are its [`Slot`], the
//! unit of causality, repair and transfer, which is never split. A *partition* is a range of slots
//! with one replica set. There are about 16 partitions per member (proportional partitions), so a
//! cluster of any size is balanced and a change moves little data. The table is explicit: replica
//! sets are stored, not found by walking along the tokens. This is consistent hashing (Karger et
//! al. 1997) with an explicit preference list, as in Dynamo (SOSP 2007, section 6.2, strategy 3).
//!
//! Invariants: a [`Ring`] is a value that is never edited in place. Every slot lies in exactly one
//! partition, and a replica set has distinct members.
//!
//! `control` chooses the next ring. Which members are up is not part of the ring, but a guess that
//! the [`View`] holds.

mod check;
mod copies;
mod epoch;
mod event_classes;
#[cfg(feature = "node")]
mod founding;
mod handover;
mod history;
mod level;
mod member;
mod partition;
#[cfg(feature = "node")]
pub mod planner;
mod policy;
mod policy_edit;
mod preference;
#[cfg(feature = "node")]
pub mod preview;
mod protocol;
mod redis;
mod replacements;
mod roster;
mod serving;
pub mod steps;
mod table;
mod token;
mod view;

pub use check::RingError;
pub use copies::{BadCopies, COPIES_MAX, Copies, Placement};
pub use epoch::Epoch;
pub use event_classes::{BadEventClasses, EventClasses};
#[cfg(feature = "node")]
pub use founding::{PARTITIONS_PER_MEMBER, found};
pub use handover::{Cover, Duty, Scope};
pub use history::{CLOCK_SKEW_MAX_MS, HISTORY_MAX_MS, Preparation, PreparationStep, Retention};
pub use level::Level;
pub use member::{ClusterId, MAX_NAME, Member, MemberNumber, NodeId, is_name};
pub use partition::{Change, Partition, enough};
pub use policy::{BadPattern, BucketPattern, BucketPolicy, POLICIES_MAX, Policies};
pub use policy_edit::PolicyEdit;
pub use preference::{BadCoordinator, CoordinatorChoice};
pub use protocol::{PROTOCOL_MAX, PROTOCOL_MIN, protocol_of_peers, required_protocol};
pub use redis::{DATABASES, RedisSettings, bucket_of_database, database_of};
pub use replacements::Replacement;
pub use roster::{Roster, RosterEntry};
pub use serving::Unserved;
#[cfg(test)]
pub use table::tests::alone;
pub use table::{Away, REVOKED_MAX, Ring, Settings};
pub use token::{NoSuchSlot, SLOTS, Slot, Token};
pub use view::{Liveness, Peer, View};
