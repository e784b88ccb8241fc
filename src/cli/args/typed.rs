//! The arguments of the commands for counters, maps, sets and sorted sets.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use ringdove_protocol::types::Score;

use super::{KeyArgs, OptionArgs, ReadArgs, WriteArgs};

/// The arguments that the reads share.
#[derive(Debug, Clone, Args)]
pub(crate) struct TypedReadArgs {
    #[command(flatten)]
    pub key: KeyArgs,
    #[command(flatten)]
    pub level: ReadArgs,
    #[command(flatten)]
    pub options: OptionArgs,
}

/// The arguments that the writes share. A write reads its key first.
#[derive(Debug, Clone, Args)]
pub(crate) struct TypedWriteArgs {
    #[command(flatten)]
    pub read: TypedReadArgs,
    #[command(flatten)]
    pub level: WriteArgs,
}

/// The arguments of a read of one member.
#[derive(Debug, Clone, Args)]
pub(crate) struct MemberArgs {
    #[command(flatten)]
    pub read: TypedReadArgs,
    /// The member, or the field of a map
    #[arg(value_name = "MEMBER", allow_negative_numbers = true)]
    pub member: OsString,
}

/// The arguments of a write that names members.
#[derive(Debug, Clone, Args)]
pub(crate) struct MemberListArgs {
    #[command(flatten)]
    pub write: TypedWriteArgs,
    /// The members, or the fields of a map, up to 4 KiB each
    #[arg(value_name = "MEMBER", required = true, allow_negative_numbers = true)]
    pub members: Vec<OsString>,
}

const COUNTER_EXAMPLES: &str = "\
Examples:
  ringdove counter add visits       adds 1, and prints the sum
  ringdove counter add stock -3
  ringdove counter get visits
  ringdove explain visits           what was added through each node

Every increment counts once. With --available, both sides of a network split can add. `put` sets a
counter, and `get`, `expire` and `delete` work as for any key.";

/// The arguments of `counter`.
#[derive(Debug, Clone, Args)]
#[command(after_help = COUNTER_EXAMPLES, arg_required_else_help = true)]
pub(crate) struct CounterArgs {
    #[command(subcommand)]
    pub command: CounterCommand,
}

/// The commands for counters.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum CounterCommand {
    /// Add to a counter, and print the sum
    #[command(after_help = "\
Examples:
  ringdove counter add visits
  ringdove counter add stock -3 -w all

A missing key counts as 0. After exit code 5 the increment may have counted, and repeating the
command may count it twice.")]
    Add {
        #[command(flatten)]
        write: TypedWriteArgs,
        /// An integer, which may be negative
        #[arg(value_name = "AMOUNT", default_value_t = 1, allow_negative_numbers = true)]
        amount: i64,
    },
    /// Print the sum
    #[command(after_help = "\
Examples:
  ringdove counter get visits -r all

If the key has no value, the command exits with 3.")]
    Get(TypedReadArgs),
}

const MAP_EXAMPLES: &str = "\
Examples:
  ringdove map set user/ann name Ann city Oslo
  ringdove map get user/ann city
  ringdove map increment cart/ann tea 2
  ringdove map list cart/ann

A map is what Redis calls a hash. Concurrent writes of different fields are all kept. Of concurrent
values for one field, the newest is shown. `expire` and `delete` apply to the whole map.";

/// The arguments of `map`.
#[derive(Debug, Clone, Args)]
#[command(after_help = MAP_EXAMPLES, arg_required_else_help = true)]
pub(crate) struct MapArgs {
    #[command(subcommand)]
    pub command: MapCommand,
}

/// The commands for maps.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum MapCommand {
    /// Write fields
    #[command(after_help = "\
Examples:
  ringdove map set user/ann name Ann city Oslo
  ringdove map set user/ann photo - < dove.jpg   the value from standard input")]
    Set {
        #[command(flatten)]
        write: TypedWriteArgs,
        /// Pairs of a field and its value; one value may be `-` for standard input
        #[arg(value_name = "FIELD VALUE", required = true, allow_negative_numbers = true)]
        pairs: Vec<OsString>,
    },
    /// Print the value of a field and nothing else
    #[command(after_help = "\
Examples:
  ringdove map get user/ann city

If the field does not exist, the command exits with 3.")]
    Get(MemberArgs),
    /// Add to a field as to a counter, and print the sum
    #[command(after_help = "Examples:\n  ringdove map increment cart/ann tea 2")]
    Increment {
        #[command(flatten)]
        write: TypedWriteArgs,
        /// The field; a missing one counts as 0
        #[arg(value_name = "FIELD", allow_negative_numbers = true)]
        field: OsString,
        /// An integer, which may be negative
        #[arg(value_name = "AMOUNT", default_value_t = 1, allow_negative_numbers = true)]
        amount: i64,
    },
    /// Remove fields
    #[command(after_help = "Examples:\n  ringdove map remove cart/ann tea milk")]
    Remove(MemberListArgs),
    /// Print all fields, sorted: one field<TAB>value a line
    #[command(after_help = "\
Examples:
  ringdove map list cart/ann
  ringdove map list cart/ann -o json   exact bytes, and when the map expires")]
    List(TypedReadArgs),
    /// Print the number of fields
    #[command(after_help = "Examples:\n  ringdove map count cart/ann")]
    Count(TypedReadArgs),
}

const SET_EXAMPLES: &str = "\
Examples:
  ringdove set add tags/tea green organic
  ringdove set has tags/tea green
  ringdove set list tags/tea

If one side of a split adds a member while the other removes it, the member stays. `expire` and
`delete` apply to the whole set. To write a plain value, use `ringdove put`.";

/// The arguments of `set`.
#[derive(Debug, Clone, Args)]
#[command(after_help = SET_EXAMPLES, arg_required_else_help = true)]
pub(crate) struct SetArgs {
    #[command(subcommand)]
    pub command: SetCommand,
}

/// The commands for sets.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SetCommand {
    /// Add members
    #[command(after_help = "Examples:\n  ringdove set add tags/tea green organic")]
    Add(MemberListArgs),
    /// Remove members
    #[command(after_help = "Examples:\n  ringdove set remove tags/tea green")]
    Remove(MemberListArgs),
    /// Exit with 0 if the set has a member, and with 3 if not
    #[command(after_help = "Examples:\n  ringdove set has tags/tea green")]
    Has(MemberArgs),
    /// Print all members, sorted, one a line
    #[command(after_help = "\
Examples:
  ringdove set list tags/tea
  ringdove set list tags/tea -o json   exact bytes, and when the set expires")]
    List(TypedReadArgs),
    /// Print the number of members
    #[command(after_help = "Examples:\n  ringdove set count tags/tea")]
    Count(TypedReadArgs),
}

const SORTED_EXAMPLES: &str = "\
Examples:
  ringdove sorted add board ann 12 bob 7.5
  ringdove sorted increment board bob 5
  ringdove sorted list board --reverse --first 10

Members are ordered by their scores. Of concurrent scores for one member the newest is shown, and
concurrent increments all count. `expire` and `delete` apply to the whole set.";

/// The arguments of `sorted`.
#[derive(Debug, Clone, Args)]
#[command(after_help = SORTED_EXAMPLES, arg_required_else_help = true)]
pub(crate) struct SortedArgs {
    #[command(subcommand)]
    pub command: SortedCommand,
}

/// The commands for sorted sets.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SortedCommand {
    /// Set the scores of members
    #[command(after_help = "\
Examples:
  ringdove sorted add board ann 12 bob 7.5
  ringdove sorted add board -- cyd -inf   after --, any word may begin with a dash")]
    Add {
        #[command(flatten)]
        write: TypedWriteArgs,
        /// Pairs of a member and its score
        #[arg(value_name = "MEMBER SCORE", required = true, allow_negative_numbers = true)]
        pairs: Vec<OsString>,
    },
    /// Add to the score of a member, and print the sum
    #[command(after_help = "Examples:\n  ringdove sorted increment board bob -2.5")]
    Increment {
        #[command(flatten)]
        write: TypedWriteArgs,
        /// The member; a missing one counts as 0
        #[arg(value_name = "MEMBER", allow_negative_numbers = true)]
        member: OsString,
        /// A number, which may be negative
        #[arg(
            value_name = "AMOUNT",
            default_value = "1",
            value_parser = score,
            allow_hyphen_values = true
        )]
        amount: Score,
    },
    /// Remove members
    #[command(after_help = "Examples:\n  ringdove sorted remove board bob")]
    Remove(MemberListArgs),
    /// Print the score of a member
    #[command(after_help = "\
Examples:
  ringdove sorted score board ann

If the member does not exist, the command exits with 3.")]
    Score(MemberArgs),
    /// Print the position of a member, from 0
    #[command(after_help = "\
Examples:
  ringdove sorted rank board ann --reverse   0 for the highest score

If the member does not exist, the command exits with 3.")]
    Rank {
        #[command(flatten)]
        member: MemberArgs,
        /// Count from the highest score
        #[arg(long)]
        reverse: bool,
    },
    /// Print members in the order of their scores: one member<TAB>score a line
    #[command(after_help = "\
Examples:
  ringdove sorted list board
  ringdove sorted list board --reverse --first 10   the ten highest
  ringdove sorted list board --min 5 --max 10")]
    List {
        #[command(flatten)]
        read: TypedReadArgs,
        #[command(flatten)]
        scores: ScoreArgs,
        /// Begin with the highest score
        #[arg(long)]
        reverse: bool,
        /// Leave out this many members first
        #[arg(long, value_name = "N", default_value_t = 0)]
        skip: u64,
        /// Print at most this many members
        #[arg(long, value_name = "N")]
        first: Option<u64>,
    },
    /// Print the number of members
    #[command(after_help = "\
Examples:
  ringdove sorted count board
  ringdove sorted count board --min 10")]
    Count {
        #[command(flatten)]
        read: TypedReadArgs,
        #[command(flatten)]
        scores: ScoreArgs,
    },
}

/// A range of scores.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct ScoreArgs {
    /// Only members with at least this score
    #[arg(long, value_name = "SCORE", value_parser = score, allow_hyphen_values = true)]
    pub min: Option<Score>,
    /// Only members with at most this score
    #[arg(long, value_name = "SCORE", value_parser = score, allow_hyphen_values = true)]
    pub max: Option<Score>,
}

fn score(text: &str) -> Result<Score, String> {
    Score::parse(text.as_bytes()).ok_or_else(|| "write a number, like 12, -0.5 or inf".to_owned())
}
