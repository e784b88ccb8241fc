//! The protocol: every message, and the only code that knows its bytes.
//!
//! - `messages` lists those of the data plane. Nodes work with [`Request`], [`Response`] and
//!   [`Payload`], and one table states the properties of each kind.
//! - Their contents, by subject: `requests` about one key, of which new ones are [`Operation`]s;
//!   `commands` on data types, which may be `batched`; `serial` operations; `scripts`; `many_keys`;
//!   `pubsub`; `admin`; and the `failure` of any of them.
//! - Bytes: `framing` (header, numbers, codec), `body` (fixed bodies), `fast_path` (decoding without
//!   copies).
//! - A `connection` begins with a handshake, and then carries messages.
//! - The `control_plane` has its own messages: [`datagram`] and [`gossip`] over UDP, and [`control`]
//!   over TCP.
//!
//! Invariant: every length is checked before memory is allocated for it, and the worst outcome of
//! any bytes is an error that names the problem. Not here: sockets, and what a node does with a
//! message.

mod admin;
mod batched;
mod body;
mod commands;
mod connection;
mod control_plane;
mod failure;
mod fast_path;
mod framing;
pub mod literal;
mod many_keys;
mod messages;
mod pubsub;
mod requests;
mod scripts;
mod serial;

pub use admin::activity::{
    Activity, ActivityMessage, ActivityQuery, ClientFront, HotKey, SLOW_MICROS, SharedScripts,
    SlowRequest, TOP_MAX, WantedSubscriptions,
};
pub use admin::catching_up::not_final_sentence;
pub use admin::change_set::ChangeSet;
pub use admin::cluster::{ClusterAnswer, ClusterRequest, KeyCacheInfo, PolicyList};
pub use admin::explanation::*;
pub use admin::health::ClusterHealth;
pub use admin::latency::LatencyInfo;
pub use admin::memory::{MemoryInfo, MemoryUse};
pub use admin::placement::{ChangePlan, PlacementInfo, PlanWarning, ZoneChange, ZoneInfo};
pub use admin::plan::*;
pub use admin::progress::{ProgressInfo, RebalancingInfo};
pub use admin::question::*;
pub use batched::*;
pub use commands::MEMBER_OVERHEAD;
pub use commands::history::HISTORY_ITEM_OVERHEAD;
pub use commands::history::{
    Ancestry, HistoryCommand, HistoryError, HistoryResult, KeyVersion, PastMember, PastPage,
    RevertOutcome, Reverted, Time, VersionPage, VersionPlace, WriteKind,
};
pub use commands::{
    COMMANDS_BYTES_MAX, Command, CommandError, CommandResult, Commands, Condition, Description,
    Expiry, Increment, Member, Results, ScoreConditions, TRANSACTION_MEMBERS_MAX,
};
pub use connection::handshake::*;
pub use connection::heartbeat::HEARTBEAT_ID;
pub use connection::lane_check::{CheckId, LaneCheck};
pub use connection::lane_end::LaneEnd;
pub use failure::{Denial, FailureCode, FailureReason, OtherFailure, RingRequest, UnmetLevel};
pub use fast_path::*;
pub use framing::codec::{Content, encode};
pub use framing::error::WireError;
pub use framing::frame::{
    FRAME_BYTES_MAX, HEADER_BYTES, Header, is_failure, is_intact, peek, seal, slot_of, split_raw,
};
pub use framing::kind::{ExchangeRole, FLAG_DIGEST, FLAG_FORWARDED, FLAG_OVERWRITES, Kind, Way};
pub use many_keys::delete_keys::{DeleteKeys, DeletedKeys};
pub use many_keys::feed::{
    BadFeedCursor, CHANGES_MAX, ChangePage, ChangeQuery, ChangedKey, FeedCursor,
};
pub use many_keys::feed_positions::{FEED_CURSOR_BYTES_MAX, FeedPositions, MemberPositions};
pub use many_keys::key_range::Place;
pub use many_keys::key_range::{KeyBounds, ListedNames, NameRange, Selection};
pub use many_keys::keys::*;
pub use many_keys::typed_keys::{KeyQuery, KeyTypes, TypedKey, TypedKeyPage};
pub use messages::attempt::{Recalled, Remember, WriteAttempt};
pub use messages::batch::RECORD_BYTES;
pub use messages::batch::{RivalCheck, WriteBatch};
pub use messages::copy::{
    CopyLimit, CopyMessage, CopyProgress, Offer, OfferContent, PageLimits, StuckCause, StuckCopy,
};
pub use messages::journal::{
    Gap, JournalPage, JournalPosition, JournalStart, ReadJournal, WaitMessage,
};
pub use messages::message::*;
pub use messages::payload::{Hop, Payload, Request, Response};
pub use messages::peer::*;
pub use messages::relay::{RECIPIENTS_MAX, Recipient, Relay, RelayRef, Relayed};
pub use messages::table::*;
pub use pubsub::notification::{
    EVENT_CHANNEL_PREFIX, KeyEvent, Notification, bucket_of_channel, names_events_that_are_off,
};
pub use pubsub::publish::{CHANNEL_BYTES_MAX, Publish};
pub use requests::operation::{Action, Operation};
pub use requests::options::{
    FLAG_AVAILABLE, FLAG_BY_POLICY, FLAG_LOCAL, FLAG_NO_DEFAULT_TTL, FLAG_ROUTED, Options,
};
pub use requests::policy::Consistency;
pub use requests::read::Read;
pub use requests::receipt::{Receipt, SeenSubtotal};
pub use requests::renew::{Conditions, Renew};
pub use requests::version::{BadVersion, KeyState, ShownValue, Version};
pub use requests::watch::{Blocked, WAIT_MS_MAX, Watch, Watched};
pub use requests::write::{BadWriter, Ttl, Write};
pub use scripts::script::{
    MESSAGES_BYTES_MAX, SCRIPT_BYTES_MAX, SCRIPT_MEMORY_MAX, Script, ScriptBudget, ScriptFailure,
};
pub use scripts::script_engine::{RunCommand, ScriptEngine, ScriptInvocation, ScriptReply};
pub use scripts::script_share::ScriptShare;
pub use serial::lease::{LeaseCommand, LeaseInfo, StoredLease};
pub use serial::list::{End, ListCommand, Sources};
pub use serial::mark::{Ballot, Mark};
pub use serial::transaction::{BadTransaction, Transacted, Transaction, TransactionStep};
pub use serial::two_phase::{
    Attempt, CommitStep, Intent, PreparedWork, SlotPart, TRANSACTION_SLOTS_MAX,
};

#[cfg(feature = "node")]
pub use control_plane::{control, datagram, gossip};

pub use crate::ring::{Level, PROTOCOL_MAX, PROTOCOL_MIN};
