//! Features that every member must have before any member uses them, and the protocol that turns
//! each on.
//!
//! A ring records the protocol that its cluster has switched to. The leader raises it once every
//! member speaks a newer one, and older nodes are refused from then on. A new feature is a variant
//! of [`Feature`] with the next number, and an entry in [`Feature::ALL`].
//!
//! Invariant: the protocol of a cluster never decreases. `control` decides when to switch.

use super::Ring;

/// The newest protocol without a feature: that of the last release before the first switch.
pub const PROTOCOL_UNSWITCHED: u16 = 6;

/// Something that older nodes would get wrong, so that it is used only after the switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Feature {
    /// A TTL is changed by a renewal record, without writing the value again.
    Renewals,
    /// Requests may be local or available, and buckets may have policies.
    RequestOptions,
    /// The number of copies can change, and can be counted by zone.
    Copies,
    /// A write crosses to each other zone once, and a replica there passes it on.
    Relay,
    /// Keys may be counters, hashes, sets and sorted sets.
    Types,
    /// Requests may have conditions, and may read at the level `serial`.
    Serial,
    /// The commands for a key go to its preferred replica, each as one request.
    Coordinator,
    /// The index is on the disk, and lists ranges of keys in byte order.
    SortedKeys,
    /// Buckets may keep history.
    History,
    /// Buckets may be serial, and scripts may publish.
    Transactions,
    /// A node can ask the others for their hot keys, slow requests and subscriptions.
    Activity,
    /// Every member checks the cluster name and the address of a joining node, and takes datagrams
    /// over TCP. Members that can do so begin before the switch.
    Discovery,
    /// A member that restarts takes the coordination of its keys back in order.
    Handover,
    /// Redis commands travel in batches, and one message confirms the slots of many commands or of
    /// many expired values.
    Confirmations,
    /// Redis databases can be mapped, keys have notifications, and the members share their scripts.
    /// Commands may append to a string, and list a small hash in the order of its writes.
    RedisSettings,
    /// Large values are copied in pieces, the keys of a page share their residual context, members
    /// report the progress of their copies, and the ring can limit the rate.
    Copying,
    /// Redis commands travel in batches at every level, and with every option.
    BatchedLevels,
    /// The ring records which member replaces which, and which members it has planned around. A member
    /// that was replaced while it was down has no vote.
    Replacements,
}

impl Feature {
    /// Every feature, by ascending protocol.
    pub const ALL: &[Feature] = &[
        Feature::Renewals,
        Feature::RequestOptions,
        Feature::Copies,
        Feature::Relay,
        Feature::Types,
        Feature::Serial,
        Feature::Coordinator,
        Feature::SortedKeys,
        Feature::History,
        Feature::Transactions,
        Feature::Activity,
        Feature::Discovery,
        Feature::Handover,
        Feature::Confirmations,
        Feature::RedisSettings,
        Feature::Copying,
        Feature::BatchedLevels,
        Feature::Replacements,
    ];

    /// The protocol of the newest feature.
    pub const NEWEST_PROTOCOL: u16 = Self::ALL[Self::ALL.len() - 1].protocol();

    /// The first protocol that has it.
    pub const fn protocol(self) -> u16 {
        match self {
            Feature::Renewals
            | Feature::RequestOptions
            | Feature::Copies
            | Feature::Relay
            | Feature::Types
            | Feature::Serial => 7,
            Feature::Coordinator
            | Feature::SortedKeys
            | Feature::History
            | Feature::Transactions
            | Feature::Activity => 8,
            Feature::Discovery
            | Feature::Handover
            | Feature::Confirmations
            | Feature::RedisSettings => 9,
            Feature::Copying | Feature::BatchedLevels => 10,
            Feature::Replacements => 11,
        }
    }

    /// What users miss while it is off, as a sentence.
    pub const fn while_off(self) -> &'static str {
        match self {
            Feature::Renewals => {
                "Until the switch, EXPIRE rewrites the value, so it can race with DEL and SET and undo them."
            }
            Feature::RequestOptions => "Bucket policies, --local and --available are refused.",
            Feature::Copies => "The number of copies cannot be changed.",
            Feature::Relay => "A write crosses to another zone once for each replica there.",
            Feature::Types => {
                "Counters, hashes, sets and sorted sets are refused, and so are RENAME and MULTI."
            }
            Feature::Serial => {
                "Conditional writes are refused, and GETDEL and GETSET may give one value to two clients."
            }
            Feature::Coordinator => {
                "Concurrent commands for one key may end as in a network partition: two INCRs may return one number."
            }
            Feature::SortedKeys => {
                "All keys must fit into memory, and a list by prefix scans the whole bucket."
            }
            Feature::History => "No bucket can keep history.",
            Feature::Transactions => "Serial buckets are refused, and so is PUBLISH in a script.",
            Feature::Activity => "`ringdove top` and PUBSUB are refused.",
            Feature::Discovery => "Older members need UDP, and admit nodes of any cluster name.",
            Feature::Handover => "When a member restarts, INCR can repeat a number.",
            Feature::Confirmations => "Redis commands and the removal of expired keys are slower.",
            Feature::RedisSettings => {
                "`bucket map`, keyspace notifications and APPEND are refused, and each node has its own scripts."
            }
            Feature::Copying => "Copies are slower and show no bytes, and `copy-rate` is refused.",
            Feature::BatchedLevels => "Redis commands at levels other than quorum are slower.",
            Feature::Replacements => "A replacement that is interrupted may need an operator.",
        }
    }
}

impl Ring {
    /// Whether the cluster has switched this feature on.
    #[inline]
    pub fn has(&self, feature: Feature) -> bool {
        self.protocol >= feature.protocol()
    }

    /// This ring with every feature of this release switched on.
    #[must_use]
    pub fn with_all_features(self) -> Ring {
        Ring { protocol: Feature::NEWEST_PROTOCOL, ..self }
    }
}
