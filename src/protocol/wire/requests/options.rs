//! The options of a request about a key, which say how its level is met.
//!
//! They travel as flags of the frame's header. Not here: what the options do (`shard`).

use crate::ring::Scope;

/// The flag of [`Options::local`].
pub const FLAG_LOCAL: u8 = 4;
/// The flag of [`Options::available`].
pub const FLAG_AVAILABLE: u8 = 8;
/// The flag of [`Options::routed`].
pub const FLAG_ROUTED: u8 = 32;
/// The flag of [`Options::by_policy`].
pub const FLAG_BY_POLICY: u8 = 64;
/// The flag of [`Options::no_default_ttl`].
pub const FLAG_NO_DEFAULT_TTL: u8 = 128;

/// How a read, a write or an operation meets its level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Only members in the zone of the node that was asked count, and the level is applied to the
    /// replicas in that zone. A write is still sent to all replicas.
    pub local: bool,
    /// The request waits for its level while enough replicas are reachable, and otherwise goes on
    /// with those that are. Such an answer is *short*.
    pub available: bool,
    /// The client has named no level, so the bucket's policy applies if there is one.
    pub by_policy: bool,
    /// A value without a TTL does not get that of the bucket's policy.
    pub no_default_ttl: bool,
    /// The request goes to the preferred replica of its key, and waits there in the key's queue. A
    /// client sets this for a plain write, and for commands that read what it will delete. For other
    /// operations the node decides.
    pub routed: bool,
}

impl Options {
    /// No option is set.
    pub const NONE: Options = Options {
        local: false,
        available: false,
        by_policy: false,
        no_default_ttl: false,
        routed: false,
    };

    /// All flags that stand for options.
    pub(in crate::wire) const FLAGS: u8 =
        FLAG_LOCAL | FLAG_AVAILABLE | FLAG_ROUTED | FLAG_BY_POLICY | FLAG_NO_DEFAULT_TTL;

    /// Sets [`Options::local`].
    #[must_use]
    pub const fn with_local(self, local: bool) -> Self {
        Options { local, ..self }
    }

    /// Sets [`Options::available`].
    #[must_use]
    pub const fn with_available(self, available: bool) -> Self {
        Options { available, ..self }
    }

    /// Sets [`Options::by_policy`].
    #[must_use]
    pub const fn with_by_policy(self, by_policy: bool) -> Self {
        Options { by_policy, ..self }
    }

    /// Sets [`Options::no_default_ttl`].
    #[must_use]
    pub const fn with_no_default_ttl(self, no_default_ttl: bool) -> Self {
        Options { no_default_ttl, ..self }
    }

    /// Sets [`Options::routed`].
    #[must_use]
    pub const fn with_routed(self, routed: bool) -> Self {
        Options { routed, ..self }
    }

    /// Whether the request is local, available or both.
    #[inline]
    pub const fn is_local_or_available(self) -> bool {
        self.local || self.available
    }

    /// The quorums that the request forms.
    #[inline]
    pub const fn scope(self) -> Scope {
        Scope::of_local(self.local)
    }

    /// The options among the flags of a request's header.
    #[inline]
    pub const fn from_flags(flags: u8) -> Self {
        Options {
            local: flags & FLAG_LOCAL != 0,
            available: flags & FLAG_AVAILABLE != 0,
            by_policy: flags & FLAG_BY_POLICY != 0,
            no_default_ttl: flags & FLAG_NO_DEFAULT_TTL != 0,
            routed: flags & FLAG_ROUTED != 0,
        }
    }

    /// The flags for the frames that the request's coordinator sends to replicas.
    #[inline]
    pub const fn to_peer_flags(self) -> u8 {
        if self.local { FLAG_LOCAL } else { 0 }
    }

    /// The flags for a request's header.
    #[inline]
    pub fn to_flags(self) -> u8 {
        let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        flag(FLAG_LOCAL, self.local)
            | flag(FLAG_AVAILABLE, self.available)
            | flag(FLAG_BY_POLICY, self.by_policy)
            | flag(FLAG_NO_DEFAULT_TTL, self.no_default_ttl)
            | flag(FLAG_ROUTED, self.routed)
    }
}
