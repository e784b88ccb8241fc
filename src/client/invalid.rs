//! The reasons why a client refuses to send a request.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::wire::{
    BadTransaction, BadWriter, FailureReason, NAME_BYTES_MAX, WireError,
};

/// The longest TTL of a lease.
pub(super) const LEASE_TTL_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Why a request was not sent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidRequest {
    /// The list of endpoints is empty.
    NoEndpoints,
    /// The client's name is too long.
    #[non_exhaustive]
    NameTooLong {
        /// The length of the name.
        bytes: usize,
    },
    /// The value is too large.
    #[non_exhaustive]
    ValueTooLarge {
        /// The size of the value.
        bytes: usize,
    },
    /// A command on a counter or a collection is beyond a limit, so a node would refuse it.
    BeyondLimit(FailureReason),
    /// A score is NaN.
    ScoreIsNan,
    /// The level is a count of zero replicas.
    LevelZero,
    /// The writer's name or the TTL of a write is invalid.
    Writer(BadWriter),
    /// A transaction is invalid.
    Transaction(BadTransaction),
    /// A conditional write or a serial read has an option that only plain requests have.
    #[non_exhaustive]
    NotForSerial {
        /// The option, in English.
        option: &'static str,
    },
    /// The TTL of a lease is less than a millisecond, or more than a year.
    #[non_exhaustive]
    LeaseTtl {
        /// The TTL, in whole milliseconds.
        ttl: Duration,
    },
    /// The clock tolerance of a lease leaves nothing of its TTL.
    #[non_exhaustive]
    ClockTolerance {
        /// The clock tolerance.
        tolerance: Duration,
        /// The TTL.
        ttl: Duration,
    },
    /// The connected node has a release that cannot serve the request.
    #[non_exhaustive]
    NodeTooOld {
        /// The name of the node.
        node: String,
        /// What the node cannot do, in English.
        ability: &'static str,
    },
    /// The key of an update is a counter.
    #[non_exhaustive]
    UpdateOfCounter {
        /// The key.
        key: Key,
    },
    /// The request does not fit into a frame.
    Encoding(WireError),
}

impl InvalidRequest {
    /// The problem, and the remedy if there is a specific one.
    pub(super) fn wording(&self) -> (String, Option<Cow<'_, str>>) {
        let at_most = |limit: usize| Some(format!("use at most {limit}").into());
        match self {
            Self::NoEndpoints => {
                ("no endpoint was given".to_owned(), Some("name at least one HOST:PORT".into()))
            }
            Self::NameTooLong { bytes } => {
                (format!("the client's name has {bytes} bytes"), at_most(NAME_BYTES_MAX))
            }
            Self::ValueTooLarge { bytes } => {
                (format!("the value has {bytes} bytes"), at_most(VALUE_BYTES_MAX))
            }
            Self::BeyondLimit(reason) => (reason.problem().into_owned(), Some(reason.remedy())),
            Self::ScoreIsNan => ("a score is NaN".to_owned(), Some("use a number".into())),
            Self::LevelZero => ("level 0 is invalid".to_owned(), Some("use at least 1".into())),
            Self::Writer(error) => (error.to_string(), None),
            Self::Transaction(error) => (error.to_string(), None),
            Self::NotForSerial { option } => (
                format!("a conditional write or a serial read cannot have {option}"),
                Some("leave that option out".into()),
            ),
            Self::LeaseTtl { ttl } => (
                format!("a lease cannot have a TTL of {ttl:?}"),
                Some(format!("use 1 ms to {} days", LEASE_TTL_MAX.as_secs() / 86_400).into()),
            ),
            Self::ClockTolerance { tolerance, ttl } => (
                format!("a clock tolerance of {tolerance:?} leaves nothing of a TTL of {ttl:?}"),
                Some("use a longer TTL".into()),
            ),
            Self::NodeTooOld { node, ability } => (
                format!("node {node} has an earlier release, which cannot {ability}"),
                Some("upgrade all nodes first".into()),
            ),
            Self::UpdateOfCounter { key } => (
                format!("{key} is a counter, which cannot be updated"),
                Some("use `Client::counter`".into()),
            ),
            Self::Encoding(error) => (error.to_string(), None),
        }
    }
}

impl fmt::Display for InvalidRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.wording() {
            (problem, Some(remedy)) => write!(f, "{problem}; {remedy}"),
            (problem, None) => f.write_str(&problem),
        }
    }
}

impl std::error::Error for InvalidRequest {}
