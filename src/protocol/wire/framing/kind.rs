//! The kinds of frames, and their numbers.
//!
//! Invariant: a released number keeps its meaning for ever, and is never given to another message.
//! The golden vectors in `tests/vectors/wire` ensure that.

use crate::wire::{FLAG_LOCAL, Options, WireError};

/// The flag of a request that a node has forwarded. Such a request is not forwarded again.
pub const FLAG_FORWARDED: u8 = 1;
/// The flag of a `Store` or a `WriteBatch` whose answer must name the live values that it did not
/// cover.
pub const FLAG_OVERWRITES: u8 = 2;
/// The flag of a `Fetch` whose answer lists large values without their bytes.
pub const FLAG_DIGEST: u8 = 16;

/// Between which parties, and in which direction, a frame travels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// From the dialler to the dialled node: the first frame of a connection.
    Opening,
    /// The answer to the first frame.
    Opened,
    /// From a client to a node, or from a forwarding node to a replica.
    Request,
    /// Back to the client, or to the node that forwarded.
    Reply,
    /// From one member to another, on a data lane.
    Lane,
    /// From one control machine to another, on their connection.
    Control,
}

/// The role of a frame in an exchange of a request and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExchangeRole {
    /// A request that changes nothing at the receiver.
    Asks,
    /// A request that brings a change, and is answered with the outcome.
    Brings,
    /// The answer to the request with the same ID.
    Answers,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $way:ident, $part:ident, $flags:expr;)*) => {
        /// The kind of a frame: the byte at offset 8 of its header.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum Kind {
            $($(#[$doc])* $name = $number,)*
        }

        impl Kind {
            /// Every kind, by ascending number.
            pub const ALL: &[Kind] = &[$(Kind::$name,)*];

            /// The kind of this number.
            #[inline]
            pub fn from_number(number: u8) -> Result<Self, WireError> {
                // A lookup table, because a `match` becomes a jump that the CPU often mispredicts.
                static KINDS: [Option<Kind>; 256] = {
                    let mut kinds = [None; 256];
                    $(kinds[$number] = Some(Kind::$name);)*
                    kinds
                };
                match KINDS[usize::from(number)] {
                    Some(kind) => Ok(kind),
                    None => Err(WireError::UnknownKind(number)),
                }
            }

            /// Between which parties frames of this kind travel.
            pub fn way(self) -> Way {
                match self {
                    $(Kind::$name => Way::$way,)*
                }
            }

            /// The role of this kind in an exchange.
            pub fn part(self) -> ExchangeRole {
                match self {
                    $(Kind::$name => ExchangeRole::$part,)*
                }
            }

            /// The flags that frames of this kind may carry.
            #[inline]
            pub(in crate::wire) fn flags(self) -> u8 {
                match self {
                    $(Kind::$name => $flags,)*
                }
            }

            /// The name of the variant.
            pub fn name(self) -> &'static str {
                match self {
                    $(Kind::$name => stringify!($name),)*
                }
            }
        }
    };
}

// Name and number, way, role in an exchange, allowed flags.
kinds! {
    /// Opens a connection.
    Hello = 1, Opening, Asks, 0;
    /// Accepts a connection, and names the node.
    Welcome = 2, Opened, Answers, 0;
    /// Refuses a connection, with the reason.
    Refused = 3, Opened, Answers, 0;

    /// Writes or deletes one key.
    Put = 16, Request, Brings, FLAG_FORWARDED | Options::FLAGS;
    /// A put's outcome.
    PutReply = 17, Reply, Answers, 0;
    /// Reads one key.
    Get = 18, Request, Asks, FLAG_FORWARDED | Options::FLAGS;
    /// A read's result.
    GetReply = 19, Reply, Answers, 0;
    /// The request had no effect.
    Failure = 20, Reply, Answers, 0;
    /// Asks about the cluster or a key's history, or changes the ring.
    Question = 21, Request, Asks, 0;
    /// The answer to a question.
    Answer = 22, Reply, Answers, 0;
    /// Any other request about one key.
    Operation = 23, Request, Brings, FLAG_FORWARDED | Options::FLAGS;
    /// Lists or changes settings of the cluster.
    Cluster = 24, Request, Asks, 0;
    /// The bucket policies.
    Policies = 25, Reply, Answers, 0;
    /// A plan, or the copies and zones.
    ClusterAnswer = 26, Reply, Answers, 0;
    /// The results of commands on a counter or a collection.
    Results = 27, Reply, Answers, 0;
    /// The answer to a watch.
    Watched = 28, Reply, Answers, 0;

    /// Replicates a delta.
    Store = 32, Lane, Brings, FLAG_OVERWRITES | FLAG_LOCAL;
    /// Asks a fallback to keep a delta as a hint for an unreachable replica.
    KeepHint = 33, Lane, Brings, 0;
    /// The replica has made the delta durable.
    Stored = 34, Lane, Answers, 0;
    /// The member has declined a request.
    Declined = 35, Lane, Answers, 0;
    /// Asks a replica for its copy of a key.
    Fetch = 36, Lane, Asks, FLAG_LOCAL | FLAG_DIGEST;
    /// A replica's copy of a key.
    Fetched = 37, Lane, Answers, 0;
    /// The fallback has made the hint durable.
    Kept = 38, Lane, Answers, 0;
    /// The replica has made a write durable, beside changes that it did not cover.
    StoredBeside = 39, Lane, Answers, 0;
    /// Replicates a write, and asks the replica to pass it on within its zone.
    Relay = 40, Lane, Brings, FLAG_OVERWRITES | FLAG_LOCAL;
    /// A write that a relay has passed on.
    Relayed = 41, Lane, Brings, FLAG_OVERWRITES | FLAG_LOCAL;
    /// The deltas of commands, for a replica or a fallback.
    WriteBatch = 42, Lane, Brings, FLAG_OVERWRITES | FLAG_LOCAL;
    /// Asks which of some slots a replica has otherwise.
    Confirm = 43, Lane, Asks, 0;
    /// The clocks of those slots.
    Confirmed = 44, Lane, Answers, 0;
    /// Commands of clients, as they were sent, for their coordinator.
    CommandBatch = 45, Lane, Brings, 0;
    /// Replies to such commands.
    ReplyBatch = 46, Lane, Answers, 0;
    /// The operation ID of a delete. It has no answer.
    Remember = 47, Lane, Asks, 0;

    /// Starts a round of anti-entropy with the fingerprints of partitions.
    Summary = 48, Lane, Asks, 0;
    /// The fingerprints of the slots in partitions that differ.
    SlotHashes = 49, Lane, Answers, 0;
    /// Asks for the next page of what the sender lacks of a slot.
    Ask = 50, Lane, Asks, 0;
    /// One page of a slot.
    Page = 51, Lane, Answers, 0;
    /// Asks for the clocks of some slots.
    ClocksWanted = 52, Lane, Asks, 0;
    /// The clocks of some slots.
    Clocks = 53, Lane, Answers, 0;
    /// Asks which dots of retired actor IDs a replica has in some slots.
    ClosingWanted = 54, Lane, Asks, 0;
    /// A replica's dots of retired actor IDs.
    Closing = 55, Lane, Answers, 0;
    /// Copies a large frame in pieces, or reports on a copy.
    Copy = 56, Lane, Asks, 0;

    /// Asks for everything that a member has of a key, for `explain`.
    Inspect = 64, Lane, Asks, 0;
    /// Everything that a member has of a key.
    Inspected = 65, Lane, Answers, 0;
    /// Asks a member to count its keys, and to list those with siblings.
    Count = 66, Lane, Asks, 0;
    /// A member's counts.
    Counted = 67, Lane, Answers, 0;
    /// Asks a replica for its keys in a range of tokens.
    List = 68, Lane, Asks, 0;
    /// A replica's keys, with their dots.
    Listed = 69, Lane, Answers, 0;

    /// A message for the receiver's subscribers. It has no answer.
    Publish = 72, Lane, Asks, 0;
    /// Asks a shard for the keys that it has changed.
    ReadJournal = 73, Lane, Asks, 0;
    /// The keys that a shard has changed.
    JournalPage = 74, Lane, Answers, 0;
    /// Ends the wait of a watch or of a `ReadJournal`. It has no answer itself.
    EndWait = 75, Lane, Asks, 0;
    /// The sender's hybrid logical clock. It has no answer.
    Time = 76, Lane, Asks, 0;
    /// Asks a member what its clients do, or tells that.
    Activity = 77, Lane, Asks, 0;

    /// Decides and spreads the next ring: a [`crate::wire::control::ControlMessage`].
    Control = 80, Control, Brings, 0;
    /// A [`crate::wire::datagram::Datagram`] that travels over TCP. As a connection's first frame, and as
    /// the answer to that, it is empty.
    Datagram = 81, Control, Brings, 0;
}

impl Kind {
    /// The number that is sent.
    pub fn number(self) -> u8 {
        self as u8
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}
