//! The messages that copy large frames in pieces, and that report on a copy.
//!
//! ```text
//!   Offer   a frame is too large to be sent at once ─▶
//!           ◀─ Wanted  some of its bytes, whenever the receiver's window has room
//!   Piece   those bytes ─▶
//! ```
//!
//! Not here: pages themselves (`peer`), and who sends these messages when (`shard`).

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ring::{MemberNumber, Token};

/// About the time that the steps of the ring take after the last byte.
const LAST_STEPS: Duration = Duration::from_secs(1);

/// A message about copied data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyMessage {
    /// Stands in for a large frame, and has its header. It is repeated until the frame is fetched.
    Offer(Offer),
    /// Asks for a piece of an offered frame.
    Wanted {
        /// The ID of the offer.
        offer: u64,
        /// Where the piece begins.
        offset: u32,
        /// Its length.
        bytes: u32,
    },
    /// Answers `Wanted`. It is empty if the offer no longer stands.
    Piece(Bytes),
    /// Says that the frame of the offer with this ID is not needed.
    Unwanted(u64),
    /// Precedes the answer to a `Count` for `status`: what a shard knows of each member's copy.
    Progress(Vec<(MemberNumber, CopyProgress)>),
}

/// A large frame that its receiver can fetch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// A number that the sender uses for no other offer.
    pub id: u64,
    /// The length of the frame.
    pub bytes: u32,
    /// What is in it.
    pub content: OfferContent,
}

/// What an offered frame is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OfferContent {
    /// A page of a slot.
    Page,
    /// A delta with these dots, each as its actor and its counter.
    Delta(Vec<(u64, u64)>),
    /// The fingerprints or clocks that a round of anti-entropy has asked for.
    Comparison,
}

/// How large the answer to an `Ask` should be. It travels in the token of the header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageLimits {
    /// The target size of the page.
    pub page_bytes: u32,
    /// A larger page is offered.
    pub frame_bytes: u32,
}

impl PageLimits {
    /// The token of a page for which its sender has waited so long for the disk.
    pub fn token_of_wait(wait: Duration) -> Token {
        Token(wait.as_micros().min(u32::MAX.into()) as u64)
    }

    /// That wait. A token beyond 32 bits is no wait.
    pub fn wait_in(token: Token) -> Duration {
        Duration::from_micros(u32::try_from(token.0).map_or(0, u64::from))
    }

    /// The limits in the token of an `Ask`, if it has any.
    pub fn of(token: Token) -> Option<Self> {
        (token.0 != 0).then_some(PageLimits {
            page_bytes: (token.0 >> 32) as u32,
            frame_bytes: token.0 as u32,
        })
    }

    /// The token with these limits.
    pub fn token(self) -> Token {
        Token(u64::from(self.page_bytes) << 32 | u64::from(self.frame_bytes))
    }
}

/// What keeps a copy from being faster. Of several, the last is reported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CopyLimit {
    /// The delay of the answers, for none of the other reasons.
    #[default]
    Network,
    /// The disks of the sources.
    SourceDisk,
    /// The receiver's processor.
    Processor,
    /// The receiver's disk.
    Disk,
    /// The latency of the receiver's clients.
    Clients,
    /// The cluster's copy rate.
    Setting,
}

/// Why a copy makes no progress. Of several, the last is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StuckCause {
    /// The replicas that it needs are down, or are catching up themselves.
    NoSource,
    /// The connection to this source keeps breaking, or the source declines.
    Broken(MemberNumber),
    /// This source does not answer.
    Silent(MemberNumber),
    /// This source cannot read a value.
    Unreadable(MemberNumber),
    /// The receiver's disk does not finish an fsync.
    Fsync,
    /// The receiver cannot store more.
    NoRoom,
}

/// A copy that makes no progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StuckCopy {
    /// Why not.
    pub cause: StuckCause,
    /// For how long it has made none.
    pub seconds: u64,
}

/// A part of what is known about the data that one member copies. The parts of all shards add up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyProgress {
    /// The bytes of values that the sources have in the partitions which the member is getting.
    pub owed: u64,
    /// The bytes of values that it has in those itself.
    pub held: u64,
    /// The bytes that it has copied since it began.
    pub copied: u64,
    /// How many of those are values.
    pub copied_values: u64,
    /// The recent bytes per second.
    pub rate: u64,
    /// Whether that was measured for long enough that the slow start of a copy does not distort it.
    pub is_rate_steady: bool,
    /// What keeps the rate from being higher.
    pub limit: CopyLimit,
    /// The source for which it spends most of its time waiting, if that is a single one.
    pub slow_source: Option<MemberNumber>,
    /// Whether it makes no progress.
    pub stuck: Option<StuckCopy>,
    /// Whether a step of the ring waits for its copy.
    pub has_step: bool,
    /// Whether it reaches too few replicas to finish that step.
    pub lacks_sources: bool,
    /// Whether fallbacks are delivering a backlog of hints to it.
    pub receives_hints: bool,
    /// Whether it may lack writes that no comparison has shown yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_behind: bool,
}

impl CopyProgress {
    /// Adds another shard's part.
    pub fn add(&mut self, more: &CopyProgress) {
        self.owed = self.owed.saturating_add(more.owed);
        self.held = self.held.saturating_add(more.held);
        self.copied = self.copied.saturating_add(more.copied);
        self.copied_values = self.copied_values.saturating_add(more.copied_values);
        // A source is named only if all shards that copy agree on it.
        self.slow_source = match (self.rate, more.rate) {
            (0, _) => more.slow_source,
            (_, 0) => self.slow_source,
            _ => self.slow_source.filter(|it| Some(*it) == more.slow_source),
        };
        self.rate = self.rate.saturating_add(more.rate);
        self.limit = self.limit.max(more.limit);
        self.stuck = self.stuck.max(more.stuck);
        self.is_rate_steady |= more.is_rate_steady;
        self.lacks_sources |= more.lacks_sources;
        self.has_step |= more.has_step;
        self.receives_hints |= more.receives_hints;
        self.may_be_behind |= more.may_be_behind;
    }

    /// About how long a ring change with these copies will still take. `None` while a rate is unknown.
    pub fn time_left<'a>(copies: impl Iterator<Item = &'a Self> + Clone) -> Option<Duration> {
        // The member with the slowest link is also the last to get up to speed.
        let is_starting =
            |it: &Self| it.rate == 0 || !it.is_rate_steady && it.copied < it.left() / 2;
        if copies.clone().any(|it| it.has_step && it.left() > 0 && is_starting(it)) {
            return None;
        }
        // A member whose turn has not come yet will probably be as fast as the others.
        let fastest = copies.clone().map(|it| it.rate).max().filter(|rate| *rate > 0)?;
        let rate = |it: &Self| if it.rate > 0 { it.rate } else { fastest };
        let longest = copies.clone().map(|it| it.left() / rate(it)).max()?;
        // If the members share their sources, the last one speeds up when the others are done.
        let open = copies.filter(|it| it.left() > 0);
        let left = open.clone().map(Self::left).fold(0, u64::saturating_add);
        let shared = left / open.map(rate).fold(0, u64::saturating_add).max(1);
        Some(Duration::from_secs(shared.max(longest - longest / 4)).saturating_add(LAST_STEPS))
    }

    /// About how many bytes are left to copy. Keys are assumed to take the same share as so far.
    pub fn left(&self) -> u64 {
        let with_keys = if self.copied_values == 0 {
            1.0
        } else {
            self.copied as f64 / self.copied_values as f64
        };
        (self.owed.saturating_sub(self.held) as f64 * with_keys) as u64
    }
}
