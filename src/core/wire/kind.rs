//! The numbers that tell frames apart.
//!
//! Invariant: a number, once released, keeps its meaning for ever and is never given to another message. The table and
//! the golden bytes in `tests/vectors/wire` ensure that.

use super::WireError;

/// The flag of a request that a node has forwarded. Such a request is not forwarded again.
pub const FLAG_FORWARDED: u8 = 1;
/// The flag of a `Store` whose answer must name the live values that it did not cover. Since
/// protocol 5.
pub const FLAG_OVERWRITES: u8 = 2;

/// The route of a frame.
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

/// The role of a frame in an exchange of two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExchangeRole {
    /// It asks for something.
    Asks,
    /// It brings something, and asks for the outcome.
    Brings,
    /// It answers the request with its ID.
    Answers,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $way:ident, $part:ident, $flags:expr;)*) => {
        /// A frame's kind: the fifth byte of its header.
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
                // A `match` becomes a jump that the processor often guesses wrong.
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

            /// Its route.
            pub fn way(self) -> Way {
                match self {
                    $(Kind::$name => Way::$way,)*
                }
            }

            /// Its role.
            pub fn part(self) -> ExchangeRole {
                match self {
                    $(Kind::$name => ExchangeRole::$part,)*
                }
            }

            /// The flags that frames of this kind may carry.
            #[inline]
            pub(super) fn flags(self) -> u8 {
                match self {
                    $(Kind::$name => $flags,)*
                }
            }

            /// Its name, as in the table.
            pub fn name(self) -> &'static str {
                match self {
                    $(Kind::$name => stringify!($name),)*
                }
            }
        }
    };
}

kinds! {
    /// Opens a connection.
    Hello = 1, Opening, Asks, 0;
    /// The connection is open; names the node.
    Welcome = 2, Opened, Answers, 0;
    /// Why the connection is refused.
    Refused = 3, Opened, Answers, 0;

    /// Write or delete one key.
    Put = 16, Request, Brings, FLAG_FORWARDED;
    /// A put's outcome.
    PutReply = 17, Reply, Answers, 0;
    /// Read one key.
    Get = 18, Request, Asks, FLAG_FORWARDED;
    /// A read's result.
    GetReply = 19, Reply, Answers, 0;
    /// The request had no effect.
    Failure = 20, Reply, Answers, 0;
    /// Ask about the cluster or a key's history.
    Question = 21, Request, Asks, 0;
    /// The answer to a question.
    Answer = 22, Reply, Answers, 0;
    /// Any other request about one key. Since protocol 7.
    Operation = 23, Request, Brings, FLAG_FORWARDED;

    /// Join this delta into your copy.
    Store = 32, Lane, Brings, FLAG_OVERWRITES;
    /// Keep this delta for a down replica.
    KeepHint = 33, Lane, Brings, 0;
    /// It is on my synced disk.
    Stored = 34, Lane, Answers, 0;
    /// I did not do it, and will not.
    Declined = 35, Lane, Answers, 0;
    /// Send me your copy of this key.
    Fetch = 36, Lane, Asks, 0;
    /// My copy of it.
    Fetched = 37, Lane, Answers, 0;
    /// My synced disk keeps it until its replica has it.
    Kept = 38, Lane, Answers, 0;
    /// It is on my synced disk, beside values that it did not cover. Since protocol 5.
    StoredBeside = 39, Lane, Answers, 0;

    /// Fingerprints of partitions.
    Summary = 48, Lane, Asks, 0;
    /// Fingerprints of slots.
    SlotHashes = 49, Lane, Answers, 0;
    /// Send me data I lack of this slot.
    Ask = 50, Lane, Asks, 0;
    /// Part of a slot.
    Page = 51, Lane, Answers, 0;
    /// Tell me your clocks of these slots.
    ClocksWanted = 52, Lane, Asks, 0;
    /// My clocks.
    Clocks = 53, Lane, Answers, 0;
    /// Report your dots of retired actors in these slots.
    ClosingWanted = 54, Lane, Asks, 0;
    /// My dots of them.
    Closing = 55, Lane, Answers, 0;

    /// Show everything you have of this key.
    Inspect = 64, Lane, Asks, 0;
    /// Everything I have of it.
    Inspected = 65, Lane, Answers, 0;
    /// Count and list your keys.
    Count = 66, Lane, Asks, 0;
    /// My counts.
    Counted = 67, Lane, Answers, 0;
    /// List your keys with these tokens. Since protocol 6.
    List = 68, Lane, Asks, 0;
    /// My keys, with their dots. Since protocol 6.
    Listed = 69, Lane, Answers, 0;

    /// Decides and spreads the next ring: a [`super::control::ControlMessage`].
    Control = 80, Control, Brings, 0;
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
